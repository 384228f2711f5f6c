//! Scanning several partitions from their newest records to their oldest, merged by timestamp.
//!
//! A log can only be fetched forwards, so each partition is read in windows that move towards its start. The partition that may have
//! the newest remaining match always goes next, so a recent match is found without reading any partition's older records.

use std::{collections::VecDeque, ops::Range};

use semel_client::{Cluster, v1};

use super::{
    position::{Cursor, Logs},
    record::LogRecord,
    scan::{Scan, Step},
    select::Selector,
};
use crate::error::Result;

const WINDOW_OFFSETS_MIN: i64 = 16;
/// Windows grow and shrink towards this size after decompression.
const WINDOW_BYTES: usize = 8 << 20;
/// The matches that all partitions together may buffer.
const BUFFERED_MAX: usize = 2048;

#[derive(Debug)]
pub(super) struct BackwardScan {
    partitions: Vec<PartitionScan>,
}

#[derive(Debug)]
struct PartitionScan {
    topic: String,
    partition: i32,
    unread: Range<i64>,
    /// The unread records are assumed to be no newer than this.
    unread_timestamp: i64,
    window_offsets: i64,
    window: Option<Window>,
    /// The matches of the last window that were not returned yet, oldest first.
    matches: VecDeque<LogRecord>,
}

/// The end of a partition's unread range, while it is being read.
#[derive(Debug)]
struct Window {
    scan: Scan,
    /// `matches` is complete from this offset on.
    from: i64,
    matches: VecDeque<LogRecord>,
    has_overflowed: bool,
    first_timestamp: Option<i64>,
    bytes: usize,
}

impl BackwardScan {
    pub(super) fn new(logs: &[v1::PartitionInspection], cursor: &Cursor) -> Self {
        let partition = |log: &v1::PartitionInspection| PartitionScan {
            topic: log.topic.clone(),
            partition: log.partition,
            unread: log.log_start_offset..cursor.offsets[&log.partition],
            unread_timestamp: i64::MAX,
            window_offsets: WINDOW_OFFSETS_MIN,
            window: None,
            matches: VecDeque::new(),
        };
        Self { partitions: logs.iter().map(partition).collect() }
    }

    /// Returns the next match, or reads more and returns none. The caller wants at most `count` more matches, and at least one.
    pub(super) async fn step(
        &mut self,
        cluster: &Cluster,
        selector: &Selector,
        cursor: &mut Cursor,
        count: usize,
    ) -> Result<Option<Step>> {
        let capacity = count.min(BUFFERED_MAX.div_ceil(self.partitions.len().max(1)));
        let unfinished =
            self.partitions.iter_mut().filter(|one| !one.matches.is_empty() || !one.unread.is_empty());
        let Some(next) = unfinished.max_by_key(|one| one.rank()) else { return Ok(None) };
        let mut step = Step::default();
        match next.matches.pop_back() {
            Some(record) => step.records.push(record),
            None => step.bytes = Box::pin(next.read(cluster, selector, capacity)).await?,
        }
        next.save(cursor);
        Ok(Some(step))
    }

    /// The newest match that was already read. A search that stops at a limit returns these, so that it always makes progress.
    pub(super) fn pop_buffered(&mut self, cursor: &mut Cursor) -> Option<LogRecord> {
        let next =
            self.partitions.iter_mut().filter(|one| !one.matches.is_empty()).max_by_key(|one| one.rank())?;
        let record = next.matches.pop_back();
        next.save(cursor);
        record
    }
}

impl PartitionScan {
    /// At equal timestamps, returning a match comes before reading more.
    fn rank(&self) -> (i64, bool) {
        self.matches.back().map_or((self.unread_timestamp, false), |record| (record.timestamp, true))
    }

    fn save(&self, cursor: &mut Cursor) {
        cursor
            .offsets
            .insert(self.partition, self.matches.back().map_or(self.unread.end, |record| record.offset + 1));
    }

    /// Reads a part of the current window, and keeps its newest `capacity` matches. Returns the number of bytes read.
    async fn read(&mut self, cluster: &Cluster, selector: &Selector, capacity: usize) -> Result<usize> {
        let from = (self.unread.end - self.window_offsets).max(self.unread.start);
        let mut window = self.window.take().unwrap_or_else(|| Window {
            scan: Scan::new(cluster, &self.topic, self.partition, from..self.unread.end, selector),
            from,
            matches: VecDeque::new(),
            has_overflowed: false,
            first_timestamp: None,
            bytes: 0,
        });
        let step = match window.scan.step(BUFFERED_MAX).await {
            Ok(step) => step.unwrap_or_default(),
            // Retention has deleted the oldest records since the search began.
            Err(failure) if failure.cause == Some(v1::ErrorCode::OffsetOutOfRange) => {
                let logs = Logs::inspect(cluster, &self.topic, &[self.partition], 1).await?.available;
                let start = logs.iter().map(|log| log.log_start_offset).find(|start| *start > from);
                self.unread.start = start.ok_or(failure)?;
                return Ok(0);
            }
            Err(failure) => return Err(failure),
        };
        window.bytes += step.bytes;
        window.first_timestamp = window.first_timestamp.or(step.first_timestamp);
        window.matches.extend(step.records);
        if let Some(dropped) =
            window.matches.drain(..window.matches.len().saturating_sub(capacity)).next_back()
        {
            window.from = dropped.offset + 1;
            window.first_timestamp = Some(dropped.timestamp);
            window.has_overflowed = true;
        }
        if window.scan.position() < self.unread.end {
            self.window = Some(window);
        } else {
            self.finish(window);
        }
        Ok(step.bytes)
    }

    fn finish(&mut self, window: Window) {
        let covered = self.unread.end - window.from;
        let next = match window.bytes {
            _ if window.has_overflowed => covered,
            bytes if bytes < WINDOW_BYTES => covered.saturating_mul(4),
            bytes if bytes > 8 * WINDOW_BYTES => covered / 4,
            _ => covered,
        };
        self.window_offsets = next.max(WINDOW_OFFSETS_MIN);
        self.unread.end = window.from;
        self.unread_timestamp = window.first_timestamp.unwrap_or(self.unread_timestamp);
        self.matches = window.matches;
        self.matches.shrink_to_fit();
    }
}
