//! Fetch and ListOffsets.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use semel_kafka_wire::{
    ApiKey, ErrorCode, Records,
    messages::{
        FetchRequest, ListOffsetsRequest, ListOffsetsResponse,
        fetch::{FetchPartition, FetchTopic, PartitionData},
        list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
    },
};
use semel_model::{Offset, ProducerId, TopicId};

use crate::kafka_client::{Connection, Error, Target, connection::ResponseLimits};

/// The first version of Fetch, and of Produce, that identifies topics by id.
pub(crate) const TOPIC_ID_VERSION: i16 = 13;
/// The error of a partition that a response leaves out.
pub(crate) const MISSING: ErrorCode = ErrorCode::UnknownServerError;

/// An offset of a partition that can be listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The log start offset.
    Earliest,
    /// The end of what is replicated.
    HighWatermark,
    /// The end of what a `read_committed` consumer can read.
    LastStable,
    /// The end of the leader's log. A broker that ignores replica id -2 returns the high watermark.
    LogEnd,
}

/// The settings of one fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetchOptions {
    /// Whether to stop at the last stable offset and list aborted transactions.
    pub read_committed: bool,
    /// How long the broker may wait for records.
    pub max_wait: Duration,
    /// For the whole response. The first batch may exceed it.
    pub max_bytes: u32,
    /// For each partition. The first batch of the response may exceed it.
    pub partition_max_bytes: u32,
}

/// One partition of a fetch response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// Not validated. The last batch may be incomplete.
    pub batches: Bytes,
    /// Inclusive.
    pub log_start_offset: Offset,
    /// Exclusive.
    pub last_stable_offset: Offset,
    /// Exclusive.
    pub high_watermark: Offset,
    /// The producer and first offset of each aborted transaction, by ascending offset.
    pub aborted: Vec<(ProducerId, Offset)>,
    /// A quota withheld the batches. The three offsets may then be -1.
    pub is_throttled: bool,
}

impl Connection {
    /// Fetches without a session. Earlier partitions are served first, and the results are in the same order.
    pub async fn fetch(
        &mut self,
        options: FetchOptions,
        partitions: &[(Target, Offset)],
    ) -> Result<Vec<Result<Fetched, ErrorCode>>, Error> {
        let version = self.version_for(ApiKey::Fetch, partitions)?;
        let clamped = |bytes: u32| i32::try_from(bytes).unwrap_or(i32::MAX);
        let partition = |(target, offset): &(Target, Offset)| FetchPartition {
            partition: target.partition,
            current_leader_epoch: target.leader_epoch.get(),
            fetch_offset: offset.get(),
            partition_max_bytes: clamped(options.partition_max_bytes),
            ..Default::default()
        };
        let request = FetchRequest {
            max_wait_ms: options.max_wait.as_millis().try_into().unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: clamped(options.max_bytes),
            isolation_level: options.read_committed.into(),
            topics: partitions
                .chunk_by(|(a, _), (b, _)| a.topic == b.topic && a.topic_id == b.topic_id)
                .map(|run| FetchTopic {
                    topic: run[0].0.topic.clone(),
                    topic_id: run[0].0.topic_id,
                    partitions: run.iter().map(partition).collect(),
                })
                .collect(),
            ..Default::default()
        };
        let limits = ResponseLimits {
            idle_timeout: ResponseLimits::READ.idle_timeout.saturating_add(options.max_wait),
            bytes_max: ResponseLimits::READ.bytes_max.saturating_add(options.max_bytes as usize),
        };
        let response = self.send(request, version, limits).await?;
        self.throttle(response.throttle_time_ms);
        if !response.error_code.is_none() {
            return Ok(vec![Err(response.error_code); partitions.len()]);
        }
        let mut found = BTreeMap::new();
        for topic in &response.responses {
            found.extend(
                topic
                    .partitions
                    .iter()
                    .map(|data| ((topic.topic.as_str(), topic.topic_id, data.partition_index), data)),
            );
        }
        let is_throttled = response.throttle_time_ms > 0;
        let results =
            partitions.iter().map(|(target, _)| match found.get(&target.key(version >= TOPIC_ID_VERSION)) {
                Some(data) => fetched(data, is_throttled),
                // Kafka's throttled response lists no partitions.
                None if is_throttled => {
                    fetched(&PartitionData { high_watermark: -1, ..Default::default() }, true)
                }
                None => Err(MISSING),
            });
        Ok(results.collect())
    }

    /// The offsets of partitions that this broker leads, in the order of `targets`.
    pub async fn list_offsets(
        &mut self,
        targets: &[Target],
        position: Position,
    ) -> Result<Vec<Result<Offset, ErrorCode>>, Error> {
        let (request, version) = self.list_offsets_request(targets, position)?;
        let response = self.send(request, version, ResponseLimits::READ).await?;
        Ok(self.listed_offsets(targets, &response))
    }

    /// With its version.
    pub(crate) fn list_offsets_request(
        &self,
        targets: &[Target],
        position: Position,
    ) -> Result<(ListOffsetsRequest, i16), Error> {
        let version = self.version(ApiKey::ListOffsets, 2..=7)?;
        // Kafka refuses a partition that is listed twice.
        let mut topics = BTreeMap::<_, BTreeMap<_, _>>::new();
        for target in targets {
            let partition = ListOffsetsPartition {
                partition_index: target.partition,
                current_leader_epoch: target.leader_epoch.get(),
                timestamp: if position == Position::Earliest { -2 } else { -1 },
            };
            topics.entry(target.topic.as_str()).or_default().insert(target.partition, partition);
        }
        let request = ListOffsetsRequest {
            replica_id: if position == Position::LogEnd { -2 } else { -1 },
            isolation_level: (position == Position::LastStable).into(),
            topics: topics
                .into_iter()
                .map(|(name, partitions)| ListOffsetsTopic {
                    name: name.into(),
                    partitions: partitions.into_values().collect(),
                })
                .collect(),
            ..Default::default()
        };
        Ok((request, version))
    }

    pub(crate) fn listed_offsets(
        &mut self,
        targets: &[Target],
        response: &ListOffsetsResponse,
    ) -> Vec<Result<Offset, ErrorCode>> {
        self.throttle(response.throttle_time_ms);
        let mut found = BTreeMap::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                let result = match partition.error_code {
                    ErrorCode::None if partition.offset < 0 => Err(ErrorCode::OffsetNotAvailable),
                    ErrorCode::None => Ok(Offset(partition.offset)),
                    code => Err(code),
                };
                found.insert((topic.name.as_str(), TopicId::ZERO, partition.partition_index), result);
            }
        }
        targets.iter().map(|target| *found.get(&target.key(false)).unwrap_or(&Err(MISSING))).collect()
    }

    /// The version of Fetch or Produce for these partitions. Errors: one occurs twice, so its results could not be told apart.
    pub(crate) fn version_for<T>(&self, key: ApiKey, partitions: &[(Target, T)]) -> Result<i16, Error> {
        let lacks_id = partitions.iter().any(|(target, _)| target.topic_id.is_zero());
        let version = self.version(key, 5..=TOPIC_ID_VERSION - i16::from(lacks_id))?;
        let mut seen = BTreeSet::new();
        match partitions.iter().find(|(target, _)| !seen.insert(target.key(version >= TOPIC_ID_VERSION))) {
            Some((Target { topic, partition, .. }, _)) => {
                Err(Error::permanent(format!("{topic}-{partition} occurs twice in one {key} request")))
            }
            None => Ok(version),
        }
    }
}

fn fetched(data: &PartitionData, is_throttled: bool) -> Result<Fetched, ErrorCode> {
    if !data.error_code.is_none() {
        return Err(data.error_code);
    }
    let batches = if let Records::Bytes(bytes) = &data.records { bytes.clone() } else { Bytes::new() };
    // A redirection to another replica must not pass for a range without records.
    if batches.is_empty() && data.preferred_read_replica >= 0 {
        return Err(ErrorCode::ReplicaNotAvailable);
    }
    let is_throttled = is_throttled && batches.is_empty();
    if data.high_watermark < 0 && !is_throttled {
        return Err(ErrorCode::OffsetNotAvailable);
    }
    let aborted = data.aborted_transactions.iter().flatten();
    let mut aborted: Vec<_> =
        aborted.map(|one| (ProducerId(one.producer_id), Offset(one.first_offset))).collect();
    aborted.sort_unstable_by_key(|(_, first_offset)| *first_offset);
    Ok(Fetched {
        batches,
        log_start_offset: Offset(data.log_start_offset),
        last_stable_offset: Offset(data.last_stable_offset),
        high_watermark: Offset(data.high_watermark),
        aborted,
        is_throttled,
    })
}
