//! Released functions that the broker no longer calls. Each wraps the one that replaced it.

use std::sync::Arc;

use semel_env::Disk;
use semel_log::{PartitionLog, PartitionName, ReadError, keys::KeyBudget};
use semel_metadata::mirror::MirrorRole;
use semel_model::{BrokerId, EpochEnd, LeaderEpoch, Millis, Offset, Timestamp};
use semel_partition::{Config, Error, FlowStart};
use semel_record::{Batch, EndTransactionMarker, idempotency::KeyedRecord};

use crate::read::{FetchError, Read, ReadSpec};
use crate::{Checkpoints, Store, ToWrite, WriteError, Written};

impl<D: Disk> Store<D> {
    /// The replica of a recovered log that is no mirror, with the `high_watermark` of its checkpoint. Errors: the log can't be read.
    pub fn open(
        broker: BrokerId,
        config: Config,
        log: PartitionLog<D>,
        high_watermark: Offset,
        now: Timestamp,
    ) -> Result<Self, ReadError> {
        Self::open_as(MirrorRole::NONE, broker, config, log, high_watermark, now)
    }

    /// [`write_checked`](Self::write_checked) for a batch whose idempotency keys are not hashed yet.
    pub fn write(
        &mut self,
        batch: &Batch,
        marker: Option<&EndTransactionMarker>,
        base_offset: Offset,
        leader_epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<Written, WriteError> {
        self.write_checked(ToWrite { batch, marker, keys: None, base_offset, leader_epoch, now })
    }

    /// As [`write`](Self::write), for a batch of records whose idempotency `keys` the caller has hashed already.
    pub fn write_keyed(
        &mut self,
        batch: &Batch,
        keys: &[KeyedRecord],
        base_offset: Offset,
        leader_epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<Written, WriteError> {
        self.write_checked(ToWrite { batch, marker: None, keys: Some(keys), base_offset, leader_epoch, now })
    }

    /// Finds what a reader may see at an offset. Reads no records.
    pub fn read(&mut self, spec: &ReadSpec) -> Result<Read<D>, FetchError> {
        self.find(spec, false).map(|(read, _)| read)
    }

    /// The leader's response to an in-sync follower that begins to follow from `tip`. Errors: those of a leader's epoch check.
    pub fn begin_flow(&self, leader_epoch: LeaderEpoch, tip: EpochEnd) -> Result<FlowStart, Error> {
        self.start_flow(None, leader_epoch, tip)
    }

    /// [`keep_keys_among`](Self::keep_keys_among) for a single index.
    pub fn keep_keys(
        &mut self,
        window: Millis,
        budget: &Arc<KeyBudget>,
        now: Timestamp,
    ) -> Result<(), ReadError> {
        self.keep_keys_among(1, window, budget, now)
    }
}

impl Checkpoints {
    /// Adds a log that is open.
    #[deprecated(
        note = "a start does not notice that such a log is missing; the broker lists its logs with their topic ids"
    )]
    pub fn add_open<D: Disk>(&mut self, name: &PartitionName, store: &Store<D>) {
        self.add_closed(name, &store.after_failure());
    }
}
