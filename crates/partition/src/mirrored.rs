//! A replica of a mirrored topic: who may write to it, and when it forgets the source's producers.
//!
//! Both clusters hand out producer ids, so a producer here may have the id of one in the copied batches. Its first batches would pass
//! for retries and be dropped. So every replica empties its producer table where the source's records end.

use semel_metadata::mirror::{MirrorRole, Phase};
use semel_model::{LeaderEpoch, Offset};
use semel_record::BatchHeader;

use crate::{Error, Replica};

#[doc(hidden)]
impl Replica {
    /// What the metadata last said.
    #[must_use]
    pub const fn mirror_role(&self) -> MirrorRole {
        self.mirror
    }

    /// Whether the producer table has to be loaded again, because it has mixed the producers of both clusters.
    pub fn set_mirror_role(&mut self, role: MirrorRole) -> bool {
        let is_promoted = std::mem::replace(&mut self.mirror, role).cut < role.cut;
        if is_promoted {
            self.producers_are_at(self.log_end_offset);
        }
        is_promoted && self.log_end_offset > role.cut
    }

    /// The producer table is that of `offset`.
    pub fn producers_are_at(&mut self, offset: Offset) {
        self.has_foreign_producers = self.mirror.cut > Offset::ZERO && offset <= self.mirror.cut;
        self.forget_foreign_producers(offset);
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

    /// Whether the producer table is the source's, and says nothing about this cluster's clients.
    pub(crate) fn is_copy(&self) -> bool {
        self.mirror.read_only.is_some_and(|phase| {
            phase.precedes_cutover() || self.mirror.cut == Offset::ZERO && phase == Phase::RolledBack
        })
    }

    pub(crate) fn forget_foreign_producers(&mut self, reached: Offset) {
        if self.has_foreign_producers && reached >= self.mirror.cut {
            self.has_foreign_producers = false;
            self.producers.forget_idle();
        }
    }
}
