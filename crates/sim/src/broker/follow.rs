//! A follower's end of replication (the shell's `replication::follow`).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_model::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use semel_partition::{Error, RoleKind};
use semel_store::FollowError;

use super::{
    Running,
    partition::{Hosted, TURN},
};
use crate::{
    message::{Body, Message, Part, Position},
    world::{StreamId, Timer, World},
};

/// Before a broken stream is opened again, or a flow that one of both was not ready for.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);
/// `replica.fetch.backoff.ms`.
const BACKOFF: Duration = Duration::from_secs(1);

/// The stream from one leader.
#[derive(Default)]
pub(super) struct Fetcher {
    stream: Option<StreamId>,
    open_at: Duration,
    partitions: BTreeMap<TopicPartition, Following>,
    /// Those to begin with, again or for the first time, and when.
    to_begin: BTreeMap<TopicPartition, Duration>,
    /// No longer followed, which the leader has yet to be told.
    left: Vec<TopicPartition>,
    news: BTreeSet<TopicPartition>,
    /// The number of the last flow: none has the number of an earlier one.
    flows: u64,
    is_telling: bool,
}

struct Following {
    leader_epoch: LeaderEpoch,
    /// 0 while it has not begun.
    flow: u64,
    /// What the leader knows to be kept here.
    told: Offset,
}

impl Fetcher {
    fn wake(&mut self, leader: BrokerId, me: crate::world::NodeId, world: &mut World) {
        if !std::mem::replace(&mut self.is_telling, true) {
            world.timer(me, TURN, Timer::Tell(leader));
        }
    }

    fn begin_again(&mut self, id: TopicPartition, at: Duration) {
        if let Some(following) = self.partitions.get_mut(&id) {
            following.flow = 0;
            self.to_begin.insert(id, at);
        }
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
            if Some(*other) != leader && fetcher.partitions.remove(&id).is_some() {
                fetcher.to_begin.remove(&id);
                fetcher.left.push(id);
                fetcher.wake(*other, self.me, world);
            }
        }
        let Some(leader) = leader else { return };
        let fetcher = self.fetchers.entry(leader).or_default();
        if fetcher.partitions.get(&id).is_some_and(|known| known.leader_epoch == leader_epoch) {
            return;
        }
        fetcher.partitions.insert(id, Following { leader_epoch, flow: 0, told: Offset(-1) });
        fetcher.to_begin.insert(id, world.now);
        fetcher.wake(leader, self.me, world);
    }

    pub(super) fn news_for_leader(&mut self, id: TopicPartition, world: &mut World) {
        let found = self.fetchers.iter_mut().find(|(_, fetcher)| fetcher.partitions.contains_key(&id));
        if let Some((leader, fetcher)) = found {
            fetcher.news.insert(id);
            fetcher.wake(*leader, self.me, world);
        }
    }

    pub(super) fn tend_fetchers(&mut self, world: &mut World) {
        for (leader, fetcher) in &mut self.fetchers {
            if fetcher.stream.is_none() && !fetcher.partitions.is_empty() && world.now >= fetcher.open_at {
                fetcher.stream = Some(world.open(self.me, world.broker(*leader)));
                fetcher.left.clear();
                let partitions: Vec<_> = fetcher.partitions.keys().copied().collect();
                for id in partitions {
                    fetcher.begin_again(id, world.now);
                }
            }
            if fetcher.to_begin.values().any(|at| *at <= world.now) {
                fetcher.wake(*leader, self.me, world);
            }
        }
    }

    /// All streams begin again.
    pub(super) fn follow_anew(&mut self, world: &mut World) {
        for fetcher in self.fetchers.values_mut() {
            if let Some(stream) = fetcher.stream.take() {
                world.close(self.me, stream);
                fetcher.open_at = world.now + RECONNECT_PAUSE;
            }
        }
    }

    pub(super) fn fetcher_broken(&mut self, stream: StreamId, world: &World) {
        for fetcher in self.fetchers.values_mut().filter(|fetcher| fetcher.stream == Some(stream)) {
            fetcher.stream = None;
            fetcher.open_at = world.now + RECONNECT_PAUSE;
        }
    }

    /// Tells the leader what it has to know now.
    pub(super) fn tell(&mut self, leader: BrokerId, world: &mut World) {
        let Some(fetcher) = self.fetchers.get_mut(&leader) else { return };
        fetcher.is_telling = false;
        let Some(stream) = fetcher.stream else { return };
        let Fetcher { partitions, to_begin, left, news, flows, .. } = fetcher;
        let mut positions: Vec<Position> = std::mem::take(left)
            .into_iter()
            .filter(|id| !partitions.contains_key(id))
            .map(|partition| Position {
                partition,
                flow: 0,
                leader_epoch: LeaderEpoch::NONE,
                log_end_offset: Offset::ZERO,
                flushed_end: Offset::ZERO,
                last_epoch: None,
                ended: true,
            })
            .collect();
        let due: Vec<_> = to_begin.iter().filter(|(_, at)| **at <= world.now).map(|(id, _)| *id).collect();
        for id in due {
            to_begin.remove(&id);
            let Some(following) = partitions.get_mut(&id) else { continue };
            let Some(hosted) = at_leader(&self.partitions, id, following.leader_epoch) else { continue };
            *flows += 1;
            following.flow = *flows;
            following.told = hosted.kept_end();
            let last_epoch = Some(hosted.store.tip().leader_epoch);
            positions.push(Position { last_epoch, ..position(id, following, hosted) });
        }
        for id in std::mem::take(news) {
            let Some(following) = partitions.get_mut(&id).filter(|known| known.flow != 0) else { continue };
            let Some(hosted) = at_leader(&self.partitions, id, following.leader_epoch) else { continue };
            // What is written and not kept yet is no news to a leader.
            if hosted.kept_end() != following.told {
                following.told = hosted.kept_end();
                positions.push(position(id, following, hosted));
            }
        }
        if !positions.is_empty() {
            let message = Message::Positions(self.id, self.registration.epoch, positions);
            world.send(self.me, stream, message);
        }
    }

    pub(super) fn take(&mut self, stream: StreamId, parts: Vec<Part>, world: &mut World) {
        let found = self.fetchers.iter().find(|(_, fetcher)| fetcher.stream == Some(stream));
        let Some(leader) = found.map(|(leader, _)| *leader) else { return };
        for part in parts {
            let id = part.partition;
            let following = self.fetchers.get(&leader).and_then(|fetcher| fetcher.partitions.get(&id));
            let Some(leader_epoch) =
                following.filter(|known| known.flow == part.flow).map(|known| known.leader_epoch)
            else {
                continue;
            };
            let pause = self.take_part(id, leader_epoch, part.body, world);
            if let (Some(pause), Some(fetcher)) = (pause, self.fetchers.get_mut(&leader)) {
                fetcher.begin_again(id, world.now + pause);
                fetcher.wake(leader, self.me, world);
            }
        }
    }

    /// `Some` if the flow has to begin again, after so long.
    fn take_part(
        &mut self,
        id: TopicPartition,
        leader_epoch: LeaderEpoch,
        body: Body,
        world: &mut World,
    ) -> Option<Duration> {
        let now = world.wall(self.me);
        let hosted = self.partitions.get_mut(&id)?;
        let replica = &hosted.store.replica;
        if replica.role() != RoleKind::Follower || replica.leader_epoch() != leader_epoch {
            return Some(RECONNECT_PAUSE);
        }
        let from = replica.log_end_offset();
        let (taken, pause) = match body {
            Body::Batches { batches, high_watermark, log_start_offset, replicated_end } => {
                hosted.store.replica.leader_replicated_end(replicated_end);
                let taken = hosted.store.replicate(&batches, now);
                let taken = taken
                    .and_then(|()| hosted.store.leader_moved(high_watermark, log_start_offset).map(drop));
                (taken, None)
            }
            // A sync that is under way is waited for: it would be of what is cut off.
            Body::Diverges(end) => {
                self.has_ended |= hosted.finish_flush(world).is_err();
                (hosted.store.diverged(end, now), Some(Duration::ZERO))
            }
            Body::StartOver(offset) => {
                self.has_ended |= hosted.finish_flush(world).is_err();
                (hosted.store.start_over(offset, now), Some(Duration::ZERO))
            }
            Body::Failed => (Ok(()), Some(RECONNECT_PAUSE)),
        };
        let to = hosted.store.tip();
        world.history.note(world.now, Some(self.me), Some(id), || {
            let high_watermark = hosted.store.replica.high_watermark();
            format!("followed from {from} to {to:?}, high watermark {high_watermark}: {taken:?}")
        });
        self.moved(id, world);
        match taken {
            Ok(()) => pause,
            Err(FollowError::Refused(Error::UnknownLeaderEpoch { .. } | Error::NotLeaderOrFollower)) => {
                Some(RECONNECT_PAUSE)
            }
            Err(error) => {
                if let Some(cause) = error.storage() {
                    self.trouble(cause);
                }
                Some(BACKOFF)
            }
        }
    }
}

/// The replica, if it follows the leader of that epoch.
fn at_leader(
    partitions: &BTreeMap<TopicPartition, Hosted>,
    id: TopicPartition,
    leader_epoch: LeaderEpoch,
) -> Option<&Hosted> {
    partitions.get(&id).filter(|hosted| {
        let replica = &hosted.store.replica;
        replica.role() == RoleKind::Follower && replica.leader_epoch() == leader_epoch
    })
}

fn position(partition: TopicPartition, following: &Following, hosted: &Hosted) -> Position {
    Position {
        partition,
        flow: following.flow,
        leader_epoch: following.leader_epoch,
        log_end_offset: hosted.store.tip().end_offset,
        flushed_end: hosted.store.replica.flushed_end(),
        last_epoch: None,
        ended: false,
    }
}
