//! What coordinators append: batches under the lease of an internal partition, and markers that end transactions.

use std::sync::Arc;

use parking_lot::MutexGuard;
use semel_kafka_wire::ErrorCode;
use semel_model::{CoordinatorEpoch, Offset, ProducerId, Timestamp};
use semel_partition::{Lease, TransactionVersion};
use semel_record::{EndTransactionMarker, Outcome};

use semel_store::{Refusal, ToWrite};

use super::{DiskStore, Partition, ReplicaFaults, State, tiered::is_uploaded};
use crate::{failure::Failure, waiters::AckWait};

pub use semel_store::{Coordinated, Ending};

/// What stands in the log, and what is left to wait for.
pub struct Written {
    /// Exclusive: behind what was to be written.
    pub end_offset: Offset,
    /// Until it is replicated; `None` if it is.
    pub ack: Option<AckWait>,
}

/// Why an owner's append ended: what the disk says of a read is for the directory to know.
enum NotWritten {
    Refused(Refusal),
    Failed(Failure),
}

impl From<Refusal> for NotWritten {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl Partition {
    /// Begins a lease of this partition: appends its markers, unless they stand in the log. Gives where it begins: whatever
    /// earlier owners wrote lies before. That holds once the markers are replicated: until then a new leader may lack them, and
    /// take what an earlier owner sends.
    ///
    /// Errors: INVALID_PRODUCER_EPOCH if a newer lease has begun.
    pub fn begin_lease(
        self: &Arc<Self>,
        markers: &[Coordinated],
        now: Timestamp,
    ) -> Result<(Written, Offset), Failure> {
        let mut state = self.lock();
        let at = state.store.begin_lease(markers, now, &mut |store, to| self.write(store, to))?;
        Ok((self.finish_write(state, None), at))
    }

    /// Appends batches of the partition's owner, the first at `place`; those that stand there already are not appended
    /// again.
    ///
    /// Errors: INVALID_PRODUCER_EPOCH if the lease is not the current one; OFFSET_OUT_OF_RANGE if the owner is wrong about
    /// the log's end.
    pub fn append_leased(
        self: &Arc<Self>,
        lease: &Lease,
        place: Offset,
        batches: &[Coordinated],
        now: Timestamp,
    ) -> Result<Written, Failure> {
        let mut state = self.lock();
        let put =
            &mut |store: &mut DiskStore, to: ToWrite<'_>| self.write(store, to).map_err(NotWritten::Failed);
        let end_offset =
            state.store.append_leased(lease, place, batches, now, put).map_err(|why| match why {
                NotWritten::Refused(Refusal::Read(error)) => ReplicaFaults(self).read_failed(&error),
                NotWritten::Refused(refusal) => refusal.into(),
                NotWritten::Failed(failure) => failure,
            })?;
        Ok(self.finish_write(state, Some(end_offset)))
    }

    /// Ends a transaction in this partition, unless its marker stands in the log.
    ///
    /// Errors: INVALID_PRODUCER_EPOCH, TRANSACTION_COORDINATOR_FENCED, those of a partition that this broker does not lead,
    /// or not in that epoch.
    pub fn end_transaction(self: &Arc<Self>, ending: &Ending, now: Timestamp) -> Result<Written, Failure> {
        let mut state = self.lock();
        Markers(self).put(&mut state, ending, now)?;
        Ok(self.finish_write(state, None))
    }

    /// Aborts the transaction of `producer_id` that began at `open_from`, for an operator who knows that no coordinator
    /// will (KIP-664).
    ///
    /// Errors: INVALID_TXN_STATE if that is not what the producer has open.
    pub fn abort_hanging(
        self: &Arc<Self>,
        producer_id: ProducerId,
        open_from: Offset,
        now: Timestamp,
    ) -> Result<Written, Failure> {
        let mut state = self.lock();
        let ending = abort_of(&state.store, producer_id, open_from)?;
        Markers(self).put(&mut state, &ending, now)?;
        Ok(self.finish_write(state, None))
    }

    /// Unlocks after a write that ends at `end_offset`, or else at the log's end.
    pub(super) fn finish_write(
        self: &Arc<Self>,
        state: MutexGuard<'_, State>,
        end_offset: Option<Offset>,
    ) -> Written {
        let end_offset = end_offset.unwrap_or_else(|| state.store.replica.log_end_offset());
        let ack = self.ack_at(&state, end_offset);
        self.unlock(state, &self.settings.load());
        Written { end_offset, ack }
    }
}

/// Decides on a partition's transaction markers, and writes them.
pub struct Markers<'a>(pub &'a Arc<Partition>);

impl Markers<'_> {
    /// The marker that [`Partition::abort_hanging`] would write, for a partition that only its coordinator writes.
    pub fn hanging_abort(&self, producer_id: ProducerId, open_from: Offset) -> Result<Ending, Failure> {
        abort_of(&self.0.lock().store, producer_id, open_from)
    }

    /// Ends the open transactions that have uploaded records, as the object store says that they ended: an election has lost their markers.
    pub fn end_uploaded_transactions(&self, aborted: &[ProducerId], now: Timestamp) -> Result<(), Failure> {
        let (settings, mut state) = (self.0.settings.load(), self.0.lock());
        let producers: Vec<_> = state.store.replica.active_producers().collect();
        let ended = producers.into_iter().try_for_each(|row| {
            let Some(first) =
                row.current_txn_first_offset.filter(|first| is_uploaded(&state.store.replica, *first))
            else {
                return Ok(());
            };
            let mut ending = abort_of(&state.store, row.producer_id, first)?;
            if !aborted.contains(&row.producer_id) {
                ending.marker.outcome = semel_record::Outcome::Commit;
            }
            self.write(&mut state, &ending, now)
        });
        self.0.unlock(state, &settings);
        ended
    }

    fn put(&self, state: &mut State, ending: &Ending, now: Timestamp) -> Result<(), Failure> {
        let replica = &state.store.replica;
        if replica.role() == semel_partition::RoleKind::Leader
            && replica
                .open_transaction_of(ending.producer_id)
                .is_some_and(|first| is_uploaded(replica, first))
        {
            let why = "the transaction has tiered records, so the leader will end it with the outcome that is stored with them";
            return Err(Failure::new(ErrorCode::KafkaStorageError, why));
        }
        self.write(state, ending, now)
    }

    fn write(&self, state: &mut State, ending: &Ending, now: Timestamp) -> Result<(), Failure> {
        let State { store, verifications, .. } = state;
        store.end_transaction(verifications, ending, now, &mut |store, to| {
            self.0.write(store, to)?;
            if to.marker != Some(&ending.marker) {
                tracing::error!(
                    partition = self.0.name(), producer_id = %ending.producer_id, offset = %to.base_offset,
                    "writing an abort marker instead of a commit marker: the open transaction is an earlier transaction whose \
                     marker was lost"
                );
            }
            Ok(())
        })
    }
}

fn abort_of(store: &DiskStore, producer_id: ProducerId, open_from: Offset) -> Result<Ending, Failure> {
    let open = store
        .replica
        .active_producers()
        .find(|row| row.producer_id == producer_id && row.current_txn_first_offset == Some(open_from));
    let Some(open) = open else {
        return Err(Failure::new(
            ErrorCode::InvalidTxnState,
            format!("producer {producer_id} has no transaction open from offset {open_from}"),
        ));
    };
    Ok(Ending {
        producer_id,
        producer_epoch: open.producer_epoch,
        marker: EndTransactionMarker {
            outcome: Outcome::Abort,
            coordinator_epoch: open.coordinator_epoch.max(CoordinatorEpoch(0)),
        },
        version: TransactionVersion::V1,
        started: None,
        leader_epoch: None,
        last_abort: None,
        deleted_in: None,
    })
}
