//! Sends placed records to their leaders, as batches with a producer id and sequences, so that repeating one is safe.

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
pub(crate) use semel_messaging::error::Effects;
use semel_messaging::publish::Batching;
use semel_model::{ProducerEpoch, ProducerId, Sequence};
use semel_proto::v1::{self, Error, ErrorCode, produce_request::Payload};
use semel_record::{BatchBuilder, BatchError, BatchHeader};
use tokio::time::Instant;

use crate::{
    call::{Call, retry_if},
    error::{classify, counted},
    placement::{BATCH_BYTES, NewRecord, PartitionRecords},
    shares::principal,
};

/// Partitions that one call writes at a time.
const PARTITIONS_AT_ONCE: usize = 64;

/// One producer's appends for one call.
pub(crate) struct Appender<'a> {
    /// With a granted transactional id, the records join its transaction.
    pub(crate) call: &'a Call,
    pub(crate) producer_id: ProducerId,
    pub(crate) producer_epoch: ProducerEpoch,
    pub(crate) batching: Batching,
    pub(crate) deadline: Instant,
    pub(crate) effects: &'a Effects,
}

impl Appender<'_> {
    /// Appends the records of each partition from its sequence on. The results are in the order of the caller's request.
    pub(crate) async fn append(
        &self,
        partitions: &[PartitionRecords],
        sequences: Vec<Sequence>,
    ) -> Result<Vec<v1::PublishResult>, Error> {
        let mut waiting = partitions.iter().zip(sequences);
        let (mut running, mut results) = (FuturesUnordered::new(), Vec::new());
        // One append needs no permit, so no call waits for another, which may be waiting for a key of this one's transaction.
        let mut further = self.call.node.appends.of(principal(&self.call.context)).charge(0);
        loop {
            while waiting.len() > 0
                && running.len() < PARTITIONS_AT_ONCE
                && (running.is_empty() || further.try_grow(1))
                && let Some((to, sequence)) = waiting.next()
            {
                running.push(self.append_partition(to, sequence));
            }
            let Some(stored) = running.next().await else { break };
            results.extend(stored?);
            further.resize(running.len().saturating_sub(1));
        }
        results.sort_unstable_by_key(|(index, _)| *index);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }

    async fn append_partition(
        &self,
        to: &PartitionRecords,
        mut sequence: Sequence,
    ) -> Result<Vec<(usize, v1::PublishResult)>, Error> {
        let mut results = Vec::with_capacity(to.records.len());
        let may_split = self.batching == Batching::Split;
        let mut batch_bytes = if may_split { BATCH_BYTES } else { usize::MAX };
        while results.len() < to.records.len() {
            let (batch, size) = next_batch(&to.records[results.len()..], batch_bytes);
            match self.produce(to, batch, size, sequence).await {
                Ok(stored) => {
                    results.extend(
                        batch.iter().map(|record| record.index).zip(batch_results(to, batch, &stored)),
                    );
                    sequence = sequence.plus(batch.len() as i32);
                }
                // The topic takes less than most do.
                Err(error)
                    if error.error_code() == ErrorCode::MessageTooLarge && batch.len() > 1 && may_split =>
                {
                    batch_bytes = size / 2;
                }
                Err(error) => return Err(locate(error, to, batch)),
            }
        }
        Ok(results)
    }

    async fn produce(
        &self,
        to: &PartitionRecords,
        batch: &[NewRecord],
        size: usize,
        sequence: Sequence,
    ) -> Result<v1::ProduceResponse, Error> {
        let transactional_id = self.call.context.granted_transactional_id.as_deref();
        let mut encoded = self.encode(batch, size, sequence);
        if !batch.iter().any(|record| record.is_pinned) {
            encoded =
                encoded.map(|bytes| semel_client_core::producer::mark_hashed(bytes, to.partition_count));
        }
        let request = &v1::ProduceRequest {
            topic: to.topic.to_string(),
            partition: to.partition.partition.get(),
            payload: Some(Payload::Batch(
                encoded.map_err(|error| Error::new(ErrorCode::InvalidRecord, error.to_string()))?,
            )),
            transactional_id: transactional_id.unwrap_or_default().to_owned(),
            require_idempotency_keys: batch.iter().any(|record| record.is_idempotent),
            ..Default::default()
        };
        let is_repeated =
            |error: &Error, failures| classify(error).repeats_append(transactional_id.is_some(), failures);
        let attempt = || {
            self.call.at_leader(to.partition, |address| {
                counted(self.effects, self.call.produce(address, request.clone()))
            })
        };
        retry_if(self.deadline, is_repeated, attempt).await
    }

    fn encode(&self, batch: &[NewRecord], size: usize, sequence: Sequence) -> Result<Bytes, BatchError> {
        let mut builder = BatchBuilder::with_capacity(BatchHeader::SIZE + size).producer(
            self.producer_id,
            self.producer_epoch,
            sequence,
        );
        if self.call.context.granted_transactional_id.is_some() {
            builder = builder.transactional();
        }
        for record in batch {
            builder.push(record.timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers);
        }
        Ok(builder.build()?.bytes)
    }
}

/// The first records that fit `bytes_max`, at least one, and their size.
fn next_batch(records: &[NewRecord], bytes_max: usize) -> (&[NewRecord], usize) {
    let mut size = 0;
    for (count, record) in records.iter().enumerate() {
        if count > 0 && size + record.size() > bytes_max {
            return (&records[..count], size);
        }
        size += record.size();
    }
    (records, size)
}

fn batch_results(
    to: &PartitionRecords,
    batch: &[NewRecord],
    stored: &v1::ProduceResponse,
) -> impl Iterator<Item = v1::PublishResult> {
    let mut duplicates = stored.duplicates.iter().peekable();
    (0..batch.len() as i32).map(move |index| {
        let duplicate = duplicates.next_if(|duplicate| duplicate.index == index);
        v1::PublishResult {
            topic: to.topic.to_string(),
            partition: to.partition.partition.get(),
            offset: duplicate.map_or(stored.base_offset + i64::from(index), |original| original.first_offset),
            duplicate: duplicate.is_some(),
        }
    })
}

/// Names the partition, and the records by their places in the caller's request.
fn locate(error: Error, to: &PartitionRecords, batch: &[NewRecord]) -> Error {
    let in_request = |index: &i32| i32::try_from(batch.get(usize::try_from(*index).ok()?)?.index).ok();
    let record_indexes: Vec<_> = error.record_indexes.iter().filter_map(in_request).collect();
    let record = record_indexes.first().map(|index| format!("record {index} for ")).unwrap_or_default();
    let message = format!("{record}{}-{}: {}", to.topic, to.partition.partition, error.message);
    Error { message, record_indexes, ..error }
}
