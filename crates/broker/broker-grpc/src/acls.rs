//! `AclService`.

use semel_proto::v1::{self, acl_service_server::AclService};
use tonic::{Request, Response, Status};

use crate::{admin::WITHIN, context::split, gate::OperationsGate, service::service};

pub(crate) struct AclApi {
    pub(crate) gate: OperationsGate,
}

service!(
impl AclService for AclApi {
    async fn describe_acls(
        &self,
        request: Request<v1::DescribeAclsRequest>,
    ) -> Result<Response<v1::DescribeAclsResponse>, Status> {
        let (context, request) = split(request);
        let acls = self.gate.get()?.access.describe_acls(&context, &request.filter.unwrap_or_default())?;
        Ok(Response::new(v1::DescribeAclsResponse { acls: acls.iter().map(Into::into).collect() }))
    }

    async fn alter_acls(
        &self,
        request: Request<v1::AlterAclsRequest>,
    ) -> Result<Response<v1::AlterAclsResponse>, Status> {
        let (context, request) = split(request);
        Ok(Response::new(self.gate.get()?.admin.alter_acls(&context, request, WITHIN).await?))
    }

    async fn explain_access(
        &self,
        request: Request<v1::ExplainAccessRequest>,
    ) -> Result<Response<v1::ExplainAccessResponse>, Status> {
        let (context, request) = split(request);
        Ok(Response::new(self.gate.get()?.access.explain(&context, &request)?))
    }
}
);
