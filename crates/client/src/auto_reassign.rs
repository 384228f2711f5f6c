//! Automatic repair and balancing: the calls of `semel.reassign.v1`.

use semel_proto::reassign_v1::{self as pb, auto_reassign_service_client::AutoReassignServiceClient};

use crate::{Admin, Error, error::Safety};

#[doc(hidden)]
impl Admin {
    /// Its state, and the moves in progress. Needs DESCRIBE on the cluster.
    pub async fn describe_auto_reassign(&self) -> Result<pb::DescribeAutoReassignResponse, Error> {
        let call = |channel| async move {
            AutoReassignServiceClient::new(channel)
                .describe_auto_reassign(pb::DescribeAutoReassignRequest {})
                .await
        };
        self.call_any("describe automatic reassignment", Safety::Read, call).await
    }

    /// Pauses or resumes it, and marks brokers as drained. Needs ALTER on the cluster.
    pub async fn alter_auto_reassign(&self, request: &pb::AlterAutoReassignRequest) -> Result<(), Error> {
        let call = |channel| async move {
            AutoReassignServiceClient::new(channel).alter_auto_reassign(request.clone()).await
        };
        self.call_any("change automatic reassignment", Safety::Repeatable, call).await.map(drop)
    }
}
