//! Brokers and controllers that die, stand still or are cut off under load: nothing that was acknowledged is lost, and nothing
//! needs help afterwards.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use semel_kafka_wire::ErrorCode;
use semel_tests::batch::Batch;
use semel_tests::clock;
use semel_tests::cluster::{Cluster, Kind, Node};
use semel_tests::load::{append, set};
use semel_tests::net::{Fault, Net};
use semel_tests::ordeal::Ordeal;
use semel_tests::rng::Rng;
use semel_tests::typed::{Client, READ_COMMITTED};

const LIMIT: Duration = Duration::from_secs(60);

/// The leader dies again and again, and each time the next one goes on with all that was acknowledged.
#[test]
fn a_leader_that_dies_under_load_takes_nothing_with_it() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    cluster.create_topic("t", 3, 3)?;
    let load = set::Load::start(&cluster.addresses(), "t", 3);
    let mut deaths = Vec::new();
    for _ in 0..6 {
        cluster.await_in_sync("t", 3)?;
        load.await_more(30, LIMIT)?;
        let leader = cluster.leader_of("t", 0)?;
        deaths.push(clock::now());
        cluster.kill_broker(leader)?;
        load.await_more(100, LIMIT)?;
        cluster.start_broker(leader)?;
    }
    cluster.await_in_sync("t", 3)?;
    let record = load.finish()?;
    let mut pauses: Vec<_> = deaths.iter().filter_map(|died| record.pause(0, *died)).collect();
    pauses.sort();
    let records = record.check(&cluster.addresses())?;
    println!("{records} records; from kill -9 of the leader to the next acknowledgement: {pauses:?}");
    println!("met on the way: {:?}", record.met());
    ensure!(pauses.len() == deaths.len(), "a partition that was not written to");
    for partition in 0..3 {
        cluster.await_same_bytes("t", partition)?;
    }
    cluster.stop()
}

/// All brokers in sync but one die at the same moment, and that one has everything.
#[test]
fn one_replica_in_sync_is_enough() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    let create = [
        "topic",
        "create",
        "t",
        "--partitions",
        "3",
        "--replication-factor",
        "3",
        "--set",
        "min.insync.replicas=1",
    ];
    cluster.semel(30, &create)?.ok()?;
    let load = set::Load::start(&cluster.addresses(), "t", 3);
    for survivor in 0..3 {
        cluster.await_in_sync("t", 3)?;
        load.await_more(100, LIMIT)?;
        let others: Vec<_> = (0..3).filter(|index| *index != survivor).collect();
        for index in &others {
            cluster.kill_broker(*index)?;
        }
        load.await_more(100, LIMIT)?;
        for index in others {
            cluster.start_broker(index)?;
        }
    }
    cluster.await_in_sync("t", 3)?;
    println!("{} records", load.finish()?.check(&cluster.addresses())?);
    cluster.stop()
}

/// The same way to a verdict with a loss that is certain: with acks=1 a record is acknowledged that followers don't have.
#[test]
fn a_loss_is_found() -> Result<()> {
    let net = Net::new();
    let mut cluster = Cluster::on(&net, 1, 3, &[])?;
    cluster.create_topic("t", 1, 3)?;
    cluster.await_in_sync("t", 3)?;
    let load = set::Load::with_acks(1, &cluster.addresses(), "t", 1);
    load.await_more(20, LIMIT)?;
    let leader = cluster.leader_of("t", 0)?;
    let followers: Vec<_> = (0..3).filter(|index| *index != leader).map(Node::Broker).collect();
    let followers: Vec<_> = followers.into_iter().map(|node| cluster.name(node)).collect();
    net.between(&[cluster.name(Node::Broker(leader))], &followers, Fault::Cut);
    load.await_more(20, LIMIT)?;
    let record = load.finish()?;
    cluster.kill_broker(leader)?;
    net.heal();
    let verdict = record.check(&cluster.addresses());
    let found = verdict.err().map(|error| error.to_string()).unwrap_or_default();
    ensure!(found.contains("is lost"), "found instead: {found}");
    cluster.stop()
}

/// The leader of a partition and the leading controller are cut off together. Neither gets anything acknowledged any more; the
/// others go on, and when the network is whole again so is the cluster.
#[test]
fn a_minority_acknowledges_nothing() -> Result<()> {
    let net = Net::new();
    let cluster = Cluster::on(&net, 3, 3, &[])?;
    cluster.create_topic("t", 1, 3)?;
    let old_controller = cluster.leader()?;
    let old_leader = cluster.leader_of("t", 0)?;
    let load = set::Load::start(&cluster.addresses(), "t", 1);
    load.await_more(50, LIMIT)?;

    let minority =
        [Node::Controller(old_controller), Node::Broker(old_leader)].map(|node| cluster.name(node));
    let others: Vec<_> = cluster.nodes().into_iter().map(|node| cluster.name(node)).collect();
    let others = others.iter().map(String::as_str).filter(|name| !minority.iter().any(|cut| cut == name));
    let others: Vec<_> = others.chain([semel_tests::net::CLIENTS]).collect();
    let cut = clock::now();
    net.between(&[&minority[0], &minority[1]], &others, Fault::Silence);

    // A client on the minority's side goes on as long as nobody tells it otherwise.
    let beside = cluster.kafka_beside(old_leader);
    let mut client = Client::open_within(beside, Duration::from_secs(3))?;
    let batch = Batch::of(clock::unix_ms(), &[(None, Some(b"written to a minority"))]);
    let mut answers = Vec::new();
    load.await_more(50, LIMIT).context("the majority goes on")?;
    println!("the majority went on {:?} after the split", cut.elapsed());
    for _ in 0..2 {
        // No answer is right, and so is any error.
        match client.produce_batch(9, None, "t", 0, &batch) {
            Ok((code, _)) => answers.push(Some(code)),
            Err(_) => {
                answers.push(None);
                client = Client::open_within(beside, Duration::from_secs(3))?;
            }
        }
    }
    println!("the minority said: {answers:?}");
    ensure!(!answers.contains(&Some(ErrorCode::None)), "a minority acknowledged a write: {answers:?}");
    let created = cluster.semel_beside(old_leader, 3, &["topic", "create", "u", "--partitions", "1"])?;
    ensure!(created.ok().is_err(), "a controller without a majority made a topic");

    net.heal();
    cluster.await_in_sync("t", 3)?;
    load.await_more(50, LIMIT)?;
    // What the minority took without acknowledging it is cut off, or the check would find a value that no writer wrote.
    println!("{} records", load.finish()?.check(&cluster.addresses())?);
    cluster.await_same_bytes("t", 0)?;
    cluster.stop()
}

/// Every process is told to stop and starts again, one after the other, and no client is told anything but to ask again.
#[test]
fn long_a_rolling_restart_costs_no_error() -> Result<()> {
    let mut cluster = Cluster::of(3, 3, &[])?;
    for kind in Kind::ALL {
        for _ in 0..2 {
            cluster.add(kind)?;
        }
    }
    cluster.create_topic("t", 3, 3)?;
    let plan = append::Plan { databases: 2, clients: 1, partitions: 3, isolation: READ_COMMITTED, seed: 1 };
    for topic in plan.topics("lists") {
        cluster.create_topic(&topic, plan.partitions, 3)?;
    }
    let writers = set::Load::start(&cluster.addresses(), "t", 3);
    let transactions = append::Load::start(&cluster.addresses(), "lists", plan);
    transactions.await_more(20, LIMIT)?;
    for node in cluster.nodes() {
        let (name, begin) = (cluster.name(node), clock::now());
        cluster.stop_node(node).with_context(|| name.clone())?;
        let stopped = begin.elapsed();
        cluster.start_node(node).with_context(|| name.clone())?;
        println!("{name}: stopped in {stopped:?}, back after {:?}", begin.elapsed());
        cluster.await_in_sync("t", 3)?;
        writers.await_more(50, LIMIT)?;
        transactions.await_more(5, LIMIT)?;
    }
    let (written, transacted) = (writers.finish()?, transactions.finish()?);
    let intervals = written.intervals();
    let at = |share: usize| intervals[(intervals.len() - 1) * share / 1000];
    println!(
        "between acknowledgements: p50 {:?}, p99 {:?}, p99.9 {:?}, most {:?}",
        at(500),
        at(990),
        at(999),
        at(1000)
    );
    println!("errors that clients got over: {:?}", written.met());
    println!(
        "{} records, {:?}",
        written.check(&cluster.addresses())?,
        transacted.check(&cluster.addresses())?
    );
    cluster.stop()
}

/// Whatever breaks: what clients were told holds, and transactions could have happened one after the other.
/// `scripts/histories` does the same for as long as you like.
#[test]
fn histories_are_serializable_whatever_breaks() -> Result<()> {
    let mut ordeal = Ordeal::start()?;
    let seed = Rng::from_env(1).bits() % 1_000_000;
    let summary = ordeal.round(seed, 3).with_context(|| format!("seed {seed}"))?;
    println!("{summary}");
    ordeal.stop()
}
