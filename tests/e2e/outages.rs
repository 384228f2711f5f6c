//! After an outage that leaves a majority intact, the cluster serves again without a command.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_client::{
    Config, Connector, ConsumerConfig, Offset, PartitionIndex, ProducerConfig, ProducerRecord, ReadOptions,
    TopicPartition, TransactionalConfig,
};
use semel_kafka_wire::messages::metadata::MetadataRequest;
use semel_tests::batch::batches;
use semel_tests::cluster::{Cluster, Kind, Node};
use semel_tests::net::{Fault, Net};
use semel_tests::node::{Process, binary};
use semel_tests::typed::Client;
use semel_tests::wait;
use semel_tests::wire::{Conn, LIMIT, append_once};
use serde_json::Value;

/// The minimum is in the brokers' files, as with the Helm chart. No election may depend on the timeout.
const SETTINGS: [(&str, &str); 2] =
    [("min.insync.replicas", "2"), ("semel.unclean.recovery.timeout.ms", "3600000")];

/// Creates `t` with a partition for each broker, and one record in each.
fn fill(cluster: &Cluster) -> Result<()> {
    let count = cluster.brokers().to_string();
    cluster
        .semel(30, &["topic", "create", "t", "--partitions", &count, "--replication-factor", &count])?
        .ok()?;
    cluster.await_in_sync("t", cluster.brokers())?;
    append(cluster, "a", 1)
}

/// Appends to each partition of `t`, which must then have so many records.
fn append(cluster: &Cluster, value: &str, count: usize) -> Result<()> {
    for partition in 0..cluster.brokers() {
        let leader = || Ok(cluster.kafka_of(cluster.leader_of("t", partition)?));
        append_once(leader, "t", partition.try_into()?, value)?;
        let stored = Conn::open(leader()?)?.read_all("t", partition.try_into()?)?;
        assert_eq!(batches(&stored).count(), count, "t-{partition}");
    }
    Ok(())
}

#[test]
fn two_of_three_stopped_brokers_serve_again() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &SETTINGS)?;
    fill(&cluster)?;
    (0..3).try_for_each(|broker| cluster.stop_broker(broker))?;
    cluster.start_nodes(&[Node::Broker(0), Node::Broker(1)])?;
    append(&cluster, "b", 2)
}

#[test]
fn a_broker_that_is_stopped_before_its_registration_is_answered_keeps_its_logs() -> Result<()> {
    let net = Net::new();
    let mut cluster = Cluster::on(&net, 1, 1, &[])?;
    fill(&cluster)?;
    cluster.stop_broker(0)?;
    let (log, mut command) = (cluster.path("c1/raft.log"), Command::new(binary("semel-broker")?));
    let registrations = || {
        let host = b"127.0.0.1";
        anyhow::Ok(fs::read(&log)?.windows(host.len()).filter(|bytes| bytes == host).count())
    };
    let before = registrations()?;
    net.one_way("c1", "b1", Fault::Slow(Duration::from_millis(300)));
    command.arg("--config").arg(cluster.path("b1.toml"));
    let mut starting = Process::spawn("broker", command, &cluster.path("b1.log"))?;
    net.runs("b1", starting.pid());
    wait::until("the registration", LIMIT, || Ok((registrations()? > before).then_some(())))?;
    ensure!(starting.stop()?.success(), "{}", starting.tail());
    net.heal();

    cluster.start_broker(0)?;
    let said = fs::read_to_string(cluster.path("b1.log"))?;
    ensure!(!said.contains("older copy") && !said.contains("not closed properly"), "{said}");
    append(&cluster, "b", 2)
}

#[test]
fn controllers_find_each_other_at_the_new_addresses_in_join() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    fill(&cluster)?;
    cluster.halt()?;
    let addresses = cluster.move_controllers()?;
    (0..3).try_for_each(|index| cluster.start_controller_with(index, ["--join", &addresses]))?;
    (0..3).try_for_each(|index| cluster.await_controller(index))?;
    cluster.start_broker(0)?;
    append(&cluster, "b", 2)?;
    for address in addresses.split(',') {
        wait::for_text(address, LIMIT, || Ok(cluster.semel(30, &["cluster", "quorum"])?.stdout))?;
    }
    Ok(())
}

#[test]
fn two_of_three_hosts_serve_again_after_all_were_killed() -> Result<()> {
    // Nor on the end of the dead broker's session.
    let mut cluster =
        Cluster::of(3, 3, &[&SETTINGS[..], &[("broker.session.timeout.ms", "3600000")]].concat())?;
    fill(&cluster)?;
    (0..3).try_for_each(|index| cluster.kill_controller(index))?;
    (0..3).try_for_each(|index| cluster.kill_broker(index))?;
    cluster.start_nodes(&[Node::Controller(0), Node::Controller(1), Node::Broker(1), Node::Broker(0)])?;
    append(&cluster, "b", 2)
}

/// The kinds and subjects of the health causes, as broker 1 sees them.
fn causes(cluster: &Cluster) -> Result<Vec<String>> {
    let said = cluster.semel_beside(0, 30, &["cluster", "health", "--min-free-disk=0"])?;
    let health: Value = serde_json::from_str(&said.stdout)?;
    let causes = health["causes"].as_array().into_iter().flatten();
    Ok(causes
        .map(|one| {
            format!("{} {}", one["cause"].as_str().unwrap_or(""), one["subject"].as_str().unwrap_or(""))
        })
        .collect())
}

fn a_broker_is_isolated_while_its_links_have(fault: Fault) -> Result<()> {
    let net = Net::new();
    // No follower may be evicted for its lag.
    let cluster =
        Cluster::on(&net, 1, 3, &[&SETTINGS[..], &[("replica.lag.time.max.ms", "3600000")]].concat())?;
    fill(&cluster)?;
    net.between(&["b3"], &["b1", "b2"], fault);
    cluster.await_in_sync("t", 2)?;
    append(&cluster, "b", 2)?;
    assert_eq!(causes(&cluster)?, ["node_isolated broker 3", "partitions_under_replicated cluster"]);

    net.heal();
    cluster.await_in_sync("t", 3)?;
    wait::until("no causes", LIMIT, || Ok(causes(&cluster)?.is_empty().then_some(())))?;
    (0..3).try_for_each(|partition| cluster.await_same_bytes("t", partition))
}

#[test]
fn a_broker_that_only_the_controller_reaches_is_isolated_until_its_links_work() -> Result<()> {
    a_broker_is_isolated_while_its_links_have(Fault::Silence)
}

#[test]
fn a_broker_behind_slow_links_is_isolated_until_they_are_fast() -> Result<()> {
    a_broker_is_isolated_while_its_links_have(Fault::Slow(Duration::from_millis(700)))
}

#[test]
fn a_leader_that_may_have_been_replaced_reports_no_sequence_error() -> Result<()> {
    let net = Net::new();
    let cluster = Cluster::on(&net, 1, 2, &[])?;
    cluster.semel(30, &["topic", "create", "t", "--assign", "0=1,2"])?.ok()?;
    cluster.await_in_sync("t", 2)?;
    let mut writer = crate::keys::writer::Writer::idempotent(cluster.kafka_of(0), "t")?;
    assert_eq!(writer.send("a")?, "0");
    let mut skip = || {
        writer.sequence = 5;
        writer.send("b")
    };
    let out_of_order = skip()?;
    ensure!(out_of_order.to_lowercase().contains("order"), "{out_of_order}");
    net.between(&["b1"], &["c1"], Fault::Silence);
    assert_ne!(skip()?, out_of_order);
    Ok(())
}

#[test]
fn a_client_keeps_its_brokers_while_all_are_fenced() -> Result<()> {
    let net = Net::new();
    // Heartbeats are lost, and the metadata still arrives.
    let cluster = Cluster::on(&net, 1, 1, &[("broker.session.timeout.ms", "2000")])?;
    fill(&cluster)?;
    let mut client = Client::open(cluster.kafka_of(0))?;
    net.one_way("b1", "c1", Fault::Silence);
    let fenced = wait::until("a partition without a leader", LIMIT, || {
        let metadata = client.ask(9, MetadataRequest { topics: None, ..Default::default() })?;
        let is_leaderless =
            metadata.topics.iter().flat_map(|topic| &topic.partitions).any(|one| one.leader_id < 0);
        Ok(is_leaderless.then_some(metadata))
    })?;
    assert_eq!(fenced.brokers.len(), 1);
    Ok(())
}

#[test]
fn a_controller_that_most_brokers_cannot_reach_is_replaced() -> Result<()> {
    let net = Net::new();
    let cluster = Cluster::on(&net, 3, 3, &SETTINGS)?;
    fill(&cluster)?;
    let leader = cluster.leader()?;
    net.between(&[cluster.name(Node::Controller(leader))], &["b1", "b2"], Fault::Cut);
    wait::until("another leader", LIMIT, || Ok((cluster.leader()? != leader).then_some(())))?;
    cluster.await_in_sync("t", 3)?;
    append(&cluster, "b", 2)
}

/// Cuts the active controller and broker 1 off from the other controllers and from `brokers`. Clients still reach every node.
fn clients_leave_a_broker_that_is_cut_off_from(brokers: &[&str]) -> Result<()> {
    let net = Net::new();
    let cluster = Cluster::on(&net, 3, 3, &SETTINGS)?;
    fill(&cluster)?;
    let partition = (0..3).find(|index| cluster.leader_of("t", *index).is_ok_and(|leader| leader == 0));
    let partition: i32 = partition.context("broker 1 leads nothing")?.try_into()?;
    let (deposed, mut kafka) = (cluster.leader()?, Conn::open(cluster.kafka_of(0))?);
    let others = (0..3).filter(|index| *index != deposed).map(|index| cluster.name(Node::Controller(index)));
    let majority: Vec<String> = others.chain(brokers.iter().map(|name| (*name).to_owned())).collect();
    let hour = Duration::from_secs(3600);
    let config = Config {
        metadata_max_age: hour,
        request_timeout: hour,
        operation_timeout: hour,
        ..Config::default()
    };
    let work = async {
        let client = Connector::new(config).connect(&[cluster.grpc_of(0).to_string()]).await?;
        let mut consumer = client.consumer(ConsumerConfig::default())?;
        let assigned = TopicPartition::new("t", partition);
        consumer.assign([assigned.clone()])?;
        consumer.seek(&assigned, semel_client::Seek::Offset(Offset::ZERO))?;
        while consumer.poll().await?.is_empty() {}
        let producer = client.producer(ProducerConfig::default()).await?;
        net.between(&[cluster.name(Node::Controller(deposed)), "b1".to_owned()], &majority, Fault::Silence);
        producer.send(ProducerRecord::to("t").partition(PartitionIndex(partition)).value("b")).await?.await?;
        while consumer.poll().await?.is_empty() {}
        anyhow::Ok(())
    };
    tokio::runtime::Runtime::new()?.block_on(async { tokio::time::timeout(LIMIT, work).await? })?;
    wait::until("the end of a Kafka connection", LIMIT, || {
        Ok(kafka.read_all("t", partition).err().map(drop))
    })?;
    for is_served in [true, false, true] {
        let read = || Conn::open(cluster.kafka_of(0))?.read_all("t", partition);
        wait::until("a change between refusing and serving", LIMIT, || {
            Ok((read().is_ok() == is_served).then_some(()))
        })?;
    }
    Ok(())
}

#[test]
fn clients_leave_a_broker_that_reaches_only_a_deposed_controller() -> Result<()> {
    clients_leave_a_broker_that_is_cut_off_from(&[])
}

#[test]
fn clients_leave_a_host_that_is_cut_off_from_the_others() -> Result<()> {
    clients_leave_a_broker_that_is_cut_off_from(&["b2", "b3"])
}

#[test]
fn the_rust_client_leaves_a_frozen_host_without_a_timeout_of_its_own() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &SETTINGS)?;
    let frozen = [Node::Broker(0), Node::Coordinator(cluster.add(Kind::Transaction)?)];
    cluster.create_topic("t", 3, 3)?;
    cluster.await_in_sync("t", 3)?;
    let hour = Duration::from_secs(3600);
    let config = Config { request_timeout: hour, operation_timeout: hour, ..Config::default() };
    let servers: Vec<_> = (0..3).map(|index| cluster.grpc_of(index).to_string()).collect();
    let work = async {
        let client = Connector::new(config).keepalive(hour, hour).connect(&servers).await?;
        let mut producer = client.transactional("app", TransactionalConfig::default()).await?;
        let mut consumer = client.consumer(ConsumerConfig::default())?;
        let partitions = [0, 1, 2].map(|index| TopicPartition::new("t", index));
        consumer.assign(partitions.clone())?;
        partitions.iter().try_for_each(|one| consumer.seek(one, semel_client::Seek::Offset(Offset::ZERO)))?;
        let read = |index| client.read(ReadOptions::new("t", PartitionIndex(index), Offset::ZERO));
        let mut readers = [0, 1, 2].map(read);
        for value in ["before", "after"] {
            if value == "after" {
                cluster.add(Kind::Transaction)?;
                frozen.iter().try_for_each(|node| cluster.process(*node)?.pause())?;
            }
            let transaction = producer.begin().await?;
            for index in 0..3 {
                transaction
                    .send(ProducerRecord::to("t").partition(PartitionIndex(index)).value(value))
                    .await?;
            }
            transaction.commit().await?;
            let mut values = Vec::new();
            while values.len() < 3 {
                values.extend(consumer.poll().await?.into_iter().map(|record| record.value));
            }
            assert_eq!(values, [(); 3].map(|()| Some(value.into())));
            for reader in &mut readers {
                while reader
                    .next()
                    .await
                    .transpose()?
                    .is_some_and(|read| read.records.unwrap_or_default().records.is_empty())
                {}
            }
        }
        anyhow::Ok(())
    };
    tokio::runtime::Runtime::new()?.block_on(async { tokio::time::timeout(LIMIT, work).await? })
}
