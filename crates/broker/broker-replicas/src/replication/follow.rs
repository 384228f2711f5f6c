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
use semel_env::Clock;
use semel_metadata::{
    ClusterImage,
    config::broker::{NUM_REPLICA_FETCHERS, REPLICA_FETCH_BACKOFF_MS},
};
use semel_model::{BrokerId, EpochEnd, LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use semel_node::transport::grpc::{ChannelConfig, channel};
use semel_partition::{
    feed::LeaderOffsets,
    fetcher::{
        FollowerOffsets, KeysEnd, RECONNECT_BACKOFF, REMINDER_INTERVAL, ReplicaFetcher, Report, backoff_after,
    },
    throttle::Allowance,
};
use semel_proto::{
    internal::v1::{
        ReplicaPart, ReplicaPosition, ReplicateRequest, ReplicateResponse, replica_part::End,
        replication_service_client::ReplicationServiceClient,
    },
    metadata::{topic_id, topic_id_bytes},
};
use semel_runtime::shutdown::ShutdownTracker;
use tokio::{
    runtime::Handle,
    sync::mpsc,
    time::{Instant, MissedTickBehavior},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use crate::{
    DeferredWakeups, Failure, Inbox, KeyImport, Partition, ProducerTransfer, ReplicaFaults, ReplicaFetchers,
    Resync, Subscription, Update,
    membership::{Membership, MetadataCache, Registration},
    replication::throttle::{Side, Throttle},
    storage_failure,
};

/// Messages to a leader that wait for the connection. Leaders read them whatever else they do.
const MESSAGES_WAITING: usize = 16;
/// How long a leader may take to accept a stream.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// After a panic, before a stream is begun anew.
const PANIC_PAUSE: Duration = Duration::from_secs(1);
/// How often throttled replicas may be granted more.
const GRANTS: Duration = Duration::from_millis(50);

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
    /// The times in `followed` count from here.
    started: Instant,
}

#[derive(Default)]
struct Followed {
    core: ReplicaFetcher<Following>,
    /// Those whose leaders send only what they were granted.
    throttled: BTreeSet<TopicPartition>,
}

struct Following {
    partition: Weak<Partition>,
    subscription: Arc<Subscription>,
    /// What the leader may send in this flow.
    allowance: Allowance,
    /// The last flow whose producers of deleted batches are stored.
    has_producers_of: Option<u64>,
}

/// The snapshots of idempotency keys that arrive through one stream, by partition and flow.
#[derive(Default)]
struct Imports(BTreeMap<(TopicPartition, u64), KeyImport>);

impl Drop for Imports {
    fn drop(&mut self) {
        if !self.0.is_empty() {
            // Their files are removed.
            semel_env::blocking(|| self.0.clear());
        }
    }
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
            tracing::warn!(%error, "replication did not stop in time");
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
                    started: Instant::now(),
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
        let known =
            followed.core.get(id).filter(|known| known.handle.partition.as_ptr() == Arc::as_ptr(partition));
        let subscription = match known {
            // Only the in-sync replicas or something else changed: the flow goes on.
            Some(known) if known.leader_epoch() == leader_epoch => return,
            Some(known) => known.handle.subscription.clone(),
            None => {
                let subscription = self.inbox.subscribe(id);
                partition.subscribe(&subscription);
                subscription
            }
        };
        let following = Following {
            partition: Arc::downgrade(partition),
            subscription,
            allowance: Allowance::default(),
            has_producers_of: None,
        };
        followed.core.insert(id, leader_epoch, following, self.started.elapsed());
        drop(followed);
        self.inbox.nudge();
    }

    fn remove(&self, id: TopicPartition) {
        let mut followed = self.followed.lock();
        let Some(known) = followed.core.remove(id) else { return };
        if let Some(partition) = known.partition.upgrade() {
            partition.unsubscribe(&known.subscription);
        }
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
            if self.followed.lock().core.is_empty() {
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
                () = tokio::time::sleep(RECONNECT_BACKOFF) => {}
                () = stop.cancelled() => return,
            }
        }
    }

    /// The stream is gone, and all flows with it.
    fn begin_all(&self) {
        self.followed.lock().core.stream_ended(self.started.elapsed());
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
        messages.send(first).await.map_err(|_| Status::cancelled("the stream did not start"))?;
        let answered = client.replicate(ReceiverStream::new(receiver));
        let mut parts: Streaming<ReplicateResponse> = tokio::time::timeout(CONNECT_WITHIN, answered)
            .await
            .map_err(|_| Status::deadline_exceeded("the leader does not respond"))??
            .into_inner();
        let mut reminders = tokio::time::interval(REMINDER_INTERVAL);
        reminders.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut grants = tokio::time::interval(GRANTS);
        grants.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut imports = Imports::default();
        loop {
            self.drop_ended(&mut imports);
            let (next, throttles) = {
                let followed = self.followed.lock();
                (followed.core.next_begin().map(|at| self.started + at), !followed.throttled.is_empty())
            };
            let positions = tokio::select! {
                message = parts.message() => {
                    let Some(message) = message? else { return Err(Status::unavailable("closed by the leader")) };
                    self.take_all(message.parts, &mut imports).await
                }
                news = self.inbox.news() => self.positions(&news),
                _ = reminders.tick() => {
                    if self.followed.lock().core.is_empty() {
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
    fn positions(&self, moved: &[Update]) -> Vec<ReplicaPosition> {
        let image = self.common.metadata.image();
        let Followed { core, throttled } = &mut *self.followed.lock();
        let reports =
            core.reports(self.started.elapsed(), moved.iter().map(|update| update.id), Following::offsets);
        let positions = reports.into_iter().map(|(id, report)| {
            if let (Report::Begin(..), Some(followed)) = (report, core.get_mut(id)) {
                followed.handle.allowance = Allowance::default();
                self.throttle(&image, id, &mut followed.handle, throttled);
            }
            position(core, id, report)
        });
        positions.collect()
    }

    /// Where this follower is with partitions that it is not in sync with, though nothing may have moved.
    fn reminders(&self) -> Vec<ReplicaPosition> {
        let image = self.common.metadata.image();
        let Followed { core, throttled } = &mut *self.followed.lock();
        let reports = core.reminders(self.common.me, &image, Following::offsets);
        let positions = reports.into_iter().map(|(id, report)| {
            if let Some(followed) = core.get_mut(id) {
                self.throttle(&image, id, &mut followed.handle, throttled);
            }
            position(core, id, report)
        });
        positions.collect()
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
        let Followed { core, throttled } = &mut *followed;
        let (mut told, mut waiting) = (Vec::new(), Vec::new());
        for id in throttled.clone() {
            let following = core.get_mut(id).filter(|one| one.flow().is_some()).map(|one| &mut one.handle);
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
            if let Some(followed) = core.get_mut(*id) {
                followed.handle.allowance.grant(share);
                self.common.taking.take(share);
                told.push(*id);
            }
        }
        let progress = |id| {
            let followed = core.get(id)?;
            Some(position(core, id, followed.progress(followed.handle.offsets())?))
        };
        told.into_iter().filter_map(progress).collect()
    }

    /// Batches come first: producers may wait for them, and keys wait for the disk. Returns the positions that the leader waits for.
    async fn take_all(
        self: &Arc<Self>,
        mut parts: Vec<ReplicaPart>,
        imports: &mut Imports,
    ) -> Vec<ReplicaPosition> {
        let chunks: Vec<_> = parts.extract_if(.., |part| !part.keys.is_empty()).collect();
        let positions = {
            let _wakeups = DeferredWakeups::begin();
            let take = |part: ReplicaPart| {
                let position = self.take_producers(&part);
                self.take(part, imports);
                position
            };
            parts.into_iter().filter_map(take).collect()
        };
        for part in chunks {
            self.take_keys(part, imports).await;
        }
        positions
    }

    /// Confirms the producers of deleted batches if they are stored already. Otherwise it stores them, which ends the flow.
    fn take_producers(self: &Arc<Self>, part: &ReplicaPart) -> Option<ReplicaPosition> {
        if part.producers.is_empty() {
            return None;
        }
        let id = partition_of(part)?;
        let (partition, leader_epoch) = {
            let mut followed = self.followed.lock();
            let known = followed.core.in_flow(id, part.flow)?;
            (known.handle.partition.upgrade()?, known.leader_epoch())
        };
        if Resync(&partition).is_outdated_by(&part.batches) {
            return None;
        }
        match ProducerTransfer(&partition).import(leader_epoch, &part.producers, self.common.clock.now()) {
            Ok(false) => {}
            Ok(true) => {
                self.change(partition, move |partition| ProducerTransfer(partition).store(leader_epoch))
            }
            Err(failure) => self.failed(id, &partition, &failure),
        }
        let core = &mut self.followed.lock().core;
        let known = core.in_flow(id, part.flow)?;
        known.handle.has_producers_of = Some(part.flow);
        let report = known.progress(known.handle.offsets())?;
        Some(position(core, id, report))
    }

    /// Counts a part against its flow's allowance. Gives its replica and the leadership that it follows; `None` if the flow is over.
    fn arrived(&self, part: &ReplicaPart) -> Option<(Arc<Partition>, LeaderEpoch)> {
        let id = partition_of(part)?;
        let mut followed = self.followed.lock();
        let known = followed.core.in_flow(id, part.flow)?;
        match known.handle.allowance.take((part.batches.len() + part.keys.len()) as u64) {
            0 => {}
            // A batch was larger than what was granted.
            beyond => self.common.taking.take(beyond),
        }
        Some((known.handle.partition.upgrade()?, known.leader_epoch()))
    }

    /// Writes a chunk of idempotency keys. The stream is not read meanwhile, which bounds what waits for the disk.
    async fn take_keys(&self, part: ReplicaPart, imports: &mut Imports) {
        let Some((partition, _)) = self.arrived(&part) else { return };
        let flow = (partition.id, part.flow);
        let (writer, import, now) = (partition.clone(), imports.0.remove(&flow), self.common.clock.now());
        let written = tokio::task::spawn_blocking(move || writer.write_keys(import, &part.keys, now)).await;
        match written.unwrap_or_else(|panic| Err(storage_failure(&std::io::Error::from(panic)))) {
            Ok(import) => drop(imports.0.insert(flow, import)),
            Err(failure) => self.failed(partition.id, &partition, &failure),
        }
    }

    /// Drops the snapshots whose flows are over.
    fn drop_ended(&self, imports: &mut Imports) {
        let is_over =
            |(id, flow): &(_, _), _: &mut _| self.followed.lock().core.in_flow(*id, *flow).is_none();
        drop(Imports(imports.0.extract_if(.., is_over).collect()));
    }

    fn take(self: &Arc<Self>, part: ReplicaPart, imports: &mut Imports) {
        let Some((partition, leader_epoch)) = self.arrived(&part) else { return };
        let (id, now) = (partition.id, self.common.clock.now());
        match part.end {
            None if Resync(&partition).is_outdated_by(&part.batches) => {
                self.change(partition, move |partition| Resync(partition).copy_again(leader_epoch, now));
            }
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
            Some(End::KeysSent(_)) => {
                let import = imports.0.remove(&(id, part.flow));
                self.change(partition, move |partition| partition.take_keys(leader_epoch, import, now));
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
        self.followed.lock().core.end_flow(partition.id, None);
        let fetcher = self.clone();
        tokio::task::spawn_blocking(move || match change(&partition) {
            Ok(()) => fetcher.begin_again(partition.id, Duration::ZERO),
            Err(failure) => fetcher.failed(partition.id, &partition, &failure),
        });
    }

    fn failed(&self, id: TopicPartition, partition: &Partition, failure: &Failure) {
        let pause = backoff_after(failure.code).unwrap_or_else(|| {
            tracing::warn!(partition = partition.name(), leader = %self.leader, %failure, "cannot fetch from the leader");
            ReplicaFaults(partition).note_fetch_failure(failure.to_string());
            self.common.backoff
        });
        tracing::debug!(partition = partition.name(), leader = %self.leader, %failure, "following again");
        self.begin_again(id, pause);
    }

    fn begin_again(&self, id: TopicPartition, pause: Duration) {
        self.followed.lock().core.end_flow(id, Some(self.started.elapsed() + pause));
        self.inbox.nudge();
    }
}

impl Following {
    fn offsets(&self) -> Option<FollowerOffsets> {
        self.partition.upgrade()?.follower_offsets()
    }
}

fn partition_of(part: &ReplicaPart) -> Option<TopicPartition> {
    Some(TopicPartition { topic: topic_id(&part.topic_id).ok()?, partition: PartitionIndex(part.partition) })
}

/// Encodes a report, with what the partition's throttle allows.
fn position(core: &ReplicaFetcher<Following>, id: TopicPartition, report: Report) -> ReplicaPosition {
    let named = ReplicaPosition {
        topic_id: topic_id_bytes(id.topic),
        partition: id.partition.get(),
        ..Default::default()
    };
    let (Report::Begin(flow, at) | Report::Progress(flow, at)) = report else {
        return ReplicaPosition { ended: true, ..named };
    };
    ReplicaPosition {
        flow,
        leader_epoch: at.leader_epoch.get(),
        log_end_offset: at.tip.end_offset.get(),
        flushed_end: at.flushed_end.get(),
        last_epoch: matches!(report, Report::Begin(..)).then_some(at.tip.leader_epoch.get()),
        take_max: core.get(id).and_then(|followed| followed.handle.allowance.max()),
        damaged_end: (core.get(id).filter(|_| matches!(report, Report::Begin(..))))
            .and_then(|followed| {
                followed.handle.partition.upgrade()?.damaged().iter().map(|range| range.end.get()).max()
            })
            .unwrap_or(0),
        lacks_producers: core.get(id).is_none_or(|followed| followed.handle.has_producers_of != Some(flow)),
        durable_log_start_offset: Some(at.durable_log_start.get()),
        keys_end: match at.keys_end {
            KeysEnd::Off => None,
            KeysEnd::Missing => Some(-1),
            KeysEnd::At(end) => Some(end.get()),
        },
        ..named
    }
}
