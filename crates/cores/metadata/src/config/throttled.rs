//! Which replicas are copied no faster than their brokers' rate (KIP-73).

use std::collections::BTreeSet;

use semel_model::{BrokerId, PartitionIndex};

use super::{FileOwner, broker, resolve::given, split_list};
use crate::image::ClusterImage;

/// The setting of a broker: bytes a second that it sends, as a leader, to throttled replicas.
pub const LEADER_RATE: &str = broker::LEADER_REPLICATION_THROTTLED_RATE.name();
/// The setting of a broker: bytes a second that it takes, as a follower, for throttled replicas.
pub const FOLLOWER_RATE: &str = broker::FOLLOWER_REPLICATION_THROTTLED_RATE.name();

/// The value of `leader.replication.throttled.replicas` or `follower.replication.throttled.replicas` of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ThrottledReplicas {
    /// Nothing is throttled.
    #[default]
    None,
    /// `*`: every replica of the topic.
    All,
    /// `PARTITION:BROKER,…`.
    Some(BTreeSet<(PartitionIndex, BrokerId)>),
}

impl ThrottledReplicas {
    /// Reads the setting's text. `None`: it is not of that form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut some = BTreeSet::new();
        for entry in split_list(text) {
            if entry == "*" {
                return (split_list(text).count() == 1).then_some(Self::All);
            }
            let (partition, broker) = entry.split_once(':')?;
            let number = |text: &str| text.trim().parse::<i32>().ok().filter(|number| *number >= 0);
            some.insert((PartitionIndex(number(partition)?), BrokerId(number(broker)?)));
        }
        Some(if some.is_empty() { Self::None } else { Self::Some(some) })
    }

    /// Whether the replica of `partition` on `broker` is throttled.
    #[must_use]
    pub fn contains(&self, partition: PartitionIndex, broker: BrokerId) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::Some(some) => some.contains(&(partition, broker)),
        }
    }
}

/// A broker's [`LEADER_RATE`] or [`FOLLOWER_RATE`], in bytes a second; `None`: no limit.
#[must_use]
pub fn throttled_rate(image: &ClusterImage, broker: BrokerId, name: &str) -> Option<u64> {
    let keys = [broker::LEADER_REPLICATION_THROTTLED_RATE, broker::FOLLOWER_REPLICATION_THROTTLED_RATE];
    let rate =
        given(image, FileOwner::Broker(broker), None, keys.into_iter().find(|key| key.name() == name)?)?;
    u64::try_from(rate).ok().filter(|_| rate != i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read_as_kafkas_tools_write_them() {
        let of = |text, partition, broker| {
            ThrottledReplicas::parse(text)
                .map(|list| list.contains(PartitionIndex(partition), BrokerId(broker)))
        };
        assert_eq!(ThrottledReplicas::parse(" "), Some(ThrottledReplicas::None));
        assert_eq!(of("*", 7, 7), Some(true));
        assert_eq!(of("0:1,0:2, 3:1", 3, 1), Some(true));
        assert_eq!(of("0:1,0:2,3:1", 3, 2), Some(false));
        for wrong in ["0", "0:x", "-1:2", "*,0:1", "0:1:2", "0-1"] {
            assert_eq!(ThrottledReplicas::parse(wrong), None, "{wrong}");
        }
    }
}
