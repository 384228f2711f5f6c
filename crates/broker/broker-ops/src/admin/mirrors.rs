//! Changes of mirrors. Forwarded to the controller.

use std::time::Duration;

use semel_acl::{CLUSTER, Operation};
use semel_broker_replicas::Failure;
use semel_controller_client::Repeat;
use semel_metadata::mirror::ChangeMirror;
use semel_model::Millis;
use semel_proto::internal::v1::{ChangeMirrorRequest, ChangeMirrorResponse};

use super::Admin;
use crate::context::RequestContext;

const WITHIN: Duration = Duration::from_secs(15);

#[doc(hidden)]
impl Admin {
    /// A mirror creates ACLs, so it takes the same right. Errors: CLUSTER_AUTHORIZATION_FAILED.
    pub fn check_may_alter_mirrors(&self, context: &RequestContext) -> Result<(), Failure> {
        Ok(self.access.of(context).require_always(Operation::Alter, CLUSTER)?)
    }

    /// For how long a topic that is deleted now can be restored. Errors: TOPIC_DELETION_DISABLED.
    pub fn restore_window(&self) -> Result<Millis, Failure> {
        self.check_may_delete().map(|()| Millis(self.restore_window_ms()))
    }

    /// Errors: CLUSTER_AUTHORIZATION_FAILED; INVALID_UPDATE_VERSION if it rests on outdated facts; INVALID_REQUEST.
    pub async fn change_mirror(
        &self,
        context: &RequestContext,
        change: ChangeMirror,
    ) -> Result<ChangeMirrorResponse, Failure> {
        self.check_may_alter_mirrors(context)?;
        let request = ChangeMirrorRequest::from(change);
        let response = self
            .forward(context, WITHIN, Repeat::OnlyIfNotSent, &request, |mut client, request| async move {
                client.change_mirror(request).await
            })
            .await?;
        self.applied(response.metadata_index).await;
        Ok(response)
    }
}
