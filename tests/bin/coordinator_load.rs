//! Load on transactions and groups that costs little itself and treats every broker alike: whole requests over plain
//! connections, no client library. Prints one line of JSON.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Parser, Subcommand};
use hdrhistogram::Histogram;
use semel_kafka_wire::{ErrorCode as E, Records, messages as m};
use semel_tests::batch::{self, Batch, Producer};
use semel_tests::typed::{Client, READ_COMMITTED, TRANSACTIONAL, is_early};
use semel_tests::wire::Conn;
use semel_tests::{clock, requests};
use serde_json::{Value, json};

#[derive(Parser)]
#[command(name = "coordinator-load", about = "Load on transactions and groups; loopback only")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// One small transaction after the other: a record, a commit.
    Transactions(Load),
    /// Batches of 16 KB, five in flight; with a commit every so often, or only idempotent.
    Steady {
        #[command(flatten)]
        load: Load,
        /// Milliseconds between commits; 0: no transactions
        #[arg(long, default_value_t = 0)]
        commit_every: u64,
    },
    /// Offset commits of many groups, 32 in flight.
    Offsets {
        #[command(flatten)]
        load: Load,
        /// Groups that commit in turn
        #[arg(long, default_value_t = 100)]
        groups: usize,
    },
    /// Groups with one committed offset each, and as many transactional ids, that nobody uses afterwards.
    Fill {
        #[command(flatten)]
        load: Load,
        /// How many of each
        #[arg(long, default_value_t = 100_000)]
        count: usize,
        /// Transactional ids instead of groups
        #[arg(long)]
        ids: bool,
    },
    /// From one topic to another in transactions, with offsets in them: the time from a record to its result.
    Relay {
        #[command(flatten)]
        load: Load,
        /// Records per second
        #[arg(long, default_value_t = 100)]
        rate: u32,
    },
}

#[derive(Args, Clone)]
struct Load {
    /// 127.0.0.1:PORT
    address: SocketAddr,
    /// The topic; `relay` also writes to `TOPIC-out`
    topic: String,
    /// Its partitions
    #[arg(long, default_value_t = 1)]
    partitions: i32,
    /// How long
    #[arg(long, default_value_t = 5)]
    seconds: u64,
}

fn main() -> Result<()> {
    let value = match Cli::parse().task {
        Task::Transactions(load) => transactions(&load)?,
        Task::Steady { load, commit_every } => steady(&load, Duration::from_millis(commit_every))?,
        Task::Offsets { load, groups } => offsets(&load, groups)?,
        Task::Fill { load, count, ids } => fill(&load, count, ids)?,
        Task::Relay { load, rate } => relay(&load, rate)?,
    };
    println!("{value}");
    Ok(())
}

fn histogram() -> Result<Histogram<u64>> {
    Ok(Histogram::new_with_bounds(1, 3_600_000_000, 3)?)
}

fn record(histogram: &mut Histogram<u64>, since: Instant) -> Result<()> {
    Ok(histogram.record(u64::try_from(since.elapsed().as_micros())?.max(1))?)
}

/// Repeats while an earlier transaction's markers are in the way, as clients do, and fails on any other error.
fn through(what: &str, mut ask: impl FnMut() -> Result<E>) -> Result<()> {
    loop {
        match ask()? {
            E::None => return Ok(()),
            code if is_early(code) => thread::sleep(Duration::from_millis(1)),
            code => bail!("{what}: {code:?}"),
        }
    }
}

/// As whom the producer goes on.
fn commit_transaction(client: &mut Client, id: &str, producer: Producer) -> Result<Producer> {
    let mut next = producer;
    through("commit", || {
        let (code, after) = client.end(5, id, producer, true)?;
        next = after;
        Ok(code)
    })?;
    Ok(next)
}

fn transactions(load: &Load) -> Result<Value> {
    let mut client = Client::open(load.address)?;
    let id = format!("{}-small", load.topic);
    let mut producer = client.init_transactions(&id)?;
    let (mut whole, mut commits) = (histogram()?, histogram()?);
    // The first second warms connections and caches up.
    let start = clock::now();
    let (warm, end) = (start + Duration::from_secs(1), start + Duration::from_secs(1 + load.seconds));
    while clock::now() < end {
        let began = clock::now();
        through("produce", || Ok(client.produce_in(12, &id, producer, &load.topic, 0, 0)?.0))?;
        let ending = clock::now();
        producer = commit_transaction(&mut client, &id, producer)?;
        if began >= warm {
            record(&mut whole, began)?;
            record(&mut commits, ending)?;
        }
    }
    Ok(json!({
        "commits": whole.len(), "commits_per_s": whole.len() as f64 / load.seconds as f64,
        "p50_us": whole.value_at_quantile(0.5), "p99_us": whole.value_at_quantile(0.99),
        "commit_p50_us": commits.value_at_quantile(0.5), "commit_p99_us": commits.value_at_quantile(0.99),
        "commit_max_us": commits.max(),
    }))
}

fn steady(load: &Load, commit_every: Duration) -> Result<Value> {
    const IN_FLIGHT: usize = 5;
    let mut client = Client::open(load.address)?;
    let id = format!("{}-steady", load.topic);
    let transactional = !commit_every.is_zero();
    let mut producer = if transactional {
        client.init_transactions(&id)?
    } else {
        Conn::open(load.address)?.init_producer_id()?
    };
    let value = vec![b'x'; 1024];
    let records: Vec<batch::KeyValue<'_>> = (0..15).map(|_| (None, Some(value.as_slice()))).collect();
    let mut template = Batch::of(clock::unix_ms(), &records);
    template.attributes |= if transactional { TRANSACTIONAL } else { 0 };
    let (mut sequence, mut batches, mut commits) = (0, 0u64, 0u64);
    let start = clock::now();
    let end = start + Duration::from_secs(load.seconds);
    let mut committed = start;
    let receive = |client: &mut Client| -> Result<()> {
        let answer = client.receive::<m::ProduceRequest>(12)?;
        let code = answer.responses.first().and_then(|topic| topic.partition_responses.first());
        let code = code.context("a partition in the answer")?.error_code;
        ensure!(code == E::None, "produce: {code:?}");
        Ok(())
    };
    while clock::now() < end {
        // The first batch of a transaction goes alone: another one's markers may be in its way.
        if transactional && sequence == 0 {
            let batch = template.clone().by(producer, 0);
            through("produce", || Ok(client.produce_batch(12, Some(&id), &load.topic, 0, &batch)?.0))?;
        } else {
            let transactional_id = transactional.then(|| id.as_str().into());
            client.send(
                12,
                m::ProduceRequest {
                    transactional_id,
                    ..requests::produce(&load.topic, 0, template.clone().by(producer, sequence).encode())
                },
            )?;
            if client.in_flight() >= IN_FLIGHT {
                receive(&mut client)?;
            }
        }
        sequence += template.count;
        batches += 1;
        if transactional && committed.elapsed() >= commit_every {
            while client.in_flight() > 0 {
                receive(&mut client)?;
            }
            let next = commit_transaction(&mut client, &id, producer)?;
            (producer, sequence, committed) = (next, 0, clock::now());
            commits += 1;
        }
    }
    while client.in_flight() > 0 {
        receive(&mut client)?;
    }
    let seconds = start.elapsed().as_secs_f64();
    if transactional {
        client.end(5, &id, producer, true)?;
    }
    let bytes = batches * template.encode().len() as u64;
    Ok(json!({
        "seconds": seconds, "bytes": bytes, "records": batches * template.count as u64, "commits": commits,
    }))
}

/// Requests on the way at a time.
const IN_FLIGHT: usize = 32;

/// The same offset of every partition.
fn commit(load: &Load, group: usize, offset: i64) -> m::OffsetCommitRequest {
    m::OffsetCommitRequest {
        group_id: format!("{}-{group}", load.topic).into(),
        generation_id_or_member_epoch: -1,
        topics: vec![m::offset_commit::OffsetCommitRequestTopic {
            name: load.topic.as_str().into(),
            partitions: (0..load.partitions)
                .map(|partition_index| m::offset_commit::OffsetCommitRequestPartition {
                    partition_index,
                    committed_offset: offset,
                    committed_metadata: Some("".into()),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn verdict(answer: &m::OffsetCommitResponse) -> E {
    let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
    partition.map_or(E::UnknownServerError, |partition| partition.error_code)
}

fn fill(load: &Load, count: usize, ids: bool) -> Result<Value> {
    let mut client = Client::open(load.address)?;
    client.find_group(&load.topic)?;
    let start = clock::now();
    // Again where a shard was still loading, or busy.
    let (mut todo, mut sent): (Vec<usize>, VecDeque<usize>) = ((0..count).collect(), VecDeque::new());
    while !todo.is_empty() || !sent.is_empty() {
        while sent.len() < IN_FLIGHT
            && let Some(number) = todo.pop()
        {
            if ids {
                let request = requests::init_producer_id(&format!("{}-{number}", load.topic), 60_000);
                client.send(4, request)?;
            } else {
                client.send(8, commit(load, number, 0))?;
            }
            sent.push_back(number);
        }
        let code = if ids {
            client.receive::<m::InitProducerIdRequest>(4)?.error_code
        } else {
            verdict(&client.receive::<m::OffsetCommitRequest>(8)?)
        };
        let number = sent.pop_front().context("an answer without a request")?;
        match code {
            E::None => {}
            code if is_early(code) => todo.push(number),
            code => bail!("number {number}: {code:?}"),
        }
    }
    Ok(json!({ "seconds": start.elapsed().as_secs_f64(), "count": count }))
}

fn offsets(load: &Load, groups: usize) -> Result<Value> {
    let mut client = Client::open(load.address)?;
    client.find_group(&load.topic)?;
    // Each group once, patiently: its shard may still be loading.
    for group in 0..groups {
        through("commit", || Ok(verdict(&client.ask(8, commit(load, group, 0))?)))?;
    }
    let start = clock::now();
    let end = start + Duration::from_secs(load.seconds);
    let mut done = 0u64;
    let mut next = 0;
    while clock::now() < end || client.in_flight() > 0 {
        while clock::now() < end && client.in_flight() < IN_FLIGHT {
            client.send(8, commit(load, next % groups, i64::try_from(next)?))?;
            next += 1;
        }
        let code = verdict(&client.receive::<m::OffsetCommitRequest>(8)?);
        ensure!(code == E::None, "commit: {code:?}");
        done += 1;
    }
    let seconds = start.elapsed().as_secs_f64();
    Ok(json!({ "seconds": seconds, "commits": done, "commits_per_s": done as f64 / seconds }))
}

/// `Fetch` v11 of partition 0 with read_committed: the values, and where to go on.
fn read(client: &mut Client, topic: &str, offset: i64) -> Result<(Vec<i64>, i64)> {
    let answer = client.ask(
        11,
        m::FetchRequest {
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 1 << 20,
            isolation_level: READ_COMMITTED,
            ..requests::fetch(topic, 0, offset, 1 << 20)
        },
    )?;
    let data = answer.responses.first().and_then(|topic| topic.partitions.first()).context("a partition")?;
    ensure!(data.error_code == E::None, "fetch: {:?}", data.error_code);
    let Records::Bytes(bytes) = &data.records else { return Ok((Vec::new(), offset)) };
    let (mut stamps, mut next) = (Vec::new(), offset);
    for view in batch::batches(bytes) {
        next = next.max(view.last_offset + 1);
        if view.attributes & semel_tests::typed::CONTROL == 0 && view.base_offset >= offset {
            // Its one record's value stands before the count of headers.
            let value = view.bytes.split_last().and_then(|(_, before)| before.last_chunk());
            stamps.push(i64::from_be_bytes(*value.context("a stamp")?));
        }
    }
    Ok((stamps, next))
}

/// One record that says when it was first sent, in microseconds.
fn stamped(micros: i64) -> Batch {
    Batch::of(clock::unix_ms(), &[(None, Some(&micros.to_be_bytes()))])
}

fn relay(load: &Load, rate: u32) -> Result<Value> {
    let (source, target) = (load.topic.clone(), format!("{}-out", load.topic));
    let origin = clock::now();
    let micros = move || i64::try_from(origin.elapsed().as_micros()).unwrap_or(i64::MAX);
    let count = u64::from(rate) * load.seconds;
    let warm = count / 5;
    let address = load.address;

    let writer = {
        let source = source.clone();
        thread::spawn(move || -> Result<()> {
            let mut client = Client::open(address)?;
            for number in 0..count {
                let due = origin + Duration::from_secs(1).mul_f64(number as f64 / f64::from(rate));
                if let Some(early) = due.checked_duration_since(clock::now()) {
                    thread::sleep(early);
                }
                let batch = stamped(micros());
                through("produce", || Ok(client.produce_batch(9, None, &source, 0, &batch)?.0))?;
            }
            Ok(())
        })
    };
    let mover = {
        let target = target.clone();
        thread::spawn(move || -> Result<()> {
            let (mut client, mut reader) = (Client::open(address)?, Client::open(address)?);
            let id = format!("{source}-relay");
            client.find_group(&id)?;
            let mut producer = client.init_transactions(&id)?;
            let (mut at, mut moved) = (0, 0);
            while moved < count {
                let (stamps, next) = read(&mut reader, &source, at)?;
                if stamps.is_empty() {
                    continue;
                }
                for (sequence, stamp) in (0..).zip(&stamps) {
                    let mut batch = stamped(*stamp).by(producer, sequence);
                    batch.attributes |= TRANSACTIONAL;
                    through("produce", || Ok(client.produce_batch(12, Some(&id), &target, 0, &batch)?.0))?;
                }
                through("offsets", || commit_in(&mut client, &id, producer, &source, next))?;
                let after = commit_transaction(&mut client, &id, producer)?;
                (producer, at) = (after, next);
                moved += stamps.len() as u64;
            }
            Ok(())
        })
    };
    let mut client = Client::open(address)?;
    let (mut at, mut seen, mut took) = (0, 0u64, histogram()?);
    while seen < count {
        let is_over = mover.is_finished();
        let (stamps, next) = read(&mut client, &target, at)?;
        if is_over && next == at {
            // It says why below.
            break;
        }
        at = next;
        for stamp in stamps {
            seen += 1;
            if seen > warm {
                took.record(u64::try_from(micros() - stamp)?.max(1))?;
            }
        }
    }
    for thread in [writer, mover] {
        thread.join().map_err(|_| anyhow::anyhow!("a thread panicked"))??;
    }
    ensure!(seen == count, "{seen} results of {count} records");
    Ok(
        json!({ "records": count, "p50_us": took.value_at_quantile(0.5), "p99_us": took.value_at_quantile(0.99) }),
    )
}

/// `TxnOffsetCommit` v5, which takes the group into the transaction by itself.
fn commit_in(client: &mut Client, id: &str, producer: Producer, topic: &str, offset: i64) -> Result<E> {
    let answer = client.ask(5, requests::txn_offset_commit(id, producer, id, topic, offset, ""))?;
    let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
    Ok(partition.context("a partition in the answer")?.error_code)
}
