//! The calls of `JobService`, as JSON.

mod requests;
mod responses;

use std::time::Duration;

use axum::response::Response;
use hyper::HeaderMap;
use semel_node::transport::http::RequestBody;
use semel_proto::{
    jobs_v1,
    v1::{Error, ErrorCode},
};
use semel_runtime::budget::{Permit, Share};

use crate::jobs::{leased_bytes, listed_bytes};
use crate::rest::{
    batch,
    headers::{is_conditional, refuse_encodings},
    problem::Problem,
    record_json::Encoding,
    request::ApiRequest,
    response::{json_line, json_response},
    route::QueueOperation,
};

const MEMORY_TIMEOUT: Duration = Duration::from_secs(10);
/// About the JSON of a queue, and of the result for a receipt.
const QUEUE_BYTES: usize = 1024;
const RESULT_BYTES: usize = 128;

/// `memory` counts the request's body.
pub(crate) async fn serve(
    request: &ApiRequest,
    operation: QueueOperation,
    headers: &HeaderMap,
    body: &mut RequestBody,
    memory: &Share,
) -> Result<Response, Problem> {
    refuse_encodings(headers)?;
    if is_conditional(headers) || headers.contains_key("Idempotency-Key") {
        return Err(Problem::invalid("conditional headers and Idempotency-Key do not apply to queues"));
    }
    let (jobs, queue, encoding) = (request.jobs(), request.name.clone(), Encoding::of(&request.parameters)?);
    request.await_response_memory(MEMORY_TIMEOUT).await?;
    let json = match operation {
        QueueOperation::List => {
            let described = jobs.describe_queues(jobs_v1::DescribeQueuesRequest::default()).await?.queues;
            request.compute(described.len() * QUEUE_BYTES, move || responses::queues(described)).await?
        }
        QueueOperation::Describe => {
            let mut described =
                jobs.describe_queues(jobs_v1::DescribeQueuesRequest { queues: vec![queue] }).await?;
            let missing = || Error::new(ErrorCode::UnknownServerError, "the queue was not described");
            json_line(&responses::queue(described.queues.pop().ok_or_else(missing)?))
        }
        QueueOperation::Put => {
            let (put, _memory) = parse(request, body, memory, requests::put).await?;
            responses::put(jobs.put_queue(put).await?)
        }
        QueueOperation::Delete => {
            jobs.delete_queue(jobs_v1::DeleteQueueRequest { queue }).await?;
            Ok(b"{}\n".to_vec())
        }
        QueueOperation::ListJobs => {
            let list = requests::list_jobs(queue, &request.parameters)?;
            let encoding = list.with_records.then_some(encoding);
            let listed = jobs.list_jobs(list).await?;
            let bytes = listed_bytes(&listed.jobs);
            let json = request.compute(bytes, move || responses::listed(listed, encoding)).await?;
            return Ok(json_response(request.charged_page(json?)));
        }
        QueueOperation::Receive => {
            // The body's memory is given back before the wait.
            let receive = parse(request, body, memory, requests::receive).await?.0;
            let leased = tokio::select! {
                biased;
                received = jobs.receive(receive) => received?.jobs,
                () = request.stop.cancelled() => Vec::new(),
            };
            let json =
                request.compute(leased_bytes(&leased), move || responses::leased(leased, encoding)).await?;
            return Ok(json_response(request.charged_page(json?)));
        }
        QueueOperation::Settle => {
            let (settle, _memory) = parse(request, body, memory, requests::settle).await?;
            let results = jobs.settle(settle).await?.results;
            request.compute(results.len() * RESULT_BYTES, move || responses::settled(results)).await?
        }
        QueueOperation::Redrive => {
            let (redrive, _memory) = parse(request, body, memory, requests::redrive).await?;
            responses::count(jobs.redrive(redrive).await?.jobs)
        }
        QueueOperation::Discard => {
            let (discard, _memory) = parse(request, body, memory, requests::discard).await?;
            responses::count(jobs.discard(discard).await?.jobs)
        }
    };
    Ok(json_response(request.charged(json?)))
}

/// The body as a request for the queue in the path, and the memory that it takes.
async fn parse<T: Send + 'static>(
    request: &ApiRequest,
    body: &mut RequestBody,
    memory: &Share,
    decode: fn(String, &[u8]) -> Result<T, String>,
) -> Result<(T, Permit), Problem> {
    let mut held = memory.charge(0);
    let body = body.read(&mut held).await?;
    if !held.try_grow(batch::decoded_bytes_max(body.len())) {
        return Err(Problem::out_of_memory());
    }
    let (queue, length) = (request.name.clone(), body.len());
    let decoded = move || decode(queue, if body.trim_ascii().is_empty() { b"{}" } else { &body });
    let invalid = |why| Problem::invalid(format!("the body is invalid: {why}"));
    Ok((request.compute(length, decoded).await?.map_err(invalid)?, held))
}
