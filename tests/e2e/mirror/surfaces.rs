//! What the command line, `explain`, the health check and the console say about a mirror.

use anyhow::{Result, ensure};
use semel_tests::batch::Batch;
use semel_tests::node::Dev;
use semel_tests::wait;
use semel_tests::wire::{Conn, code};

use super::{Clusters, LIMIT, json, semel};
use crate::console::browser::Browser;
use crate::health::remedies::{reads, rehearse, run_printed};

/// Whether a record was accepted.
fn produce(node: &Dev) -> Result<bool> {
    let batch = Batch::of(1_750_000_000_000, &[(None, Some(b"x"))]).encode();
    Ok(Conn::open(node.kafka())?.produce("orders", 0, &batch)?.code == code::NONE)
}

/// Waits until a command prints `text` on either stream, and returns its exit code.
fn says(node: &Dev, command: &str, text: &str) -> Result<Option<i32>> {
    wait::until(format!("`{command}` to say {text:?}"), LIMIT, || {
        let output = semel(node, &command.split(' ').collect::<Vec<_>>())?;
        Ok((output.stdout.contains(text) || output.stderr.contains(text)).then_some(output.code))
    })
}

#[test]
fn every_tool_shows_a_mirror_from_its_creation_to_an_alarm() -> Result<()> {
    let mut clusters = Clusters::start(&["log.retention.ms=-1"], &["log.retention.ms=-1"])?;
    let mut console = Browser::of(clusters.target.process()?)?;
    let Clusters { source, target } = &clusters;
    semel(source, &["topic", "create", "orders", "--partitions", "1"])?.ok()?;
    wait::until("the first record", LIMIT, || Ok(produce(source)?.then_some(())))?;
    ensure!(clusters.create("old", "orders", &[])?["created"] == true);
    console.until("mirror?id=old", |mirror| mirror["partitionPage"]["rows"][0]["comparedTo"] == 1)?;

    ensure!(!produce(target)?);
    says(target, "explain topic orders", "the topic was a read-only mirror")?;
    says(target, "topic describe orders", "is a read-only mirror (copying)")?;
    semel(target, &["cluster", "health", "--min-free-disk", "0"])?.ok()?;
    ensure!(says(target, "mirror delete --yes old", "--delete-topics")? == Some(1));

    json(target, &["mirror", "pause", "old"])?;
    says(target, "explain topic orders", "Mirror old is paused")?;
    ensure!(json(target, &["mirror", "list"])?[0]["state"] == "paused");
    json(target, &["mirror", "resume", "old"])?;

    says(target, &format!("mirror plan --from {}", source.kafka()), "0 of 1 topic moved")?;
    let cut = json(target, &["mirror", "cutover", "old", "--quiet-for", "100ms"])?;
    ensure!(cut["evidence"]["topics"][0]["compared_offsets"][0] == 1, "{cut}");
    ensure!(console.get("mirror?id=old")?["evidence"]["topicPage"]["rows"][0]["compared"] == 1);
    ensure!(console.get("mirror/plan?id=old")?["topicPage"]["rows"][0]["moved"] == true);

    ensure!(produce(source)?);
    ensure!(says(target, "cluster health", "mirror_source_written")? == Some(1));
    ensure!(console.get("mirrors")?["rows"][0]["state"] == "alarm");
    let http = target.addresses().http;
    wait::for_text("semel_health_causes{cause=\"mirror_source_written\"} 1", LIMIT, || {
        Ok(semel_tests::http::get(http, "/metrics")?.1)
    })?;
    ensure!(semel_tests::http::get(http, "/readyz")?.0 == 200);

    let server = target.addresses().grpc;
    let client = || reads(server, "orders", "x\nx\n");
    rehearse("mirror_source_written", &server, "produce its records again here", client, |cause| {
        let from =
            &json(target, &["mirror", "describe", "old"])?["evidence"]["topics"][0]["source_end_offsets"][0];
        let file = target.scratch().join("written.jsonl");
        std::fs::write(
            &file,
            source.semel(&format!("consume orders --from {from} --exit-at-end --json"))?.ok()?,
        )?;
        target.semel(&format!("produce orders --json --file {}", file.display()))?.ok()?;
        run_printed(server, cause).map(drop)
    })?;
    ensure!(produce(target)?);
    Ok(())
}
