//! The steps of every request: its origin, its route, its login, its operation.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use axum::{body::Body, response::Response};
use bytes::Bytes;
use hyper::{
    body::Incoming,
    header::{self, HeaderValue},
    http::request::Parts,
};
use semel_broker_messaging::DirectCall;
use semel_broker_ops::{CLIENT_THREADS, Origin, QuotaKind, RequestContext};
use semel_budget::{Budget, Share, buffer_bytes};
use semel_transport::grpc::Peer;
use serde_json::json;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    Backend,
    body::{self, RequestBody},
    login::{LISTENER, Login},
    origin::OriginPolicy,
    parameters::{Parameters, single_header},
    problem::Problem,
    publish, read,
    route::{OPENAPI, Operation},
};

/// JSON of up to this size is parsed or written on a network thread.
const INLINE_BYTES_MAX: usize = 16 << 10;

pub(crate) struct Handler {
    backend: Backend,
    origins: OriginPolicy,
    request_bytes: Budget,
    response_bytes: Budget,
    read_bytes: Budget,
    pub(crate) stop: CancellationToken,
}

/// The other end of a connection.
pub(crate) struct Client {
    pub(crate) peer: Peer,
    pub(crate) address: SocketAddr,
    pub(crate) disconnect: CancellationToken,
    /// This user's further logins on the connection are not audited.
    pub(crate) first_user: OnceLock<Arc<str>>,
}

/// An authenticated request about a topic.
pub(crate) struct TopicRequest {
    pub(crate) topic: String,
    pub(crate) parameters: Parameters,
    pub(crate) call: DirectCall,
    pub(crate) login: Login,
    pub(crate) response_memory: Share,
    pub(crate) stop: CancellationToken,
    disconnect: CancellationToken,
}

impl Client {
    pub(crate) fn new(peer: Peer, address: SocketAddr) -> Self {
        Self { peer, address, disconnect: CancellationToken::new(), first_user: OnceLock::new() }
    }
}

impl Handler {
    pub(crate) fn new(backend: Backend, allowed_hosts: &[String], stop: CancellationToken) -> Self {
        let largest_request = backend.messaging.message_bytes_max().saturating_mul(4);
        Self {
            origins: OriginPolicy::new(allowed_hosts, semel_identity::tls::own().is_some()),
            request_bytes: Budget::new("rest_request_bytes", buffer_bytes().max(largest_request)),
            response_bytes: Budget::new("rest_response_bytes", buffer_bytes()),
            read_bytes: Budget::new("rest_read_bytes", buffer_bytes()),
            backend,
            stop,
        }
    }

    pub(crate) async fn respond(&self, client: &Client, request: hyper::Request<Incoming>) -> Response {
        let (started, (head, incoming)) = (Instant::now(), request.into_parts());
        let mut body = RequestBody::new(incoming, &head.headers, self.backend.messaging.message_bytes_max());
        let route = self
            .origins
            .check(&head.headers)
            .and_then(|()| Operation::of(head.method.as_str(), head.uri.path()));
        let (name, result) = match route {
            Ok((operation, topic)) => {
                (operation.name(), self.serve(client, operation, topic, &head, &mut body).await)
            }
            Err(problem) => ("unknown", Err(problem)),
        };
        body.discard().await;
        let response = result.unwrap_or_else(Problem::into_response);
        let metrics = &self.backend.metrics;
        metrics.requests.with_label_values(&[name, response.status().as_str()]).inc();
        metrics.request_seconds.with_label_values(&[name]).observe(started.elapsed().as_secs_f64());
        response
    }

    async fn serve(
        &self,
        client: &Client,
        operation: Operation,
        topic: String,
        head: &Parts,
        body: &mut RequestBody,
    ) -> Result<Response, Problem> {
        let parameters = Parameters::parse(head.uri.query().unwrap_or_default(), operation.parameters())?;
        let admitted = self.admit(client, head, topic, parameters);
        match operation {
            Operation::OpenApi => Ok(json_response(OPENAPI)),
            Operation::DescribeTopic => {
                let TopicRequest { call, topic, .. } = admitted.await?;
                let partitions = call.partition_count(&topic).await?;
                Ok(json_response(json!({ "topic": topic, "partitions": partitions }).to_string() + "\n"))
            }
            Operation::Read => {
                let request = admitted.await?;
                let memory = self.read_bytes.of(request.call.principal());
                read::serve(request, &head.headers, memory).await
            }
            Operation::Publish | Operation::PublishBatch => {
                let request = admitted.await?;
                let memory = self.request_bytes.of(request.call.principal());
                publish::serve(&request, operation, &head.headers, body, &memory).await
            }
        }
    }

    async fn admit(
        &self,
        client: &Client,
        head: &Parts,
        topic: String,
        parameters: Parameters,
    ) -> Result<TopicRequest, Problem> {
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
        let (stop, disconnect) = (self.stop.clone(), client.disconnect.clone());
        Ok(TopicRequest { topic, parameters, call, login, response_memory, stop, disconnect })
    }
}

impl TopicRequest {
    /// The `partition` parameter, which a topic with one partition does not need.
    pub(crate) async fn required_partition(&self) -> Result<i32, Problem> {
        if let Some(partition) = self.parameters.partition()? {
            return Ok(partition);
        }
        match self.call.partition_count(&self.topic).await? {
            1 => Ok(0),
            count => Err(Problem::invalid(format!(
                "the topic has {count} partitions: set the parameter partition"
            ))),
        }
    }

    /// Parses or writes about so many bytes of JSON, as the caller's request time.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let (quotas, context) = (self.call.quotas().clone(), self.call.context().clone());
        let timed = move || {
            let _timed = quotas.time(&context);
            work()
        };
        if bytes <= INLINE_BYTES_MAX {
            return Ok(timed());
        }
        CLIENT_THREADS
            .offload(self.call.context().into(), timed)
            .await
            .map_err(|failure| failure.to_grpc().into())
    }

    /// Counts a part of the response until it is sent.
    pub(crate) fn charged(&self, bytes: Vec<u8>) -> Bytes {
        body::charged(bytes, &self.response_memory, self.disconnect.clone())
    }
}

pub(crate) fn json_response(body: impl Into<Body>) -> Response {
    response("application/json", body.into())
}

pub(crate) fn response(content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    for (name, value) in [
        (header::CONTENT_TYPE, content_type),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
