//! The calls about principals and their rights.

use semel_proto::v1::{
    self, acl_service_client::AclServiceClient, authentication_service_client::AuthenticationServiceClient,
};

use crate::{Admin, Error, channel::Channel, error::Safety};

impl Admin {
    /// The principal that the cluster takes this client for.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// assert_eq!(admin.who_am_i().await?.principal, "User:billing");
    /// # Ok(()) }
    /// ```
    pub async fn who_am_i(&self) -> Result<v1::WhoAmIResponse, Error> {
        self.call_any("ask for the client's principal", Safety::Read, |channel| async move {
            AuthenticationServiceClient::new(channel).who_am_i(v1::WhoAmIRequest {}).await
        })
        .await
    }

    /// The ACLs that `filter` selects; the default selects all. Needs DESCRIBE on the cluster.
    ///
    /// Errors: `SECURITY_DISABLED` without an authorizer, as for the other calls about ACLs.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::v1;
    /// let filter = v1::AclFilter { principal: Some("User:billing".into()), ..Default::default() };
    /// println!("{} rules", admin.describe_acls(filter).await?.len());
    /// # Ok(()) }
    /// ```
    pub async fn describe_acls(&self, filter: v1::AclFilter) -> Result<Vec<v1::Acl>, Error> {
        let request = &v1::DescribeAclsRequest { filter: Some(filter) };
        self.call_any("list ACLs", Safety::Read, |channel| async move {
            acls(channel).describe_acls(request.clone()).await
        })
        .await
        .map(|response| response.acls)
    }

    /// Deletes and creates ACLs in one step. Needs ALTER on the cluster. If a response is lost the request is repeated, and the
    /// result then leaves out what the first attempt has changed.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin, rules: Vec<semel_client::v1::Acl>) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::v1;
    /// // Replaces all of a principal's rules; those that stay never stop counting.
    /// let all = v1::AclFilter { principal: Some("User:billing".into()), ..Default::default() };
    /// admin.alter_acls(v1::AlterAclsRequest { delete: vec![all], create: rules, validate_only: false }).await?;
    /// # Ok(()) }
    /// ```
    pub async fn alter_acls(&self, request: v1::AlterAclsRequest) -> Result<v1::AlterAclsResponse, Error> {
        let request = &request;
        let safety = if request.validate_only { Safety::Read } else { Safety::Repeatable };
        self.call_any("change ACLs", safety, |channel| async move {
            acls(channel).alter_acls(request.clone()).await
        })
        .await
    }

    /// How a request would be decided, and by which rule. For another principal it needs DESCRIBE on the cluster.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::v1;
    /// let request = v1::ExplainAccessRequest {
    ///     operation: v1::AclOperation::Write.into(),
    ///     resource_type: v1::AclResourceType::Topic.into(),
    ///     name: "orders".into(),
    ///     ..Default::default()
    /// };
    /// println!("{}", admin.explain_access(request).await?.explanation);
    /// # Ok(()) }
    /// ```
    pub async fn explain_access(
        &self,
        request: v1::ExplainAccessRequest,
    ) -> Result<v1::ExplainAccessResponse, Error> {
        let request = &request;
        self.call_any("explain an access decision", Safety::Read, |channel| async move {
            acls(channel).explain_access(request.clone()).await
        })
        .await
    }
}

fn acls(channel: Channel) -> AclServiceClient<Channel> {
    let bound = channel.cluster.config().message_bytes_max;
    AclServiceClient::new(channel).max_decoding_message_size(bound)
}
