//! Produce. A batch is appended during the call that brings it, so the order of calls is the order in the log; then only its
//! acknowledgement is waited for. The first batch of a transaction waits for its coordinator too, in its partition, with what its
//! producer sends behind it.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
pub use semel_broker_replicas::Stored as Receipt;
use semel_broker_replicas::{
    Acks, Append, AppendOptions, Appended, Appender, Asked, Claim, DeferredWakeups, Demands, Failure,
    Partition, Watermarks, appended, membership::Membership,
};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    acl::{Operation, Resource},
    config::broker::SOCKET_REQUEST_MAX_BYTES,
};
use semel_model::{LeaderEpoch, ProducerId, Timestamp};
use semel_node::access::Rights;
use semel_record::{BatchHeader, ProducerSnapshotEntry};
use semel_runtime::{budget::Principal, metrics::Histogram};
use tokio::time::{Instant, timeout_at};

use super::{Records, TopicRef, TopicRights, confirm::confirm};
use crate::{
    activity::Refused,
    context::{Origin, RequestContext},
};

/// Counts the batches that were appended and answered with an error. Their producers know as little as after a broken connection, so
/// with each one every connection of that user counts as a new one. By the hash of the user's name.
static UNACKNOWLEDGED: [AtomicU64; 4096] = [const { AtomicU64::new(0) }; 4096];

/// A request that has kept its worker for so long has its other compressed batches checked in its user's turn.
const SLOW_REQUEST: Duration = Duration::from_millis(20);

/// One produce request. When it is dropped, the transaction's coordinator is asked about all its new partitions in one call.
pub struct Produce<'a> {
    records: &'a Records,
    context: &'a RequestContext,
    principal: Principal,
    unacknowledged: &'static AtomicU64,
    rights: TopicRights,
    /// Whether a batch's header has a say in its admission.
    is_watched: bool,
    is_librdkafka: bool,
    acks: Acks,
    transaction: Option<Arc<Claim>>,
    demands: Demands,
    keeps_duplicates: bool,
    /// Set by the owner of a queue, which appends to its state topic.
    pub(super) owner_epoch: Option<LeaderEpoch>,
    now: Timestamp,
    began: Instant,
    timer: Option<Arc<LatencyTimer>>,
    unverified: Vec<Asked>,
    _wakeups: DeferredWakeups,
}

/// A batch that was accepted.
pub struct PendingAppend {
    append: Append,
    /// For a refusal that may need the read index; `None` for a batch that is stored.
    membership: Option<Arc<Membership>>,
    unacknowledged: &'static AtomicU64,
    timer: Arc<LatencyTimer>,
}

/// A batch on which the leader has decided.
pub struct PendingAck {
    appended: Appended,
    membership: Option<Arc<Membership>>,
    unacknowledged: &'static AtomicU64,
    timer: Arc<LatencyTimer>,
}

/// Observes a request's latency when its last batch lets go of it, whatever the outcome was.
struct LatencyTimer {
    histogram: Histogram,
    began: Instant,
}

impl Drop for LatencyTimer {
    fn drop(&mut self) {
        self.histogram.observe(self.began.elapsed().as_secs_f64());
    }
}

impl Records {
    /// Begins a request; `transaction` is the one that it names.
    pub fn produce<'a>(
        &'a self,
        context: &'a RequestContext,
        acks: Acks,
        transaction: Option<Claim>,
    ) -> Produce<'a> {
        let (rights, began) = (self.access.of(context), Instant::now());
        self.activity.request(context, began);
        let mut hasher = DefaultHasher::new();
        context.principal.hash(&mut hasher);
        Produce {
            principal: context.into(),
            unacknowledged: &UNACKNOWLEDGED[hasher.finish() as usize % UNACKNOWLEDGED.len()],
            is_watched: rights.is_limited() || self.quotas.has_any(),
            rights: TopicRights::new(rights, Operation::Write),
            is_librdkafka: false,
            records: self,
            context,
            acks,
            transaction: transaction.map(Arc::new),
            demands: Demands::default(),
            keeps_duplicates: false,
            owner_epoch: None,
            now: self.clock.now(),
            began,
            timer: None,
            unverified: Vec::new(),
            _wakeups: DeferredWakeups::begin(),
        }
    }

    /// The largest batch that any topic here has allowed since the start, within `socket.request.max.bytes`.
    #[must_use]
    pub fn batch_bytes_max(&self) -> usize {
        self.partitions
            .batch_bytes_max()
            .min(self.membership.settings.now().all.size(SOCKET_REQUEST_MAX_BYTES))
    }

    /// A new id for an idempotent producer without a transactional id.
    pub async fn init_producer_id(&self, context: &RequestContext) -> Result<ProducerId, Failure> {
        self.access.of(context).require_producer_id()?;
        self.quotas.check_producer_ids(context)?;
        let id = self.producer_ids.next().await.map_err(crate::producer_ids::failure)?;
        self.quotas.admit_producer(context, id, true)?;
        Ok(id)
    }

    /// A queue's state is no exception here: its producers give no record away, and its transactions can hang too.
    fn producers_of(
        &self,
        context: &RequestContext,
        topic: &str,
        index: i32,
    ) -> Result<Arc<Partition>, Failure> {
        self.access.of(context).require(Operation::Read, Resource::topic(topic))?;
        self.hosted(TopicRef::Name(topic), index)
    }

    /// The producers that a partition's leader remembers, and its offsets.
    pub fn describe_producers(
        &self,
        context: &RequestContext,
        topic: &str,
        index: i32,
    ) -> Result<(Vec<ProducerSnapshotEntry>, Watermarks), Failure> {
        let partition = self.producers_of(context, topic, index)?;
        Ok((partition.active_producers()?, partition.watermarks()))
    }

    /// The producers that this broker's replica remembers, also if it follows: Kafka's tools ask one broker about all of its replicas.
    pub fn describe_replica_producers(
        &self,
        context: &RequestContext,
        topic: &str,
        index: i32,
    ) -> Result<Vec<ProducerSnapshotEntry>, Failure> {
        self.producers_of(context, topic, index)?.replica_producers()
    }
}

impl Produce<'_> {
    /// The same request, with `demands` for each batch.
    #[must_use]
    pub const fn demanding(mut self, demands: Demands) -> Self {
        self.demands = demands;
        self
    }

    /// See [`AppendOptions::keeps_duplicates`].
    #[must_use]
    pub const fn keeping_duplicates(mut self, keeps_duplicates: bool) -> Self {
        self.keeps_duplicates = keeps_duplicates;
        self
    }

    /// Its client sends unanswered batches again when it raises its epoch.
    pub const fn note_librdkafka(&mut self) {
        self.is_librdkafka = true;
    }

    /// Checks a batch and appends it. `batch` gets the broker's time, and is called only for a topic that the client may write.
    pub fn append(
        &mut self,
        topic: TopicRef<'_>,
        index: i32,
        batch: impl FnOnce(Timestamp) -> Result<Bytes, Failure>,
    ) -> Result<PendingAppend, Failure> {
        self.try_append(topic, index, batch).inspect_err(|failure| {
            let kind = Refused::Write(self.transaction.as_ref().map(|claim| &*claim.transactional_id));
            self.records.note_refused(self.context, kind, (topic, index), failure.to_grpc());
        })
    }

    fn try_append(
        &mut self,
        topic: TopicRef<'_>,
        index: i32,
        batch: impl FnOnce(Timestamp) -> Result<Bytes, Failure>,
    ) -> Result<PendingAppend, Failure> {
        let found = match self.owner_epoch {
            Some(_) => self.records.hosted(topic, index),
            None => self.records.checked(&mut self.rights, topic, index),
        };
        let partition = match found {
            Err(failure) if failure.code != ErrorCode::TopicAuthorizationFailed => {
                let header = batch(self.now).ok().and_then(|batch| BatchHeader::parse(&batch).ok());
                self.note_refusal(header, &failure);
                return Err(failure);
            }
            found => found?,
        };
        partition.prefetch();
        if partition.topic.is_internal() {
            let why = format!("clients can't write to the internal topic {}", partition.topic);
            return Err(Failure::new(ErrorCode::InvalidTopicException, why));
        }
        let batch = batch(self.now)?;
        // One that does not parse is refused with its reason below.
        let header = BatchHeader::parse(&batch).ok();
        if let Some(header) = header.filter(|_| self.is_watched) {
            if header.attributes.is_transactional() {
                require_transaction(
                    &self.rights.rights,
                    self.transaction.as_ref().map(|claim| &*claim.transactional_id),
                )?;
            }
            let (quotas, id) = (&self.records.quotas, header.producer_id);
            quotas.note_use(
                self.context,
                &partition.topic,
                self.transaction.as_ref().map(|claim| &*claim.transactional_id),
            );
            if header.is_idempotent() && quotas.is_new_producer(self.context, id) {
                // After a restart or a change of leaders, producers that have run for long are new to this broker.
                quotas
                    .admit_producer(self.context, id, !partition.knows_producer(id))
                    .inspect_err(|failure| self.note_refusal(Some(header), failure))?;
            }
        }
        let connection = match self.context.origin {
            Origin::Kafka { connection, .. } => Some((
                connection ^ self.unacknowledged.load(Ordering::Relaxed).reverse_bits(),
                self.is_librdkafka,
            )),
            _ => None,
        };
        let options = AppendOptions {
            principal: &self.principal,
            connection,
            siblings: (!self.keeps_duplicates && partition.settings().asks_siblings).then_some(self.records),
            is_slow: self.began.elapsed() > SLOW_REQUEST,
            acks: self.acks,
            claim: self.transaction.as_ref(),
            demands: self.demands,
            keeps_duplicates: self.keeps_duplicates,
            leader_epoch: self.owner_epoch,
            now: self.now,
        };
        let append = Appender(&partition).append(&batch, options);
        if let Err(failure) | Ok(Append::Done(Appended { answer: Err(failure), .. })) = &append {
            self.note_refusal(header, failure);
        }
        let mut append = append?;
        if let Append::Waiting { asked, .. } = &mut append {
            self.unverified.extend(asked.take());
        }
        let is_stored = matches!(append, Append::Done(Appended { answer: Ok(_), .. }));
        let membership = (!is_stored).then(|| self.records.membership.clone());
        let timer = self.timer.get_or_insert_with(|| {
            let histogram = self.records.partitions.metrics().produce_seconds.clone();
            Arc::new(LatencyTimer { histogram, began: self.began })
        });
        Ok(PendingAppend { append, membership, unacknowledged: self.unacknowledged, timer: timer.clone() })
    }

    /// See [`RefusedProducers`](semel_broker_replicas::RefusedProducers).
    fn note_refusal(&self, header: Option<BatchHeader>, failure: &Failure) {
        let Some(id) = header.filter(BatchHeader::is_idempotent).map(|header| header.producer_id) else {
            return;
        };
        let (refused, now) = (&self.records.partitions.metrics().refused, self.records.clock.monotonic());
        if failure.code.retriable() {
            refused.note_early(&self.principal, id, now);
        }
        if failure.reason.is_some() {
            refused.note_rejected(&self.principal, id, now);
        }
    }
}

/// For a request with a transactional batch. Errors: TRANSACTIONAL_ID_AUTHORIZATION_FAILED, also if it names no id.
pub fn require_transaction(rights: &Rights, transactional_id: Option<&str>) -> Result<(), Failure> {
    match transactional_id {
        Some(id) => Ok(rights.require(Operation::Write, Resource::transactional_id(id))?),
        None if rights.is_limited() => Err(Failure::new(
            ErrorCode::TransactionalIdAuthorizationFailed,
            "a transactional batch needs a transactional id",
        )),
        None => Ok(()),
    }
}

impl Drop for Produce<'_> {
    fn drop(&mut self) {
        confirm(self.records, &self.principal, std::mem::take(&mut self.unverified));
    }
}

impl PendingAppend {
    /// The receipt, if nothing is left to wait for.
    #[must_use]
    pub fn acknowledged(&self) -> Option<Receipt> {
        match &self.append {
            Append::Done(Appended { answer: Ok(receipt), ack: None, .. }) => Some(receipt.clone()),
            Append::Done(_) | Append::Waiting { .. } => None,
        }
    }

    /// Whether it waits for its transaction's coordinator, and so is still in memory.
    #[must_use]
    pub const fn awaits_coordinator(&self) -> bool {
        matches!(self.append, Append::Waiting { .. })
    }

    /// Waits until it is in the log. The coordinator's time is bounded by itself.
    pub async fn appended(self) -> Result<PendingAck, Failure> {
        let appended = match self.append {
            Append::Done(appended) => appended,
            Append::Waiting { outcome, .. } => appended(outcome).await?,
        };
        Ok(PendingAck {
            appended,
            membership: self.membership,
            unacknowledged: self.unacknowledged,
            timer: self.timer,
        })
    }
}

impl PendingAck {
    /// Waits until what the answer rests on is replicated. Errors: REQUEST_TIMED_OUT at `deadline`, and what was appended stays in
    /// the log; a refusal for the batch's conditions.
    pub async fn acknowledged(self, deadline: Instant) -> Result<Receipt, Failure> {
        let _timer = self.timer;
        let Appended { answer, ack, unconfirmed } = self.appended;
        if let Some(ack) = ack
            && let waited @ (Ok(false) | Err(_)) = ack.acknowledged_by(deadline).await
        {
            self.unacknowledged.fetch_add(1, Ordering::Relaxed);
            waited?;
            let why = match answer {
                Ok(receipt) => {
                    format!("appended at offset {}, but not acknowledged in time", receipt.base_offset)
                }
                Err(_) => "not appended; the conflicting records were not replicated in time".to_owned(),
            };
            return Err(Failure::new(ErrorCode::RequestTimedOut, why));
        }
        if let Some(((partition, leader_epoch), membership)) = unconfirmed.zip(self.membership) {
            let is_current = timeout_at(deadline, membership.reach_read_index()).await == Ok(true);
            if !is_current || partition.leadership() != Ok(leader_epoch) {
                let why = "not appended; the expected offset is beyond this log, and another broker may be the leader now";
                return Err(Failure::new(ErrorCode::NotLeaderOrFollower, why));
            }
        }
        answer
    }
}
