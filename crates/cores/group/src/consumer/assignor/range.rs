//! Runs of partitions, topic by topic.

use std::collections::BTreeMap;

use semel_model::{TopicId, TopicPartition};

use super::{Subscriber, partitions};
use crate::ids::MemberId;

/// In the order of `members`.
pub(super) fn assign(
    members: &BTreeMap<MemberId, Subscriber<'_>>,
    topics: &BTreeMap<TopicId, i32>,
) -> Vec<Vec<TopicPartition>> {
    let members: Vec<_> = members.iter().collect();
    // Static members first and by their instance id: their member ids are others after each restart.
    let mut order: Vec<usize> = (0..members.len()).collect();
    order.sort_by_key(|at| (members[*at].1.instance_id.is_none(), members[*at].1.instance_id));

    let mut subscribers: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
    for at in order {
        for topic in members[at].1.topics.iter() {
            subscribers.entry(*topic).or_default().push(at);
        }
    }
    let mut parts = vec![Vec::new(); members.len()];
    for (topic, subscribers) in subscribers {
        let mut left = partitions(topic, topics.get(&topic).copied().unwrap_or(0));
        let count = left.size_hint().0;
        let (each, longer) = (count / subscribers.len(), count % subscribers.len());
        for (nth, at) in subscribers.into_iter().enumerate() {
            parts[at].extend(left.by_ref().take(each + usize::from(nth < longer)));
        }
    }
    parts
}
