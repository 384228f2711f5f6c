//! The mode in which denials are only logged, and the audit log.

use std::fs;

use anyhow::{Result, bail, ensure};
use semel_kafka_wire::{ErrorCode, messages as m};
use semel_tests::wire::LIMIT;
use semel_tests::{http, wait};
use serde_json::json;

use super::calls::outcome;
use super::fixture::{commit, create_topic, write};
use super::grpc::Identity;
use super::secured::{Nodes, Secured};
use super::table::Rule;
use super::{kafka, login};

/// The errors of a write and a commit by each protocol.
fn work(secured: &Secured, alice: &Identity) -> Result<Vec<String>> {
    let mut client = secured.client("alice")?;
    let mut errors = Vec::from_iter(write(&mut client, "orders", "x").err().map(|error| error.to_string()));
    errors.extend(kafka::codes(&kafka::settled(&mut client, 8, &commit("readers", "orders").into())?));
    let produce = json!({"topic": "orders", "records": {"records": [{"value": "x"}]}});
    errors.extend(outcome(secured.broker()?.ask(alice, "LogService/Produce", &produce))?.0);
    let commit = json!({"group_id": "readers", "member_epoch": -1, "offsets": [{"topic": "orders"}]});
    errors
        .extend(outcome(secured.coordinator("GROUP")?.ask(alice, "GroupService/CommitOffsets", &commit))?.0);
    Ok(errors)
}

/// Whoever could do one of these in the log mode would keep every right after it.
fn cannot_take_over(secured: &Secured, alice: &Identity) -> Result<()> {
    let mut client = secured.client("alice")?;
    let creations = vec![Rule::parse("ALL cluster")?.of("alice")];
    let created = client.ask(3, m::CreateAclsRequest { creations })?;
    let upsertions = vec![login::upsertion("admin")];
    let altered = client.ask(0, m::AlterUserScramCredentialsRequest { upsertions, deletions: Vec::new() })?;
    let codes = [created.results[0].error_code, altered.results[0].error_code];
    ensure!(codes == [ErrorCode::ClusterAuthorizationFailed; 2], "{codes:?}");
    ensure!(client.set_configs(4, "", &[("semel.acl.mode", "log")]).is_err());
    let set = |name: &str, value: &str| json!([{"name": name, "operation": "OPERATION_SET", "value": value}]);
    let user = json!({"type": "RESOURCE_TYPE_USER", "name": "admin", "changes": set(login::MECHANISM, &login::credential())});
    for (method, request) in [
        ("AclService/AlterAcls", json!({"delete": [{}]})),
        ("AdminService/AlterConfigs", user),
        (
            "AdminService/AlterConfigs",
            json!({"type": "RESOURCE_TYPE_BROKER", "changes": set("semel.acl.mode", "log")}),
        ),
    ] {
        let (errors, _) = outcome(secured.broker()?.ask(alice, method, &request))?;
        ensure!(errors == ["CLUSTER_AUTHORIZATION_FAILED"], "{request}: {errors:?}");
    }
    Ok(())
}

#[test]
fn semel_logs_denials_before_it_enforces_them_and_keeps_an_audit_log() -> Result<()> {
    let mut secured = Secured::start(&[("semel.acl.mode", "log")])?;
    secured.add_users(&["alice"])?;
    secured.grant("alice", &["READ topic:granted"])?;
    create_topic(&mut secured.admin, "orders")?;
    secured.admin.find_group("readers")?;
    let alice = secured.identity("alice")?;
    let errors = work(&secured, &alice)?;
    ensure!(errors.is_empty(), "{errors:?}");
    cannot_take_over(&secured, &alice)?;
    ensure!(secured.client("mallory").is_err());

    secured.admin.set_configs(4, "", &[("semel.acl.mode", "enforce")])?;
    let errors = wait::until("denials", LIMIT, || {
        Ok(Some(work(&secured, &alice)?).filter(|errors| errors.len() == 4))
    })?;
    ensure!(errors.iter().all(|error| error.contains("_AUTHORIZATION_FAILED")), "{errors:?}");

    let Nodes::One(node) = &mut secured.nodes else { bail!("one node was started") };
    let (_, metrics) = http::get(node.addresses().http, "/metrics")?;
    for enforced in ["enforced=\"true\"", "enforced=\"false\""] {
        let parts = ["semel_acl_denials_total{", "resource=\"topic\"", "operation=\"write\"", enforced];
        let is_counted =
            |line: &str| parts.iter().all(|part| line.to_lowercase().contains(part)) && !line.ends_with(" 0");
        ensure!(metrics.lines().any(is_counted), "no metric {parts:?}");
    }
    node.stop()?;
    let log = fs::read_to_string(node.scratch().join("node.log"))?;
    for (event, parts) in [
        ("login", &["alice", "SCRAM-SHA-256", "127.0.0.1"][..]),
        ("login_failed", &["mallory", "127.0.0.1"]),
        ("would_deny", &["alice", "WRITE", "orders", "127.0.0.1"]),
        ("would_deny", &["alice", "READ", "readers"]),
        ("denied", &["alice", "ALTER", "cluster"]),
        ("denied", &["alice", "WRITE", "orders", "127.0.0.1"]),
        ("change", &["admin", "alice", "granted"]),
        ("change", &["admin", "orders"]),
        ("change", &["admin", "semel.acl.mode"]),
    ] {
        let event = format!("event=\"{event}\"");
        let has = |line: &str| ["semel::audit", &event].iter().chain(parts).all(|part| line.contains(part));
        ensure!(log.lines().any(has), "no line with {event} and {parts:?}:\n{log}");
    }
    let credential = login::credential();
    let keys = credential.split(',').filter_map(|part| part.split_once("_key=")).map(|(_, key)| key);
    for secret in keys.chain([login::NODE_SECRET]) {
        ensure!(!log.contains(secret), "the log has {secret}");
    }
    Ok(())
}
