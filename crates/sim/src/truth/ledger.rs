//! Invariant 17: a conditional append is stored at the offset that it names or not at all, so of those that name one offset at most one
//! wins. The winner is told so, also when it retries.

use std::collections::{BTreeMap, BTreeSet};

use semel_model::{BrokerId, Offset};
use semel_record::{Batch, DecodeLimits};

use super::Truth;

const LANDS: &str = "17: a conditional append is stored where it says or not at all";
const IS_TOLD: &str = "17: a conditional writer is told the truth";

/// One conditional append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) number: u64,
    pub(crate) expected: Offset,
}

impl Entry {
    /// The value of each of its records.
    pub(crate) fn value(self) -> Vec<u8> {
        [self.number.to_be_bytes(), self.expected.get().to_be_bytes()].concat()
    }

    fn of(batch: &Batch) -> Option<Self> {
        let payload = batch.payload(&DecodeLimits::default()).ok()?;
        let (number, expected) = payload.views().next()?.ok()?.value?.split_first_chunk()?;
        let expected = Offset(i64::from_be_bytes(expected.try_into().ok()?));
        Some(Self { number: u64::from_be_bytes(*number), expected })
    }
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The number of the entry that begins at each offset.
    committed: BTreeMap<Offset, u64>,
    /// Entries that were sent once, and refused.
    refused: BTreeSet<u64>,
}

impl Truth {
    /// Looks at a batch that has just been committed.
    pub(super) fn look_at_entry(&mut self, batch: &Batch) {
        let (entry, offset) = (Entry::of(batch), batch.header.base_offset);
        let Some(entry) = entry.filter(|entry| entry.expected == offset) else {
            return self.fail_ledger(LANDS, format!("{entry:?} is stored at {offset}"));
        };
        if self.ledger.refused.contains(&entry.number) {
            self.fail_ledger(IS_TOLD, format!("{entry:?} was refused, and is stored"));
        }
        self.ledger.committed.insert(offset, entry.number);
    }

    /// A writer was told that its entry is stored at `offset`.
    pub(crate) fn entry_acknowledged(&mut self, entry: Entry, offset: Offset) {
        if offset != entry.expected || !self.has_won(entry) {
            let there = self.ledger.committed.get(&offset);
            self.fail_ledger(IS_TOLD, format!("{entry:?} was acknowledged at {offset}, which has {there:?}"));
        }
    }

    /// A writer was told that its entry, which it had sent only once, is refused.
    pub(crate) fn entry_refused(&mut self, entry: Entry) {
        self.ledger.refused.insert(entry.number);
        if self.has_won(entry) {
            self.fail_ledger(IS_TOLD, format!("{entry:?} is stored, and was refused"));
        }
    }

    /// A leader refuses a batch for its offset. It must have recognised the retry of one that it has below its high watermark.
    pub(crate) fn leader_refuses(&mut self, by: BrokerId, batch: &Batch, high_watermark: Offset) {
        let entry = Entry::of(batch).filter(|entry| entry.expected < high_watermark && self.has_won(*entry));
        if let Some(entry) = entry {
            self.fail_ledger(
                IS_TOLD,
                format!("broker {by} refuses the retry of {entry:?}, which it has stored"),
            );
        }
    }

    /// How many conditional appends have won, and how many were told at once that they had lost.
    pub(crate) fn entries(&self) -> (u64, u64) {
        (self.ledger.committed.len() as u64, self.ledger.refused.len() as u64)
    }

    fn has_won(&self, entry: Entry) -> bool {
        self.ledger.committed.get(&entry.expected) == Some(&entry.number)
    }

    fn fail_ledger(&mut self, invariant: &'static str, seen: String) {
        self.fail(invariant, Some(self.topics.ledger()), seen);
    }
}
