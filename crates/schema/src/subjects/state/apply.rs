//! How a record changes the state. Any bytes are accepted, in any order that compaction can leave.

use std::sync::Arc;

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use uuid::Uuid;

use super::{
    State, StoredSchema, Version,
    record::{KeyFields, RecordKey, VersionValue, salvage_id},
};
use crate::subjects::{
    Subject, definition::Fingerprint, is_blank, names_context, parser::Parser, settings::Config,
};

/// Why a record was passed over.
#[derive(Debug, thiserror::Error)]
pub enum Skipped {
    /// The key or the value is malformed.
    #[error("the record is unreadable: {0:.200}")]
    Unreadable(String),
    /// The key has an unknown type, or lacks a field.
    #[error("the key of type '{0:.40}' is not supported")]
    UnknownType(String),
    /// The id belongs to another schema.
    #[error("id {0} already belongs to a different schema")]
    Conflict(i32),
    /// Redpanda leaves the losing write of a race in the topic.
    #[error("the record lost a race in the registry that wrote it")]
    LostRace,
}

impl State {
    /// Applies the next record. The id in a skipped record is still never assigned.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Skipped> {
        let mut fields = read::<KeyFields>(key);
        let prefix = fields.as_mut().map(KeyFields::take_context).unwrap_or_default();
        self.change_context(&prefix, |context| {
            let value = value.filter(|value| !matches!(*value, b"" | b"null"));
            let result = fields.and_then(|fields| context.apply_record(&fields, key, value));
            if let Err(skipped) = &result
                && let Some(id) = value.and_then(salvage_id)
            {
                context.reserve_ids(id);
                if matches!(skipped, Skipped::Unreadable(_)) {
                    context.unreadable_ids.insert(id);
                }
            }
            result
        })
    }

    fn apply_record(
        &mut self,
        fields: &KeyFields,
        bytes: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), Skipped> {
        let key = fields.meaning().ok_or_else(|| Skipped::UnknownType(fields.keytype.clone()))?;
        if key == RecordKey::Noop {
            return Ok(());
        }
        if let Some(subject) = fields.subject.as_deref().filter(|subject| names_context(subject)) {
            return Err(Skipped::Unreadable(format!("subject '{subject}' has an invalid context")));
        }
        if key.encode(&self.prefix) != bytes {
            let spelling = (key.clone(), bytes.to_vec());
            match value {
                Some(_) => self.spellings.insert(spelling),
                None => self.spellings.remove(&spelling),
            };
        }
        let was_stale = self.stale_keys.remove(&key).is_some();
        let Some(value) = value else {
            self.apply_tombstone(key);
            return Ok(());
        };
        let result = self.check_sequence(fields).and_then(|()| self.apply_value(&key, value));
        // Compaction would keep the skipped record in place of the good one, or a race's loser without the winner.
        if let Err(skipped) = &result
            && (was_stale || matches!(skipped, Skipped::LostRace) || self.current_record(&key).is_some())
        {
            self.mark_stale(key);
        }
        result
    }

    /// A mirror may change offsets, so the loser is recognised by an expected offset that was already taken.
    fn check_sequence(&mut self, key: &KeyFields) -> Result<(), Skipped> {
        let Some(seq) = key.seq else { return Ok(()) };
        if self.last_sequence.is_some_and(|(last, node)| seq < last || (seq == last && node != key.node)) {
            return Err(Skipped::LostRace);
        }
        self.last_sequence = Some((seq, key.node));
        Ok(())
    }

    fn mark_stale(&mut self, key: RecordKey) {
        if matches!(key, RecordKey::Version(..) | RecordKey::Config(_) | RecordKey::Mode(_)) {
            self.stale_keys.insert(key);
        }
    }

    fn apply_tombstone(&mut self, key: RecordKey) {
        match &key {
            RecordKey::Version(subject, number) => self.remove_version(subject, *number),
            RecordKey::Config(subject) => _ = self.configs.remove(subject),
            RecordKey::Mode(subject) => _ = self.modes.remove(subject),
            RecordKey::HighestId => self.stored_highest_id = 0,
            RecordKey::DeleteSubject(_)
            | RecordKey::ClearSubject(_)
            | RecordKey::Pin(..)
            | RecordKey::Noop => {}
        }
        if self.spellings_of(&key).next().is_some() {
            self.mark_stale(key);
        }
    }

    fn apply_value(&mut self, key: &RecordKey, value: &[u8]) -> Result<(), Skipped> {
        match key {
            RecordKey::Version(subject, number) => self.put_version(subject, *number, read(value)?)?,
            RecordKey::Config(subject) => {
                let mut config: Config = read(value)?;
                config.unsupported.retain(|name, value| {
                    !is_blank(value) && !matches!(&**name, "subject" | "offset" | "ts")
                });
                self.configs.insert(subject.clone(), config);
            }
            RecordKey::Mode(subject) => _ = self.modes.insert(subject.clone(), read_field(value, "mode")?),
            RecordKey::DeleteSubject(subject) => {
                let last = read_field::<Option<i32>>(value, "version")?.unwrap_or(i32::MAX);
                for version in Vec::from_iter(self.versions(subject, false).filter(|one| one.number <= last))
                {
                    self.versions
                        .insert((subject.clone(), version.number), Version { deleted: true, ..version });
                }
            }
            RecordKey::ClearSubject(Some(subject)) => self.clear_deleted(subject),
            RecordKey::ClearSubject(None) => {
                self.subjects.clone().iter().for_each(|subject| self.clear_deleted(subject))
            }
            RecordKey::HighestId => {
                // An unreadable value replaces the stored one too.
                self.stored_highest_id = 0;
                self.stored_highest_id = read_field(value, "id")?;
                self.reserve_ids(self.stored_highest_id);
                self.is_own = true;
            }
            RecordKey::Pin(id, fingerprint) => {
                self.pin(*id, *fingerprint)?;
                self.set_pin_value(*id, read(value).unwrap_or_default());
            }
            RecordKey::Noop => {}
        }
        Ok(())
    }

    fn clear_deleted(&mut self, subject: &Subject) {
        for version in Vec::from_iter(self.versions(subject, true).filter(|one| one.deleted)) {
            self.remove_version(subject, version.number);
            self.mark_stale(RecordKey::Version(subject.clone(), version.number));
        }
    }

    fn pin(&mut self, id: i32, fingerprint: Fingerprint) -> Result<(), Skipped> {
        self.reserve_ids(id);
        if *self.pins.entry(id).or_insert(fingerprint) != fingerprint {
            return Err(Skipped::Conflict(id));
        }
        self.pending_pins.remove(&id);
        // Compaction has removed the id's first record, so a conflicting one was read in its place.
        if self.schema(id).is_some_and(|schema| schema.fingerprint != fingerprint) {
            for (subject, version) in self.clone().uses(id) {
                self.remove_version(subject, version.number);
            }
        }
        Ok(())
    }

    fn put_version(&mut self, subject: &Subject, number: i32, value: VersionValue) -> Result<(), Skipped> {
        let (id, deleted) = (value.id, value.deleted);
        if id < 0 {
            return Err(Skipped::Unreadable(format!("id {id} is negative")));
        }
        self.reserve_ids(id);
        let guid = value.guid.as_deref().and_then(|guid| Uuid::try_parse(guid).ok());
        let schema = StoredSchema::new(value.into_definition(), guid);
        match self.schemas.get(&id).cloned() {
            Some(known) if known.fingerprint != schema.fingerprint => {
                if !Parser::new(self).is_same_schema(&known, &schema) {
                    self.request_pin(id, &known);
                    return Err(Skipped::Conflict(id));
                }
                self.mark_stale(RecordKey::Version(subject.clone(), number));
            }
            Some(known) if !known.has_stored_guid && schema.has_stored_guid => {
                self.by_guid.remove(&(known.guid, id));
                self.insert_schema(id, schema);
            }
            Some(_) => {}
            None if self.is_pinned_to_other(id, schema.fingerprint) => {
                return Err(Skipped::Conflict(id));
            }
            None => {
                if let Some(pending) = self.pending_pins.get_mut(&id) {
                    *pending = schema.fingerprint;
                }
                self.insert_schema(id, schema);
            }
        }
        // Only a record after the pin is sure to be accepted once the log is compacted.
        if self.pending_pins.contains_key(&id) {
            self.mark_stale(RecordKey::Version(subject.clone(), number));
        }
        if let Some(old) = self.version(subject, number).filter(|old| old.id != id) {
            self.remove_version(subject, number);
            if self.schema(old.id).is_none() {
                self.overwritten.insert(old.id, (subject.clone(), number));
            }
        }
        // All versions share one copy of the name.
        let subject = self.subjects.get(subject).unwrap_or(subject).clone();
        self.versions.insert((subject.clone(), number), Version { number, id, deleted });
        self.uses.insert((id, subject.clone(), number));
        self.subjects.insert(subject);
        Ok(())
    }

    fn insert_schema(&mut self, id: i32, schema: StoredSchema) {
        for reference in &schema.definition.references {
            self.referrers.insert((self.target(reference), reference.version, id));
        }
        self.by_guid.insert((schema.guid, id));
        self.by_content.insert((schema.definition.vocabulary(), schema.fingerprint, id));
        self.overwritten.remove(&id);
        self.schemas.insert(id, Arc::new(schema));
    }

    fn remove_version(&mut self, subject: &Subject, number: i32) {
        let Some(Version { id, .. }) = self.versions.remove(&(subject.clone(), number)) else { return };
        self.uses.remove(&(id, subject.clone(), number));
        if self.latest(subject, true).is_none() {
            self.subjects.remove(subject);
        }
        if self.uses(id).next().is_none()
            && let Some(schema) = self.schemas.remove(&id)
        {
            for reference in &schema.definition.references {
                self.referrers.remove(&(self.target(reference), reference.version, id));
            }
            self.by_guid.remove(&(schema.guid, id));
            self.by_content.remove(&(schema.definition.vocabulary(), schema.fingerprint, id));
            self.request_pin(id, &schema);
        }
    }
}

fn read<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Skipped> {
    serde_json::from_slice(bytes).map_err(|error| Skipped::Unreadable(error.to_string()))
}

fn read_field<T: DeserializeOwned>(bytes: &[u8], name: &str) -> Result<T, Skipped> {
    T::deserialize(&read::<Value>(bytes)?[name])
        .map_err(|error| Skipped::Unreadable(format!("{name}: {error}")))
}
