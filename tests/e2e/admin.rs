//! What Kafka's admin tools ask of a broker: producers, features, loggers, client metrics and quotas.

mod client_metrics;
mod features;
mod loggers;
mod producers;
mod quotas;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::{Result, ensure};
use semel_kafka_wire::{ErrorCode, messages as m};
use semel_tests::tools::{self, Output};
use semel_tests::typed::Client;
use semel_tests::wire::LIMIT;

/// Operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;

/// A resource with a configuration: Kafka's number of its type, and its name.
type Resource<'a> = (i8, &'a str);

/// The error of these operations on names with values, and its message.
fn alter(
    client: &mut Client,
    (kind, name): Resource<'_>,
    changes: &[(i8, &str, &str)],
) -> Result<(ErrorCode, String)> {
    use m::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
    let configs = changes.iter().map(|&(config_operation, name, value)| AlterableConfig {
        name: name.into(),
        config_operation,
        value: Some(value.into()),
    });
    let resources = vec![AlterConfigsResource {
        resource_type: kind,
        resource_name: name.into(),
        configs: configs.collect(),
    }];
    let result = client
        .ask(1, m::IncrementalAlterConfigsRequest { resources, validate_only: false })?
        .responses
        .remove(0);
    Ok((result.error_code, result.error_message.unwrap_or_default().to_string()))
}

/// Each entry's value and source.
fn describe(client: &mut Client, (kind, name): Resource<'_>) -> Result<BTreeMap<String, (String, i8)>> {
    let resources = vec![m::describe_configs::DescribeConfigsResource {
        resource_type: kind,
        resource_name: name.into(),
        configuration_keys: None,
    }];
    let result =
        client.ask(4, m::DescribeConfigsRequest { resources, ..Default::default() })?.results.remove(0);
    ensure!(result.error_code.is_none(), "{result:?}");
    let entries = result.configs.into_iter();
    Ok(entries
        .map(|one| (one.name.to_string(), (one.value.unwrap_or_default().to_string(), one.config_source)))
        .collect())
}

/// Runs a class of `org.apache.kafka.tools`. `words` are separated by spaces.
fn tool(class: &str, server: SocketAddr, words: &str) -> Result<Output> {
    let (class, server) = (format!("org.apache.kafka.tools.{class}"), server.to_string());
    let arguments: Vec<&str> = ["--bootstrap-server", &server].into_iter().chain(words.split(' ')).collect();
    tools::run(tools::kafka_tool(&class, &arguments), None, LIMIT * 3)
}
