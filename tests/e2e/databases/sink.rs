//! `ExactlyOnceSink` and `semel sink verify`. The database refuses negative numbers.

use anyhow::{Context as _, Result, ensure};
use semel_client::{DEAD_LETTER_ERROR, Isolation, PartitionIndex, ProducerRecord, TransactionalConfig};
use semel_tests::wait;
use serde_json::Value;

use super::worker::ends_with;
use super::{LIMIT, Stage, on_both};

on_both!(
    killed_at_every_step,
    zombies_change_nothing,
    members_share_and_outlast_outages,
    nothing_is_passed_over,
    verify_finds_what_is_wrong
);

const ROWS: [&str; 2] = ["--rows", "SELECT 'in', part, place FROM applied;"];

/// The steps of docs/how-to/databases.md. If the sink `keeps` its newer rows, it continues without an error.
fn continues_after_a_restore(gap: &str, keeps: bool) -> Result<()> {
    let store = crate::backup_restore::Store::new()?;
    let mut stage = Stage::on(store.node("")?, None)?;
    let relay = |stage: &Stage, number: i64| {
        stage.sql(&format!(
            "INSERT INTO semel_outbox (topic, record_value) VALUES ('out', CAST('{number}' AS BLOB))"
        ))?;
        stage.semel(&["outbox", "relay", "outbox", "--exit"])?.ok()
    };
    stage.write(0..4)?;
    relay(&stage, 1)?;
    let (cut, sink) = (store.next_cut()?, stage.worker("sink")?);
    stage.write(4..8)?;
    stage.has_applied(0..8)?;
    drop(sink);
    store.replace_as_given(&mut stage.node, &format!("--cut {} {gap}", cut["cut"]))?;
    stage.write(8..20)?;
    if !keeps {
        ends_with(stage.worker("sink")?, "was restored from a backup")?;
        assert_eq!(stage.sql("SELECT COUNT(*) FROM applied")?, [8]);
        let refusal = stage.semel(&["sink", "verify", "sink"])?.stderr;
        let (_, statement) = refusal.split_once("run: ").with_context(|| refusal.clone())?;
        stage.sql("DELETE FROM applied WHERE place >= 3")?;
        stage.sql(statement)?;
    }
    let _sink = stage.worker("sink")?;
    stage.has_applied((0..20).filter(|number| keeps || !(4..8).contains(number)))?;
    assert_eq!(stage.verify(&ROWS)?, [0, 0, if keeps { 4 } else { 0 }]);
    relay(&stage, 3)?;
    assert_eq!(stage.numbers("out")?, [1, 3]);
    Ok(())
}

#[test]
fn a_sink_that_is_ahead_of_a_restore_stops_and_says_how_to_continue() -> Result<()> {
    super::worker::or(|| continues_after_a_restore("", false))
}

#[test]
fn long_a_sink_that_is_ahead_of_a_restore_without_a_gap_stops_too() -> Result<()> {
    super::worker::or(|| continues_after_a_restore("--offset-gap 0", false))
}

#[test]
fn a_sink_continues_behind_a_gap_that_was_set() -> Result<()> {
    super::worker::or(|| continues_after_a_restore("--offset-gap 1000000", true))
}

fn killed_at_every_step(stage: &mut Stage) -> Result<()> {
    let numbers = || (0..400).map(|number| if number % 13 == 5 { -number } else { number });
    stage.write(numbers())?;
    for step in [
        "claiming",
        "claimed",
        "begun",
        "handling",
        "handled",
        "committing",
        "committed",
        "burying",
        "buried",
    ] {
        for nth in [1, 2] {
            stage.kill_at("sink", step, nth)?;
        }
    }
    let _sink = stage.worker("sink")?;
    stage.has_applied(numbers().filter(|number| *number >= 0))?;
    for step in super::outbox::STEPS {
        stage.kill_at("relay", step, 1)?;
    }
    stage.semel(&["outbox", "relay", "outbox", "--exit"])?.ok()?;
    let mut dead = stage.numbers("dead")?;
    dead.sort_by_key(|number| -number);
    ensure!(dead.iter().copied().eq(numbers().filter(|number| *number < 0)), "{dead:?}");
    let headers = stage.read("dead")?.remove(0).headers;
    let why = headers.iter().find(|header| header.key == DEAD_LETTER_ERROR);
    ensure!(format!("{why:?}").contains("constraint"), "{headers:?}");
    assert_eq!(stage.verify(&[])?, [0, 0, 0]);
    Ok(())
}

fn zombies_change_nothing(stage: &mut Stage) -> Result<()> {
    // Within a transaction one holds SQLite's only lock.
    let steps: &[_] = if stage.postgres.is_some() { &["committed", "handled"] } else { &["committed"] };
    for (first, step) in (0..).step_by(80).zip(steps) {
        stage.write(first..first + 40)?;
        let zombie = stage.stop_at("sink", step, 2)?;
        let _successor = stage.worker("sink")?;
        stage.has_applied(0..first + 40)?;
        zombie.resume()?;
        ends_with(zombie, "another consumer uses the instance id")?;
        // As a zombie's claim does that comes late: the owner must take its rows back.
        stage.sql("UPDATE semel_sink_positions SET epoch = epoch + 1")?;
        let epochs = stage.sql("SELECT epoch + 1 FROM semel_sink_positions ORDER BY partition_index")?;
        stage.write(first + 40..first + 80)?;
        stage.has_applied(0..first + 80)?;
        assert_eq!(stage.sql("SELECT epoch FROM semel_sink_positions ORDER BY partition_index")?, epochs);
    }
    Ok(())
}

fn members_share_and_outlast_outages(stage: &mut Stage) -> Result<()> {
    stage.write(0..100)?;
    let first = stage.stop_at("member", "handling", 30)?;
    if stage.postgres.is_some() {
        let ended = "SELECT COUNT(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE state = 'idle in transaction'";
        stage.sql(ended)?;
    }
    stage.node.kill()?;
    first.resume()?;
    stage.node.launch()?;
    stage.has_applied(0..100)?;
    let _second = stage.worker("member")?;
    stage.until("SELECT MAX(epoch) FROM semel_sink_positions", 1)?;
    stage.write(100..200)?;
    stage.has_applied(0..200)
}

fn nothing_is_passed_over(stage: &mut Stage) -> Result<()> {
    // A handler that keeps a failure to itself costs no other record its row.
    stage.write([0, 1, 2, -4, 6])?;
    let sink = stage.worker("silent")?;
    stage.has_applied([0, 1, 2, 6])?;
    drop(sink);
    // Restored from a backup, while the group remembers more.
    for statement in ["DELETE FROM applied", "UPDATE semel_sink_positions SET next_offset = 0"] {
        stage.sql(statement)?;
    }
    let sink = stage.worker("sink")?;
    stage.has_applied([0, 1, 2, 6])?;
    drop(sink);
    stage.write([8])?;
    stage.runtime.block_on(stage.client.delete_records("in", PartitionIndex(0), None))?;
    ends_with(stage.worker("sink")?, "of in-0, but the log has")?;
    stage.runtime.block_on(stage.client.admin().delete_topic("in"))?;
    stage.semel(&["topic", "create", "in", "--partitions", "2"])?.ok()?;
    ends_with(stage.worker("sink")?, "another topic named in")?;
    stage.sql("DELETE FROM semel_sink_positions")?;
    stage.write([10, 11])?;
    let sink = stage.worker("sink")?;
    stage.has_applied([0, 1, 2, 6, 10, 11])?;
    assert_eq!(stage.verify(&[])?, [0, 0, 0]);
    drop(sink);
    // As after a restore of the cluster to before that partition was added.
    stage.sql("UPDATE semel_sink_positions SET partition_index = 2 WHERE partition_index = 1")?;
    ends_with(stage.worker("sink")?, "of in-2, but the log has")
}

fn verify_finds_what_is_wrong(stage: &mut Stage) -> Result<()> {
    stage.refuses(&["sink", "verify", "sink"], "no positions of a sink named sink")?;
    stage.write(0..40)?;
    let sink = stage.worker("sink")?;
    stage.has_applied(0..40)?;
    drop(sink);
    assert_eq!((stage.verify(&[])?, stage.verify(&ROWS)?), ([0, 0, 0], [0, 0, 0]));
    // Somebody sets one position back by three records, and the other forward by two.
    stage.write(40..50)?;
    stage.sql("UPDATE semel_sink_positions SET next_offset = CASE partition_index WHEN 0 THEN 17 ELSE next_offset + 2 END")?;
    let _sink = stage.worker("sink")?;
    stage.until("SELECT COUNT(*) FROM applied", 51)?;
    assert_eq!((stage.verify(&[])?, stage.verify(&ROWS)?), ([2, 3, 0], [2, 3, 0]));
    // Offset 20 is a marker.
    stage.sql("UPDATE applied SET place = 20 WHERE number = 4")?;
    assert_eq!(stage.verify(&ROWS)?, [3, 3, 1]);
    stage.refuses(&["sink", "verify", "sink", ROWS[0], ROWS[1]], "differs from the log in 2 partitions")
}

impl Stage {
    /// In one transaction, even numbers to the first partition; returns when its markers are there.
    pub(super) fn write(&self, numbers: impl IntoIterator<Item = i64>) -> Result<()> {
        self.runtime.block_on(async {
            let producer = || self.client.transactional("writer", TransactionalConfig::default());
            let mut writer = producer().await?;
            let transaction = writer.begin().await?;
            for number in numbers {
                let partition = PartitionIndex((number % 2 != 0).into());
                transaction
                    .send(ProducerRecord::to("in").partition(partition).value(&number.to_string()))
                    .await?;
            }
            transaction.commit().await?;
            producer().await?;
            Ok(())
        })
    }

    /// Waits until database and group stand at the log's end; then there must be these rows, once each.
    pub(super) fn has_applied(&self, expected: impl IntoIterator<Item = i64>) -> Result<()> {
        for partition in [0, 1].map(PartitionIndex) {
            let end =
                self.runtime.block_on(self.client.offsets("in", partition, Isolation::ReadUncommitted))?.end;
            self.until(
                &format!("SELECT next_offset FROM semel_sink_positions WHERE partition_index = {partition}"),
                end.get(),
            )?;
            wait::until("no lag in the group", LIMIT, || {
                Ok(self
                    .runtime
                    .block_on(self.client.group("sink").position("in", partition))?
                    .filter(|at| *at == end))
            })?;
        }
        assert_eq!(self.sql("SELECT number FROM applied ORDER BY number")?, Vec::from_iter(expected));
        Ok(())
    }

    /// Gaps, duplicates and strays.
    fn verify(&self, more: &[&str]) -> Result<[i64; 3]> {
        let said = self.semel(&[&["sink", "verify", "sink", "--output", "json"], more].concat())?;
        ensure!(!said.stdout.is_empty(), "{said:?}");
        let found: Vec<Value> = serde_json::from_str(&said.stdout)?;
        let counts = ["gaps", "duplicates", "strays"]
            .map(|what| found.iter().filter_map(|one| one[what]["records"].as_i64()).sum());
        ensure!(said.code == Some((counts != [0; 3]).into()), "{said:?}");
        Ok(counts)
    }
}
