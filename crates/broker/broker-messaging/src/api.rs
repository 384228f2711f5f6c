//! The service, as a server gets it.

mod job_service;

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Ready, ready},
    stream::{self, BoxStream},
};
use opentelemetry::context::FutureExt as _;
use semel_broker_grpc::{Gate, LocalLog, context_of_head};
use semel_broker_ops::{Operations, RequestContext};
use semel_node::transport::grpc::Server;
use semel_proto::{
    internal::v1::queue_position_service_server::QueuePositionServiceServer,
    jobs_v1::job_service_server,
    v1::{self, ErrorCode, messaging_service_server},
};
use semel_runtime::{budget::Budget, critical, telemetry::trace_context};
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    codegen::{Service, http},
    server::{Grpc, NamedService, StreamingService, UnaryService},
};
use tracing::Instrument as _;

use crate::{
    admission::{Admission, Admitted},
    call::Call,
    codec::Undecoded,
    deadline,
    direct::DirectCall,
    jobs::{Owners, QueueMetrics, own_queues},
    node::Node,
    orphans::abort_orphaned_transactions,
    publish::publish,
    shares::principal,
    subscribe::{Connection, subscribe},
};

/// Subscribe streams of one broker.
const STREAMS_MAX: usize = 10_000;

/// The messaging service of one broker. Until it is opened, and after it is closed, calls fail with UNAVAILABLE. Cheap to clone;
/// all clones are one.
#[derive(Clone)]
pub struct MessagingApi {
    gate: Arc<Gate<Node>>,
    admission: Arc<Admission>,
    streams: Budget,
    owners: Arc<Owners>,
    /// Cancelled after the last call, which may wait for a queue.
    drained: CancellationToken,
}

impl MessagingApi {
    /// With the limits, in bytes, of one request and of all requests that are in memory.
    #[must_use]
    pub fn new(message_bytes_max: usize, request_bytes_max: usize) -> Self {
        Self {
            gate: Arc::default(),
            admission: Arc::new(Admission::new(message_bytes_max, request_bytes_max)),
            streams: Budget::new("subscriptions", STREAMS_MAX),
            owners: Arc::new(Owners::new()),
            drained: CancellationToken::new(),
        }
    }

    /// Adds MessagingService, JobService and QueuePositionService to a server.
    #[must_use]
    pub fn add_to(&self, server: Server) -> Server {
        let positions = QueuePositionServiceServer::new(crate::jobs::Positions(self.owners.clone()));
        server
            .add_service(Routes::<0>(self.clone()))
            .add_service(Routes::<1>(self.clone()))
            .add_service(positions)
    }

    /// Begins to serve. Must be called once, within a runtime.
    /// With `log`, the partitions that this broker leads are reached without a connection.
    pub fn open(
        &self,
        operations: Operations,
        log: Option<LocalLog>,
        registry: &semel_runtime::metrics::Registry,
    ) {
        let node = Arc::new(Node::new(operations, log));
        let queues = own_queues(node.clone(), self.owners.clone(), QueueMetrics::new(registry));
        tokio::spawn(self.drained.clone().run_until_cancelled_owned(critical::task("queues", queues)));
        let (orphans, closed) = (abort_orphaned_transactions(&node), self.gate.closed());
        tokio::spawn(async move {
            closed.run_until_cancelled(critical::task("orphaned transactions", orphans)).await
        });
        self.gate.open(node);
    }

    /// A call of a client that another listener has authenticated. Errors: BROKER_NOT_AVAILABLE.
    pub fn direct(&self, context: RequestContext) -> Result<DirectCall, v1::Error> {
        let node = self.gate.get().map_err(|failure| failure.to_grpc())?;
        Ok(DirectCall {
            gate: self.gate.clone(),
            owners: self.owners.clone(),
            call: Call::new(node, context),
        })
    }

    /// The largest request, in bytes.
    #[must_use]
    pub fn message_bytes_max(&self) -> usize {
        self.admission.message_bytes_max
    }

    /// Refuses new calls, and gives the others a few seconds: streams commit what is acknowledged and leave their groups.
    pub async fn close(&self) {
        self.gate.close().await;
        self.drained.cancel();
    }
}

/// Takes the place of the generated server, which would decode a request before it is measured.
#[derive(Clone)]
struct Routes<const SERVICE: usize>(MessagingApi);

impl<const SERVICE: usize> NamedService for Routes<SERVICE> {
    const NAME: &'static str =
        [messaging_service_server::SERVICE_NAME, job_service_server::SERVICE_NAME][SERVICE];
}

impl<const SERVICE: usize> Service<http::Request<Body>> for Routes<SERVICE> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Responding;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match request.uri().path() {
            "/semel.v1.MessagingService/Publish" => serve_publish(&self.0, request),
            "/semel.v1.MessagingService/Subscribe" => serve_subscribe(&self.0, request),
            _ => job_service::route(&self.0, request),
        }
    }
}

fn serve_publish(api: &MessagingApi, request: http::Request<Body>) -> Responding {
    let (request, handler) = Handler::new(api, request, false);
    let mut grpc = Grpc::new(Undecoded::default()).max_decoding_message_size(api.admission.message_bytes_max);
    async move { Ok(grpc.unary(handler, request).await) }.boxed()
}

fn serve_subscribe(api: &MessagingApi, request: http::Request<Body>) -> Responding {
    let (request, handler) = Handler::new(api, request, true);
    let mut grpc = Grpc::new(Undecoded::default()).max_decoding_message_size(api.admission.message_bytes_max);
    async move { Ok(grpc.streaming(handler, request).await) }.boxed()
}

/// One call whose headers have arrived.
#[derive(Clone)]
struct Handler {
    api: MessagingApi,
    context: RequestContext,
    deadline: Option<Instant>,
    admitted: Admitted,
}

type Responding = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;
type Responses = BoxStream<'static, Result<v1::SubscribeResponse, Status>>;

impl Handler {
    fn new(
        api: &MessagingApi,
        mut request: http::Request<Body>,
        is_stream: bool,
    ) -> (http::Request<Body>, Self) {
        let (context, deadline) = (context_of_head(&mut request), deadline::of(request.headers()));
        let quotas = api.gate.get().ok().map(|node| node.ops.quotas.clone());
        let (request, admitted) = api.admission.admit(request, &context, quotas, is_stream);
        (request, Self { api: api.clone(), context, deadline, admitted })
    }

    async fn publish(self, message: Bytes) -> Result<v1::PublishResponse, Status> {
        let (request, _memory) = self.admitted.decode(message).await?;
        let (node, _in_flight) = self.api.gate.enter()?;
        publish(&Call::new(node, self.context), request, self.deadline).await
    }

    fn subscribe(self, request: Request<Streaming<Bytes>>) -> Result<Responses, Status> {
        let keepalive = request
            .extensions()
            .get()
            .cloned()
            .ok_or_else(|| Status::internal("the connection is unknown"))?;
        let response_share = request.extensions().get().cloned();
        let (buffers, messages) = (request.extensions().get().cloned(), request.into_inner());
        let Self { api, context, deadline, admitted } = self;
        let (node, in_flight) = api.gate.enter()?;
        let permit = api.streams.of(principal(&context)).try_acquire(1).ok_or_else(|| {
            let why = format!("the user has used up its share of the broker's {STREAMS_MAX} subscriptions");
            v1::Error::new(ErrorCode::ThrottlingQuotaExceeded, why).into_status()
        })?;
        let requests = messages.then(move |message| {
            let admitted = admitted.clone();
            async move { admitted.decode(message?).await }
        });
        // One message ahead of HTTP/2's own window.
        let (responses, receiver) = mpsc::channel(1);
        let connection = Connection {
            requests: requests.boxed(),
            responses,
            keepalive,
            deadline,
            stopping: api.gate.closed(),
        };
        // Some clients send their first request only when they have the response's headers, so nothing is read here.
        let session = Box::pin(async move {
            let last = subscribe(Call { node, context, buffers, response_share }, connection).await;
            drop((in_flight, permit));
            last
        });
        // The last responses are the task's result, so a caller that does not read them keeps neither the task nor its permit.
        let last = tokio::spawn(session.with_context(trace_context::current()).in_current_span());
        let last = last.map(|last| {
            stream::iter(
                last.unwrap_or_else(|_| vec![Err(Status::unavailable("the stream ended unexpectedly"))]),
            )
        });
        Ok(ReceiverStream::new(receiver).chain(last.flatten_stream()).boxed())
    }
}

impl UnaryService<Bytes> for Handler {
    type Response = v1::PublishResponse;
    type Future = BoxFuture<'static, Result<Response<Self::Response>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        self.clone().publish(request.into_inner()).map(|result| result.map(Response::new)).boxed()
    }
}

impl StreamingService<Bytes> for Handler {
    type Response = v1::SubscribeResponse;
    type ResponseStream = Responses;
    type Future = Ready<Result<Response<Responses>, Status>>;

    fn call(&mut self, request: Request<Streaming<Bytes>>) -> Self::Future {
        ready(self.clone().subscribe(request).map(semel_node::transport::grpc::stream_of))
    }
}
