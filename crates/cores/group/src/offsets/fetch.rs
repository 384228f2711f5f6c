//! OffsetFetch.

use std::sync::Arc;

use semel_model::PartitionIndex;
use semel_rsm::Outcome;

use crate::{
    error::Error,
    ids::{GroupId, MemberId},
    machine::{Group, GroupState, Reply},
    offsets::{CommittedOffset, PartitionKey},
};

/// To read a group's committed offsets. Answered [`Reply::Fetched`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetFetch {
    /// Which group.
    pub group_id: GroupId,
    /// Member and member epoch, checked if given (v9).
    pub member: Option<(MemberId, i32)>,
    /// `None`: all.
    pub topics: Option<Vec<(Arc<str>, Vec<PartitionIndex>)>>,
    /// Refuse what an undecided transaction may still change (v7, KIP-447).
    pub require_stable: bool,
}

/// By topic, in the order asked; by name if all were asked for.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchedOffsets {
    /// Each topic with its partitions.
    pub topics: Vec<(Arc<str>, Vec<FetchedOffset>)>,
}

/// A partition's committed offset.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchedOffset {
    /// Which partition.
    pub partition: PartitionIndex,
    /// `None` (-1 on the wire): none. `UNSTABLE_OFFSET_COMMIT`: ask again.
    pub offset: Result<Option<Arc<CommittedOffset>>, Error>,
}

impl Group {
    pub(crate) fn fetch(&self, request: &OffsetFetch) -> Result<Outcome<Self>, Error> {
        match (self.groups.get(&request.group_id), &request.member) {
            (Some(GroupState::Consumer(group)), Some((id, epoch))) => group.check_fetch(id, *epoch)?,
            (Some(GroupState::Streams(group)), Some((id, epoch))) => group.check_fetch(id, *epoch)?,
            _ => {}
        }
        let topics = match &request.topics {
            Some(topics) => {
                let topics = topics.iter().map(|(topic, partitions)| {
                    let offsets = partitions.iter().map(|partition| {
                        let (group_id, topic) = (request.group_id.clone(), topic.clone());
                        let key = PartitionKey { group_id, topic, partition: *partition };
                        self.fetched(&key, self.offsets.get(&key), request.require_stable)
                    });
                    (topic.clone(), offsets.collect())
                });
                topics.collect()
            }
            None => {
                let mut topics: Vec<(Arc<str>, Vec<FetchedOffset>)> = Vec::new();
                for (key, offset) in self
                    .offsets
                    .of_group(&request.group_id)
                    .filter(|(key, offset)| self.is_served(key, offset))
                {
                    let fetched = self.fetched(key, Some(offset), request.require_stable);
                    match topics.last_mut() {
                        Some((topic, offsets)) if *topic == key.topic => offsets.push(fetched),
                        Some(_) | None => topics.push((key.topic.clone(), vec![fetched])),
                    }
                }
                topics
            }
        };
        Ok(Outcome::read(Reply::Fetched(FetchedOffsets { topics })))
    }

    fn fetched(
        &self,
        key: &PartitionKey,
        offset: Option<&Arc<CommittedOffset>>,
        require_stable: bool,
    ) -> FetchedOffset {
        let offset = if require_stable && self.offsets.is_undecided(key) {
            Err(Error::UnstableOffsetCommit)
        } else {
            Ok(offset.filter(|offset| self.is_served(key, offset)).cloned())
        };
        FetchedOffset { partition: key.partition, offset }
    }
}
