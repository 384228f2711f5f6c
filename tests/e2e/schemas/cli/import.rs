//! `semel schema import`.

use std::fs;

use anyhow::Result;
use semel_tests::node::Process;
use semel_tests::wait;
use serde_json::{Value, json};

use super::{Cli, LIMIT, ORDER, outside};

/// A record of `_schemas` as kafka-console-consumer prints it.
fn line(keytype: &str, subject: &str, version: i32, value: &Value) -> String {
    let subject = Some(subject).filter(|subject| !subject.is_empty());
    format!("{}\t{value}\n", json!({"keytype": keytype, "subject": subject, "version": version}))
}

#[test]
fn a_topic_and_a_rest_api_give_the_same_registry() -> Result<()> {
    let (first, second) = (Cli::start()?, Cli::start()?);
    let references = json!([{"name": "Order", "subject": "z/order", "version": 4}]);
    let dump = [
        line(
            "SCHEMA",
            "a",
            2,
            &json!({"id": 10, "schema": r#"["null", "Order"]"#, "references": references}),
        ),
        line("SCHEMA", "z/order", 4, &json!({"id": 20, "schema": ORDER, "deleted": true})),
        line("SCHEMA", "gone", 1, &json!({"id": 90, "schema": "\"int\""})),
        line("SCHEMA", "gone", 1, &Value::Null),
        line("CONFIG", "a", 0, &json!({"compatibilityLevel": "FULL"})),
        line("CONFIG", "future", 0, &json!({"compatibilityLevel": "NONE"})),
        line("MODE", "a", 0, &json!({"mode": "READONLY"})),
        line("MODE", "", 0, &json!({"mode": "IMPORT"})),
    ]
    .concat();
    assert!(
        first.ok("schema import --from-file - --dry-run", &dump)?.contains("would reserve the ids up to 90")
    );
    first.ok("topic create old", "")?;
    first.ok(r"produce old -k \t --null null", &dump)?;
    assert_eq!(first.json("schema import --yes --from-topic old", "")?["imported"], 2);
    assert_eq!(first.json("schema import --yes --from-file -", &dump)?["actions"], json!([]));
    second.ok(&format!("schema import --yes --from {}", first.registry.url()), "")?;
    let reused = line("SCHEMA", "other", 1, &json!({"id": 90, "schema": "\"bytes\""}));
    for (cli, other) in [(&first, &second), (&second, &first)] {
        cli.fails("schema import --yes --from-file -", &reused, &["never reused"])?;
        let again = cli.json(&format!("schema import --yes --from {}", other.registry.url()), "")?;
        assert_eq!(again["actions"], json!([]));
    }
    for Cli { registry, .. } in [&first, &second] {
        assert_eq!(registry.get("/subjects")?, json!(["a"]));
        assert_eq!(registry.get("/subjects/a/versions/2")?["id"], 10);
        assert_eq!(registry.get("/schemas/ids/20")?["schema"], ORDER);
        assert_eq!(registry.get("/config/a")?["compatibilityLevel"], "FULL");
        assert_eq!(registry.get("/mode/a")?["mode"], "READONLY");
        assert_eq!(registry.register("new", "AVRO", "\"long\"")?, 91);
    }

    let rules = json!({"domainRules": [{"name": "encrypt"}]});
    let later = [
        dump,
        line("SCHEMA", "a", 3, &json!({"id": 95, "schema": "\"null\""})),
        line("SCHEMA", "clash", 1, &json!({"id": 91, "schema": "\"bytes\""})),
        line("SCHEMA", "ruled", 1, &json!({"id": 92, "schema": "\"float\"", "ruleSet": rules})),
        line("SCHEMA", ":.eu:a", 1, &json!({"id": 1, "schema": "\"float\""})),
        line("CONFIG", "b", 0, &json!({"alias": "a"})),
    ]
    .concat();
    let before = first.ok("topic offsets _schemas", "")?;
    first.fails("schema import --yes --from-file -", &later, &["2 problems", "(id 91)", "'alias'"])?;
    assert_eq!(first.ok("topic offsets _schemas", "")?, before);
    first.ok("schema import --yes --from-file - --allow-partial", &later)?;
    assert_eq!(first.registry.get("/subjects/a/versions")?, json!([2, 3]));
    assert_eq!(first.registry.get("/schemas/ids/92")?["ruleSet"], rules);
    assert_eq!(first.registry.get("/schemas/ids/1?subject=:.eu:a")?["schema"], "\"float\"");
    first.registry.ok("PUT", "/config/:.eu:", &json!({"compatibility": "NONE"}))?;
    let third = Cli::start()?;
    third.ok(&format!("schema import --yes --from {}", first.registry.url()), "")?;
    assert_eq!(third.registry.get("/subjects/:.eu:a/versions/1")?["id"], 1);
    assert_eq!(third.registry.get("/config/:.eu:")?["compatibilityLevel"], "NONE");
    assert_eq!(first.registry.get("/mode/a")?["mode"], "READONLY");
    Ok(())
}

#[test]
fn the_plan_knows_deleted_ids_overwritten_ids_and_the_targets_settings() -> Result<()> {
    let cli = Cli::start()?;
    cli.registry.register("gone", "AVRO", ORDER)?;
    for path in ["/subjects/gone", "/subjects/gone?permanent=true"] {
        cli.registry.ok("DELETE", path, &Value::Null)?;
    }
    cli.registry.ok("PUT", "/config/b", &json!({"compatibility": "NONE"}))?;
    cli.registry.ok("PUT", "/mode/b", &json!({"mode": "READONLY"}))?;
    let version = |(subject, id)| line("SCHEMA", subject, 1, &json!({"id": id, "schema": "\"int\""}));
    let dump = [("a", 1), ("b", 40), ("b", 41)].map(version).concat();
    cli.fails("schema import --from-file - --dry-run", &dump, &["2 problems", "id 40", "never reused"])?;
    let result = cli.json("schema import --yes --from-file - --allow-partial", &dump)?;
    assert!(result["warnings"][0].to_string().contains("subject 'b' stays NONE"), "{result}");
    assert_eq!(cli.registry.get("/subjects")?, json!(["b"]));
    assert_eq!(cli.registry.get("/mode/b")?["mode"], "READONLY");
    Ok(())
}

#[test]
fn a_source_needs_only_the_basic_calls() -> Result<()> {
    let cli = Cli::start()?;
    let source = outside(|path, _| match path.trim_end_matches("?deleted=true") {
        "/subjects" => (200, json!(["a"])),
        "/subjects/a/versions" => (200, json!([3])),
        "/subjects/a/versions/3" => (200, json!({"subject": "a", "version": 3, "id": 7, "schema": ORDER})),
        "/schemas/ids/7?fetchMaxId=true" => (200, json!({"maxId": 12})),
        _ => (404, Value::Null),
    })?;
    assert_eq!(cli.json(&format!("schema import --yes --from {source}"), "")?["highest_id"], 12);
    assert_eq!(cli.registry.get("/subjects/a/versions/3")?["id"], 7);
    cli.fails(
        &format!("schema import --yes --registry {source} --from {}", cli.registry.url()),
        "",
        &["is not Semel's"],
    )?;
    cli.fails(
        &format!("schema import --yes --from {source}/contexts/.dev"),
        "",
        &["all contexts are copied together"],
    )?;
    Ok(())
}

#[test]
fn long_an_import_resumes_after_a_signal_and_a_kill() -> Result<()> {
    let cli = Cli::start()?;
    let version =
        |id| line("SCHEMA", "a", id, &json!({"id": id, "schema": ORDER.replace("Order", &format!("O{id}"))}));
    fs::write(cli.node.scratch().join("dump"), (1..=300).map(version).collect::<String>())?;
    let count =
        || cli.registry.get("/subjects/a/versions").unwrap_or_default().as_array().map_or(0, Vec::len);
    let import = "schema import --yes --from-file dump";
    for (is_killed, mode) in [(false, "READWRITE"), (true, "IMPORT")] {
        let before = count();
        let mut process =
            Process::spawn("import", cli.command(import)?, &cli.node.scratch().join("import.log"))?;
        wait::until("imported versions", LIMIT, || Ok((count() > before + 1).then_some(())))?;
        if is_killed {
            process.kill()?
        } else {
            assert!(!process.stop()?.success())
        }
        assert_eq!(cli.registry.get("/mode")?["mode"], mode);
    }
    cli.ok(import, "")?;
    assert_eq!((count(), cli.registry.register("b", "AVRO", ORDER)?), (300, 301));
    Ok(())
}
