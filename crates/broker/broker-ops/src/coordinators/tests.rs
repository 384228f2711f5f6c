//! The way to a coordinator over real connections.

use semel_kafka_wire::{
    KString,
    messages::{HeartbeatRequest, HeartbeatResponse, OffsetCommitRequest, OffsetCommitResponse},
};
use semel_metadata::{ClusterImage, CoordinatorId, Record, ShardLease, testing};
use semel_model::{BrokerId, ControllerEpoch, MetadataIndex, ProducerId, TopicId};
use semel_node::{
    controller_client::ControllerClient,
    transport::grpc::testing::{FakeGroupCoordinator, serve},
};
use semel_proto::internal::v1::{
    CoordinatorCallResponse, group_coordinator_service_server::GroupCoordinatorServiceServer,
};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::*;

/// A call that waits for what the test says.
struct Asked {
    request: CoordinatorCallRequest,
    answer: oneshot::Sender<Result<(), v1::ErrorCode>>,
}

struct Scripted(mpsc::Sender<Asked>);

impl Scripted {
    async fn answer(self, request: CoordinatorCallRequest) -> Result<CoordinatorCallResponse, Status> {
        let (answer, answered) = oneshot::channel();
        let api_key = request.api_key;
        self.0.send(Asked { request, answer }).await.unwrap();
        match answered.await.unwrap() {
            Ok(()) => {
                let body = match i16::try_from(api_key).ok().and_then(ApiKey::from_code) {
                    Some(ApiKey::OffsetCommit) => encode_body(&OffsetCommitResponse::default(), 8),
                    _ => encode_body(&HeartbeatResponse::default(), 4),
                };
                Ok(CoordinatorCallResponse { body: body.unwrap() })
            }
            Err(code) => Err(v1::Error::new(code, "as the test said").into_status()),
        }
    }
}

async fn coordinator() -> (String, mpsc::Receiver<Asked>) {
    let (sender, asked) = mpsc::channel(16);
    let answer = move |call| Scripted(sender.clone()).answer(call);
    let service =
        GroupCoordinatorServiceServer::new(FakeGroupCoordinator { answer, stop: CancellationToken::new() });
    let address = serve(|server| server.add_service(service)).await;
    (address, asked)
}

/// One shard, and the coordinators; the one at `owner` holds it.
fn image(addresses: &[&str], owner: Option<u8>, lease: i32) -> ClusterImage {
    let id = TopicId::from_bytes([1; 16]);
    let kind = CoordinatorKind::Group;
    let mut records = vec![
        testing::topic_created(kind.topic(), id),
        Record::PartitionState(testing::new_partition(id, 0, &[BrokerId(0)])),
    ];
    records.extend((0_u8..).zip(addresses).map(|(number, address)| Record::CoordinatorJoined {
        id: CoordinatorId([number; 16]),
        kind,
        grpc_address: (*address).into(),
        stopping: false,
    }));
    let owner = owner.map(|number| CoordinatorId([number; 16]));
    records
        .push(Record::ShardLease(ShardLease { owner, ..testing::shard_lease(kind, lease, ProducerId(900)) }));
    let index = MetadataIndex(u64::try_from(lease).unwrap() + 1);
    ClusterImage::from_records(index, ControllerEpoch(1), records.into_iter().map(|record| (index, record)))
}

fn coordinators(image: ClusterImage) -> Arc<Coordinators> {
    // Nothing listens on port 1.
    let controller = ControllerClient::new(vec!["127.0.0.1:1".to_owned()]);
    let membership = Membership::new(BrokerId(0), Arc::default(), controller);
    membership.metadata.publish(image);
    Arc::new(Coordinators::new(Arc::new(membership)))
}

/// Of a Kafka client's connection 7.
fn context(request: u64) -> RequestContext {
    RequestContext {
        is_node: false,
        granted_transactional_id: None,
        principal: "alice".into(),
        host: "192.0.2.1:5000".parse().ok(),
        listener: "EXTERNAL".into(),
        client_id: "app".into(),
        origin: crate::Origin::Kafka { connection: 7, request, has_waited: false },
    }
}

async fn heartbeat(coordinators: Arc<Coordinators>) -> Result<(), ErrorCode> {
    let request = HeartbeatRequest { group_id: KString::from_static("g"), ..Default::default() };
    let caller = context(3);
    let answer = coordinators.call("g", 4, &request, &caller).await;
    answer.map(|_| ()).map_err(|failure| failure.code)
}

#[tokio::test]
async fn a_request_follows_its_shard_to_the_next_owner() {
    let ((first, mut asked_first), (second, mut asked_second)) = (coordinator().await, coordinator().await);
    let addresses = [&*first, &*second];
    let coordinators = coordinators(image(&addresses, Some(0), 1));
    let answer = tokio::spawn(heartbeat(coordinators.clone()));
    let asked = asked_first.recv().await.unwrap();
    let CoordinatorCallRequest { shard, api_key, api_version, connection, .. } = asked.request;
    assert_eq!((shard, api_key, api_version), (0, 12, 4));
    let connection = connection.unwrap();
    assert_eq!((connection.number, connection.request), (7, 3));
    // It hands the shard over: for a moment nobody has it, then the other loads it.
    coordinators.membership.metadata.publish(image(&addresses, None, 2));
    asked.answer.send(Err(v1::ErrorCode::NotCoordinator)).unwrap();
    coordinators.membership.metadata.publish(image(&addresses, Some(1), 3));
    let asked = asked_second.recv().await.unwrap();
    asked.answer.send(Err(v1::ErrorCode::CoordinatorLoadInProgress)).unwrap();
    let asked = asked_second.recv().await.unwrap();
    asked.answer.send(Ok(())).unwrap();
    assert_eq!(answer.await.unwrap(), Ok(()));
    assert!(asked_first.try_recv().is_err());
}

#[tokio::test]
async fn a_commit_is_not_repeated_behind_a_later_one() {
    let (first, mut asked) = coordinator().await;
    let coordinators = coordinators(image(&[&first], Some(0), 1));
    let commit = async |number| {
        let request = OffsetCommitRequest { group_id: KString::from_static("g"), ..Default::default() };
        let caller = context(number);
        coordinators.call("g", 8, &request, &caller).await.map(|_| ()).map_err(|failure| failure.code)
    };
    let script = async {
        let (earlier, later) = (asked.recv().await.unwrap(), asked.recv().await.unwrap());
        let number = |asked: &Asked| asked.request.connection.unwrap().request;
        assert_eq!((number(&earlier), number(&later)), (1, 2), "both are there before the first is answered");
        later.answer.send(Ok(())).unwrap();
        earlier.answer.send(Err(v1::ErrorCode::CoordinatorLoadInProgress)).unwrap();
    };
    let (earlier, later, ()) = tokio::join!(commit(1), commit(2), script);
    assert_eq!((earlier, later), (Err(ErrorCode::CoordinatorLoadInProgress), Ok(())));
    assert!(asked.try_recv().is_err());
}

#[tokio::test]
async fn a_shard_without_an_owner_is_told_after_a_while() {
    let gone = image(&["127.0.0.1:1"], None, 1);
    assert_eq!(heartbeat(coordinators(gone)).await, Err(ErrorCode::CoordinatorNotAvailable));
    let dead = image(&["127.0.0.1:1"], Some(0), 1);
    assert_eq!(heartbeat(coordinators(dead)).await, Err(ErrorCode::CoordinatorNotAvailable));
}

#[tokio::test]
async fn connections_to_coordinators_that_left_are_given_up() {
    let coordinators = coordinators(image(&["a:1", "b:1"], Some(0), 1));
    let connect = |address: &str| {
        coordinators.links.channel(&coordinators.membership.metadata.image(), &address.into(), 0).unwrap();
    };
    ["a:1", "b:1"].into_iter().for_each(connect);
    coordinators.membership.metadata.publish(image(&["c:1"], Some(0), 2));
    connect("c:1");
    assert_eq!(coordinators.links.connected(), ["c:1"]);
}

#[tokio::test]
async fn a_coordinator_is_told_who_asks() {
    let (address, mut asked) = coordinator().await;
    let call = tokio::spawn(heartbeat(coordinators(image(&[&address], Some(0), 0))));
    let Asked { request, answer } = asked.recv().await.unwrap();
    answer.send(Ok(())).unwrap();
    assert_eq!(call.await.unwrap(), Ok(()));
    let told = [request.principal, request.client_host, request.listener, request.client_id];
    assert_eq!(told, ["alice", "/192.0.2.1", "EXTERNAL", "app"]);
}
