//! Finding the topics that a command is about.

use semel_client::{Cluster, v1};

use crate::failure::Failure;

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
