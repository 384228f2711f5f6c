//! Encodes the responses about queues.

use semel_proto::{
    jobs_v1::{self, JobState, Outcome},
    v1,
};
use serde::Serialize;
use serde_json::{Value, json};

use crate::rest::{
    problem::Problem,
    record_json::{Encoded, Encoding},
    response::json_line,
};

type Json = serde_json::Result<Vec<u8>>;

#[derive(Serialize)]
struct JobsJson<T> {
    jobs: Vec<T>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_page: Option<String>,
}

#[derive(Serialize)]
struct LeasedJson<'a> {
    id: &'a str,
    receipt: &'a str,
    attempt: i32,
    lease_ms: i64,
    idempotency_key: &'a str,
    #[serde(flatten)]
    record: Option<RecordJson<'a>>,
}

#[derive(Serialize)]
struct ListedJson<'a> {
    id: &'a str,
    state: &'static str,
    failures: i32,
    last_error: &'a str,
    time_ms: i64,
    #[serde(flatten)]
    record: Option<RecordJson<'a>>,
}

#[derive(Serialize)]
struct RecordJson<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp_ms: i64,
    #[serde(flatten)]
    content: Option<Encoded<'a, v1::ReceivedRecord>>,
}

#[derive(Serialize)]
struct SettledJson {
    results: Vec<ResultJson>,
}

#[derive(Serialize)]
struct ResultJson {
    receipt: String,
    outcome: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Value>,
}

pub(super) fn queues(queues: Vec<jobs_v1::Queue>) -> Json {
    json_line(&json!({ "queues": queues.into_iter().map(queue).collect::<Value>() }))
}

pub(super) fn queue(queue: jobs_v1::Queue) -> Value {
    let mut json = json!({ "name": queue.name, "broker_id": queue.broker_id });
    let parts = [
        ("policy", queue.policy.map(policy)),
        ("status", queue.status.map(status)),
        ("error", queue.error.map(problem)),
    ];
    for (name, part) in parts {
        if let Some(part) = part {
            json[name] = part;
        }
    }
    json
}

pub(super) fn put(response: jobs_v1::PutQueueResponse) -> Json {
    json_line(&json!({ "policy": response.policy.map(policy), "created": response.created }))
}

pub(super) fn count(jobs: i64) -> Json {
    json_line(&json!({ "jobs": jobs }))
}

pub(super) fn leased(jobs: Vec<jobs_v1::Job>, encoding: Encoding) -> Json {
    let jobs = jobs.iter().map(|job| LeasedJson {
        id: &job.id,
        receipt: &job.receipt,
        attempt: job.attempt,
        lease_ms: job.lease_ms,
        idempotency_key: &job.idempotency_key,
        record: record(job.record.as_ref(), Some(encoding)),
    });
    json_line(&JobsJson { jobs: jobs.collect(), next_page: None })
}

/// Without an encoding, the records' content is left out.
pub(super) fn listed(response: jobs_v1::ListJobsResponse, encoding: Option<Encoding>) -> Json {
    let jobs = response.jobs.iter().map(|job| ListedJson {
        id: &job.id,
        state: match job.state() {
            JobState::Unspecified => "unspecified",
            JobState::Ready => "ready",
            JobState::Running => "running",
            JobState::Delayed => "delayed",
            JobState::Waiting => "waiting",
            JobState::Dead => "dead",
        },
        failures: job.failures,
        last_error: &job.last_error,
        time_ms: job.time_ms,
        record: record(job.record.as_ref(), encoding),
    });
    json_line(&JobsJson { jobs: jobs.collect(), next_page: Some(response.next_page) })
}

pub(super) fn settled(results: Vec<jobs_v1::SettleResult>) -> Json {
    let results = results.into_iter().map(|result| ResultJson {
        outcome: match result.outcome() {
            Outcome::Unspecified => "unspecified",
            Outcome::Applied => "applied",
            Outcome::AlreadyFinished => "already_finished",
            Outcome::LeaseLost => "lease_lost",
            Outcome::OutputRefused => "output_refused",
            Outcome::Retry => "retry",
        },
        receipt: result.receipt,
        error: result.error.map(problem),
    });
    json_line(&SettledJson { results: results.collect() })
}

fn record(record: Option<&v1::ReceivedRecord>, encoding: Option<Encoding>) -> Option<RecordJson<'_>> {
    let record = record?;
    let v1::RecordPosition { topic, partition, offset } = record.position.as_ref()?;
    let content = encoding.map(|encoding| Encoded(record, encoding));
    Some(RecordJson {
        topic,
        partition: *partition,
        offset: *offset,
        timestamp_ms: record.timestamp_ms,
        content,
    })
}

fn policy(policy: jobs_v1::Policy) -> Value {
    let mut json = json!({
        "topics": policy.topics,
        "skip_existing": policy.skip_existing,
        "lease_ms": policy.lease_ms,
        "max_attempts": policy.max_attempts,
        "min_backoff_ms": policy.min_backoff_ms,
        "max_backoff_ms": policy.max_backoff_ms,
        "order_by_key": policy.order_by_key,
        "dead_blocks_key": policy.dead_blocks_key,
        "max_running": policy.max_running,
        "max_unfinished": policy.max_unfinished,
        "max_unfinished_bytes": policy.max_unfinished_bytes,
    });
    if let Some(time) = policy.start_time_ms {
        json["start_time_ms"] = time.into();
    }
    if let Some(group) = policy.start_group {
        json["start_group"] = group.into();
    }
    json
}

fn status(status: jobs_v1::QueueStatus) -> Value {
    json!({
        "ready": status.ready,
        "running": status.running,
        "delayed": status.delayed,
        "waiting": status.waiting,
        "dead": status.dead,
        "oldest_age_ms": status.oldest_age_ms,
        "oldest_ready_ms": status.oldest_ready_ms,
        "idle_ms": status.idle_ms,
        "full": status.full,
        "lost": status.lost,
        "lost_at_ms": status.lost_at_ms,
        "unreadable": status.unreadable,
    })
}

fn problem(error: v1::Error) -> Value {
    Problem::from(error).to_json()
}
