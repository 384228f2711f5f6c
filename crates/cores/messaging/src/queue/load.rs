//! Rebuilds a queue from the committed records of its state topic.

use std::collections::{BTreeMap, BTreeSet};

use semel_metadata::queue::QueuePolicy;
use semel_model::{Offset, SplitMix64, Timestamp, TopicId};

use super::{
    Queue,
    format::{Cursor, Key, Phase, Row, SourceIndex, Stored},
    sources::{Source, Sources},
    table::Table,
};

/// More than any policy allows.
const SLOTS_MAX: u32 = 1 << 24;

/// A queue that is being loaded.
pub struct Loader {
    rows: Vec<Row>,
    cursors: BTreeMap<SourceIndex, Cursor>,
    position: Offset,
    log_end_offset: Offset,
}

/// A record that no release of Semel up to this one has written.
#[derive(Debug, thiserror::Error)]
#[error("the record at offset {0} of its state topic is not in a known format")]
pub struct UnknownRecord(pub Offset);

impl Loader {
    /// `log_end_offset` is the leader's, from after the last append of any earlier owner.
    pub const fn new(log_start_offset: Offset, log_end_offset: Offset) -> Self {
        Self { rows: Vec::new(), cursors: BTreeMap::new(), position: log_start_offset, log_end_offset }
    }

    /// Where to fetch with read_committed; `None` once all is read. So every earlier transaction is decided by then.
    pub fn next_offset(&self) -> Option<Offset> {
        (self.position < self.log_end_offset).then_some(self.position)
    }

    /// Takes the next committed record.
    pub fn apply(&mut self, offset: Offset, key: &[u8], value: &[u8]) -> Result<(), UnknownRecord> {
        self.try_apply(offset, key, value).ok_or(UnknownRecord(offset))
    }

    /// Notes that all records below `offset` were applied.
    pub fn advance(&mut self, offset: Offset) {
        self.position = self.position.max(offset);
    }

    /// Whether the queue has begun to read a topic of this name, and that was not removed since.
    pub fn has_read(&self, topic: &str) -> bool {
        self.cursors.values().any(|cursor| cursor.topic == topic && !cursor.is_removed)
    }

    /// The queue, which reads no source yet. `may_return` tells whether a topic exists, or can be restored.
    pub fn finish<O>(
        mut self,
        policy: QueuePolicy,
        now: Timestamp,
        seed: u64,
        may_return: impl Fn(TopicId) -> bool,
    ) -> Queue<O> {
        let (now, mut freed, mut used, mut last_id) = (now.get(), BTreeSet::new(), BTreeSet::new(), 0);
        for (slot, row) in (0..).zip(&mut self.rows) {
            if row.phase == Phase::Free {
                freed.extend(row.copy.get().map(|_| Key::Copy(slot)));
                freed.extend(row.error.get().map(|_| Key::Error(slot)));
                *row = Row::default();
                continue;
            }
            used.insert(row.source);
            last_id = last_id.max(row.id);
            match row.phase {
                Phase::Leased => (row.at, row.is_excused) = (row.at.max(now + policy.lease_ms), true),
                Phase::Delayed if row.at <= now => row.phase = Phase::Ready,
                _ => {}
            }
        }
        // The last cursors of a name stay, and say that a later topic of that name is read from its start.
        let newest: BTreeMap<_, _> =
            self.cursors.values().map(|one| (&one.topic, one.partition.topic)).collect();
        let mut sources = Sources::default();
        for (index, cursor) in &self.cursors {
            let topic = cursor.partition.topic;
            if used.contains(index) || newest[&cursor.topic] == topic || may_return(topic) {
                let is_removed = cursor.is_removed || !policy.topics.contains(&cursor.topic);
                sources.moved.extend((is_removed != cursor.is_removed).then_some(*index));
                sources.all.insert(*index, Source::new(Cursor { is_removed, ..cursor.clone() }));
            } else {
                freed.insert(Key::Cursor(*index));
            }
        }
        let mut random = SplitMix64::new(seed);
        // A receipt may be from an owner whose rows are all gone, or were lost by a restore.
        let next_id = last_id.max(now.unsigned_abs() << 20) + 1 + random.below(1 << 30);
        let mut queue = Queue::new(Table::new(policy, self.rows), sources, now, next_id, random);
        queue.staged.keys = freed;
        queue.find_removed_topics();
        queue
    }

    fn try_apply(&mut self, offset: Offset, key: &[u8], value: &[u8]) -> Option<()> {
        let stored = if value.is_empty() { Stored::default() } else { Stored::at(offset) };
        match Key::decode(key)? {
            Key::Cursor(index) if value.is_empty() => drop(self.cursors.remove(&index)),
            Key::Cursor(index) => drop(self.cursors.insert(index, Cursor::decode(value)?)),
            Key::Row(slot) | Key::Copy(slot) | Key::Error(slot)
                if value.is_empty() && slot as usize >= self.rows.len() => {}
            Key::Row(slot) => {
                let row = self.row(slot)?;
                *row = Row { copy: row.copy, error: row.error, ..Row::decode(value)? };
            }
            Key::Copy(slot) => self.row(slot)?.copy = stored,
            Key::Error(slot) => self.row(slot)?.error = stored,
        }
        Some(())
    }

    fn row(&mut self, slot: u32) -> Option<&mut Row> {
        if slot < SLOTS_MAX && slot as usize >= self.rows.len() {
            self.rows.resize(slot as usize + 1, Row::default());
        }
        self.rows.get_mut(slot as usize)
    }
}
