//! Makes the changes. Every request can be repeated.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use semel_registry_client::{
    Error, ErrorKind, Registry, StoredVersion, Version,
    import::{IMPORT, supported},
    optional, retry,
};

use super::{
    RETRY_LIMIT,
    changes::Change,
    view::{CONCURRENT_REQUESTS, RegistryView},
};

/// Semel's registry imports without a change of its mode.
pub(super) async fn apply(target: &mut RegistryView, writes: Vec<Change>) -> Result<(), Error> {
    let registry = &if target.is_semel { target.registry.importing() } else { target.registry.clone() };
    let mut deletions = Vec::new();
    for change in writes {
        if let Change::ResetConfig(scope) | Change::SetConfig(scope, _) = &change {
            target.configs_read.remove(scope);
        }
        match change {
            Change::Import(stored) if !target.is_semel => {
                let name = stored.name();
                if !target.snapshot.versions.contains_key(&name) {
                    // A task of its own restores the mode even if this pass is cancelled.
                    let task = tokio::spawn(import_in_mode(registry.clone(), (*stored).clone()));
                    let lost = |message| Error { kind: ErrorKind::Unavailable, code: None, message };
                    task.await.map_err(|error| lost(error.to_string()))?.map_err(|error| Error {
                        message: format!("{name} (id {}): {error}", stored.version.id),
                        ..error
                    })?;
                }
                deletions.extend(stored.deleted.then_some(name));
            }
            _ => retry(RETRY_LIMIT, || send(registry, &change)).await?,
        }
    }
    // A version cannot be deleted before those that reference it.
    while let Some(name) = deletions.pop() {
        let delete = || registry.delete_version(&name.subject, Version::Number(name.version), false);
        optional(retry(RETRY_LIMIT, delete).await)?;
    }
    Ok(())
}

/// Ends the `IMPORT` mode in which a crash or an outage may have left one of these subjects.
pub(super) async fn leave_import_mode(registry: &Registry, subjects: Vec<String>) -> Result<(), Error> {
    let repair = |subject: String| async move {
        if own_mode(registry, Some(&subject)).await?.as_deref() == Some(IMPORT) {
            tracing::info!(subject, "ending IMPORT mode in the source's schema registry");
            restore_mode(registry, &subject, None).await?;
        }
        Ok::<_, Error>(())
    };
    // That is the operator's choice, and some registries report it as every subject's own mode.
    if own_mode(registry, None).await?.as_deref() == Some(IMPORT) {
        return Ok(());
    }
    stream::iter(subjects).map(repair).buffer_unordered(CONCURRENT_REQUESTS).try_collect().await
}

async fn send(registry: &Registry, change: &Change) -> Result<(), Error> {
    match change {
        Change::ReserveIds(id) => registry.raise_highest_id(*id).await,
        Change::Import(stored) => registry.import(stored).await,
        Change::RetireId(key, value) => registry.retire_id(key, value).await,
        Change::ResetConfig(scope) => registry.reset_config(scope.as_deref()).await,
        Change::SetConfig(scope, config) => registry.set_config(scope.as_deref(), config.clone()).await,
    }
}

/// Changes the mode of one subject only, so that the registry's other users are not disturbed.
async fn import_in_mode(registry: Registry, stored: StoredVersion) -> Result<(), Error> {
    let subject = stored.version.subject.as_str();
    let import = || retry(RETRY_LIMIT, || registry.import_plain(&stored.version));
    let (own, global) = (own_mode(&registry, Some(subject)).await?, own_mode(&registry, None).await?);
    if own.as_deref().or(global.as_deref()) == Some(IMPORT) {
        return import().await;
    }
    let imported = match retry(RETRY_LIMIT, || registry.set_mode(Some(subject), IMPORT, true)).await {
        Ok(()) => import().await,
        Err(error) if error.kind == ErrorKind::Unavailable => Err(error),
        Err(refused) => return Err(refused),
    };
    imported.and(restore_mode(&registry, subject, own.as_deref()).await)
}

async fn restore_mode(registry: &Registry, subject: &str, mode: Option<&str>) -> Result<(), Error> {
    if mode.is_none() {
        match retry(RETRY_LIMIT, || registry.reset_mode(Some(subject))).await {
            // Older registries cannot remove a mode.
            Err(error) if error.is_unknown_call() => {}
            result => return result,
        }
    }
    retry(RETRY_LIMIT, || registry.set_mode(Some(subject), mode.unwrap_or("READWRITE"), false)).await
}

async fn own_mode(registry: &Registry, subject: Option<&str>) -> Result<Option<String>, Error> {
    supported(retry(RETRY_LIMIT, || registry.own_mode(subject)).await)
}
