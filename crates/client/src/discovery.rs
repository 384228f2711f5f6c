//! Learning of the brokers, also without the right to describe the cluster.

use semel_proto::v1::{
    self, ErrorCode, acl_service_client::AclServiceClient, cluster_service_client::ClusterServiceClient,
};
use tonic::{Response, Status};

use crate::{
    Cluster,
    error::{Failed, Safety},
};

impl Cluster {
    /// The brokers as the one at `address` knows them, and its metadata index; the rest of the description may be empty.
    pub(crate) async fn brokers_at(&self, address: &str) -> Result<v1::DescribeClusterResponse, Failed> {
        let may_describe = match self.may_describe() {
            Some(may_describe) => may_describe,
            None => self.ask_may_describe(address).await?,
        };
        self.set_may_describe(may_describe);
        if may_describe {
            match self.description_at(address).await {
                Err(failed) if failed.code() == ErrorCode::ClusterAuthorizationFailed => {
                    self.set_may_describe(false);
                }
                described => return described,
            }
        }
        let mut client = ClusterServiceClient::new(self.channel(address)?)
            .max_decoding_message_size(self.config().message_bytes_max);
        let first = async {
            let mut changes = client.watch_cluster(v1::WatchClusterRequest::default()).await?.into_inner();
            let first = changes.message().await?;
            first.map(Response::new).ok_or_else(|| Status::unavailable("the broker ended the stream"))
        };
        let v1::WatchClusterResponse { brokers, index, .. } = self.settle(address, first).await?;
        Ok(v1::DescribeClusterResponse { brokers, metadata_index: index, ..Default::default() })
    }

    /// Needs DESCRIBE on the cluster.
    pub(crate) async fn description_at(&self, address: &str) -> Result<v1::DescribeClusterResponse, Failed> {
        let mut client = self.admin_client(address)?;
        self.settle(address, client.describe_cluster(v1::DescribeClusterRequest::default())).await
    }

    /// Asks rather than tries, so that a client which does nothing wrong leaves no denial in the audit log.
    async fn ask_may_describe(&self, address: &str) -> Result<bool, Failed> {
        if self.session().is_none() && self.config().tls.is_none() {
            return Ok(true);
        }
        let request = v1::ExplainAccessRequest {
            operation: v1::AclOperation::Describe.into(),
            resource_type: v1::AclResourceType::Cluster.into(),
            ..Default::default()
        };
        let mut client = AclServiceClient::new(self.channel(address)?);
        match self.settle(address, client.explain_access(request)).await {
            Ok(access) => Ok(access.allowed),
            Err(failed) if failed.is_unauthenticated() || failed.may_retry(Safety::Read) => Err(failed),
            // The cluster has no ACLs.
            Err(_) => Ok(true),
        }
    }
}
