//! A shard and clients that follow KIP-848, for scripts and properties.

mod classic_members;
mod migration;
mod properties;
mod scripts;

use std::{collections::BTreeMap, sync::Arc};

use semel_metadata::{ClusterImage, PartitionState, Record as MetadataRecord};
use semel_model::{
    BrokerId, LeaderEpoch, Millis, PartitionEpoch, PartitionIndex, Timestamp, TopicId, TopicName,
    TopicPartition,
};
use semel_rsm::{Ctx, Driver, Ended, Entry, Limits, StateMachine, Step, Stored, TimerOp};

use super::{
    AWAY, ConsumerGroup,
    assignor::Partitions,
    heartbeat::{Beaten, Heartbeat},
};
use crate::{
    Config, Error, Group, GroupState, InstanceId, MemberId, Reply, Request, Timer,
    consumer::{Reply as ConsumerReply, Request as ConsumerRequest},
};

const GROUP: &str = "g";

struct Shard {
    driver: Driver<Group, u64>,
    config: Arc<Config>,
    now: Timestamp,
    calls: u64,
    timers: BTreeMap<Timer, Timestamp>,
    log: Vec<Entry>,
    image: ClusterImage,
    /// Parked calls that were answered later.
    woken: Vec<(u64, Result<Reply, Error>)>,
}

impl Shard {
    fn new(config: Config) -> Self {
        let config = Arc::new(config);
        let limits = Limits { in_flight: 10, parked: 1000 };
        let mut shard = Self {
            driver: Driver::new(Group::new(config.clone()), limits),
            config,
            now: Timestamp(1_000_000),
            calls: 0,
            timers: BTreeMap::new(),
            log: Vec::new(),
            image: crate::testing::cluster(),
            woken: Vec::new(),
        };
        shard.activate();
        shard
    }

    fn activate(&mut self) {
        self.driver.activate().unwrap();
        self.ask(Request::Activated(self.image.clone().into())).unwrap();
    }

    /// `Err(None)`: parked.
    fn call(&mut self, request: Request) -> Result<Reply, Option<Error>> {
        self.calls += 1;
        let call = self.calls;
        let ctx = Ctx { now: self.now, position: self.log.len() as u64, entropy: u128::from(call) };
        let (batch, mut step) = self.driver.handle(&ctx, request, call);
        if let Some(batch) = batch {
            self.log.extend(batch.records.iter().map(Group::encode).filter(|entry| *entry != Entry::Soft));
            let number = batch.number;
            let later = self.driver.committed(number).unwrap();
            step.ended.extend(later.ended);
            step.timers.extend(later.timers);
        }
        self.take(step);
        let at = self.woken.iter().position(|(one, _)| *one == call).ok_or(None)?;
        match self.woken.remove(at).1 {
            Ok(Reply::Refused(error)) | Err(error) => Err(Some(error)),
            Ok(reply) => Ok(reply),
        }
    }

    fn ask(&mut self, request: Request) -> Result<Reply, Error> {
        self.call(request).map_err(|error| error.expect("answered at once"))
    }

    fn take(&mut self, step: Step<Group, u64>) {
        for timer in step.timers {
            match timer {
                TimerOp::Set(timer, after) => self.timers.insert(timer, self.now.plus(after)),
                TimerOp::Cancel(timer) => self.timers.remove(&timer),
            };
        }
        for (call, ended) in step.ended {
            let Ended::Answered(result) = ended else { panic!("call {call} ended without an answer") };
            self.woken.push((call, result));
        }
    }

    fn wait(&mut self, millis: i64) {
        let end = self.now.plus(Millis(millis));
        while let Some((timer, at)) =
            self.timers.iter().min_by_key(|(_, at)| **at).map(|(t, at)| (t.clone(), *at))
        {
            if at > end {
                break;
            }
            self.now = at.max(self.now);
            self.timers.remove(&timer);
            self.ask(Request::Fired(timer)).unwrap();
        }
        self.now = end;
    }

    /// Another owner reads the log; its state must be this one's.
    fn fail_over(&mut self) {
        let mut replayed = Group::new(self.config.clone());
        for entry in &self.log {
            if let Some(record) = Group::decode(entry.clone()).unwrap() {
                replayed.apply(&record);
            }
        }
        assert_eq!(
            replayed.snapshot(),
            self.driver.committed_state().snapshot(),
            "the log gives another state"
        );
        let step = self.driver.fence();
        assert!(step.ended.is_empty(), "the tests here park nobody");
        self.timers.clear();
        self.driver = Driver::new(replayed, Limits { in_flight: 10, parked: 1000 });
        self.activate();
    }

    /// The cluster's topics are these from now on; one that was there keeps its id.
    fn topics(&mut self, topics: &[(&str, i32)]) {
        let mut image = self.image.clone();
        let mut apply = |record: &MetadataRecord| image.apply(image.index().next(), record);
        for topic in self.image.topics().filter(|topic| {
            !topic.name.is_internal() && !topics.iter().any(|(name, _)| *name == topic.name.as_str())
        }) {
            apply(&MetadataRecord::TopicRemoved { id: topic.id });
        }
        for (name, count) in topics {
            let known = self.image.topic_by_name(name);
            let id = known.map_or_else(
                || {
                    self.calls += 1;
                    TopicId::from_bytes(u128::from(1_000 + self.calls).to_be_bytes())
                },
                |topic| topic.id,
            );
            if known.is_none() {
                apply(&MetadataRecord::TopicCreated { id, name: TopicName::new(name).unwrap() });
            }
            for index in known.map_or(0, |topic| topic.partition_count())..*count {
                apply(&MetadataRecord::PartitionState(PartitionState {
                    partition: TopicPartition { topic: id, partition: PartitionIndex(index) },
                    replicas: Arc::from([BrokerId(1)]),
                    isr: Arc::from([BrokerId(1)]),
                    leader: Some(BrokerId(1)),
                    leader_epoch: LeaderEpoch(0),
                    partition_epoch: PartitionEpoch(0),
                    adding_replicas: [].into(),
                    removing_replicas: [].into(),
                    elr: [].into(),
                }));
            }
        }
        self.image = image.clone();
        self.ask(Request::Metadata(image.into())).unwrap();
    }

    fn group(&self) -> Option<&ConsumerGroup> {
        match self.driver.latest_state().groups.get(GROUP)? {
            GroupState::Consumer(group) => Some(group),
            GroupState::Classic(_) => None,
        }
    }

    /// `t-0`, in order.
    fn names(&self, partitions: &Partitions) -> String {
        let mut names: Vec<String> = partitions
            .iter()
            .map(|of| {
                let name = self.image.topic(of.topic).map_or("gone", |topic| topic.name.as_str());
                format!("{name}-{}", of.partition)
            })
            .collect();
        names.sort();
        names.join(" ")
    }

    /// Invariant: nobody has what another has or has not given up; the index of owners says the same.
    fn check_owners(&self) {
        let Some(group) = self.group() else { return };
        let mut owners = BTreeMap::new();
        for (id, current) in &group.currents {
            for of in current.all() {
                assert_eq!(owners.insert(*of, id.clone()), None, "{of} has two owners");
            }
        }
        assert!(owners.iter().eq(group.owners.iter()), "the index of owners is wrong");
    }
}

/// A consumer that does what KIP-848 asks of it.
#[derive(Clone, Debug)]
struct Client {
    id: MemberId,
    instance_id: Option<InstanceId>,
    epoch: i32,
    topics: Vec<Arc<str>>,
    regex: Option<Arc<str>>,
    assignor: Option<Arc<str>>,
    /// It reads these now.
    works_on: Partitions,
    /// It was told to read these.
    assigned: Partitions,
    /// It was told what to read, and has not done so yet.
    is_told: bool,
    /// It has done what it was told, and is to say so.
    has_changed: bool,
    /// Its last answer was lost, or it begins: it says everything.
    says_all: bool,
}

impl Client {
    fn new(id: &str) -> Self {
        Self {
            id: id.into(),
            instance_id: None,
            epoch: 0,
            topics: Vec::new(),
            regex: None,
            assignor: None,
            works_on: Partitions::new(),
            assigned: Partitions::new(),
            is_told: false,
            has_changed: false,
            says_all: true,
        }
    }

    fn heartbeat(&mut self) -> Heartbeat {
        if self.says_all || self.has_changed {
            // Who says what it works on must not begin with anything else until it is answered.
            self.assigned.clone_from(&self.works_on);
        }
        let owned = self.works_on.iter().map(|of| (of.topic, vec![of.partition.0])).collect();
        Heartbeat {
            group_id: GROUP.into(),
            member_id: Some(self.id.clone()),
            epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            rack_id: None,
            rebalance_timeout: self.says_all.then_some(Millis(10_000)),
            topics: self.says_all.then(|| self.topics.clone()),
            regex: self.regex.clone().filter(|_| self.says_all),
            assignor: self.assignor.clone().filter(|_| self.says_all),
            owned: (self.says_all || self.has_changed).then_some(owned),
            client_id: "c".into(),
            client_host: "/127.0.0.1".into(),
        }
    }

    fn beat(&mut self, shard: &mut Shard) -> Result<Beaten, Error> {
        let result = shard.ask(Request::Consumer(ConsumerRequest::Heartbeat(self.heartbeat())));
        match result {
            Ok(Reply::Consumer(ConsumerReply::Heartbeat(beaten))) => {
                (self.epoch, self.says_all, self.has_changed) = (beaten.epoch, false, false);
                if let Some(assignment) = &beaten.assignment {
                    self.assigned.clone_from(assignment);
                    self.is_told = true;
                }
                Ok(beaten)
            }
            Ok(other) => panic!("{other:?}"),
            Err(error) => {
                if let Error::FencedMemberEpoch(_) | Error::UnknownMemberId = error {
                    self.start_over();
                }
                Err(error)
            }
        }
    }

    /// The coordinator answers, and nobody hears it.
    fn beat_unheard(&mut self, shard: &mut Shard) {
        let _ = shard.ask(Request::Consumer(ConsumerRequest::Heartbeat(self.heartbeat())));
        self.says_all = true;
    }

    fn start_over(&mut self) {
        (self.epoch, self.says_all) = (0, true);
        self.works_on.clear();
        self.assigned.clear();
    }

    /// Gives up what it is no longer to read, and begins with what is new.
    fn reconcile(&mut self) {
        self.works_on.clone_from(&self.assigned);
        self.has_changed |= std::mem::take(&mut self.is_told);
    }

    fn leave(&mut self, shard: &mut Shard, for_good: bool) -> Result<Beaten, Error> {
        let epoch = if for_good { -1 } else { AWAY };
        let request = Heartbeat { epoch, ..self.heartbeat() };
        self.start_over();
        match shard.ask(Request::Consumer(ConsumerRequest::Heartbeat(request)))? {
            Reply::Consumer(ConsumerReply::Heartbeat(beaten)) => Ok(beaten),
            other => panic!("{other:?}"),
        }
    }
}
