//! Looking at topics.

use std::{collections::BTreeMap, time::Duration};

use axum::Json;
use futures::future::join_all;
use semel_client::{
    Cluster, Resource,
    v1::{self, describe_log_dirs_response::Replica},
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::storage;
use crate::{
    error::Reply,
    extract::{Caller, Params},
    page::{Paging, merged},
};

/// A page does without the sizes of a broker that takes longer.
const SIZES_TIMEOUT: Duration = Duration::from_secs(2);
/// The schema registry's, under their default names. To the brokers they are ordinary topics.
const REGISTRY_TOPICS: [&str; 2] = ["_schemas", "_schemas-ids"];

#[derive(Debug, Deserialize)]
pub(crate) struct Named {
    pub(super) name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Listing {
    internal: bool,
    sort: Sort,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Sort {
    #[default]
    Name,
    Partitions,
    Problems,
}

/// What the brokers know of some topics' logs.
struct Logs {
    /// By topic and partition, of those whose leader has responded.
    offsets: BTreeMap<String, BTreeMap<i32, v1::PartitionInspection>>,
    /// By topic, then by partition and broker. Empty without the right to describe the cluster.
    replicas: BTreeMap<String, BTreeMap<(i32, i32), Replica>>,
}

pub(crate) async fn list(
    Caller(session): Caller,
    Params(paging): Params<Paging>,
    Params(listing): Params<Listing>,
) -> Reply {
    let (mut topics, matches) = (session.cluster.admin().list_topics().await?, paging.matcher());
    topics.retain(|topic| (listing.internal || !is_system(topic)) && matches(&topic.name));
    // Tools begin the names of their own topics with an underscore, which sorts before lower-case letters.
    topics.sort_by_key(|topic| topic.name.starts_with('_'));
    match listing.sort {
        Sort::Name => {}
        Sort::Partitions => topics.sort_by_key(|topic| topic.partitions.len()),
        Sort::Problems => topics.sort_by_cached_key(problems),
    }
    let (topics, total) = paging.select(topics);
    let (logs, tiered) = tokio::join!(
        Box::pin(Logs::gather(&session.cluster, &topics)),
        Box::pin(tiered_sizes(&session.cluster, &topics)),
    );
    let row = |topic: &v1::Topic| {
        let mut row = logs.topic_row(topic);
        if let Some(&bytes) = tiered.get(&topic.name) {
            row["tieredBytes"] = bytes.into();
        }
        row
    };
    Ok(Json(paging.json(topics.iter().map(row), total)))
}

/// Whether Semel keeps its own state in the topic. Lists and totals leave these out by default.
pub(super) fn is_system(topic: &v1::Topic) -> bool {
    topic.internal || REGISTRY_TOPICS.contains(&topic.name.as_str())
}

/// The bytes in the object store, of those topics that are tiered.
async fn tiered_sizes(cluster: &Cluster, topics: &[v1::Topic]) -> BTreeMap<String, u64> {
    let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
    if names.is_empty() {
        return BTreeMap::new();
    }
    let tiered = tokio::time::timeout(SIZES_TIMEOUT, cluster.admin().tiered_topics(&names)).await;
    tiered.iter().flatten().flatten().map(|topic| (topic.name.clone(), storage::size(topic))).collect()
}

pub(crate) async fn describe(
    Caller(session): Caller,
    Params(paging): Params<Paging>,
    Params(Named { name }): Params<Named>,
) -> Reply {
    let admin = session.cluster.admin();
    let topic = admin.describe_topic(&name).await?;
    let (logs, tiered) = tokio::join!(
        Box::pin(Logs::gather(&session.cluster, std::slice::from_ref(&topic))),
        Box::pin(admin.tiered_topics_at_leaders(std::slice::from_ref(&name))),
    );
    // As with the sizes, the page does without what it cannot get.
    let tiered = tiered.unwrap_or_default().pop();
    let row = |partition: &v1::Partition| {
        let mut row = logs.partition_row(&name, partition);
        if let Some(one) = tiered.as_ref().and_then(|all| all.partitions.get(partition.partition as usize)) {
            row["tiered"] = storage::partition(one);
        }
        row
    };
    let (partitions, total) = paging.select(topic.partitions.iter().collect());
    let partitions = paging.json(partitions.into_iter().map(row), total);
    let leaders = topic.partitions.iter().filter_map(|one| logs.replica(&name, one, one.leader));
    let dropped = leaders.filter_map(duplicates_dropped).reduce(i64::saturating_add);
    let mut details =
        json!({"id": topic.topic_id, "duplicatesDropped": dropped, "partitionPage": partitions});
    if let Some(tiered) = &tiered {
        details["tieredBytes"] = storage::size(tiered).into();
    }
    Ok(Json(merged(logs.topic_row(&topic), details)))
}

pub(crate) async fn settings(Caller(session): Caller, Params(Named { name }): Params<Named>) -> Reply {
    super::settings::describe(&session.cluster, &Resource::Topic(name)).await
}

pub(crate) async fn deleted(Caller(session): Caller, Params(paging): Params<Paging>) -> Reply {
    let row = |topic: &v1::list_deleted_topics_response::Topic| {
        json!({
            "id": topic.topic_id, "name": topic.name, "partitions": topic.partitions, "deletedAt": topic.deleted_at_ms,
            "restorableUntil": topic.restorable_until_ms,
        })
    };
    Ok(Json(paging.of(session.cluster.admin().list_deleted_topics().await?, |topic| &topic.name, row)))
}

/// `None` for a replica that has seen no idempotency key.
fn duplicates_dropped(replica: &Replica) -> Option<i64> {
    (replica.idempotency_keys > 0 || replica.duplicates_dropped > 0).then_some(replica.duplicates_dropped)
}

/// The partitions without a leader, and those with a replica out of sync.
fn problems(topic: &v1::Topic) -> (usize, usize) {
    let count = |has: fn(&&v1::Partition) -> bool| topic.partitions.iter().filter(has).count();
    (count(|one| one.leader < 0), count(|one| one.isr.len() < replication_factor(one)))
}

/// Without the replicas that a reassignment is adding.
fn replication_factor(partition: &v1::Partition) -> usize {
    partition.replicas.len().saturating_sub(partition.adding_replicas.len())
}

impl Logs {
    async fn gather(cluster: &Cluster, topics: &[v1::Topic]) -> Self {
        let mut logs = Self { offsets: BTreeMap::new(), replicas: BTreeMap::new() };
        let mut queries = Vec::new();
        for topic in topics {
            let query = |one: &v1::Partition| v1::PartitionQuery {
                topic: topic.name.clone(),
                partition: one.partition,
                count_from: Vec::new(),
            };
            queries.extend(topic.partitions.iter().map(query));
            logs.offsets.insert(topic.name.clone(), BTreeMap::new());
            logs.replicas.insert(topic.name.clone(), BTreeMap::new());
        }
        if queries.is_empty() {
            return logs;
        }
        // First, as it also finds out which brokers there are.
        for one in cluster.inspector().partitions_of(topics, &queries).await {
            if let Some(of_topic) = logs.offsets.get_mut(&one.topic).filter(|_| one.error.is_none()) {
                of_topic.insert(one.partition, one);
            }
        }
        let (admin, brokers) = (cluster.admin(), cluster.brokers());
        let brokers: Vec<_> =
            brokers.iter().filter(|broker| !broker.fenced).map(|broker| broker.id).collect();
        let calls: Vec<_> = brokers
            .iter()
            .map(|id| tokio::time::timeout(SIZES_TIMEOUT, admin.describe_log_dirs(*id)))
            .collect();
        for (broker, directories) in brokers.iter().zip(join_all(calls).await) {
            for replica in
                directories.into_iter().flatten().flatten().flat_map(|directory| directory.replicas)
            {
                if let Some(of_topic) = logs.replicas.get_mut(&replica.topic) {
                    of_topic.insert((replica.partition, broker.get()), replica);
                }
            }
        }
        logs
    }

    fn offsets(&self, topic: &str, partition: &v1::Partition) -> Option<&v1::PartitionInspection> {
        self.offsets.get(topic)?.get(&partition.partition)
    }

    fn replica(&self, topic: &str, partition: &v1::Partition, broker: i32) -> Option<&Replica> {
        self.replicas.get(topic)?.get(&(partition.partition, broker))
    }

    fn topic_row(&self, topic: &v1::Topic) -> Value {
        let (name, partitions) = (&topic.name, || topic.partitions.iter());
        let offsets = partitions()
            .map(|one| self.offsets(name, one).map(|log| log.high_watermark - log.log_start_offset));
        let sizes = partitions().map(|one| self.replica(name, one, one.leader).map(|log| log.size_bytes));
        let (offline, under_replicated) = problems(topic);
        json!({
            "name": name,
            "internal": topic.internal,
            "system": is_system(topic),
            "partitions": topic.partitions.len(),
            "replicationFactor": partitions().map(replication_factor).max().unwrap_or(0),
            "offline": offline,
            "underReplicated": under_replicated,
            "offsets": offsets.sum::<Option<i64>>(),
            "sizeBytes": sizes.sum::<Option<i64>>(),
        })
    }

    fn partition_row(&self, topic: &str, partition: &v1::Partition) -> Value {
        let (offsets, leader) =
            (self.offsets(topic, partition), self.replica(topic, partition, partition.leader));
        let replicas = partition.replicas.iter().map(|broker| {
            let of_leader = offsets.filter(|_| *broker == partition.leader).map(|log| (log.log_start_offset, log.log_end_offset));
            let own = || self.replica(topic, partition, *broker).map(|log| (log.log_start_offset, log.log_end_offset));
            let (start, end) = of_leader.or_else(own).unzip();
            json!({
                "broker": broker, "inSync": partition.isr.contains(broker), "offline": partition.offline_replicas.contains(broker),
                "logStartOffset": start, "logEndOffset": end,
            })
        });
        json!({
            "partition": partition.partition,
            "leader": (partition.leader >= 0).then_some(partition.leader),
            "leaderEpoch": partition.leader_epoch,
            "logStartOffset": offsets.map(|log| log.log_start_offset),
            "lastStableOffset": offsets.map(|log| log.last_stable_offset),
            "highWatermark": offsets.map(|log| log.high_watermark),
            "sizeBytes": leader.map(|log| log.size_bytes),
            "duplicatesDropped": leader.and_then(duplicates_dropped),
            "replicas": replicas.collect::<Value>(),
        })
    }
}
