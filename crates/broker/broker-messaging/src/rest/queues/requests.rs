//! Decodes the requests about queues. Their values are checked by the service, as for gRPC.

use semel_proto::jobs_v1::{self, JobState, put_queue_request::Mode};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::rest::{
    batch::{self, RecordCount},
    json_input::{BoundedList, object},
    parameters::Parameters,
    problem::Problem,
};

/// Of receipts, of outputs, and of ids.
const ITEMS_MAX: usize = 10_000;
const TOPICS_MAX: usize = 100;

type Objects<'a> = Option<BoundedList<&'a RawValue, ITEMS_MAX>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PutJson<'a> {
    #[serde(borrow)]
    policy: Option<&'a RawValue>,
    mode: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PolicyJson {
    topics: Option<BoundedList<String, TOPICS_MAX>>,
    skip_existing: Option<bool>,
    start_time_ms: Option<i64>,
    start_group: Option<String>,
    lease_ms: Option<i64>,
    max_attempts: Option<i32>,
    min_backoff_ms: Option<i64>,
    max_backoff_ms: Option<i64>,
    order_by_key: Option<bool>,
    dead_blocks_key: Option<bool>,
    max_running: Option<i64>,
    max_unfinished: Option<i64>,
    max_unfinished_bytes: Option<i64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReceiveJson {
    max_jobs: Option<i32>,
    wait_ms: Option<i32>,
    lease_ms: Option<i64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SettleJson<'a> {
    #[serde(borrow)]
    acks: Objects<'a>,
    #[serde(borrow)]
    nacks: Objects<'a>,
    #[serde(borrow)]
    extensions: Objects<'a>,
    #[serde(borrow)]
    releases: Objects<'a>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AckJson<'a> {
    receipt: String,
    #[serde(borrow)]
    outputs: Objects<'a>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NackJson {
    receipt: String,
    error: Option<String>,
    delay_ms: Option<i64>,
    dead: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExtensionJson {
    receipt: String,
    lease_ms: Option<i64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReleaseJson {
    receipt: String,
    delay_ms: Option<i64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DeadJobsJson {
    ids: Option<BoundedList<String, ITEMS_MAX>>,
    all: Option<bool>,
}

pub(super) fn put(queue: String, body: &[u8]) -> Result<jobs_v1::PutQueueRequest, String> {
    let PutJson { policy, mode } = object(body)?;
    let mode = match mode.as_deref() {
        None => Mode::Unspecified,
        Some("create") => Mode::Create,
        Some("alter") => Mode::Alter,
        Some(_) => return Err("mode must be create or alter".to_owned()),
    };
    let json: PolicyJson =
        object(policy.map_or("{}", RawValue::get).as_bytes()).map_err(|why| format!("policy: {why}"))?;
    let policy = jobs_v1::Policy {
        topics: json.topics.unwrap_or_default().0,
        skip_existing: json.skip_existing,
        start_time_ms: json.start_time_ms,
        start_group: json.start_group,
        lease_ms: json.lease_ms,
        max_attempts: json.max_attempts,
        min_backoff_ms: json.min_backoff_ms,
        max_backoff_ms: json.max_backoff_ms,
        order_by_key: json.order_by_key,
        dead_blocks_key: json.dead_blocks_key,
        max_running: json.max_running,
        max_unfinished: json.max_unfinished,
        max_unfinished_bytes: json.max_unfinished_bytes,
    };
    Ok(jobs_v1::PutQueueRequest { queue, policy: Some(policy), mode: mode.into() })
}

pub(super) fn list_jobs(queue: String, parameters: &Parameters) -> Result<jobs_v1::ListJobsRequest, Problem> {
    let state = match parameters.text("state")? {
        None => JobState::Unspecified,
        Some("ready") => JobState::Ready,
        Some("running") => JobState::Running,
        Some("delayed") => JobState::Delayed,
        Some("waiting") => JobState::Waiting,
        Some("dead") => JobState::Dead,
        Some(_) => return Err(Problem::invalid("state must be ready, running, delayed, waiting or dead")),
    };
    Ok(jobs_v1::ListJobsRequest {
        queue,
        state: state.into(),
        limit: parameters.number("limit", 1..=1000)?.unwrap_or_default(),
        page: parameters.text("page")?.unwrap_or_default().to_owned(),
        with_records: parameters.choice("with_records", [("false", false), ("true", true)])?,
        id: parameters.text("id")?.unwrap_or_default().to_owned(),
    })
}

pub(super) fn receive(queue: String, body: &[u8]) -> Result<jobs_v1::ReceiveRequest, String> {
    let ReceiveJson { max_jobs, wait_ms, lease_ms } = object(body)?;
    Ok(jobs_v1::ReceiveRequest {
        queue,
        max_jobs: max_jobs.unwrap_or_default(),
        wait_ms,
        lease_ms: lease_ms.unwrap_or_default(),
    })
}

pub(super) fn settle(queue: String, body: &[u8]) -> Result<jobs_v1::SettleRequest, String> {
    let (json, mut count): (SettleJson<'_>, _) = (object(body)?, RecordCount::default());
    let acks = each("acks", json.acks, |json| {
        let AckJson { receipt, outputs } = object(json.get().as_bytes())?;
        Ok(jobs_v1::Ack {
            receipt,
            outputs: each("outputs", outputs, |json| batch::output(json, &mut count))?,
        })
    })?;
    let nacks = each("nacks", json.nacks, |json| {
        let NackJson { receipt, error, delay_ms, dead } = object(json.get().as_bytes())?;
        Ok(jobs_v1::Nack {
            receipt,
            error: error.unwrap_or_default(),
            delay_ms,
            dead: dead.unwrap_or_default(),
        })
    })?;
    let extensions = each("extensions", json.extensions, |json| {
        let ExtensionJson { receipt, lease_ms } = object(json.get().as_bytes())?;
        Ok(jobs_v1::Extension { receipt, lease_ms: lease_ms.unwrap_or_default() })
    })?;
    let releases = each("releases", json.releases, |json| {
        let ReleaseJson { receipt, delay_ms } = object(json.get().as_bytes())?;
        Ok(jobs_v1::Release { receipt, delay_ms: delay_ms.unwrap_or_default() })
    })?;
    Ok(jobs_v1::SettleRequest { queue, acks, nacks, extensions, releases })
}

pub(super) fn redrive(queue: String, body: &[u8]) -> Result<jobs_v1::RedriveRequest, String> {
    let DeadJobsJson { ids, all } = object(body)?;
    Ok(jobs_v1::RedriveRequest { queue, ids: ids.unwrap_or_default().0, all: all.unwrap_or_default() })
}

pub(super) fn discard(queue: String, body: &[u8]) -> Result<jobs_v1::DiscardRequest, String> {
    redrive(queue, body).map(|jobs_v1::RedriveRequest { queue, ids, all }| jobs_v1::DiscardRequest {
        queue,
        ids,
        all,
    })
}

/// Decodes the list in the field `name`. An error says which element it is about.
fn each<T>(
    name: &str,
    list: Objects<'_>,
    mut decode: impl FnMut(&RawValue) -> Result<T, String>,
) -> Result<Vec<T>, String> {
    let elements = list.unwrap_or_default().0.into_iter().enumerate();
    elements.map(|(index, json)| decode(json).map_err(|why| format!("{name}[{index}]: {why}"))).collect()
}
