//! Stored mirrors open and go on, and `semel mirror` prints what it did.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use semel_proto::internal::v1::ChangeMirrorRequest;
use semel_proto::internal::v1::change_mirror_request::Change;
use semel_proto::internal::v1::controller_service_client::ControllerServiceClient;
use semel_proto::mirror_v1::{Evidence, Phase};
use semel_tests::node::Process;
use semel_tests::programs::Programs;
use semel_tests::site::{Shape, Site};
use semel_tests::wait;
use serde_json::{Value, json};

use crate::archive::{self, compare, pack, unpack};
use crate::interface::read_json;
use crate::{LIMIT, Lines, released, report, still_offered};

/// Each is also the name of a mirror in that phase, of its topic and of its group.
const PHASES: [&str; 7] =
    ["copying", "promoting", "forcing", "promoted", "copying-back", "rolling-back", "rolled-back"];

#[test]
fn a_mirror_in_each_phase_of_the_third_release() -> Result<()> {
    open(&released("58d75ff2"))
}

#[test]
fn a_mirror_in_each_phase_of_the_fourth_release() -> Result<()> {
    open(&released("80d608e6"))
}

#[test]
fn long_archives_of_todays_mirrors_open_too() -> Result<()> {
    archive::record(|folder| write(folder).and_then(|()| open(folder)))
}

#[test]
fn a_killed_node_of_format_version_7() -> Result<()> {
    let mut site = planned(&Programs::default())?;
    unpack(&released("format-7/mirrors.tar.gz"), &site)?;
    site.start()?;
    let mirrors: Value = serde_json::from_str(&site.semel("mirror list --output json")?)?;
    for (at, name) in ["copying", "promoted"].into_iter().enumerate() {
        let mirror = &mirrors[at];
        ensure!(
            mirror["phase"] == name
                && mirror["spec"]["topics"] == name
                && mirror["topics"][0]["name"] == name,
            "{mirror}"
        );
    }
    ensure!(mirrors[1]["evidence"]["topics"][0]["end_offsets"] == json!([2]), "{mirrors}");
    site.run("produce promoted", "three\n")?.ok()?;
    for (topic, records) in [("copying", "one\ntwo\n"), ("promoted", "one\ntwo\nthree\n")] {
        wait::until(topic, LIMIT, || {
            Ok((site.semel(&format!("consume {topic} -eq"))? == records).then_some(()))
        })?;
    }
    let refusal = site
        .semel("topic alter copying --set cleanup.policy=compact --yes")
        .map_err(|error| format!("{error:#}"));
    ensure!(refusal.as_ref().is_err_and(|why| why.contains("read-only mirror")), "{refusal:?}");
    Ok(())
}

fn write(folder: &Path) -> Result<()> {
    let (mut source, mut site) = (planned(&Programs::default())?, planned(&Programs::default())?);
    source.start()?;
    site.start()?;
    for name in PHASES {
        source.create_topic(name, 1, "")?;
        source.run(&format!("produce {name}"), "one\ntwo\n")?.ok()?;
        source.semel(&format!("group reset-offsets {name} -t {name} --to end --yes"))?;
        let from = source.kafka()[0];
        site.semel(&format!(
            "mirror create {name} --from {from} --topics {name} --groups {name} --throttle 50MB"
        ))?;
        site.semel(&format!("mirror cutover {name} --dry-run --quiet-for 0"))?;
        wait::until("the group's offset", LIMIT, || Ok(report::offsets(&site, name, true)?.pop()))?;
    }
    for name in &PHASES[3..] {
        site.semel(&format!("mirror cutover {name} --quiet-for 0"))?;
    }
    for name in &PHASES[4..] {
        site.semel(&format!("mirror copy-back {name}"))?;
    }
    site.semel("mirror rollback rolled-back --quiet-for 0")?;
    // So that whoever opens the archive connects to nothing.
    for name in PHASES {
        site.semel(&format!("mirror pause {name}"))?;
    }
    let report = report_of(&site)?;
    site.kill()?;
    source.stop()?;
    enter_brief_phases(&site)?;
    pack(&source, &folder.join("mirrors-source.tar.gz"))?;
    archive::save(&site, folder, "mirrors", &report)
}

/// A broker leaves these phases within milliseconds. So the node's controller runs alone, and gets the broker's requests from here.
fn enter_brief_phases(site: &Site) -> Result<()> {
    let (file, address) = (site.dir().join("controller.toml"), site.grpc());
    fs::write(
        &file,
        format!("data = 'data/controller'\ngrpc.listen = '{address}'\nhttp.listen = '127.0.0.1:0'"),
    )?;
    let mut command = Programs::default().command("semel-controller")?;
    command.arg("--config").arg(&file).current_dir(site.dir());
    let mut controller = Process::spawn("controller", command, &file.with_extension("log"))?;
    controller.line("the ready line", LIMIT, |line| line.contains(" ready ").then_some(()))?;
    let evidence = prost::Message::encode_to_vec(&Evidence { forced: true, ..Default::default() });
    let runtime = tokio::runtime::Runtime::new()?;
    let mut client = runtime.block_on(ControllerServiceClient::connect(format!("http://{address}")))?;
    for (name, change) in [
        ("promoting", Change::Enter(Phase::Promoting.into())),
        ("forcing", Change::Enter(Phase::Promoting.into())),
        ("forcing", Change::Force(evidence.into())),
        ("rolling-back", Change::Enter(Phase::RollingBack.into())),
    ] {
        let request = ChangeMirrorRequest { name: name.to_owned(), revision: None, change: Some(change) };
        runtime.block_on(client.change_mirror(request)).context(name)?;
    }
    controller.kill()
}

fn open(folder: &Path) -> Result<()> {
    let (programs, expected) = archive::load(folder, "mirrors")?;
    let (mut source, mut site) = (planned(&programs)?, planned(&programs)?);
    unpack(&folder.join("mirrors-source.tar.gz"), &source)?;
    unpack(&folder.join("mirrors.tar.gz"), &site)?;
    source.start()?;
    site.start()?;
    compare(&report_of(&site)?, &expected).context("after the first start")?;
    site.kill()?;
    site.start()?;
    compare(&report_of(&site)?, &expected).context("after the second start")?;
    for name in PHASES {
        resume(&source, &site, name).context(name)?;
    }
    still_offered("mirrors-interface.txt", &tour(&source, &site)?)
}

/// Writes a record on the side that is writable, and completes the move.
fn resume(source: &Site, site: &Site, name: &str) -> Result<()> {
    // An interrupted last step is undone, unless it was forced.
    let phase = name.replace("promoting", "copying").replace("rolling", "copying");
    wait::until(format!("the phase {phase}"), LIMIT, || {
        Ok((describe(site, name)?["phase"] == phase).then_some(()))
    })?;
    site.semel(&format!("mirror alter {name} --from {}", source.kafka()[0]))?;
    site.semel(&format!("mirror resume {name}"))?;
    let produce = |side: &Site| side.run(&format!("produce {name}"), "three\n")?.ok();
    let destination = match phase.as_str() {
        "copying" => {
            produce(source)?;
            site.semel(&format!("mirror cutover {name} --quiet-for 0"))?;
            site
        }
        "forcing" => {
            site.semel(&format!("mirror cutover {name} --force --yes"))?;
            produce(site)?;
            site
        }
        "rolled-back" => {
            let refusal = site.run(&format!("topic alter {name} --set cleanup.policy=compact --yes"), "")?;
            ensure!(refusal.stderr.contains("read-only"), "{refusal:?}");
            return Ok(());
        }
        _ => {
            produce(site)?;
            site.semel(&format!("mirror rollback {name} --quiet-for 0"))?;
            source
        }
    };
    let records = destination.semel(&format!("consume {name} -eq"))?;
    ensure!(records == "one\ntwo\nthree\n", "{records:?}");
    Ok(())
}

fn tour(source: &Site, site: &Site) -> Result<Lines> {
    source.create_topic("new", 1, "--set flush.ms=1000")?;
    source.run("produce new", "one\n")?.ok()?;
    let mut lines = Lines::new();
    for words in [
        &format!("mirror check --topics new --from {}", source.kafka()[0]),
        &format!("mirror create new --topics new --from {}", source.kafka()[0]),
        "mirror cutover new --dry-run --quiet-for 0",
        "mirror describe new --partitions",
        "mirror list",
        "topic describe new",
        "mirror alter new --throttle 1MB",
        "mirror pause new",
        "mirror resume new",
        "mirror cutover new --quiet-for 0",
        "mirror copy-back new",
        "mirror rollback new --quiet-for 0",
        "mirror delete new --delete-topics --dry-run",
        "mirror delete new --delete-topics --yes",
    ] {
        read_json(site, words, "", &mut lines)?;
    }
    Ok(lines)
}

fn report_of(site: &Site) -> Result<Lines> {
    let mut lines = Lines::new();
    report::topics(site, &mut lines)?;
    for name in PHASES {
        lines.insert(format!("group {name}: committed {}", report::offsets(site, name, true)?.join(", ")));
        let mirror = describe(site, name)?;
        for path in [
            "/source_cluster_id",
            "/spec/topics",
            "/spec/groups",
            "/spec/paused",
            "/topics/0/name",
            "/evidence/topics/0/end_offsets",
        ] {
            lines.extend(mirror.pointer(path).map(|value| format!("mirror {name}: {path} is {value}")));
        }
    }
    Ok(lines)
}

fn describe(site: &Site, name: &str) -> Result<Value> {
    Ok(serde_json::from_str(&site.semel(&format!("mirror describe {name} --output json"))?)?)
}

fn planned(programs: &Programs) -> Result<Site> {
    Site::planned(Shape::Node, programs.clone(), &[("offsets.topic.num.partitions", "2")])
}
