//! Appends to a queue's state topic by its owner: alone, or as a part of a transaction.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use semel_broker_ops::{Failure, PendingAppend, QueueLog};
use semel_messaging::{
    producer::ProducerIdAndEpoch,
    queue::{Key, Write},
};
use semel_model::{Offset, Sequence, Timestamp};
use semel_proto::v1::{Error, ErrorCode};
use semel_record::BatchBuilder;
use tokio::time::Instant;

use crate::{call::retry_if, error::is_transient};

/// Of one batch of copies and errors, unless it has only one.
const ATTACHMENT_BYTES: usize = 32 << 10;
/// For the replication of one attempt.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(20);

/// The keys that a transaction frees in a state topic.
pub(crate) struct FreedRows<'a> {
    pub(crate) log: &'a QueueLog,
    pub(crate) keys: &'a [Key],
    pub(crate) now: Timestamp,
    /// For all appends of the transaction.
    pub(crate) append_timeout: Duration,
}

/// One attempt, which may be repeated. Returns the offsets of the attachments.
pub(crate) async fn write(log: &QueueLog, write: &Write, now: Timestamp) -> Result<Vec<Offset>, Error> {
    let mut batches = vec![&write.rows[..]];
    let mut rest = &write.attachments[..];
    while !rest.is_empty() {
        let mut bytes = 0;
        let fitting = rest.iter().take_while(|(_, value)| {
            bytes += value.len();
            bytes <= ATTACHMENT_BYTES
        });
        batches.extend(rest.split_off(..fitting.count().max(1)));
    }
    // All are appended before the first is waited for, so one sync serves them.
    let append = |records: &&[(Key, Bytes)]| {
        let batch = build(BatchBuilder::new(), records.iter().map(|(key, value)| (*key, &**value)), now)?;
        log.append(batch, None).map_err(|failure| failure.to_grpc())
    };
    let pending = batches.iter().map(append).collect::<Result<Vec<_>, Error>>()?;
    let deadline = Instant::now() + REPLICATION_TIMEOUT;
    let bases = try_join_all(pending.into_iter().map(|append| committed(append, deadline))).await?;
    let offsets = |(batch, base): (&[_], Offset)| (0..batch.len() as i64).map(move |index| base.plus(index));
    Ok(batches.into_iter().zip(bases).skip(1).flat_map(offsets).collect())
}

pub(crate) fn moved() -> Error {
    Error::new(ErrorCode::NotLeaderOrFollower, "the queue is moving to another broker")
}

impl FreedRows<'_> {
    pub(crate) async fn append(
        &self,
        transactional_id: &str,
        producer: ProducerIdAndEpoch,
        sequence: Sequence,
        deadline: Instant,
    ) -> Result<(), Error> {
        let builder = BatchBuilder::new().producer(producer.id, producer.epoch, sequence).transactional();
        let batch = &build(builder, self.keys.iter().map(|key| (*key, &[][..])), self.now)?;
        let attempt = || async {
            let append = self.log.append(batch.clone(), Some(transactional_id));
            committed(append.map_err(|failure| failure.to_grpc())?, deadline).await
        };
        retry_if(deadline, |error, _| is_transient(error) && self.log.is_current(), attempt).await?;
        if self.log.is_current() { Ok(()) } else { Err(moved()) }
    }
}

async fn committed(append: PendingAppend, deadline: Instant) -> Result<Offset, Error> {
    let receipt = async { append.appended().await?.acknowledged(deadline).await }.await;
    receipt.map(|receipt| receipt.base_offset).map_err(|failure: Failure| failure.to_grpc())
}

fn build<'a>(
    mut builder: BatchBuilder,
    records: impl Iterator<Item = (Key, &'a [u8])>,
    now: Timestamp,
) -> Result<Bytes, Error> {
    records.for_each(|(key, value)| builder.push(now, Some(&key.encode()), Some(value), &[]));
    builder
        .build()
        .map(|batch| batch.bytes)
        .map_err(|error| Error::new(ErrorCode::UnknownServerError, error.to_string()))
}
