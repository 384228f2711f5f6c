//! The transaction coordinator.

use std::time::Duration;

use semel_coordinators::{
    runtime::{Config, Coordinator as _, Surroundings},
    transaction::TransactionCoordinator,
};
use semel_node::transport::{grpc, net};
use semel_proto::v1::{
    self, ErrorCode, TransactionState, admin_service_client::AdminServiceClient,
    cluster_service_client::ClusterServiceClient, transaction_service_client::TransactionServiceClient,
};
use semel_runtime::{health::Health, metrics::Registry};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Status, transport::Channel};

const LONG: Duration = Duration::from_secs(60);

/// Asks until it is not too early.
async fn patiently<T, F>(mut ask: impl FnMut() -> F) -> Result<T, v1::Error>
where
    F: Future<Output = Result<tonic::Response<T>, Status>>,
{
    let began = Instant::now();
    loop {
        match ask().await {
            Ok(answer) => return Ok(answer.into_inner()),
            Err(status) => {
                let error = v1::Error::from_status(&status);
                if !error.retriable || began.elapsed() > LONG {
                    return Err(error);
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
    }
}

async fn state_of(client: &TransactionServiceClient<Channel>) -> TransactionState {
    let request = v1::DescribeTransactionRequest { transactional_id: "t".to_owned() };
    let described = patiently(|| {
        let (mut client, request) = (client.clone(), request.clone());
        async move { client.describe_transaction(request).await }
    });
    described.await.unwrap().state()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_are_decided_marked_and_survive_their_coordinator() {
    let node = crate::node::Node::start().await;
    let address = node.address.clone();
    let channel = Channel::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
    let topic = v1::NewTopic { name: "orders".to_owned(), partitions: 2, ..Default::default() };
    let create = v1::CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    AdminServiceClient::new(channel.clone()).create_topics(create).await.unwrap();

    let mut producer = None;
    for life in 0..2 {
        let listener = net::bind("127.0.0.1:0").await.unwrap();
        let own = listener.local_addr().unwrap().to_string();
        let (registry, health) = (Registry::new(), Health::new());
        let config = Config::new(vec![address.clone()], own.clone());
        let surroundings = Surroundings::real(registry.clone(), health.clone());
        let coordinator = TransactionCoordinator::start(config, &surroundings).unwrap();
        let stop = CancellationToken::new();
        let server = grpc::Server::new(grpc::ServerConfig::default(), &registry, &health);
        let server = tokio::spawn(coordinator.add_to(server).serve(listener, stop.clone()));

        let find = v1::FindCoordinatorRequest {
            key: "t".to_owned(),
            r#type: v1::CoordinatorType::Transaction.into(),
        };
        // The broker may not have heard yet that the one before has left.
        let began = Instant::now();
        loop {
            let found = patiently(|| {
                let (mut cluster, find) = (ClusterServiceClient::new(channel.clone()), find.clone());
                async move { cluster.find_coordinator(find).await }
            });
            if found.await.unwrap().grpc_addresses == [own.clone()] {
                break;
            }
            assert!(began.elapsed() < LONG, "nobody holds the shard");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        let client = TransactionServiceClient::connect(format!("http://{own}")).await.unwrap();

        if life == 1 {
            assert_eq!(state_of(&client).await, TransactionState::Ongoing, "found again in the log");
        }
        let init = v1::InitRequest { transactional_id: "t".to_owned(), timeout_ms: 0, producer };
        let began = patiently(|| {
            let (mut client, init) = (client.clone(), init.clone());
            async move { client.init(init).await }
        });
        producer = began.await.unwrap().producer;
        for commit in [true, false] {
            add(&client, producer).await.unwrap();
            assert_eq!(state_of(&client).await, TransactionState::Ongoing);
            let end = v1::EndRequest { transactional_id: "t".to_owned(), producer, commit };
            let ended = patiently(|| {
                let mut client = client.clone();
                let end = end.clone();
                async move { client.end(end).await }
            });
            let next = ended.await.unwrap().producer;
            assert_eq!(next.map(|next| next.producer_epoch), producer.map(|last| last.producer_epoch + 1));
            let late = add(&client, producer).await.unwrap_err();
            assert_eq!(late.error_code(), ErrorCode::ProducerFenced);
            producer = next;
        }
        // Left open.
        add(&client, producer).await.unwrap();
        coordinator.stop().await;
        stop.cancel();
        server.await.unwrap().unwrap();
    }

    node.stop().await;
}

/// Waits for the last transaction's markers.
async fn add(
    client: &TransactionServiceClient<Channel>,
    producer: Option<v1::Producer>,
) -> Result<v1::AddPartitionsResponse, v1::Error> {
    let topics =
        vec![v1::add_partitions_request::Topic { name: "orders".to_owned(), partitions: vec![0, 1] }];
    let request = v1::AddPartitionsRequest { transactional_id: "t".to_owned(), producer, topics };
    patiently(|| {
        let (mut client, request) = (client.clone(), request.clone());
        async move { client.add_partitions(request).await }
    })
    .await
}
