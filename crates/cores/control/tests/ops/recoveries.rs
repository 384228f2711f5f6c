//! Elections by the reports of replicas, and followers' objections.

use semel_control::{
    Request,
    ops::{elect_leaders::ElectLeaders, report_logs::ReportLogs},
};
use semel_metadata::recovery::{Objection, ReplicaLog};
use semel_model::{Completeness, EpochEnd, LeaderEpoch, Offset};

use super::bench::Bench;

const LOST: Completeness = Completeness::Incomplete { high_watermark: Offset(5), tip: None };

/// A log that is committed to its end.
fn log(completeness: Completeness, epochs: &[(i32, i64)]) -> ReplicaLog {
    let end =
        |(epoch, end): &(i32, i64)| EpochEnd { leader_epoch: LeaderEpoch(*epoch), end_offset: Offset(*end) };
    let high_watermark = Offset(epochs.last().map_or(0, |(_, end)| *end));
    let epochs = epochs.iter().map(end).collect();
    ReplicaLog { completeness, is_damaged: false, high_watermark, epochs_start: Offset::ZERO, epochs }
}

/// All of these replicas have failed, the first one last, and are back.
fn leaderless(replicas: &[i32]) -> Bench {
    let mut bench = Bench::with_brokers(3);
    bench.topic_on("t", replicas);
    bench.set("t", "min.insync.replicas", "1");
    replicas.iter().rev().for_each(|id| bench.fence(*id));
    replicas.iter().for_each(|id| drop(bench.heartbeat(*id, |_| {}).unwrap()));
    bench
}

fn elect_uncleanly(bench: &mut Bench) -> String {
    bench
        .partitions(Request::ElectLeaders(ElectLeaders { partitions: vec![bench.first("t")], unclean: true }))
}

#[test]
fn an_unclean_election_takes_the_longest_log_and_is_recorded_until_all_are_in_sync() {
    let mut bench = leaderless(&[1, 2, 3]);
    let id = bench.first("t");
    bench.report(id, 1, log(LOST, &[]), false);
    bench.report(id, 2, log(Completeness::Complete, &[(0, 10)]), false);
    assert!(elect_uncleanly(&mut bench).contains("broker 3 has not reported"));
    bench.report(id, 3, log(Completeness::Complete, &[(0, 100)]), true);
    assert_eq!(bench.state("t"), "- 1 [1]");
    assert_eq!((elect_uncleanly(&mut bench), bench.state("t")), ("ok".to_owned(), "3 2 [3]".to_owned()));
    assert_eq!(bench.image().recovery(id).unwrap().unclean_epoch, Some(LeaderEpoch(2)));
    bench.isr("t", &[1, 2, 3]);
    let recovery = bench.image().recovery(id).unwrap();
    assert_eq!((recovery.unclean_epoch, recovery.forced_epoch), (None, Some(LeaderEpoch(2))));
}

#[test]
fn a_single_replica_leads_at_once_unless_it_has_reported_a_loss() {
    let mut bench = leaderless(&[1]);
    assert_eq!(bench.state("t"), "1 2 [1]");
    bench.fence(1);
    bench.report(bench.first("t"), 1, log(LOST, &[]), true);
    bench.heartbeat(1, |_| {}).unwrap();
    assert_eq!(bench.state("t"), "- 3 [1]");
    assert_eq!((elect_uncleanly(&mut bench), bench.state("t")), ("ok".to_owned(), "1 4 [1]".to_owned()));
}

#[test]
fn an_objection_is_settled_by_an_election_or_by_an_operator() {
    for (leaders_log, outcome) in [(&[(0, 10)][..], "2 4 [2]"), (&[(0, 10), (2, 12)], "1 4 [1]")] {
        let mut bench = leaderless(&[1, 2]);
        let id = bench.first("t");
        bench.report(id, 1, log(Completeness::Complete, &[(0, 10)]), false);
        assert_eq!(bench.state("t"), "1 2 [1]");
        let objection =
            Objection { truncate_to: Offset(10), high_watermark: Offset(20), log_end_offset: Offset(20) };
        let object = |bench: &mut Bench, leader_epoch| {
            let objections = vec![(id, LeaderEpoch(leader_epoch), objection)];
            let request = ReportLogs { objections, ..bench.empty_report(2) };
            bench.ask(Request::ReportLogs(request)).unwrap();
        };
        object(&mut bench, 2);
        bench.report(id, 1, log(Completeness::Complete, leaders_log), false);
        assert_eq!(bench.state("t"), "- 3 [1]", "the objector is waited for");
        bench.report(id, 2, log(Completeness::Complete, &[(0, 20)]), false);
        assert_eq!(bench.state("t"), outcome);
        if outcome.starts_with('1') {
            object(&mut bench, 4);
            assert_eq!(bench.state("t"), outcome, "it is heard once");
            assert_eq!(elect_uncleanly(&mut bench), "ok");
            let recovery = bench.image().recovery(id).unwrap();
            assert_eq!((recovery.unclean_epoch, recovery.objections.len()), (Some(LeaderEpoch(5)), 0));
        }
    }
}

#[test]
fn a_leader_whose_uncommitted_end_is_damaged_gives_way_to_an_eligible_replica() {
    let mut bench = Bench::with_brokers(2);
    bench.topic_on("t", &[1, 2]);
    bench.set("t", "min.insync.replicas", "2");
    bench.isr("t", &[1]);
    let id = bench.first("t");
    let request = ReportLogs { damage: vec![(id, true)], ..bench.empty_report(1) };
    bench.ask(Request::ReportLogs(request)).unwrap();
    let damaged =
        ReplicaLog { is_damaged: true, high_watermark: Offset(6), ..log(Completeness::Complete, &[(0, 8)]) };
    bench.report(id, 1, damaged, false);
    bench.report(id, 2, log(Completeness::Unverified, &[(0, 6)]), false);
    assert_eq!(bench.state("t"), "2 2 [2]");
}
