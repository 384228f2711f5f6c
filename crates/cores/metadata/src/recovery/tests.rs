use semel_model::{MetadataIndex, PartitionIndex};

use super::{Completeness::*, Verdict::*, *};
use crate::{PartitionState, Record, testing};

const ID: TopicPartition =
    TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: PartitionIndex(0) };
const LOST: Completeness = Incomplete { high_watermark: Offset::ZERO, tip: None };

fn tip(epoch: i32, end: i64) -> EpochEnd {
    EpochEnd { leader_epoch: LeaderEpoch(epoch), end_offset: Offset(end) }
}

fn log(completeness: Completeness, high_watermark: i64, epochs: &[(i32, i64)]) -> Option<ReplicaLog> {
    let epochs = epochs.iter().map(|(epoch, end)| tip(*epoch, *end)).collect();
    let (high_watermark, epochs_start) = (Offset(high_watermark), Offset::ZERO);
    Some(ReplicaLog { completeness, is_damaged: false, high_watermark, epochs_start, epochs })
}

/// Brokers 1 to 3 with these logs; one without is down. The first `had_all` are in the ISR.
fn image(
    had_all: usize,
    logs: [Option<ReplicaLog>; 3],
    change: impl Fn(&mut PartitionRecovery),
) -> ClusterImage {
    let (mut image, mut recovery) = (ClusterImage::new(), PartitionRecovery::default());
    let (replicas, leader_epoch, epoch) = ([1, 2, 3].map(BrokerId), LeaderEpoch(9), BrokerEpoch(1));
    let mut apply = |record| image.apply(MetadataIndex(1), &record);
    apply(testing::topic_created("t", ID.topic));
    let state = testing::in_sync(&replicas, leader_epoch.0).to_state(ID);
    apply(Record::PartitionState(PartitionState { isr: replicas[..had_all].into(), leader: None, ..state }));
    for (broker, log) in replicas.into_iter().zip(logs) {
        let Some(log) = log else { continue };
        apply(Record::RegisterBroker(testing::registration(broker, "h", 1, "h:2")));
        apply(Record::BrokerFence { broker, epoch, fenced: false, shutting_down: false });
        recovery
            .reports
            .insert(broker, LogReport { broker_epoch: epoch, leader_epoch, log, has_timed_out: false });
    }
    change(&mut recovery);
    apply(Record::PartitionRecovery { partition: ID, recovery });
    image
}

fn outcome(image: &ClusterImage) -> (i32, Verdict, i64) {
    let found = assess(image, ID).unwrap();
    (found.candidate.unwrap().0, found.verdict, found.lost_offsets)
}

fn time_out(recovery: &mut PartitionRecovery) {
    recovery.reports.values_mut().for_each(|report| report.has_timed_out = true);
}

#[test]
fn the_most_complete_replica_is_elected_when_nothing_can_be_lost() {
    let had = |epoch, end| Incomplete { high_watermark: Offset(end), tip: Some(tip(epoch, end)) };
    let to = |completeness, end| log(completeness, 0, &[(0, end)]);
    let damaged = to(Complete, 100).map(|log| ReplicaLog { is_damaged: true, ..log });
    let cases = [
        ("closed in order", 1, [to(Complete, 100), None, None], (1, Safe, 0), Safe),
        (
            "alone after a crash",
            2,
            [to(Completeness::Unverified, 90), None, None],
            (1, Waiting, 0),
            Verdict::Unverified,
        ),
        (
            "two witnesses",
            2,
            [to(Completeness::Unverified, 90), to(Completeness::Unverified, 100), None],
            (2, Safe, 0),
            Safe,
        ),
        (
            "all have reported",
            1,
            [to(Completeness::Unverified, 90), to(Complete, 80), to(Complete, 100)],
            (3, Safe, 0),
            Safe,
        ),
        ("an uncommitted tail", 1, [to(Complete, 90), to(Complete, 100), None], (1, Safe, 0), Safe),
        (
            "a lost log with a known tip",
            1,
            [log(had(0, 100), 0, &[]), to(Complete, 100), None],
            (2, Waiting, 0),
            Verdict::Unverified,
        ),
        (
            "which nobody has",
            1,
            [log(had(0, 100), 0, &[]), to(Complete, 70), to(Complete, 10)],
            (2, NeedsOperator, 30),
            NeedsOperator,
        ),
        (
            "a lost log",
            1,
            [log(LOST, 0, &[]), to(Complete, 10), to(Complete, 100)],
            (3, NeedsOperator, 0),
            NeedsOperator,
        ),
        ("beside a witness", 2, [log(LOST, 0, &[]), to(Complete, 100), None], (2, Safe, 0), Safe),
        (
            "no witness",
            1,
            [None, log(Complete, 10, &[(0, 10)]), log(Complete, 100, &[(0, 100)])],
            (3, NeedsOperator, 0),
            NeedsOperator,
        ),
        ("damage", 1, [damaged.clone(), None, None], (1, Waiting, 0), Safe),
        (
            "damage after a crash",
            2,
            [
                damaged.clone().map(|log| ReplicaLog { completeness: Completeness::Unverified, ..log }),
                None,
                None,
            ],
            (1, Waiting, 0),
            NeedsOperator,
        ),
        ("beside an intact copy", 1, [damaged, to(Complete, 100), None], (2, Safe, 0), Safe),
        ("without fsync", 1, [to(Unsynced, 50), to(Unsynced, 60), None], (2, Waiting, 0), Lossy),
    ];
    for (name, had_all, logs, expected, later) in cases {
        assert_eq!(outcome(&image(had_all, logs.clone(), |_| ())), expected, "{name}");
        assert_eq!(outcome(&image(had_all, logs, time_out)).1, later, "{name}");
    }
}

#[test]
fn a_deposed_leaders_uncommitted_write_does_not_beat_a_committed_record() {
    let logs = [
        log(Completeness::Unverified, 0, &[(1, 6)]),
        log(Complete, 5, &[(1, 5), (2, 9)]),
        log(Complete, 5, &[(1, 5)]),
    ];
    assert_eq!(outcome(&image(1, logs, |_| ())), (1, Safe, 0));
}

#[test]
fn an_objector_leads_unless_the_leader_has_written_since() {
    let object = |recovery: &mut PartitionRecovery| {
        let objection =
            Objection { truncate_to: Offset(10), high_watermark: Offset(20), log_end_offset: Offset(20) };
        recovery.objections.insert(BrokerId(2), objection);
    };
    let objector = log(Complete, 20, &[(0, 20)]);
    let idle = [log(Complete, 10, &[(0, 10)]), objector.clone(), None];
    assert_eq!(outcome(&image(1, idle, object)), (2, Safe, 0));
    let written = [log(Complete, 12, &[(0, 10), (3, 12)]), objector, None];
    assert_eq!(outcome(&image(1, written, object)), (1, Safe, 10));
}

#[test]
fn what_an_unclean_election_gave_up_is_not_missed_again() {
    let logs = [
        log(Completeness::Unverified, 12, &[(0, 10), (3, 12)]),
        log(Complete, 20, &[(0, 20)]),
        log(Complete, 0, &[]),
    ];
    assert_eq!(outcome(&image(1, logs.clone(), |_| ())), (1, NeedsOperator, 10));
    assert_eq!(outcome(&image(1, logs, |one| one.unclean_epoch = Some(LeaderEpoch(3)))), (1, Safe, 0));
}

#[test]
fn restored_metadata_believes_no_isr() {
    let (empty, moved) = (log(Complete, 0, &[]), log(Complete, 100, &[(0, 100)]));
    let restored = |recovery: &mut PartitionRecovery| recovery.restored = true;
    assert_eq!(outcome(&image(3, [empty.clone(), moved.clone(), None], restored)).1, NeedsOperator);
    assert_eq!(outcome(&image(3, [empty, moved.clone(), moved], restored)), (2, Lossy, 0));
}

#[test]
fn the_start_of_a_lost_log_does_not_outweigh_records_after_a_restore() {
    let from = |start| move |log| ReplicaLog { epochs_start: Offset(start), ..log };
    let logs = [log(LOST, 50, &[]).map(from(50)), log(Complete, 40, &[(5, 40)]).map(from(30)), None];
    assert_eq!(outcome(&image(3, logs, |recovery| recovery.restored = true)), (2, NeedsOperator, 10));
}

#[test]
fn a_restore_does_not_reverse_an_unclean_election() {
    let logs = [log(Complete, 23, &[(0, 23)]), log(Complete, 6, &[(0, 3), (2, 6)]), log(Complete, 0, &[])];
    assert_eq!(outcome(&image(3, logs, |recovery| recovery.restored = true)), (2, NeedsOperator, 20));
}
