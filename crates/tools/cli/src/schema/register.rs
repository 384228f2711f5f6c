//! `semel schema check` and `register`.

use std::path::PathBuf;

use clap::Args;
use semel_registry_client::{Definition, Deleted, Error, Registry, Verdict, Version, optional};
use semel_schema::SchemaType;
use serde_json::json;

use super::{
    file::{self, FileArgs},
    units,
};
use crate::{failure::Failure, output::Io};

#[derive(Args, Debug)]
pub(super) struct RegisterArgs {
    /// The subject; serializers use TOPIC-value and TOPIC-key by default
    subject: String,
    /// The schema's file, or - for standard input
    file: PathBuf,
    #[command(flatten)]
    format: FileArgs,
    /// Normalize the schema, so that differences in spelling or order make no new version
    #[arg(long)]
    normalize: bool,
}

#[derive(Args, Debug)]
pub(super) struct CheckArgs {
    #[command(flatten)]
    schema: RegisterArgs,
    /// Check against this version only, instead of those that the compatibility level requires
    #[arg(long)]
    version: Option<Version>,
}

pub(super) async fn run(args: &RegisterArgs, registry: &Registry, io: &mut Io) -> Result<(), Failure> {
    let subject = &args.subject;
    let definition = args.format.read(&args.file, subject, registry, io).await?;
    let existing = args.lookup(&definition, registry).await;
    if existing.is_none() {
        args.warn(&definition, Version::Latest, registry, io).await;
        if let Some(meant) = args.likely_subject(registry).await {
            io.tell_line(&format!("warning: {subject} is a new subject; the topic {subject} uses {meant}"));
        }
    }
    let id = match registry.register(subject, &definition, args.normalize).await {
        Ok(id) => id,
        Err(error @ Error { code: Some(409 | 40901), .. }) => {
            // The check lists the reasons one by one, and the refusal has them in one text.
            let verdict = registry.check(subject, None, &definition, args.normalize).await;
            let messages =
                verdict.ok().map(|verdict| verdict.messages).filter(|messages| !messages.is_empty());
            let messages = messages.unwrap_or_else(|| vec![error.message]);
            return args.report(&Verdict { is_compatible: false, messages }, registry, io).await;
        }
        Err(error) => return Err(error.into()),
    };
    let version = args.lookup(&definition, registry).await;
    let is_new = existing.is_none() || existing != version;
    let place = version.map_or_else(|| "a version".to_owned(), |version| format!("version {version}"));
    let verb = if is_new { "registered" } else { "already registered" };
    let result = json!({"subject": subject, "version": version, "id": id, "type": definition.schema_type, "created": is_new});
    io.report(&format!("{verb} as {place} of {subject}: {} schema {id}", definition.schema_type), &result)
}

pub(super) async fn check(args: &CheckArgs, registry: &Registry, io: &mut Io) -> Result<(), Failure> {
    let RegisterArgs { subject, file, format, normalize } = &args.schema;
    let definition = format.read(file, subject, registry, io).await?;
    let is_first =
        args.version.is_none() && optional(registry.versions(subject, Deleted::Exclude).await)?.is_none();
    let verdict = if is_first {
        if let Some(meant) = args.schema.likely_subject(registry).await {
            return Err(Failure::other(format!("subject {subject} does not exist; did you mean {meant}?")));
        }
        let parsed = registry.resolve(subject, definition).await?.schema;
        parsed.check_new().map_err(|cause| Failure::other(format!("invalid schema: {cause}")))?;
        parsed.warnings().iter().for_each(|warning| io.tell_line(&format!("warning: {warning}")));
        io.tell_line(&format!("note: subject {subject} does not exist, so any valid schema is compatible"));
        Verdict { is_compatible: true, messages: Vec::new() }
    } else {
        args.schema.warn(&definition, args.version.unwrap_or(Version::Latest), registry, io).await;
        match registry.check(subject, args.version, &definition, *normalize).await {
            // Some registries can only check against a version.
            Err(error) if error.is_unknown_call() && args.version.is_none() => {
                io.tell_line("note: this registry only offers a check against the latest version");
                registry.check(subject, Some(Version::Latest), &definition, *normalize).await?
            }
            verdict => verdict?,
        }
    };
    args.schema.report(&verdict, registry, io).await
}

impl RegisterArgs {
    /// The version that has this schema. It only adds to the message, so a failure is not an error.
    async fn lookup(&self, definition: &Definition, registry: &Registry) -> Option<i32> {
        registry.lookup(&self.subject, definition, self.normalize).await.ok().map(|found| found.version)
    }

    /// The subject that was probably meant, if this one does not exist and is the name of a topic with a subject.
    async fn likely_subject(&self, registry: &Registry) -> Option<String> {
        if optional(registry.versions(&self.subject, Deleted::Exclude).await).ok()?.is_some() {
            return None;
        }
        for part in ["value", "key"] {
            let subject = format!("{}-{part}", self.subject);
            if registry.versions(&subject, Deleted::Exclude).await.is_ok() {
                return Some(subject);
            }
        }
        None
    }

    /// Tells what is wrong with a schema that the registry may accept.
    async fn warn(&self, new: &Definition, version: Version, registry: &Registry, io: &mut Io) {
        let Ok(new) = registry.resolve(&self.subject, new.clone()).await else { return };
        new.schema.warnings().iter().for_each(|warning| io.tell_line(&format!("warning: {warning}")));
        if new.schema.schema_type() == SchemaType::Avro
            && let Ok(old) = registry.version(&self.subject, version, Deleted::Exclude).await
        {
            for change in units::changes(&old.definition.schema, &new.schema.canonical()) {
                io.tell_line(&format!(
                    "warning: {change}, so consumers can read wrong values; add a new field instead"
                ));
            }
        }
    }

    /// Fails if the schema is incompatible.
    async fn report(&self, verdict: &Verdict, registry: &Registry, io: &mut Io) -> Result<(), Failure> {
        let (subject, file) = (&self.subject, file::name(&self.file));
        let level = registry.compatibility(Some(subject)).await.ok();
        let target = level.as_ref().map_or_else(|| subject.clone(), |level| format!("{subject} ({level})"));
        let printed = if io.is_json {
            io.json(&json!({"subject": subject, "compatible": verdict.is_compatible, "compatibility": level, "messages": verdict.messages}))
        } else if verdict.is_compatible {
            io.print(&format!("{file} is compatible with {target}\n"))
        } else {
            Ok(())
        };
        if verdict.is_compatible {
            return printed;
        }
        Err(Failure::List {
            what: format!("{file} is not compatible with {target}"),
            items: verdict.messages.clone(),
        })
    }
}
