use std::{collections::BTreeMap, sync::Arc};

use proptest::prelude::*;
use semel_kafka_wire::messages::streams_group_heartbeat::{CopartitionGroup, Subtopology, TopicInfo};
use semel_model::{LeaderEpoch, Millis, Offset, PartitionIndex};

use super::{
    Reply, Request, Tasks, Topology,
    heartbeat::{Beaten, Heartbeat, Status},
    layout::{Layout, check},
};
use crate::{
    Config, Error,
    consumer::AWAY,
    groups::{delete::DeleteGroup, list::ListGroups},
    offsets::commit::{Committer, NewOffset},
    testing::{GROUP, offset_commit, shard::Shard},
};

fn topic(name: &'static str, partitions: i32) -> TopicInfo {
    TopicInfo { name: name.into(), partitions, ..TopicInfo::default() }
}

/// `in` is keyed anew into `again`, which is joined with `table` into a store.
fn topology(again: i32) -> Topology {
    let first = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["in".into()],
        repartition_sink_topics: vec!["again".into()],
        ..Subtopology::default()
    };
    let joined =
        CopartitionGroup { source_topics: vec![0], repartition_source_topics: vec![0], ..Default::default() };
    let second = Subtopology {
        subtopology_id: "1".into(),
        source_topics: vec!["table".into()],
        repartition_source_topics: vec![topic("again", again)],
        state_changelog_topics: vec![topic("store", 0)],
        copartition_groups: vec![joined],
        ..Subtopology::default()
    };
    Topology { epoch: 0, subtopologies: vec![first, second] }
}

const READY: &[(&str, i32)] = &[("in", 2), ("table", 3), ("again", 3), ("store", 3)];

fn shard(standby_replicas: usize) -> Shard {
    let mut config = Config::default();
    (config.streams.initial_delay, config.streams.standby_replicas) = (Millis(0), standby_replicas);
    let mut shard = Shard::new(config);
    shard.topics(READY);
    shard
}

/// A member as Kafka Streams is one. Its process is the first letter of its name.
#[derive(Clone, Debug, Default)]
struct Client {
    name: String,
    epoch: i32,
    has: Tasks,
}

impl Client {
    fn new(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    fn request(&self) -> Heartbeat {
        let joins = self.epoch == 0;
        Heartbeat {
            group_id: GROUP.into(),
            member_id: self.name.as_str().into(),
            epoch: self.epoch,
            endpoints_epoch: -1,
            instance_id: None,
            rack_id: None,
            rebalance_timeout: joins.then_some(Millis(10_000)),
            topology: joins.then(|| Arc::new(topology(0))),
            owned: Some(self.has.clone()),
            process_id: joins.then(|| self.name[..1].into()),
            endpoint: joins.then(|| (self.name[..1].into(), 80)),
            tags: None,
            shutdown: false,
            client_id: "c".into(),
            client_host: "/h".into(),
        }
    }

    fn send(&mut self, shard: &mut Shard, request: Heartbeat) -> Result<Beaten, Error> {
        match shard.ask(crate::Request::Streams(Request::Heartbeat(Box::new(request)))) {
            Ok(crate::Reply::Streams(Reply::Heartbeat(beaten))) => {
                self.epoch = beaten.epoch.max(0);
                self.has = beaten.tasks.clone().unwrap_or_else(|| self.has.clone());
                Ok(*beaten)
            }
            Ok(other) => panic!("{other:?}"),
            Err(error) => {
                *self = Self::new(&self.name);
                Err(error)
            }
        }
    }

    fn beat(&mut self, shard: &mut Shard) -> Result<Beaten, Error> {
        self.send(shard, self.request())
    }

    fn commit(&self, shard: &mut Shard, epoch: i32, topic: &str, partition: i32) -> Result<(), Error> {
        let offset = NewOffset {
            topic: topic.into(),
            partition: PartitionIndex(partition),
            offset: Offset(1),
            leader_epoch: LeaderEpoch::NONE,
            metadata: "".into(),
        };
        let committer = Committer { member_id: self.name.as_str().into(), instance_id: None, epoch };
        let commit = offset_commit(GROUP, committer, vec![offset]);
        shard.ask(crate::Request::Commit(commit)).map(drop)
    }
}

#[test]
fn a_layout_says_what_is_missing_or_does_not_fit() {
    use Status::*;
    for (again, topics, expected) in [
        (0, &[("in", 2)][..], Some((MissingSourceTopics, "Source topics table are missing."))),
        (0, &READY[..2], Some((MissingInternalTopics, "Internal topics again, store are missing."))),
        (0, READY, None),
        (3, READY, None),
        (4, READY, Some((IncorrectlyPartitionedTopics, "table has 3, again has 4"))),
        (0, &[("in", 2), ("table", 3), ("store", 2)], Some((IncorrectlyPartitionedTopics, "store has 2"))),
    ] {
        let mut shard = Shard::new(Config::default());
        shard.topics(topics);
        let layout = Layout::of(&topology(again), &shard.image);
        assert_eq!(layout.tasks(&topology(again)).len(), if expected.is_none() { 5 } else { 0 });
        match (layout.trouble, expected) {
            (Some((status, why)), Some((wanted, text))) => {
                assert!(status == wanted && why.contains(text), "{why}")
            }
            (trouble, expected) => assert!(trouble.is_none() && expected.is_none(), "{trouble:?}"),
        }
    }
    // Without the join a repartition topic is as large as what its writer reads.
    let (mut free, mut shard) = (topology(0), Shard::new(Config::default()));
    free.subtopologies[1].copartition_groups.clear();
    free.subtopologies.reverse();
    shard.topics(&[("in", 7), ("table", 3)]);
    let partitions = Layout::of(&free, &shard.image).partitions;
    assert_eq!((partitions["again"], partitions["store"]), (7, 7));
}

#[test]
fn topologies_that_can_not_run_are_refused() {
    let flaws: [fn(&mut Vec<Subtopology>); 8] = [
        |parts| parts[0].source_topics.push("table".into()),
        |parts| parts[1].subtopology_id = "0".into(),
        |parts| parts[0].source_topics.clear(),
        |parts| parts[0].repartition_sink_topics.clear(),
        |parts| parts[1].state_changelog_topics[0].name = "__consumer_offsets".into(),
        |parts| parts[1].state_changelog_topics[0].partitions = 3,
        |parts| parts[1].repartition_source_topics[0].partitions = -1,
        |parts| parts[1].copartition_groups[0].source_topics[0] = 1,
    ];
    assert_eq!(check(&topology(0)), Ok(()));
    for (number, flaw) in flaws.into_iter().enumerate() {
        let mut flawed = topology(0);
        flaw(&mut flawed.subtopologies);
        assert!(matches!(check(&flawed), Err(Error::StreamsInvalidTopology(_))), "{number}");
    }
    let mut by_pattern = topology(0);
    by_pattern.subtopologies[0].source_topic_regex.push("a.*".into());
    assert!(matches!(check(&by_pattern), Err(Error::InvalidRequest(_))));
}

#[test]
fn the_first_members_wait_for_topics_and_for_each_other() {
    let mut shard = Shard::new(Config::default());
    shard.topics(&READY[..2]);
    let (mut a, mut b) = (Client::new("a"), Client::new("b"));
    assert_eq!(a.beat(&mut shard).unwrap().statuses[0].0, Status::MissingInternalTopics);
    shard.topics(READY);
    assert_eq!(b.beat(&mut shard).unwrap().statuses[0].0, Status::AssignmentDelayed);
    assert!(a.epoch > 0 && a.has.is_empty() && b.has.is_empty());
    shard.wait(3000);
    a.beat(&mut shard).unwrap();
    let endpoints = b.beat(&mut shard).unwrap().endpoints.unwrap();
    assert_eq!((a.has.active.len(), b.has.active.len()), (3, 2));
    let read = [("in".into(), vec![1]), ("table".into(), vec![1]), ("again".into(), vec![1])];
    assert_eq!((&endpoints[1].address, &endpoints[1].active[..]), (&("b".into(), 80), &read[..]));
}

#[test]
fn a_commit_of_an_older_epoch_counts_only_for_tasks_that_were_kept() {
    let (mut shard, mut a, mut b) = (shard(0), Client::new("a"), Client::new("b"));
    a.beat(&mut shard).unwrap();
    let old = a.epoch;
    b.beat(&mut shard).unwrap();
    a.beat(&mut shard).unwrap();
    assert_eq!((a.epoch, a.commit(&mut shard, old, "table", 2)), (old, Ok(())), "before it gives that up");
    a.beat(&mut shard).unwrap();
    shard.fail_over();
    assert!(a.epoch > old);
    assert_eq!(a.commit(&mut shard, old, "table", 0), Ok(()));
    assert_eq!(a.commit(&mut shard, old, "table", 2), Err(Error::StaleMemberEpoch));
    assert_eq!(a.commit(&mut shard, a.epoch + 1, "table", 0), Err(Error::StaleMemberEpoch));
    assert_eq!(Client::new("c").commit(&mut shard, old, "table", 0), Err(Error::UnknownMemberId));
}

#[test]
fn a_commit_for_a_revoked_task_is_stale_also_while_more_are_revoked() {
    let mut shard = shard(0);
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(Client::new);
    a.beat(&mut shard).unwrap();
    let old = a.epoch;
    b.beat(&mut shard).unwrap();
    a.beat(&mut shard).unwrap();
    c.beat(&mut shard).unwrap();
    // It reports the first revocation and is told of a second one.
    a.beat(&mut shard).unwrap();
    assert_eq!(a.has.active.len(), 2);
    assert_eq!(a.commit(&mut shard, old, "table", 2), Err(Error::StaleMemberEpoch));
    assert_eq!(a.commit(&mut shard, old, "table", 0), Ok(()));
}

#[test]
fn one_that_keeps_its_tasks_too_long_is_out() {
    let (mut shard, mut a, mut b) = (shard(0), Client::new("a"), Client::new("b"));
    a.beat(&mut shard).unwrap();
    b.beat(&mut shard).unwrap();
    a.clone().beat(&mut shard).unwrap();
    shard.fail_over();
    shard.wait(10_000);
    assert_eq!(a.beat(&mut shard), Err(Error::UnknownMemberId));
    b.beat(&mut shard).unwrap();
    assert_eq!(b.has.active.len(), 5);
}

#[test]
fn a_static_member_finds_its_tasks_again() {
    let (mut shard, mut first, mut second) = (shard(0), Client::new("a1"), Client::new("a2"));
    let named =
        |client: &Client, epoch| Heartbeat { instance_id: Some("i".into()), epoch, ..client.request() };
    first.send(&mut shard, named(&first, 0)).unwrap();
    let before = first.clone();
    assert!(matches!(second.send(&mut shard, named(&second, 0)), Err(Error::UnreleasedInstanceId(_))));
    first.send(&mut shard, named(&first, AWAY)).unwrap();
    second.send(&mut shard, named(&second, 0)).unwrap();
    assert_eq!((second.epoch, &second.has), (before.epoch, &before.has));
    assert_eq!(first.send(&mut shard, named(&before, before.epoch)), Err(Error::FencedInstanceId));
}

#[test]
fn a_static_member_in_another_process_waits_for_tasks_that_are_open_there() {
    let mut shard = shard(1);
    let mut beat = |client: &mut Client, epoch| {
        let instance_id = Some(client.name[1..].into());
        client.send(&mut shard, Heartbeat { instance_id, epoch, ..client.request() }).unwrap();
        client.epoch
    };
    let [mut a1, mut a2, mut b1, mut b2] = ["a1", "a2", "b1", "b2"].map(Client::new);
    let mut epochs = [0; 2];
    for _ in 0..4 {
        epochs = [beat(&mut a1, epochs[0]), beat(&mut a2, epochs[1])];
    }
    beat(&mut a1, AWAY);
    beat(&mut a2, AWAY);
    epochs[0] = beat(&mut b1, 0);
    assert_eq!(b1.has.standby, a2.has.active);
    epochs[1] = beat(&mut b2, 0);
    assert!(b2.has.is_empty(), "{b1:?} and {b2:?} share a state directory");
    for _ in 0..3 {
        epochs = [beat(&mut b1, epochs[0]), beat(&mut b2, epochs[1])];
    }
    assert_eq!((b1.has, b2.has), (a1.has, a2.has));
}

#[test]
fn tasks_granted_to_a_late_heartbeat_are_repeated_until_they_are_reported() {
    let (mut shard, mut a, mut b) = (shard(0), Client::new("a"), Client::new("b"));
    a.beat(&mut shard).unwrap();
    b.beat(&mut shard).unwrap();
    a.beat(&mut shard).unwrap();
    a.beat(&mut shard).unwrap();
    // Nobody reads the response.
    let granted = b.clone().beat(&mut shard).unwrap();
    assert_eq!((granted.epoch, b.has.active.len()), (b.epoch, 0));
    let unchanged = Heartbeat { owned: None, ..b.request() };
    b.send(&mut shard, unchanged.clone()).unwrap();
    assert_eq!(b.has.active.len(), 2);
    assert_eq!(b.beat(&mut shard).unwrap().tasks, None);
    assert_eq!(b.send(&mut shard, unchanged).unwrap().tasks, None);
}

#[test]
fn a_shutdown_and_a_topology_last_as_long_as_the_members() {
    let (mut shard, mut a, mut b) = (shard(0), Client::new("a"), Client::new("b"));
    a.beat(&mut shard).unwrap();
    let other = Heartbeat { topology: Some(Arc::new(topology(3))), ..b.request() };
    assert!(matches!(b.send(&mut shard, other.clone()), Err(Error::StreamsInvalidTopologyEpoch(_))));
    b.beat(&mut shard).unwrap();
    a.send(&mut shard, Heartbeat { epoch: -1, shutdown: true, ..a.request() }).unwrap();
    assert_eq!(b.beat(&mut shard).unwrap().statuses[0].0, Status::ShutdownApplication);
    b.send(&mut shard, Heartbeat { epoch: -1, ..b.request() }).unwrap();
    assert_eq!(b.send(&mut shard, other).unwrap().statuses, []);

    let delete = crate::Request::Delete(DeleteGroup { group_id: GROUP.into() });
    assert_eq!(shard.ask(delete.clone()), Err(Error::NonEmptyGroup));
    shard.wait(45_000);
    shard.ask(delete).unwrap();
    shard.fail_over();
    assert_eq!(shard.ask(crate::Request::List(ListGroups::default())), Ok(crate::Reply::Listed(Vec::new())));
}

proptest! {
    #[test]
    fn no_task_runs_twice_and_in_the_end_each_runs(
        steps in prop::collection::vec((0..10_u8, 0..5_usize), 0..80),
        standbys in 0..3_usize,
    ) {
        let mut shard = shard(standbys);
        let mut clients = ["a1", "a2", "b1", "b2", "c1"].map(Client::new);
        let check = |clients: &[Client]| {
            let mut seen = BTreeMap::new();
            for client in clients {
                let process = Some(&client.name[..1]);
                let places = client.has.active.iter().flat_map(|task| [(task, None), (task, process)]);
                for place in places.chain(client.has.standby.iter().map(|task| (task, process))) {
                    assert_eq!(seen.insert(place, &client.name), None, "{place:?} at {}", client.name);
                }
            }
        };
        for (kind, who) in steps {
            let client = &mut clients[who];
            match kind {
                0 => shard.fail_over(),
                1 if client.epoch > 0 => {
                    client.send(&mut shard, Heartbeat { epoch: -1, ..client.request() }).unwrap();
                    *client = Client::new(&client.name);
                }
                // The answer is lost.
                2 | 3 => drop(client.clone().beat(&mut shard)),
                _ => drop(client.beat(&mut shard)),
            }
            check(&clients);
        }
        for who in (0..5).cycle().take(40) {
            drop(clients[who].beat(&mut shard));
            check(&clients);
        }
        let sum = |count: fn(&Tasks) -> usize| clients.iter().map(|client| count(&client.has)).sum::<usize>();
        prop_assert_eq!((sum(|has| has.active.len()), sum(|has| has.standby.len())), (5, 3 * standbys));
    }
}
