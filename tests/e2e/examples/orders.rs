//! The examples of Publish and Subscribe, behind one load-balanced address, while nodes and the examples themselves are killed.

use std::fs::File;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_tests::cluster::{Cluster, Kind, Node};
use semel_tests::node::{Dev, Process};
use semel_tests::programs::Programs;
use semel_tests::{balancer, tools, wait};

use super::{LANGUAGES, example};

const LIMIT: Duration = Duration::from_secs(120);
/// Orders that are on their way at each kill.
const BURST: usize = 30;

/// One language's two programs: one takes orders from its input, and the other bills them.
struct Shop {
    language: &'static str,
    address: SocketAddr,
    answers: PathBuf,
    taker: Child,
    biller: Process,
    orders: usize,
}

impl Shop {
    fn open(cluster: &Cluster, language: &'static str, address: SocketAddr) -> Result<Self> {
        let answers = cluster.path(&format!("{language}.out"));
        let (orders, invoices) = (format!("{language}-orders"), format!("{language}-invoices"));
        let mut take = example(language, "orders");
        take.args(["take", &address.to_string(), &orders]).stdin(Stdio::piped());
        take.stdout(File::create(&answers)?).stderr(File::create(answers.with_extension("err"))?);
        let mut bill = example(language, "orders");
        bill.args(["bill", &address.to_string(), &orders, &invoices]);
        let biller = Process::spawn(language, bill, &answers.with_extension("log"))?;
        Ok(Self { language, address, answers, taker: take.spawn()?, biller, orders: 0 })
    }

    fn order(&mut self, count: usize) -> Result<()> {
        let lines: String =
            (self.orders..self.orders + count).map(|number| format!("order-{number}\n")).collect();
        self.orders += count;
        Ok(self.taker.stdin.as_mut().context("a pipe")?.write_all(lines.as_bytes())?)
    }

    /// Waits until all but `left` orders are answered, and gives the answers.
    fn await_answers(&mut self, left: usize) -> Result<String> {
        wait::until(format!("answers to {} in {}", self.orders - left, self.language), LIMIT, || {
            let errors = std::fs::read_to_string(self.answers.with_extension("err"))?;
            ensure!(self.taker.try_wait()?.is_none(), "{} has given up: {errors}", self.language);
            ensure!(self.biller.alive()?, "{} has given up: {}", self.language, self.biller.tail());
            let answers = std::fs::read_to_string(&self.answers)?;
            Ok((answers.lines().count() + left >= self.orders).then_some(answers))
        })
    }

    /// Kills both programs. The new ones remember nothing, so every order is taken again.
    fn restart(self, cluster: &Cluster) -> Result<Self> {
        let (language, address, orders) = (self.language, self.address, self.orders);
        drop(self);
        let mut shop = Self::open(cluster, language, address)?;
        shop.order(orders)?;
        Ok(shop)
    }

    fn check_books(&mut self, cluster: &Cluster) -> Result<()> {
        let (answers, language) = (self.await_answers(0)?, self.language);
        ensure!(answers.starts_with("order-0 was already at "), "{answers}");
        let mut expected: Vec<_> = (0..self.orders).map(|number| format!("order-{number}")).collect();
        expected.sort();
        ensure!(
            values(cluster, &format!("{language}-orders"))? == expected,
            "{language}: other orders are stored"
        );
        // A partition is billed in order, so an invoice that came twice would come before the last one.
        let invoices = wait::until(format!("the invoices of {language}"), LIMIT, || {
            ensure!(self.biller.alive()?, "{language} has given up: {}", self.biller.tail());
            let invoices = values(cluster, &format!("{language}-invoices"))?;
            let has = |order| invoices.binary_search(&format!("invoice for {order}")).is_ok();
            Ok(expected.iter().all(has).then_some(invoices))
        })?;
        ensure!(invoices.len() == self.orders, "{language}: {} orders, and {invoices:?}", self.orders);
        Ok(())
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        // It may have ended already.
        drop(self.taker.kill());
        drop(self.taker.wait());
    }
}

/// A topic's committed values, sorted.
fn values(cluster: &Cluster, topic: &str) -> Result<Vec<String>> {
    let mut consume = Programs::default().command("semel")?;
    consume.args([
        "consume",
        topic,
        "-eq",
        "--isolation=committed",
        &format!("--server={}", cluster.grpc_of(0)),
    ]);
    let mut values: Vec<_> = tools::run(consume, None, LIMIT)?.ok()?.lines().map(str::to_owned).collect();
    values.sort();
    Ok(values)
}

fn count_once_under_kills(languages: &[&'static str], is_killed: fn(Node) -> bool) -> Result<()> {
    let few_shards = [("offsets.topic.num.partitions", "3"), ("transaction.state.log.num.partitions", "3")];
    let short_sessions =
        [("group.consumer.session.timeout.ms", "6000"), ("group.consumer.min.session.timeout.ms", "6000")];
    let mut cluster = Cluster::of(1, 3, &[few_shards, short_sessions].concat())?;
    for kind in [Kind::ALL, Kind::ALL].concat() {
        cluster.add(kind)?;
    }
    let address = balancer::start((0..3).map(|broker| cluster.grpc_of(broker)).collect())?;
    let mut shops = Vec::new();
    for language in languages {
        for (topic, has_keys) in [("orders", true), ("invoices", false)] {
            let (name, keys) = (format!("{language}-{topic}"), format!("semel.idempotency.keys={has_keys}"));
            cluster.json(&[
                "topic",
                "create",
                &name,
                "--partitions=3",
                "--replication-factor=3",
                "--set",
                &keys,
            ])?;
        }
        shops.push(Shop::open(&cluster, language, address)?);
    }
    for node in cluster.nodes().into_iter().filter(|node| is_killed(*node)) {
        for shop in &mut shops {
            shop.order(BURST)?;
        }
        shops[0].await_answers(BURST - 3)?;
        cluster.kill_node(node)?;
        // These are served while it is down.
        for shop in &mut shops {
            shop.order(3)?;
            shop.await_answers(0)?;
        }
        cluster.start_node(node)?;
        for language in languages {
            cluster.await_in_sync(&format!("{language}-orders"), 3)?;
        }
    }
    let mut shops = shops.into_iter().map(|shop| shop.restart(&cluster)).collect::<Result<Vec<_>>>()?;
    for shop in &mut shops {
        shop.order(BURST)?;
    }
    shops.iter_mut().try_for_each(|shop| shop.check_books(&cluster))?;
    drop(shops);
    cluster.stop()
}

#[test]
fn stubs_of_three_languages_count_once_when_a_broker_and_a_coordinator_die() -> Result<()> {
    count_once_under_kills(&LANGUAGES, |node| matches!(node, Node::Broker(0) | Node::Coordinator(0)))
}

#[test]
fn long_stubs_of_three_languages_count_once_when_each_broker_and_coordinator_dies() -> Result<()> {
    count_once_under_kills(&LANGUAGES, |node| !matches!(node, Node::Controller(_)))
}

/// Starts each language's subscriber, and waits until all have billed an order of 5 MB that was stored compressed.
fn bill_a_large_order(node: &Dev) -> Result<Vec<Process>> {
    let (address, order) = (node.addresses().grpc.to_string(), node.scratch().join("order"));
    std::fs::write(&order, "x".repeat(5_000_000))?;
    let semel = |words: &str| {
        let mut command = Programs::default().command("semel")?;
        command.args(words.split(' ')).args(["--server", &address]);
        tools::run(command, Some(&order), LIMIT)?.ok()
    };
    semel("topic create invoices --set max.message.bytes=6000000")?;
    let mut billers = Vec::new();
    for language in LANGUAGES {
        semel(&format!("topic create {language}"))?;
        semel(&format!("produce {language} --codec=zstd"))?;
        let mut bill = example(language, "orders");
        bill.args(["bill", &address, language, "invoices"]);
        billers.push(Process::spawn(language, bill, &node.scratch().join(language))?);
    }
    let invoices = semel("consume invoices --isolation=committed -c3")
        .with_context(|| billers.iter().map(Process::tail).collect::<String>())?;
    ensure!(invoices.len() > 15_000_000);
    Ok(billers)
}

#[test]
fn stubs_of_three_languages_receive_a_large_record_and_stop_at_a_permanent_error() -> Result<()> {
    let node = Dev::start()?;
    let billers = bill_a_large_order(&node)?;
    let mut delete = Programs::default().command("semel")?;
    delete.args(["topic", "delete", "--yes", "--server", &node.addresses().grpc.to_string()]).args(LANGUAGES);
    tools::run(delete, None, LIMIT)?.ok()?;
    for mut biller in billers {
        ensure!(!biller.wait("the example to stop", LIMIT)?.success());
    }
    Ok(())
}

#[test]
fn long_stubs_of_three_languages_notice_a_frozen_broker() -> Result<()> {
    let mut node = Dev::start()?;
    let billers = bill_a_large_order(&node)?;
    node.process()?.pause()?;
    wait::until("every example to retry", Duration::from_secs(40), || {
        Ok(billers.iter().all(|biller| biller.tail().contains("again, after")).then_some(()))
    })
    .with_context(|| billers.iter().map(Process::tail).collect::<String>())?;
    node.process()?.resume()
}
