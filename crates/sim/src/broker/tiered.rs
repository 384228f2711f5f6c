//! A tiered partition's replicas (the shell's `partition::tiered`).

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use semel_control::Request;
use semel_env::sim::SimDisk;
use semel_log::{RetentionError, StorageError};
use semel_metadata::{
    ClusterImage, Partition,
    tier::{ChangeTiers, TierChange},
};
use semel_model::{LeaderEpoch, Millis, Offset, OffsetRange, Timestamp, TopicPartition};
use semel_object_storage::tier::{Entry, Kind, List, object::Index};
use semel_partition::{Error, Isolation, RoleKind, tiered::TierMode};
use semel_store::{FollowError, Store, read::FetchError};

use super::{Broker, Running};
use crate::{
    Flaw,
    message::{Fetch, Fetched},
    truth::tiered::READABLE,
    world::World,
};

/// How many lists a broker keeps decoded.
const LISTS_MAX: usize = 32;

impl Broker {
    /// Runs `act` on an intact replica, and then looks at what has changed. As a real broker, it first needs current metadata.
    pub(crate) fn with_store<T>(
        &mut self,
        id: TopicPartition,
        world: &mut World,
        act: impl FnOnce(&mut Store<SimDisk>, &mut World) -> Result<Option<T>, StorageError>,
    ) -> Option<T> {
        let running = self.running_at(world).filter(|running| running.is_current)?;
        let store =
            &mut running.partitions.get_mut(&id).filter(|hosted| !hosted.store.log.has_failed())?.store;
        let before = (store.leader_offsets(), store.tip());
        let result = act(store, world);
        if before != (store.leader_offsets(), store.tip()) {
            running.moved(id, world);
        }
        result.inspect_err(|cause| running.trouble(cause)).ok()?
    }

    /// Deletes what the pointer's start and local retention allow.
    pub(crate) fn enforce_local_retention(&mut self, id: TopicPartition, world: &mut World) {
        let me = self.me;
        self.with_store(id, world, |Store { replica, log }, world| {
            let (now, high_watermark) = (world.wall(me), replica.high_watermark());
            let bound = match replica.role() {
                RoleKind::Follower => replica.log_start_offset(),
                _ if world.has(Flaw::DeletedBeforeUpload) => high_watermark,
                _ => replica.retention_bound(now, Millis(i64::MAX)),
            };
            let start =
                if replica.role() == RoleKind::Leader { replica.earliest_offset() } else { Offset::ZERO };
            let deleted = log
                .delete_before(start, high_watermark)
                .and_then(|_| log.enforce_retention(now, bound, &|| replica.snapshot_rows()));
            if log.log_start_offset() > replica.log_start_offset() {
                world.history.note(world.now, Some(me), Some(id), || {
                    format!("local start {}", log.log_start_offset())
                });
            }
            replica.log_start_moved(log.log_start_offset());
            match deleted {
                Err(RetentionError::Storage(cause)) => Err(cause),
                _ => log.remove_due(now).map(Some),
            }
        });
    }

    /// The outcome shows in the metadata.
    pub(crate) fn change_tier(
        &self,
        id: TopicPartition,
        leader_epoch: LeaderEpoch,
        change: TierChange,
        world: &mut World,
    ) {
        let Some(running) = &self.running else { return };
        world.history.note(world.now, Some(self.me), Some(id), || {
            format!("asks in epoch {leader_epoch} for {change:?}")
        });
        running.controllers.ask(
            Request::ChangeTiers(ChangeTiers { broker: self.id, changes: vec![(id, leader_epoch, change)] }),
            world,
        );
    }

    /// Has a read_committed fetch checked. Returns where the next one begins.
    pub(crate) fn check_read(
        &mut self,
        id: TopicPartition,
        offset: Offset,
        world: &mut World,
    ) -> Option<Offset> {
        let (_, under) = self.leadership(id)?;
        let running = self.running_at(world).filter(|running| running.is_current)?;
        let max_bytes = world.random.pick(&[1, 500, 1 << 16]);
        let fetch = Fetch {
            call: 0,
            partition: id,
            offset,
            leader_epoch: None,
            isolation: Isolation::ReadCommitted,
            max_bytes,
            wait: Duration::ZERO,
        };
        let replica = &running.partitions.get(&id)?.store.replica;
        let (is_tiered, is_stale) = (offset < replica.log_start_offset(), replica.tier.is_stale);
        let is_newest = crate::tiered::newest_image(world)?.tier(id) == replica.tier.pointer.as_ref();
        match running.read(&fetch, true, world) {
            Ok(fetched) => {
                world.truth.tiered.counts.reads += u64::from(is_tiered);
                world.truth.served(id, under, offset, &fetched);
                return Some(fetched.next_offset);
            }
            // The sweep may have passed an older pointer.
            Err(error) if is_tiered && is_newest && !is_stale => {
                world.truth.fail(READABLE, Some(id), format!("at {offset}: {error}"))
            }
            Err(error) => _ = running.fetch_failed(&error),
        }
        None
    }
}

impl Running {
    /// A real broker serves no client by metadata from before its start, whose pointers its logs may have passed.
    pub(super) fn may_have_old_pointer(&self, id: TopicPartition, world: &World) -> bool {
        !self.is_current && world.truth.tiered.logs.contains_key(&id)
    }

    /// Takes the pointers and the local retention from `image`.
    pub(super) fn follow_tiers(&mut self, image: &ClusterImage) {
        for (id, hosted) in &mut self.partitions {
            let Some(topic) = image.topic(id.topic) else { continue };
            let (store, number) =
                (&mut hosted.store, |name: &str| topic.configs.get(name)?.parse::<i64>().ok());
            store.follow_tier(*id, image);
            if store.replica.tier.mode == TierMode::Off
                && let Some(age) = number("local.retention.ms")
            {
                let retention_bytes = number("local.retention.bytes").map(i64::unsigned_abs);
                store.log.set_config(semel_log::Config {
                    retention_ms: Some(Millis(age)),
                    retention_bytes,
                    ..store.log.config().clone()
                });
                store.replica.tier.mode = TierMode::Copying;
            }
        }
    }

    /// Before the replica takes its role. It replays the uploaded records that it lacks, or else starts over behind them.
    pub(super) fn yield_to_tier(&mut self, id: TopicPartition, image: &ClusterImage, world: &mut World) {
        self.follow_tiers(image);
        let (Some(hosted), Some(state)) = (self.partitions.get_mut(&id), image.partition(id)) else { return };
        if !hosted.store.must_yield_to_tier(id, image) || world.has(Flaw::UploadsOverruled) {
            return;
        }
        let (now, tip) = (world.wall(self.me), hosted.store.tip());
        let waiting =
            Partition { leader: None, leader_epoch: LeaderEpoch(state.leader_epoch.0 - 1), ..state.clone() };
        if let Some(error) =
            hosted.store.replica.take_role(&waiting, &mut hosted.verifications, now).pending_acks
        {
            hosted.fail_waiting(error, &mut self.answers, self.me, world);
        }
        hosted.finish_flush(&self.dir, world);
        let replayed = replay(&mut hosted.store, id, now, world);
        let pointer = image.tier(id).filter(|_| hosted.store.must_yield_to_tier(id, image));
        let yielded = pointer.map(|pointer| hosted.store.yield_to(pointer, now));
        let seen = format!("elected at {tip:?}, replayed {replayed:?}, started over {yielded:?}");
        if replayed.as_ref().map_or_else(
            |error| error.storage().is_none() && !hosted.store.log.has_failed(),
            |count| *count > 0 && yielded.is_some(),
        ) {
            world.truth.fail("a replay reaches the pointer's end", Some(id), seen.clone());
        }
        world.history.note(world.now, Some(self.me), Some(id), || seen);
        world.truth.tiered.counts.yields += 1;
        for error in replayed.err().into_iter().chain(yielded.and_then(Result::err)) {
            error.storage().into_iter().for_each(|cause| self.trouble(cause));
        }
    }

    /// Downloads take no time here.
    pub(super) fn read_tiered(&mut self, fetch: &Fetch, world: &World) -> Result<Fetched, FetchError> {
        let &Fetch { partition: id, offset: start, isolation, max_bytes, .. } = fetch;
        let replica = &self.partitions[&id].store.replica;
        let manifest = replica.tier.pointer.as_ref().and_then(|pointer| Entry::manifest_of(pointer).ok()?);
        let (index, bytes) = manifest
            .and_then(|manifest| download(&mut self.lists, id, manifest, start, world))
            .ok_or(Error::KafkaStorageError)?;
        let end = replica.fetch_bound(isolation);
        let (next_offset, at) = index
            .locate(OffsetRange { start, end }, max_bytes, true)
            .map_or((start, 0..0), |(offsets, at)| (offsets.end, at));
        let aborted = index
            .aborted(OffsetRange { start, end: next_offset })
            .filter(|_| isolation == Isolation::ReadCommitted);
        Ok(Fetched {
            batches: bytes.slice(at.start as usize..at.end as usize),
            next_offset,
            high_watermark: replica.high_watermark(),
            last_stable_offset: replica.last_stable_offset(),
            end,
            log_start_offset: replica.earliest_offset(),
            aborted: aborted.map(|one| (one.producer_id, one.first_offset)).collect(),
        })
    }
}

fn download<'a>(
    lists: &mut BTreeMap<Entry, List>,
    id: TopicPartition,
    mut entry: Entry,
    offset: Offset,
    world: &'a World,
) -> Option<(Index, &'a Bytes)> {
    if lists.len() > LISTS_MAX {
        lists.clear();
    }
    loop {
        let bytes = world.bucket.objects.get(&entry.key(id))?;
        if entry.kind == Kind::Batches {
            return Some((Index::decode(&entry, bytes).ok()?, bytes));
        }
        let list = lists.entry(entry).or_insert_with(|| List::decode(&entry, bytes).unwrap_or_default());
        entry = *list.from(offset).first().filter(|next| next.start <= offset)?;
    }
}

/// Any number of the objects may be too old to be worth it. Returns how many were replayed.
fn replay(
    store: &mut Store<SimDisk>,
    id: TopicPartition,
    now: Timestamp,
    world: &mut World,
) -> Result<usize, FollowError> {
    let (Some(pointer), prefix) =
        (&store.replica.tier.pointer, semel_object_storage::tier::directory(id) + "/")
    else {
        return Ok(0);
    };
    let stored = world.bucket.objects.keys().filter_map(|key| Entry::parse(key.strip_prefix(&prefix)?));
    let old_end = pointer.end.plus(-world.random.pick(&[0, 30, i64::MAX / 2, i64::MAX / 2]));
    let plan = semel_object_storage::tier::plan_replay(
        &stored.collect::<Vec<_>>(),
        pointer,
        |entry| entry.end <= old_end,
        |epoch, end| end <= store.log.log_end_offset() && store.log.epoch_at(end.plus(-1)) == epoch,
    );
    // A pointer from old metadata can lead to swept objects, which an operator would give up.
    let semel_object_storage::tier::Replay { objects, continues } = plan.unwrap_or_default();
    for (at, entry) in objects.iter().enumerate() {
        store.replay_tiered(
            &world.bucket.objects[&entry.key(id)].slice(..entry.bytes as usize),
            continues || at > 0,
            store.replica.tier.start(),
            now,
        )?;
    }
    Ok(objects.len())
}
