//! `semel.internal.availability.v1.AvailabilityService` of one controller.

use semel_control::ops::auto_moves::ChangeAutoMoves;
use semel_metadata::marks::{AutoMove, Goal};
use semel_model::{BrokerId, PartitionEpoch};
use semel_proto::{
    availability_v1::{self as pb, availability_service_server::AvailabilityService},
    metadata::MalformedMetadata,
};
use tonic::{Request, Response, Status};

use crate::{convert::malformed, event_loop::Event, rpc::ControllerRpc};

#[tonic::async_trait]
impl AvailabilityService for ControllerRpc {
    async fn report_links(
        &self,
        request: Request<pb::ReportLinksRequest>,
    ) -> Result<Response<pb::ReportLinksResponse>, Status> {
        let pb::ReportLinksRequest { reporter, unreachable } = request.into_inner();
        let reporter = reporter.unwrap_or_default().try_into().map_err(malformed)?;
        let unreachable =
            unreachable.into_iter().map(TryInto::try_into).collect::<Result<_, _>>().map_err(malformed)?;
        self.ask_with(None, |caller| Event::ReportLinks(reporter, unreachable, caller)).await?;
        Ok(Response::new(pb::ReportLinksResponse {}))
    }

    async fn change_auto_moves(
        &self,
        request: Request<pb::ChangeAutoMovesRequest>,
    ) -> Result<Response<pb::ChangeAutoMovesResponse>, Status> {
        let permit = self.clients.admit(request.metadata()).await;
        let change = change(request.into_inner()).map_err(malformed)?;
        let answered =
            self.ask_with(permit, |caller| Event::ChangeAutoMoves(Box::new(change), caller)).await?;
        Ok(Response::new(pb::ChangeAutoMovesResponse { metadata_index: answered.committed.0 }))
    }
}

fn change(request: pb::ChangeAutoMovesRequest) -> Result<ChangeAutoMoves, MalformedMetadata> {
    let mut begin = Vec::new();
    for one in request.begin {
        // A later release's goal could not be stored.
        let Some(goal) = Goal::named(&one.goal) else { continue };
        let moved = AutoMove { goal, from: BrokerId(one.from), to: BrokerId(one.to) };
        begin.push((
            one.partition.unwrap_or_default().try_into()?,
            PartitionEpoch(one.partition_epoch),
            moved,
        ));
    }
    Ok(ChangeAutoMoves {
        paused: request.paused,
        drained: request.drained.into_iter().map(|(id, is_drained)| (BrokerId(id), is_drained)).collect(),
        cancel_all: request.cancel_all,
        cancel: request.cancel.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
        begin,
        keep_factor: request.keep_factor,
    })
}
