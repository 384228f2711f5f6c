//! The shards of groups that this process holds.

use std::time::Duration;

use semel_group::{Error, GroupRole, Reply, Request, consumer};
use semel_metadata::ClusterImage;
use semel_model::{Offset, PartitionIndex, TopicPartition};
use semel_proto::v1::{
    Isolation, ListOffsetsRequest,
    list_offsets_request::{Position, Query, query::At},
};
use semel_runtime::budget::Budget;

use crate::{
    group::{
        front::Shards,
        transactions::{Agreed, Membership, agree},
    },
    runtime::{CallError, Host},
};

/// Requests to transaction coordinators. They share a stream, which has room for those of all principals.
const VERIFICATIONS_MAX: usize = 1024;

/// The shards that this process holds.
pub(crate) struct Hosted {
    host: Host<GroupRole>,
    verifications: Budget,
}

impl Hosted {
    pub(crate) fn new(host: Host<GroupRole>) -> Self {
        Self { host, verifications: Budget::new("offset_verifications", VERIFICATIONS_MAX) }
    }
}

impl Shards for Hosted {
    async fn call(&self, shard: PartitionIndex, request: Request) -> Result<Reply, CallError<Error>> {
        if let Request::Consumer(consumer::Request::Heartbeat(heartbeat)) = &request
            && heartbeat.regex.as_ref().is_some_and(|regex| !regex.is_empty())
        {
            // Boxed, or every request would have its size.
            return Box::pin(self.host.scan(shard, request)).await;
        }
        self.host.call(shard, request).await
    }

    async fn call_each(&self, request: Request) -> Vec<Result<Reply, CallError<Error>>> {
        let answers = self.host.call_each(|_| request.clone()).await;
        answers.into_iter().map(|(_, answer)| answer).collect()
    }

    async fn agree(&self, membership: Membership) -> Agreed {
        agree(self.host.nodes(), &self.verifications, || self.host.image(), membership).await
    }

    async fn end_of(&self, of: TopicPartition) -> Option<Offset> {
        const WITHIN: Duration = Duration::from_secs(2);
        let image = self.host.image();
        let mut leader = self.host.nodes().log(&image, image.partition(of)?.leader?).ok()?;
        let (topic, at) = (image.topic(of.topic)?.name.to_string(), At::Position(Position::Latest.into()));
        let queries = vec![Query { topic, partition: of.partition.0, at: Some(at) }];
        let asked =
            leader.list_offsets(ListOffsetsRequest { queries, isolation: Isolation::ReadUncommitted.into() });
        let answer = tokio::time::timeout(WITHIN, asked).await.ok()?.ok()?.into_inner().answers.pop()?;
        answer.error.is_none().then_some(Offset(answer.offset))
    }

    fn image(&self) -> ClusterImage {
        self.host.image()
    }

    fn caught_up_image(&self) -> Result<ClusterImage, crate::runtime::Unavailable> {
        self.host.caught_up_image()
    }
}
