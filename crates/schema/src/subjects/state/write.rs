//! Writing changes so that compaction cannot undo them.

use std::collections::BTreeSet;

use serde_json::json;

use super::{
    RetiredId, State, StoredSchema, Version,
    record::{Record, RecordKey, VersionJson},
};
use crate::subjects::{
    Subject,
    definition::Fingerprint,
    settings::{Config, Mode},
};

/// Further repairs wait for the next batch.
const REPAIR_BYTES_MAX: usize = 1 << 20;

/// The records of one request.
pub(crate) struct Batch<'a> {
    state: &'a State,
    records: Vec<Record>,
    pinned: BTreeSet<i32>,
    highest_id: i32,
    now_ms: Option<i64>,
}

impl State {
    /// Records that keep this state through compaction, after records that Semel did not write. Every write includes them.
    pub fn repairs(&self) -> Vec<Record> {
        let mut records = Vec::new();
        for context in self.contexts.values() {
            if records.iter().map(Record::size).sum::<usize>() < REPAIR_BYTES_MAX {
                records.extend(Batch::new(context, None).records);
            }
        }
        records.extend(Batch::new(self, None).finish());
        records
    }

    pub(super) fn spellings_of(&self, key: &RecordKey) -> impl Iterator<Item = &Vec<u8>> {
        self.spellings
            .range((key.clone(), Vec::new())..)
            .take_while(move |entry| entry.0 == *key)
            .map(|entry| &entry.1)
    }

    pub(super) fn current_record(&self, key: &RecordKey) -> Option<Record> {
        match key {
            RecordKey::Version(subject, number) => self
                .version(subject, *number)
                .map(|version| self.version_record(subject, version, self.schema_of(version), None)),
            RecordKey::Config(subject) => {
                self.configs.get(subject).map(|config| self.config_record(subject.as_ref(), config))
            }
            RecordKey::Mode(subject) => {
                self.modes.get(subject).map(|mode| self.mode_record(subject.as_ref(), *mode))
            }
            _ => None,
        }
    }
}

impl<'a> Batch<'a> {
    /// Starts with the repairs that are due.
    pub(crate) fn new(state: &'a State, now_ms: Option<i64>) -> Self {
        let mut batch = Self {
            state,
            records: Vec::new(),
            pinned: BTreeSet::new(),
            highest_id: state.highest_id,
            now_ms,
        };
        let (mut pins, mut keys) = (state.pending_pins.iter(), state.stale_keys.iter());
        let mut bytes = 0;
        while bytes < REPAIR_BYTES_MAX {
            let start = batch.records.len();
            if let Some((id, fingerprint)) = pins.next() {
                batch.pin(*id, *fingerprint);
            } else if let Some(key) = keys.next() {
                match state.current_record(key) {
                    Some(record) => batch.records.push(record),
                    None => batch.remove(key),
                }
            } else {
                break;
            }
            bytes += batch.records[start..].iter().map(Record::size).sum::<usize>();
        }
        batch
    }

    pub(crate) fn put_version(&mut self, subject: &Subject, version: Version, schema: &StoredSchema) {
        if self.state.pending_pins.contains_key(&version.id) {
            self.pin(version.id, schema.fingerprint);
        }
        self.reserve_ids(version.id);
        self.records.push(self.state.version_record(subject, version, schema, self.now_ms));
    }

    pub(crate) fn remove_version(&mut self, subject: &Subject, version: Version) {
        self.pin(version.id, self.state.schema_of(version).fingerprint);
        self.remove(&RecordKey::Version(subject.clone(), version.number));
    }

    pub(crate) fn soft_delete_subject(&mut self, subject: &Subject) {
        // This record replaces the subject's previous one, so it must also cover the versions that are already deleted.
        let last = self.state.latest(subject, true).map(|version| version.number);
        let value = json!({"subject": self.state.qualified(subject), "version": last});
        self.records.push(Record::new(
            &self.state.prefix,
            &RecordKey::DeleteSubject(subject.clone()),
            &value,
        ));
    }

    pub(crate) fn put_config(&mut self, subject: Option<&Subject>, config: &Config) {
        self.records.push(self.state.config_record(subject, config));
    }

    pub(crate) fn put_mode(&mut self, subject: Option<&Subject>, mode: Mode) {
        self.records.push(self.state.mode_record(subject, mode));
    }

    pub(crate) fn remove(&mut self, key: &RecordKey) {
        let keys = self.state.spellings_of(key).cloned().chain([key.encode(&self.state.prefix)]);
        self.records.extend(keys.map(|key| Record { key, value: None }));
    }

    pub(crate) fn retire_id(&mut self, retired: &RetiredId) {
        self.reserve_ids(retired.id);
        self.records.push(retired.record());
    }

    pub(crate) fn reserve_ids(&mut self, highest: i32) {
        self.highest_id = self.highest_id.max(highest);
    }

    pub(crate) fn finish(mut self) -> Vec<Record> {
        if self.highest_id > self.state.stored_highest_id {
            self.records.push(Record::new("", &RecordKey::HighestId, &json!({"id": self.highest_id})));
        }
        self.records
    }

    fn pin(&mut self, id: i32, fingerprint: Fingerprint) {
        if !self.state.pins.contains_key(&id) && self.pinned.insert(id) {
            self.records.push(self.state.pin_record(id, fingerprint));
        }
    }
}

impl State {
    fn version_record(
        &self,
        subject: &Subject,
        version: Version,
        schema: &StoredSchema,
        ts: Option<i64>,
    ) -> Record {
        let value = VersionJson {
            subject: &self.qualified(subject),
            version: version.number,
            id: version.id,
            guid: schema.has_stored_guid.then(|| schema.guid.to_string()),
            definition: &schema.definition,
            ts,
            deleted: Some(version.deleted),
        };
        Record::new(&self.prefix, &RecordKey::Version(subject.clone(), version.number), &value)
    }

    fn config_record(&self, subject: Option<&Subject>, config: &Config) -> Record {
        Record::new(&self.prefix, &RecordKey::Config(subject.cloned()), config)
    }

    fn mode_record(&self, subject: Option<&Subject>, mode: Mode) -> Record {
        Record::new(&self.prefix, &RecordKey::Mode(subject.cloned()), &json!({"mode": mode}))
    }
}
