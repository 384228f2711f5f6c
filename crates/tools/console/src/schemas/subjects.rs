//! Subjects, their versions, and the comparison of two versions.

use axum::{
    Json,
    response::{IntoResponse as _, Response},
};
use futures::{StreamExt as _, future::try_join, stream};
use semel_registry_client::{
    Change, Definition, Deleted, Registry, SchemaVersion, Version, diff, optional, pretty,
};
use semel_runtime::off_worker_if;
use semel_schema::{Schema, SchemaType, Sides, frame::SchemaId, limits::SCHEMA_BYTES_MAX};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::access::{READ_TIMEOUT, RegistryCaller};
use crate::{
    auth::Session,
    error::{Failure, Reply, Result},
    extract::Params,
    memory::{self, ENCODING_BYTES},
    page::{Paging, ROWS_MAX, merged},
};

/// The rows of a page that are described at a time.
const CONCURRENCY: usize = 8;
/// Of both texts of a comparison together.
const COMPARED_LINES_MAX: usize = 200_000;

#[derive(Debug, Deserialize)]
pub(crate) struct Detail {
    #[serde(default)]
    brief: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Named {
    name: String,
    version: Option<i32>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct VersionPair {
    name: String,
    from: i32,
    to: i32,
}

#[derive(Debug, Deserialize)]
pub(crate) struct ById {
    id: String,
}

pub(crate) async fn list(
    RegistryCaller(session, registry): RegistryCaller,
    Params(paging): Params<Paging>,
    Params(Detail { brief }): Params<Detail>,
) -> Reply {
    // The REST interface can neither count subjects nor filter them by a part of the name.
    let room = memory::of(&session).acquire(ENCODING_BYTES).await;
    let mut names = registry.subjects(Deleted::Exclude).await?;
    let (page, total) = off_worker_if(true, || {
        let matches = paging.matcher();
        names.retain(|name| matches(name));
        names.sort_unstable();
        paging.select(names)
    });
    drop(room);
    if brief {
        return Ok(Json(paging.json(page.iter().map(|name| json!({"name": name})), total)));
    }
    let deadline = Instant::now() + READ_TIMEOUT;
    let rows: Vec<_> = page.iter().map(|name| row(&registry, name, deadline)).collect();
    Ok(Json(paging.json(stream::iter(rows).buffered(CONCURRENCY).collect::<Vec<_>>().await, total)))
}

pub(crate) async fn describe(
    RegistryCaller(_, registry): RegistryCaller,
    Params(Named { name, .. }): Params<Named>,
) -> Reply {
    let versions = registry.versions(&name, Deleted::Exclude).await?;
    // Reading the level may require another permission.
    let compatibility = registry.compatibility(Some(&name)).await.ok();
    Ok(Json(json!({"versions": versions, "compatibility": compatibility})))
}

pub(crate) async fn version(
    RegistryCaller(session, registry): RegistryCaller,
    Params(Named { name, version }): Params<Named>,
) -> Result<Response> {
    let found =
        registry.version(&name, version.map_or(Version::Latest, Version::Number), Deleted::Exclude).await?;
    // A schema that the console cannot parse is still shown.
    let parsed = match found.definition.schema_type {
        SchemaType::Protobuf => registry.resolve(&found.subject, found.definition.clone()).await.ok(),
        SchemaType::Avro | SchemaType::Json => None,
    };
    respond(&session, || {
        let messages = parsed.map(|parsed| message_names(&parsed.schema)).unwrap_or_default();
        Ok(merged(version_json(&found), json!({"messages": messages})))
    })
    .await
}

pub(crate) async fn by_id(
    RegistryCaller(session, registry): RegistryCaller,
    Params(ById { id }): Params<ById>,
) -> Result<Response> {
    let id = id.parse().map(SchemaId::Id).or_else(|_| id.parse().map(SchemaId::Guid));
    let id = id.map_err(|_| Failure::bad_request("a schema id is a number or a GUID"))?;
    let definition = registry.definition(id).await?;
    let versions = registry.versions_of(id, Deleted::Exclude).await.ok();
    let versions = versions.as_ref().map(|all| &all[..all.len().min(ROWS_MAX)]);
    respond(&session, || Ok(merged(definition_json(&definition), json!({"versions": versions})))).await
}

pub(crate) async fn of_topic(
    RegistryCaller(session, registry): RegistryCaller,
    Params(Named { name, .. }): Params<Named>,
) -> Result<Response> {
    let key = optional(registry.version(&format!("{name}-key"), Version::Latest, Deleted::Exclude).await)?;
    let value =
        optional(registry.version(&format!("{name}-value"), Version::Latest, Deleted::Exclude).await)?;
    respond(&session, || {
        Ok(json!({"key": key.as_ref().map(version_json), "value": value.as_ref().map(version_json)}))
    })
    .await
}

pub(crate) async fn compare(
    RegistryCaller(session, registry): RegistryCaller,
    Params(VersionPair { name, from, to }): Params<VersionPair>,
) -> Result<Response> {
    let old = registry.version(&name, Version::Number(from), Deleted::Exclude).await?.definition;
    let new = registry.version(&name, Version::Number(to), Deleted::Exclude).await?.definition;
    let parsed = try_join(registry.resolve(&name, old.clone()), registry.resolve(&name, new.clone())).await;
    respond(&session, || {
        let (before, after) = (compared_text(&old), compared_text(&new));
        if before.lines().chain(after.lines()).count() > COMPARED_LINES_MAX {
            return Err(Failure::bad_request(format!("these versions have more than {COMPARED_LINES_MAX} lines: download them to compare them")));
        }
        let sign = |change| match change {
            Change::Same => " ",
            Change::Removed => "-",
            Change::Added => "+",
        };
        let lines: Vec<_> = diff(&before, &after).iter().map(|line| (sign(line.change), line.text)).collect();
        let (backward, forward) = parsed.as_ref().map(|(old, new)| {
            let (old, new) = ((&*old.schema, &*format!("version {from}")), (&*new.schema, &*format!("version {to}")));
            (causes(new, old), causes(old, new))
        }).unwrap_or_default();
        let error = parsed.err().map(|error| error.message);
        Ok(json!({"format": new.schema_type, "lines": lines, "backward": backward, "forward": forward, "error": error}))
    })
    .await
}

/// A subject that is not described in time keeps its row.
async fn row(registry: &Registry, name: &str, deadline: Instant) -> Value {
    let details = async {
        let SchemaVersion { id, version, definition, .. } =
            registry.version(name, Version::Latest, Deleted::Exclude).await.ok()?;
        let level = registry.compatibility(Some(name)).await.ok();
        Some(
            json!({"name": name, "id": id, "version": version, "format": definition.schema_type, "compatibility": level}),
        )
    };
    timeout_at(deadline, details).await.ok().flatten().unwrap_or_else(|| json!({"name": name}))
}

/// Indenting and comparing schemas takes time and memory.
async fn respond(session: &Session, body: impl FnOnce() -> Result<Value> + Send) -> Result<Response> {
    let _room = memory::of(session).acquire(ENCODING_BYTES).await;
    off_worker_if(true, || Ok(Json(body()?).into_response()))
}

fn version_json(found: &SchemaVersion) -> Value {
    merged(definition_json(&found.definition), json!({"id": found.id, "version": found.version}))
}

fn definition_json(definition: &Definition) -> Value {
    json!({"format": definition.schema_type, "text": text(definition), "references": definition.references})
}

/// Another registry may return a schema above the limit, which indenting would multiply.
fn text(Definition { schema, schema_type, .. }: &Definition) -> String {
    if schema.len() > SCHEMA_BYTES_MAX { schema.clone() } else { pretty(*schema_type, schema) }
}

/// Two versions may differ only in their references.
fn compared_text(definition: &Definition) -> String {
    let references = definition.references.iter().map(|one| {
        format!("\n// reference {:?}: subject {:?}, version {}", one.name, one.subject, one.version)
    });
    std::iter::once(text(definition)).chain(references).collect()
}

/// Why a schema cannot read another's records. Each comes with what the messages call it.
pub(super) fn causes(
    (reader, reader_name): (&Schema, &str),
    (writer, writer_name): (&Schema, &str),
) -> Vec<Value> {
    let sides = Sides { reader: reader_name, writer: writer_name };
    let found = reader.incompatibilities(writer, sides);
    found.iter().map(|one| json!({"path": one.path, "message": one.message, "kind": one.kind})).collect()
}

/// A Protobuf schema's messages, each followed by those nested in it.
fn message_names(schema: &Schema) -> Vec<String> {
    let (mut names, mut indexes) = (Vec::new(), vec![0]);
    while names.len() < ROWS_MAX {
        if let Some(name) = schema.record_name(&indexes) {
            // Next to a map field, two indexes may lead to one message.
            if !names.contains(&name) {
                names.push(name);
                indexes.push(0);
                continue;
            }
        } else {
            indexes.pop();
        }
        let Some(sibling) = indexes.last_mut() else { break };
        *sibling += 1;
    }
    names
}
