//! A topic's rules for schema validation, and the interface of the validator that `broker-schemas` supplies.

use std::time::Duration;

use parking_lot::Mutex;
use semel_kafka_wire::ErrorCode;
use semel_metadata::config::{
    Effective, Key,
    topic::{
        SEMEL_KEY_SCHEMA_VALIDATION, SEMEL_KEY_SUBJECT_NAME_STRATEGY, SEMEL_VALUE_SCHEMA_VALIDATION,
        SEMEL_VALUE_SUBJECT_NAME_STRATEGY,
    },
};
use semel_record::{Payload, RecordView};
use semel_runtime::budget::Principal;
use tokio::time::Instant;

use crate::{Duplicate, Failure};

const VALIDATION_FAILED: &str = "SCHEMA_VALIDATION_FAILED";
/// Begins the message of a refusal for a failed lookup.
pub const REGISTRY_UNAVAILABLE: &str = "SCHEMA_REGISTRY_UNAVAILABLE";
/// The number of records that a refusal describes.
const DESCRIBED_MAX: usize = 100;
/// Longer than a lookup and a client's backoff together, so an outage is reported without gaps.
const OUTAGE_REPORTED_FOR: Duration = Duration::from_secs(15);

/// How a schema's subject is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    Topic,
    /// The record name.
    Record,
    /// `TOPIC-RECORD`.
    TopicRecord,
}

/// What a topic requires of its keys, or of its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaRule {
    /// The subject that must contain the schema.
    pub strategy: SubjectStrategy,
    /// Whether the payload must match the schema.
    pub checks_payload: bool,
}

/// The rules of a topic with validation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaRules {
    /// For keys.
    pub key: Option<SchemaRule>,
    /// For values.
    pub value: Option<SchemaRule>,
}

/// Validates batches against a schema registry.
pub trait SchemaValidator: Send + Sync {
    /// Begins the validation of one batch.
    fn begin<'a>(&'a self, topic: &'a str, rules: SchemaRules) -> Box<dyn BatchValidation + 'a>;
}

/// The validation of one batch.
pub trait BatchValidation {
    /// Whether cached schemas show that the record is valid. This is quick unless payloads are checked.
    /// After `false`, which can also mean that the turn is over, [`examine`](Self::examine) continues.
    fn accepts(&mut self, record: &RecordView<'_>) -> bool;

    /// Checks further records, without I/O, in a turn that started at `began`. `None`: it needs another turn. After a result it starts over.
    fn examine(&mut self, records: &Payload, began: Instant) -> Option<SchemaFaults>;

    /// Blocks for a bounded time to fetch the schemas that [`examine`](Self::examine) lacked. An error means that some are still missing.
    fn look_up(&mut self, principal: &Principal) -> Result<(), String>;
}

/// The records of a batch that must not be stored, by index and in order.
#[derive(Debug, Default)]
pub struct SchemaFaults {
    /// Records that break a rule.
    pub invalid: Vec<i32>,
    /// The causes for the first of `invalid`.
    pub causes: Vec<String>,
    /// Records whose schemas have to be looked up.
    pub unchecked: Vec<i32>,
    /// Why that failed.
    pub lookup_error: Option<String>,
}

impl SchemaRules {
    pub(crate) fn of(topic: &Effective) -> Option<Self> {
        let rule = |validation: Key<String>, strategy: Key<String>| {
            let strategy = match &*topic.value(strategy) {
                "record" => SubjectStrategy::Record,
                "topic-record" => SubjectStrategy::TopicRecord,
                _ => SubjectStrategy::Topic,
            };
            let validation = topic.value(validation);
            (validation != "none").then(|| SchemaRule { strategy, checks_payload: validation != "id" })
        };
        let key = rule(SEMEL_KEY_SCHEMA_VALIDATION, SEMEL_KEY_SUBJECT_NAME_STRATEGY);
        let value = rule(SEMEL_VALUE_SCHEMA_VALIDATION, SEMEL_VALUE_SUBJECT_NAME_STRATEGY);
        key.or(value).map(|_| Self { key, value })
    }

    pub(crate) fn checks_payloads(self) -> bool {
        [self.key, self.value].iter().flatten().any(|rule| rule.checks_payload)
    }
}

impl SchemaFaults {
    /// Adds an invalid record.
    pub fn push_invalid(&mut self, index: i32, cause: &str) {
        self.invalid.push(index);
        if self.causes.len() < DESCRIBED_MAX {
            self.causes.push(format!("{cause:.1000}"));
        }
    }

    /// The batch's error, unless every faulty record is among the `duplicates`, which are not stored again.
    pub(crate) fn refusal(&self, duplicates: &[Duplicate]) -> Option<Failure> {
        let is_new = |index: &i32| duplicates.binary_search_by_key(index, |one| one.index).is_err();
        let describe = |(at, index): (usize, &i32)| {
            let cause = self.causes.get(at).map_or("it does not match a registered schema", String::as_str);
            (*index, format!("{VALIDATION_FAILED}: record {index}: {cause}"))
        };
        let invalid = self.invalid.iter().enumerate().filter(|(_, index)| is_new(index));
        let records: Box<[_]> = invalid.take(DESCRIBED_MAX).map(describe).collect();
        if let Some((_, first)) = records.first() {
            let failure = Failure::new(ErrorCode::InvalidRecord, first);
            return Some(Failure { records, reason: Some(VALIDATION_FAILED), ..failure });
        }
        let cause = self.lookup_error.as_deref().unwrap_or("some schemas of the batch are not cached yet");
        self.unchecked.iter().any(is_new).then(|| registry_unavailable(cause))
    }
}

/// Every client retries NOT_ENOUGH_REPLICAS, and knows that nothing was stored.
pub(crate) fn registry_unavailable(cause: &str) -> Failure {
    let message = format!("{REGISTRY_UNAVAILABLE}: {cause:.1000}");
    Failure { reason: Some(REGISTRY_UNAVAILABLE), ..Failure::new(ErrorCode::NotEnoughReplicas, message) }
}

/// The last write that was refused for a failed lookup. Times are of the monotonic clock.
#[derive(Default)]
pub(crate) struct RegistryOutage(Mutex<Option<(Duration, String)>>);

impl RegistryOutage {
    pub(crate) fn note(&self, faults: &SchemaFaults, refusal: &Failure, now: Duration) {
        if faults.lookup_error.is_some() && refusal.reason == Some(REGISTRY_UNAVAILABLE) {
            *self.0.lock() = Some((now, refusal.message.clone()));
        }
    }

    pub(crate) fn refusal(&self, now: Duration) -> Option<String> {
        self.0.lock().clone().filter(|(at, _)| now < *at + OUTAGE_REPORTED_FOR).map(|(_, message)| message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_failed_lookup_is_an_outage() {
        let outage = RegistryOutage::default();
        for lookup_error in [None, Some("down".to_owned())] {
            let faults = SchemaFaults { unchecked: vec![0], lookup_error, ..SchemaFaults::default() };
            outage.note(&faults, &faults.refusal(&[]).unwrap(), Duration::ZERO);
            assert_eq!(outage.refusal(OUTAGE_REPORTED_FOR / 2).is_some(), faults.lookup_error.is_some());
        }
        assert_eq!(outage.refusal(OUTAGE_REPORTED_FOR), None);
    }
}
