//! A replica of a mirrored topic: who may write to it, and when it forgets the source's producers.
//!
//! Both clusters hand out producer ids, so a producer here may have the id of one in the copied batches. Its first batches would pass
//! for retries and be dropped. So a replica knows a producer of the source only while its transaction is open, and none is at the
//! cutover. That also keeps the source's history from filling the broker's table of producers.

use semel_metadata::mirror::{MirrorRole, Phase};
use semel_model::LeaderEpoch;
use semel_record::BatchHeader;

use crate::{Error, Replica};

impl Replica {
    /// What the metadata last said.
    #[must_use]
    pub const fn mirror_role(&self) -> MirrorRole {
        self.mirror
    }

    /// Batches that were applied under the earlier role are not looked at again.
    pub const fn set_mirror_role(&mut self, role: MirrorRole) {
        self.mirror = role;
    }

    /// Whether the leader of `leader_epoch` takes a batch from its mirror in `phase`.
    pub fn check_mirrored(
        &self,
        header: &BatchHeader,
        leader_epoch: LeaderEpoch,
        phase: Phase,
    ) -> Result<(), Error> {
        self.check_leader(Some(leader_epoch))?;
        self.check_in_sync()?;
        if self.mirror.read_only != Some(phase) {
            return Err(Error::Mirrored(self.mirror.read_only.unwrap_or(Phase::Promoted)));
        }
        if header.base_offset != self.log_end_offset {
            return Err(Error::UnexpectedOffset {
                given: header.base_offset,
                log_end_offset: self.log_end_offset,
            });
        }
        Ok(())
    }

    /// Errors: [`Error::Mirrored`] if clients may not write.
    pub fn check_writable(&self) -> Result<(), Error> {
        self.mirror.read_only.map_or(Ok(()), |phase| Err(Error::Mirrored(phase)))
    }

    /// Whether all its batches are the source's.
    pub(crate) fn is_copy(&self) -> bool {
        self.mirror.native_from == MirrorRole::NEVER
    }

    pub(crate) fn is_foreign(&self, header: &BatchHeader) -> bool {
        self.mirror.native_from != LeaderEpoch::NONE && header.leader_epoch < self.mirror.native_from
    }
}
