//! The REST listener and its connections.

mod body;
mod handler;
mod origin;

use std::{convert::Infallible, io, net::SocketAddr, pin::Pin, sync::Arc, time::Duration};

use axum::serve::Listener as _;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use semel_identity::node;
use semel_metrics::Registry;
use semel_runtime::{critical, health::Health};
use semel_tls::Speaks;
use semel_transport::net::{Acceptor, Connection};
use tokio::net::TcpListener;
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};

use self::handler::{Client, Handler};
use crate::Config;

const CONNECTIONS_MAX: usize = 4096;
/// A connection is closed if the head of its next request takes longer.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
const HEAD_BYTES_MAX: usize = 32 << 10;
/// How long requests in progress may delay a shutdown.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// A registry with a bound listener, which does not serve yet.
#[derive(Debug)]
pub struct SchemaRegistry {
    config: Config,
    listener: TcpListener,
    address: SocketAddr,
}

impl SchemaRegistry {
    /// The node's identity and certificates must be installed first.
    pub fn new(config: Config, listener: TcpListener) -> io::Result<Self> {
        Ok(Self { config, address: listener.local_addr()?, listener })
    }

    /// Its URL for clients on this host.
    #[must_use]
    pub fn url(&self) -> String {
        let scheme = if self.config.encryption.certificates().is_some() { "https" } else { "http" };
        match self.address {
            SocketAddr::V4(any) if any.ip().is_unspecified() => {
                format!("{scheme}://127.0.0.1:{}", any.port())
            }
            SocketAddr::V6(any) if any.ip().is_unspecified() => format!("{scheme}://[::1]:{}", any.port()),
            address => format!("{scheme}://{address}"),
        }
    }

    /// Serves until `stop` is cancelled. With `health` it loads the schemas now, and reports there when it is ready. Without it, it does
    /// not contact the cluster before the first request.
    pub fn serve(
        self,
        metrics: &Registry,
        health: Option<&Health>,
        stop: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.warn_of_exposure();
        let cut = CancellationToken::new();
        let mut acceptor =
            Acceptor::shared("registry_connections", self.listener, CONNECTIONS_MAX, cut.clone());
        if let Some(tls) = self.config.encryption.certificates() {
            let speaks =
                if tls.can_serve(Speaks::ToRequested) { Speaks::ToRequested } else { Speaks::ToAnybody };
            acceptor = acceptor.with_tls(tls.clone(), speaks);
        }
        let handler = Arc::new(Handler::new(self.config, self.address, metrics));
        let (service, readiness) =
            (handler.service.clone(), health.map(|health| health.component("registry")));
        Box::pin(async move {
            let following =
                critical::task("schema topic reader", async move { service.store.follow(readiness).await });
            let _following = AbortOnDropHandle::new(tokio::spawn(following));
            let connections = TaskTracker::new();
            while let Some((connection, address)) = stop.run_until_cancelled(acceptor.accept()).await {
                connections.spawn(serve_connection(connection, address, handler.clone(), stop.clone()));
            }
            drop(acceptor);
            connections.close();
            let _ = tokio::time::timeout(STOP_GRACE, connections.wait()).await;
            cut.cancel();
        })
    }

    fn warn_of_exposure(&self) {
        let address = self.address;
        if address.ip().is_loopback() {
            return;
        }
        if !node::own().is_closed() && node::own().transport() != node::Transport::Tls {
            tracing::warn!(%address, "anyone who can reach the schema registry can change schemas; see docs/how-to/schema-registry.md");
        } else if self.config.encryption.certificates().is_none() {
            tracing::warn!(%address, "credentials are sent to the schema registry unencrypted, unless it is behind a TLS proxy");
        }
    }
}

async fn serve_connection(
    connection: Connection,
    address: SocketAddr,
    handler: Arc<Handler>,
    stop: CancellationToken,
) {
    let client = &Client { peer: connection.peer().clone(), address, disconnect: CancellationToken::new() };
    let handler = &*handler;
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
        () = stop.cancelled() => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = served {
        tracing::debug!(%error, "a connection to the schema registry ended");
    }
}
