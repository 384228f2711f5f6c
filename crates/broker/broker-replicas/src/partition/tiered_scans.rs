//! Finding the first tiered record that a consumer has yet to get.
//!
//! A group that has read everything can still be before markers, aborted records and dropped duplicates. Only a download tells those
//! from lag, so a leader remembers what it has found.

use std::{collections::BTreeMap, time::Duration};

use semel_model::{LeaderEpoch, Offset, Timestamp};

use super::{Isolation, Partition, ReadSpec, RecordCounter};
use crate::failure::Failure;

/// A consumer that is more offsets behind is taken to lag.
const OFFSETS_MAX: i64 = 1_000_000;
/// The scans that a leader remembers.
const SCANS_MAX: usize = 64;
/// The batches of one turn of a scan.
const BATCHES_MAX: usize = 4096;
/// The downloads that one request has under way.
const DOWNLOADS_MAX: usize = 16;
/// How long a request waits, and how long any request waits for one scan.
const TIMEOUT: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(5);

/// The scans of one leadership, by their first offset and whether they skip aborted records.
#[derive(Debug, Default)]
pub(super) struct TieredScans {
    leader_epoch: Option<LeaderEpoch>,
    scans: BTreeMap<(Offset, bool), Scan>,
}

/// A search from one offset.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scan {
    /// There is no record for the consumer before it.
    pub(super) next: Offset,
    /// The greatest time in the batch at `next`, if that has a record.
    pub(super) found: Option<Timestamp>,
    /// When it was created or last moved, by the monotonic clock.
    moved_at: Duration,
}

impl TieredScans {
    fn of(&mut self, leader_epoch: LeaderEpoch) -> &mut BTreeMap<(Offset, bool), Scan> {
        if self.leader_epoch.replace(leader_epoch) != Some(leader_epoch) {
            self.scans.clear();
        }
        &mut self.scans
    }
}

/// Searches a leader's tiered batches for a consumer's next record.
pub struct TieredScanner<'a>(pub &'a Partition);

impl TieredScanner<'_> {
    /// Prepares [`RecordCounter::count`] for these positions, as far as half a second allows. Blocks.
    pub fn scan(mut positions: Vec<(&Partition, Offset)>, isolation: Isolation) {
        let Some(clock) = positions.first().map(|&(partition, _)| &partition.clock) else { return };
        let (deadline, mut should_wait) = (clock.monotonic() + TIMEOUT, true);
        while std::mem::take(&mut should_wait) {
            let mut downloads = 0;
            positions.retain(|&(partition, from)| {
                if downloads >= DOWNLOADS_MAX || clock.monotonic() >= deadline {
                    return true;
                }
                let result = TieredScanner(partition).continue_scan(from, isolation);
                downloads += usize::from(result.is_err());
                let is_done = result == Ok(true);
                should_wait |= !is_done
                    && result.err().is_none_or(|failure| failure.is_loading())
                    && clock.monotonic()
                        < TieredScanner(partition).scanned(from, isolation).moved_at + TIMEOUT;
                !is_done
            });
            if should_wait {
                std::thread::sleep(POLL);
            }
        }
    }

    /// What is known of the tiered records from an offset on.
    pub(super) fn scanned(&self, from: Offset, isolation: Isolation) -> Scan {
        let mut state = self.0.lock_untimed();
        let leader_epoch = state.store.replica.leader_epoch();
        let known = state.tiered_scans.of(leader_epoch).get(&(from, isolation == Isolation::ReadCommitted));
        known.copied().unwrap_or_else(|| Scan { next: from, found: None, moved_at: self.0.clock.monotonic() })
    }

    /// Whether nothing is left to scan.
    fn continue_scan(&self, from: Offset, isolation: Isolation) -> Result<bool, Failure> {
        let (watermarks, local_start) = (self.0.watermarks(), self.0.local_start());
        let lowest = watermarks.log_start_offset.max(watermarks.last_stable_offset.plus(-OFFSETS_MAX));
        let (true, Ok(leader_epoch)) = ((lowest..local_start).contains(&from), self.0.leadership()) else {
            return Ok(true);
        };
        let mut scan = self.scanned(from, isolation);
        let mut turn = || {
            for _ in 0..BATCHES_MAX {
                if scan.found.is_some() || scan.next >= local_start {
                    return Ok(true);
                }
                // One batch at a time, for which nothing is read ahead.
                let spec = ReadSpec::new(scan.next, 0, isolation);
                let read = self.0.read(&ReadSpec { leader_epoch: Some(leader_epoch), ..spec })?;
                let Some(slice) = read.slice else { return Ok(true) };
                let counted = RecordCounter(self.0).count_slice(&slice, &read.aborted, scan.next)?;
                scan = Scan {
                    next: counted.first_offset.unwrap_or(slice.next_offset),
                    found: counted.first_timestamp,
                    moved_at: self.0.clock.monotonic(),
                };
            }
            Ok(false)
        };
        let (result, key) = (turn(), (from, isolation == Isolation::ReadCommitted));
        let mut state = self.0.lock_untimed();
        let scans = state.tiered_scans.of(leader_epoch);
        if scans.len() >= SCANS_MAX && !scans.contains_key(&key) {
            scans.pop_first();
        }
        scans.insert(key, scan);
        result
    }
}
