//! The groups' positions, for the retention that waits for them.

use semel_model::{Offset, Timestamp, TopicPartition, hold::GROUP_HOLD};

use crate::{
    ids::GroupId,
    machine::{Group, GroupState},
    offsets::delete::Subscription,
};

impl Group {
    /// Visits every group's position in every partition, and says whether the group is live there: it reads the topic, or has
    /// committed in the partition within [`GROUP_HOLD`].
    pub fn each_reader(&self, now: Timestamp, mut visit: impl FnMut(&GroupId, TopicPartition, Offset, bool)) {
        for group_id in self.group_ids() {
            let group = self.groups.get(group_id);
            let has_members = group.is_some_and(GroupState::has_members);
            let mut subscription = Subscription::new(group);
            for (key, committed) in
                self.offsets.of_group(group_id).filter(|(_, one)| one.offset >= Offset::ZERO)
            {
                let by_name = || self.image.topic_by_name(&key.topic).map(|topic| topic.id);
                let Some(topic) = Some(committed.topic_id).filter(|id| !id.is_zero()).or_else(by_name) else {
                    continue;
                };
                let is_live = now.since(committed.commit_timestamp) <= GROUP_HOLD
                    || has_members && subscription.has(&key.topic);
                visit(
                    group_id,
                    TopicPartition { topic, partition: key.partition },
                    committed.offset,
                    is_live,
                );
            }
            // A share group's progress has no time.
            for (id, kept) in self.progress_of(group_id) {
                kept.progress.start.into_iter().for_each(|start| visit(group_id, id, start, has_members));
            }
        }
    }
}
