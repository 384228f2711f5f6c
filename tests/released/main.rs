//! Guards of the releases: their stored data opens whole, and programs written against them keep working.
//!
//! A folder for each holds what it wrote and offered. `README.md` says how that was recorded, and what a new format adds.

mod archive;
mod contents;
mod examples;
mod http_api;
mod interface;
mod items;
mod mirrors;
mod object_storage;
mod references;
mod report;
mod schemas;
mod settings;
mod stored;
mod stored_queues;
mod tables;
mod upgrade;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_tests::tools;

const LIMIT: Duration = Duration::from_secs(60);

/// The commits of 0.1.0, 0.1.1 and 0.1.2.
const RELEASES: [&str; 3] = ["c12d60a", "831b725", "58d75ff2"];

type Lines = BTreeSet<String>;

/// A recorded file or folder.
fn released(name: &str) -> PathBuf {
    tools::root().join("tests/released").join(name)
}

/// The lines of a released list that `today` lacks. With `RECORD_RELEASE=FOLDER` the list is written there too.
fn missing(list: &str, today: &Lines) -> Result<Vec<String>> {
    if let Some(folder) = std::env::var_os("RECORD_RELEASE") {
        let text: String = today.iter().flat_map(|line| [line, "\n"]).collect();
        fs::write(PathBuf::from(folder).join(list), text)?;
    }
    let mut promised = Lines::new();
    // The other lists describe features of 0.1.2.
    let first =
        if ["commands.txt", "json.txt", "metrics.txt", "settings.txt"].contains(&list) { 0 } else { 2 };
    for commit in &RELEASES[first..] {
        let lines =
            fs::read_to_string(released(commit).join(list)).with_context(|| format!("{commit}/{list}"))?;
        ensure!(!lines.is_empty(), "{commit}/{list} is empty");
        promised.extend(lines.lines().map(str::to_owned));
    }
    Ok(promised.difference(today).cloned().collect())
}

/// Fails unless every line of a released list is among `today`'s.
fn still_offered(list: &str, today: &Lines) -> Result<()> {
    let missing = missing(list, today)?;
    ensure!(missing.is_empty(), "released in {list}, and gone:\n{}", missing.join("\n"));
    Ok(())
}
