//! OffsetCommit.

use std::sync::Arc;

use semel_kafka_wire::ErrorCode;
use semel_model::{LeaderEpoch, Millis, Offset, PartitionIndex, Timestamp, TopicId};
use semel_rsm::{Ctx, Outcome};

use crate::{
    bounds::STRING_BYTES_MAX,
    classic::{ClassicGroup, ClassicState, heartbeat::session},
    error::Error,
    ids::{GroupId, InstanceId, MemberId},
    machine::{Group, GroupState, Record, Reply},
    offsets::{CommittedOffset, PartitionKey},
};

/// To commit offsets. Answered [`Reply::Partitions`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetCommit {
    /// Which group.
    pub group_id: GroupId,
    /// On whose behalf.
    pub committer: Committer,
    /// Whether the request has a place for a member epoch: from v9 on.
    pub knows_epochs: bool,
    /// An offset before the committed one changes nothing: so this commit undoes no later one, however late it comes.
    pub forward_only: bool,
    /// How long to keep them, for v2 to v4. `None` (-1 on the wire): `offsets.retention.minutes`.
    pub retention: Option<Millis>,
    /// Of topics that exist: the broker has checked.
    pub offsets: Vec<NewOffset>,
}

/// Who commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committer {
    /// Empty for a consumer that is not a member.
    pub member_id: MemberId,
    /// Of a static member.
    pub instance_id: Option<InstanceId>,
    /// The classic generation or KIP-848's member epoch; -1 for a consumer that is not a member.
    pub epoch: i32,
}

/// Where a group is in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewOffset {
    /// By name.
    pub topic: Arc<str>,
    /// Which partition.
    pub partition: PartitionIndex,
    /// The next to read.
    pub offset: Offset,
    /// Of the last record read; [`LeaderEpoch::NONE`] if not known.
    pub leader_epoch: LeaderEpoch,
    /// The client's note; empty for null.
    pub metadata: Arc<str>,
}

/// What is to be in the log.
type Kept = (PartitionKey, Arc<CommittedOffset>);

impl OffsetCommit {
    /// The code that a client of this version of OffsetCommit understands: before v9 there are no groups that don't exist.
    #[must_use]
    pub const fn error_code(error: &Error, version: i16) -> ErrorCode {
        match error {
            Error::GroupIdNotFound(_) if version < 9 => ErrorCode::IllegalGeneration,
            error => error.code(),
        }
    }
}

impl Group {
    pub(crate) fn commit(&self, ctx: &Ctx, request: OffsetCommit) -> Result<Outcome<Self>, Error> {
        let committer = &request.committer;
        let timer = match self.groups.get(&request.group_id) {
            Some(GroupState::Consumer(group)) => {
                let (member, instance) = (&committer.member_id, committer.instance_id.as_ref());
                if !request.knows_epochs && group.goes_by_epochs(member) {
                    return Err(Error::UnsupportedVersion(
                        "members of the consumer protocol must commit with version 9 or later".to_owned(),
                    ));
                }
                group.check_commit(member, instance, committer.epoch, &request.offsets)?;
                None
            }
            Some(GroupState::Classic(group)) => {
                group.check_commit(committer)?;
                // To commit is a sign of life. While the leader assigns, SyncGroup is the only one that counts.
                let counts = group.state != ClassicState::CompletingRebalance;
                let member = group.member(&committer.member_id).filter(|_| counts);
                member.map(|member| session(request.group_id.clone(), member))
            }
            Some(GroupState::Streams(group)) => {
                group.check_commit(committer, &request.offsets)?;
                None
            }
            None if committer.epoch < 0 => None,
            // Offsets alone make an empty classic group.
            None if self.offsets.has_any(&request.group_id) => return Err(Error::UnknownMemberId),
            Some(GroupState::Share(_)) | None => {
                return Err(Error::GroupIdNotFound(request.group_id.to_string()));
            }
        };
        let expire = request.retention.map(|retention| ctx.now.plus(retention));
        let (results, offsets) = self.check_offsets(ctx.now, expire, &request.group_id, request.offsets);
        // What stays is written again: only the log can tell an owner that it has been replaced.
        let records = offsets
            .map(|(key, new)| {
                // A mirror's copy rests on an earlier read, and must not undo what the group has committed since.
                let is_copy = new.leader_epoch == LeaderEpoch::COPIED;
                let old =
                    (request.forward_only || is_copy).then(|| self.offsets.committed.get(&key)).flatten();
                let further = old
                    .map(|old| &old.offset)
                    .filter(|old| request.forward_only || old.leader_epoch != LeaderEpoch::COPIED)
                    .filter(|old| old.topic_id == new.topic_id && old.offset > new.offset);
                Record::Offset { key, offset: Some(further.cloned().unwrap_or(new)) }
            })
            .collect();
        let outcome = Outcome::write(records, Reply::Partitions(results));
        Ok(match timer {
            Some(timer) => outcome.timing(timer),
            None => outcome,
        })
    }

    /// Each offset's fate, and what is to be kept of those that are accepted.
    pub(super) fn check_offsets(
        &self,
        now: Timestamp,
        expire_timestamp: Option<Timestamp>,
        group_id: &GroupId,
        offsets: Vec<NewOffset>,
    ) -> (Vec<Result<(), Error>>, impl Iterator<Item = Kept>) {
        let max = self.config.offset_metadata_max;
        // Kafka counts the units of a Java string.
        let fits = move |new: &NewOffset| {
            new.metadata.len() <= STRING_BYTES_MAX
                && (new.metadata.len() <= max || new.metadata.encode_utf16().count() <= max)
        };
        let check = move |new: &NewOffset| {
            // A running consumer commits its position in a deleted topic, and would skip as many records of the new one.
            let first = self.image.topic_by_name(&new.topic).map(|topic| self.image.first_epoch(topic.id));
            if first.is_some_and(|first| (LeaderEpoch::FIRST..first).contains(&new.leader_epoch)) {
                return Err(Error::UnknownTopicOrPartition);
            }
            if fits(new) { Ok(()) } else { Err(Error::OffsetMetadataTooLarge) }
        };
        let results = offsets.iter().map(check).collect();
        let accepted = offsets.into_iter().filter(move |new| check(new).is_ok());
        let kept = accepted.map(move |new| {
            // The record that holds an expiry has no place for the other two.
            let (topic_id, leader_epoch) = match expire_timestamp {
                Some(_) => (TopicId::ZERO, LeaderEpoch::NONE),
                None => {
                    let topic = self.image.topic_by_name(&new.topic);
                    (topic.map_or(TopicId::ZERO, |topic| topic.id), new.leader_epoch)
                }
            };
            let key = PartitionKey { group_id: group_id.clone(), topic: new.topic, partition: new.partition };
            let offset = CommittedOffset {
                offset: new.offset,
                leader_epoch,
                metadata: new.metadata,
                commit_timestamp: now,
                expire_timestamp,
                topic_id,
            };
            (key, Arc::new(offset))
        });
        (results, kept)
    }
}

impl ClassicGroup {
    fn check_commit(&self, committer: &Committer) -> Result<(), Error> {
        // An administrator, or a consumer that assigns its partitions itself.
        if committer.epoch < 0 && self.state == ClassicState::Empty {
            return Ok(());
        }
        self.check_committer(committer)?;
        // Its partitions may be somebody else's in a moment: the client joins first and then knows.
        if self.state == ClassicState::CompletingRebalance {
            return Err(Error::RebalanceInProgress);
        }
        Ok(())
    }

    /// Refuses everybody but a member of this generation (KIP-447 for transactions).
    pub(super) fn check_committer(&self, committer: &Committer) -> Result<(), Error> {
        self.check_member(&committer.member_id, committer.instance_id.as_deref())?;
        if committer.epoch == self.generation { Ok(()) } else { Err(Error::IllegalGeneration) }
    }
}
