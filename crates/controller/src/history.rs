//! `semel.internal.v1.HistoryService` of one controller: see [`semel_metadata::history`].

use semel_control::{
    Request,
    ops::{history::restore_to_update, inventory::ReportInventory},
};
use semel_metadata::history::{Lineage, Seen, lineage};
use semel_model::{BrokerEpoch, BrokerId, MetadataIndex};
use semel_proto::internal::v1::{
    self as pb, check_history_response::Lineage as Verdict, history_service_server::HistoryService,
};
use tonic::{Request as Rpc, Response, Status};

use crate::{
    convert::{malformed, partition_id},
    rpc::ControllerRpc,
};

#[tonic::async_trait]
impl HistoryService for ControllerRpc {
    async fn check_history(
        &self,
        request: Rpc<pb::CheckHistoryRequest>,
    ) -> Result<Response<pb::CheckHistoryResponse>, Status> {
        let (request, (_, _, image, _)) = (request.into_inner(), self.describe().await?);
        let is_unrelated = image.cluster_id().is_some_and(|own| own != request.cluster_id);
        let seen = Seen::from(request);
        let verdict = match lineage(&image, &seen) {
            _ if is_unrelated => Verdict::Unrelated,
            Lineage::Behind => Verdict::Behind,
            Lineage::Forked => Verdict::Forked,
            Lineage::Continued | Lineage::Restored => {
                if restore_to_update(&image, &seen).is_some() {
                    self.ask(Request::NoteSeen(seen)).await?;
                }
                Verdict::Continued
            }
        };
        Ok(Response::new(pb::CheckHistoryResponse { lineage: verdict.into() }))
    }

    async fn report_inventory(
        &self,
        request: Rpc<pb::ReportInventoryRequest>,
    ) -> Result<Response<pb::ReportInventoryResponse>, Status> {
        let request = request.into_inner();
        let logs = request.logs.iter().map(|log| partition_id(&log.topic_id, log.partition));
        let inventory = ReportInventory {
            broker: BrokerId(request.broker_id),
            epoch: BrokerEpoch(request.broker_epoch),
            restore: MetadataIndex(request.restore_index),
            logs: logs.collect::<Result<_, _>>().map_err(malformed)?,
        };
        self.ask(Request::ReportInventory(inventory)).await?;
        Ok(Response::new(pb::ReportInventoryResponse {}))
    }
}
