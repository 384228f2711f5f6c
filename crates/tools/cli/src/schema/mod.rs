//! `semel schema …`: the subjects and schemas of a schema registry.

mod delete;
mod diff;
mod file;
mod import;
mod list;
mod reference;
mod register;
mod settings;
mod units;

use clap::{Args, Subcommand};

use crate::{
    consent::Confirm, failure::Failure, global::Global, output::Io, registry, registry_flags::RegistryArgs,
};

/// The arguments of `schema`.
#[derive(Args, Debug)]
pub struct SchemaArgs {
    #[command(subcommand)]
    command: SchemaCommand,
    #[command(flatten)]
    registry: RegistryArgs,
}

#[derive(Subcommand, Debug)]
enum SchemaCommand {
    /// List the subjects, each with its latest version
    #[command(visible_alias = "ls")]
    List(list::SubjectsArgs),
    /// List the versions of a subject
    Versions(list::VersionsArgs),
    /// Print a schema, by subject or by id
    #[command(aliases = ["get", "describe"])]
    Show(list::ShowArgs),
    /// Show the lines that differ between two versions, or between a version and a file
    Diff(diff::DiffArgs),
    /// Check whether a schema is compatible with a subject; if not, list the fields and exit with 1
    Check(register::CheckArgs),
    /// Add a schema as the next version of a subject
    #[command(alias = "create")]
    Register(register::RegisterArgs),
    /// Delete a subject, or one of its versions
    #[command(visible_alias = "rm")]
    Delete(delete::DeleteArgs),
    /// Show or set the compatibility level of a subject or of the registry
    Compatibility(settings::CompatibilityArgs),
    /// Show or set the mode of a subject or of the registry
    Mode(settings::ModeArgs),
    /// Copy another registry's schemas and settings, keeping ids and version numbers; safe to run again
    Import(import::ImportArgs),
}

/// The requests that a command has in flight.
const CONCURRENT_REQUESTS: usize = 4;

impl SchemaArgs {
    pub(crate) fn confirm(&self) -> Confirm {
        match &self.command {
            SchemaCommand::Delete(args) => args.confirm,
            SchemaCommand::Import(args) => args.confirm,
            _ => Confirm::default(),
        }
    }
}

pub(crate) async fn run(args: SchemaArgs, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let registry = &registry::connect(&args.registry, global, io).await?;
    match args.command {
        SchemaCommand::List(args) => list::subjects(&args, registry, io).await,
        SchemaCommand::Versions(args) => list::versions(&args, registry, io).await,
        SchemaCommand::Show(args) => list::show(&args, registry, io).await,
        SchemaCommand::Diff(args) => diff::run(&args, registry, io).await,
        SchemaCommand::Check(args) => register::check(&args, registry, io).await,
        SchemaCommand::Register(args) => register::run(&args, registry, io).await,
        SchemaCommand::Delete(args) => delete::run(&args, registry, io).await,
        SchemaCommand::Compatibility(args) => settings::compatibility(&args, registry, io).await,
        SchemaCommand::Mode(args) => settings::mode(&args, registry, io).await,
        SchemaCommand::Import(args) => import::run(&args, registry, global, io).await,
    }
}

/// Parses a flag's schema id or GUID.
pub(crate) fn schema_id(text: &str) -> Result<semel_schema::frame::SchemaId, &'static str> {
    use semel_schema::frame::SchemaId::{Guid, Id};
    let text = text.trim();
    text.parse().map(Id).or_else(|_| text.parse().map(Guid)).map_err(|_| "expected a number or a GUID")
}
