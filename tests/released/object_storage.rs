//! Format version 8: a killed node with a tiered topic, and its object store with a backup.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use semel_tests::programs::Programs;
use semel_tests::site::{Shape, Site};
use semel_tests::{node, tools, wait};
use tempfile::TempDir;

use crate::stored::{pack, unpack};
use crate::{LIMIT, released};

#[test]
fn a_killed_node_and_its_store_of_format_version_8() -> Result<()> {
    open(&released("../format-8/object-storage.tar.gz"))
}

/// With `RECORD_RELEASE=FOLDER` the archive is kept there.
#[test]
fn long_archives_of_todays_object_storage_open_too() -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let folder = std::env::var_os("RECORD_RELEASE").map_or_else(|| scratch.path().to_owned(), Into::into);
    node::use_archived_ports();
    let store = tempfile::tempdir()?;
    let mut site = planned(&store)?;
    site.start()?;
    site.create_topic(
        "tiered",
        1,
        "--config remote.storage.enable=true --config retention.ms=-1 --config local.retention.ms=1",
    )?;
    site.run("produce tiered", "one\ntwo\n")?.ok()?;
    let segment = site.log_dirs()[0].join("tiered-0/00000000000000000000.log");
    wait::until("the segment to leave the disk", LIMIT, || Ok((!segment.exists()).then_some(())))?;
    site.semel("topic alter tiered --set local.retention.ms=-1 --yes")?;
    site.run("produce tiered", "three\n")?.ok()?;
    let cuts = || {
        anyhow::Ok(
            site.semel(&format!("backup list --from {} --output json", url(&store)))?
                .matches("time_ms")
                .count(),
        )
    };
    let before = cuts()?;
    wait::until("a cut with all records", LIMIT, || Ok((cuts()? >= before + 2).then_some(())))?;
    site.kill()?;
    copy(store.path(), &site.dir().join("store"))?;
    let archive = folder.join("object-storage.tar.gz");
    pack(&site, &archive).and_then(|()| open(&archive))
}

fn open(archive: &Path) -> Result<()> {
    let store = tempfile::tempdir()?;
    let (site, restored) = (planned(&store)?, planned(&store)?);
    unpack(archive, &site)?;
    copy(&site.dir().join("store"), store.path())?;
    let mut restore = Command::new(node::binary("semel")?);
    restore.args(["backup", "restore", "--from", &url(&store), "--to"]).arg(&restored.data_dirs()[0]);
    tools::run(restore, None, LIMIT)?.ok()?;
    for mut site in [site, restored] {
        site.start()?;
        site.run("produce tiered", "four\n")?.ok()?;
        let records = site.semel("consume tiered -eq")?;
        ensure!(records == "one\ntwo\nthree\nfour\n", "{records:?}");
    }
    Ok(())
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let mut copy = Command::new("cp");
    copy.arg("-R").arg(from.join(".")).arg(to);
    tools::run(copy, None, LIMIT)?.ok().map(drop)
}

fn url(store: &TempDir) -> String {
    format!("file://{}", store.path().display())
}

fn planned(store: &TempDir) -> Result<Site> {
    let url = url(store);
    let often = [
        "semel.backup.interval.ms",
        "remote.log.manager.task.interval.ms",
        "log.retention.check.interval.ms",
    ]
    .map(|name| (name, "200"));
    Site::planned(
        Shape::Node,
        Programs::default(),
        &[&often[..], &[("semel.object.store.url", &url)]].concat(),
    )
}
