//! Writing one record.

use axum::Json;
use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use bytes::Bytes;
use semel_client::{Header, NewRecord, PartitionIndex, ProducerConfig, ProducerRecord};
use serde::Deserialize;
use serde_json::json;

use crate::{
    error::{Failure, Reply, Result},
    extract::{Body, Caller},
    state::CALL_TIMEOUT,
};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Produce {
    topic: String,
    partition: Option<i32>,
    key: Option<Input>,
    value: Option<Input>,
    #[serde(default)]
    headers: Vec<InputHeader>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct InputHeader {
    key: String,
    value: Option<Input>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Input {
    Text(String),
    Base64(String),
}

pub(crate) async fn one(Caller(session): Caller, Body(given): Body<Produce>) -> Reply {
    let header = |header: InputHeader| Ok(Header { key: header.key.into(), value: bytes(header.value)? });
    let record = NewRecord {
        key: bytes(given.key)?,
        value: bytes(given.value)?,
        headers: given.headers.into_iter().map(header).collect::<Result<_>>()?,
        timestamp: None,
    };
    let config = ProducerConfig {
        max_block: CALL_TIMEOUT,
        delivery_timeout: CALL_TIMEOUT,
        ..ProducerConfig::default()
    };
    let producer = session.cluster.producer(config).await?;
    let record = ProducerRecord { partition: given.partition.map(PartitionIndex), ..record.to(&given.topic) };
    let appended = producer.send(record).await?.await?;
    Ok(Json(
        json!({"partition": appended.partition.get(), "offset": appended.offset.map(|offset| offset.get())}),
    ))
}

fn bytes(input: Option<Input>) -> Result<Option<Bytes>> {
    match input {
        None => Ok(None),
        Some(Input::Text(text)) => Ok(Some(text.into())),
        Some(Input::Base64(text)) => match BASE64.decode(text.trim()) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(Failure::bad_request(format!("invalid base64: {error}"))),
        },
    }
}
