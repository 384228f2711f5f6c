//! Sequence errors that an earlier, retriable refusal has caused.
//!
//! The batches that were sent behind a refused one are out of order. Told so, clients fail their transaction or start a new epoch.
//! librdkafka does that in all its partitions, and sends batches again that are stored and unanswered.

use std::{collections::BTreeMap, time::Duration};

use semel_kafka_wire::ErrorCode;
use semel_model::ProducerId;
use semel_record::BatchHeader;

use crate::{Failure, schemas::registry_unavailable};

/// How long batches may still come that a producer had sent before it heard of a refusal.
const IN_FLIGHT: Duration = Duration::from_secs(5);
const RETRYING_MAX: usize = 1024;

/// When producers were last told to retry, on the monotonic clock.
#[derive(Default)]
pub(super) struct RetryingProducers {
    /// Each one, because the schema registry was unavailable.
    registry: BTreeMap<ProducerId, Duration>,
    /// Any of them, with KAFKA_STORAGE_ERROR.
    disk: Option<Duration>,
}

impl RetryingProducers {
    /// Notes a refusal by schema validation.
    pub(super) fn note(&mut self, header: &BatchHeader, refusal: &Failure, now: Duration) {
        self.registry.retain(|id, since| *id != header.producer_id && now < *since + IN_FLIGHT);
        if header.is_idempotent() && refusal.code.retriable() && self.registry.len() < RETRYING_MAX {
            self.registry.insert(header.producer_id, now);
        }
    }

    /// Notes a storage error, and makes a sequence error retriable if the registry or the disk caused it.
    pub(super) fn excuse(&mut self, id: ProducerId, failure: &mut Failure, now: Duration) {
        let is_recent = |since: &Duration| now < *since + IN_FLIGHT;
        let is_out_of_order = |failure: &Failure| failure.code == ErrorCode::OutOfOrderSequenceNumber;
        if is_out_of_order(failure) && self.registry.get(&id).is_some_and(is_recent) {
            *failure = registry_unavailable("an earlier batch of this producer could not be validated");
        }
        if failure.code == ErrorCode::KafkaStorageError {
            self.disk = Some(now);
        } else if is_out_of_order(failure) && self.disk.as_ref().is_some_and(is_recent) {
            *failure =
                Failure::new(ErrorCode::KafkaStorageError, "an earlier batch could not be written to disk");
        }
    }
}
