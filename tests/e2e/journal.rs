//! The journal of a log directory, on a real disk.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use semel_tests::disk::{FileSystem, SmallDisk};
use semel_tests::http::metric;
use semel_tests::load::spread::Spread;
use semel_tests::node::Dev;
use semel_tests::programs::Programs;
use semel_tests::wait;
use semel_tests::wire::{Conn, fetch_body};

fn journal_bytes(node: &Dev) -> u64 {
    let size = |name| fs::metadata(node.data().join("log").join(name)).map_or(0, |found| found.len());
    size("semel-journal-0") + size("semel-journal-1")
}

#[test]
fn partitions_share_syncs_and_lose_nothing_with_the_power() -> Result<()> {
    // No checkpoint syncs a segment meanwhile.
    let mut node =
        Dev::planned(Programs::default(), &["--set=replica.high.watermark.checkpoint.interval.ms=3600000"])?;
    let Some(disk) = SmallDisk::mount(&node.data(), 256)?.filter(SmallDisk::can_be_slow) else {
        println!("SKIPPED: this test needs ext4 in a loop file");
        return Ok(());
    };
    node.launch()?;
    let mut load = Spread::create(node.kafka(), "t", 60, &[])?;
    for _ in 0..2 {
        (0..5).try_for_each(|_| load.append_to_all(node.kafka(), 100))?;
        let (commits, bytes) = (
            metric(node.addresses().http, "semel_log_journal_commits_total")?,
            metric(node.addresses().http, "semel_log_journal_bytes_total")?,
        );
        ensure!(commits > 0.0 && bytes > 250.0 * 100.0, "{commits} commits of {bytes} bytes");
        node.process()?.pause()?;
        disk.cut_power()?;
        node.kill()?;
        disk.restore_power()?;
        node.launch()?;
        load.check(node.kafka())?;
    }
    node.stop()?;
    ensure!(journal_bytes(&node) == 0, "a clean stop leaves a journal");
    Ok(())
}

#[test]
fn a_backlog_loses_nothing_with_the_power() -> Result<()> {
    let mut node = Dev::planned(Programs::default(), &[])?;
    let Some(disk) = SmallDisk::mount(&node.data(), 512)?.filter(SmallDisk::can_be_slow) else {
        println!("SKIPPED: this test needs ext4 in a loop file");
        return Ok(());
    };
    node.launch()?;
    let mut load = Spread::create(node.kafka(), "t", 100, &[])?;
    // Too large for the journal; bypassing it for the backlog; journaled and then checkpointed.
    for sizes in [&[140_000][..], &[140_000, 100, 120_000], &[70_000; 4]] {
        sizes.iter().try_for_each(|size| load.append_to_all(node.kafka(), *size))?;
        node.process()?.pause()?;
        disk.cut_power()?;
        node.kill()?;
        disk.restore_power()?;
        node.launch()?;
        load.check(node.kafka())?;
    }
    node.stop()?;
    Ok(())
}

#[test]
fn what_was_only_in_memory_and_in_the_journal_outlasts_a_kill_and_the_power() -> Result<()> {
    for kind in [FileSystem::Ext4, FileSystem::Xfs] {
        let mut node = Dev::planned(Programs::default(), &[])?;
        let Some(disk) = SmallDisk::mount_as(&node.data(), kind)? else { return Ok(()) };
        node.launch()?;
        let mut load = Spread::create(node.kafka(), "t", 4, &[])?;
        load.append_to_all(node.kafka(), 200_000)?;
        let segment = node.partition_dir("t", 0)?.join("00000000000000000000.log");
        for (last_acks, cuts_power) in [(-1, false), (1, false), (-1, true)] {
            wait::until("an append that its segment lacks", Duration::from_secs(60), || {
                let before = fs::metadata(&segment)?.len();
                for acks in [1, -1] {
                    load.acks = acks;
                    load.append_to_all(node.kafka(), 1000)?;
                }
                Ok((fs::metadata(&segment)?.len() < before + 2000).then_some(()))
            })?;
            load.acks = last_acks;
            load.append_to_all(node.kafka(), 1000)?;
            node.process()?.pause()?;
            if cuts_power {
                disk.cut_power()?;
            }
            node.kill()?;
            if cuts_power {
                disk.restore_power()?;
            }
            node.launch()?;
            load.check(node.kafka()).with_context(|| format!("{kind:?}, acks={last_acks}"))?;
        }
        node.stop()?;
    }
    Ok(())
}

#[test]
fn the_journal_stays_within_its_size() -> Result<()> {
    for (setting, sizes) in
        [("semel.journal.bytes=0", 0..=0), ("semel.journal.bytes=1MiB", 1 << 20..=2 << 20)]
    {
        let mut node = Dev::set(&[setting])?;
        let mut load = Spread::create(node.kafka(), "t", 10, &[])?;
        (0..40).try_for_each(|_| load.append_to_all(node.kafka(), 10_000))?;
        ensure!(sizes.contains(&journal_bytes(&node)), "{setting}: {} bytes", journal_bytes(&node));
        node.kill()?;
        node.launch()?;
        load.check(node.kafka())?;
        node.stop()?;
    }
    Ok(())
}

/// A counter of `/proc/PID/io`.
fn counted(pid: u32, name: &str) -> Result<f64> {
    let text = fs::read_to_string(format!("/proc/{pid}/io"))?;
    Ok(text.lines().find_map(|line| line.strip_prefix(name)).context("no such counter")?.trim().parse()?)
}

#[test]
fn recent_batches_reach_the_journal_and_a_consumer_without_a_read() -> Result<()> {
    const PARTITIONS: i32 = 40;
    const BATCHES: i64 = 3;
    let mut node = Dev::start()?;
    let pid = node.process()?.pid();
    for size in [1_000, 4_000, 16_000] {
        let topic = format!("t{size}");
        let (mut load, mut start, mut ratio) =
            (Spread::create(node.kafka(), &topic, PARTITIONS, &[])?, 0, 0.0);
        // A round that a busy machine has held up for seconds does not read recent batches.
        let done = wait::until("a round with few reads", Duration::from_secs(60), || {
            let before = counted(pid, "rchar:")?;
            (0..BATCHES).try_for_each(|_| load.append_to_all(node.kafka(), size))?;
            let positions = Vec::from_iter((0..PARTITIONS).map(|partition| (partition, start)));
            let sent = Conn::open(node.kafka())?
                .call(1, 11, &fetch_body(&topic, &positions, 50 << 20, 1 << 20))?
                .len();
            ensure!(
                sent > size * usize::try_from(BATCHES * i64::from(PARTITIONS))?,
                "the fetch has only {sent} bytes"
            );
            start += BATCHES;
            ratio = (counted(pid, "rchar:")? - before) / f64::from(u32::try_from(sent)?);
            Ok((ratio < 0.1).then_some(()))
        });
        done.with_context(|| format!("{ratio:.2} bytes read for each, in batches of {size}"))?;
    }
    node.stop()
}
