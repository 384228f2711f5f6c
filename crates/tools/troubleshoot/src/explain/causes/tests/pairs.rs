//! Every pair of faults, with and without each innocent bystander. Each fault has a partition and a member of its own.

use semel_client::diagnosis_v1::{ListenerCheck, RefusedRequests};

use super::*;
use crate::explain::addresses::Address;

#[derive(Clone, Default)]
struct Scene {
    group: Group,
    evidence: Evidence,
}

type Change = fn(&mut Scene);

impl Scene {
    fn of(changes: &[Change]) -> Self {
        let mut scene = Self::default();
        (scene.group.inspection.state, scene.evidence.now_ms) = ("Stable".into(), NOW);
        for (index, change) in (0..).zip(changes) {
            scene.add_partition(index);
            change(&mut scene);
        }
        scene
    }

    /// A healthy partition on brokers of its own, whose member has read every record.
    fn add_partition(&mut self, index: i32) {
        let (mut group, mut evidence) = stalled();
        let (partition, replicas) = (&mut evidence.partitions[0], vec![index, index + 10]);
        partition.placement = v1::Partition {
            partition: index,
            leader: index,
            isr: replicas.clone(),
            replicas,
            ..Default::default()
        };
        partition.log.readable[0] = v1::ReadableRecords::default();
        self.evidence.partitions.append(&mut evidence.partitions);
        let mut member = group.members()[0].clone();
        (member.client_host, member.assigned[0].partitions) = (self.host(), vec![index]);
        self.group.description.get_or_insert_default().members.push(member);
        self.group.inspection.members += 1;
        self.group
            .inspection
            .positions
            .push(wire::Position { partition: index, ..group.inspection.positions.remove(0) });
    }

    fn index(&self) -> i32 {
        self.evidence.partitions.last().unwrap().index()
    }

    fn host(&self) -> String {
        format!("host-{}", self.index())
    }

    fn partition(&mut self) -> &mut Partition {
        self.evidence.partitions.last_mut().unwrap()
    }

    fn health(&mut self, kind: &str, subject: &str, affected: &str) {
        let severity = v1::HealthSeverity::Critical.into();
        self.evidence.health.push(v1::HealthCause {
            kind: kind.into(),
            subject: subject.into(),
            severity,
            affected: vec![affected.into()],
            affected_count: 1,
            ..Default::default()
        });
    }

    fn on_leader(&mut self, kind: &str) {
        self.health(kind, &format!("broker {}", self.index()), &format!("t-{}", self.index()));
    }

    fn refuse(&mut self, write: bool, code: v1::ErrorCode, age_ms: i64) {
        let (client, error) = (client(&self.host()), Some(v1::Error::new(code, "")));
        self.evidence.refusals.push((
            self.index(),
            RefusedRequests {
                client,
                topic: "t".into(),
                transactional_id: "t".into(),
                write,
                error,
                count: 1,
                age_ms,
                ..Default::default()
            },
        ));
    }

    fn stall(&mut self) {
        self.partition().log.readable = stalled().1.partitions.remove(0).log.readable;
    }

    fn transaction(&mut self, levels: &[bool], state: TransactionState) {
        let (index, host) = (self.index(), self.host());
        let producer = Some(v1::Producer { producer_id: index.into(), producer_epoch: 0 });
        let log = &mut self.partition().log;
        (log.high_watermark, log.log_end_offset) = (20, 20);
        log.open_transactions =
            vec![OpenTransaction { producer, first_offset: 10, last_timestamp_ms: NOW - HOUR }];
        let mut described = v1::DescribeTransactionResponse {
            transactional_id: format!("txn-{index}"),
            producer,
            state: state.into(),
            partitions: vec![Default::default()],
            ..Default::default()
        };
        (described.partitions[0].topic, described.partitions[0].partition) = ("t".into(), index);
        let open = v1::TransactionInspection {
            transaction: Some(described),
            open_for_ms: Some(HOUR),
            ..Default::default()
        };
        self.evidence.open_transactions.insert(index.into(), open);
        self.evidence.readers.extend(levels.iter().map(|level| reader(&host, *level)));
    }

    fn address(&mut self, in_use: bool) {
        let listener = ListenerCheck { error: "refused".into(), in_use, ..Default::default() };
        self.evidence.addresses.push(Address {
            broker: self.index(),
            listener,
            local_error: Some("refused".into()),
            shared_with: None,
        });
    }

    fn explain(self, kind: Kind) -> Vec<Finding> {
        let (Self { group, mut evidence }, options) = (self, &Options::default());
        for denial in &mut evidence.denials {
            denial.resource_type =
                if kind == Kind::Txn { "transactional-id".into() } else { kind.to_string() };
        }
        let explanation = match kind {
            Kind::Group => of_group("t", &Subject::Found(group), &evidence, options),
            Kind::Topic => of_topic("t", &evidence, options),
            Kind::Queue => unreachable!("`queues.rs` has its cases"),
            Kind::Txn => {
                let own = evidence.open_transactions.values().next().cloned().unwrap_or_default();
                of_transaction("t", &Subject::Found(own), &evidence, options)
            }
        };
        explanation.unwrap().findings
    }
}

const ALL: &[Kind] = &[Kind::Group, Kind::Topic, Kind::Txn];
const READERS: &[Kind] = &[Kind::Group, Kind::Topic];
const GROUP: &[Kind] = &[Kind::Group];
const OPEN: TransactionState = TransactionState::Ongoing;

/// In the order in which they must be reported.
const FAULTS: &[(Cause, &[Kind], Change)] = &[
    (Cause::NoQuorum, ALL, |it| {
        it.health("no_quorum", "cluster", "controller 1");
        it.partition().is_stalled = true;
    }),
    (Cause::CertificateExpired, ALL, |it| it.on_leader("certificate_expired")),
    (Cause::DiskFailed, ALL, |it| {
        it.on_leader("disk_failed");
        it.partition().placement.leader = -1;
    }),
    (Cause::DiskFull, ALL, |it| it.on_leader("disk_full")),
    (Cause::DiskStalled, ALL, |it| it.on_leader("disk_stalled")),
    (Cause::BrokerUnreachable, ALL, |it| {
        it.health("broker_unreachable", &format!("broker {}", it.index() + 10), "other-0")
    }),
    (Cause::NoLeader, ALL, |it| it.partition().placement.leader = -1),
    (Cause::PartitionsNotServed, ALL, |it| it.on_leader("partitions_not_served")),
    (Cause::LeaderUnavailable, ALL, |it| it.partition().log.error = Some(v1::Error::default())),
    (Cause::UnderMinIsr, ALL, |it| it.partition().placement.isr.truncate(1)),
    (Cause::PartitionsStalled, ALL, |it| it.partition().is_stalled = true),
    (Cause::LogsDamaged, ALL, |it| {
        it.on_leader("logs_damaged");
        it.refuse(false, v1::ErrorCode::CorruptMessage, 0);
    }),
    (Cause::OffsetOutOfRange, GROUP, |it| it.partition().log.log_start_offset = 8),
    (Cause::Denied, ALL, |it| {
        it.evidence.denials.push(v1::Denial {
            client: client("h"),
            operation: "READ".into(),
            resource_name: "t".into(),
            ..Default::default()
        })
    }),
    (Cause::WritesRefused, &[Kind::Topic, Kind::Txn], |it| {
        it.refuse(true, v1::ErrorCode::MessageTooLarge, 0)
    }),
    (Cause::TieredReadFailing, READERS, |it| {
        it.partition().tiering.get_or_insert_default().end_offset = 8;
        it.on_leader("tiered_read_failing");
    }),
    (Cause::ReadsRefused, READERS, |it| it.refuse(false, v1::ErrorCode::UnsupportedCompressionType, 0)),
    (Cause::Rebalancing, GROUP, |it| it.group.inspection.state = "PreparingRebalance".into()),
    (Cause::HangingTransaction, READERS, |it| {
        it.transaction(&[true], OPEN);
        it.evidence.open_transactions.pop_last();
        it.evidence.hanging.insert(("t".into(), it.index(), it.index().into()));
    }),
    (Cause::MarkersPending, READERS, |it| it.transaction(&[true], TransactionState::PrepareCommit)),
    (Cause::OpenTransaction, READERS, |it| it.transaction(&[true], OPEN)),
    (Cause::DeadLettersWait, GROUP, |it| it.health("dead_letters_wait", "broker 1 share group \"t\"", "t-0")),
    (Cause::ClientsRefused, ALL, |it| it.on_leader("clients_refused")),
    (Cause::Throttled, ALL, |it| {
        let throttle = v1::Throttle {
            client: client(&it.host()),
            topics: vec!["t".into()],
            transactional_id: "t".into(),
            ..Default::default()
        };
        it.evidence.throttles.push((0, throttle));
    }),
    (Cause::AddressUnreachable, ALL, |it| it.address(false)),
    (Cause::MemberStalled, GROUP, Scene::stall),
];

const BYSTANDERS: &[(&[Kind], Change)] = &[
    (ALL, |_| ()),
    (ALL, |it| it.health("disk_full", "broker 0 /other", "other-0")),
    (ALL, |it| it.health("broker_unreachable", "broker 99", "other-0")),
    (ALL, |it| it.health("controller_unreachable", "controller 0", "")),
    (ALL, |it| {
        it.health("logs_damaged", &format!("broker {}", it.index() + 10), &format!("t-{}", it.index()))
    }),
    (ALL, |it| it.refuse(true, v1::ErrorCode::NotLeaderOrFollower, 0)),
    (ALL, |it| it.refuse(true, v1::ErrorCode::InvalidRecord, 300_000)),
    (ALL, |it| it.address(true)),
    (GROUP, |it| it.refuse(true, v1::ErrorCode::InvalidRecord, 0)),
    (GROUP, |it| it.transaction(&[false], OPEN)),
];

fn is_destructive(finding: &Finding) -> bool {
    let words = ["abort", "reset-offsets", "delete", "alter", "add-partitions", "--unclean"];
    finding
        .commands
        .iter()
        .any(|line| words.iter().any(|word| line.contains(word)) && !line.contains("--dry-run"))
}

#[test]
fn both_faults_are_found_and_only_the_first_may_have_a_destructive_remedy() {
    for kind in ALL {
        let faults: Vec<_> = FAULTS.iter().filter(|(_, kinds, _)| kinds.contains(kind)).collect();
        for (_, bystander) in BYSTANDERS.iter().filter(|(kinds, _)| kinds.contains(kind)) {
            let alone = Scene::of(&[*bystander]).explain(*kind);
            assert!(
                alone.iter().all(|one| one.severity == Severity::Note && !is_destructive(one)),
                "{alone:#?}"
            );
            let pairs = (0..faults.len()).flat_map(|a| (a..faults.len()).map(move |b| (a, b)));
            for ((first, _, a), (second, _, b)) in pairs.map(|(a, b)| (faults[a], faults[b])) {
                let found = Scene::of(&[*b, *a, *bystander]).explain(*kind);
                let is_right = found[0].cause == *first
                    && found.iter().any(|one| one.cause == *second && one.severity != Severity::Note)
                    && found.iter().all(|one| one.cause == *first || !is_destructive(one));
                assert!(is_right, "{kind} with {first:?} and {second:?}: {found:#?}");
            }
        }
    }
}

#[test]
fn a_stalled_member_comes_before_a_problem_that_it_has_not_reached() {
    let later: [Change; 5] = [
        |it| it.transaction(&[true], OPEN),
        |it| it.transaction(&[], OPEN),
        |it| it.partition().placement.isr.truncate(1),
        |it| it.on_leader("disk_full"),
        |it| it.on_leader("logs_damaged"),
    ];
    for change in later {
        let mut scene = Scene::of(&[change]);
        scene.stall();
        let found = scene.explain(Kind::Group);
        assert!(
            found.len() == 2 && found[0].cause == Cause::MemberStalled && !found.iter().any(is_destructive),
            "{found:#?}"
        );
    }
}

#[test]
fn an_abort_is_suggested_only_for_a_member_that_is_known_to_read_committed() {
    for (levels, expected) in
        [(&[true][..], Some(true)), (&[], Some(false)), (&[true, false], Some(false)), (&[false], None)]
    {
        let mut scene = Scene::of(&[|it| it.evidence.readers.push(reader("another host", true))]);
        scene.transaction(levels, OPEN);
        assert_eq!(scene.explain(Kind::Group).first().map(is_destructive), expected, "{levels:?}");
    }
}

/// The last transaction also writes to z-0, which is on brokers 50 and 51.
fn other_partition(scene: &mut Scene) -> &mut Partition {
    let open = scene.evidence.open_transactions.values_mut().next_back().unwrap();
    let written = &mut open.transaction.as_mut().unwrap().partitions;
    written.insert(0, Default::default());
    written[0].topic = "z".into();
    let placement =
        v1::Partition { leader: 50, replicas: vec![50, 51], isr: vec![50, 51], ..Default::default() };
    scene.evidence.other_partitions =
        vec![Partition { topic: "z".into(), placement, ..stalled().1.partitions.remove(0) }];
    &mut scene.evidence.other_partitions[0]
}

#[test]
fn an_outage_that_a_transaction_may_wait_for_comes_first_and_rules_out_an_abort() {
    let outages: [(Cause, &[Kind], Change); 11] = [
        (Cause::Throttled, ALL, |it| {
            let throttle = v1::Throttle {
                client: client("producer"),
                transactional_id: "txn-0".into(),
                ..Default::default()
            };
            it.evidence.throttles.push((0, throttle));
        }),
        (Cause::OpenTransaction, ALL, |it| {
            it.refuse(true, v1::ErrorCode::NotEnoughReplicas, 15_000);
            it.evidence.refusals[0].1.transactional_id = "txn-0".into();
        }),
        (Cause::NoLeader, READERS, |it| other_partition(it).placement.leader = -1),
        (Cause::UnderMinIsr, READERS, |it| other_partition(it).placement.isr.truncate(1)),
        (Cause::DiskFull, READERS, |it| {
            other_partition(it);
            it.health("disk_full", "broker 50", "z-0");
        }),
        (Cause::NoCoordinator, ALL, |it| it.health("shards_without_owner", "group coordinators", "")),
        (Cause::NoCoordinator, ALL, |it| it.health("shards_without_owner", "transaction coordinators", "")),
        (Cause::NoCoordinator, READERS, |it| {
            it.evidence.open_transactions.clear();
            it.evidence.transactions_unavailable = Some("no response".into());
        }),
        (Cause::NoQuorum, ALL, |it| it.health("no_quorum", "cluster", "")),
        (Cause::OpenTransaction, ALL, |it| it.health("partitions_offline", "cluster", "input-0")),
        (Cause::OpenTransaction, ALL, |it| it.evidence.is_health_unknown = true),
    ];
    for (cause, kinds, outage) in outages {
        for kind in kinds {
            let mut scene = Scene::of(&[|it| it.transaction(&[true], OPEN)]);
            assert!(is_destructive(&scene.clone().explain(*kind)[0]));
            outage(&mut scene);
            let found = scene.explain(*kind);
            let is_misleading = |one: &Finding| is_destructive(one) || one.remedy.contains("READ");
            assert!(found[0].cause == cause && !found.iter().any(is_misleading), "{kind}: {found:#?}");
        }
    }
}

#[test]
fn other_partitions_matter_only_as_much_as_their_transaction() {
    let changes: [(Cause, Change); 2] = [
        (Cause::MemberStalled, Scene::stall),
        (Cause::UnderMinIsr, |it| it.partition().placement.isr.truncate(1)),
    ];
    for (cause, change) in changes {
        let mut scene = Scene::of(&[|it| it.transaction(&[true], OPEN)]);
        other_partition(&mut scene).placement.leader = -1;
        change(&mut scene);
        assert_eq!(scene.explain(Kind::Group)[0].cause, cause);
    }
}

#[test]
fn a_lost_quorum_blocks_groups_and_transactional_ids() {
    for kind in ALL {
        let found = Scene::of(&[|it| it.health("no_quorum", "cluster", ""), Scene::stall]).explain(*kind);
        assert_eq!(
            (found[0].cause, found[0].severity == Severity::Critical),
            (Cause::NoQuorum, *kind != Kind::Topic)
        );
    }
}
