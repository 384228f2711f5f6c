//! Stored data opens, whole: archives that a release wrote, under today's programs.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use semel_tests::programs::Programs;
use semel_tests::site::{Shape, Site};
use semel_tests::tools::{self, kcat};
use semel_tests::{clock, node, wait};

use crate::tables::Tables;
use crate::{LIMIT, contents, released, report};

const ARCHIVES: [(&str, Shape); 4] = [
    ("node-stopped", Shape::Node),
    ("node-killed", Shape::Node),
    ("cluster-stopped", Shape::Cluster),
    ("cluster-killed", Shape::Cluster),
];

/// ACLs are in force where an archive has some. The tests' own clients do not log in.
pub(crate) const AUTHORIZER: &[(&str, &str)] = &[
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
];

/// The first line of an archive's report; milliseconds since 1970 follow.
const WRITTEN: &str = "written at ";

#[test]
fn a_node_that_was_stopped() -> Result<()> {
    open(&released(""), ARCHIVES[0])
}

#[test]
fn a_node_that_was_killed() -> Result<()> {
    open(&released(""), ARCHIVES[1])
}

#[test]
fn a_cluster_that_was_stopped_and_postgresql_tables() -> Result<()> {
    open(&released(""), ARCHIVES[2])
}

#[test]
fn a_cluster_that_was_killed_and_postgresql_tables() -> Result<()> {
    open(&released(""), ARCHIVES[3])
}

/// As after a power cut, the records of one partition are only in the journal.
#[test]
fn a_killed_node_of_the_second_release() -> Result<()> {
    open_prepared(&released("../831b725"), ARCHIVES[1], |dir| {
        fs::write(dir.join("data/log/payments-0/00000000000000000000.log"), "")?;
        let checkpoint = dir.join("data/log/recovery-point-offset-checkpoint");
        Ok(fs::write(&checkpoint, fs::read_to_string(&checkpoint)?.replace("payments 0 7", "payments 0 0"))?)
    })
}

#[test]
fn long_other_archives_of_the_second_release_and_postgresql_tables() -> Result<()> {
    [0, 2, 3]
        .into_iter()
        .try_for_each(|at| open(&released("../831b725"), ARCHIVES[at]).context(ARCHIVES[at].0))
}

#[test]
fn a_killed_node_of_format_version_2() -> Result<()> {
    open(&released("../format-2"), ARCHIVES[1])
}

#[test]
fn a_stopped_cluster_of_format_version_2_and_postgresql_tables() -> Result<()> {
    open(&released("../format-2"), ARCHIVES[2])
}

/// Its journal is still to be replayed.
#[test]
fn a_killed_node_of_format_version_3() -> Result<()> {
    open(&released("../format-3"), ARCHIVES[1])
}

/// It has ACLs, and the user logs in under them.
#[test]
fn a_killed_node_of_format_version_4() -> Result<()> {
    open(&released("../format-4"), ARCHIVES[1])
}

/// It has idempotency keys whose records are deleted.
#[test]
fn a_killed_node_of_format_version_5() -> Result<()> {
    open(&released("../format-5"), ARCHIVES[1])
}

/// It has manifests, seals, and the controllers' history.
#[test]
fn a_killed_node_of_format_version_6() -> Result<()> {
    open(&released("../format-6"), ARCHIVES[1])
}

/// With `RECORD_RELEASE=FOLDER` the archives are kept there.
#[test]
fn long_archives_of_today_open_too() -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let folder = std::env::var_os("RECORD_RELEASE").map_or_else(|| scratch.path().to_owned(), Into::into);
    node::use_archived_ports();
    for archive in ARCHIVES {
        write(&folder, archive).and_then(|()| open(&folder, archive)).context(archive.0)?;
    }
    Ok(())
}

fn write(folder: &Path, (name, shape): (&str, Shape)) -> Result<()> {
    let has_acls = name == "node-killed";
    let mut site = Site::planned(shape, Programs::default(), if has_acls { AUTHORIZER } else { &[] })?;
    site.start()?;
    if has_acls {
        contents::restrict(&site)?;
    }
    contents::remember(&site)?;
    contents::age(&site)?;
    let tables = Tables::open(shape, &site.dir())?;
    tables.fill(&site)?;
    tables.close()?;
    contents::fill(&site)?;
    let report: String = report::of(&site)?.iter().flat_map(|line| [line, "\n"]).collect();
    if name.ends_with("killed") { site.kill() } else { site.stop() }?;
    fs::write(folder.join(format!("{name}.txt")), format!("{WRITTEN}{}\n{report}", clock::unix_ms()))?;
    pack(&site, &folder.join(format!("{name}.tar.gz")))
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

fn open(folder: &Path, archive: (&str, Shape)) -> Result<()> {
    open_prepared(folder, archive, |_| Ok(()))
}

fn open_prepared(
    folder: &Path,
    (name, shape): (&str, Shape),
    prepare: fn(&Path) -> Result<()>,
) -> Result<()> {
    let text = fs::read_to_string(folder.join(format!("{name}.txt")))?;
    let (written, report) =
        text.strip_prefix(WRITTEN).and_then(|rest| rest.split_once('\n')).context("a report")?;
    // Transactions, producers and offsets expire: on whatever day this runs, the nodes were down for ten seconds.
    let programs = Programs::default().with_clock_at(written.parse::<i64>()? + 10_000)?;
    let authorizer = if report.lines().any(|line| line.starts_with("acl ")) { AUTHORIZER } else { &[] };
    let unpacked = |settings: &[(&str, &str)]| {
        // This process writes by the real clock, which is far ahead of theirs.
        let settings =
            &[settings, authorizer, &[("log.message.timestamp.after.max.ms", "9223372036854775807")]]
                .concat();
        let mut site = Site::planned(shape, programs.clone(), settings)?;
        unpack(&folder.join(format!("{name}.tar.gz")), &site)?;
        prepare(&site.dir())?;
        site.start()?;
        anyhow::Ok(site)
    };

    let mut site = unpacked(&[])?;
    let expected: BTreeSet<_> = report.lines().map(str::to_owned).collect();
    compare(&site, &expected).context("after the first start")?;
    // What a migration leaves must open as well.
    site.kill()?;
    site.start()?;
    compare(&site, &expected).context("after the second start")?;
    contents::resume(&site)?;
    if report.contains(&format!("topic {}:", contents::KEYED)) {
        contents::recall(&site)?;
    }
    Tables::open(shape, &site.dir())?.resume(&site)?;
    restore_deleted_topic(&site)?;
    site.stop()?;

    let site = unpacked(&[("sasl.enabled.mechanisms", "SCRAM-SHA-512")])?;
    let mut login = kcat(&["-L", "-m", "30", "-b", &site.kafka()[0].to_string()]);
    login.args(["-Xsecurity.protocol=SASL_PLAINTEXT", "-Xsasl.mechanism=SCRAM-SHA-512"]);
    login.args([
        format!("-Xsasl.username={}", contents::USER.0),
        format!("-Xsasl.password={}", contents::USER.1),
    ]);
    let listed = tools::run(login, None, LIMIT)?.ok().context("logging in with the stored password")?;
    ensure!(listed.contains("topic \"orders\""), "{listed}");
    Ok(())
}

/// Where a single node has kept a deleted topic, a restore takes that directory back.
fn restore_deleted_topic(site: &Site) -> Result<()> {
    let is_trashed = || {
        let mut entries = fs::read_dir(site.dir().join("data/log")).into_iter().flatten().flatten();
        entries.any(|entry| entry.file_name().to_string_lossy().ends_with("-trashed"))
    };
    if is_trashed() {
        site.semel("topic restore gone")?;
        wait::until(
            "the deleted topic's directory is restored",
            LIMIT,
            || Ok((!is_trashed()).then_some(())),
        )?;
    }
    Ok(())
}

pub(crate) fn unpack(archive: &Path, site: &Site) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--no-same-owner", "--file"]).arg(archive).arg("--directory").arg(site.dir());
    tools::run(tar, None, LIMIT)?.ok().map(drop)
}

fn compare(site: &Site, expected: &BTreeSet<String>) -> Result<()> {
    let found = report::of(site)?;
    let (lost, new): (Vec<_>, Vec<_>) =
        (expected.difference(&found).collect(), found.difference(expected).collect());
    ensure!(
        lost.is_empty() && new.is_empty(),
        "stored, and not found: {lost:#?}\nfound, and not stored: {new:#?}"
    );
    Ok(())
}
