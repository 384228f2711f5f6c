//! What a batch takes of the things that all writers share, and whether its own writer has room for it.

use bytes::Bytes;
use semel_kafka_wire::ErrorCode;
use semel_partition::{AppendContext, Error, TransactionVerification};
use semel_runtime::budget::{Permit, Principal};
use semel_store::{ToWrite, produced::Produced};

use super::{DiskStore, Partition, State, moved_keys::MovedKeys};
use crate::{failure::Failure, reserve::Charges};

/// The memory of a batch that waits for its coordinator, beside its bytes: its queue, its task and its request.
const WAITING_BYTES: usize = 8 << 10;

/// What a partition holds of the broker's [reserves](crate::reserve).
#[derive(Default)]
pub(super) struct Reserved {
    producers: Charges,
    key_bytes: Charges,
}

impl Reserved {
    pub(super) fn recount(&mut self, store: &DiskStore, is_full: bool) -> usize {
        let producers = store.replica.active_producers().len();
        self.producers.shrink_to(if is_full { producers } else { 0 });
        let key_bytes = store.log.keys().map_or(0, |index| index.excess_bytes(index.stats().keys));
        self.key_bytes.shrink_to(key_bytes as usize);
        producers
    }
}

/// Admits one principal's batches to a partition, under its lock.
pub(super) struct Admission<'a> {
    pub(super) partition: &'a Partition,
    pub(super) principal: &'a Principal,
}

impl Admission<'_> {
    /// The memory of a batch that may have to wait for its coordinator, which outlasts a request with acks=0 and a closed connection.
    ///
    /// Errors: NOT_ENOUGH_REPLICAS, as when the coordinator is not reached.
    pub(super) fn admit_waiting(
        &self,
        state: &State,

        produced: &mut Produced,
    ) -> Result<Option<Permit>, Failure> {
        let Produced { batch, acks, claim, .. } = produced;
        let context =
            AppendContext { verification: TransactionVerification::NotAdded, ..AppendContext::client(*acks) };
        let is_unverified = batch.header.attributes.is_transactional()
            && matches!(
                state.store.replica.check_append(&batch.header, &context),
                Err(Error::TransactionNotVerified { .. })
            );
        if !is_unverified && !state.verifications.must_wait(&batch.header) {
            return Ok(None);
        }
        let keys = produced.conditions.keys.as_deref().map_or(0, size_of_val);
        let bytes = WAITING_BYTES
            + batch.bytes.len()
            + keys
            + claim.as_ref().map_or(0, |claim| claim.transactional_id.len());
        let share = self.partition.metrics.unverified_bytes.of(self.principal.clone());
        let why = "too many batches of this user are waiting for a transaction coordinator";
        let permit =
            share.try_acquire(bytes).ok_or_else(|| Failure::new(ErrorCode::NotEnoughReplicas, why))?;
        // A slice would keep its whole request in memory.
        batch.bytes = Bytes::copy_from_slice(&batch.bytes);
        Ok(Some(permit))
    }

    /// Before a principal's batches go to the store.
    pub(super) fn admit_keys(&self, store: &DiskStore) {
        if let Some(index) = store.log.keys() {
            index.set_has_reserve(self.partition.metrics.key_reserve.has_room_for(self.principal));
        }
    }

    /// Writes a producer's batch. Its producer and its keys count only from here on, so a refused batch takes nobody's room.
    pub(super) fn write(
        &self,
        store: &mut DiskStore,
        moved_keys: &MovedKeys,
        reserved: &mut Reserved,
        to: ToWrite<'_>,
    ) -> Result<(), Failure> {
        moved_keys.admit(&to, self.partition.id.partition)?;
        let (header, producers) = (&to.batch.header, &self.partition.metrics.producers);
        let is_new = header.is_idempotent() && !store.replica.knows_producer(header.producer_id);
        let key_bytes =
            store.log.keys().zip(to.keys).map_or(0, |(index, keys)| index.excess_bytes(keys.len() as u64));
        self.partition.write(store, to)?;
        reserved.key_bytes.add(&self.partition.metrics.key_reserve, self.principal, key_bytes as usize);
        if is_new {
            producers.add(&mut reserved.producers, self.principal, self.partition.id.topic);
        }
        Ok(())
    }
}
