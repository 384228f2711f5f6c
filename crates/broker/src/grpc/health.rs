//! `HealthService` for operators, and `BrokerProbeService` for the broker that checks on their behalf.

use std::sync::Arc;

use semel_kafka_wire::ErrorCode;
use semel_proto::{
    internal::v1::{
        ProbeBrokerRequest, ProbeBrokerResponse, broker_probe_service_server::BrokerProbeService,
    },
    v1::{self, health_service_server::HealthService},
};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::FrontDoor;
use crate::{
    failure::Failure,
    health::{
        causes::diagnose,
        probe::{self, Prober, Scope},
    },
};

/// Checks at a time, each with a connection to every node; further ones wait.
const CHECKS_MAX: usize = 8;

#[derive(Clone)]
pub(super) struct HealthApi {
    door: FrontDoor,
    checks: Arc<Semaphore>,
}

impl HealthApi {
    pub(super) fn new(door: FrontDoor) -> Self {
        Self { door, checks: Arc::new(Semaphore::new(CHECKS_MAX)) }
    }
}

#[tonic::async_trait]
impl HealthService for HealthApi {
    async fn check_health(
        &self,
        request: Request<v1::CheckHealthRequest>,
    ) -> Result<Response<v1::CheckHealthResponse>, Status> {
        let request = request.into_inner();
        if request.min_free_disk_percent() > 100 {
            return Err(
                Failure::new(ErrorCode::InvalidRequest, "min_free_disk_percent must be 0 to 100").into()
            );
        }
        let _permit = self.checks.acquire().await;
        let node = self.door.node()?;
        // New connections: an old one outlives an expired certificate.
        let facts = Prober::default().gather(&node, Scope::Cluster).await;
        // It looks at every partition.
        let causes = tokio::task::spawn_blocking(move || diagnose(&facts, &request.into())).await;
        causes.map(Response::new).map_err(|_| Status::internal("the health check panicked"))
    }
}

#[tonic::async_trait]
impl BrokerProbeService for HealthApi {
    async fn probe_broker(
        &self,
        _: Request<ProbeBrokerRequest>,
    ) -> Result<Response<ProbeBrokerResponse>, Status> {
        let node = self.door.node()?;
        Ok(Response::new(probe::report(&node).await))
    }
}
