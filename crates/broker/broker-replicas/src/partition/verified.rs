//! Checking batches on their way out, so that damage is found when it matters and not at the next scrub.
//!
//! What is still in the log's memory needs no check. The rest leaves for Kafka's consumers by `sendfile`, unread. Records that may have come
//! from the disk are always checked. Recent ones are still in the page cache, so a budget bounds their checks: on a quiet broker, all are
//! made. A consumer that is stuck at a batch has a budget of its own. What others read is always checked, except what a follower can check
//! itself. So are small batches near a log's end. Headers are always compared with the digest, because a consumer can verify a checksum
//! itself, but not an offset or that a batch is this partition's.

use std::time::Duration;

use bytes::Bytes;
use semel_env::RealDisk;
use semel_kafka_wire::ErrorCode;
use semel_log::{DigestCheck, Scrub};
use semel_model::{LeaderEpoch, Offset};
use semel_record::BatchHeader;

use super::{Partition, ReplicaFaults, Slice, State};
use crate::{failure::Failure, wakeups::blocking};

/// A larger check leaves the network's threads alone.
const IN_PLACE_BYTES_MAX: u32 = 1 << 20;
/// An offset that is fetched again after a time in this range has a reader that may be stuck.
const REPEATED_AFTER: std::ops::Range<Duration> = Duration::from_millis(200)..Duration::from_secs(5);

/// Appends count as recent for this long, and for twice as long at the most.
const RECENT: Duration = Duration::from_secs(30);

/// Where the appends begin that are recent.
#[derive(Debug)]
pub(super) struct RecentAppends {
    pub(super) start: Offset,
    /// The log's end at a later time.
    next: (Offset, Duration),
}

impl RecentAppends {
    pub(super) const fn new(log_end_offset: Offset, now: Duration) -> Self {
        Self { start: log_end_offset, next: (log_end_offset, now) }
    }

    pub(super) fn age(&mut self, log_end_offset: Offset, now: Duration) {
        if now >= self.next.1 + RECENT {
            (self.start, self.next) = (self.next.0, (log_end_offset, now));
        }
    }
}

/// The lowest offset that was fetched lately, and when: a reader that is stuck falls behind all others.
#[derive(Debug, Default)]
pub(super) struct LowestFetch(Option<(Offset, Duration)>);

impl LowestFetch {
    fn is_repeated(&mut self, offset: Offset, now: Duration) -> bool {
        let lowest = self.0.map(|(lowest, at)| (lowest, now.saturating_sub(at)));
        let is_repeated = lowest.is_some_and(|(lowest, age)| lowest == offset && age >= REPEATED_AFTER.start);
        if is_repeated || lowest.is_none_or(|(lowest, age)| offset < lowest || age >= REPEATED_AFTER.end) {
            self.0 = Some((offset, now));
        }
        is_repeated
    }
}

/// Checks a partition's stored batches against their checksums and digests.
pub struct Integrity<'a>(pub &'a Partition);

impl Integrity<'_> {
    /// Scrubs a segment in which a backup has met something wrong, so that damage is noted and repaired. True if the segment is still
    /// there and intact. Blocks.
    pub fn scrub_segment(&self, segment: Offset) -> Result<bool, Failure> {
        let scrub = self.0.tend(|_, log| log.scrub(segment)).transpose();
        let scrub = scrub.map_err(|cause| ReplicaFaults(self.0).read_failed(&cause.into()))?.flatten();
        scrub.map_or(Ok(false), |scrub| self.is_intact(&scrub, u32::MAX))
    }

    /// Whether a slice of `bytes` has no moved or replaced batches that are not known yet. Damage is noted.
    pub(super) fn matches_digests(
        &self,
        check: Option<DigestCheck<RealDisk>>,
        bytes: u32,
    ) -> Result<bool, Failure> {
        let Some(check) = check.filter(|check| !run_check(bytes, || check.passes())) else { return Ok(true) };
        let scrub = blocking(|| self.0.tend(|_, log| log.scrub(check.segment))).transpose();
        let Some(scrub) = scrub.map_err(|cause| ReplicaFaults(self.0).read_failed(&cause.into()))?.flatten()
        else {
            return Ok(true);
        };
        if !self.is_intact(&scrub, u32::MAX)? {
            return Ok(false);
        }
        // This keeps the digests for the next checks. The batches can be sent also if an index cannot be repaired.
        if let Some(Err(error)) = blocking(|| {
            self.0.tend(|_, log| {
                log.accept_mismatch(&scrub);
                log.repair_indexes(&scrub)
            })
        }) {
            tracing::warn!(partition = self.0.name(), %error, "cannot repair the indexes of a segment");
        }
        Ok(true)
    }

    /// The check of what a consumer is about to get, if one is due. For a slice from the log's tail, the digest shows an overwritten file.
    pub(super) fn check_due(
        &self,
        state: &mut State,
        slice: &Slice,
        is_in_tail: bool,
    ) -> Option<Scrub<RealDisk>> {
        let (now, checks) = (self.0.clock.monotonic(), &self.0.metrics.read_checks);
        let is_repeated = state.lowest_fetch.is_repeated(slice.start_offset, now);
        let is_due = self.0.topic.is_internal()
            || slice.start_offset < state.recent.start
            || checks.any.take(now, slice.len)
            || is_repeated && checks.repeated.take(now, slice.len)
            || !is_in_tail && state.store.log.is_overwritten(slice);
        is_due.then(|| state.store.log.scrub_slice(slice))
    }

    /// Runs the check of a slice of `bytes`, which are in memory; whether they are intact. Damage is noted.
    pub(super) fn is_intact(&self, check: &Scrub<RealDisk>, bytes: u32) -> Result<bool, Failure> {
        let damaged = run_check(bytes, || check.run(&mut |_| true));
        let Some(damaged) = damaged.map_err(|cause| self.0.feeding_failed(cause))? else { return Ok(true) };
        if blocking(|| self.0.tend(|_, log| log.scrubbed(check, Some(damaged)))) != Some(true) {
            return Err(ReplicaFaults(self.0).changed_while_read());
        }
        ReplicaFaults(self.0).found_damage();
        Ok(false)
    }

    /// Reads a slice for a follower, and never batches that are damaged where no checksum shows it. The `first` slice of a flow is
    /// checked in full: its follower may have begun again because it refused a batch.
    ///
    /// Errors: those of a leader's epoch check; KAFKA_STORAGE_ERROR.
    pub fn read_for_follower(
        &self,
        leader_epoch: LeaderEpoch,
        slice: &Slice,
        first: bool,
    ) -> Result<Bytes, Failure> {
        let read = slice.read();
        // Who no longer leads may have cut its log and written other batches there while they were read.
        if slice.is_in_memory() {
            self.0.leads(leader_epoch)?;
            return read.map_err(|cause| self.0.feeding_failed(cause));
        }
        let is_plain =
            |bytes: &Bytes| are_contiguous(bytes, slice.start_offset, slice.next_offset, leader_epoch);
        let is_due = first || !read.as_ref().is_ok_and(is_plain);
        let (check, digests) = self.0.as_leader(Some(leader_epoch), |_, log| {
            let is_own = read.as_ref().is_ok_and(|bytes| log.has_appended(slice.start_offset, bytes));
            let is_due = is_due || log.is_compacted(slice) || !is_own && log.is_overwritten(slice);
            Ok((is_due.then(|| log.scrub_slice(slice)), (!is_own).then(|| log.digest_check(slice)).flatten()))
        })?;
        if !check.map_or(Ok(true), |check| self.is_intact(&check, slice.len))?
            || !self.matches_digests(digests, slice.len)?
        {
            return Err(Failure::new(ErrorCode::KafkaStorageError, "the leader's batches are damaged"));
        }
        read.map_err(|cause| self.0.feeding_failed(cause))
    }
}

pub(super) fn run_check<T>(bytes: u32, check: impl FnOnce() -> T) -> T {
    if bytes > IN_PLACE_BYTES_MAX { blocking(check) } else { check() }
}

/// Whether `bytes` are batches of `leader_epoch` that fill `start..end` without a gap. Then all the rest is under their checksums.
fn are_contiguous(mut bytes: &[u8], mut start: Offset, end: Offset, leader_epoch: LeaderEpoch) -> bool {
    while let Ok(header) = BatchHeader::parse(bytes)
        && (header.base_offset, header.leader_epoch) == (start, leader_epoch)
        && let Some(rest) = bytes.get(header.size_in_bytes()..)
    {
        (bytes, start) = (rest, header.next_offset());
    }
    bytes.is_empty() && start == end
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_are_recent_for_a_while() {
        let mut recent = RecentAppends::new(Offset(100), Duration::ZERO);
        for second in 1..200 {
            recent.age(Offset(100 + second), Duration::from_secs(second.unsigned_abs()));
            let age = 100 + second - recent.start.get();
            assert!((second.min(30)..60).contains(&age), "{second}: {age}");
        }
    }

    #[test]
    fn a_stuck_reader_is_told_from_those_that_move() {
        let (mut lowest, mut repeated) = (LowestFetch::default(), Vec::new());
        for tick in 0..10_u8 {
            for offset in [100 + i64::from(tick), 7] {
                let now = Duration::from_millis(100) * u32::from(tick);
                repeated.extend(lowest.is_repeated(Offset(offset), now).then_some(offset));
            }
        }
        assert_eq!(repeated, [7; 4]);
    }
}
