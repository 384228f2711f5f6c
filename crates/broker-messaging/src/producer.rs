//! Appends outside a transaction, by one of the broker's idempotent producers.

use std::collections::BTreeMap;

use semel_model::{ProducerEpoch, Sequence};
use semel_proto::v1::{self, Error};
use tokio::time::{Instant, timeout_at};

use crate::{
    append::{Appender, Effects},
    call::{Call, retry, timed_out},
    node::IdleProducer,
    placement::PartitionRecords,
};

/// Partitions whose sequences a producer keeps between calls.
const SEQUENCES_MAX: usize = 1024;

/// Appends the records, each at most once.
pub(crate) async fn append(
    call: &Call,
    partitions: &[PartitionRecords],
    deadline: Instant,
    effects: &Effects,
) -> Result<Vec<v1::PublishResult>, Error> {
    let (idle, _permit) =
        timeout_at(deadline, call.node.producers.take(&call.context)).await.map_err(|_| timed_out())?;
    let producer = match idle {
        Some(producer) => producer,
        None => retry(deadline, || new_producer(call)).await?,
    };
    let mut lease = Lease { call, producer, are_sequences_known: false };
    let sequences = partitions.iter().map(|to| lease.reserve(to)).collect();
    let (producer_id, producer_epoch) = (lease.producer.id, lease.producer.epoch);
    let appender = Appender { call, producer_id, producer_epoch, deadline, effects };
    let results = appender.append(partitions, sequences).await?;
    // The retry of a conditional append, which is reported as duplicates, takes no sequences.
    lease.are_sequences_known = !results.iter().any(|result| result.duplicate);
    Ok(results)
}

async fn new_producer(call: &Call) -> Result<IdleProducer, Error> {
    let id =
        call.node.ops.records.init_producer_id(&call.context).await.map_err(|failure| failure.to_grpc())?;
    Ok(IdleProducer { id, epoch: ProducerEpoch::FIRST, sequences: BTreeMap::new() })
}

/// A producer in use. Dropping it puts it back, also when the call is cancelled.
struct Lease<'a> {
    call: &'a Call,
    producer: IdleProducer,
    /// Whether the leaders have taken every sequence that was reserved.
    are_sequences_known: bool,
}

impl Lease<'_> {
    /// The sequence of the first of these records.
    fn reserve(&mut self, to: &PartitionRecords) -> Sequence {
        let next = self.producer.sequences.entry(to.partition).or_insert(Sequence::FIRST);
        std::mem::replace(next, next.plus(to.records.len() as i32))
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let IdleProducer { id, epoch, ref mut sequences } = self.producer;
        let put = |producer| self.call.node.producers.put(&self.call.context, producer);
        if self.are_sequences_known && sequences.len() <= SEQUENCES_MAX {
            put(IdleProducer { id, epoch, sequences: std::mem::take(sequences) });
        } else if let Some(next) = epoch.get().checked_add(1).filter(|next| *next < i16::MAX) {
            // In a new epoch every partition begins at the first sequence (KIP-360).
            put(IdleProducer { id, epoch: ProducerEpoch(next), sequences: BTreeMap::new() });
        }
    }
}
