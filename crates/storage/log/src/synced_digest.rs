//! Keeps the active segment's [digests](crate::digests) through a crash, since it has no seal yet.
//!
//! After each sync, its `.digests` file ends with the digest of what was synced, and an entry at position `u32::MAX` that is the checksum
//! of that one. The file itself is not synced: an older version is still true, because it is removed before the segment is cut.

use semel_env::{Disk, DiskFile as _, Open};
use semel_model::Offset;

use crate::{
    digests::{self, PrefixDigest},
    error::StorageError,
    files::LogFiles,
    index::{self, Entry as _},
    names::DIGESTS,
    scan::Headers,
    segments::LogSegments,
};

/// The digests of the active segment, and how many of them its file has.
#[derive(Debug)]
pub(crate) struct ActiveDigests<D: Disk> {
    pub entries: Vec<PrefixDigest>,
    pub written: usize,
    file: Option<D::File>,
}

impl<D: Disk> ActiveDigests<D> {
    pub(crate) const fn new(entries: Vec<PrefixDigest>) -> Self {
        Self { entries, written: 0, file: None }
    }

    /// Records that the active segment is synced up to `end`. A failure costs only this evidence.
    ///
    /// A log that bypasses the journal is synced for every append, so it keeps the file open.
    pub(crate) fn store(
        &mut self,
        files: &LogFiles<D>,
        base_offset: Offset,
        end: PrefixDigest,
        is_direct: bool,
    ) {
        let count = self.entries.partition_point(|entry| entry.position < end.position);
        let Some(new) = self.entries.get(self.written..count) else { return };
        let bytes = index::encode(&[new, &[end, checksum(base_offset, end)]].concat());
        let how = if self.written == 0 { Open::Truncate } else { Open::Write };
        let open = || files.disk.open_cached(&files.path(base_offset, DIGESTS), how).ok();
        let file = self.file.take().filter(|_| self.written > 0).or_else(open);
        let at = (self.written * PrefixDigest::SIZE) as u64;
        let file = file.filter(|file| file.write_all_at(&bytes, at).is_ok());
        self.written = if file.is_some() { count } else { 0 };
        self.file = file.filter(|_| is_direct);
    }
}

/// The digests in the active segment's file, if its checksum is right.
pub(crate) fn read(files: &LogFiles<impl Disk>, base_offset: Offset) -> Vec<PrefixDigest> {
    let mut stored: Vec<PrefixDigest> = files.load_index(base_offset, DIGESTS).unwrap_or_default();
    let found = stored.pop();
    if found == stored.last().map(|end| checksum(base_offset, *end)) { stored } else { Vec::new() }
}

/// At a start: takes the active segment's digests from its file. Reads then compare the batches with them.
pub(crate) fn load<D: Disk>(segments: &mut LogSegments<D>, is_clean: bool) -> Result<(), StorageError> {
    let (base_offset, size) = (segments.active.base_offset, segments.active.size);
    let mut stored = read(&segments.files, base_offset);
    let Some(synced) = stored.last().copied().filter(|end| end.position <= size) else {
        return segments.files.remove_digests_durably(base_offset);
    };
    // The later batches came from the journal, or were never synced.
    let (mut headers, mut digest) =
        (Headers::new(&*segments.active.file, synced.position, size), synced.digest);
    while let Ok(Some((_, header))) = headers.next() {
        if segments.corrupt.overlaps(header.base_offset.plus(-1), segments.end_offset()) {
            return Ok(());
        }
        digest = digest.with_batch(&header);
        digests::advance(&mut stored, headers.position(), Some(digest));
    }
    // After a clean stop, the seal is the better evidence.
    if headers.position() == size
        && (!is_clean || segments.active.tally.digest.is_none_or(|sealed| sealed == digest))
    {
        (segments.active.tally.digest, segments.active.digests.entries) = (Some(digest), stored);
    }
    Ok(())
}

fn checksum(base_offset: Offset, end: PrefixDigest) -> PrefixDigest {
    PrefixDigest {
        position: u32::MAX,
        digest: end.digest.with(end.position.into()).with(base_offset.get().cast_unsigned()),
    }
}
