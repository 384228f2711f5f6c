//! A broker's tiering tasks, and the I/O of the product's [`Uploader`]. A [`Flaw`] makes them lie to it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use semel_log::{ReadError, RetentionError};
use semel_metadata::{
    ClusterImage,
    tier::{TierChange, TierPointer},
};
use semel_model::{LeaderEpoch, Offset, OffsetRange, TopicPartition};
use semel_object_storage::tier::{
    Entry, LeaderState, List, LogRead, Retention, UploadHost, Uploader, object,
};
use semel_partition::tiered::TierMode;

use super::Simulation;
use crate::{
    Flaw,
    bucket::{BucketRequest, BucketResponse},
    cluster::Cluster,
};

const CONTROLLER_TIMEOUT: Duration = Duration::from_millis(500);

struct PartitionHost<'a> {
    sim: &'a Simulation,
    broker: usize,
    id: TopicPartition,
    leader: &'a LeaderState,
}

impl Simulation {
    pub(super) async fn upload(&self, uploader: &Uploader, broker: usize, id: TopicPartition) {
        loop {
            self.rest(self.plan.interval).await;
            let image = self.image(broker);
            uploader.follow(&image);
            let Some(leader) = &self.leader_state(broker, id) else { continue };
            if let Err(why) =
                uploader.step(&PartitionHost { sim: self, broker, id, leader }, leader, &image).await
            {
                self.cluster.world(|world| {
                    world.history.note(world.now, None, Some(id), || format!("upload failed: {why}"))
                });
            }
        }
    }

    fn leader_state(&self, broker: usize, id: TopicPartition) -> Option<LeaderState> {
        self.as_leader(broker, id, |store, world| {
            let due = match store.due_for_upload(world.true_time(), None) {
                Ok(due) if store.replica.tier.mode == TierMode::Copying => due,
                Err(RetentionError::Storage(cause)) => return Err(cause),
                _ => return Ok(None),
            };
            let (replica, is_flawed) = (&store.replica, world.has(Flaw::UndecidedUploaded));
            let age = self.plan.retention.filter(|_| world.truth.tiered.is_archive(id));
            Ok(Some(LeaderState {
                id,
                leader_epoch: replica.leader_epoch(),
                tier: replica.tier.clone(),
                local_start: replica.log_start_offset(),
                due,
                bound: if is_flawed { replica.high_watermark() } else { store.upload_bound() },
                has_lost_marker: false,
                expired_end: Offset::ZERO,
                retention: Retention::new(world.true_time(), age, None, 0),
            }))
        })
    }

    pub(super) async fn delete_locally(&self, broker: usize) {
        loop {
            self.rest(self.plan.interval).await;
            for id in self.ids() {
                self.cluster
                    .with(|cluster| cluster.brokers[broker].enforce_local_retention(id, &mut cluster.world));
            }
        }
    }

    /// Every broker sweeps, however old its metadata is, and gives readers no time.
    pub(super) async fn sweep(&self, broker: usize) {
        for id in self.ids().into_iter().cycle() {
            self.rest(2 * self.plan.interval).await;
            let image = self.image(broker);
            if let Some(pointer) = image.tier(id).filter(|_| !image.is_tier_stale(id)) {
                let _ = self.sweep_partition(broker, id, pointer.clone()).await;
            }
        }
    }

    async fn sweep_partition(
        &self,
        broker: usize,
        id: TopicPartition,
        mut pointer: TierPointer,
    ) -> Result<(), String> {
        let found = self.stored(broker, id).await?;
        pointer.sequence += u64::from(self.cluster.world(|world| world.has(Flaw::PendingUploadSwept)));
        let keys = semel_object_storage::tier::plan_sweep(id, found, &pointer, &pointer, |key| {
            self.get(broker, key)
        })
        .await?;
        if let Some(keys) = keys.filter(|keys| !keys.is_empty()) {
            self.call(broker, BucketRequest::Delete(keys)).await?;
        }
        Ok(())
    }

    fn image(&self, broker: usize) -> ClusterImage {
        self.cluster
            .with(|cluster| cluster.brokers[broker].image().cloned())
            .expect("a broker's tasks end with it")
    }

    async fn call(&self, broker: usize, request: BucketRequest) -> BucketResponse {
        self.cluster.bucket(self.cluster.with(|cluster| cluster.brokers[broker].me), request).await
    }

    async fn get(&self, broker: usize, key: String) -> Result<Bytes, String> {
        self.call(broker, BucketRequest::Get(key.clone()))
            .await?
            .remove(&key)
            .ok_or_else(|| format!("{key} is missing"))
    }

    async fn stored(&self, broker: usize, id: TopicPartition) -> Result<Vec<Entry>, String> {
        let found =
            self.call(broker, BucketRequest::List(semel_object_storage::tier::directory(id) + "/")).await?;
        Ok(found.keys().filter_map(|key| Entry::parse(key)).collect())
    }
}

impl UploadHost for PartitionHost<'_> {
    type Permit = ();

    async fn read_log(&self, OffsetRange { start, end }: OffsetRange) -> Result<Option<LogRead<()>>, String> {
        Ok(self.sim.as_leader(self.broker, self.id, |store, world| {
            let slice = store.log.read(start, self.sim.plan.object_bytes, end, true);
            let (aborted, slice) = match slice.and_then(|slice| {
                Ok((store.log.aborted_transactions(start, slice.next_offset, usize::MAX)?, slice))
            }) {
                Ok(found) => found,
                Err(ReadError::Storage(cause)) => return Err(cause),
                Err(_) => return Ok(None),
            };
            let aborted = aborted.iter().map(|one| object::Aborted {
                producer_id: one.producer_id,
                first_offset: one.first_offset,
                last_offset: one.last_offset,
                last_stable_offset: one.last_stable_offset,
            });
            let (next_offset, aborted, time) = (slice.next_offset, aborted.collect(), world.true_time());
            Ok(slice.read().ok().map(|batches| LogRead { batches, next_offset, aborted, time, permit: () }))
        }))
    }

    async fn leadership(&self) -> Option<LeaderEpoch> {
        self.sim.as_leader(self.broker, self.id, |store, _| Ok(Some(store.replica.leader_epoch())))
    }

    fn last_batch_epoch(&self) -> LeaderEpoch {
        let epoch = self.sim.as_leader(self.broker, self.id, |store, _| Ok(Some(store.tip().leader_epoch)));
        epoch.unwrap_or(LeaderEpoch::NONE)
    }

    fn has_batch(&self, leader_epoch: LeaderEpoch, end: Offset) -> bool {
        self.sim.as_leader(self.broker, self.id, |store, _| {
            Ok((end <= store.log.log_end_offset()).then(|| store.log.epoch_at(end.plus(-1))))
        }) == Some(leader_epoch)
    }

    async fn end_transactions(&self, _: &TierPointer) -> Result<(), String> {
        unreachable!("the archive's writers repeat the markers that were lost")
    }

    fn is_claimed(&self) -> bool {
        true
    }

    async fn stored(&self) -> Result<Vec<Entry>, String> {
        let found = self.sim.stored(self.broker, self.id).await?;
        self.sim.cluster.world(|world| world.truth.tiered.counts.rebuilt += 1);
        Ok(found)
    }

    async fn put(&self, entry: &Entry, parts: Vec<Bytes>) -> Result<(), String> {
        let request = BucketRequest::Put(entry.key(self.id), parts.concat().into());
        self.sim.call(self.broker, request).await.map(drop)
    }

    async fn get_list(&self, _: &TierPointer, entry: &Entry) -> Result<Arc<List>, String> {
        List::decode(entry, &self.sim.get(self.broker, entry.key(self.id)).await?).map(Arc::new)
    }

    fn cache_list(&self, _: &TierPointer, _: Entry, _: List) {}

    fn take_lost_list(&self) -> bool {
        self.sim.cluster.world(|world| world.goes_wrong(self.sim.plan.lost_lists))
    }

    async fn propose(&self, change: TierChange) -> Result<bool, String> {
        let &Self { sim, broker, id, leader } = self;
        sim.cluster.with(|Cluster { brokers, world, .. }| {
            brokers[broker].change_tier(id, leader.leader_epoch, change, world);
        });
        let moved = sim.cluster.until(|cluster| {
            (cluster.brokers[broker].image()?.tier(id) != leader.tier.pointer.as_ref()).then_some(Ok(true))
        });
        sim.cluster.timeout(CONTROLLER_TIMEOUT, moved).await
    }

    async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
        work()
    }
}
