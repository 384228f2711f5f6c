//! Invariants 2 and 19 for compacted topics: replicas differ in what they have removed, and never in the table that they give.

use std::{collections::BTreeMap, ops::Range};

use semel_model::{BrokerId, Offset, ProducerId};
use semel_record::{Batch, ControlRecord, DecodeLimits, Outcome};

use super::Truth;

const SAME_TABLE: &str = "2: all replicas of a compacted topic give the same table";
const AS_UNCOMPACTED: &str =
    "19: a compacted log gives a read_committed reader the table of the uncompacted one";

/// A key, and its value unless it is deleted.
type Update = (Vec<u8>, Option<Vec<u8>>);

#[derive(Debug, Default)]
pub(super) struct Table {
    committed: BTreeMap<Offset, Update>,
    /// The offset of each key's last record.
    last: BTreeMap<Vec<u8>, Offset>,
    /// Somebody has asked to delete what lies before this offset.
    deletable: i64,
    /// The records of the topic with transactions that count, and those that may yet.
    decided: BTreeMap<Offset, Update>,
    undecided: BTreeMap<ProducerId, Vec<(Offset, Update)>>,
}

fn updates(batch: &Batch) -> Vec<(Offset, Update)> {
    let payload = batch.payload(&DecodeLimits::default());
    let views = payload.iter().flat_map(|payload| payload.views()).flatten();
    let updates = views.map(|view| {
        let update = (view.key.unwrap_or_default().to_vec(), view.value.map(<[u8]>::to_vec));
        (batch.header.base_offset.plus(view.offset_delta.into()), update)
    });
    updates.collect()
}

fn table_of(updates: impl Iterator<Item = Update>) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let last: BTreeMap<_, _> = updates.collect();
    last.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

impl Truth {
    /// Looks at a batch that has just been committed to the topic with transactions.
    pub(super) fn look_at_transactional_updates(&mut self, batch: &Batch) {
        let (Table { decided, undecided, .. }, producer) = (&mut self.table, batch.header.producer_id);
        if let Ok(Some(ControlRecord::EndTransaction(marker))) =
            ControlRecord::of(batch, &DecodeLimits::default())
        {
            decided.extend(
                undecided.remove(&producer).filter(|_| marker.outcome == Outcome::Commit).unwrap_or_default(),
            );
        } else if batch.header.attributes.is_transactional() {
            undecided.entry(producer).or_default().extend(updates(batch));
        } else {
            decided.extend(updates(batch));
        }
    }

    /// A replica of that topic has all that was committed, and gives a read_committed reader these batches for `offsets`.
    pub(crate) fn reader_gets(&mut self, by: BrokerId, offsets: Range<Offset>, batches: &[Batch]) {
        // A replica that starts from a snapshot goes by markers that are not replicated yet.
        if self.table.undecided.values().flatten().any(|(offset, _)| offsets.contains(offset)) {
            return;
        }
        let found = batches.iter().flat_map(updates).filter(|(offset, _)| offsets.contains(offset));
        let found = table_of(found.map(|(_, update)| update));
        let expected = table_of(self.table.decided.range(offsets.clone()).map(|(_, update)| update.clone()));
        if found != expected {
            let seen = format!("broker {by} gives {found:?} for {offsets:?}, not {expected:?}");
            self.fail(AS_UNCOMPACTED, Some(self.topics.orders()), seen);
        }
    }

    /// Looks at a batch that has just been committed.
    pub(super) fn look_at_updates(&mut self, batch: &Batch) {
        for (offset, update) in updates(batch) {
            self.table.last.insert(update.0.clone(), offset);
            self.table.committed.insert(offset, update);
        }
    }

    /// What compaction has left of a committed batch is as it was committed.
    pub(super) fn look_at_compacted(&mut self, by: BrokerId, batch: &Batch) {
        let other = updates(batch)
            .into_iter()
            .find(|(offset, update)| self.table.committed.get(offset) != Some(update));
        if let Some((offset, update)) = other {
            let seen = format!(
                "broker {by} has {update:?} at {offset}, not {:?}",
                self.table.committed.get(&offset)
            );
            self.fail(SAME_TABLE, Some(self.topics.table()), seen);
        }
    }

    pub(crate) fn may_delete_before(&mut self, offset: Offset) {
        self.table.deletable = self.table.deletable.max(offset.get());
    }

    /// A replica has all that was committed, as these batches from its log's start on.
    pub(crate) fn table_is_at(&mut self, by: BrokerId, start: Offset, batches: &[Batch]) {
        let (id, Table { committed, last, deletable, .. }) = (Some(self.topics.table()), &self.table);
        let deletable = &Offset(*deletable);
        if start > *deletable {
            let seen = format!(
                "the log of broker {by} starts at {start}, and only records before {deletable} may go"
            );
            return self.fail("1: what was acknowledged is not lost", id, seen);
        }
        let found = batches.iter().flat_map(updates).filter(|(offset, _)| offset >= deletable);
        let found: BTreeMap<Vec<u8>, Option<Vec<u8>>> = found.map(|(_, update)| update).collect();
        let wrong = last.iter().find_map(|(key, offset)| {
            let value = committed[offset].1.as_ref().filter(|_| offset >= deletable);
            let has = found.get(key).and_then(Option::as_ref);
            (has != value)
                .then(|| format!("broker {by} has {has:?} for key {key:?}, which got {value:?} at {offset}"))
        });
        if let Some(seen) = wrong {
            self.fail(SAME_TABLE, id, seen);
        }
    }
}
