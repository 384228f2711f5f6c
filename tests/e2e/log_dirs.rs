//! Replicas that move between the directories of their broker (KIP-113).

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::messages::alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::batch::Batch;
use semel_tests::cluster::Cluster;
use semel_tests::disk::SmallDisk;
use semel_tests::load::set;
use semel_tests::typed::Client;
use semel_tests::wire::{Conn, code};
use semel_tests::{clock, wait};

const LIMIT: Duration = Duration::from_secs(60);

fn ask(client: &mut Client, topic: &str, to: &Path) -> Result<E> {
    let topics = vec![AlterReplicaLogDirTopic { name: topic.into(), partitions: vec![0] }];
    let dirs = vec![AlterReplicaLogDir { path: to.display().to_string().into(), topics }];
    Ok(client.ask(2, m::AlterReplicaLogDirsRequest { dirs })?.results[0].partitions[0].error_code)
}

/// For each directory that has something of `t`: its place among the broker's, and whether that is a copy being made.
fn places(client: &mut Client) -> Result<Vec<(usize, bool)>> {
    let dirs = client.ask(4, m::DescribeLogDirsRequest { topics: None })?.results;
    let of_dir = |(at, dir): (usize, &m::describe_log_dirs::DescribeLogDirsResult)| {
        Some((at, dir.topics.iter().find(|topic| topic.name == "t")?.partitions[0].is_future_key))
    };
    Ok(dirs.iter().enumerate().filter_map(of_dir).collect())
}

#[test]
fn replicas_move_under_load_and_a_move_outlasts_restarts() -> Result<()> {
    const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
    let mut cluster = Cluster::of(1, 3, &[])?;
    cluster.add_log_dirs()?;
    cluster.create_topic("t", 1, 3)?;
    cluster.await_in_sync("t", 3)?;
    let load = set::Load::start(&cluster.addresses(), "t", 1);
    let mut client = Client::open(cluster.kafka_of(0))?;
    ensure!(ask(&mut client, "t", Path::new("/nowhere"))? == E::LogDirNotFound);
    ensure!(ask(&mut client, "u", &cluster.log_dirs(0)[1])? == E::ReplicaNotAvailable);
    let move_all = |cluster: &Cluster, to: usize| {
        (0..3).try_for_each(|broker| {
            load.await_more(100, LIMIT)?;
            let mut client = Client::open(cluster.kafka_of(broker))?;
            ensure!(ask(&mut client, "t", &cluster.log_dirs(broker)[to])? == E::None);
            wait::until("the move", LIMIT, || Ok((places(&mut client)? == [(to, false)]).then_some(())))
        })
    };
    move_all(&cluster, 1)?;

    client.set_configs(4, "1", &[(RATE, "1")])?;
    ensure!(ask(&mut client, "t", &cluster.log_dirs(0)[0])? == E::None);
    ensure!(places(&mut client)? == [(0, true), (1, false)]);
    let copy = cluster.log_dirs(0)[0].join("t-0.arriving");
    wait::until("the copy", LIMIT, || Ok(copy.exists().then_some(())))?;
    for end in [Cluster::kill_broker, Cluster::stop_broker] {
        end(&mut cluster, 0)?;
        cluster.start_broker(0)?;
        client = Client::open(cluster.kafka_of(0))?;
        ensure!(places(&mut client)? == [(0, true), (1, false)]);
    }
    let mut other = Client::open(cluster.kafka_of(1))?;
    other.set_configs(4, "2", &[(RATE, "1")])?;
    for to in cluster.log_dirs(1) {
        ensure!(ask(&mut other, "t", &to)? == E::None);
    }
    ensure!(!cluster.log_dirs(1)[0].join("t-0.awaited").exists(), "a move that was cancelled");
    other.set_configs(4, "2", &[(RATE, "1000000000")])?;

    client.set_configs(4, "1", &[(RATE, "1000000000")])?;
    wait::until("the move's end", LIMIT, || {
        Ok((places(&mut client)? == [(0, false)] && !cluster.log_dirs(0)[0].join("t-0.awaited").exists())
            .then_some(()))
    })?;
    move_all(&cluster, 0)?;
    cluster.await_in_sync("t", 3)?;
    load.finish()?.check(&cluster.addresses())?;
    cluster.await_same_bytes("t", 0)?;
    cluster.stop()
}

/// Has acknowledged three records, of which the last is only in the journal. Then its only replica is moved by hand.
fn moved_after_a_crash() -> Result<(Cluster, Vec<u8>)> {
    let mut cluster = Cluster::of(1, 1, &[("replica.high.watermark.checkpoint.interval.ms", "3600000")])?;
    cluster.create_topic("t", 1, 1)?;
    cluster.add_log_dirs()?;
    let mut conn = Conn::open(cluster.kafka())?;
    conn.await_topic("t", 1)?;
    let batch = Batch::of(clock::unix_ms(), &[(None, Some(b"paid"))]).encode();
    for _ in 0..3 {
        ensure!(conn.produce("t", 0, &batch)?.code == code::NONE);
    }
    cluster.kill_broker(0)?;
    let [from, to] = cluster.log_dirs(0).map(|dir| dir.join("t-0"));
    fs::File::options()
        .write(true)
        .open(from.join("00000000000000000000.log"))?
        .set_len(2 * batch.len() as u64)?;
    fs::rename(from, to)?;
    Ok((cluster, batch))
}

#[test]
fn a_log_that_is_moved_by_hand_after_a_crash_gets_what_the_journal_has() -> Result<()> {
    let (mut cluster, batch) = moved_after_a_crash()?;
    for next in 3..5 {
        cluster.start_broker(0)?;
        let mut conn = Conn::open(cluster.kafka())?;
        conn.await_topic("t", 1)?;
        ensure!(conn.produce("t", 0, &batch)?.code == code::NONE);
        assert_eq!(conn.read_all("t", 0)?.len(), (next + 1) * batch.len());
        cluster.stop_broker(0)?;
        let [first, spare] = cluster.log_dirs(0).map(|dir| dir.join("t-0"));
        if spare.exists() {
            fs::rename(spare, first)?;
        }
    }
    cluster.halt()
}

#[test]
fn a_log_that_is_moved_by_hand_and_loses_its_journal_is_reported() -> Result<()> {
    /// Is given the old directory and the new one.
    type Loss = fn(&mut Cluster, &Path, &Path) -> Result<()>;
    fn remove_own_files(dir: &Path, prefix: &str) -> Result<()> {
        let own = fs::read_dir(dir)?
            .flatten()
            .filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
        Ok(own.map(|entry| entry.path()).try_for_each(fs::remove_file)?)
    }
    let losses: [Loss; 5] = [
        |_, old, _| remove_own_files(old, "semel-journal"),
        |_, old, _| Ok(fs::remove_dir_all(old)?),
        |_, old, _| Ok(fs::remove_dir_all(old).and_then(|()| fs::write(old, "no directory"))?),
        |_, old, new| {
            fs::rename(new.join("t-0"), old.join("t-0"))
                .map_err(Into::into)
                .and_then(|()| remove_own_files(old, "semel-"))
        },
        |cluster, _, new| {
            fs::rename(new.join("t-0"), cluster.path("away"))?;
            cluster.start_broker(0)?;
            wait::for_text("election_needed", LIMIT, || {
                Ok(cluster.semel(60, &["cluster", "health"])?.stdout)
            })?;
            cluster.stop_broker(0)?;
            Ok(fs::rename(cluster.path("away"), new.join("t-0"))?)
        },
    ];
    for (number, lose) in losses.into_iter().enumerate() {
        let (mut cluster, _) = moved_after_a_crash()?;
        let [old, new] = cluster.log_dirs(0);
        lose(&mut cluster, &old, &new)?;
        cluster.start_broker(0)?;
        wait::for_text("election_needed", LIMIT, || Ok(cluster.semel(60, &["cluster", "health"])?.stdout))
            .with_context(|| format!("loss {number}"))?;
        cluster.halt()?;
    }
    Ok(())
}

/// What operators have it for.
#[test]
fn a_replica_leaves_a_full_disk() -> Result<()> {
    let mut cluster = Cluster::of(1, 1, &[])?;
    let Some(disk) = SmallDisk::mount(&cluster.path("b2"), 48)? else { return Ok(()) };
    cluster.add_broker()?;
    cluster.semel(30, &["topic", "create", "t", "--assign", "0=2"])?.ok()?;
    cluster.await_in_sync("t", 1)?;
    cluster.add_log_dirs()?;
    let load = set::Load::start(&cluster.addresses(), "t", 1);
    load.await_more(50, LIMIT)?;

    disk.fill()?;
    let mut client = Client::open(cluster.kafka_of(1))?;
    ensure!(ask(&mut client, "t", &cluster.log_dirs(1)[1])? == E::None);
    wait::until("the move", LIMIT, || Ok((places(&mut client)? == [(1, false)]).then_some(())))?;
    load.await_more(50, LIMIT)?;
    load.finish()?.check(&cluster.addresses())?;
    disk.relieve()?;
    // The disk goes before the folder in which it is mounted.
    cluster.halt()
}

#[test]
fn a_start_that_is_refused_leaves_the_mark_of_a_clean_shutdown_as_it_was() -> Result<()> {
    let mut cluster = Cluster::of(1, 1, &[])?;
    cluster.create_topic("t", 1, 1)?;
    let [mark, meta] =
        [".kafka_cleanshutdown", "meta.properties"].map(|name| cluster.log_dirs(0)[0].join(name));
    let own = fs::read_to_string(&meta)?;
    let id = own.lines().find(|line| line.starts_with("cluster.id=")).context("the cluster's id")?;
    for is_clean in [true, false] {
        if is_clean {
            cluster.stop_broker(0)?
        } else {
            cluster.kill_broker(0)?
        }
        let before = fs::read_to_string(&mark).ok();
        let kafkas = before.as_deref().and_then(|text| text.strip_prefix(r#"{"version":0,"brokerEpoch":"#));
        let epoch = kafkas.and_then(|rest| rest.strip_suffix('}')?.parse::<u64>().ok());
        ensure!(if is_clean { epoch.is_some() } else { before.is_none() }, "{before:?}");

        // Else the file would be rebuilt.
        for copy in ["semel-checkpoint-0", "semel-checkpoint-1"] {
            fs::remove_file(meta.with_file_name(copy))?;
        }
        fs::write(&meta, own.replace(id, "cluster.id=AAAAAAAAAAAAAAAAAAAAAw"))?;
        let refusal = format!("{:#}", cluster.start_broker(0).err().context("it has started")?);
        ensure!(refusal.contains("exit status") && refusal.contains("AAAAAAAAAAAAAAAAAAAAAw"), "{refusal}");
        ensure!(fs::read_to_string(&mark).ok() == before);

        fs::write(&meta, &own)?;
        cluster.start_broker(0)?;
    }
    cluster.stop()
}
