//! A replica's part in its partition's [recovery](semel_metadata::recovery).

use semel_env::Disk;
use semel_metadata::{
    ClusterImage,
    recovery::{EPOCHS_MAX, ReplicaLog},
};
use semel_model::{BrokerEpoch, Completeness, EpochEnd, LeaderEpoch, TopicPartition};
use semel_partition::{TruncationRules, fetcher::KeysEnd};

use crate::Store;

impl<D: Disk> Store<D> {
    /// Takes note of `image`, after the replica was given its role by it and before it follows. Returns what to report, if the
    /// partition has no leader.
    ///
    /// `is_untold`: the controllers have yet to hear that the log has failed or lost records.
    pub fn follow_recovery(
        &mut self,
        id: TopicPartition,
        broker_epoch: BrokerEpoch,
        image: &ClusterImage,
        is_untold: bool,
    ) -> Option<ReplicaLog> {
        let (me, state) = (self.replica.broker(), image.partition(id)?);
        self.follow_mirror(image.mirror_role(id));
        self.replica.truncation_rules = TruncationRules::of(id, me, image);
        self.replica.truncation_rules.precedes_restore = self.precedes_restore(image);
        if state.leader.is_none() {
            let mut log = self.replica_log();
            if let Completeness::Incomplete { tip, .. } = &mut log.completeness {
                // That it has every record must not get it elected in silence, where no other replica can be preferred.
                tip.take_if(|_| state.replicas.len() == 1 && self.log.has_lost_producers());
            }
            return Some(log);
        }
        self.note_lost_markers(id, image);
        // A restart or a failure takes it out of the ISR of a partition that has a leader, so it has caught up or been elected since.
        let is_known = image.has_registration(me, broker_epoch) && !is_untold && !image.is_offline(id, me);
        if is_known && state.isr.contains(&me) && self.replica.leader_epoch() == state.leader_epoch {
            self.replica.completeness = Completeness::Complete;
            // It knows all that is left to know. Without a snapshot the next start would find the same loss.
            if self.log.has_lost_producers()
                && self.log.snapshot_producers(&self.replica.snapshot_rows()).is_ok()
            {
                self.log.forget_lost_producers();
            }
        }
        None
    }

    /// Whether a replica that is removed in `leader_epoch` may have records that an election has given up, also one that it never heard of.
    #[must_use]
    pub fn is_uncompared(&self, leader_epoch: LeaderEpoch) -> bool {
        let last_epoch = self.tip().leader_epoch;
        self.replica.truncation_rules.may_have_given_up(last_epoch)
            || last_epoch != LeaderEpoch::NONE && leader_epoch > self.replica.leader_epoch().next()
    }

    /// An election that gives up records may give up markers too, and a deleted topic gets none. A replica must know that before it leads.
    pub fn note_lost_markers(&mut self, id: TopicPartition, image: &ClusterImage) {
        let Some(recovery) = image.recovery(id) else { return };
        let start_of = |epoch: LeaderEpoch| {
            let since = self.log.epoch_history().iter().find(|entry| entry.leader_epoch >= epoch);
            since.map_or(self.log.log_end_offset(), |entry| entry.start_offset)
        };
        let unsynced = recovery.unclean_epoch.filter(|_| self.replica.completeness == Completeness::Unsynced);
        let restored = recovery.deleted_in.map(LeaderEpoch::next);
        if let Some(epoch) = unsynced.max(restored).max(recovery.unverified_epoch).max(recovery.forced_epoch)
        {
            self.replica.doubt_transactions_before(start_of(epoch));
        }
    }

    fn replica_log(&self) -> ReplicaLog {
        let end = self.log.log_end_offset();
        let entries = self.log.epoch_history();
        let written = &entries[..entries.partition_point(|entry| entry.start_offset < end)];
        let last = &written[written.len().saturating_sub(EPOCHS_MAX)..];
        let ends = last.iter().skip(1).map(|next| next.start_offset).chain([end]);
        ReplicaLog {
            completeness: self.replica.completeness,
            is_damaged: !self.log.corrupt_ranges().is_empty()
                || self.keys_end() == KeysEnd::Missing
                || self.log.has_lost_producers(),
            high_watermark: self.replica.high_watermark(),
            epochs_start: last.first().map_or(end, |first| first.start_offset),
            epochs: (last.iter().zip(ends))
                .map(|(entry, end_offset)| EpochEnd { leader_epoch: entry.leader_epoch, end_offset })
                .collect(),
        }
    }
}
