//! Stored data opens, whole: archives that a release wrote, under today's programs.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use semel_tests::programs::Programs;
use semel_tests::site::{Shape, Site};
use semel_tests::tools::{self, kcat};
use semel_tests::wait;

use crate::archive::{self, compare, unpack};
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

#[test]
fn a_node_that_was_stopped() -> Result<()> {
    open(&released("c12d60a"), ARCHIVES[0])
}

#[test]
fn a_node_that_was_killed() -> Result<()> {
    open(&released("c12d60a"), ARCHIVES[1])
}

#[test]
fn long_a_cluster_that_was_stopped_and_postgresql_tables() -> Result<()> {
    open(&released("c12d60a"), ARCHIVES[2])
}

#[test]
fn a_cluster_that_was_killed_and_postgresql_tables() -> Result<()> {
    open(&released("c12d60a"), ARCHIVES[3])
}

/// As after a power cut, the records of one partition are only in the journal.
#[test]
fn a_killed_node_of_the_second_release() -> Result<()> {
    open_prepared(&released("831b725"), ARCHIVES[1], |dir| {
        fs::write(dir.join("data/log/payments-0/00000000000000000000.log"), "")?;
        let checkpoint = dir.join("data/log/recovery-point-offset-checkpoint");
        Ok(fs::write(&checkpoint, fs::read_to_string(&checkpoint)?.replace("payments 0 7", "payments 0 0"))?)
    })
}

#[test]
fn long_other_archives_of_the_second_release_and_postgresql_tables() -> Result<()> {
    [0, 2, 3].into_iter().try_for_each(|at| open(&released("831b725"), ARCHIVES[at]).context(ARCHIVES[at].0))
}

#[test]
fn a_stopped_node_of_the_third_release() -> Result<()> {
    open(&released("58d75ff2"), ARCHIVES[0])
}

#[test]
fn a_killed_node_of_the_third_release() -> Result<()> {
    open(&released("58d75ff2"), ARCHIVES[1])
}

#[test]
fn long_a_stopped_cluster_of_the_third_release_and_postgresql_tables() -> Result<()> {
    open(&released("58d75ff2"), ARCHIVES[2])
}

#[test]
fn a_killed_cluster_of_the_third_release_and_postgresql_tables() -> Result<()> {
    open(&released("58d75ff2"), ARCHIVES[3])
}

#[test]
fn a_killed_node_of_the_fourth_release() -> Result<()> {
    open(&released("80d608e6"), ARCHIVES[1])
}

#[test]
fn a_stopped_cluster_of_the_fourth_release_and_postgresql_tables() -> Result<()> {
    open(&released("80d608e6"), ARCHIVES[2])
}

#[test]
fn long_other_archives_of_the_fourth_release_and_postgresql_tables() -> Result<()> {
    [0, 3].into_iter().try_for_each(|at| open(&released("80d608e6"), ARCHIVES[at]).context(ARCHIVES[at].0))
}

#[test]
fn a_killed_node_of_format_version_2() -> Result<()> {
    open(&released("format-2"), ARCHIVES[1])
}

#[test]
fn long_a_stopped_cluster_of_format_version_2_and_postgresql_tables() -> Result<()> {
    open(&released("format-2"), ARCHIVES[2])
}

/// Its journal is still to be replayed.
#[test]
fn a_killed_node_of_format_version_3() -> Result<()> {
    open(&released("format-3"), ARCHIVES[1])
}

/// It has ACLs, and the user logs in under them.
#[test]
fn a_killed_node_of_format_version_4() -> Result<()> {
    open(&released("format-4"), ARCHIVES[1])
}

/// It has idempotency keys whose records are deleted.
#[test]
fn a_killed_node_of_format_version_5() -> Result<()> {
    open(&released("format-5"), ARCHIVES[1])
}

/// It has manifests, seals, and the controllers' history.
#[test]
fn a_killed_node_of_format_version_6() -> Result<()> {
    open(&released("format-6"), ARCHIVES[1])
}

#[test]
fn long_archives_of_todays_node_open_too() -> Result<()> {
    ARCHIVES[..2].iter().copied().try_for_each(write_and_open)
}

#[test]
fn long_archives_of_todays_cluster_open_too() -> Result<()> {
    ARCHIVES[2..].iter().copied().try_for_each(write_and_open)
}

fn write_and_open(archive: (&str, Shape)) -> Result<()> {
    archive::record(|folder| write(folder, archive).and_then(|()| open(folder, archive)))
        .context(archive.0.to_owned())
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
    let report = report::of(&site)?;
    if name.ends_with("killed") { site.kill() } else { site.stop() }?;
    archive::save(&site, folder, name, &report)
}

fn open(folder: &Path, archive: (&str, Shape)) -> Result<()> {
    open_prepared(folder, archive, |_| Ok(()))
}

fn open_prepared(
    folder: &Path,
    (name, shape): (&str, Shape),
    prepare: fn(&Path) -> Result<()>,
) -> Result<()> {
    let (programs, expected) = archive::load(folder, name)?;
    let authorizer = if expected.iter().any(|line| line.starts_with("acl ")) { AUTHORIZER } else { &[] };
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
    compare(&report::of(&site)?, &expected).context("after the first start")?;
    // What a migration leaves must open as well.
    site.kill()?;
    site.start()?;
    compare(&report::of(&site)?, &expected).context("after the second start")?;
    contents::resume(&site)?;
    if expected.iter().any(|line| line.starts_with(&format!("topic {}:", contents::KEYED))) {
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
