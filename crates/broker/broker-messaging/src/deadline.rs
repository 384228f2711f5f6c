//! The caller's deadline.

use std::time::Duration;

use semel_node::transport::grpc::call_timeout;
use tokio::time::Instant;
use tonic::codegen::http::HeaderMap;

/// The longest that a call ends before its deadline.
const MARGIN_MAX: Duration = Duration::from_millis(250);

/// When to end a call: a little before its `grpc-timeout`, so that the caller still learns what was in the way.
pub(crate) fn of(headers: &HeaderMap) -> Option<Instant> {
    let timeout = call_timeout(headers)?;
    Instant::now().checked_add(timeout - (timeout / 10).min(MARGIN_MAX))
}
