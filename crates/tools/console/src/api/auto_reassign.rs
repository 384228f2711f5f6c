//! Automatic reassignment: its state and moves, and its pause.

use axum::Json;
use semel_client::{
    reassign_v1::{AlterAutoReassignRequest, AutoMove},
    v1::ErrorCode,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    error::Reply,
    extract::{Body, Caller},
};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Pause {
    paused: bool,
}

/// `null` for a cluster of an earlier release.
pub(crate) async fn describe(Caller(session): Caller) -> Reply {
    let described = match session.cluster.admin().describe_auto_reassign().await {
        Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => return Ok(Json(Value::Null)),
        described => described?,
    };
    let one = |AutoMove { topic, partition, goal, from, to }: &AutoMove| json!({"topic": topic, "partition": partition, "goal": goal, "from": from, "to": to});
    Ok(Json(json!({
        "state": described.state,
        "reasons": described.reasons,
        "balances": described.balances,
        "bytesPerSecond": described.rate,
        "drainedBrokers": described.drained_brokers,
        "moves": described.moves.iter().map(one).collect::<Value>(),
    })))
}

pub(crate) async fn pause(Caller(session): Caller, Body(Pause { paused }): Body<Pause>) -> Reply {
    let request = AlterAutoReassignRequest { paused: Some(paused), ..Default::default() };
    session.cluster.admin().alter_auto_reassign(&request).await?;
    Ok(Json(json!({})))
}
