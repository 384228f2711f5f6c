//! The gRPC server of a process.

use std::{convert::Infallible, future::Future, sync::Arc, time::Duration};

use axum::response::IntoResponse;
use semel_metadata::{
    ClusterImage,
    config::{
        StaticConfigs,
        broker::{SEMEL_GRPC_KEEPALIVE_INTERVAL_MS, SEMEL_GRPC_KEEPALIVE_TIMEOUT_MS},
        resolve_broker,
    },
};
use semel_model::BrokerId;
use semel_proto::{
    availability_v1::ping_service_server::PingServiceServer,
    internal::v1::process_probe_service_server::ProcessProbeServiceServer,
};
use semel_runtime::{budget::Budget, health::Health, metrics::Registry};
use tokio::{net::TcpListener, sync::Notify};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{
    body::Body,
    codegen::{Service, http::Request},
    server::NamedService,
    service::{Routes, RoutesBuilder},
};
use tonic_health::{ServingStatus, server::HealthReporter};
use tower::{Layer as _, util::MapResponse};

use semel_runtime::budget::memory;

use super::{
    admission::Admit,
    authenticate::{Authenticate, LoginVerifier},
    observe::ObserveLayer,
};
use crate::transport::net::Acceptor;

/// Of a request to health or reflection, which need no login.
pub(super) const PUBLIC_MESSAGE_BYTES_MAX: usize = 8 << 10;

/// The memory of an idle connection.
const CONNECTION_BYTES: usize = 20 << 10;

/// How a gRPC server behaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerConfig {
    /// The most connections at a time; further ones wait to be accepted. Default: a tenth of the limit of open files, and at least
    /// 4096, as far as the memory allows.
    pub connections_max: usize,
    /// The most streams a client may have open on one connection. Default 65,536: a reader may have one for each partition.
    pub streams_per_connection_max: u32,
    /// The most requests and streams of all connections; further ones are refused with `RESOURCE_EXHAUSTED`. Default
    /// 262,144. One user may have a quarter.
    pub in_flight_max: usize,
    /// How often a silent connection is probed. Default 10 s.
    pub keepalive_interval: Duration,
    /// How long a probe may stay unanswered before the connection is closed. Default 10 s.
    pub keepalive_timeout: Duration,
    /// How long requests may go on after the stop; connections that are open then are cut. Default 5 s.
    pub stop_grace: Duration,
}

impl Default for ServerConfig {
    fn default() -> Self {
        let by_files = usize::try_from(semel_runtime::raise_open_files() / 10).unwrap_or(usize::MAX);
        Self {
            connections_max: memory::GRPC_CONNECTIONS
                .entries(CONNECTION_BYTES, by_files.clamp(4096, 1 << 20)),
            streams_per_connection_max: 65_536,
            in_flight_max: 262_144,
            keepalive_interval: Duration::from_secs(10),
            keepalive_timeout: Duration::from_secs(10),
            stop_grace: Duration::from_secs(5),
        }
    }
}

impl ServerConfig {
    /// The defaults, with the keepalive of a node's own settings.
    #[must_use]
    pub fn of_node(settings: &StaticConfigs) -> Self {
        // These settings cannot be changed in the metadata, so no image or id is needed.
        let settings = resolve_broker(&ClusterImage::new(), BrokerId(0), settings);
        Self {
            keepalive_interval: settings.millis(SEMEL_GRPC_KEEPALIVE_INTERVAL_MS).duration(),
            keepalive_timeout: settings.millis(SEMEL_GRPC_KEEPALIVE_TIMEOUT_MS).duration(),
            ..Self::default()
        }
    }
}

/// Why a gRPC server can't serve.
#[derive(Debug, thiserror::Error)]
pub enum GrpcError {
    /// The descriptors compiled into this binary can't be offered for reflection. A start does not find that out: a caller of
    /// reflection is told.
    #[error("cannot build gRPC reflection")]
    Reflection(#[source] tonic_reflection::server::Error),
    /// The server failed as a whole.
    #[error("gRPC server failed")]
    Serve(#[source] tonic::transport::Error),
}

/// A gRPC server being put together: services, then [`Server::serve`]. Health and reflection come by themselves.
pub struct Server {
    config: ServerConfig,
    health: Health,
    registry: Registry,
    routes: RoutesBuilder,
    names: Vec<&'static str>,
    verifier: Option<Arc<dyn LoginVerifier>>,
    disconnects: Arc<Notify>,
}

impl Server {
    /// Without services.
    #[must_use]
    pub fn new(config: ServerConfig, registry: &Registry, health: &Health) -> Self {
        Self {
            config,
            health: health.clone(),
            registry: registry.clone(),
            routes: Routes::builder(),
            names: Vec::new(),
            verifier: None,
            disconnects: Arc::default(),
        }
    }

    /// Lets clients log in. Without it a closed node serves nodes only.
    #[must_use]
    pub fn verify_logins_by(self, verifier: Arc<dyn LoginVerifier>) -> Self {
        Self { verifier: Some(verifier), ..self }
    }

    /// Closes all connections whenever the waiters of `disconnects` are notified.
    #[must_use]
    pub fn disconnecting_on(self, disconnects: Arc<Notify>) -> Self {
        Self { disconnects, ..self }
    }

    /// Adds a generated service. Its decode limit is its own: see [`MESSAGE_BYTES_MAX`](super::MESSAGE_BYTES_MAX).
    #[must_use]
    pub fn add_service<S>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Error = Infallible> + NamedService + Clone + Send + Sync + 'static,
        S::Response: IntoResponse,
        S::Future: Send + 'static,
    {
        self.routes.add_service(service);
        self.names.push(S::NAME);
        self
    }

    /// Serves on `listener` until `stop` is cancelled and the open requests are done, for at most the configured
    /// grace longer. When this ends, or is dropped, no connection is left.
    ///
    /// Errors: [`GrpcError`].
    pub fn serve(
        self,
        listener: TcpListener,
        stop: CancellationToken,
    ) -> impl Future<Output = Result<(), GrpcError>> + Send {
        let Self { config, health, registry, mut routes, names, verifier, disconnects } = self;
        let cut = CancellationToken::new();
        let mut acceptor =
            Acceptor::shared("grpc_connections", listener, config.connections_max, cut.child_token())
                .for_grpc();
        let guard = cut.clone().drop_guard();
        semel_runtime::boxed(async move {
            let _guard = guard;
            let (reporter, health_service) = tonic_health::server::health_reporter();
            routes.add_service(health_service.max_decoding_message_size(PUBLIC_MESSAGE_BYTES_MAX));
            routes.add_service(ProcessProbeServiceServer::new(super::probe::ProcessProbe));
            routes.add_service(PingServiceServer::new(super::probe::ProcessProbe));
            super::reflection::add_to(&mut routes, PUBLIC_MESSAGE_BYTES_MAX);

            let calls = Budget::new("grpc_calls", config.in_flight_max.div_ceil(4));
            let identity = crate::identity::node::own();
            let routes =
                MapResponse::new(routes.routes().prepare(), super::encoded::put_in_place as fn(_) -> _);
            let inner = Admit { inner: routes, calls, is_closed: identity.is_closed() };
            let service = ObserveLayer::new(&registry, config.in_flight_max).layer(Authenticate {
                inner,
                identity,
                verifier,
            });
            let server = async {
                let connections = TaskTracker::new();
                loop {
                    let connection = tokio::select! {
                        biased;
                        () = stop.cancelled() => break,
                        () = disconnects.notified() => {
                            acceptor.cut_and_go_on(cut.child_token());
                            continue;
                        }
                        connection = acceptor.next() => connection,
                    };
                    connections.spawn(super::connection::serve(
                        connection,
                        service.clone(),
                        config.clone(),
                        stop.child_token(),
                    ));
                }
                // New clients are refused at once, instead of waiting in the kernel's queue.
                drop(acceptor);
                connections.close();
                connections.wait().await;
            };
            let cutting = async {
                stop.cancelled().await;
                tokio::time::sleep(config.stop_grace).await;
                // Streams that never end by themselves (watches, replication) hold their connections open.
                cut.cancel();
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = server => Ok(()),
                () = cutting => Ok(()),
                () = mirror(health, reporter, names) => Ok(()),
            }
        })
    }
}

/// Keeps the gRPC health service (of the whole server, and of each service) at what [`Health`] says; never ends.
async fn mirror(health: Health, reporter: HealthReporter, names: Vec<&'static str>) {
    let mut changes = health.subscribe();
    loop {
        let status = if changes.borrow_and_update().is_ready() {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        };
        for name in names.iter().copied().chain([""]) {
            reporter.set_service_status(name, status).await;
        }
        if changes.changed().await.is_err() {
            // `health` above owns the sender, so this is not reached; ending here would stop the server.
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tonic::Code;
    use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
    use tonic_reflection::pb::v1::{
        ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
        server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
    };

    use super::*;
    use crate::transport::grpc::{Channel, ChannelConfig, channel};

    struct Running {
        address: SocketAddr,
        registry: Registry,
        health: Health,
        stop: CancellationToken,
        task: tokio::task::JoinHandle<Result<(), GrpcError>>,
    }

    async fn start(config: ServerConfig) -> Running {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (registry, health, stop) = (Registry::new(), Health::new(), CancellationToken::new());
        let task = tokio::spawn(Server::new(config, &registry, &health).serve(listener, stop.clone()));
        Running { address, registry, health, stop, task }
    }

    fn connect(address: SocketAddr) -> Channel {
        channel(&address.to_string(), &ChannelConfig::default()).unwrap()
    }

    fn whole() -> HealthCheckRequest {
        HealthCheckRequest { service: String::new() }
    }

    #[tokio::test]
    async fn health_follows_and_requests_are_counted() {
        let server = start(ServerConfig::default()).await;
        let mut client = HealthClient::new(connect(server.address));
        let mut watch = client.watch(whole()).await.unwrap().into_inner();
        let part = server.health.component("log");
        part.ready();
        let mut seen = 0;
        while seen != 1 {
            seen = watch.message().await.unwrap().unwrap().status;
        }
        assert_eq!(client.check(whole()).await.unwrap().into_inner().status, 1);
        let missing = HealthCheckRequest { service: "no.such.Service".to_owned() };
        assert_eq!(client.check(missing).await.unwrap_err().code(), Code::NotFound);

        // The server may count a moment after the client has its answer.
        let mut text = String::new();
        for _ in 0..1000 {
            text = server.registry.encode();
            if text.contains("code=\"NotFound\"") && text.contains("code=\"Ok\"") {
                break;
            }
            tokio::task::yield_now().await;
        }
        let line = "semel_grpc_requests_total{code=\"Ok\",method=\"grpc.health.v1.Health/Check\"} 1";
        assert!(text.contains(line), "{text}");
        assert!(text.contains("semel_grpc_requests_in_flight 1"), "the watch is open: {text}");
    }

    #[tokio::test]
    async fn a_stop_cuts_streams_that_do_not_end() {
        let config = ServerConfig { stop_grace: Duration::from_millis(20), ..ServerConfig::default() };
        let server = start(config).await;
        let mut client = HealthClient::new(connect(server.address));
        let mut watch = client.watch(whole()).await.unwrap().into_inner();
        watch.message().await.unwrap().unwrap();
        server.stop.cancel();
        tokio::time::timeout(Duration::from_secs(30), server.task).await.unwrap().unwrap().unwrap();
        assert!(watch.message().await.is_err());
        assert!(client.check(whole()).await.is_err());
    }

    #[tokio::test]
    async fn dropping_the_server_leaves_no_connection() {
        let server = start(ServerConfig::default()).await;
        let mut client = HealthClient::new(connect(server.address));
        let mut watch = client.watch(whole()).await.unwrap().into_inner();
        watch.message().await.unwrap().unwrap();
        server.task.abort();
        assert!(watch.message().await.is_err());
        assert!(client.check(whole()).await.is_err());
    }

    #[tokio::test]
    async fn requests_over_the_bound_are_refused() {
        let server = start(ServerConfig { in_flight_max: 1, ..ServerConfig::default() }).await;
        let mut client = HealthClient::new(connect(server.address));
        let watch = client.watch(whole()).await.unwrap();
        assert_eq!(client.check(whole()).await.unwrap_err().code(), Code::ResourceExhausted);
        drop(watch);
        let mut result = client.check(whole()).await;
        for _ in 0..1000 {
            if result.is_ok() {
                break;
            }
            tokio::task::yield_now().await;
            result = client.check(whole()).await;
        }
        assert!(result.is_ok(), "{result:?}");
    }

    #[tokio::test]
    async fn reflection_lists_the_services_and_unknown_methods_make_no_series() {
        let server = start(ServerConfig::default()).await;
        let mut client = ServerReflectionClient::new(connect(server.address));
        let request = ServerReflectionRequest {
            host: String::new(),
            message_request: Some(MessageRequest::ListServices(String::new())),
        };
        let mut answers =
            client.server_reflection_info(futures::stream::iter([request])).await.unwrap().into_inner();
        let Some(MessageResponse::ListServicesResponse(list)) =
            answers.message().await.unwrap().unwrap().message_response
        else {
            panic!("not a list of services");
        };
        assert!(list.service.iter().any(|service| service.name.starts_with("semel.v1.")), "{list:?}");

        let mut raw = tonic::client::Grpc::new(connect(server.address));
        raw.ready().await.unwrap();
        let path = "/made.up.Service/Call".parse().unwrap();
        let codec = tonic_prost::ProstCodec::<HealthCheckRequest, HealthCheckRequest>::default();
        let result = raw.unary(tonic::Request::new(whole()), path, codec).await;
        assert_eq!(result.unwrap_err().code(), Code::Unimplemented);
        assert!(!server.registry.encode().contains("made.up"));
    }
}
