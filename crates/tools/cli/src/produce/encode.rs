//! Encodes keys and values from JSON with a registry's schemas.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};

use clap::Args;
use semel_client::NewRecord;
use semel_registry_client::{Deleted, Encoder, Registry, SchemaChoice, Version};
use semel_schema::frame::{Frame, SchemaId};

use super::{Line, ProduceArgs};
use crate::{
    failure::Failure,
    global::Global,
    json::{Encode, Form, SchemaLabel},
    output::Io,
    part::{Part, Parts},
    registry,
    registry_flags::{HEADING, RegistryArgs},
    schema::schema_id,
};

/// The schemas that are kept for lines that name their own.
const ENCODERS_MAX: usize = 256;
/// How long a lookup may delay the command if it only serves a warning.
const WARNING_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
pub(super) struct EncodeArgs {
    /// Encode from JSON with the latest schema of TOPIC-value or TOPIC-key; --registry, and --encode alone, mean values
    #[arg(long, value_name = "PART", value_enum, num_args = 0..=1, require_equals = true, default_missing_value = "value", help_heading = HEADING)]
    encode: Option<Parts>,
    /// Encode values with this subject's schema
    #[arg(long, value_name = "SUBJECT", help_heading = HEADING)]
    value_subject: Option<String>,
    /// Encode values with this version of the subject
    #[arg(long, value_name = "VERSION", help_heading = HEADING)]
    value_version: Option<Version>,
    /// Encode values with the schema that has this id
    #[arg(long, value_name = "ID", value_parser = schema_id, conflicts_with_all = ["value_subject", "value_version"], help_heading = HEADING)]
    value_schema_id: Option<SchemaId>,
    /// Encode values as this Protobuf message, instead of the schema's first
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    value_message: Option<String>,
    /// Encode keys with this subject's schema
    #[arg(long, value_name = "SUBJECT", help_heading = HEADING)]
    key_subject: Option<String>,
    /// Encode keys with this version of the subject
    #[arg(long, value_name = "VERSION", help_heading = HEADING)]
    key_version: Option<Version>,
    /// Encode keys with the schema that has this id
    #[arg(long, value_name = "ID", value_parser = schema_id, conflicts_with_all = ["key_subject", "key_version"], help_heading = HEADING)]
    key_schema_id: Option<SchemaId>,
    /// Encode keys as this Protobuf message, instead of the schema's first
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    key_message: Option<String>,
    #[command(flatten)]
    registry: RegistryArgs,
}

/// A schema, and a Protobuf message in it.
type Target = (SchemaChoice, Option<String>);

/// The encoders of one command. It needs the registry only if something is encoded.
pub(super) struct Encoding<'a> {
    /// When to encode the key and the value.
    pub(super) when: [Encode; 2],
    /// What the flags select for each.
    targets: [Target; 2],
    global: &'a Global,
    registry_args: RegistryArgs,
    registry: Option<Registry>,
    encoders: BTreeMap<Target, Encoder>,
    /// The topic's subject, until the warning that values do not use it.
    unused_subject: Option<String>,
}

impl<'a> Encoding<'a> {
    /// Fetches the schemas that flags select, so that a wrong one fails before the input is read.
    pub(super) async fn new(args: &ProduceArgs, global: &'a Global, io: &mut Io) -> Result<Self, Failure> {
        let flags = &args.encoding;
        let [key, value] = [
            (Part::Key, &flags.key_subject, flags.key_version, flags.key_schema_id, &flags.key_message),
            (
                Part::Value,
                &flags.value_subject,
                flags.value_version,
                flags.value_schema_id,
                &flags.value_message,
            ),
        ]
        .map(|(part, subject, version, id, message)| {
            let is_selected = subject.is_some() || version.is_some() || id.is_some() || message.is_some();
            let when = match flags.encode {
                _ if is_selected => Encode::Always,
                Some(Parts::None) => Encode::Never,
                Some(parts) if parts.list().contains(&part) => Encode::Always,
                None if part == Part::Value && flags.registry.is_url_given => {
                    if args.json {
                        Encode::UnlessConsumed
                    } else {
                        Encode::Always
                    }
                }
                _ => Encode::IfLabelled,
            };
            let subject = subject.clone().unwrap_or_else(|| format!("{}-{part}", args.topic));
            let by_subject = SchemaChoice::Subject(subject, version.unwrap_or(Version::Latest));
            (when, (id.map_or(by_subject, SchemaChoice::Id), message.clone()))
        });
        let (when, targets) = ([key.0, value.0], [key.1, value.1]);
        if flags.encode == Some(Parts::None) && when.contains(&Encode::Always) {
            return Err(Failure::other("--encode=none cannot be used with a flag that selects a schema"));
        }
        if key.0 == Encode::Always && !args.json && args.key.is_none() && args.key_delimiter.is_none() {
            return Err(Failure::other("there are no keys to encode; add --key, --key-delimiter or --json"));
        }
        let mut encoding = Self {
            when,
            targets: targets.clone(),
            global,
            registry_args: flags.registry.clone(),
            registry: None,
            encoders: BTreeMap::new(),
            unused_subject: None,
        };
        for (target, _) in targets.into_iter().zip(when).filter(|(_, when)| *when == Encode::Always) {
            encoding.encoder(target, io).await?;
        }
        if when[1] == Encode::IfLabelled
            && flags.encode.is_none()
            && flags.registry.or(global.saved_registry.as_ref()).url.is_some()
        {
            let subject = format!("{}-value", args.topic);
            let lookup = Box::pin(async {
                let registry =
                    encoding.registry.insert(registry::connect(&flags.registry, global, io).await.ok()?);
                registry.versions(&subject, Deleted::Exclude).await.ok()
            });
            let versions = tokio::time::timeout(WARNING_TIMEOUT, lookup).await;
            encoding.unused_subject = versions.ok().flatten().map(|_| subject);
        }
        Ok(encoding)
    }

    /// Warns once if a value has no schema although the topic has a subject.
    pub(super) fn warn_if_plain(&mut self, record: &NewRecord, form: &Form, io: &mut Io) {
        let is_plain = || {
            *form == Form::Stored
                && record.value.as_ref().is_some_and(|value| Frame::parse(value, None).is_none())
                && record.headers.iter().all(|header| header.key != Part::Value.header().as_bytes())
        };
        if let Some(subject) = self.unused_subject.take_if(|_| is_plain()) {
            io.tell_line(&format!("warning: subject {subject} exists, but values are produced without a schema; add --encode, or --encode=none to hide this warning"));
        }
    }

    /// Replaces the JSON in a line's key and value with its encoding.
    pub(super) async fn apply(
        &mut self,
        line: &mut Line,
        forms: [Form; 2],
        io: &mut Io,
    ) -> Result<(), Failure> {
        for (part, form) in [Part::Key, Part::Value].into_iter().zip(forms) {
            let Form::Json(label) = form else { continue };
            self.encode(part, label, &mut line.record, io).await.map_err(|cause| Failure::Partly {
                done: format!("line {}: cannot encode the {part}", line.number),
                cause: Box::new(cause),
            })?;
        }
        Ok(())
    }

    async fn encode(
        &mut self,
        part: Part,
        label: Option<SchemaLabel>,
        record: &mut NewRecord,
        io: &mut Io,
    ) -> Result<(), Failure> {
        let Some(bytes) = (if part == Part::Key { &mut record.key } else { &mut record.value }) else {
            return Ok(());
        };
        let (choice, message) = self.targets[part as usize].clone();
        let encoder = match label {
            None => self.encoder((choice, message), io).await?,
            Some(label) if self.when[part as usize] == Encode::Always => {
                // Flags choose the schema, but a line keeps its Protobuf message.
                let chosen = self.encoder((choice, message.clone()), io).await?;
                let own =
                    label.message.filter(|_| label.schema_type.is_none_or(|own| own == chosen.schema_type()));
                let choice = SchemaChoice::Id(SchemaId::Id(chosen.id()));
                self.encoder((choice, message.or(own)), io).await?
            }
            Some(label) => {
                let id = label.schema_id().ok_or_else(|| {
                    Failure::other(format!("{part}_schema needs either an id or a valid guid"))
                })?;
                let encoder = self.encoder((SchemaChoice::Id(id), label.message), io).await?;
                if let Some(expected) =
                    label.schema_type.filter(|expected| *expected != encoder.schema_type())
                {
                    return Err(Failure::other(format!(
                        "schema {id} is {} in this registry, not {expected}",
                        encoder.schema_type()
                    )));
                }
                encoder
            }
        };
        let json = semel_model::input::decode(bytes)
            .map_err(|_| Failure::other("it is binary or not UTF-8, but must be JSON"))?;
        if matches!(json.trim(), "{" | "[") {
            return Err(Failure::other(
                "expected one JSON value on each line; convert the input with `jq -c`, or use --whole --file PATH",
            ));
        }
        *bytes = encoder
            .encode(&json)
            .map_err(|error| Failure::other(format!("{error} (schema {})", encoder.id())))?
            .into();
        // The id is now in the payload, and a header would override it.
        record.headers.retain(|header| header.key != part.header().as_bytes());
        Ok(())
    }

    async fn encoder(&mut self, target: Target, io: &mut Io) -> Result<&Encoder, Failure> {
        let registry = match &mut self.registry {
            Some(registry) => registry,
            none => none.insert(Box::pin(registry::connect(&self.registry_args, self.global, io)).await?),
        };
        if self.encoders.len() > ENCODERS_MAX {
            self.encoders.retain(|target, _| self.targets.contains(target));
        }
        Ok(match self.encoders.entry(target) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let (choice, message) = entry.key();
                let encoder = Box::pin(Encoder::new(registry, choice, message.as_deref())).await?;
                entry.insert(encoder)
            }
        })
    }
}
