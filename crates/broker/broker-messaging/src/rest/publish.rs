//! Publishing one record, or a batch.

use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use hyper::{HeaderMap, StatusCode};
use semel_broker_ops::QuotaKind;
use semel_node::transport::http::RequestBody;
use semel_proto::v1;
use semel_runtime::budget::Share;
use serde::Serialize;
use tokio::time::{Instant, timeout};

use crate::{
    Conditions,
    rest::{
        batch::{self, record_header},
        headers::{idempotency_key, is_conditional, refuse_encodings},
        parameters::{Parameters, single_header},
        problem::Problem,
        request::ApiRequest,
        response::{json_line, json_response},
        route::Operation,
        webhook,
    },
};

const TIMEOUT_MS: u64 = 10_000;
const TIMEOUT_MS_MAX: u64 = 120_000;
const TOPIC_BYTES_MAX: usize = 249;
/// About the JSON of one [`Stored`].
const RESULT_BYTES: usize = 128;

#[derive(Serialize)]
struct Stored {
    topic: String,
    partition: i32,
    offset: i64,
    duplicate: bool,
}

#[derive(Serialize)]
struct StoredBatch {
    results: Vec<Stored>,
}

pub(crate) async fn serve(
    request: &ApiRequest,
    operation: Operation,
    headers: &HeaderMap,
    body: &mut RequestBody,
    memory: &Share,
) -> Result<Response, Problem> {
    let ApiRequest { name: topic, parameters, call, .. } = request;
    // Each record gets a copy of it.
    if topic.len() > TOPIC_BYTES_MAX {
        return Err(Problem::invalid(format!("a topic's name has at most {TOPIC_BYTES_MAX} characters")));
    }
    refuse_encodings(headers)?;
    if is_conditional(headers) {
        return Err(Problem::invalid(
            "conditional headers are not supported: use the parameter expected_offset",
        ));
    }
    let key = single_header(headers, "Idempotency-Key")?.map(idempotency_key).transpose()?;
    let time_limit =
        Duration::from_millis(parameters.number("timeout_ms", 1..=TIMEOUT_MS_MAX)?.unwrap_or(TIMEOUT_MS));
    let expected_offset = parameters.number("expected_offset", 0..=i64::MAX)?;
    let partition = match expected_offset {
        Some(_) => Some(request.required_partition().await?),
        None => parameters.partition()?,
    };
    let template = v1::PublishRecord { topic: topic.clone(), partition, ..Default::default() };
    let settings = call.webhook_settings(topic).await?;
    webhook::check(&settings)?;
    // Before anything is sent, so that the refusal can invite a retry.
    timeout(time_limit, call.quotas().throttle(call.context(), QuotaKind::Produce)).await.map_err(|_| {
        Problem::new(
            StatusCode::TOO_MANY_REQUESTS,
            "THROTTLING_QUOTA_EXCEEDED",
            "the client is over its quota",
        )
    })?;

    let mut held = memory.charge(0);
    let body = body.read(&mut held).await?;
    let (records, request_key) = if operation == Operation::PublishBatch {
        request.await_response_memory(time_limit).await?;
        if !held.try_grow(batch::decoded_bytes_max(body.len())) {
            return Err(Problem::out_of_memory());
        }
        let has_key = key.is_some();
        let records = request.compute(body.len(), move || batch::parse(&body, &template, has_key)).await??;
        if webhook::requires_key(&settings) && !has_key {
            webhook::check_batch(&records)?;
        }
        (records, key)
    } else {
        let idempotency_key = if webhook::requires_key(&settings) {
            let (setting, headers, body) = (settings.key.clone(), headers.clone(), body.clone());
            request.compute(body.len(), move || webhook::key_of(&setting, &headers, &body, key)).await??
        } else {
            key.unwrap_or_default()
        };
        let mut record = with_parameters(
            v1::PublishRecord { value: Some(body), idempotency_key, ..template },
            parameters,
        )?;
        record.headers.extend(webhook::kept_headers(&settings.headers, headers));
        (vec![record], None)
    };
    let conditions = Conditions { request_key: request_key.as_deref(), expected_offset };
    let results = call.publish(records, conditions, Instant::now() + time_limit).await?;
    let json = request.compute(results.len() * RESULT_BYTES, move || encode(operation, results)).await??;
    Ok(json_response(request.charged(json)))
}

fn encode(operation: Operation, results: Vec<v1::PublishResult>) -> serde_json::Result<Vec<u8>> {
    let stored = |v1::PublishResult { topic, partition, offset, duplicate }| Stored {
        topic,
        partition,
        offset,
        duplicate,
    };
    let mut results = results.into_iter().map(stored);
    match operation {
        Operation::PublishBatch => json_line(&StoredBatch { results: results.collect() }),
        _ => json_line(&results.next()),
    }
}

fn with_parameters(record: v1::PublishRecord, parameters: &Parameters) -> Result<v1::PublishRecord, Problem> {
    let header = |pair: &Bytes| {
        let name = pair.iter().position(|byte| *byte == b':').and_then(|at| str::from_utf8(&pair[..at]).ok());
        let name = name.ok_or_else(|| Problem::invalid("header must be NAME:VALUE, with a name in UTF-8"))?;
        record_header(name.to_owned(), Some(pair.slice(name.len() + 1..))).map_err(Problem::invalid)
    };
    Ok(v1::PublishRecord {
        key: parameters.get("key").cloned(),
        headers: parameters.all("header").map(header).collect::<Result<_, _>>()?,
        timestamp_ms: parameters.number("timestamp_ms", 0..=i64::MAX)?,
        ..record
    })
}
