//! What `scripts/bench` and `scripts/scale` ask of a cluster: topics with replicas, all partitions written to, and a writer
//! that measures how long it is without a leader. Every broker is treated alike. Prints one line of JSON at the end.

use std::collections::BTreeMap;
use std::io::BufRead as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, Parser, Subcommand};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::batch::{self, Batch, Producer};
use semel_tests::routed::{Place, Routed};
use semel_tests::typed::Client;
use semel_tests::wire::{Conn, code};
use semel_tests::{clock, wait};
use serde_json::{Value, json};

/// How long anything may take.
const LIMIT: Duration = Duration::from_secs(240);
/// How long one answer may take, before another broker is asked.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Parser)]
#[command(name = "cluster-load", about = "Load on a cluster of brokers; loopback only")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Creates topics and waits until all their replicas are in sync.
    Create {
        #[command(flatten)]
        target: Target,
        /// How many topics, named `TOPIC-0`, `TOPIC-1`, ...; 0: one, named `TOPIC`
        #[arg(long, default_value_t = 0)]
        topics: usize,
        /// The partitions of each
        #[arg(long, default_value_t = 1)]
        partitions: i32,
        /// Where each partition's replicas lie, the preferred leader first
        #[arg(long, value_delimiter = ',', default_value = "1,2,3")]
        on: Vec<i32>,
        /// Settings
        #[arg(long = "config", value_parser = setting)]
        configs: Vec<(String, String)>,
    },
    /// Waits until partitions have a leader and this many replicas in sync.
    Await {
        #[command(flatten)]
        target: Target,
        /// How many partitions there must be
        #[arg(long)]
        partitions: usize,
        /// How many of each one's replicas
        #[arg(long, default_value_t = 3)]
        in_sync: usize,
        /// A broker that is down and must lead none
        #[arg(long)]
        without: Option<i32>,
    },
    /// Writes a record to each partition with acks=all, and again where it is refused, until all have one.
    Touch {
        #[command(flatten)]
        target: Target,
    },
    /// Writes to partition 0, one record after the other. Prints who leads; a line on stdin says that the leader was killed.
    /// Then the time without an acknowledgement is measured, and that the log has each record once.
    Failover {
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Args)]
struct Target {
    /// 127.0.0.1:PORT,... of all brokers
    #[arg(required = true, value_delimiter = ',')]
    brokers: Vec<SocketAddr>,
    /// The topic, or what the names of several begin with
    topic: String,
}

fn setting(text: &str) -> Result<(String, String)> {
    let (key, value) = text.split_once('=').context("key=value")?;
    Ok((key.to_owned(), value.to_owned()))
}

fn main() -> Result<()> {
    let value = match Cli::parse().task {
        Task::Create { target, topics, partitions, on, configs } => {
            let names = match topics {
                0 => vec![target.topic.clone()],
                _ => (0..topics).map(|number| format!("{}-{number}", target.topic)).collect(),
            };
            create(&target, &names, partitions, &on, &configs)?
        }
        Task::Await { target, partitions, in_sync, without } => {
            let start = clock::now();
            await_partitions(&target, partitions, in_sync, without)?;
            json!({ "seconds": start.elapsed().as_secs_f64() })
        }
        Task::Touch { target } => touch(&target)?,
        Task::Failover { target } => failover(&target)?,
    };
    println!("{value}");
    Ok(())
}

fn create(
    target: &Target,
    names: &[String],
    partitions: i32,
    on: &[i32],
    configs: &[(String, String)],
) -> Result<Value> {
    let mut client = any(target)?;
    let configs: Vec<_> = configs
        .iter()
        .map(|(name, value)| m::create_topics::CreatableTopicConfig {
            name: name.as_str().into(),
            value: Some(value.as_str().into()),
        })
        .collect();
    // Leaders are spread as a cluster spreads them by itself: each partition begins one broker further on.
    let assignments = (0..partitions).map(|partition_index| {
        let mut broker_ids = on.to_vec();
        broker_ids.rotate_left(usize::try_from(partition_index).unwrap_or(0) % on.len().max(1));
        m::create_topics::CreatableReplicaAssignment { partition_index, broker_ids }
    });
    let assignments: Vec<_> = assignments.collect();
    let start = clock::now();
    for name in names {
        let topic = m::create_topics::CreatableTopic {
            name: name.as_str().into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: assignments.clone(),
            configs: configs.clone(),
        };
        let answer = client.ask(5, m::CreateTopicsRequest { topics: vec![topic], ..Default::default() })?;
        let created = answer.topics.first().context("a topic in the answer")?;
        ensure!(
            created.error_code == E::None,
            "{name}: {:?} {:?}",
            created.error_code,
            created.error_message
        );
    }
    let answered = start.elapsed().as_secs_f64();
    let wanted = names.len() * usize::try_from(partitions)?;
    await_partitions(target, wanted, on.len(), None)?;
    Ok(json!({ "answered_s": answered, "in_sync_s": start.elapsed().as_secs_f64() }))
}

/// A connection to the first broker that answers.
fn any(target: &Target) -> Result<Client> {
    wait::until("a broker that answers", PATIENCE, || {
        Ok(target.brokers.iter().find_map(|broker| {
            let mut client = Client::open_within(*broker, PATIENCE).ok()?;
            client.ask(0, m::ApiVersionsRequest::default()).ok().map(|_| client)
        }))
    })
}

fn metadata(client: &mut Client, prefix: &str) -> Result<m::MetadataResponse> {
    let mut answer = client.ask(9, m::MetadataRequest { topics: None, ..Default::default() })?;
    answer.topics.retain(|topic| topic.name.as_ref().is_some_and(|name| name.starts_with(prefix)));
    Ok(answer)
}

fn await_partitions(target: &Target, count: usize, in_sync: usize, without: Option<i32>) -> Result<()> {
    let mut client = any(target)?;
    let mut good = 0;
    let settled = wait::until("partitions that are led and in sync", LIMIT, || {
        let answer = metadata(&mut client, &target.topic)?;
        let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
        good = partitions
            .filter(|one| {
                one.leader_id >= 0 && Some(one.leader_id) != without && one.isr_nodes.len() >= in_sync
            })
            .count();
        // Thousands of partitions are a large answer: asking all the time would be a load of its own.
        thread::sleep(Duration::from_millis(u64::try_from(count / 100)?));
        Ok((good == count).then_some(()))
    });
    settled.with_context(|| format!("{good} of {count}"))
}

/// Partitions in one request.
const AT_ONCE: usize = 500;

fn touch(target: &Target) -> Result<Value> {
    let record = Batch::of(clock::unix_ms(), &[(None, Some(b"touch"))]).encode();
    let start = clock::now();
    let mut done: BTreeMap<(String, i32), ()> = BTreeMap::new();
    let mut connections: BTreeMap<i32, Client> = BTreeMap::new();
    wait::until("a record in each partition", LIMIT, || {
        let answer = metadata(&mut any(target)?, &target.topic)?;
        let mut todo: BTreeMap<i32, Vec<(String, i32)>> = BTreeMap::new();
        for topic in &answer.topics {
            let name = topic.name.as_ref().map(ToString::to_string).unwrap_or_default();
            for partition in &topic.partitions {
                let one = (name.clone(), partition.partition_index);
                if !done.contains_key(&one) {
                    todo.entry(partition.leader_id).or_default().push(one);
                }
            }
        }
        if todo.is_empty() {
            return Ok((!done.is_empty()).then_some(()));
        }
        for (leader, partitions) in todo {
            let Some(broker) = answer.brokers.iter().find(|broker| broker.node_id == leader) else {
                continue;
            };
            let address = format!("{}:{}", broker.host, broker.port).parse()?;
            for some in partitions.chunks(AT_ONCE) {
                let client = match connections.remove(&leader) {
                    Some(open) => Some(open),
                    None => Client::open_within(address, PATIENCE).ok(),
                };
                // Whoever does not answer may be dead: the next look at the metadata tells.
                let Some(mut client) = client else { break };
                let Ok(accepted) = write_to(&mut client, some, &record) else { break };
                done.extend(accepted.into_iter().map(|one| (one, ())));
                connections.insert(leader, client);
            }
        }
        Ok(None)
    })?;
    Ok(json!({ "seconds": start.elapsed().as_secs_f64(), "partitions": done.len() }))
}

/// Those that took the record.
fn write_to(client: &mut Client, partitions: &[(String, i32)], record: &[u8]) -> Result<Vec<(String, i32)>> {
    let mut topics: BTreeMap<&str, Vec<m::produce::PartitionProduceData>> = BTreeMap::new();
    for (topic, index) in partitions {
        let records = Some(record.to_vec().into());
        topics.entry(topic).or_default().push(m::produce::PartitionProduceData { index: *index, records });
    }
    let topic_data = topics.into_iter().map(|(name, partition_data)| m::produce::TopicProduceData {
        name: name.into(),
        partition_data,
        ..Default::default()
    });
    let request = m::ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: topic_data.collect(),
        ..Default::default()
    };
    let answer = client.ask(9, request)?;
    let mut accepted = Vec::new();
    for topic in answer.responses {
        for partition in topic.partition_responses.iter().filter(|one| one.error_code == E::None) {
            accepted.push((topic.name.to_string(), partition.index));
        }
    }
    Ok(accepted)
}

/// Records before the leader is killed, and after the next one has taken over.
const STEADY: i32 = 200;

fn failover(target: &Target) -> Result<Value> {
    let place = Place::Leader(target.topic.clone(), 0);
    // Whoever does not answer within a second is asked again, perhaps elsewhere. No client waits less by default.
    let mut cluster = Routed::new(target.brokers.clone(), Duration::from_secs(1));
    let end = |address| -> Result<i64> {
        let (error, _, end) = Conn::open(address)?.list_offset(&target.topic, 0, -1)?;
        ensure!(error == code::NONE, "ListOffsets: error {error}");
        Ok(end)
    };
    let leader = cluster.locate(&place).context("a leader")?;
    let (from, producer) = (end(leader)?, Conn::open(leader)?.init_producer_id()?);
    let killed = Arc::new(AtomicBool::new(false));
    let mut written = 0;
    for _ in 0..STEADY {
        write_next(&mut cluster, &place, target, producer, &mut written)?;
    }
    println!("{}", json!({ "leader": leader.to_string() }));
    {
        let killed = Arc::clone(&killed);
        thread::spawn(move || {
            let mut line = String::new();
            // Also the end of whoever started this program.
            let _ = std::io::stdin().lock().read_line(&mut line);
            killed.store(true, Ordering::SeqCst);
        });
    }
    // The leader is killed between two acknowledgements, so the longest time between two has it.
    let (mut last, mut pause, mut after) = (clock::now(), Duration::ZERO, 0);
    while after < STEADY {
        let dead = killed.load(Ordering::SeqCst);
        write_next(&mut cluster, &place, target, producer, &mut written)?;
        let now: Instant = clock::now();
        pause = pause.max(now - last);
        last = now;
        after += i32::from(dead && cluster.locate(&place) != Some(leader));
    }
    let leader = cluster.locate(&place).context("a leader")?;
    let mut reader = Conn::open(leader)?;
    let (mut at, end, mut found) = (from, end(leader)?, Vec::new());
    while at < end {
        let got = reader.fetch(&target.topic, 0, at, 8 << 20)?;
        ensure!(got.code == code::NONE, "fetch: error {}", got.code);
        for view in batch::batches(&got.records) {
            found.extend(
                view.values().filter_map(|value| std::str::from_utf8(value).ok()?.trim().parse::<i32>().ok()),
            );
            at = view.last_offset + 1;
        }
    }
    let expected: Vec<i32> = (0..written).collect();
    ensure!(found == expected, "{written} records were acknowledged, and {} are in the log", found.len());
    Ok(json!({ "pause_ms": pause.as_secs_f64() * 1000.0, "records": written, "leader": leader.to_string() }))
}

/// A record of 1 KiB, idempotent, until it is acknowledged.
fn write_next(
    cluster: &mut Routed,
    place: &Place,
    target: &Target,
    producer: Producer,
    number: &mut i32,
) -> Result<()> {
    let value = format!("{number:1024}");
    let batch = Batch::of(clock::unix_ms(), &[(None, Some(value.as_bytes()))]).by(producer, *number);
    let start = clock::now();
    let sent = cluster.ask(
        place,
        || start.elapsed() < LIMIT,
        |client| {
            let (code, offset) = client.produce_batch(9, None, &target.topic, 0, &batch)?;
            // An earlier attempt was appended after all.
            Ok((if code == E::DuplicateSequenceNumber { E::None } else { code }, offset))
        },
    );
    sent.map_err(|refusal| anyhow::anyhow!("record {number}: {refusal:?}"))?;
    *number += 1;
    Ok(())
}
