//! The client against a cluster that misbehaves.

use std::{fmt::Write as _, time::Duration};

use semel_model::{BrokerId, Offset, PartitionIndex, Timestamp};
use semel_proto::v1::{self, ErrorCode};

use crate::{
    At, Cluster, Config, ConfigChange, Error, Isolation, OffsetQuery, ReadOptions, Resource,
    fake::{CallFault, FakeCluster},
};

pub(crate) fn quick() -> Config {
    Config {
        connect_timeout: Duration::from_secs(10),
        backoff_first: Duration::from_millis(2),
        backoff_max: Duration::from_millis(20),
        ..Config::default()
    }
}

pub(crate) async fn connect(fake: &FakeCluster) -> Cluster {
    Cluster::connect(&fake.addresses()[..1], quick()).await.unwrap()
}

fn record(value: usize) -> v1::Record {
    v1::Record {
        value: Some(value.to_string().into()),
        timestamp_ms: Some(1000 + value as i64),
        ..v1::Record::default()
    }
}

async fn read_all(cluster: &Cluster, options: ReadOptions) -> Result<Vec<i64>, Error> {
    let mut reader = cluster.read(options);
    let mut offsets = Vec::new();
    while let Some(answer) = reader.next().await {
        offsets.extend(answer?.records.unwrap_or_default().records.iter().map(|record| record.offset));
    }
    Ok(offsets)
}

#[tokio::test]
async fn reading_goes_on_where_it_was_when_streams_break_and_leaders_move() {
    let fake = FakeCluster::start(3).await;
    fake.create_topic("t", 1);
    fake.put("t", 0, (0..50).map(record));
    for after in [0, 1, 5, 0, 7] {
        fake.break_fetch("t", 0, after);
    }
    let cluster = connect(&fake).await;
    let options = ReadOptions { stop_at_end: true, ..ReadOptions::new("t", PartitionIndex(0), Offset(3)) };
    assert_eq!(read_all(&cluster, options.clone()).await.unwrap(), (3..50).collect::<Vec<_>>());
    assert_eq!(fake.fetches(), 6);

    fake.move_leader("t", 0, 2);
    let options = ReadOptions { until: Some(Offset(20)), ..options };
    assert_eq!(read_all(&cluster, options.clone()).await.unwrap(), (3..20).collect::<Vec<_>>());

    fake.stop(0);
    fake.move_leader("t", 0, 1);
    assert_eq!(read_all(&cluster, options).await.unwrap(), (3..20).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_reader_waits_for_more_and_says_when_the_offset_is_gone() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    let cluster = connect(&fake).await;
    let mut reader = cluster.read(ReadOptions::new("t", PartitionIndex(0), Offset(0)));
    fake.put("t", 0, [record(1)]);
    assert_eq!(reader.next().await.unwrap().unwrap().next_offset, 1);
    fake.put("t", 0, [record(2)]);
    assert_eq!(reader.next().await.unwrap().unwrap().next_offset, 2);
    let error = read_all(&cluster, ReadOptions::new("t", PartitionIndex(0), Offset(9))).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::OffsetOutOfRange));
    assert_eq!(error.to_string(), format!("cannot read t-0 at offset 9 at {}", fake.addresses()[0]));
}

#[tokio::test]
async fn offsets_are_found_and_records_deleted_at_the_leader() {
    let fake = FakeCluster::start(2).await;
    fake.create_topic("t", 2);
    fake.put("t", 1, (0..10).map(record));
    let cluster = connect(&fake).await;
    let find = |at| {
        let query = OffsetQuery { topic: "t".to_owned(), partition: PartitionIndex(1), at };
        let cluster = cluster.clone();
        async move { cluster.find_offset(&query, Isolation::ReadUncommitted).await.unwrap().offset }
    };
    assert_eq!(find(At::Earliest).await, Some(Offset(0)));
    assert_eq!(find(At::Latest).await, Some(Offset(10)));
    assert_eq!(find(At::Time(Timestamp(1004))).await, Some(Offset(4)));
    assert_eq!(find(At::Time(Timestamp(5000))).await, None);
    fake.move_leader("t", 1, 0);
    assert_eq!(cluster.delete_records("t", PartitionIndex(1), Some(Offset(6))).await.unwrap(), Offset(6));
    assert_eq!(find(At::Earliest).await, Some(Offset(6)));
    assert_eq!(cluster.delete_records("t", PartitionIndex(1), None).await.unwrap(), Offset(10));
    let error = cluster.delete_records("t", PartitionIndex(1), Some(Offset(99))).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::OffsetOutOfRange));
}

#[tokio::test]
async fn topics_are_made_changed_and_deleted() {
    let fake = FakeCluster::start(2).await;
    let admin = connect(&fake).await.admin();
    let new = v1::NewTopic { name: "a".to_owned(), partitions: 3, ..v1::NewTopic::default() };
    admin.create_topic(new.clone(), true).await.unwrap();
    assert!(admin.list_topics().await.unwrap().is_empty());
    assert_eq!(admin.create_topic(new.clone(), false).await.unwrap().partitions, 3);
    let error = admin.create_topic(new, false).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::TopicAlreadyExists));
    let more = v1::CreatePartitionsRequest { topic: "a".to_owned(), count: 5, ..Default::default() };
    admin.create_partitions(more).await.unwrap();
    assert_eq!(admin.describe_topic("a").await.unwrap().partitions.len(), 5);
    let topic = Resource::Topic("a".to_owned());
    let set = ConfigChange::Set("retention.ms".to_owned(), "5".to_owned());
    admin.alter_configs(&topic, &[set], false).await.unwrap();
    let mut seen = String::new();
    for entry in admin.describe_configs(&topic).await.unwrap() {
        writeln!(seen, "{}={}", entry.name, entry.value).unwrap();
    }
    assert_eq!(seen, "retention.ms=5\n");
    assert_eq!(admin.describe_log_dirs(BrokerId(1)).await.unwrap()[0].path, "/data/1");
    let error = admin.describe_log_dirs(BrokerId(7)).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::BrokerIdNotRegistered));
    admin.delete_topic("a").await.unwrap();
    assert_eq!(admin.delete_topic("a").await.unwrap_err().code(), Some(ErrorCode::UnknownTopicOrPartition));
}

#[tokio::test]
async fn a_change_whose_answer_is_lost_is_not_made_twice() {
    let fake = FakeCluster::start(1).await;
    let admin = connect(&fake).await.admin();
    fake.call_fault(CallFault::Refuse(ErrorCode::NotController));
    fake.call_fault(CallFault::DropAnswer);
    let new = v1::NewTopic { name: "a".to_owned(), partitions: 1, ..v1::NewTopic::default() };
    let error = admin.create_topic(new, false).await.unwrap_err();
    assert!(error.is_uncertain(), "{error}");
    assert_eq!(admin.list_topics().await.unwrap().len(), 1);
    fake.call_fault(CallFault::DropAnswer);
    assert_eq!(admin.list_topics().await.unwrap().len(), 1);
}

#[tokio::test]
async fn every_server_is_tried_and_named() {
    let fake = FakeCluster::start(1).await;
    // Bound and not listening: it refuses connections, and no other test is given the port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let nobody = socket.local_addr().unwrap().to_string();
    let servers = [nobody.clone(), fake.addresses()[0].clone()];
    let cluster = Cluster::connect(&servers, quick()).await.unwrap();
    assert_eq!(cluster.brokers().len(), 1);
    let error = Cluster::connect(&servers[..1], quick()).await.unwrap_err().to_string();
    assert_eq!(error, format!("no server answers: tried {nobody} (Connection refused (os error 111))"));
    let error = Cluster::connect(&["nonsense".to_owned()], quick()).await.unwrap_err().to_string();
    assert_eq!(error, "\"nonsense\" is not an address of the form HOST:PORT");
}

/// The address of a proxy that closes its first connections once a request has arrived.
async fn closing_proxy(server: String, closed: usize) -> String {
    use tokio::io::AsyncReadExt;

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        for _ in 0..closed {
            let (mut client, _) = listener.accept().await.unwrap();
            // More than HTTP/2's preface and settings.
            client.read_exact(&mut [0; 100]).await.unwrap();
        }
        let (mut client, _) = listener.accept().await.unwrap();
        let mut server = tokio::net::TcpStream::connect(server).await.unwrap();
        let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_server_that_closes_the_first_connection_is_asked_once_more() {
    let fake = FakeCluster::start(1).await;
    // The second request races with the end of the first connection.
    for _ in 0..300 {
        let once = closing_proxy(fake.addresses().remove(0), 1).await;
        assert_eq!(Cluster::connect(&[once], quick()).await.unwrap().brokers().len(), 1);
    }
    let twice = closing_proxy(fake.addresses().remove(0), 2).await;
    let error = Cluster::connect(&[twice], quick()).await.unwrap_err();
    assert!(matches!(&error, Error::Unreachable { tried } if tried.len() == 1), "{error}");
}

#[tokio::test]
async fn the_watch_shows_changes_in_order() {
    let fake = FakeCluster::start(1).await;
    let mut watch = connect(&fake).await.watch(0).await.unwrap();
    let first = watch.message().await.unwrap().unwrap();
    assert!(first.full && first.topics.is_empty());
    fake.create_topic("t", 1);
    let second = watch.message().await.unwrap().unwrap();
    assert!(second.index > first.index && second.topics.len() == 1);
}
