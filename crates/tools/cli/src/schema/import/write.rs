//! Carries out a plan. Every request is idempotent, so each is retried.

use std::time::Duration;

use indicatif::ProgressBar;
use semel_registry_client::{
    Error, Registry, SchemaVersion,
    import::{IMPORT, Plan},
    retry,
};
use serde_json::Map;

use crate::{
    failure::Failure,
    interrupt::{Cleanup, stop_signal},
    output::Io,
};

/// Leaves `IMPORT` mode also after a failure or a signal.
pub(super) async fn run(
    plan: &Plan<'_>,
    target: &Registry,
    timeout: Duration,
    io: &mut Io,
) -> Result<(), Failure> {
    let bar = if io.watched { ProgressBar::new(plan.versions.len() as u64) } else { ProgressBar::hidden() };
    let written = tokio::select! {
        written = write(plan, target, timeout, &bar) => written,
        () = stop_signal(Cleanup::Remote)? => Err(Failure::other("interrupted")),
    };
    let done = format!(
        "the import stopped after {} of {} versions, and resumes when you run it again",
        bar.position(),
        plan.versions.len()
    );
    bar.finish_and_clear();
    let restored = set_final_modes(plan, written.is_ok(), target, timeout).await;
    if restored.is_err() {
        io.tell_line("warning: the registry may be in IMPORT mode and refuse new schemas; check with `semel schema mode`");
    }
    written
        .and(restored.map_err(Failure::from))
        .map_err(|cause| Failure::Partly { done, cause: Box::new(cause) })
}

async fn write(
    plan: &Plan<'_>,
    target: &Registry,
    timeout: Duration,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    if !plan.has_writes() {
        return Ok(());
    }
    for (scope, _) in plan.modes.iter().filter(|(_, mode)| mode.needs_import) {
        retry(timeout, || target.set_mode(scope.as_deref(), IMPORT, true)).await?;
    }
    // First, so that no new schema takes one of the source's ids if the import stops.
    retry(timeout, || target.raise_highest_id(plan.highest_id)).await?;
    for stored in &plan.versions {
        let SchemaVersion { subject, version, .. } = &stored.version;
        retry(timeout, || target.import(stored)).await.map_err(|cause| Failure::Partly {
            done: format!("version {version} of subject '{subject}'"),
            cause: Box::new(cause.into()),
        })?;
        bar.inc(1);
    }
    // After the versions, because another registry may have given a deleted schema's GUID to one of them.
    for &(key, value) in &plan.retired_ids {
        retry(timeout, || target.retire_id(key, value)).await?;
    }
    for &(scope, name, value) in &plan.configs {
        let config = Map::from_iter([(name.to_owned(), value.clone())]);
        retry(timeout, || target.set_config(scope.as_deref(), config.clone())).await?;
    }
    Ok(())
}

async fn set_final_modes(
    plan: &Plan<'_>,
    has_succeeded: bool,
    target: &Registry,
    timeout: Duration,
) -> Result<(), Error> {
    // The global mode is last, so that a read-only subject is never writable.
    for (scope, change) in plan.modes.iter().rev() {
        let mode = if has_succeeded { &change.after_success } else { &change.after_failure };
        if change.needs_import || *mode != change.before {
            let set = || async {
                match mode {
                    Some(mode) => target.set_mode(scope.as_deref(), mode, false).await,
                    None => target.reset_mode(scope.as_deref()).await,
                }
            };
            retry(timeout, set).await?;
        }
    }
    Ok(())
}
