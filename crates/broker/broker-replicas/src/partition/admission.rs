//! What a batch takes of the things that all writers share, and whether its own writer has room for it.

use bytes::Bytes;
use semel_budget::{Permit, Principal};
use semel_kafka_wire::ErrorCode;
use semel_model::Timestamp;
use semel_partition::{AppendContext, Error, TransactionVerification};
use semel_record::{BatchError, BatchHeader, Codec, Compression, RecordView, idempotency::Inspected};
use semel_store::{ToWrite, produced::Produced};

use super::{
    DiskStore, Partition, State,
    append::{inspect, inspected, prepared},
};
use crate::{failure::Failure, reserve::Charges, schemas::SchemaRules, topic_settings::TopicSettings};

/// On a worker a batch may decompress to so many times its size, within the two bounds.
const QUICK_RATIO_MAX: usize = 64;
/// Clients' default batches fit, however well they compress. A batch above the limit is decompressed twice.
const QUICK_BYTES_MIN: usize = 1 << 20;
const QUICK_BYTES_MAX: usize = 16 << 20;
/// Of gzip and zstd; higher levels may take a second for a batch.
const QUICK_LEVEL_MAX: i32 = 6;
/// The memory of a batch that waits for its coordinator, beside its bytes: its queue, its task and its request.
const WAITING_BYTES: usize = 8 << 10;

/// The sender of a batch.
#[derive(Clone, Copy, Debug)]
pub struct Writer<'a> {
    /// Whose shares it takes.
    pub principal: &'a Principal,
    /// As for [`Partition::append_from`].
    pub connection: Option<(u64, bool)>,
    /// Whether its request has kept a worker for long already.
    pub is_slow: bool,
}

/// What a partition holds of the broker's [reserves](crate::reserve).
#[derive(Default)]
pub(super) struct Reserved {
    producers: Charges,
    key_bytes: Charges,
}

impl Partition {
    /// Checks a batch and makes it what the topic stores: on this worker if that is quick, otherwise in the writer's turn. `visit` may see
    /// a record twice.
    pub(super) fn check_batch(
        &self,
        writer: Writer<'_>,
        records: &Bytes,
        settings: &TopicSettings,
        now: Timestamp,
        mut visit: impl FnMut(&RecordView<'_>),
    ) -> Result<Inspected, Failure> {
        let prepare = |mut inspected: Inspected| -> Result<Inspected, Failure> {
            inspected.batch = prepared(inspected.batch, settings, now)?;
            Ok(inspected)
        };
        // The cost of a payload depends on its schema, so even a small batch may be slow.
        if settings.schemas.is_some_and(SchemaRules::checks_payloads) {
            let step = || Some(inspected(records.clone(), settings, now, &mut visit).and_then(prepare));
            return self.metrics.slow_checks.run_in_steps(writer.principal, self.topic.as_str(), step)?;
        }
        let check = |visit| prepare(inspected(records.clone(), settings, now, visit)?);
        let codec =
            BatchHeader::parse(records).and_then(|header| header.attributes.codec()).unwrap_or(Codec::None);
        let recompression = settings.compression.filter(|to| to.codec != codec);
        if codec == Codec::None && recompression.is_none() {
            return check(visit);
        }
        // Records that are trusted are first decompressed for their new codec, when nothing is known of their size.
        let is_unseen = codec != Codec::None && settings.compressed == semel_record::Compressed::Trusted;
        let is_slow = |to: Compression| is_unseen || to.level > Some(QUICK_LEVEL_MAX);
        if !writer.is_slow && !recompression.is_some_and(is_slow) {
            let mut limits = settings.limits(now);
            limits.decode.decompressed_bytes_max =
                records.len().saturating_mul(QUICK_RATIO_MAX).clamp(QUICK_BYTES_MIN, QUICK_BYTES_MAX);
            match inspect(records.clone(), &limits, settings, &mut visit) {
                Ok(quick) if quick.invalid.is_empty() => return prepare(quick),
                Err(refusal @ BatchError::TooLarge { .. }) => return Err(refusal.into()),
                // The lower limit may be the cause, and naming the records to blame decompresses them again.
                _ => {}
            }
        }
        self.metrics.slow_checks.run(writer.principal, || check(visit))?
    }

    /// The memory of a batch that may have to wait for its coordinator, which outlasts a request with acks=0 and a closed connection.
    ///
    /// Errors: NOT_ENOUGH_REPLICAS, as when the coordinator is not reached.
    pub(super) fn admit_waiting(
        &self,
        state: &State,
        principal: &Principal,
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
        let permit =
            self.metrics.unverified_bytes.of(principal.clone()).try_acquire(bytes).ok_or_else(|| {
                Failure::new(
                    ErrorCode::NotEnoughReplicas,
                    "too many batches of this user are waiting for a transaction coordinator",
                )
            })?;
        // A slice would keep its whole request in memory.
        batch.bytes = Bytes::copy_from_slice(&batch.bytes);
        Ok(Some(permit))
    }

    /// Before a principal's batches go to the store.
    pub(super) fn admit_keys(&self, store: &DiskStore, principal: &Principal) {
        if let Some(index) = store.log.keys() {
            index.set_has_reserve(self.metrics.key_reserve.has_room_for(principal));
        }
    }

    /// Writes a producer's batch. Its producer and its keys count only from here on, so a refused batch takes nobody's room.
    pub(super) fn write_charged(
        &self,
        store: &mut DiskStore,
        reserved: &mut Reserved,
        principal: &Principal,
        to: ToWrite<'_>,
    ) -> Result<(), Failure> {
        let (header, producers) = (&to.batch.header, &self.metrics.producers);
        let is_new = header.is_idempotent() && !store.replica.knows_producer(header.producer_id);
        let key_bytes =
            store.log.keys().zip(to.keys).map_or(0, |(index, keys)| index.excess_bytes(keys.len() as u64));
        self.write(store, to)?;
        reserved.key_bytes.add(&self.metrics.key_reserve, principal, key_bytes as usize);
        if is_new {
            producers.add(&mut reserved.producers, principal);
        }
        Ok(())
    }

    /// Gives back what it no longer needs of the reserves; `is_full` is about the table of producers. Returns the number of its producers.
    pub(crate) fn recount(&self, is_full: bool) -> usize {
        let State { store, reserved, retired, .. } = &mut *self.lock_untimed();
        if *retired {
            return 0;
        }
        let producers = store.replica.active_producers().len();
        reserved.producers.shrink_to(if is_full { producers } else { 0 });
        let key_bytes = store.log.keys().map_or(0, |index| index.excess_bytes(index.stats().keys));
        reserved.key_bytes.shrink_to(key_bytes as usize);
        producers
    }
}
