//! An instance of a Kafka Streams application (KIP-1071): one process whose threads are members of the streams group.
//!
//! A thread heartbeats as Kafka's does: it reports its tasks when they have changed, and everything after a failure. It reads no
//! records. For each active task it fetches the committed offset and then commits offsets that are unique in the run, so that
//! `truth` can tell whose commit is in the log.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use semel_group::{
    Error, InstanceId, MemberId, Reply, Request,
    consumer::AWAY,
    offsets::{
        commit::{Committer, NewOffset, OffsetCommit},
        fetch::OffsetFetch,
    },
    streams::{
        self, Task, Tasks, Topology,
        heartbeat::{Beaten, Heartbeat},
    },
};
use semel_kafka_wire::messages::streams_group_heartbeat::{Subtopology, TopicInfo};
use semel_model::{LeaderEpoch, Millis, Offset, PartitionIndex};

use super::{BACKOFF, asking::Asking};
use crate::{
    cluster::{SINK, SOURCE},
    message::{Answer, Ask, Failure, Message, Question, Told},
    world::{NodeId, StreamId, Timer, World},
};

/// `application.id`.
pub(crate) const STREAMS_GROUP: &str = "streams";
/// The topic that each subtopology reads, which is also its id, and whether it has a state store.
pub(crate) const SUBTOPOLOGIES: [(&str, bool); 2] = [(SOURCE, true), (SINK, false)];

/// How often the threads look what there is to do.
const TURN: Duration = Duration::from_millis(100);
/// `max.poll.interval.ms`.
const REBALANCE_TIMEOUT: Millis = Millis(8000);
/// The member epoch of a heartbeat that leaves for good.
const LEAVE: i32 = -1;

/// The configuration of one instance.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamsConfig {
    /// `num.stream.threads`.
    pub(crate) threads: usize,
    /// Whether it has a `group.instance.id`.
    pub(crate) is_static: bool,
    /// In how many of a thousand turns the instance is closed and started again; as often, a thread dies and is replaced.
    pub(crate) restarts: u64,
}

pub(super) struct StreamsInstance {
    me: NodeId,
    config: StreamsConfig,
    threads: Vec<Thread>,
}

/// A member of the group.
struct Thread {
    me: NodeId,
    id: MemberId,
    instance_id: Option<InstanceId>,
    process_id: Arc<str>,
    epoch: i32,
    phase: Phase,

    heartbeats: Asking,
    heartbeat_at: Duration,
    /// The tasks that the coordinator last heard of; `None`: the next heartbeat is a full one.
    reported: Option<Tasks>,
    assigned: Tasks,
    /// Those that are assigned, and those that it has yet to revoke.
    running: Tasks,
    revoke_at: Duration,

    offsets: Asking,
    offsets_at: Duration,
    pending: Option<OffsetRequest>,
    /// Active tasks whose committed offset it has fetched.
    initialized: BTreeSet<Task>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    Leaving,
    Left,
    /// After a fatal error.
    Dead,
}

/// An OffsetCommit or OffsetFetch in flight.
struct OffsetRequest {
    task: Task,
    /// `None` fetches.
    commit: Option<Offset>,
    /// How many commits of the task were in the log when it was sent.
    commits_before: usize,
}

impl StreamsInstance {
    pub(super) fn new(me: NodeId, config: StreamsConfig, world: &mut World) -> Self {
        world.truth.streams_process_ended(me);
        // The process id is kept in the state directory, which may be lost.
        let directory = if world.random.chance(300) { world.number() } else { 0 };
        let process_id: Arc<str> = format!("{me}/{directory}").into();
        let threads = (0..config.threads).map(|at| {
            let instance_id = config.is_static.then(|| format!("{me}-thread-{at}").into());
            Thread::new(me, instance_id, process_id.clone(), world)
        });
        Self { me, config, threads: threads.collect() }
    }

    /// `is_draining`: only tasks whose owner has yet to commit do so, so that the replicas of the shard can catch up.
    pub(super) fn turn(&mut self, is_draining: bool, world: &mut World) {
        world.timer(self.me, TURN, Timer::Client);
        if self.threads.iter().all(|thread| thread.phase == Phase::Left) {
            self.threads.iter_mut().for_each(|thread| thread.end(world));
            *self = Self::new(self.me, self.config, world);
        }
        let is_closing =
            self.threads.iter().any(|thread| matches!(thread.phase, Phase::Leaving | Phase::Left))
                || world.goes_wrong(self.config.restarts);
        for thread in &mut self.threads {
            if is_closing {
                thread.leave(world);
            } else if thread.phase == Phase::Dead || world.goes_wrong(self.config.restarts) {
                thread.end(world);
                *thread = Thread::new(self.me, thread.instance_id.clone(), thread.process_id.clone(), world);
            }
            thread.tend_membership(world);
            thread.tend_offsets(is_draining, world);
        }
    }

    pub(super) fn receive(&mut self, message: Message, world: &mut World) {
        let Message::Answer(call, answer) = message else { return };
        for thread in &mut self.threads {
            if let Some(answer) = thread.heartbeats.answered(call, (*answer).clone(), world) {
                thread.heartbeat_answered(answer, world);
            } else if let Some(answer) = thread.offsets.answered(call, (*answer).clone(), world) {
                thread.offsets_answered(answer, world);
            }
        }
    }

    pub(super) fn broken(&mut self, stream: StreamId, world: &World) {
        for thread in &mut self.threads {
            thread.heartbeats.broken(stream, world);
            thread.offsets.broken(stream, world);
        }
    }

    /// Errors: what is missing.
    pub(super) fn is_done(&self, world: &World) -> Result<(), String> {
        if let Some(thread) = self.threads.iter().find(|thread| thread.phase != Phase::Running) {
            return Err(format!("{} is {:?}", thread.id, thread.phase));
        }
        world.truth.streams_settled(world.settings.partitions, world.settings.standby_replicas)
    }

    pub(super) fn describe(&self) -> String {
        let threads = self.threads.iter().map(|Thread { id, epoch, running, .. }| {
            format!("{id} in epoch {epoch} runs {}", show_tasks(running))
        });
        threads.collect::<Vec<_>>().join("; ")
    }
}

impl Thread {
    fn new(me: NodeId, instance_id: Option<InstanceId>, process_id: Arc<str>, world: &mut World) -> Self {
        let id = MemberId::from(format!("{me}-{}", world.number()));
        world.truth.streams_member_started(&id, me);
        Self {
            me,
            id,
            instance_id,
            process_id,
            epoch: 0,
            phase: Phase::Running,
            heartbeats: Asking::new(me),
            heartbeat_at: world.now + world.random.between(Duration::ZERO, Duration::from_secs(1)),
            reported: None,
            assigned: Tasks::default(),
            running: Tasks::default(),
            revoke_at: Duration::ZERO,
            offsets: Asking::new(me),
            offsets_at: Duration::ZERO,
            pending: None,
            initialized: BTreeSet::new(),
        }
    }

    /// Stops without a word to the coordinator.
    fn end(&mut self, world: &mut World) {
        self.heartbeats.hang_up(world);
        self.offsets.hang_up(world);
        world.truth.streams_member_ended(&self.id);
    }

    fn leave(&mut self, world: &mut World) {
        match self.phase {
            Phase::Running if self.heartbeats.is_idle() => {
                self.lose_tasks(world);
                self.phase = Phase::Leaving;
                self.epoch = if self.instance_id.is_some() { AWAY } else { LEAVE };
                self.heartbeat(world);
            }
            Phase::Dead => self.phase = Phase::Left,
            Phase::Running | Phase::Leaving | Phase::Left => {}
        }
    }

    fn tend_membership(&mut self, world: &mut World) {
        if self.running != self.assigned && world.now >= self.revoke_at {
            self.revoke(world);
        }
        if self.heartbeats.has_failed(world) {
            (self.reported, self.heartbeat_at) = (None, world.now + BACKOFF);
            if self.phase == Phase::Leaving {
                self.phase = Phase::Left;
            }
        }
        let has_changed = self.reported.as_ref().is_some_and(|reported| *reported != self.running);
        let is_due = has_changed || world.now >= self.heartbeat_at;
        if self.phase == Phase::Running && self.heartbeats.is_idle() && is_due {
            self.heartbeat(world);
        }
    }

    fn heartbeat(&mut self, world: &mut World) {
        let joins = self.epoch == 0;
        let reported = self.reported.replace(self.running.clone());
        let heartbeat = Heartbeat {
            group_id: STREAMS_GROUP.into(),
            member_id: self.id.clone(),
            epoch: self.epoch,
            endpoints_epoch: 0,
            instance_id: self.instance_id.clone(),
            rack_id: None,
            rebalance_timeout: joins.then_some(REBALANCE_TIMEOUT),
            topology: joins.then(|| Arc::new(topology())),
            owned: (joins || reported != self.reported).then(|| self.running.clone()),
            process_id: joins.then(|| self.process_id.clone()),
            endpoint: None,
            tags: None,
            shutdown: false,
            client_id: "c".into(),
            client_host: "h".into(),
        };
        world.truth.streams_heartbeat_sent(&heartbeat);
        let request = Request::Streams(streams::Request::Heartbeat(Box::new(heartbeat)));
        self.heartbeats.ask(question(request), world);
    }

    fn heartbeat_answered(&mut self, answer: Answer, world: &mut World) {
        self.heartbeat_at = world.now + BACKOFF;
        match answer {
            _ if self.phase == Phase::Leaving => self.phase = Phase::Left,
            Ok(Told::Group(Reply::Streams(streams::Reply::Heartbeat(response)))) => {
                self.accept(*response, world)
            }
            Err(Failure::Group(error)) => {
                world.history.note(world.now, Some(self.me), None, || format!("{} is out: {error}", self.id));
                match error {
                    Error::FencedMemberEpoch { .. } | Error::UnknownMemberId | Error::GroupIdNotFound(_) => {}
                    Error::FencedInstanceId | Error::UnreleasedInstanceId(_) => self.phase = Phase::Dead,
                    _ => world.truth.fail(
                        "a valid heartbeat is not refused",
                        None,
                        format!("{}: {error}", self.id),
                    ),
                }
                self.lose_tasks(world);
                (self.epoch, self.reported) = (0, None);
            }
            _ => self.reported = None,
        }
    }

    /// Starts new tasks at once; revoking the others takes a while.
    fn accept(&mut self, response: Beaten, world: &mut World) {
        self.epoch = response.epoch;
        self.heartbeat_at = world.now + response.interval.duration();
        let Some(tasks) = response.tasks else { return };
        world.history.note(world.now, Some(self.me), None, || {
            format!("{} in epoch {} is assigned {}", self.id, self.epoch, show_tasks(&tasks))
        });
        if self.running == self.assigned {
            let longest = if world.goes_wrong(100) { REBALANCE_TIMEOUT.duration() * 2 } else { TURN * 10 };
            self.revoke_at = world.now + world.random.between(Duration::ZERO, longest);
        }
        self.running.active.extend(tasks.active.iter().cloned());
        self.running.standby.extend(tasks.standby.iter().cloned());
        world.truth.streams_tasks_started(&self.id, &tasks);
        self.assigned = tasks;
    }

    fn lose_tasks(&mut self, world: &mut World) {
        self.assigned = Tasks::default();
        self.revoke(world);
    }

    /// Closes the tasks that are not assigned. A request for one of them may still be on its way.
    fn revoke(&mut self, world: &mut World) {
        self.running.clone_from(&self.assigned);
        self.initialized.retain(|task| self.running.active.contains(task));
        if self.pending.take_if(|pending| !self.running.active.contains(&pending.task)).is_some() {
            self.offsets.give_up();
        }
        world.truth.streams_tasks_kept(&self.id, &self.running);
    }

    fn tend_offsets(&mut self, is_draining: bool, world: &mut World) {
        if self.offsets.has_failed(world) {
            self.pending = None;
        }
        let active = &self.running.active;
        if self.pending.is_some() || active.is_empty() || world.now < self.offsets_at {
            return;
        }
        let Some(task) = active.iter().nth(world.random.index(active.len())).cloned() else { return };
        if is_draining && world.truth.streams_owner_has_committed(&task) {
            return;
        }
        self.offsets_at = world.now + world.settings.pace;
        let (topic, partition) = (task.subtopology.clone(), PartitionIndex(task.partition));
        let commit = self.initialized.contains(&task).then(|| Offset(world.number().cast_signed()));
        let request = match commit {
            Some(offset) => {
                let metadata = format!("{} {}", self.id, self.epoch).into();
                let (member_id, instance_id) = (self.id.clone(), self.instance_id.clone());
                Request::Commit(OffsetCommit {
                    group_id: STREAMS_GROUP.into(),
                    committer: Committer { member_id, instance_id, epoch: self.epoch },
                    knows_epochs: true,
                    forward_only: false,
                    retention: None,
                    offsets: vec![NewOffset {
                        topic,
                        partition,
                        offset,
                        leader_epoch: LeaderEpoch::NONE,
                        metadata,
                    }],
                })
            }
            None => Request::Fetch(OffsetFetch {
                group_id: STREAMS_GROUP.into(),
                member: Some((self.id.clone(), self.epoch)),
                topics: Some(vec![(topic, vec![partition])]),
                require_stable: true,
            }),
        };
        let commits_before = world.truth.streams_commits(&task).len();
        self.pending = Some(OffsetRequest { task, commit, commits_before });
        self.offsets.ask(question(request), world);
    }

    /// After an error the next heartbeat says what has become of the member.
    fn offsets_answered(&mut self, answer: Answer, world: &mut World) {
        let Some(OffsetRequest { task, commit, commits_before }) = self.pending.take() else { return };
        match (answer, commit) {
            (Ok(Told::Group(Reply::Partitions(results))), Some(offset))
                if results.iter().all(Result::is_ok) =>
            {
                world.truth.streams_commit_acknowledged(&task, offset, commits_before);
            }
            (Ok(Told::Group(Reply::Fetched(fetched))), None) => {
                let mut partitions = fetched.topics.into_iter().flat_map(|(_, partitions)| partitions);
                if let Some(Ok(committed)) = partitions.next().map(|partition| partition.offset) {
                    world.truth.streams_offset_fetched(
                        &task,
                        committed.map(|one| one.offset),
                        commits_before,
                    );
                    self.initialized.insert(task);
                }
            }
            _ => {}
        }
    }
}

/// Active tasks, and standby tasks in brackets.
pub(crate) fn show_tasks(tasks: &Tasks) -> String {
    let list = |tasks: &BTreeSet<Task>| {
        tasks
            .iter()
            .map(|task| format!("{}_{}", task.subtopology, task.partition))
            .collect::<Vec<_>>()
            .join(" ")
    };
    format!("{} ({})", list(&tasks.active), list(&tasks.standby))
}

fn question(request: Request) -> Question {
    Question { key: STREAMS_GROUP.into(), ask: Ask::Group(request) }
}

/// A store's changelog is the topic that it is read from, as for an optimized table: no internal topic has to be created.
fn topology() -> Topology {
    let subtopologies = SUBTOPOLOGIES.map(|(topic, has_state)| Subtopology {
        subtopology_id: topic.into(),
        source_topics: vec![topic.into()],
        state_changelog_topics: Vec::from_iter(
            has_state.then(|| TopicInfo { name: topic.into(), ..TopicInfo::default() }),
        ),
        ..Subtopology::default()
    });
    Topology { epoch: 0, subtopologies: subtopologies.into() }
}
