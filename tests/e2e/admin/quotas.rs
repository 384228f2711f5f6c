//! The quotas that are not of bytes, as `kafka-configs` sets them. `e2e/quotas.rs` tests their effect.

use anyhow::{Result, ensure};
use semel_tests::node::Dev;

use super::tool;

#[test]
fn long_kafkas_tool_sets_describes_and_removes_every_quota() -> Result<()> {
    let mut node = Dev::start()?;
    for (entity, quotas) in [
        ("ips --entity-name 127.0.0.2", &["connection_creation_rate=5"][..]),
        ("users --entity-default", &["request_percentage=50", "controller_mutation_rate=10"]),
    ] {
        let configs = |words: &str| {
            tool("ConfigCommand", node.kafka(), &format!("--entity-type {entity} {words}"))?.ok()
        };
        configs(&format!("--alter --add-config {}", quotas.join(",")))?;
        let described = configs("--describe")?;
        ensure!(quotas.iter().all(|quota| described.contains(quota)), "{described}");
        let names: Vec<&str> = quotas.iter().filter_map(|quota| quota.split('=').next()).collect();
        configs(&format!("--alter --delete-config {}", names.join(",")))?;
        let described = configs("--describe")?;
        ensure!(!names.iter().any(|name| described.contains(name)), "{described}");
    }
    node.stop()
}
