//! The contents of a registry, from its REST API or from the records of its topic.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use semel_schema::subjects::{ExportedVersion, Skipped, State, split_context};
use serde_json::{Map, Value};

use super::plan::{is_valid_subject, references};
use crate::{
    Definition, Deleted, Error, Registry, SchemaVersion, StoredVersion, SubjectVersion, optional, retry,
};

const CONCURRENT_REQUESTS: usize = 4;
/// More unreadable records than this, and no readable one, mean that the topic is not a registry's.
const UNREADABLE_MAX: usize = 1000;

/// A subject, a context such as `:.eu:`, or `None` for the whole registry.
pub type Scope = Option<String>;

/// The contents of a registry.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// Including the soft-deleted ones.
    pub versions: BTreeMap<SubjectVersion, StoredVersion>,
    /// The fields of the configurations, named as in `PUT /config`.
    pub configs: BTreeMap<(Scope, String), Value>,
    /// Of the scopes that have their own.
    pub modes: BTreeMap<Scope, String>,
    /// `None` if the registry does not report it.
    pub highest_id: Option<i32>,
    /// See [`Registry::retired_ids`].
    pub retired_ids: Vec<(String, String)>,
    /// What could not be read.
    pub problems: Vec<String>,
}

/// Builds a [`Snapshot`] from the records of `_schemas`.
#[derive(Default)]
pub struct TopicReplay {
    state: State,
    has_records: bool,
    /// By key, because a later record replaces a bad one.
    problems: BTreeMap<Vec<u8>, String>,
}

impl Snapshot {
    /// Once the registry has answered, an outage or a rate limit is waited out for `timeout`.
    ///
    /// The API does not list subjects that have only settings, so those of `other` are requested by name.
    pub async fn fetch(registry: &Registry, other: &Self, timeout: Duration) -> Result<Self, Error> {
        let (subjects, mut snapshot) = (registry.subjects(Deleted::Include).await?, Self::default());
        let mut scopes = scopes_of(&subjects);
        scopes.extend(other.configs.keys().map(|(scope, _)| scope).chain(other.modes.keys()).cloned());
        // The plan reports the names that the registry would refuse.
        let names = other.versions.keys().map(|name| &name.subject).filter(|name| is_valid_subject(name));
        scopes.extend(names.cloned().map(Some));
        let mut parts = stream::iter(scopes)
            .map(|scope| Self::fetch_scope(registry, scope, timeout))
            .buffered(CONCURRENT_REQUESTS);
        while let Some(part) = parts.try_next().await? {
            snapshot.versions.extend(part.versions);
            snapshot.configs.extend(part.configs);
            snapshot.modes.extend(part.modes);
        }
        snapshot.highest_id = retry(timeout, || registry.highest_id(snapshot.known_id())).await?;
        snapshot.retired_ids = retry(timeout, || registry.retired_ids()).await?;
        Ok(snapshot)
    }

    async fn fetch_scope(registry: &Registry, scope: Scope, timeout: Duration) -> Result<Self, Error> {
        let (mut part, subject) = (Self::default(), scope.as_deref());
        part.add_config(
            &scope,
            supported(retry(timeout, || registry.config(subject)).await)?.unwrap_or_default(),
        );
        let mode = supported(retry(timeout, || registry.own_mode(subject)).await)?;
        part.modes.extend(mode.map(|mode| (scope.clone(), mode)));
        let Some(subject) = subject.filter(|name| !split_context(name).1.is_empty()) else { return Ok(part) };
        for (number, deleted) in list_versions(registry, subject, timeout).await? {
            let version = retry(timeout, || registry.export(subject, number)).await?;
            part.add_version(StoredVersion { deleted, ..version });
        }
        Ok(part)
    }

    /// The highest id of any version.
    pub fn highest_id_in_use(&self) -> Option<i32> {
        self.versions.values().map(|stored| stored.version.id).max()
    }

    /// An id of the default context.
    pub fn known_id(&self) -> Option<i32> {
        let plain =
            self.versions.values().filter(|stored| split_context(&stored.version.subject).0.is_empty());
        plain.map(|stored| stored.version.id).max()
    }

    /// The whole registry, and the contexts and subjects that have versions.
    pub fn scopes(&self) -> BTreeSet<Scope> {
        scopes_of(self.versions.keys().map(|name| &name.subject))
    }

    /// These versions, and all that they reference directly or indirectly.
    pub fn with_references(&self, mut names: Vec<SubjectVersion>) -> BTreeSet<SubjectVersion> {
        let mut found = BTreeSet::new();
        while let Some(name) = names.pop() {
            if let Some(stored) = self.versions.get(&name)
                && found.insert(name)
            {
                names.extend(references(stored));
            }
        }
        found
    }

    /// Adds or replaces a version.
    pub fn add_version(&mut self, stored: StoredVersion) {
        self.versions.insert(stored.name(), stored);
    }

    /// Adds the fields that are set in a response to `GET /config`.
    pub fn add_config(&mut self, scope: &Scope, config: Map<String, Value>) {
        for (name, value) in config {
            // A subject's `normalize: false` overrides the global value.
            if !is_unset(&value) || (name == "normalize" && value == false && scope.is_some()) {
                self.configs
                    .insert((scope.clone(), name.replace("compatibilityLevel", "compatibility")), value);
            }
        }
    }
}

impl TopicReplay {
    const NOT_SCHEMAS: &str = "it has no records of a schema registry";

    /// Applies the next record. `place` names it in problems.
    pub fn apply(&mut self, place: &str, key: &[u8], value: Option<&[u8]>) -> Result<(), &'static str> {
        let result = self.state.apply(key, value);
        self.has_records |= !matches!(result, Err(Skipped::Unreadable(_)));
        match result {
            Err(Skipped::LostRace) => {}
            Err(skipped) if value.is_some() => {
                _ = self.problems.insert(key.to_vec(), format!("{place}: {skipped}"))
            }
            _ => _ = self.problems.remove(key),
        }
        if self.has_records || self.problems.len() <= UNREADABLE_MAX {
            Ok(())
        } else {
            Err(Self::NOT_SCHEMAS)
        }
    }

    /// The state after the last record.
    pub fn finish(self) -> Result<Snapshot, &'static str> {
        let export = self.state.export();
        if !self.has_records
            || (export.highest_id == 0 && export.versions.is_empty() && export.configs.is_empty())
        {
            return Err(Self::NOT_SCHEMAS);
        }
        let mut snapshot = Snapshot {
            modes: export.modes.into_iter().collect(),
            highest_id: Some(export.highest_id),
            retired_ids: self.state.retired_ids().collect(),
            problems: self.problems.into_values().collect(),
            ..Snapshot::default()
        };
        for (id, subject, version) in self.state.overwritten() {
            snapshot.problems.push(format!(
                "id {id}: a later record gives version {version} of subject '{subject}' another id"
            ));
        }
        for (scope, config) in export.configs {
            snapshot.add_config(&scope, config.as_object().cloned().unwrap_or_default());
        }
        for one in export.versions {
            let ExportedVersion { schema, schema_type, references, metadata, rule_set, .. } = one;
            let definition = Definition { schema, schema_type, references, metadata, rule_set };
            let version =
                SchemaVersion { subject: one.subject, version: one.version, id: one.id, definition };
            snapshot.add_version(StoredVersion { version, guid: Some(one.guid), deleted: one.deleted });
        }
        Ok(snapshot)
    }
}

fn scopes_of<'a>(subjects: impl IntoIterator<Item = &'a String>) -> BTreeSet<Scope> {
    let names = subjects.into_iter().flat_map(|subject| [split_context(subject).0, subject]);
    names.filter(|name| !name.is_empty()).map(|name| Some(name.to_owned())).chain([None]).collect()
}

/// A subject's version numbers, and whether each is soft-deleted.
pub async fn list_versions(
    registry: &Registry,
    subject: &str,
    timeout: Duration,
) -> Result<Vec<(i32, bool)>, Error> {
    let list = |deleted| retry(timeout, move || registry.versions(subject, deleted));
    // In this order, a version that is registered in between is not taken for a deleted one.
    let all = optional(list(Deleted::Include).await)?.unwrap_or_default();
    let active = optional(list(Deleted::Exclude).await)?.unwrap_or_default();
    Ok(all.into_iter().map(|number| (number, active.binary_search(&number).is_err())).collect())
}

/// Older and other registries lack some calls.
pub fn supported<T>(result: Result<Option<T>, Error>) -> Result<Option<T>, Error> {
    result.or_else(|error| if error.is_unknown_call() { Ok(None) } else { Err(error) })
}

fn is_unset(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.values().all(is_unset),
        Value::Array(items) => items.is_empty(),
        _ => value.is_null() || value == false || value == "",
    }
}
