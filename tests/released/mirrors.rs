//! Format version 7: a killed node with a mirror that is copying, and one that is promoted.

use std::path::Path;

use anyhow::{Result, ensure};
use semel_tests::programs::Programs;
use semel_tests::site::{Shape, Site};
use semel_tests::{node, wait};
use serde_json::{Value, json};

use crate::stored::{pack, unpack};
use crate::{LIMIT, released};

#[test]
fn a_killed_node_of_format_version_7() -> Result<()> {
    open(&released("../format-7/mirrors.tar.gz"))
}

/// With `RECORD_RELEASE=FOLDER` the archive is kept there.
#[test]
fn long_archives_of_todays_mirrors_open_too() -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let folder = std::env::var_os("RECORD_RELEASE").map_or_else(|| scratch.path().to_owned(), Into::into);
    node::use_archived_ports();
    let (mut source, mut site) = (planned()?, planned()?);
    source.start()?;
    site.start()?;
    for name in ["copying", "promoted"] {
        source.create_topic(name, 1, "")?;
        source.run(&format!("produce {name}"), "one\ntwo\n")?.ok()?;
        site.semel(&format!("mirror create {name} --from {} --topics {name}", source.kafka()[0]))?;
    }
    site.semel("mirror cutover copying --dry-run --quiet-for 0")?;
    site.semel("mirror cutover promoted --quiet-for 0")?;
    // So that whoever opens it connects to nothing.
    site.semel("mirror pause copying")?;
    site.semel("mirror pause promoted")?;
    site.kill()?;
    let archive = folder.join("mirrors.tar.gz");
    pack(&site, &archive).and_then(|()| open(&archive))
}

fn open(archive: &Path) -> Result<()> {
    let mut site = planned()?;
    unpack(archive, &site)?;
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

fn planned() -> Result<Site> {
    Site::planned(Shape::Node, Programs::default(), &[])
}
