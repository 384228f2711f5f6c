//! Logs that failed while their broker lived.
//!
//! One that is opened again may lack what was not on stable storage, while the controllers still count it as in sync. If it led, others
//! would cut their logs to it. So it does not lead before they have heard of it. A newer leader epoch is no sign of that: it also
//! comes of a reassignment, or of another leader's end.

use std::collections::BTreeSet;

use semel_metadata::{ClusterImage, Partition};
use semel_model::{BrokerId, TopicPartition};

/// One broker's logs of whose failure the controllers don't know yet.
#[derive(Clone, Debug, Default)]
pub struct FailedLogs(BTreeSet<TopicPartition>);

impl FailedLogs {
    /// This log has failed.
    pub fn insert(&mut self, id: TopicPartition) {
        self.0.insert(id);
    }

    /// Whether the replica on `me` must leave the role that `state` gives it.
    #[must_use]
    pub fn may_not_lead(&self, id: TopicPartition, me: BrokerId, state: &Partition) -> bool {
        state.leader == Some(me) && self.0.contains(&id)
    }

    /// Whether the controllers may still count this log's replica as in sync, not having heard of its failure.
    #[must_use]
    pub fn is_untold(&self, id: TopicPartition, me: BrokerId, image: &ClusterImage) -> bool {
        self.0.contains(&id) && !image.is_offline(id, me)
    }

    /// Those that are still to be given up, by an image whose roles the broker has taken. Forgets the rest.
    pub fn untold(&mut self, me: BrokerId, image: &ClusterImage) -> BTreeSet<TopicPartition> {
        let is_mine = |id| image.partition(id).is_some_and(|state| state.replicas.contains(&me));
        self.0.retain(|id| is_mine(*id) && !image.is_offline(*id, me));
        self.0.clone()
    }
}

#[cfg(test)]
mod tests {
    use semel_metadata::{PartitionState, Record};
    use semel_model::{LeaderEpoch, MetadataIndex, PartitionEpoch, PartitionIndex, TopicId, TopicName};

    use super::*;

    const ME: BrokerId = BrokerId(1);

    #[test]
    fn a_failed_log_waits_for_the_controllers_whatever_the_epoch() {
        let id = TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: PartitionIndex(0) };
        let mut image = ClusterImage::new();
        image.apply(
            MetadataIndex(1),
            &Record::TopicCreated { name: TopicName::new("t").unwrap(), id: id.topic },
        );
        let mut at = |leader: Option<BrokerId>, epoch: i32| {
            let state = PartitionState {
                partition: id,
                replicas: [ME, BrokerId(2)].into(),
                isr: [ME].into(),
                leader,
                leader_epoch: LeaderEpoch(epoch),
                partition_epoch: PartitionEpoch(epoch),
                adding_replicas: [].into(),
                removing_replicas: [].into(),
                elr: [].into(),
            };
            image.apply(MetadataIndex(2), &Record::PartitionState(state));
            image.clone()
        };

        let mut failed = FailedLogs::default();
        failed.insert(id);
        for (leader, epoch) in [(ME, 3), (ME, 4), (BrokerId(2), 5), (ME, 6)] {
            let image = at(Some(leader), epoch);
            assert_eq!(failed.untold(ME, &image), [id].into());
            assert_eq!(failed.may_not_lead(id, ME, image.partition(id).unwrap()), leader == ME);
        }
        let mut told = at(None, 7);
        told.apply(MetadataIndex(3), &Record::ReplicaOffline { partition: id, broker: ME, offline: true });
        assert!(failed.untold(ME, &told).is_empty());
        assert!(!failed.may_not_lead(id, ME, at(Some(ME), 8).partition(id).unwrap()));
    }
}
