//! `ReplicationService`: a leader's end. Batches go to a follower as soon as they are in the log, without being asked for
//! one by one; what the follower says meanwhile moves the high watermark.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use semel_kafka_wire::ErrorCode;
use semel_model::{
    BrokerEpoch, BrokerId, EpochEnd, LeaderEpoch, Millis, Offset, PartitionIndex, TopicPartition,
};
use semel_partition::{
    FlowStart, FollowerPosition,
    alter_partition::may_join,
    feed::{self, Delivery, OFFSETS_LINGER},
    fetcher::KeysEnd,
};
use semel_proto::{
    internal::v1::{
        ReplicaPart, ReplicaPosition, ReplicateRequest, ReplicateResponse,
        replica_part::{Divergence, End},
        replication_service_server::ReplicationService,
    },
    metadata::{topic_id, topic_id_bytes},
};
use tokio::{
    sync::mpsc,
    time::{Instant, Sleep},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use crate::{
    DeferredWakeups, Failure, Fed, Inbox, Integrity, KeyExport, Partition, ProducerTransfer, Subscription,
    Update, replication::leader::Leader, storage_failure,
};

/// What one partition gets at a time, in bytes: others shall have their turn. A larger batch goes all the same.
const PART_BYTES: u32 = 1 << 20;
/// A message is sent once it holds this much, in bytes.
const MESSAGE_BYTES: usize = 1 << 20;
/// Messages that wait for the connection.
const MESSAGES_WAITING: usize = 2;
/// Reads beyond this size may meet a disk: they leave the network's threads alone.
const READ_IN_PLACE: u32 = 256 << 10;
/// How long a throttled partition is left alone at a time.
const HELD_BACK_MAX: Duration = Duration::from_secs(1);

/// The gRPC service.
#[derive(Clone)]
pub struct Replication {
    /// Fails while the broker starts or stops.
    pub leader: Arc<dyn Fn() -> Result<Arc<Leader>, Failure> + Send + Sync>,
    /// Ends the streams.
    pub closed: CancellationToken,
}

#[tonic::async_trait]
impl ReplicationService for Replication {
    type ReplicateStream = ReceiverStream<Result<ReplicateResponse, Status>>;

    async fn replicate(
        &self,
        request: Request<Streaming<ReplicateRequest>>,
    ) -> Result<Response<Self::ReplicateStream>, Status> {
        let leader = (self.leader)()?;
        let mut positions = request.into_inner();
        let Some(first) = positions.message().await? else {
            return Err(
                Failure::new(ErrorCode::InvalidRequest, "a follower must identify itself first").into()
            );
        };
        let feed = Arc::new(Feed {
            leader,
            follower: BrokerId(first.broker_id),
            life: BrokerEpoch(first.broker_epoch),
            inbox: Arc::default(),
            flows: Mutex::default(),
            ends: Mutex::default(),
        });
        let (messages, receiver) = mpsc::channel(MESSAGES_WAITING);
        let closed = self.closed.clone();
        tokio::spawn(async move {
            feed.hear(first.positions);
            tokio::select! {
                ended = feed.listen(positions) => {
                    tracing::debug!(follower = %feed.follower, ?ended, "follower's stream ended");
                }
                () = feed.speak(&messages) => {}
                () = closed.cancelled() => {}
            }
            feed.end();
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

/// One follower's stream.
struct Feed {
    leader: Arc<Leader>,
    follower: BrokerId,
    life: BrokerEpoch,
    inbox: Arc<Inbox>,
    flows: Mutex<BTreeMap<TopicPartition, Flow>>,
    /// Flows that ended or never began, for the next message.
    ends: Mutex<Vec<ReplicaPart>>,
}

/// What is sent of one partition.
struct Flow {
    core: feed::Flow,
    partition: Arc<Partition>,
    subscription: Arc<Subscription>,
    /// Bytes of batches sent in this flow, and how many the follower takes; `None`: no limit.
    sent: u64,
    take_max: Option<u64>,
    /// Under a throttle that spares new records: the log's last size, and the bytes by which it has grown that are yet to be spared.
    size: Option<u64>,
    produced: u64,
    /// The snapshot of idempotency keys that is sent in place of batches.
    export: Option<Arc<Mutex<KeyExport>>>,
    /// For the first part: the producers of deleted batches.
    producers: Bytes,
}

impl Feed {
    async fn listen(&self, mut positions: Streaming<ReplicateRequest>) -> Result<(), Status> {
        while let Some(message) = positions.message().await? {
            self.hear(message.positions);
        }
        Ok(())
    }

    fn hear(&self, positions: Vec<ReplicaPosition>) {
        let _wakeups = DeferredWakeups::begin();
        for position in positions {
            let Ok(topic) = topic_id(&position.topic_id) else { continue };
            let id = TopicPartition { topic, partition: PartitionIndex(position.partition) };
            if let Err(failure) = self.position(id, &position) {
                self.finish(id, position.flow, End::Error(failure.to_grpc()));
            }
        }
    }

    fn position(&self, id: TopicPartition, position: &ReplicaPosition) -> Result<(), Failure> {
        let at = FollowerPosition {
            broker_epoch: self.life,
            leader_epoch: LeaderEpoch(position.leader_epoch),
            log_end_offset: Offset(position.log_end_offset),
            flushed_end: Offset(position.flushed_end),
        };
        if position.ended {
            self.drop_flow(id);
            return Ok(());
        }
        let (partition, core) = match position.last_epoch {
            Some(last) => {
                let partition = self.leader.partitions.by_id(id)?;
                let tip = EpochEnd { leader_epoch: LeaderEpoch(last), end_offset: at.log_end_offset };
                let damaged_end = Offset(position.damaged_end);
                let producers =
                    ProducerTransfer(&partition).export(self.follower, damaged_end, at.log_end_offset);
                let core =
                    feed::Flow::new(position.flow, &at).with_keys(keys_end(position)).lacking_producers(
                        position.lacks_producers
                            && !producers.is_empty()
                            && !partition.waits_for(self.follower),
                    );
                match partition.start_flow(Some(self.follower), at.leader_epoch, tip)? {
                    FlowStart::Agrees => self.begin(id, core, &partition, position.take_max, producers),
                    FlowStart::Diverges(end) => {
                        let end = Divergence {
                            leader_epoch: end.leader_epoch.get(),
                            end_offset: end.end_offset.get(),
                        };
                        self.finish(id, position.flow, End::Diverges(end));
                        return Ok(());
                    }
                    FlowStart::StartOver(offset) => {
                        self.finish(id, position.flow, End::StartOverAt(offset.get()));
                        return Ok(());
                    }
                }
                (partition, core)
            }
            None => match self.flows.lock().get_mut(&id) {
                Some(flow) if flow.core.number == position.flow => {
                    if flow.take_max != position.take_max {
                        flow.take_max = position.take_max;
                        flow.subscription.tell();
                    }
                    if !position.lacks_producers {
                        flow.core = flow.core.lacking_producers(false);
                    }
                    (flow.partition.clone(), flow.core)
                }
                // Of a flow that is over: the follower has been told, or will be.
                _ => return Ok(()),
            },
        };
        let leader = &self.leader;
        let may_join = |broker, life| may_join(&leader.membership.metadata.image(), id, broker, life);
        let start = position.durable_log_start_offset.map(Offset);
        let wants_isr_change = partition.follower_is_at(
            self.follower,
            core.counted(at),
            start,
            leader.clock.now(),
            leader.isr.lag_max(),
            &may_join,
        )?;
        if wants_isr_change {
            self.leader.isr.consider(&partition);
        }
        Ok(())
    }

    fn begin(
        &self,
        id: TopicPartition,
        core: feed::Flow,
        partition: &Arc<Partition>,
        take_max: Option<u64>,
        producers: Bytes,
    ) {
        self.drop_flow(id);
        let subscription = self.inbox.subscribe(id);
        partition.subscribe(&subscription);
        let flow = Flow {
            core,
            partition: partition.clone(),
            subscription: subscription.clone(),
            sent: 0,
            take_max,
            size: None,
            produced: 0,
            export: None,
            producers,
        };
        self.flows.lock().insert(id, flow);
        subscription.tell();
    }

    fn drop_flow(&self, id: TopicPartition) {
        if let Some(flow) = self.flows.lock().remove(&id) {
            flow.partition.unsubscribe(&flow.subscription);
        }
    }

    /// Tells the follower how a flow ended.
    fn finish(&self, id: TopicPartition, flow: u64, end: End) {
        self.drop_flow(id);
        self.ends.lock().push(ReplicaPart {
            topic_id: topic_id_bytes(id.topic),
            partition: id.partition.get(),
            flow,
            end: Some(end),
            ..Default::default()
        });
        self.inbox.nudge();
    }

    fn end(&self) {
        for flow in std::mem::take(&mut *self.flows.lock()).into_values() {
            flow.partition.unsubscribe(&flow.subscription);
        }
    }

    /// Sends what there is, until the follower has gone.
    async fn speak(&self, messages: &mpsc::Sender<Result<ReplicateResponse, Status>>) {
        let mut lingering = Lingering::new();
        // Those that wait for room in this broker's rate, whose turn was last, and when there is room again.
        let mut held_back: BTreeSet<TopicPartition> = BTreeSet::new();
        let mut turn = None;
        let mut room_at = Instant::now();
        loop {
            let (news, in_turn) = tokio::select! {
                updates = self.inbox.news() => (lingering.sort_out(updates), false),
                () = &mut lingering.timer, if !lingering.partitions.is_empty() => (lingering.take(), false),
                () = tokio::time::sleep_until(room_at), if !held_back.is_empty() => {
                    let next = next_after(&held_back, turn);
                    next.map(|id| held_back.remove(&id));
                    (next.map(|id| (id, true)).into_iter().collect(), true)
                }
            };
            let mut message = ReplicateResponse { parts: std::mem::take(&mut *self.ends.lock()) };
            let mut size = 0;
            for (id, patient) in news {
                // One that is written to all the time would leave the others no room.
                if !in_turn && !held_back.is_empty() && self.is_throttled(id) {
                    held_back.insert(id);
                    continue;
                }
                let part = match self.part(id, patient).await {
                    Ok(Due::Part(part)) => part,
                    Ok(Due::Keys(due)) => {
                        // Producers may wait for what is collected, and keys wait for the disk.
                        size = 0;
                        if !message.parts.is_empty()
                            && messages.send(Ok(std::mem::take(&mut message))).await.is_err()
                        {
                            return;
                        }
                        let Some(part) = self.keys_part(id, due).await else { continue };
                        part
                    }
                    Ok(Due::Watermarks) => {
                        lingering.add(id);
                        continue;
                    }
                    Ok(Due::Later(wait)) => {
                        room_at = Instant::now() + wait;
                        held_back.insert(id);
                        continue;
                    }
                    Ok(Due::Nothing) => continue,
                    Err((flow, failure)) => {
                        self.finish(id, flow, End::Error(failure.to_grpc()));
                        continue;
                    }
                };

                if in_turn {
                    turn = Some(id);
                }
                size += part.batches.len() + part.keys.len() + part.producers.len();
                message.parts.push(part);
                if size >= MESSAGE_BYTES {
                    size = 0;
                    if messages.send(Ok(std::mem::take(&mut message))).await.is_err() {
                        return;
                    }
                }
            }
            if !message.parts.is_empty() && messages.send(Ok(message)).await.is_err() {
                return;
            }
        }
    }

    /// Whether this broker holds the follower's copy of a partition back.
    fn is_throttled(&self, id: TopicPartition) -> bool {
        let partition = self.flows.lock().get(&id).map(|flow| flow.partition.clone());
        partition.is_some_and(|one| self.leader.throttle(&one, self.follower).is_some())
    }

    /// What the follower gets of a partition now. With `patient`, watermarks alone are worth no message yet.
    async fn part(&self, id: TopicPartition, patient: bool) -> Result<Due, (u64, Failure)> {
        let (core, partition, export, is_first, patient, taken) = match self.flows.lock().get(&id) {
            Some(flow) => (
                flow.core,
                flow.partition.clone(),
                flow.export.clone(),
                flow.sent == 0,
                patient && flow.producers.is_empty(),
                flow.take_max.map_or(u64::MAX, |max| max.saturating_sub(flow.sent)),
            ),
            None => return Ok(Due::Nothing),
        };
        let feed::Flow { number, leader_epoch, next_offset: next, .. } = core;
        // A partition learns of a new replica before the metadata is published that says whether it is throttled.
        let is_unknown = |state: &semel_metadata::Partition| !state.replicas.contains(&self.follower);
        if is_first && self.leader.membership.metadata.image().partition(id).is_some_and(is_unknown) {
            return Ok(Due::Later(pause(semel_model::Millis(20))));
        }
        let throttled = self.leader.throttle(&partition, self.follower);
        let size = throttled
            .filter(|(throttle, _)| throttle.spares_new_records())
            .map(|_| partition.size_in_bytes());
        let sendable =
            match throttled.map(|(throttle, rate)| throttle.room(rate, self.leader.clock.monotonic())) {
                None => u64::MAX,
                Some(Ok(room)) => room,
                Some(Err(wait)) => return Ok(Due::Later(pause(wait))),
            };
        // The follower may not have heard yet that producers wait for it.
        let is_limited = taken < u64::MAX && !partition.waits_for(self.follower);
        let taken = if is_limited { taken } else { u64::MAX };
        if taken == 0 {
            // The follower says when it takes more.
            return Ok(Due::Nothing);
        }
        let bytes_max = PART_BYTES.min(u32::try_from(taken.min(sendable)).unwrap_or(u32::MAX));
        let keys = |export| Ok(Due::Keys(KeysDue { core, partition: partition.clone(), export, bytes_max }));
        if let Some(export) = export {
            return keys(export);
        }
        // If retention was faster than this follower, where it can go on is told when it begins again.
        let Fed { slice, offsets, log_end_offset, keys_removed_below } =
            partition.feed(leader_epoch, next, bytes_max).map_err(|failure| (number, failure))?;
        if core.ignores_keys(keys_removed_below) {
            // As when one side has not heard of a leadership, the follower begins again in a moment.
            let why = "the leader checks idempotency keys, but the follower does not store them";
            return Err((number, Failure::new(ErrorCode::NotLeaderOrFollower, why)));
        }
        if core.needs_keys(keys_removed_below, offsets.high_watermark) {
            let export = partition.export_keys(leader_epoch).map_err(|failure| (number, failure))?;
            return keys(Arc::new(Mutex::new(export)));
        }
        match core.delivery(slice.is_some(), offsets, patient) {
            Delivery::Never => return Ok(Due::Nothing),
            Delivery::AfterLinger => return Ok(Due::Watermarks),
            Delivery::Now => {}
        }
        let (batches, next) = match slice {
            None => (Default::default(), next),
            Some(slice) => {
                let (is_large, next) = (slice.len > READ_IN_PLACE, slice.next_offset);
                let read = move || Integrity(&partition).read_for_follower(leader_epoch, &slice, is_first);
                let read = if is_large {
                    let read = tokio::task::spawn_blocking(read).await;
                    read.unwrap_or_else(|panic| Err(storage_failure(&std::io::Error::from(panic))))
                } else {
                    read()
                };
                (read.map_err(|failure| (number, failure))?, next)
            }
        };
        let mut flows = self.flows.lock();
        let Some(flow) = flows.get_mut(&id).filter(|flow| flow.core.number == number) else {
            return Ok(Due::Nothing);
        };
        flow.core.sent(next, offsets);
        flow.sent += batches.len() as u64;
        if let Some((throttle, _)) = throttled {
            flow.produced += size
                .zip(std::mem::replace(&mut flow.size, size))
                .map_or(0, |(now, before)| now.saturating_sub(before));
            let spared = flow.produced.min(batches.len() as u64);
            flow.produced -= spared;
            throttle.take(batches.len() as u64 - spared);
        }
        if next < log_end_offset {
            flow.subscription.tell();
        }
        Ok(Due::Part(ReplicaPart {
            topic_id: topic_id_bytes(id.topic),
            partition: id.partition.get(),
            flow: number,
            high_watermark: offsets.high_watermark.get(),
            log_start_offset: offsets.log_start_offset.get(),
            replicated_end: offsets.replicated_end.get(),
            batches,
            producers: std::mem::take(&mut flow.producers),
            ..Default::default()
        }))
    }

    /// The next chunk of a snapshot of idempotency keys. After the last one, or an error, the flow ends.
    async fn keys_part(&self, id: TopicPartition, due: KeysDue) -> Option<ReplicaPart> {
        let KeysDue { core, partition, export, bytes_max } = due;
        let (read_from, now) = (export.clone(), self.leader.clock.now());
        let read =
            move || partition.read_keys(core.leader_epoch, &mut read_from.lock(), bytes_max as usize, now);
        let chunk = tokio::task::spawn_blocking(read)
            .await
            .unwrap_or_else(|panic| Err(storage_failure(&std::io::Error::from(panic))));
        let mut flows = self.flows.lock();
        let flow = flows.get_mut(&id).filter(|flow| flow.core.number == core.number)?;
        let Ok(Some(keys)) = chunk else {
            drop(flows);
            let end = chunk.map_or_else(|failure| End::Error(failure.to_grpc()), |_| End::KeysSent(true));
            self.finish(id, core.number, end);
            return None;
        };
        flow.export = Some(export);
        flow.sent += keys.len() as u64;
        if let Some((throttle, _)) = self.leader.throttle(&flow.partition, self.follower) {
            throttle.take(keys.len() as u64);
        }
        flow.subscription.tell();
        Some(ReplicaPart {
            topic_id: topic_id_bytes(id.topic),
            partition: id.partition.get(),
            flow: core.number,
            keys,
            ..Default::default()
        })
    }
}

fn keys_end(position: &ReplicaPosition) -> KeysEnd {
    match position.keys_end {
        None => KeysEnd::Off,
        Some(..0) => KeysEnd::Missing,
        Some(end) => KeysEnd::At(Offset(end)),
    }
}

/// Partitions with nothing new but their leader's offsets. They go with the next batches of any partition, or after a moment.
struct Lingering {
    partitions: Vec<TopicPartition>,
    timer: Pin<Box<Sleep>>,
}

impl Lingering {
    fn new() -> Self {
        Self { partitions: Vec::new(), timer: Box::pin(tokio::time::sleep(Duration::ZERO)) }
    }

    fn add(&mut self, id: TopicPartition) {
        if self.partitions.is_empty() {
            self.timer.as_mut().reset(Instant::now() + OFFSETS_LINGER);
        }
        self.partitions.push(id);
    }

    /// The partitions to look at now, and for each whether its offsets may still linger.
    fn sort_out(&mut self, updates: Vec<Update>) -> Vec<(TopicPartition, bool)> {
        let urgent = updates.iter().filter(|update| update.is_urgent);
        let mut due: Vec<_> = urgent.map(|update| (update.id, true)).collect();
        updates.iter().filter(|update| !update.is_urgent).for_each(|update| self.add(update.id));
        if !due.is_empty() {
            due.extend(self.take());
        }
        due
    }

    fn take(&mut self) -> Vec<(TopicPartition, bool)> {
        self.partitions.drain(..).map(|id| (id, false)).collect()
    }
}

enum Due {
    Part(ReplicaPart),
    Keys(KeysDue),
    /// They alone have moved.
    Watermarks,
    /// This broker's rate for replicas that are being filled is used up.
    Later(Duration),
    Nothing,
}

/// A chunk of a snapshot of idempotency keys, which is still to be read from the disk.
struct KeysDue {
    core: feed::Flow,
    partition: Arc<Partition>,
    export: Arc<Mutex<KeyExport>>,
    bytes_max: u32,
}

/// The next in a round of turns.
fn next_after(waiting: &BTreeSet<TopicPartition>, turn: Option<TopicPartition>) -> Option<TopicPartition> {
    let behind = turn.and_then(|turn| waiting.range((Bound::Excluded(turn), Bound::Unbounded)).next());
    behind.or_else(|| waiting.first()).copied()
}

/// A long debt is looked at again now and then: the rate may have been raised.
fn pause(wait: Millis) -> Duration {
    Duration::from_millis(u64::try_from(wait.get()).unwrap_or(0)).min(HELD_BACK_MAX)
}

#[cfg(test)]
mod tests {
    use semel_model::TopicId;

    use super::*;

    #[test]
    fn everybody_gets_a_turn() {
        let id =
            |index| TopicPartition { topic: TopicId::from_bytes([1; 16]), partition: PartitionIndex(index) };
        let waiting: BTreeSet<_> = [0, 1, 2].map(id).into();
        let mut turn = None;
        let mut served = Vec::new();
        for _ in 0..4 {
            // Whoever was served has more at once.
            turn = next_after(&waiting, turn);
            served.extend(turn.map(|id| id.partition.get()));
        }
        assert_eq!(served, [0, 1, 2, 0]);
        assert_eq!(next_after(&BTreeSet::new(), turn), None);
    }
}
