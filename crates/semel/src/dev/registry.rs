//! The schema registry of `semel dev`. Like the console, it is on loopback unless `--registry` says otherwise.

use std::{io, net::SocketAddr};

use anyhow::Context as _;
use semel_metadata::config::broker::SEMEL_SCHEMA_REGISTRY_URL;
use semel_node::{config::host_of, transport::net};
use semel_registry::{Config, DEFAULT_PORT, SchemaRegistry};
use tokio::net::TcpListener;

use super::{Arguments, Node, local};

/// Only an address that was asked for can keep the node from starting.
pub(super) async fn bind(
    arguments: &Arguments,
    node: &Node,
    grpc: SocketAddr,
) -> anyhow::Result<Option<SchemaRegistry>> {
    let listener = match &arguments.registry {
        Some(listen) => Some(net::bind(listen).await.context("cannot listen for the schema registry")?),
        None if arguments.no_registry => None,
        None => by_default(node).await.inspect_err(|error| tracing::warn!(%error, "no schema registry")).ok(),
    };
    let config = Config {
        allowed_hosts: node.grpc.advertised.iter().map(|address| host_of(address).to_owned()).collect(),
        ..Config::new(vec![local(grpc)], node.settings.clone())
    };
    Ok(listener.map(|listener| SchemaRegistry::new(config, listener)).transpose()?)
}

/// The broker validates records with this registry, unless its settings name another.
pub(super) fn offer_to(broker: &mut semel_broker::Config, registry: &SchemaRegistry) {
    broker.settings.entry(SEMEL_SCHEMA_REGISTRY_URL.name().to_owned()).or_insert_with(|| registry.url());
}

async fn by_default(node: &Node) -> io::Result<TcpListener> {
    // The broker binds its listeners later.
    let port = format!(":{DEFAULT_PORT}");
    let is_brokers = node
        .settings
        .get("listeners")
        .into_iter()
        .chain([&node.kafka.listen])
        .any(|listen| listen.contains(&port));
    if !is_brokers
        && !node.grpc.listen.ends_with(":0")
        && let Ok(listener) = net::bind(&format!("127.0.0.1{port}")).await
    {
        return Ok(listener);
    }
    net::bind("127.0.0.1:0").await
}
