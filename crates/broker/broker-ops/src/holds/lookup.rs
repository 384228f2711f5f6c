//! Asks the group coordinators and the queues' owners where their readers are.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use semel_broker_replicas::{Partition, ReaderHolds};
use semel_metadata::{ClusterImage, CoordinatorKind, queue};
use semel_model::{BrokerId, Offset, TopicId, TopicPartition};
use semel_partition::holds::GroupPositions;
use semel_proto::{
    internal::v1::{
        LowestPositionsRequest, NeededOffsetsRequest, PartitionOffset,
        group_position_service_client::GroupPositionServiceClient,
        queue_position_service_client::QueuePositionServiceClient,
    },
    metadata::{topic_id, topic_id_bytes},
};
use tokio::time::timeout;

use super::Holds;

const TIMEOUT: Duration = Duration::from_secs(10);

impl Holds {
    /// Returns whether every shard has responded. If not, no group's position is known.
    pub(super) async fn look_up_groups(&self, image: &ClusterImage, led: &[Arc<Partition>]) -> bool {
        let asked: Vec<_> = led.iter().filter(|one| one.settings().readers.has_groups).collect();
        let shard_count =
            image.topic_by_name(CoordinatorKind::Group.topic()).map_or(0, |topic| topic.partitions.len());
        if asked.is_empty() {
            return true;
        }
        let partitions =
            asked.iter().map(|one| PartitionOffset::new(one.id, one.watermarks().log_start_offset));
        let request = &LowestPositionsRequest { partitions: partitions.collect() };
        let calls =
            image.coordinators(CoordinatorKind::Group).filter(|_| shard_count > 0).map(|one| async move {
                let mut client = GroupPositionServiceClient::new(self.channels.get(&one.grpc_address).ok()?)
                    .max_decoding_message_size(usize::MAX);
                Some(
                    timeout(TIMEOUT, client.lowest_positions(request.clone())).await.ok()?.ok()?.into_inner(),
                )
            });
        let (mut shards, mut found) = (BTreeSet::new(), BTreeMap::<TopicPartition, GroupPositions>::new());
        for response in join_all(calls).await.into_iter().flatten() {
            shards.extend(response.shards);
            for position in response.positions {
                let Some((id, offset)) = position.at.and_then(|at| at.parsed()) else { continue };
                let groups = found.entry(id).or_default();
                let lowest = if position.is_idle { &mut groups.idle } else { &mut groups.live };
                *lowest = lowest.take().into_iter().chain([(offset, position.group_id.into())]).min();
            }
        }
        let is_whole = shards.len() >= shard_count;
        for partition in asked {
            let groups = is_whole.then(|| found.remove(&partition.id).unwrap_or_default());
            ReaderHolds(partition).update(|known| known.groups = groups);
        }
        is_whole
    }

    /// Returns whether every queue has responded. One that has not keeps its last position.
    pub(super) async fn look_up_queues(&self, image: &ClusterImage, led: &[Arc<Partition>]) -> bool {
        let queues_of =
            |one: &Partition| one.settings().readers.queues.iter().map(|(id, _)| *id).collect::<Vec<_>>();
        let mut by_owner = BTreeMap::<BrokerId, Vec<_>>::new();
        for id in led.iter().flat_map(|one| queues_of(one)).collect::<BTreeSet<_>>() {
            let owner = image.topic(id).and_then(|state| image.partition(queue::partition_of(state))?.leader);
            owner.into_iter().for_each(|owner| by_owner.entry(owner).or_default().push(topic_id_bytes(id)));
        }
        let calls = by_owner.into_iter().map(|(owner, queues)| async move {
            let channel = self.channels.get(&image.broker(owner)?.grpc_address).ok()?;
            let mut client = QueuePositionServiceClient::new(channel).max_decoding_message_size(usize::MAX);
            Some(
                timeout(TIMEOUT, client.needed_offsets(NeededOffsetsRequest { queues }))
                    .await
                    .ok()?
                    .ok()?
                    .into_inner()
                    .queues,
            )
        });
        let mut found = BTreeMap::<(TopicId, TopicPartition), Offset>::new();
        for queue in join_all(calls).await.into_iter().flatten().flatten() {
            let Ok(id) = topic_id(&queue.id) else { continue };
            found.extend(
                queue
                    .offsets
                    .iter()
                    .filter_map(PartitionOffset::parsed)
                    .map(|(partition, offset)| ((id, partition), offset)),
            );
        }
        let mut is_whole = true;
        for partition in led {
            let queues = queues_of(partition);
            ReaderHolds(partition).update(|known| {
                known.queues.retain(|id, _| queues.contains(id));
                for id in queues {
                    match found.get(&(id, partition.id)) {
                        Some(offset) => _ = known.queues.insert(id, *offset),
                        None => is_whole = false,
                    }
                }
            });
        }
        is_whole
    }
}
