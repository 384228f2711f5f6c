//! The listener and its connections.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use axum::{Router, serve::Listener as _};
use futures::future::BoxFuture;
use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use semel_tls::{Speaks, Tls};
use semel_transport::net::{self, Acceptor, Connection};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

use crate::{Config, Logins, auth::ProviderOptions, routes, schemas::access::RegistryOptions, state::Shared};

/// The port of a console that is told no other.
pub const DEFAULT_PORT: u16 = 9390;
const CONNECTIONS_MAX: usize = 1024;
/// A connection is closed if the head of its next request takes longer.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The most bytes of a request's head.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// A proxy that translates HTTP/2 may send each cookie in a separate header.
const HEADERS_MAX: usize = 512;
/// How often expired sessions are dropped, with their passwords and connections.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Why a console does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its configuration makes no sense.
    #[error("{0}")]
    Invalid(String),
    /// Its address is taken, or is none of this host.
    #[error("cannot listen for the console")]
    Listen(#[source] io::Error),
    /// Certificates can't be loaded.
    #[error(transparent)]
    Tls(#[from] semel_tls::Error),
}

/// A console that listens. It connects to the cluster when it is first asked, so the cluster may start later.
#[derive(Debug)]
pub struct Console {
    listener: TcpListener,
    https: Option<Tls>,
    url: String,
    shared: Box<Shared>,
    cluster_tls: Option<semel_tls::Settings>,
    /// Whether all users act as the client certificate.
    shows_certificate: bool,
}

impl Console {
    /// Checks the configuration and binds the address.
    pub async fn bind(config: Config) -> Result<Self, StartError> {
        Self::bind_with(config, ProviderOptions::default()).await
    }

    pub(crate) async fn bind_with(config: Config, options: ProviderOptions) -> Result<Self, StartError> {
        let listener = net::bind(&config.listen).await.map_err(StartError::Listen)?;
        Self::on(listener, &config, options)
    }

    /// As [`bind`](Self::bind), but where the port is taken it takes a free one of the same host.
    pub async fn bind_or_any_port(config: Config) -> Result<Self, StartError> {
        let listener = match (net::bind(&config.listen).await, config.listen.rsplit_once(':')) {
            (Err(_), Some((host, _))) => net::bind(&format!("{host}:0")).await,
            (bound, _) => bound,
        };
        Self::on(listener.map_err(StartError::Listen)?, &config, ProviderOptions::default())
    }

    fn on(listener: TcpListener, config: &Config, options: ProviderOptions) -> Result<Self, StartError> {
        let address = listener.local_addr().map_err(StartError::Listen)?;
        let https = config.https_dir.clone().map(|dir| semel_tls::Settings { dir, server_name: None });
        let https = https.as_ref().map(Tls::load_listener).transpose()?;
        let shared = Shared::new(config, options, address.port())?;
        warn_of_exposure(config, address, &shared);
        let scheme = if https.is_some() { "https" } else { "http" };
        let own = || match address.ip().is_unspecified() {
            true => format!("{scheme}://localhost:{}", address.port()),
            false => format!("{scheme}://{address}"),
        };
        let url = format!("{}/", shared.site.public_origin().map_or_else(own, str::to_owned));
        Ok(Self {
            listener,
            https,
            url,
            shared: Box::new(shared),
            cluster_tls: config.upstream.tls.clone(),
            shows_certificate: matches!(config.logins, Logins::None),
        })
    }

    /// Uses the cluster's own schema registry, under each user's login.
    #[doc(hidden)]
    pub fn with_registry(self, url: &str) -> Result<Self, StartError> {
        self.with_registry_options(RegistryOptions::of_cluster(url))
    }

    pub(crate) fn with_registry_options(mut self, options: RegistryOptions) -> Result<Self, StartError> {
        self.shared.registry = options.open(self.cluster_tls.clone(), self.shows_certificate)?;
        Ok(self)
    }

    /// What to open in a browser.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Serves until `stop` is cancelled, which cuts every connection.
    pub fn serve(self, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let mut acceptor =
            Acceptor::shared("console_connections", self.listener, CONNECTIONS_MAX, stop.clone());
        if let Some(tls) = self.https {
            acceptor = acceptor.with_tls(tls, Speaks::ToAnybody);
        }
        let shared = Arc::<Shared>::from(self.shared);
        let router = routes::router(&shared);
        Box::pin(async move {
            let accept = async {
                loop {
                    let (connection, peer) = acceptor.accept().await;
                    tokio::spawn(serve_connection(connection, peer.ip(), router.clone()));
                }
            };
            let sweep = async {
                loop {
                    tokio::time::sleep(SWEEP_INTERVAL).await;
                    shared.sessions.expire(shared.monotonic());
                }
            };
            tokio::select! {
                () = accept => {}
                () = sweep => {}
                () = stop.cancelled() => {}
            }
        })
    }
}

async fn serve_connection(connection: Connection, peer: IpAddr, router: Router) {
    let other_end = connection.peer().clone();
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer);
        request.extensions_mut().insert(other_end.clone());
        router.clone().oneshot(request)
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_headers(HEADERS_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(connection), service);
    if let Err(error) = served.await {
        tracing::debug!(%error, "a connection to the console ended");
    }
}

fn warn_of_exposure(config: &Config, address: SocketAddr, shared: &Shared) {
    if address.ip().is_loopback() {
        return;
    }
    if !matches!(config.logins, Logins::Required { .. }) {
        tracing::warn!(%address, "anyone who can reach the console can use it, unless the cluster requires authentication");
    } else if !shared.site.is_encrypted() {
        tracing::warn!(%address, "credentials are sent to the console unencrypted: set --https-dir, or set --url to a TLS proxy");
    }
}
