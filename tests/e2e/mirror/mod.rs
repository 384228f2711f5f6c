//! Mirrors: moving in from a running cluster, and back.

mod logins;
mod scenarios;
mod schemas;
mod surfaces;
mod waves;

use std::time::Duration;

use anyhow::{Context, Result};
use semel_tests::node::Dev;
use semel_tests::tools::{self, Output};
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(120);

/// Two clusters of one node each.
struct Clusters {
    source: Dev,
    target: Dev,
}

impl Clusters {
    /// Takes each cluster's broker settings as `name=value`.
    fn start(source: &[&str], target: &[&str]) -> Result<Self> {
        Ok(Self { source: Dev::set(source)?, target: Dev::set(target)? })
    }

    /// Creates the mirror `name` of the topics that match `topics`.
    fn create(&self, name: &str, topics: &str, flags: &[&str]) -> Result<Value> {
        let from = self.source.kafka().to_string();
        let arguments = ["mirror", "create", name, "--from", from.as_str(), "--topics", topics];
        json(&self.target, &[arguments.as_slice(), flags].concat())
    }
}

/// Runs a `semel` command against `node`. It may fail.
fn semel(node: &Dev, arguments: &[&str]) -> Result<Output> {
    tools::run(node.command(arguments)?, None, LIMIT)
}

/// The JSON output of a command that must succeed.
fn json(node: &Dev, arguments: &[&str]) -> Result<Value> {
    let output = semel(node, &[arguments, ["--output", "json"].as_slice()].concat())?;
    let text = output.ok().with_context(|| arguments.join(" "))?;
    serde_json::from_str(&text).context(text.clone())
}
