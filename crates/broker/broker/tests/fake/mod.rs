//! A controller that knows one broker and one topic, and one coordinator if the test has one. Its first metadata stream
//! goes silent, as that of a controller that was cut off from the others.

// Each test uses a part of it.
#![allow(dead_code)]

pub(crate) mod coordinator;

use std::{
    path::Path,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use semel_broker::{Config, FrontDoor, ListenerConfig};
use semel_metadata::{ClusterImage, CoordinatorId, CoordinatorKind, Record, ShardLease, testing};
use semel_model::{BrokerEpoch, BrokerId, ControllerEpoch, MetadataIndex, ProducerId, TopicId};
use semel_node::transport::grpc::{
    Server, ServerConfig,
    testing::{Reply, serve, unused},
};
use semel_proto::{
    internal::v1::{self as pb, controller_service_server::ControllerService},
    metadata::image_message,
};
use semel_runtime::{health::Health, metrics::Registry};
use tokio::{net::TcpListener, sync::Notify};
use tokio_stream::{Stream, StreamExt as _};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

pub(crate) const BROKER: i32 = 0;
pub(crate) const TOPIC: &str = "orders";
pub(crate) const TOPIC_ID: [u8; 16] = [7; 16];
/// The index of the registration, and so the broker's epoch.
const EPOCH: u64 = 4;
/// The index at which the broker is unfenced.
const LAST: u64 = 5;

#[derive(Clone, Default)]
pub(crate) struct Fake(Arc<State>);

#[derive(Default)]
struct State {
    watches: AtomicUsize,
    never_unfence: AtomicBool,
    has_older_topic: AtomicBool,
    /// Where a coordinator holds the only shard of each internal topic.
    coordinator: OnceLock<String>,
    heartbeat: Notify,
}

impl Fake {
    /// Serves on an address of its own until the test ends.
    pub(crate) async fn start() -> (Self, String) {
        let fake = Self::default();
        let service = pb::controller_service_server::ControllerServiceServer::new(fake.clone());
        let history = pb::history_service_server::HistoryServiceServer::new(fake.clone());
        let address = serve(|server| server.add_service(service).add_service(history)).await;
        (fake, address)
    }

    pub(crate) fn watches(&self) -> usize {
        self.0.watches.load(Ordering::SeqCst)
    }

    /// To be called before the broker starts.
    pub(crate) fn coordinate_at(&self, address: &str) {
        self.0.coordinator.set(address.to_owned()).unwrap();
    }

    /// Otherwise the topic comes after the registration: a broker with a new directory doubts its log of an older one.
    pub(crate) fn create_topic_first(&self) {
        self.0.has_older_topic.store(true, Ordering::SeqCst);
    }

    pub(crate) fn never_unfence(&self) {
        self.0.never_unfence.store(true, Ordering::SeqCst);
    }

    pub(crate) async fn first_heartbeat(&self) {
        self.0.heartbeat.notified().await;
    }

    /// The first watch is the check of `metadata.version`.
    fn unfences(&self) -> bool {
        !self.0.never_unfence.load(Ordering::SeqCst) && self.watches() >= 3
    }
}

/// The configuration of the one broker.
pub(crate) fn config(log_dir: &Path, controller: &str) -> Config {
    Config {
        id: BrokerId(BROKER),
        log_dirs: vec![log_dir.to_owned()],
        kafka: ListenerConfig {
            name: "PLAINTEXT".to_owned(),
            bind: "127.0.0.1:0".to_owned(),
            advertised: None,
        },
        grpc_advertised: None,
        controllers: vec![controller.to_owned()],
        rack: None,
        stop_patience: std::time::Duration::ZERO,
        settings: [("semel.durability".to_owned(), "fsync".to_owned())].into(),
    }
}

/// Starts the broker's gRPC server on loopback. Returns its address, and the token that stops it.
pub(crate) async fn serve_door(
    door: &FrontDoor,
    health: &Health,
) -> (std::net::SocketAddr, CancellationToken) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let stop = CancellationToken::new();
    let server = door.add_to(Server::new(ServerConfig::default(), &Registry::new(), health));
    tokio::spawn(server.serve(listener, stop.clone()));
    (address, stop)
}

/// A topic of one partition, on the one broker.
fn topic(name: &str, id: [u8; 16]) -> [Record; 2] {
    let (broker, topic) = (BrokerId(BROKER), TopicId::from_bytes(id));
    let partition = testing::new_partition(topic, 0, &[broker]);
    [testing::topic_created(name, topic), Record::PartitionState(partition)]
}

/// The internal topics, and who holds their shards.
fn coordinated(address: &str) -> Vec<Record> {
    let mut records = Vec::new();
    for (number, kind) in CoordinatorKind::ALL.into_iter().enumerate() {
        let id = CoordinatorId([number as u8; 16]);
        records.extend(topic(kind.topic(), [20 + number as u8; 16]));
        records.push(Record::CoordinatorJoined { id, kind, grpc_address: address.into(), stopping: false });
        let lease = ShardLease { owner: Some(id), ..testing::shard_lease(kind, 1, ProducerId(900)) };
        records.push(Record::ShardLease(lease));
    }
    records
}

fn image(last: u64, topic_index: u64, coordinator: Option<&String>) -> ClusterImage {
    let broker = BrokerId(BROKER);
    let epoch = BrokerEpoch(i64::try_from(EPOCH).unwrap());
    let [created, partition] = topic(TOPIC, TOPIC_ID);
    let internal = coordinator.map(|address| coordinated(address)).unwrap_or_default();
    let records = [
        (1, Record::ClusterCreated { cluster_id: "test".into() }),
        (1, Record::FeatureLevel { name: "metadata.version".into(), level: semel_metadata::version::LATEST }),
        (EPOCH, Record::RegisterBroker(testing::registration(broker, "localhost", 1, "localhost:1"))),
        (LAST, Record::BrokerFence { broker, epoch, fenced: false, shutting_down: false }),
        (topic_index, created),
        (topic_index, partition),
    ];
    let records = records
        .into_iter()
        .chain(internal.into_iter().map(|record| (LAST, record)))
        .filter(|(index, _)| *index <= last)
        .map(|(index, record)| (MetadataIndex(index), record));
    ClusterImage::from_records(MetadataIndex(last), ControllerEpoch(1), records)
}

type Messages<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl pb::history_service_server::HistoryService for Fake {
    async fn check_history(&self, _: Request<pb::CheckHistoryRequest>) -> Reply<pb::CheckHistoryResponse> {
        Ok(Response::new(pb::CheckHistoryResponse {
            lineage: pb::check_history_response::Lineage::Continued.into(),
        }))
    }

    async fn report_inventory(
        &self,
        _: Request<pb::ReportInventoryRequest>,
    ) -> Reply<pb::ReportInventoryResponse> {
        unused()
    }

    async fn report_checkpoints(
        &self,
        _: Request<pb::ReportCheckpointsRequest>,
    ) -> Reply<pb::ReportCheckpointsResponse> {
        Ok(Response::new(Default::default()))
    }
}

#[tonic::async_trait]
impl ControllerService for Fake {
    type HeartbeatStream = Messages<pb::HeartbeatResponse>;
    type WatchMetadataStream = Messages<pb::WatchMetadataResponse>;
    type CoordinatorSessionStream = Messages<pb::CoordinatorSessionResponse>;

    async fn coordinator_session(
        &self,
        _: Request<Streaming<pb::CoordinatorSessionRequest>>,
    ) -> Reply<Self::CoordinatorSessionStream> {
        unused()
    }

    async fn note_keys(&self, _: Request<pb::NoteKeysRequest>) -> Reply<pb::NoteKeysResponse> {
        unused()
    }

    async fn restore_topic(&self, _: Request<pb::RestoreTopicRequest>) -> Reply<pb::RestoreTopicResponse> {
        unused()
    }

    async fn purge_topic(&self, _: Request<pb::PurgeTopicRequest>) -> Reply<pb::PurgeTopicResponse> {
        unused()
    }

    async fn register_broker(
        &self,
        _: Request<pb::RegisterBrokerRequest>,
    ) -> Reply<pb::RegisterBrokerResponse> {
        Ok(Response::new(pb::RegisterBrokerResponse {
            broker_epoch: i64::try_from(EPOCH).unwrap(),
            cluster_id: "test".to_owned(),
            controller_epoch: 1,
        }))
    }

    async fn heartbeat(
        &self,
        request: Request<Streaming<pb::HeartbeatRequest>>,
    ) -> Reply<Self::HeartbeatStream> {
        let fake = self.clone();
        let answers = request.into_inner().map(move |beat| {
            let beat = beat?;
            fake.0.heartbeat.notify_one();
            let fenced = beat.metadata_index < EPOCH || !fake.unfences();
            Ok(pb::HeartbeatResponse {
                time_ms: None,
                controller_epoch: 1,
                fenced,
                may_shutdown: beat.want_shutdown,
                committed_index: LAST,
            })
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn watch_metadata(&self, _: Request<pb::WatchMetadataRequest>) -> Reply<Self::WatchMetadataStream> {
        self.0.watches.fetch_add(1, Ordering::SeqCst);
        let last = if self.unfences() { LAST } else { EPOCH };
        let topic_index = if self.0.has_older_topic.load(Ordering::SeqCst) { EPOCH - 1 } else { LAST };
        let message = image_message(&image(last, topic_index, self.0.coordinator.get()));
        Ok(Response::new(Box::pin(tokio_stream::once(Ok(message)).chain(tokio_stream::pending()))))
    }

    async fn describe_quorum(
        &self,
        _: Request<pb::DescribeQuorumRequest>,
    ) -> Reply<pb::DescribeQuorumResponse> {
        let committed = LAST;
        Ok(Response::new(pb::DescribeQuorumResponse {
            leader_id: 1,
            controller_id: 1,
            controller_epoch: 1,
            committed_index: committed,
            applied_index: committed,
            ..Default::default()
        }))
    }

    async fn elect_leaders(&self, _: Request<pb::ElectLeadersRequest>) -> Reply<pb::ElectLeadersResponse> {
        unused()
    }

    async fn alter_partition_reassignments(
        &self,
        _: Request<pb::AlterPartitionReassignmentsRequest>,
    ) -> Reply<pb::AlterPartitionReassignmentsResponse> {
        unused()
    }

    async fn give_up_replicas(
        &self,
        _: Request<pb::GiveUpReplicasRequest>,
    ) -> Reply<pb::GiveUpReplicasResponse> {
        unused()
    }

    async fn report_logs(&self, _: Request<pb::ReportLogsRequest>) -> Reply<pb::ReportLogsResponse> {
        unused()
    }

    async fn unregister_broker(
        &self,
        _: Request<pb::UnregisterBrokerRequest>,
    ) -> Reply<pb::UnregisterBrokerResponse> {
        unused()
    }

    async fn update_features(
        &self,
        _: Request<pb::UpdateFeaturesRequest>,
    ) -> Reply<pb::UpdateFeaturesResponse> {
        unused()
    }

    async fn change_voters(&self, _: Request<pb::ChangeVotersRequest>) -> Reply<pb::ChangeVotersResponse> {
        unused()
    }

    async fn create_topics(&self, _: Request<pb::CreateTopicsRequest>) -> Reply<pb::CreateTopicsResponse> {
        unused()
    }

    async fn delete_topics(&self, _: Request<pb::DeleteTopicsRequest>) -> Reply<pb::DeleteTopicsResponse> {
        unused()
    }

    async fn create_partitions(
        &self,
        _: Request<pb::CreatePartitionsRequest>,
    ) -> Reply<pb::CreatePartitionsResponse> {
        unused()
    }

    async fn alter_configs(&self, _: Request<pb::AlterConfigsRequest>) -> Reply<pb::AlterConfigsResponse> {
        unused()
    }

    async fn alter_acls(&self, _: Request<pb::AlterAclsRequest>) -> Reply<pb::AlterAclsResponse> {
        unused()
    }

    async fn change_tiers(&self, _: Request<pb::ChangeTiersRequest>) -> Reply<pb::ChangeTiersResponse> {
        unused()
    }

    async fn change_mirror(&self, _: Request<pb::ChangeMirrorRequest>) -> Reply<pb::ChangeMirrorResponse> {
        unused()
    }

    async fn allocate_producer_ids(
        &self,
        _: Request<pb::AllocateProducerIdsRequest>,
    ) -> Reply<pb::AllocateProducerIdsResponse> {
        unused()
    }

    async fn alter_partition(
        &self,
        _: Request<pb::AlterPartitionRequest>,
    ) -> Reply<pb::AlterPartitionResponse> {
        unused()
    }
}
