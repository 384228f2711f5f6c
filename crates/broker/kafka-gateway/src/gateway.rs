//! Listeners, and the connections they accept.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use semel_kafka_wire::ApiKey;
use semel_node::transport::net::{accept_backoff, is_connection_error};
use semel_runtime::{critical, metrics::Registry};
use semel_tls::{Socket, Speaks, Tls};
use tokio::{net::TcpListener, sync::watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    api_versions,
    backend::{ApiRange, Backend, ConnectionInfo},
    config::{Config, ConfigError, ListenerConfig},
    connection::{Closed, Connection},
    gate::Gate,
    limits::{ConnectionLimits, Permit},
    metrics::Metrics,
    pool::Pool,
    users::Users,
};

/// The longest that a new connection waits for the rates of connections, as in Kafka.
const ADMISSION_DELAY_MAX: Duration = Duration::from_secs(1);

/// What a listener asks of its clients; by default nothing.
#[derive(Default)]
pub struct Security {
    /// TLS. Fetches are then read into memory, not sent by `sendfile`.
    pub tls: Option<(Tls, Speaks)>,
    /// SASL, and the users of certificates; without it every client is anonymous. The backend must name SaslHandshake and
    /// SaslAuthenticate among its APIs; it never gets them.
    pub users: Option<Arc<dyn Users>>,
}

/// A bound listener.
pub struct Listening {
    name: Arc<str>,
    listener: TcpListener,
    security: Security,
}

impl Listening {
    /// A listener that was bound elsewhere.
    #[must_use]
    pub fn new(name: &str, listener: TcpListener) -> Self {
        Self { name: name.into(), listener, security: Security::default() }
    }

    /// The same, for clients that pass `security` only.
    #[must_use]
    pub fn secured(self, security: Security) -> Self {
        Self { security, ..self }
    }

    /// Its configured name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Where it is bound. Errors: the system's.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// Binds a listener; clients wait in the kernel's queue until [`Gateway::serve`].
///
/// Errors: the address is in use or isn't one of this host; the message names it.
pub async fn bind(config: &ListenerConfig) -> io::Result<Listening> {
    Ok(Listening::new(&config.name, semel_node::transport::net::bind(&config.bind).await?))
}

/// The Kafka front door of one node.
pub struct Gateway<B> {
    shared: Arc<Shared<B>>,
}

/// What all connections have in common.
pub(crate) struct Shared<B> {
    pub(crate) config: Config,
    pub(crate) backend: B,
    pub(crate) metrics: Metrics,
    pub(crate) pool: Arc<Pool>,
    /// What ApiVersions shows, by key.
    pub(crate) apis: Vec<ApiRange>,
    limits: ConnectionLimits,
    is_closed: watch::Sender<bool>,
    next_id: AtomicU64,
}

impl<B> Shared<B> {
    /// Whether the backend answers this version of this API.
    pub(crate) fn serves(&self, key: ApiKey, version: i16) -> bool {
        self.apis
            .binary_search_by_key(&key, |api| api.key)
            .is_ok_and(|index| (self.apis[index].min..=self.apis[index].max).contains(&version))
    }
}

impl<B: Backend> Gateway<B> {
    /// Errors: [`ConfigError`].
    pub fn new(config: Config, backend: B, registry: &Registry) -> Result<Self, ConfigError> {
        let limits = ConnectionLimits::new(config.connections_max, config.connections_per_ip_max);
        Self::with_limits(config, limits, backend, registry)
    }

    /// As [`new`](Self::new), with limits that the caller may change, in place of those in `config`.
    pub fn with_limits(
        config: Config,
        limits: ConnectionLimits,
        backend: B,
        registry: &Registry,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let apis = api_versions::advertised(backend.apis());
        let pool = Arc::new(Pool::new(config.request_bytes_max));
        let metrics = Metrics::new(registry, &apis);
        let (memory, of_pool) = (metrics.request_memory.clone(), pool.clone());
        registry.on_scrape(move || memory.set(i64::try_from(of_pool.used()).unwrap_or(i64::MAX)));
        Ok(Self {
            shared: Arc::new(Shared {
                limits,
                config,
                backend,
                metrics,
                pool,
                apis,
                is_closed: watch::Sender::new(false),
                next_id: AtomicU64::new(1),
            }),
        })
    }

    /// While this is true, every connection is closed at once.
    #[must_use]
    pub fn closing_switch(&self) -> watch::Sender<bool> {
        self.shared.is_closed.clone()
    }

    /// Serves clients of `listeners` until `stop` is cancelled; then accepts and reads no more, lets the requests in
    /// flight be answered for at most the configured grace, and closes. When this ends, or is dropped, every
    /// connection is closed or about to be.
    ///
    /// Gives the number of connections that had to be cut. Errors: [`ConfigError::SameName`].
    pub async fn serve(
        self,
        listeners: Vec<Listening>,
        stop: CancellationToken,
    ) -> Result<usize, ConfigError> {
        for (index, listening) in listeners.iter().enumerate() {
            if listeners[..index].iter().any(|earlier| earlier.name == listening.name) {
                return Err(ConfigError::SameName { name: listening.name.to_string() });
            }
        }
        // Dropping this future must end its connections, which are tasks of their own.
        let cut = CancellationToken::new();
        let guard = cut.clone().drop_guard();
        let (tasks, connections) = (TaskTracker::new(), TaskTracker::new());
        for listening in listeners {
            let accepting =
                accept(self.shared.clone(), listening, stop.clone(), cut.clone(), connections.clone());
            // A dropped `serve` must not leave listeners open either.
            let cut = cut.clone();
            tasks.spawn(async move {
                tokio::select! {
                    () = critical::task("kafka listener", accepting) => {}
                    () = cut.cancelled() => {}
                }
            });
        }
        tasks.close();
        stop.cancelled().await;
        tasks.wait().await;
        connections.close();
        let grace = self.shared.config.stop_grace;
        let left = match tokio::time::timeout(grace, connections.wait()).await {
            Ok(()) => 0,
            Err(_) => connections.len(),
        };
        drop(guard);
        connections.wait().await;
        if left > 0 {
            tracing::warn!(
                connections = left,
                ?grace,
                "requests still in flight after the grace period, closing connections"
            );
        }
        Ok(left)
    }
}

async fn accept<B: Backend>(
    shared: Arc<Shared<B>>,
    listening: Listening,
    stop: CancellationToken,
    cut: CancellationToken,
    connections: TaskTracker,
) {
    let Listening { name, listener, security } = listening;
    let mut failures = 0_u32;
    let has_logins =
        security.tls.is_some() || security.users.as_ref().is_some_and(|users| users.policy().requires_sasl);
    let (cut_all, mut cut_present, mut is_closed) = (&cut, cut.child_token(), shared.is_closed.subscribe());
    loop {
        let cut = cut_present.child_token();
        let accepted = async {
            let (stream, peer) = listener.accept().await?;
            // Over the bound it waits here, and those behind it in the kernel's queue. Not before `accept`: a quiet
            // listener would hold a place that another one needs.
            let permit = shared.limits.admit(peer.ip(), has_logins, cut.clone()).await;
            io::Result::Ok((stream, peer, permit))
        };
        let result = tokio::select! {
            () = stop.cancelled() => return,
            _ = is_closed.changed() => {
                if *is_closed.borrow() {
                    std::mem::replace(&mut cut_present, cut_all.child_token()).cancel();
                }
                continue;
            }
            result = accepted => result,
        };
        match result {
            Ok(_) if *is_closed.borrow() => {}
            Ok((stream, peer, permit)) => {
                failures = 0;
                shared.metrics.accepted.inc();
                let Some((permit, seat)) = permit else {
                    shared.metrics.refused.inc();
                    tracing::info!(%peer, listener = &*name, "connection refused: max.connections.per.ip is reached");
                    continue;
                };
                let delay = shared.backend.admit(peer.ip());
                if !delay.is_zero() {
                    shared.metrics.throttled.inc();
                }
                if delay > ADMISSION_DELAY_MAX {
                    tracing::info!(%peer, listener = &*name, "connection refused: the rate of new connections is exceeded");
                    continue;
                }
                let info = Arc::new(ConnectionInfo {
                    id: shared.next_id.fetch_add(1, Ordering::Relaxed),
                    peer,
                    listener: name.clone(),
                });
                // Answers are written whole; Nagle's algorithm would only hold back their last packet.
                if let Err(error) = stream.set_nodelay(true) {
                    tracing::debug!(peer = %info.peer, %error, "cannot set TCP_NODELAY");
                }
                let socket = Socket::accepted(stream, security.tls.as_ref());
                let gate = Gate::new(&security, info.clone(), shared.metrics.logins.clone());
                let connection =
                    Connection::new(shared.clone(), socket, gate, seat, info.clone(), stop.clone(), cut);
                connections.spawn(serve_one(shared.clone(), connection, info, permit, delay));
            }
            Err(error) if is_connection_error(&error) => {}
            Err(error) => {
                failures = failures.saturating_add(1);
                if failures == 1 {
                    tracing::warn!(%error, listener = &*name, "cannot accept connections");
                }
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(accept_backoff(failures)) => {}
                }
            }
        }
    }
}

async fn serve_one<B: Backend>(
    shared: Arc<Shared<B>>,
    mut connection: Connection<B>,
    info: Arc<ConnectionInfo>,
    permit: Permit,
    delay: Duration,
) {
    let counted = Counted::new(&shared, permit);
    // Here and not in the acceptor, so that one address over its rate keeps no other waiting.
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    tracing::debug!(connection = info.id, peer = %info.peer, listener = &*info.listener, "connected");
    let closed = std::future::poll_fn(|cx| connection.poll(cx)).await;
    if let Closed::Stopped = closed {
        connection.linger().await;
    }
    drop(connection);
    shared.backend.closed(&info);
    drop(counted);
    shared.metrics.closed.with_label_values(&[closed.label()]).inc();
    closed.log(&info);
}

/// A connection as the gauge and the limits count it, until this is dropped.
struct Counted<B> {
    shared: Arc<Shared<B>>,
    _permit: Permit,
}

impl<B> Counted<B> {
    fn new(shared: &Arc<Shared<B>>, permit: Permit) -> Self {
        shared.metrics.connections.inc();
        Self { shared: shared.clone(), _permit: permit }
    }
}

impl<B> Drop for Counted<B> {
    fn drop(&mut self) {
        self.shared.metrics.connections.dec();
    }
}
