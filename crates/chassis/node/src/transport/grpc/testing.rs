//! Fake gRPC servers on loopback, for the tests of this crate and of those that use it.

use futures::{StreamExt as _, stream::BoxStream};
use semel_proto::internal::v1::{
    CallsRequest, CallsResponse, CoordinatorCallRequest, CoordinatorCallResponse, WriteMarkersRequest,
    WriteMarkersResponse, group_coordinator_service_server::GroupCoordinatorService,
};
use semel_runtime::{health::Health, metrics::Registry};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::{Server, ServerConfig, answer_calls};

/// The result of a gRPC method.
pub type Reply<T> = Result<Response<T>, Status>;

/// The reply of a method that a fake does not implement.
pub fn unused<T>() -> Reply<T> {
    Err(Status::unimplemented("not in this test"))
}

/// Serves on a free port until the test ends, and returns the address.
pub async fn serve(add_services: impl FnOnce(Server) -> Server) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("a bound address").to_string();
    let server = Server::new(ServerConfig::default(), &Registry::new(), &Health::new());
    tokio::spawn(add_services(server).serve(listener, CancellationToken::new()));
    address
}

/// A group coordinator that passes each call to `answer`. Its streams end with `stop`.
pub struct FakeGroupCoordinator<A> {
    /// Answers each call.
    pub answer: A,
    /// Ends the streams.
    pub stop: CancellationToken,
}

#[tonic::async_trait]
impl<A, F> GroupCoordinatorService for FakeGroupCoordinator<A>
where
    A: Fn(CoordinatorCallRequest) -> F + Clone + Send + Sync + Unpin + 'static,
    F: Future<Output = Result<CoordinatorCallResponse, Status>> + Send + 'static,
{
    type CallsStream = BoxStream<'static, Result<CallsResponse, Status>>;
    type MarkersStream = Self::CallsStream;

    async fn call(&self, request: Request<CoordinatorCallRequest>) -> Reply<CoordinatorCallResponse> {
        (self.answer)(request.into_inner()).await.map(Response::new)
    }

    async fn calls(&self, calls: Request<Streaming<CallsRequest>>) -> Reply<Self::CallsStream> {
        Ok(Response::new(answer_calls(calls.into_inner(), self.stop.clone(), self.answer.clone()).boxed()))
    }

    async fn markers(&self, _: Request<Streaming<CallsRequest>>) -> Reply<Self::MarkersStream> {
        unused()
    }

    async fn write_markers(&self, _: Request<WriteMarkersRequest>) -> Reply<WriteMarkersResponse> {
        unused()
    }
}
