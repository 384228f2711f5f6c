//! Reading schemas, subjects and versions.

use std::borrow::Cow;

use serde_json::json;

use super::{Decision, Handler};
use crate::{
    SchemaType,
    frame::SchemaId,
    subjects::{
        Access, Denial, Subject,
        contexts::{name_of, qualify},
        definition::Definition,
        error::{Error, Result},
        parser::Parser,
        rest::{SchemaPart, VersionPart, VersionSelector},
        state::{StoredSchema, Version, record::VersionJson},
        to_json,
    },
};

impl Handler<'_> {
    pub(super) fn list_subjects(&self) -> Result<Decision> {
        let is_everywhere = self.query.context.is_none() && self.query.subject_prefix.is_empty();
        let handlers = self.for_listing(is_everywhere || self.query.all_contexts);
        self.page(handlers.iter().flat_map(|one| {
            let is_listed = |subject: &&Subject| match one.state.latest(subject, false) {
                Some(_) => !one.query.deleted_only,
                None => one.query.deleted,
            };
            one.readable_subjects().filter(is_listed).map(|subject| one.state.qualified(subject))
        }))
    }

    pub(super) fn list_schemas(&self) -> Result<Decision> {
        let handlers = self.for_listing(self.query.all_contexts);
        let subjects =
            handlers.iter().flat_map(|one| one.readable_subjects().map(move |subject| (one, subject)));
        let versions = subjects.flat_map(|(one, subject)| {
            let only = one.query.latest_only.then(|| one.listed_versions(subject).next_back()).flatten();
            let versions =
                one.listed_versions(subject).filter(move |version| only.is_none_or(|only| only == *version));
            versions.map(move |version| (one, subject, version))
        });
        self.page_with(versions, |(one, subject, version)| one.render_version(subject, version))
    }

    /// A handler for the request's context, or for each.
    fn for_listing(&self, is_everywhere: bool) -> Vec<Handler<'_>> {
        let states =
            self.registry.contexts().filter(|one| is_everywhere || one.prefix() == self.state.prefix());
        states.map(|state| Handler { state, parser: Parser::new(state), ..*self }).collect()
    }

    /// The other contexts in which the id stands for a different schema, unless the request shows which one it means.
    fn rivals(&self, id: i32, schema: &StoredSchema) -> Vec<&str> {
        let has_subject =
            self.query.subject.iter().any(|subject| self.state.uses_in(id, subject).next().is_some());
        let differs = |other: &StoredSchema| {
            other.fingerprint != schema.fingerprint || !schema.definition.references.is_empty()
        };
        let others =
            self.registry.contexts().skip(1).filter(|_| self.query.context.is_none() && !has_subject);
        others
            .filter(|other| other.schema(id).is_some_and(differs))
            .map(|other| name_of(other.prefix()))
            .collect()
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
                    // The caller does not know the context that they are in.
                    for (index, one) in schema.definition.references.iter().enumerate() {
                        body["references"][index]["subject"] = qualify(&one.subject, self.state.prefix()).into();
                    }
                } else if let rivals @ [_, ..] = &self.rivals(id, schema)[..] {
                    body["otherContexts"] = rivals.into();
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
                        .filter(|subject| previous.replace(*subject) != Some(*subject))
                        .map(|subject| self.state.qualified(subject)),
                )
            }
            SchemaPart::Versions => self.page(
                self.listed_uses(id)
                    .map(|(subject, version)| json!({"subject": self.state.qualified(subject), "version": version.number})),
            ),
            SchemaPart::Ids => self.page(readable().map(|id| json!({"context": name_of(self.state.prefix()), "id": id}))),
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
            subject: &self.state.qualified(subject),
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
