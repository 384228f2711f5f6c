//! What coordinators append: batches under the lease of an internal partition, and markers that end transactions.

use semel_env::{Disk, DiskFile as _};
use semel_log::ReadError;
use semel_model::{EpochEnd, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use semel_partition::{
    Error, Lease, LeaseVerdict, MarkerContext, MarkerVerdict, TransactionVersion, Verifications,
    idempotency::Rejection, is_retry,
};
use semel_record::{
    Batch, BatchError, BatchHeader, ControlRecord, DecodeLimits, EndTransactionMarker, Outcome,
    control::end_txn_marker, idempotency::KeyedRecord,
};

use crate::Store;

/// A control batch has one record of a few bytes.
pub(crate) const CONTROL: DecodeLimits = DecodeLimits { decompressed_bytes_max: 64 << 10 };

/// A batch that was checked and is to be written there now, by [`Store::write`] and whatever its shell does with each.
#[derive(Clone, Copy, Debug)]
pub struct ToWrite<'a> {
    /// As it came.
    pub batch: &'a Batch,
    /// What the batch holds if it ends a transaction.
    pub marker: Option<&'a EndTransactionMarker>,
    /// Its records with idempotency keys, if they are hashed already.
    pub keys: Option<&'a [KeyedRecord]>,
    /// Of its first record.
    pub base_offset: Offset,
    /// The leadership it is written under.
    pub leader_epoch: LeaderEpoch,
    /// When it came.
    pub now: Timestamp,
    /// Whether its writer is answered only once the high watermark has passed it.
    pub awaits_commit: bool,
}

/// How a shell writes. Its error says that nothing more can be.
pub type Put<'a, D, E> = &'a mut dyn FnMut(&mut Store<D>, ToWrite<'_>) -> Result<(), E>;

/// Why nothing is appended, or nothing more.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The replica does not take it.
    #[error(transparent)]
    Partition(#[from] Error),
    /// Its idempotency keys or its expected offset do not allow it.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The log can't be read where the batch may stand already.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The same.
    #[error("cannot read the log")]
    Unreadable(#[source] std::io::Error),
    /// The bytes are damaged. CORRUPT_MESSAGE, INVALID_RECORD.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// No coordinator writes such a batch. INVALID_RECORD.
    #[error("{0}")]
    NotCoordinated(String),
    /// A batch without a place does not begin a lease. INVALID_REQUEST.
    #[error("only the marker that begins a lease has no expected offset")]
    NotABeginning,
    /// The owner is wrong about the log's end. OFFSET_OUT_OF_RANGE.
    #[error("another batch is already stored at offset {0}")]
    PlaceTaken(Offset),
    /// Too many batches of a producer wait for its transaction's coordinator. NOT_ENOUGH_REPLICAS, which clients repeat.
    #[error("too many batches of this producer are waiting for its transaction coordinator")]
    TooManyWait,
}

/// A batch from a coordinator with the marker in it, if it is one that ends a transaction.
#[derive(Clone, Debug)]
pub struct Coordinated {
    batch: Batch,
    marker: Option<EndTransactionMarker>,
}

impl Coordinated {
    /// Checks the bytes. Errors: [`Refusal::Batch`], [`Refusal::NotCoordinated`].
    pub fn new(batch: Batch) -> Result<Self, Refusal> {
        batch.verify_crc()?;
        if batch.header.record_count < 1 || !batch.header.is_idempotent() {
            let why = "a coordinator's batch needs records and a producer";
            return Err(Refusal::NotCoordinated(why.to_owned()));
        }
        let marker = match ControlRecord::of(&batch, &CONTROL)? {
            Some(ControlRecord::EndTransaction(marker)) => Some(marker),
            None if !batch.header.attributes.is_control() => None,
            other => return Err(Refusal::NotCoordinated(format!("a coordinator does not write {other:?}"))),
        };
        Ok(Self { batch, marker })
    }
}

/// Which transaction to end, and how.
#[derive(Clone, Copy, Debug)]
pub struct Ending {
    /// Whose transaction.
    pub producer_id: ProducerId,
    /// The marker's.
    pub producer_epoch: ProducerEpoch,
    /// How it ends, and by whom.
    pub marker: EndTransactionMarker,
    /// By which protocol.
    pub version: TransactionVersion,
    /// When the transaction began, if its coordinator says so.
    pub started: Option<Timestamp>,
    /// The leadership of the partition that the marker was sent to, if that is told.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Behind the last abort marker of this producer epoch here, if its coordinator says so.
    pub last_abort: Option<EpochEnd>,
    /// For a marker that the topic missed while it was deleted: the last leader epoch before that. It ends no later transaction.
    pub deleted_in: Option<LeaderEpoch>,
}

impl<D: Disk> Store<D> {
    /// Begins a lease of this partition: appends its markers, unless they stand in the log. Gives where it begins: whatever
    /// earlier owners wrote lies before.
    ///
    /// Errors: [`Refusal::NotABeginning`], [`Refusal::Partition`], among others if a newer lease has begun.
    pub fn begin_lease<E: From<Refusal>>(
        &mut self,
        markers: &[Coordinated],
        now: Timestamp,
        put: Put<'_, D, E>,
    ) -> Result<Offset, E> {
        let begun_at = self.replica.log_end_offset();
        // An owner that was replaced must not get the first of its markers in either.
        for Coordinated { batch, marker } in markers {
            if let Some(marker) = marker {
                self.replica.check_lease_begin(&batch.header, marker).map_err(Refusal::Partition)?;
            }
        }
        for Coordinated { batch, marker } in markers {
            let Some(marker) = marker.filter(|marker| marker.outcome == Outcome::Abort) else {
                return Err(Refusal::NotABeginning.into());
            };
            match self.replica.check_lease_begin(&batch.header, &marker).map_err(Refusal::Partition)? {
                MarkerVerdict::AlreadyEnded => {}
                MarkerVerdict::Append { base_offset, leader_epoch } => {
                    put(
                        self,
                        ToWrite {
                            batch,
                            marker: Some(&marker),
                            keys: None,
                            base_offset,
                            leader_epoch,
                            now,
                            awaits_commit: true,
                        },
                    )?;
                }
            }
        }
        Ok(begun_at)
    }

    /// Appends batches of the partition's owner, the first at `place`; those that stand there already are not appended
    /// again. Gives the offset behind the last of them.
    ///
    /// Errors: [`Refusal::Partition`], among others if the lease is not the current one; [`Refusal::PlaceTaken`].
    pub fn append_leased<E: From<Refusal>>(
        &mut self,
        lease: &Lease,
        mut place: Offset,
        batches: &[Coordinated],
        now: Timestamp,
        put: Put<'_, D, E>,
    ) -> Result<Offset, E> {
        for Coordinated { batch, marker } in batches {
            let verdict = self.replica.check_leased(lease, &batch.header, place);
            match verdict.map_err(Refusal::Partition)? {
                LeaseVerdict::Append { base_offset, leader_epoch } => {
                    self.replica.lease_used(lease, now);
                    put(
                        self,
                        ToWrite {
                            awaits_commit: true,
                            batch,
                            marker: marker.as_ref(),
                            keys: None,
                            base_offset,
                            leader_epoch,
                            now,
                        },
                    )?;
                }
                LeaseVerdict::Taken if is_retry(&batch.header, place, &self.header_at(place)?) => {}
                LeaseVerdict::Taken => return Err(Refusal::PlaceTaken(place).into()),
            }
            place = place.plus(i64::from(batch.header.last_offset_delta) + 1);
        }
        Ok(place)
    }

    /// Ends a transaction in this partition, unless its marker stands in the log. Whoever waits for an answer about a
    /// transaction in `verifications` learns that it may have been about this one.
    ///
    /// Errors: [`Refusal::Partition`].
    pub fn end_transaction<E: From<Refusal>, W>(
        &mut self,
        verifications: &mut Verifications<W>,
        ending: &Ending,
        now: Timestamp,
        put: Put<'_, D, E>,
    ) -> Result<(), E> {
        let outcome = if self.has_lost_marker(ending) { Outcome::Abort } else { ending.marker.outcome };
        let marker = EndTransactionMarker { outcome, ..ending.marker };
        let batch = end_txn_marker(marker, ending.producer_id, ending.producer_epoch, now);
        let context = MarkerContext {
            version: ending.version,
            started: ending.started,
            current_leader_epoch: ending.leader_epoch,
        };
        let verdict = self.replica.check_marker(&batch.header, &marker, &context);
        let verdict = verdict.map_err(Refusal::Partition)?;
        let open = self.replica.open_transaction_of(ending.producer_id);
        if ending.deleted_in.is_some_and(|epoch| open.is_none_or(|first| self.log.epoch_at(first) > epoch)) {
            return Ok(());
        }
        match verdict {
            MarkerVerdict::AlreadyEnded => {}
            MarkerVerdict::Append { base_offset, leader_epoch } => {
                let marker = Some(&marker);
                put(
                    self,
                    ToWrite {
                        batch: &batch,
                        marker,
                        keys: None,
                        base_offset,
                        leader_epoch,
                        now,
                        awaits_commit: false,
                    },
                )?;
            }
        }
        verifications.transaction_ended(&batch.header);
        if let Some(started) = ending.started {
            self.replica.transaction_ended(&batch.header, started);
        }
        Ok(())
    }

    /// Whether what the producer has open here is an earlier transaction than the one that `ending` is for, and may have been aborted.
    fn has_lost_marker(&self, ending: &Ending) -> bool {
        // An operator's marker tells no start, and is written as it is.
        let open = self.replica.open_transaction_of(ending.producer_id).filter(|_| ending.started.is_some());
        let Some(first_offset) = open else { return false };
        let was_aborted = |abort: EpochEnd| {
            first_offset < abort.end_offset
                && (self.log.epoch_at(first_offset)..self.replica.leader_epoch())
                    .contains(&abort.leader_epoch)
        };
        ending.last_abort.is_some_and(was_aborted)
            || self.replica.is_of_later_epoch(ending.producer_id, ending.producer_epoch, ending.version)
    }

    /// The header of the batch that holds `offset`, which must be in the log.
    fn header_at(&self, offset: Offset) -> Result<BatchHeader, Refusal> {
        let slice = self.log.read(offset, 0, self.log.log_end_offset(), true)?;
        let mut bytes = [0; BatchHeader::SIZE];
        slice.file.read_exact_at(&mut bytes, slice.position).map_err(Refusal::Unreadable)?;
        Ok(BatchHeader::parse(&bytes)?)
    }
}
