//! A machine's records as record batches, and back.

use bytes::Bytes;
use semel_metadata::ShardLease;
use semel_model::{ProducerEpoch, ProducerId, Sequence, Timestamp};
use semel_record::{
    Batch, BatchBuilder, BatchError, Batches, ControlRecord, DecodeLimits, EndTransactionMarker, Outcome,
    control::end_txn_marker,
};

use crate::{Entry, Malformed, Stored};

/// A key, and the value that compaction keeps for it.
pub(crate) type Pair = (Vec<u8>, Option<Vec<u8>>);

/// What one decision writes. The records of a decision are alike, since one batch holds them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Written {
    /// Nothing: soft state alone.
    Nothing,
    /// Under the lease's producer id.
    Plain(Vec<Pair>),
    /// Under a user's, as a part of its transaction.
    InTransaction(ProducerId, ProducerEpoch, Vec<Pair>),
    /// The end of a user's transaction.
    Marker(ProducerId, ProducerEpoch, EndTransactionMarker),
}

/// The role broke the contract of [`Stored`]: its decision can't be one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the records of one change do not fit in one batch")]
pub(crate) struct NotAlike;

/// What the log has that can't be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// A batch is damaged.
    #[error("a record batch is damaged")]
    Batch(#[from] BatchError),
    /// A record is.
    #[error(transparent)]
    Record(#[from] Malformed),
}

/// The stored form of a decision's records.
///
/// It ends with the record that exceeds `bytes_max`, for the outbox to refuse: each key repeats a name that the request had once, so the
/// whole could take gigabytes.
pub(crate) fn written<M: Stored>(records: &[M::Record], bytes_max: usize) -> Result<Written, NotAlike> {
    let (mut written, mut bytes) = (Written::Nothing, 0);
    for record in records {
        if bytes > bytes_max {
            break;
        }
        let entry = M::encode(record);
        if let Entry::Plain { key, value } | Entry::InTransaction { key, value, .. } = &entry {
            bytes += key.len() + value.as_ref().map_or(0, Vec::len);
        }
        written = match (written, entry) {
            (written, Entry::Soft) => written,
            (Written::Nothing, Entry::Plain { key, value }) => Written::Plain(vec![(key, value)]),
            (Written::Plain(mut pairs), Entry::Plain { key, value }) => {
                pairs.push((key, value));
                Written::Plain(pairs)
            }
            (Written::Nothing, Entry::InTransaction { producer_id, producer_epoch, key, value }) => {
                Written::InTransaction(producer_id, producer_epoch, vec![(key, value)])
            }
            (
                Written::InTransaction(id, epoch, mut pairs),
                Entry::InTransaction { producer_id, producer_epoch, key, value },
            ) if (id, epoch) == (producer_id, producer_epoch) => {
                pairs.push((key, value));
                Written::InTransaction(id, epoch, pairs)
            }
            (
                Written::Nothing,
                Entry::Marker { producer_id, producer_epoch, coordinator_epoch, committed },
            ) => {
                let outcome = if committed { Outcome::Commit } else { Outcome::Abort };
                Written::Marker(
                    producer_id,
                    producer_epoch,
                    EndTransactionMarker { outcome, coordinator_epoch },
                )
            }
            (Written::Plain(_) | Written::InTransaction(..) | Written::Marker(..), _) => {
                return Err(NotAlike);
            }
        };
    }
    Ok(written)
}

/// Puts pairs into a batch.
pub(crate) fn push(batch: &mut BatchBuilder, now: Timestamp, pairs: &[Pair]) {
    for (key, value) in pairs {
        batch.push(now, Some(key), value.as_deref(), &[]);
    }
}

/// An empty batch of a producer without sequences: the place in the log takes their part.
pub(crate) fn batch_of(id: ProducerId, epoch: ProducerEpoch) -> BatchBuilder {
    BatchBuilder::new().producer(id, epoch, Sequence::NONE)
}

/// The marker that ends a transaction, or begins a lease.
pub(crate) fn marker(
    id: ProducerId,
    epoch: ProducerEpoch,
    marker: EndTransactionMarker,
    now: Timestamp,
) -> Bytes {
    end_txn_marker(marker, id, epoch, now).bytes
}

/// Gives `each` the records in `bytes`, which are whole batches, and the end of every batch.
///
/// Errors: [`ReadError`]; records before the bad one have been given.
pub fn read<M: Stored>(
    bytes: Bytes,
    mut each: impl FnMut(&M::Record),
    mut end_of_batch: impl FnMut(&Batch),
) -> Result<(), ReadError> {
    for batch in Batches::new(bytes) {
        let batch = batch?;
        batch.verify_crc()?;
        let mut take = |entry: Entry| -> Result<(), Malformed> {
            if let Some(record) = M::decode(entry)? {
                each(&record);
            }
            Ok(())
        };
        let (producer_id, producer_epoch) = (batch.header.producer_id, batch.header.producer_epoch);
        if batch.header.attributes.is_control() {
            if let Some(ControlRecord::EndTransaction(marker)) =
                ControlRecord::of(&batch, &DecodeLimits::default())?
            {
                let EndTransactionMarker { outcome, coordinator_epoch } = marker;
                let committed = outcome == Outcome::Commit;
                take(Entry::Marker { producer_id, producer_epoch, coordinator_epoch, committed })?;
            }
        } else {
            let in_transaction = batch.header.attributes.is_transactional();
            for view in batch.payload(&DecodeLimits::default())?.views() {
                let view = view?;
                // A record without a key means nothing in a compacted topic: nobody could ever replace it.
                let Some(key) = view.key.map(<[u8]>::to_vec) else { continue };
                let value = view.value.map(<[u8]>::to_vec);
                take(if in_transaction {
                    Entry::InTransaction { producer_id, producer_epoch, key, value }
                } else {
                    Entry::Plain { key, value }
                })?;
            }
        }
        end_of_batch(&batch);
    }
    Ok(())
}

/// A state's records as batches of about `batch_bytes`, for a checkpoint.
///
/// Errors: [`BatchError`] if one record alone is larger than a batch may be.
pub fn snapshot<M: Stored>(
    records: &[M::Record],
    batch_bytes: usize,
    now: Timestamp,
) -> Result<Vec<Bytes>, BatchError> {
    let mut batches = Vec::new();
    let mut open: Option<(ProducerId, ProducerEpoch, bool, BatchBuilder)> = None;
    for record in records {
        let (id, epoch, in_transaction, pair) = match M::encode(record) {
            Entry::Soft => continue,
            Entry::Plain { key, value } => (ProducerId::NONE, ProducerEpoch::NONE, false, (key, value)),
            Entry::InTransaction { producer_id, producer_epoch, key, value } => {
                (producer_id, producer_epoch, true, (key, value))
            }
            Entry::Marker { producer_id, producer_epoch, coordinator_epoch, committed } => {
                if let Some((.., batch)) = open.take() {
                    batches.push(batch.build()?.bytes);
                }
                let outcome = if committed { Outcome::Commit } else { Outcome::Abort };
                let end = EndTransactionMarker { outcome, coordinator_epoch };
                batches.push(marker(producer_id, producer_epoch, end, now));
                continue;
            }
        };
        let fits = open.as_ref().is_some_and(|(with_id, with_epoch, transactional, batch)| {
            (*with_id, *with_epoch, *transactional) == (id, epoch, in_transaction)
                && batch.size_in_bytes() < batch_bytes
        });
        if !fits {
            if let Some((.., batch)) = open.take() {
                batches.push(batch.build()?.bytes);
            }
            let batch = batch_of(id, epoch);
            open =
                Some((id, epoch, in_transaction, if in_transaction { batch.transactional() } else { batch }));
        }
        if let Some((.., batch)) = &mut open {
            push(batch, now, &[pair]);
        }
    }
    if let Some((.., batch)) = open {
        batches.push(batch.build()?.bytes);
    }
    Ok(batches)
}

/// The markers that begin a lease: they fence every earlier owner at the partition's leader and end nobody's transaction.
pub(crate) fn beginning(lease: &ShardLease, now: Timestamp) -> Bytes {
    let end = EndTransactionMarker { outcome: Outcome::Abort, coordinator_epoch: lease.lease_epoch };
    let mut bytes = Vec::new();
    // The epochs of an earlier producer id ran out: nobody may write under it any more.
    if let Some(retired) = lease.retired_producer_id {
        bytes.extend_from_slice(&marker(retired, ProducerEpoch::EXHAUSTED, end, now));
    }
    bytes.extend_from_slice(&marker(lease.producer_id, lease.producer_epoch, end, now));
    bytes.into()
}
