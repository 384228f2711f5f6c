//! The service, as a server gets it.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use opentelemetry::context::FutureExt as _;
use semel_broker_grpc::{Gate, Tickets, admit, context};
use semel_broker_ops::Operations;
use semel_proto::v1::{
    self, ErrorCode,
    messaging_service_server::{MessagingService, MessagingServiceServer},
};
use semel_service::{grpc::Server, trace_context};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    codegen::{Service, http},
    server::NamedService,
};
use tracing::Instrument as _;

use crate::{
    call::Call,
    deadline,
    node::Node,
    orphans::abort_orphaned_transactions,
    publish::publish,
    subscribe::{Connection, subscribe},
};

/// Subscribe streams of one broker.
const STREAMS_MAX: usize = 10_000;

/// The messaging service of one broker. Until it is opened, and after it is closed, calls fail with UNAVAILABLE. Cheap to clone;
/// all clones are one.
#[derive(Clone)]
pub struct MessagingApi {
    gate: Arc<Gate<Node>>,
    message_bytes_max: usize,
    /// A permit for each byte of the requests in memory. Not shared with LogService, whose calls these requests wait for.
    request_memory: Arc<Semaphore>,
    streams: Arc<Semaphore>,
}

impl MessagingApi {
    /// With the limits, in bytes, of one request and of all requests that are in memory.
    #[must_use]
    pub fn new(message_bytes_max: usize, request_bytes_max: usize) -> Self {
        let memory = request_bytes_max.max(message_bytes_max).min(Semaphore::MAX_PERMITS);
        Self {
            gate: Arc::default(),
            message_bytes_max,
            request_memory: Arc::new(Semaphore::new(memory)),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
        }
    }

    /// Adds the service to a server.
    #[must_use]
    pub fn add_to(&self, server: Server) -> Server {
        server.add_service(Admission {
            inner: MessagingServiceServer::new(self.clone())
                .max_decoding_message_size(self.message_bytes_max),
            memory: self.request_memory.clone(),
            message_bytes_max: self.message_bytes_max,
        })
    }

    /// Begins to serve. Must be called once, within a runtime.
    pub fn open(&self, operations: Operations) {
        let node = Arc::new(Node::new(operations));
        let (orphans, closed) = (abort_orphaned_transactions(&node), self.gate.closed());
        tokio::spawn(async move { closed.run_until_cancelled(orphans).await });
        self.gate.open(node);
    }

    /// Refuses new calls, and gives the others a few seconds: streams commit what is acknowledged and leave their groups.
    pub async fn close(&self) {
        self.gate.close().await;
    }
}

#[tonic::async_trait]
impl MessagingService for MessagingApi {
    type SubscribeStream = ReceiverStream<Result<v1::SubscribeResponse, Status>>;

    async fn publish(
        &self,
        request: Request<v1::PublishRequest>,
    ) -> Result<Response<v1::PublishResponse>, Status> {
        let _memory = request.extensions().get::<Tickets>().and_then(Tickets::take);
        let (node, _in_flight) = self.gate.enter()?;
        let (call, deadline) = (Call::new(node, context(&request)), deadline::of(request.metadata()));
        publish(&call, request.into_inner(), deadline).await.map(Response::new)
    }

    async fn subscribe(
        &self,
        request: Request<Streaming<v1::SubscribeRequest>>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let (node, in_flight) = self.gate.enter()?;
        let permit = self.streams.clone().try_acquire_owned().map_err(|_| {
            let why = format!("this broker has {STREAMS_MAX} subscriptions already");
            v1::Error::new(ErrorCode::ThrottlingQuotaExceeded, why).into_status()
        })?;
        let call = Call::new(node, context(&request));
        // One message ahead of HTTP/2's own window.
        let (responses, receiver) = mpsc::channel(1);
        let connection = Connection {
            tickets: request.extensions().get::<Tickets>().cloned().unwrap_or_default(),
            deadline: deadline::of(request.metadata()),
            requests: request.into_inner(),
            responses,
            stopping: self.gate.closed(),
        };
        // Some clients send their first request only when they have the response's headers, so nothing is read here.
        let stream = Box::pin(async move {
            subscribe(call, connection, in_flight).await;
            drop(permit);
        });
        tokio::spawn(stream.with_context(trace_context::current()).in_current_span());
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

type Inner = MessagingServiceServer<MessagingApi>;

/// The service, whose requests are let in as there is memory for them.
#[derive(Clone)]
struct Admission {
    inner: Inner,
    memory: Arc<Semaphore>,
    message_bytes_max: usize,
}

impl NamedService for Admission {
    const NAME: &'static str = <Inner as NamedService>::NAME;
}

impl Service<http::Request<Body>> for Admission {
    type Response = <Inner as Service<http::Request<Body>>>::Response;
    type Error = <Inner as Service<http::Request<Body>>>::Error;
    type Future = <Inner as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Service::<http::Request<Body>>::poll_ready(&mut self.inner, cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        self.inner.call(admit(request, &self.memory, self.message_bytes_max))
    }
}
