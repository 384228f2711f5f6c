//! `enqueue`, `OutboxRelay` and `semel outbox relay`.

use std::fs::File;
use std::ops::Range;

use anyhow::Result;
use semel_client::{ProducerRecord, Timestamp};
use semel_sql::{enqueue, sqlx::AnyPool};
use semel_tests::{disk::SmallDisk, wait};

use super::worker::{self, ends_with};
use super::{LIMIT, Stage, on_both};

on_both!(
    killed_at_every_step,
    zombies_send_nothing,
    rows_count_when_they_are_committed,
    mistakes_are_named,
    lost_receipts_send_no_row_twice
);

pub(super) const STEPS: [&str; 5] = ["sealing", "sealed", "sending", "sent", "deleting"];
const DRAIN: [&str; 4] = ["outbox", "relay", "outbox", "--exit"];

fn killed_at_every_step(stage: &mut Stage) -> Result<()> {
    stage.enqueue(0..100)?;
    for step in STEPS {
        for nth in [1, 2] {
            stage.kill_at("relay", step, nth)?;
        }
    }
    // And the node, under a relay that goes on.
    let relay = stage.stop_at("relay", "sending", 2)?;
    stage.node.kill()?;
    relay.resume()?;
    stage.node.launch()?;
    stage.until("SELECT COUNT(*) FROM semel_outbox", 0)?;
    assert_eq!(stage.numbers("out")?, Vec::from_iter(0..100));
    Ok(())
}

#[test]
fn a_running_relay_stops_when_a_restore_loses_what_it_has_sent() -> Result<()> {
    worker::or(|| {
        let store = crate::backup_restore::Store::new()?;
        let mut stage = Stage::on(store.node("")?, None)?;
        let relay = stage.worker("relay")?;
        let send = |stage: &Stage, number| {
            stage.enqueue(number..number + 1)?;
            stage.until("SELECT COUNT(*) FROM semel_outbox", 0)
        };
        send(&stage, 0)?;
        let cut = store.next_cut()?;
        send(&stage, 1)?;
        store.replace_as_given(&mut stage.node, &format!("--cut {}", cut["cut"]))?;
        stage.enqueue(2..3)?;
        ends_with(relay, "lacks the last 1 batches")?;
        assert_eq!(stage.numbers("out")?, [0]);
        Ok(())
    })
}

/// By default SQLite commits by deleting its journal, and does not sync that: a seal was rolled back after its rows were sent.
#[test]
fn a_power_cut_under_sqlite_sends_no_row_twice() -> Result<()> {
    worker::or(|| {
        let mut stage = Stage::new(None)?;
        let dir = stage.node.scratch().join("disk");
        let Some(disk) = SmallDisk::mount(&dir, 64)?.filter(SmallDisk::can_be_slow) else {
            println!("SKIPPED: this test needs ext4 in a loop file");
            return Ok(());
        };
        stage.url = format!("sqlite://{}/test.db?mode=rwc", dir.display());
        stage.pool = stage.runtime.block_on(AnyPool::connect(&stage.url))?;
        stage.runtime.block_on(semel_sql::create_tables(&stage.pool))?;
        stage.enqueue(0..30)?;
        // sqlx's `close` leaves a connection open that is just on its way back to the pool, and the disk would stay in use.
        wait::until("every connection is closed", LIMIT, || {
            stage.runtime.block_on(stage.pool.close());
            Ok((stage.pool.size() == 0).then_some(()))
        })?;
        File::open(&dir)?.sync_all()?;
        for step in STEPS {
            stage.kill_at("relay", step, 2)?;
            disk.cut_power()?;
            disk.restore_power()?;
        }
        stage.semel(&DRAIN)?.ok()?;
        assert_eq!(stage.numbers("out")?, Vec::from_iter(0..30));
        Ok(())
    })
}

fn zombies_send_nothing(stage: &mut Stage) -> Result<()> {
    for (first, step) in (0..).step_by(20).zip(["sealed", "sending", "sent"]) {
        stage.enqueue(first..first + 10)?;
        let zombie = stage.stop_at("relay", step, 2)?;
        stage.semel(&DRAIN)?.ok()?;
        stage.enqueue(first + 10..first + 20)?;
        zombie.resume()?;
        ends_with(zombie, "another producer has taken over")?;
    }
    stage.semel(&DRAIN)?.ok()?;
    assert_eq!(stage.numbers("out")?, Vec::from_iter(0..60));
    Ok(())
}

fn rows_count_when_they_are_committed(stage: &mut Stage) -> Result<()> {
    let _within = stage.runtime.enter();
    let open = |record| {
        stage.runtime.block_on(async {
            let mut work = stage.pool.begin().await?;
            enqueue(&mut *work, record).await?;
            anyhow::Ok(work)
        })
    };
    stage.runtime.block_on(open(ProducerRecord::to("out").value("rolled back"))?.rollback())?;
    let late = open(
        ProducerRecord::to("out").key("").header("raw", [0, 255]).timestamp(Timestamp(1_700_000_000_000)),
    )?;
    // A row with a higher id is sent first. SQLite has one writer at a time.
    if stage.postgres.is_some() {
        stage.enqueue(0..1)?;
        stage.semel(&DRAIN)?.ok()?;
        assert_eq!(stage.numbers("out")?, [0]);
    }
    stage.runtime.block_on(late.commit())?;
    stage.semel(&DRAIN)?.ok()?;
    let sent = stage.read("out")?.split_off(stage.postgres.iter().count());
    let [late] = &sent[..] else { anyhow::bail!("{sent:?}") };
    assert_eq!((late.key.as_deref(), late.value.as_deref()), (Some(&[][..]), None));
    assert_eq!(
        (late.headers[0].value.as_deref(), late.timestamp_ms),
        (Some(&[0, 255][..]), Some(1_700_000_000_000))
    );
    Ok(())
}

/// As the errors say.
fn resume(stage: &mut Stage) -> Result<()> {
    stage.sql("UPDATE semel_outbox_relay SET batch = NULL")?;
    stage.sql("DELETE FROM semel_outbox_progress")?;
    stage.semel(&DRAIN)?.ok().map(drop)
}

fn lost_receipts_send_no_row_twice(stage: &mut Stage) -> Result<()> {
    let losses: [&[&str]; 3] = [
        &[
            "topic alter --yes outbox.receipts --set cleanup.policy=compact,delete",
            "topic delete-records --yes outbox.receipts --before latest --all-partitions",
        ],
        &["topic delete --yes outbox.receipts"],
        &["topic delete --yes outbox.receipts", "topic create outbox.receipts --set cleanup.policy=compact"],
    ];
    for (number, commands) in (0..).zip(losses) {
        stage.enqueue(number..number + 1)?;
        stage.kill_at("relay", "sent", 1)?;
        for command in commands {
            stage.node.semel(command)?.ok()?;
        }
        for _ in 0..2 {
            stage.refuses(&DRAIN, "may have been sent already")?;
        }
        stage.sql("DELETE FROM semel_outbox WHERE batch IS NOT NULL")?;
        resume(stage)?;
    }
    assert_eq!(stage.numbers("out")?, [0, 1, 2]);

    // The database is as it was before its last batch.
    stage.enqueue(3..4)?;
    stage.semel(&DRAIN)?.ok()?;
    stage.enqueue(3..4)?;
    stage.sql("UPDATE semel_outbox_progress SET sent = sent - 1")?;
    for _ in 0..2 {
        stage.refuses(&DRAIN, "the database has gone back")?;
    }
    stage.sql("DELETE FROM semel_outbox")?;
    stage.enqueue(4..5)?;
    resume(stage)?;
    // The log lacks two batches.
    stage.sql("UPDATE semel_outbox_progress SET sent = sent + 2")?;
    stage.enqueue(5..6)?;
    stage.refuses(&DRAIN, "lacks the last 2 batches")?;
    resume(stage)?;
    assert_eq!(stage.numbers("out")?, [0, 1, 2, 3, 4, 5]);
    Ok(())
}

fn mistakes_are_named(stage: &mut Stage) -> Result<()> {
    stage.enqueue(0..3)?;
    stage.node.semel("topic create shop.receipts")?.ok()?;
    stage.refuses(&["outbox", "relay", "shop", "--exit"], "choose another name")?;
    stage.node.semel("topic alter --yes shop.receipts --set cleanup.policy=compact")?.ok()?;
    stage
        .node
        .semel(&format!(
            "produce shop.receipts --key alice --file {}/Cargo.toml",
            env!("CARGO_MANIFEST_DIR")
        ))?
        .ok()?;
    stage.refuses(&["outbox", "relay", "shop", "--exit"], "has other records")?;
    stage.sql("UPDATE semel_outbox SET headers = 'a=b' WHERE id = 2")?;
    stage.refuses(&DRAIN, "row 2 of semel_outbox has headers")?;
    stage.sql("UPDATE semel_outbox SET headers = NULL, topic = 'nowhere' WHERE id = 2")?;
    stage.refuses(&DRAIN, "one of the rows 1 to 3 of semel_outbox is refused")?;
    stage.sql("UPDATE semel_outbox SET topic = 'out'")?;
    stage.semel(&DRAIN)?.ok()?;
    assert_eq!(stage.numbers("out")?, [0, 1, 2]);
    stage.refuses(&["outbox", "relay", "other", "--exit"], "under the name outbox")?;
    let other = format!("sqlite://{}/other.db?mode=rwc", stage.node.scratch().display());
    stage.refuses(&["outbox", "relay", "outbox", "--database", &other], "receipts of another database")
}

impl Stage {
    /// As a program in any language would.
    pub(super) fn enqueue(&self, numbers: Range<i64>) -> Result<()> {
        let rows: Vec<_> = numbers.map(|number| format!("('out', '{number}')")).collect();
        self.sql(&format!("INSERT INTO semel_outbox (topic, record_value) VALUES {}", rows.join(", ")))
            .map(drop)
    }
}
