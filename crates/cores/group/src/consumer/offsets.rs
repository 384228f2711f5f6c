//! Who may commit and read offsets of a group of this protocol.

use semel_model::TopicPartition;

use super::{ConsumerGroup, Current};
use crate::{
    error::Error,
    ids::{InstanceId, MemberId},
    offsets::commit::NewOffset,
};

impl ConsumerGroup {
    /// Whether it is a member, and not one of the classic protocol.
    pub(crate) fn goes_by_epochs(&self, id: &MemberId) -> bool {
        self.members.get(id).is_some_and(|member| member.classic.is_none())
    }

    /// Errors: `UNKNOWN_MEMBER_ID`; `STALE_MEMBER_EPOCH`, after which the member sends a heartbeat and tries again.
    pub(crate) fn check_commit(
        &self,
        member_id: &MemberId,
        _: Option<&InstanceId>,
        epoch: i32,
        offsets: &[NewOffset],
    ) -> Result<(), Error> {
        // An administrator, or a consumer that assigns its partitions itself.
        if epoch < 0 && self.members.is_empty() {
            return Ok(());
        }
        let member = self.members.get(member_id).ok_or(Error::UnknownMemberId)?;
        let current = self.currents.get(member_id).cloned().unwrap_or_default();
        if epoch == current.epoch {
            return Ok(());
        }
        if member.classic.is_some() {
            return Err(Error::IllegalGeneration);
        }
        // The member's epoch has risen while the commit was on its way. Partitions that were its own then, and all the time
        // since, have had no other reader: their offsets are good (KIP-1251).
        let is_own = |offset: &NewOffset| {
            let topic = self.seen.topics.get(&offset.topic);
            topic.is_some_and(|topic| {
                current.has_had(&TopicPartition { topic: topic.id, partition: offset.partition }, epoch)
            })
        };
        if epoch >= 0 && epoch < current.epoch && offsets.iter().all(is_own) {
            Ok(())
        } else {
            Err(Error::StaleMemberEpoch)
        }
    }

    /// Errors: `UNKNOWN_MEMBER_ID`; `STALE_MEMBER_EPOCH`, or `ILLEGAL_GENERATION` for a member of the classic protocol.
    pub(crate) fn check_fetch(&self, member_id: &MemberId, epoch: i32) -> Result<(), Error> {
        if member_id.is_empty() && epoch < 0 {
            return Ok(());
        }
        let current = self.currents.get(member_id).ok_or(Error::UnknownMemberId)?;
        if current.epoch == epoch {
            return Ok(());
        }
        Err(if self.goes_by_epochs(member_id) { Error::StaleMemberEpoch } else { Error::IllegalGeneration })
    }
}

impl Current {
    /// Without a break since this epoch.
    fn has_had(&self, of: &TopicPartition, epoch: i32) -> bool {
        self.assigned.get(of).or_else(|| self.revoking.get(of)).is_some_and(|since| *since <= epoch)
    }
}
