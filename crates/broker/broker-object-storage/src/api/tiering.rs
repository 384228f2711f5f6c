//! DescribeTiering, from the pointers in the metadata.

use std::sync::Arc;

use semel_broker_ops::{CLIENT_THREADS, Failure, RequestContext};
use semel_metadata::{
    ClusterImage, Topic,
    acl::{Operation, Resource},
    config::topic::REMOTE_STORAGE_ENABLE,
    tier::is_on,
};
use semel_model::{PartitionIndex, TopicPartition};
use semel_proto::storage_v1::{PartitionTiering, TopicTiering};

use crate::api::StorageSources;

/// Runs off the network's threads, because it takes the lock of each tiered partition.
pub(crate) async fn describe(
    sources: Arc<StorageSources>,
    context: RequestContext,
    names: Vec<String>,
) -> Result<Vec<TopicTiering>, Failure> {
    CLIENT_THREADS.offload((&context).into(), move || topics(&sources, &context, names)).await
}

fn topics(sources: &StorageSources, context: &RequestContext, mut names: Vec<String>) -> Vec<TopicTiering> {
    let (image, rights) = (sources.operations.cluster.image(context), sources.operations.access.of(context));
    if names.is_empty() {
        let shown = image.topics().filter(|one| is_tiered(&image, one) && rights.sees(one.name.as_str()));
        return shown.map(|one| topic(sources, &image, one)).collect();
    }
    names.sort_unstable();
    names.dedup();
    let find = |name: &str| {
        rights.require(Operation::Describe, Resource::topic(name))?;
        image.topic_by_name(name).ok_or_else(|| Failure::unknown_topic(name))
    };
    let described = names.into_iter().map(|name| match find(&name) {
        Ok(found) if is_tiered(&image, found) => topic(sources, &image, found),
        found => {
            TopicTiering { error: found.err().map(|failure| failure.to_grpc()), name, ..Default::default() }
        }
    });
    described.collect()
}

fn topic(sources: &StorageSources, image: &ClusterImage, topic: &Topic) -> TopicTiering {
    let partitions = ids(topic).map(|id| {
        let pointer = image.tier(id).filter(|pointer| !pointer.is_empty());
        let led = sources.partitions.by_id(id).ok().filter(|partition| partition.leadership().is_ok());
        PartitionTiering {
            partition: id.partition.get(),
            start_offset: pointer.map_or(0, |pointer| pointer.start.get()),
            end_offset: pointer.map_or(0, |pointer| pointer.end.get()),
            size_bytes: pointer.map_or(0, |pointer| pointer.bytes),
            local_start_offset: led.map(|partition| partition.local_start().get()),
        }
    });
    TopicTiering {
        name: topic.name.to_string(),
        enabled: is_on(&topic.configs, REMOTE_STORAGE_ENABLE),
        partitions: partitions.collect(),
        error: None,
    }
}

fn is_tiered(image: &ClusterImage, topic: &Topic) -> bool {
    is_on(&topic.configs, REMOTE_STORAGE_ENABLE)
        || ids(topic).any(|id| image.tier(id).is_some_and(|pointer| !pointer.is_empty()))
}

fn ids(topic: &Topic) -> impl Iterator<Item = TopicPartition> {
    (0..topic.partition_count())
        .map(|index| TopicPartition { topic: topic.id, partition: PartitionIndex(index) })
}
