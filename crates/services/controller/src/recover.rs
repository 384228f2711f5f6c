//! A data directory becomes that of a quorum of one: by `semel-controller --recover`, or by `semel import`.

use std::{path::Path, sync::Arc};

use semel_control::recovery::Recovery;
use semel_env::{Clock as _, RealClock};
use semel_metadata::{ClusterImage, listeners::ListenerPolicy};
use semel_model::{ControllerId, Timestamp};
use semel_runtime::metrics::Registry;

use crate::{
    Config, StartError, StoreError,
    event_loop::ProtoCodec,
    metrics::Metrics,
    store::{OnDamage, Store},
};

/// Reads the log in `config.data_dir`, and if `is_confirmed` makes this controller the only voter of its cluster. Returns the
/// metadata that it goes on with. See [`semel_control::recovery`].
///
/// Errors: a controller runs on the directory; it has no log, or a damaged one.
pub fn recover(config: &Config, is_confirmed: bool) -> Result<ClusterImage, StartError> {
    config.validate()?;
    if !Store::is_in(&config.data_dir) {
        return Err(StoreError::Missing(config.data_dir.clone()).into());
    }
    let store = open(&config.data_dir, config.store_cache_bytes)?;
    let recovery = Recovery::read(store, &ProtoCodec)?.at(RealClock::new().now());
    let image = recovery.image().clone();
    if is_confirmed {
        recovery.commit(&ProtoCodec, config.node_id, &config.voters[&config.node_id])?;
    }
    Ok(image)
}

/// Makes `data_dir` that of controller `id`, the only voter of a cluster with this metadata. Its epochs, index and producer ids leap
/// ahead as in a recovery. The controller tells its address when it first leads.
///
/// Errors: the directory has a log already, or cannot be written.
pub fn found(data_dir: &Path, id: ControllerId, image: ClusterImage) -> Result<(), StartError> {
    Ok(Recovery::of_image(open(data_dir, 0)?, image)?.at(RealClock::new().now()).commit(
        &ProtoCodec,
        id,
        "",
    )?)
}

/// As [`found`], for one of several voters. Each must be given the same arguments apart from its directory.
pub fn found_among(
    data_dir: &Path,
    voters: &[ControllerId],
    image: ClusterImage,
    now: Timestamp,
) -> Result<(), StartError> {
    Ok(Recovery::of_image(open(data_dir, 0)?, image)?.at(now).commit_with(&ProtoCodec, voters, None)?)
}

/// The policy of the cluster whose log is in `data_dir`; `None` without one.
///
/// Errors: the directory is in use, or its log is damaged.
pub fn stored_listener_policy(data_dir: &Path) -> Result<Option<ListenerPolicy>, StartError> {
    if !Store::is_in(data_dir) {
        return Ok(None);
    }
    let sync_seconds = Metrics::new(&Registry::new()).sync_seconds;
    let store = Store::open(data_dir, OnDamage::Refuse, 1 << 20, Arc::new(RealClock::new()), sync_seconds)?;
    Ok(Recovery::read(store, &ProtoCodec).ok().and_then(|log| ListenerPolicy::of(log.image(), true)))
}

/// Errors: `semel backup restore` has not finished this directory, so the controller would create an empty cluster.
pub(crate) fn check_restore_finished(data_dir: &Path) -> Result<(), StoreError> {
    if !data_dir.join("restore.unfinished").exists() {
        return Ok(());
    }
    let why = "a restore has not finished: if it is no longer running, run `semel backup restore` again";
    Err(StoreError::Directory { path: data_dir.to_owned(), cause: std::io::Error::other(why) })
}

fn open(data_dir: &Path, cache_bytes: u64) -> Result<Store, StoreError> {
    Store::open(
        data_dir,
        OnDamage::TakeIfShort,
        cache_bytes,
        Arc::new(RealClock::new()),
        Metrics::new(&Registry::new()).sync_seconds,
    )
}
