//! The checks of one batch's records.
//!
//! The records of a batch use few schemas. So each schema is checked once, and later records are only compared with its frame.

use std::{borrow::Cow, collections::BTreeMap, mem, sync::Arc};

use semel_broker_replicas::schemas::{
    BatchValidation, SchemaFaults, SchemaRule, SchemaRules, SubjectStrategy,
};
use semel_record::{Payload, RecordView};
use semel_runtime::budget::Principal;
use semel_schema::{
    Schema, SchemaType,
    frame::{Frame, KEY_HEADER, SchemaId, VALUE_HEADER},
};
use tokio::time::Instant;

use crate::schemas::{
    Validator,
    source::Registration,
    timer::{BATCH_TIME_MAX, PayloadTimer},
};

/// The schemas that a batch remembers, and that one attempt looks up.
const SCHEMAS_MAX: usize = 256;
/// A batch causes no more lookups after this many unknown ids. One is not enough, because its record may be a duplicate.
const UNKNOWN_MAX: usize = 8;

pub(crate) struct BatchCheck<'a> {
    parts: [Option<PartCheck>; 2],
    schemas: BatchSchemas<'a>,
    timer: PayloadTimer,
    /// The number of records that this pass has checked.
    checked: usize,
    /// What it has found in them.
    faults: SchemaFaults,
}

/// The check of a batch's keys, or of its values.
struct PartCheck {
    /// `key` or `value`.
    name: &'static str,
    header: &'static str,
    rule: SchemaRule,
    /// Sorted by frame. No frame is a prefix of another.
    accepted: Vec<Accepted>,
    /// The index in `accepted` for the previous record.
    last: usize,
}

/// A schema that is registered under the required subject.
struct Accepted {
    /// The bytes of the id, and of the message indexes if the rule needs the schema.
    frame: Vec<u8>,
    id: SchemaId,
    subject: String,
    message: Cow<'static, [u32]>,
    /// Set if payloads are checked.
    schema: Option<Arc<Schema>>,
}

/// What a batch knows about schema ids.
struct BatchSchemas<'a> {
    validator: &'a Validator,
    topic: &'a str,
    /// The ids to look up, and whether their schemas are needed.
    missing: BTreeMap<SchemaId, bool>,
    /// Answers that are newer than the batch. Only these can refuse it.
    fresh: BTreeMap<SchemaId, Arc<Registration>>,
}

enum Fault {
    Invalid(String),
    NeedsLookup,
}

impl<'a> BatchCheck<'a> {
    pub(crate) fn new(validator: &'a Validator, topic: &'a str, rules: SchemaRules) -> Self {
        let parts = [("key", KEY_HEADER, rules.key), ("value", VALUE_HEADER, rules.value)].map(
            |(name, header, rule)| {
                Some(PartCheck { name, header, rule: rule?, accepted: Vec::new(), last: 0 })
            },
        );
        let schemas = BatchSchemas { validator, topic, missing: BTreeMap::new(), fresh: BTreeMap::new() };
        Self { parts, schemas, timer: PayloadTimer::default(), checked: 0, faults: SchemaFaults::default() }
    }

    /// Checks the next record of the pass. Returns whether it is valid.
    #[inline]
    fn advance(&mut self, record: &RecordView<'_>) -> bool {
        self.checked += 1;
        match self.check(record) {
            Ok(()) => return true,
            Err(Fault::Invalid(cause)) => self.faults.push_invalid(record.offset_delta, &cause),
            Err(Fault::NeedsLookup) => self.faults.unchecked.push(record.offset_delta),
        }
        false
    }

    /// Checks both parts, so that one round of lookups serves both.
    #[inline]
    fn check(&mut self, record: &RecordView<'_>) -> Result<(), Fault> {
        let mut outcome = Ok(());
        for (part, bytes) in self.parts.iter_mut().zip([record.key, record.value]) {
            let (Some(part), Some(bytes)) = (part, bytes) else { continue };
            match part.check(record, bytes, &mut self.schemas, &mut self.timer) {
                Ok(()) => {}
                Err(Fault::NeedsLookup) => outcome = Err(Fault::NeedsLookup),
                invalid => return invalid,
            }
        }
        outcome
    }
}

impl BatchValidation for BatchCheck<'_> {
    fn accepts(&mut self, record: &RecordView<'_>) -> bool {
        // The caller has started over.
        if usize::try_from(record.offset_delta) != Ok(self.checked) {
            return false;
        }
        // With more schemas than it remembers, the batch is too slow for a network thread.
        !self.timer.is_turn_over()
            && self.advance(record)
            && self.parts.iter().flatten().all(|part| part.accepted.len() < SCHEMAS_MAX)
    }

    fn examine(&mut self, records: &Payload, began: Instant) -> Option<SchemaFaults> {
        for (index, record) in records.views().map_while(Result::ok).skip(self.checked).enumerate() {
            if index == 0 {
                self.timer.begin_turn(began.elapsed());
            } else if self.timer.is_turn_over() {
                return None;
            }
            self.advance(&record);
        }
        self.checked = 0;
        Some(mem::take(&mut self.faults))
    }

    fn look_up(&mut self, principal: &Principal) -> Result<(), String> {
        let BatchSchemas { validator, missing, fresh, .. } = &mut self.schemas;
        let (since, mut unknown) = (Instant::now(), 0);
        while unknown < UNKNOWN_MAX
            && let Some((id, needs_schema)) = missing.pop_first()
        {
            let registration = validator
                .look_up(&(principal.clone(), id, needs_schema), since)
                .map_err(|error| format!("cannot look up schema id {id}: {error}"))?;
            unknown += usize::from(registration.subjects.is_empty());
            fresh.insert(id, registration);
        }
        Ok(())
    }
}

impl PartCheck {
    #[inline]
    fn check(
        &mut self,
        record: &RecordView<'_>,
        bytes: &[u8],
        schemas: &mut BatchSchemas<'_>,
        timer: &mut PayloadTimer,
    ) -> Result<(), Fault> {
        let header = record
            .headers()
            .filter(|(name, _)| *name == self.header.as_bytes())
            .last()
            .and_then(|(_, value)| value);
        let framed = header.unwrap_or(bytes);
        if !self.accepted.get(self.last).is_some_and(|last| last.is_frame_of(framed)) {
            self.last = self.find(framed, header.is_some(), schemas)?;
        }
        let Accepted { schema: Some(schema), frame, id, subject, message } = &self.accepted[self.last] else {
            return Ok(());
        };
        let payload = if header.is_some() { bytes } else { &bytes[frame.len()..] };
        let Some(verdict) = timer.time(payload.len(), Instant::now, || schema.validate(message, payload))
        else {
            return Err(Fault::Invalid(format!(
                "validating the batch took more than {BATCH_TIME_MAX:?}: send smaller batches"
            )));
        };
        verdict.map_err(|error| {
            Fault::Invalid(format!(
                "the {} does not match schema id {id} of subject '{subject}': {error}",
                self.name
            ))
        })
    }

    /// The index in `accepted` of the schema that `framed` begins with.
    #[inline(never)]
    fn find(
        &mut self,
        framed: &[u8],
        is_header: bool,
        schemas: &mut BatchSchemas<'_>,
    ) -> Result<usize, Fault> {
        let mut at = self.accepted.partition_point(|one| *one.frame <= *framed);
        if at > 0 && self.accepted[at - 1].is_frame_of(framed) {
            return Ok(at - 1);
        }
        let frame = Frame::parse(framed, None).ok_or_else(|| self.unframed(is_header, schemas.topic))?;
        let accept = |registration: &Registration| self.accept(schemas.topic, framed, frame, registration);
        let accepted = if let Some(fresh) = schemas.fresh.get(&frame.id) {
            accept(fresh)?
        } else if let Some(Ok(cached)) = schemas.validator.cache.get(frame.id).as_deref().map(accept) {
            cached
        } else if matches!(frame.id, SchemaId::Id(..0)) {
            // A registry may reject this as a malformed request, which would look like an outage.
            return Err(self.unregistered(frame.id, schemas.topic));
        } else {
            if schemas.missing.len() < SCHEMAS_MAX {
                *schemas.missing.entry(frame.id).or_default() |= self.needs_schema();
            }
            return Err(Fault::NeedsLookup);
        };
        if self.accepted.len() == SCHEMAS_MAX {
            self.accepted.clear();
            at = 0;
        }
        self.accepted.insert(at, accepted);
        Ok(at)
    }

    fn accept(
        &self,
        topic: &str,
        framed: &[u8],
        frame: Frame<'_>,
        registration: &Registration,
    ) -> Result<Accepted, Fault> {
        let (id, subjects, subject) = (frame.id, &registration.subjects, self.topic_subject(topic));
        if subject.as_ref().map_or(subjects.is_empty(), |subject| !subjects.contains(subject)) {
            return Err(self.unregistered(id, topic));
        }
        let unusable = |cause: &str| {
            Fault::Invalid(format!("the {} cannot be validated with schema id {id}: {cause}", self.name))
        };
        // A parser's error quotes the schema, and without a record name it is not known to be allowed for this topic.
        let unparsed =
            |cause: &String| unusable(if subject.is_some() { cause } else { "it cannot be parsed" });
        let schema = match &registration.schema {
            _ if !self.needs_schema() => None,
            Some(parsed) => Some(&parsed.resolved.as_ref().map_err(unparsed)?.schema),
            None => return Err(Fault::NeedsLookup),
        };
        let (message, rest) = frame
            .split(schema.map_or(SchemaType::Avro, |schema| schema.schema_type()))
            .map_err(|error| unusable(&error.message))?;
        let record_subject = || {
            let name = schema?.record_name(&message)?;
            Some(if self.rule.strategy == SubjectStrategy::Record { name } else { format!("{topic}-{name}") })
        };
        let subject = subject
            .or_else(record_subject)
            .ok_or_else(|| unusable("it has no record name for the subject name strategy"))?;
        if !subjects.contains(&subject) {
            return Err(self.unregistered(id, topic));
        }
        let schema = schema.filter(|_| self.rule.checks_payload).cloned();
        Ok(Accepted { frame: framed[..framed.len() - rest.len()].to_vec(), id, subject, message, schema })
    }

    fn needs_schema(&self) -> bool {
        self.rule.checks_payload || self.rule.strategy != SubjectStrategy::Topic
    }

    /// The subject, unless it depends on the schema.
    fn topic_subject(&self, topic: &str) -> Option<String> {
        (self.rule.strategy == SubjectStrategy::Topic).then(|| [topic, self.name].join("-"))
    }

    /// The message has nothing from the schema, which the producer may have no permission to read.
    fn unregistered(&self, id: SchemaId, topic: &str) -> Fault {
        let subject = match self.rule.strategy {
            SubjectStrategy::Topic => format!("subject '{topic}-{}'", self.name),
            SubjectStrategy::Record => "its record name".to_owned(),
            SubjectStrategy::TopicRecord => format!("'{topic}-' followed by its record name"),
        };
        Fault::Invalid(format!("the {}'s schema id {id} is not registered under {subject}", self.name))
    }

    fn unframed(&self, is_header: bool, topic: &str) -> Fault {
        let (kind, name) = if is_header { ("header ", self.header) } else { ("", self.name) };
        let subject =
            self.topic_subject(topic).map(|name| format!(" with subject '{name}'")).unwrap_or_default();
        Fault::Invalid(format!(
            "the {kind}{name} does not begin with a schema id: use a schema registry serializer{subject}"
        ))
    }
}

impl Accepted {
    /// Every frame has at least five bytes, and most have no more. Those are compared without a call to `memcmp`.
    #[inline]
    fn is_frame_of(&self, framed: &[u8]) -> bool {
        framed.first_chunk::<5>() == self.frame.first_chunk()
            && (self.frame.len() == 5 || framed.starts_with(&self.frame))
    }
}
