//! `semel-controller --recover`: a data directory becomes that of a quorum of one.

use std::sync::Arc;

use semel_control::recovery::Recovery;
use semel_env::RealClock;
use semel_metadata::ClusterImage;
use semel_service::metrics::Registry;

use crate::{Config, StartError, event_loop::ProtoCodec, metrics::Metrics, store::Store};

/// Reads the log in `config.data_dir`, and if `is_confirmed` makes this controller the only voter of its cluster. Returns the
/// metadata that it goes on with. See [`semel_control::recovery`].
///
/// Errors: a controller runs on the directory; it has no log, or a damaged one.
pub fn recover(config: &Config, is_confirmed: bool) -> Result<ClusterImage, StartError> {
    config.validate()?;
    let sync_seconds = Metrics::new(&Registry::new()).sync_seconds;
    let store =
        Store::open(&config.data_dir, config.store_cache_bytes, Arc::new(RealClock::new()), sync_seconds)?;
    let recovery = Recovery::read(store, &ProtoCodec)?;
    let image = recovery.image().clone();
    if is_confirmed {
        recovery.commit(&ProtoCodec, config.node_id, &config.voters[&config.node_id])?;
    }
    Ok(image)
}
