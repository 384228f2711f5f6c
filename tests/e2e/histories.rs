//! Histories of one node: with kills they are right, and with a client that reads carelessly the checker says what is wrong. On
//! Apache Kafka the same holds, which judges load and checker. Clusters have theirs in `failover`.

use std::time::Duration;

use anyhow::{Result, ensure};
use semel_tests::load::append::{Load, Plan};
use semel_tests::load::{conditional, keyed};
use semel_tests::node::{Dev, Kind};
use semel_tests::typed::READ_COMMITTED;
use semel_tests::wire::Conn;

const LIMIT: Duration = Duration::from_secs(120);

fn start(node: &Dev, plan: Plan) -> Result<Load> {
    for topic in plan.topics("lists") {
        Conn::open(node.kafka())?.create_topic(&topic, plan.partitions, &[])?;
    }
    let load = Load::start(&[node.kafka()], "lists", plan);
    load.await_more(20, LIMIT)?;
    Ok(load)
}

#[test]
fn long_transactions_are_serializable_over_kills() -> Result<()> {
    let mut node = Dev::start()?;
    let plan = Plan { databases: 2, clients: 2, partitions: 3, isolation: READ_COMMITTED, seed: 1 };
    let load = start(&node, plan)?;
    for _ in 0..if node.kind() == Kind::Kafka { 2 } else { 10 } {
        node.kill()?;
        node.launch()?;
        load.await_more(20, LIMIT)?;
    }
    println!("{:?}", load.finish()?.check(&[node.kafka()])?);
    node.stop()
}

/// The whole way from a client's answers to the verdict, with a fault that is certainly there.
#[test]
fn reads_of_undecided_records_are_found() -> Result<()> {
    let mut node = Dev::start()?;
    let load = start(&node, Plan { databases: 2, clients: 1, partitions: 3, isolation: 0, seed: 1 })?;
    load.await_more(100, LIMIT)?;
    let verdict = load.finish()?.check(&[node.kafka()]);
    let found = verdict.err().map(|error| error.to_string()).unwrap_or_default();
    ensure!(found.contains("aborted read"), "found instead: {found}");
    node.stop()
}

/// The same loads run twice: as they should, and with a fault that is certainly there.
#[test]
fn keys_and_conditions_hold_over_a_kill_and_their_absence_is_found() -> Result<()> {
    if Kind::from_env() == Kind::Kafka {
        return Ok(());
    }
    let mut node = Dev::start()?;
    let brokers = [node.kafka()];
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("orders", 1, keyed::KEYS_ON.split_once('=').as_slice())?;
    for topic in ["orders-without-keys", "ledger", "ledger-without-conditions"] {
        conn.create_topic(topic, 1, &[])?;
    }
    let services = ["orders", "orders-without-keys"].map(|topic| keyed::Load::start(&brokers, topic, 1));
    let racers = [("ledger", conditional::HEADER), ("ledger-without-conditions", "another-header")]
        .map(|(topic, header)| conditional::Load::start(&brokers, topic, 4, header));
    for kills in [true, false] {
        services.iter().try_for_each(|load| load.await_more(60, LIMIT))?;
        racers.iter().try_for_each(|load| load.await_more(20, LIMIT))?;
        if kills {
            node.kill()?;
            node.launch()?;
        }
    }
    let [orders, doubled] = services.map(|load| load.finish()?.check(&brokers));
    let [ledger, misplaced] = racers.map(|load| load.finish()?.check(&brokers));
    let (orders, ledger) = (orders?, ledger?);
    ensure!(orders.repeated > 0 && ledger.refused > 0, "nothing was shown: {orders}, {ledger}");
    for (found, anomaly) in [(doubled.err(), "is stored again"), (misplaced.err(), "named offset")] {
        let found = found.map(|error| error.to_string()).unwrap_or_default();
        ensure!(found.contains(anomaly), "found instead of '{anomaly}': {found}");
    }
    node.stop()
}
