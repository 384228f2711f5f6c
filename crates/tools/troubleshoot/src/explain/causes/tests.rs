//! The edges of the causes, which a real cluster does not show on demand. `tests/e2e/explain.rs` brings each cause about.

mod mirrors;
mod pairs;
mod queues;
mod tiering;

use expect_test::expect;
use semel_client::{
    diagnosis_v1::TopicReader,
    v1::{describe_group_response::Member, group_inspection as wire, partition_inspection::OpenTransaction},
};

use super::*;
use crate::explain::evidence::Partition;

const NOW: i64 = 1_000_000_000;
const HOUR: i64 = 3_600_000;
const PRODUCER: v1::Producer = v1::Producer { producer_id: 7, producer_epoch: 0 };

/// One member, which has stood at offset 4 of t-0 for an hour while five records waited.
fn stalled() -> (Group, Evidence) {
    let position =
        wire::Position { topic: "t".into(), partition: 0, offset: 4, unchanged_for_ms: Some(HOUR) };
    let inspection = v1::GroupInspection {
        state: "Stable".into(),
        members: 1,
        positions: vec![position],
        ..Default::default()
    };
    let assigned = vec![v1::GroupPartitions { topic: "t".into(), partitions: vec![0] }];
    let members = vec![Member {
        member_id: "m".into(),
        client_host: "/10.0.0.1".into(),
        assigned,
        ..Default::default()
    }];
    let log = v1::PartitionInspection {
        last_stable_offset: 10,
        high_watermark: 10,
        log_end_offset: 10,
        min_insync_replicas: 2,
        readable: vec![v1::ReadableRecords {
            records: 5,
            exact: true,
            first_timestamp_ms: Some(NOW - HOUR),
            first_offset: Some(5),
        }],
        ..Default::default()
    };
    let placement = v1::Partition { leader: 1, replicas: vec![1], isr: vec![1], ..Default::default() };
    let partitions = vec![Partition { topic: "t".into(), placement, log, ..Default::default() }];
    let description = Some(v1::DescribeGroupResponse { members, ..Default::default() });
    (Group { inspection, description }, Evidence { now_ms: NOW, partitions, ..Default::default() })
}

/// The summary, and each finding's cause with its commands.
fn explain(change: impl FnOnce(&mut Group, &mut Evidence)) -> String {
    let (mut group, mut evidence) = stalled();
    change(&mut group, &mut evidence);
    let explanation = of_group("g", &Subject::Found(group), &evidence, &Options::default()).unwrap();
    let findings = explanation
        .findings
        .iter()
        .map(|one| format!("\n{} {}: {}", one.severity.name(), one.cause.name(), one.commands.join("; ")));
    explanation.summary.clone() + &findings.collect::<String>()
}

fn client(host: &str) -> Option<v1::ClientIdentity> {
    Some(v1::ClientIdentity { host: host.into(), ..Default::default() })
}

fn reader(host: &str, read_committed: bool) -> TopicReader {
    TopicReader { client: client(host), topic: "t".into(), read_committed }
}

fn hold(evidence: &mut Evidence) {
    evidence.readers.push(reader("10.0.0.1", true));
    let log = &mut evidence.partitions[0].log;
    (log.last_stable_offset, log.readable[0]) =
        (4, v1::ReadableRecords { exact: true, ..Default::default() });
    log.open_transactions =
        vec![OpenTransaction { producer: Some(PRODUCER), first_offset: 4, last_timestamp_ms: NOW - HOUR }];
}

#[test]
fn the_record_to_show_is_the_first_readable_one_and_not_a_marker() {
    expect![[r"
        Member m (a client at 10.0.0.1) has not advanced in t-0 for 60 min, with 5 readable records waiting. This relies on record timestamps: a record with an inaccurate timestamp may have only just arrived.
        warning member_stalled: semel consume t --partition 0 --from 5 --count 1 --isolation committed"]]
    .assert_eq(&explain(|_, _| ()));
}

#[test]
fn a_member_is_not_stalled_if_the_record_the_partition_or_its_offset_is_new() {
    let changes: [fn(&mut Group, &mut Evidence); 3] = [
        |_, evidence| evidence.partitions[0].log.readable[0].first_timestamp_ms = Some(NOW - 100),
        |group, _| group.inspection.rebalances = vec![wire::Rebalance { age_ms: 100, ..Default::default() }],
        |group, _| group.inspection.positions[0].unchanged_for_ms = Some(100),
    ];
    for change in changes {
        assert!(explain(change).starts_with(
            "No cause was found for group g: it is Stable, with 1 member and a lag of 5 readable records. Checked: "
        ));
    }
    let from_the_future =
        explain(|_, evidence| evidence.partitions[0].log.readable[0].first_timestamp_ms = Some(NOW + HOUR));
    assert!(from_the_future.contains("member_stalled"), "{from_the_future}");
}

#[test]
fn a_group_without_an_offset_has_no_known_lag() {
    let said = explain(|group, _| group.inspection.positions.clear());
    assert!(said.contains("with 1 member and no committed offset, so its lag is unknown."), "{said}");
}

#[test]
fn a_transaction_is_aborted_in_its_partition_only_if_it_is_known_to_hang() {
    expect![[r"
        Group g is blocked in t-0 by an open transaction of producer 7.
        warning open_transaction: semel txn list"]]
    .assert_eq(&explain(|_, evidence| hold(evidence)));
    let hanging = explain(|_, evidence| {
        hold(evidence);
        evidence.hanging.insert(("t".into(), 0, PRODUCER.producer_id));
    });
    assert!(
        hanging.ends_with(
            "hanging_transaction: semel txn abort --topic t --partition 0 --producer 7 --offset 4"
        ),
        "{hanging}"
    );
}

#[test]
fn a_group_that_reads_uncommitted_records_is_not_held() {
    let said = explain(|group, evidence| {
        hold(evidence);
        group.inspection.positions[0].offset = 10;
        evidence.readers.clear();
        evidence.gaps.push("Denied clients could not be checked.".into());
    });
    assert_eq!(
        said,
        "It is not known whether anything blocks group g: it is Stable, with 1 member and a lag of 0 readable records. Denied clients could not be checked."
    );
}

#[test]
fn an_unclean_election_is_offered_only_where_a_replica_could_win_it() {
    for (in_service, is_offered) in [(2, true), (3, false)] {
        let said = explain(|_, evidence| {
            evidence.partitions[0].placement =
                v1::Partition { leader: -1, replicas: vec![1, 2], isr: vec![1], ..Default::default() };
            evidence.brokers_in_service.insert(in_service);
        });
        assert!(
            said.starts_with("There is no leader for t-0") && said.contains("--unclean") == is_offered,
            "{said}"
        );
    }
}

#[test]
fn no_command_grants_a_right_on_everything_and_findings_are_bounded() {
    let denial = |user: usize| v1::Denial {
        client: Some(v1::ClientIdentity { user: user.to_string(), ..Default::default() }),
        operation: "READ".into(),
        resource_type: "group".into(),
        resource_name: "*".into(),
        ..Default::default()
    };
    let evidence = Evidence { denials: (0..50).map(denial).collect(), ..Default::default() };
    let explanation = of_group("*", &Subject::Missing, &evidence, &Options::default()).unwrap();
    assert_eq!(explanation.findings[0].commands, ["semel acl explain User:0 read --group '*'"]);
    assert_eq!(explanation.findings.len(), FINDINGS_PER_CAUSE_MAX);
    assert_eq!(explanation.gaps, ["Only 10 of 50 findings of denied are shown."]);
    assert_eq!(of_group("other", &Subject::Missing, &evidence, &Options::default()), None);
}

#[test]
fn the_manual_lists_every_cause() {
    let manual = include_str!("../../../../../../docs/reference/explain.md");
    let listed = manual.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    assert!(Cause::ALL.iter().all(|cause| ranking::ORDER.contains(cause)));
    assert!(listed.eq(ranking::ORDER.iter().map(|cause| cause.name())));
}

#[test]
fn a_clean_summary_says_what_was_not_checked() {
    let (evidence, options) = (&stalled().1, &Options::default());
    let group = explain(|group, _| group.inspection.positions[0].unchanged_for_ms = Some(0));
    let transaction = of_transaction("x", &Subject::Found(Default::default()), evidence, options).unwrap();
    for summary in [group, transaction.summary] {
        assert!(summary.contains("Not visible: requests that the coordinator refused"), "{summary}");
    }
    assert!(of_topic("t", evidence, options).unwrap().summary.contains("Not visible: failed logins"));
}
