//! The groups that hold a replay's progress.
//!
//! Every release reads and writes `semel-dlq`. `TOPIC:semel-dlq` has a copy, which no other tenant can delete, and servers accept
//! rights on that name for the shared group and for the transactional id.

use semel_client::{
    Cluster, Error,
    v1::{self, AclOperation, AclResourceType, ErrorCode},
};

use crate::dlq::GROUP;

/// Follows the topic's name. No topic has a colon, so a prefix that covers the group but not the topic is not granted by accident.
pub const GROUP_SUFFIX: &str = ":semel-dlq";

pub(crate) fn own_group(topic: &str) -> String {
    format!("{topic}{GROUP_SUFFIX}")
}

/// The groups that this user commits to.
pub(crate) async fn progress_groups(cluster: &Cluster, topic: &str) -> Result<Vec<String>, Error> {
    let own = own_group(topic);
    let has_own = may(cluster, AclOperation::Read, AclResourceType::Group, &own).await?;
    Ok(std::iter::once(GROUP.to_owned()).chain(has_own.then_some(own)).collect())
}

/// Whether the caller has a right. Asks instead of trying, which would put a denial into the audit log on every replay.
pub(crate) async fn may(
    cluster: &Cluster,
    operation: AclOperation,
    kind: AclResourceType,
    name: &str,
) -> Result<bool, Error> {
    match explain(cluster, "", operation, kind, name).await {
        // A node has no principal to ask about, and may do everything.
        Err(error) if error.code() == Some(ErrorCode::InvalidRequest) => Ok(true),
        access => Ok(access?.is_none_or(|access| access.allowed)),
    }
}

/// What the ACLs say; an empty principal is the caller. `None`: the cluster has no ACLs.
pub(crate) async fn explain(
    cluster: &Cluster,
    principal: &str,
    operation: AclOperation,
    kind: AclResourceType,
    name: &str,
) -> Result<Option<v1::ExplainAccessResponse>, Error> {
    let request = v1::ExplainAccessRequest {
        principal: principal.to_owned(),
        host: String::new(),
        operation: operation.into(),
        resource_type: kind.into(),
        name: name.to_owned(),
    };
    match cluster.admin().explain_access(request).await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Ok(None),
        result => result.map(Some),
    }
}
