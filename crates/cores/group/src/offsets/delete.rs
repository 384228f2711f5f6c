//! OffsetDelete.

use std::sync::Arc;

use semel_model::PartitionIndex;
use semel_rsm::Outcome;

use crate::{
    error::Error,
    ids::GroupId,
    machine::{Group, GroupState, Record, Reply},
    offsets::PartitionKey,
};

/// To forget offsets of topics that the group is not subscribed to. Answered [`Reply::Partitions`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetDelete {
    /// Which group.
    pub group_id: GroupId,
    /// Which partitions.
    pub partitions: Vec<(Arc<str>, PartitionIndex)>,
}

impl Group {
    pub(crate) fn delete_offsets(&self, request: &OffsetDelete) -> Result<Outcome<Self>, Error> {
        if request.group_id.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        let group = self.groups.get(&request.group_id);
        if let Some(GroupState::Classic(group)) = group
            && !group.members.is_empty()
            && !group.is_of_consumers()
        {
            return Err(Error::NonEmptyGroup);
        }
        if group.is_none() && !self.offsets.has_any(&request.group_id) {
            return Err(Error::GroupIdNotFound(request.group_id.to_string()));
        }
        let mut records = Vec::new();
        let mut subscription = Subscription::new(group);
        let results = request.partitions.iter().map(|(topic, partition)| {
            if subscription.has(topic) {
                return Err(Error::GroupSubscribedToTopic);
            }
            let (group_id, topic) = (request.group_id.clone(), topic.clone());
            let key = PartitionKey { group_id, topic, partition: *partition };
            if self.offsets.get(&key).is_some() {
                records.push(Record::Offset { key, offset: None });
            }
            Ok(())
        });
        let results = results.collect();
        Ok(Outcome::write(records, Reply::Partitions(results)))
    }
}

/// The topics that a group reads.
pub(super) struct Subscription<'a> {
    group: Option<&'a GroupState>,
    /// Of a classic group, read from its members when first asked for; `None` inside: not known, so any.
    topics: Option<Option<std::collections::BTreeSet<String>>>,
}

impl<'a> Subscription<'a> {
    pub(super) fn new(group: Option<&'a GroupState>) -> Self {
        Self { group, topics: None }
    }

    pub(super) fn has(&mut self, topic: &str) -> bool {
        match self.group {
            Some(GroupState::Share(_)) | None => false,
            Some(GroupState::Streams(group)) => group.is_subscribed(topic),
            Some(GroupState::Consumer(group)) => group.is_subscribed(topic),
            Some(GroupState::Classic(group)) => {
                let topics = self.topics.get_or_insert_with(|| group.subscribed_topics());
                topics.as_ref().map_or(group.is_of_consumers(), |topics| topics.contains(topic))
            }
        }
    }
}
