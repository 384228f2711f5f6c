//! Partitions go to brokers that are heard and not isolated, and the controller's side of automatic reassignment.

use semel_control::{
    Request,
    ops::{auto_moves::ChangeAutoMoves, create_topics::NewTopic},
};
use semel_metadata::{
    marks::{AutoMove, Goal, LinkFault, Mark},
    probes::Peer,
    recovery::ReplicaLog,
};
use semel_model::{BrokerId, Completeness, EpochEnd, LeaderEpoch, Offset, PartitionEpoch};

use super::bench::{Bench, named};

/// A topic `t` on brokers 1, 2 and 3 that needs two in sync.
fn cluster(brokers: i32) -> Bench {
    let mut bench = Bench::with_brokers(brokers);
    bench.topic_on("t", &[1, 2, 3]);
    bench.set("t", "min.insync.replicas", "2");
    bench
}

fn unheard(bench: &mut Bench, brokers: &[i32]) {
    bench.control = bench.control.with_unheard(brokers.iter().copied().map(BrokerId).collect());
}

fn isolate(bench: &mut Bench, broker: i32, is_isolated: bool) {
    let fault = is_isolated.then(|| LinkFault { is_isolated, reason: "a test".into() });
    let mark = Mark::Link(Peer::Broker(BrokerId(broker), bench.epoch(broker)), fault);
    bench.decide(|control, ctx| Ok(control.set_marks(ctx, &[mark]))).unwrap();
}

fn change(bench: &mut Bench, change: &ChangeAutoMoves) {
    bench.decide(|control, ctx| control.change_auto_moves(ctx, change)).unwrap();
}

/// The leader, and the ISR.
fn roles(bench: &Bench, topic: &str) -> (Option<i32>, Vec<i32>) {
    let state = bench.image().partition(bench.first(topic)).unwrap();
    (state.leader.map(|id| id.0), state.isr.iter().map(|id| id.0).collect())
}

/// A log whose first five offsets are committed.
fn log(completeness: Completeness, end: i64) -> ReplicaLog {
    let epochs = [EpochEnd { leader_epoch: LeaderEpoch(0), end_offset: Offset(end) }].into();
    ReplicaLog {
        completeness,
        is_damaged: false,
        high_watermark: Offset(5),
        epochs_start: Offset::ZERO,
        epochs,
    }
}

#[test]
fn the_isr_does_not_shrink_to_brokers_that_may_be_dead() {
    let mut bench = cluster(3);
    unheard(&mut bench, &[2, 3]);
    assert_eq!(roles(&bench, "t"), (Some(1), vec![1, 2, 3]));
    for broker in [1, 2] {
        bench.fence(broker);
        bench.heartbeat(broker, |_| {}).unwrap();
        assert_eq!(roles(&bench, "t"), (None, vec![1, 2, 3]));
        bench.report(bench.first("t"), broker, log(Completeness::Unverified, 5), false);
    }
    assert_eq!(roles(&bench, "t"), (Some(1), vec![1]));
}

#[test]
fn a_leadership_goes_to_a_broker_that_is_heard() {
    let mut bench = cluster(3);
    unheard(&mut bench, &[2, 3]);
    bench.heartbeat(1, |beat| beat.want_shutdown = true).unwrap();
    assert_eq!(roles(&bench, "t"), (Some(1), vec![1, 2, 3]));
    unheard(&mut bench, &[2]);
    bench.heartbeat(1, |beat| beat.want_shutdown = true).unwrap();
    assert_eq!(roles(&bench, "t"), (Some(3), vec![2, 3]));
}

#[test]
fn an_isolated_broker_is_used_only_where_it_is_needed() {
    let mut bench = cluster(3);
    bench.topic_on("single", &[1]);
    isolate(&mut bench, 1, true);
    bench.topic_on("new", &[1, 2]);
    assert_eq!(roles(&bench, "t"), (Some(2), vec![2, 3]));
    assert_eq!([roles(&bench, "single"), roles(&bench, "new")], [(Some(1), vec![1]), (Some(2), vec![2])]);
    assert!(bench.isr("t", &[1, 2, 3]).contains("is isolated"));
    bench.fence(3);
    bench.isr("t", &[1, 2]);
    assert_eq!(roles(&bench, "t"), (Some(2), vec![1, 2]));
    bench.heartbeat(3, |_| {}).unwrap();
    bench.isr("t", &[1, 2, 3]);
    assert_eq!(roles(&bench, "t"), (Some(2), vec![2, 3]));
    isolate(&mut bench, 1, false);
    bench.isr("t", &[1, 2, 3]);
    assert_eq!(roles(&bench, "t"), (Some(2), vec![1, 2, 3]));
}

#[test]
fn of_two_isolated_brokers_the_one_is_used_that_reaches_the_leader() {
    let cut = |bench: &mut Bench, from, to| {
        let mark = Mark::Unreachable(BrokerId(from), [BrokerId(to)].into());
        bench.decide(|control, ctx| Ok(control.set_marks(ctx, &[mark]))).unwrap();
    };
    let mut bench = cluster(5);
    isolate(&mut bench, 2, true);
    isolate(&mut bench, 3, true);
    assert!(bench.isr("t", &[1, 2, 3]).contains("is isolated"));
    cut(&mut bench, 3, 1);
    assert_eq!(roles(&bench, "t"), (Some(1), vec![1, 3]));
    bench.isr("t", &[1, 2, 3]);
    assert_eq!(roles(&bench, "t"), (Some(1), vec![1, 2]));

    // Nobody can follow broker 1 now, and it cannot follow broker 2.
    cut(&mut bench, 1, 2);
    cut(&mut bench, 2, 1);
    assert_eq!(roles(&bench, "t"), (Some(2), vec![1, 2]));
    bench.isr("t", &[1, 2, 3]);
    assert_eq!(roles(&bench, "t"), (Some(2), vec![2, 3]));
}

#[test]
fn a_successor_that_has_crashed_replaces_an_isolated_leader_after_the_timeout_unless_it_lacks_committed_records()
 {
    for (end, leader) in [(5, 2), (4, 1)] {
        let mut bench = cluster(3);
        bench.isr("t", &[1, 2]);
        bench.isr("t", &[1]);
        isolate(&mut bench, 1, true);
        bench.report(bench.first("t"), 1, log(Completeness::Complete, 6), false);
        let crashed = ReplicaLog { high_watermark: Offset(3), ..log(Completeness::Unverified, end) };
        bench.report(bench.first("t"), 2, crashed.clone(), false);
        if leader == 2 {
            assert_eq!(roles(&bench, "t").0, None);
            bench.report(bench.first("t"), 2, crashed, true);
        }
        assert_eq!(roles(&bench, "t").0, Some(leader));
    }
}

#[test]
fn an_isolated_leader_that_has_evicted_its_followers_steps_down_despite_its_longer_log() {
    for order in [[1, 2], [2, 1]] {
        let mut bench = cluster(3);
        bench.isr("t", &[1]);
        isolate(&mut bench, 1, true);
        assert_eq!(roles(&bench, "t").0, None);
        for broker in order {
            bench.report(
                bench.first("t"),
                broker,
                log(Completeness::Complete, if broker == 1 { 9 } else { 5 }),
                false,
            );
        }
        assert_eq!(roles(&bench, "t"), (Some(2), vec![2]), "{order:?}");
    }
}

#[test]
fn a_drained_broker_gets_a_replica_only_if_no_other_can() {
    let mut bench = Bench::with_brokers(3);
    change(&mut bench, &ChangeAutoMoves { drained: vec![(BrokerId(1), true)], ..Default::default() });
    bench.fence(2);
    let topic =
        |name, factor| NewTopic { partitions: Some(6), replication_factor: Some(factor), ..named(name) };
    bench.create(vec![topic("two", 2)]);
    assert_eq!(bench.image().replica_count(BrokerId(1)), 0);
    bench.create(vec![topic("three", 3)]);
    assert_eq!(bench.image().replica_count(BrokerId(1)), 6);
    bench.fence(1);
    let broker = BrokerId(1);
    bench
        .ask(Request::UnregisterBroker(semel_control::ops::unregister_broker::UnregisterBroker { broker }))
        .unwrap();
    assert!(!bench.image().is_drained(broker));
}

#[test]
fn an_automatic_move_applies_only_as_planned_and_can_be_taken_back() {
    let mut bench = cluster(4);
    let (id, moved) =
        (bench.first("t"), AutoMove { goal: Goal::Balance, from: BrokerId(1), to: BrokerId(4) });
    let (before, epoch) = (bench.whole_state("t"), bench.image().partition(id).unwrap().partition_epoch);
    let begin = |epoch, paused| ChangeAutoMoves {
        begin: vec![(id, epoch, moved)],
        paused: Some(paused),
        ..Default::default()
    };
    change(&mut bench, &begin(PartitionEpoch(epoch.0 + 1), false));
    change(&mut bench, &begin(epoch, true));
    assert_eq!(bench.whole_state("t"), before);
    change(&mut bench, &begin(epoch, false));
    assert_eq!(bench.image().auto_moves().collect::<Vec<_>>(), [(id, moved)]);
    change(&mut bench, &ChangeAutoMoves { cancel_all: true, ..Default::default() });
    let state = bench.image().partition(id).unwrap();
    assert_eq!((&state.replicas[..], state.is_reassigning()), (&[1, 2, 3].map(BrokerId)[..], false));
    assert_eq!(bench.image().auto_moves().count(), 0);
}

#[test]
fn a_topic_grows_until_somebody_changes_its_factor() {
    use semel_control::ops::alter_reassignments::{AlterPartitionReassignments, Reassignment};
    use semel_metadata::replication::FactorOrigin;
    let mut bench = Bench::with_brokers(1);
    bench.create(vec![super::bench::named("t")]);
    (2..=3).for_each(|id| bench.start(id));
    let id = bench.first("t");
    let epoch = bench.image().partition(id).unwrap().partition_epoch;
    let moved = AutoMove { goal: Goal::Grow, from: BrokerId::NONE, to: BrokerId(2) };
    change(&mut bench, &ChangeAutoMoves { begin: vec![(id, epoch, moved)], ..Default::default() });
    assert_eq!(bench.image().auto_move(id), Some(moved));
    // The first is a drain of broker 1.
    for (replicas, origin) in [(&[3, 2][..], FactorOrigin::Default), (&[3], FactorOrigin::Chosen)] {
        let partitions =
            vec![Reassignment { partition: id, replicas: replicas.iter().copied().map(BrokerId).collect() }];
        let request = AlterPartitionReassignments { partitions, allow_replication_factor_change: true };
        assert_eq!(bench.partitions(semel_control::Request::AlterPartitionReassignments(request)), "ok");
        assert_eq!(bench.image().factor_origin(id.topic), Some(origin));
    }
}
