//! Publish.

use std::time::Duration;

use semel_proto::v1::{self, Error, ErrorCode};
use tokio::time::Instant;
use tonic::Status;

use crate::{
    append::Effects,
    call::Call,
    error::{Failed, invalid},
    placement::{Purpose, check, place},
    producer,
    transaction::transact,
};

/// How long a call without a deadline is tried.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long one with a later deadline is tried: it holds memory meanwhile.
const TIMEOUT_MAX: Duration = Duration::from_secs(120);

pub(crate) async fn publish(
    call: &Call,
    request: v1::PublishRequest,
    callers_deadline: Option<Instant>,
) -> Result<v1::PublishResponse, Status> {
    let now = Instant::now();
    let deadline = callers_deadline.map_or(now + TIMEOUT, |deadline| deadline.min(now + TIMEOUT_MAX));
    let is_idempotent = request.records.iter().all(|record| !record.idempotency_key.is_empty());
    let effects = Effects::default();
    match store(call, request, deadline, &effects).await {
        Ok(results) => Ok(v1::PublishResponse { results }),
        Err(error) => Err(Status::from(Failed {
            error,
            is_repeatable: is_idempotent || !effects.are_possible(),
            is_late: callers_deadline.is_some_and(|deadline| Instant::now() >= deadline),
        })),
    }
}

async fn store(
    call: &Call,
    v1::PublishRequest { records, atomic }: v1::PublishRequest,
    deadline: Instant,
    effects: &Effects,
) -> Result<Vec<v1::PublishResult>, Error> {
    if records.is_empty() {
        return Err(invalid("there are no records to publish"));
    }
    let needs_transaction = atomic && records.len() > 1;
    let mut partitions = place(call, check(call, records, Purpose::Publish)?, deadline).await?;
    if needs_transaction
        && let [only] = &mut partitions[..]
        && only.fit_one_batch()
    {
        only.is_indivisible = true;
        match producer::append(call, &partitions, deadline, effects).await {
            // The topic takes only smaller batches.
            Err(error) if error.error_code() == ErrorCode::MessageTooLarge && !effects.are_possible() => {}
            result => return result,
        }
        partitions[0].is_indivisible = false;
    }
    if needs_transaction {
        transact(call, &partitions, None, deadline, effects).await
    } else {
        producer::append(call, &partitions, deadline, effects).await
    }
}
