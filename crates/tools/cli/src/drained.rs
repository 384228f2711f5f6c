//! The marks that keep drained brokers empty.

use semel_client::{Cluster, reassign_v1::AlterAutoReassignRequest};

use crate::failure::Failure;

/// The brokers that are marked as drained.
pub(crate) async fn brokers(cluster: &Cluster) -> Result<Vec<i32>, Failure> {
    Ok(cluster.admin().describe_auto_reassign().await?.drained_brokers)
}

/// Marks brokers as drained, and removes the marks of others.
pub(crate) async fn mark(cluster: &Cluster, drain: &[i32], undrain: &[i32]) -> Result<(), Failure> {
    if drain.is_empty() && undrain.is_empty() {
        return Ok(());
    }
    let change =
        AlterAutoReassignRequest { drain: drain.to_vec(), undrain: undrain.to_vec(), ..Default::default() };
    Ok(cluster.admin().alter_auto_reassign(&change).await?)
}
