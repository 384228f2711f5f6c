//! Tiered topics and backups: the calls of `semel.storage.v1`.

use semel_proto::storage_v1::{self as pb, storage_service_client::StorageServiceClient};
use tonic::{Response, Status};

use crate::{Admin, Error, channel::Channel, coordinator::ANSWER_BYTES_MAX, error::Safety};

#[doc(hidden)]
impl Admin {
    /// The object store, its problems and the newest cuts; and the size of the newest, if the broker knows it.
    /// Needs DESCRIBE on the cluster.
    pub async fn describe_object_store(
        &self,
    ) -> Result<(pb::DescribeObjectStoreResponse, Option<u64>), Error> {
        let call = |channel| async move {
            let response = client(channel).describe_object_store(pb::DescribeObjectStoreRequest {}).await?;
            let header = response.metadata().get("semel-newest-cut-bytes");
            let bytes = header.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
            Ok::<_, Status>(response.map(|store| (store, bytes)))
        };
        self.call_any("describe the object store", Safety::Read, call).await
    }

    /// Those of the topics that are tiered and may be described, by name; all such topics if `topics` is empty.
    pub async fn tiered_topics(&self, topics: &[String]) -> Result<Vec<pb::TopicTiering>, Error> {
        let call = |channel| describe_tiering(channel, topics.to_vec());
        let mut described = self.call_any("describe tiered topics", Safety::Read, call).await?;
        described.topics.retain(|topic| !topic.partitions.is_empty());
        Ok(described.topics)
    }

    /// As [`tiered_topics`](Self::tiered_topics), with the local start of each partition whose leader responds.
    pub async fn tiered_topics_at_leaders(&self, topics: &[String]) -> Result<Vec<pb::TopicTiering>, Error> {
        let mut topics = self.tiered_topics(topics).await?;
        let is_from_leader = |partition: &pb::PartitionTiering| partition.local_start_offset.is_some();
        if topics.iter().flat_map(|topic| &topic.partitions).all(is_from_leader) {
            return Ok(topics);
        }
        let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
        let call = |channel| describe_tiering(channel, names.clone());
        let brokers = self.cluster.inspector().ask_brokers("describe tiered topics", &call).await;
        for seen in brokers.into_iter().flat_map(|broker| broker.result).flat_map(|response| response.topics)
        {
            let Ok(at) = names.binary_search(&seen.name) else { continue };
            for (known, seen) in topics[at].partitions.iter_mut().zip(seen.partitions) {
                if is_from_leader(&seen) {
                    *known = seen;
                }
            }
        }
        Ok(topics)
    }
}

async fn describe_tiering(
    channel: Channel,
    topics: Vec<String>,
) -> Result<Response<pb::DescribeTieringResponse>, Status> {
    client(channel).describe_tiering(pb::DescribeTieringRequest { topics }).await
}

fn client(channel: Channel) -> StorageServiceClient<Channel> {
    StorageServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}
