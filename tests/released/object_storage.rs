//! A killed node with a tiered topic opens, and the backup in its object store is restored.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use semel_tests::batch::Producer;
use semel_tests::programs::Programs;
use semel_tests::site::{Shape, Site};
use semel_tests::{tools, wait};
use tempfile::TempDir;

use crate::archive::{self, compare, unpack};
use crate::interface::{read_json, read_output};
use crate::{LIMIT, Lines, contents, released, report, still_offered};

const NAME: &str = "object-storage";

#[test]
fn tiered_records_and_backups_of_the_third_release() -> Result<()> {
    open(&released("58d75ff2"))
}

#[test]
fn tiered_records_and_backups_of_the_fourth_release() -> Result<()> {
    open(&released("80d608e6"))
}

#[test]
fn long_archives_of_todays_object_storage_open_too() -> Result<()> {
    archive::record(|folder| write(folder).and_then(|()| open(folder)))
}

#[test]
fn a_killed_node_and_its_store_of_format_version_8() -> Result<()> {
    let (store, site) = unpacked(&released("format-8"), &Programs::default())?;
    let restored = planned(&store, &Programs::default())?;
    on_store(&Programs::default(), &restore(&store, &restored))?.ok()?;
    for mut site in [site, restored] {
        site.start()?;
        site.run("produce tiered", "four\n")?.ok()?;
        let records = site.semel("consume tiered -eq")?;
        ensure!(records == "one\ntwo\nthree\nfour\n", "{records:?}");
    }
    Ok(())
}

/// Only the store has the first three transactions of `payments`. A committed and an open one follow, each with a group's offset.
fn write(folder: &Path) -> Result<()> {
    let store = tempfile::tempdir()?;
    let mut site = planned(&store, &Programs::default())?;
    site.start()?;
    site.create_topic("orders", 2, "")?;
    site.run("produce orders -p 0 -z zstd -k : -H origin=shop", "alice:1\nbob:2\n")?.ok()?;
    site.create_topic("payments", 1, "--set remote.storage.enable=true --set local.retention.ms=1")?;
    contents::configure(&site)?;
    contents::complete_transactions(&site)?;
    wait::until("the segments to leave the disk", LIMIT, || {
        let files = fs::read_dir(site.log_dirs()[0].join("payments-0"))?.flatten().map(|file| file.path());
        let mut segments = files.filter(|file| file.extension().is_some_and(|kind| kind == "log"));
        Ok(segments.all(|file| file.ends_with("00000000000000000006.log")).then_some(()))
    })?;
    site.semel("topic alter payments --set local.retention.ms=-1 --yes")?;
    site.semel("group reset-offsets plain -t orders --to end --yes")?;
    contents::end(&site, "copier", contents::open_transaction(&site, "copier", "copied")?, true)?;
    contents::open_transaction(&site, "open", "in-transaction")?;
    await_cut(&store)?;
    let report = report_of(&site)?;
    site.kill()?;
    copy(store.path(), &site.dir().join("store"))?;
    archive::save(&site, folder, NAME, &report)
}

fn open(folder: &Path) -> Result<()> {
    let (programs, expected) = archive::load(folder, NAME)?;
    let (store, mut site) = unpacked(folder, &programs)?;
    let mut restored = planned(&store, &programs)?;
    let verify = format!("verify --all --from {}", url(&store));
    let mut lines = Lines::new();
    for words in [&format!("list --from {}", url(&store)), &verify, &restore(&store, &restored)] {
        let output = on_store(&programs, words)?;
        output.clone().ok().with_context(|| format!("semel backup {words}"))?;
        read_output(&format!("backup {words}"), &output, &mut lines)?;
    }

    site.start()?;
    compare(&report_of(&site)?, &expected)?;
    let open = report::transaction(&site, "open")?;
    contents::end(&site, "open", Producer { id: open.producer_id, epoch: open.producer_epoch }, true)?;
    check_committed(&site, "0 4 6 8")?;
    // New cuts build on the released ones.
    await_cut(&store)?;
    for words in ["topic describe payments", "topic list", "cluster status"] {
        read_json(&site, words, "", &mut lines)?;
    }
    site.stop()?;
    on_store(&programs, &verify)?.ok()?;

    restored.start()?;
    check_committed(&restored, "0 4 6").context("after the restore")?;
    // A restore makes a new cluster, fences producers, aborts the open transaction, and moves a broker's retention to the topics.
    let kept = |lines: Lines| -> Lines {
        let starts = ["group ", "user ", "quota ", "topic orders", "topic payments", "orders-0: batch"];
        let lines = lines.into_iter().filter(|line| !line.contains("retention.bytes"));
        lines.filter(|line| starts.iter().any(|start| line.starts_with(start))).collect()
    };
    compare(&kept(report_of(&restored)?), &kept(expected)).context("after the restore")?;
    still_offered("object-storage-interface.txt", &lines)
}

fn report_of(site: &Site) -> Result<Lines> {
    let mut lines = Lines::new();
    report::topics(site, &mut lines)?;
    // These depend on how many objects one fetch reads. `check_committed` covers them.
    lines.retain(|line| !line.contains("aborted by"));
    report::users_and_quotas(site, &mut lines)?;
    for group in ["plain", "copied", "in-transaction"] {
        lines.extend(
            report::offsets(site, group, false)?.iter().map(|one| format!("group {group}: committed {one}")),
        );
    }
    Ok(lines)
}

fn check_committed(site: &Site, offsets: &str) -> Result<()> {
    let read = site.semel("consume payments --from beginning -e --isolation committed -f %o\\n")?;
    ensure!(read.lines().eq(offsets.split(' ')), "committed in payments:\n{read}");
    Ok(())
}

/// Waits for a cut that begins after this call.
fn await_cut(store: &TempDir) -> Result<()> {
    let list = format!("list --from {}", url(store));
    let cuts = || anyhow::Ok(on_store(&Programs::default(), &list)?.ok()?.matches("time_ms").count());
    let before = cuts()?;
    wait::until("two more cuts", LIMIT, || Ok((cuts()? >= before + 2).then_some(())))
}

/// Runs `semel backup`, which needs no node.
fn on_store(programs: &Programs, words: &str) -> Result<tools::Output> {
    let mut command = programs.command("semel")?;
    command.arg("backup").args(words.split(' ')).arg("--output=json");
    tools::run(command, None, LIMIT)
}

fn restore(store: &TempDir, to: &Site) -> String {
    format!("restore --from {} --to {} --offset-gap 0", url(store), to.data_dirs()[0].display())
}

fn unpacked(folder: &Path, programs: &Programs) -> Result<(TempDir, Site)> {
    let store = tempfile::tempdir()?;
    let site = planned(&store, programs)?;
    unpack(&folder.join(format!("{NAME}.tar.gz")), &site)?;
    copy(&site.dir().join("store"), store.path())?;
    Ok((store, site))
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let mut copy = Command::new("cp");
    copy.arg("-R").arg(from.join(".")).arg(to);
    tools::run(copy, None, LIMIT)?.ok().map(drop)
}

fn url(store: &TempDir) -> String {
    format!("file://{}", store.path().display())
}

fn planned(store: &TempDir, programs: &Programs) -> Result<Site> {
    let url = url(store);
    let often = [
        "semel.backup.interval.ms",
        "remote.log.manager.task.interval.ms",
        "log.retention.check.interval.ms",
    ]
    .map(|name| (name, "200"));
    let few =
        ["offsets.topic.num.partitions", "transaction.state.log.num.partitions"].map(|name| (name, "2"));
    Site::planned(
        Shape::Node,
        programs.clone(),
        &[&often[..], &few, &[("semel.object.store.url", &url)]].concat(),
    )
}
