//! From an HTTP request to a call of the service, and back.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    StatusCode,
    body::Incoming,
    header::{self, HeaderName, HeaderValue},
    http::request::Parts,
};
use semel_access::Authorizer;
use semel_budget::{Budget, Principal, buffer_bytes};
use semel_metadata::access::AccessControl;
use semel_metrics::Registry;
use semel_subjects::{HttpRequest, Request, Response};
use semel_transport::grpc::Peer;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{body, origin::OriginPolicy};
use crate::{
    Config,
    logins::{Logins, Presented},
    metrics::Metrics,
    service::{Call, Service},
    store::Store,
    workers,
};

/// From a request's head to that of its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// What a request is counted as besides its body. This bounds the changes that continue after their clients have disconnected.
const REQUEST_BYTES: usize = 16 << 10;

pub(super) struct Handler {
    pub(super) service: Arc<Service>,
    logins: Logins,
    origins: OriginPolicy,
    request_bytes: Budget,
    metrics: Metrics,
}

/// The other end of a connection.
pub(super) struct Client {
    pub(super) peer: Peer,
    pub(super) address: SocketAddr,
    pub(super) disconnect: CancellationToken,
}

/// What has become known about a request, however it ends.
struct Attribution {
    principal: Principal,
    operation: &'static str,
}

impl Handler {
    pub(super) fn new(config: Config, bound: SocketAddr, registry: &Registry) -> Self {
        let metrics = Metrics::new(registry);
        let store = Store::new(&config, metrics.clone());
        let authorizer = Authorizer::new(registry, AccessControl::of_file(&config.settings));
        let checks_host = bound.ip().is_loopback() && config.encryption.certificates().is_none();
        Self {
            logins: Logins::new(&store.cluster, &config.encryption),
            service: Arc::new(Service::new(store, authorizer)),
            origins: OriginPolicy { allowed_hosts: config.allowed_hosts, checks_host },
            request_bytes: Budget::new("registry_request_bytes", buffer_bytes()),
            metrics,
        }
    }

    pub(super) async fn respond(
        &self,
        client: &Client,
        request: hyper::Request<Incoming>,
    ) -> hyper::Response<Full<Bytes>> {
        let (started, (head, mut unread)) = (Instant::now(), request.into_parts());
        let deadline = started + REQUEST_TIMEOUT;
        let mut known = Attribution { principal: Principal::Unauthenticated, operation: "unknown" };
        let (Ok(response) | Err(response)) =
            by(deadline, self.serve(client, &head, &mut unread, deadline, &mut known)).await;
        if !head.headers.contains_key(header::EXPECT) {
            body::discard(unread).await;
        }
        let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        self.metrics.requests.with_label_values(&[known.operation, status.as_str()]).inc();
        self.metrics
            .request_seconds
            .with_label_values(&[known.operation])
            .observe(started.elapsed().as_secs_f64());
        let memory = self.service.response_bytes.of(known.principal);
        encode(&head, status, body::charged(response.body, &memory, client.disconnect.clone()))
    }

    async fn serve(
        &self,
        client: &Client,
        head: &Parts,
        unread: &mut Incoming,
        deadline: Instant,
        known: &mut Attribution,
    ) -> Result<Response, Response> {
        self.origins.check(&head.headers)?;
        let store = &self.service.store;
        // The cause is only logged: the caller is not authenticated yet.
        if !store.cluster.has_caught_up() && store.current().await.is_err() && !store.cluster.has_caught_up()
        {
            return Err(Response::error(503, 50001, "the registry has not reached a controller yet"));
        }
        let presented = Presented {
            headers: &head.headers,
            certificate_subject: client.peer.certificate_subject(),
            address: client.address,
        };
        let caller = self.logins.authenticate(&store.cluster.image(), &presented).await?;
        known.principal = caller.principal();
        client.peer.belongs_to(caller.principal());

        let memory = self.request_bytes.of(caller.principal());
        let admitted = memory.acquire(REQUEST_BYTES).await;
        let (bytes, buffered) = body::read(unread, &memory).await?;
        let request = if bytes.is_empty() {
            parse(head, &bytes)?
        } else {
            let head = head.clone();
            workers::run(&known.principal, move || parse(&head, &bytes)).await??
        };
        known.operation = request.name();
        let target = head.uri.path_and_query().map_or("", |target| target.as_str());
        let summary =
            format!("{} {}", head.method, semel_input::escaped(&target[..target.floor_char_boundary(1024)]));
        let call = Arc::new(Call { caller, request, summary });
        if !call.request.writes() {
            return self.service.serve(&call).await;
        }
        // A client must not keep its change out of the audit log by disconnecting.
        let service = self.service.clone();
        let changed = tokio::spawn(async move {
            let _memory = (admitted, buffered);
            by(deadline, service.serve(&call)).await.inspect_err(|response| {
                tracing::warn!(by = ?call.caller.to_string(), request = call.summary, error = response.body, "a schema registry change was not confirmed");
            })
        });
        changed.await.map_err(workers::internal_error)?
    }
}

async fn by(
    deadline: Instant,
    work: impl Future<Output = Result<Response, Response>>,
) -> Result<Response, Response> {
    let timed_out = |_| {
        Response::error(503, 50002, "the request timed out; a requested change may still have been applied")
    };
    timeout_at(deadline, work).await.map_err(timed_out)?
}

fn parse(head: &Parts, body: &[u8]) -> Result<Request, Response> {
    Request::parse(HttpRequest {
        method: head.method.as_str(),
        path: head.uri.path(),
        query: head.uri.query().unwrap_or_default(),
        content_type: text_of(head, header::CONTENT_TYPE),
        body,
    })
}

fn encode(request: &Parts, status: StatusCode, body: Bytes) -> hyper::Response<Full<Bytes>> {
    let mut response = hyper::Response::new(Full::new(body));
    *response.status_mut() = status;
    let mut set = |name, value| drop(response.headers_mut().insert(name, HeaderValue::from_static(value)));
    set(header::CONTENT_TYPE, semel_subjects::content_type(text_of(request, header::ACCEPT)));
    // The CLI sends the cluster's login only to a registry that identifies itself.
    set(header::SERVER, crate::process::NAME);
    set(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    set(header::CACHE_CONTROL, "no-store");
    match status {
        StatusCode::UNAUTHORIZED => set(header::WWW_AUTHENTICATE, r#"Basic realm="Semel", charset="UTF-8""#),
        StatusCode::SERVICE_UNAVAILABLE => set(header::RETRY_AFTER, "1"),
        _ => {}
    }
    response
}

fn text_of(head: &Parts, name: HeaderName) -> Option<&str> {
    head.headers.get(name)?.to_str().ok()
}
