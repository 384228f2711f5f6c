//! HTTP requests and responses, without the transport.

mod body;
mod query;
mod routes;

use std::fmt::Display;

use serde_json::json;

pub(crate) use self::{body::SchemaBody, query::Query};
use crate::{
    frame::SchemaId,
    subjects::{
        Denial, Subject,
        settings::{Config, Mode},
        state::RetiredId,
    },
};

const MEDIA_TYPES: [&str; 3] =
    ["application/vnd.schemaregistry.v1+json", "application/vnd.schemaregistry+json", "application/json"];

/// A request as it was received.
#[derive(Clone, Copy, Debug)]
pub struct HttpRequest<'a> {
    /// The method, in upper case.
    pub method: &'a str,
    /// The path, still percent-encoded.
    pub path: &'a str,
    /// What follows the `?`.
    pub query: &'a str,
    /// The `Content-Type` header.
    pub content_type: Option<&'a str>,
    /// The whole body.
    pub body: &'a [u8],
}

/// A well-formed request.
#[derive(Clone, Debug)]
pub struct Request {
    pub(crate) operation: Operation,
    pub(crate) query: Query,
}

/// A response, without its headers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// JSON, or the bare text of a schema.
    pub body: String,
    /// The missing right, if the status is 403.
    pub denied: Option<Denial>,
}

#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Constant(&'static str),
    ClusterId,
    ListContexts,
    ListSchemas,
    ListSubjects,
    GetSchema(SchemaId, SchemaPart),
    ListVersions(Subject),
    GetVersion(Subject, VersionSelector, VersionPart),
    FindByMetadata(Subject),
    Lookup(Subject, SchemaBody),
    Register(Subject, SchemaBody),
    CheckCompatibility(Subject, Option<VersionSelector>, SchemaBody),
    DeleteSubject(Subject),
    DeleteVersion(Subject, VersionSelector),
    GetConfig(Option<Subject>),
    SetConfig(Option<Subject>, Config),
    DeleteConfig(Option<Subject>),
    GetMode(Option<Subject>),
    SetMode(Option<Subject>, Mode),
    DeleteMode(Option<Subject>),
    ListRetiredIds,
    RetireId(RetiredId),
    GetHighestId,
    RaiseHighestId(i32),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum VersionSelector {
    Latest,
    Number(i32),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum SchemaPart {
    Whole,
    Text,
    Subjects,
    Versions,
    Ids,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum VersionPart {
    Whole,
    Text,
    Referrers,
}

impl Request {
    /// Finds the route, and reads the query and the body. The schema in a body is parsed later.
    pub fn parse(http: HttpRequest<'_>) -> Result<Self, Response> {
        let ((operation, context), mut query) = (routes::route(http)?, Query::parse(http.query)?);
        query.context = match &operation {
            Operation::RetireId(retired) => Some(retired.prefix.clone()),
            Operation::GetSchema(..) | Operation::ListSchemas | Operation::ListSubjects => {
                query.context.or(context)
            }
            _ => context,
        };
        Ok(Self { operation, query })
    }

    /// The operation's name in metrics and logs.
    pub fn name(&self) -> &'static str {
        self.describe().0
    }

    /// The subject in the path.
    pub fn subject(&self) -> Option<&str> {
        self.describe().1.map(|subject| &**subject)
    }

    /// Whether the request may append records.
    pub const fn writes(&self) -> bool {
        use Operation::*;
        matches!(
            self.operation,
            Register(..)
                | DeleteSubject(_)
                | DeleteVersion(..)
                | SetConfig(..)
                | DeleteConfig(_)
                | SetMode(..)
                | DeleteMode(_)
                | RetireId(_)
                | RaiseHighestId(_)
        )
    }

    /// Whether this reads only the schema of an id, which never changes.
    pub const fn is_by_id(&self) -> bool {
        matches!(self.operation, Operation::GetSchema(_, SchemaPart::Whole | SchemaPart::Text))
            && !self.query.fetch_max_id
    }

    fn describe(&self) -> (&'static str, Option<&Subject>) {
        use Operation::*;
        match &self.operation {
            Constant(_) | ClusterId | ListContexts | ListRetiredIds | GetHighestId => {
                ("describe_registry", None)
            }
            ListSchemas => ("list_schemas", None),
            ListSubjects => ("list_subjects", None),
            GetSchema(..) => ("get_schema", None),
            ListVersions(subject) => ("list_versions", Some(subject)),
            GetVersion(subject, ..) | FindByMetadata(subject) => ("get_version", Some(subject)),
            Lookup(subject, _) => ("lookup", Some(subject)),
            Register(subject, _) => ("register", Some(subject)),
            CheckCompatibility(subject, ..) => ("check_compatibility", Some(subject)),
            DeleteSubject(subject) => ("delete_subject", Some(subject)),
            DeleteVersion(subject, _) => ("delete_version", Some(subject)),
            GetConfig(subject) => ("get_config", subject.as_ref()),
            SetConfig(subject, _) => ("set_config", subject.as_ref()),
            DeleteConfig(subject) => ("delete_config", subject.as_ref()),
            GetMode(subject) => ("get_mode", subject.as_ref()),
            SetMode(subject, _) => ("set_mode", subject.as_ref()),
            DeleteMode(subject) => ("delete_mode", subject.as_ref()),
            RetireId(_) => ("retire_id", None),
            RaiseHighestId(_) => ("raise_highest_id", None),
        }
    }
}

impl Response {
    /// An error in the format that clients expect.
    pub fn error(status: u16, error_code: u32, message: impl Display) -> Self {
        Self {
            status,
            body: json!({"error_code": error_code, "message": message.to_string()}).to_string(),
            denied: None,
        }
    }
}

/// The `Content-Type` of the response to a request with this `Accept` header.
pub fn content_type(accept: Option<&str>) -> &'static str {
    let accepts = |known: &&str| accept.unwrap_or_default().split(',').any(|one| is_media_type(one, known));
    MEDIA_TYPES.into_iter().find(accepts).unwrap_or(MEDIA_TYPES[0])
}

fn is_media_type(header: &str, name: &str) -> bool {
    header.split(';').next().is_some_and(|given| given.trim().eq_ignore_ascii_case(name))
}
