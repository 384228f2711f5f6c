//! Keeps the active segment's [digests](crate::digests) through a crash, since it has no seal yet.
//!
//! After each sync, its `.digests` file ends with the digest of what was synced, and an entry at position `u32::MAX` that is the checksum
//! of that one. The file itself is not synced: an older version is still true, because it is removed before the segment is cut.

use semel_env::{Disk, DiskFile as _, Open};
use semel_model::Offset;

use crate::{
    digests::{self, PrefixDigest},
    error::{Doing as _, StorageError},
    index::{self, Entry as _},
    names::{DIGESTS, segment_file},
    partition::PartitionLog,
    scan::Headers,
    seal,
    warm::INDEX_BYTES_MAX,
};

impl<D: Disk> PartitionLog<D> {
    /// Records that the active segment is synced up to `end`. A failure costs only this evidence.
    ///
    /// A log that bypasses the journal is synced for every append, so it keeps the file open.
    pub(crate) fn note_synced_digest(&mut self, end: PrefixDigest, is_direct: bool) {
        if !self.seals.is_enabled
            || self.journal.as_ref().is_some_and(|journal| !journal.notes_syncs())
            || end.position == 0
        {
            return;
        }
        let active = &mut self.active;
        let count = active.digests.partition_point(|entry| entry.position < end.position);
        let Some(new) = active.digests.get(active.digests_written..count) else { return };
        let bytes = index::encode(&[new, &[end, checksum(active.base_offset, end)]].concat());
        let how = if active.digests_written == 0 { Open::Truncate } else { Open::Write };
        let open = || self.disk.open_cached(&segment_file(&self.dir, active.base_offset, DIGESTS), how).ok();
        let file = active.digests_file.take().filter(|_| active.digests_written > 0).or_else(open);
        let at = (active.digests_written * PrefixDigest::SIZE) as u64;
        let file = file.filter(|file| file.write_all_at(&bytes, at).is_ok());
        active.digests_written = if file.is_some() { count } else { 0 };
        active.digests_file = file.filter(|_| is_direct);
    }

    /// The digests in the active segment's file, if its checksum is right.
    pub(crate) fn synced_digests(&self) -> Vec<PrefixDigest> {
        let path = self.file_path(self.active.base_offset, DIGESTS);
        let mut stored: Vec<PrefixDigest> =
            index::load(&self.disk, &path, INDEX_BYTES_MAX).unwrap_or_default();
        let found = stored.pop();
        if found == stored.last().map(|end| checksum(self.active.base_offset, *end)) {
            stored
        } else {
            Vec::new()
        }
    }

    /// At a start: takes the active segment's digests from its file. Reads then compare the batches with them.
    pub(crate) fn load_synced_digest(&mut self, is_clean: bool) -> Result<(), StorageError> {
        let (base_offset, size) = (self.active.base_offset, self.active.size);
        let mut stored = self.synced_digests();
        let Some(synced) = stored.last().copied().filter(|end| end.position <= size) else {
            return self.remove_digests_durably(base_offset);
        };
        // The later batches came from the journal, or were never synced.
        let (mut headers, mut digest) =
            (Headers::new(&*self.active.file, synced.position, size), synced.digest);
        while let Ok(Some((_, header))) = headers.next() {
            if self.has_damage(header.base_offset.plus(-1), self.log_end_offset()) {
                return Ok(());
            }
            digest = digest.with_batch(&header);
            digests::advance(&mut stored, headers.position(), Some(digest));
        }
        // After a clean stop, the seal is the better evidence.
        if headers.position() == size
            && (!is_clean || self.active.tally.digest.is_none_or(|sealed| sealed == digest))
        {
            (self.active.tally.digest, self.active.digests) = (Some(digest), stored);
        }
        Ok(())
    }

    /// Before other batches can take the place of a segment's.
    pub(crate) fn remove_digests_durably(&self, base_offset: Offset) -> Result<(), StorageError> {
        if self.remove_digests(base_offset)? {
            self.disk.sync_dir(&self.dir).doing("sync", &self.dir)
        } else {
            Ok(())
        }
    }

    pub(crate) fn remove_digests(&self, base_offset: Offset) -> Result<bool, StorageError> {
        remove(&self.disk, &self.file_path(base_offset, DIGESTS))
    }
}

/// Returns whether there was a file. Usually there is none, and a lookup is cheaper than a removal.
pub(crate) fn remove<D: Disk>(disk: &D, path: &std::path::Path) -> Result<bool, StorageError> {
    match disk.file_len(path) {
        Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => Ok(false),
        _ => seal::remove(disk, path).map(|()| true),
    }
}

fn checksum(base_offset: Offset, end: PrefixDigest) -> PrefixDigest {
    PrefixDigest {
        position: u32::MAX,
        digest: end.digest.with(end.position.into()).with(base_offset.get().cast_unsigned()),
    }
}
