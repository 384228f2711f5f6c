//! The calls to the transaction coordinators that pause commits for a cut.

use std::{collections::BTreeSet, time::Duration};

use futures::future::{join_all, try_join_all};
use semel_cut::{CoordinatorCall, HoldRequest, Response};
use semel_model::TopicId;
use semel_proto::internal::v1::{
    DrainCommitsRequest, ReleaseCommitsRequest, commit_hold_service_client::CommitHoldServiceClient,
};
use semel_transport::grpc::{Channel, ChannelPool};

/// Connections to the transaction coordinators, by address.
#[derive(Debug, Default)]
pub(crate) struct Holds(ChannelPool);

impl Holds {
    /// Carries out a [`semel_cut::Step::Coordinators`]. The caller bounds the time.
    pub(crate) async fn call(&self, calls: Vec<CoordinatorCall>) -> Result<Response, String> {
        self.0.retain(|address| calls.iter().any(|call| *call.address == *address));
        if let Some(HoldRequest::Drain(hold)) = calls.first().map(|call| call.request) {
            let unmarked = try_join_all(calls.iter().map(|call| self.drain(call, hold))).await?;
            return Ok(Response::Drained(unmarked.into_iter().flatten().collect()));
        }
        let mut held = true;
        // A coordinator that fails must not keep the others from being released.
        for released in join_all(calls.iter().map(|call| self.release(call))).await {
            held &= released?;
        }
        Ok(Response::Released(held))
    }

    async fn drain(&self, call: &CoordinatorCall, hold: Duration) -> Result<BTreeSet<TopicId>, String> {
        let hold_ms = u32::try_from(hold.as_millis()).unwrap_or(u32::MAX);
        let request = DrainCommitsRequest { attempt: call.attempt, shards: shards(call), hold_ms };
        let response = self.client(call)?.drain_commits(request).await;
        let ids = response.map_err(|status| failure(call, status.message()))?.into_inner().unmarked_topic_ids;
        let ids = ids.iter().map(|id| <[u8; 16]>::try_from(&id[..]).map(TopicId::from_bytes));
        ids.collect::<Result<_, _>>().map_err(|_| failure(call, "it returned a malformed topic id"))
    }

    async fn release(&self, call: &CoordinatorCall) -> Result<bool, String> {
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
