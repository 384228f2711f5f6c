//! `CommitHoldService`: asks all shards of a call at once.

use std::collections::BTreeSet;

use futures::future::join_all;
use semel_model::{Millis, PartitionIndex};
use semel_proto::internal::v1::{
    DrainCommitsRequest, DrainCommitsResponse, ReleaseCommitsRequest, ReleaseCommitsResponse,
    commit_hold_service_server::CommitHoldService,
};
use semel_txn::{DrainCommits, Reply, TransactionRole};
use tonic::{Request, Response, Status};

use crate::runtime::{CallError, Host};

pub(crate) struct CommitHolds(pub(crate) Host<TransactionRole>);

impl CommitHolds {
    async fn ask(&self, shard: i32, request: semel_txn::Request) -> Result<Reply, Status> {
        self.0.call(PartitionIndex(shard), request).await.map_err(|error| match error {
            CallError::Refused(error) => Status::failed_precondition(format!("shard {shard}: {error}")),
            CallError::Unavailable(why) => Status::unavailable(format!("shard {shard}: {why}")),
        })
    }
}

#[tonic::async_trait]
impl CommitHoldService for CommitHolds {
    async fn drain_commits(
        &self,
        request: Request<DrainCommitsRequest>,
    ) -> Result<Response<DrainCommitsResponse>, Status> {
        let DrainCommitsRequest { attempt, shards, hold_ms } = request.into_inner();
        let drain = DrainCommits { attempt, hold: Millis(hold_ms.into()) };
        let calls = shards.into_iter().map(|shard| self.ask(shard, semel_txn::Request::DrainCommits(drain)));
        let mut unmarked = BTreeSet::new();
        for reply in futures::future::try_join_all(calls).await? {
            let Reply::Drained(topics) = reply else {
                return Err(Status::internal("unexpected reply to a drain"));
            };
            unmarked.extend(topics);
        }
        let unmarked_topic_ids = unmarked.into_iter().map(|id| id.to_bytes().to_vec().into()).collect();
        Ok(Response::new(DrainCommitsResponse { unmarked_topic_ids }))
    }

    async fn release_commits(
        &self,
        request: Request<ReleaseCommitsRequest>,
    ) -> Result<Response<ReleaseCommitsResponse>, Status> {
        let ReleaseCommitsRequest { attempt, shards } = request.into_inner();
        let calls =
            shards.into_iter().map(|shard| self.ask(shard, semel_txn::Request::ReleaseCommits(attempt)));
        let mut held = true;
        // A shard that fails must not keep the others from being released.
        for reply in join_all(calls).await {
            held &= reply? == Reply::Released(true);
        }
        Ok(Response::new(ReleaseCommitsResponse { held }))
    }
}
