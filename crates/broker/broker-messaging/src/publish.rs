//! Publish.

use std::time::Duration;

use semel_messaging::publish::{Batching, PublishShape, WritePlan};
use semel_proto::v1::{self, Error, ErrorCode};
use semel_record::idempotency::EXPECTED_OFFSET;
use tokio::time::Instant;
use tonic::Status;

use crate::{
    append::Effects,
    call::Call,
    error::{Failed, invalid},
    placement::{Purpose, check, place},
    producer, request_key,
    transaction::{ResultCheck, transact},
};

/// How long a call without a deadline is tried.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long one with a later deadline is tried: it holds memory meanwhile.
const TIMEOUT_MAX: Duration = Duration::from_secs(120);

/// What an atomic request for one topic depends on as a whole.
#[derive(Clone, Copy, Debug, Default)]
pub struct Conditions<'a> {
    /// One idempotency key for all records, which have none of their own.
    pub request_key: Option<&'a str>,
    /// The offset that the first record must get. All records must name the same partition.
    pub expected_offset: Option<i64>,
}

/// Why records were not published.
#[derive(Debug)]
pub struct PublishError {
    /// The last error.
    pub error: Box<Error>,
    /// Whether the same request would store nothing twice.
    pub is_repeatable: bool,
}

pub(crate) async fn publish(
    call: &Call,
    request: v1::PublishRequest,
    callers_deadline: Option<Instant>,
) -> Result<v1::PublishResponse, Status> {
    let now = Instant::now();
    let deadline = callers_deadline.map_or(now + TIMEOUT, |deadline| deadline.min(now + TIMEOUT_MAX));
    let stored = publish_if(call, request, Conditions::default(), deadline).await;
    stored.map(|results| v1::PublishResponse { results }).map_err(|PublishError { error, is_repeatable }| {
        let error = *error;
        let is_late = callers_deadline.is_some_and(|deadline| Instant::now() >= deadline);
        Failed { error, is_repeatable, is_late }.into()
    })
}

pub(crate) async fn publish_if(
    call: &Call,
    mut request: v1::PublishRequest,
    conditions: Conditions<'_>,
    deadline: Instant,
) -> Result<Vec<v1::PublishResult>, PublishError> {
    for (index, record) in request.records.iter_mut().enumerate() {
        if let Some(key) = conditions.request_key {
            record.idempotency_key = request_key::of_record(key, index);
        }
        if let Some(first) = conditions.expected_offset {
            let value = Some(first.saturating_add(index as i64).to_string().into());
            record.headers.push(v1::Header { key: EXPECTED_OFFSET.to_owned(), value });
        }
    }
    let is_idempotent = request.records.iter().all(|record| !record.idempotency_key.is_empty());
    let effects = Effects::default();
    let stored = store(call, request, conditions, deadline, &effects).await;
    stored.map_err(|error| PublishError {
        error: Box::new(error),
        is_repeatable: is_idempotent || !effects.are_possible(),
    })
}

async fn store(
    call: &Call,
    v1::PublishRequest { records, atomic }: v1::PublishRequest,
    conditions: Conditions<'_>,
    deadline: Instant,
    effects: &Effects,
) -> Result<Vec<v1::PublishResult>, Error> {
    if records.is_empty() {
        return Err(invalid("there are no records to publish"));
    }
    let shape = PublishShape {
        is_atomic: atomic && records.len() > 1,
        is_conditional: conditions.expected_offset.is_some(),
        has_request_key: conditions.request_key.is_some(),
    };
    let partitions = place(call, check(call, records, Purpose::Publish)?, deadline).await?;
    let plan = shape.plan(|| matches!(&partitions[..], [only] if only.fit_one_batch()));
    if let Some(key) = conditions.request_key {
        Box::pin(request_key::look_up(call, key, &partitions, plan, deadline)).await?;
    }
    let append = |batching| producer::append(call, &partitions, batching, deadline, effects);
    match plan {
        WritePlan::Append(batching) => return append(batching).await,
        WritePlan::BatchOrTransaction => match append(Batching::Single).await {
            Err(error) if error.error_code() == ErrorCode::MessageTooLarge && !effects.are_possible() => {}
            result => return result,
        },
        WritePlan::Transaction => {}
    }
    let is_pinned = || partitions.iter().flat_map(|to| &to.records).any(|record| record.is_pinned);
    let check_results: ResultCheck = match shape.has_request_key {
        true if is_pinned() => request_key::check_pinned_results,
        true => request_key::check_results,
        false => |_| Ok(()),
    };
    transact(call, &partitions, None, check_results, deadline, effects).await
}
