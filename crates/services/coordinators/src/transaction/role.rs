//! The shards of transactions that this process holds.

use std::time::Duration;

use semel_metadata::ClusterImage;
use semel_model::{PartitionIndex, ProducerId, causes::one_line};
use semel_node::controller_client::ProducerIds;
use semel_proto::internal::v1::AllocateProducerIdsRequest;
use semel_txn::{Error, Reply, Request, TransactionRole};

use crate::{
    runtime::{CallError, Host, Unavailable},
    transaction::front::Shards,
};

const PRODUCER_ID_TIMEOUT: Duration = Duration::from_secs(5);

/// The shards that this process holds.
pub(crate) struct Hosted {
    host: Host<TransactionRole>,
    producer_ids: ProducerIds,
}

impl Hosted {
    pub(crate) fn new(host: Host<TransactionRole>) -> Self {
        let id = host.id();
        let request = move || AllocateProducerIdsRequest {
            coordinator_id: Some(id.0.to_vec().into()),
            ..Default::default()
        };
        let producer_ids = ProducerIds::new(host.controllers().clone(), PRODUCER_ID_TIMEOUT, request);
        Self { host, producer_ids }
    }
}

impl Shards for Hosted {
    async fn call(&self, shard: PartitionIndex, request: Request) -> Result<Reply, CallError<Error>> {
        self.host.call(shard, request).await
    }

    async fn call_each(&self, request: Request) -> Vec<Result<Reply, CallError<Error>>> {
        let answers = self.host.call_each(|_| request.clone()).await;
        answers.into_iter().map(|(_, answer)| answer).collect()
    }

    async fn new_producer_id(&self) -> Result<ProducerId, Unavailable> {
        self.producer_ids.next().await.map_err(|cause| {
            tracing::warn!(cause = %one_line(&cause), "no producer id for a new transactional id");
            // Brokers and clients ask again.
            Unavailable::Busy
        })
    }

    fn image(&self) -> ClusterImage {
        self.host.image()
    }

    fn caught_up_image(&self) -> Result<ClusterImage, crate::runtime::Unavailable> {
        self.host.caught_up_image()
    }
}
