//! Semel's verdicts against Google's Protobuf as the reader, on the cases that `tests/clients/protobuf/oracle.py` prints.

use std::{process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use semel_schema::format::{Format, Sides};
use semel_schema::protobuf::ProtobufSchema;
use semel_tests::tools;
use serde_json::Value;

#[test]
fn compatible_means_that_googles_protobuf_reads_it() -> Result<()> {
    compare(1_000)
}

#[test]
fn long_compatible_means_that_googles_protobuf_reads_it() -> Result<()> {
    compare(30_000)
}

fn compare(seeds: usize) -> Result<()> {
    let mut python = Command::new(tools::root().join(".tools/grpc/bin/python"));
    python.arg(tools::root().join("tests/clients/protobuf/oracle.py")).arg(seeds.to_string());
    let (mut compatible, mut losses) = (0, 0);
    for line in tools::run(python, None, Duration::from_secs(600))?.ok()?.lines() {
        let case: Value = serde_json::from_str(line)?;
        let parse =
            |side: &str| anyhow::Ok(ProtobufSchema::parse(case[side].as_str().context("a schema")?, &[])?);
        let (reader, writer, loss) = (parse("reader")?, parse("writer")?, &case["loss"]);
        let found = reader.incompatibilities(&writer, Sides { reader: "the reader", writer: "the writer" });
        ensure!(
            loss.is_null() || !found.is_empty(),
            "{}is said to read\n{}but {loss}",
            reader.canonical(),
            writer.canonical()
        );
        compatible += usize::from(found.is_empty());
        losses += usize::from(!loss.is_null());
    }
    println!("{compatible} compatible changes, and {losses} that the reader fails on");
    ensure!(compatible.min(losses) > seeds / 20, "too few cases");
    Ok(())
}
