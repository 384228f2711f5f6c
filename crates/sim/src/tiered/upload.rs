//! A broker's uploads, local retention and sweep (the shell's `broker-tiering`). A step that fails is taken again in the next round.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use semel_log::{ReadError, RetentionError};
use semel_metadata::{
    ClusterImage,
    tier::{TierChange, TierPointer},
};
use semel_model::{LeaderEpoch, Offset, OffsetRange, TopicPartition};
use semel_partition::tiered::{TierMode, TierState};
use semel_tier::{Adopted, Entry, List, LocalLog, Retention, Sealed, Stamp, object};

use super::Simulation;
use crate::{
    Flaw,
    bucket::{BucketRequest, BucketResponse},
};

const OBJECTS_PER_STEP: usize = 32;
const CONTROLLER_TIMEOUT: Duration = Duration::from_millis(500);

/// A leader's state when a step begins.
struct Step<'a> {
    sim: &'a Simulation,
    broker: usize,
    id: TopicPartition,
    leader_epoch: LeaderEpoch,
    tier: TierState,
    local_start: Offset,
    due: OffsetRange,
}

impl Simulation {
    pub(super) async fn upload(&self, broker: usize, id: TopicPartition) {
        loop {
            self.rest(self.plan.interval).await;
            let step = self.as_leader(broker, id, |store, world| {
                let mut due = match store.due_for_upload(world.true_time(), None) {
                    Ok(due) if store.replica.tier.mode == TierMode::Copying => due,
                    Err(RetentionError::Storage(cause)) => return Err(cause),
                    _ => return Ok(None),
                };
                let replica = &store.replica;
                due.end = due.end.min(if world.has(Flaw::UndecidedUploaded) {
                    replica.high_watermark()
                } else {
                    store.upload_bound()
                });
                let (leader_epoch, local_start) = (replica.leader_epoch(), replica.log_start_offset());
                Ok(Some(Step {
                    sim: self,
                    broker,
                    id,
                    leader_epoch,
                    tier: replica.tier.clone(),
                    local_start,
                    due,
                }))
            });
            if let Some(step) = step
                && let Err(why) = step.take().await
            {
                self.cluster.world(|world| {
                    world.history.note(world.now, None, Some(id), || format!("upload failed: {why}"))
                });
            }
        }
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
        let needed = semel_tier::keys(id, &pointer, |key| self.get(broker, key)).await?;
        let needed: BTreeSet<_> = needed.into_iter().map(|(_, entry)| entry).collect();
        let found = self.stored(broker, id).await?;
        pointer.sequence += u64::from(self.cluster.world(|world| world.has(Flaw::PendingUploadSwept)));
        let keys: Vec<_> =
            semel_tier::garbage(&found, &pointer, &pointer, &needed).map(|entry| entry.key(id)).collect();
        if !keys.is_empty() {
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
        let found = self.call(broker, BucketRequest::List(semel_tier::directory(id) + "/")).await?;
        Ok(found.keys().filter_map(|key| Entry::parse(key)).collect())
    }
}

impl Step<'_> {
    async fn take(&self) -> Result<(), String> {
        let &Self { sim, broker, id, leader_epoch, local_start, .. } = self;
        let incarnation = sim.image(broker).incarnation();
        match &self.tier.pointer {
            stale if self.tier.is_stale => {
                let has_batch = |epoch, end: Offset| {
                    sim.as_leader(broker, id, |store, _| {
                        Ok((end <= store.log.log_end_offset()).then(|| store.log.epoch_at(end.plus(-1))))
                    }) == Some(epoch)
                };
                let found = sim.stored(broker, id).await?;
                let last_epoch = sim.as_leader(broker, id, |store, _| Ok(Some(store.tip().leader_epoch)));
                let log = LocalLog {
                    start: local_start,
                    last_epoch: last_epoch.unwrap_or(LeaderEpoch::NONE),
                    forced_epoch: sim.image(broker).recovery(id).and_then(|one| one.forced_epoch),
                };
                let Adopted { list, pointer } = semel_tier::adopt(
                    &found,
                    stale.as_ref(),
                    (leader_epoch, incarnation),
                    log,
                    stale.is_some(),
                    has_batch,
                )?;
                sim.cluster.world(|world| world.truth.tiered.counts.rebuilt += 1);
                self.commit(list, &pointer).await
            }
            None => {
                self.propose(TierPointer { sequence: 1, ..TierPointer::empty(local_start, incarnation) })
                    .await
            }
            Some(pointer) => self.advance(pointer).await,
        }
    }

    async fn advance(&self, pointer: &TierPointer) -> Result<(), String> {
        let (&Self { sim, broker, id, local_start, .. }, manifest) = (self, Entry::manifest_of(pointer)?);
        let (is_lost, now, age) = sim.cluster.world(|world| {
            (
                world.goes_wrong(sim.plan.lost_lists),
                world.true_time(),
                sim.plan.retention.filter(|_| world.truth.tiered.is_archive(id)),
            )
        });
        let (mut list, mut start) = match manifest.filter(|_| !pointer.is_empty()) {
            None => (List::default(), pointer.start.max(local_start)),
            Some(_) if pointer.end < local_start => {
                return Err(format!("the pointer ends before {local_start}"));
            }
            Some(_) if is_lost => {
                let found = sim.stored(broker, id).await?;
                sim.cluster.world(|world| world.truth.tiered.counts.rebuilt += 1);
                (semel_tier::rebuild(&found, pointer)?, pointer.start)
            }
            Some(_) if self.due.start >= self.due.end && age.is_none() => return Ok(()),
            Some(manifest) => (self.list(manifest).await?, pointer.start),
        };
        while let Some(page) = list.expire(&mut start, Retention::new(now, age, None, 0)) {
            list.open(&self.list(page).await?);
        }
        let (listed, mut next) = (list.0.len(), self.due.start);
        while list.0.len() < listed + OBJECTS_PER_STEP
            && let Some((entry, bytes)) = self.read(next, self.stamp(pointer))
            && self.put(entry, bytes).await.is_ok()
        {
            list.0.push(entry);
            next = entry.end;
        }
        if is_lost || list.0.len() > listed || manifest.is_some_and(|manifest| manifest.start != start) {
            self.commit(list, &pointer.clone().starting_at(start)).await?;
        }
        Ok(())
    }

    /// The object that begins at `start`, if one is due.
    fn read(&self, start: Offset, stamp: Stamp) -> Option<(Entry, Bytes)> {
        self.sim.as_leader(self.broker, self.id, |store, world| {
            if start >= self.due.end || store.replica.leader_epoch() != self.leader_epoch {
                return Ok(None);
            }
            let slice = store.log.read(start, self.sim.plan.object_bytes, self.due.end, true);
            let (aborted, slice) = match slice.and_then(|slice| {
                Ok((store.log.aborted_transactions(start, slice.next_offset, usize::MAX)?, slice))
            }) {
                Ok(found) => found,
                Err(ReadError::Storage(cause)) => return Err(cause),
                Err(_) => return Ok(None),
            };
            let Ok(batches) = slice.read() else { return Ok(None) };
            let aborted = aborted.iter().map(|one| object::Aborted {
                producer_id: one.producer_id,
                first_offset: one.first_offset,
                last_offset: one.last_offset,
                last_stable_offset: one.last_stable_offset,
            });
            let encoded = object::encode(
                stamp,
                OffsetRange { start, end: slice.next_offset },
                &batches,
                aborted,
                world.true_time(),
            );
            Ok(encoded.ok().map(|(entry, trailer)| (entry, [batches, trailer].concat().into())))
        })
    }

    const fn stamp(&self, replaced: &TierPointer) -> Stamp {
        Stamp { leader_epoch: self.leader_epoch, sequence: replaced.sequence + 1 }
    }

    async fn list(&self, entry: Entry) -> Result<List, String> {
        List::decode(&entry, &self.sim.get(self.broker, entry.key(self.id)).await?)
    }

    async fn put(&self, entry: Entry, bytes: Bytes) -> BucketResponse {
        self.sim.call(self.broker, BucketRequest::Put(entry.key(self.id), bytes)).await
    }

    async fn commit(&self, list: List, pointer: &TierPointer) -> Result<(), String> {
        let Sealed { uploads, pointer, .. } = list.seal(pointer, self.stamp(pointer));
        for (entry, text) in uploads {
            self.put(entry, text).await?;
        }
        self.propose(pointer).await
    }

    async fn propose(&self, to: TierPointer) -> Result<(), String> {
        let &Self { sim, broker, id, leader_epoch, .. } = self;
        let from = self.tier.pointer.as_ref().map_or(0, |pointer| pointer.sequence);
        sim.cluster.with(|cluster| {
            cluster.brokers[broker].change_tier(
                id,
                leader_epoch,
                TierChange::Move { from, to },
                &mut cluster.world,
            )
        });
        let moved = sim
            .cluster
            .until(|cluster| (cluster.brokers[broker].image()?.tier(id)?.sequence != from).then_some(Ok(())));
        sim.cluster.timeout(CONTROLLER_TIMEOUT, moved).await
    }
}
