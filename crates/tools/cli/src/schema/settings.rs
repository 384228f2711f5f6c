//! `semel schema compatibility` and `mode`.

use clap::Args;
use semel_registry_client::{Deleted, Registry, optional};
use serde_json::json;

use crate::{failure::Failure, output::Io};

const LEVELS: &[&str] =
    &["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];
const MODES: &[&str] = &["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"];

#[derive(Args, Debug)]
pub(super) struct CompatibilityArgs {
    /// The subject; without one, the default for all subjects
    subject: Option<String>,
    /// Set the level: backward, forward or full, each also with -transitive, or none
    #[arg(long, value_name = "LEVEL", value_parser = |text: &str| one_of(LEVELS, text))]
    set: Option<&'static str>,
    /// Remove the configuration, so that the default applies
    #[arg(long, conflicts_with = "set")]
    unset: bool,
}

#[derive(Args, Debug)]
pub(super) struct ModeArgs {
    /// The subject; without one, the default for all subjects
    subject: Option<String>,
    /// Set the mode: readwrite, readonly, readonly-override or import
    #[arg(long, value_name = "MODE", value_parser = |text: &str| one_of(MODES, text))]
    set: Option<&'static str>,
    /// Remove the subject's mode, so that the default applies
    #[arg(long, conflicts_with = "set", requires = "subject")]
    unset: bool,
    /// Allow the import mode although schemas exist
    #[arg(long, requires = "set")]
    force: bool,
}

pub(super) async fn compatibility(
    args: &CompatibilityArgs,
    registry: &Registry,
    io: &mut Io,
) -> Result<(), Failure> {
    let subject = args.subject.as_deref();
    note_unknown(subject, LEVELS, registry, io).await?;
    match args.set {
        Some(level) => registry.set_compatibility(subject, level).await?,
        None if args.unset => registry.reset_config(subject).await?,
        None => {}
    }
    print(subject, "compatibility", &registry.compatibility(subject).await?, io)
}

pub(super) async fn mode(args: &ModeArgs, registry: &Registry, io: &mut Io) -> Result<(), Failure> {
    let subject = args.subject.as_deref();
    note_unknown(subject, MODES, registry, io).await?;
    match args.set {
        Some(mode) => registry.set_mode(subject, mode, args.force).await?,
        None if args.unset => registry.reset_mode(subject).await?,
        None => {}
    }
    print(subject, "mode", &registry.mode(subject).await?, io)
}

/// A subject may be configured before its first version, but the name may also be a mistake.
async fn note_unknown(
    subject: Option<&str>,
    values: &[&'static str],
    registry: &Registry,
    io: &mut Io,
) -> Result<(), Failure> {
    let Some(subject) = subject else { return Ok(()) };
    if optional(registry.versions(subject, Deleted::Exclude).await) == Ok(None) {
        if one_of(values, subject).is_ok() {
            return Err(Failure::other(format!(
                "there is no subject {subject}; did you mean --set {subject}?"
            )));
        }
        io.tell_line(&format!("note: subject {subject} has no versions"));
    }
    Ok(())
}

fn print(subject: Option<&str>, name: &str, value: &str, io: &mut Io) -> Result<(), Failure> {
    if io.is_json {
        io.json(&json!({"subject": subject, name: value}))
    } else {
        io.print(&format!("{value}\n"))
    }
}

fn one_of(values: &[&'static str], text: &str) -> Result<&'static str, String> {
    let letters = |text: &str| text.replace(['-', '_', ' '], "").to_ascii_uppercase();
    let found = values.iter().find(|value| letters(value) == letters(text));
    found.copied().ok_or_else(|| format!("expected one of {}", values.join(", ")))
}
