//! What operators see of a queue.

use std::collections::{BTreeMap, BinaryHeap};

use bytes::Bytes;
use semel_model::{Offset, Timestamp, TopicPartition};

use super::{Full, JobId, Queue, format::Slot, rows::Page};

/// The state of an unfinished job. `jobs.proto` describes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum JobState {
    Ready,
    Running,
    Delayed,
    Waiting,
    Dead,
}

/// A queue's counts and ages, as in `jobs.proto`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct QueueStatus {
    /// By [`JobState`].
    pub jobs: [i64; 5],
    pub oldest_age_ms: i64,
    pub oldest_ready_ms: i64,
    pub idle_ms: i64,
    pub full: Option<Full>,
    pub lost: i64,
    pub lost_at_ms: i64,
}

/// An unfinished job.
#[derive(Clone, Debug)]
pub struct JobEntry {
    /// Jobs are listed in this order. Its copy and its error begin with it.
    pub number: u64,
    /// Its record's place.
    pub id: JobId,
    /// The same partition, by its topic's id.
    pub partition: TopicPartition,
    /// Its record's timestamp.
    pub timestamp: i64,
    /// Its state.
    pub state: JobState,
    /// Its failed attempts.
    pub failures: u16,
    /// When it became ready or died, or when its lease or delay ends.
    pub at: i64,
    /// Its record, if that is in memory.
    pub record: Option<Bytes>,
    /// The offset of its copy in the state topic.
    pub copy: Option<Offset>,
    /// The offset of its last error there.
    pub error: Option<Offset>,
}

impl<O> Queue<O> {
    /// In each partition that it reads, the first offset that this owner or the next one may need.
    pub fn needed_offsets(&self) -> impl Iterator<Item = (TopicPartition, Offset)> {
        let mut uncopied = BTreeMap::new();
        for (source, offset) in self.table.sources().filter_map(|(source, offset)| Some((source, offset?))) {
            let first = uncopied.entry(source).or_insert(offset);
            *first = offset.min(*first);
        }
        self.sources.all.iter().filter(|(_, source)| source.is_live).map(move |(index, source)| {
            let unread = source.stored.min(source.cursor.position.offset).max(Offset::ZERO);
            (source.cursor.partition, uncopied.get(index).map_or(unread, |first| unread.min(Offset(*first))))
        })
    }

    /// It looks only at the pages of rows that have changed since the last time.
    pub fn status(&self, now: Timestamp) -> QueueStatus {
        let now = now.get();
        let age = |time: i64| if time < 0 { 0 } else { (now - time).max(0) };
        let mut status = QueueStatus { jobs: self.table.rows.counts, ..QueueStatus::default() };
        for summary in self.table.rows.pages().map(Page::summary) {
            status.oldest_age_ms = status.oldest_age_ms.max(summary.timestamp.map_or(0, age));
            status.oldest_ready_ms = status.oldest_ready_ms.max(summary.ready_at.map_or(0, age));
        }
        for source in self.sources.all.values() {
            status.jobs[JobState::Ready as usize] += source.unread();
            let unread_ms = source.next_timestamp.map_or(0, age);
            status.oldest_age_ms = status.oldest_age_ms.max(unread_ms);
            status.oldest_ready_ms = status.oldest_ready_ms.max(unread_ms);
            for (count, time) in [source.cursor.lost, source.cursor.stranded] {
                (status.lost, status.lost_at_ms) = (status.lost + count, status.lost_at_ms.max(time));
            }
        }
        let idle_ms = if self.receivers.is_empty() { age(self.called_at) } else { 0 };
        QueueStatus { idle_ms, full: self.full().filter(|_| self.sources.has_unread()), ..status }
    }

    /// Whether its status would say that it is full, or has lost records.
    pub fn needs_attention(&self) -> bool {
        self.full().is_some()
            || self.sources.all.values().any(|source| source.cursor.lost.0 + source.cursor.stranded.0 > 0)
    }

    /// The first jobs whose numbers are above `after`.
    pub fn list(
        &self,
        state: Option<JobState>,
        id: Option<JobId>,
        after: u64,
        limit: usize,
    ) -> Vec<JobEntry> {
        let only = id.map(|id| self.resolve(&[id]));
        let may_have = |page: &&Page| {
            state.is_none_or(|state| page.counts[state as usize] > 0) && page.summary().ids.1 > after
        };
        let mut pages: Vec<_> = self.table.rows.pages().filter(may_have).collect();
        pages.sort_unstable_by_key(|page| page.summary().ids.0);
        let mut first = BinaryHeap::<(u64, Slot, JobState)>::with_capacity(limit + 1);
        let is_early = |first: &BinaryHeap<(u64, Slot, JobState)>, id: u64| {
            first.len() < limit || first.peek().is_some_and(|(last, ..)| id < *last)
        };
        for page in pages {
            if !is_early(&first, page.summary().ids.0) {
                break;
            }
            for (slot, row, own) in page.iter() {
                if row.id > after
                    && is_early(&first, row.id)
                    && only.as_ref().is_none_or(|only| only.contains(&(row.source, row.offset)))
                    && state.is_none_or(|state| state == own)
                {
                    first.push((row.id, slot, own));
                    if first.len() > limit {
                        first.pop();
                    }
                }
            }
        }
        let entry = |(number, slot, state)| {
            let row = self.table.get(slot)?;
            let cursor = &self.sources.all[&row.source].cursor;
            Some(JobEntry {
                number,
                id: (cursor.topic.clone(), cursor.partition.partition.get(), Offset(row.offset)),
                partition: cursor.partition,
                timestamp: row.timestamp,
                state,
                failures: row.failures,
                at: row.at,
                record: self.table.record(slot).cloned(),
                copy: row.copy.get(),
                error: row.error.get(),
            })
        };
        first.into_sorted_vec().into_iter().filter_map(entry).collect()
    }
}
