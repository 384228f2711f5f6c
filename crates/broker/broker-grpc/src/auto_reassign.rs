//! `semel.reassign.v1.AutoReassignService`, and the `DiskService` that its planner calls.

use semel_proto::{
    availability_v1::{DescribeDisksRequest, DescribeDisksResponse, disk_service_server::DiskService},
    reassign_v1::{self as pb, auto_reassign_service_server::AutoReassignService},
};
use semel_runtime::budget::Budget;
use tonic::{Request, Response, Status};

use crate::{context, gate::OperationsGate, service::service};

/// Calls at a time that visit every partition or wait for a disk; others wait.
const CALLS_MAX: usize = 2;

pub(crate) struct AutoReassignApi {
    gate: OperationsGate,
    calls: Budget,
}

impl AutoReassignApi {
    pub(crate) fn new(gate: OperationsGate) -> Self {
        Self { gate, calls: Budget::new("auto_reassign_descriptions", CALLS_MAX) }
    }
}

service!(
    impl AutoReassignService for AutoReassignApi {
        async fn describe_auto_reassign(
            &self,
            request: Request<pb::DescribeAutoReassignRequest>,
        ) -> Result<Response<pb::DescribeAutoReassignResponse>, Status> {
            self.gate.get()?.admin.auto_reassign.look_at_disks(&context(&request)).await?;
            let described = self.gate.read_blocking(&self.calls, request, |ops, context, _| ops.admin.auto_reassign.describe(context));
            Ok(Response::new(described.await?))
        }

        async fn alter_auto_reassign(
            &self,
            request: Request<pb::AlterAutoReassignRequest>,
        ) -> Result<Response<pb::AlterAutoReassignResponse>, Status> {
            let (ops, context) = (self.gate.get()?, context(&request));
            ops.admin.auto_reassign.alter(&context, request.into_inner()).await?;
            Ok(Response::new(pb::AlterAutoReassignResponse {}))
        }
    }
);

service!(
    impl DiskService for AutoReassignApi {
        async fn describe_disks(
            &self,
            request: Request<DescribeDisksRequest>,
        ) -> Result<Response<DescribeDisksResponse>, Status> {
            let disks = self.gate.read_blocking(&self.calls, request, |ops, _, request| Ok(ops.admin.auto_reassign.disks(request.with_replicas)));
            Ok(Response::new(disks.await?))
        }
    }
);
