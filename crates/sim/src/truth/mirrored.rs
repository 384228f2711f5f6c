//! Everything that was ever replicated in a partition, against which a mirror is checked. It uses none of the mirror's code.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use bytes::Bytes;
use semel_model::{Offset, ProducerId, TopicPartition};
use semel_record::{Batch, Batches, ControlRecord, DecodeLimits, Outcome, Record};

use super::Truth;
use crate::message::Fetched;

/// No cluster hands out a higher producer id.
const CLIENT_IDS_END: ProducerId = ProducerId(1 << 53);

pub(crate) type Records = BTreeMap<Offset, Record>;

/// A log that neither compaction nor retention touches.
#[derive(Debug, Default)]
pub(crate) struct FullLog {
    pub(crate) committed: Records,
    pub(crate) aborted: BTreeSet<Offset>,
    pub(crate) markers: BTreeSet<Offset>,
    pub(crate) producers: BTreeSet<ProducerId>,
    /// Of the last batch that a mirror has not copied back.
    pub(crate) last_client_offset: Option<Offset>,
    /// The highest log start offset that a replica has had.
    start: i64,
    open: BTreeMap<ProducerId, (Offset, Records)>,
    /// From each transaction's first offset to that of its marker.
    ended: Vec<(Offset, Offset)>,
}

impl Truth {
    pub(crate) fn starts_at(&mut self, id: TopicPartition, start: Offset) {
        if let Some(log) = self.mirrored.get_mut(&id) {
            log.start = log.start.max(start.0);
        }
    }
}

impl FullLog {
    pub(super) fn push(&mut self, batch: &Batch) {
        let (producer, offset, attributes) =
            (batch.header.producer_id, batch.header.base_offset, batch.header.attributes);
        self.producers.extend(batch.header.is_idempotent().then_some(producer));
        if producer < CLIENT_IDS_END {
            self.last_client_offset = Some(offset);
        }
        if let Some(outcome) = outcome_of(batch) {
            self.markers.insert(offset);
            let Some((first, records)) = self.open.remove(&producer) else { return };
            self.ended.push((first, offset));
            match outcome {
                Outcome::Commit => self.committed.extend(records),
                Outcome::Abort => self.aborted.extend(records.into_keys()),
            }
        } else if !attributes.is_transactional() {
            self.committed.extend(records_of(batch));
        } else if !attributes.is_control() {
            self.open.entry(producer).or_insert((offset, Records::new())).1.extend(records_of(batch));
        }
    }

    pub(crate) const fn start(&self) -> Offset {
        Offset(self.start)
    }

    /// The first offset of a transaction that a log ending at `end` has no marker for.
    pub(crate) fn open_at(&self, end: Offset) -> Option<Offset> {
        let ended = self.ended.iter().filter(|(_, marker)| *marker >= end).map(|(first, _)| *first);
        ended.chain(self.open.values().map(|(first, _)| *first)).filter(|first| *first < end).min()
    }
}

/// The first record in `offsets` that only one side has; if `is_compacted`, among the last values of their keys.
pub(crate) fn difference(
    sides: [&Records; 2],
    offsets: &Range<Offset>,
    is_compacted: bool,
) -> Option<String> {
    let [one, other] = sides.map(|records| -> BTreeMap<&Offset, &Record> {
        let records = records.iter().filter(|(offset, _)| offsets.contains(*offset));
        if !is_compacted {
            return records.collect();
        }
        let last: BTreeMap<Option<Bytes>, _> = records.map(|entry| (entry.1.key.clone(), entry)).collect();
        last.into_values().filter(|(_, record)| record.value.is_some()).collect()
    });
    let offset = one
        .keys()
        .chain(other.keys())
        .copied()
        .filter(|offset| one.get(offset) != other.get(offset))
        .min()?;
    Some(format!("offset {offset} of {offsets:?} has {:?} and {:?}", one.get(&offset), other.get(&offset)))
}

/// What a read_committed consumer takes from a response.
pub(crate) fn consumed(fetched: &Fetched) -> Records {
    let (mut aborted, mut records) = (fetched.aborted.clone(), Records::new());
    for batch in Batches::new(fetched.batches.clone()).flatten() {
        let header = batch.header;
        let covers =
            |(id, first): &(ProducerId, Offset)| *id == header.producer_id && *first <= header.last_offset();
        if outcome_of(&batch) == Some(Outcome::Abort) {
            aborted.retain(|one| !covers(one));
        } else if !(header.attributes.is_control()
            || header.attributes.is_transactional() && aborted.iter().any(covers))
        {
            records.extend(records_of(&batch));
        }
    }
    records
}

pub(crate) fn outcome_of(batch: &Batch) -> Option<Outcome> {
    match ControlRecord::of(batch, &DecodeLimits::default()) {
        Ok(Some(ControlRecord::EndTransaction(marker))) => Some(marker.outcome),
        _ => None,
    }
}

pub(crate) fn records_of(batch: &Batch) -> impl Iterator<Item = (Offset, Record)> {
    let records = batch.records(&DecodeLimits::default()).into_iter().flatten().flatten();
    records.map(|record| {
        (batch.header.base_offset.plus(record.offset_delta.into()), Record { offset_delta: 0, ..record })
    })
}
