//! `semel.recovery.v1.RecoveryService`.

use semel_proto::recovery_v1::{self as pb, recovery_service_server::RecoveryService};
use semel_runtime::budget::Budget;
use tonic::{Request, Response, Status};

use crate::{gate::OperationsGate, service::service};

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
}

service!(
impl RecoveryService for RecoveryApi {
    async fn describe_recoveries(
        &self,
        request: Request<pb::DescribeRecoveriesRequest>,
    ) -> Result<Response<pb::DescribeRecoveriesResponse>, Status> {
        let partitions = self.gate.read_blocking(&self.descriptions, request, |ops, context, request| {
            ops.inspection.recoveries(context, &request.topics)
        });
        Ok(Response::new(pb::DescribeRecoveriesResponse { partitions: partitions.await? }))
    }

    async fn list_last_copies(
        &self,
        request: Request<pb::ListLastCopiesRequest>,
    ) -> Result<Response<pb::ListLastCopiesResponse>, Status> {
        let topics = self.gate.read_blocking(&self.descriptions, request, |ops, context, request| {
            Ok(ops.admin.last_copies(context, &request.brokers))
        });
        Ok(Response::new(pb::ListLastCopiesResponse { topics: topics.await?.into_iter().collect() }))
    }

    async fn list_truncated_logs(
        &self,
        request: Request<pb::ListTruncatedLogsRequest>,
    ) -> Result<Response<pb::ListTruncatedLogsResponse>, Status> {
        let paths =
            self.gate.read_blocking(&self.listings, request, |ops, context, _| ops.log_dirs.truncated(context));
        let paths = paths.await?.iter().map(|path| path.display().to_string()).collect();
        Ok(Response::new(pb::ListTruncatedLogsResponse { paths }))
    }
}
);
