//! Restored metadata finds its partitions, and learns what nodes have seen beyond it.

use semel_control::{
    Request,
    machine::Entry,
    ops::{
        create_partitions::{CreatePartitions, WiderTopic},
        inventory::ReportInventory,
        report_logs::ReportLogs,
        unregister_broker::UnregisterBroker,
    },
};
use semel_metadata::{
    Partition, Record,
    history::{Restore, Seen},
    recovery::{LogReport, PartitionRecovery, ReplicaLog},
};
use semel_model::{
    BrokerId, Completeness, EpochEnd, LeaderEpoch, MetadataIndex, Offset, PartitionIndex, ProducerId,
    Timestamp, TopicPartition,
};
use semel_rsm::{Ctx, StateMachine as _};

use super::bench::Bench;

const RESTORED_AT: u64 = 1000;

/// Topic `t` on these of four brokers, as a recovery leaves it.
fn restored(replicas: &[i32]) -> Bench {
    let mut bench = Bench::with_brokers(4);
    bench.topic_on("t", replicas);
    let (partition, image) = (bench.first("t"), bench.image().clone());
    let state = Partition { leader: None, ..image.partition(partition).unwrap().clone() };
    let restore = Restore {
        index: MetadataIndex(RESTORED_AT),
        first_epoch: 100,
        first_producer_id: ProducerId(100),
        brokers: image.brokers().map(|broker| broker.id).collect(),
        brokers_as_of: image.index(),
        inventoried: [].into(),
        absent: [].into(),
        unregistered: [].into(),
    };
    let recovery = PartitionRecovery { restored: true, ..PartitionRecovery::default() };
    bench.index = RESTORED_AT;
    for record in [
        Record::PartitionState(state.to_state(partition)),
        Record::PartitionRecovery { partition, recovery },
        Record::Restore(restore),
    ] {
        let (index, controller_epoch) = (MetadataIndex(RESTORED_AT), image.controller_epoch());
        bench.control.apply(&Entry { index, controller_epoch, record: Some(record) });
    }
    bench
}

/// A broker reports that it holds these partitions of `t` unasked, and then the end of its log of the first. It has timed out once the
/// bench's time has moved.
fn reports(bench: &mut Bench, id: i32, unassigned: &[i32], end: Option<i64>) {
    let (broker, epoch, first) = (BrokerId(id), bench.epoch(id), bench.first("t"));
    let logs = unassigned
        .iter()
        .map(|index| TopicPartition { partition: PartitionIndex(*index), ..first })
        .collect();
    let inventory = ReportInventory {
        broker,
        epoch,
        restore: MetadataIndex(RESTORED_AT),
        logs,
        settings: Vec::new(),
        earlier_reports: None,
        coordinator_topics: [].into(),
        elections: Default::default(),
    };
    bench.ask(Request::ReportInventory(inventory)).unwrap();
    let Some(end) = end.map(Offset) else { return };
    let tip = EpochEnd { leader_epoch: LeaderEpoch::FIRST, end_offset: end };
    let log = ReplicaLog {
        completeness: Completeness::Complete,
        is_damaged: false,
        high_watermark: end,
        epochs_start: Offset::ZERO,
        epochs: (end > Offset::ZERO).then_some(tip).into_iter().collect(),
    };
    let leader_epoch = bench.image().partition(first).unwrap().leader_epoch;
    let logs = vec![(
        first,
        LogReport { broker_epoch: epoch, leader_epoch, log, has_timed_out: bench.now > Timestamp(0) },
    )];
    bench
        .ask(Request::ReportLogs(ReportLogs {
            broker,
            epoch,
            logs,
            objections: Vec::new(),
            damage: Vec::new(),
            scrubbed: Vec::new(),
        }))
        .unwrap();
}

fn is_led(bench: &Bench) -> bool {
    bench.image().partition(bench.first("t")).unwrap().leader.is_some()
}

#[test]
fn no_partition_is_added_that_a_broker_may_have() {
    let mut bench = restored(&[1]);
    for broker in 1..=3 {
        assert!(widen(&mut bench).contains(&format!("broker {broker} has not reported")));
        reports(&mut bench, broker, &[], None);
    }
    bench.fence(4);
    bench.ask(Request::UnregisterBroker(UnregisterBroker { broker: BrokerId(4) })).unwrap();
    widen(&mut bench);
    assert_eq!(bench.image().topic_by_name("t").unwrap().partition_count(), 2);
}

fn widen(bench: &mut Bench) -> String {
    let topics = vec![WiderTopic { name: "t".to_owned(), count: 2, assignments: Vec::new() }];
    format!("{:?}", bench.ask(Request::CreatePartitions(CreatePartitions { topics, validate_only: false })))
}

#[test]
fn a_moved_partition_waits_for_a_broker_that_is_down_and_is_led_where_it_is() {
    let mut bench = restored(&[1, 2, 3]);
    bench.fence(4);
    bench.now = Timestamp(1);
    for (broker, end) in [(1, 0), (2, 70), (3, 70)] {
        reports(&mut bench, broker, &[], Some(end));
    }
    assert!(!is_led(&bench));
    bench.heartbeat(4, |_| {}).unwrap();
    reports(&mut bench, 4, &[0], Some(100));
    assert_eq!(bench.whole_state("t"), "4 1 [4] of [2, 3, 4]");
}

#[test]
fn a_partition_that_has_not_moved_waits_for_other_brokers_until_the_timeout_and_trusts_no_isr() {
    let mut bench = restored(&[1, 2]);
    reports(&mut bench, 1, &[], Some(70));
    reports(&mut bench, 2, &[], Some(100));
    reports(&mut bench, 3, &[], None);
    bench.fence(4);
    assert!(!is_led(&bench));
    bench.now = Timestamp(1);
    reports(&mut bench, 2, &[], Some(100));
    assert_eq!(bench.whole_state("t"), "2 1 [2] of [1, 2]");
}

#[test]
fn partitions_that_were_added_since_come_back_with_new_epochs() {
    let mut bench = restored(&[1]);
    reports(&mut bench, 2, &[2], None);
    let topic = bench.image().topic_by_name("t").unwrap();
    let added: Vec<_> =
        topic.partitions.iter().skip(1).map(|one| (one.leader, one.leader_epoch.get())).collect();
    assert_eq!(added, [(None, 100), (None, 100)]);
}

#[test]
fn numbers_leap_past_what_a_node_has_seen_and_its_brokers_count() {
    let mut bench = restored(&[1, 2]);
    let brokers = [BrokerId(1)].into();
    let seen =
        Seen { index: MetadataIndex(500), leadership: 9, epoch_max: 700, next_producer_id: 800, brokers };
    // Not by the bench, which expects epochs to rise by one.
    let ctx = Ctx { now: bench.now, position: RESTORED_AT + 1, entropy: 1 };
    let outcome = bench.control.handle(&ctx, Request::NoteSeen(seen.clone())).unwrap();
    outcome.records.iter().for_each(|entry| bench.control.apply(entry));
    bench.index += 1;
    let leapt = bench.image().clone();
    let state = leapt.partition(bench.first("t")).unwrap();
    assert!(
        state.leader_epoch.get() > 700
            && state.partition_epoch.get() > 700
            && leapt.next_producer_id().get() > 800
    );
    bench.ask(Request::NoteSeen(seen)).unwrap();
    assert_eq!(*bench.image(), leapt);
    reports(&mut bench, 1, &[], Some(5));
    assert!(is_led(&bench), "the other brokers were unregistered");
}
