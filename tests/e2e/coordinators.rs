//! Coordinators come, leave and die while every shard of theirs is in use.

mod load;
mod mover;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use semel_kafka_wire::ErrorCode as E;
use semel_tests::batch::Producer;
use semel_tests::cluster::{Cluster, Kind};
use semel_tests::rng::Rng;
use semel_tests::tools::{self, python_groups};
use semel_tests::typed::{Client, is_early, once_loaded};
use semel_tests::wire::{Conn, LIMIT};
use semel_tests::{requests, wait};

use load::Load;
use mover::{Mover, SHARDS, Step, create_topic};

/// What clients may notice at the median shard.
const PLANNED: Duration = Duration::from_millis(100);
const AFTER_A_KILL: Duration = Duration::from_secs(2);

/// A cluster under load, and how long its shards are silent when nothing happens.
struct Stage {
    load: Load,
    at_rest: Duration,
}

impl Stage {
    /// Runs a change that moves `moved` percent of the shards of `kinds`, and says how long those were silent.
    ///
    /// Figures of a quiet machine keep to `promise`. Where the tests run, others may run too: what a shard at rest
    /// shows of that is allowed several times on top.
    fn watch(
        &self,
        what: &str,
        (kinds, moved): (&[Kind], usize),
        promise: Duration,
        change: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        self.load.begin();
        change()?;
        self.load.go_on(1)?;
        for kind in kinds {
            let gaps = self.load.gaps(*kind, moved);
            println!(
                "{what}: {} shards silent for {:?} (median), {:?} (worst)",
                kind.name(),
                gaps.median,
                gaps.worst
            );
            let limit = promise * 3 + self.at_rest * 5;
            ensure!(
                gaps.median < limit,
                "{what}: {} shards were silent for {gaps:?}, over {limit:?}",
                kind.name()
            );
        }
        Ok(())
    }
}

/// librdkafka as a member of a group that consumes and produces in transactions, again and again: what it makes of the
/// errors it gets is its own business, but it must get through.
fn transact_until(address: SocketAddr, over: Arc<AtomicBool>) -> Result<JoinHandle<Result<u32>>> {
    let run = move || {
        let mut rounds = 0;
        while !over.load(Ordering::Relaxed) {
            let client = python_groups(&["transact", &address.to_string(), "500"]);
            tools::run(client, None, Duration::from_secs(240))?.ok().context("librdkafka")?;
            rounds += 1;
        }
        Ok(rounds)
    };
    Ok(thread::Builder::new().name("librdkafka".to_owned()).spawn(run)?)
}

/// 2 → 5 → 1 of each kind, then each kind killed, with and without another one beside it.
#[test]
fn long_shards_move_and_nobody_loses_anything() -> Result<()> {
    // Killed processes lose nothing that the system has; what the disk's syncs cost is no part of what is measured.
    let mut cluster = Cluster::start_with(1, &[("semel.durability", "os")])?;
    for kind in Kind::ALL {
        for _ in 0..2 {
            cluster.add(kind)?;
        }
    }
    create_topic(cluster.kafka())?;
    let over = Arc::new(AtomicBool::new(false));
    let library = transact_until(cluster.kafka(), over.clone())?;
    let load = Load::start(cluster.kafka())?;
    let spread =
        |cluster: &Cluster| Kind::ALL.iter().try_for_each(|kind| cluster.await_spread(*kind, SHARDS));
    load.go_on(1)?;
    spread(&cluster)?;
    load.begin();
    load.go_on(5)?;
    let at_rest = Kind::ALL.map(|kind| load.gaps(kind, 100));
    println!("at rest: {at_rest:?}");
    let stage = Stage { load, at_rest: at_rest[0].median.max(at_rest[1].median) };
    stage.watch("2 to 5", (&Kind::ALL, 60), PLANNED, || {
        for kind in Kind::ALL {
            for _ in 0..3 {
                cluster.add(kind)?;
            }
        }
        spread(&cluster)
    })?;
    stage.watch("5 to 1", (&Kind::ALL, 80), PLANNED, || {
        for kind in Kind::ALL {
            for number in cluster.running(kind).into_iter().skip(1) {
                cluster.leave(number)?;
            }
        }
        spread(&cluster)
    })?;
    for kind in Kind::ALL {
        let alone = cluster.running(kind)[0];
        stage.watch("the only one killed", (&[kind], 100), AFTER_A_KILL, || {
            cluster.kill(alone)?;
            cluster.revive(alone)?;
            cluster.await_spread(kind, SHARDS)
        })?;
        let second = cluster.add(kind)?;
        cluster.await_spread(kind, SHARDS)?;
        for number in [alone, second] {
            stage.watch("one of two killed", (&[kind], 50), AFTER_A_KILL, || {
                cluster.kill(number)?;
                cluster.await_spread(kind, SHARDS)
            })?;
            cluster.revive(number)?;
            cluster.await_spread(kind, SHARDS)?;
        }
    }
    let committed = stage.load.finish()?;
    println!("{committed} transactions, each there once");
    over.store(true, Ordering::Relaxed);
    let rounds = library.join().map_err(|_| anyhow!("the thread of librdkafka panicked"))??;
    println!("librdkafka consumed, transformed and produced {rounds} times 500 records");
    cluster.stop()
}

/// How many changes the random test makes: `SEMEL_TEST_MOVES`, or 12.
fn moves() -> Result<u32> {
    std::env::var("SEMEL_TEST_MOVES").map_or(Ok(12), |text| text.parse().context("SEMEL_TEST_MOVES"))
}

/// Coordinators and the controller come, go and die in any order, without waiting for the last change to settle.
#[test]
fn any_order_of_changes_loses_nothing() -> Result<()> {
    let mut rng = Rng::from_env(0x5ca1e);
    let mut cluster = Cluster::start_with(1, &[("semel.durability", "os")])?;
    for kind in Kind::ALL {
        cluster.add(kind)?;
    }
    create_topic(cluster.kafka())?;
    let load = Load::start(cluster.kafka())?;
    load.go_on(1)?;
    for number in 0..moves()? {
        let kind = Kind::ALL[usize::from(rng.below(2) == 1)];
        let running = cluster.running(kind);
        let one = running[usize::try_from(rng.below(running.len() as u64))?];
        let what = match rng.below(5) {
            0 => {
                cluster.kill_controller(0)?;
                cluster.start_controller(0)?;
                cluster.await_controller(0)?;
                "the controller was killed".to_owned()
            }
            1 if running.len() > 1 => {
                cluster.leave(one)?;
                format!("{one} has left")
            }
            2 | 3 if running.len() < 4 => format!("{} has come", cluster.add(kind)?),
            _ => {
                cluster.kill(one)?;
                cluster.revive(one)?;
                format!("{one} was killed")
            }
        };
        println!("{number}: {what}; {} coordinators {:?}", kind.name(), cluster.running(kind));
        if rng.below(3) == 0 {
            load.go_on(1).with_context(|| format!("after change {number}"))?;
        }
    }
    load.go_on(1)?;
    println!("{} transactions, each there once", load.finish()?);
    cluster.stop()
}

/// `kill -9` of the transaction coordinator after each step of a transaction, and while both decisions and markers are on
/// their way. The client repeats what was not answered, and each transaction ends as it was told, once.
#[test]
fn a_coordinator_may_die_at_each_step_of_a_transaction() -> Result<()> {
    let mut cluster = Cluster::start(1)?;
    let [transactions, groups] = [cluster.add(Kind::Transaction)?, cluster.add(Kind::Group)?];
    create_topic(cluster.kafka())?;
    // The older protocol in a classic group, and the newer one in both.
    for shard in [2, 1, 3] {
        let mut mover = Mover::start(cluster.kafka(), shard)?;
        for deadly in [Step::Added, Step::Produced, Step::OffsetsSent, Step::Ending, Step::Ended] {
            for commits in [true, false] {
                let transaction = mover.transact(commits, &mut |step| {
                    // Without its coordinator the group's marker can't be written: it is owed when the other one dies.
                    if deadly == Step::Ended && step == Step::OffsetsSent {
                        cluster.kill(groups)?;
                    }
                    if step == deadly {
                        cluster.kill(transactions)?;
                        if deadly == Step::Ended {
                            cluster.revive(groups)?;
                        }
                        cluster.revive(transactions)?;
                    }
                    Ok(())
                });
                transaction.with_context(|| format!("client {shard}, killed when {deadly:?}"))?;
            }
        }
        mover.promised().check(&mut Client::open(cluster.kafka())?)?;
    }
    cluster.stop()
}

/// A producer dies with its transaction open, and so does the coordinator that would have noticed: the next one does.
#[test]
fn what_a_dead_producer_left_open_is_aborted_in_time() -> Result<()> {
    let mut cluster = Cluster::start(1)?;
    let coordinator = cluster.add(Kind::Transaction)?;
    Conn::open(cluster.kafka())?.create_topic("left", 1, &[])?;
    let mut client = Client::open(cluster.kafka())?;
    let request = requests::init_producer_id("dead", 1000);
    let producer = wait::until("a producer id", LIMIT, || {
        let answer = client.ask(4, request.clone())?;
        Ok((!is_early(answer.error_code))
            .then_some(Producer { id: answer.producer_id, epoch: answer.producer_epoch }))
    })?;
    let (produced, _) = client.produce_in(12, "dead", producer, "left", 0, 0)?;
    ensure!(produced == E::None, "{produced:?}");
    cluster.kill(coordinator)?;
    cluster.revive(coordinator)?;
    ensure!(client.await_stable("left", 0)? == 2, "one record and one marker");
    // Should it live after all, it is told.
    let ended = once_loaded(|| Ok(client.end(5, "dead", producer, true)?.0))?;
    ensure!(ended == E::ProducerFenced, "{ended:?}");
    cluster.stop()
}
