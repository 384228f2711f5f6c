//! Guards of what commit c12d60a released: its stored data opens whole, and programs written against it keep working.
//!
//! `c12d60a/` holds what that commit wrote and offered. `README.md` says how it was recorded, and what a new format adds.

mod contents;
mod examples;
mod interface;
mod report;
mod settings;
mod stored;
mod tables;
mod upgrade;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_tests::tools;

const LIMIT: Duration = Duration::from_secs(60);

/// A file of the released commit's.
fn released(name: &str) -> PathBuf {
    tools::root().join("tests/released/c12d60a").join(name)
}

/// The lines of a released list that `today` lacks. With `RECORD_RELEASE=FOLDER` the list is written there too.
fn missing(list: &str, today: &BTreeSet<String>) -> Result<Vec<String>> {
    if let Some(folder) = std::env::var_os("RECORD_RELEASE") {
        let text: String = today.iter().flat_map(|line| [line, "\n"]).collect();
        fs::write(PathBuf::from(folder).join(list), text)?;
    }
    let promised = fs::read_to_string(released(list))?;
    ensure!(!promised.is_empty(), "{list} is empty");
    Ok(promised.lines().filter(|line| !today.contains(*line)).map(str::to_owned).collect())
}

/// Fails unless every line of a released list is among `today`'s.
fn still_offered(list: &str, today: &BTreeSet<String>) -> Result<()> {
    let missing = missing(list, today)?;
    ensure!(missing.is_empty(), "released in {list}, and gone:\n{}", missing.join("\n"));
    Ok(())
}
