//! Calls to the `OnceService` of brokers, this one included.

use std::{sync::Arc, time::Duration};

use semel_broker_replicas::{Failure, membership::Membership};
use semel_kafka_wire::ErrorCode;
use semel_model::BrokerId;
use semel_node::transport::grpc::{Channel, ChannelPool};
use semel_proto::internal::v1::once_service_client::OnceServiceClient;
use tonic::{Response, Status};

type Client = OnceServiceClient<Channel>;

/// For a call whose answer can be done without.
pub(crate) const BRIEF: Duration = Duration::from_secs(1);

pub(crate) struct Peers {
    membership: Arc<Membership>,
    channels: ChannelPool,
}

impl Peers {
    pub(crate) fn new(membership: Arc<Membership>) -> Self {
        Self { membership, channels: ChannelPool::default() }
    }

    /// One attempt. Errors: LEADER_NOT_AVAILABLE, which clients retry.
    pub(crate) async fn ask<T, F>(
        &self,
        broker: BrokerId,
        within: Duration,
        call: impl FnOnce(Client) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let failed =
            |why: &str| Failure::new(ErrorCode::LeaderNotAvailable, format!("broker {broker}: {why}"));
        let client = self.client(broker).ok_or_else(|| failed("its address is not known"))?;
        let response = tokio::time::timeout(within, call(client))
            .await
            .map_err(|_| failed("no response before the timeout"))?;
        response.map(Response::into_inner).map_err(|status| failed(status.message()))
    }

    fn client(&self, broker: BrokerId) -> Option<Client> {
        let image = self.membership.metadata.image();
        self.channels.get(&image.broker(broker)?.grpc_address).ok().map(Client::new)
    }
}
