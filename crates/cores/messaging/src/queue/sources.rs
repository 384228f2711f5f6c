//! The partitions that a queue reads: their cursors, and a few pages of the records that follow.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use semel_model::{LeaderEpoch, Offset, TopicPartition};

use super::format::{Cursor, Position, SourceIndex};

/// What one fetch asks for while there is demand.
pub(super) const FETCH_BYTES: usize = 512 << 10;
/// No page is fetched or kept beyond this.
const PAGES_BYTES: usize = 8 << 20;

/// A partition of one of the queue's topics.
#[derive(Clone, Debug)]
pub struct SourcePartition {
    /// Its topic's name.
    pub topic: String,
    /// Its topic's id, and its index.
    pub partition: TopicPartition,
    /// Where to begin if the queue has no cursor for it. One that was removed goes on there too, unless this is the earliest.
    pub start: Position,
    /// `retention.ms`, if records expire whether or not the queue has read them.
    pub retention_ms: Option<i64>,
}

/// A committed record of a source, or a record of the state topic.
#[derive(Clone, Debug)]
pub struct SourceRecord {
    /// Its offset.
    pub offset: Offset,
    /// Of its batch.
    pub leader_epoch: LeaderEpoch,
    /// In milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// A stable hash of its topic's name and its key; 0 without a key.
    pub key_hash: u64,
    /// A source's record in the shell's encoding, or the value of a state record. It must not share a larger buffer.
    pub content: Bytes,
}

/// The result of a fetch.
#[derive(Clone, Debug)]
pub enum Fetched {
    /// The committed records up to `next`, and the partition's last stable offset.
    #[allow(missing_docs)]
    Page { records: Vec<SourceRecord>, next: Position, end: Offset },
    /// The log starts at this later offset.
    StartsAt(Offset),
    /// An unclean election has replaced the log from this earlier offset on.
    TruncatedTo(Offset),
    /// The topic is deleted.
    Deleted,
}

#[derive(Default)]
pub(super) struct Sources {
    pub(super) all: BTreeMap<SourceIndex, Source>,
    /// Those whose cursors are not written yet.
    pub(super) moved: BTreeSet<SourceIndex>,
    /// Those with a page, in turn.
    paged: VecDeque<SourceIndex>,
    /// Those with unread records and no page, in turn.
    behind: VecDeque<SourceIndex>,
    /// Those of which it is unknown whether they have unread records.
    unknown: Vec<SourceIndex>,
    /// Those whose next record may soon be deleted.
    expiring: BTreeSet<SourceIndex>,
    /// Of the pages, and of those that are being fetched for sources that are behind.
    pub(super) bytes: usize,
}

pub(super) struct Source {
    pub(super) cursor: Cursor,
    /// The offset of the last cursor that was committed. A new owner goes on there.
    pub(super) stored: Offset,
    /// Whether its topic exists, as far as known.
    pub(super) is_live: bool,
    is_fetching: bool,
    retention_ms: Option<i64>,
    page: VecDeque<SourceRecord>,
    after_page: Position,
    /// The timestamp of the next record, if there is one.
    pub(super) next_timestamp: Option<i64>,
    pub(super) end: Offset,
    /// An end that the cursor has not reached, and when that was first seen.
    seen: Option<(Offset, i64)>,
    /// Until when a fetch counts in `bytes`.
    reserved_until: Option<i64>,
}

impl Source {
    pub(super) fn new(cursor: Cursor) -> Self {
        let (after_page, end) = (cursor.position, cursor.position.offset);
        let page = VecDeque::new();
        Self {
            stored: cursor.position.offset,
            cursor,
            is_live: false,
            is_fetching: false,
            retention_ms: None,
            page,
            after_page,
            next_timestamp: None,
            end,
            seen: None,
            reserved_until: None,
        }
    }

    pub(super) fn unread(&self) -> i64 {
        let offset = self.cursor.position.offset.get();
        if self.is_live && offset >= 0 { (self.end.get() - offset).max(0) } else { 0 }
    }

    /// Retention does not believe a timestamp from the future, so it also counts how long a record is known to have been there.
    fn is_expiring(&self, now: i64) -> bool {
        let Some((timestamp, keep)) = self.next_timestamp.zip(self.retention_ms) else { return false };
        let has_waited = |(end, since)| self.cursor.position.offset < end && now - since >= keep / 5 * 2;
        now.saturating_sub(timestamp) >= keep / 2 || self.seen.is_some_and(has_waited)
    }

    fn watch_end(&mut self, now: i64) {
        if self.seen.is_none_or(|(end, _)| end <= self.cursor.position.offset) {
            self.seen = (self.unread() > 0).then_some((self.end, now));
        }
    }
}

impl Sources {
    /// Reads exactly these partitions from now on. The others are deleted.
    pub(super) fn follow(&mut self, now: i64, partitions: Vec<SourcePartition>) {
        let mut missing: BTreeMap<_, _> =
            self.all.iter().map(|(index, one)| (one.cursor.partition, *index)).collect();
        for SourcePartition { topic, partition, start, retention_ms } in partitions {
            let index = missing.remove(&partition).unwrap_or_else(|| {
                let index = self.all.last_key_value().map_or(0, |(last, _)| last + 1);
                let cursor = Cursor {
                    topic,
                    partition,
                    position: start,
                    lost: (0, 0),
                    stranded: (0, 0),
                    is_removed: false,
                };
                self.all.insert(index, Source::new(cursor));
                self.moved.insert(index);
                index
            });
            let source = self.source(index);
            source.retention_ms = retention_ms;
            let was_stranded = std::mem::take(&mut source.cursor.stranded) != (0, 0);
            let was_removed = std::mem::take(&mut source.cursor.is_removed);
            if was_removed && start != Position::EARLIEST {
                source.cursor.position = start;
            }
            if !std::mem::replace(&mut source.is_live, true) && !source.is_fetching {
                self.unknown.push(index);
            }
            self.moved.extend((was_stranded || was_removed).then_some(index));
        }
        missing.into_values().for_each(|index| self.deleted(now, index));
    }

    fn deleted(&mut self, now: i64, index: SourceIndex) {
        let source = self.source(index);
        let unread = source.unread();
        if !std::mem::take(&mut source.is_live) {
            return;
        }
        source.next_timestamp = None;
        let page = std::mem::take(&mut source.page);
        if unread > 0 {
            source.cursor.stranded = (unread, now);
            self.moved.insert(index);
        }
        self.bytes -= page.iter().map(size).sum::<usize>();
        self.paged.retain(|other| *other != index);
        self.behind.retain(|other| *other != index);
        self.unknown.retain(|other| *other != index);
        self.expiring.remove(&index);
    }

    /// The next fetch and its size. Each live source without a page has one under way, or is in `behind`.
    pub(super) fn begin_fetch(
        &mut self,
        now: i64,
        has_demand: bool,
        has_room: bool,
    ) -> Option<(SourceIndex, usize)> {
        if let Some(index) = self.unknown.pop() {
            self.source(index).is_fetching = true;
            // Without demand only the next record's timestamp is of interest.
            return Some((index, if has_demand && self.bytes < PAGES_BYTES { FETCH_BYTES } else { 1 }));
        }
        if !has_room || self.bytes >= PAGES_BYTES || !has_demand && self.expiring.is_empty() {
            return None;
        }
        let at = self.behind.iter().position(|index| has_demand || self.expiring.contains(index))?;
        let index = self.behind.remove(at)?;
        let source = self.source(index);
        (source.is_fetching, source.reserved_until) = (true, Some(now + 1000));
        self.bytes += FETCH_BYTES;
        Some((index, FETCH_BYTES))
    }

    pub(super) fn fetched(&mut self, now: i64, index: SourceIndex, fetched: Fetched, has_demand: bool) {
        let was_reserved = self.source(index).reserved_until.take().is_some();
        self.bytes -= if was_reserved { FETCH_BYTES } else { 0 };
        let has_room = was_reserved || self.bytes < PAGES_BYTES;
        let source = self.source(index);
        let before = source.cursor.position;
        (source.is_fetching, source.next_timestamp) = (false, None);
        match fetched {
            _ if !source.is_live => return,
            Fetched::Page { records, next, end } => {
                source.end = end;
                source.next_timestamp = records.first().map(|first| first.timestamp);
                // Past markers and gaps, so that their deletion is not taken for a loss.
                source.cursor.position =
                    records.first().map_or(next, |first| Position { offset: first.offset, ..before });
                if has_room && (has_demand || source.is_expiring(now)) {
                    (source.page, source.after_page) = (records.into(), next);
                }
            }
            Fetched::StartsAt(offset) => {
                if before.offset >= Offset::ZERO {
                    source.cursor.lost = (source.cursor.lost.0 + (offset.get() - before.offset.get()), now);
                }
                source.cursor.position = Position { offset, ..Position::EARLIEST };
            }
            Fetched::TruncatedTo(offset) => {
                source.cursor.position = Position { offset, ..Position::EARLIEST }
            }
            Fetched::Deleted => return self.deleted(now, index),
        }
        let (has_moved, bytes) =
            (source.cursor.position != before, source.page.iter().map(size).sum::<usize>());
        if has_moved {
            self.moved.insert(index);
        }
        self.bytes += bytes;
        self.enqueue(now, index);
    }

    /// Takes the next record of the source whose turn it is, and moves its cursor.
    pub(super) fn take(&mut self, now: i64, only_expiring: bool) -> Option<(SourceIndex, SourceRecord)> {
        if only_expiring && self.expiring.is_empty() {
            return None;
        }
        let at = self.paged.iter().position(|index| !only_expiring || self.expiring.contains(index))?;
        let index = self.paged.remove(at)?;
        let source = self.source(index);
        let record = source.page.pop_front()?;
        source.next_timestamp = source.page.front().map(|next| next.timestamp);
        source.cursor.position = match source.page.front() {
            Some(next) => Position { offset: next.offset, leader_epoch: record.leader_epoch },
            None => source.after_page,
        };
        self.bytes -= size(&record);
        self.moved.insert(index);
        self.enqueue(now, index);
        Some((index, record))
    }

    /// Whether a source is known to have unread records.
    pub(super) fn has_unread(&self) -> bool {
        self.all.values().any(|source| source.unread() > 0)
    }

    /// Finds the sources whose records expire, and frees the memory of those that need none.
    pub(super) fn tick(&mut self, now: i64, has_demand: bool) {
        self.expiring.clear();
        for (index, source) in &mut self.all {
            // A partition that is offline must not keep the others from being fetched.
            if source.reserved_until.take_if(|until| *until <= now).is_some() {
                self.bytes -= FETCH_BYTES;
            }
            source.watch_end(now);
            if source.is_live && source.is_expiring(now) {
                self.expiring.insert(*index);
            } else if !has_demand && !source.page.is_empty() {
                self.bytes -= std::mem::take(&mut source.page).iter().map(size).sum::<usize>();
                self.behind.push_back(*index);
            }
        }
        self.paged.retain(|index| !self.all[index].page.is_empty());
    }

    fn enqueue(&mut self, now: i64, index: SourceIndex) {
        self.source(index).watch_end(now);
        let source = &self.all[&index];
        if source.is_expiring(now) {
            self.expiring.insert(index);
        } else {
            self.expiring.remove(&index);
        }
        if !source.page.is_empty() {
            self.paged.push_back(index);
        } else if source.next_timestamp.is_some() {
            self.behind.push_back(index);
        } else {
            self.unknown.push(index);
        }
    }

    pub(super) fn source(&mut self, index: SourceIndex) -> &mut Source {
        self.all.get_mut(&index).expect("a source stays while its queue is loaded")
    }
}

fn size(record: &SourceRecord) -> usize {
    size_of::<SourceRecord>() + record.content.len()
}
