//! A broker: real replicas with real logs on a simulated disk. `semel-partition` and `semel-store` decide, as in the broker; here
//! one thread brings them messages and time, where the broker has tasks and locks.

mod answers;
pub(crate) mod backup;
mod carry;
mod cleaner;
mod controllers;
mod coordinated;
mod damage;
mod durable;
mod feed;
mod follow;
mod given_up;
mod in_sync;
mod keys;
mod mirrored;
mod partition;
mod produce;
mod read;
mod shares;
mod tiered;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use semel_env::sim::SimDisk;
use semel_log::{DirectoryId, Identity, LogDir, PartitionName, Reach, StorageError, keys::KeyBudget};
use semel_metadata::IncarnationId;
use semel_model::{BrokerEpoch, BrokerId, MetadataIndex, ProducerId, TopicPartition};
use semel_store::{Checkpoints, ClosedLog};

pub(crate) use self::read::FETCH_BYTES;
use self::{
    answers::Answers, carry::Carrying, controllers::Registration, durable::Commits, feed::Feed,
    follow::Fetcher, given_up::GivenUp, in_sync::AlterPartitionManager, partition::Hosted, read::Readers,
    shares::Shared,
};
use crate::{
    following::Controllers,
    message::{Datagram, Message},
    probes::Probing,
    world::{NodeId, StreamId, Timer, World},
};

/// How often a broker looks whether something is due that nobody wakes it for.
const TEND: Duration = Duration::from_millis(50);
/// Before a process that could not start is started again.
const START_PAUSE: Duration = Duration::from_secs(1);
/// How long a stopping broker waits for the controller to move its leaderships away.
const HANDOVER_WAIT: Duration = Duration::from_secs(5);
/// How long a broker runs on with a failed log directory.
const REPAIR: Duration = Duration::from_secs(5);
/// `replica.high.watermark.checkpoint.interval.ms`.
const CHECKPOINT: Duration = Duration::from_secs(5);

/// Of producers without a transactional id: beyond those that controllers give to coordinators.
const FIRST_ID: i64 = 1 << 40;

/// A broker process, or the place of one.
pub(crate) struct Broker {
    pub(crate) me: NodeId,
    pub(crate) id: BrokerId,
    pub(crate) disk: SimDisk,
    /// Until the journal was replayed: damage was injected, or a write that failed may have left any part of its bytes.
    may_have_damage: bool,
    running: Option<Running>,
}

/// What a process has in memory.
pub(crate) struct Running {
    me: NodeId,
    id: BrokerId,
    incarnation: IncarnationId,
    dir: LogDir<SimDisk>,
    /// The logs in it that are not open.
    found: BTreeMap<PartitionName, ClosedLog>,
    /// What its checkpoint files say.
    checkpoints: Checkpoints,
    commits: Commits,
    /// The earlier life that ended the directory in order.
    ended_by: BrokerEpoch,
    controllers: Controllers,
    probing: Probing,
    registration: Registration,
    /// Whether it has applied metadata that knows this start of it.
    is_current: bool,
    carrying: Carrying,
    answers: Answers,
    readers: Readers,
    /// The lists of tiered objects that it has downloaded.
    lists: BTreeMap<semel_object_storage::tier::Entry, semel_object_storage::tier::List>,
    /// The share group's queues.
    queues: BTreeMap<TopicPartition, Shared>,
    clean_at: Duration,
    key_budget: Arc<KeyBudget>,
    keys_at: Duration,
    partitions: BTreeMap<TopicPartition, Hosted>,
    /// Followers' streams.
    feeds: BTreeMap<StreamId, Feed>,
    /// By leader.
    fetchers: BTreeMap<BrokerId, Fetcher>,
    isr: AlterPartitionManager,
    checkpoint_at: Duration,
    given_up: GivenUp,
    /// It was asked to stop: until when it waits for the controller to move its leaderships away.
    stops_at: Option<Duration>,
    /// It has closed its logs, or could not start: the process ends itself.
    has_ended: bool,
    /// Its log directory has failed: when an operator restarts it.
    restarts_at: Option<Duration>,
}

impl Broker {
    pub(crate) fn new(me: NodeId, id: BrokerId, disk: SimDisk) -> Self {
        Self { me, id, disk, may_have_damage: false, running: None }
    }

    pub(crate) fn start(&mut self, world: &mut World) {
        let mut draw = || {
            let mut bytes = [0; 16];
            bytes[..8].copy_from_slice(&world.random.next().to_le_bytes());
            bytes[8..].copy_from_slice(&world.random.next().to_le_bytes());
            bytes
        };
        let identity = Identity {
            cluster_id: None,
            node_id: self.id,
            new_directory_id: DirectoryId::from_bytes(draw()),
        };
        let incarnation = IncarnationId(draw());
        let (dir, opened) = match LogDir::open(self.disk.clone(), PathBuf::from("/data"), &identity) {
            Ok(opened) => opened,
            Err(error) => {
                // The process ends, and whoever looks after it starts it again.
                world.history.note(world.now, Some(self.me), None, || format!("cannot start: {error}"));
                return world.timer(self.me, START_PAUSE, Timer::Start);
            }
        };
        if !std::mem::take(&mut self.may_have_damage) && opened.replayed.is_damaged {
            world.truth.fail(
                "13: a crash tears only the journal's last frame",
                None,
                format!("broker {}", self.id),
            );
        }
        dir.journal().enable(world.settings.journal_bytes, world.now.as_nanos() as u64);
        // Scaled to small batches and segments, so that appends are deferred and the pool runs out.
        dir.journal().enable_buffers(&semel_log::BufferPool::new(4096, 1024));
        if world.settings.has_manifest {
            dir.enable_manifest();
        }
        world.machines[self.me.at()].is_up = true;
        world.history.note(world.now, Some(self.me), None, || {
            format!("broker {} starts, {:?}", self.id, opened.replayed)
        });
        self.running = Some(Running {
            me: self.me,
            id: self.id,
            incarnation,
            found: ClosedLog::found(&dir, &opened).collect(),
            checkpoints: Checkpoints::found(&opened),
            commits: Commits::new(world),
            dir,
            ended_by: opened.broker_epoch.unwrap_or(BrokerEpoch::NONE),
            controllers: Controllers::new(self.me, world),
            probing: Probing::default(),
            registration: Registration::default(),
            is_current: false,
            carrying: Carrying::default(),
            answers: Answers::default(),
            readers: Readers::default(),
            lists: BTreeMap::new(),
            queues: BTreeMap::new(),
            clean_at: world.now,
            key_budget: keys::budget(world.events),
            keys_at: world.now,
            partitions: BTreeMap::new(),
            feeds: BTreeMap::new(),
            fetchers: BTreeMap::new(),
            isr: AlterPartitionManager::default(),
            checkpoint_at: world.now + CHECKPOINT,
            given_up: GivenUp::default(),
            stops_at: None,
            has_ended: false,
            restarts_at: None,
        });
        self.timer(Timer::Tend, world);
    }

    pub(crate) fn stop(&mut self) {
        self.may_have_damage |= self.running.take().is_some_and(|ended| ended.dir.journal().has_failed());
    }

    /// The process, with its replicas told the time.
    fn running_at(&mut self, world: &World) -> Option<&mut Running> {
        let (running, now) = (self.running.as_mut()?, world.monotonic());
        running.partitions.values_mut().for_each(|hosted| hosted.store.replica.set_monotonic(now));
        Some(running)
    }

    /// Whether the process has ended by itself.
    pub(crate) fn has_ended(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.has_ended)
    }

    /// Asks it to stop in order.
    pub(crate) fn shut_down(&mut self, world: &mut World) {
        if let Some(running) = &mut self.running {
            world.history.note(world.now, Some(self.me), None, || "is asked to stop".to_owned());
            running.stops_at.get_or_insert(world.now + HANDOVER_WAIT);
        }
    }

    pub(crate) fn timer(&mut self, timer: Timer, world: &mut World) {
        let Some(running) = self.running_at(world) else { return };
        match timer {
            Timer::Tend => {
                running.tend(world);
                world.timer(self.me, TEND, Timer::Tend);
            }
            Timer::Flushed(id) => running.flushed(id, world),
            Timer::Committed => running.committed(world),
            Timer::Feed(stream) => running.speak(stream, world),
            Timer::Tell(leader) => running.tell(leader, world),
            Timer::Carry(call) => running.go_on(call, world),
            Timer::Start | Timer::Tick | Timer::Shard(_) | Timer::Client => {}
        }
    }

    pub(crate) fn receive(&mut self, stream: StreamId, message: Message, world: &mut World) {
        let Some(running) = self.running_at(world) else { return };
        match message {
            Message::BeatAnswer(answer, committed) => running.beat_answered(answer, committed, world),
            Message::BeatRefused(error, leader) => running.beat_refused(&error, leader, world),
            Message::Metadata(message) => running.metadata(stream, *message, world),
            Message::Positions(follower, life, positions) => {
                running.hear(stream, follower, life, positions, world);
            }
            Message::HasProducers(id, flow) => running.has_producers(stream, id, flow),
            Message::Parts(parts) => running.take(stream, parts, world),
            Message::Produce(produce) => running.produce(stream, produce, None, world),
            Message::KafkaProduce(produce, library) => running.produce(stream, produce, Some(library), world),
            Message::Fetch(fetch) => running.fetch(stream, fetch, world),
            Message::Find(find) => running.find(stream, find, world),
            Message::DeleteRecords(id, before) => running.delete_records(id, before, world),
            Message::Acquire(call, id, member) => {
                let acquired = running.acquire(id, &member, world);
                world.send(self.me, stream, Message::Acquired(call, acquired));
            }
            Message::Acknowledge(id, member, said) => running.acknowledge(id, &member, &said, world),
            Message::TakeBack(call) => running.readers.forget(stream, Some(call)),
            // A real broker serves no client before it has metadata.
            Message::Describe(_) if running.controllers.session.image().brokers().next().is_none() => {}
            Message::Describe(call) => {
                let image = Box::new(running.controllers.session.image().clone());
                world.send(self.me, stream, Message::Described(call, image));
            }
            Message::Identify(call) => {
                let id = FIRST_ID + i64::try_from(world.number()).unwrap_or(0);
                world.send(self.me, stream, Message::Identified(call, ProducerId(id)));
            }
            Message::Append(append) => running.append_leased(stream, append, world),
            Message::Mark(call, id, ending) => running.mark(stream, call, id, &ending, world),
            Message::Ask(call, question) => running.asked(stream, call, *question, world),
            Message::Answer(call, answer) => running.told(call, *answer, world),
            Message::End => running.broken(stream, world),
            _ => {}
        }
    }

    pub(crate) fn broken(&mut self, stream: StreamId, world: &mut World) {
        if let Some(running) = &mut self.running {
            running.broken(stream, world);
        }
    }

    pub(crate) fn datagram(&mut self, body: Datagram, world: &mut World) {
        let Some(running) = self.running_at(world) else { return };
        match body {
            Datagram::Answer(number, answer, leader) => running.answered(number, *answer, leader, world),
            Datagram::Pong(peer, began) => running.probing.responded(peer, began, world.now),
            _ => {}
        }
    }

    /// What its replicas look like, for whoever asks what is wrong.
    pub(crate) fn describe(&self) -> Vec<String> {
        let Some(running) = &self.running else { return vec![format!("broker {} is down", self.id)] };
        let partitions = running.partitions.values().map(|hosted| {
            let replica = &hosted.store.replica;
            format!(
                "broker {} {}: {:?} epoch {} isr {:?} log {}..{} flushed {} high watermark {} stable {}",
                self.id,
                hosted.name(),
                replica.role(),
                replica.leader_epoch(),
                replica.isr(),
                replica.log_start_offset(),
                replica.log_end_offset(),
                replica.flushed_end(),
                replica.high_watermark(),
                replica.last_stable_offset(),
            )
        });
        partitions.collect()
    }

    /// Compares its replicas of the table with what was committed.
    pub(crate) fn compare_table(&self, world: &mut World) {
        self.running.iter().for_each(|running| running.compare_table(world));
    }

    /// Looks up what was committed among its replica's idempotency keys.
    pub(crate) fn compare_keys(&mut self, world: &mut World) {
        self.running.iter_mut().for_each(|running| running.compare_keys(world));
    }

    /// A replica that is open here.
    pub(crate) fn replica(&self, id: TopicPartition) -> Option<&semel_partition::Replica> {
        Some(&self.running.as_ref()?.partitions.get(&id)?.store.replica)
    }
}

impl Running {
    fn tend(&mut self, world: &mut World) {
        self.tend_controllers(world);
        self.tend_fetchers(world);
        self.tend_isr(world);
        self.tend_given_up(world);
        self.tend_carrying(world);
        self.tend_readers(world);
        self.tend_queues(world);
        self.tend_cleaning(world);
        self.tend_keys(world);
        self.tend_journal(world);
        self.answers.tend(self.me, world);
        if self.dir.has_failed() && world.now >= *self.restarts_at.get_or_insert(world.now + REPAIR) {
            self.stops_at.get_or_insert(world.now);
        }
        if self.stops_at.is_some_and(|at| world.now >= at) {
            self.close(world);
        }
        if world.now >= self.checkpoint_at {
            self.checkpoint_at = world.now + CHECKPOINT;
            self.checkpoint();
            // The cleaner works on what is synced.
            self.sync(world.truth.topics.table(), world);
            self.sync(world.truth.topics.orders(), world);
            if world.truth.queue.is_some() {
                self.sync(world.truth.topics.queue_state(), world);
            }
        }
    }

    fn broken(&mut self, stream: StreamId, world: &mut World) {
        self.feeds.remove(&stream);
        self.fetcher_broken(stream, world);
        self.controllers.broken(stream);
        self.carrier_broken(stream, world);
        self.answers.broken(stream);
        self.readers.forget(stream, None);
    }

    fn checkpoint(&mut self) {
        if self.dir.has_failed() {
            return;
        }
        let mut points = Checkpoints::new(MetadataIndex::ZERO);
        self.found.iter().for_each(|(name, log)| points.add_closed(name, log));
        self.partitions
            .iter()
            .for_each(|(id, hosted)| points.add_replica(&hosted.name(), id.topic, &hosted.store));
        match points.write(&self.dir, &mut self.checkpoints) {
            Ok(()) => {
                self.partitions.values_mut().for_each(|hosted| hosted.store.log.set_awaits_checkpoint(false))
            }
            Err(error) => self.trouble(&error),
        }
    }

    /// The disk refused: what that spoils is told by the error's reach.
    fn trouble(&mut self, error: &StorageError) {
        if error.reach() == Reach::Directory {
            self.dir.mark_failed();
        }
        self.attention();
    }

    /// Ends every log in order, so that the next start reads nothing.
    fn close(&mut self, world: &mut World) {
        let mut is_clean = !self.found.values().any(ClosedLog::needs_recovery);
        for hosted in self.partitions.values_mut() {
            hosted.finish_flush(&self.dir, world);
            is_clean &= hosted.store.close().is_ok();
        }
        self.checkpoint();
        if is_clean && !self.dir.has_failed() {
            // Without the mark the next start recovers.
            let _ = self.dir.mark_clean(self.registration.epoch);
        }
        self.has_ended = true;
    }
}
