//! The REST calls and their bodies.

use std::{fmt, str::FromStr};

use futures::future::BoxFuture;
use hyper::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use semel_schema::{Reference, SchemaType, frame::SchemaId};
use serde::{Deserialize, Deserializer, Serialize, de::IgnoredAny};
use serde_json::{Map, Value, json};

use crate::{Error, ErrorKind, Registry};

/// The ids of one GUID that are followed. It has several only if a schema was imported under several.
const GUID_IDS_MAX: usize = 64;

/// A schema as a registry stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Definition {
    /// Its text.
    pub schema: String,
    /// Its format.
    #[serde(default, deserialize_with = "null_as_default")]
    pub schema_type: SchemaType,
    /// Its direct references.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    /// The tags and properties of a data contract.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    /// The rules of a data contract.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
}

/// A version of a subject, with its schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaVersion {
    /// The subject's name.
    pub subject: String,
    /// The version number, from 1.
    pub version: i32,
    /// The schema's id.
    pub id: i32,
    /// The schema.
    #[serde(flatten)]
    pub definition: Definition,
}

/// The name of a version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SubjectVersion {
    /// The subject's name.
    pub subject: String,
    /// The version number, from 1.
    pub version: i32,
}

/// Selects a version of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// The highest version.
    Latest,
    /// The version with this number.
    Number(i32),
}

/// Whether a call sees soft-deleted versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deleted {
    /// It sees only active versions.
    Exclude,
    /// It sees soft-deleted versions too.
    Include,
}

/// The result of a compatibility check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// Whether the schema meets the subject's compatibility level.
    pub is_compatible: bool,
    /// The reasons why it does not.
    #[serde(default, deserialize_with = "null_as_default")]
    pub messages: Vec<String>,
}

#[derive(Deserialize)]
struct IdBody {
    id: i32,
}

#[derive(Deserialize)]
struct ModeBody {
    mode: String,
}

impl Registry {
    /// The subjects that the user may see.
    pub async fn subjects(&self, deleted: Deleted) -> Result<Vec<String>, Error> {
        self.get(&format!("/subjects{}", deleted.query())).await
    }

    /// A subject's version numbers, in ascending order.
    pub async fn versions(&self, subject: &str, deleted: Deleted) -> Result<Vec<i32>, Error> {
        let mut versions: Vec<i32> =
            self.get(&format!("/subjects/{}/versions{}", segment(subject)?, deleted.query())).await?;
        versions.sort_unstable();
        Ok(versions)
    }

    /// One version of a subject.
    pub fn version<'a>(
        &'a self,
        subject: &'a str,
        version: Version,
        deleted: Deleted,
    ) -> BoxFuture<'a, Result<SchemaVersion, Error>> {
        Box::pin(async move {
            self.get(&format!("/subjects/{}/versions/{version}{}", segment(subject)?, deleted.query())).await
        })
    }

    /// The schema with this id or GUID.
    pub fn definition(&self, id: SchemaId) -> BoxFuture<'_, Result<Definition, Error>> {
        Box::pin(async move {
            match id {
                SchemaId::Id(id) => self.get(&format!("/schemas/ids/{id}")).await,
                SchemaId::Guid(guid) => self.get_by_guid(&format!("/schemas/guids/{guid}")).await,
            }
        })
    }

    /// The versions that have this schema.
    pub fn versions_of(
        &self,
        id: SchemaId,
        deleted: Deleted,
    ) -> BoxFuture<'_, Result<Vec<SubjectVersion>, Error>> {
        Box::pin(async move {
            let mut versions = Vec::new();
            for id in self.ids_of(id).await? {
                versions.extend(
                    self.get::<Vec<SubjectVersion>>(&format!(
                        "/schemas/ids/{id}/versions{}",
                        deleted.query()
                    ))
                    .await?,
                );
            }
            Ok(versions)
        })
    }

    pub(crate) fn ids_of(&self, id: SchemaId) -> BoxFuture<'_, Result<Vec<i32>, Error>> {
        Box::pin(async move {
            match id {
                SchemaId::Id(id) => Ok(vec![id]),
                SchemaId::Guid(guid) => {
                    let ids: Vec<IdBody> = self.get_by_guid(&format!("/schemas/guids/{guid}/ids")).await?;
                    Ok(ids.iter().take(GUID_IDS_MAX).map(|body| body.id).collect())
                }
            }
        })
    }

    /// Any bytes that begin with 1 look like a GUID, so a working registry without GUIDs must not count as unavailable.
    async fn get_by_guid<T: serde::de::DeserializeOwned + Send + 'static>(
        &self,
        path: &str,
    ) -> Result<T, Error> {
        let error = match self.get(path).await {
            Err(error) if error.is_unknown_call() => error,
            other => return other,
        };
        self.get::<Vec<String>>("/schemas/types").await?;
        let message = format!("the schema registry at {self} does not support GUIDs");
        Err(Error { kind: ErrorKind::NotFound, message, ..error })
    }

    /// The subject's version that has this schema.
    pub fn lookup<'a>(
        &'a self,
        subject: &'a str,
        definition: &'a Definition,
        normalize: bool,
    ) -> BoxFuture<'a, Result<SchemaVersion, Error>> {
        Box::pin(async move {
            let path = format!("/subjects/{}{}", segment(subject)?, flag(normalize, "?normalize=true"));
            self.send(Method::POST, &path, definition).await
        })
    }

    /// Adds a version unless the subject has this schema, and returns the schema's id.
    pub fn register<'a>(
        &'a self,
        subject: &'a str,
        definition: &'a Definition,
        normalize: bool,
    ) -> BoxFuture<'a, Result<i32, Error>> {
        Box::pin(async move {
            let path =
                format!("/subjects/{}/versions{}", segment(subject)?, flag(normalize, "?normalize=true"));
            self.send(Method::POST, &path, definition).await.map(|body: IdBody| body.id)
        })
    }

    /// Checks a schema against one version, or against those that the subject's level requires.
    pub fn check<'a>(
        &'a self,
        subject: &'a str,
        version: Option<Version>,
        definition: &'a Definition,
        normalize: bool,
    ) -> BoxFuture<'a, Result<Verdict, Error>> {
        Box::pin(async move {
            let version = version.map(|version| format!("/{version}")).unwrap_or_default();
            let normalize = flag(normalize, "&normalize=true");
            let path = format!(
                "/compatibility/subjects/{}/versions{version}?verbose=true{normalize}",
                segment(subject)?
            );
            self.send(Method::POST, &path, definition).await
        })
    }

    /// Deletes a subject, and returns its versions. A permanent deletion must follow a soft one.
    pub async fn delete_subject(&self, subject: &str, permanent: bool) -> Result<Vec<i32>, Error> {
        self.delete(&format!("/subjects/{}{}", segment(subject)?, flag(permanent, "?permanent=true"))).await
    }

    /// Deletes a version, and returns its number. A permanent deletion must follow a soft one.
    pub fn delete_version<'a>(
        &'a self,
        subject: &'a str,
        version: Version,
        permanent: bool,
    ) -> BoxFuture<'a, Result<i32, Error>> {
        Box::pin(async move {
            // Repeated at a second instance, "latest" could delete two versions.
            let number = match version {
                Version::Number(number) => number,
                Version::Latest => {
                    let deleted = if permanent { Deleted::Include } else { Deleted::Exclude };
                    self.version(subject, version, deleted).await?.version
                }
            };
            self.delete(&format!(
                "/subjects/{}/versions/{number}{}",
                segment(subject)?,
                flag(permanent, "?permanent=true")
            ))
            .await
        })
    }

    /// The compatibility level in effect for a subject, or the global level.
    pub fn compatibility<'a>(&'a self, subject: Option<&'a str>) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            for scope in [subject, None] {
                let config = optional::<Value>(
                    self.get(&format!("{}?defaultToGlobal=true", scoped("/config", scope)?)).await,
                )?;
                if let Some(level) = config.unwrap_or_default()["compatibilityLevel"].as_str() {
                    return Ok(level.to_owned());
                }
            }
            Err(Error::unavailable(self, "it reports no compatibility level"))
        })
    }

    /// A subject's own configuration, or the global one.
    pub fn config<'a>(
        &'a self,
        subject: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Option<Map<String, Value>>, Error>> {
        Box::pin(async move { optional(self.get(&scoped("/config", subject)?).await) })
    }

    /// Updates a configuration. Its fields are named as [`config`](Self::config) returns them.
    pub fn set_config<'a>(
        &'a self,
        subject: Option<&'a str>,
        mut config: Map<String, Value>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if let Some(level) = config.remove("compatibilityLevel") {
                config.insert("compatibility".to_owned(), level);
            }
            self.send::<IgnoredAny>(Method::PUT, &scoped("/config", subject)?, &config).await.map(drop)
        })
    }

    /// Sets a subject's compatibility level, or the global one.
    pub async fn set_compatibility(&self, subject: Option<&str>, level: &str) -> Result<(), Error> {
        self.set_config(subject, Map::from_iter([("compatibilityLevel".to_owned(), level.into())])).await
    }

    /// Removes a configuration, if there is one.
    pub fn reset_config<'a>(&'a self, subject: Option<&'a str>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(
            async move { optional::<IgnoredAny>(self.delete(&scoped("/config", subject)?).await).map(drop) },
        )
    }

    /// The mode in effect for a subject, or the global mode.
    pub async fn mode(&self, subject: Option<&str>) -> Result<String, Error> {
        match optional(self.get(&format!("{}?defaultToGlobal=true", scoped("/mode", subject)?)).await)? {
            Some(ModeBody { mode }) => Ok(mode),
            None => self.get("/mode").await.map(|body: ModeBody| body.mode),
        }
    }

    /// A subject's own mode, or the global one.
    pub fn own_mode<'a>(&'a self, subject: Option<&'a str>) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(async move {
            optional(self.get(&scoped("/mode", subject)?).await.map(|body: ModeBody| body.mode))
        })
    }

    /// Sets a mode. `force` allows `IMPORT` where schemas exist.
    pub fn set_mode<'a>(
        &'a self,
        subject: Option<&'a str>,
        mode: &'a str,
        force: bool,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let path = scoped("/mode", subject)? + flag(force, "?force=true");
            self.send::<IgnoredAny>(Method::PUT, &path, &json!({ "mode": mode })).await.map(drop)
        })
    }

    /// Removes a mode, if there is one.
    pub fn reset_mode<'a>(&'a self, subject: Option<&'a str>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(
            async move { optional::<IgnoredAny>(self.delete(&scoped("/mode", subject)?).await).map(drop) },
        )
    }
}

/// Turns [`ErrorKind::NotFound`] into `None`.
pub fn optional<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

impl Definition {
    /// A schema without a data contract.
    pub const fn new(schema_type: SchemaType, schema: String, references: Vec<Reference>) -> Self {
        Self { schema, schema_type, references, metadata: None, rule_set: None }
    }

    /// Whether its rule set has any rule.
    pub fn has_rules(&self) -> bool {
        let mut lists = self.rule_set.iter().filter_map(Value::as_object).flat_map(Map::values);
        lists.any(|rules| rules.as_array().is_some_and(|rules| !rules.is_empty()))
    }
}

impl Deleted {
    fn query(self) -> &'static str {
        flag(self == Self::Include, "?deleted=true")
    }
}

impl From<&Reference> for SubjectVersion {
    fn from(reference: &Reference) -> Self {
        Self { subject: reference.subject.clone(), version: reference.version }
    }
}

impl fmt::Display for SubjectVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version {} of subject '{}'", self.version, self.subject)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("latest"),
            Self::Number(number) => number.fmt(f),
        }
    }
}

impl FromStr for Version {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        match text.trim().parse() {
            Ok(number @ 1..) => Ok(Self::Number(number)),
            Ok(-1) => Ok(Self::Latest),
            _ if text.trim().eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            _ => Err(Error::invalid("a version is a number from 1, or 'latest'")),
        }
    }
}

const fn flag(is_set: bool, query: &'static str) -> &'static str {
    if is_set { query } else { "" }
}

fn scoped(resource: &str, subject: Option<&str>) -> Result<String, Error> {
    subject.map_or_else(|| Ok(resource.to_owned()), |subject| Ok(format!("{resource}/{}", segment(subject)?)))
}

pub(crate) fn segment(subject: &str) -> Result<String, Error> {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    // In a URL these would address the parent resource, such as the global configuration.
    if matches!(subject, "" | "." | "..") {
        return Err(Error::invalid(format!("'{subject}' is not a valid subject name")));
    }
    Ok(utf8_percent_encode(subject, RESERVED).to_string())
}

fn null_as_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}
