//! What an id stands for, and the hashes by which it is found without parsing.

use std::collections::{BTreeMap, BTreeSet};

use md5::Md5;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::{
    Reference, SchemaType,
    subjects::{is_blank, null_as_default, to_json},
};

/// The first half of a SHA-256. A GUID cannot serve as identity, because MD5 collisions are easy to make.
pub(crate) type Fingerprint = [u8; 16];

/// A schema, with the field names of both the REST interface and the records.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Definition {
    #[serde(skip_serializing_if = "is_avro")]
    pub schema_type: SchemaType,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Box<Metadata>>,
    /// Stored and served for the clients, which run the rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Box<Value>>,
    #[serde(rename = "schema")]
    pub text: Box<str>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "BTreeSet::is_empty")]
    pub sensitive: BTreeSet<String>,
}

impl Metadata {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Definition {
    /// Stored in pins, so it must never change.
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        let head = to_json(&(self.schema_type, &self.references, &self.metadata, &self.rule_set));
        fingerprint(&[&head, &self.text])
    }

    /// The GUID of a schema whose record has none. Clients store it in records, so it must never change.
    pub(crate) fn default_guid(&self) -> Uuid {
        let mut hash = Md5::new_with_prefix(&*self.text);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.to_be_bytes());
        }
        if self.metadata.is_some() || self.rule_set.is_some() {
            hash.update(to_json(&(&self.metadata, &self.rule_set)));
        }
        Uuid::from_bytes(hash.finalize().into())
    }

    /// A hash of the set of words in the text. Two spellings of a schema nearly always share it, so it selects the few
    /// stored schemas that are worth parsing.
    pub(crate) fn vocabulary(&self) -> u64 {
        let has_comments = self.schema_type == SchemaType::Protobuf;
        let mut words: Vec<u64> = (self.text.lines())
            .map(
                |line| if has_comments { line.split_once("//").map_or(line, |(code, _)| code) } else { line },
            )
            .flat_map(|line| line.as_bytes().split(|byte| byte.is_ascii() && !byte.is_ascii_alphanumeric()))
            .filter(|word| !matches!(*word, b"" | b"type" | b"namespace"))
            .map(twox_hash::XxHash3_64::oneshot)
            .collect();
        words.sort_unstable();
        words.dedup();
        words.into_iter().fold(0, u64::wrapping_add)
    }

    /// Whether the text is a Protobuf descriptor in base64.
    pub(crate) fn is_descriptor(&self) -> bool {
        self.schema_type == SchemaType::Protobuf && !self.text.contains([';', '{'])
    }

    pub(crate) fn has_same_annotations(&self, other: &Self) -> bool {
        self.metadata == other.metadata && self.has_same_rules(other)
    }

    /// Each client has its own way to say that a part of a rule is not set.
    pub(crate) fn has_same_rules(&self, other: &Self) -> bool {
        let [ours, theirs] = [self, other].map(|one| one.rule_set.as_deref().map(without_blanks));
        ours == theirs
    }

    pub(crate) fn has_same_type_and_references(&self, other: &Self) -> bool {
        self.schema_type == other.schema_type
            && BTreeSet::from_iter(&self.references) == BTreeSet::from_iter(&other.references)
    }
}

pub(crate) fn fingerprint(parts: &[&str]) -> Fingerprint {
    let hash = parts.iter().fold(Sha256::new(), Digest::chain_update).finalize();
    std::array::from_fn(|index| hash[index])
}

fn without_blanks(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().map(without_blanks).collect(),
        Value::Object(fields) => {
            let set = fields.iter().filter(|(_, value)| !is_blank(value));
            set.map(|(name, value)| (name.clone(), without_blanks(value))).collect()
        }
        _ => value.clone(),
    }
}

fn is_avro(schema_type: &SchemaType) -> bool {
    *schema_type == SchemaType::Avro
}
