//! From an HTTP request to a call of the service, and back.

use std::{sync::Arc, time::Duration};

use axum::{
    body::Body,
    http::{HeaderName, HeaderValue, Method, StatusCode, header, request::Parts},
};
use semel_metadata::access::AccessControl;
use semel_node::{
    access::Authorizer,
    transport::http::{self, BodyError, Client, Listener, OriginError, OriginPolicy, RequestBody},
};
use semel_runtime::{
    budget::{Budget, Principal, buffer_bytes},
    metrics::Registry,
};
use semel_schema::subjects::{BODY_BYTES_MAX, HttpRequest, Request, Response};
use tokio::time::{Instant, timeout_at};

use crate::{
    Config,
    logins::Logins,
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

/// What has become known about a request, however it ends.
struct Attribution {
    principal: Principal,
    operation: &'static str,
}

#[tonic::async_trait]
impl http::Handler for Handler {
    async fn respond(&self, client: &Client, request: axum::extract::Request) -> axum::response::Response {
        let (started, (head, body)) = (Instant::now(), request.into_parts());
        let mut unread = RequestBody::new(body, &head.headers, BODY_BYTES_MAX);
        let deadline = started + REQUEST_TIMEOUT;
        let mut known = Attribution { principal: Principal::Unauthenticated, operation: "unknown" };
        let (Ok(response) | Err(response)) =
            by(deadline, self.serve(client, &head, &mut unread, deadline, &mut known)).await;
        unread.discard().await;
        let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        self.metrics.requests.with_label_values(&[known.operation, status.as_str()]).inc();
        self.metrics
            .request_seconds
            .with_label_values(&[known.operation])
            .observe(started.elapsed().as_secs_f64());
        let memory = self.service.response_bytes.of(known.principal);
        encode(&head, status, client.charged(response.body.into_bytes(), &memory).into())
    }
}

impl Handler {
    pub(super) fn new(config: Config, listener: &Listener, registry: &Registry) -> Self {
        let metrics = Metrics::new(registry);
        let store = Store::new(&config, metrics.clone());
        let authorizer = Authorizer::new(registry, AccessControl::of_file(&config.settings));
        Self {
            logins: Logins::new(&store.cluster, &config.encryption),
            service: Arc::new(Service::new(store, authorizer)),
            origins: OriginPolicy {
                is_encrypted: listener.is_encrypted(),
                // Its clients on a network have never had to list their names for it.
                serves_unlisted_hosts: !listener.address().ip().is_loopback(),
                origin_hosts: config.allowed_hosts.clone(),
                allowed_hosts: config.allowed_hosts,
                public_origin: None,
            },
            request_bytes: Budget::new("registry_request_bytes", buffer_bytes()),
            metrics,
        }
    }

    async fn serve(
        &self,
        client: &Client,
        head: &Parts,
        unread: &mut RequestBody,
        deadline: Instant,
        known: &mut Attribution,
    ) -> Result<Response, Response> {
        // Other sites may link to a schema.
        if head.method == Method::GET && head.headers.get("sec-fetch-dest").is_some_and(|to| to == "document")
        {
            self.origins.check_host(&head.headers).map_err(forbidden)?;
        } else {
            self.origins.check(&head.headers).map_err(forbidden)?;
        }
        let store = &self.service.store;
        // The cause is only logged: the caller is not authenticated yet.
        if !store.cluster.has_caught_up() && store.current().await.is_err() && !store.cluster.has_caught_up()
        {
            return Err(Response::error(503, 50001, "the registry has not reached a controller yet"));
        }
        let caller = self.logins.authenticate(&store.cluster.image(), client, &head.headers).await?;
        known.principal = caller.principal();
        client.peer.belongs_to(caller.principal());

        let memory = self.request_bytes.of(caller.principal());
        let admitted = memory.acquire(REQUEST_BYTES).await;
        let mut buffered = memory.charge(0);
        let bytes = unread.read(&mut buffered).await.map_err(unreadable)?;
        let request = if bytes.is_empty() {
            parse(head, &bytes)?
        } else {
            let head = head.clone();
            workers::run(&known.principal, move || parse(&head, &bytes)).await??
        };
        known.operation = request.name();
        let target = head.uri.path_and_query().map_or("", |target| target.as_str());
        let summary = format!(
            "{} {}",
            head.method,
            semel_model::input::escaped(&target[..target.floor_char_boundary(1024)])
        );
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
    timeout_at(deadline, work).await.map_err(|_| timed_out())?
}

fn timed_out() -> Response {
    Response::error(503, 50002, "the request timed out; a requested change may still have been applied")
}

fn forbidden(error: OriginError) -> Response {
    let message = match error {
        OriginError::Host(_) | OriginError::Malformed("Host") => {
            "the Host header is not allowed: use localhost or an IP address, or add the name to rest.allowed-hosts"
        }
        OriginError::CrossOrigin | OriginError::Malformed(_) => {
            "requests from web pages are not allowed, unless their host is in rest.allowed-hosts"
        }
    };
    Response::error(403, 403, message)
}

fn unreadable(error: BodyError) -> Response {
    match error {
        BodyError::TooLarge(_) => Response::error(413, 413, error.to_string()),
        BodyError::TimedOut => timed_out(),
        BodyError::OutOfMemory => Response::error(503, 503, error.to_string()),
        BodyError::Broken(_) => Response::error(400, 400, error.to_string()),
    }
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

fn encode(request: &Parts, status: StatusCode, body: Body) -> axum::response::Response {
    let mut response = axum::response::Response::new(body);
    *response.status_mut() = status;
    let mut set = |name, value| drop(response.headers_mut().insert(name, HeaderValue::from_static(value)));
    set(header::CONTENT_TYPE, semel_schema::subjects::content_type(text_of(request, header::ACCEPT)));
    // The CLI sends the cluster's login only to a registry that identifies itself.
    set(header::SERVER, crate::process::NAME);
    set(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    set(header::CACHE_CONTROL, "no-store");
    match status {
        StatusCode::UNAUTHORIZED => set(header::WWW_AUTHENTICATE, http::BASIC_CHALLENGE),
        StatusCode::SERVICE_UNAVAILABLE => set(header::RETRY_AFTER, "1"),
        _ => {}
    }
    response
}

fn text_of(head: &Parts, name: HeaderName) -> Option<&str> {
    head.headers.get(name)?.to_str().ok()
}
