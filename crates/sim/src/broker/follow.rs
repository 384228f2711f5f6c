//! The streams by which a broker follows its leaders (the shell's `replication::follow`).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_env::sim::SimDisk;
use semel_kafka_wire::ErrorCode;
use semel_log::keys::KeyImport;
use semel_model::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use semel_partition::fetcher::{RECONNECT_BACKOFF, REMINDER_INTERVAL, ReplicaFetcher, backoff_after};
use semel_store::FollowError;

use super::{Running, partition::TURN};
use crate::{
    message::{Body, Message, Part},
    truth::NO_COPY_COSTS_OTHERS,
    world::{NodeId, StreamId, Timer, World},
};

/// `replica.fetch.backoff.ms`.
const BACKOFF: Duration = Duration::from_secs(1);

/// The stream from one leader.
#[derive(Default)]
pub(super) struct Fetcher {
    core: ReplicaFetcher<TopicPartition>,
    stream: Option<StreamId>,
    open_at: Duration,
    remind_at: Duration,
    changed: BTreeSet<TopicPartition>,
    is_woken: bool,
    /// The snapshots of keys that are arriving, each with the number of its flow.
    imports: BTreeMap<(TopicPartition, u64), KeyImport<SimDisk>>,
}

impl Fetcher {
    fn wake(&mut self, leader: BrokerId, me: NodeId, world: &mut World) {
        if !std::mem::replace(&mut self.is_woken, true) {
            world.timer(me, TURN, Timer::Tell(leader));
        }
    }

    fn disconnect(&mut self, now: Duration) {
        (self.stream, self.open_at) = (None, now + RECONNECT_BACKOFF);
        self.core.stream_ended(now);
    }
}

impl Running {
    /// From now on `leader` is followed, or nobody.
    pub(super) fn follow(
        &mut self,
        id: TopicPartition,
        leader: Option<BrokerId>,
        leader_epoch: LeaderEpoch,
        world: &mut World,
    ) {
        let leader = leader.filter(|leader| *leader != self.id);
        for (other, fetcher) in &mut self.fetchers {
            if Some(*other) != leader && fetcher.core.remove(id).is_some() {
                fetcher.wake(*other, self.me, world);
            }
        }
        let Some(leader) = leader else { return };
        let fetcher = self.fetchers.entry(leader).or_default();
        if fetcher.core.get(id).is_none_or(|known| known.leader_epoch() != leader_epoch) {
            fetcher.core.insert(id, leader_epoch, id, world.now);
            fetcher.wake(leader, self.me, world);
        }
    }

    pub(super) fn news_for_leader(&mut self, id: TopicPartition, world: &mut World) {
        if let Some((leader, fetcher)) =
            self.fetchers.iter_mut().find(|(_, fetcher)| fetcher.core.get(id).is_some())
        {
            fetcher.changed.insert(id);
            fetcher.wake(*leader, self.me, world);
        }
    }

    pub(super) fn tend_fetchers(&mut self, world: &mut World) {
        for (leader, fetcher) in self.fetchers.iter_mut().filter(|(_, fetcher)| !fetcher.core.is_empty()) {
            if fetcher.stream.is_none() && world.now >= fetcher.open_at {
                fetcher.stream = Some(world.open(self.me, world.broker(*leader)));
            }
            if world.now >= fetcher.core.next_begin().unwrap_or(Duration::MAX).min(fetcher.remind_at) {
                fetcher.wake(*leader, self.me, world);
            }
        }
    }

    /// All streams begin again.
    pub(super) fn follow_anew(&mut self, world: &mut World) {
        for fetcher in self.fetchers.values_mut() {
            if let Some(stream) = fetcher.stream {
                world.close(self.me, stream);
                fetcher.disconnect(world.now);
            }
        }
    }

    pub(super) fn fetcher_broken(&mut self, stream: StreamId, world: &World) {
        for fetcher in self.fetchers.values_mut().filter(|fetcher| fetcher.stream == Some(stream)) {
            fetcher.disconnect(world.now);
        }
    }

    /// Tells the leader what it has to know now.
    pub(super) fn tell(&mut self, leader: BrokerId, world: &mut World) {
        let Some(fetcher) = self.fetchers.get_mut(&leader) else { return };
        fetcher.is_woken = false;
        fetcher.imports.retain(|(id, flow), _| fetcher.core.in_flow(*id, *flow).is_some());
        let Some(stream) = fetcher.stream else { return };
        // Nobody waits for an answer to DeleteRecords here, so no leader needs the durable log start.
        let offsets_of = |id: &TopicPartition| self.partitions.get(id)?.store.follower_offsets(Offset::ZERO);
        let mut reports = fetcher.core.reports(world.now, std::mem::take(&mut fetcher.changed), offsets_of);
        if world.now >= fetcher.remind_at {
            fetcher.remind_at = world.now + REMINDER_INTERVAL;
            reports.extend(fetcher.core.reminders(self.id, self.controllers.session.image(), offsets_of));
        }
        if !reports.is_empty() {
            world.send(self.me, stream, Message::Positions(self.id, self.registration.epoch, reports));
        }
    }

    pub(super) fn take(&mut self, stream: StreamId, parts: Vec<Part>, world: &mut World) {
        let found = self.fetchers.iter().find(|(_, fetcher)| fetcher.stream == Some(stream));
        let Some(leader) = found.map(|(leader, _)| *leader) else { return };
        for Part { partition: id, flow, body } in parts {
            let followed = self.fetchers.get_mut(&leader).and_then(|fetcher| fetcher.core.in_flow(id, flow));
            let Some(leader_epoch) = followed.map(|followed| followed.leader_epoch()) else { continue };
            let has_producers = matches!(body, Body::Producers(_));
            let is_last = !has_producers && !matches!(body, Body::Batches(..) | Body::Keys(_));
            let imports = self.fetchers.get_mut(&leader).map(|fetcher| &mut fetcher.imports);
            let mut import = imports.and_then(|imports| imports.remove(&(id, flow)));
            let taken = self.take_part(id, leader_epoch, body, &mut import, world);
            if let (Some(import), Some(fetcher)) = (import, self.fetchers.get_mut(&leader)) {
                fetcher.imports.insert((id, flow), import);
            }
            if has_producers && taken.is_ok() {
                world.send(self.me, stream, Message::HasProducers(id, flow));
            }
            let pause = match taken {
                Ok(()) => is_last.then_some(Duration::ZERO),
                Err(code) => Some(backoff_after(code).unwrap_or(BACKOFF)),
            };
            if let (Some(pause), Some(fetcher)) = (pause, self.fetchers.get_mut(&leader)) {
                fetcher.core.end_flow(id, Some(world.now + pause));
                fetcher.wake(leader, self.me, world);
            }
        }
    }

    fn take_part(
        &mut self,
        id: TopicPartition,
        leader_epoch: LeaderEpoch,
        body: Body,
        import: &mut Option<KeyImport<SimDisk>>,
        world: &mut World,
    ) -> Result<(), ErrorCode> {
        let now = world.wall(self.me);
        let hosted = self.partitions.get_mut(&id).filter(|hosted| hosted.store.replica.follows(leader_epoch));
        let hosted = hosted.ok_or(ErrorCode::NotLeaderOrFollower)?;
        let (from, committed) =
            (hosted.store.replica.log_end_offset(), hosted.store.replica.high_watermark());
        if matches!(body, Body::Diverges(_) | Body::StartOver(_)) {
            // A sync that is under way is waited for: it would be of what is truncated.
            hosted.finish_flush(&self.dir, world);
        }
        let taken = match body {
            Body::Batches(batches, offsets) => hosted.store.take_replicated(&batches, offsets, now).map(drop),
            Body::Keys(chunk) => import
                .take()
                .map_or_else(|| hosted.store.import_keys(), Ok)
                .and_then(|begun| import.insert(begun).write(&chunk, now).map_err(FollowError::Keys)),
            Body::Producers(rows) => {
                hosted.store.replica.learn_producers(leader_epoch, &rows, now);
                hosted
                    .store
                    .log
                    .snapshot_producers(&hosted.store.replica.snapshot_rows())
                    .map_err(|cause| FollowError::Read(cause.into()))
            }
            Body::KeysSent => hosted.store.take_keys(import.take(), now),
            Body::Diverges(end) => hosted.store.diverged(end, now),
            Body::StartOver(offset) => hosted.store.start_over(offset, now),
            Body::Failed(code) => return Err(code),
        };
        world.history.note(world.now, Some(self.me), Some(id), || {
            let (to, high_watermark) = (hosted.store.tip(), hosted.store.replica.high_watermark());
            let keys = hosted.store.keys_end();
            format!(
                "followed from {from} to {to:?}, high watermark {high_watermark}, keys {keys:?}: {taken:?}"
            )
        });
        if hosted.store.replica.log_end_offset() < committed {
            // As a real broker does: the checkpointed high watermark is of records that are gone.
            self.checkpoint_at = world.now;
        }
        if let Err(FollowError::Objected(objection)) = taken {
            self.given_up.reporter.object(id, leader_epoch, objection);
            if objection.committed_offsets() > 0 {
                world.truth.fail(
                    NO_COPY_COSTS_OTHERS,
                    Some(id),
                    format!("broker {} objects: {objection:?}", self.id),
                );
            }
        }
        self.moved(id, world);
        taken.map_err(|error| {
            error.storage().into_iter().for_each(|cause| self.trouble(cause));
            error.code()
        })
    }
}
