//! Released functions that only call a more general one.

use std::{io, path::PathBuf};

use semel_env::Disk;
use semel_model::{LeaderEpoch, Offset, OffsetRange, Timestamp};
use semel_record::Batch;

use crate::{
    append::Appended,
    config::Config,
    error::{AppendError, ReadError, StorageError},
    partition::{PartitionLog, ProducersNow},
    recover::{Known, OpenOptions, Recovery},
    retention::{Expired, RetentionLimits},
    scrub::Scrub,
    truncate::{StartOverOptions, TruncateError, TruncateOptions},
};

impl<D: Disk> PartitionLog<D> {
    /// Opens and recovers the log in `dir`, which must exist; an empty one becomes an empty log. What it keeps is on stable storage.
    ///
    /// Errors: [`ReadError::Storage`] only.
    pub fn open(
        disk: D,
        dir: PathBuf,
        config: Config,
        known: Known,
        now: Timestamp,
    ) -> Result<(Self, Recovery), ReadError> {
        Self::open_with(disk, dir, config, OpenOptions { known, is_start_exact: false }, now)
    }

    /// [`append_keyed`](Self::append_keyed) for a caller that does not know the batch's keys.
    pub fn append(
        &mut self,
        batch: &Batch,
        base_offset: Offset,
        leader_epoch: LeaderEpoch,
        now: Timestamp,
        producers: ProducersNow<'_>,
    ) -> Result<Appended, AppendError> {
        self.append_keyed(batch, None, base_offset, leader_epoch, now, producers)
    }

    /// Durably removes the batch that holds `offset`, and all later ones. The caller must build the producers' table again.
    ///
    /// After a disk error the log refuses everything.
    pub fn truncate_to(&mut self, offset: Offset, now: Timestamp) -> Result<(), TruncateError> {
        self.truncate(offset, TruncateOptions { keeps_records: false }, now).map(drop)
    }

    /// Drops everything and goes on at `offset`. Durable when it returns.
    pub fn truncate_fully_and_start_at(
        &mut self,
        offset: Offset,
        now: Timestamp,
    ) -> Result<(), StorageError> {
        self.start_over(offset, StartOverOptions { keeps_keys: false }, now)
    }

    /// Drops everything but the idempotency keys, which must reach to `offset` or beyond, and goes on there.
    pub fn start_over_with_keys(&mut self, offset: Offset, now: Timestamp) -> Result<(), StorageError> {
        self.start_over(offset, StartOverOptions { keeps_keys: true }, now)
    }

    /// The segments that may go: below the log's start; or, if `cleanup.policy` has `delete`, too old or too much.
    /// Never one with an offset at or above `high_watermark`.
    pub fn expired_segments(&self, now: Timestamp, high_watermark: Offset) -> Result<Expired, ReadError> {
        self.expired_by(now, high_watermark, RetentionLimits::of(&self.config))
    }
}

impl<D: Disk> Scrub<D> {
    /// [`run_paced`](Self::run_paced) for a caller that does not need the sizes.
    pub fn run(&self, go_on: &mut dyn FnMut() -> bool) -> io::Result<Option<OffsetRange>> {
        self.run_paced(&mut |_| go_on())
    }
}
