//! The listener, and the start of a console.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use semel_node::transport::{
    http::{Limits, Listener},
    net,
};
use semel_tls::{Speaks, Tls};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::{Config, Logins, routes, schemas::access::RegistryOptions, state::Shared};

/// The port of a console that is told no other.
pub const DEFAULT_PORT: u16 = 9390;
const LIMITS: Limits = Limits {
    connections_max: 1024,
    // A proxy that translates HTTP/2 may send each cookie in a separate header.
    headers_max: 512,
    stop_grace: Duration::ZERO,
    ..Limits::new("console_connections")
};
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
    listener: Listener,
    url: String,
    shared: Box<Shared>,
    cluster_tls: Option<semel_tls::Settings>,
    /// Whether all users act as the client certificate.
    shows_certificate: bool,
}

impl Console {
    /// Checks the configuration and binds the address.
    pub async fn bind(config: Config) -> Result<Self, StartError> {
        let socket = net::bind(&config.listen).await;
        Self::new(socket, &config, RegistryOptions::default())
    }

    /// As [`bind`](Self::bind), but where the port is taken it takes a free one of the same host.
    pub async fn bind_or_any_port(config: Config) -> Result<Self, StartError> {
        let socket = match (net::bind(&config.listen).await, config.listen.rsplit_once(':')) {
            (Err(_), Some((host, _))) => net::bind(&format!("{host}:0")).await,
            (bound, _) => bound,
        };
        Self::new(socket, &config, RegistryOptions::default())
    }

    pub(crate) fn new(
        socket: io::Result<TcpListener>,
        config: &Config,
        registry: RegistryOptions,
    ) -> Result<Self, StartError> {
        semel_runtime::budget::decoding::install();
        let socket = socket.map_err(StartError::Listen)?;
        let https = config.https_dir.clone().map(|dir| semel_tls::Settings { dir, server_name: None });
        let https = https.as_ref().map(Tls::load_listener).transpose()?.map(|tls| (tls, Speaks::ToAnybody));
        let listener = Listener::new(socket, https, LIMITS).map_err(StartError::Listen)?;
        let address = listener.address();
        let mut shared = Shared::new(config, address.port())?;
        warn_of_exposure(config, address, &shared);
        let scheme = if listener.is_encrypted() { "https" } else { "http" };
        let own = || match address.ip().is_unspecified() {
            true => format!("{scheme}://localhost:{}", address.port()),
            false => listener.url(),
        };
        let url = format!("{}/", shared.site.public_origin().map_or_else(own, str::to_owned));
        let cluster_tls = config.upstream.tls.clone();
        let shows_certificate = matches!(config.logins, Logins::None);
        shared.registry = registry.open(cluster_tls.clone(), shows_certificate)?;
        Ok(Self { listener, url, shared: Box::new(shared), cluster_tls, shows_certificate })
    }

    /// Uses the cluster's own schema registry, under each user's login.
    pub fn with_registry(mut self, url: &str) -> Result<Self, StartError> {
        let options = RegistryOptions::of_cluster(url);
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
        let shared = Arc::<Shared>::from(self.shared);
        let serving = self.listener.serve(Arc::new(routes::router(&shared)), stop);
        Box::pin(async move {
            let sweep = async {
                loop {
                    tokio::time::sleep(SWEEP_INTERVAL).await;
                    shared.sessions.expire(shared.monotonic());
                }
            };
            tokio::select! {
                () = serving => {}
                () = sweep => {}
            }
        })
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
