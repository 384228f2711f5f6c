//! Released functions that the broker no longer calls. Each wraps the one that replaced it.

use std::{io, sync::Arc};

use bytes::Bytes;
use semel_model::{EpochEnd, LeaderEpoch, Offset, Timestamp};
use semel_partition::FlowStart;
use tokio::time::Instant;

use crate::{
    Acks, Append, AppendOptions, Appender, Claim, Demands, Failure, Isolation, LogStart, Partition,
    ReadableRecords, RecordCounter, Slice,
};

impl Partition {
    /// Checks an anonymous producer's batch and appends it, in the order of the calls. Without a `claim` it cannot open a transaction.
    pub fn append(
        self: &Arc<Self>,
        records: Bytes,
        acks: Acks,
        claim: Option<&Arc<Claim>>,
        demands: Demands,
        now: Timestamp,
    ) -> Result<Append, Failure> {
        let (principal, connection) = (&crate::reserve::anonymous(), None);
        let options = AppendOptions {
            leader_epoch: None,
            principal,
            connection,
            is_slow: false,
            acks,
            claim,
            demands,
            keeps_duplicates: false,
            now,
        };
        Appender(self).append(&records, options)
    }

    /// Deletes local records below `before`; -1 is the high watermark. Returns the new log start, which is not durable yet.
    pub fn delete_records(&self, before: Offset) -> Result<Offset, Failure> {
        LogStart(self).delete_local(before)
    }

    /// Waits until every in-sync replica has stored `start`. Errors: NOT_LEADER_OR_FOLLOWER; REQUEST_TIMED_OUT, and the deletion goes on.
    pub async fn until_start_is_durable(&self, start: Offset, deadline: Instant) -> Result<(), Failure> {
        LogStart(self).until_durable(start, deadline).await
    }

    /// Counts from `from` to `end` (exclusive, at most the last stable offset), and reads at most `batches_max` headers. Blocks.
    pub fn count_readable(
        &self,
        from: Offset,
        end: Offset,
        batches_max: usize,
    ) -> Result<ReadableRecords, Failure> {
        RecordCounter(self).count(from, end, batches_max, Isolation::ReadCommitted)
    }

    /// An in-sync follower begins to follow from `tip`. Errors: as [`leads`](Self::leads).
    pub fn begin_flow(&self, leader_epoch: LeaderEpoch, tip: EpochEnd) -> Result<FlowStart, Failure> {
        self.start_flow(None, leader_epoch, tip)
    }

    /// The unchecked batches from the start of a slice that [`feed`](Self::feed) gave, and the offset behind them. May block on a disk.
    pub fn read_fed(
        &self,
        leader_epoch: LeaderEpoch,
        slice: &Slice,
        may_wait: bool,
    ) -> io::Result<(Bytes, Offset)> {
        self.feed_cache.read(leader_epoch, slice, may_wait)
    }
}
