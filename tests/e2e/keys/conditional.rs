//! Appends that name the offset at which they must land.

use std::collections::BTreeMap;
use std::thread;

use anyhow::{Context as _, Result, anyhow, ensure};

use super::start;
use super::writer::{Grpc, Writer};

const REFUSED: &str = "InvalidRecord UNEXPECTED_OFFSET";

#[test]
fn semel_stores_a_batch_where_it_says_or_tells_the_end() -> Result<()> {
    let mut node = start()?;
    for topic in ["plain", "keyed"] {
        let (mut kafka, grpc) =
            (Writer::idempotent(node.kafka(), topic)?, Grpc::open(node.addresses().grpc, topic)?);
        assert_eq!(kafka.send("=1 =2@1")?, "0");
        assert_eq!(grpc.send_at(2, "=3")?, "2");
        // Equal records are no retry: they may be another writer's.
        for offset in [2, 4, i64::MAX] {
            assert_eq!(grpc.send_at(offset, "=3")?, "FailedPrecondition UNEXPECTED_OFFSET end 3");
        }
        assert_eq!(kafka.send("=3@2")?, REFUSED);
        assert_eq!(
            kafka.message,
            "UNEXPECTED_OFFSET: the batch must be appended at offset 2, and the log ends at 3"
        );
        assert_eq!(kafka.send("=4@3 =5@3")?, REFUSED);
        assert_eq!(grpc.send_at(3, "=4@4")?, "FailedPrecondition UNEXPECTED_OFFSET end 3");
        assert_eq!(grpc.send_at(-1, "=4")?, "InvalidArgument INVALID_REQUEST");
        assert_eq!(grpc.send("=4 =5@four")?, "InvalidArgument INVALID_RECORD [1]");
        kafka.sequence = 0;
        assert_eq!(kafka.send("=1 =2@1")?, "0", "a retry by its sequence");
        assert_eq!(grpc.read()?, "0=1 1=2 2=3");
        ensure!(grpc.fetch()?.iter().all(|record| record.headers.is_empty()), "the condition was stored");
    }
    node.stop()
}

#[test]
fn semel_knows_a_conditional_retry_by_its_keys() -> Result<()> {
    let mut node = start()?;
    for topic in ["plain", "keyed"] {
        let (mut first, grpc) =
            (Writer::idempotent(node.kafka(), topic)?, Grpc::open(node.addresses().grpc, topic)?);
        assert_eq!((first.send("a=1@0 =2")?.as_str(), first.send("c=3@2")?.as_str()), ("0", "2"));
        assert_eq!(grpc.send_at(0, "a=1 =2 c=3")?, "0 0@0 1@1 2@2");
        for (offset, words) in [(0, "a=1 =other"), (0, "z=1"), (1, "=2"), (1, "a=1"), (2, "c=3 d=4")] {
            assert_eq!(grpc.send_at(offset, words)?, "FailedPrecondition UNEXPECTED_OFFSET end 3", "{words}");
        }
        // A writer that restarted sends all again and goes on; then its connection breaks, and it does that once more.
        let mut restarted = first.another()?;
        for _attempt in 0..2 {
            restarted.sequence = 0;
            for (words, offset) in [("a=1@0 =2", "0"), ("c=3@2", "2"), ("d=4@3", "3")] {
                assert_eq!(restarted.send(words)?, offset, "{topic}: {words}");
            }
        }
        // The sequences of a producer that the partition knows take offsets.
        for _attempt in 0..2 {
            first.sequence = 3;
            assert_eq!(first.send("d=4@3")?, "3");
        }
        assert_eq!(first.send("e=5@5")?, "5");
        assert_eq!(grpc.read()?, "0=1 1=2 2=3 3=4 5=5");
    }
    let (mut kafka, grpc) =
        (Writer::anonymous(node.kafka(), "keyed")?, Grpc::open(node.addresses().grpc, "keyed")?);
    assert_eq!(grpc.send_at(6, "a=1 f=6 =7")?, "6 0@0");
    assert_eq!(grpc.send_at(6, "a=1 f=6 =7")?, "6 0@0 1@7 2@8");
    assert_eq!(kafka.client.delete_before("keyed", 0, -1)?.1, 9);
    assert_eq!(grpc.send_at(2, "c=3 d=4")?, "2 0@2 1@3");
    // A winner takes its offset, also if all its records are duplicates.
    assert_eq!(grpc.send_at(9, "a=1")?, "9 0@0");
    assert_eq!(grpc.send_at(9, "g=9")?, "FailedPrecondition UNEXPECTED_OFFSET end 10");
    node.stop()
}

#[test]
fn semel_counts_markers_and_aborted_records_as_offsets() -> Result<()> {
    let mut node = start()?;
    for topic in ["plain", "keyed"] {
        let mut owner = Writer::transactional(node.kafka(), topic, topic)?;
        let grpc = Grpc::open(node.addresses().grpc, topic)?;
        assert_eq!(owner.send("a=1@0")?, "0");
        assert_eq!(grpc.send_at(0, "a=1")?, "Unavailable IDEMPOTENCY_KEY_PENDING retriable");
        owner.end(false)?;
        for offset in [0, 1] {
            assert_eq!(grpc.send_at(offset, "a=1")?, "FailedPrecondition UNEXPECTED_OFFSET end 2");
        }
        assert_eq!(owner.send("a=1@0")?, REFUSED);
        assert_eq!(owner.send("a=1@2")?, "2");
        assert_eq!(grpc.send_at(3, "b=2")?, "3");
        owner.end(true)?;
        assert_eq!(grpc.send_at(2, "a=1")?, "2 0@2");
        assert_eq!(grpc.send_at(5, "c=3")?, "5");
        assert_eq!(grpc.read()?, "2=1 3=2 5=3");
    }
    node.stop()
}

/// Appends at the end that it knows until the log has `total` records; gives the offsets that it won, and how often it lost.
fn race(total: i64, mut append: impl FnMut(i64) -> Result<(String, String)>) -> Result<(Vec<i64>, u32)> {
    let (mut end, mut won, mut lost) = (0, Vec::new(), 0);
    while end < total {
        let (answer, message) = append(end)?;
        if answer == end.to_string() {
            won.push(end);
            end += 1;
        } else {
            ensure!(answer.contains("UNEXPECTED_OFFSET"), "at {end}: {answer}");
            let told = message.rsplit(' ').next().context("the end")?.parse()?;
            ensure!(told > end, "refused at {end}: {message}");
            (end, lost) = (told, lost + 1);
        }
    }
    Ok((won, lost))
}

#[test]
fn semel_gives_racing_writers_one_history() -> Result<()> {
    const TOTAL: i64 = 60;
    let mut node = start()?;
    let (kafka, grpc) = (node.kafka(), node.addresses().grpc);
    // Half of the writers have keys. Each record names its writer and the offset that it was meant for.
    let word = |writer: u32, at: i64| match writer % 4 {
        0 | 1 => format!("{writer}-{at}={writer}-{at}"),
        _ => format!("={writer}-{at}"),
    };
    let write = |writer: u32| {
        if writer.is_multiple_of(2) {
            let mut own = Writer::idempotent(kafka, "plain")?;
            race(TOTAL, |at| Ok((own.send(&format!("{}@{at}", word(writer, at)))?, own.message.clone())))
        } else {
            let own = Grpc::open(grpc, "plain")?;
            race(TOTAL, |at| own.send_at(at, &word(writer, at)).map(|answer| (answer.clone(), answer)))
        }
    };
    let (mut winners, mut losses) = (BTreeMap::new(), 0);
    thread::scope(|scope| {
        let writers: Vec<_> = (0..16).map(|writer| scope.spawn(move || write(writer))).collect();
        for (writer, thread) in writers.into_iter().enumerate() {
            let (won, lost) = thread.join().map_err(|_| anyhow!("writer {writer} panicked"))??;
            losses += lost;
            for at in won {
                ensure!(winners.insert(at, format!("{at}={writer}-{at}")).is_none(), "two won offset {at}");
            }
        }
        Ok(())
    })?;
    ensure!(winners.keys().copied().eq(0..TOTAL) && losses >= 15, "{} wins, {losses} losses", winners.len());
    assert_eq!(Grpc::open(grpc, "plain")?.read()?, winners.into_values().collect::<Vec<_>>().join(" "));
    node.stop()
}
