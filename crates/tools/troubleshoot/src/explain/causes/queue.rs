//! A work queue as a whole: its owner, its workers, its limits and its topics.

use semel_client::{jobs_v1::QueueStatus, v1};

use super::{Case, Draft};
use crate::explain::{
    evidence::Queue,
    finding::{Cause, Severity},
    words::{many, span},
};

/// A loss is critical for this long, as in the health check; then it is a note.
const LOSS_RECENT_MS: i64 = 24 * 3_600_000;
/// The longest time that one call of a worker waits for a job.
const RECEIVE_WAIT_MAX_MS: i64 = 60_000;
/// The largest values of `max_running` and `max_unfinished`, and of `max_unfinished_bytes`.
const JOBS_MAX: i64 = 10_000_000;
const BYTES_MAX: i64 = 1 << 40;

pub(super) fn not_served(case: &Case<'_>, error: &v1::Error) -> Draft {
    let is_loading = error.error_code() == v1::ErrorCode::CoordinatorLoadInProgress;
    let (severity, state, remedy) = match is_loading {
        true => (
            Severity::Warning,
            "is loading",
            "This ends by itself, usually within seconds. If it does not, the health check reports why.",
        ),
        false => (
            Severity::Critical,
            "is not served",
            "Fix the reported error. The health check reports what is wrong with the brokers.",
        ),
    };
    let message = format!("Queue {} {state}, so its workers can neither receive nor finish jobs.", case.name);
    Draft::new(Cause::QueueNotServed, severity, message)
        .evidence([error.message.clone()])
        .remedy(remedy, [case.command("cluster health").finish()])
}

pub(super) fn all(case: &Case<'_>, queue: &Queue, status: &QueueStatus) -> Vec<Draft> {
    // Each of these explains a backlog by itself.
    let limits =
        [no_workers(case, queue, status), max_running(case, queue, status), full(case, queue, status)];
    let is_explained = limits.iter().flatten().any(Draft::blocks) || !status.unreadable.is_empty();
    let backlog = backlog(case, queue, status).filter(|_| !is_explained);
    let others = [backlog, unreadable(case, status), lost(case, queue, status)];
    let missing = case.evidence.missing_topics.iter().map(|topic| missing_topic(case, queue, topic));
    limits.into_iter().chain(others).flatten().chain(missing).collect()
}

/// `3 ready, 1 running, 0 delayed and 0 dead jobs`
pub(super) fn counts(status: &QueueStatus) -> String {
    let QueueStatus { ready, running, delayed, waiting, dead, .. } = status;
    let waiting = if *waiting > 0 { format!(", {waiting} waiting") } else { String::new() };
    format!("{ready} ready, {running} running, {delayed} delayed{waiting} and {dead} dead jobs")
}

fn no_workers(case: &Case<'_>, queue: &Queue, status: &QueueStatus) -> Option<Draft> {
    // Without ready jobs, a silent worker may be in the middle of one long call.
    let is_certain = status.ready > 0 || case.is_long(status.idle_ms - RECEIVE_WAIT_MAX_MS);
    (queue.lacks_workers(case.options.stuck_after) && is_certain).then(|| {
        let message = format!(
            "No worker has called queue {} for at least {}, and it has {}.",
            case.name,
            span(status.idle_ms),
            many(status.ready, "ready job")
        );
        let remedy = "Start its workers. If they are running, check the queue's name and the brokers' addresses in their settings, and their logs for failed logins.";
        Draft::new(Cause::NoWorkers, Severity::warning_if(status.ready > 0), message)
            .evidence(longest_wait(status))
            .remedy(remedy, [])
    })
}

fn max_running(case: &Case<'_>, queue: &Queue, status: &QueueStatus) -> Option<Draft> {
    let limit = queue.policy.max_running();
    (limit > 0 && status.running >= limit && status.ready > 0).then(|| {
        let message = format!(
            "Queue {} is at its limit of {}, so further workers get none of its {}.",
            case.name,
            many(limit, "running job"),
            many(status.ready, "ready job")
        );
        let remedy =
            "If the systems that its jobs use can take more load, raise the limit. The command doubles it.";
        let raise =
            case.command("queue alter").argument(case.name).flag("max-running", (limit * 2).min(JOBS_MAX));
        Draft::new(
            Cause::MaxRunningReached,
            Severity::warning_if(case.is_long(status.oldest_ready_ms)),
            message,
        )
        .evidence(longest_wait(status))
        .remedy(remedy, [raise.finish()])
    })
}

fn full(case: &Case<'_>, queue: &Queue, status: &QueueStatus) -> Option<Draft> {
    if status.full.is_empty() {
        return None;
    }
    // The owner names the field of the policy, if that is the limit.
    let limits = [
        ("max_unfinished_bytes", queue.policy.max_unfinished_bytes(), BYTES_MAX),
        ("max_unfinished", queue.policy.max_unfinished(), JOBS_MAX),
    ];
    let reached = limits.into_iter().find(|(field, ..)| status.full.contains(field));
    let raise = reached.filter(|(_, limit, max)| limit < max).map(|(field, limit, max)| {
        case.command("queue alter")
            .argument(case.name)
            .flag(&field.replace('_', "-"), (limit * 2).min(max))
            .finish()
    });
    let mut remedy =
        "Make room: fix what makes its jobs fail, and redrive or discard its dead jobs.".to_owned();
    if raise.is_some() {
        remedy += " Alternatively, double the limit with this command.";
    }
    let message = format!(
        "Queue {} is full, so new records wait in its topics, where retention can delete them.",
        case.name
    );
    let evidence = [status.full.clone(), format!("it has {}", counts(status))];
    Some(Draft::new(Cause::QueueFull, Severity::Critical, message).evidence(evidence).remedy(remedy, raise))
}

fn backlog(case: &Case<'_>, queue: &Queue, status: &QueueStatus) -> Option<Draft> {
    let (change, within) = queue.trend?;
    let within = span(i64::try_from(within.as_millis()).unwrap_or(i64::MAX));
    let trend = match change {
        ..0 => format!(", which shrank by {} in {within}", -change),
        // Jobs that take longer than the sample leave the count unchanged, also while the backlog drains.
        0 => String::new(),
        1.. => format!(", which grew by {change} in {within}"),
    };
    let message = format!("Queue {} has a backlog of {}{trend}.", case.name, many(status.ready, "ready job"));
    let workers = format!(
        "it has {}, and a worker last called {} ago",
        many(status.running, "running job"),
        span(status.idle_ms)
    );
    let remedy = "Start more workers, or raise their concurrency. If the same jobs stay running, their handlers hang; the command lists them.";
    let running = case.command("queue jobs").argument(case.name).literal("--state running").finish();
    let draft = Draft::new(Cause::Backlog, Severity::warning_if(change >= 0), message)
        .evidence([
            format!(
                "two counts of the ready jobs, {within} apart, found {} and {}",
                status.ready,
                status.ready + change
            ),
            workers,
        ])
        .evidence((change >= 0).then(|| {
            "so short a time shows no trend if jobs take longer; compare the count again later".to_owned()
        }))
        .evidence(longest_wait(status));
    Some(draft.remedy(remedy, [running]))
}

fn missing_topic(case: &Case<'_>, queue: &Queue, topic: &str) -> Draft {
    let message = format!("Queue {} gets no jobs from {topic}, because there is no such topic.", case.name);
    let draft = Draft::new(Cause::MissingTopic, Severity::Warning, message);
    if let Some(deleted) = case.evidence.deleted_topics.iter().find(|deleted| deleted.name == topic) {
        let left = match deleted.restorable_until_ms {
            i64::MAX => "until it is purged".to_owned(),
            until => format!("for another {}", span(until - case.evidence.now_ms)),
        };
        let restore = case.command("topic restore").argument(topic).flag("id", &deleted.topic_id).finish();
        return draft.evidence([format!("it was deleted, and can be restored {left}")]).remedy(
            "Restore the topic to get its unread jobs back. A new topic with its name would not have them.",
            [restore],
        );
    }
    let create = case.command("topic create").argument(topic).finish();
    match remove_topic(case, queue, topic) {
        Some(remove) => {
            draft.remedy("Create the topic again, or remove it from the queue.", [create, remove])
        }
        None => {
            draft.remedy("Create the topic again, or delete the queue when its jobs are finished.", [create])
        }
    }
}

/// `None` for a queue's only topic.
pub(super) fn remove_topic(case: &Case<'_>, queue: &Queue, topic: &str) -> Option<String> {
    (queue.policy.topics.len() > 1)
        .then(|| case.command("queue alter").argument(case.name).flag("remove-topic", topic).finish())
}

fn unreadable(case: &Case<'_>, status: &QueueStatus) -> Option<Draft> {
    (!status.unreadable.is_empty()).then(|| {
        let message = format!("Queue {} cannot read some of its partitions, so their records do not become jobs.", case.name);
        let remedy = "Fix the reported error; the queue retries automatically. The health check reports what is wrong with the brokers. \
                      For a record that is too large, give the brokers more memory. To give up a record that cannot be decoded, finish \
                      the jobs before it, and delete the records up to it with `semel topic delete-records`.";
        Draft::new(Cause::PartitionsUnreadable, Severity::Critical, message)
            .evidence(status.unreadable.clone())
            .remedy(remedy, [case.command("cluster health").finish()])
    })
}

fn lost(case: &Case<'_>, queue: &Queue, status: &QueueStatus) -> Option<Draft> {
    let ago = case.evidence.now_ms - status.lost_at_ms;
    (status.lost > 0).then(|| {
        let severity = if ago < LOSS_RECENT_MS { Severity::Critical } else { Severity::Note };
        let message = format!(
            "Queue {} has lost {}, deleted from its topics before it read them.",
            case.name,
            many(status.lost, "record")
        );
        let remedy = "Produce the lost records again. To lose no more, keep workers running, or raise the topics' retention.ms and retention.bytes.";
        let describe = queue.policy.topics.iter().take(3).map(|topic| case.command("topic describe").argument(topic).finish());
        Draft::new(Cause::QueueRecordsLost, severity, message)
            // No job waits because of it.
            .secondary_if(true)
            .evidence([format!("the count is since the queue was created; the last loss was found {} ago", span(ago))])
            .remedy(remedy, describe)
    })
}

fn longest_wait(status: &QueueStatus) -> Option<String> {
    (status.oldest_ready_ms > 0).then(|| format!("a job has been ready for {}", span(status.oldest_ready_ms)))
}
