//! Finding the keys in batches: in one that is appended, or in those that an index has missed.

use semel_env::Disk;
use semel_model::{Offset, Timestamp};
use semel_record::{
    Batch, BatchHeader, Batches, ControlRecord, DecodeLimits, Outcome, idempotency::keyed_records,
};

use crate::{
    config::Config,
    error::{Doing as _, ReadError},
    keys::{KeyIndex, lifecycle::unless_full},
    partition::PartitionLog,
};

/// So much of the log is read at once in a replay.
const REPLAY_BYTES: u32 = 1 << 20;

impl<D: Disk> KeyIndex<D> {
    pub(super) fn index_batch(&self, config: &Config, batch: &Batch, header: &BatchHeader, now: Timestamp) {
        if header.next_offset() <= self.end() {
            return;
        }
        let limits = DecodeLimits { decompressed_bytes_max: config.decompressed_bytes_max };
        if header.attributes.is_control() {
            let aborts = match ControlRecord::of(batch, &limits) {
                Ok(Some(ControlRecord::EndTransaction(marker))) => Some(marker.outcome == Outcome::Abort),
                _ => None,
            };
            self.follow(header, &[], aborts, now);
        } else if !config.reads_keys_of(header) {
            self.follow(header, &[], None, now);
        } else {
            // A leader that checks keys refuses a batch that can't be decoded, so this one is from before.
            let records = batch.payload(&limits).and_then(|payload| keyed_records(&payload));
            self.follow(header, &records.unwrap_or_default(), None, now);
        }
    }

    /// Brings the index from its end to the log's. The log tells all keys from `removed_below` on.
    pub(super) fn replay(
        &self,
        log: &PartitionLog<D>,
        removed_below: Offset,
        now: Timestamp,
    ) -> Result<(), ReadError> {
        let end = log.log_end_offset();
        if self.end() < removed_below.min(end) {
            self.set_missing(true)?;
        }
        let mut next = self.end().max(log.log_start_offset);
        while next < end {
            next = match log.read(next, REPLAY_BYTES, end, true) {
                Ok(slice) if slice.is_empty() => break,
                Ok(slice) => {
                    let batches = Batches::new(slice.read().doing("read a segment in", &log.files.dir)?);
                    // A damaged record is never served, so its key is free.
                    for batch in batches.map_while(Result::ok).filter(|batch| batch.verify_crc().is_ok()) {
                        self.settle_gap(log, batch.header.base_offset)?;
                        unless_full(self.free_memory(now))?;
                        self.index_batch(&log.config, &batch, &batch.header, now);
                    }
                    slice.next_offset
                }
                Err(ReadError::Corrupt { to, .. }) if to > next => to,
                Err(error) => return Err(error),
            };
        }
        self.settle_gap(log, end)?;
        let mut state = self.state();
        state.end = state.end.max(end);
        Ok(())
    }

    /// Ends the transactions whose markers may be among the offsets that a replay passes over, from the index's end up to `to`. Else
    /// their producers' next markers would decide on their keys.
    ///
    /// One that the log does not list as aborted counts as committed. If it is still open, the replica
    /// [says so](KeyIndex::reopen_transactions) after the replay.
    fn settle_gap(&self, log: &PartitionLog<D>, to: Offset) -> Result<(), ReadError> {
        let from = self.end().max(log.log_start_offset);
        if from >= to || self.state().transactions.open.is_empty() {
            return Ok(());
        }
        let aborted = log.aborted_transactions(from, to, usize::MAX)?;
        let transactions = &mut self.state().transactions;
        for (producer_id, first_offset) in transactions.open.clone() {
            let own =
                aborted.iter().find(|one| one.producer_id == producer_id && one.first_offset <= first_offset);
            match own.map(|one| one.last_offset) {
                Some(marker) if marker >= to => {}
                Some(marker) => transactions.end(producer_id, marker, true),
                None => transactions.end(producer_id, to, false),
            }
        }
        Ok(())
    }
}
