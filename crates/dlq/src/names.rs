//! The group and the transactional id of a replay.
//!
//! Both are `TOPIC:semel-dlq`, which a tenant's prefixed ACLs cover. Earlier releases used the group `semel-dlq` and the id
//! `semel-dlq-TOPIC`, as does a user whose ACLs cover only these. Servers show both pairs to every reader of the topic
//! (`Rights::sees_replay`).

use semel_client::{
    Cluster, Error,
    v1::{self, AclOperation, AclResourceType, ErrorCode},
};

use crate::GROUP;

/// Follows the topic's name. No topic has a colon, so a prefix that covers the group but not the topic is not granted by accident.
pub const GROUP_SUFFIX: &str = ":semel-dlq";

pub(crate) struct ReplayNames {
    pub(crate) group: String,
    pub(crate) transactional_id: String,
}

/// The names that one user replays under.
pub(crate) struct NameChoice {
    pub(crate) used: ReplayNames,
    /// Other users may replay the same topic under these.
    pub(crate) other: ReplayNames,
    /// Whether the user may also fence the other id and commit to the other group, which is all that earlier releases notice.
    pub(crate) has_both: bool,
}

impl ReplayNames {
    pub(crate) fn of(topic: &str) -> Self {
        let name = format!("{topic}{GROUP_SUFFIX}");
        Self { group: name.clone(), transactional_id: name }
    }

    fn legacy(topic: &str) -> Self {
        Self { group: GROUP.to_owned(), transactional_id: format!("{GROUP}-{topic}") }
    }

    /// Asks instead of trying, which would put a denial into the audit log on every replay.
    async fn are_allowed(&self, cluster: &Cluster) -> Result<bool, Error> {
        for (operation, kind, name) in [
            (AclOperation::Read, AclResourceType::Group, &self.group),
            (AclOperation::Write, AclResourceType::TransactionalId, &self.transactional_id),
        ] {
            match explain(cluster, "", operation, kind, name).await {
                Ok(Some(access)) if !access.allowed => return Ok(false),
                // A node has no principal to ask about, and may do everything.
                Err(error) if error.code() != Some(ErrorCode::InvalidRequest) => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(true)
    }

    /// The topics of the transaction that is open under this id, if one is.
    pub(crate) async fn open_topics(&self, cluster: &Cluster) -> Result<Option<Vec<String>>, Error> {
        match cluster.describe_transaction(&self.transactional_id).await {
            Ok(found) => Ok((found.state() == v1::TransactionState::Ongoing)
                .then(|| found.partitions.into_iter().map(|partition| partition.topic).collect())),
            Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => Ok(None),
            // Only a server of an earlier release does not tell.
            Err(error)
                if error.is_permission_denied() || error.code() == Some(ErrorCode::UnsupportedVersion) =>
            {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

impl NameChoice {
    pub(crate) async fn by_rights(cluster: &Cluster, topic: &str) -> Result<Self, Error> {
        let (own, legacy) = (ReplayNames::of(topic), ReplayNames::legacy(topic));
        let has_legacy = legacy.are_allowed(cluster).await?;
        Ok(if has_legacy && !own.are_allowed(cluster).await? {
            Self { used: legacy, other: own, has_both: false }
        } else {
            Self { used: own, other: legacy, has_both: has_legacy }
        })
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
        Err(error)
            if matches!(error.code(), Some(ErrorCode::SecurityDisabled | ErrorCode::UnsupportedVersion)) =>
        {
            Ok(None)
        }
        result => result.map(Some),
    }
}
