//! The Rust client's consumers while members, coordinators and brokers are killed: nothing is skipped, and what is processed in
//! transactions counts once.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_client::{
    Cluster as Client, CommitError, Config, ConsumerConfig, GroupProtocol, Isolation, PartitionIndex,
    ProcessConfig, ProducerConfig, ProducerRecord, Strategy, TopicPartition, TransactionError,
};
use semel_tests::cluster::{Cluster, Kind};
use semel_tests::node::{Process, binary};
use semel_tests::wait;

const LIMIT: Duration = Duration::from_secs(120);
const PARTITIONS: i32 = 6;

/// What was read, and how often.
type Seen = Arc<Mutex<BTreeMap<u64, u32>>>;

fn runtime() -> Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?)
}

/// Three brokers, two group coordinators and a transaction coordinator, with a topic of each name.
fn stage(topics: &[&str]) -> Result<Cluster> {
    let mut cluster = Cluster::of(1, 3, &[("semel.durability", "os")])?;
    for kind in [Kind::Group, Kind::Group, Kind::Transaction, Kind::Transaction] {
        cluster.add(kind)?;
    }
    for topic in topics {
        cluster.create_topic(topic, PARTITIONS, 3)?;
    }
    Ok(cluster)
}

async fn connect(cluster: &Cluster) -> Result<Client> {
    let servers: Vec<String> =
        (0..cluster.brokers()).map(|index| cluster.grpc_of(index).to_string()).collect();
    // Longer than any outage here: what is tested is that they end.
    let config = Config { attempts: u32::MAX, operation_timeout: LIMIT, ..Config::default() };
    Ok(Client::connect(&servers, config).await?)
}

/// Numbers into all partitions of a topic in turn.
async fn write(client: &Client, topic: &str, numbers: std::ops::Range<u64>) -> Result<()> {
    let producer =
        client.producer(ProducerConfig { delivery_timeout: LIMIT, ..ProducerConfig::default() }).await?;
    let mut receipts = Vec::new();
    for number in numbers {
        let partition = PartitionIndex(i32::try_from(number % 6)?);
        let value = number.to_string();
        receipts.push(producer.send(ProducerRecord::to(topic).partition(partition).value(&value)).await?);
    }
    producer.flush().await?;
    for receipt in receipts {
        receipt.await?;
    }
    Ok(())
}

fn number(value: Option<&[u8]>) -> Result<u64> {
    Ok(std::str::from_utf8(value.context("a value")?)?.parse()?)
}

/// `semel` as a member of its own, to be killed.
fn spawn(cluster: &Cluster, name: &str, arguments: &[&str]) -> Result<Process> {
    let mut command = Command::new(binary("semel")?);
    command.args(arguments).arg("--server").arg(cluster.grpc_of(0).to_string());
    Process::spawn(name, command, &cluster.path(&format!("{name}.log")))
}

/// Runs members in the background until `script` has ended, and gives its result.
fn beside<T>(
    runtime: &tokio::runtime::Runtime,
    members: Vec<impl Future<Output = Result<()>> + Send + 'static>,
    script: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let members: Vec<_> = members.into_iter().map(|member| runtime.spawn(member)).collect();
    let result = script();
    for member in members {
        if member.is_finished() {
            runtime.block_on(member)?.context("a member gave up")?;
        } else {
            member.abort();
        }
    }
    result
}

fn all_seen(what: &str, seen: &Seen, count: u64) -> Result<()> {
    // Only a stall fails: how long all of it takes depends on the machine.
    let mut waited = Ok(0);
    while let Ok(before) = waited
        && before != count
    {
        waited = wait::until(format!("more than {before} of {count} records {what}"), LIMIT, || {
            let seen = seen.lock().map_err(|_| anyhow::anyhow!("a member panicked"))?;
            Ok(Some(seen.len() as u64).filter(|now| *now > before))
        });
    }
    let missing = || -> Vec<u64> {
        let seen = seen.lock().map(|seen| seen.keys().copied().collect::<BTreeSet<_>>()).unwrap_or_default();
        (0..count).filter(|number| !seen.contains(number)).take(20).collect()
    };
    waited.map(drop).with_context(|| format!("missing, among others: {:?}", missing()))
}

/// Kills one of everything that a group needs, and brings it back.
fn ordeal(cluster: &mut Cluster) -> Result<()> {
    cluster.kill(0)?;
    cluster.kill_broker(1)?;
    cluster.revive(0)?;
    cluster.start_broker(1)?;
    cluster.kill(1)?;
    cluster.revive(1)?;
    cluster.stop_broker(2)?;
    cluster.start_broker(2)
}

fn members_read_everything(protocol: GroupProtocol) -> Result<()> {
    let runtime = runtime()?;
    let mut cluster = stage(&["in"])?;
    let client = runtime.block_on(connect(&cluster))?;
    runtime.block_on(write(&client, "in", 0..3000))?;
    let seen = Seen::default();
    let config = ConsumerConfig {
        protocol,
        auto_commit: Some(Duration::from_millis(100)),
        session_timeout: Duration::from_secs(6),
        heartbeat_interval: Duration::from_millis(500),
        ..ConsumerConfig::group("g")
    };
    let member = |config: ConsumerConfig| {
        let (client, seen) = (client.clone(), seen.clone());
        async move {
            let mut consumer = client.consumer(config)?;
            consumer.subscribe(["in"])?;
            loop {
                for record in consumer.poll().await? {
                    let number = number(record.value.as_deref())?;
                    *seen.lock().expect("no member panics").entry(number).or_default() += 1;
                }
            }
        }
    };
    // This one takes its first records and never comes back: its partitions must not stay with it.
    let stuck = {
        let config = ConsumerConfig { max_poll_interval: Duration::from_secs(2), ..config.clone() };
        let client = client.clone();
        async move {
            let mut consumer = client.consumer(config)?;
            consumer.subscribe(["in"])?;
            let records = consumer.poll().await?;
            // Whoever holds a record for ever is told that it is somebody else's.
            loop {
                tokio::time::sleep(Duration::from_millis(100)).await;
                if let Err(CommitError::Lost { partition }) =
                    consumer.commit_positions([(records[0].partition.clone(), records[0].offset)]).await
                {
                    ensure!(partition == records[0].partition, "{partition}");
                    return std::future::pending().await;
                }
            }
        }
    };
    let members: Vec<futures::future::BoxFuture<'static, Result<()>>> =
        vec![Box::pin(stuck), Box::pin(member(config.clone())), Box::pin(member(config.clone()))];
    beside(&runtime, members, || {
        all_seen("beside a member that is stuck", &seen, 3000)?;
        ordeal(&mut cluster)?;
        runtime.block_on(write(&client, "in", 3000..6000))?;
        all_seen("after kills", &seen, 6000)
    })?;
    // In the end the group knows that everything is done.
    let partitions: BTreeSet<_> = (0..PARTITIONS).map(|index| TopicPartition::new("in", index)).collect();
    let idle = runtime.block_on(async { client.consumer(ConsumerConfig::group("g")) })?;
    wait::until("positions at the ends", LIMIT, || {
        let committed = runtime.block_on(idle.committed(&partitions))?;
        Ok((committed.values().map(|position| position.offset.get()).sum::<i64>() == 6000).then_some(()))
    })?;
    let _guard = runtime.enter();
    drop(idle);
    cluster.stop()
}

/// KIP-848, with a member that is a process of its own and is killed.
#[test]
fn coordinated_members_read_everything_through_kills() -> Result<()> {
    members_read_everything(GroupProtocol::Coordinator { assignor: None })
}

#[test]
fn classic_members_read_everything_through_kills() -> Result<()> {
    members_read_everything(GroupProtocol::classic(&[Strategy::CooperativeSticky]))
}

/// A member that is killed is replaced, and its successor goes on where it was.
#[test]
fn a_killed_member_is_replaced() -> Result<()> {
    let runtime = runtime()?;
    let cluster = stage(&["in"])?;
    let client = runtime.block_on(connect(&cluster))?;
    runtime.block_on(write(&client, "in", 0..600))?;
    let arguments = ["consume", "in", "--group", "g", "--format", "%s\\n"];
    let mut seen = BTreeSet::new();
    let mut read = |member: &mut Process, until: usize| -> Result<()> {
        member.line("its records", LIMIT, |line| {
            seen.extend(line.parse::<u64>());
            (seen.len() >= until).then_some(())
        })
    };
    let mut first = spawn(&cluster, "first", &arguments)?;
    read(&mut first, 600)?;
    first.kill()?;
    let mut second = spawn(&cluster, "second", &arguments)?;
    runtime.block_on(write(&client, "in", 600..1200))?;
    // Only when the session of the first has ended.
    read(&mut second, 1200)?;
    ensure!(seen.iter().copied().eq(0..1200));
    ensure!(second.stop()?.code() != Some(1));
    cluster.stop()
}

/// Reads what was committed to `out`, and counts it.
async fn count(client: Client, seen: Seen) -> Result<()> {
    let config = ConsumerConfig { isolation: Isolation::ReadCommitted, ..ConsumerConfig::default() };
    let mut consumer = client.consumer(config)?;
    consumer.assign((0..PARTITIONS).map(|index| TopicPartition::new("out", index)))?;
    loop {
        for record in consumer.poll().await? {
            let number = number(record.value.as_deref())?;
            *seen.lock().expect("no member panics").entry(number).or_default() += 1;
        }
    }
}

/// Copies `in` to `out` as a member of a group.
async fn copy(client: Client, id: &str) -> Result<()> {
    let mut config = ProcessConfig::new("copy", ["in"], id);
    config.consumer.max_poll_records = 50;
    let mut process = client.process(config).await?;
    let copy = async |records: &[semel_client::Record], output: &semel_client::ProcessOutput<'_>| {
        for record in records {
            let copy = ProducerRecord::to("out").partition(record.partition.partition);
            output.send(copy.value(record.value.as_ref().map_or(&b""[..], |value| value))).await?;
        }
        Ok::<_, TransactionError>(())
    };
    process.run(copy).await?;
    Ok(())
}

/// Consume, transform, produce: two members in this process and one that is killed again and again.
#[test]
fn processing_counts_once_through_kills() -> Result<()> {
    const COUNT: u64 = 2400;
    let runtime = runtime()?;
    let mut cluster = stage(&["in", "out"])?;
    let client = runtime.block_on(connect(&cluster))?;
    runtime.block_on(write(&client, "in", 0..COUNT / 2))?;
    let members: Vec<futures::future::BoxFuture<'static, Result<()>>> =
        vec![Box::pin(copy(client.clone(), "one")), Box::pin(copy(client.clone(), "two"))];
    let arguments = ["copy", "in", "out", "--group", "copy", "--id", "three"];
    let seen = Seen::default();
    let reader = count(client.clone(), seen.clone());
    let members = members
        .into_iter()
        .chain([Box::pin(reader) as futures::future::BoxFuture<'static, Result<()>>])
        .collect();
    beside(&runtime, members, || {
        for round in 0..3 {
            let mut third = spawn(&cluster, "third", &arguments)?;
            if round == 0 {
                ordeal(&mut cluster)?;
            }
            let (from, to) = (COUNT / 2 + round * COUNT / 6, COUNT / 2 + (round + 1) * COUNT / 6);
            runtime.block_on(write(&client, "in", from..to))?;
            third.kill()?;
        }
        all_seen("processed", &seen, COUNT)
    })?;
    let seen = seen.lock().map_err(|_| anyhow::anyhow!("a member panicked"))?;
    let twice: Vec<_> = seen.iter().filter(|(_, count)| **count != 1).take(20).collect();
    ensure!(twice.is_empty(), "not exactly once: {twice:?}");
    drop(seen);
    cluster.stop()
}
