//! Channels to other processes.

use std::{sync::OnceLock, time::Duration};

use semel_model::causes;
use semel_runtime::telemetry::trace_context::InjectTrace;
use tonic::{
    Request, Status,
    metadata::AsciiMetadataValue,
    service::{Interceptor, interceptor::InterceptedService},
    transport::{self, Endpoint},
};

use super::{CONNECTION_WINDOW_BYTES, FRAME_BYTES, STREAM_WINDOW_BYTES};
use crate::identity::node;

/// A connection to one server that connects when first used, again after each loss (resolving the name anew), and
/// gives each call [`NodeHeaders`]. Cheap to clone.
pub type Channel = InterceptedService<transport::Channel, NodeHeaders>;

/// Where nodes have no proof, this tells their connections from those of clients, which may be made to wait for memory.
pub(super) const UNPROVEN_NODE_HEADER: &str = "semel-unproven-node";

/// Adds the trace context to a call, and the proof that it comes from a node.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeHeaders;

impl Interceptor for NodeHeaders {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(Ok(mut proof)) = node::own().header().map(AsciiMetadataValue::try_from) {
            proof.set_sensitive(true);
            request.metadata_mut().insert(semel_sasl::node::HEADER, proof);
        } else {
            request.metadata_mut().insert(UNPROVEN_NODE_HEADER, AsciiMetadataValue::from_static("1"));
        }
        InjectTrace.call(request)
    }
}

/// How to reach a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChannelConfig {
    /// How long a connection may take. Default 3 s.
    pub connect_timeout: Duration,
    /// How often a silent connection is probed. Default 10 s.
    pub keepalive_interval: Duration,
    /// How long a probe may stay unanswered before the connection is given up. Default 5 s.
    pub keepalive_timeout: Duration,
}

impl Default for ChannelConfig {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(3),
            keepalive_interval: Duration::from_secs(10),
            keepalive_timeout: Duration::from_secs(5),
        }
    }
}

/// A text that is no server's address.
#[derive(Debug, thiserror::Error)]
#[error("'{address}' is not a gRPC address (expected host:port)")]
pub struct ChannelError {
    /// The text.
    pub address: String,
    /// What is wrong.
    #[source]
    pub cause: transport::Error,
}

/// This process's own addresses, and the local one that its channels use instead.
static OWN_ADDRESSES: OnceLock<(Vec<String>, String)> = OnceLock::new();

/// Makes channels to any of `own` connect to `local`, for a process whose roles call each other: a container cannot reach the port
/// that its host maps to it. To be called once, before anything connects.
pub fn connect_locally(own: Vec<String>, local: String) {
    OWN_ADDRESSES.get_or_init(|| (own, local));
}

/// A channel to `address` (`host:port` or `http://host:port`). Does not connect yet.
///
/// Must be called within a runtime. Errors: [`ChannelError`].
pub fn channel(address: &str, config: &ChannelConfig) -> Result<Channel, ChannelError> {
    let own = OWN_ADDRESSES.get().filter(|(own, _)| own.iter().any(|one| one == address));
    let address = own.map_or(address, |(_, local)| local);
    let uri = if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
    let endpoint =
        Endpoint::from_shared(uri).map_err(|cause| ChannelError { address: address.to_owned(), cause })?;
    let endpoint = endpoint
        .connect_timeout(config.connect_timeout)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(config.keepalive_interval)
        .keep_alive_timeout(config.keepalive_timeout)
        // Also between calls, so that a dead server is noticed before the next call waits for it.
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES);
    Ok(InterceptedService::new(semel_tls::channel(&endpoint, crate::identity::tls::for_calls()), NodeHeaders))
}

/// Whether a call failed because its connection was refused, so that the request certainly had no effect.
#[must_use]
pub fn was_not_sent(status: &Status) -> bool {
    let io = causes::of(status).find_map(|cause| cause.downcast_ref::<std::io::Error>());
    io.is_some_and(|io| io.kind() == std::io::ErrorKind::ConnectionRefused)
}
