//! How much of a partition's copy the next cut keeps. The leader then uploads from the copy's end on.
//!
//! Small increments of many topics share an object. They are uploaded again from the log, as one extent, when they get many, old, or
//! large enough to last. So a list stays short, and no quiet partition keeps a shared object for ever. A lasting extent is in an object
//! with nothing of other topics.

use semel_model::Offset;

use crate::cut::{Extent, KeyFile, ObjectId, PartitionCopy, copy::LeaderLog, total_bytes};

/// Less than this always goes into a shared object.
pub const OWN_BYTES_MIN: u64 = 256 << 10;
/// Of one log. With fewer, each byte is uploaded more often.
const SHARED_EXTENTS_MAX: usize = 16;

/// The least bytes of a lasting extent, on a leader of so many `topics`, where so many `partitions` fill its objects together.
///
/// With many topics, an upload for each costs more than sending their increments twice.
#[must_use]
pub fn lasting_bytes_min(topics: usize, partitions: usize) -> u64 {
    let object = (OWN_BYTES_MIN / 8 * topics as u64).min(16 * OWN_BYTES_MIN);
    OWN_BYTES_MIN.max(object / partitions.max(1) as u64)
}

impl PartitionCopy {
    /// Drops what the log has deleted, or everything if the log does not continue this copy.
    pub fn follow(&mut self, log: &LeaderLog) {
        let is_prefix = log.continues(self.end, self.last_epoch);
        let is_tiered = self.start < self.local_start || log.start < log.local_start;
        if !is_prefix || is_tiered && log.local_start < self.local_start {
            return self.restart(log);
        }
        // A new leader may not have heard of the last deletion. The sweep may have acted on it.
        if log.local_start >= self.local_start {
            (self.start, self.local_start) = (log.start, log.local_start);
        }
        self.log.retain(|extent| extent.end > log.local_start.0);
        let is_bloated = log.cleaned_to > Offset::ZERO && total_bytes(&self.log) / 2 > log.bytes;
        if log.has_overtaken(self.origin, self.end) || is_bloated && !self.is_of(log) {
            self.restart(log);
        }
    }

    /// Whether all of it came from this log since its last compaction. If not, it may be continued only with batches from which
    /// compaction has removed nothing: a tombstone or a marker that the copy needs may be gone.
    #[must_use]
    pub fn is_of(&self, log: &LeaderLog) -> bool {
        self.origin == log.origin()
    }

    /// Drops the extents that are due to be uploaded again, together with `new_bytes`. See [`lasting_bytes_min`].
    pub fn repack(&mut self, log: &LeaderLog, new_bytes: u64, repack_below: u64, lasting_bytes_min: u64) {
        // What compaction has erased must leave the backup too.
        let is_old = self.log.first().is_some_and(|first| first.object.cut < repack_below);
        if is_old && log.cleaned_to > Offset::ZERO && !self.is_of(log) {
            return self.restart(log);
        }
        let own = self.log.iter().take_while(|extent| !extent.is_shared).count();
        let shared = &self.log[own..];
        let mut kept = shared.len();
        if total_bytes(shared) + new_bytes >= lasting_bytes_min
            || shared.iter().any(|one| one.is_due(repack_below))
        {
            kept = 0;
        } else if kept >= SHARED_EXTENTS_MAX {
            // An extent joins only if that at least doubles it.
            kept = SHARED_EXTENTS_MAX - 2;
            while kept > 0 && shared[kept - 1].bytes <= total_bytes(&shared[kept..]) {
                kept -= 1;
            }
        }
        if kept < shared.len() {
            self.truncate(own + kept);
            if self.log.is_empty() || log.has_overtaken(self.origin, self.end) {
                self.restart(log);
            }
        }
    }

    /// Begins the copy of the batches anew.
    pub fn restart(&mut self, log: &LeaderLog) {
        (self.start, self.local_start) = (log.start, log.local_start);
        self.origin = log.origin();
        self.truncate(0);
    }

    /// Whether the next `bytes` of batches become lasting extents.
    #[must_use]
    pub fn takes_lasting(&self, bytes: u64, lasting_bytes_min: u64) -> bool {
        bytes >= lasting_bytes_min && self.log.last().is_none_or(|last| !last.is_shared)
    }

    /// Adds the batches from its end on.
    pub fn push(&mut self, extent: Extent) {
        self.end = Offset(extent.end);
        self.log.push(extent);
    }

    /// What it keeps of a file of idempotency keys.
    #[must_use]
    pub fn key_file(&self, name: String, version: u64, size: u64, repack_below: u64) -> KeyFile {
        let same = self
            .key_files
            .iter()
            .find(|file| (&file.name, file.version, file.size) == (&name, version, size));
        let extents = same.iter().flat_map(|file| &file.extents).take_while(|one| !one.is_due(repack_below));
        KeyFile { extents: extents.copied().collect(), name, version, size }
    }

    /// Ends each list before its first extent in an object that could not be written.
    pub fn drop_unwritten(&mut self, unwritten: &[ObjectId]) {
        let written =
            |extents: &[Extent]| extents.iter().take_while(|one| !unwritten.contains(&one.object)).count();
        self.truncate(written(&self.log));
        for file in &mut self.key_files {
            file.extents.truncate(written(&file.extents));
        }
    }

    fn truncate(&mut self, extents: usize) {
        self.log.truncate(extents);
        self.end = self.log.last().map_or(self.local_start, |last| Offset(last.end));
    }
}

impl Extent {
    const fn is_due(&self, repack_below: u64) -> bool {
        self.is_shared && self.object.cut < repack_below
    }
}
