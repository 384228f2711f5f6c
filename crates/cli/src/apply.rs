//! `semel topic apply`: makes topics as a file says, and changes those that are there already.

use std::{collections::BTreeMap, path::PathBuf};

use clap::Args;
use semel_client::{Cluster, ConfigChange, Resource, v1};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    output::{Io, many},
    reassign,
};

/// What `apply` takes.
#[derive(Args, Debug)]
pub struct ApplyArgs {
    /// JSON: [{"name": "orders", "partitions": 6, "replicationFactor": 3, "config": {"retention.ms": "3600000"}}, …]; - is
    /// standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// A topic as it shall be. What isn't said is the cluster's default for a new topic, and stays as it is for another.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Wanted {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<u16>,
    #[serde(default)]
    config: BTreeMap<String, String>,
}

pub(crate) async fn apply(
    cluster: &Cluster,
    args: &ApplyArgs,
    json: bool,
    io: &mut Io,
) -> Result<(), Failure> {
    let wanted: Vec<Wanted> = serde_json::from_str(&io.read(&args.file)?)
        .map_err(|error| Failure::other(format!("{}: {error}", args.file.display())))?;
    let mut rows = Vec::new();
    for topic in &wanted {
        let done = one(cluster, topic, io).await?;
        if !json {
            io.print(&format!("topic {}: {}\n", topic.name, done.join(", ")))?;
        }
        rows.push(json!({"name": topic.name, "done": done}));
    }
    if json { io.json(&Value::Array(rows)) } else { Ok(()) }
}

/// Makes or changes one topic; what was done.
async fn one(cluster: &Cluster, wanted: &Wanted, io: &mut Io) -> Result<Vec<String>, Failure> {
    let admin = cluster.admin();
    let new = v1::NewTopic {
        name: wanted.name.clone(),
        partitions: wanted.partitions.unwrap_or(0),
        replication_factor: wanted.replication_factor.map_or(0, i32::from),
        configs: wanted.config.clone().into_iter().collect(),
        assignments: Vec::new(),
    };
    match admin.create_topic(new, false).await {
        Ok(made) => {
            let partitions = many(made.partitions.into(), "partition");
            return Ok(vec![format!(
                "created with {partitions}, {} of each",
                many(made.replication_factor.into(), "replica")
            )]);
        }
        Err(error) if error.code() == Some(v1::ErrorCode::TopicAlreadyExists) => {}
        Err(error) => return Err(error.into()),
    }
    let mut done = Vec::new();
    let topic = admin.describe_topic(&wanted.name).await?;
    let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    match wanted.partitions {
        Some(count) if count < partitions => {
            return Err(Failure::Other {
                what: format!(
                    "topic {} has {}, and can't have only {count}",
                    wanted.name,
                    many(partitions.into(), "partition")
                ),
                next: Some("partitions are never taken away: make another topic".to_owned()),
            });
        }
        Some(count) if count > partitions => {
            let topic = wanted.name.clone();
            admin
                .create_partitions(v1::CreatePartitionsRequest { topic, count, ..Default::default() })
                .await?;
            done.push(format!("{} instead of {partitions}", many(count.into(), "partition")));
        }
        _ => {}
    }
    if let Some(factor) = wanted.replication_factor
        && topic.partitions.iter().any(|one| crate::moves::target(one).len() != usize::from(factor))
    {
        reassign::give_replicas(cluster, &wanted.name, factor, false, io).await?;
        done.push(format!("{} of each partition", many(factor.into(), "replica")));
    }
    let resource = Resource::Topic(wanted.name.clone());
    let entries = admin.describe_configs(&resource).await?;
    let has =
        |name: &str, value: &str| entries.iter().any(|entry| entry.name == name && entry.value == value);
    let changes: Vec<ConfigChange> = wanted
        .config
        .iter()
        .filter(|(name, value)| !has(name, value))
        .map(|(name, value)| ConfigChange::Set(name.clone(), value.clone()))
        .collect();
    if !changes.is_empty() {
        admin.alter_configs(&resource, &changes, false).await?;
        let names = wanted.config.iter().filter(|(name, value)| !has(name, value));
        done.extend(names.map(|(name, value)| format!("{name}={value}")));
    }
    if done.is_empty() {
        done.push("as it should be".to_owned());
    }
    Ok(done)
}
