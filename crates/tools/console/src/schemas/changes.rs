//! Checking and registering a schema. The registry decides; this explains its refusal by field.

use axum::Json;
use semel_registry_client::{Definition, Deleted, Registry, Version, optional};
use semel_runtime::off_worker_if;
use semel_schema::{Reference, SchemaType, json::Json as JsonText};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{access::RegistryCaller, subjects::causes};
use crate::{
    error::{Failure, Reply, Result},
    extract::Body,
    page::ROWS_MAX,
    state::CALL_TIMEOUT,
};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewSchema {
    subject: String,
    format: Option<SchemaType>,
    text: String,
    #[serde(default)]
    references: Vec<Reference>,
}

pub(crate) async fn check(
    RegistryCaller(_, registry): RegistryCaller,
    Body(given): Body<NewSchema>,
) -> Reply {
    let (registry, (subject, definition)) = (registry.with_timeout(CALL_TIMEOUT), given.split()?);
    if optional(registry.versions(&subject, Deleted::Exclude).await)?.is_none() {
        // Some registries do not parse a schema that has nothing to be compared with.
        registry.resolve(&subject, definition).await?;
        return Ok(Json(json!({"compatible": true, "causes": [], "first": true})));
    }
    let verdict = match registry.check(&subject, None, &definition, false).await {
        // Older registries check against one version only.
        Err(error)
            if error.is_unknown_call()
                && !registry.compatibility(Some(&subject)).await?.ends_with("TRANSITIVE") =>
        {
            registry.check(&subject, Some(Version::Latest), &definition, false).await?
        }
        other => other?,
    };
    explained(&registry, &subject, definition, verdict.is_compatible, &verdict.messages).await
}

pub(crate) async fn register(
    RegistryCaller(_, registry): RegistryCaller,
    Body(given): Body<NewSchema>,
) -> Reply {
    let (registry, (subject, definition)) = (registry.with_timeout(CALL_TIMEOUT), given.split()?);
    match registry.register(&subject, &definition, false).await {
        Ok(id) => {
            let version = registry.lookup(&subject, &definition, false).await.ok().map(|found| found.version);
            Ok(Json(json!({"compatible": true, "causes": [], "id": id, "version": version})))
        }
        Err(error) if matches!(error.code, Some(409 | 40901)) => {
            // A refusal has all causes in one text, whereas a check lists them.
            let listed =
                registry.check(&subject, None, &definition, false).await.ok().map(|verdict| verdict.messages);
            let messages = listed.filter(|all| !all.is_empty()).unwrap_or_else(|| vec![error.message]);
            explained(&registry, &subject, definition, false, &messages).await
        }
        Err(error) => Err(error.into()),
    }
}

impl NewSchema {
    fn split(self) -> Result<(String, Definition)> {
        let text = self.text.trim_start_matches('\u{feff}');
        let format = self.format.map_or_else(|| off_worker_if(true, || detect(text)), Ok)?;
        Ok((self.subject, Definition::new(format, text.to_owned(), self.references)))
    }
}

async fn explained(
    registry: &Registry,
    subject: &str,
    definition: Definition,
    is_compatible: bool,
    messages: &[String],
) -> Reply {
    let level = registry.compatibility(Some(subject)).await.ok();
    let mut causes: Vec<_> = messages.iter().take(ROWS_MAX).map(|message| cause(message)).collect();
    if !is_compatible
        && causes.iter().all(|cause| cause["kind"] == "")
        && let Some(level) = &level
        && let Ok(own) = against_latest(registry, subject, definition, level).await
        && !own.is_empty()
    {
        causes = own;
    }
    Ok(Json(json!({"compatible": is_compatible, "causes": causes, "compatibility": level})))
}

/// The console's own comparison, for a registry whose messages do not name fields.
async fn against_latest(
    registry: &Registry,
    subject: &str,
    definition: Definition,
    level: &str,
) -> Result<Vec<Value>> {
    let latest = registry.version(subject, Version::Latest, Deleted::Exclude).await?;
    let name = format!("version {}", latest.version);
    let (old, new) =
        (registry.resolve(subject, latest.definition).await?, registry.resolve(subject, definition).await?);
    let (old, new) = ((&*old.schema, &*name), (&*new.schema, "the new schema"));
    let directions = [("BACKWARD", new, old), ("FORWARD", old, new)].into_iter();
    let required =
        directions.filter(|(direction, ..)| level.starts_with(direction) || level.starts_with("FULL"));
    Ok(off_worker_if(true, || required.flat_map(|(_, reader, writer)| causes(reader, writer)).collect()))
}

/// Takes `field 'PATH': MESSAGE (KIND)` apart. Another registry's message stays as it is.
fn cause(text: &str) -> Value {
    let (path, rest) =
        text.strip_prefix("field '").and_then(|rest| rest.split_once("': ")).unwrap_or(("", text));
    let (message, kind) = rest
        .strip_suffix(')')
        .and_then(|rest| rest.rsplit_once(" ("))
        .filter(|(_, kind)| kind.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_'))
        .unwrap_or((rest, ""));
    json!({"path": path, "message": message, "kind": kind})
}

/// Refuses to guess where a text such as `{"type": "string"}` is valid in two formats.
fn detect(text: &str) -> Result<SchemaType> {
    let mut text = text.trim_start();
    while let Some((_, rest)) =
        [("//", "\n"), ("/*", "*/")].iter().find_map(|(start, end)| text.strip_prefix(start)?.split_once(end))
    {
        text = rest.trim_start();
    }
    if !text.starts_with(['{', '[', '"']) {
        return Ok(SchemaType::Protobuf);
    }
    // Avro allows comments, and its parser reports any other syntax error.
    let Ok(schema) = JsonText::parse(text) else { return Ok(SchemaType::Avro) };
    match schema.get("type").and_then(JsonText::as_str) {
        _ if schema.as_object().is_none() => Ok(SchemaType::Avro),
        Some("record" | "enum" | "fixed" | "map" | "int" | "long" | "float" | "double" | "bytes") => {
            Ok(SchemaType::Avro)
        }
        Some("object" | "integer" | "number") => Ok(SchemaType::Json),
        _ if ["$schema", "$ref", "properties", "oneOf", "anyOf", "allOf"]
            .iter()
            .any(|key| schema.get(key).is_some()) =>
        {
            Ok(SchemaType::Json)
        }
        _ => Err(Failure::bad_request("this could be Avro or JSON Schema: select the format")),
    }
}
