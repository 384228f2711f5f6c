//! Mirrored topics.

use semel_client::{
    diagnosis_v1::RefusedRequests,
    mirror_v1::{MirrorSpec, MirrorStatus, PartitionStatus, Phase, TopicStatus},
};

use super::*;

fn mirror(phase: Phase) -> MirrorStatus {
    let topics = vec![TopicStatus { name: "t".into(), lag: Some(0), ..Default::default() }];
    MirrorStatus { name: "old".into(), phase: phase.into(), topics, ..Default::default() }
}

fn first_finding(mirror: MirrorStatus, refusals: Vec<(i32, RefusedRequests)>) -> String {
    let evidence = Evidence { mirrors: vec![mirror], refusals, ..stalled().1 };
    let found = of_topic("t", &evidence, &Options::default()).unwrap().findings;
    let line =
        |one: &Finding| format!("{} {}: {}", one.severity.name(), one.cause.name(), one.commands.join("; "));
    found.first().map(line).unwrap_or_default()
}

#[test]
fn each_state_of_a_mirror_has_its_finding_and_a_promoted_topic_is_never_deleted() {
    type Change = fn(&mut MirrorStatus);
    let stop: Change = |it| it.topics[0].stopped = "truncated".into();
    let cases: [(Phase, Change, &str); 10] = [
        (Phase::Promoted, |_| (), ""),
        (Phase::Copying, |_| (), "note read_only_mirror: semel mirror describe old"),
        (Phase::RolledBack, |_| (), "warning read_only_mirror: semel mirror describe old"),
        (Phase::Forcing, |_| (), "warning mirror_failing: semel mirror cutover old --force"),
        (Phase::Copying, |it| it.topics[0].lag = Some(5), "note mirror_lagging: semel mirror describe old"),
        (
            Phase::Copying,
            |it| it.spec = Some(MirrorSpec { paused: true, ..Default::default() }),
            "warning mirror_paused: semel mirror resume old",
        ),
        (
            Phase::Copying,
            |it| it.topics[0].partitions.push(PartitionStatus { error: "no".into(), ..Default::default() }),
            "warning mirror_failing: semel mirror describe old",
        ),
        (Phase::Copying, stop, "critical mirror_stopped: semel mirror resume old; semel topic delete t"),
        (Phase::CopyingBack, stop, "warning mirror_stopped: semel mirror resume old"),
        (
            Phase::Promoted,
            |it| it.alarm = "t-0 grew".into(),
            "critical mirror_source_written: semel mirror describe old",
        ),
    ];
    for (phase, change, expected) in cases {
        let mut mirror = mirror(phase);
        change(&mut mirror);
        assert_eq!(first_finding(mirror, Vec::new()), expected);
    }
}

#[test]
fn a_transaction_of_the_source_is_not_hanging() {
    for (phase, is_hanging) in [(Phase::Copying, false), (Phase::Promoted, true)] {
        let said = explain(|_, evidence| {
            hold(evidence);
            evidence.hanging.insert(("t".into(), 0, PRODUCER.producer_id));
            evidence.mirrors.push(mirror(phase));
        });
        assert_eq!(
            (said.contains("txn abort"), said.contains("the source of mirror old")),
            (is_hanging, !is_hanging),
            "{said}"
        );
    }
}

#[test]
fn a_copied_group_is_not_expected_to_have_members() {
    let said = explain(|group, evidence| {
        (group.inspection.members, group.description) = (0, None);
        evidence.mirrors.push(mirror(Phase::Copying));
    });
    assert!(said.contains("note no_members: semel mirror list"), "{said}");
}

#[test]
fn refused_writes_point_to_the_mirror_until_the_cutover() {
    for (phase, message, expected) in [
        (Phase::Copying, "", "warning writes_refused: semel mirror list"),
        (Phase::Promoted, "the topic is a read-only mirror", "note writes_refused: semel mirror list"),
        (Phase::Promoted, "", "warning writes_refused: semel cluster health"),
    ] {
        let error = Some(v1::Error::new(v1::ErrorCode::NotEnoughReplicas, message));
        let refusal =
            RefusedRequests { topic: "t".into(), write: true, error, count: 1, ..Default::default() };
        assert_eq!(first_finding(mirror(phase), vec![(1, refusal)]), expected);
    }
}
