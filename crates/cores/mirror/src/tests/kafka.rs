//! A model of one Kafka partition. It shares only the batch format with the mirror.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use semel_model::{CoordinatorEpoch, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};
use semel_record::{
    Batch, BatchBuilder, BatchHeader, ControlRecord, DecodeLimits, EndTransactionMarker, Outcome, Record,
    RecordView, Retained, control::end_txn_marker,
};

use crate::{Bounds, Local, OpenTransaction, Write};

const TRANSACTIONAL: u8 = 0x10;
const CONTROL: u8 = 0x20;

pub(super) type Records = BTreeMap<Offset, Record>;

#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    pub(super) batches: Vec<Batch>,
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) leader_epoch: i32,
    pub(super) stamps_time: bool,
    /// What it would hold if nothing were ever removed.
    history: Vec<Batch>,
    open: BTreeMap<ProducerId, OpenTransaction>,
    /// With the offsets of the first batch and of the marker.
    aborted: Vec<(ProducerId, Offset, Offset)>,
}

/// What a cleaner leaves of a batch that has lost all its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keeps {
    /// The header of each producer's last batch, and of the log's.
    Headers,
    /// Nothing, so the log can end in a gap.
    Nothing,
}

type Aborted = Vec<(ProducerId, Offset)>;

impl Log {
    /// `a=1,b=` is a batch with a value and a tombstone. `7:a=1` is in a transaction of producer 7, which `7+` commits and `7-` aborts.
    pub(super) fn write(&mut self, script: &str) {
        for word in script.split_whitespace() {
            let id = |text: &str| ProducerId(text.parse().unwrap());
            if let Some(producer) = word.strip_suffix(['+', '-']) {
                let outcome = if word.ends_with('+') { Outcome::Commit } else { Outcome::Abort };
                self.mark(outcome, (id(producer), ProducerEpoch(0), CoordinatorEpoch(0)));
                continue;
            }
            let (mut builder, records) = match word.split_once(':') {
                Some((producer, records)) => (
                    BatchBuilder::new()
                        .producer(id(producer), ProducerEpoch(0), Sequence(self.end as i32))
                        .transactional(),
                    records,
                ),
                None => (BatchBuilder::new(), word),
            };
            for (key, value) in records.split(',').map(|record| record.split_once('=').unwrap()) {
                builder.push(
                    Timestamp(self.end),
                    Some(key.as_bytes()),
                    (!value.is_empty()).then_some(value.as_bytes()),
                    &[],
                );
            }
            self.append(builder.build().unwrap());
        }
    }

    pub(super) fn append(&mut self, batch: Batch) {
        let batch = batch.stamped(Offset(self.end), LeaderEpoch(self.leader_epoch));
        let BatchHeader { producer_id, producer_epoch, base_offset, attributes, .. } = batch.header;
        if let Some(marker) = marker_of(&batch) {
            let aborted = self.open.remove(&producer_id).filter(|_| marker.outcome == Outcome::Abort);
            self.aborted.extend(aborted.map(|open| (producer_id, open.first_offset, base_offset)));
        } else if attributes.is_transactional() && !attributes.is_control() {
            self.open.entry(producer_id).or_insert(OpenTransaction {
                producer_id,
                producer_epoch,
                first_offset: base_offset,
            });
        }
        self.end = batch.header.next_offset().0;
        self.history.push(batch.clone());
        self.batches.push(batch);
    }

    fn mark(
        &mut self,
        outcome: Outcome,
        (id, epoch, coordinator_epoch): (ProducerId, ProducerEpoch, CoordinatorEpoch),
    ) {
        self.append(end_txn_marker(
            EndTransactionMarker { outcome, coordinator_epoch },
            id,
            epoch,
            Timestamp(self.end),
        ));
    }

    /// Produce, which returns a base offset, or WriteTxnMarkers.
    pub(super) fn handle(&mut self, write: &Write) -> Result<Option<Offset>, &'static str> {
        let markers = match write {
            Write::Batch(batch) => return self.produce(batch).map(Some),
            Write::Markers(markers) => markers,
        };
        let mut result = Ok(None);
        for marker @ (id, epoch, coordinator_epoch) in markers {
            if self.latest_of(*id).next().is_some_and(|last| last.header.producer_epoch > *epoch) {
                result = Err("INVALID_PRODUCER_EPOCH");
            } else if self
                .latest_of(*id)
                .find_map(marker_of)
                .is_some_and(|last| last.coordinator_epoch > *coordinator_epoch)
            {
                result = Err("TRANSACTION_COORDINATOR_FENCED");
            } else {
                self.mark(Outcome::Abort, *marker);
            }
        }
        result
    }

    fn produce(&mut self, batch: &Batch) -> Result<Offset, &'static str> {
        let new = batch.header;
        batch.verify_crc().unwrap();
        assert_eq!((new.base_offset, new.record_count), (Offset::ZERO, new.last_offset_delta + 1));
        assert!(!new.attributes.is_transactional() && new.producer_epoch.0 >= 0);
        let known: Vec<_> = self.latest_of(new.producer_id).take(5).map(|batch| batch.header).collect();
        if let Some(last) = known.first() {
            if last.producer_epoch > new.producer_epoch {
                return Err("INVALID_PRODUCER_EPOCH");
            }
            let mut recent = known
                .iter()
                .filter(|old| old.producer_epoch == new.producer_epoch && !old.attributes.is_control());
            let expected = recent.clone().next().map_or(Sequence(0), |last| last.last_sequence().next());
            if let Some(old) = recent
                .find(|old| (old.base_sequence, old.record_count) == (new.base_sequence, new.record_count))
            {
                return Ok(old.base_offset);
            }
            if new.base_sequence != expected {
                return Err("OUT_OF_ORDER_SEQUENCE_NUMBER");
            }
        }
        let offset = Offset(self.end);
        self.append(if self.stamps_time {
            batch.clone().with_append_time(Timestamp(1 << 40))
        } else {
            batch.clone()
        });
        Ok(offset)
    }

    fn latest_of(&self, id: ProducerId) -> impl Iterator<Item = &Batch> {
        self.history.iter().rev().filter(move |batch| batch.header.producer_id == id)
    }

    pub(super) fn local(&self) -> Local {
        let (start, end) = (Offset(self.start), Offset(self.end));
        let stable = self.open.values().map(|open| open.first_offset.max(start)).min().unwrap_or(end);
        Local {
            bounds: Bounds { start, stable, end },
            log_end: end,
            open: self.open.values().copied().collect(),
        }
    }

    /// At most `count` batches, and the aborted transactions among them. `None` if the offset is out of range.
    pub(super) fn fetch(
        &self,
        offset: Offset,
        read_committed: bool,
        count: usize,
    ) -> Option<(Vec<u8>, Aborted)> {
        let bound = if read_committed { self.local().bounds.stable } else { Offset(self.end) };
        let batches =
            self.batches.iter().filter(|batch| (offset..bound).contains(&batch.header.last_offset()));
        let bytes = batches.take(count).map(|batch| &batch.bytes[..]).collect::<Vec<_>>().concat();
        let aborted = self.aborted.iter().filter(|(.., marker)| read_committed && *marker >= offset);
        (self.start..=self.end)
            .contains(&offset.0)
            .then(|| (bytes, aborted.map(|(id, first, _)| (*id, *first)).collect()))
    }

    /// What a `read_committed` consumer gets.
    pub(super) fn committed(&self) -> Records {
        let (Bounds { start, stable, .. }, mut records) = (self.local().bounds, committed_in(&self.batches));
        records.retain(|offset, _| (start..stable).contains(offset));
        records
    }

    pub(super) fn ever_committed(&self) -> Records {
        committed_in(&self.history)
    }

    /// DeleteRecords. The offset may be inside a batch.
    pub(super) fn delete_before(&mut self, offset: i64) {
        self.start = self.start.max(offset.min(self.end));
        self.batches.retain(|batch| batch.header.next_offset().0 > self.start);
    }

    /// An unclean election of a replica that has only the batches below `end`.
    pub(super) fn truncate(&mut self, end: i64) {
        let before = std::mem::take(self);
        before
            .history
            .into_iter()
            .filter(|batch| batch.header.last_offset().0 < end)
            .for_each(|batch| self.append(batch));
        self.leader_epoch = before.leader_epoch + 1;
        self.delete_before(before.start);
    }

    /// One pass of the cleaner. It marks tombstones, and markers without records; the next pass removes those below `expires_below`.
    pub(super) fn clean(&mut self, expires_below: i64, keeps: Keeps) {
        let stable = self.local().bounds.stable;
        let latest: BTreeMap<_, _> =
            self.committed().into_iter().map(|(offset, record)| (record.key, offset)).collect();
        let (latest, mut with_batches) = (BTreeSet::from_iter(latest.into_values()), BTreeSet::new());
        for batch in std::mem::take(&mut self.batches) {
            let BatchHeader { producer_id, base_offset, attributes, .. } = batch.header;
            let is_needed = attributes.is_control() && with_batches.remove(&producer_id);
            if batch.header.next_offset() > stable || is_needed {
                self.batches.push(batch);
                continue;
            }
            with_batches.extend((!attributes.is_control()).then_some(producer_id));
            self.aborted.retain(|(.., marker)| *marker != base_offset);
            let has_expired = attributes.has_delete_horizon() && batch.header.last_offset().0 < expires_below;
            let keep = |view: &RecordView<'_>| match attributes.is_control() {
                true => !has_expired,
                false => {
                    latest.contains(&base_offset.plus(view.offset_delta.into()))
                        && (view.value.is_some() || !has_expired)
                }
            };
            let may_expire =
                attributes.is_control() || records_of(&batch).any(|(_, record)| record.value.is_none());
            let is_last = batch.header.next_offset() == stable
                || producer_id.0 >= 0
                    && self.latest_of(producer_id).next().unwrap().header.base_offset == base_offset;
            self.batches.extend(
                match batch
                    .retain_within(&DecodeLimits::default(), may_expire.then_some(Timestamp(9999)), keep)
                    .unwrap()
                {
                    Retained::All => Some(batch),
                    Retained::Some(rest) => Some(rest),
                    Retained::None => (is_last && keeps == Keeps::Headers).then(|| batch.emptied()),
                },
            );
        }
    }

    /// Redpanda's compaction turns committed batches into plain ones, and later removes their markers.
    pub(super) fn clean_as_redpanda(&mut self, keeps_markers: bool) {
        let committed = self.committed();
        self.batches.retain(|batch| {
            committed.contains_key(&batch.header.base_offset) || keeps_markers && marker_of(batch).is_some()
        });
        for batch in self.batches.iter_mut().filter(|batch| !batch.header.attributes.is_control()) {
            *batch = with_attributes(batch, 0);
        }
        self.aborted.clear();
    }

    /// A control batch with which Redpanda begins a transaction.
    pub(super) fn fence_as_redpanda(&mut self, producer: i64, key: &[u8]) {
        let mut builder =
            BatchBuilder::new().producer(ProducerId(producer), ProducerEpoch(0), Sequence::NONE);
        builder.push(Timestamp(self.end), Some(key), None, &[]);
        self.append(with_attributes(&builder.build().unwrap(), TRANSACTIONAL | CONTROL));
    }
}

/// The last value of each key, with its offset.
pub(super) fn table(records: Records) -> Records {
    let latest: BTreeMap<_, _> =
        records.into_iter().map(|(offset, record)| (record.key.clone(), (offset, record))).collect();
    latest.into_values().filter(|(_, record)| record.value.is_some()).collect()
}

/// Goes by each producer's next marker, and not by the index that fetches use.
fn committed_in(batches: &[Batch]) -> Records {
    let (mut outcomes, mut records) = (BTreeMap::new(), Records::new());
    for batch @ Batch { header, .. } in batches.iter().rev() {
        if header.attributes.is_control() {
            outcomes.extend(marker_of(batch).map(|marker| (header.producer_id, marker.outcome)));
        } else if !header.attributes.is_transactional()
            || outcomes.get(&header.producer_id) == Some(&Outcome::Commit)
        {
            records.extend(records_of(batch));
        }
    }
    records
}

fn records_of(batch: &Batch) -> impl Iterator<Item = (Offset, Record)> {
    let records = batch.records(&DecodeLimits::default()).unwrap().map(Result::unwrap);
    records.map(|record| {
        (batch.header.base_offset.plus(record.offset_delta.into()), Record { offset_delta: 0, ..record })
    })
}

fn marker_of(batch: &Batch) -> Option<EndTransactionMarker> {
    match ControlRecord::of(batch, &DecodeLimits::default()) {
        Ok(Some(ControlRecord::EndTransaction(marker))) => Some(marker),
        _ => None,
    }
}

fn with_attributes(batch: &Batch, attributes: u8) -> Batch {
    let mut bytes = batch.bytes.to_vec();
    bytes[22] = attributes;
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    Batch::parse(Bytes::from(bytes)).unwrap()
}
