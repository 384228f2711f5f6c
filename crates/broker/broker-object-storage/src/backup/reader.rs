//! Reads held batches in pieces of an object's size, and checks each: a backup must not preserve damage.

use std::{collections::VecDeque, ops::Range};

use bytes::Bytes;
use semel_env::{Disk, DiskFile as _};
use semel_log::{EpochEntry, HeldSlice, Slice};
use semel_model::{LeaderEpoch, Offset, causes::one_line};
use semel_record::{BatchHeader, Batches};

use crate::backup::held::epoch_at;

/// Why a partition's upload ends early.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The next cut goes on from here.
    OutOfTime,
    /// Compaction has been at the new batches, so they cannot continue the copy.
    Compacted,
    Failed(String),
}

pub(crate) struct BatchReader<'a, D: Disk> {
    pub(crate) slices: VecDeque<HeldSlice<D>>,
    /// What is still to be read.
    pub(crate) offsets: Range<Offset>,
    pub(crate) epochs: &'a [EpochEntry],
    /// Whether every offset must have its record.
    pub(crate) must_be_dense: bool,
    /// Has the log check a segment, and tells whether that is intact.
    pub(crate) scrub: &'a dyn Fn(Offset) -> bool,
}

impl<D: Disk> BatchReader<'_, D> {
    /// At most so many bytes are left.
    pub(crate) fn bytes_left(&self) -> usize {
        self.slices.iter().map(|held| held.slice.len as usize).sum()
    }

    /// Whole batches of at most `max_bytes` or else one, and the offsets that they cover. Blocks.
    pub(crate) fn read(&mut self, max_bytes: usize) -> Result<(Vec<Bytes>, Range<i64>), Stop> {
        let (start, mut pieces, mut room) = (self.offsets.start, Vec::new(), max_bytes);
        while !self.offsets.is_empty() {
            let Some(mut held) = self.slices.pop_front() else {
                self.finish()?;
                break;
            };
            let piece = self.read_slice(&mut held, room, pieces.is_empty())?;
            room = room.saturating_sub(piece.len());
            pieces.extend((!piece.is_empty()).then_some(piece));
            if !held.slice.is_empty() {
                self.slices.push_front(held);
                break;
            }
        }
        Ok((pieces, start.0..self.offsets.start.0))
    }

    /// Takes batches off the front of a slice.
    fn read_slice(&mut self, held: &mut HeldSlice<D>, room: usize, min_one: bool) -> Result<Bytes, Stop> {
        let (segment, slice, scrub) = (held.segment, &mut held.slice, self.scrub);
        let failed = || Stop::Failed(format!("the segment at offset {segment} is damaged"));
        let damaged = || {
            scrub(segment);
            failed()
        };
        if held.digests.take().is_some_and(|check| !check.passes()) && !scrub(segment) {
            return Err(failed());
        }
        if slice.is_empty() {
            return Ok(Bytes::new());
        }
        let read = |slice: &Slice<D>, len: usize| {
            let bytes = slice.file.read_vec_at(len.min(slice.len as usize), slice.position);
            bytes.map(Bytes::from).map_err(|error| {
                scrub(segment);
                Stop::Failed(format!("cannot read the segment at offset {segment}: {}", one_line(&error)))
            })
        };
        let mut bytes = read(slice, room.max(BatchHeader::SIZE))?;
        let first = BatchHeader::parse(&bytes).ok().map(|header| header.size_in_bytes());
        let first = first.filter(|size| *size <= slice.len as usize).ok_or_else(damaged)?;
        if min_one && first > bytes.len() {
            bytes = read(slice, first)?;
        }
        let mut len = 0;
        for batch in Batches::new(bytes.clone()) {
            let header =
                batch.and_then(|batch| batch.verify_crc().map(|()| batch.header)).map_err(|_| damaged())?;
            // Neither the offset nor the epoch is under the checksum. A deposed leader may also have overwritten its file.
            let epochs = [epoch_at(self.epochs, header.last_offset()), header.leader_epoch];
            if header.base_offset < slice.start_offset
                || header.next_offset() > slice.next_offset
                || epochs[0] != epochs[1] && !epochs.contains(&LeaderEpoch::NONE)
            {
                return Err(damaged());
            }
            if header.next_offset() > self.offsets.end {
                self.finish()?;
                break;
            }
            if self.must_be_dense && !semel_object_storage::cut::copy::is_dense(self.offsets.start, &header) {
                return Err(Stop::Compacted);
            }
            (self.offsets.start, slice.start_offset) = (header.next_offset(), header.next_offset());
            len += header.size_in_bytes();
        }
        slice.position += len as u64;
        slice.len -= len as u32;
        Ok(bytes.slice(..len))
    }

    /// No batch has the offsets that are left.
    fn finish(&mut self) -> Result<(), Stop> {
        if self.must_be_dense && !self.offsets.is_empty() {
            return Err(Stop::Compacted);
        }
        self.offsets.start = self.offsets.end;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use semel_env::RealDisk;
    use semel_log::{CleanRequest, CleanupPolicy, Config, Known, LogHold, PartitionLog};
    use semel_model::Timestamp;
    use semel_record::BatchBuilder;

    use super::*;

    const NOW: Timestamp = Timestamp(1000);
    type Log = PartitionLog<RealDisk>;

    /// With ten records, four to a segment.
    fn open() -> (tempfile::TempDir, Log) {
        let dir = tempfile::tempdir().unwrap();
        let config = Config {
            segment_bytes: 300,
            cleanup_policy: CleanupPolicy { compact: true, delete: true },
            ..Config::default()
        };
        let mut log = Log::open(
            RealDisk,
            dir.path().to_owned(),
            config,
            semel_log::OpenOptions { known: Known::default(), is_start_exact: false },
            NOW,
        )
        .unwrap()
        .0;
        log.enable_seals();
        append(&mut log);
        (dir, log)
    }

    fn append(log: &mut Log) {
        for _ in 0..10 {
            let mut builder = BatchBuilder::new();
            builder.push(NOW, Some(b"k"), Some(b"v"), &[]);
            log.append(&builder.build().unwrap(), None, log.log_end_offset(), LeaderEpoch(0), NOW, &Vec::new)
                .unwrap();
        }
    }

    fn compact(log: &mut Log) {
        log.flush().unwrap();
        let request = CleanRequest {
            now: NOW,
            last_stable_offset: log.log_end_offset(),
            producers: Vec::new(),
            map_bytes_max: 4096,
            hash_seed: [1, 2],
            force: true,
        };
        let cleaned = log.plan_cleaning(request).unwrap().unwrap().run(&mut || true).unwrap();
        log.install_cleaned(cleaned).unwrap();
    }

    fn read(
        log: &Log,
        hold: LogHold<RealDisk>,
        offsets: Range<i64>,
        max_bytes: usize,
    ) -> Result<Vec<i64>, Stop> {
        let mut reader = BatchReader {
            slices: log.finish_hold(hold).unwrap().into(),
            offsets: Offset(offsets.start)..Offset(offsets.end),
            epochs: &[EpochEntry { leader_epoch: LeaderEpoch(0), start_offset: Offset::ZERO }],
            must_be_dense: true,
            scrub: &|_| false,
        };
        let mut found = Vec::new();
        for _ in offsets {
            let batches = Batches::new(reader.read(max_bytes)?.0.concat().into());
            found.extend(batches.map(|batch| batch.unwrap().header.base_offset.0));
        }
        Ok(found)
    }

    #[test]
    fn held_batches_outlast_compaction_and_deletion() {
        for (from, max_bytes) in [(1, 1), (9, 200), (10, 10_000)] {
            let (_dir, mut log) = open();
            let hold = log.hold(Offset(from)).unwrap();
            append(&mut log);
            compact(&mut log);
            log.delete_before(Offset(20), Offset(20)).unwrap();
            log.free_space(NOW, Offset(20), &Vec::new).unwrap();
            assert_eq!(read(&log, hold, from..18, max_bytes), Ok((from..18).collect()));
        }
    }

    #[test]
    fn compacted_batches_do_not_continue_a_copy() {
        let (_dir, mut log) = open();
        compact(&mut log);
        let hold = log.hold(Offset(2)).unwrap();
        assert_eq!(read(&log, hold, 2..10, 1000), Err(Stop::Compacted));
    }

    #[test]
    fn no_damaged_byte_is_copied() {
        let (dir, mut log) = open();
        let path = dir.path().join("00000000000000000004.log");
        let intact = std::fs::read(&path).unwrap();
        for at in 0..intact.len() {
            let (hold, mut bytes) = (log.hold(Offset::ZERO).unwrap(), intact.clone());
            bytes[at] ^= 1;
            std::fs::write(&path, bytes).unwrap();
            assert!(matches!(read(&log, hold, 0..10, 1000), Err(Stop::Failed(_))), "byte {at}");
        }
    }
}
