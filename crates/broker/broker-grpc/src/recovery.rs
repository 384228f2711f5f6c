//! `semel.recovery.v1.RecoveryService`.

use semel_broker_ops::{Failure, Operations, QuotaKind, RequestContext};
use semel_budget::Budget;
use semel_proto::recovery_v1::{self as pb, recovery_service_server::RecoveryService};
use tonic::{Request, Response, Status};

use crate::{context::split, gate::OperationsGate, service::service};

/// Calls of each kind at a time; others wait. A disk that hangs then takes few threads, and does not hold up the other kind.
const CALLS_MAX: usize = 2;

pub(crate) struct RecoveryApi {
    gate: OperationsGate,
    descriptions: Budget,
    listings: Budget,
}

impl RecoveryApi {
    pub(crate) fn new(gate: OperationsGate) -> Self {
        let permits = |name| Budget::new(name, CALLS_MAX);
        Self { gate, descriptions: permits("recovery_descriptions"), listings: permits("recovery_listings") }
    }

    /// Runs an operation off the network threads.
    async fn run<T: Send + 'static>(
        &self,
        permits: &Budget,
        context: RequestContext,
        operation: impl FnOnce(&Operations, &RequestContext) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Status> {
        let ops = self.gate.get()?;
        ops.quotas.throttle(&context, QuotaKind::RequestTime).await;
        let permit = permits.of(&context).acquire(1).await;
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            operation(&ops, &context)
        });
        Ok(done.await.map_err(|error| Status::internal(error.to_string()))??)
    }
}

service!(
impl RecoveryService for RecoveryApi {
    async fn describe_recoveries(
        &self,
        request: Request<pb::DescribeRecoveriesRequest>,
    ) -> Result<Response<pb::DescribeRecoveriesResponse>, Status> {
        let (context, request) = split(request);
        let partitions = self.run(&self.descriptions, context, move |ops, context| {
            ops.inspection.recoveries(context, &request.topics)
        });
        Ok(Response::new(pb::DescribeRecoveriesResponse { partitions: partitions.await? }))
    }

    async fn list_last_copies(
        &self,
        request: Request<pb::ListLastCopiesRequest>,
    ) -> Result<Response<pb::ListLastCopiesResponse>, Status> {
        let (context, request) = split(request);
        let topics = self.run(&self.descriptions, context, move |ops, context| {
            Ok(ops.admin.last_copies(context, &request.brokers))
        });
        Ok(Response::new(pb::ListLastCopiesResponse { topics: topics.await?.into_iter().collect() }))
    }

    async fn list_truncated_logs(
        &self,
        request: Request<pb::ListTruncatedLogsRequest>,
    ) -> Result<Response<pb::ListTruncatedLogsResponse>, Status> {
        let paths = self
            .run(&self.listings, split(request).0, |ops, context| ops.log_dirs.truncated(context))
            .await?;
        let paths = paths.iter().map(|path| path.display().to_string()).collect();
        Ok(Response::new(pb::ListTruncatedLogsResponse { paths }))
    }
}
);
