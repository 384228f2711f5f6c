//! Checks a caller's records, and puts each into a partition.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use semel_broker_ops::{Refused, TopicRef};
use semel_client_core::producer::{Sticky, murmur2, partition_for_key};
use semel_env::{Clock as _, Entropy as _, RealEntropy};
use semel_metadata::{
    ClusterImage, Topic,
    acl::{Operation, Resource},
    keys::KeyCheck,
};
use semel_model::{PartitionIndex, Timestamp, TopicName, TopicPartition};
use semel_proto::{
    error::reason,
    keys_v1::HashedKey,
    v1::{self, Error, ErrorCode},
};
use semel_record::{
    RecordHeader,
    idempotency::{HeaderError, IDEMPOTENCY_KEY, KEY_BYTES_MAX, is_key_name},
};
use tokio::time::Instant;

use crate::{
    call::{Call, retry},
    error::{invalid, not_found},
};

/// Bytes of records in one batch, unless one record has more: well within the default of `max.message.bytes`.
pub(crate) const BATCH_BYTES: usize = 512 << 10;
/// The name under which an input's idempotency key is plain data.
const ORIGINAL_KEY: &str = "semel.original.idempotency-key";
/// The most that the encoding adds to a record, and to each of its headers.
const OVERHEAD_BYTES: usize = 32;

/// Why a record is written.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    Publish,
    /// It often has its input's headers, and a key among them would drop or refuse it.
    Output,
}

/// A caller's record that is well-formed.
#[derive(Debug)]
pub(crate) struct NewRecord {
    /// Its place in the caller's request.
    pub(crate) index: usize,
    topic: String,
    partition: Option<PartitionIndex>,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<RecordHeader>,
    pub(crate) timestamp: Timestamp,
    /// Whether it has an idempotency key that its topic must check.
    pub(crate) is_idempotent: bool,
    /// Whether the caller has named its partition.
    pub(crate) is_pinned: bool,
    purpose: Purpose,
}

/// The records for one partition, in order.
pub(crate) struct PartitionRecords {
    pub(crate) topic: TopicName,
    pub(crate) partition: TopicPartition,
    /// Of its topic, before they were placed.
    pub(crate) partition_count: usize,
    pub(crate) records: Vec<NewRecord>,
}

impl PartitionRecords {
    /// Whether they are sent as a single batch, which a partition stores whole or not at all.
    pub(crate) fn fit_one_batch(&self) -> bool {
        self.records.iter().map(NewRecord::size).sum::<usize>() <= BATCH_BYTES
    }
}

/// Checks the form of a request's records. Errors: INVALID_REQUEST, INVALID_RECORD.
pub(crate) fn check(
    call: &Call,
    records: Vec<v1::PublishRecord>,
    purpose: Purpose,
) -> Result<Vec<NewRecord>, Error> {
    let _timed = call.node.ops.quotas.time(&call.context);
    let now = call.node.clock.now();
    let mut topic = String::new();
    let check = |(index, record): (usize, v1::PublishRecord)| {
        topic.clone_from(&record.topic);
        NewRecord::new(index, record, purpose, now).map_err(|error| refuse(call, &topic, index, error))
    };
    records.into_iter().enumerate().map(check).collect()
}

/// Sorts records by partition. Nothing is written unless the caller may write all of them.
pub(crate) async fn place(
    call: &Call,
    mut records: Vec<NewRecord>,
    deadline: Instant,
) -> Result<Vec<PartitionRecords>, Error> {
    let rights = call.rights();
    let named: BTreeSet<_> = records.iter().map(|record| (&*record.topic, record.partition)).collect();
    for (topic, _) in &named {
        rights.require(Operation::Write, Resource::topic(topic))?;
    }
    let has_all =
        |image: &ClusterImage| named.iter().all(|(topic, partition)| find(image, topic, *partition).is_ok());
    let image = call.image_with(has_all).await;

    let mut sticky = BTreeMap::new();
    let mut partitions = BTreeMap::new();
    let mut checking = BTreeMap::new();
    let keyed =
        records.iter().filter(|record| record.is_idempotent && matches!(record.purpose, Purpose::Output));
    let with_keyed_outputs: BTreeSet<_> =
        keyed.filter_map(|record| Some(image.topic_by_name(&record.topic)?.id)).collect();
    for record in &mut records {
        let topic =
            record.topic_in(&image).map_err(|error| refuse(call, &record.topic, record.index, error))?;
        if !record.is_idempotent && record.headers.iter().any(is_key) {
            let check =
                *checking.entry(topic.id).or_insert_with(|| call.node.ops.cluster.key_check(&image, topic));
            // An output's header stays as it is, unless a leader would take it for a key.
            let acts = match record.purpose {
                Purpose::Publish => check.accepts_keys(),
                Purpose::Output => check == KeyCheck::All || with_keyed_outputs.contains(&topic.id),
            };
            if acts {
                record
                    .settle_key_header()
                    .map_err(|error| refuse(call, &record.topic, record.index, error))?;
            }
        }
    }
    let earlier = image;
    let later = follow_moved_keys(call, &earlier, &mut records, deadline).await?.then(|| call.node.image());
    let image = later.as_ref().unwrap_or(&earlier);
    let mut last: Option<&Topic> = None;
    for record in records {
        // In the same image every record was checked above.
        let topic = match last.filter(|last| later.is_none() && last.name.as_str() == record.topic) {
            Some(topic) => topic,
            None => {
                record.topic_in(image).map_err(|error| refuse(call, &record.topic, record.index, error))?
            }
        };
        last = Some(topic);
        let index = record.own_partition(topic.partitions.len()).unwrap_or_else(|| {
            let (sticky, led) =
                sticky.entry(topic.id).or_insert_with(|| (Sticky::new(RealEntropy.next_u64()), led(topic)));
            sticky.place(record.size(), BATCH_BYTES, led, topic.partitions.len())
        });
        let partition = TopicPartition { topic: topic.id, partition: index };
        let empty = || PartitionRecords {
            topic: topic.name.clone(),
            partition,
            partition_count: earlier.topic(topic.id).unwrap_or(topic).partitions.len(),
            records: Vec::new(),
        };
        partitions.entry(partition).or_insert_with(empty).records.push(record);
    }
    Ok(partitions.into_values().collect())
}

/// Names the partitions of records whose idempotency keys may be from before partitions were added. Returns whether there were any.
async fn follow_moved_keys(
    call: &Call,
    image: &ClusterImage,
    records: &mut [NewRecord],
    deadline: Instant,
) -> Result<bool, Error> {
    let ops = &call.node.ops.records;
    let mut topics = BTreeMap::new();
    for record in records.iter_mut().filter(|record| record.partition.is_none()) {
        let Some(key) = record.idempotency_key() else { continue };
        let topic = record.topic_in(image)?;
        let if_moved =
            || (!ops.former_partition_counts(image, topic).is_empty()).then(|| (Vec::new(), Vec::new()));
        if let Some((keys, partitions)) = topics.entry(topic.name.as_str()).or_insert_with(if_moved) {
            keys.push(HashedKey {
                idempotency_key: key.clone(),
                hash: murmur2(record.key.as_ref().unwrap_or(key)),
            });
            partitions.push(&mut record.partition);
        }
    }
    let has_any = topics.values().any(Option::is_some);
    for (topic, moved) in topics {
        let Some((keys, partitions)) = moved else { continue };
        let ask = || async {
            ops.place_keys(&call.context, topic, &keys).await.map_err(|failure| failure.to_grpc())
        };
        let placed = retry(deadline, ask).await?.partitions;
        partitions
            .into_iter()
            .zip(placed)
            .for_each(|(partition, index)| *partition = Some(PartitionIndex(index)));
    }
    Ok(has_any)
}

impl NewRecord {
    fn new(index: usize, record: v1::PublishRecord, purpose: Purpose, now: Timestamp) -> Result<Self, Error> {
        if record.topic.is_empty() {
            return Err(invalid("it has no topic"));
        }
        if record.partition.is_some_and(i32::is_negative) || record.timestamp_ms.is_some_and(i64::is_negative)
        {
            return Err(invalid("partition and timestamp_ms cannot be negative"));
        }
        if record.idempotency_key.len() > KEY_BYTES_MAX {
            let why = format!("the idempotency key has more than {KEY_BYTES_MAX} bytes");
            return Err(refusal(reason::IDEMPOTENCY_KEY_INVALID, &why));
        }
        let header = |v1::Header { key, value }| RecordHeader { key: key.into(), value };
        let mut headers: Vec<_> = record.headers.into_iter().map(header).collect();
        let is_idempotent = !record.idempotency_key.is_empty();
        if is_idempotent {
            match purpose {
                Purpose::Publish => headers.retain(|header| !is_key(header)),
                Purpose::Output => set_keys_aside(&mut headers),
            }
            headers.push(RecordHeader {
                key: IDEMPOTENCY_KEY.into(),
                value: Some(record.idempotency_key.into()),
            });
        }
        Ok(Self {
            index,
            topic: record.topic,
            partition: record.partition.map(PartitionIndex),
            key: bytes_or_text("key", record.key, record.key_text)?,
            value: bytes_or_text("value", record.value, record.value_text)?,
            headers,
            timestamp: record.timestamp_ms.map_or(now, Timestamp),
            is_idempotent,
            is_pinned: record.partition.is_some(),
            purpose,
        })
    }

    /// Prepares a record that has its key only as a header for a topic that checks keys.
    fn settle_key_header(&mut self) -> Result<(), Error> {
        if matches!(self.purpose, Purpose::Output) {
            set_keys_aside(&mut self.headers);
        }
        let mut keys = self.headers.iter().filter(|header| is_key(header));
        let length = keys.next().map(|header| header.value.as_ref().map_or(0, Bytes::len));
        let error = match length {
            _ if keys.next().is_some() => HeaderError::RepeatedKey,
            Some(0) => HeaderError::EmptyKey,
            Some(length) if length > KEY_BYTES_MAX => HeaderError::KeyTooLong(length),
            length => {
                self.is_idempotent = length.is_some();
                return Ok(());
            }
        };
        Err(refusal(reason::IDEMPOTENCY_KEY_INVALID, &error.to_string()))
    }

    /// No less than its bytes in a batch.
    pub(crate) fn size(&self) -> usize {
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers =
            self.headers.iter().map(|header| OVERHEAD_BYTES + header.key.len() + len(&header.value));
        OVERHEAD_BYTES + len(&self.key) + len(&self.value) + headers.sum::<usize>()
    }

    fn topic_in<'a>(&self, image: &'a ClusterImage) -> Result<&'a Topic, Error> {
        find(image, &self.topic, self.partition)
    }

    fn idempotency_key(&self) -> Option<&Bytes> {
        self.headers.iter().find(|header| is_key(header))?.value.as_ref()
    }

    /// The partition that it names, or that of its key, or that of its idempotency key.
    fn own_partition(&self, partitions: usize) -> Option<PartitionIndex> {
        let by_key =
            || Some(partition_for_key(self.key.as_ref().or_else(|| self.idempotency_key())?, partitions));
        self.partition.or_else(by_key)
    }
}

fn is_key(header: &RecordHeader) -> bool {
    is_key_name(&header.key)
}

fn set_keys_aside(headers: &mut [RecordHeader]) {
    headers.iter_mut().filter(|header| is_key(header)).for_each(|header| header.key = ORIGINAL_KEY.into());
}

fn bytes_or_text(field: &str, bytes: Option<Bytes>, text: Option<String>) -> Result<Option<Bytes>, Error> {
    match (bytes, text) {
        (Some(_), Some(_)) => Err(invalid(format!("it has both {field} and {field}_text"))),
        (bytes, text) => Ok(bytes.or(text.map(Bytes::from))),
    }
}

fn find<'a>(
    image: &'a ClusterImage,
    name: &str,
    partition: Option<PartitionIndex>,
) -> Result<&'a Topic, Error> {
    let topic = image.topic_by_name(name).ok_or_else(|| unknown_topic(name))?;
    match partition {
        Some(index) if topic.partition(index).is_none() => {
            Err(not_found(format!("topic {name} has no partition {index}")))
        }
        _ => Ok(topic),
    }
}

/// The partitions that have a leader.
fn led(topic: &Topic) -> Vec<i32> {
    topic.iter().filter(|(_, state)| state.leader.is_some()).map(|(of, _)| of.partition.get()).collect()
}

/// A status travels in a header, so a name that no topic can have is not repeated whole.
pub(crate) fn unknown_topic(name: &str) -> Error {
    not_found(format!("there is no topic {:?}", &name[..name.floor_char_boundary(255)]))
}

fn refusal(reason: &str, why: &str) -> Error {
    Error { reason: reason.to_owned(), ..Error::new(ErrorCode::InvalidRecord, format!("{reason}: {why}")) }
}

/// These records never reach a partition's leader, so their refusal is recorded here for `semel explain`.
fn refuse(call: &Call, topic: &str, index: usize, error: Error) -> Error {
    call.node.ops.records.note_refused(
        &call.context,
        Refused::Write(None),
        (TopicRef::Name(topic), -1),
        error.clone(),
    );
    blame(index, error)
}

fn blame(index: usize, error: Error) -> Error {
    let record_indexes = i32::try_from(index).into_iter().collect();
    Error { message: format!("record {index}: {}", error.message), record_indexes, ..error }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(record: v1::PublishRecord) -> Result<NewRecord, Error> {
        NewRecord::new(
            0,
            v1::PublishRecord { topic: "orders".into(), ..record },
            Purpose::Publish,
            Timestamp(1),
        )
    }

    fn header(value: &'static str) -> Vec<v1::Header> {
        vec![v1::Header { key: IDEMPOTENCY_KEY.into(), value: Some(value.into()) }]
    }

    #[test]
    fn a_named_partition_wins_over_the_key_and_that_over_the_idempotency_key() {
        let place = |record| checked(record).unwrap().own_partition(1000);
        let of = |key: &str| Some(partition_for_key(key.as_bytes(), 1000));
        let mut record = v1::PublishRecord::default();
        assert_eq!(place(record.clone()), None);
        record.headers = header("copied");
        assert_eq!(place(record.clone()), of("copied"));
        record.idempotency_key = "order-123".into();
        assert_eq!(place(record.clone()), of("order-123"));
        record.key_text = Some(String::new());
        assert_eq!(place(record.clone()), of(""));
        record.partition = Some(7);
        assert_eq!(place(record), Some(PartitionIndex(7)));
    }

    #[test]
    fn the_field_replaces_a_copied_header() {
        let record =
            v1::PublishRecord { headers: header("in"), idempotency_key: "out".into(), ..Default::default() };
        let values: Vec<_> =
            checked(record).unwrap().headers.into_iter().map(|header| header.value).collect();
        assert_eq!(values, [Some("out".into())]);
    }

    #[test]
    fn a_key_in_a_header_is_checked_as_the_field_is() {
        let settle =
            |headers| checked(v1::PublishRecord { headers, ..Default::default() })?.settle_key_header();
        let with = |value| vec![v1::Header { key: IDEMPOTENCY_KEY.into(), value }];
        assert_eq!(settle(with(Some(vec![0; 256].into()))), Ok(()));
        for headers in
            [with(None), header(""), with(Some(vec![0; 257].into())), [header("a"), header("a")].concat()]
        {
            assert_eq!(settle(headers).unwrap_err().reason, reason::IDEMPOTENCY_KEY_INVALID);
        }
    }

    #[test]
    fn a_malformed_record_is_refused() {
        let none = v1::PublishRecord::default;
        assert!(checked(v1::PublishRecord { idempotency_key: "k".repeat(256), ..none() }).is_ok());
        for record in [
            v1::PublishRecord { idempotency_key: "k".repeat(257), ..none() },
            v1::PublishRecord { value: Some("a".into()), value_text: Some("a".into()), ..none() },
            v1::PublishRecord { partition: Some(-1), ..none() },
            v1::PublishRecord { timestamp_ms: Some(-1), ..none() },
        ] {
            assert!(checked(record.clone()).is_err(), "{record:?}");
        }
    }
}
