//! The marks that keep drained brokers empty.

use semel_client::{Cluster, Error, reassign_v1::AlterAutoReassignRequest, v1::ErrorCode};

use crate::failure::Failure;

/// The brokers that are marked as drained.
pub(crate) async fn brokers(cluster: &Cluster) -> Result<Vec<i32>, Failure> {
    Ok(unless_unknown(cluster.admin().describe_auto_reassign().await)?.drained_brokers)
}

/// Marks brokers as drained, and removes the marks of others.
pub(crate) async fn mark(cluster: &Cluster, drain: &[i32], undrain: &[i32]) -> Result<(), Failure> {
    if drain.is_empty() && undrain.is_empty() {
        return Ok(());
    }
    let change =
        AlterAutoReassignRequest { drain: drain.to_vec(), undrain: undrain.to_vec(), ..Default::default() };
    unless_unknown(cluster.admin().alter_auto_reassign(&change).await)
}

/// An earlier release has no marks. With authentication it refuses the call; a real denial comes again with the next request.
fn unless_unknown<T: Default>(result: Result<T, Error>) -> Result<T, Failure> {
    let is_unknown = |error: &Error| {
        error.is_unauthenticated()
            || matches!(
                error.code(),
                Some(ErrorCode::UnsupportedVersion | ErrorCode::ClusterAuthorizationFailed)
            )
    };
    result.or_else(|error| if is_unknown(&error) { Ok(T::default()) } else { Err(error.into()) })
}
