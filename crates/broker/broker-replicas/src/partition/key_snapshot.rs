//! Snapshots of idempotency keys, from a leader to a follower.

use bytes::Bytes;
use semel_env::RealDisk;
use semel_model::{LeaderEpoch, Timestamp};
use semel_store::FollowError;

use super::{Partition, ReplicaFaults, storage_failure};
use crate::failure::{Failure, partition_failure};

/// A snapshot that a leader is sending.
pub type KeyExport = semel_log::keys::KeyExport<RealDisk>;

/// A snapshot that a follower is taking. Dropping it removes its files.
pub type KeyImport = semel_log::keys::KeyImport<RealDisk>;

impl Partition {
    /// Begins a snapshot of this leader's keys. Errors: as [`leads`](Self::leads).
    pub fn export_keys(&self, leader_epoch: LeaderEpoch) -> Result<KeyExport, Failure> {
        self.lock().store.export_keys(leader_epoch).map_err(|error| partition_failure(&error))
    }

    /// The next chunk of about `max_bytes`; `None` after the last. Blocks. Errors: as [`leads`](Self::leads).
    pub fn read_keys(
        &self,
        leader_epoch: LeaderEpoch,
        export: &mut KeyExport,
        max_bytes: usize,
        now: Timestamp,
    ) -> Result<Option<Bytes>, Failure> {
        let chunk = export.next_chunk(max_bytes, now);
        // One that no longer leads may have truncated its log, and indexed other records meanwhile.
        self.leads(leader_epoch)?;
        chunk.map_err(|error| {
            self.directory().trouble(&error);
            storage_failure(&error.cause)
        })
    }

    /// Writes a chunk from the leader; `import` is `None` for the first. Blocks.
    pub fn write_keys(
        &self,
        import: Option<KeyImport>,
        chunk: &Bytes,
        now: Timestamp,
    ) -> Result<KeyImport, Failure> {
        let write = || {
            let mut import = import.map_or_else(|| self.lock().store.import_keys(), Ok)?;
            import.write(chunk, now).map_err(FollowError::Keys)?;
            Ok(import)
        };
        let import = write().map_err(|error| ReplicaFaults(self).follow_failed(&error))?;
        self.metrics.replicated_bytes.inc_by(chunk.len() as u64);
        Ok(import)
    }

    /// Replaces this follower's keys by the snapshot that the leader of `leader_epoch` has sent. Blocks.
    pub fn take_keys(
        &self,
        leader_epoch: LeaderEpoch,
        import: Option<KeyImport>,
        now: Timestamp,
    ) -> Result<(), Failure> {
        let mut state = self.lock();
        self.check_follows(&state.store.replica, leader_epoch)?;
        let taken = state.store.take_keys(import, now);
        drop(state);
        taken.map_err(|error| ReplicaFaults(self).follow_failed(&error))?;
        tracing::info!(partition = self.name(), %leader_epoch, "copied the leader's idempotency keys");
        Ok(())
    }
}
