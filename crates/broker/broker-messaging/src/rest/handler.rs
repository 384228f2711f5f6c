//! The steps of every request: its origin, its route, its login, its operation.

use axum::{extract::Request, response::Response};
use hyper::http::request::Parts;
use semel_broker_ops::{Origin, QuotaKind, RequestContext};
use semel_node::transport::http::{self, Client, OriginPolicy, RequestBody};
use semel_runtime::budget::{Budget, memory};
use serde_json::json;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::rest::{
    Backend,
    cors::{self, AllowedOrigin},
    event_id::EventId,
    events,
    headers::accepts_events,
    login::{LISTENER, Login},
    parameters::{Parameters, single_header},
    problem::Problem,
    publish, queues, read,
    request::ApiRequest,
    response::json_response,
    route::{OPENAPI, Operation},
};

pub(crate) struct Handler {
    backend: Backend,
    origins: OriginPolicy,
    allowed_origins: Vec<AllowedOrigin>,
    request_bytes: Budget,
    response_bytes: Budget,
    large_page_bytes: Budget,
    read_bytes: Budget,
    stop: CancellationToken,
}

enum Route {
    Preflight(Response),
    /// With the topic or queue in the path.
    Operation(Operation, String),
}

#[tonic::async_trait]
impl http::Handler for Handler {
    async fn respond(&self, client: &Client, request: Request) -> Response {
        let (started, (head, incoming)) = (Instant::now(), request.into_parts());
        let mut body = RequestBody::new(incoming, &head.headers, self.backend.messaging.message_bytes_max());
        let listed_origin = cors::listed_origin(&self.allowed_origins, &head.headers);
        let (name, result) = match self.route(&head, listed_origin.is_some()) {
            Ok(Route::Preflight(response)) => ("preflight", Ok(response)),
            Ok(Route::Operation(operation, name)) => {
                (operation.name(), self.serve(client, operation, name, &head, &mut body).await)
            }
            Err(problem) => ("unknown", Err(problem)),
        };
        body.discard().await;
        let mut response = result.unwrap_or_else(Problem::into_response);
        if let Some(origin) = listed_origin {
            cors::share_with(origin, &mut response);
        }
        let metrics = &self.backend.metrics;
        metrics.requests.with_label_values(&[name, response.status().as_str()]).inc();
        metrics.request_seconds.with_label_values(&[name]).observe(started.elapsed().as_secs_f64());
        response
    }
}

impl Handler {
    pub(crate) fn new(
        backend: Backend,
        origins: OriginPolicy,
        allowed_origins: Vec<AllowedOrigin>,
        stop: CancellationToken,
    ) -> Self {
        let largest_request = backend.messaging.message_bytes_max().saturating_mul(4);
        Self {
            origins,
            allowed_origins,
            request_bytes: Budget::new(
                "rest_request_bytes",
                memory::REST_REQUESTS.bytes(256 << 20).max(largest_request),
            ),
            response_bytes: Budget::of_memory(memory::REST_RESPONSES, 256 << 20),
            large_page_bytes: Budget::new("rest_large_page_bytes", super::cursor::PAGE_BYTES),
            read_bytes: Budget::of_memory(memory::REST_READS, 256 << 20),
            backend,
            stop,
        }
    }

    fn route(&self, head: &Parts, is_listed_origin: bool) -> Result<Route, Problem> {
        if is_listed_origin {
            self.origins.check_host(&head.headers)?;
            if let Some(response) = cors::preflight(head) {
                return Ok(Route::Preflight(response));
            }
        } else {
            self.origins.check(&head.headers)?;
        }
        Operation::of(head.method.as_str(), head.uri.path())
            .map(|(operation, name)| Route::Operation(operation, name))
    }

    async fn serve(
        &self,
        client: &Client,
        operation: Operation,
        name: String,
        head: &Parts,
        body: &mut RequestBody,
    ) -> Result<Response, Problem> {
        let parameters = Parameters::parse(head.uri.query().unwrap_or_default(), operation.parameters())?;
        let resumed = if operation == Operation::Read {
            EventId::of_request(&head.headers, &parameters)?
        } else {
            None
        };
        let admitted = self.admit(client, head, name, parameters);
        match operation {
            Operation::OpenApi => Ok(json_response(OPENAPI)),
            Operation::DescribeTopic => {
                let ApiRequest { call, name: topic, .. } = admitted.await?;
                let partitions = call.partition_count(&topic).await?;
                Ok(json_response(json!({ "topic": topic, "partitions": partitions }).to_string() + "\n"))
            }
            Operation::Read => {
                let read = async {
                    let request = admitted.await?;
                    let memory = self.read_bytes.of(request.call.principal());
                    read::serve(request, &head.headers, resumed.clone(), memory).await
                };
                match (Box::pin(read).await, &resumed) {
                    (Err(problem), Some(id)) if accepts_events(&head.headers) => {
                        events::refuse_resumption(id, problem)
                    }
                    (result, _) => result,
                }
            }
            Operation::Publish | Operation::PublishBatch => {
                let request = admitted.await?;
                let memory = self.request_bytes.of(request.call.principal());
                publish::serve(&request, operation, &head.headers, body, &memory).await
            }
            Operation::Queue(operation) => {
                let request = admitted.await?;
                let memory = self.request_bytes.of(request.call.principal());
                Box::pin(queues::serve(&request, operation, &head.headers, body, &memory)).await
            }
        }
    }

    async fn admit(
        &self,
        client: &Client,
        head: &Parts,
        name: String,
        parameters: Parameters,
    ) -> Result<ApiRequest, Problem> {
        let login = Login::of(&self.backend, client, &head.headers).await?;
        let user_agent = single_header(&head.headers, "User-Agent").ok().flatten().unwrap_or_default().into();
        let context = RequestContext {
            principal: login.user.clone(),
            is_node: false,
            host: Some(client.address),
            listener: LISTENER.into(),
            client_id: single_header(&head.headers, "Client-Id")?.unwrap_or_default().into(),
            // Leaders get its requests as gRPC calls.
            origin: Origin::Grpc { user_agent },
            granted_transactional_id: None,
        };
        client.peer.belongs_to(&context);
        let call = self.backend.messaging.direct(context)?;
        call.quotas().throttle(call.context(), QuotaKind::RequestTime).await;
        let response_memory = self.response_bytes.of(call.principal());
        let large_page_memory = self.large_page_bytes.of(call.principal());
        let (stop, client) = (self.stop.clone(), client.clone());
        Ok(ApiRequest { name, parameters, call, login, response_memory, large_page_memory, stop, client })
    }
}
