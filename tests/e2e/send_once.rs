//! Idempotency keys and conditional appends through the Rust client and the command line.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::join_all;
use semel_client::{
    AppendError, Cluster as Client, Config, Confirmation, DeadLetter, EXPECTED_OFFSET, Error,
    IDEMPOTENCY_KEY, Isolation, NewRecord, Offset, PartitionIndex, ProducerConfig, ProducerRecord,
    ReadOptions, Refusal, partition_for_key, v1,
};
use semel_tests::node::{Dev, Process};
use semel_tests::{tools, wait};
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(120);

/// A node with a client.
pub(crate) struct Stage {
    pub(crate) client: Client,
    runtime: tokio::runtime::Runtime,
    pub(crate) node: Dev,
}

impl Stage {
    pub(crate) fn start() -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let node = Dev::start()?;
        let config = Config { attempts: u32::MAX, operation_timeout: LIMIT, ..Config::default() };
        let client = runtime.block_on(Client::connect(&[node.addresses().grpc.to_string()], config))?;
        Ok(Self { client, runtime, node })
    }

    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    pub(crate) fn create(&self, topic: &str, partitions: i32, keys: bool) -> Result<()> {
        let configs = [("semel.idempotency.keys".to_owned(), keys.to_string())].into_iter().collect();
        let topic = v1::NewTopic { name: topic.to_owned(), partitions, configs, ..Default::default() };
        self.block_on(self.client.admin().create_topic(topic, false))?;
        Ok(())
    }

    /// The committed records of partition 0.
    fn records(&self, topic: &str) -> Result<Vec<v1::Record>> {
        self.block_on(async {
            let options = ReadOptions::new(topic, PartitionIndex(0), Offset::ZERO);
            let options = ReadOptions { stop_at_end: true, isolation: Isolation::ReadCommitted, ..options };
            let (mut reader, mut records) = (self.client.read(options), Vec::new());
            while let Some(response) = reader.next().await {
                records.extend(response?.records.unwrap_or_default().records);
            }
            Ok(records)
        })
    }

    pub(crate) fn values(&self, topic: &str) -> Result<Vec<String>> {
        let text =
            |record: v1::Record| String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned();
        Ok(self.records(topic)?.into_iter().map(text).collect())
    }

    fn await_records(&self, topic: &str, count: usize) -> Result<Vec<v1::Record>> {
        let all = || Ok(Some(self.records(topic)?).filter(|records| records.len() >= count));
        wait::until(format!("{count} records in {topic}"), LIMIT, all)
    }

    fn semel(&self, words: &str, input: &str) -> Result<tools::Output> {
        let file = self.node.scratch().join("input");
        fs::write(&file, input)?;
        tools::run(self.node.command(words.split(' '))?, Some(&file), LIMIT)
    }

    fn produce(&self, words: &str, input: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.semel(&format!("produce {words} --output json"), input)?.ok()?)?)
    }

    fn expect_failure(&self, words: &str, input: &str, told: &str) -> Result<()> {
        let output = self.semel(words, input)?;
        ensure!(output.code != Some(0) && output.stderr.contains(told), "{words}: {}", output.stderr);
        Ok(())
    }

    /// Sends `(idempotency key, value)` with a new producer. A record with the key `-` is sent without one.
    fn send(
        &self,
        topic: &str,
        records: &[(&str, &str)],
        config: ProducerConfig,
    ) -> Result<Vec<Result<Confirmation, Error>>> {
        self.block_on(async {
            let producer = self.client.producer(config).await?;
            let mut receipts = Vec::new();
            for &(key, value) in records {
                let record = ProducerRecord::to(topic).value(value);
                let receipt = if key == "-" {
                    producer.send(record).await
                } else {
                    producer.send_once(key, record).await
                };
                receipts.push(receipt?.confirmation());
            }
            producer.flush().await?;
            Ok(join_all(receipts).await)
        })
    }

    /// [`Stage::send`] in one batch, with each outcome as `OFFSET`, `duplicate of OFFSET` or the refusal's name.
    fn outcomes(&self, topic: &str, records: &[(&str, &str)]) -> Result<Vec<String>> {
        let told = |outcome: Result<Confirmation, Error>| match outcome {
            Ok(Confirmation { appended, is_duplicate, .. }) => Ok(format!(
                "{}{}",
                if is_duplicate { "duplicate of " } else { "" },
                appended.offset.context("an offset")?
            )),
            Err(error) if error.is_uncertain() => Err(error.into()),
            Err(error) => Ok(error.refusal().ok_or(error)?.name().to_owned()),
        };
        self.send(topic, records, ProducerConfig { linger: LIMIT / 2, ..ProducerConfig::default() })?
            .into_iter()
            .map(told)
            .collect()
    }
}

fn header<'a>(record: &'a v1::Record, name: &str) -> Option<&'a [u8]> {
    record.headers.iter().find(|header| header.key == name)?.value.as_deref()
}

#[test]
fn the_client_tells_duplicates_and_refusals_record_by_record() -> Result<()> {
    let stage = Stage::start()?;
    receipts_tell_each_records_outcome(&stage)?;
    a_record_is_placed_by_its_idempotency_key(&stage)?;
    one_of_the_racing_appenders_wins(&stage)?;
    a_condition_holds_in_a_transaction(&stage)
}

fn receipts_tell_each_records_outcome(stage: &Stage) -> Result<()> {
    stage.create("keyed", 1, true)?;
    assert_eq!(stage.outcomes("keyed", &[("a", "a"), ("b", "b")])?, ["0", "1"]);
    let partly = stage.outcomes("keyed", &[("b", "b"), ("c", "c"), ("c", "c"), ("-", "x"), ("a", "a")])?;
    assert_eq!(partly, ["duplicate of 1", "3", "duplicate of 3", "5", "duplicate of 0"]);
    let reused =
        stage.outcomes("keyed", &[("d", "d"), ("a", "other"), ("e", "e"), ("b", "b"), ("f", "f")])?;
    assert_eq!(reused, ["7", "IDEMPOTENCY_KEY_REUSED", "8", "duplicate of 1", "10"]);
    assert_eq!(stage.values("keyed")?, ["a", "b", "c", "x", "d", "e", "f"]);

    stage.create("plain", 1, false)?;
    let unchecked = stage.outcomes("plain", &[("-", "x"), ("a", "a"), ("b", "b"), ("-", "y")])?;
    assert_eq!(unchecked, ["0", "IDEMPOTENCY_KEYS_OFF", "IDEMPOTENCY_KEYS_OFF", "1"]);
    Ok(())
}

fn a_record_is_placed_by_its_idempotency_key(stage: &Stage) -> Result<()> {
    stage.create("wide", 5, true)?;
    let records = ["k1", "k2", "k3", "k4", "k5", "k6"].map(|key| (key, "v"));
    for is_again in [false, true] {
        for (outcome, (key, _)) in
            stage.send("wide", &records, ProducerConfig::default())?.into_iter().zip(records)
        {
            let Confirmation { appended, is_duplicate, .. } = outcome?;
            assert_eq!((appended.partition, is_duplicate), (partition_for_key(key.as_bytes(), 5), is_again));
        }
    }
    Ok(())
}

fn one_of_the_racing_appenders_wins(stage: &Stage) -> Result<()> {
    stage.create("account", 1, false)?;
    let mut writers: Vec<_> = (0..4).map(|_| stage.client.appender("account", PartitionIndex(0))).collect();
    let records = vec![NewRecord { value: Some("the same".into()), ..NewRecord::default() }; 2];
    for expected in [0, 2, 4].map(Offset) {
        let outcomes =
            stage.block_on(join_all(writers.iter_mut().map(|writer| writer.append_at(expected, &records))));
        let (won, lost): (Vec<_>, Vec<_>) = outcomes.into_iter().partition(Result::is_ok);
        ensure!(
            matches!(&won[..], [Ok(stored)] if stored.offsets == (expected..expected.plus(2))),
            "{won:?}"
        );
        let is_told_the_end = |one: &_| matches!(one, Err(AppendError::UnexpectedOffset { end, .. }) if *end == expected.plus(2));
        ensure!(lost.iter().all(is_told_the_end), "{lost:?}");
    }
    assert_eq!(stage.values("account")?.len(), 6);
    Ok(())
}

fn a_condition_holds_in_a_transaction(stage: &Stage) -> Result<()> {
    stage.create("ledger", 1, false)?;
    let append = async |expected: &str| {
        let mut producer = stage.client.transactional("ledger", Default::default()).await?;
        let transaction = producer.begin().await?;
        transaction
            .send(ProducerRecord::to("ledger").value(expected).header(EXPECTED_OFFSET, expected))
            .await?;
        transaction.commit().await
    };
    stage.block_on(append("0"))?;
    // The commit marker has taken offset 1.
    let refused = anyhow::Error::from(stage.block_on(append("1")).expect_err("the marker is in the way"));
    ensure!(format!("{refused:#}").contains(Refusal::UnexpectedOffset.name()), "{refused:#}");
    let records = stage.await_records("ledger", 1)?;
    ensure!(records.len() == 1 && records[0].headers.is_empty(), "{records:?}");
    Ok(())
}

#[test]
fn the_command_line_sends_once_and_loses_no_record_to_a_key() -> Result<()> {
    let stage = Stage::start()?;
    produce_takes_keys_in_four_ways(&stage)?;
    produce_appends_on_a_condition(&stage)?;
    copy_checks_keys_only_if_asked(&stage)?;
    dead_letters_keep_their_keys_as_data(&stage)
}

fn produce_takes_keys_in_four_ways(stage: &Stage) -> Result<()> {
    stage.create("orders", 1, true)?;
    for (flags, input, records) in [
        ("--idempotency-key one", "a\n", 1),
        ("--idempotency-key-prefix load", "b\nb\n", 2),
        ("--idempotency-key-field order.id", "{\"order\":{\"id\":7}}\n{\"order\":{\"id\":\"x\"}}\n", 2),
        ("--json", "{\"value\":\"c\",\"idempotency_key\":\"own\"}\n", 1),
    ] {
        let words = format!("orders {flags}");
        let (first, again) = (stage.produce(&words, input)?, stage.produce(&words, input)?);
        ensure!(first["records"] == records && first["duplicates"] == 0, "{flags}: {first}");
        ensure!(
            again["duplicates"] == records && again["partitions"] == first["partitions"],
            "{flags}: {again}"
        );
    }
    let told = stage.semel("produce orders --idempotency-key one", "a\n")?.stderr;
    ensure!(told.contains("1 duplicate not stored again: it is at offset 0 of orders-0"), "{told}");
    stage.expect_failure("produce orders --idempotency-key one", "other\n", "IDEMPOTENCY_KEY_REUSED")?;
    stage.expect_failure("produce orders --idempotency-key two", "a\nb\n", "the input has several")?;
    stage.expect_failure("produce orders --idempotency-key-field id", "{}\n", "line 1: its value is not")?;
    // The log ends in holes, which a reader must pass to find its end.
    for flags in ["--from earliest", "--group readers"] {
        let read = stage.semel(&format!("consume orders --exit-at-end {flags}"), "")?.ok()?;
        ensure!(read.lines().count() == 6, "{flags}: {read}");
    }
    stage.create("plain", 1, false)?;
    stage.expect_failure("produce plain --idempotency-key one", "a\n", "--unset semel.idempotency.keys")
}

fn produce_appends_on_a_condition(stage: &Stage) -> Result<()> {
    stage.create("account", 1, false)?;
    let words = "account --expect-offset 0 --idempotency-key-prefix opening";
    let (first, retry) = (stage.produce(words, "a\nb\n")?, stage.produce(words, "a\nb\n")?);
    ensure!(
        first["end_offset"] == 2 && first["duplicates"] == 0 && retry["duplicates"] == 2,
        "{first} {retry}"
    );
    stage.expect_failure("produce account --expect-offset 0", "a\nb\n", "ends at offset 2, not at 0")?;
    stage.expect_failure("produce account --expect-offset 2", "", "at least one record")?;
    stage.expect_failure(
        "produce account --expect-offset 2 --json",
        "{\"value\":1}\nnonsense\n",
        "line 2",
    )?;
    ensure!(stage.produce("account --expect-offset 2", "c\n")?["end_offset"] == 3);
    assert_eq!(stage.values("account")?, ["a", "b", "c"]);
    Ok(())
}

fn copy_checks_keys_only_if_asked(stage: &Stage) -> Result<()> {
    stage.create("source", 1, false)?;
    stage.produce("source -H idempotency-key=k", "a\na\n")?;
    stage.produce("source", "end\n")?;
    let cases = [
        ("all", true, "", 3, "semel.original.idempotency-key"),
        ("unchecked", false, "", 3, IDEMPOTENCY_KEY),
        ("once", true, " --check-idempotency-keys", 2, IDEMPOTENCY_KEY),
    ];
    let mut copies = Vec::new();
    for (target, keys, flag, ..) in cases {
        stage.create(target, 1, keys)?;
        let command = stage.node.command(format!("copy source {target} --id {target}{flag}").split(' '))?;
        copies.push(Process::spawn(target, command, &stage.node.scratch().join("copy.log"))?);
    }
    for (target, _, _, count, name) in cases {
        let records = stage.await_records(target, count)?;
        let is_whole = records.len() == count && records[count - 1].value.as_deref() == Some(b"end");
        ensure!(is_whole && header(&records[0], name) == Some(b"k"), "{target}: {records:?}");
    }
    Ok(())
}

fn dead_letters_keep_their_keys_as_data(stage: &Stage) -> Result<()> {
    stage.create("jobs", 1, true)?;
    stage.create("dead", 1, true)?;
    let config = ProducerConfig { dead_letter_topic: Some("dead".to_owned()), ..ProducerConfig::default() };
    let outcomes = stage.send("jobs", &[("k", "first"), ("k", "second"), ("k", "third")], config)?;
    assert_eq!(outcomes.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, false]);
    let letters = stage.await_records("dead", 2)?;
    assert_eq!(header(&letters[1], semel_client::DEAD_LETTER_CAUSE), Some(&b"IDEMPOTENCY_KEY_REUSED"[..]));

    // A consumer gives the stored record up. Put back, it must arrive although its key still stands.
    stage.create("jobs.dead", 1, true)?;
    let headers = ProducerRecord::to("jobs").header(IDEMPOTENCY_KEY, "k").headers.into_owned();
    let record = NewRecord { value: Some("first".into()), headers, ..NewRecord::default() };
    let (topic, group) = ("jobs".to_owned(), Some("workers".to_owned()));
    let letter =
        DeadLetter { topic, group, offset: Some(Offset::ZERO), record, ..DeadLetter::default() }.write();
    stage
        .block_on(stage.client.appender("jobs.dead", PartitionIndex(0)).append_at(Offset::ZERO, &[letter]))?;
    stage.semel("dlq replay jobs.dead", "")?.ok()?;
    let records = stage.await_records("jobs", 2)?;
    assert_eq!(header(&records[1], "semel.original.idempotency-key"), Some(&b"k"[..]));
    Ok(())
}

#[test]
fn a_repeat_is_recognised_after_partitions_were_added() -> Result<()> {
    let stage = Stage::start()?;
    stage.create("t", 2, true)?;
    let orders: Vec<_> = (0..60).map(|order| order.to_string()).collect();
    let records: Vec<_> = orders.iter().map(|order| (order.as_str(), "x")).collect();
    for (known, partitions) in [(0, 3), (20, 5), (40, 6)] {
        let outcomes = stage.outcomes("t", &records[..known + 20])?;
        let duplicates = outcomes.iter().map(|outcome| outcome.starts_with("duplicate"));
        ensure!(duplicates.eq((0..known + 20).map(|order| order < known)), "{outcomes:?}");
        stage.semel(&format!("topic add-partitions t --total {partitions}"), "")?.ok()?;
    }
    Ok(())
}
