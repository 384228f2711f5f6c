//! Who coordinates what, while coordinators come, stop and die.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use expect_test::{Expect, expect};
use proptest::prelude::*;
use semel_control::{
    Config, Control, Error, Reply, Request,
    machine::Entry,
    ops::{
        coordinators::{CoordinatorBeat, LeasedShard, RemoveCoordinators},
        create_cluster::CreateCluster,
        create_partitions::{CreatePartitions, WiderTopic},
        create_topics::{CreateTopics, NewTopic},
        delete_topics::{DeleteTopics, TopicRef},
        producer_ids::{AllocateProducerIds, ProducerIds},
    },
};
use semel_metadata::{
    ClusterImage, CoordinatorId, CoordinatorKind, Record, Shard, ShardLease, changes_between,
};
use semel_model::{
    BrokerId, ControllerEpoch, CoordinatorEpoch, MetadataIndex, PartitionIndex, ProducerEpoch, ProducerId,
    Timestamp,
};
use semel_rsm::{Answer, Ctx, StateMachine};

use crate::requests;

const KIND: CoordinatorKind = CoordinatorKind::Transaction;

/// A controller with one broker, and what coordinators have been told to do.
struct Bench {
    control: Control,
    index: u64,
    /// The highest lease of each shard so far, and every producer id and epoch that was leased.
    leased: BTreeMap<Shard, ShardLease>,
    producers: BTreeSet<(ProducerId, ProducerEpoch)>,
}

fn id(n: u8) -> CoordinatorId {
    CoordinatorId([n; 16])
}

fn beat(n: u8) -> CoordinatorBeat {
    CoordinatorBeat {
        id: id(n),
        kind: KIND,
        grpc_address: format!("c{n}:9192").into(),
        warm: Vec::new(),
        want_shutdown: false,
        replaces: Vec::new(),
    }
}

impl Bench {
    fn new() -> Self {
        let control = Control::new(Arc::new(Config::default()));
        let mut bench = Self { control, index: 0, leased: BTreeMap::new(), producers: BTreeSet::new() };
        bench.apply(None);
        bench.ask(Request::CreateCluster(CreateCluster { cluster_id: None })).unwrap();
        bench.ask(Request::RegisterBroker(requests::register(1, 1, "b", 9092, "b:9190"))).unwrap();
        let epoch = bench.image().broker(BrokerId(1)).unwrap().epoch;
        let heartbeat = requests::heartbeat(1, epoch, MetadataIndex(bench.index));
        bench.ask(Request::Heartbeat(heartbeat)).unwrap();
        bench
    }

    /// With this many shards.
    fn with_shards(shards: i32) -> Self {
        let mut bench = Self::new();
        bench.create(shards);
        bench
    }

    /// As brokers create it, with Kafka's settings.
    fn create(&mut self, shards: i32) {
        let configs =
            [("cleanup.policy", "compact"), ("segment.bytes", "104857600"), ("compression.type", "producer")];
        let topic = NewTopic {
            name: KIND.topic().to_owned(),
            partitions: Some(shards),
            replication_factor: Some(1),
            configs: configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            assignments: Vec::new(),
        };
        let created =
            self.ask(Request::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false }));
        let Ok(Reply::CreatedTopics(created)) = created else { panic!("{created:?}") };
        assert!(created.results[0].1.is_ok(), "{created:?}");
    }

    fn image(&self) -> &ClusterImage {
        self.control.image()
    }

    fn apply(&mut self, record: Option<Record>) {
        let (index, controller_epoch) = (MetadataIndex(self.index), ControllerEpoch(1));
        self.control.apply(&Entry { index, controller_epoch, record });
    }

    fn ask(&mut self, request: Request) -> Result<Reply, Error> {
        let ctx = Ctx { now: Timestamp(0), position: self.index + 1, entropy: u128::from(self.index) + 1 };
        let outcome = self.control.handle(&ctx, request)?;
        self.index += u64::from(!outcome.records.is_empty());
        outcome.records.iter().for_each(|entry| self.control.apply(entry));
        self.check();
        match outcome.answer {
            Answer::Now(reply) => Ok(reply),
            Answer::Park(_) => panic!("the controller parks nothing"),
        }
    }

    /// What holds after every step.
    fn check(&mut self) {
        let image = self.control.image().clone();
        let stays = image.coordinators(KIND).any(|member| !member.stopping);
        for lease in image.leases(KIND) {
            let shard = lease.shard;
            assert!(
                lease.owner.is_none_or(|owner| image.coordinator(owner).is_some()),
                "{lease:?}: a dead owner"
            );
            assert!(lease.owner.is_some() || !stays, "{lease:?}: nobody's, though some live");
            assert!(lease.successor.is_none_or(|heir| image.coordinator(heir).is_some_and(|c| !c.stopping)));
            assert!(lease.successor.is_none() || lease.successor != lease.owner);
            assert!(lease.producer_epoch < ProducerEpoch::EXHAUSTED);
            assert!(lease.producer_id < image.next_producer_id());
            let key = (lease.producer_id, lease.producer_epoch);
            match self.leased.get(&shard) {
                Some(known) if known.lease_epoch == lease.lease_epoch => {
                    assert!(
                        lease.owner.is_none() || lease.owner == known.owner,
                        "{shard:?}: two owners of one lease"
                    );
                    assert_eq!(key, (known.producer_id, known.producer_epoch));
                }
                known => {
                    assert!(
                        known.is_none_or(|known| known.lease_epoch < lease.lease_epoch),
                        "{shard:?}: epoch fell"
                    );
                    assert!(self.producers.insert(key), "{shard:?}: {key:?} was leased before");
                    self.leased.insert(shard, lease.clone());
                }
            }
        }
        if stays {
            assert_eq!(image.leases(KIND).count(), image.shards(KIND).count());
        }
    }

    fn beat(&mut self, beat: CoordinatorBeat) -> bool {
        match self.ask(Request::CoordinatorBeat(beat)) {
            Ok(Reply::Coordinator(answer)) => answer.may_shutdown,
            other => panic!("{other:?}"),
        }
    }

    fn die(&mut self, n: u8) {
        self.ask(Request::RemoveCoordinators(RemoveCoordinators { ids: vec![id(n)] })).unwrap();
    }

    /// What a coordinator would say now that has done all it was asked to.
    fn honest(&self, n: u8) -> CoordinatorBeat {
        let theirs = self.image().leases(KIND).filter(|lease| lease.successor == Some(id(n)));
        let warm =
            theirs.map(|lease| LeasedShard { shard: lease.shard.index, lease_epoch: lease.lease_epoch });
        CoordinatorBeat { warm: warm.collect(), ..beat(n) }
    }

    /// `owner.epoch`, and `>successor` if there is one, for each shard.
    fn leases(&self) -> String {
        let name = |id: CoordinatorId| id.0[0].to_string();
        let leases = self.image().leases(KIND).map(|lease| {
            let heir = lease.successor.map(|heir| format!(">{}", name(heir))).unwrap_or_default();
            format!("{}.{}{heir}", lease.owner.map_or("-".to_owned(), name), lease.lease_epoch)
        });
        leases.collect::<Vec<_>>().join(" ")
    }

    fn load(&self) -> Vec<usize> {
        let of = |id| self.image().leases(KIND).filter(|lease| lease.owner == Some(id)).count();
        self.image()
            .coordinators(KIND)
            .filter(|member| !member.stopping)
            .map(|member| of(member.id))
            .collect()
    }
}

/// Runs a script, a step for each line, and compares what the leases are after each.
///
/// `join N`, `die N`, `stop N` (whose answer is told), `say N`: what N owes, all at once.
fn check(shards: i32, script: &str, expected: &Expect) {
    let mut bench = Bench::with_shards(shards);
    let mut told = String::new();
    for step in script.split(", ") {
        let (what, who) = step.split_once(' ').unwrap();
        let who: u8 = who.parse().unwrap();
        let mut answer = "";
        match what {
            "join" => drop(bench.beat(beat(who))),
            "die" => bench.die(who),
            "say" => drop(bench.beat(bench.honest(who))),
            "stop" => {
                let may = bench.beat(CoordinatorBeat { want_shutdown: true, ..bench.honest(who) });
                answer = if may { " (may stop)" } else { " (not yet)" };
            }
            other => panic!("{other}"),
        }
        told.push_str(&format!("{step}: {}{answer}\n", bench.leases()));
    }
    expected.assert_eq(&told);
}

#[test]
fn shards_move_by_steps_and_only_as_many_as_must() {
    check(
        5,
        "join 1, join 2, join 2, say 2, say 1, join 3, say 3, say 1, say 2, join 1",
        &expect![[r#"
            join 1: 1.0 1.0 1.0 1.0 1.0
            join 2: 1.0>2 1.0>2 1.0 1.0 1.0
            join 2: 1.0>2 1.0>2 1.0 1.0 1.0
            say 2: 2.1 2.1 1.0 1.0 1.0
            say 1: 2.1 2.1 1.0 1.0 1.0
            join 3: 2.1 2.1 1.0>3 1.0 1.0
            say 3: 2.1 2.1 3.1 1.0 1.0
            say 1: 2.1 2.1 3.1 1.0 1.0
            say 2: 2.1 2.1 3.1 1.0 1.0
            join 1: 2.1 2.1 3.1 1.0 1.0
        "#]],
    );
}

#[test]
fn a_dead_owners_shards_are_leased_at_once() {
    check(
        4,
        "join 1, join 2, say 2, say 1, join 3, die 1, die 2, die 3, join 4",
        &expect![[r#"
            join 1: 1.0 1.0 1.0 1.0
            join 2: 1.0>2 1.0>2 1.0 1.0
            say 2: 2.1 2.1 1.0 1.0
            say 1: 2.1 2.1 1.0 1.0
            join 3: 2.1>3 2.1 1.0 1.0
            die 1: 2.1>3 2.1 2.1 3.1
            die 2: 3.2 3.2 3.2 3.1
            die 3: -.2 -.2 -.2 -.1
            join 4: 4.3 4.3 4.3 4.2
        "#]],
    );
}

#[test]
fn whoever_dies_in_the_middle_of_a_move() {
    check(
        2,
        "join 1, join 2, die 2, join 3, say 3, die 3, join 4, say 1, say 4, die 1, die 4",
        &expect![[r#"
            join 1: 1.0 1.0
            join 2: 1.0>2 1.0
            die 2: 1.0 1.0
            join 3: 1.0>3 1.0
            say 3: 3.1 1.0
            die 3: 1.2 1.0
            join 4: 1.2>4 1.0
            say 1: 1.2>4 1.0
            say 4: 4.3 1.0
            die 1: 4.3 4.1
            die 4: -.3 -.1
        "#]],
    );
}

#[test]
fn one_that_stops_gives_its_shards_away_first() {
    check(
        3,
        "join 1, stop 1, join 2, stop 1, say 2, stop 1, stop 1, join 1, stop 2, die 1, die 2",
        &expect![[r#"
            join 1: 1.0 1.0 1.0
            stop 1: 1.0 1.0 1.0 (may stop)
            join 2: 1.0>2 1.0>2 1.0>2
            stop 1: 1.0>2 1.0>2 1.0>2 (not yet)
            say 2: 2.1 2.1 2.1
            stop 1: 2.1 2.1 2.1 (may stop)
            stop 1: 2.1 2.1 2.1 (may stop)
            join 1: 2.1 2.1 2.1
            stop 2: 2.1 2.1 2.1 (may stop)
            die 1: 2.1 2.1 2.1
            die 2: -.1 -.1 -.1
        "#]],
    );
}

#[test]
fn a_successor_that_dies_leaves_a_stopping_owners_shards_to_others() {
    check(
        2,
        "join 1, join 2, stop 1, say 2, join 3, die 2, say 1, say 3, stop 1",
        &expect![[r#"
            join 1: 1.0 1.0
            join 2: 1.0>2 1.0
            stop 1: 1.0>2 1.0>2 (not yet)
            say 2: 2.1 2.1
            join 3: 2.1>3 2.1
            die 2: 3.2 3.2
            say 1: 3.2 3.2
            say 3: 3.2 3.2
            stop 1: 3.2 3.2 (may stop)
        "#]],
    );
}

#[test]
fn leases_come_with_the_topic_and_go_with_it() {
    let mut bench = Bench::new();
    bench.beat(beat(1));
    bench.beat(beat(2));
    bench.create(2);
    assert_eq!(bench.leases(), "1.0 2.0");
    let topics = vec![WiderTopic { name: KIND.topic().to_owned(), count: 4, assignments: Vec::new() }];
    bench.ask(Request::CreatePartitions(CreatePartitions { topics, validate_only: false })).unwrap();
    assert_eq!(bench.leases(), "1.0 2.0 1.0 2.0");
    let next = bench.image().next_producer_id();
    bench
        .ask(Request::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Name(KIND.topic().to_owned())] }))
        .unwrap();
    assert_eq!(bench.leases(), "");
    bench.leased.clear();
    bench.create(1);
    assert_eq!(bench.image().leases(KIND).next().unwrap().producer_id, next);
}

#[test]
fn the_last_producer_epoch_is_kept_for_fencing() {
    let mut bench = Bench::with_shards(1);
    bench.beat(beat(1));
    let shard = Shard { kind: KIND, index: PartitionIndex(0) };
    let old = ShardLease {
        producer_epoch: ProducerEpoch(i16::MAX - 2),
        lease_epoch: CoordinatorEpoch(40_000),
        ..bench.image().lease(shard).unwrap().clone()
    };
    bench.apply(Some(Record::ShardLease(old.clone())));
    bench.leased.clear();
    let mut seen = Vec::new();
    for n in 2..=5 {
        bench.die(n - 1);
        bench.beat(beat(n));
        let lease = bench.image().lease(shard).unwrap();
        seen.push((lease.lease_epoch.0, lease.producer_epoch.0, lease.retired_producer_id));
        assert_eq!(lease.producer_id == old.producer_id, lease.retired_producer_id.is_none());
    }
    let retired = Some(old.producer_id);
    assert_eq!(
        seen,
        [(40_001, i16::MAX - 1, None), (40_002, 0, retired), (40_003, 1, retired), (40_004, 2, retired)]
    );
}

#[test]
fn coordinators_get_producer_ids_while_they_live() {
    let mut bench = Bench::with_shards(2);
    bench.beat(beat(1));
    let ask = || Request::AllocateProducerIds(AllocateProducerIds::Coordinator(id(1)));
    // The first two are the leases'.
    let block = ProducerIds { first: ProducerId(2), count: 1000 };
    assert_eq!(bench.ask(ask()), Ok(Reply::ProducerIds(block)));
    bench.die(1);
    assert!(matches!(bench.ask(ask()), Err(Error::CoordinatorNotAvailable(_))));
}

#[test]
fn bad_coordinators_are_refused() {
    let mut bench = Bench::with_shards(1);
    bench.beat(beat(1));
    let mut say = |beat| bench.ask(Request::CoordinatorBeat(beat)).unwrap_err().to_string();
    let other_kind = CoordinatorBeat { kind: CoordinatorKind::Group, ..beat(1) };
    assert_eq!(say(other_kind), "coordinator 010101010101: its id belongs to a coordinator of another kind");
    let nowhere = CoordinatorBeat { grpc_address: "".into(), ..beat(2) };
    assert_eq!(say(nowhere), "coordinator 020202020202: it has no gRPC address");
    // Of shards that are not there, under leases that are over, of others.
    let said: Vec<LeasedShard> = [(0, 7), (0, -1), (9, 0), (-1, 0), (0, 0)]
        .map(|(shard, epoch)| LeasedShard {
            shard: PartitionIndex(shard),
            lease_epoch: CoordinatorEpoch(epoch),
        })
        .into();
    bench.beat(CoordinatorBeat { warm: said, ..beat(1) });
    assert_eq!(bench.leases(), "1.0");
}

#[derive(Clone, Debug)]
enum Step {
    /// A sign of life with some of what is true now; the first one joins.
    Say {
        who: u8,
        keep: u8,
        want_shutdown: bool,
    },
    /// The same message once more, when it may no longer be true.
    Again,
    Die(u8),
    /// Several at once.
    Crash(u8, u8),
}

fn step() -> impl Strategy<Value = Step> {
    let who = || 1..7_u8;
    prop_oneof![
        8 => (who(), any::<u8>(), prop::bool::weighted(0.1))
            .prop_map(|(who, keep, want_shutdown)| Step::Say { who, keep, want_shutdown }),
        2 => Just(Step::Again),
        1 => who().prop_map(Step::Die),
        1 => (who(), who()).prop_map(|(a, b)| Step::Crash(a, b)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]
    #[test]
    fn shards_are_owned_once_and_evenly(steps in prop::collection::vec(step(), 1..80), shards in 1..12_i32) {
        let mut bench = Bench::with_shards(shards);
        let mut last = beat(1);
        for step in steps {
            match step {
                Step::Say { who, keep, want_shutdown } => {
                    let mut said = bench.honest(who);
                    let is_kept = |said: &LeasedShard| keep & (1 << (said.shard.0 % 8)) != 0;
                    said.warm.retain(is_kept);
                    last = CoordinatorBeat { want_shutdown, ..said };
                    bench.beat(last.clone());
                }
                Step::Again => drop(bench.beat(last.clone())),
                Step::Die(who) => bench.die(who),
                Step::Crash(a, b) => {
                    let ids = vec![id(a), id(b)];
                    bench.ask(Request::RemoveCoordinators(RemoveCoordinators { ids })).unwrap();
                }
            }
        }
        // Everybody does what is asked until nothing changes: soon, evenly, and with the stopping ones empty.
        let members: Vec<u8> = bench.image().coordinators(KIND).map(|member| member.id.0[0]).collect();
        let mut rounds = 0;
        loop {
            let before = bench.image().clone();
            for who in &members {
                bench.beat(bench.honest(*who));
            }
            if changes_between(&before, bench.image()).is_empty() {
                break;
            }
            rounds += 1;
            prop_assert!(rounds <= 8, "it does not come to rest: {}", bench.leases());
        }
        let load = bench.load();
        if let (Some(least), Some(most)) = (load.iter().min(), load.iter().max()) {
            prop_assert!(most - least <= 1, "{load:?}");
            prop_assert_eq!(load.iter().sum::<usize>(), usize::try_from(shards).unwrap());
        }
        prop_assert!(bench.image().leases(KIND).all(|lease| lease.successor.is_none()));
    }
}
