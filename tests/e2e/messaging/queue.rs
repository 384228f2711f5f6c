//! Process on `semel dev`. `examples::workers` runs it on a cluster, with kills.

mod worker;

use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;
use std::{io, thread};

use anyhow::{Result, bail, ensure};
use semel_kafka_wire::messages::AlterUserScramCredentialsRequest;
use semel_kafka_wire::messages::alter_user_scram_credentials::ScramCredentialDeletion;
use semel_proto::queue_v1::{
    DeliveryAck, DeliveryExtension, DeliveryNack, ProcessRequest, QueueSubscription,
};
use semel_proto::v1::PublishRecord;
use semel_tests::node::Dev;
use semel_tests::{clock, tools};
use serde_json::json;
use tonic::{Code, Status};

use self::worker::Worker;
use super::stubs::{LIMIT, Stubs, record};
use super::{FEW_SHARDS, ended};
use crate::console::browser::{Browser, each};
use crate::rights::grpc::Identity;
use crate::rights::login::upsertion;
use crate::rights::secured::{ADMIN, Nodes, Secured};

/// A node with the topics `in`, `out` and `in.dead`.
struct Stage {
    node: Dev,
    stubs: Stubs,
}

impl Stage {
    /// Takes the values in each partition of `in`. A value's first character is its key.
    fn start(partitions: &[&str]) -> Result<Self> {
        let heartbeats = [
            "--set=group.consumer.heartbeat.interval.ms=200",
            "--set=group.consumer.min.heartbeat.interval.ms=200",
        ];
        let node = Dev::start_with(&[FEW_SHARDS, heartbeats].concat())?;
        let stubs = Stubs::new(node.addresses().grpc, None)?;
        stubs.create("in", (partitions.len().try_into()?, 1), &[])?;
        stubs.create("out", (1, 1), &[("max.message.bytes", "4096")])?;
        stubs.create("in.dead", (1, 1), &[])?;
        for (partition, values) in (0..).zip(partitions) {
            let input = |value: &str| PublishRecord {
                partition: Some(partition),
                key_text: Some(value[..1].to_owned()),
                ..record("in", value)
            };
            stubs.publish(values.split(' ').map(input).collect(), false)?;
        }
        Ok(Self { node, stubs })
    }

    fn join(&self, subscription: QueueSubscription) -> Result<Worker> {
        Worker::open(&self.stubs, first(subscription))
    }

    fn semel(&self, words: &str) -> Result<String> {
        tools::run(self.node.command(words.split(' '))?, None, LIMIT)?.ok()
    }

    /// The committed values, sorted.
    fn values(&self, topic: &str) -> Result<String> {
        Ok(self.stubs.values(topic, 1)?.join(" "))
    }
}

fn plain() -> QueueSubscription {
    QueueSubscription { group_id: "g".into(), topics: vec!["in".into()], ..Default::default() }
}

fn with_attempts(max_attempts: i32) -> QueueSubscription {
    QueueSubscription { dead_letter_topic: "in.dead".into(), max_attempts, ..plain() }
}

fn first(subscription: QueueSubscription) -> ProcessRequest {
    ProcessRequest { subscription: Some(subscription), ..Default::default() }
}

fn retry(id: u64, delay_ms: i32) -> DeliveryNack {
    DeliveryNack { id, delay_ms: Some(delay_ms), error: "no stock".into(), dead_letter: false }
}

fn extension(id: u64, timeout_ms: i32) -> ProcessRequest {
    ProcessRequest { extensions: vec![DeliveryExtension { id, timeout_ms }], ..Default::default() }
}

/// Acknowledges the next record of `in` with an output to `topic`, and returns the error that ends the stream.
pub(super) fn refused_output(stubs: &Stubs, topic: &str) -> Result<Status> {
    let mut worker = Worker::open(stubs, first(plain()))?;
    worker.until(|worker| !worker.deliveries.is_empty())?;
    let ack = DeliveryAck { id: worker.deliveries[0].id, outputs: vec![record(topic, "x")] };
    worker.send(ProcessRequest { acks: vec![ack], ..Default::default() });
    worker.failure()
}

#[test]
fn acknowledgements_in_any_order_commit_each_output_once_in_input_order() -> Result<()> {
    let stage = Stage::start(&["0 1 2 3 4"])?;
    let mut worker = stage.join(plain())?;
    worker.copy("0", 1)?;
    let id = worker.take("2", 1)?;
    worker.ack(id, "2");
    worker.ack(id, "2 again");
    worker.await_commit(0, 0)?;
    assert_eq!(stage.values("out")?, "0");
    worker.copy("1", 1)?;
    worker.copy("4", 1)?;
    worker.close()?;
    assert_eq!(worker.committed.last(), Some(&(0, 2)));
    assert_eq!(worker.rejections.iter().map(|one| one.id).collect::<Vec<_>>(), [id]);

    // 3 went unanswered, which is no failure after a clean close. The output of 4 waited for it.
    let mut worker = stage.join(plain())?;
    worker.copy("4", 1)?;
    worker.copy("3", 1)?;
    worker.close()?;
    assert_eq!(stage.values("out")?, "0 1 2 3 4");
    let stored = stage.semel("consume out -eq --isolation=committed")?;
    assert_eq!(stored.lines().filter(|line| line.len() == 1).collect::<String>(), "01234");
    Ok(())
}

#[test]
fn counts_and_delays_outlast_a_dropped_connection() -> Result<()> {
    let stage = Stage::start(&["delayed unanswered"])?;
    let relay = TcpListener::bind("127.0.0.1:0")?;
    let stubs = Stubs::new(relay.local_addr()?, None)?;
    let connection = TcpStream::connect(stage.node.addresses().grpc)?;
    let broker = connection.try_clone()?;
    thread::spawn(move || {
        let (client, _) = relay.accept()?;
        thread::scope(|scope| {
            scope.spawn(|| io::copy(&mut &client, &mut &broker));
            io::copy(&mut &broker, &mut &client)
        })
    });
    let mut worker = Worker::open(&stubs, first(plain()))?;
    worker.take("unanswered", 1)?;
    let (id, begin) = (worker.take("delayed", 1)?, clock::now());
    worker.nack(retry(id, 500));
    let id = worker.take("delayed", 2)?;
    ensure!(clock::now() - begin >= Duration::from_millis(500));
    let begin = clock::now();
    worker.nack(retry(id, 1500));
    worker.sync()?;
    connection.shutdown(Shutdown::Both)?;

    let mut worker = stage.join(plain())?;
    worker.copy("unanswered", 2)?;
    worker.copy("delayed", 3)?;
    // The stored time is rounded.
    ensure!(clock::now() - begin >= Duration::from_millis(1490));
    worker.close()?;
    assert_eq!(stage.values("out")?, "delayed unanswered");
    Ok(())
}

#[test]
fn a_cancelled_call_fails_its_deliveries_and_a_delay_can_exceed_an_hour() -> Result<()> {
    let stage = Stage::start(&["cancelled", "delayed"])?;
    let mut worker = stage.join(plain())?;
    worker.take("cancelled", 1)?;
    let id = worker.take("delayed", 1)?;
    worker.nack(retry(id, i32::MAX));
    worker.sync()?;
    drop(worker);
    let mut worker = stage.join(plain())?;
    worker.copy("cancelled", 2)?;
    worker.close()?;
    ensure!(worker.deliveries.is_empty(), "{:?}", worker.deliveries);
    Ok(())
}

#[test]
fn a_login_that_ends_fails_no_delivery() -> Result<()> {
    let mut secured = Secured::start(&[])?;
    secured.add_users(&["goes"])?;
    secured.grant("goes", &["READ topic:in", "READ group:g"])?;
    let Nodes::One(node) = &secured.nodes else { bail!("one node") };
    let log_in = |user| match secured.identity(user)? {
        Identity::User(login) => Stubs::new(node.addresses().grpc, None)?.with("authorization", &login),
        other => bail!("{other:?}"),
    };
    let (admin, goes) = (log_in(ADMIN)?, log_in("goes")?);
    admin.create("in", (1, 1), &[])?;
    admin.publish(vec![record("in", "long")], false)?;
    let mut worker = Worker::open(&goes, first(plain()))?;
    worker.take("long", 1)?;
    let deletions =
        vec![ScramCredentialDeletion { name: "goes".into(), mechanism: upsertion("goes").mechanism }];
    secured.admin.ask(0, AlterUserScramCredentialsRequest { deletions, upsertions: Vec::new() })?;
    ensure!(worker.failure()?.code() == Code::Unavailable);
    Worker::open(&admin, first(plain()))?.take("long", 1).map(drop)
}

#[test]
fn a_dead_letter_that_is_too_large_holds_only_its_partition() -> Result<()> {
    let large = "x".repeat(5000);
    let stage = Stage::start(&[&large, "a"])?;
    let mut worker = stage.join(QueueSubscription { dead_letter_topic: "out".into(), ..with_attempts(1) })?;
    let id = worker.take(&large, 1)?;
    worker.nack(retry(id, 0));
    worker.until(|worker| {
        worker.rejections.iter().any(|one| one.id == id && one.message.contains("max.message.bytes"))
    })?;
    worker.copy("a", 1)?;
    worker.await_commit(1, 0)?;
    worker.close()?;
    assert_eq!((worker.committed, stage.values("out")?), (vec![(1, 0)], "a".to_owned()));
    Ok(())
}

#[test]
fn only_an_extended_delivery_outlasts_its_timeout() -> Result<()> {
    let stage = Stage::start(&["extended late"])?;
    let mut worker = stage.join(QueueSubscription { ack_timeout_ms: 2000, ..plain() })?;
    let (extended, late) = (worker.take("extended", 1)?, worker.take("late", 1)?);
    worker.send(extension(extended, 60_000));
    let again = worker.take("late", 2)?;
    worker.ack(late, "first");
    worker.ack(again, "second");
    worker.ack(extended, "extended");
    worker.close()?;
    ensure!(worker.deliveries.is_empty(), "{:?}", worker.deliveries);
    assert_eq!(stage.values("out")?, "extended first");
    Ok(())
}

#[test]
fn a_key_waits_for_its_earlier_records_while_other_keys_continue() -> Result<()> {
    let stage = Stage::start(&["a1 a2 b1 a3 b2"])?;
    let mut worker = stage.join(QueueSubscription { order_by_key: true, ..with_attempts(2) })?;
    worker.copy("b1", 1)?;
    worker.copy("b2", 1)?;
    for (value, count) in [("a1", 1), ("a1", 2), ("a2", 1), ("a3", 1)] {
        let id = worker.take(value, count)?;
        worker.sync()?;
        ensure!(worker.deliveries.is_empty(), "beside {value}: {:?}", worker.deliveries);
        if value == "a1" { worker.nack(retry(id, 50)) } else { worker.ack(id, value) }
    }
    worker.close()?;
    assert_eq!([stage.values("out")?, stage.values("in.dead")?], ["a2 a3 b1 b2", "a1"]);
    Ok(())
}

#[test]
fn a_refused_output_becomes_a_dead_letter_while_its_neighbours_commit() -> Result<()> {
    let stage = Stage::start(&["a b large c d"])?;
    let (mut worker, large) = (stage.join(with_attempts(2))?, "x".repeat(5000));
    let id = worker.take("large", 1)?;
    worker.ack(id, &large);
    // With the first record last, one commit has them all.
    ["d", "c", "b", "a"].into_iter().try_for_each(|value| worker.copy(value, 1))?;
    let again = worker.take("large", 2)?;
    worker.ack(again, &large);
    worker.await_commit(0, 4)?;
    assert_eq!(worker.rejections.iter().map(|one| one.id).collect::<Vec<_>>(), [id, again]);
    assert_eq!([stage.values("out")?, stage.values("in.dead")?], ["a b c d", "large"]);
    let shown = stage.semel("dlq list in.dead")?;
    ensure!(shown.contains("an output was refused"), "{shown}");
    Ok(())
}

#[test]
fn a_blocked_partition_does_not_stop_another() -> Result<()> {
    let stage = Stage::start(&["slow a b", "0 1 2 3 4 5"])?;
    let mut worker = stage.join(QueueSubscription { max_in_flight: 2, max_uncommitted: 2, ..plain() })?;
    // The partitions arrive in either order.
    let mut answered = Vec::new();
    while answered.len() < 7 {
        let next = |worker: &Worker| {
            worker
                .deliveries
                .iter()
                .filter_map(|one| one.record.as_ref())
                .map(super::text)
                .find(|value| value != "slow")
        };
        worker.until(|worker| next(worker).is_some())?;
        let value = next(&worker).unwrap_or_default();
        worker.copy(&value, 1)?;
        answered.push(value);
    }
    worker.await_commit(1, 5)?;
    ensure!(worker.deliveries.len() == 1, "after {answered:?}: {:?}", worker.deliveries);
    assert_eq!(stage.values("out")?, "0 1 2 3 4 5");
    worker.copy("slow", 1)?;
    worker.copy("b", 1)?;
    worker.await_commit(0, 2)
}

#[test]
fn a_partition_moves_with_its_counts_once_its_deliveries_are_answered() -> Result<()> {
    let stage = Stage::start(&["a0 b0", "a1 b1"])?;
    let mut old = stage.join(plain())?;
    old.until(|worker| worker.deliveries.len() == 4)?;
    let mut new = stage.join(plain())?;
    old.until(|worker| worker.assigned.len() == 1)?;
    let (kept, moved) = (old.assigned[0], 1 - old.assigned[0]);
    new.sync()?;
    ensure!(new.assigned.is_empty() && new.deliveries.is_empty());
    old.copy(&format!("a{moved}"), 1)?;
    let id = old.take(&format!("b{moved}"), 1)?;
    old.nack(retry(id, 0));
    new.copy(&format!("b{moved}"), 2)?;
    old.ack(id, "stale");
    old.copy(&format!("b{kept}"), 1)?;
    old.copy(&format!("a{kept}"), 1)?;
    for mut worker in [old, new] {
        worker.close()?;
        ensure!(worker.deliveries.is_empty(), "{:?}", worker.deliveries);
    }
    assert_eq!(stage.values("out")?, "a0 a1 b0 b1");
    Ok(())
}

#[test]
fn bad_requests_end_the_stream_and_commit_no_record() -> Result<()> {
    let stage = Stage::start(&["a"])?;
    let refused = |mut worker: Worker, code, word: &str| -> Result<()> {
        let error = ended(worker.failure()?, code)?;
        ensure!(error.message.contains(word) && !error.retriable, "{word}: {error:?}");
        Ok(())
    };
    for (request, word) in [
        (ProcessRequest::default(), "subscription"),
        (ProcessRequest { nacks: vec![retry(1, 0)], ..first(plain()) }, "only the subscription"),
        (first(QueueSubscription { max_in_flight: -1, ..plain() }), "max_in_flight"),
        (first(QueueSubscription { max_uncommitted: 100_001, ..plain() }), "max_uncommitted"),
        (first(QueueSubscription { ack_timeout_ms: 999, ..plain() }), "ack_timeout_ms"),
        (first(QueueSubscription { max_attempts: 3, ..plain() }), "dead_letter_topic"),
        (first(QueueSubscription { dead_letter_topic: "in".into(), ..plain() }), "dead_letter_topic"),
        (first(with_attempts(1001)), "max_attempts"),
    ] {
        refused(Worker::open(&stage.stubs, request)?, Code::InvalidArgument, word)?;
    }
    refused(
        stage.join(QueueSubscription { dead_letter_topic: "absent".into(), ..plain() })?,
        Code::NotFound,
        "absent",
    )?;

    let nack = |nack| ProcessRequest { nacks: vec![nack], ..Default::default() };
    for (request, output, code, word) in [
        (first(plain()), "out", Code::InvalidArgument, "first request"),
        (nack(retry(0, 0)), "out", Code::InvalidArgument, "id of its delivery"),
        (nack(retry(1, -1)), "out", Code::InvalidArgument, "delay_ms"),
        (
            nack(DeliveryNack { dead_letter: true, ..retry(1, 0) }),
            "out",
            Code::InvalidArgument,
            "dead_letter_topic",
        ),
        (extension(1, 3_600_001), "out", Code::InvalidArgument, "timeout_ms"),
        (ProcessRequest::default(), "absent", Code::NotFound, "absent"),
    ] {
        let mut worker = stage.join(plain())?;
        worker.until(|worker| !worker.deliveries.is_empty())?;
        let ack = DeliveryAck {
            id: worker.deliveries[0].id,
            outputs: vec![record("out", "a"), record(output, "a")],
        };
        worker.send(ProcessRequest { acks: vec![ack], ..request });
        refused(worker, code, word)?;
    }
    assert_eq!(stage.values("out")?, "");
    Ok(())
}

#[test]
fn the_cli_and_the_console_list_and_replay_dead_letters() -> Result<()> {
    let mut stage = Stage::start(&["a b"])?;
    let mut worker = stage.join(with_attempts(2))?;
    for count in [1, 2] {
        let id = worker.take("a", count)?;
        worker.nack(retry(id, 0));
    }
    let id = worker.take("b", 1)?;
    worker.nack(DeliveryNack {
        id,
        delay_ms: None,
        error: format!(
            "Traceback (most recent call last):\n{}wrong address\nin line 2",
            "  File\n".repeat(1000)
        ),
        dead_letter: true,
    });
    worker.await_commit(0, 1)?;

    let mut browser = Browser::of(stage.node.process()?)?;
    let page = browser.until("dead-letters?topic=in.dead", |page| page["letters"]["total"] == 2)?;
    assert_eq!(each(&page["summary"], "/cause"), json!(["no stock", "wrong address"]));
    assert_eq!(browser.get("dead-letter-topics")?["topics"], json!(["in.dead"]));
    let listed = stage.semel("dlq list in.dead")?;
    ensure!(listed.contains("no stock") && listed.contains("wrong address"), "{listed}");

    let mut replay = json!({"topic": "in.dead", "from": "in", "group": "g", "cause": "no stock", "exact": true, "preview": true});
    replay["ends"] = browser.post("dead-letters/replay", &replay)?["ends"].take();
    replay["preview"] = false.into();
    assert_eq!(browser.post("dead-letters/replay", &replay)?["replayed"], 1);
    worker.copy("a", 1)?;
    stage.semel("dlq replay in.dead")?;
    worker.copy("b", 1)?;
    worker.close()?;
    assert_eq!([stage.values("in")?, stage.values("out")?], ["a a b b", "a b"]);
    Ok(())
}

#[test]
fn a_replay_repeats_or_overwrites_work_only_if_it_is_forced() -> Result<()> {
    let mut stage = Stage::start(&["a b"])?;
    let mut failing = stage.join(with_attempts(1))?;
    let mut other = stage.join(QueueSubscription { group_id: "other".into(), ..plain() })?;
    for value in ["a", "b"] {
        let id = failing.take(value, 1)?;
        failing.nack(retry(id, 0));
        other.copy(value, 1)?;
    }
    failing.await_commit(0, 1)?;
    other.await_commit(0, 1)?;
    stage.semel("queue create jobs --topic in")?;
    stage.stubs.create("retry", (1, 1), &[])?;
    stage.stubs.create("table", (1, 1), &[("cleanup.policy", "compact")])?;
    let mut browser = Browser::of(stage.node.process()?)?;
    let mut request = json!({"topic": "in.dead", "preview": true});
    browser.until("dead-letters?topic=in.dead", |page| page["letters"]["total"] == 2)?;

    let risks =
        ["group other receives records of topic in again", "queue jobs receives records of topic in again"];
    for (words, said) in [
        ("dlq replay in.dead", &risks[..]),
        ("dlq replay in.dead --group g --dry-run", &risks),
        ("dlq replay in.dead --to table", &["compacted"]),
        ("dlq replay in.dead --to in.dead", &["is the dead-letter topic"]),
    ] {
        let output = tools::run(stage.node.command(words.split(' '))?, None, LIMIT)?;
        let has_all = said.iter().chain(&["--force"]).all(|text| output.stderr.contains(text));
        ensure!(output.code == Some(1) && has_all, "{words}: {output:?}");
    }
    for (force, replayed) in [(false, 0), (true, 2)] {
        request["force"] = force.into();
        let preview = browser.post("dead-letters/replay", &request)?;
        let expected = [json!(replayed), json!(2 - replayed), json!(risks)];
        assert_eq!(["replayed", "withheld", "risks"].map(|field| preview[field].clone()), expected);
    }

    stage.semel("dlq replay in.dead --letter 0/0 --to retry")?;
    stage.semel("dlq replay in.dead --force")?;
    other.copy("b", 1)?;
    assert_eq!([stage.values("in")?, stage.values("retry")?], ["a b b", "a"]);
    Ok(())
}
