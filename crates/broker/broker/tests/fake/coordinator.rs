//! A transaction coordinator that says what the test tells it, when the test tells it.

use futures::{StreamExt as _, stream::BoxStream};
use semel_kafka_wire::{
    ErrorCode, decode_body, encode_body,
    messages::add_partitions_to_txn::{
        AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
        AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
    },
};
use semel_metrics::Registry;
use semel_proto::internal::v1::{
    CallsRequest, CallsResponse, CoordinatorCallRequest, CoordinatorCallResponse,
    transaction_coordinator_service_server::{
        TransactionCoordinatorService, TransactionCoordinatorServiceServer,
    },
};
use semel_runtime::health::Health;
use semel_transport::grpc::{Server, ServerConfig, answer_calls};
use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot},
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

/// A question of the broker; it waits for the answer.
pub(crate) struct Question {
    pub(crate) transaction: AddPartitionsToTxnTransaction,
    answer: oneshot::Sender<ErrorCode>,
}

impl Question {
    /// The same code for every partition.
    pub(crate) fn answer(self, code: ErrorCode) {
        self.answer.send(code).unwrap();
    }
}

#[derive(Clone)]
struct Coordinator {
    questions: mpsc::Sender<Question>,
}

/// Serves until the test ends: where, and what it is asked.
pub(crate) async fn start() -> (String, mpsc::Receiver<Question>) {
    let (questions, asked) = mpsc::channel(16);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let service = TransactionCoordinatorServiceServer::new(Coordinator { questions });
    let server = Server::new(ServerConfig::default(), &Registry::new(), &Health::new()).add_service(service);
    tokio::spawn(server.serve(listener, CancellationToken::new()));
    (address, asked)
}

#[tonic::async_trait]
impl TransactionCoordinatorService for Coordinator {
    type CallsStream = BoxStream<'static, Result<CallsResponse, Status>>;

    async fn call(
        &self,
        request: Request<CoordinatorCallRequest>,
    ) -> Result<Response<CoordinatorCallResponse>, Status> {
        self.clone().ask(request.into_inner()).await.map(Response::new)
    }

    async fn calls(
        &self,
        calls: Request<Streaming<CallsRequest>>,
    ) -> Result<Response<Self::CallsStream>, Status> {
        let coordinator = self.clone();
        let ask = move |call| coordinator.clone().ask(call);
        Ok(Response::new(answer_calls(calls.into_inner(), CancellationToken::new(), ask).boxed()))
    }
}

impl Coordinator {
    async fn ask(self, request: CoordinatorCallRequest) -> Result<CoordinatorCallResponse, Status> {
        let version = i16::try_from(request.api_version).unwrap();
        let body: AddPartitionsToTxnRequest = decode_body(request.body, version).unwrap();
        let transaction = body.transactions.into_iter().next().unwrap();
        let (answer, answered) = oneshot::channel();
        self.questions.send(Question { transaction: transaction.clone(), answer }).await.unwrap();
        let partition_error_code = answered.await.unwrap();
        let topic_results = transaction
            .topics
            .into_iter()
            .map(|topic| AddPartitionsToTxnTopicResult {
                name: topic.name,
                results_by_partition: topic
                    .partitions
                    .into_iter()
                    .map(|partition_index| AddPartitionsToTxnPartitionResult {
                        partition_index,
                        partition_error_code,
                    })
                    .collect(),
            })
            .collect();
        let response = AddPartitionsToTxnResponse {
            results_by_transaction: vec![AddPartitionsToTxnResult {
                transactional_id: transaction.transactional_id,
                topic_results,
            }],
            ..Default::default()
        };
        let body = encode_body(&response, version).unwrap();
        Ok(CoordinatorCallResponse { body })
    }
}
