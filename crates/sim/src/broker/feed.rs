//! A leader's end of replication (the shell's `replication::feed`).

use std::{collections::BTreeMap, time::Duration};

use semel_env::sim::SimDisk;
use semel_log::{ReadError, keys::KeyExport};
use semel_model::{BrokerEpoch, BrokerId, TopicPartition};
use semel_partition::{
    Error, FlowStart, FollowerPosition, ServedBy,
    alter_partition::may_join,
    feed::{Delivery, Flow, OFFSETS_LINGER},
    fetcher::{FollowerOffsets, Report},
};
use semel_store::{Fed, read::FetchError};

use super::{Running, partition::TURN};
use crate::{
    Flaw,
    message::{Body, Message, Part},
    world::{StreamId, Timer, World},
};

/// What one partition gets at a time, in bytes.
const PART_BYTES: u32 = 1 << 20;

/// A snapshot of keys is small here, and must take long enough for something to happen meanwhile.
const KEYS_BYTES: usize = 4 << 10;
const KEYS_PAUSE: Duration = Duration::from_millis(20);

/// One follower's stream.
pub(super) struct Feed {
    follower: BrokerId,
    life: BrokerEpoch,
    flows: BTreeMap<TopicPartition, Flow>,
    /// The snapshots of keys that flows send in place of batches.
    exports: BTreeMap<TopicPartition, KeyExport<SimDisk>>,
    /// Of which there is something to say; whether watermarks alone may wait.
    news: BTreeMap<TopicPartition, bool>,
    ends: Vec<Part>,
    /// When it will speak next.
    speaks_at: Option<Duration>,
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
        self.drop_flow(partition);
        self.ends.push(Part { partition, flow, body });
    }

    fn drop_flow(&mut self, partition: TopicPartition) -> Option<Flow> {
        self.exports.remove(&partition);
        self.flows.remove(&partition)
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
        reports: Vec<(TopicPartition, Report)>,
        world: &mut World,
    ) {
        self.feeds.entry(stream).or_insert_with(|| Feed {
            follower,
            life,
            flows: BTreeMap::new(),
            exports: BTreeMap::new(),
            news: BTreeMap::new(),
            ends: Vec::new(),
            speaks_at: None,
        });
        for (id, report) in reports {
            let (flow, heard) = match report {
                Report::Begin(flow, offsets) => (flow, self.position(stream, id, flow, offsets, true, world)),
                Report::Progress(flow, offsets) => {
                    (flow, self.position(stream, id, flow, offsets, false, world))
                }
                Report::End => {
                    self.feeds.entry(stream).and_modify(|feed| _ = feed.drop_flow(id));
                    continue;
                }
            };
            let Some(feed) = self.feeds.get_mut(&stream) else { return };
            if let Err(error) = heard {
                world.history.note(world.now, Some(self.me), Some(id), || {
                    format!("position of broker {follower} refused: {error}")
                });
                feed.finish(id, flow, Body::Failed(error.code()));
            }
            feed.wake(stream, self.me, TURN, world);
        }
    }

    pub(super) fn has_producers(&mut self, stream: StreamId, id: TopicPartition, number: u64) {
        let flow = self.feeds.get_mut(&stream).and_then(|feed| feed.flows.get_mut(&id));
        if let Some(flow) = flow.filter(|flow| flow.number == number) {
            *flow = flow.lacking_producers(false);
        }
    }

    fn position(
        &mut self,
        stream: StreamId,
        id: TopicPartition,
        number: u64,
        FollowerOffsets { leader_epoch, tip, flushed_end, keys_end, .. }: FollowerOffsets,
        begins: bool,
        world: &mut World,
    ) -> Result<(), Error> {
        let Some(feed) = self.feeds.get_mut(&stream) else { return Ok(()) };
        if !begins && feed.flows.get(&id).is_none_or(|flow| flow.number != number) {
            return Ok(());
        }
        let Some(hosted) = self.partitions.get_mut(&id) else { return Err(self.not_hosted(id)) };
        let at = FollowerPosition {
            broker_epoch: feed.life,
            leader_epoch,
            log_end_offset: tip.end_offset,
            flushed_end,
        };
        if begins {
            let mut start = hosted.store.start_flow(Some(feed.follower), leader_epoch, tip)?;
            if world.has(Flaw::CutByLength) {
                let own = hosted.store.tip();
                start = if tip.end_offset <= own.end_offset {
                    FlowStart::Agrees
                } else {
                    FlowStart::Diverges(own)
                };
            }
            world.history.note(world.now, Some(self.me), Some(id), || {
                format!("broker {} begins at {tip:?}, keys {keys_end:?}: {start:?}", feed.follower)
            });
            let end = match start {
                FlowStart::Agrees => None,
                FlowStart::Diverges(end) => Some(Body::Diverges(end)),
                FlowStart::StartOver(offset) => Some(Body::StartOver(offset)),
            };
            if let Some(end) = end {
                feed.finish(id, number, end);
                return Ok(());
            }
            feed.drop_flow(id);
            let (replica, mut flow) = (&hosted.store.replica, Flow::new(number, &at).with_keys(keys_end));
            if replica.tier.is_in_use()
                && let rows = replica.producers_for(feed.follower, semel_model::Offset::ZERO, tip.end_offset)
                && !rows.is_empty()
            {
                flow = flow.lacking_producers(!replica.waits_for(feed.follower));
                feed.ends.push(Part { partition: id, flow: number, body: Body::Producers(rows) });
            }
            feed.flows.insert(id, flow);
            feed.news.insert(id, true);
        }
        let at = feed.flows.get(&id).map_or(at, |flow| flow.counted(at));
        let (now, image) = (world.wall(self.me), self.controllers.session.image());
        let may_join = |broker, epoch| may_join(image, id, broker, epoch);
        if hosted
            .store
            .replica
            .follower_is_at(feed.follower, at, now, world.settings.lag_max, &may_join)?
            .wants_isr_change
        {
            self.isr.to_check.insert(id);
        }
        self.moved(id, world);
        Ok(())
    }

    /// Sends the follower what there is.
    pub(super) fn speak(&mut self, stream: StreamId, world: &mut World) {
        let Some(feed) = self.feeds.get_mut(&stream) else { return };
        if feed.speaks_at.take_if(|at| *at <= world.now).is_none() {
            return;
        }
        let mut parts = std::mem::take(&mut feed.ends);
        for (id, may_linger) in std::mem::take(&mut feed.news) {
            match self.part(stream, id, may_linger, world) {
                Ok(part) => parts.extend(part),
                Err(error) => {
                    self.fetch_failed(&error);
                    let ended = self.feeds.get_mut(&stream).and_then(|feed| feed.drop_flow(id));
                    parts.extend(ended.map(|flow| Part {
                        partition: id,
                        flow: flow.number,
                        body: Body::Failed(error.code()),
                    }));
                }
            }
        }
        if !parts.is_empty() {
            world.send(self.me, stream, Message::Parts(parts));
        }
    }

    fn part(
        &mut self,
        stream: StreamId,
        id: TopicPartition,
        may_linger: bool,
        world: &mut World,
    ) -> Result<Option<Part>, FetchError> {
        let Some(feed) = self.feeds.get_mut(&stream) else { return Ok(None) };
        let Some(flow) = feed.flows.get_mut(&id) else { return Ok(None) };
        let store = &mut self.partitions.get_mut(&id).ok_or(Error::NotLeaderOrFollower)?.store;
        // A compacted log is small here, and its copy must take long enough for a leader to fail meanwhile.
        let max_bytes = if store.log.config().cleanup_policy.compact { 200 } else { PART_BYTES };
        if feed.exports.contains_key(&id) {
            return self.keys_part(stream, id, world);
        }
        let Fed { slice, offsets, log_end_offset, keys_removed_below } =
            store.feed(flow.leader_epoch, flow.next_offset, max_bytes)?;
        if flow.needs_keys(keys_removed_below, offsets.high_watermark) {
            feed.exports.insert(id, store.export_keys(flow.leader_epoch)?);
            return self.keys_part(stream, id, world);
        }
        match flow.delivery(slice.is_some(), offsets, may_linger) {
            Delivery::Never => Ok(None),
            Delivery::AfterLinger => {
                feed.news.insert(id, false);
                feed.wake(stream, self.me, OFFSETS_LINGER, world);
                Ok(None)
            }
            Delivery::Now => {
                let batches = slice.as_ref().map(|slice| slice.read()).transpose();
                let batches = batches.map_err(|_| Error::KafkaStorageError)?.unwrap_or_default();
                flow.sent(slice.map_or(flow.next_offset, |slice| slice.next_offset), offsets);
                let part = Part { partition: id, flow: flow.number, body: Body::Batches(batches, offsets) };
                if flow.next_offset < log_end_offset {
                    feed.news.insert(id, true);
                    feed.wake(stream, self.me, TURN, world);
                }
                Ok(Some(part))
            }
        }
    }

    /// The next chunk of the snapshot that a flow sends, or its end.
    fn keys_part(
        &mut self,
        stream: StreamId,
        id: TopicPartition,
        world: &mut World,
    ) -> Result<Option<Part>, FetchError> {
        let Some(feed) = self.feeds.get_mut(&stream) else { return Ok(None) };
        let (Some(flow), Some(export)) = (feed.flows.get(&id).copied(), feed.exports.get_mut(&id)) else {
            return Ok(None);
        };
        let chunk = export.next_chunk(KEYS_BYTES, world.wall(self.me)).map_err(ReadError::from)?;
        let store = &self.partitions.get(&id).ok_or(Error::NotLeaderOrFollower)?.store;
        store.replica.validate_fetch_epoch(Some(flow.leader_epoch), ServedBy::Leader)?;
        if chunk.is_some() {
            feed.news.insert(id, true);
            feed.wake(stream, self.me, KEYS_PAUSE, world);
        } else {
            feed.drop_flow(id);
        }
        Ok(Some(Part { partition: id, flow: flow.number, body: chunk.map_or(Body::KeysSent, Body::Keys) }))
    }
}
