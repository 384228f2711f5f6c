//! Logs that failed while their broker lived.
//!
//! One that is opened again may lack what was not on stable storage, while the controllers still count it as in sync. If it led, others
//! would cut their logs to it. So it does not lead before they have heard of it. A newer leader epoch is no sign of that: it also
//! comes of a reassignment, or of another leader's end.

use std::collections::{BTreeMap, BTreeSet};

use semel_metadata::{ClusterImage, Partition, min_isr::MinIsr};
use semel_model::{BrokerEpoch, BrokerId, MetadataIndex, TopicPartition};

/// One broker's logs of whose failure the controllers don't know yet.
#[derive(Clone, Debug, Default)]
pub struct FailedLogs(
    /// Each with the metadata that it was opened for. Earlier metadata may not have the partition.
    BTreeMap<TopicPartition, MetadataIndex>,
);

/// The difference between the replicas that a broker can't serve and those that the controllers list as offline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OfflineReport {
    /// To be marked offline.
    pub offline: Vec<TopicPartition>,
    /// To be marked online again.
    pub returned: Vec<TopicPartition>,
}

/// Whether the replica on `me`, whose disk has stalled, asks to be taken offline: if enough others are in sync to take writes without it.
/// Otherwise a slow replica is better than none.
#[must_use]
pub fn steps_aside(id: TopicPartition, me: BrokerId, image: &ClusterImage, minimum: MinIsr) -> bool {
    let Some(state) = image.partition(id) else { return false };
    let others = state.isr.iter().filter(|broker| **broker != me && image.is_alive(**broker)).count();
    !image.is_offline(id, me) && others >= minimum.at(state.replication_factor())
}

impl FailedLogs {
    /// This log has failed.
    pub fn insert(&mut self, id: TopicPartition) {
        self.0.entry(id).or_insert(MetadataIndex::ZERO);
    }

    /// This log was opened, and lacks records. Unless the metadata is known not to count on it, that is as if it had failed.
    pub fn insert_incomplete(
        &mut self,
        id: TopicPartition,
        (me, broker_epoch): (BrokerId, BrokerEpoch),
        image: &ClusterImage,
    ) {
        let is_eligible = |state: &Partition| state.isr.contains(&me) || state.elr.contains(&me);
        if !image.has_registration(me, broker_epoch) || image.partition(id).is_some_and(is_eligible) {
            self.0.insert(id, image.index());
        }
    }

    /// Whether the replica on `me` must leave the role that `state` gives it.
    #[must_use]
    pub fn may_not_lead(&self, id: TopicPartition, me: BrokerId, state: &Partition) -> bool {
        state.leader == Some(me) && self.0.contains_key(&id)
    }

    /// Whether the controllers may still count this log's replica as in sync, not having heard of its failure.
    #[must_use]
    pub fn is_untold(&self, id: TopicPartition, me: BrokerId, image: &ClusterImage) -> bool {
        self.0.contains_key(&id) && !image.is_offline(id, me)
    }

    /// Those that are still to be given up, by an image whose roles the broker has taken. Forgets the rest.
    pub fn untold(&mut self, me: BrokerId, image: &ClusterImage) -> BTreeSet<TopicPartition> {
        let is_mine = |id| image.partition(id).is_some_and(|state| state.replicas.contains(&me));
        self.0.retain(|id, since| image.index() < *since || is_mine(*id) && !image.is_offline(*id, me));
        self.0.keys().copied().filter(|id| is_mine(*id)).collect()
    }

    /// Whether the replica on `me` takes the role that `image` gives it now.
    ///
    /// `is_damaged`: it was opened with damage and has had no role since. `is_current`: the broker has applied metadata that knows
    /// this start of it.
    #[must_use]
    pub fn may_take_role(
        &self,
        id: TopicPartition,
        me: BrokerId,
        image: &ClusterImage,
        is_damaged: bool,
        is_current: bool,
    ) -> bool {
        let Some(state) = image.partition(id) else { return false };
        // Older metadata may not know that it has become the last in sync. After a failure, the change that takes it out of the ISR
        // gives it its role. Without a leader it can't tell whether to drop the damage.
        let damage_waits = || {
            !is_current
                || state.leader.is_none()
                || (state.isr.contains(&me) && self.is_untold(id, me, image))
        };
        !(self.may_not_lead(id, me, state) || (is_damaged && damage_waits()))
    }

    /// What broker `me` has to tell the controllers of its offline replicas; `None` if nothing, or not by this image.
    ///
    /// `unavailable` are its replicas that could not be opened or are offline.
    pub fn offline_report(
        &mut self,
        me: BrokerId,
        broker_epoch: BrokerEpoch,
        image: &ClusterImage,
        mut unavailable: BTreeSet<TopicPartition>,
    ) -> Option<OfflineReport> {
        // An image from before this registration knows nothing of it.
        image.broker(me).filter(|known| known.epoch == broker_epoch)?;
        let listed: BTreeSet<TopicPartition> = image.offline_replicas_of(me).collect();
        unavailable.extend(self.untold(me, image));
        (unavailable != listed).then(|| OfflineReport {
            offline: unavailable.difference(&listed).copied().collect(),
            returned: listed.difference(&unavailable).copied().collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use semel_metadata::{
        PartitionState, Record,
        testing::{in_sync, topic_created},
    };
    use semel_model::{MetadataIndex, PartitionIndex, TopicId};

    use super::*;
    use crate::testing::{ID, ME, image, register};

    fn failed_logs(has_failed: bool) -> FailedLogs {
        FailedLogs(has_failed.then_some((ID, MetadataIndex::ZERO)).into_iter().collect())
    }

    #[test]
    fn metadata_from_before_a_log_was_opened_does_not_forgive_its_loss() {
        let (mut failed, image) = (FailedLogs::default(), image(Some(1), &[1], 0));
        failed.insert_incomplete(ID, (ME, BrokerEpoch(5)), &image);
        assert_eq!(failed.untold(ME, &ClusterImage::new()), [].into());
        assert_eq!(failed.untold(ME, &image), [ID].into());
    }

    #[test]
    fn a_damaged_replica_waits_for_current_metadata_and_to_leave_the_isr() {
        for (has_failed, is_damaged, is_current, leader, isr, takes_role) in [
            (false, false, false, 1, &[1, 2][..], true),
            (true, false, true, 1, &[1, 2], false),
            (true, false, true, 2, &[1, 2], true),
            (false, true, false, 2, &[2], false),
            (false, true, true, 2, &[1, 2], true),
            (true, true, true, 2, &[1, 2], false),
            (true, true, true, 2, &[2], true),
        ] {
            let decided = failed_logs(has_failed).may_take_role(
                ID,
                ME,
                &image(Some(leader), isr, 0),
                is_damaged,
                is_current,
            );
            assert_eq!(decided, takes_role, "{has_failed} {is_damaged} {is_current} {leader} {isr:?}");
        }
    }

    #[test]
    fn the_report_is_the_difference_to_what_the_controllers_list() {
        let offline = Some(OfflineReport { offline: vec![ID], returned: vec![] });
        let returned = Some(OfflineReport { offline: vec![], returned: vec![ID] });
        for (state, is_listed, leader, broker_epoch, expected) in [
            ("serving", false, Some(1), 5, &None),
            ("unavailable", false, Some(1), 5, &offline),
            ("unavailable", false, Some(1), 6, &None),
            ("unavailable", true, Some(2), 5, &None),
            ("reopened", false, Some(1), 5, &offline),
            ("reopened", true, Some(2), 5, &returned),
            ("serving", true, None, 5, &returned),
        ] {
            let mut image = image(leader, &[1, 2], 0);
            register(&mut image, ME);
            image.apply(
                MetadataIndex(6),
                &Record::ReplicaOffline { partition: ID, broker: ME, offline: is_listed },
            );
            let unavailable = (state == "unavailable").then_some(ID).into_iter().collect();
            let report = failed_logs(state == "reopened").offline_report(
                ME,
                BrokerEpoch(broker_epoch),
                &image,
                unavailable,
            );
            assert_eq!(&report, expected, "{state} {is_listed} {leader:?} {broker_epoch}");
        }
    }

    #[test]
    fn a_failed_log_waits_for_the_controllers_whatever_the_epoch() {
        let id = TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: PartitionIndex(0) };
        let mut image = ClusterImage::new();
        image.apply(MetadataIndex(1), &topic_created("t", id.topic));
        let mut at = |leader: Option<BrokerId>, epoch: i32| {
            let state = PartitionState {
                isr: [ME].into(),
                leader,
                ..in_sync(&[ME, BrokerId(2)], epoch).to_state(id)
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
