//! A leader's end of replication (the shell's `replication::feed`).

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use semel_model::{BrokerEpoch, BrokerId, EpochEnd, LeaderEpoch, Offset, TopicPartition};
use semel_partition::{Error, FlowStart, FollowerPosition, ServedBy};

use super::{Running, in_sync::may_join, partition::TURN};
use crate::{
    Flaw,
    message::{Body, Message, Part, Position},
    world::{StreamId, Timer, World},
};

/// What one partition gets at a time, in bytes.
const PART_BYTES: u32 = 1 << 20;
/// How long news of watermarks alone may wait for a batch to go with.
const WATERMARKS_WAIT: Duration = Duration::from_millis(5);

/// One follower's stream.
pub(super) struct Feed {
    follower: BrokerId,
    life: BrokerEpoch,
    flows: BTreeMap<TopicPartition, Flow>,
    /// Of which there is something to say; whether watermarks alone may wait.
    news: BTreeMap<TopicPartition, bool>,
    ends: Vec<Part>,
    /// When it will speak next.
    speaks_at: Option<Duration>,
}

/// What is sent of one partition.
#[derive(Clone, Copy)]
struct Flow {
    number: u64,
    leader_epoch: LeaderEpoch,
    next: Offset,
    /// The watermarks that the follower was told last.
    told: (Offset, Offset, Offset),
}

impl Feed {
    fn wake(&mut self, stream: StreamId, me: crate::world::NodeId, wait: Duration, world: &mut World) {
        let at = world.now + wait;
        if self.speaks_at.is_none_or(|planned| planned > at) {
            self.speaks_at = Some(at);
            world.timer(me, wait, Timer::Feed(stream));
        }
    }

    fn finish(&mut self, partition: TopicPartition, flow: u64, body: Body) {
        self.flows.remove(&partition);
        self.ends.push(Part { partition, flow, body });
    }
}

impl Running {
    pub(super) fn news_for_followers(&mut self, id: TopicPartition, world: &mut World) {
        for (stream, feed) in &mut self.feeds {
            if feed.flows.contains_key(&id) {
                feed.news.entry(id).or_insert(true);
                feed.wake(*stream, self.me, TURN, world);
            }
        }
    }

    pub(super) fn hear(
        &mut self,
        stream: StreamId,
        follower: BrokerId,
        life: BrokerEpoch,
        positions: Vec<Position>,
        world: &mut World,
    ) {
        self.feeds.entry(stream).or_insert_with(|| Feed {
            follower,
            life,
            flows: BTreeMap::new(),
            news: BTreeMap::new(),
            ends: Vec::new(),
            speaks_at: None,
        });
        for position in positions {
            let heard = self.position(stream, position, world);
            let Some(feed) = self.feeds.get_mut(&stream) else { return };
            if let Err(error) = heard {
                world.history.note(world.now, Some(self.me), Some(position.partition), || {
                    format!("position of broker {follower} refused: {error}")
                });
                feed.finish(position.partition, position.flow, Body::Failed);
            }
            feed.wake(stream, self.me, TURN, world);
        }
    }

    fn position(&mut self, stream: StreamId, position: Position, world: &mut World) -> Result<(), Error> {
        let id = position.partition;
        let now = world.wall(self.me);
        let Some(feed) = self.feeds.get_mut(&stream) else { return Ok(()) };
        if position.ended {
            feed.flows.remove(&id);
            return Ok(());
        }
        let hosted = self.partitions.get_mut(&id).ok_or(Error::NotLeaderOrFollower)?;
        let replica = &hosted.store.replica;
        let at = FollowerPosition {
            broker_epoch: feed.life,
            leader_epoch: position.leader_epoch,
            log_end_offset: position.log_end_offset,
            flushed_end: position.flushed_end,
        };
        if let Some(last_epoch) = position.last_epoch {
            replica.validate_fetch_epoch(Some(at.leader_epoch), ServedBy::Leader)?;
            let tip = EpochEnd { leader_epoch: last_epoch, end_offset: at.log_end_offset };
            let start = if !world.has(Flaw::CutByLength) {
                hosted.store.compare(tip)
            } else if tip.end_offset <= hosted.store.tip().end_offset {
                FlowStart::Agrees
            } else {
                FlowStart::Diverges(hosted.store.tip())
            };
            world.history.note(world.now, Some(self.me), Some(id), || {
                format!("broker {} begins at {tip:?}: {start:?}", feed.follower)
            });
            match start {
                FlowStart::Agrees => {
                    let flow = Flow {
                        number: position.flow,
                        leader_epoch: at.leader_epoch,
                        next: at.log_end_offset,
                        told: (Offset(-1), Offset(-1), Offset(-1)),
                    };
                    feed.flows.insert(id, flow);
                    feed.news.insert(id, true);
                }
                FlowStart::Diverges(end) => {
                    feed.finish(id, position.flow, Body::Diverges(end));
                    return Ok(());
                }
                FlowStart::StartOver(offset) => {
                    feed.finish(id, position.flow, Body::StartOver(offset));
                    return Ok(());
                }
            }
        } else if feed.flows.get(&id).is_none_or(|flow| flow.number != position.flow) {
            // Of a flow that is over: the follower has been told, or will be.
            return Ok(());
        }
        let follower = feed.follower;
        let replica = &mut hosted.store.replica;
        replica.follower_fetched(follower, at, now)?;
        let is_in_sync = replica.isr().is_some_and(|isr| isr.contains(&follower));
        let image = self.controllers.session.image();
        let may_join = |broker, life| may_join(image, id, broker, life);
        if !is_in_sync && replica.isr_change(now, world.settings.lag_max, &may_join).is_some() {
            self.isr.consider(id);
        }
        self.moved(id, world);
        Ok(())
    }

    /// Sends the follower what there is.
    pub(super) fn speak(&mut self, stream: StreamId, world: &mut World) {
        let Some(feed) = self.feeds.get_mut(&stream) else { return };
        if feed.speaks_at.is_none_or(|at| at > world.now) {
            return;
        }
        feed.speaks_at = None;
        let mut parts = std::mem::take(&mut feed.ends);
        for (id, is_patient) in std::mem::take(&mut feed.news) {
            let Some(flow) = feed.flows.get_mut(&id) else { continue };
            let due = match self.partitions.get(&id) {
                Some(hosted) => part(&hosted.store, flow, is_patient),
                None => Err(Error::NotLeaderOrFollower),
            };
            match due {
                Ok(Due::Nothing) => {}
                Ok(Due::Watermarks) => {
                    feed.news.insert(id, false);
                    feed.wake(stream, self.me, WATERMARKS_WAIT, world);
                }
                Ok(Due::Part(body, more_follows)) => {
                    parts.push(Part { partition: id, flow: flow.number, body });
                    if more_follows {
                        feed.news.insert(id, true);
                        feed.wake(stream, self.me, TURN, world);
                    }
                }
                Err(_) => {
                    let number = flow.number;
                    feed.flows.remove(&id);
                    parts.push(Part { partition: id, flow: number, body: Body::Failed });
                }
            }
        }
        if !parts.is_empty() {
            world.send(self.me, stream, Message::Parts(parts));
        }
    }
}

enum Due {
    Part(Body, bool),
    /// They alone have moved.
    Watermarks,
    Nothing,
}

fn part(
    store: &semel_store::Store<semel_env::sim::SimDisk>,
    flow: &mut Flow,
    is_patient: bool,
) -> Result<Due, Error> {
    let replica = &store.replica;
    replica.validate_fetch_epoch(Some(flow.leader_epoch), ServedBy::Leader)?;
    let log_end_offset = replica.log_end_offset();
    // A compacted log is small here, and its copy must take long enough for a leader to fail meanwhile.
    let is_compacted = store.log.config().cleanup_policy.compact;
    let slice =
        store.read_for_follower(flow.next, if is_compacted { 200 } else { PART_BYTES }).map_err(|_| {
            Error::OffsetOutOfRange {
                offset: flow.next,
                log_start_offset: replica.log_start_offset(),
                log_end_offset,
            }
        })?;
    let (high_watermark, log_start_offset) = (replica.high_watermark(), replica.log_start_offset());
    let replicated_end = if is_compacted { replica.replicated_end() } else { Offset::ZERO };
    let watermarks = (high_watermark, log_start_offset, replicated_end);
    let batches = if !slice.is_empty() {
        slice.read().map_err(|_| Error::KafkaStorageError)?
    } else if watermarks == flow.told {
        return Ok(Due::Nothing);
    } else if is_patient {
        return Ok(Due::Watermarks);
    } else {
        Bytes::new()
    };
    flow.next = slice.next_offset;
    flow.told = watermarks;
    let more_follows = flow.next < log_end_offset;
    Ok(Due::Part(Body::Batches { batches, high_watermark, log_start_offset, replicated_end }, more_follows))
}
