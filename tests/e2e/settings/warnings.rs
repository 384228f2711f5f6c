//! What a user is told about settings that are accepted, but do not protect records as it may seem.

use anyhow::Result;
use semel_tests::node::Dev;

use crate::keys::writer::Writer;

#[test]
fn semel_warns_of_topic_settings_without_effect() -> Result<()> {
    const IGNORED: &str = "have no effect with semel.durability=os";
    const UNLIMITED: &str = "sets no limit on unsynced records";
    let mut node = Dev::start()?;
    for (command, warning) in [
        ("topic create a --set preallocate=true", Some("Has no effect")),
        ("topic alter a --set compression.lz4.level=4", Some("Has no effect")),
        ("topic alter a --set flush.ms=1s", None),
        ("topic alter a --set semel.durability=os", Some(IGNORED)),
        ("topic alter a --set semel.durability=interval", None),
        ("topic create b --set semel.durability=os --set flush.messages=1", Some(IGNORED)),
        ("topic create c --set semel.durability=os", None),
        ("config set semel.durability=interval --topic c", Some(UNLIMITED)),
        ("topic create d --set semel.durability=interval", Some(UNLIMITED)),
        ("topic create e --set semel.compressed.validation=false", Some("semel-expected-offset")),
        ("topic create f --set semel.idempotency.keys=true", None),
        (
            "config set --yes semel.idempotency.keys=false --topic f --validate-only",
            Some("its idempotency keys"),
        ),
    ] {
        let output = node.semel(command)?;
        let stderr = output.stderr.clone();
        output.ok()?;
        assert!(warning.map_or(stderr.is_empty(), |text| stderr.contains(text)), "{command}: {stderr}");
    }
    node.stop()
}

#[test]
fn semel_warns_once_of_idempotency_keys_that_a_topic_does_not_check() -> Result<()> {
    let mut node = Dev::start()?;
    node.semel("topic create keyed --set semel.idempotency.keys=true")?.ok()?;
    node.semel("topic create forgotten plain")?.ok()?;
    for (topic, batch) in [("keyed", "a=1"), ("plain", "=1"), ("forgotten", "=1 a=1"), ("forgotten", "a=1")] {
        Writer::anonymous(node.kafka(), topic)?.send(batch)?;
    }
    let warnings = |log: String| -> Vec<String> {
        log.lines().filter(|line| line.contains("does not check it")).map(str::to_owned).collect()
    };
    let process = node.process()?;
    process.stop()?;
    let lines = warnings(process.tail());
    assert!(matches!(&lines[..], [line] if line.contains("forgotten")), "{lines:?}");
    Ok(())
}

#[test]
fn semel_produce_takes_its_header_for_an_idempotency_key_in_any_letter_case() -> Result<()> {
    let mut node = Dev::start()?;
    node.semel("topic create t -p 6")?.ok()?;
    let file = node.scratch().join("line");
    std::fs::write(&file, "v\n")?;
    let produce =
        |header: &str| node.semel(&format!("produce t --key a -H {header} --file {}", file.display()));
    produce("idempotency-key=k")?.ok()?;
    node.semel("topic add-partitions t --total 7")?.ok()?;
    produce("idempotency-key=k")?.ok()?;
    produce("Idempotency-Key=k")?.ok()?;
    assert_eq!(node.semel("consume t -eq")?.ok()?.lines().count(), 1);
    node.stop()
}
