//! A mock collector that takes gRPC and HTTP on one port, and responds as a test tells it to.

use std::{
    collections::VecDeque,
    convert::Infallible,
    io::{self, Read as _},
    net::SocketAddr,
    path::Path,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use axum::body::Body;
use bytes::Bytes;
use flate2::read::GzDecoder;
use http_body::Frame;
use hyper::{HeaderMap, Request, Response, body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use opentelemetry_proto::tonic::{
    collector::{
        metrics::v1::ExportMetricsServiceRequest,
        trace::v1::{ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse},
    },
    metrics::v1::Metric,
    trace::v1::Span,
};
use parking_lot::Mutex;
use prost::Message;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpSocket, UnixListener},
    time::Instant,
};
use tokio_rustls::TlsAcceptor;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

/// A response to an export.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Reply {
    #[default]
    Accept,
    /// Accepts, and says that it rejected 3 items.
    Partial,
    /// A status, and the seconds of `Retry-After`.
    Http(u16, Option<u64>),
    /// A status whose message quotes the header `authorization`, and the delay of its `RetryInfo`.
    Grpc(Code, Option<Duration>),
    WebPage,
    /// Accepts with a body of 4 MiB.
    Flood,
    Close,
    Hang,
}

/// A request as it came, with its message decompressed.
#[derive(Clone)]
pub(super) struct Received {
    pub(super) target: String,
    pub(super) headers: HeaderMap,
    pub(super) message: Vec<u8>,
    pub(super) at: Instant,
}

#[derive(Default)]
struct State {
    received: Vec<Received>,
    /// The last one stays.
    replies: VecDeque<Reply>,
    connections: usize,
}

/// It runs until the test's runtime ends.
#[derive(Clone, Default)]
pub(super) struct Collector(Arc<Mutex<State>>);

struct Frames(VecDeque<Frame<Bytes>>);

/// A port that is the test's own, and refuses connections until a collector listens on it.
pub(super) fn reserve() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

impl Collector {
    pub(super) fn start(tls: Option<TlsAcceptor>) -> (Self, SocketAddr) {
        let (socket, address) = reserve();
        (Self::on(socket, tls), address)
    }

    pub(super) fn on(socket: TcpSocket, tls: Option<TlsAcceptor>) -> Self {
        let (collector, listener) = (Self::default(), socket.listen(16).unwrap());
        let this = collector.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                this.0.lock().connections += 1;
                stream.set_nodelay(true).unwrap();
                let (this, tls) = (this.clone(), tls.clone());
                tokio::spawn(async move {
                    let Some(tls) = tls else { return this.serve(stream).await };
                    if let Ok(stream) = tls.accept(stream).await {
                        this.serve(stream).await;
                    }
                });
            }
        });
        collector
    }

    pub(super) fn on_unix_socket(path: &Path) -> Self {
        let (collector, listener) = (Self::default(), UnixListener::bind(path).unwrap());
        let this = collector.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(this.clone().serve(stream));
            }
        });
        collector
    }

    /// One for each of the next requests, and the last for all after them.
    pub(super) fn reply(&self, replies: &[Reply]) {
        self.0.lock().replies = replies.iter().copied().collect();
    }

    pub(super) fn connections(&self) -> usize {
        self.0.lock().connections
    }

    pub(super) fn received(&self) -> Vec<Received> {
        self.0.lock().received.clone()
    }

    pub(super) fn trace_requests(&self) -> Vec<ExportTraceServiceRequest> {
        self.requests("trace")
    }

    pub(super) fn metric_requests(&self) -> Vec<ExportMetricsServiceRequest> {
        self.requests("metrics")
    }

    /// Also those of requests that were refused.
    pub(super) fn spans(&self) -> Vec<Span> {
        let resources = self.trace_requests().into_iter().flat_map(|request| request.resource_spans);
        resources.flat_map(|resource| resource.scope_spans).flat_map(|scope| scope.spans).collect()
    }

    pub(super) fn span_names(&self) -> Vec<String> {
        self.spans().into_iter().map(|span| span.name).collect()
    }

    pub(super) fn metrics(&self, name: &str) -> Vec<Metric> {
        let resources = self.metric_requests().into_iter().flat_map(|request| request.resource_metrics);
        let metrics = resources.flat_map(|resource| resource.scope_metrics).flat_map(|scope| scope.metrics);
        metrics.filter(|metric| metric.name == name).collect()
    }

    fn requests<M: Message + Default>(&self, in_target: &str) -> Vec<M> {
        let received = self.received().into_iter().filter(|one| one.target.contains(in_target));
        received.map(|one| M::decode(one.message.as_slice()).unwrap()).collect()
    }

    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) {
        let service = service_fn(move |request| self.clone().respond(request));
        let builder = auto::Builder::new(TokioExecutor::new());
        let _ = builder.serve_connection(TokioIo::new(stream), service).await;
    }

    async fn respond(self, request: Request<Incoming>) -> io::Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let body = axum::body::to_bytes(Body::new(body), 4 << 20).await.map_err(io::Error::other)?;
        let is_grpc = head.headers["content-type"] == "application/grpc";
        let reply = self.note(Received {
            target: head.uri.path_and_query().unwrap().to_string(),
            message: message(&head.headers, &body, is_grpc),
            headers: head.headers.clone(),
            at: Instant::now(),
        });
        let response = Response::builder();
        Ok(match reply {
            Reply::Accept => accept(Vec::new(), is_grpc),
            Reply::Partial => {
                let partial =
                    ExportTracePartialSuccess { rejected_spans: 3, error_message: "too old".into() };
                accept(ExportTraceServiceResponse { partial_success: Some(partial) }.encode_to_vec(), is_grpc)
            }
            Reply::Flood => accept(vec![0; 4 << 20], is_grpc),
            Reply::Http(status, seconds) => {
                let response =
                    seconds.into_iter().fold(response, |one, seconds| one.header("retry-after", seconds));
                response.status(status).body(Body::empty()).unwrap()
            }
            Reply::Grpc(code, delay) => {
                let text = format!("not for {:?}", head.headers.get("authorization"));
                let details = delay.map_or_else(ErrorDetails::new, |_| ErrorDetails::with_retry_info(delay));
                Status::with_error_details(code, text, details).into_http()
            }
            Reply::WebPage => response.header("content-type", "text/html").body("<p>Log in".into()).unwrap(),
            Reply::Close => return Err(io::ErrorKind::ConnectionReset.into()),
            Reply::Hang => std::future::pending().await,
        })
    }

    fn note(&self, received: Received) -> Reply {
        let mut state = self.0.lock();
        state.received.push(received);
        let reply =
            if state.replies.len() > 1 { state.replies.pop_front() } else { state.replies.front().copied() };
        reply.unwrap_or_default()
    }
}

fn message(headers: &HeaderMap, body: &[u8], is_grpc: bool) -> Vec<u8> {
    let encoding = headers.get(if is_grpc { "grpc-encoding" } else { "content-encoding" });
    let is_gzip = encoding.is_some_and(|encoding| encoding == "gzip");
    let (prefix, payload) = body.split_at(if is_grpc { 5 } else { 0 });
    if is_grpc {
        assert_eq!(prefix, grpc_prefix(is_gzip, payload));
    }
    if !is_gzip {
        return payload.to_vec();
    }
    let mut message = Vec::new();
    GzDecoder::new(payload).read_to_end(&mut message).unwrap();
    message
}

fn grpc_prefix(is_compressed: bool, payload: &[u8]) -> Vec<u8> {
    [u8::from(is_compressed)].into_iter().chain(u32::try_from(payload.len()).unwrap().to_be_bytes()).collect()
}

fn accept(message: Vec<u8>, is_grpc: bool) -> Response<Body> {
    if !is_grpc {
        return Response::builder()
            .header("content-type", "application/x-protobuf")
            .body(message.into())
            .unwrap();
    }
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", 0.into());
    let data = Frame::data([grpc_prefix(false, &message), message].concat().into());
    let body = Body::new(Frames([data, Frame::trailers(trailers)].into()));
    Response::builder().header("content-type", "application/grpc").body(body).unwrap()
}

impl http_body::Body for Frames {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.pop_front().map(Ok))
    }
}
