//! A coordinator: the real shards of `semel_rsm::shard` with the real machines of transactions and groups, and around them what
//! `coordinator-runtime` does with tasks and channels.

mod groups;
mod log;
mod transactions;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use semel_control::ops::coordinators::{CoordinatorAnswer, CoordinatorBeat, LeasedShard};
use semel_group::GroupRole;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    self as metadata, CoordinatorId, CoordinatorKind, ReadIndexRequest, Shard as ShardId, probes::Peer,
};
use semel_model::{CoordinatorEpoch, MetadataIndex, Offset, PartitionIndex, TopicPartition};
use semel_rsm::shard::{
    Action, Answer, Effect, Limits, Moment, Phase, Request, Role, Shard, Standing,
    location::{Origin, hosted_by},
    reading::Reader,
};
use semel_store::Ending;
use semel_txn::TransactionRole;

use self::log::{Appending, Reading};
use crate::{
    Flaw,
    following::Controllers,
    message::{self, Datagram, Message, Question},
    probes::Probing,
    world::{NodeId, StreamId, Timer, World},
};

/// How often a coordinator speaks when it has nothing to say.
const INTERVAL: Duration = Duration::from_secs(2);
/// How often it is looked whether something is due that nobody wakes it for.
const TEND: Duration = Duration::from_millis(100);
/// Between two checkpoints of a shard.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(20);

/// A coordinator process, or the place of one.
pub(crate) struct Coordinator {
    pub(crate) me: NodeId,
    kind: CoordinatorKind,
    /// Its folder, which may be deleted at any time.
    checkpoints: Checkpoints,
    running: Option<Running>,
}

/// The last state of each shard, as batches, with the log that it is of and where that goes on.
pub(crate) type Checkpoints = BTreeMap<PartitionIndex, (Origin, Offset, Vec<Bytes>)>;

enum Running {
    Transactions(Box<Hosting<TransactionRole>>),
    Groups(Box<Hosting<GroupRole>>),
}

macro_rules! hosting {
    ($running:expr, $hosting:ident => $body:expr) => {
        match $running {
            Running::Transactions($hosting) => $body,
            Running::Groups($hosting) => $body,
        }
    };
}

/// What a kind of coordinator does besides holding shards: how requests are asked and effects performed.
pub(crate) trait Serve: Role + Sized {
    /// A request on its way through the shards.
    type Front;
    /// What the process has in memory for them.
    type Own: Default;

    /// Somebody asks.
    fn asked(hosting: &mut Hosting<Self>, from: From, question: Question, world: &mut World);
    /// A shard has answered, or can't.
    fn answered(hosting: &mut Hosting<Self>, front: u64, answer: Answer<Self>, world: &mut World);
    /// Committed state calls for something.
    fn perform(hosting: &mut Hosting<Self>, errand: Errand, effects: Vec<Effect<Self>>, world: &mut World);
    /// A transaction has ended in a shard.
    fn mark(hosting: &mut Hosting<Self>, from: From, id: TopicPartition, ending: &Ending, world: &mut World) {
        let _ = (id, ending);
        let nobody = Message::Marked(from.call, Err(ErrorCode::InvalidTopicException));
        world.send(hosting.me, from.stream, nobody);
    }
    /// Another node has answered.
    fn told(hosting: &mut Hosting<Self>, call: u64, answer: Heard, world: &mut World);
    /// Nobody waits for that answer any more.
    fn forget(hosting: &mut Hosting<Self>, from: From);
    /// Time has passed, or a stream of calls has broken.
    fn tend(hosting: &mut Hosting<Self>, broken: Option<StreamId>, world: &mut World);
}

/// Through which stream a question came, and its number there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct From {
    stream: StreamId,
    call: u64,
}

/// For which life of a shard effects are performed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Errand {
    worker: u64,
    tenure: u64,
    call: u64,
    lease_epoch: CoordinatorEpoch,
}

/// What comes back from other nodes.
pub(crate) enum Heard {
    Marked(Result<(), ErrorCode>),
    Answer(message::Answer),
    Controllers(Box<Result<semel_control::Reply, semel_control::Error>>, Option<NodeId>),
}

/// All that a process holds.
pub(crate) struct Hosting<R: Serve> {
    me: NodeId,
    id: CoordinatorId,
    role: Arc<R>,
    controllers: Controllers,
    probing: Probing,
    /// The loops by number: one that drains may live beside the next of its shard.
    workers: BTreeMap<u64, Worker<R>>,
    by_shard: BTreeMap<PartitionIndex, u64>,
    /// Those with something to do.
    woken: BTreeSet<u64>,
    fronts: BTreeMap<u64, R::Front>,
    own: R::Own,
    /// Streams to other nodes.
    streams: BTreeMap<NodeId, StreamId>,
    /// What the last heartbeat said of shards.
    said: Vec<LeasedShard>,
    /// It was asked to stop: until when it waits for others to take its shards.
    stops_at: Option<Duration>,
    has_ended: bool,
}

/// The loop around one shard.
struct Worker<R: Serve> {
    index: PartitionIndex,
    shard: Shard<R, u64>,
    inbox: VecDeque<(Request<R>, u64)>,
    reading: Option<Reading>,
    appending: Option<Appending>,
    read_index: Option<ReadIndexRequest>,
    /// Counts how often the shard was lost: the results of effects from before are dropped.
    tenure: u64,
    /// When it will look by itself next.
    wakes_at: Option<Duration>,
    /// The shard is none of this coordinator's business any more.
    has_left: bool,
    /// What was owed when its log had been read.
    inherited: Option<BTreeSet<Effect<R>>>,
    reader: Reader,
}

impl Coordinator {
    pub(crate) fn new(me: NodeId, kind: CoordinatorKind) -> Self {
        Self { me, kind, checkpoints: Checkpoints::new(), running: None }
    }

    pub(crate) fn start(&mut self, world: &mut World) {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&world.random.next().to_le_bytes());
        id[8..].copy_from_slice(&world.random.next().to_le_bytes());
        let id = CoordinatorId(id);
        world.history.note(world.now, Some(self.me), None, || format!("coordinator {id} starts"));
        world.machines[self.me.at()].is_up = true;
        self.running = Some(match self.kind {
            CoordinatorKind::Transaction => {
                let role = TransactionRole::new(transactions::config(world));
                Running::Transactions(Box::new(Hosting::new(self.me, id, role, world)))
            }
            CoordinatorKind::Group => {
                let role = GroupRole::new(groups::config(world));
                Running::Groups(Box::new(Hosting::new(self.me, id, role, world)))
            }
        });
        world.timer(self.me, TEND, Timer::Tend);
    }

    /// The process ends. Sometimes its folder goes too.
    pub(crate) fn stop(&mut self, loses_disk: bool) {
        self.running = None;
        if loses_disk {
            self.checkpoints.clear();
        }
    }

    /// Whether the process has ended by itself.
    pub(crate) fn has_ended(&self) -> bool {
        self.running.as_ref().is_some_and(|running| hosting!(running, hosting => hosting.has_ended))
    }

    /// Asks it to stop in order.
    pub(crate) fn shut_down(&mut self, world: &mut World) {
        if let Some(running) = &mut self.running {
            world.history.note(world.now, Some(self.me), None, || "is asked to stop".to_owned());
            hosting!(running, hosting => hosting.stops_at.get_or_insert(world.now + Limits::default().handover));
        }
    }

    pub(crate) fn timer(&mut self, timer: Timer, world: &mut World) {
        let Some(running) = &mut self.running else { return };
        match timer {
            Timer::Tend => {
                hosting!(running, hosting => {
                    hosting.tend(world);
                    hosting.keep(&mut self.checkpoints, world);
                });
                world.timer(self.me, TEND, Timer::Tend);
            }
            Timer::Shard(worker) => hosting!(running, hosting => hosting.wake(worker, world)),
            _ => {}
        }
        self.settle(world);
    }

    pub(crate) fn receive(&mut self, stream: StreamId, message: Message, world: &mut World) {
        let Some(running) = &mut self.running else { return };
        hosting!(running, hosting => hosting.receive(stream, message, world));
        self.settle(world);
    }

    pub(crate) fn broken(&mut self, stream: StreamId, world: &mut World) {
        let Some(running) = &mut self.running else { return };
        hosting!(running, hosting => hosting.broken(stream, world));
        self.settle(world);
    }

    pub(crate) fn datagram(&mut self, body: Datagram, world: &mut World) {
        let Some(running) = &mut self.running else { return };
        match body {
            Datagram::Answer(number, answer, leader) => {
                hosting!(running, hosting => hosting.hear(number, Heard::Controllers(answer, leader), world));
            }
            Datagram::Pong(peer, began) => {
                hosting!(running, hosting => hosting.probing.responded(peer, began, world.now))
            }
            _ => {}
        }
        self.settle(world);
    }

    fn settle(&mut self, world: &mut World) {
        if let Some(running) = &mut self.running {
            hosting!(running, hosting => hosting.settle(&self.checkpoints, world));
        }
    }

    /// What its shards look like, for whoever asks what is wrong.
    pub(crate) fn describe(&self) -> Vec<String> {
        let Some(running) = &self.running else { return vec![format!("coordinator {} is down", self.me)] };
        hosting!(running, hosting => hosting.describe())
    }
}

impl<R: Serve> Hosting<R> {
    fn new(me: NodeId, id: CoordinatorId, role: R, world: &mut World) -> Self {
        Self {
            me,
            id,
            role: Arc::new(role),
            controllers: Controllers::new(me, world),
            probing: Probing::default(),
            workers: BTreeMap::new(),
            by_shard: BTreeMap::new(),
            woken: BTreeSet::new(),
            fronts: BTreeMap::new(),
            own: R::Own::default(),
            streams: BTreeMap::new(),
            said: Vec::new(),
            stops_at: None,
            has_ended: false,
        }
    }

    fn describe(&self) -> Vec<String> {
        let workers = self.workers.values().map(|worker| {
            let (phase, load) = (worker.shard.phase(), worker.shard.load());
            format!("{} {:?} shard {}: {phase:?} {load:?}", self.me, R::KIND, worker.index)
        });
        workers.collect()
    }

    fn moment(&self, world: &World) -> Moment {
        Moment { now: world.wall(self.me), monotonic: world.now }
    }

    // ---- the controllers

    fn tend(&mut self, world: &mut World) {
        let said = self.warm();
        let has_news = said != self.said;
        if self.controllers.tend(world) || has_news {
            self.beat(said, world);
        }
        self.probing.tend((self.me, Peer::Coordinator(self.id)), &self.controllers, world);
        R::tend(self, None, world);
        if self.stops_at.is_some_and(|at| world.now >= at) {
            self.leave_all(world);
        }
    }

    /// Shards whose logs have been read to the end, to take them over.
    fn warm(&self) -> Vec<LeasedShard> {
        let warm = self.by_shard.iter().filter_map(|(shard, worker)| {
            match self.workers.get(worker)?.shard.standing() {
                Standing::Warm(lease_epoch) => Some(LeasedShard { shard: *shard, lease_epoch }),
                Standing::Silent => None,
            }
        });
        warm.collect()
    }

    fn beat(&mut self, warm: Vec<LeasedShard>, world: &mut World) {
        self.said.clone_from(&warm);
        let beat = CoordinatorBeat {
            id: self.id,
            kind: R::KIND,
            grpc_address: self.me.address(),
            warm,
            want_shutdown: self.stops_at.is_some(),
            replaces: Vec::new(),
        };
        self.controllers.beat(Message::CoordinatorBeat(beat), INTERVAL, world);
    }

    fn beat_answered(&mut self, answer: CoordinatorAnswer, committed: MetadataIndex, world: &mut World) {
        self.controllers.answered(committed, world.now);
        self.prove(world);
        if answer.may_shutdown && self.stops_at.is_some() {
            self.leave_all(world);
        }
    }

    /// Tells the shards of which it is certain now that they are held here, or not.
    fn prove(&mut self, world: &World) {
        let (at, image) = (self.moment(world), self.controllers.session.image().clone());
        for (number, worker) in &mut self.workers {
            if !worker.has_left
                && worker.read_index.take_if(|request| self.controllers.has_applied(*request)).is_some()
            {
                worker.shard.read_index_applied(at, &image);
                self.woken.insert(*number);
            }
        }
    }

    fn metadata(&mut self, stream: StreamId, message: metadata::Message, world: &mut World) {
        if self.controllers.hear(stream, message, world).is_none() {
            return;
        }
        let (at, image) = (self.moment(world), self.controllers.session.image().clone());
        let concerned = hosted_by(&image, R::KIND, self.id);
        let gone: Vec<u64> = self
            .by_shard
            .iter()
            .filter(|(index, _)| !concerned.contains(index))
            .map(|(_, worker)| *worker)
            .collect();
        for worker in gone {
            self.leave(worker, world);
        }
        let new: Vec<PartitionIndex> =
            concerned.into_iter().filter(|index| !self.by_shard.contains_key(index)).collect();
        for index in new {
            let number = world.number();
            let worker = Worker::new(self, index, world);
            self.by_shard.insert(index, number);
            self.workers.insert(number, worker);
        }
        for (number, worker) in &mut self.workers {
            if !worker.has_left {
                worker.shard.cluster(at, &image);
            }
            self.woken.insert(*number);
        }
        self.prove(world);
    }

    /// The shard is another's business.
    fn leave(&mut self, number: u64, world: &World) {
        let at = self.moment(world);
        let Some(worker) = self.workers.get_mut(&number) else { return };
        worker.has_left = true;
        worker.shard.leave(at);
        self.by_shard.retain(|_, known| *known != number);
        self.woken.insert(number);
    }

    fn leave_all(&mut self, world: &World) {
        for number in self.by_shard.values().copied().collect::<Vec<_>>() {
            self.leave(number, world);
        }
        self.has_ended = self.workers.values().all(|worker| !worker.shard.is_draining());
    }

    // ---- messages

    fn receive(&mut self, stream: StreamId, message: Message, world: &mut World) {
        match message {
            Message::CoordinatorAnswer(answer, committed) => self.beat_answered(answer, committed, world),
            Message::BeatRefused(error, leader) => {
                world.history.note(world.now, Some(self.me), None, || format!("not a member: {error}"));
                self.controllers.refused();
                self.controllers.learn(leader);
            }
            Message::Metadata(message) => self.metadata(stream, *message, world),
            Message::Fetched(call, answer) => self.read(call, answer, world),
            Message::Appended(call, answer) => self.appended(call, answer, world),
            Message::Marked(call, answer) => R::told(self, call, Heard::Marked(answer), world),
            Message::Answer(call, answer) => R::told(self, call, Heard::Answer(*answer), world),
            Message::Ask(call, question) => R::asked(self, From { stream, call }, *question, world),
            Message::Mark(call, id, ending) => R::mark(self, From { stream, call }, id, &ending, world),
            // Whoever waits for it is told nothing any more, and the request is as good as lost.
            Message::TakeBack(call) => R::forget(self, From { stream, call }),
            Message::End => self.broken(stream, world),
            _ => {}
        }
    }

    fn hear(&mut self, call: u64, answer: Heard, world: &mut World) {
        R::told(self, call, answer, world);
    }

    fn broken(&mut self, stream: StreamId, world: &mut World) {
        self.controllers.broken(stream);
        self.streams.retain(|_, known| *known != stream);
        self.log_broken(stream, world);
        R::tend(self, Some(stream), world);
    }

    /// The stream for calls to that node.
    fn stream(&mut self, to: NodeId, world: &mut World) -> StreamId {
        *self.streams.entry(to).or_insert_with(|| world.open(self.me, to))
    }

    /// Whoever holds a shard, by what is known here.
    fn owner(&self, shard: ShardId) -> Option<NodeId> {
        let image = self.controllers.session.image();
        semel_rsm::shard::route::Owner::of(image, shard).map(|owner| NodeId::of(&owner.address))
    }

    // ---- shards

    /// Puts a request into its shard's queue. `Err` if it is not held here, or too much waits.
    fn ask(
        &mut self,
        shard: PartitionIndex,
        request: Request<R>,
        front: u64,
    ) -> Result<(), semel_rsm::shard::Unavailable> {
        let number = self.by_shard.get(&shard).ok_or(semel_rsm::shard::Unavailable::NotCoordinator)?;
        let worker = self.workers.get_mut(number).ok_or(semel_rsm::shard::Unavailable::NotCoordinator)?;
        if worker.inbox.len() >= Limits::default().queued {
            return Err(semel_rsm::shard::Unavailable::Busy);
        }
        worker.inbox.push_back((request, front));
        self.woken.insert(*number);
        Ok(())
    }

    /// Effects were performed.
    fn performed(&mut self, errand: Errand, requests: Vec<Request<R>>, world: &World) {
        let at = self.moment(world);
        if let Some(worker) =
            self.workers.get_mut(&errand.worker).filter(|worker| worker.tenure == errand.tenure)
        {
            worker.shard.performed(at, errand.call, requests);
            self.woken.insert(errand.worker);
        }
    }

    fn wake(&mut self, number: u64, world: &mut World) {
        let (at, image) = (self.moment(world), self.controllers.session.image().clone());
        let Some(worker) = self.workers.get_mut(&number) else { return };
        if worker.shard.wake_at().is_some_and(|due| due <= world.now) {
            let fronts = &self.fronts;
            worker.shard.wake(at, &image, |front| !fronts.contains_key(front));
        }
        self.woken.insert(number);
    }

    /// Does what shards say until none has anything to say.
    fn settle(&mut self, checkpoints: &Checkpoints, world: &mut World) {
        while let Some(number) = self.woken.pop_first() {
            self.carry_out(number, checkpoints, world);
        }
    }

    fn carry_out(&mut self, number: u64, checkpoints: &Checkpoints, world: &mut World) {
        let at = self.moment(world);
        loop {
            let Some(worker) = self.workers.get_mut(&number) else { return };
            let actions = worker.shard.actions();
            if actions.is_empty() {
                if !worker.has_left
                    && worker.shard.has_room()
                    && let Some((request, front)) = worker.inbox.pop_front()
                {
                    if self.fronts.contains_key(&front) {
                        worker.shard.request(at, request, front);
                    }
                    continue;
                }
                if !self.tend_log(number, checkpoints, world) {
                    break;
                }
            }
            for action in actions {
                self.act(number, action, world);
            }
        }
        self.rest(number, world);
    }

    fn act(&mut self, number: u64, action: Action<R, u64>, world: &mut World) {
        let Some(worker) = self.workers.get_mut(&number) else { return };
        match action {
            Action::Read => worker.reading = Some(Reading::new()),
            Action::StopReading => worker.reading = None,
            Action::Append(append) => worker.appending = Some(Appending::new(append, world.now)),
            Action::ForgetAppend => (worker.appending, worker.tenure) = (None, worker.tenure + 1),
            Action::Answer(front, answer) => R::answered(self, front, answer, world),
            Action::Prove => {
                worker.read_index = Some(self.controllers.read_index.request());
                let warm = self.warm();
                self.beat(warm, world);
            }
            Action::Perform { call, lease_epoch, mut effects } => {
                if world.has(Flaw::MarkersForgotten) {
                    let inherited = worker.inherited.get_or_insert_with(|| effects.iter().cloned().collect());
                    effects.retain(|effect| !inherited.contains(effect));
                }
                let errand = Errand { worker: number, tenure: worker.tenure, call, lease_epoch };
                R::perform(self, errand, effects, world);
            }
        }
    }

    /// Looks after a loop that has nothing to do now.
    fn rest(&mut self, number: u64, world: &mut World) {
        let Some(worker) = self.workers.get_mut(&number) else { return };
        if let Some(broken) = worker.shard.broken_invariant() {
            let seen = format!("{} {:?} shard {}: {broken}", self.me, R::KIND, worker.index);
            world.truth.fail("2: a shard's offsets never go back", None, seen);
        }
        let (in_flight, parked) = worker.shard.load();
        let limits = world.settings.limits(R::KIND);
        world.truth.bounded("decisions of a shard in flight", in_flight, limits.in_flight);
        world.truth.bounded("requests of a shard parked", parked, limits.parked);
        if worker.has_left && !worker.shard.is_draining() {
            let waiting: Vec<u64> = worker.inbox.drain(..).map(|(_, front)| front).collect();
            self.workers.remove(&number);
            for front in waiting {
                R::answered(self, front, Err(semel_rsm::shard::Unavailable::NotCoordinator.into()), world);
            }
            return;
        }
        if worker.shard.phase() == Phase::Active && world.has(Flaw::MarkersForgotten) {
            worker.inherited.get_or_insert_default();
        }
        let due = [worker.shard.wake_at(), worker.log_due()].into_iter().flatten().min();
        if let Some(due) = due
            && worker.wakes_at.is_none_or(|planned| planned > due || planned <= world.now)
        {
            worker.wakes_at = Some(due);
            // Nothing happens in no time.
            let wait = due.saturating_sub(world.now).max(Duration::from_micros(50));
            world.timer(self.me, wait, Timer::Shard(number));
        }
    }
}

impl<R: Serve> Worker<R> {
    fn new(hosting: &Hosting<R>, index: PartitionIndex, world: &mut World) -> Self {
        let mut random = world.random.split();
        let draw = Box::new(move || u128::from(random.next()) << 64 | u128::from(random.next()));
        Self {
            index,
            shard: Shard::new(hosting.role.clone(), hosting.id, index, world.settings.limits(R::KIND), draw),
            inbox: VecDeque::new(),
            reading: None,
            appending: None,
            read_index: None,
            tenure: 0,
            wakes_at: None,
            has_left: false,
            inherited: None,
            reader: Reader::new(world.now),
        }
    }
}

/// The partition that is a shard's log.
fn partition_of(image: &metadata::ClusterImage, shard: ShardId) -> Option<TopicPartition> {
    let topic = image.topic_by_name(shard.kind.topic())?;
    Some(TopicPartition { topic: topic.id, partition: shard.index })
}
