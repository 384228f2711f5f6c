//! A stream's first request, checked.

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use parking_lot::Mutex;
use semel_messaging::start::{StartAt, StartPolicy};
use semel_metadata::{
    ClusterImage,
    acl::{Operation, Resource},
};
use semel_model::{Offset, PartitionIndex, TopicId, TopicPartition};
use semel_proto::v1::{self, Error, subscription::Start};

use crate::{
    call::Call,
    error::{invalid, not_found},
    placement::unknown_topic,
};

const GROUP_ID_BYTES_MAX: usize = 1024;
const IN_FLIGHT: i32 = 1000;
pub(super) const IN_FLIGHT_RANGE: RangeInclusive<i32> = 1..=100_000;
const ACK_TIMEOUT_MS: i32 = 60_000;
const ACK_TIMEOUT_MS_RANGE: RangeInclusive<i32> = 1000..=3_600_000;

/// What a stream reads. Its topics are those that had the names when it began.
pub(super) struct Subscription {
    pub(super) group_id: String,
    pub(super) start: Mutex<StartPolicy>,
    pub(super) max_in_flight: usize,
    pub(super) ack_timeout: Duration,
    pub(super) rebalance_timeout: Duration,
    ids: BTreeMap<String, TopicId>,
    names: BTreeMap<TopicId, String>,
}

impl Subscription {
    pub(super) async fn new(call: &Call, request: v1::Subscription) -> Result<Self, Error> {
        if request.group_id.is_empty() || request.group_id.len() > GROUP_ID_BYTES_MAX {
            return Err(invalid(format!("group_id must have from 1 to {GROUP_ID_BYTES_MAX} bytes")));
        }
        if request.topics.is_empty() {
            return Err(invalid("a subscription needs a topic"));
        }
        let start = match Start::try_from(request.start) {
            Ok(Start::Unspecified | Start::Earliest) => StartAt::Earliest,
            Ok(Start::Latest) => StartAt::Latest,
            Err(_) => return Err(invalid(format!("unknown start position {}", request.start))),
        };
        let max_in_flight = bounded("max_in_flight", request.max_in_flight, IN_FLIGHT, &IN_FLIGHT_RANGE)?;
        let ack_timeout =
            bounded("ack_timeout_ms", request.ack_timeout_ms, ACK_TIMEOUT_MS, &ACK_TIMEOUT_MS_RANGE)?;
        authorize(call, &request.group_id, request.topics.iter())?;

        let has_all =
            |image: &ClusterImage| request.topics.iter().all(|name| image.topic_by_name(name).is_some());
        let image = call.image_with(has_all).await;
        let (mut ids, mut partition_counts) = (BTreeMap::new(), BTreeMap::new());
        for name in request.topics {
            let topic = image.topic_by_name(&name).ok_or_else(|| unknown_topic(&name))?;
            partition_counts.insert(topic.id, topic.partition_count());
            ids.insert(name, topic.id);
        }
        Ok(Self {
            group_id: request.group_id,
            start: Mutex::new(StartPolicy::new(start, partition_counts)),
            max_in_flight: max_in_flight as usize,
            ack_timeout: Duration::from_millis(ack_timeout.into()),
            rebalance_timeout: Duration::from_millis(ack_timeout.into()),
            names: ids.iter().map(|(name, id)| (*id, name.clone())).collect(),
            ids,
        })
    }

    /// Whether the caller may still read it all, and its topics still exist.
    pub(super) fn check(&self, call: &Call) -> Result<(), Error> {
        authorize(call, &self.group_id, self.ids.keys())?;
        let image = call.node.image();
        let deleted = self.ids.iter().find(|(_, id)| image.topic(**id).is_none());
        deleted.map_or(Ok(()), |(name, _)| Err(not_found(format!("topic {name} was deleted"))))
    }

    pub(super) fn topics(&self) -> Vec<String> {
        self.ids.keys().cloned().collect()
    }

    /// `None`: the topic is not subscribed to.
    pub(super) fn partition(&self, topic: &str, index: i32) -> Option<TopicPartition> {
        Some(TopicPartition { topic: *self.ids.get(topic)?, partition: PartitionIndex(index) })
    }

    pub(super) fn topic_of(&self, partition: TopicPartition) -> String {
        self.names.get(&partition.topic).cloned().unwrap_or_default()
    }

    pub(super) fn position(&self, of: TopicPartition, offset: Offset) -> v1::RecordPosition {
        v1::RecordPosition { topic: self.topic_of(of), partition: of.partition.get(), offset: offset.get() }
    }

    pub(super) fn received(&self, of: TopicPartition, record: v1::Record) -> v1::ReceivedRecord {
        v1::ReceivedRecord {
            position: Some(self.position(of, Offset(record.offset))),
            key: record.key,
            value: record.value,
            headers: record.headers,
            timestamp_ms: record.timestamp_ms.unwrap_or(-1),
        }
    }

    pub(super) fn assignment(&self, partitions: impl Iterator<Item = TopicPartition>) -> v1::GroupAssignment {
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        partitions.for_each(|of| topics.entry(self.topic_of(of)).or_default().push(of.partition.get()));
        let partitions =
            topics.into_iter().map(|(topic, partitions)| v1::GroupPartitions { topic, partitions });
        v1::GroupAssignment { partitions: partitions.collect() }
    }
}

/// Leaders and coordinators check as well, but not before there is something to read.
fn authorize<'a>(
    call: &Call,
    group_id: &str,
    mut topics: impl Iterator<Item = &'a String>,
) -> Result<(), Error> {
    let rights = call.rights();
    rights.require(Operation::Read, Resource::group(group_id))?;
    Ok(topics.try_for_each(|topic| rights.require(Operation::Read, Resource::topic(topic)))?)
}

pub(super) fn bounded(
    field: &str,
    given: i32,
    default: i32,
    range: &RangeInclusive<i32>,
) -> Result<u32, Error> {
    let value = if given == 0 { default } else { given };
    if !range.contains(&value) {
        return Err(invalid(format!(
            "{field} must be from {} to {}, not {given}",
            range.start(),
            range.end()
        )));
    }
    Ok(value.unsigned_abs())
}
