//! A broken invariant in a broker's replicas, on a real directory.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use semel_env::{RealClock, RealDisk, RealEntropy};
use semel_kafka_wire::ErrorCode;
use semel_log::{DirectoryId, Identity, LogDir};
use semel_metadata::{ClusterImage, IncarnationId, PartitionState, Record, RegisterBroker};
use semel_model::{
    BrokerEpoch, BrokerId, LeaderEpoch, MetadataIndex, Offset, PartitionEpoch, PartitionIndex, Timestamp,
    TopicId, TopicName, TopicPartition,
};
use semel_node::controller_client::ControllerClient;
use semel_partition::{Acks, Isolation, OfflineReport};
use semel_record::BatchBuilder;
use semel_runtime::metrics::Registry;
use tokio::time::{Duration, Instant};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use crate::{
    Append, Failure, Partition, PartitionMetrics, Partitions, Parts, ReadSpec, ReplicaFetchers,
    flusher::Flush as _, membership::Membership,
};

const ME: BrokerId = BrokerId(1);
const BROKER_EPOCH: BrokerEpoch = BrokerEpoch(1);

struct NoFetchers;

impl ReplicaFetchers for NoFetchers {
    fn follow(&self, _: &Arc<Partition>, _: Option<BrokerId>, _: LeaderEpoch) {}
    fn leave(&self, _: TopicPartition) {}
    fn set_streams(&self, _: usize) {}
}

struct CountErrors(Arc<AtomicUsize>);

impl<S: tracing::Subscriber> Layer<S> for CountErrors {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        self.0.fetch_add(usize::from(*event.metadata().level() == tracing::Level::ERROR), Ordering::Relaxed);
    }
}

const fn id(index: i32) -> TopicPartition {
    TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: PartitionIndex(index) }
}

/// Two partitions that this broker leads. Their follower is in sync and silent, so acks=all waits.
fn image() -> ClusterImage {
    let mut image = ClusterImage::new();
    let broker = RegisterBroker {
        broker: ME,
        incarnation: IncarnationId([1; 16]),
        kafka_host: "localhost".into(),
        kafka_port: 9092,
        grpc_address: "localhost:9190".into(),
        rack: None,
        directories: [].into(),
    };
    image.apply(MetadataIndex(1), &Record::RegisterBroker(broker));
    image.apply(
        MetadataIndex(2),
        &Record::TopicCreated { name: TopicName::new("t").unwrap(), id: id(0).topic },
    );
    for index in 0..2 {
        let state = PartitionState {
            partition: id(index),
            replicas: [ME, BrokerId(2)].into(),
            isr: [ME, BrokerId(2)].into(),
            leader: Some(ME),
            leader_epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(0),
            adding_replicas: [].into(),
            removing_replicas: [].into(),
            elr: [].into(),
        };
        image.apply(MetadataIndex(2), &Record::PartitionState(state));
    }
    image
}

fn partitions(path: &std::path::Path) -> Partitions {
    let membership =
        Membership::new(ME, Arc::default(), ControllerClient::new(vec!["127.0.0.1:1".to_owned()]));
    let open = |number: u8| {
        let identity = Identity {
            cluster_id: None,
            node_id: ME,
            new_directory_id: DirectoryId::from_bytes([number; 16]),
        };
        LogDir::open(RealDisk, path.join(number.to_string()), &identity).unwrap()
    };
    let parts = Parts {
        clock: Arc::new(RealClock::new()),
        entropy: Arc::new(RealEntropy),
        metrics: Arc::new(PartitionMetrics::new(&Registry::new(), 100)),
        fetchers: Arc::new(NoFetchers),
        directories: vec![open(3), open(4)],
        unusable: Vec::new(),
    };
    let partitions = Partitions::new(&membership, parts).unwrap();
    // So the topic is newer than the start, and no earlier log of it is missed.
    partitions.is_up_to_date.store(true, Ordering::Relaxed);
    partitions.follow(&ClusterImage::new(), &image());
    partitions
}

fn append(partition: &Arc<Partition>) -> Result<Append, Failure> {
    let mut batch = BatchBuilder::new();
    batch.push(Timestamp(1), None, Some(b"v"), &[]);
    let options = crate::AppendOptions {
        siblings: None,
        leader_epoch: None,
        principal: &crate::reserve::anonymous(),
        connection: None,
        is_slow: false,
        acks: Acks::All,
        claim: None,
        demands: crate::Demands::default(),
        keeps_duplicates: false,
        now: Timestamp(1),
    };
    crate::Appender(partition).append(&batch.build().unwrap().bytes, options)
}

fn read(partition: &Partition) -> Option<ErrorCode> {
    let spec = ReadSpec::new(Offset::ZERO, 100, Isolation::ReadUncommitted);
    partition.read(&spec).err().map(|failure| failure.code)
}

#[tokio::test]
async fn a_broken_invariant_takes_one_replica_offline_with_one_error() {
    let errors = Arc::new(AtomicUsize::new(0));
    let _counting =
        tracing::subscriber::set_default(tracing_subscriber::registry().with(CountErrors(errors.clone())));
    let offline = Some(ErrorCode::KafkaStorageError);
    for found_by in ["append", "read", "housekeeping"] {
        let directory = tempfile::tempdir().unwrap();
        let partitions = partitions(directory.path());
        let [broken, healthy] = [0, 1].map(|index| partitions.by_id(id(index)).unwrap());
        let Ok(Append::Done(waiting)) = append(&broken) else { panic!("not appended") };
        // No sync is left that could find it first.
        broken.sync().unwrap();
        assert_eq!(partitions.offline_report(BROKER_EPOCH, &image()), None);

        broken.tend(|replica, _| replica.truncated(Offset::ZERO));
        match found_by {
            "append" => assert_eq!(append(&broken).err().map(|failure| failure.code), offline),
            "read" => assert_eq!(read(&broken), offline),
            _ => partitions.heal(),
        }
        let acknowledged =
            waiting.ack.unwrap().acknowledged_by(Instant::now() + Duration::from_secs(30)).await;
        assert_eq!(acknowledged.err().map(|failure| failure.code), offline, "{found_by}");

        partitions.heal();
        let report = OfflineReport { offline: vec![id(0)], returned: Vec::new() };
        assert_eq!(partitions.offline_report(BROKER_EPOCH, &image()), Some(report), "{found_by}");
        assert_eq!(read(&partitions.by_id(id(0)).unwrap()), offline, "it is not opened again");
        assert!(append(&broken).is_err() && append(&healthy).is_ok() && read(&healthy).is_none());
        assert_eq!(errors.swap(0, Ordering::Relaxed), 1, "{found_by}");
    }
}

#[test]
fn a_broken_replica_is_not_moved_and_its_directory_stays_online() {
    let directory = tempfile::tempdir().unwrap();
    let (partitions, relocations) = (partitions(directory.path()), crate::Relocations::default());
    let broken = partitions.by_id(id(0)).unwrap();
    assert!(append(&broken).is_ok());
    broken.sync().unwrap();
    let other = partitions.directories().iter().find(|one| !Arc::ptr_eq(one, &broken.directory())).unwrap();
    relocations.relocate(&partitions, "t", 0, other.dir.path()).unwrap();

    broken.tend(|replica, _| replica.truncated(Offset::ZERO));
    partitions.heal();
    assert!(crate::relocations::relocate_one(&partitions, &relocations, &false.into(), &mut || ()));
    assert!(partitions.directories().iter().all(|one| !one.dir.has_failed()));
    let refused = relocations.relocate(&partitions, "t", 0, other.dir.path()).unwrap_err();
    assert_eq!(refused.code, ErrorCode::KafkaStorageError);
}
