//! Tiered topics: readers that depend on the object store, and uploads that fail.

use semel_client::v1::HealthCause;

use super::{
    Case, Draft,
    health::{broker, is_truncated, line},
};
use crate::explain::{
    evidence::{Group, Partition},
    finding::{Cause, Severity},
    words::{capitalized, list},
};

const READ_FAILING: &str = "tiered_read_failing";
/// Reads may fail or hang for these reasons before any has been reported.
const STORE_IMPAIRED: [&str; 3] = ["object_store_failing", "object_store_slow", "object_store_mismatch"];
const UPLOADS_STOPPED: [&str; 4] =
    ["tiered_upload_failing", "tiered_upload_blocked", "object_store_mismatch", "object_store_conflict"];

/// Whether a health cause is about object storage. Those never delay writes, or reads of local records.
pub(super) fn is_storage_cause(report: &HealthCause) -> bool {
    ["object_store_", "tiered_", "backup_"].iter().any(|prefix| report.kind.starts_with(prefix))
}

pub(super) fn of_topic(case: &Case<'_>) -> Vec<Draft> {
    let all = || case.evidence.partitions.iter();
    let remote: Vec<_> = all().filter(|one| one.is_remote(one.log.log_start_offset)).collect();
    let tiered: Vec<_> = all().filter(|one| one.tiering.is_some()).collect();
    failing_reads(case, &remote).into_iter().chain(stopped_uploads(case, &tiered)).collect()
}

pub(super) fn of_group(case: &Case<'_>, group: &Group) -> Vec<Draft> {
    let position = |one: &Partition| group.position(&one.topic, one.index()).map(|at| at.offset);
    // A member that cannot read its first record never commits an offset.
    let needs_store =
        |one: &&Partition| one.is_remote(position(one).unwrap_or(0).max(one.log.log_start_offset));
    let remote: Vec<_> = case.evidence.partitions.iter().filter(needs_store).collect();
    let Some(first) = remote.first() else { return Vec::new() };
    let lines = remote.iter().map(|one| match position(one) {
        Some(offset) => format!("{}: the group's offset {offset} is only in the object store", one.name()),
        None => {
            format!("{}: no offset is committed, so the group may be reading the oldest records", one.name())
        }
    });
    let draft = failing_reads(case, &remote).unwrap_or_else(|| {
        let message = format!(
            "{} may be waiting for downloads from the object store in {}.",
            case.subject(),
            names(&remote)
        );
        Draft::new(Cause::ReadingTiered, Severity::Note, capitalized(message)).remedy(
            "Tiered records are slower to read than local ones. Local retention does not delete them.",
            [case.command("topic describe").argument(&first.topic).finish()],
        )
    });
    vec![draft.evidence(lines)]
}

fn failing_reads(case: &Case<'_>, remote: &[&Partition]) -> Option<Draft> {
    let (reports, affected) =
        reported(case, remote, |kind| kind == READ_FAILING || STORE_IMPAIRED.contains(&kind))?;
    let is_proven = |one: &&Partition| {
        reports.iter().any(|it| it.kind == READ_FAILING && it.affected.contains(&one.name()))
    };
    let proven: Vec<_> = affected.iter().copied().filter(is_proven).collect();
    let (severity, message) = if proven.is_empty() {
        let names = names(&affected);
        (
            Severity::Warning,
            format!(
                "The object store is slow or failing, so reads of the tiered records of {names} may wait."
            ),
        )
    } else {
        (
            Severity::Critical,
            format!("Tiered records of {} cannot be read from the object store.", names(&proven)),
        )
    };
    let remedy = "Fix the reported error. Consumers keep their offsets and retry. Writes, and reads of local records, are not affected.";
    Some(
        Draft::new(Cause::TieredReadFailing, severity, message)
            .evidence(reports.into_iter().map(line))
            .remedy(remedy, [case.command("cluster health").finish()]),
    )
}

fn stopped_uploads(case: &Case<'_>, tiered: &[&Partition]) -> Option<Draft> {
    let (reports, affected) = reported(case, tiered, |kind| UPLOADS_STOPPED.contains(&kind))?;
    let message = format!("New records of {} may not be reaching the object store.", names(&affected));
    let remedy = "They stay on the brokers' disks, so fix the cause before those fill. Each error is about the partition that it names.";
    Some(
        Draft::new(Cause::TieredUploadFailing, Severity::Note, message)
            .evidence(reports.into_iter().map(line))
            .remedy(remedy, [case.command("cluster health").finish()]),
    )
}

/// The reports of these kinds that may concern the partitions, and the partitions that they concern. Only leaders use the store.
fn reported<'a>(
    case: &Case<'a>,
    partitions: &[&'a Partition],
    is_wanted: impl Fn(&str) -> bool,
) -> Option<(Vec<&'a HealthCause>, Vec<&'a Partition>)> {
    let concerns = |report: &HealthCause, one: &Partition| {
        broker(report) == Some(one.placement.leader)
            && (report.affected_count == 0 || is_truncated(report) || report.affected.contains(&one.name()))
    };
    let reports = case.evidence.health.iter().filter(|report| is_wanted(&report.kind));
    let reports: Vec<_> =
        reports.filter(|report| partitions.iter().any(|one| concerns(report, one))).collect();
    let affected =
        partitions.iter().copied().filter(|one| reports.iter().any(|it| concerns(it, one))).collect();
    (!reports.is_empty()).then_some((reports, affected))
}

fn names(partitions: &[&Partition]) -> String {
    list(partitions.iter().map(|one| one.name()))
}
