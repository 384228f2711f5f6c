//! Reading.

use std::{fs::File, io, ops::Range, sync::Arc};

use bytes::Bytes;
use semel_env::{Disk, DiskFile as _};
use semel_model::Offset;
use semel_record::BatchHeader;

use crate::{
    active::Active,
    error::ReadError,
    partition::PartitionLog,
    scan::{Headers, Stop},
    segment_file::SegmentFile,
    tail::note_if_replaced,
};

/// Whole batches in a segment's file, ready for `sendfile`. Stays readable whatever happens to the log.
#[derive(Debug)]
pub struct Slice<D: Disk> {
    /// The segment's file.
    pub file: Arc<SegmentFile<D>>,
    /// Where the first batch begins, in bytes.
    pub position: u64,
    /// Of all batches, in bytes; 0 if there is nothing to read yet.
    pub len: u32,
    /// The base offset of the first batch, at most the offset asked for; the offset asked for if there is none.
    pub start_offset: Offset,
    /// Where to read on (exclusive end).
    pub next_offset: Offset,
}

impl<D: Disk> Slice<D> {
    /// Whether there is nothing to read yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether its bytes are still in the log's memory. They were verified at their append then, and need no check.
    #[must_use]
    pub fn is_in_memory(&self) -> bool {
        self.file.is_in_memory(self.positions())
    }

    /// The descriptor for `sendfile`, which stays open while it is held; `None` if the bytes are better copied, or have to be.
    #[must_use]
    pub fn descriptor(&self) -> Option<Arc<File>> {
        /// Up to here a copy from memory costs less than a system call and a packet of its own.
        const COPIED_BYTES_MAX: u32 = 64 << 10;
        let is_copied = if self.len <= COPIED_BYTES_MAX {
            self.is_in_memory()
        } else {
            self.file.is_deferred(self.positions())
        };
        (!is_copied).then(|| self.file.descriptor_up_to(self.positions().end))?
    }

    fn positions(&self) -> Range<u64> {
        self.position..self.position + u64::from(self.len)
    }

    /// Reads the bytes into memory, for connections that can't use `sendfile`.
    pub fn read(&self) -> io::Result<Bytes> {
        Ok(self.file.read_vec_at(self.len as usize, self.position)?.into())
    }

    /// Each batch's header, with where it begins in the file; read as they are asked for. Ends after an error.
    pub fn headers(&self) -> impl Iterator<Item = io::Result<(u64, BatchHeader)>> {
        // No segment is longer.
        let start = u32::try_from(self.position).unwrap_or(u32::MAX);
        let mut walk = Some(Headers::new(&*self.file, start, start.saturating_add(self.len)));
        std::iter::from_fn(move || {
            let cause = match walk.as_mut()?.next() {
                // The base offset is not under the checksum.
                Ok(Some((position, header))) if header.next_offset() <= self.next_offset => {
                    return Some(Ok((position.into(), header)));
                }
                Ok(None) => return None,
                Err(Stop::Io(cause)) => cause,
                Ok(Some(_)) | Err(Stop::Bad) => {
                    io::Error::new(io::ErrorKind::InvalidData, "a batch's header is damaged")
                }
            };
            walk = None;
            Some(Err(cause))
        })
    }

    pub(crate) fn empty(active: &Active<D>, offset: Offset) -> Self {
        Self {
            file: Arc::clone(&active.file),
            position: 0,
            len: 0,
            start_offset: offset,
            next_offset: offset,
        }
    }
}

impl<D: Disk> Clone for Slice<D> {
    fn clone(&self) -> Self {
        Self { file: Arc::clone(&self.file), ..*self }
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Whole batches from the one that holds `offset` on, of one segment, that end at or before
    /// `max_offset_exclusive` and take at most `max_bytes`. With `min_one` the first batch is given even if it is
    /// larger than `max_bytes`, so that a reader with a small buffer never stands still (KIP-74).
    ///
    /// Empty if nothing lies between `offset` and the bound.
    /// Errors: [`ReadError::OffsetOutOfRange`] outside of `log start ..= log end`; [`ReadError::Corrupt`].
    pub fn read(
        &self,
        offset: Offset,
        max_bytes: u32,
        max_offset_exclusive: Offset,
        min_one: bool,
    ) -> Result<Slice<D>, ReadError> {
        let log_end_offset = self.log_end_offset();
        if offset < self.log_start_offset || offset > log_end_offset {
            return Err(ReadError::OffsetOutOfRange {
                offset,
                log_start_offset: self.log_start_offset,
                log_end_offset,
            });
        }
        let bound =
            self.segments.corrupt.bound_before_damage(offset, max_offset_exclusive.min(log_end_offset))?;
        if offset >= bound {
            return Ok(Slice::empty(&self.segments.active, offset));
        }
        let mut reader = self.segments.reader_at(offset)?;
        loop {
            if let Some((position, header)) = reader.locate(offset)? {
                note_if_replaced(&self.segments, position, &header);
                // Opening the segment may have found damage.
                let bound = self.segments.corrupt.bound_before_damage(offset, bound)?;
                return reader.slice(offset, position, &header, max_bytes, bound, min_one);
            }
            // Compaction may have emptied the rest of a segment.
            match reader.following()? {
                Some(next) if next.base_offset() < bound => reader = next,
                _ => return Ok(Slice::empty(&self.segments.active, offset)),
            }
        }
    }
}
