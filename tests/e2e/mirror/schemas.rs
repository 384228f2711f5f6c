//! Schemas move in and back with their ids.

use anyhow::Result;
use serde_json::{Value, json};

use super::{Clusters, json, semel};
use crate::schemas::dev;

const ALL: &str = "/schemas?deleted=true";

#[test]
fn schemas_keep_their_ids_both_ways_and_a_conflict_holds_the_cutover_up() -> Result<()> {
    let ((source, theirs), (target, ours)) = (dev(&[])?, dev(&[])?);
    let clusters = Clusters { source, target };
    let run = |verb, wait| {
        semel(
            &clusters.target,
            &["mirror", verb, "m", "--quiet-for", "200ms", "--wait", wait, "--output", "json"],
        )
    };
    json(&clusters.source, &["topic", "create", "orders", "--partitions", "1"])?;
    theirs.register("shared", "AVRO", r#"{"type":"fixed","name":"F","size":1}"#)?;
    let referring = json!({"schema": r#"["null","F"]"#, "references": [{"name": "F", "subject": "shared", "version": 1}]});
    theirs.ok("POST", "/subjects/orders-value/versions", &referring)?;
    theirs.ok("PUT", "/config/shared", &json!({"compatibility": "NONE"}))?;
    clusters.create("m", "orders", &["--schema-registry", &theirs.url()])?;
    semel_tests::wait::until("the schemas", super::LIMIT, || {
        Ok((ours.get(ALL)? == theirs.get(ALL)?).then_some(()))
    })?;

    assert!(ours.register("late", "AVRO", r#""int""#)? > theirs.register("late", "AVRO", r#""long""#)?);
    semel_tests::wait::for_text("version 1 of subject 'late'", super::LIMIT, || {
        Ok(run("cutover", "0")?.stdout)
    })?;
    ours.ok("DELETE", "/subjects/late", &Value::Null)?;
    ours.ok("DELETE", "/subjects/late?permanent=true", &Value::Null)?;
    theirs.ok("DELETE", "/subjects/orders-value", &Value::Null)?;
    run("cutover", "60")?.ok()?;
    assert_eq!(ours.get(ALL)?, theirs.get(ALL)?);
    assert_eq!(ours.get("/config/shared")?["compatibilityLevel"], "NONE");

    ours.register("shared", "AVRO", r#""string""#)?;
    theirs.ok("PUT", "/mode", &json!({"mode": "READONLY"}))?;
    json(&clusters.target, &["mirror", "copy-back", "m"])?;
    run("rollback", "60")?.ok()?;
    assert_eq!(theirs.get(ALL)?, ours.get(ALL)?);
    assert_eq!(theirs.get("/mode")?["mode"], "READONLY");
    theirs.ok("PUT", "/mode", &json!({"mode": "READWRITE"}))?;
    assert!(
        ours.register("ours", "AVRO", r#""bytes""#)?
            > theirs.register("theirs", "AVRO", r#""float""#)? + 9_000
    );
    Ok(())
}
