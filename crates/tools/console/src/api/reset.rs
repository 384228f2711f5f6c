//! Resetting a group's offsets: first a preview, then exactly the offsets that it has shown.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Json, extract::State, http::StatusCode};
use semel_client::{Cluster, GroupPosition, Offset, PartitionIndex};
use serde::Deserialize;
use serde_json::{Value, json};

use super::groups::inspect;
use crate::{
    error::{Failure, Reply, Result},
    extract::{Body, Caller},
    records::position::{Logs, Position},
    state::Shared,
};

/// The partitions of one reset.
const PARTITIONS_MAX: usize = 20_000;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Reset {
    id: String,
    topic: String,
    preview: bool,
    to: Option<String>,
    #[serde(default)]
    partitions: Vec<i32>,
    #[serde(default)]
    offsets: Vec<Target>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Target {
    partition: i32,
    offset: i64,
}

pub(crate) async fn offsets(
    State(shared): State<Arc<Shared>>,
    Caller(session): Caller,
    Body(reset): Body<Reset>,
) -> Reply {
    if !reset.preview {
        shared.allow_change()?;
    }
    let cluster = &session.cluster;
    let group = inspect(cluster, &reset.id).await?;
    if group.r#type == "share" {
        return Err(Failure::bad_request(
            "the console cannot reset a share group: use kafka-share-groups.sh",
        ));
    }
    let after = match &reset.to {
        Some(to) if reset.preview => preview(cluster, &reset, to.parse()?).await?,
        None if !reset.preview && !reset.offsets.is_empty() => apply(cluster, &reset, group.members).await?,
        _ => {
            return Err(Failure::bad_request(
                "a preview requires `to`, and a reset requires the `offsets` returned by its preview",
            ));
        }
    };
    let before: BTreeMap<_, _> = group
        .positions
        .iter()
        .filter(|one| one.topic == reset.topic)
        .map(|one| (one.partition, one.offset))
        .collect();
    let changes = after.iter().map(
        |(partition, after)| json!({"partition": partition, "before": before.get(partition), "after": after}),
    );
    Ok(Json(json!({"changes": changes.collect::<Value>(), "applied": !reset.preview})))
}

/// An offset outside a log becomes the nearest inside it, as with Kafka's tool.
async fn preview(cluster: &Cluster, reset: &Reset, to: Position) -> Result<BTreeMap<i32, i64>> {
    let logs =
        Logs::inspect(cluster, &reset.topic, &reset.partitions, PARTITIONS_MAX).await?.complete()?.available;
    let found = to.resolve(cluster, &logs).await?;
    Ok(logs
        .iter()
        .map(|log| (log.partition, found[&log.partition].min(log.high_watermark).max(log.log_start_offset)))
        .collect())
}

async fn apply(cluster: &Cluster, reset: &Reset, members: i32) -> Result<BTreeMap<i32, i64>> {
    if members > 0 {
        let message =
            format!("group {} has active members: stop them before you reset its offsets", reset.id);
        return Err(Failure::new(StatusCode::CONFLICT, "NON_EMPTY_GROUP", message));
    }
    if reset.offsets.iter().any(|target| target.offset < 0) {
        return Err(Failure::bad_request("an offset must not be negative"));
    }
    let after: BTreeMap<_, _> =
        reset.offsets.iter().map(|target| (target.partition, target.offset)).collect();
    let positions: Vec<_> = after
        .iter()
        .map(|(partition, offset)| {
            GroupPosition::new(&reset.topic, PartitionIndex(*partition), Offset(*offset))
        })
        .collect();
    cluster.group(&reset.id).commit(&positions).await?;
    Ok(after)
}
