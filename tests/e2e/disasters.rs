//! A cluster and all its disks are destroyed under an exactly-once application, and restored from the backup.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_tests::node::binary;
use semel_tests::tools;

const LIMIT: Duration = Duration::from_secs(400);

#[test]
fn the_books_are_exact_after_a_restore() -> Result<()> {
    let mut command = Command::new(binary("semel")?);
    command.args(["demo", "restore", "--rounds=1", "--max-brokers=2", "--output=json"]);
    let counts: serde_json::Value = serde_json::from_str(&tools::run(command, None, LIMIT)?.ok()?)?;
    ensure!(counts["books"] == "exact" && counts["rounds"] == 1, "{counts}");
    ensure!(
        counts["transfers"].as_i64() > Some(100) && counts["tiered_bytes"].as_i64() > Some(0),
        "{counts}"
    );
    Ok(())
}
