//! An owner's writes: to its state topic alone, or in a transaction with outputs.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::try_join_all;
use semel_broker_ops::{Failure, PendingAppend, QueueLog};
use semel_budget::Permit;
use semel_env::Clock as _;
use semel_messaging::{
    jobs::{Key, Transaction, Write},
    producer::ProducerIdAndEpoch,
};
use semel_metadata::min_isr;
use semel_model::{Offset, Sequence, Timestamp};
use semel_proto::v1::{self, Error, ErrorCode};
use semel_record::BatchBuilder;
use tokio::time::Instant;

use crate::{
    append::Effects,
    call::{Call, retry_if},
    error::is_transient,
    placement::{Purpose, check, place},
    transaction::{Progress, transact},
};

/// Of one batch of copies and errors, unless it has only one.
const ATTACHMENT_BYTES: usize = 32 << 10;
/// For the replication of one attempt.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(20);
/// For a whole transaction; less than its coordinator allows.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(20);
/// For the appends of a transaction that several jobs share. They are then tried apart.
const SHARED_APPEND_TIMEOUT: Duration = Duration::from_secs(3);

/// The outputs of one acknowledgement.
pub(super) struct Outputs {
    pub(super) records: Vec<v1::PublishRecord>,
    /// Their writer, and the memory of all outputs of its request.
    pub(super) writer: Arc<(Call, Permit)>,
}

/// The keys that a transaction frees in a state topic.
pub(crate) struct FreedRows<'a> {
    log: &'a QueueLog,
    keys: &'a [Key],
    now: Timestamp,
    /// For all appends of the transaction.
    pub(crate) append_timeout: Duration,
}

/// Why a transaction has failed.
pub(super) struct TransactionError {
    pub(super) error: Error,
    /// Whether it may be committed all the same.
    pub(super) is_uncertain: bool,
}

/// One attempt, which may be repeated. Returns the offsets of the attachments.
pub(super) async fn write(log: &QueueLog, write: &Write, now: Timestamp) -> Result<Vec<Offset>, Error> {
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

/// Commits the outputs under their writer's ACLs and quotas, together with the end of their jobs.
pub(super) async fn commit(
    log: &QueueLog,
    Transaction { freed, outputs, .. }: Transaction<Arc<Outputs>>,
) -> Result<(), TransactionError> {
    let (call, effects) = (&outputs[0].writer.0, Effects::default());
    let deadline = Instant::now() + TRANSACTION_TIMEOUT;
    let append_timeout = if outputs.len() > 1 { SHARED_APPEND_TIMEOUT } else { TRANSACTION_TIMEOUT / 2 };
    let run = async {
        let records = outputs.iter().flat_map(|one| one.records.iter().cloned()).collect();
        let partitions = place(call, check(call, records, Purpose::Output)?, deadline).await?;
        let image = call.node.image();
        let is_offline = |to| {
            min_isr::is_under(&image, to) || image.partition(to).is_none_or(|state| state.leader.is_none())
        };
        if let Some(to) = partitions.iter().find(|to| is_offline(to.partition)) {
            let why = format!("{}-{} has too few replicas in sync", to.topic, to.partition.partition);
            return Err(Error::new(ErrorCode::NotEnoughReplicas, why));
        }
        let rows = FreedRows { log, keys: &freed, now: call.node.clock.now(), append_timeout };
        transact(call, &partitions, Some(Progress::Queue(&rows)), |_| Ok(()), deadline, &effects).await
    };
    run.await.map(drop).map_err(|error| TransactionError { error, is_uncertain: effects.are_possible() })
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
        if self.log.is_current() { Ok(()) } else { Err(super::owner::moved()) }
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
