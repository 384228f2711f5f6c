//! A mirror's phases, topics and ACLs.

use semel_control::{
    Error, Reply, Request,
    ops::{
        alter_configs::{ConfigOperation, ResourceRef},
        create_partitions::{CreatePartitions, WiderTopic},
    },
};
use semel_metadata::{
    Configs, Record,
    mirror::{
        ChangeMirror,
        MirrorChange::{self, *},
        MirrorRole, MirrorSpec, MirroredTopic,
        Phase::{self, *},
        Position, Progress, SourceTopic,
    },
};
use semel_model::{LeaderEpoch, MetadataIndex, Millis, Offset, TopicId};
use semel_rsm::{Ctx, StateMachine as _};

use super::{
    acls::{reads, replacing},
    bench::Bench,
    trash::{delete, restore},
};

fn request(name: &str, revision: Option<MetadataIndex>, change: MirrorChange) -> Request {
    Request::ChangeMirror(Box::new(ChangeMirror { name: name.to_owned(), revision, change }))
}

/// Changes mirror `m`, and returns the refusals of single topics.
fn change(bench: &mut Bench, change: MirrorChange) -> Result<Vec<String>, Error> {
    match bench.ask(request("m", None, change))? {
        Reply::ChangedMirror(changed) => Ok(changed.refusals),
        other => panic!("{other:?}"),
    }
}

fn creation() -> MirrorChange {
    Create(MirrorSpec::default(), "source".to_owned())
}

fn topic(name: &str, settings: &[(&str, &str)]) -> SourceTopic {
    let mut configs = Configs::new();
    for (key, value) in settings {
        configs.insert((*key).into(), (*value).into());
    }
    SourceTopic {
        name: name.to_owned(),
        id: TopicId::from_bytes([7; 16]),
        partitions: 2,
        replication_factor: 2,
        configs,
    }
}

fn positions(bench: &Bench, end: i64) -> Vec<Position> {
    let partitions = bench.image().topics_of_mirror("m").flat_map(|(topic, _)| topic.iter());
    let positions = partitions.map(|(partition, state)| Position {
        partition,
        leader_epoch: state.leader_epoch,
        source_leader_epoch: LeaderEpoch(0),
        end: Offset(end),
        progress: Progress { compared: Offset(end), ..Progress::default() },
    });
    positions.collect()
}

fn complete(bench: &mut Bench, end: i64) -> Result<Vec<String>, Error> {
    let positions = positions(bench, end);
    change(bench, Complete(positions, Vec::new()))
}

fn stop(bench: &mut Bench, leader_epoch: i32) -> Result<Vec<String>, Error> {
    let id = bench.first("t");
    change(bench, Stop(id, LeaderEpoch(leader_epoch), "truncated".to_owned()))
}

fn mirrored(bench: &Bench) -> &MirroredTopic {
    bench.image().mirrored(bench.first("t").topic).unwrap()
}

fn role(bench: &Bench) -> MirrorRole {
    bench.image().mirror_role(bench.first("t"))
}

/// Mirror `m` of topic `t`. Its cutover is at offset 10, and its rollback at 20.
fn in_phase(phase: Phase) -> Bench {
    let mut bench = match phase {
        Copying => Bench::with_brokers(2),
        Promoting => in_phase(Copying),
        Forcing | Promoted => in_phase(Promoting),
        CopyingBack => in_phase(Promoted),
        RollingBack => in_phase(CopyingBack),
        RolledBack => in_phase(RollingBack),
    };
    let refusals = match phase {
        Copying => {
            change(&mut bench, creation()).and_then(|_| change(&mut bench, SyncTopics(vec![topic("t", &[])])))
        }
        Forcing => change(&mut bench, Force(Vec::new())),
        Promoted => complete(&mut bench, 10),
        RolledBack => complete(&mut bench, 20),
        Promoting | CopyingBack | RollingBack => change(&mut bench, Enter(phase)),
    };
    assert_eq!(refusals, Ok(Vec::new()));
    assert_eq!(bench.image().mirror("m").unwrap().phase, phase);
    bench
}

#[track_caller]
fn assert_outdated<T: std::fmt::Debug>(result: Result<T, Error>) {
    assert!(matches!(result, Err(Error::InvalidUpdateVersion(_))), "{result:?}");
}

#[test]
fn each_phase_has_its_successors_and_its_writer() {
    let phases = [
        (Copying, Some(Promoting), false, MirrorRole::NEVER),
        (Promoting, Some(Copying), false, MirrorRole::NEVER),
        (Forcing, None, false, MirrorRole::NEVER),
        (Promoted, Some(CopyingBack), true, LeaderEpoch(1)),
        (CopyingBack, Some(RollingBack), true, LeaderEpoch(1)),
        (RollingBack, Some(CopyingBack), false, LeaderEpoch(1)),
        (RolledBack, None, false, LeaderEpoch(1)),
    ];
    for (from, next, is_writable, native_from) in phases {
        assert_eq!(
            role(&in_phase(from)),
            MirrorRole { read_only: (!is_writable).then_some(from), native_from }
        );
        for (to, ..) in phases.into_iter().filter(|(to, ..)| *to != from) {
            assert_eq!(
                change(&mut in_phase(from), Enter(to)).is_ok(),
                next == Some(to),
                "{from:?} to {to:?}"
            );
        }
        assert_eq!(
            complete(&mut in_phase(from), 30).is_ok(),
            matches!(from, Promoting | Forcing | RollingBack)
        );
        assert_eq!(change(&mut in_phase(from), Force(Vec::new())).is_ok(), from == Promoting);
        assert_eq!(change(&mut in_phase(from), SyncTopics(vec![topic("u", &[])])).is_ok(), from == Copying);
    }
}

#[test]
fn a_creation_can_be_repeated_and_moves_the_producer_ids() {
    let mut bench = in_phase(Copying);
    let index = bench.index;
    change(&mut bench, creation()).unwrap();
    assert!(change(&mut bench, Create(MirrorSpec::default(), "other".to_owned())).is_err());
    for name in ["", "a/b", "x".repeat(65).as_str()] {
        assert!(bench.ask(request(name, None, creation())).is_err(), "{name}");
    }
    assert!(bench.ask(request("unknown", None, Retry)).is_err());
    assert_eq!(bench.index, index);
    assert!(bench.image().next_producer_id().0 >= 1 << 48);
}

#[test]
fn a_move_needs_current_facts_about_every_partition() {
    let mut bench = in_phase(Promoting);
    let (revision, all) = (bench.image().mirror("m").unwrap().revision, positions(&bench, 10));
    assert_outdated(change(&mut bench, Complete(all[1..].to_vec(), Vec::new())));
    // The logs were open in between.
    change(&mut bench, Enter(Copying)).unwrap();
    change(&mut bench, Enter(Promoting)).unwrap();
    assert_outdated(bench.ask(request("m", Some(revision), Complete(all.clone(), Vec::new()))));
    let leader = bench.image().partition(bench.first("t")).unwrap().leader.unwrap();
    bench.fence(leader.0);
    assert_outdated(change(&mut bench, Complete(all, Vec::new())));
    assert_outdated(stop(&mut bench, 0));
    assert_eq!(role(&bench).read_only, Some(Promoting));
    complete(&mut bench, 10).unwrap();
}

#[test]
fn a_cutover_goes_above_the_sources_leader_epochs_within_a_limit() {
    let bench = in_phase(Promoting);
    for (source, expected) in [(41, 42), (i32::MAX, (1 << 30) + 1)] {
        let mut all = positions(&bench, 10);
        all[0].source_leader_epoch = LeaderEpoch(source);
        let ctx = Ctx { now: bench.now, position: bench.index + 1, entropy: 1 };
        let outcome = bench.control.handle(&ctx, request("m", None, Complete(all, Vec::new()))).unwrap();
        let epochs = outcome.records.iter().filter_map(|entry| match &entry.record {
            Some(Record::PartitionState(state)) => Some(state.leader_epoch.0),
            _ => None,
        });
        assert_eq!(epochs.collect::<Vec<_>>(), [expected; 2]);
    }
}

#[test]
fn a_stopped_topic_moves_only_by_force() {
    let mut bench = in_phase(Promoting);
    stop(&mut bench, 0).unwrap();
    assert_outdated(complete(&mut bench, 10));
    change(&mut bench, Force(Vec::new())).unwrap();
    complete(&mut bench, 10).unwrap();
    assert_eq!(bench.image().uncompared_from(bench.first("t")), None);
    assert!(change(&mut bench, Enter(CopyingBack)).unwrap_err().to_string().contains("forced"));
}

#[test]
fn an_alarm_closes_the_way_back() {
    let mut bench = in_phase(Promoted);
    change(&mut bench, Alarm("t-0 has grown".to_owned())).unwrap();
    assert!(change(&mut bench, Enter(CopyingBack)).unwrap_err().to_string().contains("t-0 has grown"));
}

#[test]
fn a_resumed_topic_is_compared_again_up_to_its_checkpoint() {
    let mut bench = in_phase(Copying);
    let checkpoint = |bench: &mut Bench, compared| {
        let positions = positions(bench, compared);
        change(bench, Checkpoint(positions)).unwrap();
        (bench.image().uncompared_from(bench.first("t")).unwrap().0, mirrored(bench).needs_recheck)
    };
    assert_eq!(checkpoint(&mut bench, 10), (10, false));
    stop(&mut bench, 0).unwrap();
    change(&mut bench, Retry).unwrap();
    assert_eq!(mirrored(&bench).stopped, None);
    assert_eq!(checkpoint(&mut bench, 5), (10, true));
    assert_eq!(checkpoint(&mut bench, 12), (12, false));
}

#[test]
fn a_copy_follows_the_sources_changes_and_keeps_its_own() {
    let mut bench = in_phase(Copying);
    change(&mut bench, SyncTopics(vec![topic("t", &[("retention.ms", "5"), ("cleanup.policy", "compact")])]))
        .unwrap();
    bench.set("t", "retention.ms", "9");
    change(
        &mut bench,
        SyncTopics(vec![SourceTopic { partitions: 3, ..topic("t", &[("retention.ms", "5")]) }]),
    )
    .unwrap();
    let copy = bench.image().topic_by_name("t").unwrap();
    assert_eq!(copy.partition_count(), 3);
    assert_eq!(copy.configs, topic("t", &[("retention.ms", "9")]).configs);
    assert!(mirrored(&bench).is_compacted, "its log may still have gaps");
}

#[test]
fn only_the_mirror_changes_a_copys_partitions_and_cleanup_policy() {
    for (phase, is_refused) in [(Copying, true), (Promoted, false), (RolledBack, true)] {
        let mut bench = in_phase(phase);
        let policy = [("cleanup.policy", ConfigOperation::Set("compact".to_owned()))];
        assert_eq!(
            bench.alter(ResourceRef::Topic("t".to_owned()), false, &policy).starts_with("PolicyViolation"),
            is_refused
        );
        let topics = vec![WiderTopic { name: "t".to_owned(), count: 3, assignments: Vec::new() }];
        bench.ask(Request::CreatePartitions(CreatePartitions { topics, validate_only: false })).unwrap();
        assert_eq!(bench.image().topic_by_name("t").unwrap().partition_count() == 2, is_refused);
    }
}

#[test]
fn a_mirror_takes_over_no_other_topic() {
    let mut bench = in_phase(Copying);
    bench.topic_on("own", &[1]);
    let recreated = SourceTopic { id: TopicId::from_bytes([8; 16]), ..topic("t", &[]) };
    let topics = vec![topic("own", &[]), topic("__consumer_offsets", &[]), recreated, topic("new", &[])];
    assert_eq!(change(&mut bench, SyncTopics(topics)).unwrap().len(), 3);
    assert_eq!(bench.image().topics_of_mirror("m").count(), 2);
    assert_eq!(bench.image().mirror_role(bench.first("own")), MirrorRole::NONE);
}

#[test]
fn a_deleted_mirror_takes_its_copies_along_and_leaves_promoted_topics() {
    let mut bench = in_phase(Copying);
    let id = bench.first("t").topic;
    assert!(change(&mut bench, Delete(None)).is_err());
    change(&mut bench, Delete(Some(Millis(1000)))).unwrap();
    restore(&mut bench, id).unwrap();
    assert!(role(&bench).read_only.is_some());
    change(&mut bench, creation()).unwrap();
    change(&mut bench, SyncTopics(vec![topic("t", &[])])).unwrap();
    assert_eq!((bench.first("t").topic, role(&bench).read_only), (id, Some(Copying)));

    let mut bench = in_phase(Promoted);
    assert!(change(&mut bench, Delete(Some(Millis(1000)))).is_err());
    change(&mut bench, Delete(None)).unwrap();
    change(&mut bench, creation()).unwrap();
    assert_eq!(change(&mut bench, SyncTopics(vec![topic("t", &[])])).unwrap().len(), 1);
    assert_eq!(role(&bench), MirrorRole { read_only: None, native_from: LeaderEpoch(1) });
}

#[test]
fn a_copy_that_was_in_the_trash_at_the_cutover_stays_read_only() {
    let mut bench = in_phase(Copying);
    change(&mut bench, SyncTopics(vec![topic("u", &[])])).unwrap();
    let id = delete(&mut bench, "t");
    change(&mut bench, Enter(Promoting)).unwrap();
    complete(&mut bench, 10).unwrap();
    restore(&mut bench, id).unwrap();
    assert!(role(&bench).read_only.is_some());
    assert_eq!(bench.image().topics_of_mirror("m").count(), 1);
}

#[test]
fn a_mirror_deletes_only_the_acls_that_nobody_else_wants() {
    let mut bench = in_phase(Copying);
    bench.ask(request("n", None, creation())).unwrap();
    bench.ask(Request::AlterAcls(replacing("User:alice", &["own"]))).unwrap();
    let all = ["own", "shared", "t"];
    let mut sync = |mirror: &str, topics: &[&str]| {
        let acls = topics.iter().map(|topic| reads("User:alice", topic)).collect();
        bench.ask(request(mirror, None, SyncAcls(acls))).unwrap();
        all.map(|topic| bench.image().acls().contains(&reads("User:alice", topic)))
    };
    assert_eq!(sync("m", &all), [true; 3]);
    assert_eq!(sync("n", &["shared"]), [true; 3]);
    assert_eq!(sync("m", &[]), [true, true, false]);
    assert_eq!(sync("n", &[]), [true, false, false]);
}
