//! Changes without outputs. They take effect in memory at once, and are appended one write at a time; replies wait for that.
//!
//! A write is repeated until it succeeds or the owner is fenced, so nothing is ever undone.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use semel_model::Offset;

use super::{
    Queue, Reply,
    format::{Key, Slot, SourceIndex, Stored, attachment},
};

/// No new work is taken while so many keys wait for the next write.
const STAGED_KEYS: usize = 8192;
/// No copy is added while so many bytes do.
const STAGED_BYTES: usize = 4 << 20;
/// A record is copied once its job is unfinished for this long, as most jobs finish sooner.
pub(super) const COPY_AFTER_MS: i64 = 5000;
/// Beyond so many bytes in memory, records are copied at once.
const COPY_ABOVE_BYTES: usize = 8 << 20;

/// No write that is faster than this counts as a stall.
const STALL_MS_MIN: i64 = 1000;

/// Records for the state topic.
#[derive(Clone, Debug)]
pub struct Write {
    /// Rows, cursors and freed keys. They must be one batch, so that no cursor is stored without its rows.
    pub rows: Vec<(Key, Bytes)>,
    /// Copies and errors. They follow in small batches, as they are read singly.
    pub attachments: Vec<(Key, Bytes)>,
}

#[derive(Default)]
pub(super) struct Changes {
    /// The rows that have changed, and the copies and errors that are freed.
    pub(super) keys: BTreeSet<Key>,
    pub(super) attachments: BTreeMap<Key, Bytes>,
    attached_bytes: usize,
    pub(super) replies: Vec<Reply>,
}

/// The write that is under way.
pub(super) struct Writing {
    keys: BTreeSet<Key>,
    /// Each with its index in the write, unless its job has finished since.
    attachments: BTreeMap<Key, usize>,
    cursors: Vec<(SourceIndex, Offset)>,
    replies: Vec<Reply>,
}

/// Whether writes were so slow that workers could not extend their leases.
#[derive(Default)]
pub(super) struct Stall {
    /// When the last write began, until its end is seen.
    writing_since: Option<i64>,
    /// No lease expires before this.
    pub(super) grace_until: i64,
}

impl<O> Queue<O> {
    pub(super) fn watch_writes(&mut self, now: i64) {
        let lease_ms = self.table.policy.lease_ms;
        if self.stall.writing_since.is_some_and(|since| now - since > (lease_ms / 3).max(STALL_MS_MIN)) {
            self.stall.grace_until = now + lease_ms;
        }
        if self.writing.is_none() {
            self.stall.writing_since = None;
        }
        self.advanced_at = now;
    }

    /// Whether callers should wait, because the state topic does not keep up.
    pub fn is_backlogged(&self) -> bool {
        self.staged.keys.len() >= STAGED_KEYS || self.staged.attached_bytes >= 4 * STAGED_BYTES
    }

    /// The next write, if none is under way.
    pub fn begin_write(&mut self) -> Option<Write> {
        if self.writing.is_some() {
            return None;
        }
        if self.staged.keys.is_empty() && self.sources.moved.is_empty() {
            if self.staged.attachments.is_empty() && self.staged.replies.is_empty() {
                return None;
            }
            // Only a write shows that this is still the owner, whose word on a receipt counts.
            self.staged.keys.insert(Key::Row(self.table.end()));
        }
        self.stall.writing_since = Some(self.advanced_at);
        let Changes { keys, attachments, replies, .. } = std::mem::take(&mut self.staged);
        let (mut values, mut ends) = (Vec::new(), Vec::with_capacity(keys.len()));
        for key in &keys {
            if let Key::Row(slot) = key
                && let Some(row) = self.table.get(*slot)
            {
                row.encode(&mut values);
            }
            ends.push(values.len());
        }
        let (values, mut start) = (Bytes::from(values), 0);
        let value = |end| values.slice(std::mem::replace(&mut start, end)..end);
        let mut rows: Vec<_> = keys.iter().copied().zip(ends.into_iter().map(value)).collect();
        let mut cursors = Vec::with_capacity(self.sources.moved.len());
        for index in std::mem::take(&mut self.sources.moved) {
            let cursor = &self.sources.all[&index].cursor;
            rows.push((Key::Cursor(index), cursor.encode()));
            cursors.push((index, cursor.position.offset));
        }
        self.writing = Some(Writing {
            keys,
            attachments: attachments.keys().copied().zip(0..).collect(),
            cursors,
            replies,
        });
        Some(Write { rows, attachments: attachments.into_iter().collect() })
    }

    /// Notes that the write is committed, with its attachments at these offsets.
    pub fn written(&mut self, offsets: &[Offset]) {
        let Writing { attachments, cursors, replies, .. } =
            self.writing.take().expect("a write is under way");
        cursors.into_iter().for_each(|(index, offset)| self.sources.source(index).stored = offset);
        for (key, index) in attachments {
            let stored = Stored::at(offsets[index]);
            match key {
                Key::Copy(slot) => {
                    self.table.update(slot, |row| row.copy = stored);
                    self.table.unload(slot);
                }
                Key::Error(slot) => self.table.update(slot, |row| row.error = stored),
                Key::Row(_) | Key::Cursor(_) => unreachable!("only copies and errors are attached"),
            }
        }
        self.replies.extend(replies);
    }

    /// Whether a slot is in a write that is not committed.
    pub(super) fn is_writing(&self, slot: Slot) -> bool {
        [Key::Row(slot), Key::Copy(slot), Key::Error(slot)].iter().any(|key| {
            self.staged.keys.contains(key)
                || self.writing.as_ref().is_some_and(|writing| writing.keys.contains(key))
                || self.is_attaching(*key)
        })
    }

    pub(super) fn attach(&mut self, key: Key, id: u64, content: &[u8]) {
        self.staged.attached_bytes += content.len();
        self.staged.attachments.insert(key, attachment(id, content));
    }

    /// The keys that a job's end frees.
    pub(super) fn keys_of(&self, slot: Slot) -> impl Iterator<Item = Key> + use<O> {
        let row = self.table.get(slot).copied().unwrap_or_default();
        let used = |key, stored: Stored| (stored.get().is_some() || self.is_attaching(key)).then_some(key);
        [Some(Key::Row(slot)), used(Key::Copy(slot), row.copy), used(Key::Error(slot), row.error)]
            .into_iter()
            .flatten()
    }

    /// Removes a job, with the next write.
    pub(super) fn finish(&mut self, slot: Slot) {
        for key in self.keys_of(slot) {
            self.staged.keys.insert(key);
            self.staged.attachments.remove(&key);
            if let Some(writing) = &mut self.writing {
                writing.attachments.remove(&key);
            }
        }
        self.forget(slot);
    }

    /// Copies the records of slow jobs, so that neither memory nor the source's retention limits how long a job lasts.
    pub(super) fn stage_copies(&mut self, now: i64) {
        while self.staged.attached_bytes < STAGED_BYTES
            && let Some(&(since, slot)) = self.table.uncopied.first()
            && (since + COPY_AFTER_MS <= now
                || self.table.held_bytes > COPY_ABOVE_BYTES
                || self.is_out_of_memory)
        {
            self.table.uncopied.pop_first();
            self.stage_copy(slot);
        }
    }

    /// Copies a job's record with the next write, if it is in memory and has no copy.
    pub(super) fn stage_copy(&mut self, slot: Slot) {
        if !self.is_attaching(Key::Copy(slot))
            && let Some((row, record)) = self.table.get(slot).zip(self.table.record(slot))
            && row.needs_copy()
        {
            self.attach(Key::Copy(slot), row.id, &record.clone());
        }
    }

    /// When [`stage_copies`](Self::stage_copies) has more to do, unless that waits for a write.
    pub(super) fn next_copy(&self) -> Option<i64> {
        let first = self.table.uncopied.first().filter(|_| self.staged.attached_bytes < STAGED_BYTES);
        first.map(|(since, _)| since + COPY_AFTER_MS)
    }

    fn is_attaching(&self, key: Key) -> bool {
        self.staged.attachments.contains_key(&key)
            || self.writing.as_ref().is_some_and(|writing| writing.attachments.contains_key(&key))
    }
}
