//! Automatic reassignment: its state and moves, and its pause.

use axum::Json;
use semel_client::reassign_v1::{AlterAutoReassignRequest, AutoMove};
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

pub(crate) async fn describe(Caller(session): Caller) -> Reply {
    let described = session.cluster.admin().describe_auto_reassign().await?;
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
