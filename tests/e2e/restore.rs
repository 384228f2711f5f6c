//! Deleted topics come back, with all that was in them, until their time is over.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{
    ErrorCode,
    messages::{
        CreateTopicsRequest, MetadataRequest,
        create_topics::{CreatableReplicaAssignment, CreatableTopic},
    },
};
use semel_tests::batch::Producer;
use semel_tests::cluster::{Cluster, Kind, Node};
use semel_tests::net::{Fault, Net};
use semel_tests::programs::Programs;
use semel_tests::routed::Place;
use semel_tests::site::{Shape, Site, leader};
use semel_tests::typed::Client;
use semel_tests::wire::{Conn, LIMIT};
use semel_tests::{requests, wait};
use serde_json::Value;

fn start(shape: Shape, window_ms: &str) -> Result<Site> {
    let mut site =
        Site::planned(shape, Programs::default(), &[("semel.topic.restore.window.ms", window_ms)])?;
    site.start()?;
    site.create_topic("t", 1, "--set max.message.bytes=4321")?;
    site.run("produce t", "a\nb\nc\nd\n")?.ok()?;
    Ok(site)
}

fn read(site: &Site) -> Result<String> {
    site.semel("consume t --from beginning -e --isolation committed -f %o=%s,")
}

fn json(site: &Site, words: &str) -> Result<Value> {
    Ok(serde_json::from_str(&site.semel(&format!("{words} --output json"))?)?)
}

fn refusal(site: &Site, words: &str) -> Result<String> {
    let said = site.run(words, "")?;
    ensure!(said.code == Some(1), "semel {words}: {:?}: {}", said.code, said.stderr);
    Ok(said.stderr)
}

fn await_trashed_logs(site: &Site, count: usize) -> Result<()> {
    wait::until(format!("{count} trashed logs on each broker"), LIMIT, || {
        let counts = site.log_dirs().into_iter().map(|dir| {
            let names = fs::read_dir(dir)?.flatten().map(|entry| entry.file_name());
            Ok(names.filter(|name| name.to_string_lossy().ends_with("-trashed")).count())
        });
        Ok(counts.collect::<Result<Vec<_>>>()?.iter().all(|found| *found == count).then_some(()))
    })
}

fn begin_transaction(site: &Site) -> Result<Producer> {
    let request = requests::init_producer_id("x", 600_000);
    let producer = site.ask(&Place::Transactions("x".into()), |client| {
        let answer = client.ask(4, request.clone())?;
        Ok((answer.error_code, Producer { id: answer.producer_id, epoch: answer.producer_epoch }))
    })?;
    site.ask(&leader("t", 0), |client| client.produce_in(12, "x", producer, "t", 0, 0))?;
    Ok(producer)
}

#[test]
fn a_node_restores_a_topic_whole() -> Result<()> {
    restores_whole(Shape::Node)
}

#[test]
fn a_cluster_restores_a_topic_whole() -> Result<()> {
    restores_whole(Shape::Cluster)
}

fn restores_whole(shape: Shape) -> Result<()> {
    let mut site = start(shape, "600000")?;
    site.semel("topic delete-records --yes t -p 0 --before 1")?;
    site.semel("group reset-offsets --yes readers -t t --to 3")?;
    let producer = begin_transaction(&site)?;
    let said = site.run("topic delete --yes t", "")?;
    ensure!(said.stderr.contains("semel topic restore t"), "{}", said.stderr);
    await_trashed_logs(&site, 1)?;
    ensure!(!json(&site, "group describe readers")?.to_string().contains("\"t\""));
    // Its marker finds no topic.
    site.ask(&Place::Transactions("x".into()), |client| client.end(5, "x", producer, false))?;
    wait::for_text("Complete", LIMIT, || site.semel("txn list"))?;
    site.kill()?;
    site.start()?;

    ensure!(json(&site, "topic deleted")?[0]["name"] == "t");
    let said = site.semel("topic restore t")?;
    ensure!(said.contains("from offset 4 ended while the topic was deleted"), "{said}");
    site.run("produce t", "e\n")?.ok()?;
    assert_eq!(read(&site)?, "1=b,2=c,3=d,6=e,");
    ensure!(site.semel("topic configs t")?.contains("4321"));
    let group = json(&site, "group describe readers")?.to_string();
    ensure!(group.contains("\"committed\":3"), "{group}");
    ensure!(json(&site, "topic deleted")? == Value::Array(Vec::new()));
    if let Some(cluster) = site.cluster() {
        cluster.await_in_sync("t", 3)?;
        cluster.await_same_bytes("t", 0)?;
    }
    site.stop()
}

/// A client made the topic again by writing to it.
#[test]
fn a_topic_of_the_same_name_is_replaced_only_on_request() -> Result<()> {
    let site = start(Shape::Node, "600000")?;
    assert_eq!(site.semel("consume t -g both -c 3")?, "a\nb\nc\n");
    site.semel("topic delete --yes t")?;
    site.create_topic("t", 1, "")?;
    site.run("produce t", "new\n")?.ok()?;
    assert_eq!(site.semel("consume t -g both -eq")?, "new\n");
    ensure!(refusal(&site, "topic restore t")?.contains("--replace") && read(&site)? == "0=new,");
    site.semel("topic restore --yes t --replace")?;
    assert_eq!(read(&site)?, "0=a,1=b,2=c,3=d,");
    assert_eq!(site.semel("consume t -g both -eq")?, "d\n");

    let newer = json(&site, "topic deleted")?[0]["topic_id"].as_str().context("an id")?.to_owned();
    site.semel("topic delete --yes t")?;
    ensure!(refusal(&site, "topic restore t")?.contains("--id"));
    site.semel(&format!("topic restore t --id {newer}"))?;
    assert_eq!(read(&site)?, "0=new,");
    assert_eq!(site.semel("consume t -g both -eq")?, "");
    site.semel("topic purge --yes t")?;
    await_trashed_logs(&site, 0)?;
    ensure!(refusal(&site, "topic restore t")?.contains("no deleted topic t") && read(&site)? == "0=new,");
    Ok(())
}

/// The marker of an aborted transaction found no topic, and nobody has aborted it in the restored one yet.
#[test]
fn the_next_transaction_does_not_commit_an_aborted_one() -> Result<()> {
    let site = start(Shape::Node, "600000")?;
    let (producer, coordinator) = (begin_transaction(&site)?, Place::Transactions("x".into()));
    site.semel("topic delete --yes t")?;
    let next = site.ask(&coordinator, |client| client.end(5, "x", producer, false))?;
    wait::for_text("Complete", LIMIT, || site.semel("txn list"))?;
    let topic_id = json(&site, "topic deleted")?[0]["topic_id"].as_str().context("an id")?.to_owned();
    tokio::runtime::Runtime::new()?.block_on(async {
        let cluster =
            semel_client::Cluster::connect(&[site.grpc().to_string()], semel_client::Config::default())
                .await?;
        anyhow::Ok(
            cluster
                .admin()
                .restore_topic("t", semel_client::v1::RestoreTopicRequest { topic_id, replace: false })
                .await?,
        )
    })?;
    match site.ask(&leader("t", 0), |client| client.produce_in(12, "x", next, "t", 0, 0)) {
        // The deferred marker has come first.
        Ok(offset) => assert_eq!(offset, 6),
        Err(refusal) => ensure!(refusal.to_string().contains("InvalidTxnState"), "{refusal}"),
    }
    site.ask(&coordinator, |client| client.end(5, "x", next, true))?;
    site.run("produce t", "e\n")?.ok()?;
    let all = wait::until("the transactions' ends", LIMIT, || {
        Ok(Some(read(&site)?).filter(|all| all.ends_with("=e,")))
    })?;
    ensure!(!all.contains("4="), "{all}");
    Ok(())
}

/// Its producer's next transaction, in a new topic of the same name, ends the other way.
#[test]
fn a_transaction_ends_in_a_restored_topic_as_it_did_elsewhere() -> Result<()> {
    for commit in [true, false] {
        let mut site = start(Shape::Node, "600000")?;
        let (producer, coordinator) = (begin_transaction(&site)?, Place::Transactions("x".into()));
        site.semel("topic delete --yes t")?;
        site.ask(&coordinator, |client| client.end(3, "x", producer, commit))?;
        site.create_topic("t", 1, "")?;
        site.ask(&leader("t", 0), |client| client.produce_in(12, "x", producer, "t", 0, 0))?;
        site.kill()?;
        site.start()?;
        site.semel("topic restore --yes t --replace")?;
        site.ask(&coordinator, |client| client.end(3, "x", producer, !commit))?;
        for is_committed in [commit, !commit] {
            site.run("produce t", "e\n")?.ok()?;
            let all = wait::until("the transaction's end", LIMIT, || {
                Ok(Some(read(&site)?).filter(|all| all.ends_with("=e,")))
            })?;
            assert_eq!(all.contains("in a transaction"), is_committed, "{all}");
            site.semel("topic restore --yes t --replace")?;
        }
    }
    Ok(())
}

/// The producer has no KIP-890, and goes on sending to the deleted topic's leader.
#[test]
fn a_leader_that_missed_the_deletion_joins_no_two_transactions() -> Result<()> {
    for is_fenced in [false, true] {
        let net = Net::new();
        let settings = [
            ("transaction.state.log.num.partitions", "1"),
            ("transaction.state.log.replication.factor", "1"),
            ("transaction.state.log.min.isr", "1"),
            ("broker.session.timeout.ms", "60000"),
        ];
        let mut cluster = Cluster::on(&net, 1, 1, &settings)?;
        cluster.add(Kind::Transaction)?;
        let mut client = Client::open(cluster.kafka())?;
        let init = |client: &mut Client| {
            let request = requests::init_producer_id("x", 600_000);
            wait::until("a producer", LIMIT, || {
                let answer = client.ask(4, request.clone())?;
                Ok(answer
                    .error_code
                    .is_none()
                    .then_some(Producer { id: answer.producer_id, epoch: answer.producer_epoch }))
            })
        };
        let add = |client: &mut Client, producer| {
            wait::until("an answer", LIMIT, || {
                Ok(Some(client.add_partition("x", producer, "t", 0)?).filter(|code| !code.retriable()))
            })
        };
        let mut producer = init(&mut client)?;
        cluster.add_broker()?;
        let semel = |words: &str| cluster.semel(60, &words.split(' ').collect::<Vec<_>>())?.ok();
        semel("topic create t --assign 0=2")?;
        let mut stale = Client::open(cluster.kafka_of(1))?;
        assert_eq!(add(&mut client, producer)?, ErrorCode::None);
        wait::until("a record", LIMIT, || {
            Ok(stale.produce_in(9, "x", producer, "t", 0, 0)?.0.is_none().then_some(()))
        })?;

        // A broker whose connection breaks is fenced within a second. A silent one keeps its session.
        let fault = if is_fenced { Fault::Cut } else { Fault::Silence };
        net.between(&[cluster.name(Node::Broker(1))], &[cluster.name(Node::Controller(0))], fault);
        let mut admin = Conn::open(cluster.kafka())?;
        if is_fenced {
            wait::until("no leader", LIMIT, || {
                Ok((client.ask(12, MetadataRequest::default())?.brokers.len() == 1).then_some(()))
            })?;
        }
        admin.delete_topic("t")?;
        wait::until("the deletion at the coordinator", LIMIT, || {
            let (code, _) = stale.produce_in(9, "nobody", Producer { id: 1 << 40, epoch: 0 }, "t", 0, 0)?;
            Ok((code == ErrorCode::NotLeaderOrFollower).then_some(()))
        })?;
        assert_eq!(client.end(3, "x", producer, true)?.0, ErrorCode::None);
        let assignments = vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![1] }];
        let topic = CreatableTopic {
            name: "t".into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments,
            ..Default::default()
        };
        client.ask(5, CreateTopicsRequest { topics: vec![topic], ..Default::default() })?;
        if is_fenced {
            assert_eq!(add(&mut client, producer)?, ErrorCode::InvalidProducerIdMapping);
            producer = init(&mut client)?;
        }
        assert_eq!(add(&mut client, producer)?, ErrorCode::None);
        let (code, _) = stale.produce_in(9, "x", producer, "t", 0, i32::from(!is_fenced))?;
        assert_eq!(code, ErrorCode::NotLeaderOrFollower);
        assert_eq!(client.end(3, "x", producer, false)?.0, ErrorCode::None);

        net.heal();
        wait::until("the deletion at its leader", LIMIT, || {
            Ok((!cluster.path("b2/t-0").exists()).then_some(()))
        })?;
        semel("topic restore --yes t --replace")?;
        let all = wait::until("the commit", LIMIT, || {
            Ok(Some(semel("consume t --from beginning -e --isolation committed -f %o,")?)
                .filter(|all| !all.is_empty()))
        })?;
        assert_eq!(all, "0,");
    }
    Ok(())
}

#[test]
fn a_topic_is_gone_when_its_time_is_over() -> Result<()> {
    for window_ms in ["0", "1500"] {
        let site = start(Shape::Node, window_ms)?;
        site.semel("topic delete --yes t")?;
        wait::until("an empty trash", LIMIT, || {
            Ok((json(&site, "topic deleted")? == Value::Array(Vec::new())).then_some(()))
        })?;
        await_trashed_logs(&site, 0)?;
        ensure!(refusal(&site, "topic restore t")?.contains("semel.topic.restore.window.ms"));
    }
    Ok(())
}

/// One broker hears of neither deletion nor restore; another misses the restore, and a third has lost its disk.
#[test]
fn brokers_that_were_away_serve_a_restored_topic() -> Result<()> {
    let mut site = start(Shape::Cluster, "600000")?;
    let cluster = site.cluster().context("a cluster")?;
    cluster.stop_broker(2)?;
    cluster.semel(30, &["topic", "delete", "--yes", "t"])?.ok()?;
    cluster.stop_broker(0)?;
    fs::remove_dir_all(&cluster.log_dirs(0)[0])?;
    cluster.start_broker(0)?;
    cluster.stop_broker(1)?;
    // Nobody who has the records runs, so it cannot be looked for transactions.
    cluster.semel(2, &["topic", "restore", "t"])?;
    ensure!(cluster.partitions("t")?[0]["leader"] != 1, "an empty log leads");
    cluster.start_broker(2)?;
    cluster.start_broker(1)?;
    cluster.await_in_sync("t", 3)?;
    cluster.await_same_bytes("t", 0)?;
    assert_eq!(read(&site)?, "0=a,1=b,2=c,3=d,");
    Ok(())
}
