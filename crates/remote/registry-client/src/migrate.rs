//! The calls that move schemas from one registry to another.

use futures::future::BoxFuture;
use hyper::Method;
use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::{Value, json};

use crate::{Error, Registry, SchemaVersion, SubjectVersion, calls::segment, optional};

/// Only Semel's registry has these resources.
const HIGHEST_ID: &str = "/semel/highest-id";
const RETIRED_IDS: &str = "/semel/retired-ids";

/// A version with everything that an import keeps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredVersion {
    /// The version and its schema.
    #[serde(flatten)]
    pub version: SchemaVersion,
    /// The schema's GUID, if the registry has GUIDs.
    pub guid: Option<String>,
    /// Whether it is soft-deleted. Not every registry reports this, so the caller sets it.
    #[serde(skip_deserializing)]
    pub deleted: bool,
}

impl StoredVersion {
    /// Its subject and number.
    pub fn name(&self) -> SubjectVersion {
        SubjectVersion { subject: self.version.subject.clone(), version: self.version.version }
    }
}

impl Registry {
    /// Reads a version, even if it is soft-deleted.
    pub fn export<'a>(
        &'a self,
        subject: &'a str,
        version: i32,
    ) -> BoxFuture<'a, Result<StoredVersion, Error>> {
        Box::pin(async move {
            self.get(&format!("/subjects/{}/versions/{version}?deleted=true", segment(subject)?)).await
        })
    }

    /// Adds a version with its id and number to Semel's registry, which must be in `IMPORT` mode.
    pub fn import<'a>(&'a self, stored: &'a StoredVersion) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let path = format!("/subjects/{}/versions", segment(&stored.version.subject)?);
            self.send::<IgnoredAny>(Method::POST, &path, stored).await.map(drop)
        })
    }

    /// Like [`import`](Self::import), with only the fields that other registries know.
    pub async fn import_plain(&self, version: &SchemaVersion) -> Result<(), Error> {
        let path = format!("/subjects/{}/versions", segment(&version.subject)?);
        let mut body = json!(version.definition);
        (body["id"], body["version"]) = (version.id.into(), version.version.into());
        self.send::<IgnoredAny>(Method::POST, &path, &body).await.map(drop)
    }

    /// The highest id ever assigned, if the registry reports it. Others than Semel's do so only along with a `known` id.
    pub fn highest_id(&self, known: Option<i32>) -> BoxFuture<'_, Result<Option<i32>, Error>> {
        Box::pin(async move {
            let (path, field) = match known {
                _ if self.is_semel().await? => (HIGHEST_ID.to_owned(), "id"),
                Some(id) => (format!("/schemas/ids/{id}?fetchMaxId=true"), "maxId"),
                None => return Ok(None),
            };
            let body: Value = optional(self.get(&path).await)?.unwrap_or_default();
            Ok(i32::deserialize(&body[field]).ok())
        })
    }

    /// The keys and values of the records by which Semel's registry remembers permanently deleted ids. Others have none.
    pub fn retired_ids(&self) -> BoxFuture<'_, Result<Vec<(String, String)>, Error>> {
        Box::pin(
            async move { if self.is_semel().await? { self.get(RETIRED_IDS).await } else { Ok(Vec::new()) } },
        )
    }

    /// Adds one of another registry's [`retired_ids`](Self::retired_ids) to Semel's, which must be in `IMPORT` mode.
    pub fn retire_id<'a>(&'a self, key: &'a str, value: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.send::<IgnoredAny>(Method::POST, RETIRED_IDS, &json!({"key": key, "value": value}))
                .await
                .map(drop)
        })
    }

    /// Makes Semel's registry assign only ids above `id`.
    pub fn raise_highest_id(&self, id: i32) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.send::<IgnoredAny>(Method::PUT, HIGHEST_ID, &json!({"id": id})).await.map(drop)
        })
    }
}
