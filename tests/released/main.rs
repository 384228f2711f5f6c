//! Guards of the releases: the stored data of each opens whole, and what the last one documents keeps working.
//!
//! A folder for each holds what it wrote. `README.md` says how that was recorded, and what a new format adds.

mod archive;
mod auto_traits;
mod contents;
mod http_api;
mod interface;
mod marks;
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

/// The commits of 0.1.0 to 0.1.3.
const RELEASES: [&str; 4] = ["c12d60a", "831b725", "58d75ff2", "80d608e6"];
const LAST_RELEASE: &str = RELEASES[RELEASES.len() - 1];

type Lines = BTreeSet<String>;

/// A recorded file or folder.
fn released(name: &str) -> PathBuf {
    tools::root().join("tests/released").join(name)
}

/// The lines of the last release's list that `today` lacks. With `RECORD_RELEASE=FOLDER` the list is written there too.
fn missing(list: &str, today: &Lines) -> Result<Vec<String>> {
    if let Some(folder) = std::env::var_os("RECORD_RELEASE") {
        let text: String = today.iter().flat_map(|line| [line, "\n"]).collect();
        fs::write(PathBuf::from(folder).join(list), text)?;
    }
    let promised = fs::read_to_string(released(LAST_RELEASE).join(list)).with_context(|| list.to_owned())?;
    ensure!(!promised.is_empty(), "{list} is empty");
    // A release may have needed no confirmation for a command.
    let unconfirmed = |line: &str| line.replace(" --yes", "");
    let today: Lines = today.iter().map(|line| unconfirmed(line)).collect();
    Ok(promised.lines().map(unconfirmed).filter(|line| !today.contains(line)).collect())
}

/// Fails unless every line of a released list is among `today`'s.
fn still_offered(list: &str, today: &Lines) -> Result<()> {
    let missing = missing(list, today)?;
    ensure!(missing.is_empty(), "released in {list}, and gone:\n{}", missing.join("\n"));
    Ok(())
}
