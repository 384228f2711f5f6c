//! The examples of Process, behind one load-balanced address, with poison records, while workers and brokers are killed.
//!
//! An order's key begins with its kind. Workers nack an `invalid` one, and are killed whenever they begin a `fatal` one.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_client::partition_for_key;
use semel_proto::v1::PublishRecord;
use semel_tests::cluster::{Cluster, Kind};
use semel_tests::node::{Dev, Process};
use semel_tests::{balancer, tools, wait};

use super::{LANGUAGES, example};
use crate::console::FEW_SHARDS;
use crate::messaging::stubs::{Stubs, record};

const LIMIT: Duration = Duration::from_secs(120);
const SETTINGS: [(&str, &str); 6] = [
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("group.consumer.session.timeout.ms", "6000"),
    ("group.consumer.min.session.timeout.ms", "6000"),
    ("group.consumer.heartbeat.interval.ms", "500"),
    ("group.consumer.min.heartbeat.interval.ms", "500"),
];

/// Each language has its own topics and group.
struct Load {
    /// Each round kills a broker, and one worker of each language.
    rounds: usize,
    orders_per_round: usize,
    workers_per_language: usize,
}

#[test]
fn workers_of_three_languages_give_each_record_one_result() -> Result<()> {
    run(&Load { rounds: 1, orders_per_round: 100, workers_per_language: 1 })
}

#[test]
fn long_workers_of_three_languages_give_each_record_one_result() -> Result<()> {
    run(&Load { rounds: 3, orders_per_round: 1000, workers_per_language: 2 })
}

#[test]
fn long_workers_of_three_languages_extend_a_slow_delivery() -> Result<()> {
    let node = Dev::start_with(&FEW_SHARDS)?;
    let stubs = Stubs::new(node.addresses().grpc, None)?;
    let mut workers = Vec::new();
    for language in LANGUAGES {
        create_topics(&stubs, language, 1)?;
        // Longer than the examples' timeout.
        stubs.publish(vec![record(language, 13_000)], false)?;
        workers.push(start_worker(language, node.addresses().grpc, &node.scratch().join(language))?);
    }
    for (language, worker) in LANGUAGES.iter().zip(workers) {
        read(&node.kafka().to_string(), &format!("{language}.invoices"), &["-c1"])?;
        ensure!(worker.tail().matches("attempt").count() == 1, "{}", worker.tail());
    }
    Ok(())
}

fn run(load: &Load) -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &SETTINGS)?;
    for kind in Kind::ALL {
        cluster.add(kind)?;
    }
    let address = balancer::start((0..3).map(|broker| cluster.grpc_of(broker)).collect())?;
    let stubs = Stubs::new(address, None)?;
    LANGUAGES.iter().try_for_each(|language| create_topics(&stubs, language, 3))?;
    thread::scope(|scope| {
        let (progress, begun) = mpsc::channel();
        let (mut killers, mut supervisors) = (Vec::new(), Vec::new());
        for (number, language) in LANGUAGES.repeat(load.workers_per_language).into_iter().enumerate() {
            let ((killer, kills), progress) = (mpsc::channel(), progress.clone());
            let log = cluster.path(&format!("{language}-{number}.log"));
            killers.push(killer);
            supervisors.push(
                scope.spawn(move || supervise(|| start_worker(language, address, &log), &kills, &progress)),
            );
        }
        let outcome = order_under_kills(&mut cluster, load, &killers, &begun);
        drop(killers);
        for supervisor in supervisors {
            println!("{}", supervisor.join().expect("no panic")?);
        }
        outcome
    })?;
    for language in LANGUAGES {
        count_results(&cluster, language, load)?;
    }
    cluster.stop()
}

fn create_topics(stubs: &Stubs, language: &str, replicas: i32) -> Result<()> {
    [("", 3), (".invoices", 1), (".dead", 1)].into_iter().try_for_each(|(suffix, partitions)| {
        stubs.create(&format!("{language}{suffix}"), (partitions, replicas), &[])
    })
}

fn start_worker(language: &str, address: SocketAddr, log: &std::path::Path) -> Result<Process> {
    let mut command = example(language, "process");
    command.args([&address.to_string(), language, &format!("{language}.invoices")]);
    Process::spawn(language, command, log)
}

/// Keeps a worker running until `kills` is closed, and sends the keys that it begins to `progress`. Returns a summary.
fn supervise(
    start: impl Fn() -> Result<Process>,
    kills: &Receiver<()>,
    progress: &Sender<String>,
) -> Result<String> {
    let (mut worker, mut deliveries, mut deaths) = (start()?, 0, 0);
    loop {
        let mut must_die = match kills.recv_timeout(Duration::from_millis(20)) {
            Err(RecvTimeoutError::Disconnected) => {
                return Ok(format!("a worker had {deliveries} deliveries and was killed {deaths} times"));
            }
            received => received.is_ok(),
        };
        ensure!(worker.alive()?, "a worker has stopped: {}", worker.tail());
        while let Some(line) = worker.next_line() {
            if let Some((key, _)) = line.strip_prefix("billing ").and_then(|rest| rest.split_once(',')) {
                must_die |= key.starts_with("fatal");
                deliveries += 1;
                progress.send(key.to_owned())?;
            }
        }
        if must_die {
            worker.kill()?;
            (worker, deaths) = (start()?, deaths + 1);
        }
    }
}

impl Load {
    /// The keys and values of one round's orders.
    fn orders(&self, language: &str, round: usize) -> Vec<(String, String)> {
        let order = |number| {
            let name = format!("{language}-{round}-{number}");
            if number == self.orders_per_round * 3 / 4 {
                (format!("fatal-{name}"), "3600000".to_owned())
            } else if number % 100 == 60 {
                (format!("invalid-{name}"), "soon".to_owned())
            } else {
                // The hash is a random delay that is the same in each run.
                (format!("healthy-{name}"), partition_for_key(name.as_bytes(), 80).get().to_string())
            }
        };
        (0..self.orders_per_round).map(order).collect()
    }
}

/// Returns when the groups have committed every order.
fn order_under_kills(
    cluster: &mut Cluster,
    load: &Load,
    killers: &[Sender<()>],
    begun: &Receiver<String>,
) -> Result<()> {
    let mut seen = BTreeSet::new();
    for round in 0..load.rounds {
        let mut await_percent = |percent: usize| {
            let count = LANGUAGES.len() * load.orders_per_round * (100 * round + percent) / 100;
            wait::until(format!("{percent}% of round {round}"), LIMIT, || {
                seen.extend(begun.try_iter());
                Ok((seen.len() >= count).then_some(()))
            })
        };
        let records = LANGUAGES.into_iter().flat_map(|language| {
            let orders = load.orders(language, round).into_iter();
            orders.map(move |(key, value)| PublishRecord { key_text: Some(key), ..record(language, value) })
        });
        let broker = round % 3;
        Stubs::new(cluster.grpc_of(broker), None)?.publish(records.collect(), false)?;
        await_percent(30)?;
        cluster.kill_broker(broker)?;
        await_percent(70)?;
        for killer in killers.iter().cycle().skip(round * LANGUAGES.len()).take(LANGUAGES.len()) {
            killer.send(())?;
        }
        await_percent(100)?;
        cluster.start_broker(broker)?;
        LANGUAGES.iter().try_for_each(|language| cluster.await_in_sync(language, 3))?;
    }
    // The count of results comes later, so that it also finds those that are written twice at the end.
    for language in LANGUAGES {
        let orders: Vec<_> = (0..load.rounds).flat_map(|round| load.orders(language, round)).collect();
        let healthy = orders.iter().filter(|(key, _)| key.starts_with("healthy")).count();
        for (topic, count) in [("dead", orders.len() - healthy), ("invoices", healthy)] {
            read(&cluster.bootstrap(), &format!("{language}.{topic}"), &[&format!("-c{count}"), "-f%k%s "])?;
        }
        wait::until(format!("no lag in {language}"), LIMIT, || {
            Ok((cluster.json(&["group", "describe", &format!("{language}-workers")])?["lag"] == 0)
                .then_some(()))
        })?;
    }
    Ok(())
}

fn count_results(cluster: &Cluster, language: &str, load: &Load) -> Result<()> {
    let stubs = Stubs::new(cluster.grpc_of(0), None)?;
    let keys = (0..load.rounds).flat_map(|round| load.orders(language, round)).map(|(key, _)| key);
    let (healthy, poison): (BTreeSet<_>, BTreeSet<_>) = keys.partition(|key| key.starts_with("healthy"));
    for (topic, format, mut missing) in [("dead", "-f%k\n", poison), ("invoices", "-f%s\n", healthy)] {
        let topic = format!("{language}.{topic}");
        // Reading this last record proves that no open transaction hides a result.
        stubs
            .publish(vec![PublishRecord { key_text: Some("end".into()), ..record(&topic, "end") }], false)?;
        let results = wait::until(format!("the end of {topic}"), LIMIT, || {
            Ok(read(&cluster.bootstrap(), &topic, &["-e", format])?.strip_suffix("end\n").map(str::to_owned))
        })?;
        let extra: Vec<_> =
            results.lines().filter(|line| !missing.remove(line.trim_start_matches("invoice for "))).collect();
        ensure!(
            missing.is_empty() && extra.is_empty(),
            "{topic} lacks {missing:?}, and should not have {extra:?}"
        );
        println!("{topic}: {} records", results.lines().count());
    }
    Ok(())
}

/// Reads committed records with librdkafka.
fn read(brokers: &str, topic: &str, options: &[&str]) -> Result<String> {
    let mut kcat = tools::kcat(&[
        "-Cqu",
        "-b",
        brokers,
        "-t",
        topic,
        "-Xisolation.level=read_committed",
        "-Xfetch.wait.max.ms=100",
    ]);
    kcat.args(options);
    tools::run(kcat, None, LIMIT)?.ok()
}
