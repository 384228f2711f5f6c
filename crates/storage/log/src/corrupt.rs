//! `semel-corrupt-ranges`: the offsets whose stored bytes are damaged.

use std::{
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError},
};

use semel_env::Disk;
use semel_model::{Offset, OffsetRange};

use crate::{
    checkpoint,
    error::{Doing as _, ReadError, StorageError},
    files::{LogFiles, read_lossy, remove_if_present},
    names::CORRUPT_RANGES,
};

/// A log's damaged offsets. Behind a lock, as reads find them too.
#[derive(Debug)]
pub(crate) struct CorruptRanges(Mutex<Vec<OffsetRange>>);

impl CorruptRanges {
    pub(crate) fn new(ranges: Vec<OffsetRange>) -> Self {
        Self(Mutex::new(ranges))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Vec<OffsetRange>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn ranges(&self) -> Vec<OffsetRange> {
        self.lock().clone()
    }

    /// Whether some of the offsets `from..to` are known to be damaged.
    pub(crate) fn overlaps(&self, from: Offset, to: Offset) -> bool {
        self.lock().iter().any(|range| range.start < to && range.end > from)
    }

    /// Damaged offsets are an error for whoever asks for them and the end for whoever asks for earlier ones.
    pub(crate) fn bound_before_damage(&self, offset: Offset, mut bound: Offset) -> Result<Offset, ReadError> {
        for range in &*self.lock() {
            if range.contains(offset) {
                return Err(ReadError::Corrupt { from: range.start, to: range.end });
            }
            if range.start > offset {
                bound = bound.min(range.start);
            }
        }
        Ok(bound)
    }

    /// Remembers that these offsets are damaged, also for later starts; whether that is new.
    pub(crate) fn add(&self, files: &LogFiles<impl Disk>, range: OffsetRange) -> bool {
        let mut corrupt = self.lock();
        if !add_range(&mut corrupt, range) {
            return false;
        }
        tracing::error!(
            log = %files.dir.display(), from = %range.start, to = %range.end,
            "stored batches are damaged and will not be served"
        );
        // Found again by the next read if it can't be written now.
        let _ = write_corrupt(&files.disk, &files.dir, &corrupt);
        true
    }

    /// Forgets the damage in `start..end`. One range may stand for several lost segments, so its other parts stay.
    pub(crate) fn remove(&self, files: &LogFiles<impl Disk>, start: Offset, end: Offset) {
        let outside = |range: &OffsetRange| {
            [
                OffsetRange { end: range.end.min(start), ..*range },
                OffsetRange { start: range.start.max(end), ..*range },
            ]
        };
        let mut corrupt = self.lock();
        *corrupt = corrupt.iter().flat_map(outside).filter(|range| range.start < range.end).collect();
        // If it can't be written now, the next start checks again.
        let _ = write_corrupt(&files.disk, &files.dir, &corrupt);
    }

    /// Forgets damage outside of what the log holds.
    pub(crate) fn trim(&self, files: &LogFiles<impl Disk>, start: Offset, end: Offset) {
        let mut corrupt = self.lock();
        let before = corrupt.clone();
        corrupt.retain(|range| range.end > start && range.start < end);
        for range in &mut *corrupt {
            range.end = range.end.min(end);
        }
        if *corrupt != before {
            let _ = write_corrupt(&files.disk, &files.dir, &corrupt);
        }
    }
}

/// Adds a range unless it is empty or lies in one that is there already; whether it was added.
pub(crate) fn add_range(ranges: &mut Vec<OffsetRange>, range: OffsetRange) -> bool {
    let known = |other: &OffsetRange| other.start <= range.start && range.end <= other.end;
    let is_new = !range.is_empty() && !ranges.iter().any(known);
    if is_new {
        ranges.push(range);
    }
    is_new
}

/// Where damage that is known and reaches over `offset` ends; `offset` itself if it is not damaged.
pub(crate) fn damaged_until(ranges: &[OffsetRange], offset: Offset) -> Offset {
    let mut end = offset;
    // Each round but the last goes on behind another range.
    while let Some(range) = ranges.iter().find(|range| range.start <= end && range.end > end) {
        end = range.end;
    }
    end
}

/// `None` if the list is damaged itself: the damage has to be found again.
pub(crate) fn read_corrupt<D: Disk>(disk: &D, dir: &Path) -> Result<Option<Vec<OffsetRange>>, StorageError> {
    let Some(text) = read_lossy(disk, &dir.join(CORRUPT_RANGES))? else { return Ok(Some(Vec::new())) };
    let ranges = checkpoint::parse(&text, |line| {
        let (start, end) = checkpoint::pair(line)?;
        (start < end).then_some(OffsetRange { start: Offset(start), end: Offset(end) })
    });
    Ok(ranges.ok())
}

pub(crate) fn write_corrupt<D: Disk>(
    disk: &D,
    dir: &Path,
    ranges: &[OffsetRange],
) -> Result<(), StorageError> {
    let path = dir.join(CORRUPT_RANGES);
    if ranges.is_empty() {
        return remove_if_present(disk, &path);
    }
    let text = checkpoint::render(ranges.iter().map(|range| format!("{} {}", range.start, range.end)));
    disk.write_atomic(&path, text.as_bytes()).doing("write", &path)
}
