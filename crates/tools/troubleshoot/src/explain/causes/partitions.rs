//! Partitions without a leader, or without enough replicas in sync.

use std::collections::BTreeSet;

use semel_client::v1::ErrorCode;

use super::{Case, Draft, grouped, health};
use crate::explain::{
    evidence::Partition,
    finding::{Cause, Severity},
    words::list,
};

/// The partitions that cannot be read or written, or whose leaders lack committed records, topic by topic.
pub(super) fn unavailable(case: &Case<'_>) -> Vec<Draft> {
    let failing =
        case.evidence.needed_partitions().filter_map(|one| Some(((failure(one)?, &*one.topic), one)));
    let findings = grouped(failing).into_iter().map(|((cause, topic), partitions)| {
        let draft = match cause {
            Cause::NoLeader => no_leader(case, topic, &partitions),
            Cause::UnderMinIsr => under_min_isr(case, topic, &partitions),
            Cause::PartitionsStalled => stalled(case, &partitions),
            _ => leader_unavailable(case, &partitions),
        };
        let state = case.evidence.state_partition.as_ref().filter(|one| one.topic == topic);
        draft
            .secondary_if(cause != Cause::NoLeader && case.has_records_to_read(&partitions))
            .evidence(state.map(|one| format!("{} stores the state of {}", one.name(), case.subject())))
            .evidence(health::details(case, &partitions))
    });
    let contested = case.evidence.partitions.iter().filter_map(|one| {
        let lost = case.evidence.contested.get(&(one.topic.clone(), one.index()))?;
        Some((&*one.topic, (one, *lost)))
    });
    let contested = grouped(contested)
        .into_iter()
        .map(|(topic, partitions)| truncation_refused(case, topic, &partitions));
    findings.chain(contested).collect()
}

/// Why a partition cannot be read or written.
pub(super) fn failure(partition: &Partition) -> Option<Cause> {
    match partition.offsets() {
        _ if partition.placement.leader < 0 => Some(Cause::NoLeader),
        None => Some(Cause::LeaderUnavailable),
        Some(_) if partition.placement.isr.len() < partition.min_isr() => Some(Cause::UnderMinIsr),
        Some(_) => partition.is_stalled.then_some(Cause::PartitionsStalled),
    }
}

fn stalled(case: &Case<'_>, partitions: &[&Partition]) -> Draft {
    let message = format!(
        "The high watermark of {} does not advance, so writes with acks=all time out and consumers receive nothing new.",
        names(partitions)
    );
    let lines = partitions.iter().map(|one| {
        format!(
            "{}; high watermark: {}; log end offset: {}",
            replicas(one),
            one.log.high_watermark,
            one.log.log_end_offset
        )
    });
    let silent = case
        .evidence
        .silent_brokers
        .iter()
        .filter(|id| partitions.iter().any(|one| one.placement.isr.contains(id)));
    let remedy = "Check the processes, disks and network of the in-sync replicas. A failed replica can leave the ISR only while the controllers have a quorum.";
    Draft::new(Cause::PartitionsStalled, Severity::Critical, message)
        .evidence(lines)
        .evidence(silent.map(|id| format!("broker {id} is in the ISR, but does not respond to this host")))
        .remedy(remedy, [case.command("cluster health").finish()])
}

fn truncation_refused(case: &Case<'_>, topic: &str, partitions: &[(&Partition, i64)]) -> Draft {
    let names = list(partitions.iter().map(|(one, _)| one.name()));
    let message = format!(
        "The leader of {names} is missing committed records that a follower still has, so consumers do not receive them."
    );
    let remedy = "An unclean election lets the follower set those records aside and catch up; `semel log read` then prints them. This \
                  command previews the election and changes nothing.";
    let command = case.command("topic elect-leaders").argument(topic).literal("--unclean --dry-run");
    Draft::new(Cause::TruncationRefused, Severity::Critical, message)
        .evidence(partitions.iter().map(|(one, lost)| {
            format!("{}; committed offsets that the leader is missing: {lost}", replicas(one))
        }))
        .secondary_if(true)
        .remedy(remedy, [command.finish()])
}

pub(super) fn under_replicated(case: &Case<'_>) -> Option<Draft> {
    let is_short = |one: &&Partition| {
        one.offsets().is_some()
            && (one.min_isr()..one.placement.replicas.len()).contains(&one.placement.isr.len())
    };
    let partitions: Vec<_> = case.evidence.partitions.iter().filter(is_short).collect();
    let message = format!(
        "Not every replica of {} is in sync; clients are served, with less redundancy.",
        names(&partitions)
    );
    (!partitions.is_empty()).then(|| {
        Draft::new(Cause::UnderReplicated, Severity::Note, message)
            .evidence(partitions.iter().map(|partition| replicas(partition)))
            .evidence(out_of_service(case, &partitions))
            .evidence(health::details(case, &partitions))
            .remedy(
                "A running replica catches up automatically. If it does not, the health check reports why.",
                [case.command("cluster health").finish()],
            )
    })
}

fn no_leader(case: &Case<'_>, topic: &str, partitions: &[&Partition]) -> Draft {
    let may_lead = |partition: &Partition| {
        let placement = &partition.placement;
        placement.replicas.iter().any(|id| {
            case.evidence.brokers_in_service.contains(id) && !placement.offline_replicas.contains(id)
        })
    };
    let complete = partitions
        .iter()
        .flat_map(|one| one.placement.isr.iter().chain(&one.placement.eligible_leader_replicas));
    let mut remedy = match complete.copied().collect::<BTreeSet<_>>() {
        brokers if brokers.is_empty() => {
            "Bring the replicas back online. The health check reports what is wrong with their brokers."
                .to_owned()
        }
        brokers => format!(
            "Bring {} back online to recover every committed record. The health check reports what is wrong there.",
            brokers_named(&brokers)
        ),
    };
    let mut commands = vec![case.command("cluster health").finish()];
    if partitions.iter().any(|partition| may_lead(partition)) {
        remedy += " If that is impossible, the second command previews an unclean election and the committed records that it would lose. It changes nothing.";
        commands.push(
            case.command("topic elect-leaders").argument(topic).literal("--unclean --dry-run").finish(),
        );
    }
    let message =
        format!("There is no leader for {}, so nothing can be read or written there.", names(partitions));
    Draft::new(Cause::NoLeader, Severity::Critical, message)
        .evidence(partitions.iter().map(|partition| replicas(partition)))
        .evidence(out_of_service(case, partitions))
        .remedy(remedy, commands)
}

fn leader_unavailable(case: &Case<'_>, partitions: &[&Partition]) -> Draft {
    let error = |one: &&Partition| {
        format!(
            "{}: broker {} leads it: {}",
            one.name(),
            one.placement.leader,
            one.log.error.clone().unwrap_or_default()
        )
    };
    let is_unreachable = partitions
        .iter()
        .filter_map(|one| one.log.error.as_ref())
        .all(|error| matches!(error.error_code(), ErrorCode::NetworkException | ErrorCode::RequestTimedOut));
    let (what, remedy) = if is_unreachable {
        (
            "cannot be reached from this host at its advertised gRPC address",
            "If the health check reports nothing about the broker, check its grpc.advertised and the network between this host and the broker.",
        )
    } else {
        (
            "returns an error",
            "A leader change takes a few seconds. If the error continues, the health check reports what is wrong with the broker.",
        )
    };
    Draft::new(
        Cause::LeaderUnavailable,
        Severity::Critical,
        format!("The leader of {} {what}.", names(partitions)),
    )
    .evidence(partitions.iter().map(error))
    .remedy(remedy, [case.command("cluster health").finish()])
}

fn under_min_isr(case: &Case<'_>, topic: &str, partitions: &[&Partition]) -> Draft {
    let fewest = partitions.iter().map(|partition| partition.placement.isr.len()).min().unwrap_or(1).max(1);
    let needed = partitions.iter().map(|partition| partition.min_isr()).max().unwrap_or(1);
    let message = format!(
        "Too few replicas of {} are in sync ({fewest} of the {needed} needed), so writes with acks=all are refused and consumers receive nothing new.",
        names(partitions)
    );
    let advice = format!(
        "The second command lowers min.insync.replicas, so that writes continue with only {} of each record.",
        if fewest == 1 { "one copy".to_owned() } else { format!("{fewest} copies") }
    );
    let lower = case
        .command("topic alter")
        .argument(topic)
        .literal(format_args!("--set min.insync.replicas={fewest}"));
    Draft::new(Cause::UnderMinIsr, Severity::Critical, message)
        .evidence(partitions.iter().map(|partition| replicas(partition)))
        .evidence(out_of_service(case, partitions))
        .remedy("Bring the missing replicas back online. The health check reports what is wrong with their brokers.", [case.command("cluster health").finish()]).destructive(advice, lower.finish())
}

fn names(partitions: &[&Partition]) -> String {
    list(partitions.iter().map(|partition| partition.name()))
}

fn replicas(partition: &Partition) -> String {
    let placement = &partition.placement;
    let mut line = format!(
        "{}: replicas: {}; in sync: {}",
        partition.name(),
        list(&placement.replicas),
        list(&placement.isr)
    );
    if !placement.eligible_leader_replicas.is_empty() {
        line += &format!("; complete but not in sync: {}", list(&placement.eligible_leader_replicas));
    }
    if !placement.offline_replicas.is_empty() {
        line += &format!("; offline: {}", list(&placement.offline_replicas));
    }
    line
}

fn out_of_service(case: &Case<'_>, partitions: &[&Partition]) -> Option<String> {
    let replicas = partitions.iter().flat_map(|partition| &partition.placement.replicas);
    let down: BTreeSet<i32> =
        replicas.filter(|id| !case.evidence.brokers_in_service.contains(id)).copied().collect();
    (!down.is_empty()).then(|| format!("out of service: {}", brokers_named(&down)))
}

fn brokers_named(ids: &BTreeSet<i32>) -> String {
    format!("broker{} {}", if ids.len() == 1 { "" } else { "s" }, list(ids))
}
