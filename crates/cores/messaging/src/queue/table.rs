//! The rows of unfinished jobs, with the indexes that follow from them and the records that are in memory.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use semel_metadata::queue::{COPY_BYTES_MAX, QueuePolicy};

use super::{
    format::{Cause, Phase, Row, Slot, SourceIndex},
    rows::Rows,
};

/// In place of a source: the state topic.
pub(super) const COPIES: SourceIndex = SourceIndex::MAX;
/// A row's entries in the indexes.
const INDEX_BYTES: usize = 56;

pub(super) struct Table {
    pub(super) policy: QueuePolicy,
    pub(super) rows: Rows,
    /// Of all jobs' records.
    pub(super) bytes: i64,
    pub(super) running: i64,
    /// When leases expire and delays end.
    pub(super) timers: BTreeSet<(i64, Slot)>,
    /// By key: its leased job, then the others in order. Only the first may be leased.
    by_key: BTreeSet<(u64, bool, u64, Slot)>,
    /// By id: the jobs that can be leased now.
    pub(super) deliverable: BTreeSet<(u64, Slot)>,
    /// The same for [suspects](Self::is_suspect).
    pub(super) suspects: BTreeSet<(u64, Slot)>,
    pub(super) running_suspects: usize,
    /// By the place of their records: the jobs that need those, to be leased or to be copied.
    pub(super) unloaded: BTreeSet<(SourceIndex, i64, Slot)>,
    /// Records, each with the time since which it is here.
    held: BTreeMap<Slot, (Bytes, i64)>,
    pub(super) held_bytes: usize,
    /// By that time: those that are due to be copied some time.
    pub(super) uncopied: BTreeSet<(i64, Slot)>,
}

impl Table {
    pub(super) fn new(policy: QueuePolicy, rows: Vec<Row>) -> Self {
        let mut table = Self {
            policy,
            rows: Rows::default(),
            bytes: 0,
            running: 0,
            timers: BTreeSet::new(),
            by_key: BTreeSet::new(),
            deliverable: BTreeSet::new(),
            suspects: BTreeSet::new(),
            running_suspects: 0,
            unloaded: BTreeSet::new(),
            held: BTreeMap::new(),
            held_bytes: 0,
            uncopied: BTreeSet::new(),
        };
        (0..)
            .zip(rows)
            .filter(|(_, row)| row.phase != Phase::Free)
            .for_each(|(slot, row)| table.rows.set(slot, row));
        let slots = 0..table.end();
        slots.clone().for_each(|slot| table.enter(slot));
        slots.for_each(|slot| table.offer(slot));
        table
    }

    /// Beyond the last slot in use.
    pub(super) fn end(&self) -> Slot {
        self.rows.end()
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn memory(&self) -> usize {
        self.rows.memory() + self.len() * INDEX_BYTES + self.held_bytes
    }

    pub(super) fn get(&self, slot: Slot) -> Option<&Row> {
        self.rows.get(slot)
    }

    /// The sources of its jobs, each any number of times, with the offset of a job that has no copy. The lowest is among those.
    pub(super) fn sources(&self) -> impl Iterator<Item = (SourceIndex, Option<i64>)> {
        self.rows.pages().flat_map(|page| page.summary().sources.iter().copied())
    }

    pub(super) fn record(&self, slot: Slot) -> Option<&Bytes> {
        self.held.get(&slot).map(|(record, _)| record)
    }

    /// Adds a job in the lowest free slot.
    pub(super) fn insert(&mut self, now: i64, row: Row, record: Bytes) -> Slot {
        let slot = self.rows.lowest_free();
        self.hold(now, slot, record);
        self.update(slot, |free| *free = row);
        slot
    }

    pub(super) fn remove(&mut self, slot: Slot) {
        self.update(slot, |row| *row = Row::default());
    }

    /// Takes a job's record, which was read again.
    pub(super) fn load(&mut self, now: i64, slot: Slot, record: Bytes) {
        self.withdraw(slot);
        self.hold(now, slot, record);
        self.offer(slot);
    }

    /// Drops a record that can be read again.
    pub(super) fn unload(&mut self, slot: Slot) {
        self.withdraw(slot);
        self.release(slot);
        self.offer(slot);
    }

    /// The only way in which a row changes.
    pub(super) fn update(&mut self, slot: Slot, change: impl FnOnce(&mut Row)) {
        let before = self.get(slot).copied().unwrap_or_default();
        let mut after = before;
        change(&mut after);
        let key_hash = before.key_hash.max(after.key_hash);
        let first_before = self.first_of(key_hash);
        self.withdraw(slot);
        self.leave(slot);
        self.rows.set(slot, after);
        self.enter(slot);
        self.offer(slot);
        for other in
            [first_before, self.first_of(key_hash)].into_iter().flatten().filter(|other| *other != slot)
        {
            self.withdraw(other);
            self.offer(other);
        }
    }

    /// Whether a job waits for an earlier one with its key.
    pub(super) fn is_waiting(&self, slot: Slot, row: &Row) -> bool {
        self.first_of(row.key_hash).is_some_and(|first| first != slot)
    }

    /// Whether a job's last attempt follows an expired lease. A job that crashes its worker fails all that ran with it, so these
    /// are leased one at a time.
    pub(super) fn is_suspect(&self, row: &Row) -> bool {
        row.cause == Cause::LeaseExpired && i64::from(row.failures) + 1 >= self.policy.max_attempts
    }

    fn first_of(&self, key_hash: u64) -> Option<Slot> {
        let first = self.by_key.range((key_hash, false, 0, 0)..).next()?;
        (first.0 == key_hash).then_some(first.3)
    }

    fn key_entry(&self, slot: Slot, row: &Row) -> Option<(u64, bool, u64, Slot)> {
        let holds_key = row.phase != Phase::Dead || self.policy.dead_blocks_key;
        (self.policy.order_by_key && row.key_hash != 0 && holds_key).then_some((
            row.key_hash,
            row.phase != Phase::Leased,
            row.id,
            slot,
        ))
    }

    /// Adds a row to the counts and indexes that depend on it alone.
    fn enter(&mut self, slot: Slot) {
        let Some(&row) = self.get(slot) else { return };
        self.count(&row, 1);
        if matches!(row.phase, Phase::Leased | Phase::Delayed) && !row.is_frozen {
            self.timers.insert((row.at, slot));
        }
        self.by_key.extend(self.key_entry(slot, &row));
    }

    fn leave(&mut self, slot: Slot) {
        let Some(&row) = self.get(slot) else { return };
        self.count(&row, -1);
        self.timers.remove(&(row.at, slot));
        if let Some(entry) = self.key_entry(slot, &row) {
            self.by_key.remove(&entry);
        }
    }

    fn count(&mut self, row: &Row, sign: i8) {
        self.bytes += i64::from(sign) * i64::from(row.bytes);
        if row.phase == Phase::Leased {
            self.running += i64::from(sign);
            if self.is_suspect(row) {
                self.running_suspects = self.running_suspects.strict_add_signed(sign.into());
            }
        }
    }

    /// Adds a row to the indexes that also depend on its key's other jobs, and on whether its record is in memory.
    fn offer(&mut self, slot: Slot) {
        let Some(&row) = self.get(slot) else { return self.release(slot) };
        let can_run = row.phase == Phase::Ready && !self.is_waiting(slot, &row);
        if row.phase == Phase::Ready {
            self.rows.set_waiting(slot, !can_run);
        }
        if row.is_frozen {
            return;
        }
        let needs_copy = row.needs_copy();
        match self.held.get(&slot) {
            Some(_) if !can_run && !needs_copy => self.release(slot),
            Some(&(_, since)) => {
                if needs_copy {
                    self.uncopied.insert((since, slot));
                }
                if can_run && self.is_suspect(&row) {
                    self.suspects.insert((row.id, slot));
                } else if can_run {
                    self.deliverable.insert((row.id, slot));
                }
            }
            None if can_run || needs_copy && row.cause != Cause::RecordGone => {
                self.unloaded.insert(place(slot, &row));
            }
            None => {}
        }
    }

    fn withdraw(&mut self, slot: Slot) {
        let Some(&row) = self.get(slot) else { return };
        if let Some(&(_, since)) = self.held.get(&slot) {
            self.uncopied.remove(&(since, slot));
            self.deliverable.remove(&(row.id, slot));
            self.suspects.remove(&(row.id, slot));
        } else {
            self.unloaded.remove(&place(slot, &row));
        }
    }

    fn hold(&mut self, now: i64, slot: Slot, record: Bytes) {
        self.release(slot);
        self.held_bytes += record.len();
        self.held.insert(slot, (record, now));
    }

    fn release(&mut self, slot: Slot) {
        self.held_bytes -= self.held.remove(&slot).map_or(0, |(record, _)| record.len());
    }
}

impl Row {
    pub(super) fn needs_copy(&self) -> bool {
        self.copy.get().is_none() && self.bytes as usize <= COPY_BYTES_MAX
    }
}

fn place(slot: Slot, row: &Row) -> (SourceIndex, i64, Slot) {
    row.copy.get().map_or((row.source, row.offset, slot), |offset| (COPIES, offset.get(), slot))
}
