//! What a leader tells a follower of the producers whose batches were deleted.

use bytes::Bytes;
use semel_kafka_wire::ErrorCode;
use semel_log::{decode_snapshot, encode_snapshot};
use semel_model::{BrokerId, LeaderEpoch, Offset, Timestamp};

use super::{Partition, ReplicaFaults};
use crate::failure::Failure;

/// Both ends of the transfer of those producers' state.
pub struct ProducerTransfer<'a>(pub &'a Partition);

impl ProducerTransfer<'_> {
    /// See [`semel_partition::Replica::producers_for`]. Empty if there are none.
    pub fn export(&self, follower: BrokerId, damaged_end: Offset, log_end_offset: Offset) -> Bytes {
        let rows = self.0.lock().store.replica.producers_for(follower, damaged_end, log_end_offset);
        if rows.is_empty() { Bytes::new() } else { encode_snapshot(&rows).into() }
    }

    /// A follower takes them in; whether it has to [store](Self::store) them.
    pub fn import(&self, leader_epoch: LeaderEpoch, rows: &[u8], now: Timestamp) -> Result<bool, Failure> {
        let rows = decode_snapshot(rows).map_err(|error| {
            Failure::new(
                ErrorCode::CorruptMessage,
                format!("the leader's producer state cannot be read: {error}"),
            )
        })?;
        let mut state = self.0.lock();
        self.0.check_follows(&state.store.replica, leader_epoch)?;
        state.has_unstored_producers |= state.store.replica.learn_producers(leader_epoch, &rows, now);
        Ok(state.has_unstored_producers)
    }

    /// Writes a snapshot of a follower's producers. Blocks.
    pub fn store(&self, leader_epoch: LeaderEpoch) -> Result<(), Failure> {
        let mut state = self.0.lock();
        let store = &mut state.store;
        self.0.check_follows(&store.replica, leader_epoch)?;
        let stored = store.log.snapshot_producers(&store.replica.snapshot_rows());
        state.has_unstored_producers &= stored.is_err();
        drop(state);
        stored.map_err(|cause| ReplicaFaults(self.0).read_failed(&cause.into()))
    }
}
