//! A transaction coordinator that says what the test tells it, when the test tells it.

use futures::{StreamExt as _, stream::BoxStream};
use semel_kafka_wire::{
    ErrorCode, decode_body, encode_body,
    messages::add_partitions_to_txn::{
        AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
        AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
    },
};
use semel_node::transport::grpc::{
    answer_calls,
    testing::{Reply, serve},
};
use semel_proto::internal::v1::{
    CallsRequest, CallsResponse, CoordinatorCallRequest, CoordinatorCallResponse,
    transaction_coordinator_service_server::{
        TransactionCoordinatorService, TransactionCoordinatorServiceServer,
    },
};
use tokio::sync::{mpsc, oneshot};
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
    let service = TransactionCoordinatorServiceServer::new(Coordinator { questions });
    let address = serve(|server| server.add_service(service)).await;
    (address, asked)
}

#[tonic::async_trait]
impl TransactionCoordinatorService for Coordinator {
    type CallsStream = BoxStream<'static, Result<CallsResponse, Status>>;

    async fn call(&self, request: Request<CoordinatorCallRequest>) -> Reply<CoordinatorCallResponse> {
        self.clone().ask(request.into_inner()).await.map(Response::new)
    }

    async fn calls(&self, calls: Request<Streaming<CallsRequest>>) -> Reply<Self::CallsStream> {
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
