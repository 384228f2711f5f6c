//! A group's offsets: outside their logs, or standing still while records wait.

use semel_client::v1;

use super::{Case, Draft, Isolation, grouped, members::identity};
use crate::explain::{
    evidence::{Group, Partition},
    finding::{Cause, Severity},
    words::{self, capitalized, list, many, span},
};

/// The records that wait in each partition where the group has an offset.
pub(super) fn readable<'a>(
    case: &Case<'a>,
    group: &'a Group,
) -> impl Iterator<Item = &'a v1::ReadableRecords> {
    behind(case, group).map(|(_, _, readable)| readable)
}

/// `about 1200 readable records`
pub(super) fn total_lag(case: &Case<'_>, group: &Group) -> String {
    records(readable(case, group))
}

/// `a lag of 5 readable records`. Without an offset there is nothing to count from, which is not a lag of 0.
pub(super) fn lag_in_words(case: &Case<'_>, group: &Group) -> String {
    if group.inspection.positions.is_empty() {
        return "no committed offset, so its lag is unknown".to_owned();
    }
    let is_uncounted = |partition: &Partition| {
        group.position(&partition.topic, partition.index()).is_none()
            && partition.log.readable.first().is_some_and(|readable| readable.records > 0)
    };
    let scope = if case.evidence.partitions.iter().any(is_uncounted) {
        " where it has committed offsets"
    } else {
        ""
    };
    format!("a lag of {}{scope}", total_lag(case, group))
}

pub(super) fn lag_lines<'a>(case: &Case<'a>, group: &'a Group) -> impl Iterator<Item = String> {
    let lagging = behind(case, group).filter(|(.., readable)| readable.records > 0);
    lagging.map(|(partition, offset, readable)| {
        format!("{}: {} from offset {offset}", partition.name(), records([readable]))
    })
}

fn behind<'a>(
    case: &Case<'a>,
    group: &'a Group,
) -> impl Iterator<Item = (&'a Partition, i64, &'a v1::ReadableRecords)> {
    case.evidence.partitions.iter().filter_map(|partition| {
        Some((
            partition,
            group.position(&partition.topic, partition.index())?.offset,
            case.readable(partition)?,
        ))
    })
}

fn records<'a>(counts: impl IntoIterator<Item = &'a v1::ReadableRecords>) -> String {
    let (sum, is_exact) = counts
        .into_iter()
        .fold((0_i64, true), |(sum, is_exact), one| (sum.saturating_add(one.records), is_exact && one.exact));
    format!("{}{}", if is_exact { "" } else { "about " }, many(sum, "readable record"))
}

pub(super) fn out_of_range(case: &Case<'_>, group: &Group) -> Vec<Draft> {
    let outside = case.evidence.partitions.iter().filter_map(|partition| {
        let (log, offset) =
            (partition.offsets()?, group.position(&partition.topic, partition.index())?.offset);
        let is_below = offset < log.log_start_offset;
        (is_below || offset > log.log_end_offset)
            .then_some(((&*partition.topic, is_below), (partition, offset)))
    });
    grouped(outside)
        .into_iter()
        .map(|((topic, is_below), outside)| outside_of_log(case, group, topic, is_below, &outside))
        .collect()
}

fn outside_of_log(
    case: &Case<'_>,
    group: &Group,
    topic: &str,
    is_below: bool,
    outside: &[(&Partition, i64)],
) -> Draft {
    let (subject, names) = (case.subject(), list(outside.iter().map(|(partition, _)| partition.name())));
    let message = if is_below {
        format!(
            "The offset of {subject} is before the start of {names}: records were deleted before the group read them."
        )
    } else {
        format!("The offset of {subject} is beyond the end of {names}.")
    };
    let lines = outside.iter().map(|(partition, offset)| {
        let log = &partition.log;
        format!(
            "{}: the group is at {offset}; the log starts at {} and ends at {}",
            partition.name(),
            log.log_start_offset,
            log.log_end_offset
        )
    });
    if group.inspection.r#type == "share" {
        let remedy = "The partition's leader moves a share group's start offset into the log when a member next fetches.";
        return Draft::new(Cause::OffsetOutOfRange, Severity::Warning, message)
            .evidence(lines)
            .remedy(remedy, []);
    }
    let indexes: Vec<String> = outside.iter().map(|(partition, _)| partition.index().to_string()).collect();
    let reset = case.command("group reset-offsets").argument(case.name).flag("topic", topic);
    let reset = reset
        .literal(format_args!("--partition {}", indexes.join(",")))
        .flag("to", if is_below { "earliest" } else { "latest" });
    let remedy = "Consumers then follow their auto.offset.reset, so they fail or may skip records.";
    Draft::new(Cause::OffsetOutOfRange, Severity::Critical, message)
        .evidence(lines)
        .remedy(remedy, [])
        .destructive(
            "To choose the new offset yourself, stop the group's members and reset it.",
            reset.finish(),
        )
}

/// A partition in which records have waited, and the group's offset has not moved.
struct Stall<'a> {
    partition: &'a Partition,
    committed: Option<i64>,
    readable: &'a v1::ReadableRecords,
    for_ms: i64,
}

pub(super) fn stalled(case: &Case<'_>, group: &Group) -> Vec<Draft> {
    let is_shared = group.inspection.r#type == "share";
    let assigned = group.members().iter().enumerate().flat_map(|(at, member)| {
        let partitions =
            member.assigned.iter().flat_map(|of| of.partitions.iter().map(|index| (&*of.topic, *index)));
        partitions.map(move |partition| ((!is_shared).then_some(at), partition))
    });
    let findings = grouped(assigned).into_iter().filter_map(|(member, mut partitions)| {
        partitions.sort_unstable();
        partitions.dedup();
        let stalls = partitions
            .into_iter()
            .filter_map(|(topic, index)| stall(case, group, case.evidence.partition(topic, index)?));
        stalled_member(case, group, member.map(|at| &group.members()[at]), &stalls.collect::<Vec<_>>())
    });
    findings.collect()
}

fn stall<'a>(case: &Case<'_>, group: &Group, partition: &'a Partition) -> Option<Stall<'a>> {
    let readable = case.readable(partition).filter(|readable| readable.first_offset.is_some())?;
    let position = group.position(&partition.topic, partition.index());
    if position.is_some_and(|at| at.offset < partition.log.log_start_offset) {
        return None;
    }
    // The member is not to blame for the time before the record came, or before the last rebalance gave it the partition.
    let waited =
        readable.first_timestamp_ms.map(|written| case.evidence.now_ms - written).filter(|ms| *ms >= 0);
    let assigned = group.inspection.rebalances.first().map(|rebalance| rebalance.age_ms);
    let for_ms =
        [position.and_then(|at| at.unchanged_for_ms), waited, assigned].into_iter().flatten().min()?;
    case.is_long(for_ms).then_some(Stall {
        partition,
        committed: position.map(|at| at.offset),
        readable,
        for_ms,
    })
}

/// `member` is `None` in a share group, where all members read every partition.
fn stalled_member(
    case: &Case<'_>,
    group: &Group,
    member: Option<&v1::describe_group_response::Member>,
    stalls: &[Stall<'_>],
) -> Option<Draft> {
    let longest = stalls.iter().max_by_key(|stall| (stall.committed.is_some(), stall.for_ms))?;
    let (partition, next) = (longest.partition, longest.readable.first_offset?);
    let message = format!(
        "{} has not advanced in {} for {}, with {} waiting. This relies on record timestamps: a record with an inaccurate timestamp may have only just arrived.",
        member.map_or_else(|| case.subject(), |member| words::member(&identity(member))),
        list(stalls.iter().map(|stall| stall.partition.name())),
        span(longest.for_ms),
        records(stalls.iter().map(|stall| stall.readable)),
    );
    let lines = stalls.iter().map(|stall| {
        let at = stall.committed.map_or_else(
            || "no offset is committed".to_owned(),
            |offset| format!("the group is at offset {offset}"),
        );
        format!(
            "{}: {at}, with {} waiting for up to {}",
            stall.partition.name(),
            records([stall.readable]),
            span(stall.for_ms)
        )
    });
    let never_committed = stalls.iter().any(|stall| stall.committed.is_none());
    let finding = Draft::new(
        Cause::MemberStalled,
        Severity::warning_if(longest.committed.is_some()),
        capitalized(message),
    )
    .evidence(lines)
    .evidence(never_committed.then(|| {
        "a consumer that started at the end of the log, or keeps its offsets elsewhere, looks the same"
            .to_owned()
    }));
    let show = case
        .command("consume")
        .argument(&partition.topic)
        .flag("partition", partition.index())
        .flag("from", next);
    let isolation =
        if case.isolation(partition) == Isolation::Uncommitted { "uncommitted" } else { "committed" };
    let show = show.literal("--count 1").flag("isolation", isolation).finish();
    if group.inspection.r#type == "share" {
        let remedy = "The next record, which the command shows, is not acknowledged yet. Check the members' logs for refused acknowledgements, and restart those that hang. \
                      If the group has a dead-letter topic, the health check reports whether dead-letter records can be written.";
        return Some(finding.remedy(remedy, [show, case.command("cluster health").finish()]));
    }
    if longest.committed.is_none() {
        let remedy = "If it should have committed by now, check its log for commits that the coordinator refused, and restart it if it hangs. The command shows the first record.";
        return Some(finding.remedy(remedy, [show]));
    }
    // Nothing shows that the next record is at fault, so skipping it is not suggested.
    let remedy = "Run semel explain again after the member's commit interval. If the offset has not moved, check the member's log for \
                  commits that the coordinator refused, and restart it if it hangs. The command shows its next record.";
    Some(finding.remedy(remedy, [show]))
}
