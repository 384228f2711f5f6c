//! The decision on each request.

mod authorize;
mod compatibility;
mod configure;
mod delete;
mod lookup;
mod read;
mod register;

use serde::Serialize;
use serde_json::json;

use crate::{
    frame::SchemaId,
    subjects::{
        Access, BATCH_BYTES_MAX, RESPONSE_BYTES_MAX, Record, Request, Response, Rights, State, Subject,
        contexts,
        error::{Error, Result},
        parser::Parser,
        rest::{Operation, Query, VersionSelector},
        settings::Mode,
        state::{Batch, Version},
        to_json,
    },
};

/// What a decision depends on, besides the state and the request.
pub struct Context<'a> {
    /// The caller's rights.
    pub rights: &'a dyn Rights,
    /// The time, in milliseconds since 1970.
    pub now_ms: i64,
    /// The id of the cluster that stores the registry.
    pub cluster_id: &'a str,
}

/// The outcome of a request.
#[derive(Debug)]
pub struct Decision {
    /// One batch, to append exactly where the state ends. If that offset is taken, read on and decide again.
    pub records: Vec<Record>,
    /// To send once the records are committed.
    pub response: Response,
}

/// Decides on a request. This may parse and compare schemas, so it must not run on a network thread.
pub fn decide(state: &State, request: &Request, context: &Context<'_>) -> Decision {
    let run = |selected: &State| {
        let (query, parser) = (&request.query, Parser::new(selected));
        Handler { state: selected, registry: state, query, context, parser }.handle(&request.operation)
    };
    let mut result = run(&state.context(first_context(state, request)));
    if matches!(
        result,
        Err(Error::SubjectNotFound(_)
            | Error::VersionNotFound(_)
            | Error::SchemaNotFound
            | Error::IdNotFound(_))
    ) {
        let mut others = state.contexts().skip(1).filter(|other| may_be_meant(other, request));
        result = others.find_map(|other| run(&state.context(other.prefix())).ok()).map_or(result, Ok);
    }
    result.unwrap_or_else(|error| Decision { records: Vec::new(), response: error.into() })
}

/// A consumer sends a record's id with its topic's subject, and need not know the producer's context.
fn first_context<'a>(state: &'a State, request: &'a Request) -> &'a str {
    match (&request.query.context, &request.operation, &request.query.subject) {
        (Some(prefix), ..) => prefix,
        (None, Operation::GetSchema(SchemaId::Id(id), _), Some(subject)) => {
            state.contexts().find(|one| one.uses_in(*id, subject).next().is_some()).map_or("", State::prefix)
        }
        _ => "",
    }
}

/// Whether to try another context after the default one has found nothing.
fn may_be_meant(other: &State, request: &Request) -> bool {
    match &request.operation {
        Operation::GetSchema(SchemaId::Guid(guid), _) => other.ids_with_guid(*guid).next().is_some(),
        Operation::GetVersion(subject, ..)
        | Operation::Lookup(subject, _)
        | Operation::FindByMetadata(subject) => {
            request.query.context.is_none() && other.latest(subject, true).is_some()
        }
        _ => false,
    }
}

struct Handler<'a> {
    /// Of the request's context.
    state: &'a State,
    registry: &'a State,
    query: &'a Query,
    context: &'a Context<'a>,
    parser: Parser<'a>,
}

impl Handler<'_> {
    fn handle(&self, operation: &Operation) -> Result<Decision> {
        use Operation::*;
        match operation {
            Constant(body) => Ok(Decision::text(*body)),
            ClusterId => {
                let id = self.context.cluster_id;
                let clusters = json!({"kafka-cluster": id, "schema-registry-cluster": "schema-registry"});
                Ok(Decision::json(&json!({"id": id, "scope": {"path": [], "clusters": clusters}})))
            }
            ListContexts => {
                let used =
                    self.registry.contexts().filter(|one| one.prefix().is_empty() || one.subject_count() > 0);
                let names = used.map(|one| contexts::name_of(one.prefix()));
                self.page(names.filter(|name| name.starts_with(&self.query.context_prefix)))
            }
            ListSchemas => self.list_schemas(),
            ListSubjects => self.list_subjects(),
            GetSchema(id, part) => self.get_schema(*id, *part),
            ListVersions(subject) => self.list_versions(subject),
            GetVersion(subject, selector, part) => self.get_version(subject, *selector, *part),
            FindByMetadata(subject) => self.find_by_metadata(subject),
            Lookup(subject, body) => self.lookup(subject, body),
            Register(subject, body) => self.register(subject, body),
            CheckCompatibility(subject, selector, body) => self.check_compatibility(subject, *selector, body),
            DeleteSubject(subject) => self.delete_subject(subject),
            DeleteVersion(subject, selector) => self.delete_version(subject, *selector),
            GetConfig(subject) => self.get_config(subject.as_ref()),
            SetConfig(subject, update) => self.set_config(subject.as_ref(), update),
            DeleteConfig(subject) => self.delete_config(subject.as_ref()),
            GetMode(subject) => self.get_mode(subject.as_ref()),
            SetMode(subject, mode) => self.set_mode(subject.as_ref(), *mode),
            DeleteMode(subject) => self.delete_mode(subject.as_ref()),
            ListRetiredIds => self.list_retired_ids(),
            RetireId(retired) => self.retire_id(retired),
            GetHighestId => self.get_highest_id(),
            RaiseHighestId(id) => self.raise_highest_id(*id),
        }
    }

    fn select(&self, subject: &Subject, selector: VersionSelector, deleted: bool) -> Result<Version> {
        let latest = self.latest(subject, deleted)?;
        let VersionSelector::Number(number) = selector else { return Ok(latest) };
        self.state
            .version(subject, number)
            .filter(|version| deleted || !version.deleted)
            .ok_or(Error::VersionNotFound(number))
    }

    fn latest(&self, subject: &Subject, deleted: bool) -> Result<Version> {
        self.state
            .latest(subject, deleted)
            .ok_or_else(|| Error::SubjectNotFound(self.state.qualified(subject).into()))
    }

    /// Overriding the mode needs the same rights as changing it.
    fn write_mode(&self, subject: Option<&Subject>) -> Result<Mode> {
        if !self.query.import {
            return Ok(self.state.effective_mode(subject));
        }
        self.require(Access::WriteConfig, None)?;
        if self.state.mode(subject).is_some() {
            self.require(Access::WriteConfig, subject)?;
        }
        Ok(Mode::Import)
    }

    fn require_writable(&self, subject: Option<&Subject>) -> Result<()> {
        match self.write_mode(subject)? {
            Mode::Readwrite | Mode::Import => Ok(()),
            Mode::Readonly | Mode::ReadonlyOverride => {
                Err(Error::NotPermitted(format!("{} is in read-only mode", scope_name(subject))))
            }
        }
    }

    fn write(&self, body: &impl Serialize, change: impl FnOnce(&mut Batch<'_>)) -> Result<Decision> {
        let mut batch = Batch::new(self.state, Some(self.context.now_ms));
        change(&mut batch);
        let records = batch.finish();
        if records.iter().map(Record::size).sum::<usize>() > BATCH_BYTES_MAX {
            return Err(Error::BatchTooLarge);
        }
        Ok(Decision { records, ..Decision::json(body) })
    }

    fn page(&self, items: impl Iterator<Item = impl Serialize>) -> Result<Decision> {
        self.page_with(items, |item| Ok(to_json(&item)))
    }

    /// A JSON array of the items that `offset` and `limit` select.
    fn page_with<T>(
        &self,
        items: impl Iterator<Item = T>,
        render: impl Fn(T) -> Result<String>,
    ) -> Result<Decision> {
        let mut body = String::from("[");
        for item in items.skip(self.query.offset).take(self.query.limit.unwrap_or(usize::MAX)) {
            let item = render(item)?;
            if body.len() + item.len() + ",]".len() > RESPONSE_BYTES_MAX {
                return Err(Error::ResponseTooLarge);
            }
            if body.len() > 1 {
                body.push(',');
            }
            body.push_str(&item);
        }
        Ok(Decision::text(body + "]"))
    }
}

impl Decision {
    fn text(body: impl Into<String>) -> Self {
        Self { records: Vec::new(), response: Response { status: 200, body: body.into(), denied: None } }
    }

    fn json(body: &impl Serialize) -> Self {
        Self::text(to_json(body))
    }
}

fn scope_name(subject: Option<&Subject>) -> String {
    subject.map_or_else(|| "The registry".into(), |subject| format!("Subject '{subject}'"))
}
