//! What an id and its GUID stood for, kept after the schema is gone.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    State, StoredSchema,
    record::{KeyFields, Record, RecordKey},
};
use crate::{
    check_references,
    subjects::{
        definition::{Definition, Fingerprint, fingerprint},
        to_json,
    },
};

/// The value of a pin's record.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PinValue {
    id: i32,
    guid: Option<String>,
    /// From [`State::resolved_hash`]. The fingerprint covers only the references' version numbers, which can be reused.
    #[serde(skip_serializing_if = "Option::is_none")]
    resolved: Option<String>,
}

/// A pin from another registry.
#[derive(Clone, Debug)]
pub(crate) struct RetiredId {
    pub id: i32,
    /// Of its context.
    pub prefix: String,
    fingerprint: Fingerprint,
    value: PinValue,
}

impl RetiredId {
    /// Reads an entry of [`State::retired_ids`].
    pub(crate) fn parse(key: &str, value: &str) -> Option<Self> {
        let mut fields = serde_json::from_str::<KeyFields>(key).ok()?;
        let (prefix, key) = (fields.take_context(), fields.meaning()?);
        let RecordKey::Pin(id, fingerprint) = key else { return None };
        let value: PinValue = serde_json::from_str(value).ok()?;
        let has_uuids = value.guid.iter().chain(&value.resolved).all(|text| Uuid::try_parse(text).is_ok());
        (id >= 0 && id == value.id && has_uuids).then_some(Self { id, prefix, fingerprint, value })
    }

    pub(super) fn record(&self) -> Record {
        Record::new(&self.prefix, &RecordKey::Pin(self.id, self.fingerprint), &self.value)
    }
}

impl State {
    /// Pins the ids that an `earlier` state knew and this one has lost. [`repairs`](Self::repairs) then has their records.
    pub fn keep_ids_of(&mut self, earlier: &Self) {
        if !earlier.is_own {
            return;
        }
        self.is_own = true;
        for earlier in earlier.contexts() {
            self.change_context(&earlier.prefix, |context| context.pin_lost_ids(earlier));
        }
    }

    fn pin_lost_ids(&mut self, earlier: &Self) {
        let live = earlier.schemas.iter().map(|(id, schema)| (id, &schema.fingerprint));
        for (&id, fingerprint) in live.chain(&earlier.pins).chain(&earlier.pending_pins) {
            if self.schema(id).is_none() && self.pinned(id).is_none() {
                self.pending_pins.insert(id, *fingerprint);
                self.set_pin_value(id, earlier.pin_value(id));
            }
        }
    }

    /// Whether Semel has stored an id in this log. Until then it may be another registry's.
    pub const fn is_own(&self) -> bool {
        self.is_own
    }

    /// A hash of a schema and all that it references, however indirectly. `None` if a reference cannot be resolved.
    ///
    /// It is stored in pins, so it must never change.
    pub(crate) fn resolved_hash(&self, schema: &StoredSchema) -> Option<Uuid> {
        let (mut targets, mut pending) = (BTreeMap::new(), Vec::<&Definition>::from([&schema.definition]));
        while let Some(definition) = pending.pop() {
            for reference in &definition.references {
                let target = self.schema_of(self.version(&self.target(reference), reference.version)?);
                if targets.insert((&reference.subject, reference.version), target.fingerprint).is_none() {
                    check_references(targets.len(), 0).ok()?;
                    pending.push(&target.definition);
                }
            }
        }
        Some(Uuid::from_bytes(fingerprint(&[&to_json(&(schema.fingerprint, Vec::from_iter(targets)))])))
    }

    /// Whether an id that has no schema now has had a different one, or may have.
    pub(crate) fn had_other_schema(&self, id: i32, schema: &StoredSchema) -> bool {
        self.pinned(id).map_or_else(
            || self.unreadable_ids.contains(&id),
            |known| {
                known != schema.fingerprint
                    || self.pin_value(id).resolved != self.new_pin_value(id, schema).resolved
            },
        )
    }

    /// Whether this schema's GUID has belonged to a different one that is gone.
    pub(crate) fn is_guid_retired(&self, schema: &StoredSchema) -> bool {
        let mut owners = self.pinned_guids.range((schema.guid, 0)..=(schema.guid, i32::MAX));
        owners.any(|&(_, id)| self.schema(id).is_none() && self.had_other_schema(id, schema))
    }

    /// Whether the id stands for the same schema here. `None` if it has never had one.
    pub(crate) fn agrees_with(&self, retired: &RetiredId) -> Option<bool> {
        let id = retired.id;
        match self.schema(id).map(|schema| schema.fingerprint).or_else(|| self.pinned(id)) {
            Some(known) => {
                Some(known == retired.fingerprint && self.pin_value(id).resolved == retired.value.resolved)
            }
            None => self.unreadable_ids.contains(&id).then_some(false),
        }
    }

    /// The keys and values of the pins of the ids that have no schema now.
    pub fn retired_ids(&self) -> impl Iterator<Item = (String, String)> {
        self.contexts().flat_map(Self::own_retired_ids)
    }

    fn own_retired_ids(&self) -> impl Iterator<Item = (String, String)> {
        let retired =
            self.pins.iter().chain(&self.pending_pins).filter(|(id, _)| self.schema(**id).is_none());
        retired.map(|(id, fingerprint)| {
            let key = RecordKey::Pin(*id, *fingerprint).encode(&self.prefix);
            (String::from_utf8_lossy(&key).into_owned(), to_json(&self.pin_value(*id)))
        })
    }

    pub(super) fn pin_record(&self, id: i32, fingerprint: Fingerprint) -> Record {
        Record::new(&self.prefix, &RecordKey::Pin(id, fingerprint), &self.pin_value(id))
    }

    pub(super) fn request_pin(&mut self, id: i32, schema: &StoredSchema) {
        if !self.pins.contains_key(&id) {
            self.pending_pins.insert(id, schema.fingerprint);
            self.set_pin_value(id, self.new_pin_value(id, schema));
        }
    }

    pub(super) fn set_pin_value(&mut self, id: i32, value: PinValue) {
        let entry = |value: &PinValue| Some((Uuid::try_parse(value.guid.as_deref()?).ok()?, id));
        if let Some(old) = self.pin_values.get(&id).and_then(entry) {
            self.pinned_guids.remove(&old);
        }
        self.pinned_guids.extend(entry(&value));
        self.pin_values.insert(id, PinValue { id, ..value });
    }

    /// Other registries do reuse an id that they have deleted, and a mere mirror of them must follow.
    pub(super) fn is_pinned_to_other(&self, id: i32, fingerprint: Fingerprint) -> bool {
        (self.is_own || self.pins.contains_key(&id))
            && self.pinned(id).is_some_and(|known| known != fingerprint)
    }

    fn pinned(&self, id: i32) -> Option<Fingerprint> {
        self.pins.get(&id).or_else(|| self.pending_pins.get(&id)).copied()
    }

    fn pin_value(&self, id: i32) -> PinValue {
        match self.schema(id) {
            Some(schema) => self.new_pin_value(id, schema),
            None => self.pin_values.get(&id).cloned().unwrap_or_default(),
        }
    }

    fn new_pin_value(&self, id: i32, schema: &StoredSchema) -> PinValue {
        let resolved =
            if schema.definition.references.is_empty() { None } else { self.resolved_hash(schema) };
        PinValue { id, guid: Some(schema.guid.to_string()), resolved: resolved.map(|hash| hash.to_string()) }
    }
}
