//! A controller to try decisions on, and words for what it has decided.

use std::{collections::BTreeSet, sync::Arc};

use expect_test::Expect;
use semel_control::{
    Config, Control, Error, Reply, Request,
    machine::Entry,
    ops::{
        alter_configs::{AlterConfigs, AlterResource, ConfigOperation, ResourceRef},
        alter_partition::{AlterPartition, IsrChange},
        create_cluster::CreateCluster,
        create_topics::{Assignment, CreateTopics, NewTopic},
        heartbeat::{Fence, Heartbeat},
        register_broker::RegisterBroker,
        report_logs::ReportLogs,
    },
};
use semel_metadata::{
    ClusterImage, Partition, Record,
    recovery::{LogReport, ReplicaLog},
};
use semel_model::{
    BrokerEpoch, BrokerId, ControllerEpoch, MetadataIndex, PartitionIndex, Timestamp, TopicPartition,
};
use semel_rsm::{Answer, Ctx, Outcome, StateMachine};

use crate::requests;

/// A controller whose every decision is committed at once.
pub(crate) struct Bench {
    pub(crate) control: Control,
    pub(crate) index: u64,
    pub(crate) now: Timestamp,
}

impl Bench {
    pub(crate) fn new() -> Self {
        Self::with_config(Config::default())
    }

    pub(crate) fn with_config(config: Config) -> Self {
        let mut bench = Self { control: Control::new(Arc::new(config)), index: 0, now: Timestamp(0) };
        bench.apply(None);
        let cluster_id = Some("semel-test-cluster-id1".to_owned());
        bench.ask(Request::CreateCluster(CreateCluster { cluster_id })).unwrap();
        bench
    }

    /// With brokers 1, 2, … registered and unfenced.
    pub(crate) fn with_brokers(count: i32) -> Self {
        let mut bench = Self::new();
        for id in 1..=count {
            bench.start(id);
        }
        bench
    }

    /// Sets `metadata.version`, even to a level that the controller would refuse.
    pub(crate) fn force_metadata_version(&mut self, level: i16) {
        self.apply(Some(Record::FeatureLevel { name: "metadata.version".into(), level }));
    }

    fn apply(&mut self, record: Option<Record>) {
        let (index, controller_epoch) = (MetadataIndex(self.index), ControllerEpoch(1));
        self.control.apply(&Entry { index, controller_epoch, record });
    }

    /// A report of a broker in its current epoch, with nothing in it.
    pub(crate) fn empty_report(&self, broker: i32) -> ReportLogs {
        ReportLogs {
            broker: BrokerId(broker),
            epoch: self.epoch(broker),
            logs: Vec::new(),
            objections: Vec::new(),
            damage: Vec::new(),
            scrubbed: Vec::new(),
        }
    }

    /// A broker reports its log of a partition without a leader.
    pub(crate) fn report(&mut self, id: TopicPartition, broker: i32, log: ReplicaLog, has_timed_out: bool) {
        let (epoch, leader_epoch) = (self.epoch(broker), self.image().partition(id).unwrap().leader_epoch);
        let logs = vec![(id, LogReport { broker_epoch: epoch, leader_epoch, log, has_timed_out })];
        let request = ReportLogs { logs, ..self.empty_report(broker) };
        self.ask(Request::ReportLogs(request)).unwrap();
    }

    /// A broker reports what a scrub of its log has found.
    pub(crate) fn scrub(&mut self, id: TopicPartition, broker: i32, is_intact: bool) {
        let request = ReportLogs {
            damage: vec![(id, !is_intact)],
            scrubbed: is_intact.then_some(id).into_iter().collect(),
            ..self.empty_report(broker)
        };
        self.ask(Request::ReportLogs(request)).unwrap();
    }

    pub(crate) fn ask(&mut self, request: Request) -> Result<Reply, Error> {
        self.decide(|control, ctx| control.handle(ctx, request))
    }

    pub(crate) fn decide(
        &mut self,
        decision: impl FnOnce(&Control, &Ctx) -> Result<Outcome<Control>, Error>,
    ) -> Result<Reply, Error> {
        let ctx = Ctx { now: self.now, position: self.index + 1, entropy: u128::from(self.index) * 7 + 1 };
        let outcome = decision(&self.control, &ctx)?;
        if !outcome.records.is_empty() {
            self.index += 1;
        }
        for entry in &outcome.records {
            assert_eq!(entry.index, MetadataIndex(self.index));
            let before = self.image().clone();
            self.control.apply(entry);
            if let Some(Record::PartitionState(state)) = &entry.record {
                // One of a deleted topic has other rules.
                let Some(after) = self.image().partition(state.partition) else { continue };
                check_step(before.partition(state.partition), after);
            }
        }
        match outcome.answer {
            Answer::Now(reply) => Ok(reply),
            Answer::Park(_) => panic!("the controller parks nothing"),
        }
    }

    pub(crate) fn image(&self) -> &ClusterImage {
        self.control.image()
    }

    pub(crate) fn registration(id: i32, incarnation: u8) -> RegisterBroker {
        requests::register(id, incarnation, &format!("b{id}"), 9092, &format!("b{id}:9190"))
    }

    pub(crate) fn epoch(&self, id: i32) -> BrokerEpoch {
        self.image().broker(BrokerId(id)).unwrap().epoch
    }

    pub(crate) fn heartbeat(&mut self, id: i32, change: impl FnOnce(&mut Heartbeat)) -> Result<Reply, Error> {
        let mut heartbeat = requests::heartbeat(id, self.epoch(id), MetadataIndex(self.index));
        change(&mut heartbeat);
        self.ask(Request::Heartbeat(heartbeat))
    }

    /// A heartbeat, and the broker's reports on its partitions without a leader: all its logs are alike, and it has waited for the others.
    pub(crate) fn rejoin(&mut self, id: i32, completeness: semel_model::Completeness) {
        self.heartbeat(id, |_| {}).unwrap();
        let leaderless = self.image().replicas_of(BrokerId(id)).filter(|(_, state)| state.leader.is_none());
        for partition in Vec::from_iter(leaderless.map(|(partition, _)| partition)) {
            let (high_watermark, epochs_start) = (semel_model::Offset::ZERO, semel_model::Offset::ZERO);
            let log = ReplicaLog {
                completeness,
                is_damaged: false,
                high_watermark,
                epochs_start,
                epochs: [].into(),
            };
            self.report(partition, id, log, true);
        }
    }

    pub(crate) fn start(&mut self, id: i32) {
        self.ask(Request::RegisterBroker(Self::registration(id, u8::try_from(id).unwrap()))).unwrap();
        self.heartbeat(id, |_| {}).unwrap();
    }

    pub(crate) fn fence(&mut self, id: i32) {
        let (broker, epoch) = (BrokerId(id), self.epoch(id));
        self.ask(Request::Fence(Fence { broker, epoch })).unwrap();
    }

    pub(crate) fn create(&mut self, topics: Vec<NewTopic>) -> String {
        match self.ask(Request::CreateTopics(CreateTopics { topics, validate_only: false })) {
            Ok(Reply::CreatedTopics(created)) => {
                let line = |(name, result): &(String, Result<_, Error>)| match result {
                    Ok(_) => format!("{name}: ok\n"),
                    Err(error) => format!("{name}: {}\n", say(error)),
                };
                created.results.iter().map(line).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    /// A topic with one partition on these brokers.
    pub(crate) fn topic_on(&mut self, name: &str, brokers: &[i32]) {
        let topic = assigned(name, &[brokers]);
        assert_eq!(self.create(vec![topic]), format!("{name}: ok\n"));
    }

    pub(crate) fn first(&self, name: &str) -> TopicPartition {
        let topic = self.image().topic_by_name(name).unwrap().id;
        TopicPartition { topic, partition: PartitionIndex(0) }
    }

    /// `leader epoch-of-leader isr`.
    pub(crate) fn state(&self, name: &str) -> String {
        let partition = self.image().partition(self.first(name)).unwrap();
        let isr: Vec<i32> = partition.isr.iter().map(|id| id.0).collect();
        let leader = partition.leader.map_or("-".to_owned(), |id| id.to_string());
        format!("{leader} {} {isr:?}", partition.leader_epoch)
    }

    /// [`state`](Self::state), and what else there is to say: `elr`, and the replicas of a partition that moves.
    pub(crate) fn whole_state(&self, name: &str) -> String {
        let partition = self.image().partition(self.first(name)).unwrap();
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect::<Vec<i32>>();
        let mut text = self.state(name);
        if !partition.elr.is_empty() {
            text += &format!(" elr {:?}", ids(&partition.elr));
        }
        text += &format!(" of {:?}", ids(&partition.replicas));
        if partition.is_reassigning() {
            let (adding, removing) = (ids(&partition.adding_replicas), ids(&partition.removing_replicas));
            text += &format!(" +{adding:?} -{removing:?}");
        }
        text
    }

    /// The leader asks for this ISR.
    pub(crate) fn isr(&mut self, name: &str, isr: &[i32]) -> String {
        self.isr_of(self.first(name), isr)
    }

    pub(crate) fn isr_of(&mut self, id: TopicPartition, isr: &[i32]) -> String {
        let current = self.image().partition(id).unwrap().clone();
        let Some(leader) = current.leader else { return "nobody leads".to_owned() };
        let change = IsrChange {
            partition: id,
            leader_epoch: current.leader_epoch,
            partition_epoch: current.partition_epoch,
            new_isr: isr.iter().map(|id| (BrokerId(*id), self.epoch(*id))).collect(),
        };
        let epoch = self.epoch(leader.0);
        self.partitions(Request::AlterPartition(AlterPartition {
            broker: leader,
            epoch,
            partitions: vec![change],
        }))
    }

    /// What became of a request's partitions, one on a line.
    pub(crate) fn partitions(&mut self, request: Request) -> String {
        match self.ask(request) {
            Ok(Reply::AlteredPartitions(altered)) => {
                let line =
                    |result: &Result<(), Error>| result.as_ref().map_or_else(say, |()| "ok".to_owned());
                altered.results.iter().map(|(_, result)| line(result)).collect::<Vec<_>>().join("\n")
            }
            Ok(other) => panic!("{other:?}"),
            Err(error) => say(&error),
        }
    }

    pub(crate) fn set(&mut self, name: &str, key: &str, value: &str) {
        let (topic, value) = (ResourceRef::Topic(name.to_owned()), ConfigOperation::Set(value.to_owned()));
        assert_eq!(self.alter(topic, false, &[(key, value)]), "ok");
    }

    pub(crate) fn alter(
        &mut self,
        resource: ResourceRef,
        replace: bool,
        changes: &[(&str, ConfigOperation)],
    ) -> String {
        let changes = changes.iter().map(|(name, op)| ((*name).to_owned(), op.clone())).collect();
        let resources = vec![AlterResource { resource, changes, replace }];
        match self.ask(Request::AlterConfigs(AlterConfigs { resources, validate_only: false })) {
            Ok(Reply::AlteredConfigs(altered)) => {
                altered.results[0].1.as_ref().map_or_else(say, |()| "ok".to_owned())
            }
            other => panic!("{other:?}"),
        }
    }
}

/// What holds of each state of a partition, and of each step to it.
fn check_step(before: Option<&Partition>, after: &Partition) {
    let holds = |broker: &BrokerId| after.replicas.contains(broker);
    assert!(!after.isr.is_empty() && after.isr.iter().all(holds), "{after:?}");
    assert!(after.leader.is_none_or(|id| after.isr.contains(&id)), "{after:?}");
    assert!(after.elr.iter().all(|id| holds(id) && !after.isr.contains(id)), "{after:?}");
    assert!(after.adding_replicas.iter().all(|id| holds(id) && !after.removing_replicas.contains(id)));
    assert!(after.removing_replicas.iter().all(holds), "{after:?}");
    let distinct: BTreeSet<_> = after.replicas.iter().collect();
    assert_eq!(distinct.len(), after.replicas.len(), "{after:?}");
    let Some(before) = before else { return };
    assert_eq!(after.partition_epoch, before.partition_epoch.next(), "{before:?} {after:?}");
    let has_moved = after.leader != before.leader;
    let has_lost_one = before.replicas.iter().any(|broker| !after.replicas.contains(broker));
    let leader_epoch =
        if has_moved || has_lost_one { before.leader_epoch.next() } else { before.leader_epoch };
    // Overruling an objection, or promoting a mirror, changes nothing but the epochs.
    let overruled = Partition {
        leader_epoch: before.leader_epoch.next().max(after.leader_epoch),
        partition_epoch: after.partition_epoch,
        ..before.clone()
    };
    assert!(after.leader_epoch == leader_epoch || *after == overruled, "{before:?} {after:?}");
}

pub(crate) fn named(name: &str) -> NewTopic {
    NewTopic { name: name.to_owned(), ..NewTopic::default() }
}

/// A topic with these replicas for its partitions 0, 1, ….
pub(crate) fn assigned(name: &str, replicas: &[&[i32]]) -> NewTopic {
    let assignments = (0..).zip(replicas).map(|(partition, brokers)| assignment(partition, brokers));
    NewTopic { assignments: assignments.collect(), ..named(name) }
}

pub(crate) fn assignment(partition: i32, brokers: &[i32]) -> Assignment {
    Assignment { partition, brokers: brokers.iter().copied().map(BrokerId).collect() }
}

/// The error's name and text.
pub(crate) fn say(error: &Error) -> String {
    let name = format!("{error:?}");
    let name = name.split(['(', ' ']).next().unwrap_or_default().to_owned();
    format!("{name}: {error}")
}

pub(crate) fn check(actual: &str, expected: &Expect) {
    expected.assert_eq(actual);
}
