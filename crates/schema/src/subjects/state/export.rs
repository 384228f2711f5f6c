//! The contents of a registry, for importing them into another.

use serde::Serialize;
use serde_json::{Value, json};

use super::State;
use crate::{
    Reference, SchemaType,
    subjects::{Subject, settings::name_of},
};

/// Everything that a registry holds.
#[derive(Clone, Debug, PartialEq)]
pub struct Export {
    /// Ordered by context, id, subject and version.
    pub versions: Vec<ExportedVersion>,
    /// The highest id that was ever used.
    pub highest_id: i32,
    /// Bodies for `PUT /config`, by subject. `None` is the global one.
    pub configs: Vec<(Option<String>, Value)>,
    /// Modes by subject. `None` is the global one.
    pub modes: Vec<(Option<String>, String)>,
}

/// A version of a subject, with the field names of the REST interface.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportedVersion {
    /// The subject.
    pub subject: String,
    /// The version number.
    pub version: i32,
    /// The schema's id.
    pub id: i32,
    /// The schema's GUID.
    pub guid: String,
    /// The schema's format.
    pub schema_type: SchemaType,
    /// The text as it is stored.
    pub schema: String,
    /// The direct references.
    pub references: Vec<Reference>,
    /// Properties and tags.
    pub metadata: Option<Value>,
    /// Rules, for the clients to run.
    pub rule_set: Option<Value>,
    /// Whether the version is soft-deleted.
    pub deleted: bool,
}

impl State {
    /// The id, subject and version of each schema that was never deleted, but lost its last version to another id.
    pub fn overwritten(&self) -> impl Iterator<Item = (i32, String, i32)> {
        self.contexts().flat_map(|context| {
            context
                .overwritten
                .iter()
                .map(|(id, (subject, version))| (*id, context.qualified(subject), *version))
        })
    }

    /// Copies out the whole state.
    pub fn export(&self) -> Export {
        let mut all = self.export_context();
        for Export { versions, configs, modes, .. } in self.contexts.values().map(Self::export_context) {
            all.versions.extend(versions);
            all.configs.extend(configs);
            all.modes.extend(modes);
        }
        all
    }

    fn export_context(&self) -> Export {
        let name = |subject: &Option<Subject>| {
            Some(self.qualified(subject.as_deref().unwrap_or_default())).filter(|name| !name.is_empty())
        };
        let versions = self.schemas.iter().flat_map(|(id, schema)| {
            self.uses(*id).map(|(subject, version)| ExportedVersion {
                subject: self.qualified(subject),
                version: version.number,
                id: version.id,
                guid: schema.guid.to_string(),
                schema_type: schema.definition.schema_type,
                schema: schema.definition.text.to_string(),
                references: schema.definition.references.clone(),
                metadata: schema.definition.metadata.as_ref().map(|metadata| json!(metadata)),
                rule_set: schema.definition.rule_set.as_deref().cloned(),
                deleted: version.deleted,
            })
        });
        Export {
            versions: versions.collect(),
            highest_id: self.highest_id,
            configs: self
                .configs
                .iter()
                .map(|(subject, config)| (name(subject), config.to_update()))
                .collect(),
            modes: self.modes.iter().map(|(subject, mode)| (name(subject), name_of(mode))).collect(),
        }
    }
}
