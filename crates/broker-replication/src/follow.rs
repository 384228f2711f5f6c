//! A follower's end: this broker follows each other one by a few streams, and writes what comes into its logs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use semel_broker_membership::{Membership, MetadataCache, Registration};
use semel_broker_replicas::{
    Failure, Inbox, LeaderOffsets, Partition, ReplicaFetchers, Subscription, Whereabouts,
};
use semel_env::Clock;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    ClusterImage,
    config::broker::{NUM_REPLICA_FETCHERS, REPLICA_FETCH_BACKOFF_MS},
};
use semel_model::{BrokerId, EpochEnd, LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use semel_partition::throttle::Allowance;
use semel_proto::{
    internal::v1::{
        ReplicaPart, ReplicaPosition, ReplicateRequest, ReplicateResponse, replica_part::End,
        replication_service_client::ReplicationServiceClient,
    },
    metadata::{topic_id, topic_id_bytes},
};
use semel_service::{
    grpc::{ChannelConfig, channel},
    shutdown::ShutdownTracker,
};
use tokio::{
    runtime::Handle,
    sync::mpsc,
    time::{Instant, MissedTickBehavior},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use crate::throttle::{Side, Throttle};

/// Messages to a leader that wait for the connection. Leaders read them whatever else they do.
const MESSAGES_WAITING: usize = 16;
/// Before a broken stream is opened again; a leader that is gone is replaced by the controller meanwhile.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);
/// How long a leader may take to accept a stream.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// After a panic, before a stream is begun anew.
const PANIC_PAUSE: Duration = Duration::from_secs(1);
/// How often a leader is told again where a follower is that is not in sync: whatever it missed, it hears then.
const REMINDER: Duration = Duration::from_secs(5);
/// How often throttled replicas may be granted more.
const GRANTS: Duration = Duration::from_millis(50);
/// Where a follower is before it has said so.
const NOTHING_TOLD: (Offset, Offset, Offset) = (Offset(-1), Offset(-1), Offset(-1));

/// All that this broker follows.
pub struct Fetchers {
    common: Arc<Common>,
    /// By leader, and the number of the stream.
    streams: Mutex<BTreeMap<(BrokerId, usize), Arc<Fetcher>>>,
    /// `num.replica.fetchers`.
    per_leader: AtomicUsize,
    runtime: Handle,
    tasks: ShutdownTracker,
}

/// What every stream needs.
struct Common {
    me: BrokerId,
    registration: Registration,
    metadata: Arc<MetadataCache>,
    clock: Arc<dyn Clock>,
    /// `replica.fetch.backoff.ms`.
    backoff: Duration,
    stop: CancellationToken,
    /// What replicas here that are being filled take.
    taking: Throttle,
}

/// One stream from one leader.
struct Fetcher {
    common: Arc<Common>,
    leader: BrokerId,
    inbox: Arc<Inbox>,
    followed: Mutex<Followed>,
}

#[derive(Default)]
struct Followed {
    partitions: BTreeMap<TopicPartition, Following>,
    /// Those to begin with, again or for the first time, and when.
    to_begin: BTreeSet<(Instant, TopicPartition)>,
    /// No longer followed, which the leader has yet to be told.
    left: Vec<TopicPartition>,
    /// The number of the last flow: none has the number of an earlier one.
    flows: u64,
    /// Those whose leaders send only what they were granted.
    throttled: BTreeSet<TopicPartition>,
}

struct Following {
    partition: Weak<Partition>,
    subscription: Arc<Subscription>,
    leader_epoch: LeaderEpoch,
    /// 0 while it has not begun.
    flow: u64,
    /// The end of the log, the end of what is synced, and the durable log start, as the leader was told last.
    told: (Offset, Offset, Offset),
    /// What the leader may send in this flow.
    allowance: Allowance,
}

impl Fetchers {
    /// Must be called within a runtime.
    #[must_use]
    pub fn new(membership: &Membership, clock: Arc<dyn Clock>, stop: CancellationToken) -> Self {
        let common = Common {
            me: membership.id,
            registration: membership.registration.clone(),
            metadata: membership.metadata.clone(),
            clock,
            backoff: membership.settings.duration(REPLICA_FETCH_BACKOFF_MS),
            stop,
            taking: Throttle::new(membership.id, Side::Follower),
        };
        let per_leader = membership.settings.now().all.size(NUM_REPLICA_FETCHERS);
        Self {
            common: Arc::new(common),
            streams: Mutex::default(),
            per_leader: per_leader.max(1).into(),
            runtime: Handle::current(),
            tasks: ShutdownTracker::new(),
        }
    }

    fn leave_but(&self, id: TopicPartition, stay: Option<(BrokerId, usize)>) {
        for (stream, fetcher) in &*self.streams.lock() {
            if Some(*stream) != stay {
                fetcher.remove(id);
            }
        }
    }

    /// Waits until nothing is written any more; the stop was told before.
    pub async fn ended(&self, within: Duration) {
        if let Err(error) = self.tasks.wait(within).await {
            tracing::warn!(%error, "replication did not end in time");
        }
    }
}

impl ReplicaFetchers for Fetchers {
    fn follow(&self, partition: &Arc<Partition>, leader: Option<BrokerId>, epoch: LeaderEpoch) {
        let id = partition.id;
        let leader = leader.filter(|leader| *leader != self.common.me);
        let spread = id.topic.to_bytes().iter().map(|byte| usize::from(*byte)).sum::<usize>();
        let number =
            (spread + usize::try_from(id.partition.get()).unwrap_or(0)) % self.per_leader.load(Relaxed);
        self.leave_but(id, leader.map(|leader| (leader, number)));
        let Some(leader) = leader else { return };
        let fetcher = self
            .streams
            .lock()
            .entry((leader, number))
            .or_insert_with(|| {
                let fetcher = Arc::new(Fetcher {
                    common: self.common.clone(),
                    leader,
                    inbox: Arc::default(),
                    followed: Mutex::default(),
                });
                let _in_runtime = self.runtime.enter();
                self.tasks.spawn("replication", fetcher.clone().run_always());
                fetcher
            })
            .clone();
        fetcher.add(partition, epoch);
    }

    fn set_streams(&self, per_leader: usize) {
        self.per_leader.store(per_leader.max(1), Relaxed);
    }

    fn leave(&self, id: TopicPartition) {
        self.leave_but(id, None);
    }
}

impl Fetcher {
    fn add(&self, partition: &Arc<Partition>, leader_epoch: LeaderEpoch) {
        let id = partition.id;
        let mut followed = self.followed.lock();
        // Only the in-sync replicas or something else changed: the flow goes on.
        if followed.partitions.get(&id).is_some_and(|known| {
            known.leader_epoch == leader_epoch && known.partition.as_ptr() == Arc::as_ptr(partition)
        }) {
            return;
        }
        let subscription = match followed.partitions.remove(&id) {
            Some(known) if known.partition.as_ptr() == Arc::as_ptr(partition) => known.subscription,
            _ => {
                let subscription = self.inbox.subscribe(id);
                partition.subscribe(&subscription);
                subscription
            }
        };
        let partition = Arc::downgrade(partition);
        let following = Following {
            partition,
            subscription,
            leader_epoch,
            flow: 0,
            told: NOTHING_TOLD,
            allowance: Allowance::default(),
        };
        followed.partitions.insert(id, following);
        followed.to_begin.insert((Instant::now(), id));
        drop(followed);
        self.inbox.nudge();
    }

    fn remove(&self, id: TopicPartition) {
        let mut followed = self.followed.lock();
        let Some(known) = followed.partitions.remove(&id) else { return };
        if let Some(partition) = known.partition.upgrade() {
            partition.unsubscribe(&known.subscription);
        }
        followed.left.push(id);
        drop(followed);
        self.inbox.nudge();
    }

    /// A panic over one partition must not end the following of all others.
    async fn run_always(self: Arc<Self>) {
        while let Err(error) = tokio::spawn(self.clone().run()).await {
            tracing::error!(leader = %self.leader, %error, "the replica fetcher panicked, restarting it");
            self.begin_all();
            tokio::time::sleep(PANIC_PAUSE).await;
        }
    }

    async fn run(self: Arc<Self>) {
        let stop = self.common.stop.clone();
        while !stop.is_cancelled() {
            // Without anything to follow there is no stream.
            if self.followed.lock().partitions.is_empty() {
                tokio::select! {
                    _ = self.inbox.news() => {}
                    () = stop.cancelled() => return,
                }
                continue;
            }
            tokio::select! {
                ended = self.stream() => {
                    let Err(error) = ended;
                    tracing::debug!(leader = %self.leader, %error, "stream from leader ended");
                }
                () = stop.cancelled() => return,
            }
            self.begin_all();
            tokio::select! {
                () = tokio::time::sleep(RECONNECT_PAUSE) => {}
                () = stop.cancelled() => return,
            }
        }
    }

    /// The stream is gone, and all flows with it.
    fn begin_all(&self) {
        let mut followed = self.followed.lock();
        let Followed { partitions, to_begin, left, .. } = &mut *followed;
        left.clear();
        let now = Instant::now();
        to_begin.clear();
        for (id, following) in partitions {
            following.flow = 0;
            to_begin.insert((now, *id));
        }
    }

    async fn stream(self: &Arc<Self>) -> Result<std::convert::Infallible, Status> {
        let address = self
            .common
            .metadata
            .image()
            .broker(self.leader)
            .map(|broker| broker.grpc_address.clone())
            .ok_or_else(|| Status::unavailable("the leader is not registered"))?;
        let channel = channel(&address, &ChannelConfig::default())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let mut client = ReplicationServiceClient::new(channel).max_decoding_message_size(usize::MAX);
        let (messages, receiver) = mpsc::channel(MESSAGES_WAITING);
        let life = self.common.registration.epoch();
        let replaced = self.common.registration.replaced(life);
        tokio::pin!(replaced);
        let first = ReplicateRequest {
            broker_id: self.common.me.get(),
            broker_epoch: life.get(),
            positions: self.positions(&[]),
        };
        messages.send(first).await.map_err(|_| Status::cancelled("the stream never began"))?;
        let answered = client.replicate(ReceiverStream::new(receiver));
        let mut parts: Streaming<ReplicateResponse> = tokio::time::timeout(CONNECT_WITHIN, answered)
            .await
            .map_err(|_| Status::deadline_exceeded("the leader does not answer"))??
            .into_inner();
        let mut reminders = tokio::time::interval(REMINDER);
        reminders.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut grants = tokio::time::interval(GRANTS);
        grants.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let (next, throttles) = {
                let followed = self.followed.lock();
                (followed.to_begin.first().map(|(at, _)| *at), !followed.throttled.is_empty())
            };
            let positions = tokio::select! {
                message = parts.message() => {
                    let Some(message) = message? else { return Err(Status::unavailable("closed by the leader")) };
                    for part in message.parts {
                        self.take(part);
                    }
                    continue;
                }
                news = self.inbox.news() => self.positions(&news),
                _ = reminders.tick() => {
                    if self.followed.lock().partitions.is_empty() {
                        return Err(Status::cancelled("no partition is left to fetch"));
                    }
                    self.reminders()
                }
                _ = grants.tick(), if throttles => self.grants(),
                // Who is heard of in an earlier life can't join the in-sync replicas.
                () = &mut replaced => return Err(Status::cancelled("this broker has registered again")),
                () = tokio::time::sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {
                    self.positions(&[])
                }
            };
            if !positions.is_empty() {
                let message = ReplicateRequest { positions, ..Default::default() };
                messages
                    .send(message)
                    .await
                    .map_err(|_| Status::unavailable("the leader stopped reading"))?;
            }
        }
    }

    /// What the leader is to be told now; `moved` are the partitions of which there is news.
    fn positions(&self, moved: &[TopicPartition]) -> Vec<ReplicaPosition> {
        let image = self.common.metadata.image();
        let mut followed = self.followed.lock();
        let Followed { partitions, to_begin, left, flows, throttled } = &mut *followed;
        let mut positions: Vec<_> = std::mem::take(left)
            .into_iter()
            .filter(|id| !partitions.contains_key(id))
            .map(|id| ReplicaPosition { ended: true, ..blank(id) })
            .collect();
        let now = Instant::now();
        while to_begin.first().is_some_and(|(at, _)| *at <= now) {
            let Some((_, id)) = to_begin.pop_first() else { break };
            let Some(following) = partitions.get_mut(&id) else { continue };
            let Some(at) = following.whereabouts() else { continue };
            *flows += 1;
            following.flow = *flows;
            following.told = (at.tip.end_offset, at.flushed_end, at.durable_log_start);
            following.allowance = Allowance::default();
            self.throttle(&image, id, following, throttled);
            let last_epoch = Some(at.tip.leader_epoch.get());
            positions.push(ReplicaPosition { last_epoch, ..following.position(id, &at) });
        }
        for id in moved {
            let Some(following) = partitions.get_mut(id).filter(|following| following.flow != 0) else {
                continue;
            };
            let (told_end, told_flushed, told_start) = following.told;
            // What is written and not kept yet is no news to a leader.
            let is_news = |at: &Whereabouts| {
                at.flushed_end != told_flushed
                    || at.durable_log_start != told_start
                    || (!at.counts_synced && at.tip.end_offset != told_end)
            };
            let Some(at) = following.whereabouts().filter(is_news) else { continue };
            following.told = (at.tip.end_offset, at.flushed_end, at.durable_log_start);
            positions.push(following.position(*id, &at));
        }
        positions
    }

    /// Where this follower is with partitions that it is not in sync with, though nothing may have moved.
    fn reminders(&self) -> Vec<ReplicaPosition> {
        let image = self.common.metadata.image();
        let is_out = |id| image.partition(id).is_some_and(|state| !state.isr.contains(&self.common.me));
        let mut followed = self.followed.lock();
        let Followed { partitions, throttled, .. } = &mut *followed;
        let flowing = partitions.iter_mut().filter(|(id, one)| one.flow != 0 && is_out(**id));
        flowing
            .filter_map(|(id, one)| {
                self.throttle(&image, *id, one, throttled);
                Some(one.position(*id, &one.whereabouts()?))
            })
            .collect()
    }

    /// Holds a replica back from now on, or no longer: its list, the rate or the in-sync replicas may have changed.
    fn throttle(
        &self,
        image: &ClusterImage,
        id: TopicPartition,
        following: &mut Following,
        throttled: &mut BTreeSet<TopicPartition>,
    ) -> Option<u64> {
        let partition = following.partition.upgrade();
        let rate = partition.and_then(|one| self.common.taking.rate(image, &one, self.common.me));
        if rate.is_some() {
            following.allowance.limit();
            throttled.insert(id);
        } else {
            following.allowance.lift();
            throttled.remove(&id);
        }
        rate
    }

    /// Lets leaders send more to throttled replicas, as far as this broker's rate goes.
    fn grants(&self) -> Vec<ReplicaPosition> {
        let image = self.common.metadata.image();
        let mut followed = self.followed.lock();
        let Followed { partitions, throttled, .. } = &mut *followed;
        let (mut told, mut waiting) = (Vec::new(), Vec::new());
        for id in throttled.clone() {
            let following = partitions.get_mut(&id).filter(|one| one.flow != 0);
            let Some(following) = following else {
                throttled.remove(&id);
                continue;
            };
            match self.throttle(&image, id, following, throttled) {
                Some(rate) if following.allowance.is_used_up() => waiting.push((id, rate)),
                Some(_) => {}
                None => told.push(id),
            }
        }
        // Those that come later in the order shall not starve.
        for (at, (id, rate)) in waiting.iter().enumerate() {
            let Ok(room) = self.common.taking.room(*rate, self.common.clock.monotonic()) else { break };
            let share = (room / (waiting.len() - at) as u64).max(1);
            if let Some(following) = partitions.get_mut(id) {
                following.allowance.grant(share);
                self.common.taking.take(share);
                told.push(*id);
            }
        }
        let position = |id| {
            let following = partitions.get(&id)?;
            Some(following.position(id, &following.whereabouts()?))
        };
        told.into_iter().filter_map(position).collect()
    }

    fn take(self: &Arc<Self>, part: ReplicaPart) {
        let Ok(topic) = topic_id(&part.topic_id) else { return };
        let id = TopicPartition { topic, partition: PartitionIndex(part.partition) };
        let (partition, leader_epoch) = {
            let mut followed = self.followed.lock();
            let Some(following) = followed.partitions.get_mut(&id).filter(|known| known.flow == part.flow)
            else {
                return;
            };
            match following.allowance.take(part.batches.len() as u64) {
                0 => {}
                // A batch was larger than what was granted.
                beyond => self.common.taking.take(beyond),
            }
            let Some(partition) = following.partition.upgrade() else { return };
            (partition, following.leader_epoch)
        };
        let now = self.common.clock.now();
        match part.end {
            None => {
                let leader = LeaderOffsets {
                    high_watermark: Offset(part.high_watermark),
                    log_start_offset: Offset(part.log_start_offset),
                    replicated_end: Offset(part.replicated_end),
                };
                let taken = partition.take_replicated(leader_epoch, &part.batches, leader, now);
                if let Err(failure) = taken {
                    self.failed(id, &partition, &failure);
                }
            }
            Some(End::Diverges(end)) => {
                let end = EpochEnd {
                    leader_epoch: LeaderEpoch(end.leader_epoch),
                    end_offset: Offset(end.end_offset),
                };
                self.change(partition, move |partition| partition.cut(leader_epoch, end, now));
            }
            Some(End::StartOverAt(offset)) => {
                self.change(partition, move |partition| {
                    partition.start_over(leader_epoch, Offset(offset), now)
                });
            }
            Some(End::Error(error)) => self.failed(id, &partition, &error.into()),
        }
    }

    /// Changes a log off the network's threads, as it waits for the disk, and begins again.
    fn change(
        self: &Arc<Self>,
        partition: Arc<Partition>,
        change: impl FnOnce(&Partition) -> Result<(), Failure> + Send + 'static,
    ) {
        // Nobody is to ask a partition where it is while it waits for the disk.
        if let Some(following) = self.followed.lock().partitions.get_mut(&partition.id) {
            following.flow = 0;
        }
        let fetcher = self.clone();
        tokio::task::spawn_blocking(move || match change(&partition) {
            Ok(()) => fetcher.begin_again(partition.id, Duration::ZERO),
            Err(failure) => fetcher.failed(partition.id, &partition, &failure),
        });
    }

    fn failed(&self, id: TopicPartition, partition: &Partition, failure: &Failure) {
        let pause = match failure.code {
            // One of us has not heard of the newest leadership: it will in a moment.
            ErrorCode::UnknownLeaderEpoch
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition => RECONNECT_PAUSE,
            // Retention there was faster than this follower.
            ErrorCode::OffsetOutOfRange => Duration::ZERO,
            _ => {
                tracing::warn!(partition = partition.name(), leader = %self.leader, %failure, "cannot fetch from the leader");
                self.common.backoff
            }
        };
        tracing::debug!(partition = partition.name(), leader = %self.leader, %failure, "following again");
        self.begin_again(id, pause);
    }

    fn begin_again(&self, id: TopicPartition, pause: Duration) {
        let mut followed = self.followed.lock();
        let Some(following) = followed.partitions.get_mut(&id) else { return };
        following.flow = 0;
        followed.to_begin.insert((Instant::now() + pause, id));
        drop(followed);
        self.inbox.nudge();
    }
}

impl Following {
    fn whereabouts(&self) -> Option<Whereabouts> {
        self.partition.upgrade()?.whereabouts().filter(|at| at.leader_epoch == self.leader_epoch)
    }

    fn position(&self, id: TopicPartition, at: &Whereabouts) -> ReplicaPosition {
        ReplicaPosition {
            flow: self.flow,
            leader_epoch: at.leader_epoch.get(),
            log_end_offset: at.tip.end_offset.get(),
            flushed_end: at.flushed_end.get(),
            take_max: self.allowance.max(),
            durable_log_start_offset: Some(at.durable_log_start.get()),
            ..blank(id)
        }
    }
}

fn blank(id: TopicPartition) -> ReplicaPosition {
    ReplicaPosition {
        topic_id: topic_id_bytes(id.topic),
        partition: id.partition.get(),
        ..Default::default()
    }
}
