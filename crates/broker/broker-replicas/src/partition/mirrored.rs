//! What a mirror does to a partition that this broker leads.

use std::sync::Arc;

use semel_kafka_wire::ErrorCode;
use semel_metadata::{keys::KeyCheck, mirror::Phase};
use semel_model::{LeaderEpoch, Offset};
use semel_partition::Replica;
use semel_record::Batch;

use super::{LogStart, Partition, Written};
use crate::failure::Failure;

/// The log start offset of a mirror's source, and the leadership that has seen it.
#[derive(Default)]
pub(super) struct SourceStart(Option<(LeaderEpoch, Offset)>);

impl SourceStart {
    pub(super) fn check_read(&self, replica: &Replica, offset: Offset) -> Result<(), Failure> {
        let Some((epoch, start)) = self.0 else { return Ok(()) };
        if (replica.log_start_offset()..start).contains(&offset) && replica.leader_epoch() == epoch {
            let why = "the mirror's source has deleted this offset";
            return Err(Failure::new(ErrorCode::OffsetNotAvailable, why));
        }
        Ok(())
    }
}

/// A partition as the target of a mirror.
pub struct MirroredLog<'a>(pub &'a Arc<Partition>);

impl MirroredLog<'_> {
    /// See [`semel_store::Store::append_mirrored`]. Blocks.
    pub fn append(&self, under: (LeaderEpoch, Phase), batches: &[Batch]) -> Result<Written, Failure> {
        if self.0.settings().keys == KeyCheck::Unused
            && batches.iter().any(|batch| batch.header.attributes.has_given_keys())
        {
            self.0.metrics.copied_keys.lock().insert(self.0.id.topic);
        }
        let (now, mut state) = (self.0.clock.now(), self.0.lock());
        let appended =
            state.store.append_mirrored(under, batches, now, &mut |store, to| self.0.write(store, to));
        let written = self.0.finish_write(state, None);
        appended.map(|()| written)
    }

    /// Deletes what the source has deleted, as far as it is replicated. Until the rest is, nobody reads below `start`: a consumer would
    /// pass over offsets that were never copied without noticing. Blocks.
    pub fn follow_source_start(&self, leader_epoch: LeaderEpoch, start: Offset) -> Result<(), Failure> {
        let mut state = self.0.lock_untimed();
        let replica = &state.store.replica;
        if replica.mirror_role().read_only != Some(Phase::Copying) || replica.leader_epoch() != leader_epoch {
            return Ok(());
        }
        let before = start.min(replica.high_watermark());
        let is_due = before > replica.log_start_offset();
        state.source_start = SourceStart(Some((leader_epoch, start)));
        drop(state);
        if is_due { LogStart(self.0).delete_before(before).map(drop) } else { Ok(()) }
    }
}
