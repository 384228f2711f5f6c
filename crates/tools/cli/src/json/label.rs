//! How a line of JSON marks a key or value as decoded: `"value_schema":{"id":1,"type":"AVRO"}`.

use semel_registry_client::Decoded;
use semel_schema::{SchemaType, frame::SchemaId};
use serde::{Deserialize, Serialize};

/// The schema of a decoded key or value.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SchemaLabel {
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    guid: Option<String>,
    #[serde(rename = "type")]
    pub(crate) schema_type: Option<SchemaType>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<String>,
}

/// What is printed for a key or value.
pub(crate) enum Content {
    Stored,
    Decoded(Decoded),
    /// The stored bytes, and why they could not be decoded.
    Undecodable(String),
}

/// When a key or value of the input is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encode {
    Never,
    /// If its line names a schema.
    IfLabelled,
    /// Unless `consume` printed it as stored.
    UnlessConsumed,
    Always,
}

/// What the bytes of a key or value of the input are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// The bytes to store.
    Stored,
    /// JSON that is still to be encoded.
    Json(Option<SchemaLabel>),
}

impl SchemaLabel {
    pub(super) fn new(decoded: &Decoded) -> Self {
        let (id, guid) = match decoded.id {
            SchemaId::Id(id) => (Some(id), None),
            SchemaId::Guid(guid) => (None, Some(guid.to_string())),
        };
        Self { id, guid, schema_type: Some(decoded.schema_type), message: decoded.message.clone() }
    }

    pub(crate) fn schema_id(&self) -> Option<SchemaId> {
        match (self.id, &self.guid) {
            (Some(id), None) => Some(SchemaId::Id(id)),
            (None, Some(guid)) => guid.parse().ok().map(SchemaId::Guid),
            _ => None,
        }
    }
}
