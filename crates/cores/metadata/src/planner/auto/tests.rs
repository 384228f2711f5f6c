use proptest::prelude::*;
use semel_model::{MetadataIndex, TopicId};

use super::*;
use crate::{
    ConfigResource, PartitionState, Record, RegisterBroker,
    marks::{Goal, Mark},
    testing::{new_partition, registration, topic_created},
};

const TOPIC: TopicId = TopicId::from_bytes([1; 16]);
const DISK: u64 = 10_000;

/// One topic on brokers 1, 2, …, in which every move takes a minute.
struct Cluster {
    image: ClusterImage,
    watch: Watch,
    now: Duration,
    sizes: Vec<u64>,
    moves: Vec<AutoMove>,
    last: Plan,
}

impl Cluster {
    fn new(racks: &[&str], partitions: &[(Vec<i32>, u64)]) -> Self {
        let sizes = partitions.iter().map(|(_, size)| *size).collect();
        let (image, watch, now) = (ClusterImage::new(), Watch::default(), Duration::ZERO);
        let mut cluster = Self { image, watch, now, sizes, moves: Vec::new(), last: Plan::default() };
        cluster.apply(Record::FeatureLevel { name: AUTO_REASSIGN.into(), level: 1 });
        for (id, rack) in (1..).zip(racks) {
            let rack = (!rack.is_empty()).then(|| (*rack).into());
            cluster.apply(Record::RegisterBroker(RegisterBroker {
                rack,
                ..registration(BrokerId(id), "h", 1, "h:2")
            }));
            cluster.fence(id, false);
        }
        cluster.apply(topic_created("t", TOPIC));
        for (index, (replicas, _)) in (0..).zip(partitions) {
            let replicas: Vec<BrokerId> = replicas.iter().copied().map(BrokerId).collect();
            cluster.apply(Record::PartitionState(new_partition(TOPIC, index, &replicas)));
        }
        cluster
    }

    /// Twelve partitions of 10 bytes with three replicas, evenly on the first `used` of `count` brokers.
    fn even(count: usize, used: i32) -> Self {
        let partitions: Vec<_> =
            (0..12).map(|at| ((0..3).map(|n| (at + n) % used + 1).collect(), 10)).collect();
        Self::new(&vec![""; count], &partitions)
    }

    fn apply(&mut self, record: Record) {
        self.image.apply(MetadataIndex(1), &record);
    }

    fn set(&mut self, resource: ConfigResource, key: &str, value: &str) {
        self.apply(Record::ConfigChange { resource, key: key.into(), value: Some(value.into()) });
    }

    fn fence(&mut self, id: i32, fenced: bool) {
        self.apply(Record::BrokerFence {
            broker: BrokerId(id),
            epoch: BrokerEpoch(1),
            fenced,
            shutting_down: false,
        });
        let partitions: Vec<_> =
            self.image.replicas_of(BrokerId(id)).map(|(id, state)| state.to_state(id)).collect();
        partitions.into_iter().for_each(|state| self.assign(state));
    }

    fn assign(&mut self, state: PartitionState) {
        let is_in_sync = |id: &BrokerId| self.image.is_alive(*id) && !state.adding_replicas.contains(id);
        let isr: Vec<BrokerId> = state.replicas.iter().copied().filter(is_in_sync).collect();
        self.apply(Record::PartitionState(PartitionState {
            leader: isr.first().copied(),
            isr: isr.into(),
            ..state
        }));
    }

    fn disk(&self, broker: BrokerId) -> Disk {
        let sized = self.image.replicas_of(broker).map(|(id, _)| (id, self.sizes[id.partition.0 as usize]));
        let replicas: BTreeMap<_, _> = sized.collect();
        Disk { usage: Usage { total: DISK, used: replicas.values().sum() }, replicas, has_settled: true }
    }

    /// How many moves began in so many minutes. The disks are looked at only every tenth.
    fn run(&mut self, minutes: u32) -> usize {
        let (before, mut disks) = (self.moves.len(), BTreeMap::new());
        for minute in 0..minutes {
            if minute % 10 == 0 {
                disks = self.image.alive_brokers().map(|one| (one.id, self.disk(one.id))).collect();
            }
            self.watch.observe(&self.image, self.now);
            self.last = self.watch.plan(&self.image, &disks, self.now);
            for (id, moved) in self.image.auto_moves().collect::<Vec<_>>() {
                let state = self.image.partition(id).unwrap().to_state(id);
                let gone = if self.last.cancel.contains(&id) { moved.to } else { moved.from };
                let replicas = state.replicas.iter().copied().filter(|broker| *broker != gone).collect();
                self.assign(PartitionState {
                    replicas,
                    adding_replicas: [].into(),
                    removing_replicas: [].into(),
                    ..state
                });
            }
            for (id, _, moved) in self.last.begin.clone() {
                let state = self.image.partition(id).unwrap().to_state(id);
                let target = state
                    .replicas
                    .iter()
                    .map(|broker| if *broker == moved.from { moved.to } else { *broker });
                let grows = moved.goal == Goal::Grow;
                let (adding_replicas, removing_replicas) =
                    ([moved.to].into(), (!grows).then_some(moved.from).into_iter().collect());
                let replicas = target.chain([if grows { moved.to } else { moved.from }]).collect();
                self.assign(PartitionState { replicas, adding_replicas, removing_replicas, ..state });
                self.apply(Record::Mark(Mark::Move(id, Some(moved))));
                self.moves.push(moved);
            }
            self.now += Duration::from_secs(60);
        }
        self.moves.len() - before
    }

    fn counts(&self) -> Vec<usize> {
        self.image.brokers().map(|broker| self.image.replica_count(broker.id)).collect()
    }
}

#[test]
fn a_dead_brokers_replicas_are_replaced_after_the_delay_and_return_with_it() {
    let mut cluster = Cluster::even(4, 4);
    cluster.fence(4, true);
    assert_eq!(cluster.run(15), 0);
    assert_eq!(cluster.last.countdowns, ["broker 4 is unavailable: its replicas are replaced in 60 s"]);
    assert_eq!((cluster.run(600), cluster.counts()), (9, vec![12, 12, 12, 0]));
    assert!(cluster.moves.iter().all(|moved| moved.goal == Goal::Repair));
    cluster.fence(4, false);
    assert_eq!(cluster.run(5), 0);
    assert_eq!((cluster.run(600), cluster.counts()), (9, vec![9; 4]));
    let first =
        |id| cluster.image.replicas_of(BrokerId(id)).filter(|(_, one)| one.replicas[0].0 == id).count();
    assert!((1..=4).all(|id| (2..=4).contains(&first(id))));
}

#[test]
fn a_repair_is_cancelled_when_the_broker_is_back_in_sync() {
    let mut cluster = Cluster::even(4, 4);
    cluster.fence(4, true);
    assert_eq!(cluster.run(16), 9);
    cluster.fence(4, false);
    assert_eq!((cluster.run(600), cluster.counts()), (0, vec![9; 4]));
}

#[test]
fn a_drained_broker_is_emptied_and_stays_empty() {
    let mut cluster = Cluster::even(4, 4);
    cluster.apply(Record::Mark(Mark::Drained(BrokerId(1), true)));
    assert_eq!((cluster.run(600), cluster.counts()), (9, vec![0, 12, 12, 12]));
    cluster.fence(2, true);
    assert_eq!(cluster.run(60), 0);
    assert_eq!(
        cluster.last.obstacles,
        [
            "no other broker can take 12 of the replicas of broker 2: undrain or add a broker, or add disk space"
        ]
    );
}

#[test]
fn a_filling_disk_is_relieved_and_not_filled_again() {
    let partitions =
        [(1, 4000), (1, 3000), (1, 1500), (2, 100), (2, 100), (2, 100)].map(|(id, size)| (vec![id], size));
    let mut cluster = Cluster::new(&["", ""], &partitions);
    cluster.run(600);
    assert_eq!(cluster.moves, [AutoMove { goal: Goal::Disk, from: BrokerId(1), to: BrokerId(2) }]);
    assert_eq!(cluster.disk(BrokerId(1)).usage.used, 7000);
}

#[test]
fn what_holds_moves_up_is_named() {
    let mut cluster = Cluster::even(4, 3);
    assert_eq!(
        (cluster.run(2), &cluster.last.countdowns[..]),
        (0, &["balancing begins in 240 s".to_owned()][..])
    );

    let mut cluster = Cluster::new(
        &["", ""],
        &[(1, 2900), (1, 2900), (1, 2900), (2, 7500)].map(|(id, size)| (vec![id], size)),
    );
    assert_eq!(cluster.run(60), 0);
    let [filling, unfilled] = &cluster.last.obstacles[..] else { panic!("{:?}", cluster.last) };
    assert!(filling.starts_with("the disks of broker 1 are over 80 % full"), "{filling}");
    assert_eq!(unfilled, "broker 2 is not filled, because its disks are over 70 % full");

    let mut cluster = Cluster::new(&[""; 3], &[(vec![1], 1), (vec![1], 1)]);
    cluster.fence(1, true);
    cluster.run(60);
    assert_eq!(
        cluster.last.obstacles,
        ["t-0 and 1 more cannot leave broker 1: the partition has no leader; see semel cluster health"]
    );
}

#[test]
fn balancing_waits_after_a_move_was_cancelled() {
    let mut cluster = Cluster::even(4, 3);
    assert_eq!(cluster.run(6), 4);
    cluster.watch.observe(&cluster.image, cluster.now);
    cluster.image = Cluster::even(4, 3).image;
    assert_eq!((cluster.run(5), cluster.run(1)), (0, 4));
}

#[test]
fn nothing_moves_where_it_must_not() {
    type Change = fn(&mut Cluster);
    let changes: [(Change, usize); 7] = [
        (|_| {}, 0),
        (|it| it.apply(Record::FeatureLevel { name: AUTO_REASSIGN.into(), level: 0 }), 0),
        (|it| it.set(ConfigResource::Cluster, "semel.auto.reassign.enable", "false"), 0),
        (|it| it.set(ConfigResource::Cluster, "semel.auto.reassign.balance", "false"), 0),
        (
            |it| {
                it.set(
                    ConfigResource::Topic(it.image.topic(TOPIC).unwrap().name.clone()),
                    "semel.auto.reassign",
                    "false",
                )
            },
            0,
        ),
        (|it| it.apply(Record::Mark(Mark::Paused(true))), 0),
        (|it| [1, 2].into_iter().for_each(|id| it.fence(id, true)), 1),
    ];
    for (at, (change, obstacles)) in changes.into_iter().enumerate() {
        let mut cluster = Cluster::even(4, 3);
        change(&mut cluster);
        assert_eq!(
            (cluster.run(60), cluster.last.obstacles.len()),
            (if at == 0 { 9 } else { 0 }, obstacles),
            "{at}"
        );
    }
    let mut cluster = Cluster::new(&["a", "a", "b", "b", "c"], &[(vec![1, 3], 1), (vec![2, 4], 1)]);
    [1, 2].into_iter().for_each(|id| cluster.fence(id, true));
    assert_eq!(
        (cluster.run(60), &cluster.last.obstacles[..]),
        (0, &["every broker of rack a is unavailable".to_owned()][..])
    );
}

proptest! {
    #[test]
    fn moves_come_to_rest_and_keep_racks_and_disks(
        racks in prop::collection::vec(prop::sample::select(vec!["a", "b", "c"]), 3..7),
        partitions in prop::collection::vec((prop::sample::subsequence(vec![1, 2, 3], 1..=3).prop_shuffle(), 0..700_u64), 1..30),
    ) {
        let mut cluster = Cluster::new(&racks, &partitions);
        let spread = |cluster: &Cluster| -> Vec<usize> {
            let of = |state: &crate::Partition| {
                state.replicas.iter().map(|id| racks[id.0 as usize - 1]).collect::<BTreeSet<_>>().len()
            };
            cluster.image.topic(TOPIC).unwrap().partitions.iter().map(of).collect()
        };
        let used = |cluster: &Cluster| cluster.image.brokers().map(|one| cluster.disk(one.id).usage.used).collect::<Vec<_>>();
        let (racks_before, used_before) = (spread(&cluster), used(&cluster));
        cluster.run(120);
        prop_assert_eq!(cluster.run(30), 0);
        prop_assert!(spread(&cluster).iter().zip(racks_before).all(|(after, before)| *after >= before));
        prop_assert!(used(&cluster).iter().zip(used_before).all(|(after, before)| *after <= before.max(DISK * 7 / 10)));
    }
}

#[test]
fn only_a_topic_whose_factor_nobody_chose_grows_over_the_racks_and_as_space_allows() {
    use crate::replication::FactorOrigin;
    for (origin, size, expected) in [
        (Some(FactorOrigin::Default), 10, 3),
        (Some(FactorOrigin::Default), DISK * 95 / 100, 1),
        (Some(FactorOrigin::Chosen), 10, 1),
        (None, 10, 1),
    ] {
        let mut cluster = Cluster::new(&["a", "a", "b", "c"], &[(vec![1], size)]);
        cluster.set(ConfigResource::Cluster, "semel.auto.reassign.enable", "false");
        origin.into_iter().for_each(|origin| cluster.apply(Record::Mark(Mark::Factor(TOPIC, origin))));
        cluster.run(10);
        let replicas = &cluster.image.topic(TOPIC).unwrap().partitions[0].replicas;
        assert_eq!(replicas[..], [1, 3, 4].map(BrokerId)[..expected], "{origin:?}");
        assert_eq!(cluster.last.obstacles.len(), usize::from(size > 10));
    }
}
