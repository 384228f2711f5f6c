//! Appends outside a transaction, by one of the broker's idempotent producers.

use semel_messaging::{
    producer::{IdempotentProducer, ProducerIdAndEpoch},
    publish::Batching,
};
use semel_proto::v1::{self, Error};
use tokio::time::{Instant, timeout_at};

use crate::{
    append::{Appender, Effects},
    call::{Call, retry, timed_out},
    placement::PartitionRecords,
};

/// Appends the records, each at most once.
pub(crate) async fn append(
    call: &Call,
    partitions: &[PartitionRecords],
    batching: Batching,
    deadline: Instant,
    effects: &Effects,
) -> Result<Vec<v1::PublishResult>, Error> {
    let (idle, _permit) =
        timeout_at(deadline, call.node.producers.take(&call.context)).await.map_err(|_| timed_out())?;
    let producer = match idle {
        Some(producer) => producer,
        None => retry(deadline, || new_producer(call)).await?,
    };
    let mut lease = Lease { call, producer: None };
    let producer = lease.producer.insert(producer);
    let sequences =
        partitions.iter().map(|to| producer.reserve(to.partition, to.records.len() as i32)).collect();
    let ProducerIdAndEpoch { id: producer_id, epoch: producer_epoch } = producer.identity();
    let appender = Appender { call, producer_id, producer_epoch, batching, deadline, effects };
    let results = appender.append(partitions, sequences).await?;
    producer.acknowledged(results.iter().any(|result| result.duplicate));
    Ok(results)
}

async fn new_producer(call: &Call) -> Result<IdempotentProducer, Error> {
    let id =
        call.node.ops.records.init_producer_id(&call.context).await.map_err(|failure| failure.to_grpc())?;
    Ok(IdempotentProducer::new(id))
}

/// A producer in use. Dropping it puts it back, also when the call is cancelled.
struct Lease<'a> {
    call: &'a Call,
    producer: Option<IdempotentProducer>,
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        if let Some(producer) = self.producer.take().and_then(IdempotentProducer::recycle) {
            self.call.node.producers.put(&self.call.context, producer);
        }
    }
}
