//! The keys and values of `_schemas`.
//!
//! Semel's own two kinds of record have the type `NOOP`, which other registries pass over.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::{
    Reference, SchemaType,
    subjects::{
        Subject,
        definition::{Definition, Fingerprint, Metadata},
        is_blank, null_as_default, split_context, to_json,
    },
};

const HIGHEST_ID: &str = "semel.highest-id";
const PIN_PREFIX: &str = "semel.id:";

/// A record of `_schemas`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The key, in JSON.
    pub key: Vec<u8>,
    /// The value in JSON, or `None` for a tombstone.
    pub value: Option<Vec<u8>>,
}

/// What a key means. Registries spell the same key in different ways.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RecordKey {
    Version(Subject, i32),
    Config(Option<Subject>),
    Mode(Option<Subject>),
    DeleteSubject(Subject),
    ClearSubject(Option<Subject>),
    HighestId,
    /// Binds an id to a schema for ever. The fingerprint is in the key, so no other pin can replace this one.
    Pin(i32, Fingerprint),
    Noop,
}

#[derive(Deserialize)]
pub(super) struct KeyFields {
    pub keytype: String,
    pub subject: Option<String>,
    version: Option<i32>,
    /// Redpanda's: the offset that the writer expected, and the writer.
    pub seq: Option<i64>,
    pub node: Option<i64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct VersionValue {
    pub id: i32,
    pub guid: Option<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    pub deleted: bool,
    schema: Box<str>,
    schema_type: Option<SchemaType>,
    references: Option<Vec<Reference>>,
    metadata: Option<Box<Metadata>>,
    rule_set: Option<Box<Value>>,
}

/// A version, as it is written to a record or a response.
#[derive(Serialize)]
pub(crate) struct VersionJson<'a> {
    pub subject: &'a str,
    pub version: i32,
    pub id: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    #[serde(flatten)]
    pub definition: &'a Definition,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ts: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<bool>,
}

impl Record {
    /// The new highest id, if this is the record that stores it. Every batch that raises it ends with that record.
    pub fn highest_id(&self) -> Option<i32> {
        self.value.as_deref().filter(|_| self.key == RecordKey::HighestId.encode("")).and_then(salvage_id)
    }

    pub(crate) fn new(prefix: &str, key: &RecordKey, value: &impl Serialize) -> Self {
        Self { key: key.encode(prefix), value: Some(to_json(value).into_bytes()) }
    }

    pub(crate) fn size(&self) -> usize {
        const FRAMING_BYTES: usize = 20;
        FRAMING_BYTES + self.key.len() + self.value.as_ref().map_or(0, Vec::len)
    }
}

impl RecordKey {
    /// In the context with this prefix.
    pub(super) fn encode(&self, prefix: &str) -> Vec<u8> {
        let prefix = if *self == Self::HighestId { "" } else { prefix };
        let plain = |keytype: &str, subject: Option<&str>| {
            let subject =
                Some([prefix, subject.unwrap_or_default()].concat()).filter(|name| !name.is_empty());
            format!(r#"{{"keytype":"{keytype}","subject":{},"magic":0}}"#, to_json(&subject))
        };
        let text = match self {
            Self::Version(subject, version) => {
                let subject = to_json(&[prefix, subject].concat());
                format!(r#"{{"keytype":"SCHEMA","subject":{subject},"version":{version},"magic":1}}"#)
            }
            Self::Config(subject) => plain("CONFIG", subject.as_deref()),
            Self::Mode(subject) => plain("MODE", subject.as_deref()),
            Self::DeleteSubject(subject) => plain("DELETE_SUBJECT", Some(subject)),
            Self::ClearSubject(subject) => plain("CLEAR_SUBJECT", subject.as_deref()),
            Self::HighestId => plain("NOOP", Some(HIGHEST_ID)),
            Self::Pin(id, hash) => {
                plain("NOOP", Some(&format!("{PIN_PREFIX}{id}:{}", Uuid::from_bytes(*hash).simple())))
            }
            Self::Noop => plain("NOOP", None),
        };
        text.into_bytes()
    }
}

impl KeyFields {
    /// Removes the context from the subject, and returns its prefix.
    pub(super) fn take_context(&mut self) -> String {
        let Some(subject) = self.subject.take() else { return String::new() };
        let (prefix, name) = split_context(&subject);
        self.subject = Some(name.to_owned());
        prefix.to_owned()
    }

    pub(super) fn meaning(&self) -> Option<RecordKey> {
        let name = self.subject.as_deref().filter(|name| !name.is_empty());
        let subject = name.map(Subject::from);
        Some(match &*self.keytype {
            "SCHEMA" => RecordKey::Version(subject?, self.version.filter(|version| *version > 0)?),
            "CONFIG" => RecordKey::Config(subject),
            "MODE" => RecordKey::Mode(subject),
            "DELETE_SUBJECT" => RecordKey::DeleteSubject(subject?),
            "CLEAR_SUBJECT" => RecordKey::ClearSubject(subject),
            "NOOP" if name == Some(HIGHEST_ID) => RecordKey::HighestId,
            "NOOP" => name.and_then(parse_pin).unwrap_or(RecordKey::Noop),
            // A context exists as long as it has anything.
            "CONTEXT" => RecordKey::Noop,
            _ => return None,
        })
    }
}

impl VersionValue {
    pub(super) fn into_definition(self) -> Definition {
        Definition {
            schema_type: self.schema_type.unwrap_or_default(),
            references: self.references.unwrap_or_default(),
            metadata: self.metadata.filter(|metadata| !metadata.is_empty()),
            rule_set: self.rule_set.filter(|rules| !is_blank(rules)),
            text: self.schema,
        }
    }
}

/// The id in a value that may not even be JSON.
pub(super) fn salvage_id(value: &[u8]) -> Option<i32> {
    String::from_utf8_lossy(value).split("\"id\"").skip(1).find_map(|rest| {
        let rest = rest.trim_start().strip_prefix(':')?.trim_start();
        rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
    })
}

fn parse_pin(name: &str) -> Option<RecordKey> {
    let (id, hash) = name.strip_prefix(PIN_PREFIX)?.split_once(':')?;
    Some(RecordKey::Pin(id.parse().ok()?, Uuid::try_parse(hash).ok()?.into_bytes()))
}
