//! Schema validation of a produced batch, before the partition is locked.
//!
//! A lookup blocks the request, so later requests of the connection cannot overtake it. Faults take effect only under the lock, where
//! a retry of a stored batch can be recognized.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use semel_kafka_wire::ErrorCode;
use semel_metadata::config::broker::SEMEL_SCHEMA_REGISTRY_URL;
use semel_model::{ProducerId, Timestamp};
use semel_record::{BatchHeader, idempotency::Inspected};
use tokio::time::Instant;

use super::{Partition, admission::Writer, append::IN_FLIGHT};
use crate::{
    Failure, TopicSettings,
    schemas::{BatchValidation, SchemaFaults, registry_unavailable},
    wakeups::blocking,
};

const RETRYING_MAX: usize = 1024;

impl Partition {
    /// [`check_batch`](Self::check_batch), with the topic's schema validation in the same pass over the records.
    pub(super) fn check_with_schemas(
        &self,
        writer: Writer<'_>,
        records: &Bytes,
        settings: &TopicSettings,
        now: Timestamp,
    ) -> Result<(Inspected, Option<SchemaFaults>), Failure> {
        let Some((rules, validator)) = settings.schemas.zip(self.metrics.schemas.as_ref()) else {
            let inspected = self.check_batch(writer, records, settings, now, |_| {})?;
            let faults = settings.schemas.map(|_| SchemaFaults {
                unchecked: (0..inspected.batch.header.record_count).collect(),
                lookup_error: Some(format!("{} is not set on this broker", SEMEL_SCHEMA_REGISTRY_URL.name())),
                ..SchemaFaults::default()
            });
            return Ok((inspected, faults));
        };
        let (mut validation, mut is_valid) = (validator.begin(self.topic.as_str(), rules), true);
        let inspected = self.check_batch(writer, records, settings, now, |record| {
            is_valid = is_valid && validation.accepts(record);
        })?;
        if is_valid {
            return Ok((inspected, None));
        }
        // Decompressed again for each turn, so that a batch does not hold that memory while it waits for a turn or for the registry.
        let examine = |validation: &mut dyn BatchValidation| {
            self.metrics.slow_checks.run_in_steps(writer.principal, self.topic.as_str(), || {
                let began = Instant::now();
                let payload = inspected.batch.payload(&settings.limits(now).decode);
                payload.map(|all| validation.examine(&all, began)).transpose()
            })
        };
        let mut faults = examine(&mut *validation)??;
        if !faults.unchecked.is_empty() {
            let lookup = blocking(|| validation.look_up(writer.principal));
            faults = examine(&mut *validation)??;
            faults.lookup_error = lookup.err();
        }
        Ok((inspected, Some(faults)))
    }
}

/// When producers were last told to retry because the registry was unavailable.
///
/// The batches that they had sent behind that one are out of order. Told so, clients start a new epoch or fail their transaction.
#[derive(Default)]
pub(super) struct RetryingProducers(BTreeMap<ProducerId, Duration>);

impl RetryingProducers {
    pub(super) fn note(&mut self, header: &BatchHeader, refusal: &Failure, now: Duration) {
        self.0.retain(|id, since| *id != header.producer_id && now < *since + IN_FLIGHT);
        if header.is_idempotent() && refusal.code.retriable() && self.0.len() < RETRYING_MAX {
            self.0.insert(header.producer_id, now);
        }
    }

    /// Makes a sequence error retriable if the registry caused it.
    pub(super) fn excuse(&self, id: ProducerId, failure: &mut Failure, now: Duration) {
        if failure.code == ErrorCode::OutOfOrderSequenceNumber
            && self.0.get(&id).is_some_and(|since| now < *since + IN_FLIGHT)
        {
            *failure = registry_unavailable("an earlier batch of this producer could not be validated");
        }
    }
}
