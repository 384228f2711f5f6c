//! The recovery of a partition that has lost its leader (the unclean recovery of KIP-966).
//!
//! The ISR and the ELR say who has acknowledged every committed record, not who still has it. So a partition without a leader gets
//! one only after brokers have [reported](LogReport) what their logs hold. [`assess`] compares the reports; the controller elects by
//! it, and tools show it. An election that may lose records is recorded, and only that lets a follower truncate committed ones.

mod assess;
mod forced;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use semel_model::{
    BrokerEpoch, BrokerId, Completeness, EpochEnd, LeaderEpoch, Offset, Timestamp, TopicId, TopicPartition,
};

pub use self::{
    assess::{Assessment, Verdict, assess, assess_state},
    forced::ForcedElections,
};
use crate::{ClusterImage, Partition};

/// The most leader epochs in a [`ReplicaLog`].
pub const EPOCHS_MAX: usize = 16;

/// What the metadata keeps of a partition from the loss of its leader until all its replicas are in sync again, while one is
/// damaged, while it is lowered to one, and after a forced election, its topic's restore or its own addition to the topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionRecovery {
    /// While it has no leader: each broker's latest report. See [`ClusterImage::log_reports`].
    pub reports: BTreeMap<BrokerId, LogReport>,
    /// The followers that have refused to truncate their logs, until they are in sync or an operator overrules them.
    pub objections: BTreeMap<BrokerId, Objection>,
    /// The leader epoch of the last election that may have lost committed records. Followers give up older records for it.
    pub unclean_epoch: Option<LeaderEpoch>,
    /// The leader epoch of the last election on the word of a single [unverified](Completeness::Unverified) replica.
    pub unverified_epoch: Option<LeaderEpoch>,
    /// The first leader epoch after the last loss of committed records that an operator or `unclean.leader.election.enable` has accepted.
    /// It stays: a transaction from before it may have lost its marker, and be open for any time.
    pub forced_epoch: Option<LeaderEpoch>,
    /// When that loss was accepted, by the controller's clock.
    pub forced_at: Option<Timestamp>,
    /// The leader epoch in which its topic was last deleted, before it was restored. It has missed the markers of the time between.
    pub deleted_in: Option<LeaderEpoch>,
    /// On the first of the partitions that were added to a topic together: when.
    pub added_at: Option<Timestamp>,
    /// The metadata was restored from an older copy, so the ISR and the ELR are not believed. Ends with the next election.
    pub restored: bool,
    /// The replicas that have reported damaged batches. One leads, or is all that a reassignment leaves, only if none in sync is intact.
    pub damaged: BTreeSet<BrokerId>,
    /// The [only replica that stays](Partition::sole_survivor), once it has scrubbed its log and found it intact.
    pub scrubbed: Option<BrokerId>,
}

/// A broker's report of its replica of a partition that has no leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogReport {
    /// The registration under which it was made.
    pub broker_epoch: BrokerEpoch,
    /// The partition's leader epoch when it was made. The log does not change within it.
    pub leader_epoch: LeaderEpoch,
    /// The log.
    pub log: ReplicaLog,
    /// Whether the broker has waited `semel.unclean.recovery.timeout.ms` for the other replicas.
    pub has_timed_out: bool,
}

/// What a replica's log holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaLog {
    /// Whether it has all that it has acknowledged.
    pub completeness: Completeness,
    /// Whether batches or idempotency keys in it are damaged or missing.
    pub is_damaged: bool,
    /// Exclusive.
    pub high_watermark: Offset,
    /// Where the first of `epochs` begins; the log's end if there are none.
    pub epochs_start: Offset,
    /// The last leader epochs that wrote to it, at most [`EPOCHS_MAX`], each with its end. In order.
    pub epochs: Arc<[EpochEnd]>,
}

/// A follower's refusal to truncate its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Objection {
    /// Where its leader's log diverges.
    pub truncate_to: Offset,
    /// The follower's, exclusive.
    pub high_watermark: Offset,
    /// The follower's, exclusive.
    pub log_end_offset: Offset,
}

impl Objection {
    /// How many offsets the follower knows as committed and the leader lacks. With none, the objection only asks for a new election,
    /// after which the follower truncates.
    #[must_use]
    pub fn committed_offsets(&self) -> i64 {
        self.high_watermark.since(self.truncate_to).max(0)
    }
}

impl ReplicaLog {
    /// Exclusive.
    #[must_use]
    pub fn log_end_offset(&self) -> Offset {
        self.tip().end_offset
    }

    /// Its end, and the leader epoch of its last batch.
    #[must_use]
    pub fn tip(&self) -> EpochEnd {
        let empty = EpochEnd { leader_epoch: LeaderEpoch::NONE, end_offset: self.epochs_start };
        self.epochs.last().copied().unwrap_or(empty)
    }
}

impl PartitionRecovery {
    /// Drops what has served its purpose once the partition is in `state`.
    pub fn settle(&mut self, state: &Partition) {
        self.reports.retain(|broker, _| state.leader.is_none() && state.replicas.contains(broker));
        let follows = |broker: &BrokerId| state.leader.is_some() && state.isr.contains(broker);
        self.objections.retain(|broker, _| state.replicas.contains(broker) && !follows(broker));
        self.damaged.retain(|broker| state.replicas.contains(broker));
        self.scrubbed.take_if(|broker| state.sole_survivor() != Some(*broker) || !follows(broker));
        self.restored &= state.leader.is_none();
        if state.replicas.iter().all(follows) {
            (self.unclean_epoch, self.unverified_epoch) = (None, None);
        }
    }
}

impl Partition {
    /// The replica that a reassignment leaves alone.
    #[must_use]
    pub fn sole_survivor(&self) -> Option<BrokerId> {
        let mut staying = self.replicas.iter().filter(|broker| !self.removing_replicas.contains(broker));
        let first = *staying.next()?;
        (self.replicas.len() > 1 && staying.next().is_none()).then_some(first)
    }
}

impl ClusterImage {
    /// The replica that has to scrub its log before the reassignment in `state` removes all other copies.
    #[must_use]
    pub fn awaited_scrub(&self, id: TopicPartition, state: &Partition) -> Option<BrokerId> {
        let is_scrubbed = |broker| self.recovery(id).is_some_and(|one| one.scrubbed == Some(broker));
        state.sole_survivor().filter(|broker| !is_scrubbed(*broker) && !self.is_damaged(id, *broker))
    }

    /// Whether `broker` is to scrub its log now: it is [awaited](Self::awaited_scrub), and has every committed record.
    #[must_use]
    pub fn is_scrub_due(&self, id: TopicPartition, broker: BrokerId) -> bool {
        self.partition(id).is_some_and(|state| {
            self.awaited_scrub(id, state) == Some(broker)
                && state.leader.is_some()
                && state.isr.contains(&broker)
        })
    }

    /// A topic, also if it is in the trash.
    #[must_use]
    pub fn topic_or_trashed(&self, id: TopicId) -> Option<&crate::Topic> {
        self.topic(id).or_else(|| Some(&self.trashed(id)?.topic))
    }

    /// The deleted topics with a partition whose every complete copy is on one of `brokers`.
    pub fn trashed_only_on<'a>(
        &'a self,
        brokers: &'a BTreeSet<BrokerId>,
    ) -> impl Iterator<Item = &'a crate::Topic> {
        let is_only_there = |state: &Partition| {
            let mut holders =
                state.isr.iter().chain(&*state.elr).filter(|id| self.broker(**id).is_some()).peekable();
            holders.peek().is_some() && holders.all(|id| brokers.contains(id))
        };
        self.trash()
            .map(|trashed| &trashed.topic)
            .filter(move |topic| topic.partitions.iter().any(is_only_there))
    }

    /// A partition's recovery, if it has one.
    #[must_use]
    pub fn recovery(&self, id: TopicPartition) -> Option<&PartitionRecovery> {
        self.recoveries.get(&id)
    }

    /// Whether a replica has reported damaged batches.
    #[must_use]
    pub fn is_damaged(&self, id: TopicPartition, broker: BrokerId) -> bool {
        self.recovery(id).is_some_and(|recovery| recovery.damaged.contains(&broker))
    }

    /// The replica among `leaving` that has records which none of `staying` can serve: it objects to losing them, or all those are
    /// damaged.
    #[must_use]
    pub fn irreplaceable(
        &self,
        id: TopicPartition,
        staying: &[BrokerId],
        leaving: &[BrokerId],
    ) -> Option<BrokerId> {
        let recovery = self.recovery(id)?;
        let are_damaged = staying.iter().all(|broker| recovery.damaged.contains(broker));
        leaving.iter().copied().filter(|broker| self.broker(*broker).is_some()).find(|broker| {
            recovery.objections.get(broker).is_some_and(|objection| objection.committed_offsets() > 0)
                || are_damaged && !recovery.damaged.contains(broker)
        })
    }

    /// Whether a replica's broker is alive, and does not have it offline.
    #[must_use]
    pub fn is_online(&self, id: TopicPartition, broker: BrokerId) -> bool {
        self.is_alive(broker) && !self.is_offline(id, broker)
    }

    /// Every recovery of a partition that is not in the trash.
    pub fn recoveries(&self) -> impl Iterator<Item = (TopicPartition, &PartitionRecovery)> {
        self.recoveries.iter().filter(|(id, _)| self.topic(id.topic).is_some()).map(|(id, one)| (*id, one))
    }

    /// The reports that were made since a partition lost its leader, also those of brokers that have stopped since.
    pub fn log_reports(&self, id: TopicPartition) -> impl Iterator<Item = (BrokerId, &LogReport)> {
        let leader_epoch = self.partition(id).map(|state| state.leader_epoch);
        let reports = self.recovery(id).into_iter().flat_map(|recovery| &recovery.reports);
        reports
            .filter(move |(_, report)| Some(report.leader_epoch) == leader_epoch)
            .map(|(id, one)| (*id, one))
    }

    /// Whether a partition without a leader gets one by reports. A single replica has nothing to be compared with, and leads at once
    /// unless it has reported a loss.
    #[must_use]
    pub fn elects_by_reports(&self, id: TopicPartition, state: &Partition) -> bool {
        let is_restored = || self.recovery(id).is_some_and(|recovery| recovery.restored);
        state.replicas.len() > 1 || is_restored() || self.log_reports(id).next().is_some()
    }

    pub(crate) fn set_recovery(&mut self, id: TopicPartition, recovery: &PartitionRecovery) {
        let exists =
            self.topic_or_trashed(id.topic).is_some_and(|topic| topic.partition(id.partition).is_some());
        if exists && *recovery != PartitionRecovery::default() {
            self.recoveries.insert(id, recovery.clone());
        } else {
            self.recoveries.remove(&id);
        }
    }

    /// The numbers of partitions that a topic has had, each with the time when more were added.
    pub fn former_partition_counts(&self, topic: TopicId) -> impl Iterator<Item = (i32, Timestamp)> {
        let first = TopicPartition { topic, partition: semel_model::PartitionIndex(1) };
        let of_topic = self.recoveries.range(first..).take_while(move |(id, _)| id.topic == topic);
        of_topic.filter_map(|(id, recovery)| Some((id.partition.0, recovery.added_at?)))
    }

    pub(crate) fn end_recoveries_of(&mut self, topic: TopicId) {
        let first = TopicPartition { topic, partition: semel_model::PartitionIndex(0) };
        let ended = self.recoveries.range(first..).map(|(id, _)| *id).take_while(|id| id.topic == topic);
        for id in ended.collect::<Vec<_>>() {
            self.recoveries.remove(&id);
        }
    }
}
