//! Produce. A batch is appended during the call that brings it, so the order of calls is the order in the log; then only its
//! acknowledgement is waited for. The first batch of a transaction waits for its coordinator too, in its partition, with what its
//! producer sends behind it.

use std::sync::Arc;

use bytes::Bytes;
use semel_broker_replicas::{
    Acks, Append, Appended, Asked, Claim, DeferredWakeups, Failure, Watermarks, appended,
};
use semel_kafka_wire::ErrorCode;
use semel_metadata::config::broker::SOCKET_REQUEST_MAX_BYTES;
use semel_model::{Offset, ProducerId, Timestamp};
use semel_record::ProducerSnapshotEntry;
use tokio::time::Instant;

use super::{Records, TopicRef, confirm::confirm};
use crate::context::RequestContext;

/// One produce request. When it is dropped, the transaction's coordinator is asked about all its new partitions in one call.
pub struct Produce<'a> {
    records: &'a Records,
    context: &'a RequestContext,
    acks: Acks,
    transaction: Option<Arc<Claim>>,
    now: Timestamp,
    unverified: Vec<Asked>,
    _wakeups: DeferredWakeups,
}

/// Where a batch stands in the log.
#[derive(Clone, Copy, Debug)]
pub struct Receipt {
    /// Of its first record.
    pub base_offset: Offset,
    /// [`Timestamp::NONE`] unless the topic stamps records.
    pub append_time: Timestamp,
    /// Of its partition.
    pub log_start_offset: Offset,
}

/// A batch that was accepted.
pub struct PendingAppend(Append);

/// A batch that is in the leader's log.
pub struct PendingAck(Appended);

impl Records {
    /// Begins a request; `transaction` is the one that it names.
    pub fn produce<'a>(
        &'a self,
        context: &'a RequestContext,
        acks: Acks,
        transaction: Option<Claim>,
    ) -> Produce<'a> {
        Produce {
            records: self,
            context,
            acks,
            transaction: transaction.map(Arc::new),
            now: self.clock.now(),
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
    pub async fn init_producer_id(&self, _context: &RequestContext) -> Result<ProducerId, Failure> {
        Ok(self.producer_ids.next().await?)
    }

    /// The producers that a partition's leader remembers, and its offsets.
    pub fn describe_producers(
        &self,
        context: &RequestContext,
        topic: &str,
        index: i32,
    ) -> Result<(Vec<ProducerSnapshotEntry>, Watermarks), Failure> {
        let partition = self.partition(context, TopicRef::Name(topic), index)?;
        Ok((partition.active_producers()?, partition.watermarks()))
    }
}

impl Produce<'_> {
    /// Checks a batch and appends it. `batch` gets the broker's time, and is called only for a partition that clients may write.
    pub fn append(
        &mut self,
        topic: TopicRef<'_>,
        index: i32,
        batch: impl FnOnce(Timestamp) -> Result<Bytes, Failure>,
    ) -> Result<PendingAppend, Failure> {
        let partition = self.records.partition(self.context, topic, index)?;
        if partition.topic.is_internal() {
            let why = format!("clients can't write to the internal topic {}", partition.topic);
            return Err(Failure::new(ErrorCode::InvalidTopicException, why));
        }
        let mut append =
            partition.append(batch(self.now)?, self.acks, self.transaction.as_ref(), self.now)?;
        if let Append::Waiting { asked, .. } = &mut append {
            self.unverified.extend(asked.take());
        }
        Ok(PendingAppend(append))
    }
}

impl Drop for Produce<'_> {
    fn drop(&mut self) {
        confirm(&self.records.coordinators, std::mem::take(&mut self.unverified));
    }
}

impl PendingAppend {
    /// The receipt, if nothing is left to wait for.
    #[must_use]
    pub fn acknowledged(&self) -> Option<Receipt> {
        match &self.0 {
            Append::Done(appended) if appended.ack.is_none() => Some(receipt(appended)),
            Append::Done(_) | Append::Waiting { .. } => None,
        }
    }

    /// Whether it waits for its transaction's coordinator, and so is still in memory.
    #[must_use]
    pub const fn awaits_coordinator(&self) -> bool {
        matches!(self.0, Append::Waiting { .. })
    }

    /// Waits until it is in the log. The coordinator's time is bounded by itself.
    pub async fn appended(self) -> Result<PendingAck, Failure> {
        match self.0 {
            Append::Done(appended) => Ok(PendingAck(appended)),
            Append::Waiting { outcome, .. } => appended(outcome).await.map(PendingAck),
        }
    }
}

impl PendingAck {
    /// Waits until it is replicated as its acks demand. Errors: REQUEST_TIMED_OUT at `deadline`, and the batch stays in the log.
    pub async fn acknowledged(self, deadline: Instant) -> Result<Receipt, Failure> {
        let receipt = receipt(&self.0);
        if let Some(ack) = self.0.ack
            && !ack.acknowledged_by(deadline).await?
        {
            let why = format!("appended at offset {}, but not acknowledged in time", receipt.base_offset);
            return Err(Failure::new(ErrorCode::RequestTimedOut, why));
        }
        Ok(receipt)
    }
}

const fn receipt(appended: &Appended) -> Receipt {
    let Appended { base_offset, append_time, log_start_offset, .. } = *appended;
    Receipt { base_offset, append_time, log_start_offset }
}
