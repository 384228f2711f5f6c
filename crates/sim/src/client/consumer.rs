//! A consumer, alone or in a group: the core of the Rust client, carried as its shell carries it, and a user who takes his time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use semel_client_core::{
    consumer::{
        Aborted, At, CommitId, Config, Consumer as Core, Error, Fetched, GroupProtocol, Isolation, Member,
        Output, Partitions, Polled, Reason, Rebalance, Record, Refused, Request, RequestId, Response, Seek,
        Subscription, TopicPartition,
    },
    producer::Trouble,
};
use semel_model::{Millis, Offset, Timestamp};
use semel_partition::Isolation as Shown;

use super::{
    STEPS_MAX,
    calls::Calls,
    fetches::{Ask, Fetches, Way},
    finding::{Finding, Found, Sought, answered, silent},
    group::{self, Names, place, refused},
};
use crate::{
    message::{self, Fetch, Find, Message, Question},
    random::Random,
    truth::Reader,
    world::{NodeId, StreamId, World},
};

/// Records that one poll gives, at the most.
const POLL_RECORDS: usize = 20;
/// Between two lives.
const PAUSE: Duration = Duration::from_secs(20);

/// What a consumer reads, and how.
#[derive(Clone, Debug)]
pub(crate) struct Habit {
    /// `None`: all partitions, for itself alone.
    pub(crate) group: Option<Arc<str>>,
    pub(crate) protocol: GroupProtocol,
    pub(crate) topics: Vec<&'static str>,
    pub(crate) isolation: Isolation,
    /// Else its user commits.
    pub(crate) commits_itself: bool,
    /// It comes back under the same name.
    pub(crate) is_static: bool,
    pub(crate) max_poll_interval: Millis,
    pub(crate) buffer_bytes: usize,
    pub(crate) fetch_bytes: usize,
}

impl Habit {
    /// Alone, and in no hurry.
    pub(crate) fn new(topics: Vec<&'static str>, isolation: Isolation) -> Self {
        Self {
            group: None,
            protocol: GroupProtocol::Coordinator { assignor: None },
            topics,
            isolation,
            commits_itself: true,
            is_static: false,
            max_poll_interval: Millis::from_secs(30),
            buffer_bytes: 1 << 20,
            fetch_bytes: 64 << 10,
        }
    }

    /// The same in a way of its own.
    pub(crate) fn draw(self, random: &mut Random) -> Self {
        Self {
            commits_itself: random.chance(500),
            max_poll_interval: random.pick(&[Millis::from_secs(5), Millis::from_secs(30)]),
            buffer_bytes: random.pick(&[1024, 8192, 1 << 20]),
            fetch_bytes: random.pick(&[100, 4096, 64 << 10]),
            ..self
        }
    }
}

/// One life of a consumer.
pub(super) struct Consumer {
    me: NodeId,
    habit: Habit,
    /// For whom it reads.
    reader: Reader,
    names: Names,
    core: Core,
    fetches: Fetches,
    finding: Finding<Want>,
    calls: Calls<Want>,
    ways: BTreeMap<Way, StreamId>,
    /// Fetches that are under way, by call.
    fetched: BTreeMap<u64, RequestId>,
    coordinator: Option<NodeId>,
    user: User,
    /// Where it goes on in each partition that it has read of since it got it.
    positions: BTreeMap<TopicPartition, Offset>,
    /// What it has in hand: where it would begin again.
    in_hand: Option<(TopicPartition, Offset)>,
    /// Something was handed out that is not committed yet.
    has_news: bool,
    commits: BTreeMap<CommitId, Vec<(TopicPartition, Offset)>>,
    wakes_at: Option<Duration>,
}

/// Whose answer it is.
#[derive(Clone, Debug)]
enum Want {
    /// A fetch's leader.
    Way(RequestId),
    /// Who coordinates the group, for this request.
    Coordinator(RequestId, Box<Request>, Millis),
    /// A place in a partition, whose leader is not known yet.
    Place(RequestId, TopicPartition, At),
    Topics(RequestId),
    /// The answer itself, and as which member it was asked.
    Answer(RequestId, Option<Member>),
}

impl Want {
    const fn id(&self) -> RequestId {
        match self {
            Self::Way(id)
            | Self::Coordinator(id, ..)
            | Self::Place(id, ..)
            | Self::Topics(id)
            | Self::Answer(id, _) => *id,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum User {
    /// In a poll that had nothing.
    Waits,
    /// Handles records until then, or something else is more important.
    Handles(Duration),
    /// In a listener, until its commit has ended.
    Commits(CommitId),
    /// It has said good-bye; another life begins then.
    IsGone(Duration),
}

fn now(world: &World) -> Timestamp {
    Timestamp(i64::try_from(world.now.as_millis()).unwrap_or(i64::MAX))
}

impl Consumer {
    pub(super) fn new(me: NodeId, habit: Habit, names: &Names, world: &mut World) -> Self {
        let settings = &world.settings;
        let millis = |span: Duration| Millis(i64::try_from(span.as_millis()).unwrap_or(i64::MAX));
        let config = Config {
            group_id: habit.group.clone(),
            instance_id: habit.is_static.then(|| format!("i{me}").into()),
            protocol: habit.protocol.clone(),
            auto_commit: habit.commits_itself.then_some(Millis(700)),
            max_poll_interval: habit.max_poll_interval,
            session_timeout: settings.member_timeout,
            heartbeat_interval: Millis(settings.member_timeout.0 / 4),
            topics_interval: Millis(10_000),
            buffer_bytes: habit.buffer_bytes,
            fetch_bytes: habit.fetch_bytes,
            isolation: habit.isolation,
            request_timeout: millis(settings.request_timeout),
            ..Config::default()
        };
        let entropy = u128::from(world.random.next()) << 64 | u128::from(world.random.next());
        let mut core = Core::new(config, entropy).expect("the settings are in their ranges");
        let subscription = match &habit.group {
            Some(_) => Subscription::topics(habit.topics.iter().copied()),
            None => {
                let count = world.settings.partitions;
                let partitions = |topic: &&'static str| {
                    let topic = *topic;
                    (0..count).map(move |at| TopicPartition::new(topic, at))
                };
                Subscription::Partitions(habit.topics.iter().flat_map(partitions).collect())
            }
        };
        if let Err(error) = core.subscribe(now(world), subscription) {
            world.truth.fail("a consumer can subscribe", None, error.to_string());
        }
        let reader = habit.group.clone().unwrap_or_else(|| me.to_string().into());
        // One without a group keeps its positions by itself, as in a database.
        let mut positions = BTreeMap::new();
        for of in core.assignment().clone() {
            let Some(offset) = world.truth.read(&reader, place(names, &of)) else { continue };
            core.seek(&of, Seek::Offset(offset)).expect("it is assigned");
            positions.insert(of, offset);
        }
        Self {
            me,
            reader,
            habit,
            names: names.clone(),
            core,
            fetches: Fetches::default(),
            finding: Finding::new(me, world),
            calls: Calls::new(me),
            ways: BTreeMap::new(),
            fetched: BTreeMap::new(),
            coordinator: None,
            user: User::Waits,
            positions,
            in_hand: None,
            has_news: false,
            commits: BTreeMap::new(),
            wakes_at: None,
        }
    }

    pub(super) fn go_on(&mut self, world: &mut World) {
        if let User::IsGone(until) = self.user
            && until <= world.now
        {
            *self = Self::new(self.me, self.habit.clone(), &self.names, world);
        }
        if let User::IsGone(_) = self.user {
            return self.rest(world);
        }
        for (want, found) in self.finding.tend(world) {
            self.found(want, found, world);
        }
        for (want, to) in self.calls.late(world) {
            self.failed(want, &silent(to), world);
        }
        for step in 0.. {
            if self.core.deadline().is_some_and(|at| at <= now(world)) {
                self.core.tick(now(world));
            }
            let is_busy = self.live(world);
            let outputs = self.core.outputs();
            let is_due = self.core.deadline().is_some_and(|at| at <= now(world));
            if outputs.is_empty() && !is_busy && !is_due {
                break;
            }
            for output in outputs {
                self.carry(output, world);
            }
            if step == STEPS_MAX {
                let seen = format!("{} in {:?} has always something to do", self.me, self.user);
                return world.truth.fail("12: a client rests", None, seen);
            }
        }
        self.rest(world);
    }

    fn rest(&mut self, world: &mut World) {
        let core =
            self.core.deadline().map(|Timestamp(at)| Duration::from_millis(u64::try_from(at).unwrap_or(0)));
        let user = match self.user {
            User::Handles(until) | User::IsGone(until) => Some(until),
            User::Waits | User::Commits(_) => None,
        };
        let core = core.filter(|_| !matches!(self.user, User::IsGone(_)));
        let due = [core, user, self.finding.due(), self.calls.due()].into_iter().flatten().min();
        super::rest(self.me, &mut self.wakes_at, due, world);
    }

    // ---- the user

    /// Takes the user's next step, if there is one.
    fn live(&mut self, world: &mut World) -> bool {
        match self.user {
            User::Handles(until) if until <= world.now => {
                self.user = User::Waits;
                self.handled(world);
                return true;
            }
            User::Handles(_) | User::Commits(_) | User::IsGone(_) => return false,
            User::Waits => {}
        }
        match self.core.poll(now(world), POLL_RECORDS) {
            Ok(Polled::Nothing) => return self.has_nothing(world),
            Ok(Polled::Records(records)) => {
                let Some(first) = records.first() else { return false };
                let of = first.partition.clone();
                let value = |record: &Record| record.value.clone().unwrap_or_default();
                let values: Vec<_> = records.iter().map(|record| (record.offset, value(record))).collect();
                let values: Vec<(Offset, &[u8])> = values.iter().map(|(at, value)| (*at, &**value)).collect();
                let (id, from) = (place(&self.names, &of), self.positions.get(&of).copied());
                let is_committed_only = self.habit.isolation == Isolation::ReadCommitted;
                world.history.note(world.now, Some(self.me), Some(id), || {
                    let offsets: Vec<Offset> = values.iter().map(|(at, _)| *at).collect();
                    format!("{} gets {offsets:?}, it was at {from:?}", self.reader)
                });
                world.truth.handed(&self.reader, id, from, &values, is_committed_only);
                self.positions
                    .insert(of.clone(), records.last().map_or(first.offset, |last| last.offset).next());
                (self.in_hand, self.has_news) = (Some((of, first.offset)), true);
                let takes = self.patience(world);
                self.user = User::Handles(world.now + takes);
            }
            Ok(Polled::Rebalance(news)) => self.hear(&news, world),
            Ok(Polled::Closed) => self.leave(world),
            Err(error) => self.is_told(&error, world),
        }
        true
    }

    /// How long the user takes over something.
    fn patience(&self, world: &mut World) -> Duration {
        let millis = Duration::from_millis;
        let longest = self.habit.max_poll_interval.duration() * 2;
        match world.random.below(1000) {
            _ if world.settings.faults.is_empty() => millis(1),
            0..3 => world.random.between(millis(20), longest),
            3..30 => world.random.between(millis(20), millis(2000)),
            _ => world.random.between(millis(1), millis(20)),
        }
    }

    /// The user is done with what it had.
    fn handled(&mut self, world: &mut World) {
        let Some((of, first)) = self.in_hand.take() else { return };
        if world.settings.faults.is_empty() {
            return;
        }
        match world.random.below(1000) {
            // Something went wrong: once more.
            0..20 => {
                self.core.take_back(true);
                self.positions.insert(of, first);
            }
            20..25 => self.core.close(now(world)),
            25..300 if self.habit.group.is_some() && !self.habit.commits_itself => {
                if let Some(id) = self.commit(world)
                    && world.random.chance(500)
                {
                    self.user = User::Commits(id);
                }
            }
            _ => {}
        }
    }

    fn has_nothing(&mut self, world: &mut World) -> bool {
        if self.has_news && self.habit.group.is_some() && !self.habit.commits_itself {
            self.has_news = false;
            return self.commit(world).is_some();
        }
        if !world.settings.faults.is_empty() && world.random.chance(5) {
            // It gives the wait up and does something else.
            self.core.stop_waiting(now(world));
            self.user = User::Handles(world.now + self.patience(world));
            return true;
        }
        false
    }

    fn commit(&mut self, world: &World) -> Option<CommitId> {
        let all = self.core.assignment().iter();
        let positions = all.filter_map(|of| Some((of.clone(), self.core.position(of)?))).collect();
        // Refused at once: others have the partitions, and do it again.
        let id = self.core.commit(now(world), None).ok()?;
        self.commits.insert(id, positions);
        Some(id)
    }

    /// A listener is called.
    fn hear(&mut self, news: &Rebalance, world: &mut World) {
        world.history.note(world.now, Some(self.me), None, || format!("{} hears {news:?}", self.reader));
        let (Rebalance::Assigned(these) | Rebalance::Revoked(these) | Rebalance::Lost(these, _)) = news;
        self.user = User::Handles(world.now + self.patience(world));
        if matches!(news, Rebalance::Revoked(_))
            && !self.habit.commits_itself
            && let Some(id) = self.commit(world)
        {
            self.user = User::Commits(id);
        }
        self.positions.retain(|of, _| !these.contains(of));
    }

    /// It has said good-bye, or can't go on.
    fn leave(&mut self, world: &mut World) {
        self.calls.hang_up(world);
        self.finding.hang_up(world);
        for stream in std::mem::take(&mut self.ways).into_values() {
            world.close(self.me, stream);
        }
        let pause = world.random.spread(Duration::from_millis(50), PAUSE);
        world
            .history
            .note(world.now, Some(self.me), None, || format!("{} is away for {pause:?}", self.reader));
        self.user = User::IsGone(world.now + pause);
    }

    fn is_told(&mut self, error: &Error, world: &mut World) {
        match error {
            // Its earlier life has not ended for too long: somebody has to look.
            Error::Group { cause, .. } if cause.reason == Reason::InstanceInUse => self.leave(world),
            _ => {
                let seen = format!("{} was told: {error}, {error:?}", self.me);
                world.truth.fail("a consumer gets over what passes", None, seen);
            }
        }
    }

    /// What it has not read or committed yet.
    pub(super) fn is_done(&self, world: &World) -> Result<(), String> {
        let is_committed_only = self.habit.isolation == Isolation::ReadCommitted;
        for topic in &self.habit.topics {
            for at in 0..world.settings.partitions {
                let id = place(&self.names, &TopicPartition::new(*topic, at));
                let left = match &self.habit.group {
                    Some(group) => world.truth.uncommitted(group, id),
                    None => world.truth.unread(&self.reader, id, is_committed_only),
                };
                if let Some(left) = left {
                    return Err(format!(
                        "{} of {} has not finished {topic}-{at} from {left} on",
                        self.me, self.reader
                    ));
                }
            }
        }
        Ok(())
    }

    pub(super) fn describe(&self) -> String {
        let (user, assignment) = (self.user, self.core.assignment());
        format!("consumer {} of {}: {user:?}, has {assignment:?}", self.me, self.reader)
    }

    // ---- the shell

    fn carry(&mut self, output: Output, world: &mut World) {
        match output {
            Output::Send {
                id, request: Request::Fetch { partition, offset, max_bytes, wait, .. }, ..
            } => {
                let stale = self.fetches.stale(&partition);
                let leader = self.finding.known(&partition.topic, partition.partition, stale, world);
                self.fetches.begin(id, partition, (offset, max_bytes, wait), leader);
                self.carry_fetches(world);
            }
            Output::Send { id, request: Request::Find { partition, at }, .. } => {
                let sought = Sought::Leader(partition.topic.clone(), partition.partition, 0);
                self.find(Want::Place(id, partition, at), sought, world);
            }
            Output::Send { id, request: Request::Topics, .. } => {
                self.find(Want::Topics(id), Sought::Topics, world);
            }
            Output::Send { id, request, timeout } => self.ask(id, request, timeout, world),
            Output::Cancel(id) => {
                self.calls.cancel(|want| want.id() == id, world);
                self.finding.cancel(|want| want.id() == id);
                self.fetches.cancel(id);
                self.carry_fetches(world);
            }
            Output::Committed { id, result } => {
                let positions = self.commits.remove(&id).unwrap_or_default();
                world
                    .history
                    .note(world.now, Some(self.me), None, || format!("{id:?} {positions:?}: {result:?}"));
                match (&self.habit.group, result) {
                    (Some(group), Ok(())) => {
                        for (of, offset) in positions {
                            world.truth.position_promised(group, place(&self.names, &of), offset);
                        }
                    }
                    _ => self.has_news = true,
                }
                if self.user == User::Commits(id) {
                    self.user = User::Handles(world.now);
                }
            }
        }
    }

    fn find(&mut self, want: Want, sought: Sought, world: &mut World) {
        if let Some((want, found)) = self.finding.find(want, sought, world) {
            self.found(want, Ok(found), world);
        }
    }

    /// Asks the group's coordinator.
    fn ask(&mut self, id: RequestId, request: Request, timeout: Millis, world: &mut World) {
        let Some(group) = self.habit.group.clone() else { return };
        let Some(to) = self.coordinator else {
            let want = Want::Coordinator(id, Box::new(request), timeout);
            return self.find(want, Sought::Coordinator(group), world);
        };
        let member = match &request {
            Request::Heartbeat(beat) => Some(beat.member.clone()),
            Request::Sync(sync) => Some(sync.member.clone()),
            _ => None,
        };
        let Some(ask) = group::ask(&group, request, &self.names) else { return };
        let question = Question { key: group, ask: message::Ask::Group(ask) };
        let message = |call| Message::Ask(call, Box::new(question));
        self.calls.make(to, Want::Answer(id, member), timeout.duration(), message, world);
    }

    fn carry_fetches(&mut self, world: &mut World) {
        while let Some(ask) = self.fetches.next() {
            match ask {
                Ask::Locate { id, partition, stale } => {
                    let sought = Sought::Leader(partition.topic, partition.partition, stale);
                    self.find(Want::Way(id), sought, world);
                }
                Ask::Fetch { stream, to, id, partition, offset, max_bytes, wait } => {
                    let way = self.ways.entry(stream);
                    let way = *way.or_insert_with(|| world.open(self.me, to));
                    let call = world.number();
                    self.fetched.insert(call, id);
                    let fetch = Fetch {
                        call,
                        partition: place(&self.names, &partition),
                        offset,
                        leader_epoch: None,
                        isolation: self.shown(),
                        max_bytes: u32::try_from(max_bytes).unwrap_or(u32::MAX),
                        wait: wait.duration(),
                    };
                    world.send(self.me, way, Message::Fetch(fetch));
                }
                Ask::TakeBack { stream, id } => {
                    let call = self.fetched.iter().find(|(_, one)| **one == id).map(|(call, _)| *call);
                    if let (Some(call), Some(way)) = (call, self.ways.get(&stream)) {
                        self.fetched.remove(&call);
                        world.send(self.me, *way, Message::TakeBack(call));
                    }
                }
            }
        }
    }

    fn shown(&self) -> Shown {
        match self.habit.isolation {
            Isolation::ReadUncommitted => Shown::ReadUncommitted,
            Isolation::ReadCommitted => Shown::ReadCommitted,
        }
    }

    fn found(&mut self, want: Want, found: Result<Found, Trouble>, world: &mut World) {
        match (want, found) {
            (Want::Way(id), found) => {
                let route = match found {
                    Ok(Found::Leader(route)) => Ok(route),
                    Ok(Found::Coordinator(_) | Found::Topics(_)) => return,
                    Err(trouble) => Err(refused(&trouble)),
                };
                if let Some(refused) = self.fetches.located(id, route) {
                    self.core.answer(now(world), id, Err(refused));
                }
                self.carry_fetches(world);
            }
            (Want::Coordinator(id, request, timeout), Ok(Found::Coordinator(node))) => {
                self.coordinator = Some(node);
                self.ask(id, *request, timeout, world);
            }
            (Want::Place(id, of, at), Ok(Found::Leader(route))) => {
                let to = route.to;
                let partition = place(&self.names, &of);
                let (is_end, isolation) = (at != At::Beginning, self.shown());
                let message = |call| Message::Find(Find { call, partition, is_end, isolation });
                let within = world.settings.request_timeout;
                self.calls.make(to, Want::Place(id, of, at), within, message, world);
            }
            (Want::Topics(id), Ok(Found::Topics(topics))) => {
                let topics = topics.into_iter().collect();
                self.core.answer(now(world), id, Ok(Response::Topics(topics)));
            }
            (want, Err(trouble)) => self.core.answer(now(world), want.id(), Err(refused(&trouble))),
            (_, Ok(_)) => {}
        }
    }

    /// An attempt came to nothing.
    fn failed(&mut self, want: Want, trouble: &Trouble, world: &World) {
        match &want {
            Want::Place(_, of, _) => self.finding.doubt(&of.topic),
            Want::Answer(..) => self.coordinator = None,
            Want::Way(_) | Want::Coordinator(..) | Want::Topics(_) => {}
        }
        self.core.answer(now(world), want.id(), Err(refused(trouble)));
    }

    pub(super) fn receive(&mut self, message: Message, world: &mut World) {
        match message {
            Message::Fetched(call, answer) => {
                if let Some(id) = self.fetched.remove(&call) {
                    let outcome = answer.map(fetched).map_err(|error| refused(&told(error)));
                    if let Some(answer) = self.fetches.answered(id, outcome) {
                        self.core.answer(now(world), id, answer);
                    }
                }
            }
            Message::Found(call, answer) => match (self.calls.answered(call), answer) {
                (Some((Want::Place(id, ..), _)), Ok(offset)) => {
                    self.core.answer(now(world), id, Ok(Response::Found(Some(offset))));
                }
                (Some((want, _)), Err(error)) => self.failed(want, &told(error), world),
                _ => {}
            },
            Message::Answer(call, answer) => {
                if let Some((Want::Answer(id, member), from)) = self.calls.answered(call) {
                    let response = group::response(from, *answer, &self.names);
                    self.answered(id, member, response, world);
                }
            }
            Message::Described(call, image) => {
                for (want, found) in self.finding.described(call, &image, world) {
                    self.found(want, found, world);
                }
            }
            _ => {}
        }
        self.go_on(world);
    }

    fn answered(
        &mut self,
        id: RequestId,
        member: Option<Member>,
        response: Result<Response, Refused>,
        world: &mut World,
    ) {
        if response.as_ref().is_err_and(|refused| refused.reason == Reason::Unavailable) {
            self.coordinator = None;
        }
        world.history.note(world.now, Some(self.me), None, || {
            format!("{member:?} of {} was answered {response:?}", self.reader)
        });
        let assigned = match (&response, &member) {
            (Ok(Response::Heartbeat { epoch, assignment: Some(these), .. }), Some(_)) => {
                Some((*epoch, these))
            }
            (Ok(Response::Synced(these)), Some(member)) => Some((member.epoch, these)),
            _ => None,
        };
        if let (Some((epoch, these)), Some(member)) = (assigned, &member) {
            self.is_given(epoch, member, these, world);
        }
        self.core.answer(now(world), id, response);
    }

    fn is_given(&self, epoch: i32, member: &Member, these: &Partitions, world: &mut World) {
        let name = member.instance_id.as_ref().unwrap_or(&member.id);
        let these: Vec<_> = these.iter().map(|of| place(&self.names, of)).collect();
        world.truth.assigned(&self.reader, (name, epoch), &these);
    }

    pub(super) fn broken(&mut self, stream: StreamId, world: &mut World) {
        for (want, found) in self.finding.broken(stream) {
            self.found(want, found, world);
        }
        for (want, to) in self.calls.broken(stream) {
            self.failed(want, &silent(to), world);
        }
        let way = self.ways.iter().find(|(_, known)| **known == stream).map(|(way, _)| *way);
        if let Some(way) = way {
            self.ways.remove(&way);
            for id in self.fetches.lost(way) {
                self.fetched.retain(|_, one| *one != id);
                self.core.answer(now(world), id, Err(refused(&silent(self.me))));
            }
        }
        self.go_on(world);
    }
}

fn told(error: semel_partition::Error) -> Trouble {
    answered(message::Refused::Partition(error).code(), "a broker")
}

fn fetched(answer: message::Fetched) -> Fetched {
    let aborted = answer.aborted.into_iter();
    Fetched {
        batches: answer.batches,
        aborted: aborted.map(|(producer_id, first_offset)| Aborted { producer_id, first_offset }).collect(),
        next_offset: answer.next_offset,
        end_offset: answer.end,
        log_start_offset: answer.log_start_offset,
        log_id: None,
    }
}
