//! The intact batches of a segment that may be damaged anywhere. No index is used, and nothing is written.

use std::{fs::File, io, ops::Range, os::unix::fs::FileExt as _, path::Path};

use semel_record::{Batch, BatchHeader, MAGIC};

use crate::import::batches::BATCH_BYTES_MAX;

/// Bytes that are searched at once for the next batch, and that are passed over if the disk does not give them.
const WINDOW: u64 = 4096;
/// The position of the magic byte in a batch.
const MAGIC_AT: usize = 16;

/// A part of a segment.
pub(crate) enum Piece {
    /// A batch whose checksum is right.
    Batch(Batch),
    /// Bytes that are no such batch.
    Damage(Range<u64>),
}

/// The pieces of one segment, in order. Zeros at its end are none: a file may be longer than its batches.
pub(crate) struct Pieces {
    file: File,
    len: u64,
    position: u64,
}

impl Pieces {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(Self { len: file.metadata()?.len(), file, position: 0 })
    }

    fn read(&self, position: u64, len: u64) -> Option<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(len.min(self.len - position)).ok()?];
        self.file.read_exact_at(&mut bytes, position).ok().map(|()| bytes)
    }

    fn batch_at(&self, position: u64) -> Option<Batch> {
        let size = BatchHeader::parse(&self.read(position, BatchHeader::SIZE as u64)?).ok()?.size_in_bytes();
        if size > BATCH_BYTES_MAX || size as u64 > self.len - position {
            return None;
        }
        Batch::parse(self.read(position, size as u64)?.into()).ok().filter(|batch| batch.verify_crc().is_ok())
    }

    /// Where the next intact batch begins, or the file ends; `None` if only zeros are left.
    fn end_of_damage(&self) -> Option<u64> {
        let mut is_zeros = true;
        for start in (self.position..self.len).step_by(WINDOW as usize) {
            let window = self.read(start, WINDOW + MAGIC_AT as u64);
            is_zeros &= window.as_ref().is_some_and(|bytes| bytes.iter().all(|byte| *byte == 0));
            let magics = (start..).zip(window.iter().flatten().skip(MAGIC_AT));
            let mut candidates =
                magics.filter(|(_, byte)| **byte as i8 == MAGIC).map(|(position, _)| position);
            if let Some(found) = candidates.find(|at| *at > self.position && self.batch_at(*at).is_some()) {
                return Some(found);
            }
        }
        (!is_zeros).then_some(self.len)
    }
}

impl Iterator for Pieces {
    type Item = Piece;

    fn next(&mut self) -> Option<Piece> {
        let start = self.position;
        if let Some(batch) = self.batch_at(start) {
            self.position += batch.bytes.len() as u64;
            return Some(Piece::Batch(batch));
        }
        self.position = self.end_of_damage()?;
        Some(Piece::Damage(start..self.position))
    }
}
