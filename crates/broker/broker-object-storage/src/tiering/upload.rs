//! The I/O of the [`Uploader`]: a partition's log, the object store and the controller, within the broker's limits.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use semel_broker_replicas::{
    Isolation, Markers, Partition, ReadSpec, ReaderHolds, ServedBy, TierStatus, TieredLog,
};
use semel_metadata::{
    config::broker::REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND,
    tier::{TierChange, TierPointer},
};
use semel_model::{LeaderEpoch, Offset, OffsetRange, Timestamp, TopicPartition};
use semel_object_storage::tier::{
    Entry, Kind, LeaderState, List, LogRead, Retention, UploadHost, Uploader, object,
};
use semel_runtime::budget::{Budget, Permit, Principal, memory};
use tokio::sync::{mpsc, oneshot};

use crate::{
    bucket::{Bucket, Throttle},
    tiering::{
        downloads::Downloads,
        node::{Node, blocking, stored},
        reads::Reads,
    },
};

const BYTES_IN_FLIGHT: usize = 64 << 20;
const DOWNLOAD_TIMEOUT: Duration = Duration::from_mins(1);

/// A move for the controller, and where its answer goes.
pub(crate) type Proposal = ((TopicPartition, LeaderEpoch, TierChange), oneshot::Sender<Result<bool, String>>);

/// What the uploads of all partitions share.
pub(crate) struct Uploads {
    pub(crate) node: Arc<Node>,
    pub(crate) uploader: Uploader,
    downloads: Arc<Downloads>,
    proposals: mpsc::Sender<Proposal>,
    in_flight: Budget,
    throttle: Throttle,
}

struct PartitionHost {
    uploads: Arc<Uploads>,
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    bucket: Result<Bucket, String>,
}

impl Uploads {
    pub(crate) fn new(node: Arc<Node>, downloads: Arc<Downloads>, proposals: mpsc::Sender<Proposal>) -> Self {
        Self {
            uploader: Uploader::new(node.membership.id),
            node,
            downloads,
            proposals,
            in_flight: Budget::of_memory(memory::TIERED_UPLOADS, BYTES_IN_FLIGHT),
            throttle: Throttle::default(),
        }
    }

    /// Whether the pointer has moved. `now` is the time by which records expire.
    pub(crate) async fn step(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        status: &TierStatus,
        now: Timestamp,
    ) -> Result<bool, String> {
        let TierStatus { leader_epoch, tier, local_start, due, bound, has_lost_marker, expired_end, .. } =
            status.clone();
        // In this order, the settings are no older than the metadata that allows deletions.
        let (id, image, settings) = (partition.id, self.node.image(), partition.settings().tier);
        let hold = ReaderHolds(partition).hold();
        let retention =
            Retention::new(now, settings.retention_ms, settings.retention_bytes, status.local_bytes)
                .holding(hold);
        let expired_end = hold.start().map_or(expired_end, |held| held.min(expired_end));
        let leader = LeaderState {
            id,
            leader_epoch,
            tier,
            local_start,
            due,
            bound,
            has_lost_marker,
            retention,
            expired_end,
        };
        let bucket = self.node.storage.claimed();
        let host =
            PartitionHost { uploads: self.clone(), partition: partition.clone(), leader_epoch, bucket };
        self.uploader.step(&host, &leader, &image).await
    }
}

impl UploadHost for PartitionHost {
    type Permit = Permit;

    async fn read_log(&self, offsets: OffsetRange) -> Result<Option<LogRead<Permit>>, String> {
        let mut permit = self.uploads.in_flight.of(Principal::Node).acquire(object::BYTES_MAX as usize).await;
        let (partition, time) = (self.partition.clone(), self.uploads.node.clock.now());
        let OffsetRange { start: offset, end: bound } = offsets;
        let spec = ReadSpec {
            offset,
            max_bytes: object::BYTES_MAX,
            isolation: Isolation::ReadCommitted,
            at_least_one: true,
            leader_epoch: Some(self.leader_epoch),
            served_by: ServedBy::Leader,
            is_proven: true,
        };
        blocking(move || {
            let read = match partition.read(&spec) {
                Err(_) if offset < partition.watermarks().log_start_offset => return Ok(None),
                read => read.map_err(|failure| failure.message)?,
            };
            let Some(slice) = read.slice.filter(|slice| slice.next_offset <= bound) else { return Ok(None) };
            let batches =
                slice.read().map_err(|error| format!("cannot read the log at offset {offset}: {error}"))?;
            let aborted = read.aborted.iter().map(|one| object::Aborted {
                producer_id: one.producer_id,
                first_offset: one.first_offset,
                last_offset: one.last_offset,
                last_stable_offset: one.last_stable_offset,
            });
            permit.resize(batches.len().max(BYTES_IN_FLIGHT / 32));
            Ok(Some(LogRead {
                batches,
                next_offset: slice.next_offset,
                aborted: aborted.collect(),
                time,
                permit,
            }))
        })
        .await
    }

    async fn leadership(&self) -> Option<LeaderEpoch> {
        let partition = self.partition.clone();
        blocking(move || partition.leadership().ok()).await
    }

    fn last_batch_epoch(&self) -> LeaderEpoch {
        TieredLog(&self.partition).last_batch_epoch()
    }

    fn has_batch(&self, leader_epoch: LeaderEpoch, end: Offset) -> bool {
        TieredLog(&self.partition).has_batch(leader_epoch, end)
    }

    async fn end_transactions(&self, pointer: &TierPointer) -> Result<(), String> {
        let (of, reads) =
            (TieredLog(&self.partition).with_pointer(pointer.clone()), Reads(self.uploads.downloads.clone()));
        let aborted =
            TieredLog(&self.partition).until_loaded(DOWNLOAD_TIMEOUT, || reads.aborted_at_end(&of)).await;
        let (partition, now) = (self.partition.clone(), self.uploads.node.clock.now());
        let ended = blocking(move || Markers(&partition).end_uploaded_transactions(&aborted?, now)).await;
        ended.map_err(|failure| failure.message)
    }

    fn is_claimed(&self) -> bool {
        self.bucket.is_ok()
    }

    async fn stored(&self) -> Result<Vec<Entry>, String> {
        stored(self.bucket.as_ref()?, self.partition.id).await
    }

    async fn put(&self, entry: &Entry, parts: Vec<Bytes>) -> Result<(), String> {
        let (Uploads { node, throttle, .. }, bucket) = (&*self.uploads, self.bucket.as_ref()?);
        let has_records = entry.kind == Kind::Batches;
        if has_records {
            let rate = || {
                node.membership.settings.value(REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND).unsigned_abs()
            };
            throttle.admit(entry.size.into(), rate).await;
        }
        bucket.put(&entry.key(self.partition.id), parts).await.map_err(|error| error.to_string())?;
        node.metrics.uploaded_bytes.inc_by(if has_records { entry.size.into() } else { 0 });
        Ok(())
    }

    async fn get_list(&self, pointer: &TierPointer, entry: &Entry) -> Result<Arc<List>, String> {
        let of = TieredLog(&self.partition).with_pointer(pointer.clone());
        let loaded = TieredLog(&self.partition)
            .until_loaded(DOWNLOAD_TIMEOUT, || self.uploads.downloads.list(&of, entry))
            .await;
        loaded.map_err(|failure| failure.message)
    }

    fn cache_list(&self, pointer: &TierPointer, entry: Entry, list: List) {
        self.uploads.downloads.insert(&TieredLog(&self.partition).with_pointer(pointer.clone()), entry, list);
    }

    fn take_lost_list(&self) -> bool {
        self.uploads.downloads.lost_lists.lock().remove(&self.partition.id)
    }

    async fn propose(&self, change: TierChange) -> Result<bool, String> {
        let (answer, answered) = oneshot::channel();
        // Either fails only when the broker stops.
        let _ = self.uploads.proposals.send(((self.partition.id, self.leader_epoch, change), answer)).await;
        answered.await.unwrap_or(Ok(false))
    }

    async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
        blocking(work).await
    }
}
