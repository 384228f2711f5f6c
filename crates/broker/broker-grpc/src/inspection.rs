//! `BrokerInspectionService` and `DiagnosisService`.

use semel_broker_ops::{Failure, Operations, QuotaKind, RequestContext};
use semel_proto::{
    diagnosis_v1::{self as diagnosis, diagnosis_service_server::DiagnosisService},
    v1::{self, broker_inspection_service_server::BrokerInspectionService},
};
use semel_runtime::budget::Budget;
use tonic::{Request, Response, Status};

use crate::{
    context::{context, split},
    gate::{Gate, OperationsGate},
    service::service,
};

/// Calls that read logs at the same time; others wait, so that diagnosis never takes the disks from producers.
const INSPECTIONS_MAX: usize = 4;

pub(crate) struct InspectionApi {
    gate: OperationsGate,
    permits: Budget,
}

impl InspectionApi {
    pub(crate) fn new(gate: OperationsGate) -> Self {
        Self { gate, permits: Budget::new("partition_inspections", INSPECTIONS_MAX) }
    }
}

impl Gate<Operations> {
    /// Runs a call that reads logs on a blocking thread, within the caller's quota and share.
    pub(crate) async fn read_blocking<M: Send + 'static, T: Send + 'static>(
        &self,
        permits: &Budget,
        request: Request<M>,
        read: fn(&Operations, &RequestContext, &M) -> Result<T, Failure>,
    ) -> Result<T, Status> {
        let (ops, (context, request)) = (self.get()?, split(request));
        ops.quotas.throttle(&context, QuotaKind::RequestTime).await;
        let permit = permits.of(&context).acquire(1).await;
        let reading = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            read(&ops, &context, &request)
        });
        Ok(reading.await.map_err(|error| Status::internal(error.to_string()))??)
    }
}

service!(
impl BrokerInspectionService for InspectionApi {
    async fn inspect_partitions(
        &self,
        request: Request<v1::InspectPartitionsRequest>,
    ) -> Result<Response<v1::InspectPartitionsResponse>, Status> {
        let partitions = self.gate.read_blocking(&self.permits, request, |ops, context, request| {
            ops.records.inspect(context, &request.partitions, semel_partition::Isolation::ReadCommitted)
        });
        Ok(Response::new(v1::InspectPartitionsResponse { partitions: partitions.await? }))
    }

    async fn list_shards(
        &self,
        request: Request<v1::ListShardsRequest>,
    ) -> Result<Response<v1::ListShardsResponse>, Status> {
        Ok(Response::new(self.gate.get()?.inspection.shards(&context(&request))?))
    }

    async fn describe_traffic(
        &self,
        request: Request<v1::DescribeTrafficRequest>,
    ) -> Result<Response<v1::DescribeTrafficResponse>, Status> {
        Ok(Response::new(self.gate.get()?.inspection.traffic(&context(&request))?))
    }

    async fn list_throttles(
        &self,
        request: Request<v1::ListThrottlesRequest>,
    ) -> Result<Response<v1::ListThrottlesResponse>, Status> {
        let throttles = self.gate.get()?.inspection.throttles(&context(&request));
        Ok(Response::new(v1::ListThrottlesResponse { throttles }))
    }

    async fn list_broker_denials(
        &self,
        request: Request<v1::ListBrokerDenialsRequest>,
    ) -> Result<Response<v1::ListBrokerDenialsResponse>, Status> {
        let denials = self.gate.get()?.inspection.denials(&context(&request));
        Ok(Response::new(v1::ListBrokerDenialsResponse { denials }))
    }
}
);

service!(
impl DiagnosisService for InspectionApi {
    async fn describe_activity(
        &self,
        request: Request<diagnosis::DescribeActivityRequest>,
    ) -> Result<Response<diagnosis::DescribeActivityResponse>, Status> {
        let activity = self.gate.read_blocking(&self.permits, request, |ops, context, request| {
            ops.inspection.activity(context, request)
        });
        activity.await.map(Response::new)
    }

    async fn check_listeners(
        &self,
        request: Request<diagnosis::CheckListenersRequest>,
    ) -> Result<Response<diagnosis::CheckListenersResponse>, Status> {
        let listeners = self.gate.get()?.health.listeners(&context(&request)).await?;
        Ok(Response::new(diagnosis::CheckListenersResponse { listeners }))
    }
}
);
