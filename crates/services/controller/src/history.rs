//! `semel.internal.v1.HistoryService` of one controller: see [`semel_metadata::history`].

use semel_control::{
    Request,
    ops::{history::restore_to_update, inventory::ReportInventory},
};
use semel_metadata::{
    CoordinatorKind,
    history::{Lineage, Seen, lineage},
    recovery::ForcedElections,
};
use semel_model::{BrokerEpoch, BrokerId, LeaderEpoch, MetadataIndex, Timestamp};
use semel_proto::internal::v1::{
    self as pb, check_history_response::Lineage as Verdict, history_service_server::HistoryService,
};
use semel_proto::metadata::{partition_id, topic_id};
use tonic::{Request as Rpc, Response, Status};

use crate::{convert::malformed, rpc::ControllerRpc};

#[tonic::async_trait]
impl HistoryService for ControllerRpc {
    async fn check_history(
        &self,
        request: Rpc<pb::CheckHistoryRequest>,
    ) -> Result<Response<pb::CheckHistoryResponse>, Status> {
        let (request, (_, _, image, _)) = (request.into_inner(), self.describe(None).await?);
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

    async fn report_checkpoints(
        &self,
        request: Rpc<pb::ReportCheckpointsRequest>,
    ) -> Result<Response<pb::ReportCheckpointsResponse>, Status> {
        let stored = request.into_inner().checkpoints.unwrap_or_default().try_into().map_err(malformed)?;
        self.ask(Request::ReportCheckpoints(stored)).await?;
        Ok(Response::new(pb::ReportCheckpointsResponse {}))
    }

    async fn report_inventory(
        &self,
        request: Rpc<pb::ReportInventoryRequest>,
    ) -> Result<Response<pb::ReportInventoryResponse>, Status> {
        let request = request.into_inner();
        let logs = request.logs.iter().map(|log| partition_id(&log.topic_id, log.partition));
        let settings = request.settings.iter().map(|one| {
            let topic = topic_id(&one.topic_id).map_err(malformed)?;
            Ok((topic, one.name.clone(), one.value.clone()))
        });
        let lacking = request.logs.iter().filter_map(|log| {
            Some((CoordinatorKind::of_topic(&log.topic_name)?, topic_id(&log.topic_id).ok()?))
        });
        let mut elections = ForcedElections::default();
        for one in &request.elections {
            let id = partition_id(&one.topic_id, one.partition).map_err(malformed)?;
            elections.insert(id, (LeaderEpoch(one.forced_epoch), Timestamp(one.forced_at_ms)));
        }
        let inventory = ReportInventory {
            elections,
            earlier_reports: request.earlier_reports.map(|count| count as usize),
            coordinator_topics: lacking.collect(),
            settings: settings.collect::<Result<_, Status>>()?,
            broker: BrokerId(request.broker_id),
            epoch: BrokerEpoch(request.broker_epoch),
            restore: MetadataIndex(request.restore_index),
            logs: logs.collect::<Result<_, _>>().map_err(malformed)?,
        };
        self.ask(Request::ReportInventory(inventory)).await?;
        Ok(Response::new(pb::ReportInventoryResponse {}))
    }
}
