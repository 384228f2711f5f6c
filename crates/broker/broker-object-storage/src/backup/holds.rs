//! The calls to the transaction coordinators that pause commits for a cut.

use std::{collections::BTreeSet, time::Duration};

use semel_model::TopicId;
use semel_node::transport::grpc::{Channel, ChannelPool};
use semel_object_storage::cut::CoordinatorCall;
use semel_proto::internal::v1::{
    DrainCommitsRequest, ReleaseCommitsRequest, commit_hold_service_client::CommitHoldServiceClient,
};

/// Connections to the transaction coordinators, by address.
#[derive(Debug, Default)]
pub(crate) struct Holds(ChannelPool);

impl Holds {
    pub(crate) async fn drain(
        &self,
        call: &CoordinatorCall,
        hold: Duration,
    ) -> Result<BTreeSet<TopicId>, String> {
        let hold_ms = u32::try_from(hold.as_millis()).unwrap_or(u32::MAX);
        let request = DrainCommitsRequest { attempt: call.attempt, shards: shards(call), hold_ms };
        let response = self.client(call)?.drain_commits(request).await;
        let ids = response.map_err(|status| failure(call, status.message()))?.into_inner().unmarked_topic_ids;
        let ids = ids.iter().map(|id| <[u8; 16]>::try_from(&id[..]).map(TopicId::from_bytes));
        ids.collect::<Result<_, _>>().map_err(|_| failure(call, "it returned a malformed topic id"))
    }

    pub(crate) async fn release(&self, call: &CoordinatorCall) -> Result<bool, String> {
        let request = ReleaseCommitsRequest { attempt: call.attempt, shards: shards(call) };
        let response = self.client(call)?.release_commits(request).await;
        Ok(response.map_err(|status| failure(call, status.message()))?.into_inner().held)
    }

    fn client(&self, call: &CoordinatorCall) -> Result<CommitHoldServiceClient<Channel>, String> {
        self.0.get(&call.address).map(CommitHoldServiceClient::new).map_err(|error| error.to_string())
    }
}

fn shards(call: &CoordinatorCall) -> Vec<i32> {
    call.shards.iter().map(|shard| shard.get()).collect()
}

fn failure(call: &CoordinatorCall, cause: &str) -> String {
    format!("transaction coordinator at {}: {cause}", call.address)
}
