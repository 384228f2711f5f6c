//! An HTTP listener and its connections.

use std::{convert::Infallible, io, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::{StatusCode, header::CONNECTION, uri::PathAndQuery},
    response::{IntoResponse as _, Response},
};
use futures::future::BoxFuture;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use semel_tls::{Speaks, Tls};
use tokio::net::TcpListener;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tower::ServiceExt as _;

use super::Client;
use crate::transport::net::{Acceptor, Connection};

/// Responds to the requests of a [`Listener`].
#[tonic::async_trait]
pub trait Handler: Send + Sync {
    /// The future is dropped if the client disconnects.
    async fn respond(&self, client: &Client, request: Request) -> Response;
}

/// Routes find the [`Client`] among a request's extensions.
#[tonic::async_trait]
impl Handler for Router {
    async fn respond(&self, client: &Client, mut request: Request) -> Response {
        request.extensions_mut().insert(client.clone());
        let Ok(response) = self.clone().oneshot(request).await;
        response
    }
}

/// The limits of a listener's connections.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The name of the connections' budget.
    pub budget: &'static str,
    /// The most open connections.
    pub connections_max: usize,
    /// A connection is closed if the head of its next request takes longer.
    pub head_timeout: Option<Duration>,
    /// A request whose URL and headers are larger gets status 431.
    pub head_bytes_max: usize,
    /// The most headers in a request.
    pub headers_max: usize,
    /// Whether HTTP/2 is accepted beside HTTP/1. No budget counts its buffers.
    pub has_http2: bool,
    /// How long requests in progress may delay a shutdown.
    pub stop_grace: Duration,
}

impl Limits {
    /// The defaults, for an API.
    #[must_use]
    pub const fn new(budget: &'static str) -> Self {
        Self {
            budget,
            connections_max: 4096,
            head_timeout: Some(Duration::from_secs(30)),
            head_bytes_max: 64 << 10,
            headers_max: 100,
            has_http2: false,
            stop_grace: Duration::from_secs(5),
        }
    }
}

/// A bound listener, which does not serve yet.
#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
    address: SocketAddr,
    tls: Option<(Tls, Speaks)>,
    limits: Limits,
}

impl Listener {
    /// A listener on `socket`.
    pub fn new(socket: TcpListener, tls: Option<(Tls, Speaks)>, limits: Limits) -> io::Result<Self> {
        Ok(Self { address: socket.local_addr()?, socket, tls, limits })
    }

    /// The bound address.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Whether it serves TLS.
    #[must_use]
    pub const fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }

    /// Its URL for clients on this host.
    #[must_use]
    pub fn url(&self) -> String {
        let scheme = if self.is_encrypted() { "https" } else { "http" };
        match self.address {
            address if !address.ip().is_unspecified() => format!("{scheme}://{address}"),
            SocketAddr::V4(any) => format!("{scheme}://127.0.0.1:{}", any.port()),
            SocketAddr::V6(any) => format!("{scheme}://[::1]:{}", any.port()),
        }
    }

    /// Serves until `stop` is cancelled. Connections are cut at the end of the grace, or when the future is dropped.
    pub fn serve(self, handler: Arc<dyn Handler>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let (limits, cut) = (self.limits, CancellationToken::new());
        let mut acceptor = Acceptor::shared(limits.budget, self.socket, limits.connections_max, cut.clone());
        if let Some((tls, speaks)) = self.tls {
            acceptor = acceptor.with_tls(tls, speaks);
        }
        Box::pin(async move {
            let (_cut, connections) = (cut.clone().drop_guard(), TaskTracker::new());
            while let Some(connection) = stop.run_until_cancelled(acceptor.next()).await {
                let (handler, disconnect) = (handler.clone(), cut.child_token());
                connections.spawn(serve_connection(connection, handler, limits, stop.clone(), disconnect));
            }
            drop(acceptor);
            connections.close();
            let _ = tokio::time::timeout(limits.stop_grace, connections.wait()).await;
        })
    }
}

async fn serve_connection(
    connection: Connection,
    handler: Arc<dyn Handler>,
    limits: Limits,
    stop: CancellationToken,
    disconnect: CancellationToken,
) {
    let peer = connection.peer().clone();
    let client = Arc::new(Client { address: peer.address(), peer, first_user: Arc::default(), disconnect });
    let service = service_fn(|request: Request<Incoming>| {
        let (handler, client) = (handler.clone(), client.clone());
        async move {
            // hyper checks `max_buf_size` only while a head is incomplete, so a larger head passes if it arrives in few reads.
            if head_bytes(&request) > limits.head_bytes_max {
                let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
                return Ok((status, [(CONNECTION, "close")]).into_response());
            }
            Ok::<_, Infallible>(handler.respond(&client, request.map(Body::new)).await)
        }
    });
    let builder = auto::Builder::new(TokioExecutor::new());
    let mut builder = if limits.has_http2 { builder } else { builder.http1_only() };
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.head_timeout)
        .max_buf_size(limits.head_bytes_max)
        .max_headers(limits.headers_max)
        // Otherwise hyper may copy a response, and its memory would no longer be counted.
        .writev(true);
    let mut serving = pin!(builder.serve_connection(TokioIo::new(connection), service));
    let served = async {
        tokio::select! {
            served = &mut serving => served,
            () = stop.cancelled() => {
                serving.as_mut().graceful_shutdown();
                serving.await
            }
        }
    };
    if let Some(Err(error)) = client.disconnect.run_until_cancelled(served).await {
        tracing::debug!(budget = limits.budget, %error, "an HTTP connection ended");
    }
}

/// The size of a request's URL and headers, with `: ` and a line break for each header.
fn head_bytes(request: &Request<Incoming>) -> usize {
    let url = request.uri().path_and_query().map_or("", PathAndQuery::as_str);
    let headers = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len() + 4);
    url.len() + headers.sum::<usize>()
}
