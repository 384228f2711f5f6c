//! A leader's next step for one partition: expire, upload, write the manifest, move the pointer.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use semel_broker_bucket::Bucket;
use semel_broker_replicas::{
    Failure, Isolation, Markers, Partition, ReadSpec, ServedBy, TierMode, TierStatus, TieredLog,
};
use semel_budget::{Budget, Permit, Principal};
use semel_metadata::{
    ClusterImage,
    config::broker::REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND,
    config::topic::REMOTE_STORAGE_ENABLE,
    retention::awaits_settings,
    tier::{TierChange, TierPointer, is_on},
};
use semel_model::{LeaderEpoch, Offset, OffsetRange, Timestamp, TopicId, TopicPartition};
use semel_tier::{Adopted, Entry, List, LocalLog, Retention, Sealed, Stamp, object};
use tokio::sync::{mpsc, oneshot};

use crate::{
    downloads::Downloads,
    node::{Node, Throttle, blocking, stored},
    reads::Reads,
};

/// The objects for one move of the pointer, and those of them that are uploaded at once.
const OBJECTS_PER_STEP: usize = 32;
const PARALLEL: usize = 4;
const BYTES_IN_FLIGHT: usize = 64 << 20;
const DOWNLOAD_TIMEOUT: Duration = Duration::from_mins(1);

/// A move for the controller, and where its answer goes.
pub(crate) type Proposal = ((TopicPartition, LeaderEpoch, TierChange), oneshot::Sender<Result<bool, String>>);

pub(crate) struct Uploader {
    pub(crate) node: Arc<Node>,
    downloads: Arc<Downloads>,
    proposals: mpsc::Sender<Proposal>,
    in_flight: Budget,
    throttle: Throttle,
    /// The first metadata that this broker has seen with all the settings that a recovery has brought back.
    recovered: Mutex<ClusterImage>,
}

struct Step<'a> {
    uploader: &'a Uploader,
    partition: &'a Arc<Partition>,
    status: &'a TierStatus,
}

impl Uploader {
    pub(crate) fn new(node: Arc<Node>, downloads: Arc<Downloads>, proposals: mpsc::Sender<Proposal>) -> Self {
        Self {
            node,
            downloads,
            proposals,
            in_flight: Budget::new("tiered_upload_bytes", BYTES_IN_FLIGHT),
            throttle: Throttle::default(),
            recovered: Mutex::default(),
        }
    }

    /// After each change of the metadata.
    pub(crate) fn follow(&self, image: &ClusterImage) {
        let mut recovered = self.recovered.lock();
        if recovered.incarnation() != image.incarnation() && self.has_all_settings(image) {
            recovered.clone_from(image);
        }
    }

    /// Restored metadata may have settings that keep less than the last ones did, until the brokers have reported.
    fn has_all_settings(&self, image: &ClusterImage) -> bool {
        !awaits_settings(image) && !image.history().awaits_inventory(self.node.membership.id)
    }

    /// Before the metadata was recovered. If not, it is no surprise that the store has nothing of the topic.
    fn may_have_been_tiered(&self, image: &ClusterImage, topic: TopicId) -> bool {
        let recovered = self.recovered.lock();
        recovered.incarnation() != image.incarnation()
            || recovered
                .topic_or_trashed(topic)
                .is_some_and(|topic| is_on(&topic.configs, REMOTE_STORAGE_ENABLE))
    }

    /// Whether the pointer has moved. `now` is the time by which records expire.
    pub(crate) async fn step(
        &self,
        partition: &Arc<Partition>,
        status: &TierStatus,
        now: Timestamp,
    ) -> Result<bool, String> {
        let (step, image, tier) =
            (Step { uploader: self, partition, status }, self.node.image(), &status.tier);
        let may_delete = self.has_all_settings(&image);
        let empty = TierPointer {
            sequence: step.sequence() + 1,
            ..TierPointer::empty(status.local_start, image.incarnation())
        };
        // The image is published after the partition has followed it.
        if image.is_tier_stale(partition.id) != tier.is_stale
            || image.tier(partition.id) != tier.pointer.as_ref()
        {
            return Ok(false);
        }
        if tier.mode == TierMode::Off && tier.has_records() {
            return Ok(may_delete && step.propose(empty).await?);
        }
        // Health has a cause of its own for that.
        let Ok(bucket) = self.node.storage.claimed() else { return Ok(false) };
        match &tier.pointer {
            Some(pointer) if !tier.is_stale && is_discard_unrecorded(pointer) => {
                step.commit(&bucket, List::default(), pointer).await
            }
            _ if tier.mode == TierMode::Off => Ok(false),
            _ if tier.is_stale => {
                let (found, under) =
                    (stored(&bucket, partition.id).await?, (status.leader_epoch, image.incarnation()));
                let log = LocalLog {
                    start: status.local_start,
                    last_epoch: TieredLog(partition).last_batch_epoch(),
                    forced_epoch: image.recovery(partition.id).and_then(|one| one.forced_epoch),
                };
                let Adopted { list, pointer } = semel_tier::adopt(
                    &found,
                    tier.pointer.as_ref(),
                    under,
                    log,
                    self.may_have_been_tiered(&image, partition.id.topic),
                    |epoch, end| TieredLog(partition).has_batch(epoch, end),
                )?;
                step.commit(&bucket, list, &pointer).await
            }
            // Before any object, so that none outlives its topic.
            None => step.propose(empty).await,
            Some(pointer) => {
                let settings = partition.settings().tier;
                let retention =
                    Retention::new(now, settings.retention_ms, settings.retention_bytes, status.local_bytes);
                step.advance(&bucket, pointer, if may_delete { retention } else { Retention::default() })
                    .await
            }
        }
    }
}

/// Whether tiering was turned off, and the store has yet to get the empty manifest by which a recovery would know that.
pub(crate) fn is_discard_unrecorded(pointer: &TierPointer) -> bool {
    pointer.manifest.is_none() && pointer.sequence > 1
}

impl Step<'_> {
    fn sequence(&self) -> u64 {
        self.status.tier.pointer.as_ref().map_or(0, |pointer| pointer.sequence)
    }

    async fn advance(
        &self,
        bucket: &Bucket,
        pointer: &TierPointer,
        retention: Retention,
    ) -> Result<bool, String> {
        let (id, local_start, manifest) =
            (self.partition.id, self.status.local_start, Entry::manifest_of(pointer)?);
        let is_lost = self.uploader.downloads.lost_lists.lock().remove(&id);
        let (mut list, mut start) = match manifest.filter(|_| !pointer.is_empty()) {
            None => (List::default(), pointer.start.max(local_start)),
            Some(_) if pointer.end < local_start => {
                return Err(format!(
                    "offsets {} to {} are neither in the log nor in the object store: elect a replica that has them, or delete the \
                     records before offset {local_start}",
                    pointer.end,
                    local_start.plus(-1)
                ));
            }
            Some(_) if is_lost => {
                let list = semel_tier::rebuild(&stored(bucket, id).await?, pointer)?;
                tracing::warn!(
                    partition = self.partition.name(),
                    "a list of tiered objects is missing or damaged, and is rebuilt from their names"
                );
                (list, pointer.start)
            }
            Some(manifest) => (List::clone(&*self.list(pointer, &manifest).await?), pointer.start),
        };
        while let Some(page) = list.expire(&mut start, retention) {
            list.open(&*self.list(pointer, &page).await?);
        }
        if self.status.has_lost_marker && !is_lost {
            self.end_transactions(pointer).await.map_err(|failure| {
                format!("cannot end a transaction whose marker was lost: {}", failure.message)
            })?;
        }
        let listed = list.0.len();
        let uploaded = self.upload(bucket, &mut list).await;
        let has_changed =
            is_lost || list.0.len() > listed || manifest.is_some_and(|manifest| manifest.start != start);
        // What was uploaded before a failure counts, so that an unreliable store still makes progress.
        if has_changed {
            self.commit(bucket, list, &pointer.clone().starting_at(start)).await
        } else {
            uploaded.map(|()| false)
        }
    }

    async fn list(&self, pointer: &TierPointer, entry: &Entry) -> Result<Arc<List>, String> {
        let of = TieredLog(self.partition).with_pointer(pointer.clone());
        let loaded = TieredLog(self.partition)
            .until_loaded(DOWNLOAD_TIMEOUT, || self.uploader.downloads.list(&of, entry))
            .await;
        loaded.map_err(|failure| failure.message)
    }

    async fn end_transactions(&self, pointer: &TierPointer) -> Result<(), Failure> {
        let (of, reads) =
            (TieredLog(self.partition).with_pointer(pointer.clone()), Reads(self.uploader.downloads.clone()));
        let aborted =
            TieredLog(self.partition).until_loaded(DOWNLOAD_TIMEOUT, || reads.aborted_at_end(&of)).await?;
        let (partition, now) = (self.partition.clone(), self.uploader.node.clock.now());
        blocking(move || Markers(&partition).end_uploaded_transactions(&aborted, now)).await
    }

    /// Uploads what is due, and adds it to `list`.
    async fn upload(&self, bucket: &Bucket, list: &mut List) -> Result<(), String> {
        let Uploader { node, throttle, .. } = self.uploader;
        let objects = stream::try_unfold(self.status.due.start, |offset| async move {
            Ok::<_, String>(self.read(offset).await?.map(|object| {
                let next = object.0.end;
                (object, next)
            }))
        });
        let uploads = objects.take(OBJECTS_PER_STEP).map(|object| async move {
            let (entry, parts, _permit) = object?;
            throttle
                .admit(entry.size, || {
                    node.membership.settings.value(REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND)
                })
                .await;
            bucket.put(&entry.key(self.partition.id), parts).await.map_err(|error| error.to_string())?;
            node.metrics.uploaded_bytes.inc_by(entry.size.into());
            Ok::<_, String>(entry)
        });
        let mut uploads = uploads.buffered(PARALLEL).boxed();
        while let Some(entry) = uploads.try_next().await? {
            list.0.push(entry);
        }
        Ok(())
    }

    /// The object that begins at `offset`; `None` if none is due.
    async fn read(&self, offset: Offset) -> Result<Option<(Entry, Vec<Bytes>, Permit)>, String> {
        let &TierStatus { leader_epoch, due, bound, .. } = self.status;
        if offset >= due.end.min(bound) {
            return Ok(None);
        }
        let mut permit =
            self.uploader.in_flight.of(Principal::Node).acquire(object::BYTES_MAX as usize).await;
        let (partition, now) = (self.partition.clone(), self.uploader.node.clock.now());
        let stamp = Stamp { leader_epoch, sequence: self.sequence() + 1 };
        blocking(move || {
            let spec = ReadSpec {
                offset,
                max_bytes: object::BYTES_MAX,
                isolation: Isolation::ReadCommitted,
                at_least_one: true,
                leader_epoch: Some(leader_epoch),
                served_by: ServedBy::Leader,
                is_proven: true,
            };
            let read = match partition.read(&spec) {
                Err(_) if offset < partition.watermarks().log_start_offset => return Ok(None),
                read => read.map_err(|failure| failure.message)?,
            };
            let Some(slice) = read.slice.filter(|slice| slice.next_offset <= bound) else { return Ok(None) };
            let batches =
                slice.read().map_err(|error| format!("cannot read the log at offset {offset}: {error}"))?;
            // Who no longer leads may have cut its log and written other batches there.
            if partition.leadership() != Ok(leader_epoch) {
                return Ok(None);
            }
            let aborted = read.aborted.iter().map(|one| object::Aborted {
                producer_id: one.producer_id,
                first_offset: one.first_offset,
                last_offset: one.last_offset,
                last_stable_offset: one.last_stable_offset,
            });
            let (entry, trailer) = object::encode(
                stamp,
                OffsetRange { start: offset, end: slice.next_offset },
                &batches,
                aborted,
                now,
            )
            .map_err(|why| format!("the log is damaged after offset {offset}: {why}"))?;
            permit.resize(batches.len().max(BYTES_IN_FLIGHT / 32));
            Ok(Some((entry, vec![batches, trailer], permit)))
        })
        .await
    }

    async fn commit(&self, bucket: &Bucket, list: List, pointer: &TierPointer) -> Result<bool, String> {
        let stamp = Stamp { leader_epoch: self.status.leader_epoch, sequence: pointer.sequence + 1 };
        let Sealed { uploads, list, pointer } = list.seal(pointer, stamp);
        for (entry, text) in uploads {
            bucket.put(&entry.key(self.partition.id), vec![text]).await.map_err(|error| error.to_string())?;
        }
        if let Some(manifest) = Entry::manifest_of(&pointer)? {
            self.uploader.downloads.insert(
                &TieredLog(self.partition).with_pointer(pointer.clone()),
                manifest,
                list,
            );
        }
        self.propose(pointer).await
    }

    async fn propose(&self, to: TierPointer) -> Result<bool, String> {
        let ((answer, answered), change) =
            (oneshot::channel(), TierChange::Move { from: self.sequence(), to });
        // Either fails only when the broker stops.
        let _ = self
            .uploader
            .proposals
            .send(((self.partition.id, self.status.leader_epoch, change), answer))
            .await;
        answered.await.unwrap_or(Ok(false))
    }
}
