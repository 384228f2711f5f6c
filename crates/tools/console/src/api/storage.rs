//! The object store, backups and tiered topics. The console only shows them.

use axum::Json;
use semel_client::storage_v1::{BackupCut, PartitionTiering, TopicTiering};
use serde_json::{Value, json};

use super::cluster::health_cause;
use crate::{
    error::Reply,
    extract::{Caller, Params},
    page::{Paging, given},
};

pub(crate) async fn describe(Caller(session): Caller) -> Reply {
    let (store, newest_cut_bytes) = session.cluster.admin().describe_object_store().await?;
    let cut =
        |cut: &BackupCut| json!({"number": cut.number.to_string(), "time": cut.time_ms, "ageMs": cut.age_ms});
    Ok(Json(json!({
        "configured": store.configured,
        "url": given(&store.url),
        "tieredBytes": store.tiered_bytes,
        "backupIntervalMs": store.backup_interval_ms,
        "backupRetentionMs": store.backup_retention_ms,
        "cuts": store.cuts.iter().map(cut).collect::<Value>(),
        "newestCutBytes": newest_cut_bytes,
        "cutCount": store.cut_count,
        "oldestCut": store.oldest_cut.as_ref().map(cut),
        "listError": given(&store.list_error),
        "problems": store.problems.iter().map(health_cause).collect::<Value>(),
    })))
}

pub(crate) async fn topics(Caller(session): Caller, Params(paging): Params<Paging>) -> Reply {
    let row = |topic: &TopicTiering| {
        let offsets =
            topic.partitions.iter().map(|one| one.end_offset - one.start_offset).fold(0, i64::saturating_add);
        json!({"name": topic.name, "partitions": topic.partitions.len(), "offsets": offsets, "sizeBytes": size(topic)})
    };
    Ok(Json(paging.of(session.cluster.admin().tiered_topics(&[]).await?, |topic| &topic.name, row)))
}

pub(super) fn size(topic: &TopicTiering) -> u64 {
    topic.partitions.iter().map(|one| one.size_bytes).sum()
}

pub(super) fn partition(one: &PartitionTiering) -> Value {
    json!({
        "startOffset": one.start_offset, "endOffset": one.end_offset, "sizeBytes": one.size_bytes,
        "localStartOffset": one.local_start_offset,
    })
}
