//! The brokers under the coordinators die: shards go on at the next leaders of their partitions, with all that was
//! acknowledged.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use semel_kafka_wire::ErrorCode as E;
use semel_tests::cluster::{Cluster, Kind};
use semel_tests::typed::{Client, is_early};
use semel_tests::{clock, requests, wait};

const TOPIC: &str = "t";
const LIMIT: Duration = Duration::from_secs(60);
const CLIENTS: usize = 5;
/// Of each client. Their names are such that each has a shard of its own.
const GROUPS: usize = 10;
/// What the slowest shard may be silent for: the broker is fenced after half a second, and its partitions led by others. The
/// rest is for a machine that does other things too.
const SILENT_MAX: Duration = Duration::from_secs(8);

/// What a client was promised, and how long its groups went without an answer.
struct Kept {
    offsets: Vec<(String, i64)>,
    silences: Vec<Duration>,
}

fn commit(client: &mut Client, group: &str, offset: i64) -> Result<E> {
    let request = requests::offset_commit(group, TOPIC, offset, "");
    let answer = client.ask(8, request)?;
    let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
    Ok(partition.context("a partition in the answer")?.error_code)
}

pub(crate) fn committed(client: &mut Client, group: &str) -> Result<i64> {
    let request = requests::offset_fetch(group, TOPIC, 0);
    wait::until("a committed offset", LIMIT, || {
        let answer = client.ask(7, request.clone())?;
        if is_early(answer.error_code) {
            return Ok(None);
        }
        let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
        Ok(partition.map(|partition| partition.committed_offset))
    })
}

/// Commits the next offset of each group, over and over. An offset that was not acknowledged is sent again.
fn client(address: SocketAddr, number: usize, over: Arc<AtomicBool>) -> Result<JoinHandle<Result<Kept>>> {
    let run = move || {
        let mut client = Client::open(address)?;
        client.find_group("g")?;
        let groups = (0..GROUPS).map(|group| format!("g{}", 100 + number * GROUPS + group));
        let mut kept = Kept {
            offsets: groups.map(|group| (group, 0)).collect(),
            silences: vec![Duration::ZERO; GROUPS],
        };
        while !over.load(Ordering::Relaxed) {
            for ((group, offset), silence) in kept.offsets.iter_mut().zip(&mut kept.silences) {
                let began = clock::now();
                wait::until(format!("an answer to {group}"), LIMIT, || {
                    let code = commit(&mut client, group, *offset + 1)?;
                    ensure!(code == E::None || is_early(code), "OffsetCommit: {code:?}");
                    Ok((code == E::None).then_some(()))
                })?;
                *offset += 1;
                *silence = (*silence).max(began.elapsed());
            }
            thread::sleep(Duration::from_millis(5));
        }
        Ok(kept)
    };
    Ok(thread::Builder::new().name(format!("client {number}")).spawn(run)?)
}

/// Two of three brokers are killed, one after the other, while offsets are committed to every shard.
#[test]
fn shards_survive_the_leaders_of_their_partitions() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    for kind in Kind::ALL {
        cluster.add(kind)?;
    }
    cluster.create_topic(TOPIC, 1, 3)?;
    let over = Arc::new(AtomicBool::new(false));
    let clients = (0..CLIENTS).map(|number| client(cluster.kafka(), number, over.clone()));
    let clients = clients.collect::<Result<Vec<_>>>()?;
    wait::until("the offsets' topic", LIMIT, || {
        Ok(cluster.partitions("__consumer_offsets").is_ok().then_some(()))
    })?;
    cluster.await_in_sync("__consumer_offsets", 3)?;
    // A producer's epoch rises with each life, whoever leads its shard's partition.
    let mut producers = Client::open(cluster.kafka())?;
    let mut last = producers.init_transactions("p")?;
    for index in [1, 2] {
        cluster.kill_broker(index)?;
        let next = producers.init_transactions("p")?;
        ensure!(next.id == last.id && next.epoch > last.epoch, "{last:?}, then {next:?}");
        last = next;
        thread::sleep(Duration::from_secs(2));
        cluster.start_broker(index)?;
        cluster.await_in_sync("__consumer_offsets", 3)?;
        cluster.await_in_sync("__transaction_state", 3)?;
    }
    over.store(true, Ordering::Relaxed);
    let mut silences = Vec::new();
    let mut commits = 0;
    for client in clients {
        let kept = client.join().map_err(|_| anyhow!("a client panicked"))??;
        for (group, offset) in kept.offsets {
            let found = committed(&mut producers, &group)?;
            ensure!(found == offset, "{group}: offset {found} is committed, and {offset} was acknowledged");
            commits += offset;
        }
        silences.extend(kept.silences);
    }
    silences.sort_unstable();
    let (median, worst) = (silences[silences.len() / 2], silences[silences.len() - 1]);
    println!(
        "{commits} commits; shards silent for {median:?} (median), {worst:?} (worst) while leaders died"
    );
    ensure!(worst < SILENT_MAX, "a shard was silent for {worst:?}");
    cluster.stop()
}
