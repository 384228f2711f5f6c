//! The HTTP API of `semel dev`. Like the console, it is on loopback unless `--rest` says otherwise.

use anyhow::Context as _;
use semel_broker::rest::{DEFAULT_PORT, RestListener};

use super::Node;

/// The address that was asked for, if any.
pub(super) async fn configured(node: &Node) -> anyhow::Result<Option<RestListener>> {
    let Some(listen) = &node.rest.listen else { return Ok(None) };
    bind(listen, node).await.map(Some).context("cannot listen for the HTTP API")
}

/// The usual port, or a free one. A failure does not keep the node from starting.
pub(super) async fn by_default(node: &Node) -> Option<RestListener> {
    if !node.grpc.listen.ends_with(":0")
        && let Ok(listener) = bind(&format!("127.0.0.1:{DEFAULT_PORT}"), node).await
    {
        return Some(listener);
    }
    bind("127.0.0.1:0", node).await.inspect_err(|error| tracing::warn!(%error, "no HTTP API")).ok()
}

async fn bind(listen: &str, node: &Node) -> std::io::Result<RestListener> {
    let hosts: Vec<_> = node.rest.allowed_hosts.iter().chain(&node.grpc.advertised).cloned().collect();
    RestListener::bind(listen, &hosts, &node.rest.allowed_origins).await
}
