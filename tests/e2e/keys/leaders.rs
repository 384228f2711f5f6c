//! Answers wait for the records that they rest on, and the next leader gives the same ones.

use anyhow::{Result, ensure};
use semel_tests::cluster::{Cluster, Node};
use semel_tests::wait;
use semel_tests::wire::LIMIT;

use super::writer::{Grpc, Writer};

#[test]
fn semel_answers_only_by_committed_records_and_alike_on_the_next_leader() -> Result<()> {
    // The frozen follower must stay in the ISR.
    let mut cluster = Cluster::of(1, 2, &[("broker.session.timeout.ms", "60000")])?;
    let create =
        "topic create t --assign 0=1,2 --set min.insync.replicas=1 --set semel.idempotency.keys=true";
    cluster.semel(30, &create.split(' ').collect::<Vec<_>>())?.ok()?;
    cluster.await_in_sync("t", 2)?;
    let mut writer = Writer::anonymous(cluster.kafka_of(0), "t")?;
    wait::until("the leader", LIMIT, || Ok((writer.send("a=1")? == "0").then_some(())))?;

    cluster.broker(1)?.pause()?;
    (writer.acks, writer.timeout_ms) = (1, 100);
    assert_eq!((writer.send("b=1")?.as_str(), writer.send("a=1")?.as_str()), ("1", "0"));
    for (acks, words) in [(1, "b=1"), (1, "c=1 b=1"), (-1, "b=2"), (-1, "=1@1")] {
        writer.acks = acks;
        let answer = writer.send(words)?;
        ensure!(answer.starts_with("RequestTimedOut"), "{words} before offset 1 is committed: {answer}");
    }
    cluster.broker(1)?.resume()?;
    writer.timeout_ms = 30_000;
    assert_eq!(writer.send("b=1")?, "1");
    assert_eq!(writer.another()?.send("a=1 c=1")?, "4");
    assert_eq!(writer.send("d=1@6")?, "6");
    cluster.await_in_sync("t", 2)?;
    cluster.await_same_bytes("t", 0)?;

    // A leader that may have been replaced does not know that the log ends before an offset.
    assert_eq!(writer.send("=1@8")?, "InvalidRecord UNEXPECTED_OFFSET");
    cluster.process(Node::Controller(0))?.pause()?;
    writer.timeout_ms = 100;
    ensure!(writer.send("=1@8")?.starts_with("NotLeaderOrFollower"));
    assert_eq!(writer.send("=1@6")?, "InvalidRecord UNEXPECTED_OFFSET");
    cluster.process(Node::Controller(0))?.resume()?;

    cluster.kill_broker(0)?;
    let next = Grpc::open(cluster.grpc_of(1), "t")?;
    let answer = wait::until("the next leader", LIMIT, || {
        Ok(Some(next.send("c=1 e=1 b=1")?).filter(|answer| !answer.ends_with("retriable")))
    })?;
    assert_eq!(answer, "7 0@2 2@1");
    assert_eq!(next.send("a=2")?, "AlreadyExists IDEMPOTENCY_KEY_REUSED [0]");
    assert_eq!(next.send_at(6, "d=1")?, "6 0@6");
    assert_eq!(next.read()?, "0=1 1=1 2=1 6=1 8=1");
    cluster.start_broker(0)?;
    cluster.await_in_sync("t", 2)?;
    cluster.await_same_bytes("t", 0)?;
    cluster.stop()
}
