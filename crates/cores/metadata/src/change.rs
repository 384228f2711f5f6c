//! What differs between two images, so that a node acts on that alone.

use imbl::ordmap::DiffItem;
use semel_model::{BrokerId, PartitionIndex, TopicId, TopicName, TopicPartition};

use crate::{
    coordinator::{CoordinatorId, Shard},
    image::{ClusterImage, Topic},
};

/// One difference between an earlier and a later image; look the details up in either.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The cluster has its id.
    ClusterCreated,
    /// A broker registered (again), was fenced or unfenced, or is shutting down.
    Broker(BrokerId),
    /// A broker was unregistered.
    BrokerRemoved(BrokerId),
    /// A topic is gone, with its partitions and configuration: for good, or to the [trash](crate::trash).
    TopicRemoved {
        /// Its identity.
        id: TopicId,
        /// The name it had.
        name: TopicName,
    },
    /// A topic that was in the trash is gone for good.
    TopicPurged {
        /// Its identity.
        id: TopicId,
        /// The name it had.
        name: TopicName,
    },
    /// A topic is new, or restored. Each of its partitions is told as well.
    TopicCreated(TopicId),
    /// A partition is new or its state changed; or it is gone, as restored metadata is from before it was added.
    Partition(TopicPartition),
    /// A topic's configuration changed. Not told for a new topic that has none.
    TopicConfigs(TopicId),
    /// One broker's configuration changed.
    BrokerConfigs(BrokerId),
    /// The cluster-wide configuration changed, at run time or in a node's file.
    ClusterConfigs,
    /// Some group's configuration changed.
    GroupConfigs,
    /// Producer ids were handed out.
    ProducerIds,
    /// A coordinator joined or is about to stop.
    Coordinator(CoordinatorId),
    /// A coordinator has stopped or died.
    CoordinatorLeft(CoordinatorId),
    /// A shard was leased (again), its move went on, or it is gone with its topic.
    ShardLease(Shard),
}

/// Everything that differs, in an order that can be acted on: removed topics, brokers, new topics before their
/// partitions, configurations, coordinators, leases. Controllers and users are left out: they are looked up when needed.
///
/// Costs what changed if `new` was made from a clone of `old`, and the size of both if they are unrelated.
#[must_use]
pub fn changes_between(old: &ClusterImage, new: &ClusterImage) -> Vec<Change> {
    let mut changes = Vec::new();
    if old.cluster_id != new.cluster_id {
        changes.push(Change::ClusterCreated);
    }
    let mut later = Vec::new();
    for item in old.topics.diff(&new.topics) {
        match item {
            DiffItem::Remove(_, topic) => changes.push(removed(topic)),
            DiffItem::Add(_, topic) => created(topic, &mut later),
            DiffItem::Update { old: (_, before), new: (_, after) } if !is_same(before, after) => {
                changes.push(removed(before));
                created(after, &mut later);
            }
            DiffItem::Update { old: (id, before), new: (_, after) } => {
                changed_partitions(before, after, &mut later);
                if before.configs != after.configs {
                    later.push(Change::TopicConfigs(*id));
                }
            }
        }
    }
    for item in old.trash.topics.diff(&new.trash.topics) {
        if let DiffItem::Remove(id, trashed) = item
            && new.topic(*id).is_none()
        {
            changes.push(Change::TopicPurged { id: *id, name: trashed.topic.name.clone() });
        }
    }
    for item in old.brokers.diff(&new.brokers) {
        changes.push(match item {
            DiffItem::Add(id, _) | DiffItem::Update { new: (id, _), .. } => Change::Broker(*id),
            DiffItem::Remove(id, _) => Change::BrokerRemoved(*id),
        });
    }
    changed_mirror_roles(old, new, &mut later);
    changed_key_checks(old, new, &mut later);
    changes.append(&mut later);
    for item in old.broker_configs.diff(&new.broker_configs) {
        let (DiffItem::Add(id, _) | DiffItem::Update { new: (id, _), .. } | DiffItem::Remove(id, _)) = item;
        changes.push(Change::BrokerConfigs(*id));
    }
    if old.cluster_configs != new.cluster_configs || old.files != new.files {
        changes.push(Change::ClusterConfigs);
    }
    if old.group_configs != new.group_configs || old.group_notes != new.group_notes {
        changes.push(Change::GroupConfigs);
    }
    if old.next_producer_id != new.next_producer_id {
        changes.push(Change::ProducerIds);
    }
    old.coordination.changes_to(&new.coordination, &mut changes);
    changes
}

/// A mirror's phase decides who may write to its topics, and whether their retention applies.
fn changed_mirror_roles(old: &ClusterImage, new: &ClusterImage, changes: &mut Vec<Change>) {
    if old.mirrors.by_name.ptr_eq(&new.mirrors.by_name) && old.mirrors.topics.ptr_eq(&new.mirrors.topics) {
        return;
    }
    let has_changed = |id: &&TopicId| old.read_only_phase(**id) != new.read_only_phase(**id);
    for (before, after) in
        new.mirrors.topics.keys().filter(has_changed).filter_map(|id| old.topic(*id).zip(new.topic(*id)))
    {
        let untold = after.iter().filter(|(id, state)| before.partition(id.partition) == Some(*state));
        changes.extend(untold.map(|(id, _)| Change::Partition(id)));
        changes.extend((before.configs == after.configs).then_some(Change::TopicConfigs(after.id)));
    }
}

/// A topic's first given key begins its index.
fn changed_key_checks(old: &ClusterImage, new: &ClusterImage, changes: &mut Vec<Change>) {
    for item in old.marks.given_keys.diff(&new.marks.given_keys) {
        if let imbl::ordset::DiffItem::Add(id) = item
            && old.topic(*id).and(new.topic(*id)).is_some()
            && !changes.contains(&Change::TopicConfigs(*id))
        {
            changes.push(Change::TopicConfigs(*id));
        }
    }
}

/// Whether `after` is a later state of `before`. The controller never gives an id twice, but an image is total.
fn is_same(before: &Topic, after: &Topic) -> bool {
    before.name == after.name
}

fn removed(topic: &Topic) -> Change {
    Change::TopicRemoved { id: topic.id, name: topic.name.clone() }
}

fn created(topic: &Topic, changes: &mut Vec<Change>) {
    changes.push(Change::TopicCreated(topic.id));
    changes.extend(topic.iter().map(|(partition, _)| Change::Partition(partition)));
    if !topic.configs.is_empty() {
        changes.push(Change::TopicConfigs(topic.id));
    }
}

fn changed_partitions(before: &Topic, after: &Topic, changes: &mut Vec<Change>) {
    if before.partitions.ptr_eq(&after.partitions) {
        return;
    }
    let mut earlier = before.partitions.iter();
    for (at, now) in (0_i32..).zip(&after.partitions) {
        if earlier.next() != Some(now) {
            let partition = TopicPartition { topic: after.id, partition: PartitionIndex(at) };
            changes.push(Change::Partition(partition));
        }
    }
    changes.extend(before.iter().skip(after.partitions.len()).map(|(gone, _)| Change::Partition(gone)));
}
