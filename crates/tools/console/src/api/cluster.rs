//! The overview: nodes, health and shards; and explanations.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Json, extract::State};
use semel_client::v1::{self, CoordinatorType, describe_cluster_response::version::Node};
use serde::Deserialize;
use serde_json::{Value, json};

use super::topics::is_system;
use crate::{
    error::{Failure, Reply},
    extract::{Caller, Params},
    page::given,
    state::Shared,
};

#[derive(Debug, Deserialize)]
pub(crate) struct Subject {
    kind: Kind,
    name: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Group,
    Queue,
    Topic,
    Txn,
}

pub(crate) async fn describe(Caller(session): Caller) -> Reply {
    let admin = session.cluster.admin();
    let (cluster, topics) = tokio::try_join!(admin.describe_cluster(), admin.list_topics())?;
    let (mut leaders, mut replicas) = (BTreeMap::<i32, usize>::new(), BTreeMap::<i32, usize>::new());
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        *leaders.entry(partition.leader).or_default() += 1;
        partition.replicas.iter().for_each(|broker| *replicas.entry(*broker).or_default() += 1);
    }
    let release =
        |node: Node| given(&cluster.versions.iter().find(|one| one.node.as_ref() == Some(&node))?.release);
    let brokers = cluster.brokers.iter().map(|broker| {
        json!({
            "id": broker.id,
            "kafkaAddress": format!("{}:{}", broker.kafka_host, broker.kafka_port),
            "grpcAddress": broker.grpc_address,
            "rack": given(&broker.rack),
            "state": if broker.fenced { "fenced" } else if broker.shutting_down { "stopping" } else { "serving" },
            "release": release(Node::BrokerId(broker.id)),
            "leaders": leaders.get(&broker.id).unwrap_or(&0),
            "replicas": replicas.get(&broker.id).unwrap_or(&0),
        })
    });
    let controllers = cluster.controllers.iter().map(|controller| {
        json!({
            "id": controller.id,
            "address": controller.grpc_address,
            "role": if controller.leader { "leader" } else if controller.observer { "observer" } else { "voter" },
            "matchIndex": controller.match_index,
            "release": release(Node::ControllerId(controller.id)),
        })
    });
    // As the list of topics counts them.
    let shown = || topics.iter().filter(|topic| !is_system(topic));
    Ok(Json(json!({
        "id": cluster.cluster_id,
        "topics": shown().count(),
        "partitions": shown().map(|topic| topic.partitions.len()).sum::<usize>(),
        "brokers": brokers.collect::<Value>(),
        "controllers": controllers.collect::<Value>(),
    })))
}

pub(crate) async fn health(Caller(session): Caller) -> Reply {
    let health = session.cluster.admin().check_health(v1::CheckHealthRequest::default()).await?;
    Ok(Json(json!({"causes": health.causes.iter().map(health_cause).collect::<Value>()})))
}

pub(super) fn health_cause(cause: &v1::HealthCause) -> Value {
    json!({
        "kind": cause.kind,
        "severity": if cause.severity() == v1::HealthSeverity::Critical { "critical" } else { "warning" },
        "subject": cause.subject,
        "message": cause.message,
        "remedy": cause.remedy,
        "affected": cause.affected,
        "affectedCount": cause.affected_count,
    })
}

pub(crate) async fn shards(Caller(session): Caller) -> Reply {
    let all = session.cluster.inspector().shards().await?;
    let address = |id: &str| all.coordinators.iter().find(|one| one.id == id).map(|one| &one.grpc_address);
    let map = |kind: CoordinatorType| {
        let mut coordinators: Vec<_> =
            all.coordinators.iter().filter(|one| one.r#type() == kind).map(|one| &one.grpc_address).collect();
        // One that has restarted is there twice for a moment.
        coordinators.sort();
        coordinators.dedup();
        let shards = all.shards.iter().filter(|shard| shard.r#type() == kind).map(|shard| {
            json!({"shard": shard.index, "owner": address(&shard.owner), "successor": address(&shard.successor)})
        });
        json!({"coordinators": coordinators, "shards": shards.collect::<Value>()})
    };
    Ok(Json(json!({"transaction": map(CoordinatorType::Transaction), "group": map(CoordinatorType::Group)})))
}

pub(crate) async fn explain(
    State(shared): State<Arc<Shared>>,
    Caller(session): Caller,
    Params(Subject { kind, name }): Params<Subject>,
) -> Reply {
    let cluster = &session.cluster;
    let options =
        &semel_troubleshoot::explain::Options { server: shared.server_for_commands(), ..Default::default() };
    let explained = match kind {
        Kind::Group => Box::pin(semel_troubleshoot::explain::group(cluster, &name, options)).await,
        Kind::Queue => Box::pin(semel_troubleshoot::explain::queue(cluster, &name, options)).await,
        Kind::Topic => Box::pin(semel_troubleshoot::explain::topic(cluster, &name, options)).await,
        Kind::Txn => Box::pin(semel_troubleshoot::explain::transaction(cluster, &name, options)).await,
    };
    match explained {
        Ok(explanation) => Ok(Json(json!(explanation))),
        Err(semel_troubleshoot::explain::Error::Client(error)) => Err(error.into()),
        Err(missing) => Err(Failure::not_found(missing.to_string())),
    }
}
