//! What a mirror does to a partition that this broker leads.

use std::sync::Arc;

use semel_metadata::mirror::Phase;
use semel_model::{LeaderEpoch, Offset};
use semel_record::Batch;

use super::{Partition, Written};
use crate::failure::{Failure, partition_failure};

#[doc(hidden)]
impl Partition {
    /// See [`semel_store::Store::append_mirrored`]. Blocks.
    pub fn append_mirrored(
        self: &Arc<Self>,
        under: (LeaderEpoch, Phase),
        batches: &[Batch],
    ) -> Result<Written, Failure> {
        let (settings, now) = (self.settings.load(), self.clock.now());
        let mut state = self.lock();
        let appended =
            state.store.append_mirrored(under, batches, now, &mut |store, to| self.write(store, to));
        let written = self.until_replicated(&state, state.store.replica.log_end_offset());
        self.unlock(state, &settings);
        appended.map(|()| written)
    }

    /// Deletes what the source has deleted, as far as it is replicated. Until the rest is, nobody reads below `start`: a consumer would
    /// pass over offsets that were never copied without noticing. Blocks.
    pub fn follow_source_start(&self, leader_epoch: LeaderEpoch, start: Offset) -> Result<(), Failure> {
        let mut state = self.lock_untimed();
        let replica = &state.store.replica;
        if replica.mirror_role().read_only != Some(Phase::Copying) || replica.leader_epoch() != leader_epoch {
            return Ok(());
        }
        let before = start.min(replica.high_watermark());
        let is_due = before > replica.log_start_offset();
        state.source_start = (leader_epoch, start);
        drop(state);
        if is_due { self.delete_before(before).map(drop) } else { Ok(()) }
    }

    /// Errors: POLICY_VIOLATION if it is a read-only mirror.
    pub fn check_writable(&self) -> Result<(), Failure> {
        let checked = self.lock_untimed().store.replica.check_writable();
        checked.map_err(|error| Failure {
            code: semel_kafka_wire::ErrorCode::PolicyViolation,
            ..partition_failure(&error)
        })
    }
}
