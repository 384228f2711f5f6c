//! Finding offsets: by time, by leader epoch, and the aborted transactions among them.

use bytes::Bytes;
use semel_env::{Disk, DiskFile as _};
use semel_model::{EpochEnd, LeaderEpoch, Offset, Timestamp};
use semel_record::{Batch, BatchHeader, DecodeLimits};

use crate::{
    config::Config,
    epochs::EpochEntry,
    error::{ReadError, StorageError},
    partition::PartitionLog,
    reader::SegmentReader,
    scan::{Headers, Stop},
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

impl<D: Disk> PartitionLog<D> {
    /// The first record with a timestamp of `timestamp` or later, at or after the log's start; `None` if there is
    /// none. (ListOffsets by time.)
    ///
    /// Errors: [`ReadError::Corrupt`] if it can't be told for damage.
    pub fn offset_for_timestamp(&self, timestamp: Timestamp) -> Result<Option<TimestampOffset>, ReadError> {
        let bases: Vec<Offset> = self.segments.bases().collect();
        for base in bases {
            if self.segments.segment_end(base) <= self.log_start_offset {
                continue;
            }
            if self.segments.segment_max(base)?.timestamp < timestamp {
                continue;
            }
            let reader = self.segments.reader_at(base)?;
            let from = reader.search_start(timestamp)?.max(self.log_start_offset);
            let found = reader.first_in(
                &self.config,
                from,
                |header| header.max_timestamp >= timestamp,
                |at, offset| at >= timestamp && offset >= self.log_start_offset,
            )?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The first record that has the largest timestamp of all; `None` if there is no record with a timestamp.
    /// (ListOffsets -3, KIP-734.)
    pub fn max_timestamp(&self) -> Result<Option<TimestampOffset>, ReadError> {
        let mut largest: Option<(Timestamp, Offset)> = None;
        for base in self.segments.bases() {
            let max = self.segments.segment_max(base)?;
            if max.timestamp >= Timestamp(0) && largest.is_none_or(|(timestamp, _)| timestamp < max.timestamp)
            {
                largest = Some((max.timestamp, base));
            }
        }
        let Some((timestamp, base)) = largest else { return Ok(None) };
        let reader = self.segments.reader_at(base)?;
        let last = self.segments.segment_max(base)?.offset;
        reader.first_in(
            &self.config,
            last,
            |header| header.max_timestamp >= timestamp,
            |at, _| at >= timestamp,
        )
    }

    /// The first stored record, if no record has a timestamp.
    pub fn first_if_no_timestamps(&self) -> Result<Option<TimestampOffset>, ReadError> {
        for base in self.segments.bases() {
            if self.segments.segment_max(base)?.timestamp >= Timestamp(0) {
                return Ok(None);
            }
        }
        let Some(base) = self.segments.bases().next() else { return Ok(None) };
        self.segments.reader_at(base)?.first_in(&self.config, base, |_| true, |_, _| true)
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

    /// The first record from the batch of `from` on for which `takes` says yes, looking into batches for which
    /// `may_have` does.
    fn first_in(
        &self,
        config: &Config,
        from: Offset,
        may_have: impl Fn(&BatchHeader) -> bool,
        takes: impl Fn(Timestamp, Offset) -> bool,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        let Some((start, _)) = self.locate(from)? else { return Ok(None) };
        let mut headers = Headers::new(&**self.file(), start, self.size());
        let mut expected = from;
        let limits = DecodeLimits { decompressed_bytes_max: config.decompressed_bytes_max };
        loop {
            let (position, header) = match headers.next() {
                Ok(Some(found)) => found,
                Ok(None) => return Ok(None),
                Err(stop) => return Err(self.stopped(headers.position(), expected, stop)),
            };
            expected = header.next_offset();
            if header.record_count == 0 || !may_have(&header) {
                continue;
            }
            let batch = self.read_batch(position, &header)?;
            let failed = |cause| ReadError::Batch { offset: header.base_offset, cause };
            let payload = batch.payload(&limits).map_err(failed)?;
            for view in payload.views() {
                let view = view.map_err(failed)?;
                let offset = header.base_offset.plus(i64::from(view.offset_delta));
                if takes(view.timestamp, offset) {
                    return Ok(Some(TimestampOffset {
                        offset,
                        timestamp: view.timestamp,
                        leader_epoch: header.leader_epoch,
                    }));
                }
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
