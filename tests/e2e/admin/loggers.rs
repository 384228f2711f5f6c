//! Broker loggers (KIP-412): a level that is set shows in the node's log.

use std::fs;

use anyhow::{Result, ensure};
use semel_kafka_wire::ErrorCode as E;
use semel_tests::node::Dev;
use semel_tests::typed::Client;
use semel_tests::wire::Conn;

use super::{APPEND, DELETE, Resource, SET, alter, describe, tool};

const LOGGERS: Resource<'_> = (8, "0");
const GATEWAY: &str = "semel_kafka_gateway";

fn lines_with(node: &Dev, parts: &[&str]) -> Result<usize> {
    let log = fs::read_to_string(node.scratch().join("node.log"))?;
    Ok(log.lines().filter(|line| parts.iter().all(|part| line.contains(part))).count())
}

/// Whether a new connection is logged at DEBUG.
fn logs_connections(node: &Dev) -> Result<bool> {
    let before = lines_with(node, &["DEBUG", GATEWAY, ": connected"])?;
    Conn::open(node.kafka())?.api_versions()?;
    Ok(lines_with(node, &["DEBUG", GATEWAY, ": connected"])? > before)
}

#[test]
fn semel_logs_by_the_levels_that_are_set_until_it_restarts() -> Result<()> {
    let mut node = Dev::start()?;
    let mut client = Client::open(node.kafka())?;
    ensure!(describe(&mut client, LOGGERS)?[GATEWAY] == ("INFO".into(), 6) && !logs_connections(&node)?);
    for (change, level) in [
        ((SET, GATEWAY, "DEBUG"), "DEBUG"),
        ((SET, "root", "FATAL"), "DEBUG"),
        ((DELETE, GATEWAY, ""), "FATAL"),
        ((SET, "semel", "DEBUG"), "DEBUG"),
    ] {
        ensure!(alter(&mut client, LOGGERS, &[change])?.0 == E::None, "{change:?}");
        ensure!(describe(&mut client, LOGGERS)?[GATEWAY].0 == level, "{change:?}");
        ensure!(logs_connections(&node)? == (level == "DEBUG"), "{change:?}");
    }
    ensure!(lines_with(&node, &["alter_log_level"])? == 4, "the audit log has every change, also at FATAL");
    node.kill()?;
    node.launch()?;
    ensure!(!logs_connections(&node)?);
    Ok(())
}

#[test]
fn semel_says_why_it_refuses_a_level_and_changes_none() -> Result<()> {
    let node = Dev::start()?;
    let mut client = Client::open(node.kafka())?;
    let before = describe(&mut client, LOGGERS)?;
    for (resource, change, code, why) in [
        (LOGGERS, (SET, "kafka.request.logger", "DEBUG"), E::InvalidConfig, "such as semel_kafka_gateway"),
        (LOGGERS, (SET, "root", "LOUD"), E::InvalidConfig, "use FATAL, ERROR"),
        (LOGGERS, (SET, "semel::audit", "FATAL"), E::InvalidConfig, "only at startup"),
        (LOGGERS, (DELETE, "root", ""), E::InvalidRequest, "cannot be removed"),
        (LOGGERS, (APPEND, "root", "INFO"), E::InvalidRequest, "not a list"),
        (LOGGERS, (SET, GATEWAY, "WARN"), E::InvalidRequest, "twice"),
        ((8, "1"), (SET, "root", "WARN"), E::InvalidRequest, "specify broker 0"),
        ((8, ""), (SET, "root", "WARN"), E::InvalidRequest, "specify broker 0"),
    ] {
        let refusal = alter(&mut client, resource, &[(SET, GATEWAY, "DEBUG"), change])?;
        ensure!(refusal.0 == code && refusal.1.contains(why), "{change:?}: {refusal:?}");
    }
    ensure!(describe(&mut client, LOGGERS)? == before && !logs_connections(&node)?);
    Ok(())
}

#[test]
fn long_semel_takes_levels_from_kafkas_tool() -> Result<()> {
    let mut node = Dev::start()?;
    let configs = |words: &str| {
        tool("ConfigCommand", node.kafka(), &format!("--entity-type broker-loggers --entity-name 0 {words}"))?
            .ok()
    };
    configs(&format!("--alter --add-config {GATEWAY}=DEBUG"))?;
    let described = configs("--describe")?;
    ensure!(
        described.contains(&format!("{GATEWAY}=DEBUG")) && described.contains("root=INFO"),
        "{described}"
    );
    ensure!(logs_connections(&node)?);
    configs(&format!("--alter --delete-config {GATEWAY}"))?;
    ensure!(!logs_connections(&node)?);
    node.stop()
}
