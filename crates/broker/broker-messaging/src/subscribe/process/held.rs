//! Records and outputs that wait for their commit.
//!
//! Each is copied, because a slow record must not keep the whole page or request that it came in.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use semel_client_core::dead_letter;
use semel_messaging::queue::Payload;
use semel_proto::v1;
use semel_record::RecordHeader;
use semel_runtime::budget::{Permit, Share};

use crate::admission::Memory;

/// The queue's bookkeeping for one record.
const ENTRY_BYTES: usize = 512;

pub(super) struct HeldRecord {
    encoded: Bytes,
    _permit: Permit,
}

#[derive(Default)]
pub(super) struct HeldOutputs {
    encoded: Bytes,
    /// Once they are decoded.
    bytes: usize,
    _permit: Option<Permit>,
    /// In place of a permit.
    _request: Option<Arc<Memory>>,
}

impl HeldRecord {
    /// `None` if the user is out of memory.
    pub(super) fn new(record: &v1::Record, share: &Share) -> Option<Self> {
        let _permit = share.try_acquire(ENTRY_BYTES + record.encoded_len())?;
        Some(Self { encoded: record.encode_to_vec().into(), _permit })
    }

    pub(super) fn get(&self) -> v1::Record {
        v1::Record::decode(self.encoded.clone()).expect("it was encoded here")
    }
}

impl HeldOutputs {
    /// `None` if the user is out of memory, unless they may keep that of their `request`.
    pub(super) fn new(
        records: Vec<v1::PublishRecord>,
        share: &Share,
        request: Option<&Arc<Memory>>,
    ) -> Option<Self> {
        if records.is_empty() {
            return Some(Self::default());
        }
        let decoded: usize =
            records.iter().map(|record| size_of_val(record) + size_of_val(&*record.headers)).sum();
        let outputs = v1::PublishRequest { records, atomic: false };
        let bytes = decoded + outputs.encoded_len();
        let _permit = share.try_acquire(bytes);
        let _request = if _permit.is_none() { Some(request?.clone()) } else { None };
        Some(Self { encoded: outputs.encode_to_vec().into(), bytes, _permit, _request })
    }

    pub(super) fn get(&self) -> Vec<v1::PublishRecord> {
        v1::PublishRequest::decode(self.encoded.clone()).expect("they were encoded here").records
    }
}

impl Payload for HeldRecord {
    fn bytes(&self) -> usize {
        self.encoded.len()
    }
}

impl Payload for HeldOutputs {
    fn bytes(&self) -> usize {
        self.bytes
    }
}

/// A record's copy for a dead-letter `topic`.
pub(super) fn dead_letter(topic: &str, record: v1::Record, added: dead_letter::Headers) -> v1::PublishRecord {
    let own =
        record.headers.into_iter().map(|v1::Header { key, value }| RecordHeader { key: key.into(), value });
    let mut headers = own.collect();
    added.append_to(&mut headers);
    let header =
        |RecordHeader { key, value }| v1::Header { key: String::from_utf8_lossy(&key).into_owned(), value };
    v1::PublishRecord {
        topic: topic.to_owned(),
        key: record.key,
        value: record.value,
        headers: headers.into_iter().map(header).collect(),
        ..Default::default()
    }
}
