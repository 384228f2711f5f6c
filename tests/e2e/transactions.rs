//! Transactions at the level of single requests: what fences whom, what a late request may still do, what readers see.
//! Each test is a fault that somebody met elsewhere; the answers are those of a real Apache Kafka 4.4, on which the same
//! tests run (`scripts/test peer`).

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{ErrorCode as E, Records, messages as m};
use semel_tests::batch::{Batch, Producer, batches};
use semel_tests::node::{Dev, Kind};
use semel_tests::typed::{CONTROL, Client, READ_COMMITTED, TRANSACTIONAL, is_early};
use semel_tests::wire::{self, Conn};
use semel_tests::{clock, requests, wait};

fn node(topic: &str) -> Result<(Dev, Client)> {
    let node = Dev::start()?;
    Conn::open(node.kafka())?.create_topic(topic, 1, &[])?;
    let mut client = Client::open(node.kafka())?;
    // Kafka makes its internal topic when somebody looks for a coordinator, and not before.
    let find =
        m::FindCoordinatorRequest { key_type: 1, coordinator_keys: vec![topic.into()], ..Default::default() };
    client.ask(4, find)?;
    Ok((node, client))
}

/// Repeats what an earlier transaction's markers are still in the way of.
fn patiently(what: &str, mut ask: impl FnMut() -> Result<E>) -> Result<E> {
    wait::until(what, wire::LIMIT, || {
        let code = ask()?;
        Ok((!is_early(code)).then_some(code))
    })
}

/// A produce request that was delayed until its transaction had ended opened one that nobody would ever end.
#[test]
fn a_late_batch_opens_nothing() -> Result<()> {
    let (mut node, mut client) = node("late")?;
    for (id, committed) in [("late-abort", false), ("late-commit", true)] {
        let producer = client.init_transactions(id)?;
        ensure!(patiently("the partition", || client.add_partition(id, producer, "late", 0))? == E::None);
        ensure!(client.produce_in(9, id, producer, "late", 0, 0)?.0 == E::None);
        ensure!(client.end(3, id, producer, committed)?.0 == E::None);
        client.await_stable("late", 0)?;
        let (late, _) = client.produce_in(9, id, producer, "late", 0, 1)?;
        ensure!(late == E::InvalidTxnState, "{id}: {late:?}");
        client.await_stable("late", 0)?;
    }
    // The second protocol: an epoch for each transaction.
    let id = "late-v2";
    let first = client.init_transactions(id)?;
    ensure!(client.produce_in(12, id, first, "late", 0, 0)?.0 == E::None);
    let (ended, second) = client.end(5, id, first, false)?;
    ensure!(
        ended == E::None && second.id == first.id && second.epoch == first.epoch + 1,
        "{ended:?} {second:?}"
    );
    client.await_stable("late", 0)?;
    let mut produce = |producer: Producer, sequence| {
        patiently("a decided batch", || Ok(client.produce_in(12, id, producer, "late", 0, sequence)?.0))
    };
    for (producer, sequence, expected) in
        [(first, 1, E::InvalidProducerEpoch), (second, 1, E::OutOfOrderSequenceNumber), (second, 0, E::None)]
    {
        let code = produce(producer, sequence)?;
        ensure!(code == expected, "epoch {} sequence {sequence}: {code:?}", producer.epoch);
    }
    ensure!(client.end(5, id, second, true)?.0 == E::None);
    client.await_stable("late", 0)?;
    node.stop()
}

/// `Fetch` v11 of one partition: batches, last stable offset, aborted transactions.
fn fetch(client: &mut Client, offset: i64, isolation: i8) -> Result<m::fetch::PartitionData> {
    let answer = client.ask(
        11,
        m::FetchRequest {
            max_wait_ms: 10,
            min_bytes: 1,
            max_bytes: 1 << 20,
            isolation_level: isolation,
            ..requests::fetch("seen", 0, offset, 1 << 20)
        },
    )?;
    let topic = answer.responses.into_iter().next().context("a topic in the answer")?;
    topic.partitions.into_iter().next().context("a partition in the answer")
}

fn bytes_of(data: &m::fetch::PartitionData) -> &[u8] {
    match &data.records {
        Records::Bytes(bytes) => bytes,
        Records::Null | Records::External(_) => &[],
    }
}

fn offsets(data: &m::fetch::PartitionData) -> Vec<i64> {
    batches(bytes_of(data)).map(|batch| batch.base_offset).collect()
}

/// Readers with read_committed see nothing past an undecided transaction, and are told of aborted ones.
#[test]
fn readers_see_what_is_decided() -> Result<()> {
    let (mut node, mut client) = node("seen")?;
    let plain = || Batch::of(clock::unix_ms(), &[(None, Some(b"plain"))]);
    for _ in 0..2 {
        ensure!(client.produce_batch(9, None, "seen", 0, &plain())?.0 == E::None);
    }
    let (a, b) = (client.init_transactions("a")?, client.init_transactions("b")?);
    for (id, producer, offset) in [("a", a, 2), ("b", b, 3)] {
        ensure!(patiently("the partition", || client.add_partition(id, producer, "seen", 0))? == E::None);
        ensure!(client.produce_in(9, id, producer, "seen", 0, 0)? == (E::None, offset));
    }
    ensure!(client.produce_batch(9, None, "seen", 0, &plain())? == (E::None, 4));
    ensure!(client.end(3, "b", b, true)?.0 == E::None);
    wait::until("b's marker", wire::LIMIT, || Ok((client.latest("seen", 0, 0)? == 6).then_some(())))?;
    ensure!(client.latest("seen", 0, READ_COMMITTED)? == 2);
    let seen = fetch(&mut client, 0, READ_COMMITTED)?;
    ensure!((seen.high_watermark, seen.last_stable_offset) == (6, 2) && offsets(&seen) == [0, 1], "{seen:?}");
    ensure!(offsets(&fetch(&mut client, 3, READ_COMMITTED)?).is_empty());
    let all = fetch(&mut client, 0, 0)?;
    ensure!(
        offsets(&all) == [0, 1, 2, 3, 4, 5] && all.aborted_transactions.is_none_or(|list| list.is_empty())
    );

    ensure!(client.end(3, "a", a, false)?.0 == E::None);
    ensure!(client.await_stable("seen", 0)? == 7);
    for from in [0, 3] {
        let seen = fetch(&mut client, from, READ_COMMITTED)?;
        let aborted: Vec<_> = seen
            .aborted_transactions
            .iter()
            .flatten()
            .map(|one| (one.producer_id, one.first_offset))
            .collect();
        // From 3 on the aborted record itself is not among the batches; Kafka names it all the same.
        ensure!(seen.last_stable_offset == 7 && aborted == [(a.id, 2)], "from {from}: {aborted:?}");
    }
    // Markers are control batches with offsets of their own.
    let all = fetch(&mut client, 0, 0)?;
    let markers: Vec<_> = batches(bytes_of(&all)).filter(|batch| batch.attributes & CONTROL != 0).collect();
    ensure!(markers.len() == 2 && markers.iter().all(|marker| marker.attributes & TRANSACTIONAL != 0));
    // And after a crash.
    node.kill()?;
    node.launch()?;
    Conn::open(node.kafka())?.await_topic("seen", 1)?;
    let mut client = Client::open(node.kafka())?;
    let seen = fetch(&mut client, 0, READ_COMMITTED)?;
    ensure!(seen.aborted_transactions.iter().flatten().count() == 1 && seen.last_stable_offset == 7);
    node.stop()
}

/// Wrong ids, epochs and timeouts get the errors that clients act on.
#[test]
fn wrong_identities_are_refused_by_name() -> Result<()> {
    let (mut node, mut client) = node("wrong")?;
    let mut init = |id: &str, timeout, producer: Producer| {
        let request = m::InitProducerIdRequest {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            ..requests::init_producer_id(id, timeout)
        };
        wait::until("an answer", wire::LIMIT, || {
            let answer = client.ask(4, request.clone())?;
            let who = Producer { id: answer.producer_id, epoch: answer.producer_epoch };
            Ok((!is_early(answer.error_code)).then_some((answer.error_code, who)))
        })
    };
    let nobody = semel_tests::batch::NO_PRODUCER;
    for (timeout, expected) in [
        (0, E::InvalidTransactionTimeout),
        (-1, E::InvalidTransactionTimeout),
        (900_000, E::None),
        (900_001, E::InvalidTransactionTimeout),
    ] {
        let (code, _) = init("wrong", timeout, nobody)?;
        ensure!(code == expected, "timeout {timeout}: {code:?}");
    }
    let (_, now) = init("wrong", 60_000, nobody)?;
    // To go on after an error: the next epoch, and the same again if the answer was lost.
    let next = Producer { epoch: now.epoch + 1, ..now };
    ensure!(init("wrong", 60_000, now)? == (E::None, next));
    ensure!(init("wrong", 60_000, now)? == (E::None, next));
    let older = Producer { epoch: now.epoch - 1, ..now };
    ensure!(init("wrong", 60_000, older)?.0 == E::ProducerFenced);

    for (id, producer, expected) in [
        ("nobody", next, E::InvalidProducerIdMapping),
        ("wrong", Producer { id: next.id + 1_000_000, ..next }, E::InvalidProducerIdMapping),
        ("wrong", Producer { epoch: next.epoch - 1, ..next }, E::ProducerFenced),
        ("wrong", Producer { epoch: next.epoch + 1, ..next }, E::ProducerFenced),
        ("wrong", next, E::None),
    ] {
        let code = patiently("an answer", || client.add_partition(id, producer, "wrong", 0))?;
        ensure!(code == expected, "{id} {producer:?}: {code:?}");
    }
    node.stop()
}

/// One transaction right after the other: the last one's markers may be in the way, and nothing else.
#[test]
fn transactions_follow_each_other_at_once() -> Result<()> {
    let (mut node, mut client) = node("fast")?;
    let producer = client.init_transactions("fast")?;
    for round in 0..200 {
        let added = patiently("the partition", || client.add_partition("fast", producer, "fast", 0))?;
        ensure!(added == E::None, "round {round}: {added:?}");
        let (produced, _) = client.produce_in(9, "fast", producer, "fast", 0, round)?;
        ensure!(produced == E::None, "round {round}: {produced:?}");
        let ended = patiently("the end", || Ok(client.end(3, "fast", producer, round % 2 == 0)?.0))?;
        ensure!(ended == E::None, "round {round}: {ended:?}");
    }
    ensure!(client.await_stable("fast", 0)? == 400);
    node.stop()
}

/// A second instance takes an open transaction over: the first can neither write nor commit any more.
#[test]
fn a_takeover_ends_what_was_open() -> Result<()> {
    let (mut node, mut old) = node("taken")?;
    let first = old.init_transactions("taken")?;
    ensure!(patiently("the partition", || old.add_partition("taken", first, "taken", 0))? == E::None);
    ensure!(old.produce_in(9, "taken", first, "taken", 0, 0)?.0 == E::None);
    let second = Client::open(node.kafka())?.init_transactions("taken")?;
    ensure!(second.id == first.id && second.epoch > first.epoch, "{first:?} {second:?}");
    ensure!(old.produce_in(9, "taken", first, "taken", 0, 1)?.0 == E::InvalidProducerEpoch);
    ensure!(old.end(3, "taken", first, true)?.0 == E::ProducerFenced);
    ensure!(old.end(1, "taken", first, true)?.0 == E::InvalidProducerEpoch);
    ensure!(old.add_partition("taken", first, "taken", 0)? == E::ProducerFenced);
    ensure!(old.await_stable("taken", 0)? == 2, "one record and one marker");

    // The commit of the one and the start of the other at the same moment: one of them wins, wholly.
    for round in 0..100 {
        let id = format!("race-{round}");
        let before = old.latest("taken", 0, 0)?;
        let producer = old.init_transactions(&id)?;
        ensure!(patiently("the partition", || old.add_partition(&id, producer, "taken", 0))? == E::None);
        ensure!(old.produce_in(9, &id, producer, "taken", 0, 0)?.0 == E::None);
        let mut new = Client::open(node.kafka())?;
        let end = requests::end_txn(&id, producer, true);
        old.send(3, end)?;
        let taken = new.init_transactions(&id)?;
        let ended = old.receive::<m::EndTxnRequest>(3)?.error_code;
        ensure!(taken.id == producer.id && taken.epoch > producer.epoch);
        ensure!(matches!(ended, E::None | E::ProducerFenced | E::ConcurrentTransactions), "{ended:?}");
        ensure!(old.await_stable("taken", 0)? == before + 2, "one record and one marker, round {round}");
    }
    node.stop()
}

/// An EndTxn was held up on its way, while its client went on through another connection. In Kafka it commits whatever the
/// producer has open by then.
#[test]
fn a_late_end_does_not_end_the_next_transaction() -> Result<()> {
    let (mut node, mut left_behind) = node("late-end")?;
    let producer = left_behind.init_transactions("late-end")?;
    let mut current = Client::open(node.kafka())?;
    for (client, sequence) in [(&mut left_behind, 0), (&mut current, 1)] {
        let added = patiently("the partition", || client.add_partition("late-end", producer, "late-end", 0))?;
        ensure!(added == E::None, "{added:?}");
        ensure!(client.produce_in(9, "late-end", producer, "late-end", 0, sequence)?.0 == E::None);
        if sequence == 0 {
            ensure!(client.end(3, "late-end", producer, true)?.0 == E::None);
        }
    }
    let late = left_behind.end(3, "late-end", producer, true)?.0;
    let aborted = patiently("the abort", || Ok(current.end(3, "late-end", producer, false)?.0))?;
    let expected = match Kind::from_env() {
        Kind::Semel => (E::CoordinatorLoadInProgress, E::None),
        Kind::Kafka => (E::None, E::InvalidTxnState),
    };
    ensure!((late, aborted) == expected, "{late:?} {aborted:?}");
    ensure!(current.await_stable("late-end", 0)? == 4, "two records and two markers");
    node.stop()
}

/// An application that had been idle for long could never send again: its transactional id was forgotten, and no call said so in
/// words that its client understood. (Not yet run on Apache Kafka.)
#[test]
fn a_forgotten_id_begins_again() -> Result<()> {
    let mut node = Dev::set(&[
        "transactional.id.expiration.ms=1000",
        "transaction.remove.expired.transaction.cleanup.interval.ms=100",
    ])?;
    Conn::open(node.kafka())?.create_topic("idle", 1, &[])?;
    let mut client = Client::open(node.kafka())?;
    let producer = client.init_transactions("idle")?;
    wait::until("the id to be forgotten", wire::LIMIT, || {
        let request = m::DescribeTransactionsRequest { transactional_ids: vec!["idle".into()] };
        let answer = client.ask(0, request)?;
        let state = answer.transaction_states.first().context("a state")?;
        Ok((state.error_code == E::TransactionalIdNotFound).then_some(()))
    })?;
    ensure!(client.add_partition("idle", producer, "idle", 0)? == E::InvalidProducerIdMapping);
    ensure!(client.end(3, "idle", producer, true)?.0 == E::InvalidProducerIdMapping);
    // Until its transaction is open, the id may expire again.
    let again = wait::until("an open transaction", wire::LIMIT, || {
        let again = client.init_transactions("idle")?;
        let code = patiently("the partition", || client.add_partition("idle", again, "idle", 0))?;
        ensure!(matches!(code, E::None | E::InvalidProducerIdMapping), "{code:?}");
        Ok((code == E::None).then_some(again))
    })?;
    ensure!(client.produce_in(9, "idle", again, "idle", 0, 0)?.0 == E::None);
    ensure!(client.end(3, "idle", again, true)?.0 == E::None);
    ensure!(client.await_stable("idle", 0)? == 2, "one record and one marker");
    node.stop()
}
