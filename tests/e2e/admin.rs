//! What Kafka's admin tools ask of a broker: producers, features, loggers, client metrics and quotas.

mod features;
mod producers;

use std::net::SocketAddr;

use anyhow::Result;
use semel_tests::tools::{self, Output};
use semel_tests::wire::LIMIT;

/// Runs a class of `org.apache.kafka.tools`. `words` are separated by spaces.
fn tool(class: &str, server: SocketAddr, words: &str) -> Result<Output> {
    let (class, server) = (format!("org.apache.kafka.tools.{class}"), server.to_string());
    let arguments: Vec<&str> = ["--bootstrap-server", &server].into_iter().chain(words.split(' ')).collect();
    tools::run(tools::kafka_tool(&class, &arguments), None, LIMIT * 3)
}
