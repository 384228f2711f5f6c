//! What the producers' table is built from: a snapshot, and the batches after it.

use std::io;

use bytes::Bytes;
use semel_env::{Disk, DiskFile};
use semel_model::{Offset, OffsetRange};
use semel_record::{Batch, BatchHeader, ControlRecord, DecodeLimits, ProducerSnapshotEntry};

use crate::{
    error::ReadError,
    partition::PartitionLog,
    scan::{Headers, Stop},
};

/// A control batch has one record of a few bytes; a larger one is nobody's.
const CONTROL_BYTES_MAX: usize = 64 << 10;
/// The size of the batch that ends a transaction.
const MARKER_BYTES: usize = 78;

/// The producers' table as some snapshot has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducersAt {
    /// The rows.
    pub entries: Vec<ProducerSnapshotEntry>,
    /// The log's end at that moment: the batches from here on are still to be applied.
    pub offset: Offset,
}

impl<D: Disk> PartitionLog<D> {
    /// The latest snapshot of the producers' table that can be read; empty at the log's start if there is none.
    ///
    /// Follow it with [`replay`](Self::replay) from its offset. After a truncation both must be
    /// done again.
    #[must_use]
    pub fn producers(&self) -> ProducersAt {
        let end = self.log_end_offset();
        for &offset in self.segments.snapshots.offsets.range(..=end).rev() {
            if let Some(entries) = self.segments.snapshots.read(&self.files, offset) {
                return ProducersAt { entries, offset };
            }
        }
        ProducersAt {
            entries: Vec::new(),
            offset: self.segments.bases().next().unwrap_or(self.log_start_offset),
        }
    }

    /// The headers of the last batches before `offset`, oldest first: those that begin in the last `bytes_max` bytes, and a
    /// few more. What a snapshot leaves out, a caller can learn again from them.
    pub fn headers_before(&self, mut offset: Offset, bytes_max: u32) -> Result<Vec<BatchHeader>, ReadError> {
        let first = self.segments.bases().next().unwrap_or(self.log_start_offset);
        let (mut found, mut left) = (Vec::new(), bytes_max);
        // A segment may have begun a moment ago: what a producer sends again is in the one before.
        while left > 0 && offset > first {
            let reader = self.segments.reader_at(offset.plus(-1))?;
            let end = reader.locate_or_damage(offset)?;
            let from = end.saturating_sub(left);
            let start = reader.last_index(|entry| entry.position <= from)?.map_or(0, |entry| entry.position);
            let start = start.min(end);
            let mut headers = Headers::new(&**reader.file(), start, end);
            let mut earlier = Vec::new();
            // Damage is met by whoever reads there; here it only shortens what is remembered.
            while let Ok(Some((_, header))) = headers.next() {
                earlier.push(header);
            }
            earlier.append(&mut found);
            found = earlier;
            left = left.saturating_sub(end - start);
            offset = reader.base_offset();
        }
        Ok(found)
    }

    /// Shows all batches from offset `from` on, with the control record of those that have one. Damaged ones are noted
    /// and passed over: a wrong sequence would make a new batch pass for a duplicate.
    pub fn replay(
        &self,
        from: Offset,
        each: &mut dyn FnMut(&BatchHeader, Option<ControlRecord>),
    ) -> Result<(), ReadError> {
        if from >= self.log_end_offset() {
            return Ok(());
        }
        let (mut reader, mut buffer) = (self.segments.reader_at(from)?, Vec::new());
        loop {
            let start = reader.locate_or_damage(from)?;
            let limit = self.segments.segment_end(reader.base_offset());
            let mut headers = Headers::new(&**reader.file(), start, reader.size()).not_beyond(limit);
            let mut expected = from.max(reader.base_offset());
            loop {
                match headers.next_intact(&mut buffer) {
                    Ok(Some((position, header))) => {
                        expected = header.next_offset();
                        let control = self.segments.control_of(reader.file(), position, &header)?;
                        each(&header, control);
                    }
                    Ok(None) => break,
                    Err(Stop::Bad) => {
                        if let Some((header, marker)) = corrected_marker(&**reader.file(), headers.position())
                        {
                            each(&BatchHeader { base_offset: expected, ..header }, Some(marker));
                        }
                        let behind = reader.behind(headers.position(), expected)?;
                        self.segments.note_corrupt(OffsetRange {
                            start: expected,
                            end: behind.map_or(limit, |(_, next)| next),
                        });
                        let Some((position, next)) = behind else { break };
                        expected = next;
                        headers.go_to(position, next);
                    }
                    Err(Stop::Io(cause)) => return Err(self.files.read_failed(reader.base_offset(), cause)),
                }
            }
            match reader.following()? {
                Some(next) => reader = next,
                None => return Ok(()),
            }
        }
    }

    /// Whether the log has lost what it knew of the producers of deleted batches.
    #[must_use]
    pub const fn has_lost_producers(&self) -> bool {
        self.segments.snapshots.are_lost
    }

    /// Ends [that](Self::has_lost_producers): no other replica has more to tell.
    pub const fn forget_lost_producers(&mut self) {
        self.segments.snapshots.are_lost = false;
    }
}

/// The transaction marker at `position`, if there is one with at most one flipped bit. Without it, its transaction would share the
/// outcome of its producer's next one.
pub(crate) fn corrected_marker(file: &impl DiskFile, position: u32) -> Option<(BatchHeader, ControlRecord)> {
    let found = file.read_vec_at(MARKER_BYTES, u64::from(position)).ok()?;
    // The first try flips a bit of the base offset, so it also finds a marker that is damaged outside of its checksum.
    (0..MARKER_BYTES * 8).find_map(|bit| {
        let mut bytes = found.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let batch = Batch::parse(Bytes::from(bytes)).ok().filter(|batch| batch.verify_crc().is_ok())?;
        let control =
            ControlRecord::of(&batch, &DecodeLimits { decompressed_bytes_max: CONTROL_BYTES_MAX }).ok()??;
        Some((batch.header, control))
    })
}

/// Reads the control record of the batch at `position`. `None` if it was emptied by compaction or is malformed, and [`Stop::Bad`] if it
/// is damaged: what can't be read can't end a transaction, which then stays open and is seen.
pub(crate) fn read_control<F: DiskFile>(
    file: &F,
    position: u32,
    header: &BatchHeader,
) -> Result<Option<ControlRecord>, Stop> {
    let size = header.size_in_bytes();
    if size > CONTROL_BYTES_MAX {
        return Ok(None);
    }
    let mut bytes = vec![0; size];
    file.read_exact_at(&mut bytes, u64::from(position)).map_err(|cause| {
        if cause.kind() == io::ErrorKind::UnexpectedEof { Stop::Bad } else { Stop::Io(cause) }
    })?;
    let limits = DecodeLimits { decompressed_bytes_max: CONTROL_BYTES_MAX };
    let batch = Batch::parse(Bytes::from(bytes)).map_err(|_| Stop::Bad)?;
    batch.verify_crc().map_err(|_| Stop::Bad)?;
    Ok(ControlRecord::of(&batch, &limits).unwrap_or(None))
}
