//! Publish and Subscribe while brokers and coordinators die.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_proto::v1::{PublishRecord, Subscription};
use semel_tests::cluster::{Cluster, Node};
use semel_tests::programs::Programs;
use semel_tests::{balancer, wait};
use tonic::{Code, Status};

use super::stubs::{KEYS, LIMIT, Stubs, keyed, record, subscription, text};

fn start(coordinators: usize) -> Result<Cluster> {
    let shards = [("offsets.topic.num.partitions", "2"), ("transaction.state.log.num.partitions", "2")];
    let mut cluster = Cluster::planned(Programs::default(), [1, 3, coordinators], &shards)?;
    cluster.start_nodes(&cluster.nodes())?;
    Ok(cluster)
}

#[test]
fn what_a_dead_broker_had_open_holds_nobody_up() -> Result<()> {
    let mut cluster = start(1)?;
    let brokers = (0..3).map(|index| Stubs::new(cluster.grpc_of(index), None)).collect::<Result<Vec<_>>>()?;
    brokers[0].throttle("clients/slow", 100_000)?;
    brokers[0].create("orders", (1, 3), &[KEYS])?;
    brokers[0].create("in", (3, 3), &[])?;
    let leader = cluster.leader_of("orders", 0)?;
    let (victim, other) = ((leader + 1) % 3, (leader + 2) % 3);

    // A new coordinator would use up much of the Publish's time.
    brokers[0].create("warm-up", (2, 3), &[])?;
    let spread = [0, 1].map(|index| PublishRecord { partition: Some(index), ..record("warm-up", index) });
    brokers[victim].publish(spread.into(), true)?;

    // The victim has a group's partitions, and a transaction whose later batches wait for a quota.
    brokers[victim].publish(vec![record("in", "first")], false)?;
    let mut member = brokers[victim].subscribe(subscription("g", "in"))?;
    member.until_records(1)?;
    let large = |key| PublishRecord { value_text: Some("x".repeat(400_000)), ..keyed("orders", key) };
    let orders = Vec::from(["a", "b", "c", "d", "e", "f", "g", "h"].map(large));
    let (slow, sent) = (brokers[victim].with("client-id", "slow")?, orders.clone());
    let cut_off = thread::spawn(move || slow.publish(sent, true));
    wait::until("the first batch", LIMIT, || {
        Ok((cut_off.is_finished() || brokers[leader].end_offset("orders")? > Some(0)).then_some(()))
    })?;
    ensure!(!cut_off.is_finished(), "the Publish has ended too early: {:?}", cut_off.join());
    cluster.kill_broker(victim)?;
    ensure!(cut_off.join().expect("no panic").is_err());

    let results = brokers[other].publish(orders, true)?;
    ensure!(results.iter().all(|one| !one.duplicate), "{results:?}");
    ensure!(brokers[other].values("orders", 1)?.len() == 8);
    let mut successor = brokers[other].subscribe(subscription("g", "in"))?;
    successor.until_records(1)?;
    ensure!(successor.records == member.records);

    // A broker that stops tells its callers to go elsewhere, and its members leave.
    cluster.start_broker(victim)?;
    cluster.await_in_sync("in", 3)?;
    successor.ack(&successor.records[0], vec![]);
    successor.until(|stream| !stream.committed.is_empty())?;
    cluster.stop_broker(other)?;
    let status = successor.failure()?;
    ensure!(status.code() == Code::Unavailable, "{status:?}");
    brokers[leader].publish(vec![record("in", "second")], false)?;
    let mut last = brokers[leader].subscribe(subscription("g", "in"))?;
    last.until_records(1)?;
    ensure!(last.values() == ["second"]);
    Ok(())
}

/// Callers behind a balancer publish by keys and transform without them, while every broker and coordinator is killed in turn.
#[test]
fn long_a_pipeline_counts_exactly_while_nodes_are_killed() -> Result<()> {
    let mut cluster = start(2)?;
    let address = balancer::start((0..3).map(|index| cluster.grpc_of(index)).collect())?;
    let connect = || Stubs::new(address, None);
    let durable = ("min.insync.replicas", "2");
    connect()?.create("in", (6, 3), &[KEYS, durable])?;
    connect()?.create("out", (3, 3), &[durable])?;
    connect()?.create("keyless", (3, 3), &[durable])?;
    let (published, transformed) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let (stop_publishing, stop) = (AtomicBool::new(false), AtomicBool::new(false));
    let keyless = thread::scope(|scope| {
        let publisher =
            connect().map(|stubs| scope.spawn(|| publish(stubs, &published, &stop_publishing)))?;
        let keyless = connect().map(|stubs| scope.spawn(|| publish_without_keys(stubs, &stop_publishing)))?;
        let transformers =
            [connect()?, connect()?].map(|stubs| scope.spawn(|| transform(stubs, &transformed, &stop)));
        let killed = kill_each(&mut cluster, &transformed);
        stop_publishing.store(true, Ordering::Relaxed);
        let result = killed.and(publisher.join().expect("no panic")).and_then(|()| {
            let is_done = || Ok(connect()?.values("out", 3)?.len() >= published.load(Ordering::Relaxed));
            wait::until("every output", 3 * LIMIT, || is_done().map(|is_done: bool| is_done.then_some(())))
        });
        stop.store(true, Ordering::Relaxed);
        transformers.into_iter().try_for_each(|one| one.join().expect("no panic"))?;
        result.and(keyless.join().expect("no panic"))
    })?;
    let mut expected: Vec<_> = (0..published.into_inner()).map(|n| n.to_string()).collect();
    expected.sort();
    println!("{} records; {} without keys", expected.len(), keyless.len());
    for topic in [("in", 6), ("out", 3)] {
        let values = connect()?.values(topic.0, topic.1)?;
        ensure!(values == expected, "{topic:?} has {} records, not {}", values.len(), expected.len());
    }
    let stored = connect()?.values("keyless", 3)?;
    ensure!(stored.windows(2).all(|two| two[0] != two[1]), "a record without a key was doubled");
    ensure!(keyless.iter().all(|value| stored.binary_search(value).is_ok()), "a record was lost");
    Ok(())
}

fn kill_each(cluster: &mut Cluster, transformed: &AtomicUsize) -> Result<()> {
    let await_progress = |what: String| {
        let before = transformed.load(Ordering::Relaxed);
        wait::until(what, LIMIT, || Ok((transformed.load(Ordering::Relaxed) > before + 50).then_some(())))
    };
    let victims: Vec<_> =
        cluster.nodes().into_iter().filter(|node| !matches!(node, Node::Controller(_))).collect();
    for node in &victims {
        await_progress(format!("progress before {node:?} is killed"))?;
        cluster.kill_node(*node)?;
        await_progress(format!("progress without {node:?}"))?;
        cluster.start_node(*node)?;
        ["in", "__consumer_offsets", "__transaction_state"]
            .iter()
            .try_for_each(|topic| cluster.await_in_sync(topic, 3))?;
    }
    Ok(())
}

/// A caller retries after these; tonic reports a broken connection as UNKNOWN or CANCELLED without details.
fn ensure_retriable(status: Status) -> Result<()> {
    let is_broken = status.details().is_empty() && matches!(status.code(), Code::Unknown | Code::Cancelled);
    ensure!(is_broken || matches!(status.code(), Code::Unavailable | Code::Aborted), "{status:?}");
    Ok(())
}

fn publish(stubs: Stubs, published: &AtomicUsize, stop: &AtomicBool) -> Result<()> {
    while !stop.load(Ordering::Relaxed) {
        let next = published.load(Ordering::Relaxed);
        let records: Vec<_> = (next..next + 10).map(|n| keyed("in", n)).collect();
        wait::until("a Publish", LIMIT, || match stubs.publish(records.clone(), next.is_multiple_of(20)) {
            Ok(_) => Ok(Some(())),
            Err(status) => ensure_retriable(status).map(|()| None),
        })?;
        published.store(next + 10, Ordering::Relaxed);
    }
    Ok(())
}

/// Sends each value once, and returns those that were acknowledged.
fn publish_without_keys(stubs: Stubs, stop: &AtomicBool) -> Result<Vec<String>> {
    let mut acknowledged = Vec::new();
    for value in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        match stubs.publish(vec![record("keyless", value)], false) {
            Ok(_) => acknowledged.push(format!("{value}")),
            Err(status) => ensure_retriable(status)?,
        }
    }
    Ok(acknowledged)
}

fn transform(stubs: Stubs, transformed: &AtomicUsize, stop: &AtomicBool) -> Result<()> {
    let serve = || {
        let mut stream = stubs.subscribe(Subscription { max_in_flight: 100, ..subscription("g", "in") })?;
        while !stop.load(Ordering::Relaxed) {
            match stream.receive(Duration::from_millis(200)) {
                Err(status) if status.code() != Code::OutOfRange => return Err(status),
                _ => {}
            }
            for input in std::mem::take(&mut stream.records) {
                stream.ack(&input, vec![record("out", text(&input))]);
                transformed.fetch_add(1, Ordering::Relaxed);
            }
        }
        stream.close()
    };
    wait::until("the end of the run", 20 * LIMIT, || match serve() {
        Ok(()) => Ok(Some(())),
        Err(status) => ensure_retriable(status).map(|()| None),
    })
    .context("transforming")
}
