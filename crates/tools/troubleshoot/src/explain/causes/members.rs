//! A group's members: none, too many, or not settled.

use std::collections::BTreeSet;

use semel_client::v1::{self, group_inspection as wire};

use super::{Case, Draft, grouped, offsets};
use crate::explain::{
    evidence::Group,
    finding::{Cause, Severity},
    mirror::is_writable,
    words::{self, capitalized, client, list, many, span},
};

/// Rebalances count as frequent within this time.
const RECENT_MS: i64 = 300_000;
/// One client makes a group rebalance frequently if so many of its members have come and gone,
const DEPARTURES_MIN: usize = 3;
/// or if one member has caused so many rebalances. Joining, and a cooperative handover, are two.
const REBALANCES_OF_MEMBER_MIN: usize = 5;

/// A coordinator tells no more; a run of so many may have begun long before.
const REBALANCES_KEPT: usize = 10;

pub(super) fn all(case: &Case<'_>, group: &Group) -> Vec<Draft> {
    if group.inspection.members == 0 {
        return vec![no_members(case, group)];
    }
    let mut findings = missing_topics(case, group);
    findings.extend(
        [rebalancing(case, &group.inspection), frequent_rebalances(case, group), idle(case, group)]
            .into_iter()
            .flatten(),
    );
    findings
}

/// A member of a description, in the shape that inspections have.
pub(super) fn identity(member: &v1::describe_group_response::Member) -> wire::Member {
    let client = v1::ClientIdentity {
        user: String::new(),
        client_id: member.client_id.clone(),
        host: member.client_host.trim_start_matches('/').to_owned(),
    };
    wire::Member {
        member_id: member.member_id.clone(),
        instance_id: member.instance_id.clone(),
        client: Some(client),
    }
}

fn no_members(case: &Case<'_>, group: &Group) -> Draft {
    let moved_ms = group.inspection.positions.iter().filter_map(|position| position.unchanged_for_ms).min();
    let is_behind = offsets::readable(case, group).any(|readable| readable.records > 0);
    let commits_alone = group.inspection.protocol_type.is_empty();
    let is_in_use = commits_alone && moved_ms.is_some_and(|ms| !case.is_long(ms));
    let message = if is_behind && !is_in_use {
        format!("{} has no members, and a lag of {}.", case.subject(), offsets::total_lag(case, group))
    } else {
        format!("{} has no members.", case.subject())
    };
    let is_mirrored = case.evidence.mirrors.iter().any(|mirror| !is_writable(mirror.phase()));
    let finding = Draft::new(Cause::NoMembers, Severity::warning_if(!is_in_use && !is_mirrored), capitalized(message))
        .evidence(group.inspection.rebalances.first().map(rebalance_line))
        .evidence(moved_ms.map(|ms| format!("its offsets last moved {} ago", span(ms))))
        .evidence(commits_alone.then(|| "its offsets were committed without joining, as by a reset or by consumers that assign their partitions themselves".to_owned()))
        .evidence(offsets::lag_lines(case, group));
    if is_mirrored {
        let remedy = "It reads mirrored topics, so its consumers may be running in the source cluster. Running them in both clusters processes records twice.";
        return finding.remedy(remedy, [case.command("mirror list").finish()]);
    }
    finding.remedy(
        "Start its consumers. If they are running, check their logs for connection errors, failed logins and joins that the coordinator refused.",
        [],
    )
}

fn missing_topics(case: &Case<'_>, group: &Group) -> Vec<Draft> {
    let missing = &case.evidence.missing_topics;
    let create = |topic: &String| case.command("topic create").argument(topic).finish();
    if group.inspection.state == "NotReady" {
        let message =
            format!("{} runs no tasks, because the topics do not match its topology.", case.subject());
        let finding = Draft::new(Cause::MissingTopic, Severity::Critical, capitalized(message))
            .evidence(group.description.as_ref().map(|description| description.last_rebalance.clone()));
        return vec![finding.remedy(
            "Create the missing topics, or give joined topics the same number of partitions.",
            missing.iter().take(5).map(create),
        )];
    }
    let findings = missing.iter().filter_map(|topic| {
        // A pattern may look like a topic's name; one that matches something has brought its member other topics.
        let by_name = |member: &&v1::describe_group_response::Member| {
            member.subscribed.contains(topic)
                && member.assigned.iter().all(|of| member.subscribed.contains(&of.topic))
        };
        let subscribers: Vec<_> = group.members().iter().filter(by_name).collect();
        let message = format!("{} is subscribed to topic {topic}, which does not exist.", case.subject());
        (!subscribers.is_empty()).then(|| {
            Draft::new(Cause::MissingTopic, Severity::Warning, capitalized(message))
                .evidence(
                    subscribers
                        .iter()
                        .map(|member| format!("{} subscribes to it", words::member(&identity(member)))),
                )
                .remedy("Correct the subscription, or create the topic.", [create(topic)])
        })
    });
    findings.collect()
}

fn rebalancing(case: &Case<'_>, group: &v1::GroupInspection) -> Option<Draft> {
    if !matches!(&*group.state, "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling") {
        return None;
    }
    let last = group.rebalances.first();
    // Rebalances that follow each other closely are one long one, or each new member would make the group look healthy again.
    let follows_closely = |pair: &&[wire::Rebalance]| !case.is_long(pair[1].age_ms - pair[0].age_ms);
    let earlier = group.rebalances.windows(2).take_while(follows_closely).count();
    let unsettled_ms = group.rebalances.get(earlier).map(|first| first.age_ms);
    let mut awaited: Vec<_> = group
        .awaited_members
        .iter()
        .filter_map(|one| Some((one.member.as_ref()?, step(&one.step))))
        .collect();
    // A heartbeat comes by itself; the other steps need the application.
    awaited.sort_by_key(|(_, step)| *step == HEARTBEAT);
    let mut message = match last {
        Some(last) if earlier > 0 => format!(
            "{} has rebalanced {} in {} ({})",
            case.subject(),
            many(earlier + 1, "time"),
            span(unsettled_ms.unwrap_or(0)),
            last.reason
        ),
        Some(last) => {
            format!("{} has been rebalancing for {} ({})", case.subject(), span(last.age_ms), last.reason)
        }
        None => format!("{} is rebalancing", case.subject()),
    };
    if let Some((member, step)) = awaited.first() {
        message += &format!(", and waits for {} to {step}", words::member(member));
    }
    let remedy = if awaited.is_empty() {
        "The coordinator is not waiting for a known member, so the rebalance will complete automatically."
    } else {
        "Look at that client, which may be busy with records, and restart it if it hangs. The coordinator removes the member when its \
         rebalance timeout (max.poll.interval.ms) or its session timeout expires."
    };
    let severity = Severity::warning_if(
        earlier + 1 >= REBALANCES_KEPT || unsettled_ms.is_none_or(|ms| case.is_long(ms)),
    );
    let finding = Draft::new(Cause::Rebalancing, severity, capitalized(message + "."))
        .evidence([format!("its state is {}, with {}", group.state, many(group.members, "member"))])
        .evidence(awaited.iter().map(|(member, step)| format!("{} has yet to {step}", words::member(member))))
        .evidence(group.rebalances.iter().take(3).map(rebalance_line));
    Some(finding.remedy(remedy, [case.command("group describe").argument(case.name).finish()]))
}

const HEARTBEAT: &str = "send its next heartbeat";

fn step(name: &str) -> &str {
    match name {
        "join" => "rejoin",
        "assign" => "send the assignment, as the leader",
        "revoke" => "revoke partitions",
        "heartbeat" => HEARTBEAT,
        "return" => "reconnect",
        other => other,
    }
}

fn frequent_rebalances(case: &Case<'_>, group: &Group) -> Option<Draft> {
    group.description.as_ref()?;
    let recent = group.inspection.rebalances.iter().filter(|rebalance| rebalance.age_ms < RECENT_MS);
    let by_client = grouped(recent.filter_map(|rebalance| {
        let member = rebalance.member.as_ref()?;
        let client = member.client.as_ref()?;
        Some(((&client.client_id, &client.host), (member, rebalance)))
    }));
    let is_frequent = |caused: &Vec<(&wire::Member, &wire::Rebalance)>| {
        let by_member = grouped(caused.iter().map(|(member, _)| (&member.member_id, ())));
        let departed =
            by_member.keys().filter(|id| group.members().iter().all(|member| member.member_id != ***id));
        departed.count() >= DEPARTURES_MIN
            || by_member.values().any(|own| own.len() >= REBALANCES_OF_MEMBER_MIN)
    };
    let caused = by_client.into_values().filter(is_frequent).max_by_key(Vec::len)?;
    let ((member, _), (_, earliest)) = (caused.first()?, caused.last()?);
    let message = format!(
        "{} has rebalanced {} in {} because of {}.",
        case.subject(),
        many(caused.len(), "time"),
        span(earliest.age_ms),
        client(member.client.as_ref())
    );
    let remedy = "Look at that client's log for crashes, or for polls that are further apart than max.poll.interval.ms. With a \
                  group.instance.id it can restart without a rebalance.";
    let finding = Draft::new(Cause::FrequentRebalances, Severity::Warning, capitalized(message));
    Some(finding.evidence(caused.iter().map(|(_, rebalance)| rebalance_line(rebalance))).remedy(remedy, []))
}

fn idle(case: &Case<'_>, group: &Group) -> Option<Draft> {
    let inspection = &group.inspection;
    // Members of a share group share partitions, and other protocols assign other things.
    let has_partitions = matches!(&*inspection.protocol_type, "consumer" | "streams");
    let is_idle = |member: &&v1::describe_group_response::Member| {
        member.assigned.iter().all(|of| of.partitions.is_empty())
    };
    let idle: Vec<_> = group.members().iter().filter(is_idle).collect();
    let (members, partitions) = (group.members().len(), case.evidence.partitions.len());
    if !has_partitions || inspection.state != "Stable" || idle.is_empty() || partitions == 0 {
        return None;
    }
    let without = format!(
        "{} {} nothing to read",
        many(idle.len(), "member"),
        if idle.len() == 1 { "has" } else { "have" }
    );
    let message = if members > partitions {
        format!(
            "{} has {members} members and only {}, so {without}.",
            case.subject(),
            many(partitions, "partition")
        )
    } else {
        format!(
            "in {}, {without}, although there are {partitions} partitions for {}.",
            case.subject(),
            many(members, "member")
        )
    };
    let topics: BTreeSet<&str> = case.evidence.partitions.iter().map(|partition| &*partition.topic).collect();
    let assignor = group.description.as_ref().map(|description| {
        format!("it reads {}, and its assignor is {}", list(&topics), description.assignor)
    });
    let finding = Draft::new(Cause::IdleMembers, Severity::Warning, capitalized(message))
        .evidence(idle.iter().map(|member| format!("{} has no partition", words::member(&identity(member)))))
        .evidence(assignor);
    Some(match topics.first() {
        _ if inspection.r#type == "streams" => finding.remedy("Run fewer threads or instances, unless the others are meant as standbys.", []),
        Some(topic) if topics.len() == 1 && members > partitions => finding.remedy(
            "Run fewer consumers, or keep the idle members as standbys.", []).destructive("You can also add partitions. This cannot be undone, and it changes the partition of records with a key.", case.command("topic add-partitions").argument(topic).flag("total", members).finish(),
        ),
        _ => finding.remedy("Run fewer consumers, add partitions, or use an assignor that spreads the partitions of all topics together.", []),
    })
}

fn rebalance_line(rebalance: &wire::Rebalance) -> String {
    let by = rebalance
        .member
        .as_ref()
        .map(|member| format!(" ({})", client(member.client.as_ref())))
        .unwrap_or_default();
    format!("a rebalance began {} ago: {}{by}", span(rebalance.age_ms), rebalance.reason)
}
