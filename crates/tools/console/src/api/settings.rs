//! The settings of a topic or a broker.

use axum::Json;
use semel_client::{Cluster, Resource, v1::describe_configs_response::Source};
use serde_json::{Value, json};

use crate::{error::Reply, page::given};

pub(super) async fn describe(cluster: &Cluster, resource: &Resource) -> Reply {
    let entries = cluster.admin().describe_configs(resource).await?;
    let settings = entries.iter().map(|entry| {
        let source = match entry.source() {
            Source::Topic => "topic",
            Source::Broker => "broker",
            Source::ClusterDefault => "cluster",
            Source::Static => "file",
            Source::Group => "group",
            Source::Default | Source::Unspecified => "default",
        };
        json!({
            "name": entry.name, "value": entry.value, "source": source, "readOnly": entry.read_only,
            "documentation": entry.documentation, "fileOf": given(&entry.file_of),
        })
    });
    Ok(Json(json!({"settings": settings.collect::<Value>()})))
}
