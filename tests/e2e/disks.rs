//! Brokers whose disk is full or stalled: whoever can still write goes on, and everybody is back when the disk is.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use semel_tests::cluster::Cluster;
use semel_tests::disk::SmallDisk;
use semel_tests::load::set;

const LIMIT: Duration = Duration::from_secs(60);

/// The third broker's disk is full while it follows one partition and leads another.
#[test]
fn a_full_disk_stops_only_who_needs_it() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[("replica.lag.time.max.ms", "600000")])?;
    let Some(disk) = SmallDisk::mount(&cluster.path("b3"), 48)? else { return Ok(()) };
    cluster.add_broker()?;
    for (topic, brokers) in [("elsewhere", "0=1,2,3"), ("there", "0=3,1,2")] {
        let create = ["topic", "create", topic, "--assign", brokers, "--set", "min.insync.replicas=2"];
        cluster.semel(30, &create)?.ok()?;
        cluster.await_in_sync(topic, 3)?;
    }
    let elsewhere = set::Load::start(&cluster.addresses(), "elsewhere", 1);
    let there = set::Load::start(&cluster.addresses(), "there", 1);
    elsewhere.await_more(50, LIMIT)?;
    there.await_more(50, LIMIT)?;

    disk.fill()?;
    for (topic, load) in [("elsewhere", &elsewhere), ("there", &there)] {
        cluster.await_in_sync(topic, 2).context("a replica without space is out")?;
        load.await_more(50, LIMIT).context("who has space goes on")?;
    }

    disk.relieve()?;
    for topic in ["elsewhere", "there"] {
        cluster.await_in_sync(topic, 3).context("space is all it needs")?;
    }
    there.await_more(50, LIMIT)?;
    let (elsewhere, there) = (elsewhere.finish()?, there.finish()?);
    for record in [elsewhere, there] {
        println!("{} records; errors on the way: {:?}", record.check(&cluster.addresses())?, record.met());
    }
    // The disk goes before the folder in which it is mounted.
    cluster.halt()
}

/// The third broker's file system lies in a file on another one, which is frozen: writes reach the page cache, and syncs never return.
#[test]
fn replicas_on_a_stalled_disk_step_aside_and_return() -> Result<()> {
    let mut cluster =
        Cluster::of(1, 2, &[("semel.disk.stall.timeout.ms", "2000"), ("replica.lag.time.max.ms", "600000")])?;
    let Some(device) = SmallDisk::mount(&cluster.path("device"), 96)?.filter(SmallDisk::can_be_slow) else {
        return Ok(());
    };
    let _disk = SmallDisk::mount(&cluster.path("device/log"), 48)?;
    std::os::unix::fs::symlink(cluster.path("device/log"), cluster.path("b3"))?;
    cluster.add_broker()?;
    for (topic, brokers) in [("follows", "0=1,2,3"), ("leads", "0=3,1,2"), ("alone", "0=3")] {
        cluster.semel(30, &["topic", "create", topic, "--assign", brokers])?.ok()?;
    }
    let loads = ["follows", "leads"].map(|topic| set::Load::start(&cluster.addresses(), topic, 1));
    loads.iter().try_for_each(|load| load.await_more(20, LIMIT))?;

    let frozen = device.freeze()?;
    for topic in ["follows", "leads"] {
        cluster.await_in_sync(topic, 2).context("the stalled replica is out")?;
    }
    ensure!(cluster.leader_of("leads", 0)? != 2 && cluster.leader_of("alone", 0)? == 2);
    loads.iter().try_for_each(|load| load.await_more(20, LIMIT)).context("the others go on")?;

    drop(frozen);
    for topic in ["follows", "leads"] {
        cluster.await_in_sync(topic, 3).context("it returns")?;
    }
    for load in loads {
        load.finish()?.check(&cluster.addresses())?;
    }
    cluster.halt()
}
