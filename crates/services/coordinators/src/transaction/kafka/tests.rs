//! Whole calls, as brokers make them, against one shard in memory. The answers are those of Apache Kafka 4.4.

use std::{collections::BTreeMap, future::Future, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_kafka_wire::{
    ApiRequest, ErrorCode, KString, decode_body, encode_body,
    messages::{
        add_partitions_to_txn::{
            AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
        },
        describe_transactions::DescribeTransactionsRequest,
        end_txn::EndTxnRequest,
        init_producer_id::InitProducerIdRequest,
        list_transactions::ListTransactionsRequest,
    },
};
use semel_metadata::ClusterImage;
use semel_model::{PartitionIndex, ProducerId, Timestamp};
use semel_proto::internal::v1::{
    CoordinatorCallRequest, transaction_coordinator_service_server::TransactionCoordinatorService,
};
use semel_rsm::{Answer, Ctx, StateMachine};
use semel_txn::{Error, MarkerResults, Reply, Request, Transactions, Wait};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::Calls;
use crate::{
    runtime::{CallError, Unavailable},
    transaction::front::{Front, Shards},
};

/// One shard whose log never fails.
struct Memory {
    state: Mutex<Inner>,
}

struct Inner {
    machine: Transactions,
    parked: BTreeMap<Wait, oneshot::Sender<Reply>>,
    asked: u64,
}

impl Memory {
    fn new() -> Self {
        let machine = Transactions::new(Arc::default());
        Self { state: Mutex::new(Inner { machine, parked: BTreeMap::new(), asked: 0 }) }
    }

    fn ask(&self, request: Request) -> Result<oneshot::Receiver<Reply>, Error> {
        let mut state = self.state.lock();
        state.asked += 1;
        let ctx = Ctx { now: Timestamp(1000), position: 0, entropy: state.asked.into() };
        let outcome = state.machine.handle(&ctx, request)?;
        outcome.records.iter().for_each(|record| state.machine.apply(record));
        let (answer, answered) = oneshot::channel();
        match outcome.answer {
            Answer::Now(reply) => answer.send(reply).unwrap(),
            Answer::Park(wait) => {
                state.parked.insert(wait, answer);
            }
        }
        for (wait, reply) in outcome.wake {
            // Its caller may have gone.
            state.parked.remove(&wait).map(|waiting| waiting.send(reply));
        }
        Ok(answered)
    }

    /// All markers that are owed get to stand.
    fn mark(&self) {
        let written = self.state.lock().machine.effects().into_iter().collect();
        self.ask(Request::MarkerResults(MarkerResults { written, ..Default::default() })).unwrap();
    }
}

impl Shards for Memory {
    async fn call(&self, _shard: PartitionIndex, request: Request) -> Result<Reply, CallError<Error>> {
        let answered = self.ask(request).map_err(CallError::Refused)?;
        answered.await.map_err(|_| Unavailable::NotCoordinator.into())
    }

    async fn call_each(&self, request: Request) -> Vec<Result<Reply, CallError<Error>>> {
        vec![self.call(PartitionIndex(0), request).await]
    }

    fn new_producer_id(&self) -> impl Future<Output = Result<ProducerId, Unavailable>> + Send {
        let id = ProducerId(1000 + self.state.lock().asked.cast_signed());
        async move { Ok(id) }
    }

    fn image(&self) -> ClusterImage {
        ClusterImage::new()
    }
}

struct Client {
    calls: Calls<Memory>,
}

/// Producer id and epoch.
type Who = (i64, i16);

impl Client {
    fn new() -> Self {
        Self { calls: Calls::new(Arc::new(Front::new(Memory::new())), CancellationToken::new()) }
    }

    /// Whose coordinator soon has enough of waiting.
    fn impatient() -> Self {
        let front = Front::patient(Memory::new(), Duration::from_millis(20));
        Self { calls: Calls::new(Arc::new(front), CancellationToken::new()) }
    }

    fn mark(&self) {
        self.calls.front.shards().mark();
    }

    async fn call<R: ApiRequest>(&self, version: i16, request: R) -> R::Response {
        let call = CoordinatorCallRequest {
            shard: 0,
            api_key: R::KEY.code().into(),
            api_version: version.into(),
            body: encode_body(&request, version).unwrap(),
            ..Default::default()
        };
        let response = self.calls.call(tonic::Request::new(call)).await.unwrap();
        decode_body(response.into_inner().body, version).unwrap()
    }

    async fn init(&self, version: i16, timeout: i32, current: Who) -> (&'static str, Who) {
        let request = InitProducerIdRequest {
            transactional_id: Some("t".into()),
            transaction_timeout_ms: timeout,
            producer_id: current.0,
            producer_epoch: current.1,
            ..Default::default()
        };
        let response = self.call(version, request).await;
        (response.error_code.name(), (response.producer_id, response.producer_epoch))
    }

    async fn add(&self, version: i16, id: &str, who: Who, verify_only: bool) -> &'static str {
        let topics = vec![AddPartitionsToTxnTopic { name: "orders".into(), partitions: vec![0] }];
        let request = if version < 4 {
            AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: id.into(),
                v3_and_below_producer_id: who.0,
                v3_and_below_producer_epoch: who.1,
                v3_and_below_topics: topics,
                ..Default::default()
            }
        } else {
            let transaction = AddPartitionsToTxnTransaction {
                transactional_id: id.into(),
                producer_id: who.0,
                producer_epoch: who.1,
                verify_only,
                topics,
            };
            AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() }
        };
        let response = self.call(version, request).await;
        let topics = if version < 4 {
            &response.results_by_topic_v3_and_below
        } else {
            &response.results_by_transaction[0].topic_results
        };
        topics[0].results_by_partition[0].partition_error_code.name()
    }

    async fn end(&self, version: i16, who: Who, committed: bool) -> (&'static str, Who) {
        let request = EndTxnRequest {
            transactional_id: "t".into(),
            producer_id: who.0,
            producer_epoch: who.1,
            committed,
        };
        let response = self.call(version, request).await;
        (response.error_code.name(), (response.producer_id, response.producer_epoch))
    }
}

const NOBODY: Who = (-1, -1);

#[tokio::test]
async fn wrong_timeouts_and_identities() {
    let client = Client::new();
    for timeout in [0, -1, 900_001] {
        assert_eq!(client.init(4, timeout, NOBODY).await.0, "INVALID_TRANSACTION_TIMEOUT");
    }
    let (code, (id, epoch)) = client.init(4, 900_000, NOBODY).await;
    assert_eq!((code, epoch), ("NONE", 0));
    assert_eq!(client.add(3, "nobody's", (id, 0), false).await, "INVALID_PRODUCER_ID_MAPPING");
    assert_eq!(client.add(3, "t", (id + 1, 0), false).await, "INVALID_PRODUCER_ID_MAPPING");
    assert_eq!(client.add(3, "t", (id, -1), false).await, "PRODUCER_FENCED");
    assert_eq!(client.add(3, "t", (id, 1), false).await, "PRODUCER_FENCED");
    assert_eq!(client.add(1, "t", (id, 1), false).await, "INVALID_PRODUCER_EPOCH");
    assert_eq!(client.init(4, 1000, (id, 0)).await, ("NONE", (id, 1)));
    assert_eq!(client.init(4, 1000, (id, 0)).await, ("NONE", (id, 1)));
    assert_eq!(client.init(4, 1000, (id, 1)).await, ("NONE", (id, 2)));
    assert_eq!(client.init(4, 1000, (id, 0)).await, ("PRODUCER_FENCED", NOBODY));
    assert_eq!(client.init(3, 1000, (id, 0)).await, ("INVALID_PRODUCER_EPOCH", NOBODY));
}

#[tokio::test]
async fn a_takeover_waits_for_the_markers_and_fences() {
    let client = Client::new();
    let (_, (id, _)) = client.init(4, 60_000, NOBODY).await;
    assert_eq!(client.add(3, "t", (id, 0), false).await, "NONE");
    let (taken, ()) = tokio::join!(client.init(4, 60_000, NOBODY), async {
        tokio::task::yield_now().await;
        client.mark();
    });
    assert_eq!(taken, ("NONE", (id, 2)));
    assert_eq!(client.end(3, (id, 0), true).await.0, "PRODUCER_FENCED");
    assert_eq!(client.end(1, (id, 0), true).await.0, "INVALID_PRODUCER_EPOCH");
    assert_eq!(client.add(3, "t", (id, 0), false).await, "PRODUCER_FENCED");
    assert_eq!(client.init(4, 60_000, (id, 0)).await.0, "PRODUCER_FENCED");
}

#[tokio::test]
async fn both_protocols_from_begin_to_end() {
    let client = Client::impatient();
    let (_, (id, _)) = client.init(4, 60_000, NOBODY).await;
    // Brokers ask before a batch enters a partition.
    assert_eq!(client.add(4, "t", (id, 0), true).await, "TRANSACTION_ABORTABLE");
    assert_eq!(client.add(5, "t", (id, 0), true).await, "TRANSACTION_ABORTABLE");
    assert_eq!(client.add(3, "t", (id, 0), false).await, "NONE");
    assert_eq!(client.add(5, "t", (id, 0), true).await, "NONE");
    assert_eq!(client.end(3, (id, 0), true).await.0, "NONE");
    // Nobody writes the markers: the wait has an end.
    assert_eq!(client.add(3, "t", (id, 0), false).await, "CONCURRENT_TRANSACTIONS");
    client.mark();
    assert_eq!(client.end(3, (id, 0), true).await.0, "NONE");
    assert_eq!(client.end(3, (id, 0), false).await.0, "INVALID_TXN_STATE");

    assert_eq!(client.add(5, "t", (id, 0), false).await, "NONE");
    assert_eq!(client.end(5, (id, 0), false).await, ("NONE", (id, 1)));
    assert_eq!(client.end(5, (id, 0), false).await, ("NONE", (id, 1)));
    client.mark();
    assert_eq!(client.add(5, "t", (id, 0), false).await, "PRODUCER_FENCED");
    assert_eq!(client.add(5, "t", (id, 1), false).await, "NONE");
}

#[tokio::test]
async fn operators_see_what_there_is() {
    let client = Client::new();
    let (_, (id, _)) = client.init(4, 60_000, NOBODY).await;
    client.add(3, "t", (id, 0), false).await;
    let list = |states: &[&str], pattern: Option<&str>| ListTransactionsRequest {
        state_filters: states.iter().map(|state| KString::from(*state)).collect(),
        transactional_id_pattern: pattern.map(KString::from),
        ..Default::default()
    };
    for (states, pattern, found, unknown) in [
        (&[][..], None, 1, 0),
        (&["Ongoing", "Open"], None, 1, 1),
        (&["Open"], None, 0, 1),
        (&["Empty"], None, 0, 0),
        (&[], Some("t+"), 1, 0),
        (&[], Some("x"), 0, 0),
    ] {
        let response = client.call(2, list(states, pattern)).await;
        assert_eq!(response.transaction_states.len(), found, "{states:?} {pattern:?}");
        assert_eq!(response.unknown_state_filters.len(), unknown, "{states:?}");
    }
    let bad = client.call(2, list(&[], Some("("))).await;
    assert_eq!(bad.error_code, ErrorCode::InvalidRegularExpression);

    let request = DescribeTransactionsRequest { transactional_ids: vec!["t".into(), "u".into(), "".into()] };
    let described = client.call(0, request).await.transaction_states;
    assert_eq!((&*described[0].transaction_state, &*described[0].topics[0].topic), ("Ongoing", "orders"));
    assert_eq!(described[1].error_code, ErrorCode::TransactionalIdNotFound);
    assert_eq!(described[2].error_code, ErrorCode::InvalidRequest);
}
