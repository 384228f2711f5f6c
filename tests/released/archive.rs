//! An archive is `NAME.tar.gz` with a site's data, and `NAME.txt` with the time of writing and a report of what the data holds.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use semel_tests::programs::Programs;
use semel_tests::site::Site;
use semel_tests::{clock, node, tools};

use crate::{LIMIT, Lines};

/// The first line of a report; milliseconds since 1970 follow.
const WRITTEN: &str = "written at ";

/// Lets `write` make archives in a temporary folder, or with `RECORD_RELEASE=FOLDER` in that one.
pub(crate) fn record(write: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let scratch = tempfile::tempdir()?;
    node::use_archived_ports();
    write(&std::env::var_os("RECORD_RELEASE").map_or_else(|| scratch.path().to_owned(), PathBuf::from))
}

/// Archives a site that no longer runs.
pub(crate) fn save(site: &Site, folder: &Path, name: &str, report: &Lines) -> Result<()> {
    let report: String = report.iter().flat_map(|line| [line, "\n"]).collect();
    fs::write(folder.join(format!("{name}.txt")), format!("{WRITTEN}{}\n{report}", clock::unix_ms()))?;
    pack(site, &folder.join(format!("{name}.tar.gz")))
}

/// The programs to open an archive with, and its report.
pub(crate) fn load(folder: &Path, name: &str) -> Result<(Programs, Lines)> {
    let text = fs::read_to_string(folder.join(format!("{name}.txt")))?;
    let (written, report) =
        text.strip_prefix(WRITTEN).and_then(|rest| rest.split_once('\n')).context("a report")?;
    // Transactions, producers, offsets and backups expire: on whatever day this runs, the nodes were down for ten seconds.
    let programs = Programs::default().with_clock_at(written.parse::<i64>()? + 10_000)?;
    Ok((programs, report.lines().map(str::to_owned).collect()))
}

pub(crate) fn pack(site: &Site, archive: &Path) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    // The harness' own logs and configuration files are those at the top.
    tar.args([
        "--no-wildcards-match-slash",
        "--anchored",
        "--exclude=./*.log",
        "--exclude=./*.toml",
        "--exclude=./*/node.secret",
    ]);
    tar.arg("--file").arg(archive).arg("--directory").arg(site.dir()).arg(".");
    tools::run(tar, None, LIMIT)?.ok().map(drop)
}

pub(crate) fn unpack(archive: &Path, site: &Site) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--no-same-owner", "--file"]).arg(archive).arg("--directory").arg(site.dir());
    tools::run(tar, None, LIMIT)?.ok().map(drop)
}

pub(crate) fn compare(found: &Lines, expected: &Lines) -> Result<()> {
    // An outbox's receipts get more replicas meanwhile, behind the first.
    let stable = |line: &String| match line.starts_with("outbox.receipts-0: replicas ") {
        true => line.split([',', ']']).next().unwrap_or_default().to_owned(),
        false => line.clone(),
    };
    let [found, expected] = [found, expected].map(|lines| lines.iter().map(stable).collect::<Lines>());
    let (lost, new): (Vec<_>, Vec<_>) =
        (expected.difference(&found).collect(), found.difference(&expected).collect());
    ensure!(
        lost.is_empty() && new.is_empty(),
        "stored, and not found: {lost:#?}\nfound, and not stored: {new:#?}"
    );
    Ok(())
}
