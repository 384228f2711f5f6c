//! `semel schema delete`.

use clap::Args;
use semel_registry_client::{Deleted, Registry, Version, optional};
use serde_json::json;

use crate::{
    consent::Confirm,
    dry_run::print_dry_run,
    failure::Failure,
    output::{Io, list},
};

#[derive(Args, Debug)]
pub(super) struct DeleteArgs {
    /// The subject
    subject: String,
    /// Delete only this version: a number, or latest
    #[arg(long)]
    version: Option<Version>,
    /// Remove the schemas for good; after the default soft deletion, existing records can still be decoded
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    pub(super) confirm: Confirm,
}

pub(super) async fn run(args: &DeleteArgs, registry: &Registry, io: &mut Io) -> Result<(), Failure> {
    let DeleteArgs { subject, version, permanent, .. } = args;
    let deleted =
        if *permanent && *version != Some(Version::Latest) { Deleted::Include } else { Deleted::Exclude };
    let (one, mut versions) = match version {
        Some(version) => {
            let number = registry.version(subject, *version, deleted).await?.version;
            (Some(Version::Number(number)), vec![number])
        }
        None => (None, registry.versions(subject, deleted).await?),
    };
    let describe = |versions: &[i32]| {
        format!(
            "version{} {} of subject {subject}",
            if versions.len() == 1 { "" } else { "s" },
            list(versions)
        )
    };
    let action = match describe(&versions) {
        what if *permanent => format!("permanently delete {what}, which may make records unreadable"),
        what => format!("soft-delete {what}"),
    };
    if io.flags.dry_run {
        return print_dry_run(&[action], io);
    }
    io.confirm(&[action])?;
    let delete = async |permanent| match one {
        Some(version) => {
            registry.delete_version(subject, version, permanent).await.map(|number| vec![number])
        }
        None => registry.delete_subject(subject, permanent).await,
    };
    // The API requires a soft deletion first.
    let is_half_done = *permanent && optional(delete(false).await)?.is_some();
    versions = delete(*permanent).await.map_err(Failure::from).map_err(|cause| match is_half_done {
        true => Failure::Partly {
            done: format!("only soft-deleted {}", describe(&versions)),
            cause: cause.into(),
        },
        false => cause,
    })?;
    let verb = if *permanent { "permanently deleted" } else { "soft-deleted" };
    let result = json!({"subject": subject, "versions": versions, "permanent": permanent});
    io.report(&format!("{verb} {}", describe(&versions)), &result)
}
