//! Finding the topics that a command is about, and their settings.

use semel_client::{
    Cluster, Resource,
    v1::{self, describe_configs_response::Entry},
};

use crate::{acl::is_denied, failure::Failure};

/// Describes the named topics, or all if none is named.
pub(crate) async fn named_or_all(
    cluster: &Cluster,
    names: &[impl AsRef<str>],
) -> Result<Vec<v1::Topic>, Failure> {
    let admin = cluster.admin();
    let mut topics = if names.is_empty() { admin.list_topics().await? } else { Vec::new() };
    for name in names {
        topics.push(admin.describe_topic(name.as_ref()).await?);
    }
    Ok(topics)
}

/// A topic's settings, or none if they cannot be read.
pub(crate) async fn readable_settings(cluster: &Cluster, topic: &str) -> Vec<Entry> {
    // A refused request would be audited as a denial.
    if is_denied(cluster, v1::AclOperation::DescribeConfigs, v1::AclResourceType::Topic, topic).await {
        return Vec::new();
    }
    cluster.admin().describe_configs(&Resource::Topic(topic.to_owned())).await.unwrap_or_default()
}
