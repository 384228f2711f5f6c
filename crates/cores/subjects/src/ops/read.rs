//! Reading schemas, subjects and versions.

use std::borrow::Cow;

use semel_schema::{SchemaType, frame::SchemaId};
use serde_json::json;

use super::{Decision, Handler};
use crate::{
    Access, Denial, Subject,
    definition::Definition,
    error::{Error, Result},
    rest::{SchemaPart, VersionPart, VersionSelector},
    state::{StoredSchema, Version, record::VersionJson},
    to_json,
};

impl Handler<'_> {
    pub(super) fn list_subjects(&self) -> Result<Decision> {
        let is_listed = |subject: &&Subject| match self.state.latest(subject, false) {
            Some(_) => !self.query.deleted_only,
            None => self.query.deleted,
        };
        self.page(self.readable_subjects().filter(is_listed).map(|subject| &**subject))
    }

    pub(super) fn list_schemas(&self) -> Result<Decision> {
        let versions = self.readable_subjects().flat_map(|subject| {
            let only = self.query.latest_only.then(|| self.listed_versions(subject).next_back()).flatten();
            let versions =
                self.listed_versions(subject).filter(move |version| only.is_none_or(|only| only == *version));
            versions.map(move |version| (subject, version))
        });
        self.page_with(versions, |(subject, version)| self.render_version(subject, version))
    }

    pub(super) fn list_versions(&self, subject: &Subject) -> Result<Decision> {
        self.require(Access::Read, Some(subject))?;
        self.latest(subject, self.query.deleted)?;
        self.page(self.listed_versions(subject).map(|version| version.number))
    }

    pub(super) fn get_schema(&self, wanted: SchemaId, part: SchemaPart) -> Result<Decision> {
        let ids = match wanted {
            SchemaId::Id(id) => vec![id],
            SchemaId::Guid(guid) => self.state.ids_with_guid(guid).collect(),
        };
        let readable = || ids.iter().copied().filter(|id| self.may_read_any([*id]));
        let Some((id, schema)) = readable().find_map(|id| Some((id, self.state.schema(id)?))) else {
            return Err(match ids.iter().find_map(|id| self.state.uses(*id).next()) {
                Some((subject, _)) => Error::SchemaDenied(Denial::new(Access::Read, Some(subject))),
                None => Error::IdNotFound(wanted.to_string()),
            });
        };
        match part {
            SchemaPart::Whole => {
                let mut body = json!(self.formatted(schema)?);
                if let SchemaId::Guid(guid) = wanted {
                    body["id"] = id.into();
                    body["guid"] = guid.to_string().into();
                }
                if self.query.fetch_max_id {
                    body["maxId"] = self.state.highest_id().into();
                }
                Ok(Decision::json(&body))
            }
            SchemaPart::Text => Ok(Decision::text(&*self.formatted(schema)?.text)),
            SchemaPart::Subjects => {
                let mut previous = None;
                self.page(
                    self.listed_uses(id)
                        .map(|(subject, _)| &**subject)
                        .filter(|subject| previous.replace(*subject) != Some(*subject)),
                )
            }
            SchemaPart::Versions => self.page(
                self.listed_uses(id)
                    .map(|(subject, version)| json!({"subject": **subject, "version": version.number})),
            ),
            SchemaPart::Ids => self.page(readable().map(|id| json!({"context": ".", "id": id}))),
        }
    }

    pub(super) fn get_version(
        &self,
        subject: &Subject,
        selector: VersionSelector,
        part: VersionPart,
    ) -> Result<Decision> {
        let version = self.reveal(subject, self.select(subject, selector, self.query.deleted))?;
        match part {
            VersionPart::Whole => self.render_version(subject, version).map(Decision::text),
            VersionPart::Text => Ok(Decision::text(&*self.formatted(self.state.schema_of(version))?.text)),
            VersionPart::Referrers => self.page(
                self.state
                    .referrers(subject, version.number)
                    .filter(|id| self.listed_uses(*id).next().is_some()),
            ),
        }
    }

    pub(super) fn find_by_metadata(&self, subject: &Subject) -> Result<Decision> {
        self.require(Access::Read, Some(subject))?;
        self.latest(subject, self.query.deleted)?;
        let found = self.listed_versions(subject).rfind(|version| {
            let metadata = self.state.schema_of(*version).definition.metadata.as_ref();
            self.query
                .properties
                .iter()
                .all(|(key, value)| metadata.and_then(|one| one.properties.get(key)) == Some(value))
        });
        self.render_version(subject, found.ok_or(Error::SchemaNotFound)?).map(Decision::text)
    }

    pub(super) fn render_version(&self, subject: &str, version: Version) -> Result<String> {
        let schema = self.state.schema_of(version);
        Ok(to_json(&VersionJson {
            subject,
            version: version.number,
            id: version.id,
            guid: Some(schema.guid.to_string()),
            definition: &*self.formatted(schema)?,
            ts: None,
            deleted: version.deleted.then_some(true),
        }))
    }

    fn formatted<'s>(&self, schema: &'s StoredSchema) -> Result<Cow<'s, Definition>> {
        let mut definition = Cow::Borrowed(&schema.definition);
        if self.query.serialized
            && definition.schema_type == SchemaType::Protobuf
            && let Some(text) = self.parser.parse(&definition)?.schema.serialized()
        {
            definition.to_mut().text = text.into();
        }
        Ok(definition)
    }

    fn readable_subjects(&self) -> impl Iterator<Item = &Subject> {
        self.state.subjects(&self.query.subject_prefix).filter(|subject| self.may_read(subject))
    }

    fn listed_versions(&self, subject: &Subject) -> impl DoubleEndedIterator<Item = Version> {
        self.state.versions(subject, true).filter(|version| self.is_listed(*version))
    }

    fn listed_uses(&self, id: i32) -> impl Iterator<Item = (&Subject, Version)> {
        self.state.uses(id).filter(|(subject, version)| self.is_listed(*version) && self.may_read(subject))
    }

    const fn is_listed(&self, version: Version) -> bool {
        if version.deleted { self.query.deleted } else { !self.query.deleted_only }
    }
}
