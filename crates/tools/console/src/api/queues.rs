//! Work queues, their jobs, and what becomes of dead ones.

use axum::{
    Json,
    response::{IntoResponse as _, Response},
};
use semel_client::jobs_v1::{self, JobDescription, JobState, Queue};
use semel_schema::frame::{KEY_HEADER, VALUE_HEADER};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    error::{Failure, Reply, Result},
    extract::{Body, Caller, Params, confirmed},
    memory::{self, ENCODING_BYTES},
    page::{Paging, given, merged},
    records::record::{Data, Header, PREVIEW_BYTES, WHOLE_BYTES_MAX},
    schemas::decode::Schemas,
};

const JOBS_PER_PAGE: i32 = 50;
/// The headers of an open job that are shown.
const HEADERS_MAX: usize = 200;

#[derive(Debug, Deserialize)]
pub(crate) struct Named {
    name: String,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Listing {
    name: String,
    state: Option<State>,
    #[serde(default)]
    page: String,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum State {
    Ready = JobState::Ready as isize,
    Running = JobState::Running as isize,
    Delayed = JobState::Delayed as isize,
    Waiting = JobState::Waiting as isize,
    Dead = JobState::Dead as isize,
}

#[derive(Debug, Deserialize)]
pub(crate) struct JobId {
    name: String,
    id: String,
}

/// Dead jobs. The cluster refuses both `ids` and `all`, and neither.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Selection {
    name: String,
    confirm: String,
    #[serde(default)]
    ids: Vec<String>,
    #[serde(default)]
    all: bool,
}

pub(crate) async fn list(Caller(session): Caller, Params(paging): Params<Paging>) -> Reply {
    let queues =
        session.cluster.admin().describe_queues(jobs_v1::DescribeQueuesRequest::default()).await?.queues;
    Ok(Json(paging.of(queues, |queue| &queue.name, row)))
}

pub(crate) async fn describe(Caller(session): Caller, Params(Named { name }): Params<Named>) -> Reply {
    let request = jobs_v1::DescribeQueuesRequest { queues: vec![name.clone()] };
    let queue = session.cluster.admin().describe_queues(request).await?.queues.pop();
    let queue = queue.ok_or_else(|| Failure::not_found(format!("queue {name} does not exist")))?;
    let policy = queue.policy.clone().unwrap_or_default();
    let policy = json!({
        "skipExisting": policy.skip_existing(),
        "startTimeMs": policy.start_time_ms,
        "startGroup": policy.start_group,
        "leaseMs": policy.lease_ms(),
        "maxAttempts": policy.max_attempts(),
        "minBackoffMs": policy.min_backoff_ms(),
        "maxBackoffMs": policy.max_backoff_ms(),
        "orderByKey": policy.order_by_key(),
        "deadBlocksKey": policy.dead_blocks_key(),
        "maxRunning": policy.max_running(),
        "maxUnfinished": policy.max_unfinished(),
        "maxUnfinishedBytes": policy.max_unfinished_bytes(),
    });
    Ok(Json(merged(row(&queue), json!({"policy": policy}))))
}

pub(crate) async fn jobs(
    Caller(session): Caller,
    schemas: Schemas,
    Params(listing): Params<Listing>,
) -> Reply {
    let request = jobs_v1::ListJobsRequest {
        queue: listing.name,
        state: listing.state.map_or(JobState::Unspecified.into(), |state| state as i32),
        limit: JOBS_PER_PAGE,
        page: listing.page,
        with_records: true,
        ..Default::default()
    };
    let (page, mut rows) = (session.cluster.admin().list_jobs(request).await?, Vec::new());
    for job in &page.jobs {
        rows.push(job_row(&schemas, job, PREVIEW_BYTES).await);
    }
    Ok(Json(json!({"rows": rows, "nextPage": given(&page.next_page)})))
}

pub(crate) async fn job(
    Caller(session): Caller,
    schemas: Schemas,
    Params(JobId { name, id }): Params<JobId>,
) -> Result<Response> {
    let request =
        jobs_v1::ListJobsRequest { queue: name, id: id.clone(), with_records: true, ..Default::default() };
    let job = session.cluster.admin().list_jobs(request).await?.jobs.into_iter().find(|job| job.id == id);
    let job = job.ok_or_else(|| Failure::not_found(format!("there is no unfinished job {id}")))?;
    let _room = memory::of(&session).acquire(ENCODING_BYTES).await;
    let headers = job.record.iter().flat_map(|record| &record.headers);
    let shown: Vec<_> = headers
        .clone()
        .take(HEADERS_MAX)
        .map(|one| Header {
            key: one.key.clone(),
            value: one.value.as_ref().map(|bytes| Data::new(bytes, PREVIEW_BYTES)),
        })
        .collect();
    let more = json!({"headers": shown, "headerCount": headers.count()});
    Ok(Json(merged(job_row(&schemas, &job, WHOLE_BYTES_MAX).await, more)).into_response())
}

pub(crate) async fn redrive(Caller(session): Caller, Body(selection): Body<Selection>) -> Reply {
    let Selection { name, confirm, ids, all } = selection;
    confirmed(&name, &confirm)?;
    let done =
        session.cluster.admin().redrive_jobs(jobs_v1::RedriveRequest { queue: name, ids, all }).await?;
    Ok(Json(json!({"jobs": done.jobs})))
}

pub(crate) async fn discard(Caller(session): Caller, Body(selection): Body<Selection>) -> Reply {
    let Selection { name, confirm, ids, all } = selection;
    confirmed(&name, &confirm)?;
    let done =
        session.cluster.admin().discard_jobs(jobs_v1::DiscardRequest { queue: name, ids, all }).await?;
    Ok(Json(json!({"jobs": done.jobs})))
}

fn row(queue: &Queue) -> Value {
    let status = queue.status.as_ref().map(|status| {
        json!({
            "ready": status.ready,
            "running": status.running,
            "delayed": status.delayed,
            "waiting": status.waiting,
            "dead": status.dead,
            "oldestAgeMs": Some(status.oldest_age_ms).filter(|age| *age > 0),
            "full": given(&status.full),
        })
    });
    json!({
        "name": queue.name,
        "topics": queue.policy.iter().flat_map(|policy| &policy.topics).collect::<Vec<_>>(),
        "broker": Some(queue.broker_id).filter(|id| *id >= 0),
        "error": queue.error.as_ref().map(|error| &error.message),
        "status": status,
    })
}

/// With at most `bytes_max` bytes of its key and of its value.
async fn job_row(schemas: &Schemas, job: &JobDescription, bytes_max: usize) -> Value {
    let record = job.record.as_ref();
    let header = |name: &str| record?.headers.iter().rfind(|header| header.key == name)?.value.as_deref();
    let key = schemas.data(record.and_then(|it| it.key.as_deref()), header(KEY_HEADER), bytes_max).await;
    let value =
        schemas.data(record.and_then(|it| it.value.as_deref()), header(VALUE_HEADER), bytes_max).await;
    json!({
        "id": job.id,
        "state": job.state().as_str_name().trim_start_matches("JOB_STATE_").to_ascii_lowercase(),
        "failures": job.failures,
        "lastError": given(&job.last_error),
        "time": Some(job.time_ms).filter(|time| *time > 0),
        "timestamp": record.map(|record| record.timestamp_ms),
        "key": key,
        "value": value,
    })
}
