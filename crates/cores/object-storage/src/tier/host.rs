//! What the [`Uploader`](crate::tier::Uploader) needs of a broker. The simulator provides it too.

use std::sync::Arc;

use bytes::Bytes;
use semel_metadata::tier::{TierChange, TierPointer};
use semel_model::{LeaderEpoch, Offset, OffsetRange, Timestamp, TopicPartition};
use semel_partition::tiered::TierState;

use crate::tier::{Entry, List, Retention, object::Aborted};

/// A partition's leader when a step begins.
#[derive(Clone, Debug)]
pub struct LeaderState {
    /// The partition.
    pub id: TopicPartition,
    /// The epoch in which it leads.
    pub leader_epoch: LeaderEpoch,
    /// The mode and the pointer that the replica follows.
    pub tier: TierState,
    /// The start of its local log.
    pub local_start: Offset,
    /// The offsets in closed segments that wait for their upload.
    pub due: OffsetRange,
    /// Below this offset the log is synced, and every transaction is decided.
    pub bound: Offset,
    /// Whether an open transaction has uploaded records, so that its marker must have been lost.
    pub has_lost_marker: bool,
    /// What the topic's settings would delete.
    pub retention: Retention,
    /// Up to where they delete local segments, together with all tiered records.
    pub expired_end: Offset,
}

/// The batches for one object.
#[derive(Debug)]
pub struct LogRead<P> {
    /// As in the segment.
    pub batches: Bytes,
    /// Where the next read begins.
    pub next_offset: Offset,
    /// The aborted transactions that overlap the batches.
    pub aborted: Vec<Aborted>,
    /// The wall clock's time.
    pub time: Timestamp,
    /// Held until the batches are uploaded.
    pub permit: P,
}

/// One leadership's log, object store and controller. An error is a line for the operator: any step that fails is taken again.
// Not `dyn`, because a broker's futures must be `Send` and the simulator's cannot be.
#[allow(async_fn_in_trait)]
pub trait UploadHost {
    /// A share of the memory for uploads.
    type Permit;

    /// Reads one object's batches from the start of `offsets`; `None` if they are deleted, or go beyond its end.
    async fn read_log(&self, offsets: OffsetRange) -> Result<Option<LogRead<Self::Permit>>, String>;
    /// The epoch in which the replica leads now.
    async fn leadership(&self) -> Option<LeaderEpoch>;
    /// The leader epoch of the log's last batch.
    fn last_batch_epoch(&self) -> LeaderEpoch;
    /// Whether the log has a batch of that epoch just before `end`.
    fn has_batch(&self, leader_epoch: LeaderEpoch, end: Offset) -> bool;
    /// Ends the open transactions that have uploaded records, as the last object of `pointer` says.
    async fn end_transactions(&self, pointer: &TierPointer) -> Result<(), String>;

    /// Whether this cluster may write to the store.
    fn is_claimed(&self) -> bool;
    /// All objects of the partition, listed or not.
    async fn stored(&self) -> Result<Vec<Entry>, String>;
    /// Stores an object. It may be stored after an error too.
    async fn put(&self, entry: &Entry, parts: Vec<Bytes>) -> Result<(), String>;
    /// Downloads a manifest or a page.
    async fn get_list(&self, pointer: &TierPointer, entry: &Entry) -> Result<Arc<List>, String>;
    /// Spares the download of a manifest that was just uploaded.
    fn cache_list(&self, pointer: &TierPointer, entry: Entry, list: List);
    /// Whether a download has found a list missing or damaged since the last call.
    fn take_lost_list(&self) -> bool;

    /// Sends a change to the controller, and waits for the metadata with it. Returns whether it was accepted.
    async fn propose(&self, change: TierChange) -> Result<bool, String>;
    /// Runs `work` where it delays no request.
    async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T;
}
