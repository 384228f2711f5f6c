//! The registry's contents, and the queries on them.

mod apply;
mod contexts;
mod export;
mod pins;
pub(crate) mod record;
mod write;

use std::sync::{Arc, OnceLock};

use imbl::{OrdMap, OrdSet};
use uuid::Uuid;

pub use self::{
    apply::Skipped,
    export::{Export, ExportedVersion},
};
use self::{pins::PinValue, record::RecordKey};
pub(crate) use self::{pins::RetiredId, write::Batch};
use crate::subjects::{
    Subject,
    definition::{Definition, Fingerprint},
    settings::{Config, Mode},
};

/// What the records of `_schemas` add up to. A clone takes constant time.
#[derive(Clone, Debug, Default)]
pub struct State {
    versions: OrdMap<(Subject, i32), Version>,
    /// Exactly the schemas that some version has.
    schemas: OrdMap<i32, Arc<StoredSchema>>,
    configs: OrdMap<Option<Subject>, Config>,
    modes: OrdMap<Option<Subject>, Mode>,
    pins: OrdMap<i32, Fingerprint>,
    /// Of both the stored and the pending pins.
    pin_values: OrdMap<i32, PinValue>,
    highest_id: i32,
    is_own: bool,
    /// Ids whose last version was overwritten by a record with another id.
    overwritten: OrdMap<i32, (Subject, i32)>,

    /// By prefix. Only the default context has any.
    contexts: OrdMap<Subject, State>,
    prefix: Subject,
    /// What another context inherits from the default one.
    global_config: Option<Config>,
    global_mode: Option<Mode>,

    // Indexes.
    subjects: OrdSet<Subject>,
    /// Id, subject and version.
    uses: OrdSet<(i32, Subject, i32)>,
    /// Subject, version, and the id that references them.
    referrers: OrdSet<(Subject, i32, i32)>,
    by_guid: OrdSet<(Uuid, i32)>,
    pinned_guids: OrdSet<(Uuid, i32)>,
    by_content: OrdSet<(u64, Fingerprint, i32)>,

    // What is needed to keep the above through compaction.
    stored_highest_id: i32,
    pending_pins: OrdMap<i32, Fingerprint>,
    /// Keys whose last record does not say what the state says.
    stale_keys: OrdSet<RecordKey>,
    /// Other registries' spellings of a key. Compaction compares bytes, so each needs its own tombstone.
    spellings: OrdSet<(RecordKey, Vec<u8>)>,
    unreadable_ids: OrdSet<i32>,
    /// The `seq` and `node` of Redpanda's last record.
    last_sequence: Option<(i64, Option<i64>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub number: i32,
    pub id: i32,
    pub deleted: bool,
}

#[derive(Debug)]
pub(crate) struct StoredSchema {
    pub definition: Definition,
    pub fingerprint: Fingerprint,
    pub guid: Uuid,
    /// False only for a schema that comes from another registry.
    pub has_stored_guid: bool,
    /// A cache, filled by the first comparison.
    pub forms: OnceLock<Forms>,
}

/// The fingerprints of a schema's canonical text, and of its identity without and with normalisation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Forms {
    pub canonical: Fingerprint,
    pub identity: Fingerprint,
    pub normalized: Fingerprint,
    pub is_canonical: bool,
}

impl StoredSchema {
    pub(crate) fn new(definition: Definition, guid: Option<Uuid>) -> Self {
        Self {
            fingerprint: definition.fingerprint(),
            guid: guid.unwrap_or_else(|| definition.default_guid()),
            has_stored_guid: guid.is_some(),
            forms: OnceLock::new(),
            definition,
        }
    }
}

impl State {
    /// The number of ids that have a schema.
    pub fn schema_count(&self) -> usize {
        self.contexts().map(|context| context.schemas.len()).sum()
    }

    /// The number of subjects, including the soft-deleted ones.
    pub fn subject_count(&self) -> usize {
        self.contexts().map(|context| context.subjects.len()).sum()
    }

    /// The highest id that was ever used or reserved, or 0.
    pub const fn highest_id(&self) -> i32 {
        self.highest_id
    }

    /// Keeps ids up to `highest` from being assigned. [`repairs`](Self::repairs) then has the record that stores this.
    pub fn reserve_ids(&mut self, highest: i32) {
        self.highest_id = self.highest_id.max(highest);
    }

    pub(crate) fn subjects<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Subject> {
        self.subjects.range(Subject::from(prefix)..).take_while(move |subject| subject.starts_with(prefix))
    }

    /// In ascending order, with the soft-deleted versions if `deleted` is set.
    pub(crate) fn versions(
        &self,
        subject: &Subject,
        deleted: bool,
    ) -> impl DoubleEndedIterator<Item = Version> {
        let all = self.versions.range((subject.clone(), 0)..=(subject.clone(), i32::MAX));
        all.map(|(_, version)| *version).filter(move |version| deleted || !version.deleted)
    }

    pub(crate) fn latest(&self, subject: &Subject, deleted: bool) -> Option<Version> {
        self.versions(subject, deleted).next_back()
    }

    pub(crate) fn version(&self, subject: &Subject, number: i32) -> Option<Version> {
        self.versions.get(&(subject.clone(), number)).copied()
    }

    pub(crate) fn schema(&self, id: i32) -> Option<&StoredSchema> {
        self.schemas.get(&id).map(|schema| &**schema)
    }

    pub(crate) fn schema_of(&self, version: Version) -> &StoredSchema {
        &self.schemas[&version.id]
    }

    /// The versions that have this id, by subject.
    pub(crate) fn uses(&self, id: i32) -> impl Iterator<Item = (&Subject, Version)> {
        let uses = self.uses.range((id, Subject::default(), 0)..).take_while(move |entry| entry.0 == id);
        uses.filter_map(|(_, subject, number)| Some((subject, self.version(subject, *number)?)))
    }

    /// The versions of one subject that have this id, the latest first.
    pub(crate) fn uses_in(&self, id: i32, subject: &Subject) -> impl Iterator<Item = Version> {
        let uses = self.uses.range((id, subject.clone(), 0)..=(id, subject.clone(), i32::MAX));
        uses.rev().filter_map(|(_, subject, number)| self.version(subject, *number))
    }

    /// The ids of the schemas that directly reference a version.
    pub(crate) fn referrers(&self, subject: &Subject, number: i32) -> impl Iterator<Item = i32> {
        self.referrers
            .range((subject.clone(), number, 0)..=(subject.clone(), number, i32::MAX))
            .map(|entry| entry.2)
    }

    pub(crate) fn ids_with_guid(&self, guid: Uuid) -> impl Iterator<Item = i32> {
        self.by_guid.range((guid, 0)..=(guid, i32::MAX)).map(|entry| entry.1)
    }

    pub(crate) fn identical_ids(&self, definition: &Definition) -> impl Iterator<Item = i32> {
        let (words, hash) = (definition.vocabulary(), definition.fingerprint());
        self.by_content.range((words, hash, 0)..=(words, hash, i32::MAX)).map(|entry| entry.2)
    }

    pub(crate) fn similar_ids(&self, definition: &Definition) -> impl Iterator<Item = i32> {
        let words = definition.vocabulary();
        self.by_content.range((words, [0; 16], 0)..=(words, [u8::MAX; 16], i32::MAX)).map(|entry| entry.2)
    }

    pub(crate) fn config(&self, subject: Option<&Subject>) -> Option<&Config> {
        self.configs.get(&subject.cloned())
    }

    pub(crate) fn effective_config(&self, subject: Option<&Subject>) -> Config {
        let layers = || self.config(subject).into_iter().chain(self.config(None)).chain(&self.global_config);
        Config {
            level: Some(layers().find_map(|config| config.level).unwrap_or_default()),
            normalize: layers().find_map(|config| config.normalize),
            group: layers().find_map(|config| config.group.clone()),
            ..Config::default()
        }
    }

    pub(crate) fn mode(&self, subject: Option<&Subject>) -> Option<Mode> {
        self.modes.get(&subject.cloned()).copied()
    }

    pub(crate) fn effective_mode(&self, subject: Option<&Subject>) -> Mode {
        let wider = [self.mode(None), self.global_mode];
        if wider.contains(&Some(Mode::ReadonlyOverride)) {
            return Mode::ReadonlyOverride;
        }
        self.mode(subject).or(wider[0]).or(wider[1]).unwrap_or_default()
    }
}
