//! `QueuePositionService`: what the queues that are served here have yet to read.

use std::sync::Arc;

use semel_proto::{
    internal::v1::{
        NeededOffsetsRequest, NeededOffsetsResponse, PartitionOffset, needed_offsets_response::Queue,
        queue_position_service_server::QueuePositionService,
    },
    metadata::topic_id,
};
use tonic::{Request, Response, Status};

use super::owner::{Owners, Serving};

pub(crate) struct Positions(pub(crate) Arc<Owners>);

#[tonic::async_trait]
impl QueuePositionService for Positions {
    async fn needed_offsets(
        &self,
        request: Request<NeededOffsetsRequest>,
    ) -> Result<Response<NeededOffsetsResponse>, Status> {
        let (owners, asked) = (self.0.clone(), request.into_inner().queues);
        let needed = |serving: &mut Serving| {
            serving.queue.needed_offsets().map(|(id, offset)| PartitionOffset::new(id, offset)).collect()
        };
        let queues = tokio::task::spawn_blocking(move || {
            let served = asked.into_iter().filter_map(|id| {
                let offsets = owners.get(topic_id(&id).ok()?).ok()?.scan(needed).ok()?;
                Some(Queue { id, offsets })
            });
            served.collect()
        });
        let queues = queues.await.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(NeededOffsetsResponse { queues }))
    }
}
