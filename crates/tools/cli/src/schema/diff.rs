//! `semel schema diff`.

use std::path::Path;

use clap::Args;
use semel_model::input::escaped;
use semel_registry_client::{Change, Definition, Deleted, DiffLine, Registry, Version, diff, pretty};
use serde_json::json;

use super::file::{self, FileArgs};
use crate::{failure::Failure, output::Io};

/// The unchanged lines shown around a change.
const CONTEXT_LINES: usize = 3;

#[derive(Args, Debug)]
pub(super) struct DiffArgs {
    /// The subject
    subject: String,
    /// The old and the new schema; a single one is compared with the latest version; by default the last two versions
    #[arg(value_name = "VERSION|FILE", num_args = 0..=2, action = clap::ArgAction::Set)]
    schemas: Vec<String>,
    #[command(flatten)]
    format: FileArgs,
}

pub(super) async fn run(args: &DiffArgs, registry: &Registry, io: &mut Io) -> Result<(), Failure> {
    let is_version = |word: &String| word.parse::<Version>().is_ok();
    if args.format.is_given() && args.schemas.iter().all(is_version) {
        return Err(Failure::other("--type and --reference describe a file, but no file is given"));
    }
    let [old, new] = match &args.schemas[..] {
        [] => {
            let last = registry.versions(&args.subject, Deleted::Exclude).await?.last_chunk().copied();
            let only = || {
                Failure::other(format!(
                    "subject {} has only one version; give a file to compare it with",
                    args.subject
                ))
            };
            last.ok_or_else(only)?.map(|version: i32| version.to_string())
        }
        [old] if is_version(old) => [old.clone(), "latest".to_owned()],
        [new] => ["latest".to_owned(), new.clone()],
        [old, new, ..] => [old.clone(), new.clone()],
    };
    let (old, old_text) = args.load(&old, registry, io).await?;
    let (new, new_text) = args.load(&new, registry, io).await?;
    let lines = diff(&old_text, &new_text);
    if io.is_json {
        return io.json(&json!({"subject": args.subject, "old": old, "new": new, "identical": old_text == new_text, "lines": lines}));
    }
    if old_text == new_text {
        io.tell_line(&format!("{old} and {new} are the same"));
        return Ok(());
    }
    io.print(&format!("--- {}\n+++ {}\n{}", escaped(&old), escaped(&new), hunks(&lines)))
}

impl DiffArgs {
    /// The name and the text of a version or a file. The text is canonical, so that layout makes no difference.
    async fn load(&self, word: &str, registry: &Registry, io: &mut Io) -> Result<(String, String), Failure> {
        let (name, definition) = match word.parse() {
            Ok(version) => {
                let deleted = if version == Version::Latest { Deleted::Exclude } else { Deleted::Include };
                let found = registry.version(&self.subject, version, deleted).await?;
                (format!("version {}", found.version), found.definition)
            }
            Err(_) => (
                file::name(Path::new(word)),
                self.format.read(Path::new(word), &self.subject, registry, io).await?,
            ),
        };
        let Definition { schema, schema_type, references, metadata, .. } = definition.clone();
        let canonical = match registry.resolve(&self.subject, definition).await {
            Ok(resolved) => resolved.schema.canonical(),
            Err(error) if error.is_permanent() => {
                io.tell_line(&format!("warning: {name} is compared as text: {error}"));
                schema
            }
            Err(error) => return Err(error.into()),
        };
        let mut text = format!("// {schema_type}\n");
        text.extend(
            references
                .iter()
                .map(|one| format!("// reference {}={}:{}\n", one.name, one.subject, one.version)),
        );
        text.extend(metadata.map(|metadata| format!("// metadata {metadata}\n")));
        Ok((name, text + &pretty(schema_type, &canonical)))
    }
}

/// The changed lines with their context. `...` marks omitted lines.
fn hunks(lines: &[DiffLine<'_>]) -> String {
    let (mut text, mut was_shown) = (String::new(), true);
    for (at, line) in lines.iter().enumerate() {
        let near = &lines[at.saturating_sub(CONTEXT_LINES)..lines.len().min(at + CONTEXT_LINES + 1)];
        let is_shown = near.iter().any(|line| line.change != Change::Same);
        let sign = match line.change {
            Change::Same => " ",
            Change::Removed => "-",
            Change::Added => "+",
        };
        if is_shown {
            text.extend([sign, line.text, "\n"]);
        } else if was_shown {
            text.push_str("...\n");
        }
        was_shown = is_shown;
    }
    text
}
