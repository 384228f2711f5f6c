//! A leader's batches on their way into a connection, not copied: tonic would encode each message into a buffer of its own, for
//! each follower, which was a tenth of a leader's CPU under load.
//!
//! The generated service does everything else. What it would encode is put aside, and becomes the answer's body here.

use std::{
    collections::VecDeque,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::Frame;
use parking_lot::Mutex;
use semel_proto::{
    internal::v1::{
        ReplicateRequest, ReplicateResponse,
        replication_service_server::{ReplicationService, ReplicationServiceServer},
    },
    pieces::replicate_response,
};
use tokio_stream::{Empty, Stream as _, wrappers::ReceiverStream};
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    codegen::{Service, http},
    server::NamedService,
};

use crate::replication::feed::Replication;

type Answers = ReceiverStream<Result<ReplicateResponse, Status>>;

/// `ReplicationService`, served.
#[derive(Clone)]
pub struct Uncopied(ReplicationServiceServer<Aside>);

impl Uncopied {
    /// `request_bytes_max`: of one message from a follower.
    #[must_use]
    pub fn new(service: Replication, request_bytes_max: usize) -> Self {
        Self(ReplicationServiceServer::new(Aside(service)).max_decoding_message_size(request_bytes_max))
    }
}

impl NamedService for Uncopied {
    const NAME: &'static str = <ReplicationServiceServer<Aside> as NamedService>::NAME;
}

impl Service<http::Request<Body>> for Uncopied {
    type Response = http::Response<Body>;
    type Error = std::convert::Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Service::<http::Request<Body>>::poll_ready(&mut self.0, cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let answered = self.0.call(request);
        Box::pin(async move {
            let mut response = answered.await?;
            let put_aside = response.extensions_mut().remove::<PutAside>();
            Ok(match put_aside.and_then(|aside| aside.0.lock().take()) {
                Some(answers) => response.map(|_| Body::new(Pieces::of(answers))),
                // A refusal, which is all headers.
                None => response,
            })
        })
    }
}

/// Puts the answers aside.
struct Aside(Replication);

/// Beside a response; to be taken once.
#[derive(Clone)]
struct PutAside(Arc<Mutex<Option<Answers>>>);

#[tonic::async_trait]
impl ReplicationService for Aside {
    type ReplicateStream = Empty<Result<ReplicateResponse, Status>>;

    async fn replicate(
        &self,
        request: Request<Streaming<ReplicateRequest>>,
    ) -> Result<Response<Self::ReplicateStream>, Status> {
        let answers = self.0.replicate(request).await?.into_inner();
        let mut response = Response::new(tokio_stream::empty());
        response.extensions_mut().insert(PutAside(Arc::new(Mutex::new(Some(answers)))));
        Ok(response)
    }
}

/// A response's body.
struct Pieces {
    answers: Answers,
    /// Of the message that is under way.
    left: VecDeque<Bytes>,
    is_over: bool,
}

impl Pieces {
    fn of(answers: Answers) -> Self {
        Self { answers, left: VecDeque::new(), is_over: false }
    }
}

impl http_body::Body for Pieces {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        if self.left.is_empty() {
            let status = match ready!(Pin::new(&mut self.answers).poll_next(cx)) {
                Some(Ok(message)) => {
                    self.left = replicate_response(message).into();
                    None
                }
                Some(Err(status)) => Some(status),
                None => Some(Status::ok("")),
            };
            if let Some(status) = status {
                self.is_over = true;
                let mut trailers = http::HeaderMap::new();
                status.add_header(&mut trailers)?;
                return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
            }
        }
        Poll::Ready(self.left.pop_front().map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.is_over
    }
}
