//! `HealthService` for operators, and `BrokerProbeService` for the broker that checks on their behalf.

use semel_proto::{
    internal::v1::{
        ProbeBrokerRequest, ProbeBrokerResponse, broker_probe_service_server::BrokerProbeService,
    },
    v1::{self, health_service_server::HealthService},
};
use tonic::{Request, Response, Status};

use crate::{
    context::{context, split},
    gate::OperationsGate,
    service::service,
};

pub(crate) struct HealthApi {
    pub(crate) gate: OperationsGate,
}

service!(
impl HealthService for HealthApi {
    async fn check_health(
        &self,
        request: Request<v1::CheckHealthRequest>,
    ) -> Result<Response<v1::CheckHealthResponse>, Status> {
        let (context, request) = split(request);
        Ok(Response::new(self.gate.get()?.health.check(&context, request).await?))
    }
}
);

service!(
impl BrokerProbeService for HealthApi {
    async fn probe_broker(
        &self,
        request: Request<ProbeBrokerRequest>,
    ) -> Result<Response<ProbeBrokerResponse>, Status> {
        let (operations, context) = (self.gate.get()?, context(&request));
        let mut response = Response::new(operations.health.probe(&context).await);
        *response.metadata_mut() = operations.health.probe_headers(&context);
        Ok(response)
    }
}
);
