//! Invariants 1, 4 and 12 as a user of the client sees them: what a receipt says is so, and no record is passed over.
//!
//! Each record that an idempotent producer writes to the source says whose it is, and which: so one that is there twice shows.

use std::{collections::BTreeMap, sync::Arc};

use semel_model::{Offset, TopicPartition};
use semel_record::{Batch, DecodeLimits};

use super::Truth;

/// A producer's life, and one of its records, from 1 on.
pub(crate) type RecordId = (u64, u64);

/// Who has read, or for whom: a group, or a consumer by itself.
pub(crate) type Reader = Arc<str>;

#[derive(Debug, Default)]
pub(super) struct Clients {
    /// By the producer's life, in order.
    records: BTreeMap<u64, Vec<Written>>,
    /// Records that were acknowledged, by producer and partition.
    acknowledged: BTreeMap<(u64, TopicPartition), BTreeMap<u64, Offset>>,
    /// Every record that is to be seen and lies before was handed out.
    read: BTreeMap<(Reader, TopicPartition), Offset>,
}

/// What is known of a record.
#[derive(Clone, Copy, Debug, Default)]
struct Written {
    at: Option<(TopicPartition, Offset)>,
    /// Its producer was told that it failed, and is not there.
    is_denied: bool,
}

impl Clients {
    fn of(&mut self, (producer, number): RecordId) -> &mut Written {
        let records = self.records.entry(producer).or_default();
        let at = usize::try_from(number).unwrap_or(0);
        if records.len() <= at {
            records.resize(at + 1, Written::default());
        }
        &mut records[at]
    }
}

/// As producers write it.
fn id_of(value: &[u8]) -> Option<RecordId> {
    let (producer, rest) = value.split_first_chunk()?;
    let (number, _) = rest.split_first_chunk()?;
    Some((u64::from_be_bytes(*producer), u64::from_be_bytes(*number)))
}

/// The value of a record, `size` bytes or a few more.
pub(crate) fn value_of((producer, number): RecordId, size: usize) -> Vec<u8> {
    let mut value = [producer.to_be_bytes(), number.to_be_bytes()].concat();
    value.resize(size.max(16), 0);
    value
}

impl Truth {
    /// Looks at a batch of an idempotent producer that has just been committed.
    pub(super) fn look_at_records(&mut self, id: TopicPartition, batch: &Batch) {
        let payload = batch.payload(&DecodeLimits::default());
        for (view, at) in payload.iter().flat_map(|payload| payload.views()).flatten().zip(0..) {
            let Some(record) = view.value.and_then(id_of) else { continue };
            let place = (id, batch.header.base_offset.plus(at));
            let known = self.clients.of(record);
            let before = known.at.replace(place);
            let is_denied = known.is_denied;
            if let Some(before) = before {
                let seen = format!("record {record:?} is at {before:?} and at {place:?}");
                return self.fail("4: each record is in the log once", Some(id), seen);
            }
            if is_denied {
                let seen =
                    format!("record {record:?} is at {place:?}, its producer was told that it is not there");
                return self.fail("1: a producer is told rightly what failed", Some(id), seen);
            }
        }
    }

    /// A record was acknowledged: there, if the broker still knew.
    pub(crate) fn acknowledged(&mut self, id: TopicPartition, record: RecordId, told: Option<Offset>) {
        self.receipts += 1;
        let there = self.clients.of(record).at;
        let Some((partition, offset)) =
            there.filter(|(partition, offset)| *partition == id && told.is_none_or(|told| told == *offset))
        else {
            let seen = format!("record {record:?} was acknowledged at {told:?}, it is at {there:?}");
            return self.fail("1: an acknowledged record is in the log", Some(id), seen);
        };
        let known = self.clients.acknowledged.entry((record.0, partition)).or_default();
        let earlier = known.range(..record.1).next_back().filter(|(_, other)| **other > offset);
        let later = known.range(record.1 + 1..).next().filter(|(_, other)| **other < offset);
        if let Some((number, other)) = earlier.or(later) {
            let seen = format!("record {record:?} is at {offset}, {number} at {other}");
            return self.fail("4: a producer's records are in the order of sending", Some(id), seen);
        }
        known.insert(record.1, offset);
    }

    /// A record failed. `may_be_there`: its producer was told so.
    pub(crate) fn failed(&mut self, id: TopicPartition, record: RecordId, may_be_there: bool) {
        if may_be_there {
            return;
        }
        let known = self.clients.of(record);
        known.is_denied = true;
        if let Some(at) = known.at {
            let seen = format!("record {record:?} is at {at:?}, its producer was told that it is not there");
            self.fail("1: a producer is told rightly what failed", Some(id), seen);
        }
    }

    /// The first batch in `from..to` that a reader must see.
    fn visible(
        &self,
        id: TopicPartition,
        from: Offset,
        to: Offset,
        is_committed_only: bool,
    ) -> Option<Offset> {
        let known = self.partitions.get(&id).filter(|_| from < to)?;
        let first = known.batches.partition_point(|batch| batch.next_offset <= from);
        let between = known.batches[first..].iter().take_while(|batch| batch.base_offset < to);
        let is_seen = |offset| !is_committed_only || self.transactions.is_committed(id, offset);
        let mut seen =
            between.filter(|batch| batch.is_data && (!batch.is_transactional || is_seen(batch.base_offset)));
        seen.next().map(|batch| batch.base_offset.max(from))
    }

    /// Invariants 2, 5 and 8: a user got these records, in this order. `from`: where this consumer went on, if it has read there
    /// before.
    pub(crate) fn handed(
        &mut self,
        reader: &Reader,
        id: TopicPartition,
        from: Option<Offset>,
        records: &[(Offset, &[u8])],
        is_committed_only: bool,
    ) {
        let place = (reader.clone(), id);
        let before = self.clients.read.get(&place).copied().unwrap_or(Offset::ZERO);
        // Whoever takes a partition over begins where its group is, or where it was: others may have got further meanwhile.
        let mut next = from.unwrap_or_else(|| self.group_position(reader, id));
        for ((offset, value), is_first) in
            records.iter().zip([from.is_none()].into_iter().chain(std::iter::repeat(false)))
        {
            let is_back = *offset < next;
            let missed = if is_back { None } else { self.visible(id, next, *offset, is_committed_only) };
            if is_back && !is_first || missed.is_some() {
                let seen = format!("{reader} got {offset} where {next} was next, it has missed {missed:?}");
                return self.fail("no record is passed over", Some(id), seen);
            }
            if self.visible(id, *offset, offset.next(), is_committed_only) != Some(*offset) {
                let seen = format!("{reader} got {offset}");
                return self.fail("5: readers see what is committed and nothing else", Some(id), seen);
            }
            let written = id_of(value).map(|record| self.clients.of(record).at);
            if id.topic == self.topics.source && written != Some(Some((id, *offset))) {
                let seen = format!("{reader} got at {offset} what is at {written:?}");
                return self.fail("2: consumers read what is committed", Some(id), seen);
            }
            next = offset.next();
        }
        self.clients.read.insert(place, before.max(next));
    }

    /// Up to where (exclusive) a reader has got everything; `None` if it has got nothing.
    pub(crate) fn read(&self, reader: &Reader, id: TopicPartition) -> Option<Offset> {
        self.clients.read.get(&(reader.clone(), id)).copied()
    }

    /// Grows whenever a reader gets further than it ever was.
    pub(crate) fn read_in_all(&self) -> i64 {
        self.clients.read.values().map(|offset| offset.get()).sum::<i64>()
            + self.messaging.counts.outputs.cast_signed()
    }

    /// A group says that it goes on there.
    pub(super) fn passed(&mut self, group: &Reader, id: TopicPartition, offset: Offset) {
        let read = self.read(group, id).unwrap_or(Offset::ZERO);
        if let Some(missed) = self.visible(id, read, offset, true) {
            let seen = format!("{group} has committed {offset}, and nobody got the record at {missed}");
            self.fail("no position is committed past what was handed out", Some(id), seen);
        }
    }

    /// What a reader has not got yet; `None`: nothing.
    pub(crate) fn unread(
        &self,
        reader: &Reader,
        id: TopicPartition,
        is_committed_only: bool,
    ) -> Option<Offset> {
        let read = self.read(reader, id).unwrap_or(Offset::ZERO);
        self.visible(id, read, self.end(id), is_committed_only)
    }

    /// What a group has not committed yet; `None`: nothing that matters.
    pub(crate) fn uncommitted(&self, group: &Reader, id: TopicPartition) -> Option<Offset> {
        self.visible(id, self.group_position(group, id), self.end(id), true)
    }
}
