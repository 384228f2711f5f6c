//! The listener and its connections.

use std::{convert::Infallible, io, net::SocketAddr, sync::Arc, time::Duration};

use axum::serve::Listener as _;
use futures::future::BoxFuture;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use semel_broker_authn::Authenticator;
use semel_broker_messaging::MessagingApi;
use semel_identity::tls;
use semel_tls::Speaks;
use semel_transport::net::{self, Acceptor, Connection};
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{RestMetrics, client::Client, handler::Handler, login};

/// The port of an address that has none.
pub const DEFAULT_PORT: u16 = 9490;
const CONNECTIONS_MAX: usize = 4096;
/// A connection is closed if the head of its next request takes longer. Many proxies reuse one that was idle for 60 s.
const HEAD_TIMEOUT: Duration = Duration::from_secs(75);
const HEAD_BYTES_MAX: usize = 32 << 10;
/// How long requests in progress may delay a shutdown.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// The `[rest]` table of a broker's file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct RestConfig {
    /// `host:port`; without it a broker has no such listener.
    pub listen: Option<String>,
    /// The public DNS names under which it is reached without TLS. Ports do not count.
    pub allowed_hosts: Vec<String>,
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
    listener: TcpListener,
    address: SocketAddr,
    allowed_hosts: Vec<String>,
}

impl RestListener {
    /// Binds `address`.
    pub async fn bind(address: &str, allowed_hosts: &[String]) -> io::Result<Self> {
        let listener = net::bind(address).await?;
        Ok(Self { address: listener.local_addr()?, listener, allowed_hosts: allowed_hosts.to_vec() })
    }

    /// Its URL for clients on this host.
    #[must_use]
    pub fn url(&self) -> String {
        let scheme = if tls::own().is_some() { "https" } else { "http" };
        match self.address {
            address if !address.ip().is_unspecified() => format!("{scheme}://{address}"),
            SocketAddr::V4(any) => format!("{scheme}://127.0.0.1:{}", any.port()),
            SocketAddr::V6(any) => format!("{scheme}://[::1]:{}", any.port()),
        }
    }

    /// Serves until `stop` is cancelled.
    #[must_use]
    pub fn serve(self, backend: Backend, stop: CancellationToken) -> BoxFuture<'static, ()> {
        if !self.address.ip().is_loopback() && !login::is_required(&backend.authenticator) {
            tracing::warn!(address = %self.address, "the HTTP API requires no login; see docs/how-to/http.md");
        }
        let cut = CancellationToken::new();
        let mut acceptor = Acceptor::shared("rest_connections", self.listener, CONNECTIONS_MAX, cut.clone());
        if let Some(tls) = tls::own() {
            acceptor = acceptor.with_tls(tls.clone(), Speaks::ToRequested);
        }
        let handler = Arc::new(Handler::new(backend, &self.allowed_hosts, stop.clone()));
        Box::pin(async move {
            let connections = TaskTracker::new();
            while let Some((connection, address)) = stop.run_until_cancelled(acceptor.accept()).await {
                connections.spawn(serve_connection(connection, address, handler.clone()));
            }
            drop(acceptor);
            connections.close();
            let _ = tokio::time::timeout(STOP_GRACE, connections.wait()).await;
            cut.cancel();
        })
    }
}

async fn serve_connection(connection: Connection, address: SocketAddr, handler: Arc<Handler>) {
    let (client, handler) = (&Client::new(connection.peer().clone(), address), &*handler);
    let service =
        service_fn(
            |request| async move { Ok::<_, Infallible>(Box::pin(handler.respond(client, request)).await) },
        );
    let serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        // Otherwise hyper may copy a response, and its memory would no longer be counted.
        .writev(true)
        .serve_connection(TokioIo::new(connection), service);
    tokio::pin!(serving);
    let served = tokio::select! {
        served = &mut serving => served,
        () = client.disconnect.cancelled() => return,
        () = handler.stop.cancelled() => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = served {
        tracing::debug!(%error, "a connection to the HTTP API ended");
    }
}
