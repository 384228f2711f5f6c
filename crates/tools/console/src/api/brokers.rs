//! One broker's log directories, replicas and settings.

use std::collections::BTreeMap;

use axum::Json;
use semel_client::{
    BrokerId, Cluster, Resource,
    v1::{
        self,
        describe_log_dirs_response::{Directory, Replica},
    },
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::topics::is_system;
use crate::{
    error::{Failure, Reply, Result},
    extract::{Caller, Params},
    page::Paging,
};

#[derive(Debug, Deserialize)]
pub(crate) struct BrokerParams {
    id: i32,
    #[serde(default)]
    sort: Sort,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Sort {
    #[default]
    Name,
    Size,
}

pub(crate) async fn disks(
    Caller(session): Caller,
    Params(paging): Params<Paging>,
    Params(BrokerParams { id, sort }): Params<BrokerParams>,
) -> Reply {
    let (admin, broker) = (session.cluster.admin(), registered(&session.cluster, id).await?);
    let (directories, topics) = tokio::try_join!(admin.describe_log_dirs(broker), admin.list_topics())?;
    // Only topics that the user may describe are listed, as on every other page.
    let partitions: BTreeMap<_, _> = topics
        .iter()
        .flat_map(|topic| {
            topic.partitions.iter().map(|one| ((topic.name.as_str(), one.partition), (is_system(topic), one)))
        })
        .collect();
    let mut rows = Vec::new();
    for directory in &directories {
        for replica in &directory.replicas {
            if let Some(&(is_internal, partition)) =
                partitions.get(&(replica.topic.as_str(), replica.partition))
            {
                rows.push(ReplicaRow { directory, replica, partition, is_internal });
            }
        }
    }
    rows.sort_by_key(|row| (row.is_internal, &row.replica.topic, row.replica.partition));
    if let Sort::Size = sort {
        rows.sort_by_key(|row| row.replica.size_bytes);
    }
    Ok(Json(json!({
        "directories": directories.iter().map(directory_json).collect::<Value>(),
        "replicas": paging.of(rows, |row| &row.replica.topic, |row| row.json(id)),
    })))
}

pub(crate) async fn settings(
    Caller(session): Caller,
    Params(BrokerParams { id, .. }): Params<BrokerParams>,
) -> Reply {
    let broker = registered(&session.cluster, id).await?;
    super::settings::describe(&session.cluster, &Resource::Broker(broker)).await
}

/// Refreshes the client's list of brokers if the broker is not in it: it may have joined after the session began.
async fn registered(cluster: &Cluster, id: i32) -> Result<BrokerId> {
    let exists = cluster.brokers().iter().any(|broker| broker.id.get() == id)
        || cluster.admin().describe_cluster().await?.brokers.iter().any(|broker| broker.id == id);
    exists.then_some(BrokerId(id)).ok_or_else(|| Failure::not_found(format!("broker {id} is not registered")))
}

fn directory_json(directory: &Directory) -> Value {
    let is_online = directory.error.is_none();
    let has_capacity = is_online && directory.total_bytes > 0;
    json!({
        "path": directory.path,
        "error": directory.error.as_ref().map(ToString::to_string),
        "replicas": is_online.then_some(directory.replicas.len()),
        "sizeBytes": is_online.then(|| directory.replicas.iter().map(|one| one.size_bytes).fold(0, i64::saturating_add)),
        "totalBytes": has_capacity.then_some(directory.total_bytes),
        "freeBytes": has_capacity.then_some(directory.usable_bytes),
    })
}

struct ReplicaRow<'a> {
    directory: &'a Directory,
    replica: &'a Replica,
    partition: &'a v1::Partition,
    is_internal: bool,
}

impl ReplicaRow<'_> {
    fn json(&self, broker: i32) -> Value {
        let Self { directory, replica, partition, .. } = self;
        json!({
            "topic": replica.topic, "partition": replica.partition, "directory": directory.path, "sizeBytes": replica.size_bytes,
            "logStartOffset": replica.log_start_offset, "logEndOffset": replica.log_end_offset,
            "leader": partition.leader == broker, "inSync": partition.isr.contains(&broker),
            "offline": partition.offline_replicas.contains(&broker),
        })
    }
}
