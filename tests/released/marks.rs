//! What the metadata notes about brokers, reassignments and groups opens, and survives `semel cluster upgrade`.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use semel_tests::cluster::Node;
use semel_tests::programs::Programs;
use semel_tests::site::{Shape, Site};
use semel_tests::wait;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::archive::{self, compare, unpack};
use crate::{LIMIT, Lines, released};

const NAME: &str = "marks";

#[test]
fn marks_of_the_fourth_release() -> Result<()> {
    open(&released("80d608e6"))
}

#[test]
fn marks_of_format_version_10() -> Result<()> {
    open(&released("format-10"))
}

#[test]
fn long_archives_of_todays_marks_open_too() -> Result<()> {
    archive::record(|folder| write(folder).and_then(|()| open(folder)))
}

fn write(folder: &Path) -> Result<()> {
    let (_secret, mut site) = planned(Programs::default())?;
    site.start()?;
    begin_automatic_move(&site)?;
    move_group_and_delete_copy(&site)?;
    site.create_topic("dlq.jobs", 1, "--set errors.deadletterqueue.group.enable=true")?;
    site.semel("config set errors.deadletterqueue.topic.name=dlq.jobs --group workers")?;
    let report = report_of(&site)?;
    site.kill()?;
    archive::save(&site, folder, NAME, &report)
}

/// A replica leaves the drained broker 3 at a byte a second, and no further move may begin.
fn begin_automatic_move(site: &Site) -> Result<()> {
    site.semel("cluster drain 3")?;
    site.semel("config set semel.auto.reassign.rate=1")?;
    site.semel("auto-reassign pause")?;
    site.semel("topic create moving --assign 0=3 --set retention.ms=-1")?;
    for _ in 0..20 {
        site.run("produce moving", &"x".repeat(500_000))?.ok()?;
    }
    site.semel("auto-reassign resume")?;
    wait::until("the move", LIMIT, || Ok((status(site)?["state"] == "moving").then_some(())))?;
    site.semel("auto-reassign pause").map(drop)
}

/// Group `biller` moves here with `invoices`, and reads up to 7 in a copy of `orders`, which is then deleted.
fn move_group_and_delete_copy(site: &Site) -> Result<()> {
    let mut source = Site::planned(Shape::Node, Programs::default(), &[])?;
    source.start()?;
    for topic in ["orders", "invoices"] {
        source.create_topic(topic, 1, "")?;
        source.run(&format!("produce {topic}"), &"record\n".repeat(9))?.ok()?;
        source.semel(&format!("group reset-offsets biller -t {topic} --to 2 --yes"))?;
        site.semel(&format!("mirror create {topic} --topics {topic} --from {}", source.kafka()[0]))?;
    }
    site.semel("mirror cutover invoices --quiet-for 100ms")?;
    site.semel("group reset-offsets biller -t orders --to 7 --yes")?;
    site.semel("mirror delete orders --delete-topics --yes")?;
    // So that whoever opens the archive connects to nothing.
    site.semel("mirror delete invoices --yes").map(drop)
}

fn open(folder: &Path) -> Result<()> {
    let (programs, expected) = archive::load(folder, NAME)?;
    let (_secret, mut site) = planned(programs)?;
    unpack(&folder.join(format!("{NAME}.tar.gz")), &site)?;
    site.start()?;
    compare(&report_of(&site)?, &expected).context("after the first start")?;
    wait::until("the upgrade", LIMIT, || Ok(site.semel("cluster upgrade --yes").ok()))?;
    site.stop()?;
    site.start()?;
    compare(&report_of(&site)?, &expected).context("after the upgrade")?;

    site.semel("config set semel.auto.reassign.rate=100MB")?;
    wait::until("the end of the move", LIMIT, || Ok((status(&site)?["moves"] == json!([])).then_some(())))?;
    site.semel("auto-reassign undrain 3")?;
    site.semel("auto-reassign resume")?;
    site.kill()?;
    site.start()?;
    let now = status(&site)?;
    ensure!(now["state"] != "paused" && now["drained_brokers"] == json!([]), "{now}");
    Ok(())
}

fn report_of(site: &Site) -> Result<Lines> {
    let (status, mut lines) = (status(site)?, Lines::new());
    for path in
        ["/state", "/drained_brokers", "/moves/0/topic", "/moves/0/goal", "/moves/0/from", "/moves/0/to"]
    {
        lines.insert(format!("auto-reassign: {path} is {}", status.pointer(path).context(path)?));
    }
    for (group, name) in [
        ("biller", "semel.mirror.owner"),
        ("biller", "semel.mirror.positions"),
        ("workers", "semel.deadletterqueue.owner"),
    ] {
        let value = site.semel(&format!("config get {name} --group {group}"))?;
        lines.insert(format!("group {group}: {name} is {}", value.trim()));
    }
    Ok(lines)
}

fn status(site: &Site) -> Result<Value> {
    Ok(serde_json::from_str(&site.semel("auto-reassign status --output json")?)?)
}

fn planned(programs: Programs) -> Result<(NamedTempFile, Site)> {
    let secret = NamedTempFile::new()?;
    std::fs::write(&secret, "0123456789abcdef".repeat(4))?;
    let path = secret.path().display().to_string();
    let settings = [
        ("semel.node.secret.file", &*path),
        // Only a user whom ACLs limit is stored as the owner of dead letters.
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
        ("offsets.topic.num.partitions", "2"),
        ("transaction.state.log.num.partitions", "2"),
        ("semel.auto.reassign.delay.ms", "1000"),
        ("semel.auto.reassign.balance", "false"),
        ("semel.auto.reassign.disk.percent", "100"),
    ];
    let mut site = Site::planned(Shape::Cluster, programs, &settings)?;
    for number in 0..2 {
        site.cluster().context("a cluster")?.set_file(Node::Coordinator(number), &settings[..1]);
    }
    Ok((secret, site))
}
