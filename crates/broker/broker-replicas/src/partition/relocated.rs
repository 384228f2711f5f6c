//! The last step of a move to another log directory. The replica stays as it is, so nobody else notices more than a pause.

use semel_model::causes::one_line;
use std::{path::PathBuf, sync::Arc};

use semel_env::RealDisk;
use semel_log::{Relocation, StorageError, SwitchError};
use semel_model::Timestamp;
use semel_store::Store;

use super::Partition;
use crate::directory::Directory;

/// Puts the copy in `to` in the log's place; where the old log now lies to be removed. `None`: the copy is of no
/// use any more. The one place where the lock is held while something is synced: for the few files that are left.
///
/// Errors: [`SwitchError`], after which the directory that it names has failed.
pub(crate) fn switch_directory(
    partition: &Partition,
    relocation: &mut Relocation<'_, RealDisk>,
    to: &Arc<Directory>,
    unique: u128,
    now: Timestamp,
) -> Result<Option<PathBuf>, SwitchError> {
    let _flushing = partition.flushing.lock();
    let mut state = partition.lock();
    // Closing a log that has failed is an error, which would be taken for one of its disk.
    if state.retired
        || state.store.log.has_failed()
        || to.dir.has_failed()
        || !relocation.follows(&state.store.log)
    {
        return Ok(None);
    }
    let (Store { replica, log }, from) = (&mut state.store, partition.directory.load_full());
    let switched = relocation.switch(log, &from.dir, &replica.snapshot_rows(), unique, now);
    match &switched {
        Ok(_) => partition.directory.store(to.clone()),
        // Closing the log syncs it.
        Err(SwitchError::Stayed(error)) if log.has_failed() => from.trouble(error),
        Err(SwitchError::Stayed(_)) => {}
        Err(SwitchError::Leaving(error)) => from.fail(error),
        Err(error @ SwitchError::Arriving(_)) => {
            partition.directory.store(to.clone());
            let cause = std::io::Error::other(one_line(error));
            to.fail(&StorageError { doing: "open", path: to.dir.path().join(partition.name()), cause });
        }
    }
    let moved = if log.has_failed() { None } else { replica.flushed(log.durable_end()) };
    drop(state);
    partition.high_watermark_moved(moved);
    partition.subscribers.tell();
    switched.map(Some)
}
