//! Checks of JobService's requests, and conversions between its messages and the core's types.

use std::ops::RangeInclusive;

use bytes::Bytes;
use prost::Message as _;
use semel_messaging::queue::{JobEntry, JobId, JobState, Lease, Outcome, QueueStatus, Receipt};
use semel_metadata::{
    ClusterImage,
    queue::{DELAY_MS, LEASE_MS, QueuePolicy, Start},
    version::SAFE_DEFAULTS,
};
use semel_model::{Offset, TopicId};
use semel_proto::{
    jobs_v1 as jobs,
    v1::{self, Error},
};
use twox_hash::XxHash3_64;

use super::{owner::SettleResult, room::job_bytes};
use crate::error::invalid;

/// The receipts of one Settle, or the ids of one Redrive.
const ITEMS_MAX: usize = 10_000;
/// In the order of [`JobState`].
const STATES: [(JobState, jobs::JobState); 5] = [
    (JobState::Ready, jobs::JobState::Ready),
    (JobState::Running, jobs::JobState::Running),
    (JobState::Delayed, jobs::JobState::Delayed),
    (JobState::Waiting, jobs::JobState::Waiting),
    (JobState::Dead, jobs::JobState::Dead),
];

/// A ListJobs request that is well-formed.
pub(super) struct JobFilter {
    pub(super) state: Option<JobState>,
    pub(super) id: Option<JobId>,
    pub(super) after: u64,
    pub(super) limit: usize,
    pub(super) with_records: bool,
}

pub(super) fn check_receive(request: &jobs::ReceiveRequest) -> Result<(), Error> {
    within("max_jobs", request.max_jobs.into(), 0..=1000)?;
    within("wait_ms", request.wait_ms().into(), 0..=60_000)?;
    check_lease(request.lease_ms)
}

/// Checks the request as a whole, before any of it takes effect.
pub(super) fn check_settle(request: &jobs::SettleRequest) -> Result<(), Error> {
    if !(1..=ITEMS_MAX).contains(&receipts(request).count()) {
        return Err(invalid(format!(
            "a request must have 1 to {ITEMS_MAX} acks, nacks, extensions and releases"
        )));
    }
    receipts(request).try_for_each(|text| receipt(&request.queue, text).map(drop))?;
    if request.nacks.iter().any(|nack| nack.dead && nack.delay_ms.is_some()) {
        return Err(invalid("a nack cannot have both dead and delay_ms"));
    }
    let mut delays =
        request.nacks.iter().map(jobs::Nack::delay_ms).chain(request.releases.iter().map(|one| one.delay_ms));
    delays.try_for_each(|delay| within("delay_ms", delay, DELAY_MS))?;
    request.extensions.iter().try_for_each(|one| check_lease(one.lease_ms))
}

/// A receipt names its queue, as any other would take it for that of a finished job. Also returns what follows: see [`log_suffix`].
pub(super) fn receipt<'a>(queue: &str, text: &'a str) -> Result<(Receipt, &'a str), Error> {
    let parsed = text.split_once('/').filter(|(own, _)| *own == queue).and_then(|(_, rest)| {
        let (receipt, suffix) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        Some((receipt.parse().ok()?, suffix))
    });
    parsed.ok_or_else(|| {
        invalid(format!("{:?} is not a receipt of the queue {:?}", shortened(text), shortened(queue)))
    })
}

/// Ends a queue's receipts, and changes when the queue is restored or created again. Empty while a broker of the previous release may
/// have to read them.
pub(super) fn log_suffix(image: &ClusterImage, state: TopicId) -> String {
    if image.metadata_version() < SAFE_DEFAULTS {
        return String::new();
    }
    format!("/{:08x}", u128::from_be_bytes(image.lineage(state).log_id.to_bytes()) as u32)
}

/// In the order of the results.
pub(super) fn receipts(request: &jobs::SettleRequest) -> impl Iterator<Item = &str> {
    let jobs::SettleRequest { acks, nacks, extensions, releases, .. } = request;
    let (acks, nacks) = (acks.iter().map(|one| &*one.receipt), nacks.iter().map(|one| &*one.receipt));
    acks.chain(nacks)
        .chain(extensions.iter().map(|one| &*one.receipt))
        .chain(releases.iter().map(|one| &*one.receipt))
}

pub(super) fn filter(request: &jobs::ListJobsRequest) -> Result<JobFilter, Error> {
    within("limit", request.limit.into(), 0..=1000)?;
    within("state", request.state.into(), 0..=STATES.len() as i64)?;
    let page = if request.page.is_empty() { Ok(0) } else { u64::from_str_radix(&request.page, 16) };
    Ok(JobFilter {
        state: STATES.iter().find(|(_, state)| *state == request.state()).map(|(state, _)| *state),
        id: (!request.id.is_empty()).then(|| job_id(&request.id)).transpose()?,
        after: page.map_err(|_| invalid("page must be the next_page of a response"))?,
        limit: if request.limit == 0 { 100 } else { request.limit as usize },
        with_records: request.with_records,
    })
}

/// The jobs that a Redrive or Discard names; `None` for all.
pub(super) fn selection(ids: &[String], all: bool) -> Result<Option<Vec<JobId>>, Error> {
    if all != ids.is_empty() || ids.len() > ITEMS_MAX {
        return Err(invalid(format!("give either all, or 1 to {ITEMS_MAX} ids")));
    }
    (!all).then(|| ids.iter().map(|id| job_id(id)).collect()).transpose()
}

/// A policy with the fields that a request sets.
pub(super) fn merged(policy: &QueuePolicy, asked: &jobs::Policy) -> Result<QueuePolicy, Error> {
    let mut topics = if asked.topics.is_empty() { policy.topics.clone() } else { asked.topics.clone() };
    topics.sort_unstable();
    topics.dedup();
    let adds_topics = topics.iter().any(|topic| !policy.topics.contains(topic));
    let start = match (asked.skip_existing, asked.start_time_ms, &asked.start_group) {
        // What an earlier request has said of existing records does not apply to another topic.
        (None, None, None) if !adds_topics => policy.start.clone(),
        (None | Some(false), None, None) => Start::Earliest,
        (Some(true), None, None) => Start::Latest,
        (None | Some(false), Some(time), None) => Start::Time(semel_model::Timestamp(time)),
        (None | Some(false), None, Some(group)) => Start::Group(group.clone()),
        _ => return Err(invalid("give at most one of skip_existing, start_time_ms and start_group")),
    };
    // Giving one end of the backoff moves the other out of its way.
    let min_backoff_ms = asked
        .min_backoff_ms
        .unwrap_or(policy.min_backoff_ms.min(asked.max_backoff_ms.unwrap_or(i64::MAX)).max(1));
    let merged = QueuePolicy {
        topics,
        start,
        lease_ms: asked.lease_ms.unwrap_or(policy.lease_ms),
        max_attempts: asked.max_attempts.map_or(policy.max_attempts, i64::from),
        min_backoff_ms,
        max_backoff_ms: asked.max_backoff_ms.unwrap_or(policy.max_backoff_ms.max(min_backoff_ms)),
        order_by_key: asked.order_by_key.unwrap_or(policy.order_by_key),
        dead_blocks_key: asked.dead_blocks_key.unwrap_or(policy.dead_blocks_key),
        max_running: asked.max_running.unwrap_or(policy.max_running),
        max_unfinished: asked.max_unfinished.unwrap_or(policy.max_unfinished),
        max_unfinished_bytes: asked.max_unfinished_bytes.unwrap_or(policy.max_unfinished_bytes),
        keys_by_name: policy.keys_by_name,
        creator: policy.creator.clone(),
    };
    merged.validate().map_err(invalid).map(|()| merged)
}

pub(super) fn policy(policy: &QueuePolicy) -> jobs::Policy {
    jobs::Policy {
        topics: policy.topics.clone(),
        skip_existing: Some(policy.start == Start::Latest),
        start_time_ms: if let Start::Time(time) = policy.start { Some(time.get()) } else { None },
        start_group: if let Start::Group(id) = &policy.start { Some(id.clone()) } else { None },
        lease_ms: Some(policy.lease_ms),
        max_attempts: policy.max_attempts.try_into().ok(),
        min_backoff_ms: Some(policy.min_backoff_ms),
        max_backoff_ms: Some(policy.max_backoff_ms),
        order_by_key: Some(policy.order_by_key),
        dead_blocks_key: Some(policy.dead_blocks_key),
        max_running: Some(policy.max_running),
        max_unfinished: Some(policy.max_unfinished),
        max_unfinished_bytes: Some(policy.max_unfinished_bytes),
    }
}

pub(super) fn status(status: &QueueStatus, unreadable: Vec<String>) -> jobs::QueueStatus {
    let &QueueStatus {
        jobs: [ready, running, delayed, waiting, dead],
        oldest_age_ms,
        oldest_ready_ms,
        idle_ms,
        full,
        lost,
        lost_at_ms,
    } = status;
    let full = full.map(|full| full.to_string()).unwrap_or_default();
    jobs::QueueStatus {
        ready,
        running,
        delayed,
        waiting,
        dead,
        oldest_age_ms,
        oldest_ready_ms,
        idle_ms,
        full,
        lost,
        lost_at_ms,
        unreadable,
    }
}

pub(super) fn job(queue: &str, key_scope: &[u8], log_suffix: &str, lease: Lease) -> jobs::Job {
    let Lease { receipt, topic, partition, offset, attempt, lease_ms, record } = lease;
    let (id, record) = received((topic, partition.partition.get(), offset), Some(record));
    // With the timestamp, as a restored topic may give an offset to another record.
    let numbers = [partition.partition.get().into(), offset.get(), record.timestamp_ms].map(i64::to_be_bytes);
    let name = [key_scope, &partition.topic.to_bytes(), numbers.as_flattened()].concat();
    let [high, low] = [0, 1].map(|seed| XxHash3_64::oneshot_with_seed(seed, &name));
    // As a UUID of version 8, which some payment services insist on.
    let (version, variant) = (0x8000 | high & 0xfff, 0x8000 | low >> 50);
    let idempotency_key = format!(
        "{:08x}-{:04x}-{version:04x}-{variant:04x}-{:012x}",
        high >> 32,
        high >> 16 & 0xffff,
        low << 16 >> 16
    );
    jobs::Job {
        id,
        receipt: format!("{queue}/{receipt}{log_suffix}"),
        attempt: attempt.cast_signed(),
        lease_ms,
        record: Some(record),
        idempotency_key,
    }
}

pub(super) fn description(entry: JobEntry, error: &[u8], record: Option<Bytes>) -> jobs::JobDescription {
    let (id, record) = received(entry.id, record);
    jobs::JobDescription {
        id,
        state: STATES[entry.state as usize].1.into(),
        failures: entry.failures.into(),
        last_error: String::from_utf8_lossy(error).into_owned(),
        time_ms: entry.at,
        record: Some(v1::ReceivedRecord { timestamp_ms: entry.timestamp, ..record }),
    }
}

/// About the size of a response with these jobs.
pub(crate) fn leased_bytes(jobs: &[jobs::Job]) -> usize {
    jobs.iter().map(|job| job_bytes(job.record.as_ref())).sum()
}

/// About the size of a list of these jobs.
pub(crate) fn listed_bytes(jobs: &[jobs::JobDescription]) -> usize {
    jobs.iter().map(|job| job.last_error.len() + job_bytes(job.record.as_ref())).sum()
}

/// Gives jobs back that no worker has seen.
pub(super) fn releases(queue: &str, leased: Vec<jobs::Job>) -> jobs::SettleRequest {
    let releases =
        leased.into_iter().map(|job| jobs::Release { receipt: job.receipt, delay_ms: 0 }).collect();
    jobs::SettleRequest { queue: queue.to_owned(), releases, ..Default::default() }
}

pub(super) fn settle_result((receipt, (outcome, error)): (&str, SettleResult)) -> jobs::SettleResult {
    let outcome = match outcome {
        Outcome::Applied => jobs::Outcome::Applied,
        Outcome::AlreadyFinished => jobs::Outcome::AlreadyFinished,
        Outcome::LeaseLost => jobs::Outcome::LeaseLost,
        Outcome::OutputRefused => jobs::Outcome::OutputRefused,
        Outcome::Retry => jobs::Outcome::Retry,
    };
    let pending = || {
        Error::new(
            v1::ErrorCode::ConcurrentTransactions,
            "an earlier acknowledgement of the job is being committed",
        )
    };
    let error = error.or_else(|| (outcome == jobs::Outcome::Retry).then(pending));
    jobs::SettleResult { receipt: receipt.to_owned(), outcome: outcome.into(), error }
}

/// An error travels in a header, so it does not repeat long input.
pub(super) fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(255)]
}

/// A job's id as text, and its record.
fn received((topic, partition, offset): JobId, content: Option<Bytes>) -> (String, v1::ReceivedRecord) {
    let record = content.map(|content| {
        v1::Record::decode(content).expect("an owner has encoded it, and its batch has a checksum")
    });
    let v1::Record { key, value, headers, timestamp_ms, .. } = record.unwrap_or_default();
    let id = format!("{topic}/{partition}/{offset}");
    let position = Some(v1::RecordPosition { topic, partition, offset: offset.get() });
    (id, v1::ReceivedRecord { position, key, value, headers, timestamp_ms: timestamp_ms.unwrap_or(-1) })
}

fn job_id(text: &str) -> Result<JobId, Error> {
    let parse = || {
        let [topic, partition, offset] = text.splitn(3, '/').collect::<Vec<_>>().try_into().ok()?;
        Some((topic.to_owned(), partition.parse().ok()?, Offset(offset.parse().ok()?)))
    };
    parse().ok_or_else(|| {
        invalid(format!("{:?} is not a job's id, which is TOPIC/PARTITION/OFFSET", shortened(text)))
    })
}

fn check_lease(millis: i64) -> Result<(), Error> {
    if millis == 0 { Ok(()) } else { within("lease_ms", millis, LEASE_MS) }
}

fn within(field: &str, value: i64, range: RangeInclusive<i64>) -> Result<(), Error> {
    let why = || invalid(format!("{field} must be from {} to {}, not {value}", range.start(), range.end()));
    range.contains(&value).then_some(()).ok_or_else(why)
}
