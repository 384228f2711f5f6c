//! Records that can't be handled, while whoever handles them is killed: each good one counts once, each bad one is a dead letter
//! once, and what is put back arrives once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_client::{
    Cluster as Client, Config, DeadLetter, Header, Isolation, NewRecord, Offset, PartitionIndex,
    ProducerConfig, ProducerRecord, ReadOptions, v1,
};
use semel_tests::node::{Dev, Process};
use semel_tests::rng::Rng;
use semel_tests::{tools, wait};

const LIMIT: Duration = Duration::from_secs(120);
const PARTITIONS: i32 = 3;
/// Every so many records there is one that is too large for `out`.
const BAD_EVERY: u64 = 15;
/// What `out` takes.
const BYTES_MAX: usize = 4000;
/// The work comes in so many portions, and in each its process is killed: how fast it is decides nothing.
const PORTIONS: u64 = 8;

/// Members that are killed are forgotten soon.
const SETTINGS: [&str; 6] = [
    "--set",
    "group.consumer.min.session.timeout.ms=2000",
    "--set",
    "group.consumer.session.timeout.ms=2000",
    "--set",
    "group.consumer.heartbeat.interval.ms=500",
];

struct Stage {
    runtime: tokio::runtime::Runtime,
    node: Dev,
    client: Client,
}

impl Stage {
    fn new() -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let node = Dev::start_with(&SETTINGS)?;
        let server = node.addresses().grpc.to_string();
        // Longer than any outage here: what is tested is that they end.
        let config = Config { attempts: u32::MAX, operation_timeout: LIMIT, ..Config::default() };
        let client = runtime.block_on(Client::connect(&[server], config))?;
        let stage = Self { runtime, node, client };
        let partitions = PARTITIONS.to_string();
        for topic in ["in", "out", "dead"] {
            stage.semel(&["topic", "create", topic, "--partitions", &partitions])?;
        }
        stage.semel(&[
            "topic",
            "alter",
            "--yes",
            "out",
            "--set",
            &format!("max.message.bytes={BYTES_MAX}"),
        ])?;
        Ok(stage)
    }

    fn semel(&self, arguments: &[&str]) -> Result<String> {
        tools::run(self.node.command(arguments)?, None, LIMIT)?.ok().with_context(|| arguments.join(" "))
    }

    fn spawn(&self, arguments: &[&str]) -> Result<Process> {
        let log: &Path = &self.node.scratch().join(format!("{}.log", arguments[0]));
        Process::spawn(arguments[0], self.node.command(arguments)?, log)
    }

    /// Numbers into all partitions in turn; some are followed by much that nobody needs.
    fn write(&self, numbers: Range<u64>) -> Result<()> {
        self.runtime.block_on(async {
            let producer = self.client.producer(ProducerConfig::default()).await?;
            for number in numbers {
                let partition = PartitionIndex(i32::try_from(number % 3)?);
                let value = match is_bad(number) {
                    true => format!("{number} {}", "x".repeat(BYTES_MAX)),
                    false => number.to_string(),
                };
                drop(producer.send(ProducerRecord::to("in").partition(partition).value(&value)).await?);
            }
            Ok(producer.flush().await?)
        })
    }

    /// Everything that counts in a topic, partition after partition.
    fn read(&self, topic: &str) -> Result<Vec<v1::Record>> {
        let partitions = (0..PARTITIONS).map(|partition| self.read_partition(topic, partition));
        Ok(partitions.collect::<Result<Vec<_>>>()?.concat())
    }

    fn read_partition(&self, topic: &str, partition: i32) -> Result<Vec<v1::Record>> {
        self.runtime.block_on(async {
            let options = ReadOptions {
                stop_at_end: true,
                isolation: Isolation::ReadCommitted,
                ..ReadOptions::new(topic, PartitionIndex(partition), Offset(0))
            };
            let (mut reader, mut records) = (self.client.read(options), Vec::new());
            while let Some(answer) = reader.next().await {
                records.extend(answer?.records.unwrap_or_default().records);
            }
            Ok(records)
        })
    }

    fn count(&self, topics: &[&str]) -> Result<usize> {
        topics.iter().map(|topic| Ok(self.read(topic)?.len())).sum()
    }

    /// Starts a command, and kills it as soon as the topics have `target` records.
    fn kill_at(&self, arguments: &[&str], topics: &[&str], target: usize) -> Result<()> {
        let mut process = self.spawn(arguments)?;
        wait::until(format!("{target} records in {topics:?}"), LIMIT, || {
            Ok((self.count(topics)? >= target).then_some(()))
        })
        .with_context(|| process.tail())?;
        process.kill()
    }

    /// Starts a command that has work up to `until` records, and kills it somewhere in the first half of what is left.
    fn kill_on_the_way(
        &self,
        arguments: &[&str],
        topics: &[&str],
        until: usize,
        rng: &mut Rng,
    ) -> Result<()> {
        let done = self.count(topics)?;
        let step = rng.below(u64::try_from(until.saturating_sub(done) / 2)?.max(1)) + 1;
        self.kill_at(arguments, topics, (done + usize::try_from(step)?).min(until))
    }
}

fn is_bad(number: u64) -> bool {
    number % BAD_EVERY == 7
}

fn number(record: &v1::Record) -> Result<u64> {
    let text = std::str::from_utf8(record.value.as_deref().context("a value")?)?;
    Ok(text.split(' ').next().context("a number")?.parse()?)
}

/// Each number with how often it is there.
fn counted(records: &[v1::Record]) -> Result<BTreeMap<u64, u32>> {
    let mut counts = BTreeMap::new();
    for record in records {
        *counts.entry(number(record)?).or_default() += 1;
    }
    Ok(counts)
}

fn once(what: &str, records: &[v1::Record], expected: impl Iterator<Item = u64>) -> Result<()> {
    let (counts, expected) = (counted(records)?, expected.collect::<BTreeSet<_>>());
    let twice: Vec<_> = counts.iter().filter(|(_, count)| **count != 1).take(20).collect();
    ensure!(twice.is_empty(), "{what}: not exactly once: {twice:?}");
    let found: BTreeSet<u64> = counts.into_keys().collect();
    let wrong: Vec<_> = found.symmetric_difference(&expected).take(20).collect();
    ensure!(wrong.is_empty(), "{what}: missing or too many: {wrong:?}");
    Ok(())
}

fn letter(record: v1::Record) -> Result<DeadLetter> {
    let headers = record.headers.into_iter();
    let headers = headers.map(|header| Header { key: header.key.into(), value: header.value }).collect();
    DeadLetter::read(NewRecord { value: record.value, headers, ..NewRecord::default() })
        .context("a dead letter")
}

#[test]
fn each_bad_record_dies_once_and_comes_back_once_through_kills() -> Result<()> {
    copy_and_replay(960)
}

#[test]
fn long_each_bad_record_of_thousands() -> Result<()> {
    copy_and_replay(3000)
}

fn copy_and_replay(total: u64) -> Result<()> {
    let mut stage = Stage::new()?;
    let mut rng = Rng::from_env(20);
    let copy = ["copy", "in", "out", "--group", "copy", "--id", "copy-1", "--dead-letters", "dead"];
    let all = usize::try_from(total)?;
    for portion in 0..PORTIONS {
        let end = (portion + 1) * total / PORTIONS;
        stage.write(portion * total / PORTIONS..end)?;
        stage.kill_on_the_way(&copy, &["out", "dead"], usize::try_from(end)?, &mut rng)?;
    }
    stage.kill_at(&copy, &["out", "dead"], all)?;
    let good = || (0..total).filter(|number| !is_bad(*number));
    let bad = || (0..total).filter(|number| is_bad(*number));
    let out = stage.read("out")?;
    once("out", &out, good())?;
    // The order is kept, around those that died too.
    let order: Vec<u64> = out.iter().map(number).collect::<Result<_>>()?;
    let sorted = (0..3).flat_map(|partition| good().filter(move |number| number % 3 == partition));
    ensure!(order.into_iter().eq(sorted), "the order of a partition has changed");
    let dead = stage.read("dead")?;
    once("dead", &dead, bad())?;
    for record in dead {
        let number = number(&record)?;
        let letter = letter(record)?;
        let place = (letter.partition.map(PartitionIndex::get), letter.offset.map(Offset::get));
        let expected = (Some(i32::try_from(number % 3)?), Some(i64::try_from(number / 3)?));
        ensure!(place == expected && letter.cause == "MESSAGE_TOO_LARGE", "{number}: {letter:?}");
    }
    let listed = stage.semel(&["dlq", "list", "dead"])?;
    ensure!(listed.contains("MESSAGE_TOO_LARGE"), "{listed}");

    // Mended: the same records come back to `in`, and now the copy takes them.
    stage.semel(&["topic", "alter", "out", "--set", "max.message.bytes=1000000"])?;
    let planned = stage.semel(&["dlq", "replay", "dead", "--dry-run", "--output", "json"])?;
    let planned: serde_json::Value = serde_json::from_str(&planned)?;
    ensure!(planned["put_back"] == bad().count(), "{planned}");
    let mut letters = Vec::new();
    for partition in 0..PARTITIONS {
        let records = stage.read_partition("dead", partition)?;
        letters.extend(records.iter().map(|record| format!("{partition}/{}", record.offset)));
    }
    let portions = usize::try_from(PORTIONS)?;
    for end in (1..=portions).map(|portion| portion * letters.len() / portions) {
        let replay = ["dlq", "replay", "dead", "--at-once", "1", "--letter", &letters[..end].join(",")];
        stage.kill_on_the_way(&replay, &["in"], all + end, &mut rng)?;
    }
    stage.semel(&["dlq", "replay", "dead"])?;
    let counts = counted(&stage.read("in")?)?;
    let wrong: Vec<_> =
        counts.iter().filter(|(number, count)| **count != 1 + u32::from(is_bad(**number))).take(20).collect();
    ensure!(wrong.is_empty(), "not put back exactly once: {wrong:?}");
    // Whoever asks again gets nothing more.
    stage.semel(&["dlq", "replay", "dead"])?;
    stage.kill_at(&copy, &["out"], all)?;
    once("out in the end", &stage.read("out")?, 0..total)?;
    ensure!(stage.count(&["dead"])? == bad().count(), "more has died");
    drop(stage.client);
    stage.node.stop()
}
