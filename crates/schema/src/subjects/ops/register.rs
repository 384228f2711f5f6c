//! Registering and importing a version.

use serde_json::{Value, json};

use super::{
    Decision, Handler,
    lookup::{Candidate, Search},
};
use crate::{
    check_size,
    subjects::{
        Access, Resource, Subject,
        definition::Definition,
        error::{Error, Result},
        rest::SchemaBody,
        settings::Mode,
        state::{StoredSchema, Version},
    },
};

/// A metadata property with the number of the version that has it.
const VERSION_PROPERTY: &str = "confluent:version";

impl Handler<'_> {
    pub(super) fn register(&self, subject: &Subject, body: &SchemaBody) -> Result<Decision> {
        if let Err(denied) = self.require(Access::Write, Some(subject)) {
            // Protobuf serialisers register every import under its file name, even if it is already there.
            let is_shared = Resource::of(Some(subject)) == Resource::Cluster;
            let found = is_shared.then(|| self.find_readable(subject, body, false).ok()).flatten();
            return found
                .filter(|version| agrees(body, *version))
                .map(|version| self.unchanged(version))
                .ok_or(denied);
        }
        let importing = self.write_mode(Some(subject))? == Mode::Import;
        if importing && let Some(id) = body.id {
            return self.import(subject, id, body);
        }
        let search = self.search(subject, body, false)?;
        if let Search::Found(version) = search
            && agrees(body, version)
        {
            return Ok(self.unchanged(version));
        }
        self.require_writable(Some(subject))?;
        let number = self.next_version(subject)?;
        let problem = match search {
            _ if importing => "is in IMPORT mode, so a new schema needs an 'id'".into(),
            _ if body.id > Some(0) || body.guid.is_some() || body.deleted => {
                "is not in IMPORT mode, so 'id', 'guid' and 'deleted' cannot be set".into()
            }
            Search::Found(version) => format!("already has this schema as version {}", version.number),
            _ if body.version.is_some_and(|given| given != number) => {
                format!("is not in IMPORT mode, so the next version must be {number}")
            }
            Search::Missing(mut candidate) => {
                require_version_property(&body.definition, number)?;
                self.inherit(subject, body, &mut candidate.definition);
                return self.add_version(subject, number, *candidate);
            }
        };
        Err(Error::NotPermitted(format!("Subject '{subject}' {problem}")))
    }

    pub(super) fn inherit(&self, subject: &Subject, body: &SchemaBody, definition: &mut Definition) {
        let Some(latest) = self.state.latest(subject, false) else { return };
        let previous = &self.state.schema_of(latest).definition;
        if body.inherits_rules {
            definition.rule_set.clone_from(&previous.rule_set);
        }
        if body.inherits_metadata
            && let Some(mut metadata) = previous.metadata.clone()
        {
            metadata.properties.remove(VERSION_PROPERTY);
            definition.metadata = Some(metadata).filter(|metadata| !metadata.is_empty());
        }
    }

    fn add_version(&self, subject: &Subject, number: i32, candidate: Candidate) -> Result<Decision> {
        let existing_id = self.admit(&candidate)?;
        self.require_compatible(subject, &candidate)?;
        let warnings = candidate.parsed.schema.warnings();
        if let Some(id) = existing_id {
            let version = Version { number, id, deleted: false };
            return self.store(subject, version, self.state.schema_of(version), &warnings);
        }
        // The stored text can be longer than the submitted one, and must be within the limits too.
        self.parser.parse(&candidate.definition)?;
        let id = self.state.highest_id().checked_add(1);
        let id = id.ok_or_else(|| {
            Error::NotPermitted(format!("No schema id is left: the highest is {}", i32::MAX))
        })?;
        let mut schema = StoredSchema::new(candidate.definition, None);
        // The default GUID would stay the same if a referenced version were removed and replaced.
        if !schema.definition.references.is_empty() || self.is_guid_taken(&schema) {
            schema = self.with_resolved_guid(schema);
        }
        schema.has_stored_guid = true;
        self.store(subject, Version { number, id, deleted: false }, &schema, &warnings)
    }

    /// Checks that a new version may have this schema, and returns the id that it already has.
    pub(super) fn admit(&self, candidate: &Candidate) -> Result<Option<i32>> {
        self.require_live_references(&candidate.definition)?;
        let id = self.existing_id(candidate);
        // What is already stored must stay usable.
        if id.is_none() {
            candidate.parsed.schema.check_new()?;
        }
        if id.is_none() && candidate.is_strict {
            candidate.parsed.schema.check_strict()?;
        }
        Ok(id)
    }

    fn require_live_references(&self, definition: &Definition) -> Result<()> {
        let deleted = definition.references.iter().find(|reference| {
            self.state
                .version(&self.state.target(reference), reference.version)
                .is_some_and(|version| version.deleted)
        });
        deleted.map_or(Ok(()), |reference| Err(Error::reference(reference, "is deleted")))
    }

    fn import(&self, subject: &Subject, id: i32, body: &SchemaBody) -> Result<Decision> {
        // All subjects share the ids, and one import could use them up.
        self.require(Access::WriteConfig, None)?;
        let refuse = |problem: &str| Err(Error::NotPermitted(format!("Cannot import id {id}: {problem}")));
        let mut definition = self.submitted(body)?;
        if (self.query.normalize || definition.is_descriptor())
            && let Ok(candidate) = self.candidate(definition.clone(), self.query.normalize)
        {
            definition = candidate.definition;
        }
        check_size(&definition.text)?;
        // Records name this id, and their consumers can read the text, even if Semel cannot.
        let parsed = match self.parser.resolve(&definition) {
            Err(cause @ Error::Unsupported(_)) => Err(cause.to_string()),
            resolved => resolved?.parse().map_err(|cause| cause.to_string()),
        };
        let warnings = parsed.map_or_else(
            |cause| vec![format!("it is served, but its records cannot be validated or decoded: {cause}")],
            |schema| schema.warnings(),
        );
        let new = match body.guid.filter(|guid| *guid != definition.default_guid()) {
            Some(guid) => StoredSchema::new(definition, Some(guid)),
            None => self.with_free_guid(definition),
        };
        let schema = match self.state.schema(id) {
            Some(known) if self.parser.is_same_schema(known, &new) => known,
            Some(_) => return refuse("it already belongs to a different schema"),
            None if self.state.had_other_schema(id, &new) => {
                return refuse(
                    "it has belonged to a different schema or different referenced schemas, and ids are never reused",
                );
            }
            None if self.is_guid_taken(&new) => return refuse("its GUID belongs to a different schema"),
            None => &new,
        };
        if body.guid.is_some_and(|guid| guid != schema.guid) {
            return refuse(&format!("its GUID in this registry is {}", schema.guid));
        }
        let present = || self.state.uses_in(id, subject).find(|version| version.deleted == body.deleted);
        let number = body.version.or_else(|| present().map(|version| version.number));
        let version = Version {
            number: number.map_or_else(|| self.next_version(subject), Ok)?,
            id,
            deleted: body.deleted,
        };
        match self.state.version(subject, version.number) {
            Some(old) if old == version => Ok(self.unchanged(version)),
            Some(old) if old.id != id => {
                refuse(&format!("version {} of subject '{subject}' already has id {}", old.number, old.id))
            }
            Some(_) if version.deleted => self
                .require(Access::Delete, Some(subject))
                .and_then(|()| self.store(subject, version, schema, &[])),
            _ => self.store(subject, version, schema, &warnings),
        }
    }

    fn with_free_guid(&self, definition: Definition) -> StoredSchema {
        let schema = StoredSchema::new(definition, None);
        // The same text can be valid in two formats.
        if self.is_guid_taken(&schema) { self.with_resolved_guid(schema) } else { schema }
    }

    fn with_resolved_guid(&self, schema: StoredSchema) -> StoredSchema {
        let guid = self.state.resolved_hash(&schema).unwrap_or(schema.guid);
        StoredSchema { guid, has_stored_guid: true, ..schema }
    }

    fn is_guid_taken(&self, schema: &StoredSchema) -> bool {
        let owner = self.state.ids_with_guid(schema.guid).find_map(|id| self.state.schema(id));
        owner.map_or_else(
            || self.state.is_guid_retired(schema),
            |owner| !self.parser.is_same_schema(owner, schema),
        )
    }

    fn next_version(&self, subject: &Subject) -> Result<i32> {
        let last = self.state.latest(subject, true).map_or(0, |version| version.number);
        // A mirrored schema may reference a version that is gone. Reusing its number would change that schema.
        let free =
            (last..=i32::MAX).skip(1).find(|number| self.state.referrers(subject, *number).next().is_none());
        free.ok_or_else(|| Error::NotPermitted(format!("Subject '{subject}' has no version number left")))
    }

    fn store(
        &self,
        subject: &Subject,
        version: Version,
        schema: &StoredSchema,
        warnings: &[String],
    ) -> Result<Decision> {
        let mut receipt = receipt(version, schema);
        if !warnings.is_empty() {
            receipt["warnings"] = warnings.into();
        }
        self.write(&receipt, |batch| batch.put_version(subject, version, schema))
    }

    fn unchanged(&self, version: Version) -> Decision {
        Decision::json(&receipt(version, self.state.schema_of(version)))
    }
}

/// As in the field `version`, 0 and -1 stand for any version.
fn require_version_property(definition: &Definition, next: i32) -> Result<()> {
    match definition.metadata.as_ref().and_then(|metadata| metadata.properties.get(VERSION_PROPERTY)) {
        Some(given) if !given.parse().is_ok_and(|given| [-1, 0, next].contains(&given)) => {
            Err(Error::InvalidSchema(format!(
                "the property '{VERSION_PROPERTY}' is '{given:.40}', but the next version is {next}"
            )))
        }
        _ => Ok(()),
    }
}

/// Whether an existing version is all that the body asks for.
fn agrees(body: &SchemaBody, version: Version) -> bool {
    !body.deleted
        && body.id.is_none_or(|id| id == 0 || id == version.id)
        && body.version.is_none_or(|number| number == version.number)
}

/// The text is left out, because clients would cache it in place of the form that they sent.
fn receipt(version: Version, schema: &StoredSchema) -> Value {
    json!({"id": version.id, "guid": schema.guid.to_string(), "version": version.number})
}
