//! The causes from the cluster's health check that concern the subject, and the addresses of the brokers that it uses.

use semel_client::v1::{ErrorCode, HealthCause, HealthSeverity};
use semel_metadata::{CoordinatorKind, health::HealthSubject};

use super::{Case, Draft, partitions, tiering};
use crate::explain::{
    addresses,
    evidence::Partition,
    finding::{Cause, Kind, Severity},
    words::{capitalized, list},
};

/// Causes that are found from the subject's own partitions, or that block no client.
const SKIPPED: [&str; 21] = [
    "retention_held",
    "retention_hold_given_up",
    "topics_unreplicated",
    "queue_not_served",
    "queue_full",
    "queue_records_lost",
    "cleanup_policy_unknown",
    "retention_paused",
    "mirror_stopped",
    "mirror_failing",
    "mirror_source_written",
    "partitions_offline",
    "partitions_under_min_isr",
    "partitions_under_replicated",
    "truncation_refused",
    "transaction_open_too_long",
    "disk_nearly_full",
    "listener_open",
    "certificate_expiring",
    "certificate_unusable",
    "schema_registry_unavailable",
];
/// Causes that only add evidence to a finding about a partition.
const DETAILS: [&str; 7] = [
    "broker_fenced",
    "partitions_recovering",
    "election_needed",
    "partitions_stalled",
    "replicas_offline",
    "replication_failing",
    "reassignment_stalled",
];

/// How a cause affects the subject's clients.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Blocks,
    MayBlock,
    /// It is close to the subject, such as on an out-of-sync replica.
    Nearby,
}

/// The reports that can become findings.
pub(super) fn reports<'a>(case: &Case<'a>) -> impl Iterator<Item = &'a HealthCause> {
    case.evidence.health.iter().filter(|one| {
        !SKIPPED.contains(&&*one.kind) && !DETAILS.contains(&&*one.kind) && !tiering::is_storage_cause(one)
    })
}

/// Adds to the findings about the subject itself.
pub(super) fn add(case: &Case<'_>, drafts: &mut Vec<Draft>) {
    let (quorum, others): (Vec<_>, Vec<_>) =
        reports(case).partition(|one| matches!(cause(one), Cause::NoQuorum | Cause::QuorumStalled));
    let is_unserved = drafts.iter().any(|draft| draft.finding.cause == Cause::NoCoordinator);
    for report in others {
        drafts.extend(match (subject(report), cause(report)) {
            (Some(HealthSubject::Coordinator(role, _)), _) => of_coordinator(case, report, role, is_unserved),
            (Some(broker), Cause::DeadLettersWait) => {
                let is_own = case.kind == Kind::Group && report.subject == broker.share_group(case.name);
                is_own.then(|| draft(case, report, Effect::Blocks))
            }
            // This includes an internal topic that cannot be created.
            (_, Cause::ClientsRefused) if is_unserved => Some(draft(case, report, Effect::MayBlock)),
            _ => of_partitions(case, report),
        });
    }
    // Leaders keep serving without a quorum. It blocks a topic only when a failure needs a decision of the controllers.
    let needs_quorum = drafts.iter().filter(|draft| draft.blocks()).any(|draft| {
        use Cause as C;
        matches!(
            draft.finding.cause,
            C::BrokerUnreachable
                | C::NoLeader
                | C::LeaderUnavailable
                | C::UnderMinIsr
                | C::PartitionsStalled
                | C::NoCoordinator
        )
    });
    let controllers =
        case.evidence.health.iter().filter(|one| matches!(subject(one), Some(HealthSubject::Controller(_))));
    for report in quorum {
        let stops_coordinator = !case.is_about_topics() && cause(report) == Cause::NoQuorum;
        let lease = stops_coordinator.then(|| "coordinators cannot confirm their leases without a quorum, so requests can fail with NOT_COORDINATOR".to_owned());
        let effect = if needs_quorum || stops_coordinator { Effect::Blocks } else { Effect::MayBlock };
        drafts.push(draft(case, report, effect).evidence(controllers.clone().map(line)).evidence(lease));
    }
    // Workers use no Kafka listener.
    if case.kind != Kind::Queue {
        drafts.extend(unreachable_addresses(case));
    }
}

/// What the health check knows about why these partitions fail.
pub(super) fn details(case: &Case<'_>, partitions: &[&Partition]) -> Vec<String> {
    let details = case.evidence.health.iter().filter(|report| DETAILS.contains(&&*report.kind));
    details
        .filter(|report| partitions.iter().any(|one| report.affected.contains(&one.name())))
        .map(line)
        .collect()
}

fn of_coordinator(
    case: &Case<'_>,
    report: &HealthCause,
    role: CoordinatorKind,
    is_unserved: bool,
) -> Option<Draft> {
    let of_transactions = role == CoordinatorKind::Transaction;
    let effect = match (case.kind, of_transactions) {
        (Kind::Group, false) | (Kind::Txn, true) => match &case.evidence.state_partition {
            Some(own) if report.affected.contains(&own.name()) => Effect::Blocks,
            Some(_) if !is_truncated(report) && report.affected_count > 0 => return None,
            _ if is_unserved => Effect::Blocks,
            _ => Effect::Nearby,
        },
        // The producer needs a group coordinator if it sends offsets to its transactions.
        (Kind::Txn, false) => Effect::MayBlock,
        // A queue commits its jobs' outputs in transactions.
        (Kind::Queue, true) => Effect::MayBlock,
        (_, true) if case.evidence.partitions.iter().any(Partition::is_held) => Effect::MayBlock,
        _ => Effect::Nearby,
    };
    Some(draft(case, report, effect))
}

pub(super) fn of_partitions(case: &Case<'_>, report: &HealthCause) -> Option<Draft> {
    let (cause, broker) = (cause(report), broker(report));
    // For an unreachable broker, the report lists only the partitions that it leads.
    let is_whole_broker = report.affected_count == 0 || cause == Cause::BrokerUnreachable;
    let is_on = |brokers: &[i32]| broker.is_some_and(|id| brokers.contains(&id));
    let is_certain = |one: &Partition| {
        report.affected.contains(&one.name()) || is_whole_broker && is_on(&one.placement.replicas)
    };
    let effect = |one: &Partition| {
        let (leads, is_in_sync) = (is_on(&[one.placement.leader]), is_on(&one.placement.isr));
        // A failure is attributed only to a replica that could be responsible for it.
        let explains_failure = match partitions::failure(one) {
            Some(Cause::NoLeader) => true,
            Some(Cause::UnderMinIsr) => !is_in_sync,
            Some(Cause::PartitionsStalled) => is_in_sync,
            Some(_) => leads,
            None => false,
        };
        let is_needed = match cause {
            Cause::BrokerUnreachable | Cause::DiskStalled | Cause::DiskFull => is_in_sync,
            Cause::PartitionsNotServed
            | Cause::LogsDamaged
            | Cause::CertificateExpired
            | Cause::ClientsRefused => leads,
            _ => false,
        };
        let is_refusing = || {
            case.evidence.refusals.iter().any(|(id, refusal)| {
                Some(*id) == broker
                    && refusal.topic == one.topic
                    && refusal.error.as_ref().is_some_and(|error| {
                        error.error_code() == ErrorCode::KafkaStorageError
                            || error.error_code() == ErrorCode::CorruptMessage && !refusal.write
                    })
            })
        };
        match cause {
            // A group or a transaction may never reach the damaged batches.
            Cause::LogsDamaged
                if is_needed && !case.is_about_topics() && !explains_failure && !is_refusing() =>
            {
                Effect::MayBlock
            }
            _ if explains_failure || is_needed && (is_certain(one) || is_refusing()) => Effect::Blocks,
            _ if is_needed || cause == Cause::DiskSlow && is_in_sync => Effect::MayBlock,
            _ => Effect::Nearby,
        }
    };
    let candidates = case
        .evidence
        .needed_partitions()
        .filter(|one| is_certain(one) || is_truncated(report) && is_on(&one.placement.replicas));
    let effects: Vec<_> = candidates.map(|one| (one, effect(one))).collect();
    let worst = [Effect::Blocks, Effect::MayBlock, Effect::Nearby]
        .into_iter()
        .find(|effect| effects.iter().any(|(_, one)| one == effect))?;
    let affected: Vec<_> =
        effects.into_iter().filter(|(_, effect)| *effect == worst).map(|(one, _)| one).collect();
    let stops_reads = cause != Cause::DiskFull && affected.iter().any(|one| is_on(&[one.placement.leader]));
    let doubt = (!affected.iter().any(|one| is_certain(one))).then(|| {
        format!(
            "the health check lists only {} of {} affected partitions, so these may not be among them",
            report.affected.len(),
            report.affected_count
        )
    });
    Some(
        draft(case, report, worst)
            .secondary_if(worst != Effect::Blocks || !stops_reads && case.has_records_to_read(&affected))
            .evidence([format!(
                "{} depends on it for {}",
                case.subject(),
                list(affected.iter().map(|one| one.name()))
            )])
            .evidence(doubt),
    )
}

fn draft(case: &Case<'_>, report: &HealthCause, effect: Effect) -> Draft {
    let severity = match effect {
        Effect::Blocks if report.severity() == HealthSeverity::Critical => Severity::Critical,
        Effect::Blocks | Effect::MayBlock => Severity::Warning,
        Effect::Nearby => Severity::Note,
    };
    let message =
        if subject(report) == Some(HealthSubject::Cluster) { report.message.clone() } else { line(report) };
    // Some of the health check's remedies delete data.
    let remedy = match (effect, cause(report)) {
        (Effect::Blocks, Cause::DiskFull) => {
            "Free space on the volume, or enlarge it. No restart is needed.".to_owned()
        }
        (Effect::Blocks, Cause::ClusterHealth) => "The health check shows the remedy.".to_owned(),
        (Effect::Blocks, _) => capitalized(format!("{}.", report.remedy)),
        _ => format!("This is not known to block {}. The health check shows the remedy.", case.subject()),
    };
    Draft::new(cause(report), severity, capitalized(message + "."))
        .secondary_if(effect != Effect::Blocks)
        .evidence([format!("the health check reports {} ({})", report.kind, report.subject)])
        .remedy(remedy, [case.command("cluster health").finish()])
}

/// Any broker can be a group's or a transaction's contact for its coordinator, but only the leaders are certain to be needed.
fn unreachable_addresses(case: &Case<'_>) -> Vec<Draft> {
    let (all, partitions) = (&case.evidence.addresses, &case.evidence.partitions);
    let drafts = all.iter().filter(|address| !address.works()).filter_map(|address| {
        let leads = partitions.iter().any(|one| one.placement.leader == address.broker);
        let has_another = all.iter().any(|other| other.broker == address.broker && other.may_work());
        let severity = Severity::warning_if(!has_another && (leads || partitions.is_empty()));
        (leads || !case.is_about_topics()).then(|| {
            Draft::new(Cause::AddressUnreachable, severity, capitalized(address.problem() + "."))
                .evidence(address.facts())
                .remedy(addresses::REMEDY, [case.command("cluster brokers").finish()])
        })
    });
    drafts.collect()
}

fn cause(report: &HealthCause) -> Cause {
    match &*report.kind {
        "shards_without_owner" | "coordinator_unreachable" | "shards_not_served" => Cause::NoCoordinator,
        kind => Cause::ALL.iter().copied().find(|cause| cause.name() == kind).unwrap_or(Cause::ClusterHealth),
    }
}

fn subject(report: &HealthCause) -> Option<HealthSubject<'_>> {
    HealthSubject::parse(&report.subject)
}

pub(super) fn broker(report: &HealthCause) -> Option<i32> {
    if let HealthSubject::Broker(id) = subject(report)? { Some(id.get()) } else { None }
}

pub(super) const fn is_truncated(report: &HealthCause) -> bool {
    report.affected_count > report.affected.len() as u64
}

pub(super) fn line(report: &HealthCause) -> String {
    format!("{}: {}", report.subject, report.message)
}
