//! Reads a schema from a file, and works out its format.

use std::path::Path;

use clap::Args;
use semel_registry_client::{Definition, Deleted, Registry, Version, optional};
use semel_schema::{Reference, SchemaType, limits::SCHEMA_BYTES_MAX};
use serde_json::Value;

use super::reference::reference;
use crate::{failure::Failure, output::Io};

#[derive(Args, Debug)]
pub(super) struct FileArgs {
    /// The file's format: avro, protobuf or json; by default it is taken from the extension or the content
    #[arg(long = "type", value_name = "TYPE")]
    schema_type: Option<SchemaType>,
    /// A schema that the file uses: its type name, import path or $ref, and where it is registered; may be repeated
    #[arg(short, long, value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    reference: Vec<(String, String, Version)>,
}

impl FileArgs {
    pub(super) const fn is_given(&self) -> bool {
        self.schema_type.is_some() || !self.reference.is_empty()
    }

    pub(super) async fn read(
        &self,
        path: &Path,
        subject: &str,
        registry: &Registry,
        io: &mut Io,
    ) -> Result<Definition, Failure> {
        if path != "-" && !path.exists() && Path::new(subject).is_file() {
            return Err(Failure::other(format!(
                "there is no file {0}; put the subject first: {0} {subject}",
                name(path)
            )));
        }
        // UTF-16 with CRLF takes up to four bytes for one.
        let text =
            io.read_with(path, |source| semel_model::input::read_text(source, 4 * SCHEMA_BYTES_MAX as u64))?;
        let invalid = |cause: &str| Failure::other(format!("{}: {cause}", name(path)));
        if text.trim().is_empty() {
            return Err(invalid("it is empty"));
        }
        if is_avro_idl(path, &text) {
            return Err(invalid(
                "Avro IDL is not supported; convert it to .avsc with `avro-tools idl2schemata`",
            ));
        }
        // As a JSON Schema it would be valid, and would allow every value.
        if serde_json::from_str::<Definition>(&text).is_ok() {
            return Err(invalid(
                "it is a registry's request or response; extract the schema with `jq -r .schema`",
            ));
        }
        let schema_type = match self.schema_type.or_else(|| detect(path, &text)) {
            Some(schema_type) => schema_type,
            None => {
                semel_schema::json::Json::parse(&text).map_err(|error| invalid(&error.to_string()))?;
                let latest = optional(registry.version(subject, Version::Latest, Deleted::Exclude).await)?;
                let latest = latest
                    .map(|latest| latest.definition.schema_type)
                    .filter(|found| *found != SchemaType::Protobuf);
                latest.ok_or_else(|| {
                    invalid("it could be Avro or JSON Schema; add --type avro or --type json")
                })?
            }
        };
        let mut references = Vec::new();
        for (name, subject, version) in self.reference.iter().cloned() {
            let version = registry.version(&subject, version, Deleted::Exclude).await?.version;
            references.push(Reference { name, subject, version });
        }
        let mut definition = Definition::new(schema_type, text, references);
        if self.reference.is_empty() {
            inherit_references(&mut definition, subject, registry, io).await;
        }
        Ok(definition)
    }
}

/// Gives a file that is incomplete by itself the references of the subject's latest version. The caller reports an invalid schema.
async fn inherit_references(definition: &mut Definition, subject: &str, registry: &Registry, io: &mut Io) {
    let resolved = registry.resolve(subject, definition.clone()).await.map_err(|error| error.message);
    let Err(error) = resolved.and_then(|one| one.schema.check_new().map_err(|error| error.message)) else {
        return;
    };
    let latest = registry.version(subject, Version::Latest, Deleted::Exclude).await;
    let mut references = latest.map(|latest| latest.definition.references).unwrap_or_default();
    // Only Protobuf always spells out a reference's name.
    references.retain(|one| {
        definition.schema_type != SchemaType::Protobuf || definition.schema.contains(&one.name)
    });
    for Reference { name, subject, version } in &references {
        io.tell_line(&format!(
            "note: using --reference {name}={subject}:{version}, as in the latest version"
        ));
    }
    if references.is_empty() && error.contains("reference") {
        io.tell_line("note: if the file uses another schema, add --reference NAME=SUBJECT[:VERSION]");
    }
    definition.references = references;
}

fn is_avro_idl(path: &Path, text: &str) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("avdl"))
        || ["protocol ", "@namespace", "namespace "].iter().any(|start| first_line(text).starts_with(start))
            && path.extension().is_none()
}

/// The first line that is not a comment.
fn first_line(text: &str) -> &str {
    let is_comment = |line: &&str| line.is_empty() || line.starts_with(['/', '*']);
    text.split(['\r', '\n']).map(str::trim).find(|line| !is_comment(line)).unwrap_or_default()
}

pub(super) fn name(path: &Path) -> String {
    if path == "-" { "standard input".to_owned() } else { path.display().to_string() }
}

/// The extension `.json` decides nothing: Avro schemas are often saved with it.
fn detect(path: &Path, text: &str) -> Option<SchemaType> {
    match path.extension().unwrap_or_default().to_ascii_lowercase().to_str() {
        Some("avsc" | "avro") => Some(SchemaType::Avro),
        Some("proto") => Some(SchemaType::Protobuf),
        extension => match serde_json::from_str(text) {
            Ok(json) => detect_json(&json),
            Err(_) => (extension != Some("json") && !first_line(text).starts_with(['{', '[', '"']))
                .then_some(SchemaType::Protobuf),
        },
    }
}

fn detect_json(json: &Value) -> Option<SchemaType> {
    const JSON_KEYWORDS: [&str; 11] = [
        "$schema",
        "$id",
        "$ref",
        "$defs",
        "definitions",
        "properties",
        "oneOf",
        "anyOf",
        "allOf",
        "enum",
        "const",
    ];
    match (json, json["type"].as_str()) {
        (Value::String(_) | Value::Array(_), _)
        | (
            _,
            Some(
                "record" | "error" | "enum" | "fixed" | "map" | "int" | "long" | "float" | "double" | "bytes",
            ),
        ) => Some(SchemaType::Avro),
        (Value::Bool(_), _) | (_, Some("object" | "integer" | "number")) => Some(SchemaType::Json),
        _ if JSON_KEYWORDS.iter().any(|key| json.get(key).is_some()) => Some(SchemaType::Json),
        _ if json.get("fields").or(json.get("logicalType")).is_some() => Some(SchemaType::Avro),
        _ => json.get("items").filter(|items| !items.is_array()).and_then(detect_json),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_detected_only_where_it_is_certain() {
        use SchemaType::{Avro, Json, Protobuf};
        for (path, text, expected) in [
            ("A.AVSC", r#"{"type":"string"}"#, Some(Avro)),
            ("a.json", r#"{"type":"record","properties":{}}"#, Some(Avro)),
            ("-", r#"{"type":"array","items":"long"}"#, Some(Avro)),
            ("-", r#"{"type":"array","items":{"$ref":"a"}}"#, Some(Json)),
            ("a.txt", "// orders\nmessage A {}", Some(Protobuf)),
            ("a.json", r#"{"type":"string"}"#, None),
            ("-", "// orders\n{broken", None),
            ("-", "// orders\r{broken", None),
        ] {
            assert_eq!(detect(Path::new(path), text), expected, "{text}");
        }
    }

    #[test]
    fn names_and_subjects_of_references_may_contain_colons() {
        assert_eq!(reference("urn:a=b:c:2"), Ok(("urn:a".into(), "b:c".into(), Version::Number(2))));
        assert_eq!(reference("a=b:c"), Ok(("a".into(), "b:c".into(), Version::Latest)));
        assert!(reference("a:b:1").is_err());
    }
}
