//! A broker's side of AlterPartition (KIP-497): who may join an ISR, and what follows from the controller's response.
//!
//! Until the outcome of a change is certain, the leader waits for the replicas of both the old and the new ISR. It is certain when the
//! controller has rejected it, or when the broker has applied the metadata up to the index in the response.

use std::time::Duration;

use semel_kafka_wire::ErrorCode;
use semel_metadata::ClusterImage;
use semel_model::{BrokerEpoch, BrokerId, MetadataIndex, Millis, TopicPartition};

/// The pause before a failed request is sent again, and before a rejected change is withdrawn: its cause needs time to show here.
pub const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Whether the controller would let a broker join the ISR of `id` in the broker epoch in which it last fetched (KIP-841, KIP-903).
/// As far as this broker knows: the controller has the last word.
#[must_use]
pub fn may_join(
    image: &ClusterImage,
    id: TopicPartition,
    broker: BrokerId,
    broker_epoch: BrokerEpoch,
) -> bool {
    !image.is_offline(id, broker)
        && !image.is_kept_out_of_isr(id, broker)
        && eligible_epoch(image, broker) == Some(broker_epoch)
}

/// How often every partition is checked. Nothing else tells of a silent follower, so twice within `replica.lag.time.max.ms`.
#[must_use]
pub fn check_interval(lag_max: Millis) -> Duration {
    Duration::from_millis(u64::try_from(lag_max.get() / 2).unwrap_or(1).max(1))
}

/// Whether a request that failed as a whole is sent again. It is compare-and-set, and only a response tells whether the first one
/// took effect. A stale broker epoch ends these leaderships, and the next metadata says so.
#[must_use]
pub fn is_retried(error: ErrorCode) -> bool {
    error != ErrorCode::StaleBrokerEpoch
}

/// The ISR changes that were answered and wait for the metadata. `C` is the shell's handle of a change and its partition.
#[derive(Debug)]
pub struct AlterPartitionTracker<C> {
    awaiting_metadata: Vec<(MetadataIndex, C)>,
    /// Each with whether it is isolated.
    eligible_brokers: Vec<(BrokerId, BrokerEpoch, bool)>,
    /// The links between brokers that are marked as broken.
    broken_links: Vec<(BrokerId, BrokerId)>,
}

/// What newly applied metadata means for the ISRs of a broker's partitions.
#[derive(Debug, PartialEq, Eq)]
pub struct MetadataEffects<C> {
    /// Changes that are in force by now or never will be. Each goes to [`Replica::isr_refused`](crate::Replica::isr_refused), which
    /// does nothing for one in force. Its partition is checked again: a follower that caught up meanwhile may be idle by now.
    pub settled: Vec<C>,
    /// Whether every partition is checked, because other brokers may join than before.
    pub check_all: bool,
}

impl<C> Default for AlterPartitionTracker<C> {
    fn default() -> Self {
        Self { awaiting_metadata: Vec::new(), eligible_brokers: Vec::new(), broken_links: Vec::new() }
    }
}

impl<C> AlterPartitionTracker<C> {
    /// Takes a response, which shows in the metadata at `index`. Returns the changes that never become true: they go to
    /// [`Replica::isr_refused`](crate::Replica::isr_refused) after [`RETRY_BACKOFF`].
    ///
    /// [`metadata_applied`](Self::metadata_applied) must be called next: the metadata may have been faster than the response.
    pub fn responded(
        &mut self,
        index: MetadataIndex,
        results: impl IntoIterator<Item = (C, ErrorCode)>,
    ) -> Vec<C> {
        let mut rejected = Vec::new();
        for (change, error) in results {
            match error {
                // With these errors the partition has changed since, perhaps by an earlier attempt of this very request.
                ErrorCode::None | ErrorCode::InvalidUpdateVersion | ErrorCode::FencedLeaderEpoch => {
                    self.awaiting_metadata.push((index, change));
                }
                _ => rejected.push(change),
            }
        }
        rejected
    }

    /// Notes that the broker's replicas have taken the roles of `image`.
    pub fn metadata_applied(&mut self, image: &ClusterImage) -> MetadataEffects<C> {
        let settled = self.awaiting_metadata.extract_if(.., |(index, _)| *index <= image.index());
        let settled = settled.map(|(_, change)| change).collect();
        let eligible = image.brokers().filter_map(|broker| {
            Some((broker.id, eligible_epoch(image, broker.id)?, image.is_isolated(broker.id)))
        });
        let before = std::mem::replace(&mut self.eligible_brokers, eligible.collect());
        let links = image.unreachable_brokers().flat_map(|(from, all)| all.iter().map(move |to| (from, *to)));
        let has_other_links = std::mem::replace(&mut self.broken_links, links.collect()) != self.broken_links;
        MetadataEffects { settled, check_all: has_other_links || before != self.eligible_brokers }
    }
}

/// The broker epoch of a broker that may be in sync.
fn eligible_epoch(image: &ClusterImage, broker: BrokerId) -> Option<BrokerEpoch> {
    let known = image.broker(broker).filter(|known| known.is_alive() && !known.shutting_down)?;
    Some(known.epoch)
}

#[cfg(test)]
mod tests {
    use semel_metadata::{
        PartitionState, Record,
        testing::{in_sync, topic_created},
    };
    use semel_model::{PartitionIndex, TopicId};

    use super::*;
    use crate::testing::{ME, image, register};

    #[test]
    fn a_change_that_may_be_in_force_waits_for_the_metadata() {
        use ErrorCode as E;
        let mut tracker = AlterPartitionTracker::default();
        let codes =
            [E::None, E::InvalidUpdateVersion, E::FencedLeaderEpoch, E::IneligibleReplica, E::NotController];
        assert_eq!(tracker.responded(MetadataIndex(5), (0..).zip(codes)), [3, 4]);
        let mut image = image(Some(1), &[1], 0);
        assert_eq!(tracker.metadata_applied(&image), MetadataEffects { settled: vec![], check_all: false });
        register(&mut image, ME);
        assert_eq!(
            tracker.metadata_applied(&image),
            MetadataEffects { settled: vec![0, 1, 2], check_all: false }
        );
        let unfenced =
            Record::BrokerFence { broker: ME, epoch: BrokerEpoch(5), fenced: false, shutting_down: false };
        image.apply(MetadataIndex(6), &unfenced);
        assert_eq!(tracker.metadata_applied(&image), MetadataEffects { settled: vec![], check_all: true });
        assert!(!tracker.metadata_applied(&image).check_all);
    }

    #[test]
    fn only_a_broker_that_lives_joins_and_only_in_this_life() {
        let (broker, epoch) = (BrokerId(2), BrokerEpoch(5));
        let id = TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: PartitionIndex(0) };
        let mut image = ClusterImage::new();
        let may = |image: &ClusterImage, life| may_join(image, id, broker, BrokerEpoch(life));
        assert!(!may(&image, 5), "unknown");
        register(&mut image, broker);
        assert!(!may(&image, 5), "fenced until it has caught up");
        let mut fence = |fenced, shutting_down| {
            image.apply(MetadataIndex(6), &Record::BrokerFence { broker, epoch, fenced, shutting_down });
            (may(&image, 4), may(&image, 5))
        };
        assert_eq!(fence(false, false), (false, true));
        assert_eq!(fence(false, true), (false, false));
        assert_eq!(fence(false, false), (false, true));
        let topic = topic_created("t", id.topic);
        let leaderless = PartitionState { leader: None, ..in_sync(&[broker], 0).to_state(id) };
        let state = Record::PartitionState(leaderless);
        [topic, state].iter().for_each(|record| image.apply(MetadataIndex(6), record));
        image.apply(MetadataIndex(7), &Record::ReplicaOffline { partition: id, broker, offline: true });
        assert!(!may(&image, 5), "it can't serve this one");
    }
}
