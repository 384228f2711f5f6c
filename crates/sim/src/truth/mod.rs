//! What must hold, whatever fails. Each function is one invariant of the design's list, by its number there, and looks only
//! at what has just changed.

mod clients;
pub(crate) mod commits;
mod groups;
mod keys;
mod ledger;
pub(crate) mod messaging;
pub(crate) mod mirrored;
pub(crate) mod queue;
mod shares;
mod streams;
mod table;
pub(crate) mod tiered;
mod transactions;

use std::collections::BTreeMap;

use semel_metadata::Delta;
use semel_model::{
    BrokerId, LeaderEpoch, MetadataIndex, Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence,
    Timestamp, TopicId, TopicPartition,
};
use semel_partition::Lease;
use semel_record::{Batch, BatchHeader};

use self::{
    clients::Clients, groups::Groups, keys::Orders, ledger::Ledger, shares::Shared, streams::StreamsGroup,
    table::Table, transactions::Transactions,
};
pub(crate) use self::{
    clients::{Reader, value_of},
    ledger::Entry,
    transactions::{AttemptId, Wrote},
};

/// Invariant 18.
pub(crate) const NO_COPY_COSTS_OTHERS: &str =
    "18: one damaged replica loses no record that another has acknowledged";

/// Something that must never be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Which promise was broken, in the words of the design's list.
    pub invariant: &'static str,
    /// Where.
    pub partition: Option<TopicPartition>,
    /// What was seen.
    pub seen: String,
}

/// What is known to be committed, by whoever said so first. All others must agree.
#[derive(Debug, Default)]
pub(crate) struct Truth {
    partitions: BTreeMap<TopicPartition, Committed>,
    metadata: BTreeMap<MetadataIndex, Delta>,
    /// Who appended to shards what may be committed yet.
    appended: BTreeMap<(TopicPartition, LeaderEpoch, Offset), Lease>,
    pub(crate) topics: Topics,
    transactions: Transactions,
    groups: Groups,
    streams: StreamsGroup,
    clients: Clients,
    table: Table,
    orders: Orders,
    ledger: Ledger,
    pub(crate) messaging: messaging::MessagingModel,
    /// In a run with a named queue.
    pub(crate) queue: Option<queue::QueueModel>,
    shares: BTreeMap<TopicPartition, Shared>,
    /// The partitions that a mirror reads or writes.
    pub(crate) mirrored: BTreeMap<TopicPartition, mirrored::FullLog>,
    /// In a run with a backup.
    pub(crate) commits: Option<commits::CommitHistory>,
    pub(crate) tiered: tiered::TieredLogs,
    /// Whether a mirror writes here. The models of this cluster's own clients do not apply then.
    pub(crate) has_foreign_records: bool,
    violation: Option<Violation>,
    /// Whether a broker's files have been damaged.
    pub(crate) has_damage: bool,
    /// Records for which a producer got its receipt.
    pub(crate) receipts: u64,
    /// Batches that were recognised under a new epoch.
    pub(crate) resends: u64,
}

/// Which topic is which.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Topics {
    /// Written by idempotent producers.
    pub(crate) source: TopicId,
    /// Written in transactions that consume what idempotent producers write.
    pub(crate) sink: TopicId,
    pub(crate) transactions: TopicId,
    pub(crate) groups: TopicId,
    /// Compacted, with one partition.
    pub(crate) table: TopicId,
    /// Compacted, with one partition and idempotency keys.
    pub(crate) orders: TopicId,
    /// With one partition, and conditional appends alone.
    pub(crate) ledger: TopicId,
    /// With one partition, whose producers behave as librdkafka does.
    pub(crate) resent: TopicId,
    /// Of a named queue: compacted, with one partition.
    pub(crate) queue_state: TopicId,
}

impl Topics {
    pub(crate) fn table(&self) -> TopicPartition {
        TopicPartition { topic: self.table, partition: PartitionIndex(0) }
    }

    pub(crate) fn orders(&self) -> TopicPartition {
        TopicPartition { topic: self.orders, partition: PartitionIndex(0) }
    }

    pub(crate) fn ledger(&self) -> TopicPartition {
        TopicPartition { topic: self.ledger, partition: PartitionIndex(0) }
    }

    pub(crate) fn queue_state(&self) -> TopicPartition {
        TopicPartition { topic: self.queue_state, partition: PartitionIndex(0) }
    }

    pub(crate) fn is_compacted(&self, topic: TopicId) -> bool {
        topic == self.table || topic == self.orders || topic == self.queue_state
    }
}

impl Default for Topics {
    fn default() -> Self {
        Self {
            source: TopicId::ZERO,
            sink: TopicId::ZERO,
            transactions: TopicId::ZERO,
            groups: TopicId::ZERO,
            table: TopicId::ZERO,
            orders: TopicId::ZERO,
            ledger: TopicId::ZERO,
            resent: TopicId::ZERO,
            queue_state: TopicId::ZERO,
        }
    }
}

/// Of one partition.
#[derive(Debug, Default)]
struct Committed {
    batches: Vec<Known>,
    /// For each batch the leadership under which it was committed.
    under: Vec<LeaderEpoch>,
    /// The sequence that each producer must go on with.
    next: BTreeMap<(ProducerId, ProducerEpoch), Sequence>,
    /// The last lease of a shard under which something was appended.
    lease: Option<Lease>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Known {
    pub(crate) base_offset: Offset,
    pub(crate) next_offset: Offset,
    crc: u32,
    leader_epoch: LeaderEpoch,
    pub(crate) producer: ProducerId,
    pub(crate) sequence: Sequence,
    is_data: bool,
    is_transactional: bool,
}

impl Known {
    fn of(header: &BatchHeader) -> Self {
        Self {
            base_offset: header.base_offset,
            next_offset: header.next_offset(),
            crc: header.crc,
            leader_epoch: header.leader_epoch,
            producer: header.producer_id,
            sequence: header.base_sequence,
            is_data: !header.attributes.is_control(),
            is_transactional: header.attributes.is_transactional(),
        }
    }
}

impl Truth {
    pub(crate) fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// The first one counts: what follows may be its consequence.
    pub(crate) fn fail(&mut self, invariant: &'static str, partition: Option<TopicPartition>, seen: String) {
        self.violation.get_or_insert(Violation { invariant, partition, seen });
    }

    /// Invariant 2: below the high watermark all replicas hold the same, and it never changes. Invariant 4: each producer's
    /// sequences are there once and in order.
    ///
    /// `under` is the leadership that the replica obeys; `now` is by a clock that nobody sets.
    pub(crate) fn committed(
        &mut self,
        id: TopicPartition,
        by: BrokerId,
        under: LeaderEpoch,
        batch: &Batch,
        now: Timestamp,
    ) {
        self.tiered.committed(id, batch);
        if self.tiered.is_archive(id) {
            return;
        }
        let header = &batch.header;
        let known = self.partitions.entry(id).or_default();
        let seen = Known::of(header);
        let end = known.batches.last().map_or(Offset::ZERO, |last| last.next_offset);
        if seen.base_offset < end && self.has_foreign_records && self.topics.is_compacted(id.topic) {
            return;
        }
        // What compaction leaves of it is compared in each cut.
        if seen.base_offset < end && id.topic == self.topics.queue_state {
            return;
        }
        if seen.base_offset < end && id.topic == self.topics.table {
            return self.look_at_compacted(by, batch);
        }
        if seen.base_offset < end && id.topic == self.topics.orders {
            return self.look_at_compacted_orders(by, batch);
        }
        if seen.base_offset < end {
            let at = known.batches.partition_point(|batch| batch.base_offset < seen.base_offset);
            let there = known.batches.get(at).copied();
            if there != Some(seen) {
                let seen = format!("broker {by} has {seen:?} where {there:?} was committed");
                self.fail("2: below the high watermark all replicas hold the same bytes", Some(id), seen);
            }
            return;
        }
        if seen.base_offset > end {
            let seen = format!("broker {by} goes on with {seen:?} after {end}");
            return self.fail("2: offsets never go back, never repeat", Some(id), seen);
        }
        known.batches.push(seen);
        known.under.push(under);
        self.resends += u64::from(header.repeated_offset().is_some());
        if let Some(log) = self.mirrored.get_mut(&id) {
            log.push(batch);
        }
        match &mut self.commits {
            Some(history) if id.topic == self.topics.transactions => history.logged(batch),
            Some(history) if Some(id.topic) == history.relay => return history.written(id, batch),
            Some(history) => history.written(id, batch),
            None => {}
        }
        if self.has_foreign_records {
            return;
        }
        if let Some(lease) = self.appended.remove(&(id, header.leader_epoch, header.base_offset)) {
            let known = known.lease.replace(lease);
            if known.is_some_and(|known| known > lease) {
                let seen = format!("{lease:?} has appended {seen:?} after {known:?}");
                self.fail("9: a superseded owner's appends never enter a shard", Some(id), seen);
            }
        }
        let topics = self.topics;
        if self.queue.is_some() && [topics.source, topics.sink, topics.queue_state].contains(&id.topic) {
            self.check_queue(|model| model.replicated(id, batch, &topics));
        } else if self.messaging.subscribe_start.is_some() && id.topic != self.topics.transactions {
            self.check_messaging(|model| model.replicated(id, batch, &topics));
        } else if id.topic == self.topics.orders {
            self.look_at_transactional_updates(batch);
            self.look_at_orders(batch, now);
        } else if id.topic == self.topics.ledger {
            self.look_at_entry(batch);
        } else if header.attributes.is_transactional()
            || header.attributes.is_control()
            || id.topic == self.topics.transactions
        {
            self.look(id, batch);
        } else if id.topic == self.topics.groups {
            self.look_at_offsets(id, batch);
        } else if id.topic == self.topics.table {
            self.look_at_updates(batch);
        } else {
            self.look_at_records(id, batch);
        }
        if header.base_sequence == Sequence::NONE {
            return;
        }
        let Some(known) = self.partitions.get_mut(&id) else { return };
        let key = (header.producer_id, header.producer_epoch);
        let expected = known.next.get(&key).copied().unwrap_or(Sequence(0));
        // Duplicates leave holes, which count.
        known.next.insert(key, header.base_sequence.plus(header.last_offset_delta + 1));
        if header.base_sequence != expected {
            let seen = format!("broker {by} committed {seen:?}, sequence {expected} was next");
            self.fail("4: each sequence is in the log once, in order", Some(id), seen);
        }
    }

    /// An owner's batches were appended to a shard by its leader; they may be lost with it.
    pub(crate) fn appended_by(
        &mut self,
        id: TopicPartition,
        leader_epoch: LeaderEpoch,
        from: Offset,
        to: Offset,
        lease: Lease,
    ) {
        for offset in from.get()..to.get() {
            self.appended.insert((id, leader_epoch, Offset(offset)), lease);
        }
    }

    /// Invariant 12: everything is bounded.
    pub(crate) fn bounded(&mut self, what: &str, count: usize, max: usize) {
        if count > max {
            self.fail("12: everything is bounded", None, format!("{count} {what}, at most {max}"));
        }
    }

    /// Exclusive.
    pub(crate) fn end(&self, id: TopicPartition) -> Offset {
        let known = self.partitions.get(&id).and_then(|known| known.batches.last());
        known.map_or(Offset::ZERO, |last| last.next_offset)
    }

    /// Invariant 1: whoever leads has all that was committed under earlier leaderships. (Under later ones too, there may
    /// already be more: a broker that was cut off hears of its leaderships when they are over.)
    pub(crate) fn leads(
        &mut self,
        id: TopicPartition,
        by: BrokerId,
        leader_epoch: LeaderEpoch,
        log_end_offset: Offset,
    ) {
        self.leads_tiered(id, leader_epoch, log_end_offset);
        let Some(known) = self.partitions.get(&id) else { return };
        let Some(last) = known.under.iter().rposition(|under| *under < leader_epoch) else { return };
        let end = known.batches[last].next_offset;
        if log_end_offset < end {
            let seen = format!(
                "broker {by} leads in epoch {leader_epoch}, its log ends at {log_end_offset}, {end} was committed"
            );
            let invariant =
                if self.has_damage { NO_COPY_COSTS_OTHERS } else { "1: what was acknowledged is not lost" };
            self.fail(invariant, Some(id), seen);
        }
    }

    /// Invariant 13: no leader writes where metadata was committed before, as it would if that was lost. Invariant 10: nodes apply
    /// metadata in one order.
    pub(crate) fn published(&mut self, delta: &Delta) {
        let first = self.metadata.entry(delta.index).or_insert_with(|| delta.clone());
        if first != delta {
            let seen = format!("{first:?} and {delta:?}");
            let is_overwritten = delta.controller_epoch >= first.controller_epoch;
            self.fail(
                if is_overwritten {
                    "13: acknowledged metadata survives"
                } else {
                    "10: nodes apply metadata in one order"
                },
                None,
                seen,
            );
        }
    }

    /// For the trace: what the run came to.
    pub(crate) fn digest(&self) -> u64 {
        self.partitions
            .values()
            .flat_map(|known| &known.batches)
            .fold(0, |sum: u64, batch| sum.rotate_left(5) ^ u64::from(batch.crc))
    }
}
