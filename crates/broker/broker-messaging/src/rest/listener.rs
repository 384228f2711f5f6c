//! The listener and its configuration.

use std::{io, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use semel_broker_ops::authn::Authenticator;
use semel_node::{
    identity::tls,
    transport::{
        http::{Limits, Listener, OriginPolicy},
        net,
    },
};
use semel_runtime::budget::memory;
use semel_tls::Speaks;
use serde::Deserialize;
use tokio_util::sync::CancellationToken;

use crate::{
    MessagingApi,
    rest::{RestMetrics, cors::AllowedOrigin, handler::Handler, login},
};

/// The port of an address that has none.
pub const DEFAULT_PORT: u16 = 9490;
/// The memory of an idle connection.
const CONNECTION_BYTES: usize = 16 << 10;
/// Many proxies reuse a connection that was idle for 60 s.
const LIMITS: Limits =
    Limits { head_timeout: Some(Duration::from_secs(75)), ..Limits::new("rest_connections") };

/// The `[rest]` table of a broker's file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct RestConfig {
    /// `host:port`; without it a broker has no such listener.
    pub listen: Option<String>,
    /// The public DNS names under which it is reached without TLS. Ports do not count.
    pub allowed_hosts: Vec<String>,
    /// The origins of the web pages that may call the API, besides its own.
    pub allowed_origins: Vec<AllowedOrigin>,
}

/// What the listener needs of a running broker.
#[derive(Clone)]
pub struct Backend {
    /// Publishes and reads.
    pub messaging: MessagingApi,
    /// That of gRPC.
    pub authenticator: Arc<Authenticator>,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay: Duration,
    /// Counts requests.
    pub metrics: RestMetrics,
}

/// A bound listener, which does not serve yet.
#[derive(Debug)]
pub struct RestListener {
    listener: Listener,
    origins: OriginPolicy,
    allowed_origins: Vec<AllowedOrigin>,
}

impl RestListener {
    /// Binds `address`.
    pub async fn bind(
        address: &str,
        allowed_hosts: &[String],
        allowed_origins: &[AllowedOrigin],
    ) -> io::Result<Self> {
        let tls = tls::own().map(|tls| (tls.clone(), Speaks::ToRequested));
        let origins = OriginPolicy {
            is_encrypted: tls.is_some(),
            allowed_hosts: allowed_hosts.to_vec(),
            ..OriginPolicy::default()
        };
        Ok(Self {
            listener: Listener::new(
                net::bind(address).await?,
                tls,
                Limits {
                    connections_max: memory::REST_CONNECTIONS
                        .entries(CONNECTION_BYTES, LIMITS.connections_max),
                    ..LIMITS
                },
            )?,
            origins,
            allowed_origins: allowed_origins.to_vec(),
        })
    }

    /// Its URL for clients on this host.
    #[must_use]
    pub fn url(&self) -> String {
        self.listener.url()
    }

    /// Serves until `stop` is cancelled.
    pub fn serve(self, backend: Backend, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let address = self.listener.address();
        if !address.ip().is_loopback() && !login::is_required(&backend.authenticator) {
            tracing::warn!(%address, "the HTTP API requires no login; see docs/how-to/http.md");
        }
        self.listener
            .serve(Arc::new(Handler::new(backend, self.origins, self.allowed_origins, stop.clone())), stop)
    }
}
