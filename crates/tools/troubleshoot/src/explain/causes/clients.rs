//! Clients that are fenced, throttled or denied.

use std::collections::BTreeSet;

use semel_client::v1;
use semel_metadata::config::quota::{self, Entity, Who};

use super::{Case, Draft, grouped, isolation::is_client_of, members::identity, queue::remove_topic};
use crate::explain::{
    evidence::{Group, Queue},
    finding::{Cause, Kind, Severity},
    words::{capitalized, client, list, many, span},
};

/// A fencing or a throttled request is news for this long; then it is a note.
const FENCING_RECENT_MS: i64 = 600_000;
const THROTTLE_RECENT_MS: i64 = 60_000;
/// A queue's last call and its denials are sampled at different times, and its workers do not all stop at once.
const LAST_CALL_SLACK_MS: i64 = 10_000;
/// So many new producers of one id within minutes are no restart: instances take it from each other.
const CONTENDING_SUCCESSORS_MIN: u32 = 3;

pub(super) fn of_group(case: &Case<'_>, group: &Group) -> Vec<Draft> {
    let topics = group.topics();
    let members: Vec<_> = group.members().iter().filter_map(|member| identity(member).client).collect();
    // A consumer that is denied its topic often ends, and leaves no member to compare with.
    let denials = denied_rights(case, |denial| {
        let may_be_member = members.is_empty()
            || members.iter().any(|member| Some(&member.host) == denial.client.as_ref().map(|it| &it.host));
        denial.resource_type == "topic"
            && matches!(&*denial.operation, "READ" | "DESCRIBE")
            && topics.contains(&*denial.resource_name)
            && may_be_member
    });
    let mut findings = Vec::new();
    for (denial, mut draft) in denials {
        // Without members, nothing ties the denials of its topics to this group.
        if members.is_empty() && denial.resource_type == "topic" {
            let finding = &mut draft.finding;
            finding.severity = Severity::Note;
            finding.commands.truncate(1);
            "If that user is the group's consumer, change the ACLs. The command shows which ACL applies."
                .clone_into(&mut finding.remedy);
        }
        findings.push(draft);
    }
    findings.extend(throttled(case, |throttle, throttled| {
        let is_member = group.members().iter().any(|member| is_client_of(member, Some(throttled)));
        is_member && throttle.topics.iter().any(|topic| topics.contains(&**topic))
    }));
    findings
}

/// While workers call, a user who is denied may be no worker: listing jobs, and reading the topics directly, need the same rights.
pub(super) fn of_queue(case: &Case<'_>, queue: &Queue) -> Vec<Draft> {
    let lacks_workers = queue.lacks_workers(case.options.stuck_after);
    let last_call_ms = queue.status.as_ref().map_or(0, |status| status.idle_ms);
    let denials = denied_rights(case, |denial| {
        (&*denial.resource_type, &*denial.operation) == ("topic", "READ")
            && queue.policy.topics.contains(&denial.resource_name)
    });
    let judge = |(denial, mut draft): (&v1::Denial, Draft)| {
        let finding = &mut draft.finding;
        // A denial after which workers went on calling is not what stopped them.
        if !lacks_workers || denial.age_ms > last_call_ms.saturating_add(LAST_CALL_SLACK_MS) {
            finding.severity = Severity::Note;
            finding.commands.truncate(1);
            "If that user runs the queue's workers, change the ACLs. The command shows which ACL applies."
                .clone_into(&mut finding.remedy);
        } else if denial.resource_type == "topic"
            && let Some(remove) = remove_topic(case, queue, &denial.resource_name)
        {
            finding.remedy += " Workers need READ on all of the queue's topics. If it should not read this one, use the last command.";
            finding.commands.push(remove);
        }
        draft
    };
    denials.into_iter().map(judge).collect()
}

pub(super) fn of_topic(case: &Case<'_>) -> Vec<Draft> {
    let mut findings = denied(case, |_| false);
    findings.extend(throttled(case, |throttle, _| throttle.topics.iter().any(|topic| topic == case.name)));
    findings
}

pub(super) fn of_transaction(case: &Case<'_>, transaction: &v1::TransactionInspection) -> Vec<Draft> {
    let mut findings = denied(case, |denial| {
        let is_needed = matches!(
            (&*denial.resource_type, &*denial.operation),
            ("topic", "WRITE" | "DESCRIBE") | ("group", "READ")
        );
        let clients = denial.client.as_ref().zip(transaction.client.as_ref());
        is_needed
            && clients.is_some_and(|(denied, own)| {
                denied.host == own.host && (own.user.is_empty() || denied.user == own.user)
            })
    });
    findings.extend(throttled(case, |throttle, _| throttle.transactional_id == case.name));
    findings
}

pub(super) fn fenced(case: &Case<'_>, transaction: &v1::TransactionInspection) -> Option<Draft> {
    let fencing = transaction.fencing.as_ref()?;
    let (id, ago, by) = (case.name, span(fencing.age_ms), client(fencing.by.as_ref()));
    let whom = fencing
        .fenced
        .as_ref()
        .map_or_else(|| "an earlier producer".to_owned(), |fenced| client(Some(fenced)));
    let timeout = span(transaction.transaction.as_ref().map_or(0, |known| known.timeout_ms).into());
    let is_contended = fencing.recent_successors >= CONTENDING_SUCCESSORS_MIN;
    let (message, remedy, is_wrong) = match &*fencing.cause {
        "timeout" => (
            format!(
                "{whom} was fenced {ago} ago by its coordinator, because a transaction of {id} was open for longer than its timeout of {timeout}."
            ),
            "The transaction was aborted, and the producer must initialize again. Make its transactions shorter, or raise its transaction.timeout.ms.",
            true,
        ),
        "operator" => (
            format!(
                "{whom} was fenced {ago} ago by {by}, which aborted the transaction of {id} as an operator."
            ),
            "The producer must initialize again. Restart it if it does not.",
            true,
        ),
        _ => (
            format!(
                "{whom} was fenced {ago} ago by {by}, which started with the same transactional id {id}."
            ),
            "This is normal after a restart. If both producers should run, give each its own transactional id. Otherwise, stop the earlier one.",
            fencing.refused_requests > 0 || is_contended,
        ),
    };
    let producer = transaction.transaction.as_ref().and_then(|known| known.producer);
    let evidence = [
        producer.map(|now| {
            format!(
                "the id now has producer id {} and epoch {}; earlier epochs are refused",
                now.producer_id, now.producer_epoch
            )
        }),
        (fencing.refused_requests > 0).then(|| {
            format!(
                "its coordinator has since refused {} as fenced",
                many(fencing.refused_requests, "request")
            )
        }),
        is_contended.then(|| {
            format!("at least {} new producers took the id in the last 10 min", fencing.recent_successors)
        }),
    ];
    let finding = Draft::new(
        Cause::Fenced,
        Severity::warning_if(is_wrong && fencing.age_ms < FENCING_RECENT_MS),
        capitalized(message),
    );
    Some(
        finding
            .evidence(evidence.into_iter().flatten())
            .remedy(remedy, [case.command("txn describe").argument(id).finish()]),
    )
}

/// The denials of the subject itself, and those of other resources that are `related` to it.
pub(super) fn denied(case: &Case<'_>, related: impl Fn(&v1::Denial) -> bool) -> Vec<Draft> {
    denied_rights(case, related).into_iter().map(|(_, draft)| draft).collect()
}

/// For each right that a user lacks, its latest denial and the finding. The most recent come first.
fn denied_rights<'a>(case: &Case<'a>, related: impl Fn(&v1::Denial) -> bool) -> Vec<(&'a v1::Denial, Draft)> {
    let own_type = match case.kind {
        // The ACLs of a queue are those of the group with its name.
        Kind::Group | Kind::Queue => "group",
        Kind::Topic => "topic",
        Kind::Txn => "transactional-id",
    };
    let denials = case.evidence.denials.iter().filter(|denial| {
        denial.resource_type == own_type && denial.resource_name == case.name || related(denial)
    });
    let by_right = grouped(denials.filter_map(|denial| {
        Some((
            (&*denial.client.as_ref()?.user, &denial.resource_type, &denial.resource_name, &denial.operation),
            denial,
        ))
    }));
    let mut by_right = Vec::from_iter(by_right);
    by_right.iter_mut().for_each(|(_, denials)| denials.sort_by_key(|denial| denial.age_ms));
    by_right.sort_by_key(|(_, denials)| denials[0].age_ms);
    by_right
        .into_iter()
        .map(|((user, ..), denials)| (denials[0], denied_user(case, user, &denials)))
        .collect()
}

/// `denials` are of one right, from several hosts or nodes.
fn denied_user(case: &Case<'_>, user: &str, denials: &[&v1::Denial]) -> Draft {
    let v1::Denial { operation, resource_type, resource_name, .. } = denials[0];
    let message =
        format!("User:{user} is denied {operation} on {} {resource_name}.", resource_type.replace('-', " "));
    let hosts: BTreeSet<&str> = denials
        .iter()
        .filter_map(|denial| Some(&*denial.client.as_ref()?.host))
        .filter(|host| !host.is_empty())
        .collect();
    let (count, age_ms) = (
        denials.iter().map(|denial| denial.count).sum::<u64>(),
        denials.iter().map(|denial| denial.age_ms).min(),
    );
    let rule = denials.iter().map(|denial| &denial.rule).find(|rule| !rule.is_empty());
    // Whoever only looks, or tries to delete or alter, is no client that is stuck.
    let is_needed = matches!(&**operation, "READ" | "WRITE");
    let finding = Draft::new(Cause::Denied, Severity::warning_if(is_needed), message)
        .evidence([format!(
            "refused: {} from {}, the last one {} ago",
            many(count, "request"),
            list(&hosts),
            span(age_ms.unwrap_or(0))
        )])
        .evidence(rule.map(|rule| format!("this rule denies it: {rule}")));
    // The resource's type is a node's word, and the flag of `semel acl`.
    let flag =
        ["group", "transactional-id"].into_iter().find(|flag| flag == resource_type).unwrap_or("topic");
    let command = |subcommand, operation: &str| {
        case.command(subcommand)
            .argument(&format!("User:{user}"))
            .argument(operation)
            .flag(flag, resource_name)
    };
    let asked = operation.to_ascii_lowercase().replace('_', "-");
    let explain = hosts
        .first()
        .into_iter()
        .fold(command("acl explain", &asked), |line, host| line.flag("host", host))
        .finish();
    // `*` would grant the right on every resource, or to everybody.
    if !is_needed || rule.is_some() || resource_name == "*" || user == "*" {
        return finding.remedy(
            "If the user should have this permission, change the ACLs. The command shows which ACL applies. A client that is denied DESCRIBE needs READ or WRITE next, which include it.",
            [explain],
        );
    }
    let remedy = "If the user should have this permission, add it with the second command. The first shows which ACL applies now.";
    finding.remedy(remedy, [explain, command("acl add", &asked).finish()])
}

pub(super) fn throttled(
    case: &Case<'_>,
    is_related: impl Fn(&v1::Throttle, &v1::ClientIdentity) -> bool,
) -> Vec<Draft> {
    let related = case.evidence.throttles.iter().filter_map(|(broker, throttle)| {
        let client = throttle.client.as_ref().filter(|client| is_related(throttle, client))?;
        Some(((&client.user, &client.client_id, &throttle.quota), (*broker, throttle)))
    });
    grouped(related).into_values().map(|at_brokers| throttled_client(case, &at_brokers)).collect()
}

/// `at_brokers` are of one client and quota.
fn throttled_client(case: &Case<'_>, at_brokers: &[(i32, &v1::Throttle)]) -> Draft {
    let (_, v1::Throttle { client: throttled, quota, entity, limit, .. }) = at_brokers[0];
    let is_recent = at_brokers
        .iter()
        .any(|(_, throttle)| throttle.age_ms < throttle.delay_ms.saturating_add(THROTTLE_RECENT_MS));
    let (flag, unit) = match &**quota {
        quota::PRODUCER_BYTE_RATE => ("produce", "bytes per second"),
        quota::CONSUMER_BYTE_RATE => ("consume", "bytes per second"),
        quota::REQUEST_PERCENTAGE => ("request-percentage", "percent of a thread"),
        quota::PRODUCER_IDS_RATE => ("producer-ids", "new producer ids per hour"),
        _ => ("", ""),
    };
    let message = format!(
        "{} {} throttled by its {quota} of {limit} {unit}.",
        client(throttled.as_ref()),
        if is_recent { "is" } else { "was" }
    );
    let lines = at_brokers.iter().map(|(broker, throttle)| {
        let (requests, delay, ago) =
            (many(throttle.count, "request"), span(throttle.delay_ms), span(throttle.age_ms));
        format!("broker {broker} has throttled {requests}, the last one {ago} ago by {delay}")
    });
    let raise = Entity::parse(entity).filter(|_| !flag.is_empty()).map(|Entity { user, client }| {
        let line = [("user", user), ("client", client)].into_iter().fold(
            case.command("quota set"),
            |line, (flag, who)| match who {
                Who::All => line,
                Who::Default => line.literal(format_args!("--default-{flag}")),
                Who::Named(name) => line.flag(flag, name),
            },
        );
        line.flag(flag, limit * 2.0).finish()
    });
    Draft::new(Cause::Throttled, Severity::warning_if(is_recent), capitalized(message))
        .evidence(lines)
        .evidence([format!("each broker counts the use of {entity} against this quota")])
        .remedy("Reduce the client's load, or raise its quota. The command doubles the quota.", raise)
}
