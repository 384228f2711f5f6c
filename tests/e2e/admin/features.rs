//! Features, as `kafka-features` describes and changes them.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::node::Dev;
use semel_tests::typed::Client;

use super::tool;

fn levels(client: &mut Client) -> Result<BTreeMap<String, i16>> {
    let request = m::ApiVersionsRequest {
        client_software_name: "tests".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let features = client.ask(4, request)?.finalized_features;
    Ok(features.iter().map(|one| (one.name.to_string(), one.max_version_level)).collect())
}

/// The error and its message. Downgrades are allowed.
fn update(client: &mut Client, features: &[(&str, i16)], validate_only: bool) -> Result<(E, String)> {
    let updates = features.iter().map(|&(name, max_version_level)| m::update_features::FeatureUpdateKey {
        feature: name.into(),
        max_version_level,
        upgrade_type: 2,
        ..Default::default()
    });
    let request =
        m::UpdateFeaturesRequest { feature_updates: updates.collect(), validate_only, ..Default::default() };
    let response = client.ask(2, request)?;
    Ok((response.error_code, response.error_message.unwrap_or_default().to_string()))
}

#[test]
fn semel_names_every_cause_of_a_refused_update_and_a_dry_run_changes_nothing() -> Result<()> {
    let node = Dev::start()?;
    let mut client = Client::open(node.kafka())?;
    let before = levels(&mut client)?;
    ensure!(before["kraft.version"] == 1, "{before:?}");

    let possible = [("group.version", 0), ("kraft.version", 1)];
    ensure!(update(&mut client, &possible, true)?.0 == E::None);
    let impossible = [("group.version", 0), ("kraft.version", 0), ("metadata.version", 99)];
    let (code, message) = update(&mut client, &impossible, false)?;
    ensure!(code == E::InvalidUpdateVersion, "{code:?} {message}");
    for cause in ["kraft.version is always at level 1", "not 99", "semel cluster upgrade"] {
        ensure!(message.contains(cause), "{message}");
    }
    ensure!(levels(&mut client)? == before);

    ensure!(update(&mut client, &possible, false)?.0 == E::None);
    let after = levels(&mut client)?;
    ensure!(!after.contains_key("group.version") && after["kraft.version"] == 1, "{after:?}");
    Ok(())
}

#[test]
fn long_semel_is_upgraded_to_a_release_by_kafkas_tool() -> Result<()> {
    let mut node = Dev::start()?;
    let mut client = Client::open(node.kafka())?;
    let features = |words| tool("FeatureCommand", node.kafka(), words);
    let described = features("describe")?.ok()?;
    ensure!(described.contains("kraft.version") && described.contains("metadata.version"), "{described}");

    // No release of Kafka has this level as its newest.
    let level = levels(&mut client)?["metadata.version"];
    let upgrade = format!("upgrade --feature metadata.version={level} --feature group.version=1");
    let dry_run = format!("{upgrade} --dry-run");
    ensure!(update(&mut client, &[("group.version", 0), ("share.version", 1)], false)?.0 == E::None);
    let told = features(&dry_run)?.ok()?;
    ensure!(told.contains("group.version can be upgraded to 1"), "{told}");
    ensure!(!levels(&mut client)?.contains_key("group.version"));
    features(&upgrade)?.ok()?;
    ensure!(levels(&mut client)?["group.version"] == 1);

    let refused = features("upgrade --release-version 4.4 --dry-run")?;
    ensure!(refused.code == Some(1) && refused.stdout.contains("semel cluster upgrade"), "{refused:?}");
    node.stop()
}
