//! The `min.insync.replicas` that elections rely on. It must never exceed the leader's own: that one would commit records alone, and
//! the eligible leader replicas would lack them.

use semel_model::{BrokerId, TopicPartition};

use crate::{
    ClusterImage, Topic,
    config::{Effective, FileOwner, broker::MIN_INSYNC_REPLICAS, resolve::given, topic},
    replication::DEFAULT_FACTOR,
    version::SAFE_DEFAULTS,
};

/// A `min.insync.replicas`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MinIsr {
    /// This many, whatever the replication factor.
    Fixed(usize),
    /// Two, for a partition that has a replica to spare; else one.
    ByFactor,
}

impl MinIsr {
    /// The value where nobody has set one.
    #[must_use]
    pub fn unset(image: &ClusterImage) -> Self {
        if image.metadata_version() >= SAFE_DEFAULTS { Self::ByFactor } else { Self::Fixed(1) }
    }

    /// That of a topic with these settings.
    #[must_use]
    pub fn of(image: &ClusterImage, settings: &Effective) -> Self {
        match settings.is_given(topic::MIN_INSYNC_REPLICAS) {
            true => Self::Fixed(settings.size(topic::MIN_INSYNC_REPLICAS).max(1)),
            false => Self::unset(image),
        }
    }

    /// The in-sync replicas that a partition with this replication factor needs to commit.
    #[must_use]
    pub fn needed(self, factor: usize) -> usize {
        self.at(factor).min(factor)
    }

    /// The number for a partition with this replication factor. It may exceed the factor.
    #[must_use]
    pub const fn at(self, factor: usize) -> usize {
        match self {
            Self::Fixed(count) => count,
            Self::ByFactor if factor >= DEFAULT_FACTOR => 2,
            Self::ByFactor => 1,
        }
    }
}

/// The value that is set for a topic.
#[must_use]
pub fn of_topic(topic: &Topic) -> Option<usize> {
    topic.configs.get(MIN_INSYNC_REPLICAS.name()).map(|text| number(text))
}

/// The lowest value that one of these brokers has for a partition with this replication factor, in other topics.
#[must_use]
pub fn lowest(image: &ClusterImage, brokers: &[BrokerId], factor: usize) -> usize {
    let registered = brokers.iter().filter(|id| image.broker(**id).is_some());
    let unset = MinIsr::unset(image).at(factor);
    registered.map(|id| of_broker(image, *id).unwrap_or(unset)).min().unwrap_or(1)
}

/// Whether a partition's ISR is too small for writes with acks=all.
#[must_use]
pub fn is_under(image: &ClusterImage, id: TopicPartition) -> bool {
    image.topic(id.topic).zip(image.partition(id)).is_some_and(|(topic, state)| {
        let factor = state.replication_factor();
        state.isr.len()
            < of_topic(topic).unwrap_or_else(|| lowest(image, &state.replicas, factor)).min(factor)
    })
}

/// A broker reads its file when it starts, and stays fenced until the file is recorded.
fn of_broker(image: &ClusterImage, id: BrokerId) -> Option<usize> {
    usize::try_from(given(image, FileOwner::Broker(id), None, MIN_INSYNC_REPLICAS)?).ok()
}

fn number(text: &str) -> usize {
    text.trim().parse().unwrap_or(1_usize).max(1)
}
