//! Partitions without a leader, or without enough replicas in sync.

use std::collections::BTreeSet;

use super::{Case, grouped};
use crate::{
    evidence::Partition,
    finding::{Cause, Finding, Severity},
    words::list,
};

/// The partitions that cannot be read or written, or whose leaders lack committed records, topic by topic.
pub(super) fn unavailable(case: &Case<'_>) -> Vec<Finding> {
    let troubled = case.evidence.partitions.iter().filter_map(|partition| {
        let cause = match partition.offsets() {
            _ if partition.placement.leader < 0 => Cause::NoLeader,
            None if partition.is_unchecked() => return None,
            None => Cause::LeaderUnavailable,
            Some(_) if partition.placement.isr.len() < min_isr(partition) => Cause::UnderMinIsr,
            Some(_) => return None,
        };
        Some(((cause, &*partition.topic), partition))
    });
    let findings = grouped(troubled).into_iter().map(|((cause, topic), partitions)| match cause {
        Cause::NoLeader => no_leader(case, topic, &partitions),
        Cause::UnderMinIsr => under_min_isr(case, topic, &partitions),
        _ => leader_unavailable(case, &partitions),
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

fn truncation_refused(case: &Case<'_>, topic: &str, partitions: &[(&Partition, i64)]) -> Finding {
    let names = list(partitions.iter().map(|(one, _)| one.name()));
    let message = format!(
        "The leader of {names} lacks committed records that a follower still has, so readers do not get them."
    );
    let remedy = "An unclean election lets the follower set those records aside and catch up; `semel log read` then prints them. This \
                  command shows it and changes nothing.";
    let command = case.command("topic elect-leaders").argument(topic).literal("--unclean --dry-run");
    Finding::new(Cause::TruncationRefused, Severity::Critical, message)
        .evidence(
            partitions.iter().map(|(one, lost)| {
                format!("{}; committed offsets that the leader lacks: {lost}", replicas(one))
            }),
        )
        .remedy(remedy, [command.finish()])
}

pub(super) fn under_replicated(case: &Case<'_>) -> Option<Finding> {
    let is_short = |one: &&Partition| {
        one.offsets().is_some()
            && (min_isr(one)..one.placement.replicas.len()).contains(&one.placement.isr.len())
    };
    let partitions: Vec<_> = case.evidence.partitions.iter().filter(is_short).collect();
    let message = format!(
        "Not every replica of {} is in sync; clients are served, with less redundancy.",
        names(&partitions)
    );
    (!partitions.is_empty()).then(|| {
        Finding::new(Cause::UnderReplicated, Severity::Note, message)
            .evidence(partitions.iter().map(|partition| replicas(partition)))
            .evidence(out_of_service(case, &partitions))
            .remedy(
                "A replica that runs catches up by itself. The health check says why one does not.",
                [case.command("cluster health").finish()],
            )
    })
}

fn no_leader(case: &Case<'_>, topic: &str, partitions: &[&Partition]) -> Finding {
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
            "Bring the replicas back; the health check says what is wrong with their brokers.".to_owned()
        }
        brokers => format!(
            "Bring {} back, where every committed record is; the health check says what is wrong there.",
            brokers_named(&brokers)
        ),
    };
    let mut commands = vec![case.command("cluster health").finish()];
    if partitions.iter().any(|partition| may_lead(partition)) {
        remedy += " As a last resort, an unclean election lets the most complete replica lead. Committed records that it lacks are then lost; --dry-run shows how many.";
        commands.push(case.command("topic elect-leaders").argument(topic).literal("--unclean").finish());
    }
    let message =
        format!("There is no leader for {}, so nothing can be read or written there.", names(partitions));
    Finding::new(Cause::NoLeader, Severity::Critical, message)
        .evidence(partitions.iter().map(|partition| replicas(partition)))
        .evidence(out_of_service(case, partitions))
        .remedy(remedy, commands)
}

fn leader_unavailable(case: &Case<'_>, partitions: &[&Partition]) -> Finding {
    let error = |one: &&Partition| {
        format!(
            "{}: broker {} leads it: {}",
            one.name(),
            one.placement.leader,
            one.log.error.clone().unwrap_or_default()
        )
    };
    let remedy = "A change of leader is over within seconds. If this lasts, the health check says what is wrong with the broker.";
    Finding::new(
        Cause::LeaderUnavailable,
        Severity::Critical,
        format!("The leader of {} does not serve it.", names(partitions)),
    )
    .evidence(partitions.iter().map(error))
    .remedy(remedy, [case.command("cluster health").finish()])
}

fn under_min_isr(case: &Case<'_>, topic: &str, partitions: &[&Partition]) -> Finding {
    let fewest = partitions.iter().map(|partition| partition.placement.isr.len()).min().unwrap_or(1).max(1);
    let needed = partitions.iter().map(|partition| min_isr(partition)).max().unwrap_or(1);
    let message = format!(
        "Too few replicas of {} are in sync ({fewest} of the {needed} needed), so writes with acks=all are refused and readers get nothing new.",
        names(partitions)
    );
    let remedy = format!(
        "Bring the missing replicas back; the health check says what is wrong with their brokers. Lowering min.insync.replicas lets \
         writes go on with only {} of each record.",
        if fewest == 1 { "one copy".to_owned() } else { format!("{fewest} copies") }
    );
    let lower = case
        .command("topic alter")
        .argument(topic)
        .literal(format_args!("--set min.insync.replicas={fewest}"));
    Finding::new(Cause::UnderMinIsr, Severity::Critical, message)
        .evidence(partitions.iter().map(|partition| replicas(partition)))
        .evidence(out_of_service(case, partitions))
        .remedy(remedy, [case.command("cluster health").finish(), lower.finish()])
}

/// A leader asks for no more replicas than the partition has.
fn min_isr(partition: &Partition) -> usize {
    usize::try_from(partition.log.min_insync_replicas).unwrap_or(0).min(partition.placement.replicas.len())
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
