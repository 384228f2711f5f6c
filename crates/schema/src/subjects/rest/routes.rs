//! From a method and a path to an operation.

use percent_encoding::percent_decode_str;

use super::{HttpRequest, Operation, SchemaPart, VersionPart, VersionSelector, body};
use crate::{
    frame::SchemaId,
    subjects::{
        NAME_BYTES_MAX, Subject, contexts,
        error::{Error, Result},
        names_context,
    },
};

const SERVER_VERSION: &str = concat!(r#"{"version":""#, env!("CARGO_PKG_VERSION"), r#"","commitId":""}"#);

/// Also returns the prefix of the context that the path names.
pub(super) fn route(http: HttpRequest<'_>) -> Result<(Operation, Option<String>)> {
    // Decoding comes after splitting, because a subject may contain an encoded slash.
    let segments = http.path.trim_matches('/').splitn(10, '/').map(decode).collect::<Result<Vec<_>>>()?;
    let mut segments: Vec<&str> = segments.iter().map(String::as_str).collect();
    let mut context = None;
    if let ["contexts", name, _, ..] = segments[..] {
        context = Some(contexts::prefix_of(name)?);
        segments.drain(..2);
    }
    if let ["subjects" | "config" | "mode", name, ..] | ["compatibility", "subjects", name, ..] =
        &mut segments[..]
    {
        let (own, rest) = contexts::take(name)?;
        (*name, context) = (rest, own.or(context));
    }
    let path = match &segments[..] {
        ["config" | "mode", ""] => &segments[..1],
        all => all,
    };
    let is_route = |method| {
        !matches!(operation(HttpRequest { method, body: b"", ..http }, path), Err(Error::UnknownPath))
    };
    match operation(http, path) {
        Err(Error::UnknownPath) if is_route("GET") || is_route("POST") => Err(Error::WrongMethod),
        result => Ok((result?, context)),
    }
}

fn operation(http: HttpRequest<'_>, path: &[&str]) -> Result<Operation> {
    use Operation::*;
    let scope = || path.get(1).map(|name| subject(name)).transpose();
    let get_version = |name, number, part| Ok::<_, Error>(GetVersion(subject(name)?, version(number)?, part));
    Ok(match (if http.method == "HEAD" { "GET" } else { http.method }, path) {
        ("GET" | "POST", [""]) => Constant("{}"),
        ("GET", ["v1", "metadata", "id"]) => ClusterId,
        ("GET", ["v1", "metadata", "version"]) => Constant(SERVER_VERSION),
        ("GET", ["contexts"]) => ListContexts,
        // Serialisers ask for a topic's associations before they fall back to its name.
        ("GET", ["associations", "resources" | "subjects", ..]) => Constant("[]"),

        ("GET", ["schemas"]) => ListSchemas,
        ("GET", ["schemas", "types"]) => Constant(r#"["JSON","PROTOBUF","AVRO"]"#),
        ("GET", ["schemas", "ids", text]) => GetSchema(id(text)?, SchemaPart::Whole),
        ("GET", ["schemas", "ids", text, "schema"]) => GetSchema(id(text)?, SchemaPart::Text),
        ("GET", ["schemas", "ids", text, "subjects"]) => GetSchema(id(text)?, SchemaPart::Subjects),
        ("GET", ["schemas", "ids", text, "versions"]) => GetSchema(id(text)?, SchemaPart::Versions),
        ("GET", ["schemas", "guids", text]) => GetSchema(guid(text)?, SchemaPart::Whole),
        ("GET", ["schemas", "guids", text, "ids"]) => GetSchema(guid(text)?, SchemaPart::Ids),

        ("GET", ["subjects"]) => ListSubjects,
        ("POST", ["subjects", name]) => Lookup(subject(name)?, body::schema(http)?),
        ("DELETE", ["subjects", name]) => DeleteSubject(subject(name)?),
        ("GET", ["subjects", name, "metadata"]) => FindByMetadata(subject(name)?),
        ("GET", ["subjects", name, "versions"]) => ListVersions(subject(name)?),
        ("POST", ["subjects", name, "versions"]) => Register(subject(name)?, body::schema(http)?),
        ("GET", ["subjects", name, "versions", number]) => get_version(name, number, VersionPart::Whole)?,
        ("GET", ["subjects", name, "versions", number, "schema"]) => {
            get_version(name, number, VersionPart::Text)?
        }
        ("GET", ["subjects", name, "versions", number, "referencedby"]) => {
            get_version(name, number, VersionPart::Referrers)?
        }
        ("DELETE", ["subjects", name, "versions", number]) => DeleteVersion(subject(name)?, version(number)?),

        ("POST", ["compatibility", "subjects", name, "versions"]) => {
            CheckCompatibility(subject(name)?, None, body::schema(http)?)
        }
        ("POST", ["compatibility", "subjects", name, "versions", number]) => {
            CheckCompatibility(subject(name)?, Some(version(number)?), body::schema(http)?)
        }

        ("GET", ["config"] | ["config", _]) => GetConfig(scope()?),
        ("PUT", ["config"] | ["config", _]) => SetConfig(scope()?, body::config(http)?),
        ("DELETE", ["config"] | ["config", _]) => DeleteConfig(scope()?),
        ("GET", ["mode"] | ["mode", _]) => GetMode(scope()?),
        ("PUT", ["mode"] | ["mode", _]) => SetMode(scope()?, body::mode(http)?),
        ("DELETE", ["mode"] | ["mode", _]) => DeleteMode(scope()?),
        ("GET", ["semel", "retired-ids"]) => ListRetiredIds,
        ("POST", ["semel", "retired-ids"]) => RetireId(body::retired_id(http)?),
        ("GET", ["semel", "highest-id"]) => GetHighestId,
        ("PUT", ["semel", "highest-id"]) => RaiseHighestId(body::id(http)?),
        _ => return Err(unknown(path)),
    })
}

fn unknown(path: &[&str]) -> Error {
    let feature = match path {
        ["contexts", _] => "reading or deleting a whole context",
        ["exporters", ..] => "exporters",
        ["dek-registry", ..] => "the DEK registry (dek-registry)",
        ["catalog", ..] => "the catalog and its tags",
        ["subjects", _, "versions", _, "tags"] => "schema tags",
        [first, ..] if first.starts_with("associations") => "associations",
        _ => return Error::UnknownPath,
    };
    Error::Unsupported(feature.into())
}

pub(super) fn decode(text: &str) -> Result<String> {
    percent_decode_str(text)
        .decode_utf8()
        .map(String::from)
        .map_err(|_| Error::BadRequest("the URL is not valid UTF-8".into()))
}

pub(super) fn subject(name: &str) -> Result<Subject> {
    let problem = match name {
        name if names_context(name) => "a name can have one context, as in ':.eu:orders-value'".into(),
        name if name.is_empty() || name.len() > NAME_BYTES_MAX => {
            format!("a name must have 1 to {NAME_BYTES_MAX} bytes")
        }
        name if name.contains(char::is_control) => "a name cannot contain control characters".into(),
        // HTTP clients remove dot segments from a path, so they could not address such a subject.
        name @ ("." | ".." | "__GLOBAL" | "__EMPTY") => format!("the name '{name}' is reserved"),
        name => return Ok(name.into()),
    };
    Err(Error::InvalidSubject(problem))
}

fn version(text: &str) -> Result<VersionSelector> {
    match text.parse() {
        Ok(number @ 1..) => Ok(VersionSelector::Number(number)),
        _ if text == "-1" || text.eq_ignore_ascii_case("latest") => Ok(VersionSelector::Latest),
        _ => Err(Error::InvalidVersion(text.into())),
    }
}

fn id(text: &str) -> Result<SchemaId> {
    text.parse().map(SchemaId::Id).map_err(|_| Error::IdNotFound(text.into()))
}

fn guid(text: &str) -> Result<SchemaId> {
    text.parse().map(SchemaId::Guid).map_err(|_| Error::IdNotFound(text.into()))
}
