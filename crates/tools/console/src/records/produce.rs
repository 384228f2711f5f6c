//! Writing one record.

use std::sync::Arc;

use axum::{Json, extract::State};
use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use bytes::Bytes;
use semel_client::{Header, NewRecord, PartitionIndex, ProducerConfig, ProducerRecord};
use semel_registry_client::{Encoder, SchemaChoice, Version};
use semel_runtime::off_worker_if;
use serde::Deserialize;
use serde_json::json;

use crate::{
    auth::Session,
    error::{Failure, Reply, Result},
    extract::{Body, Caller},
    schemas::access,
    state::{CALL_TIMEOUT, Shared},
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
#[serde(rename_all = "lowercase", deny_unknown_fields)]
enum Input {
    Text(String),
    Base64(String),
    /// JSON to encode with a subject's latest version.
    Schema {
        subject: String,
        message: Option<String>,
        json: String,
    },
}

pub(crate) async fn one(
    State(shared): State<Arc<Shared>>,
    Caller(session): Caller,
    Body(given): Body<Produce>,
) -> Reply {
    let header = |header: InputHeader| Ok(Header { key: header.key.into(), value: bytes(header.value)? });
    let record = NewRecord {
        key: Box::pin(encoded(&shared, &session, "key", given.key)).await?,
        value: Box::pin(encoded(&shared, &session, "value", given.value)).await?,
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

async fn encoded(
    shared: &Shared,
    session: &Session,
    part: &str,
    input: Option<Input>,
) -> Result<Option<Bytes>> {
    let Some(Input::Schema { subject, message, json }) = input else { return bytes(input) };
    let registry = access::registry(shared, session).await?;
    let choice = SchemaChoice::Subject(subject.clone(), Version::Latest);
    let encoder = Encoder::new(&registry, &choice, message.as_deref()).await?;
    match off_worker_if(true, || encoder.encode(&json)) {
        Ok(bytes) => Ok(Some(bytes.into())),
        Err(error) => Err(Failure::bad_request(format!("the {part} does not match {subject}: {error}"))),
    }
}

fn bytes(input: Option<Input>) -> Result<Option<Bytes>> {
    match input {
        None => Ok(None),
        Some(Input::Schema { .. }) => Err(Failure::bad_request("a header cannot have a schema")),
        Some(Input::Text(text)) => Ok(Some(text.into())),
        Some(Input::Base64(text)) => match BASE64.decode(text.trim()) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(Failure::bad_request(format!("invalid base64: {error}"))),
        },
    }
}
