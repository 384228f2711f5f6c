//! `semel schema list`, `versions` and `show`.

use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use semel_registry_client::{
    Deleted, Error, Registry, SchemaVersion, SubjectVersion, Version, optional, pretty,
};
use semel_schema::frame::SchemaId;
use serde_json::{Value, json};

use super::{CONCURRENT_REQUESTS, schema_id};
use crate::{
    failure::Failure,
    output::{Io, Table},
};

#[derive(Args, Debug)]
pub(super) struct SubjectsArgs {
    /// Only the subjects whose names start with this
    prefix: Option<String>,
    /// Include soft-deleted subjects
    #[arg(long)]
    deleted: bool,
}

#[derive(Args, Debug)]
pub(super) struct VersionsArgs {
    /// The subject
    subject: String,
    /// Include soft-deleted versions
    #[arg(long)]
    deleted: bool,
}

#[derive(Args, Debug)]
pub(super) struct ShowArgs {
    /// The subject
    #[arg(required_unless_present = "id")]
    subject: Option<String>,
    /// The subject's version
    #[arg(long, default_value = "latest")]
    version: Version,
    /// The schema with this id or GUID
    #[arg(long, value_parser = schema_id, conflicts_with_all = ["subject", "version"])]
    id: Option<SchemaId>,
    /// Include soft-deleted versions
    #[arg(long)]
    deleted: bool,
}

pub(super) async fn subjects(args: &SubjectsArgs, registry: &Registry, io: &mut Io) -> Result<(), Failure> {
    let mut subjects = registry.subjects(visibility(args.deleted)).await?;
    subjects.retain(|subject| subject.starts_with(args.prefix.as_deref().unwrap_or_default()));
    subjects.sort_unstable();
    print(
        subjects.iter().map(|subject| (subject.as_str(), Version::Latest)).collect(),
        args.deleted,
        registry,
        io,
    )
    .await
}

pub(super) async fn versions(args: &VersionsArgs, registry: &Registry, io: &mut Io) -> Result<(), Failure> {
    let versions = registry.versions(&args.subject, visibility(args.deleted)).await?;
    let versions = versions.into_iter().map(|version| (args.subject.as_str(), Version::Number(version)));
    print(versions.collect(), args.deleted, registry, io).await
}

pub(super) async fn show(args: &ShowArgs, registry: &Registry, io: &mut Io) -> Result<(), Failure> {
    let deleted = visibility(args.deleted);
    let (id, definition, versions, mut result) = if let Some(id) = args.id {
        let (definition, versions) =
            (registry.definition(id).await?, registry.versions_of(id, deleted).await?);
        let result = match id {
            SchemaId::Id(id) => json!({"id": id, "versions": versions}),
            SchemaId::Guid(guid) => json!({"guid": guid.to_string(), "versions": versions}),
        };
        (id, definition, versions, result)
    } else {
        let SchemaVersion { subject, version, id, definition } =
            registry.version(args.subject.as_deref().unwrap_or_default(), args.version, deleted).await?;
        let result = json!({"subject": subject, "version": version, "id": id});
        (SchemaId::Id(id), definition, vec![SubjectVersion { subject, version }], result)
    };
    if io.is_json {
        result["type"] = json!(definition.schema_type);
        result["references"] = json!(definition.references);
        result["metadata"] = definition.metadata.into();
        result["schema"] = definition.schema.into();
        return io.json(&result);
    }
    // Standard output has only the schema, so that it can be saved and registered again.
    let places: String = versions.iter().map(|version| format!(", {version}")).collect();
    io.tell_line(&format!("{} schema {id}{places}", definition.schema_type));
    for one in &definition.references {
        io.tell_line(&format!("  --reference {}={}:{}", one.name, one.subject, one.version));
    }
    let text = pretty(definition.schema_type, &definition.schema) + "\n";
    if io.shown {
        io.print(&text.replace("\r\n", "\n").replace('\t', "  "))
    } else {
        io.write(text.as_bytes())
    }
}

async fn print(
    versions: Vec<(&str, Version)>,
    with_deleted: bool,
    registry: &Registry,
    io: &mut Io,
) -> Result<(), Failure> {
    let rows = stream::iter(versions).map(|(subject, version)| row(subject, version, with_deleted, registry));
    let rows: Vec<_> = rows.buffered(CONCURRENT_REQUESTS).try_collect().await?;
    let rows: Vec<_> = rows.into_iter().flatten().collect();
    if io.is_json {
        return io.json(&rows.into());
    }
    if rows.is_empty() {
        io.tell_line("no subjects; add one: semel schema register SUBJECT FILE");
        return Ok(());
    }
    let mut table =
        Table::new(&["SUBJECT", ">VERSION", ">ID", "TYPE", "DELETED"][..4 + usize::from(with_deleted)]);
    for row in rows {
        table.row(["subject", "version", "id", "type", "deleted"].map(|key| match &row[key] {
            Value::String(text) => text.clone(),
            Value::Bool(is_deleted) => if *is_deleted { "yes" } else { "" }.to_owned(),
            number => number.to_string(),
        }));
    }
    io.print(&table.render())
}

/// `None` if the version was deleted after it was listed.
async fn row(
    subject: &str,
    version: Version,
    with_deleted: bool,
    registry: &Registry,
) -> Result<Option<Value>, Error> {
    let mut found = optional(registry.version(subject, version, Deleted::Exclude).await)?;
    let is_deleted = found.is_none();
    if is_deleted && with_deleted {
        // "latest" never selects a deleted version in some registries.
        let number = match version {
            Version::Number(number) => Some(number),
            Version::Latest => {
                optional(registry.versions(subject, Deleted::Include).await)?.unwrap_or_default().pop()
            }
        };
        let Some(number) = number else { return Ok(None) };
        found = optional(registry.version(subject, Version::Number(number), Deleted::Include).await)?;
    }
    Ok(found.map(|SchemaVersion { version, id, definition, .. }| {
        json!({"subject": subject, "version": version, "id": id, "type": definition.schema_type, "deleted": is_deleted})
    }))
}

const fn visibility(with_deleted: bool) -> Deleted {
    if with_deleted { Deleted::Include } else { Deleted::Exclude }
}
