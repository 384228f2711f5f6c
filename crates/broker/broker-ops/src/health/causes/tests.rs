use semel_metadata::{
    PartitionState, Record,
    mirror::{Mirror, MirroredTopic, Phase},
    recovery::{LogReport, Objection, PartitionRecovery, ReplicaLog},
    testing, version,
};
use semel_model::{Completeness, EpochEnd, LeaderEpoch, MetadataIndex, Offset, TopicId};
use semel_proto::{
    internal::v1::{
        describe_quorum_response::Voter, probe_broker_response::OpenTransaction,
        probe_process_response::Certificate,
    },
    v1::ErrorCode,
};

use super::*;

const NOW: i64 = 1_800_000_000_000;
const ME: BrokerId = BrokerId(1);

/// Three controllers, broker 1, and `t-0`, which it leads.
fn healthy() -> Facts {
    let mut image = ClusterImage::new();
    let registered = testing::registration(ME, "localhost", 9092, "b1");
    image.apply(MetadataIndex(1), &Record::RegisterBroker(registered));
    let epoch = image.broker(ME).unwrap().epoch;
    image.apply(
        MetadataIndex(2),
        &Record::BrokerFence { broker: ME, epoch, fenced: false, shutting_down: false },
    );
    image.apply(MetadataIndex(3), &testing::topic_created("t", topic()));
    image.apply(MetadataIndex(4), &Record::PartitionState(partition()));
    let voter = |id| Voter { id, grpc_address: format!("c{id}"), ..Default::default() };
    let controller = |id| {
        let voters = (1..=3).map(voter).collect();
        (
            format!("c{id}"),
            Ok(DescribeQuorumResponse { controller_id: id, leader_id: 1, voters, ..Default::default() }),
        )
    };
    let directory = Directory { total_bytes: 100 << 30, usable_bytes: 15 << 30, ..Default::default() };
    Facts {
        me: ME,
        now: Timestamp(NOW),
        image: Arc::new(image),
        quorum: (1..=3).map(controller).collect(),
        stalled_controllers: BTreeSet::new(),
        shards: BTreeMap::new(),
        processes: [("b1".to_owned(), Ok(ProbeProcessResponse::default()))].into(),
        brokers: [(ME, Ok(ProbeBrokerResponse { directories: vec![directory], ..Default::default() }))]
            .into(),
        transactional_ids: BTreeMap::new(),
        intended_open: Vec::new(),
        queues: Vec::new(),
        overdue_queues: BTreeSet::new(),
    }
}

fn topic() -> TopicId {
    TopicId::from_bytes([7; 16])
}

fn partition() -> PartitionState {
    testing::new_partition(topic(), 0, &[ME])
}

/// The kinds that a change of a healthy cluster brings, with the default thresholds.
#[track_caller]
fn check(change: impl FnOnce(&mut Facts), expected: &str) {
    let mut facts = healthy();
    change(&mut facts);
    let causes = diagnose(&facts, &v1::CheckHealthRequest::default().into()).causes;
    assert_eq!(causes.iter().map(|cause| cause.kind.as_str()).collect::<Vec<_>>().join(" "), expected);
}

fn controller(facts: &mut Facts, id: u64) -> &mut DescribeQuorumResponse {
    facts.quorum.get_mut(&format!("c{id}")).unwrap().as_mut().unwrap()
}

fn report(facts: &mut Facts) -> &mut ProbeBrokerResponse {
    facts.brokers.get_mut(&ME).unwrap().as_mut().unwrap()
}

fn failed<T>(code: ErrorCode) -> Probed<T> {
    Err(v1::Error::new(code, "no"))
}

#[test]
fn a_leader_that_only_this_broker_cannot_reach_has_a_quorum() {
    let cut = |facts: &mut Facts, followed| {
        let mut image = (*facts.image).clone();
        for id in 1..=3 {
            let (id, grpc_address) = (ControllerId(id), format!("c{id}").into());
            image.apply(
                MetadataIndex(4 + id.0),
                &Record::ControllerJoined { id, grpc_address, is_voter: true },
            );
        }
        facts.image = Arc::new(image);
        facts.quorum.insert("c1".into(), failed(ErrorCode::RequestTimedOut));
        controller(facts, 2).leader_id = followed;
    };
    check(|facts| cut(facts, 1), "controller_unreachable");
    check(|facts| cut(facts, 0), "no_quorum controller_unreachable");
}

#[test]
fn a_leader_that_no_majority_follows_is_no_quorum() {
    check(|_| (), "");
    check(|facts| drop(facts.quorum.insert("c1".into(), failed(ErrorCode::NetworkException))), "no_quorum");
    check(
        |facts| drop(facts.quorum.insert("c2".into(), failed(ErrorCode::RequestTimedOut))),
        "controller_unreachable",
    );
    // A configured address of a controller that was removed.
    check(|facts| drop(facts.quorum.insert("c9".into(), failed(ErrorCode::NetworkException))), "");
    check(|facts| controller(facts, 1).cluster_id = "another".into(), "no_quorum");
    check(|facts| controller(facts, 2).refilling = true, "controller_refilling");
    check(|facts| controller(facts, 2).leader_id = 0, "controller_out_of_sync");
    check(|facts| controller(facts, 1).committed_index = 10_000, "");
    check(
        |facts| controller(facts, 1).committed_index = 10_001,
        "controller_out_of_sync controller_out_of_sync",
    );
}

#[test]
fn a_broker_that_does_not_report_is_never_healthy() {
    check(|facts| drop(facts.brokers.insert(ME, failed(ErrorCode::RequestTimedOut))), "broker_unreachable");
    check(|facts| report(facts).metadata_error = "older".into(), "metadata_refused");
}

#[test]
fn what_a_broker_observes_is_a_cause() {
    let faults =
        || Some(Faults { partitions: Some(sample(["t-0"], str::to_owned)), reason: "t-0: no".into() });
    check(|facts| report(facts).unserved = faults(), "partitions_not_served");
    check(|facts| report(facts).stalled = faults(), "partitions_stalled");
    check(|facts| report(facts).failing_followers = faults(), "replication_failing");
    check(|facts| report(facts).stalled_copies = faults(), "reassignment_stalled");
    check(|facts| report(facts).metadata_stale = true, "metadata_stale");
    check(|facts| facts.stalled_controllers = [1].into(), "quorum_stalled");
    let offline = Record::ReplicaOffline { partition: partition().partition, broker: ME, offline: true };
    check(|facts| Arc::make_mut(&mut facts.image).apply(MetadataIndex(5), &offline), "replicas_offline");
}

#[test]
fn storage_faults_are_grouped_by_cause() {
    let mut facts = healthy();
    let reasons = |names: &[&str]| names.iter().map(|name| ((*name).to_owned(), "no".to_owned())).collect();
    let faults = [("backup_failing", reasons(&[""])), ("tiered_read_failing", reasons(&["t-1", "t-0"]))];
    report(&mut facts).object_storage = object_storage::summarize(faults.into());
    let causes = diagnose(&facts, &v1::CheckHealthRequest::default().into()).causes;
    let found: Vec<_> = causes.iter().map(|one| (one.message.as_str(), one.affected_count)).collect();
    assert_eq!(found, [("tiered records cannot be read; t-0: no", 2), ("the backup is failing; no", 0)]);
}

/// Gives `t-0` a second replica, on a broker that is down, and this leader and recovery.
fn recovering(facts: &mut Facts, leader: Option<BrokerId>, recovery: PartitionRecovery) {
    let state = PartitionState { replicas: [ME, BrokerId(2)].into(), leader, ..partition() };
    let image = Arc::make_mut(&mut facts.image);
    let id = state.partition;
    for record in [
        Record::FeatureLevel { name: "metadata.version".into(), level: version::LATEST },
        Record::PartitionState(state),
        Record::PartitionRecovery { partition: id, recovery },
    ] {
        image.apply(MetadataIndex(5), &record);
    }
}

#[test]
fn a_recovery_says_whom_it_waits_for_or_what_an_election_loses() {
    let cause = |facts: &Facts, kind: &str| {
        let causes = diagnose(facts, &v1::CheckHealthRequest::default().into()).causes;
        causes.into_iter().find(|cause| cause.kind == kind).expect(kind)
    };
    let mut facts = healthy();
    recovering(&mut facts, None, PartitionRecovery::default());
    assert!(cause(&facts, "partitions_recovering").message.ends_with("t-0 waits for broker 1 and broker 2"));

    let log = ReplicaLog {
        completeness: Completeness::Incomplete { high_watermark: Offset(100), tip: None },
        is_damaged: false,
        high_watermark: Offset(10),
        epochs_start: Offset(0),
        epochs: [EpochEnd { leader_epoch: LeaderEpoch(0), end_offset: Offset(10) }].into(),
    };
    let broker_epoch = facts.image.broker(ME).unwrap().epoch;
    let reported = |log| {
        let report = LogReport { broker_epoch, leader_epoch: LeaderEpoch(0), log, has_timed_out: true };
        PartitionRecovery { reports: [(ME, report)].into(), ..Default::default() }
    };
    let damaged = ReplicaLog { completeness: Completeness::Unverified, is_damaged: true, ..log.clone() };
    recovering(&mut facts, None, reported(damaged));
    let needed = cause(&facts, "election_needed").message;
    assert!(needed.contains("an unknown number of offsets, as batches of the most complete"), "{needed}");

    recovering(&mut facts, None, reported(log));
    let needed = cause(&facts, "election_needed");
    assert!(needed.message.contains("would lose at least 90 committed offsets"), "{needed:?}");
    assert!(needed.remedy.ends_with("semel topic elect-leaders t --unclean"), "{needed:?}");

    let objection =
        Objection { truncate_to: Offset(10), high_watermark: Offset(100), log_end_offset: Offset(101) };
    let objections = [(BrokerId(2), objection)].into();
    recovering(&mut facts, Some(ME), PartitionRecovery { objections, ..Default::default() });
    let refused = cause(&facts, "truncation_refused").message;
    assert!(refused.contains("90 committed offsets") && refused.ends_with("on broker 2"), "{refused}");
}

#[test]
fn a_replica_that_is_being_added_is_not_missing() {
    let with = |adding: &'static [BrokerId]| {
        move |facts: &mut Facts| {
            let state = PartitionState {
                replicas: [ME, BrokerId(2)].into(),
                adding_replicas: adding.into(),
                ..partition()
            };
            Arc::make_mut(&mut facts.image).apply(MetadataIndex(5), &Record::PartitionState(state));
        }
    };
    check(with(&[]), "partitions_under_replicated");
    check(with(&[BrokerId(2)]), "");
}

#[test]
fn disks_are_judged_at_their_thresholds() {
    let disk =
        |change: fn(&mut Directory)| move |facts: &mut Facts| change(&mut report(facts).directories[0]);
    check(disk(|one| one.usable_bytes -= 1), "disk_nearly_full");
    check(disk(|one| one.usable_bytes = 1 << 20), "disk_nearly_full");
    check(disk(|one| one.usable_bytes = (1 << 20) - 1), "disk_full");
    // A quota, or no inodes.
    check(disk(|one| one.refuses_writes = true), "disk_full");
    check(|facts| controller(facts, 2).disk_full = true, "disk_full");
    check(disk(|one| (one.total_bytes, one.usable_bytes) = (0, 0)), "");
    check(disk(|one| (one.pending_ms, one.slowest_ms) = (1_999, 1_999)), "");
    check(disk(|one| one.pending_ms = 2_000), "disk_slow");
    check(disk(|one| one.slowest_ms = 60_000), "disk_slow");
    check(disk(|one| one.pending_ms = 10_000), "disk_stalled");
    check(disk(|one| (one.failure, one.usable_bytes) = ("gone".into(), 0)), "disk_failed");
    check(disk(|one| (one.pending_ms, one.logs_set_aside) = (2_000, 1)), "logs_set_aside disk_slow");
}

#[test]
fn transactions_and_certificates_are_judged_at_their_thresholds() {
    for (age_ms, expected) in [(299_999, ""), (300_000, "transaction_open_too_long")] {
        check(
            |facts| report(facts).transactions.push(OpenTransaction { age_ms, ..Default::default() }),
            expected,
        );
    }
    let week = 7 * 86_400_000;
    for (left, expected) in [(week, ""), (week - 1, "certificate_expiring"), (-1, "certificate_expired")] {
        let certificates = vec![Certificate { path: "tls.crt".into(), not_after_ms: NOW + left }];
        let process = ProbeProcessResponse { certificates, ..Default::default() };
        check(|facts| drop(facts.processes.insert("b1".into(), Ok(process))), expected);
    }
}

#[test]
fn lists_of_names_are_bounded() {
    let many = sample(0..1000, |number| number.to_string());
    assert_eq!((many.names.len(), many.count), (20, 1000));
}

#[test]
fn an_open_listener_counts_beside_logins_or_where_other_hosts_reach_it() {
    use semel_proto::internal::v1::probe_process_response::OpenListener;
    for (has_logins, is_exposed, intended, expected) in [
        (true, false, "B", "listener_open listener_open"),
        (true, true, "*", "listener_open listener_open"),
        (true, true, "grpc", "listener_open"),
        (true, true, "GRPC,A", ""),
        (false, true, "B", "listener_open"),
        (false, true, "*", ""),
        (false, false, "B", ""),
    ] {
        let change = |facts: &mut Facts| {
            let open = |name: &str| OpenListener { name: name.into(), is_exposed, ..Default::default() };
            let open_listeners = vec![open("A"), open("GRPC")];
            let process = ProbeProcessResponse { has_logins, open_listeners, ..Default::default() };
            facts.processes.insert("b1".into(), Ok(process));
            facts.intended_open = intended.split(',').map(str::to_owned).collect();
        };
        check(change, expected);
    }
}

#[test]
fn a_queue_is_healthy_unless_it_is_full_has_lost_records_or_is_long_unserved() {
    use jobs_v1::{Queue, QueueStatus};
    let lost =
        |hours: i64| QueueStatus { lost: 1, lost_at_ms: NOW - hours * 3_600_000, ..Default::default() };
    for (status, is_overdue, expected) in [
        (Some(QueueStatus { dead: 9, ready: 9, oldest_ready_ms: NOW, ..Default::default() }), false, ""),
        (Some(QueueStatus { full: "why".into(), ..Default::default() }), false, "queue_full"),
        (Some(lost(23)), false, "queue_records_lost"),
        (Some(lost(24)), false, ""),
        (None, false, ""),
        (None, true, "queue_not_served"),
        (Some(QueueStatus::default()), true, ""),
        (Some(QueueStatus { unreadable: vec!["t-0: why".into()], ..Default::default() }), false, ""),
        (
            Some(QueueStatus { unreadable: vec!["t-0: why".into()], ..Default::default() }),
            true,
            "queue_not_served",
        ),
    ] {
        let change = |facts: &mut Facts| {
            let error = status.is_none().then(|| v1::Error::new(ErrorCode::CoordinatorLoadInProgress, "why"));
            facts.queues.push(Queue { name: "q".into(), status, error, ..Default::default() });
            facts.overdue_queues.extend(is_overdue.then(|| "q".to_owned()));
        };
        check(change, expected);
    }
}

/// Makes `t` a topic of mirror `old`.
fn mirror(facts: &mut Facts, phase: Phase, change: impl FnOnce(&mut Mirror, &mut MirroredTopic)) {
    let mut mirror = Mirror { revision: MetadataIndex(5), ..testing::mirror_of("source", phase) };
    let mut copy = testing::mirrored_topic("old", phase, &[Offset(1)]);
    change(&mut mirror, &mut copy);
    let image = Arc::make_mut(&mut facts.image);
    image.apply(MetadataIndex(5), &Record::Mirror("old".into(), Some(Arc::new(mirror))));
    image.apply(MetadataIndex(6), &Record::MirroredTopic(topic(), Arc::new(copy)));
}

#[test]
fn a_mirror_is_healthy_unless_it_needs_an_operator() {
    let why = || Some("why".to_owned());
    for phase in [Phase::Copying, Phase::Promoted, Phase::CopyingBack, Phase::RolledBack] {
        check(|facts| mirror(facts, phase, |_, _| ()), "");
    }
    check(|facts| mirror(facts, Phase::Forcing, |_, _| ()), "mirror_failing");
    check(|facts| mirror(facts, Phase::Copying, |it, _| it.trouble = why()), "mirror_failing");
    check(|facts| mirror(facts, Phase::Copying, |_, copy| copy.stopped = why()), "mirror_stopped");
    check(|facts| mirror(facts, Phase::Promoted, |it, _| it.alarm = why()), "mirror_source_written");
}

#[test]
fn only_a_copy_is_deleted_and_only_a_local_transaction_is_aborted() {
    for (phase, is_copy) in [(Phase::Copying, true), (Phase::CopyingBack, false)] {
        let mut facts = healthy();
        mirror(&mut facts, phase, |_, copy| copy.stopped = Some("why".into()));
        let open = OpenTransaction { partition: "t-0".into(), age_ms: 3_600_000, ..Default::default() };
        report(&mut facts).transactions.push(open);
        let causes = diagnose(&facts, &v1::CheckHealthRequest::default().into()).causes;
        let suggests = |command| causes.iter().any(|cause| cause.remedy.contains(command));
        assert_eq!((causes.len(), suggests("topic delete"), suggests("txn abort")), (2, is_copy, !is_copy));
    }
}
