//! Reading the records of jobs again: from their copies, or from their sources if they have none yet.

use std::collections::BTreeMap;

use semel_model::{Offset, Timestamp, TopicPartition};

use super::{
    Queue, SourceRecord,
    format::{Cause, Phase, Slot, SourceIndex, Stored, attached_to},
    receive::HELD_BYTES_MAX,
    table::COPIES,
};

/// Copies are read ahead until so many jobs can be leased.
const READ_AHEAD_JOBS: usize = 1000;
/// Or until so many bytes are in memory.
const READ_AHEAD_BYTES: usize = 4 << 20;

/// A read from one offset on, which waits for no further records.
#[derive(Clone, Copy, Debug)]
pub struct Read {
    source: SourceIndex,
    /// `None` for the state topic, which is read without regard to open transactions.
    pub partition: Option<TopicPartition>,
    /// The first offset.
    pub offset: Offset,
}

/// By source: where its next read begins, or `None` while one is under way. Reads go round, so no job is left behind.
pub(super) type ReadPositions = BTreeMap<SourceIndex, Option<i64>>;

impl<O> Queue<O> {
    /// The next read. Each partition has one at a time, so one that is offline holds up no other.
    pub fn begin_read(&mut self, now: Timestamp) -> Option<Read> {
        let table = &self.table;
        let is_ahead = table.deliverable.len() >= READ_AHEAD_JOBS
            || !table.deliverable.is_empty() && table.held_bytes >= READ_AHEAD_BYTES;
        let wants_copies = self.has_demand(now.get()) && !is_ahead;
        let mut first = table.unloaded.first().filter(|_| self.may_load(now.get()));
        while let Some(&(source, lowest, _)) = first {
            if let Some(from) = self.reads.get(&source).copied().unwrap_or(Some(0))
                && (source != COPIES || wants_copies)
            {
                let next = table.unloaded.range((source, from, 0)..=(source, i64::MAX, Slot::MAX)).next();
                let partition = self.sources.all.get(&source).map(|one| one.cursor.partition);
                self.reads.insert(source, None);
                return Some(Read { source, partition, offset: Offset(next.map_or(lowest, |next| next.1)) });
            }
            first = table.unloaded.range((source.checked_add(1)?, 0, 0)..).next();
        }
        None
    }

    /// Without memory, only what a waiting worker needs next.
    fn may_load(&self, now: i64) -> bool {
        let (is_starved, held) = (self.table.deliverable.is_empty(), self.table.held_bytes);
        if self.is_out_of_memory {
            return is_starved && held < READ_AHEAD_BYTES && self.has_demand(now);
        }
        held < if is_starved { 2 * HELD_BYTES_MAX } else { HELD_BYTES_MAX }
    }

    /// Takes the result of a read: all records that there are below `end`, or why the first cannot be read.
    pub fn read(&mut self, now: Timestamp, read: Read, result: Result<(Vec<SourceRecord>, Offset), String>) {
        let (now, Read { source, offset, .. }) = (now.get(), read);
        let why = result.as_ref().err().map_or("it was deleted from its topic", String::as_str).to_owned();
        let (records, end) = result.unwrap_or((Vec::new(), offset.next()));
        // Every source may have had a read under way.
        if !self.may_load(now) {
            self.reads.insert(source, Some(offset.get()));
            return;
        }
        self.reads.insert(source, Some(end.get()));
        let wanted = self.table.unloaded.range((source, offset.get(), 0)..(source, end.max(offset).get(), 0));
        for (_, offset, slot) in wanted.copied().collect::<Vec<_>>() {
            let Some(&row) = self.table.get(slot) else { continue };
            let found = records
                .binary_search_by_key(&offset, |record| record.offset.get())
                .ok()
                .map(|at| &records[at]);
            let content = found.and_then(|record| match source {
                COPIES => attached_to(row.id, &record.content),
                // After an unclean election another record may have its offset.
                _ => (record.timestamp == row.timestamp).then(|| record.content.clone()),
            });
            match content {
                Some(content) => self.table.load(now, slot, content),
                None if source == COPIES => self.table.update(slot, |row| row.copy = Stored::default()),
                None if matches!(row.phase, Phase::Leased | Phase::Dead) => {
                    self.table.update(slot, |row| row.cause = Cause::RecordGone);
                }
                None => {
                    let error = format!("the job's record cannot be read: {why}");
                    self.fail(now, slot, (Cause::RecordGone, &error), None, true);
                }
            }
        }
    }
}
