//! Changes of ACLs. Forwarded to the controller.

use std::time::Duration;

use futures::future::BoxFuture;
use semel_broker_replicas::Failure;
use semel_kafka_wire::ErrorCode;
use semel_metadata::acl::{Acl, CLUSTER, Operation};
use semel_node::controller_client::Repeat;
use semel_proto::{internal::v1 as internal, v1};

use super::Admin;
use crate::context::{Origin, RequestContext};

impl Admin {
    /// Errors: CLUSTER_AUTHORIZATION_FAILED, SECURITY_DISABLED.
    pub fn check_may_alter_acls(&self, context: &RequestContext) -> Result<(), Failure> {
        self.access.of(context).require_always(Operation::Alter, CLUSTER)?;
        self.access.in_force(&self.membership.metadata.image()).map(drop)
    }

    /// Deletes and creates ACLs, all or none. Errors: those of [`check_may_alter_acls`](Self::check_may_alter_acls); INVALID_REQUEST.
    pub async fn alter_acls(
        &self,
        context: &RequestContext,
        change: v1::AlterAclsRequest,
        within: Duration,
    ) -> Result<v1::AlterAclsResponse, Failure> {
        self.alter_acls_boxed(context, change, within).await
    }

    fn alter_acls_boxed<'a>(
        &'a self,
        context: &'a RequestContext,
        change: v1::AlterAclsRequest,
        within: Duration,
    ) -> BoxFuture<'a, Result<v1::AlterAclsResponse, Failure>> {
        Box::pin(async move {
            self.check_may_alter_acls(context)?;
            if matches!(context.origin, Origin::Grpc { .. }) {
                // The controller refuses the invalid ones.
                let mut valid =
                    change.create.iter().flat_map(Acl::try_from).filter(|acl| acl.validate().is_ok());
                valid
                    .try_for_each(|acl| acl.check_applies())
                    .map_err(|why| Failure::new(ErrorCode::InvalidRequest, why.to_string()))?;
            }
            let (is_real, request) =
                (!change.validate_only, internal::AlterAclsRequest { change: Some(change) });
            // A second attempt would not tell what the first has deleted.
            let response = self
                .forward(context, within, Repeat::OnlyIfNotSent, &request, |mut client, request| async move {
                    client.alter_acls(request).await
                })
                .await?;
            let change = response.change.unwrap_or_default();
            for (action, acls) in [("delete_acl", &change.deleted), ("create_acl", &change.created)]
                .into_iter()
                .filter(|_| is_real)
            {
                acls.iter()
                    .flat_map(Acl::try_from)
                    .for_each(|acl| context.audit(action, format_args!("{acl}")));
            }
            self.applied(response.metadata_index).await;
            Ok(change)
        })
    }
}
