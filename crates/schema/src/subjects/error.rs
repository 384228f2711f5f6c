//! Why a request is refused, with the status and the error code for each cause.
//!
//! Clients match on how some messages begin, so unlike Semel's other messages these are capitalised.

use serde_json::json;

use crate::{
    Reference,
    subjects::{
        BATCH_BYTES_MAX, BODY_BYTES_MAX, Denial, RESPONSE_BYTES_MAX, Response, Subject,
        parser::WORK_BYTES_MAX,
    },
};

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("Bad request: {0:.500}")]
    BadRequest(String),
    #[error("Not authorized: this request needs {0}")]
    Denied(Denial),
    #[error(
        "Not authorized: reading this schema needs Describe on the topic of one of its subjects, or on the cluster if the subject has no topic"
    )]
    SchemaDenied(Denial),
    #[error("HTTP 404 Not Found")]
    UnknownPath,
    #[error("HTTP 405 Method Not Allowed")]
    WrongMethod,
    #[error("The request body has more than {BODY_BYTES_MAX} bytes")]
    BodyTooLarge,
    #[error(
        "Unsupported media type: set Content-Type to application/vnd.schemaregistry.v1+json or application/json"
    )]
    MediaType,
    #[error("Subject '{0}' not found.")]
    SubjectNotFound(Subject),
    #[error("Version {0} not found.")]
    VersionNotFound(i32),
    #[error("Schema {0:.40} not found")]
    IdNotFound(String),
    #[error("Schema not found")]
    SchemaNotFound,
    #[error("Subject '{0}' is already soft-deleted; add permanent=true to remove it")]
    SubjectSoftDeleted(Subject),
    #[error("Subject '{0}' must be soft-deleted before it can be deleted permanently")]
    SubjectNotSoftDeleted(Subject),
    #[error("Version {1} of subject '{0}' is already soft-deleted; add permanent=true to remove it")]
    VersionSoftDeleted(Subject, i32),
    #[error("Version {1} of subject '{0}' must be soft-deleted before it can be deleted permanently")]
    VersionNotSoftDeleted(Subject, i32),
    #[error(
        "Subject '{0}' has no configuration of its own; add defaultToGlobal=true to get the one in effect"
    )]
    NoConfig(Subject),
    #[error("Subject '{0}' has no mode of its own; add defaultToGlobal=true to get the one in effect")]
    NoMode(Subject),
    #[error("Schema being registered is incompatible with an earlier schema for subject '{subject}' at level {level}: {}", messages.join("; "))]
    Incompatible { subject: Subject, level: String, messages: Vec<String> },
    #[error("Invalid schema: {0:.4000}")]
    InvalidSchema(String),
    #[error(
        "The specified version '{0:.40}' is not a valid version id. Use a number from 1 to 2147483647, or 'latest'"
    )]
    InvalidVersion(String),
    #[error(
        "Invalid compatibility level: expected NONE, BACKWARD, FORWARD, FULL, BACKWARD_TRANSITIVE, FORWARD_TRANSITIVE or FULL_TRANSITIVE"
    )]
    InvalidLevel,
    #[error("Invalid mode '{0:.40}': expected READWRITE, READONLY, READONLY_OVERRIDE or IMPORT")]
    InvalidMode(String),
    #[error("{0}")]
    NotPermitted(String),
    #[error("Not supported by this registry: {0:.200}")]
    Unsupported(String),
    #[error(
        "The request would parse or compare more than {WORK_BYTES_MAX} bytes of schemas; delete old versions, or use a level that is not transitive"
    )]
    TooMuchWork,
    #[error(
        "The response would have more than {RESPONSE_BYTES_MAX} bytes; request it in pages with offset and limit"
    )]
    ResponseTooLarge,
    #[error("The change needs more than {BATCH_BYTES_MAX} bytes of records; change one version at a time")]
    BatchTooLarge,
    #[error(
        "Version {version} of subject '{subject}' is referenced by {referrer}, which must be {deletion} first"
    )]
    Referenced { subject: Subject, version: i32, referrer: String, deletion: &'static str },
    #[error("Invalid subject: {0}")]
    InvalidSubject(String),
}

impl Error {
    pub(crate) fn reference(reference: &Reference, problem: &str) -> Self {
        let Reference { name, subject, version } = reference;
        Self::InvalidSchema(format!("reference '{name}': version {version} of subject '{subject}' {problem}"))
    }

    /// Its first three digits are the HTTP status.
    const fn code(&self) -> u16 {
        match self {
            Self::BadRequest(_) => 400,
            Self::Denied(_) | Self::SchemaDenied(_) => 40301,
            Self::UnknownPath => 404,
            Self::WrongMethod => 405,
            Self::BodyTooLarge => 413,
            Self::MediaType => 415,
            Self::SubjectNotFound(_) => 40401,
            Self::VersionNotFound(_) => 40402,
            Self::IdNotFound(_) | Self::SchemaNotFound => 40403,
            Self::SubjectSoftDeleted(_) => 40404,
            Self::SubjectNotSoftDeleted(_) => 40405,
            Self::VersionSoftDeleted(..) => 40406,
            Self::VersionNotSoftDeleted(..) => 40407,
            Self::NoConfig(_) => 40408,
            Self::NoMode(_) => 40409,
            Self::Incompatible { .. } => 409,
            Self::InvalidSchema(_) => 42201,
            Self::InvalidVersion(_) => 42202,
            Self::InvalidLevel => 42203,
            Self::InvalidMode(_) => 42204,
            Self::NotPermitted(_)
            | Self::Unsupported(_)
            | Self::TooMuchWork
            | Self::ResponseTooLarge
            | Self::BatchTooLarge => 42205,
            Self::Referenced { .. } => 42206,
            Self::InvalidSubject(_) => 42208,
        }
    }
}

impl From<crate::Error> for Error {
    fn from(error: crate::Error) -> Self {
        Self::InvalidSchema(error.to_string())
    }
}

impl From<Error> for Response {
    fn from(error: Error) -> Self {
        let code = error.code();
        let mut body = json!({"error_code": code, "message": error.to_string()});
        let mut denied = None;
        match error {
            Error::Denied(denial) | Error::SchemaDenied(denial) => denied = Some(denial),
            Error::Incompatible { messages, .. } => body["messages"] = messages.into(),
            _ => {}
        }
        Self { status: if code < 1000 { code } else { code / 100 }, body: body.to_string(), denied }
    }
}
