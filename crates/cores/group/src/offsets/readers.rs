//! The groups' positions, for the retention that waits for them.

use std::collections::BTreeSet;

use semel_model::{Offset, Timestamp, TopicPartition, hold::GROUP_HOLD};

use crate::{
    ids::GroupId,
    machine::{Group, GroupState},
    offsets::{PartitionKey, delete::Subscription},
};

/// Where a group stands in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// At this offset. It reads the topic, or has committed in the partition within [`GROUP_HOLD`].
    Live(Offset),
    /// At this offset, and it does neither.
    Idle(Offset),
    /// It has committed nothing here, but is live in another partition of the topic.
    Unstarted,
}

impl Group {
    /// Visits every group's position in every partition.
    pub fn each_reader(&self, now: Timestamp, mut visit: impl FnMut(&GroupId, TopicPartition, Reader)) {
        let reader = |offset, is_live| if is_live { Reader::Live(offset) } else { Reader::Idle(offset) };
        for group_id in self.group_ids() {
            let group = self.groups.get(group_id);
            let has_members = group.is_some_and(GroupState::has_members);
            let (mut subscription, mut live_topics) = (Subscription::new(group), BTreeSet::new());
            for (key, committed) in
                self.offsets.of_group(group_id).filter(|(_, one)| one.offset >= Offset::ZERO)
            {
                let by_name = || self.image.topic_by_name(&key.topic).map(|topic| topic.id);
                let Some(topic) = Some(committed.topic_id).filter(|id| !id.is_zero()).or_else(by_name) else {
                    continue;
                };
                let is_live = now.since(committed.commit_timestamp) <= GROUP_HOLD
                    || has_members && subscription.has(&key.topic);
                live_topics.extend(is_live.then_some((topic, &key.topic)));
                visit(
                    group_id,
                    TopicPartition { topic, partition: key.partition },
                    reader(committed.offset, is_live),
                );
            }
            // A consumer that assigns itself its partitions may want no others.
            let is_assigned = match group {
                Some(GroupState::Classic(group)) => group.protocol_type.is_some(),
                other => other.is_some(),
            };
            for (topic, name) in live_topics.into_iter().filter(|_| is_assigned) {
                for (id, _) in self.image.topic(topic).into_iter().flat_map(|topic| topic.iter()) {
                    let key = PartitionKey {
                        group_id: group_id.clone(),
                        topic: name.clone(),
                        partition: id.partition,
                    };
                    if self.offsets.get(&key).is_none() {
                        visit(group_id, id, Reader::Unstarted);
                    }
                }
            }
            // When a share group last advanced is known only since the shard was loaded.
            for (id, kept) in self.progress_of(group_id) {
                let advanced = self.history.get(group_id).and_then(|history| history.advanced.get(&id));
                let is_live = has_members || advanced.is_some_and(|at| now.since(*at) <= GROUP_HOLD);
                kept.progress.start.into_iter().for_each(|start| visit(group_id, id, reader(start, is_live)));
            }
        }
    }
}
