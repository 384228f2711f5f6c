//! What the metadata says about who takes part in a cut.

use std::collections::BTreeMap;

use semel_metadata::{ClusterImage, CoordinatorKind, Shard, Topic, queue};
use semel_model::{BrokerId, TopicId, TopicPartition};

use crate::cut::{CoordinatorCall, LeaderCall, Void};

/// The broker that takes the cuts. Safety does not rest on there being only one.
#[must_use]
pub fn taker(image: &ClusterImage) -> Option<BrokerId> {
    image.duty_broker()
}

pub(crate) fn coordinators(image: &ClusterImage, attempt: u64) -> Result<Vec<CoordinatorCall>, Void> {
    let (kind, mut owners) = (CoordinatorKind::Transaction, BTreeMap::<_, Vec<_>>::new());
    for index in partitions_of(image, kind).map(|id| id.partition) {
        let owner = image.lease(Shard { kind, index }).and_then(|lease| image.coordinator(lease.owner?));
        owners.entry(owner.ok_or(Void::NoCoordinator(index))?.grpc_address.clone()).or_default().push(index);
    }
    Ok(owners.into_iter().map(|(address, shards)| CoordinatorCall { address, shards, attempt }).collect())
}

/// Which transaction shards exist.
pub(crate) fn shards(image: &ClusterImage) -> Option<(TopicId, i32)> {
    image.topic_by_name(CoordinatorKind::Transaction.topic()).map(|topic| (topic.id, topic.partition_count()))
}

/// The partitions that say how far others were read: `__consumer_offsets`, and the state of queues.
pub(crate) fn progress(image: &ClusterImage) -> impl Iterator<Item = TopicPartition> {
    let queues = queue::all(image).map(|(_, state)| queue::partition_of(state));
    partitions_of(image, CoordinatorKind::Group).chain(queues)
}

fn partitions_of(image: &ClusterImage, kind: CoordinatorKind) -> impl Iterator<Item = TopicPartition> {
    image.topic_by_name(kind.topic()).into_iter().flat_map(Topic::iter).map(|(id, _)| id)
}

/// The partitions of a cut. Restored coordinators' logs would send markers again, which under transaction version 1 commit a part of the
/// next transaction.
pub(crate) fn partitions(image: &ClusterImage) -> impl Iterator<Item = TopicPartition> {
    let topics = image.topics().filter(|topic| topic.name.as_str() != CoordinatorKind::Transaction.topic());
    topics.flat_map(Topic::iter).map(|(id, _)| id)
}

pub(crate) fn leader(image: &ClusterImage, id: TopicPartition) -> Result<BrokerId, Void> {
    image.partition(id).and_then(|state| state.leader).ok_or_else(|| Void::NoLeader(name(image, id)))
}

pub(crate) fn leaders(
    image: &ClusterImage,
    attempt: u64,
    ids: impl Iterator<Item = TopicPartition>,
) -> Result<Vec<LeaderCall>, Void> {
    let (index, mut led) = (image.index(), BTreeMap::<_, Vec<_>>::new());
    for id in ids {
        led.entry(leader(image, id)?).or_default().push(id);
    }
    Ok(led
        .into_iter()
        .map(|(leader, partitions)| LeaderCall { leader, partitions, index, attempt })
        .collect())
}

pub(crate) fn name(image: &ClusterImage, id: TopicPartition) -> String {
    image.topic(id.topic).map_or_else(|| id.to_string(), |topic| format!("{}-{}", topic.name, id.partition))
}
