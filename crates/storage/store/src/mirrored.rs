//! What a mirror appends: batches that come with their offsets, and get this leader's epoch like any other.

use semel_env::Disk;
use semel_metadata::mirror::{MirrorRole, Phase};
use semel_model::{LeaderEpoch, Timestamp};
use semel_record::{Batch, ControlRecord};

use crate::{
    Refusal, Store, ToWrite,
    coordinated::{CONTROL, Put},
};

impl<D: Disk> Store<D> {
    /// Appends verified batches that continue the log without a gap, while the mirror is in `phase`. After an error the log may hold
    /// some of them.
    pub fn append_mirrored<E: From<Refusal>>(
        &mut self,
        (leader_epoch, phase): (LeaderEpoch, Phase),
        batches: &[Batch],
        now: Timestamp,
        put: Put<'_, D, E>,
    ) -> Result<(), E> {
        for batch in batches {
            self.replica.check_mirrored(&batch.header, leader_epoch, phase).map_err(Refusal::Partition)?;
            let marker = match ControlRecord::of(batch, &CONTROL).map_err(Refusal::Batch)? {
                Some(ControlRecord::EndTransaction(marker)) => Some(marker),
                _ => None,
            };
            let base_offset = batch.header.base_offset;
            put(
                self,
                ToWrite {
                    batch,
                    marker: marker.as_ref(),
                    keys: None,
                    base_offset,
                    leader_epoch,
                    now,
                    awaits_commit: false,
                },
            )?;
        }
        Ok(())
    }

    pub(crate) fn follow_mirror(&mut self, role: MirrorRole) {
        // It was opened with metadata from before the cutover, and took this cluster's producers for the source's.
        let has_forgotten = role.native_from < self.replica.mirror_role().native_from
            && self.tip().leader_epoch >= role.native_from;
        self.replica.set_mirror_role(role);
        // The replica has been told the time since it was opened.
        if has_forgotten && self.remember_producers(Timestamp(0)).is_err() {
            self.log.mark_failed();
        }
    }
}
