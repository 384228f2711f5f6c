//! Guards of the releases: their stored data opens whole, and programs written against them keep working.
//!
//! A folder for each holds what it wrote and offered. `README.md` says how that was recorded, and what a new format adds.

mod contents;
mod examples;
mod interface;
mod items;
mod mirrors;
mod object_storage;
mod references;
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

/// The commits of 0.1.0 and 0.1.1.
const RELEASES: [&str; 2] = ["c12d60a", "831b725"];

/// A file of the first release.
fn released(name: &str) -> PathBuf {
    tools::root().join("tests/released/c12d60a").join(name)
}

/// The lines of a released list that `today` lacks. With `RECORD_RELEASE=FOLDER` the list is written there too.
fn missing(list: &str, today: &BTreeSet<String>) -> Result<Vec<String>> {
    if let Some(folder) = std::env::var_os("RECORD_RELEASE") {
        let text: String = today.iter().flat_map(|line| [line, "\n"]).collect();
        fs::write(PathBuf::from(folder).join(list), text)?;
    }
    let mut promised = String::new();
    for commit in RELEASES {
        let lines = fs::read_to_string(released("..").join(commit).join(list))?;
        ensure!(!lines.is_empty(), "{commit}/{list} is empty");
        promised += &lines;
    }
    Ok(promised.lines().filter(|line| !today.contains(*line)).map(str::to_owned).collect())
}

/// Fails unless every line of a released list is among `today`'s.
fn still_offered(list: &str, today: &BTreeSet<String>) -> Result<()> {
    let missing = missing(list, today)?;
    ensure!(missing.is_empty(), "released in {list}, and gone:\n{}", missing.join("\n"));
    Ok(())
}
