//! Finding offsets: by time, by leader epoch, and the aborted transactions among them.

use bytes::Bytes;
use semel_env::{Disk, DiskFile as _};
use semel_model::{EpochEnd, LeaderEpoch, Offset, Timestamp};
use semel_record::{Batch, BatchHeader, DecodeLimits};

use crate::{
    epochs::EpochEntry,
    error::{ReadError, StorageError},
    partition::PartitionLog,
    reader::SegmentReader,
    scan::{Headers, MaxTimestamp, Stop},
    txn_index::AbortedTransaction,
};

/// The answer to a look-up by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    /// The record found.
    pub offset: Offset,
    /// Its timestamp.
    pub timestamp: Timestamp,
    /// The leadership that wrote it.
    pub leader_epoch: LeaderEpoch,
}

/// The record that a search by time is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sought {
    /// The first with this timestamp or a later one, at or after the log's start. (ListOffsets by time.)
    From(Timestamp),
    /// The first with the largest timestamp of all. (ListOffsets -3, KIP-734.)
    Largest,
    /// The first that is stored, if no record has a timestamp.
    FirstUntimed,
}

/// A batch that may have the sought record. Taken under the log's lock, and decoded without it: that may wait for memory.
#[derive(Debug)]
pub struct Candidate {
    batch: Batch,
    limits: DecodeLimits,
    /// The least that the record may have.
    timestamp: Timestamp,
    offset: Offset,
}

/// Finds a record among the batches that `next` gives, as [`PartitionLog::candidate`] does.
pub fn search<E>(
    mut next: impl FnMut(Offset) -> Result<Option<Candidate>, E>,
    failed: impl Fn(ReadError) -> E,
) -> Result<Option<TimestampOffset>, E> {
    let mut from = Offset::ZERO;
    while let Some(Candidate { batch, limits, timestamp, offset: least }) = next(from)? {
        let BatchHeader { base_offset, leader_epoch, .. } = batch.header;
        let failed = |cause| failed(ReadError::Batch { offset: base_offset, cause });
        for view in batch.payload(&limits).map_err(failed)?.views() {
            let view = view.map_err(failed)?;
            let offset = base_offset.plus(i64::from(view.offset_delta));
            if view.timestamp >= timestamp && offset >= least {
                return Ok(Some(TimestampOffset { offset, timestamp: view.timestamp, leader_epoch }));
            }
        }
        from = batch.header.next_offset();
    }
    Ok(None)
}

impl<D: Disk> PartitionLog<D> {
    /// The next batch of a [`search`] that ends after `from`.
    ///
    /// Errors: [`ReadError::Corrupt`] if it can't be told for damage.
    pub fn candidate(&self, sought: Sought, from: Offset) -> Result<Option<Candidate>, ReadError> {
        let limits = DecodeLimits { decompressed_bytes_max: self.config.decompressed_bytes_max };
        let (base, start, timestamp) = match (sought, self.largest_timestamp(sought)?) {
            (Sought::From(timestamp), _) => {
                let offset = from.max(self.log_start_offset);
                let batch = self.first_batch_from(timestamp, offset)?;
                return Ok(batch.map(|batch| Candidate { batch, limits, timestamp, offset }));
            }
            (Sought::Largest, Some((base, max))) => (base, max.offset, max.timestamp),
            (Sought::FirstUntimed, None) => {
                let Some(base) = self.segments.bases().next() else { return Ok(None) };
                (base, base, Timestamp(i64::MIN))
            }
            (Sought::Largest, None) | (Sought::FirstUntimed, Some(_)) => return Ok(None),
        };
        let batch = self.segments.reader_at(base)?.first_batch(start.max(from), timestamp)?;
        Ok(batch.map(|batch| Candidate { batch, limits, timestamp, offset: Offset::ZERO }))
    }

    /// The first segment with the largest timestamp, if any record has one and the search needs it.
    fn largest_timestamp(&self, sought: Sought) -> Result<Option<(Offset, MaxTimestamp)>, ReadError> {
        let mut largest: Option<(Offset, MaxTimestamp)> = None;
        for base in self.segments.bases() {
            if matches!((sought, largest), (Sought::From(_), _) | (Sought::FirstUntimed, Some(_))) {
                break;
            }
            let max = self.segments.segment_max(base)?;
            if max.timestamp >= Timestamp(0)
                && largest.is_none_or(|(_, known)| known.timestamp < max.timestamp)
            {
                largest = Some((base, max));
            }
        }
        Ok(largest)
    }

    fn first_batch_from(&self, timestamp: Timestamp, from: Offset) -> Result<Option<Batch>, ReadError> {
        for base in self.segments.bases() {
            if self.segments.segment_end(base) <= from
                || self.segments.segment_max(base)?.timestamp < timestamp
            {
                continue;
            }
            let reader = self.segments.reader_at(base)?;
            if let found @ Some(_) =
                reader.first_batch(reader.search_start(timestamp)?.max(from), timestamp)?
            {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Where `leader_epoch` ends in this log; `None` if that can't be known here (newer than all, or no history).
    /// (OffsetForLeaderEpoch. Source: KIP-101, KIP-279.)
    #[must_use]
    pub fn end_offset_for_epoch(&self, leader_epoch: LeaderEpoch) -> Option<EpochEnd> {
        self.epochs.history.end_offset_for(leader_epoch, self.log_end_offset())
    }

    /// The leadership that wrote `offset`; [`LeaderEpoch::NONE`] if that is not known.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        self.epochs.history.epoch_at(offset)
    }

    /// The leadership history, oldest first.
    #[must_use]
    pub fn epoch_history(&self) -> &[EpochEntry] {
        self.epochs.history.entries()
    }

    /// The aborted transactions with a record in `start..end`, in the order of their markers: what a read_committed
    /// reader of these offsets must be told. At most `max` of them.
    ///
    /// Errors: [`StorageError`] also if there are more, as a reader must never be told only some.
    pub fn aborted_transactions(
        &self,
        start: Offset,
        end: Offset,
        max: usize,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        let mut found = Vec::new();
        if start >= end {
            return Ok(found);
        }
        let mut reader = self.segments.reader_at(start)?;
        loop {
            let txn = reader.txn();
            for entry in txn.entries(txn.first_ending_at(start)?) {
                let entry = entry?;
                if entry.first_offset < end {
                    if found.len() == max {
                        return Err(StorageError::invalid(
                            "collect the aborted transactions of",
                            &self.files.dir,
                            format!("more than {max} between {start} and {end}"),
                        )
                        .into());
                    }
                    found.push(entry);
                }
                // Every transaction that began below the last stable offset has ended by here.
                if entry.last_stable_offset >= end {
                    return Ok(found);
                }
            }
            if reader.base_offset() == self.segments.active.base_offset {
                return Ok(found);
            }
            // Where aborts are rare this goes to the log's end for every read: segments without any are not opened.
            let mut later = self.segments.closed.range(reader.base_offset().next()..);
            let next = later.find(|(_, closed)| closed.has_aborted.get() != Some(&false));
            reader = SegmentReader::open(&self.segments, next.map(|(base, _)| *base))?;
        }
    }
}

impl<D: Disk> SegmentReader<'_, D> {
    /// An offset of a segment before which no record is as late as `timestamp`: by its time index, if the log confirms the entry.
    fn search_start(&self, timestamp: Timestamp) -> Result<Offset, ReadError> {
        let base = self.base_offset();
        let Some(entry) = self.last_time(|entry| entry.timestamp <= timestamp)? else { return Ok(base) };
        let offset = base.plus(i64::from(entry.relative));
        let is_confirmed = self.locate(offset)?.is_some_and(|(_, header)| {
            (header.last_offset(), header.max_timestamp) == (offset, entry.timestamp)
        });
        Ok(if is_confirmed { offset } else { base })
    }

    /// The first batch from that of `from` on that has records, and is as late as `timestamp`.
    fn first_batch(&self, from: Offset, timestamp: Timestamp) -> Result<Option<Batch>, ReadError> {
        let Some((start, _)) = self.locate(from)? else { return Ok(None) };
        let mut headers = Headers::new(&**self.file(), start, self.size());
        let mut expected = from;
        loop {
            let (position, header) = match headers.next() {
                Ok(Some(found)) => found,
                Ok(None) => return Ok(None),
                Err(stop) => return Err(self.stopped(headers.position(), expected, stop)),
            };
            expected = header.next_offset();
            if header.record_count > 0 && header.max_timestamp >= timestamp {
                return self.read_batch(position, &header).map(Some);
            }
        }
    }

    fn read_batch(&self, position: u32, header: &BatchHeader) -> Result<Batch, ReadError> {
        // Bounded by the segment: the walk has seen that the whole batch lies in it.
        let mut bytes = vec![0; header.size_in_bytes()];
        self.file()
            .read_exact_at(&mut bytes, u64::from(position))
            .map_err(|cause| self.segments.files.read_failed(self.base_offset(), cause))?;
        let intact = Batch::parse(Bytes::from(bytes)).ok().filter(|batch| batch.verify_crc().is_ok());
        intact.ok_or_else(|| self.stopped(position, header.base_offset, Stop::Bad))
    }
}
