//! Which headers are keys with nothing set, and keys that a Kafka client sends to any partition.

use std::{fs, thread};

use anyhow::{Result, ensure};
use semel_client::v1;
use semel_kafka_wire::ErrorCode;
use semel_tests::batch::Batch;
use semel_tests::cluster::{Cluster, Node};
use semel_tests::node::Dev;
use semel_tests::programs::Programs;
use semel_tests::typed::{Client, TRANSACTIONAL};
use semel_tests::wire::LIMIT;
use semel_tests::{clock, http, programs, tools, wait};

use super::writer::{Grpc, Writer, batch};

fn semel(cluster: &Cluster, broker: usize, words: &str) -> Result<String> {
    programs::semel(cluster.grpc_of(broker), words)?.ok()
}

#[test]
fn a_given_key_needs_no_setting_and_a_copied_header_stays_data_on_every_leader() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    semel(&cluster, 0, "topic create t --assign 0=1,2,3")?;
    cluster.await_in_sync("t", 3)?;
    let give = |cluster: &Cluster, broker, words| {
        let grpc = Grpc::open(cluster.grpc_of(broker), "t")?;
        wait::until("an answer", LIMIT, || {
            let answer =
                grpc.produce(v1::ProduceRequest { require_idempotency_keys: true, ..grpc.request(words) })?;
            Ok((!answer.ends_with("retriable")).then_some(answer))
        })
    };
    let mut kafka = Writer::anonymous(cluster.kafka_of(0), "t")?;
    wait::until("the leader", LIMIT, || Ok((kafka.send("a=x a=y")? == "0").then_some(())))?;
    assert_eq!((give(&cluster, 0, "a=1")?.as_str(), give(&cluster, 0, "a=1")?.as_str()), ("2", "2 0@2"));
    assert_eq!(kafka.send("a=1 a=z b=z")?, "3");
    cluster.await_in_sync("t", 3)?;

    cluster.kill_broker(0)?;
    cluster.await_in_sync("t", 2)?;
    let leader = cluster.leader_of("t", 0)?;
    assert_eq!(give(&cluster, leader, "a=1 b=1")?, "6 0@2");
    assert_eq!(give(&cluster, leader, "a=2")?, "AlreadyExists IDEMPOTENCY_KEY_REUSED [0]");
    assert_eq!(semel(&cluster, leader, "consume t -eq")?, "x\ny\n1\n1\nz\nz\n1\n");
    Ok(())
}

#[test]
fn a_kafka_clients_key_is_stored_once_whichever_partitions_its_attempts_race_to() -> Result<()> {
    const ORDERS: usize = 20;
    let cluster = Cluster::of(1, 3, &[])?;
    semel(&cluster, 0, "topic create t -p 3 -r 3 --set semel.idempotency.keys=true")?;
    cluster.await_in_sync("t", 3)?;
    let send = |partition: usize, address, name: &'static str, key: &str, value: &str| {
        let record = ((None, Some(value.as_bytes())), vec![(name, Some(key.as_bytes()))]);
        let (batch, mut client) = (Batch::with_headers(clock::unix_ms(), &[record]), Client::open(address)?);
        wait::until("an answer", LIMIT, || {
            let (code, _) = client.produce_batch(9, None, "t", partition as i32, &batch)?;
            Ok((!code.retriable()).then_some(code))
        })
    };
    let leaders = (0..3).map(|partition| Ok(cluster.kafka_of(cluster.leader_of("t", partition)?)));
    let leaders = leaders.collect::<Result<Vec<_>>>()?;
    thread::scope(|scope| {
        let names = ["idempotency-key", "Idempotency-Key", "IDEMPOTENCY-KEY"];
        let racers = [0, 1, 2].map(|partition| {
            let (address, name) = (leaders[partition], names[partition]);
            scope.spawn(move || {
                (0..ORDERS).map(|order| order.to_string()).try_for_each(|order| {
                    let code = send(partition, address, name, &order, &order)?;
                    ensure!(code == ErrorCode::None, "order {order}: {code:?}");
                    Ok(())
                })
            })
        });
        racers.into_iter().try_for_each(|racer| racer.join().unwrap())
    })?;
    for (partition, address) in leaders.iter().enumerate() {
        assert_eq!(send(partition, *address, "idempotency-key", "0", "other")?, ErrorCode::InvalidRecord);
    }
    let mut stored =
        semel(&cluster, 0, "consume t -eq")?.lines().map(str::parse).collect::<Result<Vec<usize>, _>>()?;
    stored.sort_unstable();
    assert_eq!(stored, (0..ORDERS).collect::<Vec<_>>());
    Ok(())
}

/// Sends a customer's order with an idempotency key: by kcat, which hashes with CRC-32, or by `semel produce`.
fn send_order(cluster: &Cluster, client: &str, topic: &str, customer: &str, order: usize) -> Result<()> {
    let (line, header) = (cluster.path("order"), format!("idempotency-key=order-{order}"));
    fs::write(&line, format!("{customer}:{order}\n"))?;
    let command = if client == "kcat" {
        tools::kcat(&["-P", "-b", &cluster.kafka().to_string(), "-t", topic, "-K:", "-H", &header])
    } else {
        let mut semel = Programs::default().command("semel")?;
        semel.args(["produce", topic, "-k:", "-H", &header, "--server", &cluster.grpc_of(0).to_string()]);
        semel
    };
    tools::run(command, Some(&line), LIMIT)?.ok().map(drop)
}

#[test]
fn kcat_and_semel_store_an_order_once_whichever_is_first() -> Result<()> {
    const ORDERS: usize = 5;
    let cluster = Cluster::of(1, 2, &[])?;
    for clients @ [topic, _] in [["kcat", "semel"], ["semel", "kcat"]] {
        semel(&cluster, 0, &format!("topic create {topic} -p 7 --set semel.idempotency.keys=true"))?;
        for (client, order) in
            clients.into_iter().flat_map(|client| (0..ORDERS).map(move |order| (client, order)))
        {
            send_order(&cluster, client, topic, &format!("customer-{order}"), order)?;
        }
        assert_eq!(
            semel(&cluster, 0, &format!("consume {topic} -eq"))?.lines().count(),
            ORDERS,
            "{topic} first"
        );
    }
    Ok(())
}

#[test]
fn keys_from_before_the_setting_are_found_from_a_partition_that_has_none() -> Result<()> {
    let cluster = Cluster::of(1, 1, &[])?;
    semel(&cluster, 0, "topic create t -p 3")?;
    send_order(&cluster, "kcat", "t", "a", 0)?;
    semel(&cluster, 0, "topic alter t --set semel.idempotency.keys=true --yes")?;
    wait::until("the key", LIMIT, || {
        Ok((http::metric(cluster.http_of(Node::Broker(0)), "semel_idempotency_keys")? == 1.0).then_some(()))
    })?;
    send_order(&cluster, "semel", "t", "a", 0)?;
    assert_eq!(semel(&cluster, 0, "consume t -eq")?, "0\n");
    Ok(())
}

#[test]
fn a_given_key_is_found_from_a_partition_that_was_named() -> Result<()> {
    let node = Dev::start()?;
    node.semel("topic create t -p 3 --set semel.idempotency.keys=true")?.ok()?;
    let line = node.scratch().join("order");
    fs::write(&line, "order\n")?;
    for partition in ["--partition=0", "--partition=1", "--partition=2", "--timeout=1m"] {
        tools::run(node.command(["produce", "t", "--idempotency-key=k", partition])?, Some(&line), LIMIT)?
            .ok()?;
    }
    assert_eq!(node.semel("consume t -eq")?.ok()?, "order\n");
    Ok(())
}

#[test]
fn the_keys_of_one_partitioner_need_no_other_partition() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[])?;
    // CRC-32 puts "a" into partition 0, and murmur2 into 1.
    for (client, assign) in [("kcat", "0=1 1=2 2=2"), ("semel", "0=2 1=1 2=2")] {
        let assign = assign.replace(' ', " --assign ");
        semel(
            &cluster,
            0,
            &format!("topic create {client} --assign {assign} --set semel.idempotency.keys=true"),
        )?;
        send_order(&cluster, client, client, "a", 0)?;
    }
    cluster.kill_broker(1)?;
    for (client, partition) in [("kcat", 0), ("semel", 1)] {
        [0, 1, 1].into_iter().try_for_each(|order| send_order(&cluster, client, client, "a", order))?;
        assert_eq!(
            semel(&cluster, 0, &format!("consume {client} -p {partition} -eq"))?,
            "0\n1\n",
            "{client}"
        );
    }
    Ok(())
}

#[test]
fn given_keys_outlast_the_removal_of_the_setting_and_a_cutover() -> Result<()> {
    let (source, node) = (Dev::start()?, Dev::start()?);
    let give = |node: &Dev, topic| {
        let grpc = Grpc::open(node.addresses().grpc, topic)?;
        grpc.produce(v1::ProduceRequest { require_idempotency_keys: true, ..grpc.request("a=1") })
    };
    source.semel("topic create t")?.ok()?;
    source.semel("topic create set --set semel.idempotency.keys=true")?.ok()?;
    assert_eq!([give(&source, "t")?, give(&source, "set")?], ["0", "0"]);
    source.semel("topic alter set --unset semel.idempotency.keys --yes")?.ok()?;
    assert_eq!(give(&source, "set")?, "0 0@0");

    node.semel(&format!("mirror create m --from {} --topics t", source.kafka()))?.ok()?;
    wait::until("the copy's key", LIMIT, || {
        Ok((http::metric(node.addresses().http, "semel_idempotency_keys")? == 1.0).then_some(()))
    })?;
    node.semel("mirror cutover m --quiet-for 100ms")?.ok()?;
    wait::until("a duplicate", LIMIT, || Ok((give(&node, "t")? == "0 0@0").then_some(())))?;
    assert_eq!(node.semel("consume t -eq")?.ok()?, "1\n");
    Ok(())
}

#[test]
fn a_key_of_an_aborted_transaction_is_free_at_once_in_another_partition() -> Result<()> {
    let node = Dev::start()?;
    node.semel("topic create t -p 2 --set semel.idempotency.keys=true")?.ok()?;
    let mut client = Client::open(node.kafka())?;
    let mut producer = client.init_transactions("resender")?;
    for (round, commits) in (0..20).flat_map(|round| [(round, false), (round, true)]) {
        let mut batch = batch(&format!("{round}={round}")).by(producer, 0);
        batch.attributes |= TRANSACTIONAL;
        wait::until("the append", LIMIT, || {
            let (code, _) = client.produce_batch(12, Some("resender"), "t", commits.into(), &batch)?;
            ensure!(
                code == ErrorCode::None || code.retriable() || code == ErrorCode::ConcurrentTransactions,
                "{code:?}"
            );
            Ok((code == ErrorCode::None).then_some(()))
        })?;
        let (code, next) = client.end(5, "resender", producer, commits)?;
        ensure!(code == ErrorCode::None, "{code:?}");
        producer = next;
    }
    wait::until("every commit", LIMIT, || {
        Ok((node.semel("consume t -eq")?.ok()?.lines().count() == 20).then_some(()))
    })
}
