//! A partition's index of idempotency keys.

use std::sync::Arc;

use semel_env::RealDisk;
use semel_log::ReadError;
use semel_model::causes::one_line;

use super::{DiskStore, Partition, ReplicaFaults};
use crate::directory::Call;

/// The idempotency keys of a replica on a real disk.
pub(crate) type KeyIndex = semel_log::keys::KeyIndex<RealDisk>;

impl Partition {
    /// How many idempotency keys its index holds, with those that have expired and were not removed yet.
    pub fn idempotency_keys(&self) -> u64 {
        Keys(self).index().map_or(0, |keys| keys.stats().keys)
    }

    /// Whether it has an index.
    pub fn keeps_keys(&self) -> bool {
        self.lock().store.log.keys().is_some()
    }

    /// Whether its index is known to be damaged.
    pub fn has_damaged_keys(&self) -> bool {
        Keys(self).index().is_some_and(|keys| keys.is_damaged())
    }
}

/// Opens, replaces and drops a partition's index of idempotency keys.
pub(crate) struct Keys<'a>(pub(crate) &'a Partition);

impl Keys<'_> {
    /// Its index, which works without the partition's lock.
    pub(crate) fn index(&self) -> Option<Arc<KeyIndex>> {
        self.0.lock_untimed().store.log.keys().cloned()
    }

    /// Whether its log has an index, or files of one.
    pub(crate) fn exist(&self) -> bool {
        self.0.lock_untimed().store.log.has_keys()
    }

    /// Runs an operation that may open, replace or drop the index. After an error the log is opened again.
    pub(crate) fn change(&self, change: impl FnOnce(&mut DiskStore) -> Result<(), ReadError>) {
        let changed = self.0.with_store(|store| {
            let before = store.keys_end();
            let outcome = if store.log.has_failed() { Ok(()) } else { change(store) };
            (outcome, store.keys_end() != before)
        });
        let Some((outcome, has_changed)) = changed else { return };
        if let Err(error) = outcome {
            tracing::warn!(
                partition = self.0.name(),
                error = one_line(&error),
                "cannot update the idempotency keys"
            );
            ReplicaFaults(self.0).read_failed(&error);
            self.0.directory().attention.call(Call::Heal);
        }
        if has_changed {
            self.0.subscribers.tell();
        }
    }

    /// Has its leader told that this follower needs the keys again, and housekeeping look at it.
    pub(crate) fn found_damage(&self) {
        self.0.subscribers.tell();
        ReplicaFaults(self.0).found_damage();
    }
}
