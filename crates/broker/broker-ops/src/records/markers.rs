//! What coordinators and operators write: markers that end transactions, and the logs of coordinators' shards.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use semel_broker_replicas::{Coordinated, Ending, Failure, Markers, Partition, Written};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    CoordinatorKind,
    acl::{CLUSTER, Operation},
};
use semel_model::{Offset, PartitionIndex, ProducerEpoch, ProducerId, Timestamp};
use semel_partition::{Lease, TransactionVersion};
use semel_proto::internal::v1::{WriteMarkersRequest, write_markers_request};
use semel_record::{Batches, Outcome};
use tokio::time::Instant;

use super::{Records, TopicRef};
use crate::context::RequestContext;

/// How long an append or a marker may wait to be replicated. The caller sends it again then, and nothing is doubled.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(10);

/// A write that is in the leader's log.
pub struct Unreplicated(Written);

impl Records {
    /// Ends a transaction in a partition that this broker leads, unless its marker stands there. For nodes: it asks for no right.
    ///
    /// Errors: INVALID_PRODUCER_EPOCH, TRANSACTION_COORDINATOR_FENCED; INVALID_TOPIC_EXCEPTION for a coordinator's shard.
    pub fn write_marker(
        &self,
        _context: &RequestContext,
        topic: TopicRef<'_>,
        index: i32,
        ending: &Ending,
    ) -> Result<Unreplicated, Failure> {
        self.unleased(topic, index)?.end_transaction(ending, self.clock.now()).map(Unreplicated)
    }

    /// Ends a transaction that its coordinator has forgotten (KIP-664): in a partition that this broker leads, or in groups' offsets,
    /// whose coordinators write for themselves.
    pub async fn write_operators_marker(
        &self,
        context: &RequestContext,
        (topic, index): (&str, i32),
        ending: &Ending,
    ) -> Result<(), Failure> {
        self.access.of(context).require_unless(Operation::Alter, Operation::ClusterAction, CLUSTER)?;
        if ending.producer_epoch < ProducerEpoch::FIRST {
            return Err(Failure::new(
                ErrorCode::InvalidProducerEpoch,
                "the producer epoch must not be negative",
            ));
        }
        match CoordinatorKind::of_topic(topic) {
            Some(CoordinatorKind::Group) => self.end_in_group(context, index, ending, None).await,
            // No user's transaction is in there.
            Some(CoordinatorKind::Transaction) => Err(Failure::new(
                ErrorCode::InvalidTopicException,
                format!("transaction markers cannot be written to {topic:?}"),
            )),
            None => {
                self.hosted(TopicRef::Name(topic), index)?.check_writable()?;
                self.write_marker(context, TopicRef::Name(topic), index, ending)?.replicated().await.map(drop)
            }
        }?;
        context.audit(
            "write_marker",
            format_args!(
                "{:?} for producer {} in {topic:?}, partition {index}",
                ending.marker.outcome, ending.producer_id
            ),
        );
        Ok(())
    }

    /// Aborts the transaction of a producer that began at `open_from`. Errors: INVALID_TXN_STATE if that is not what it has open.
    pub fn abort_hanging(
        &self,
        context: &RequestContext,
        (topic, index): (&str, i32),
        producer_id: ProducerId,
        open_from: Offset,
    ) -> Result<Unreplicated, Failure> {
        self.access.require_on_cluster(context, Operation::Alter)?;
        let partition = self.unleased(TopicRef::Name(topic), index)?;
        partition.check_writable()?;
        let written = partition.abort_hanging(producer_id, open_from, self.clock.now())?;
        context.audit("abort_transaction", format_args!("producer {producer_id} in {}", partition.name()));
        Ok(Unreplicated(written))
    }

    /// As [`abort_hanging`](Self::abort_hanging), in a partition of groups' offsets.
    pub async fn abort_hanging_offsets(
        &self,
        context: &RequestContext,
        index: i32,
        producer_id: ProducerId,
        open_from: Offset,
    ) -> Result<(), Failure> {
        self.access.require_on_cluster(context, Operation::Alter)?;
        let partition = self.hosted(TopicRef::Name(CoordinatorKind::Group.topic()), index)?;
        let found_at = Some(self.clock.now());
        let ending = Markers(&partition).hanging_abort(producer_id, open_from)?;
        self.end_in_group(context, index, &ending, found_at).await?;
        context.audit("abort_transaction", format_args!("producer {producer_id} in {}", partition.name()));
        Ok(())
    }

    /// Appends batches of a shard's owner at `expected_offset`. Without one they begin its lease, and where that begins is returned too.
    ///
    /// Errors: INVALID_PRODUCER_EPOCH if the lease is not the current one; OFFSET_OUT_OF_RANGE; CORRUPT_MESSAGE.
    pub fn append_to_shard(
        &self,
        _context: &RequestContext,
        (kind, shard): (CoordinatorKind, i32),
        lease: &Lease,
        expected_offset: Option<Offset>,
        batches: Bytes,
    ) -> Result<(Unreplicated, Option<Offset>), Failure> {
        let partition = self.hosted(TopicRef::Name(kind.topic()), shard)?;
        let mut bytes = Batches::new(batches);
        let batches =
            bytes.by_ref().map(|batch| Ok(Coordinated::new(batch?)?)).collect::<Result<Vec<_>, Failure>>()?;
        if batches.is_empty() || !bytes.remainder().is_empty() {
            return Err(Failure::new(
                ErrorCode::CorruptMessage,
                "an append needs one or more complete batches",
            ));
        }
        let now = self.clock.now();
        Ok(match expected_offset {
            Some(offset) => (Unreplicated(partition.append_leased(lease, offset, &batches, now)?), None),
            None => {
                let (written, begun_at) = partition.begin_lease(&batches, now)?;
                (Unreplicated(written), Some(begun_at))
            }
        })
    }

    /// A partition that is no shard: the owner of one would no longer know where its log ends.
    fn unleased(&self, topic: TopicRef<'_>, index: i32) -> Result<Arc<Partition>, Failure> {
        let partition = self.hosted(topic, index)?;
        if CoordinatorKind::of_topic(partition.topic.as_str()).is_some() {
            let why = format!("only the owner of {} writes markers to it", partition.name());
            return Err(Failure::new(ErrorCode::InvalidTopicException, why));
        }
        Ok(partition)
    }

    async fn end_in_group(
        &self,
        context: &RequestContext,
        index: i32,
        ending: &Ending,
        found_at: Option<Timestamp>,
    ) -> Result<(), Failure> {
        let found = found_at
            .map(|time| write_markers_request::LastAbort { time_ms: time.get(), ..Default::default() });
        let kind = CoordinatorKind::Group;
        let image = self.membership.metadata.image();
        let topic = image.topic_by_name(kind.topic()).ok_or_else(|| Failure::unknown_topic(kind.topic()))?;
        let request = WriteMarkersRequest {
            markers: vec![write_markers_request::Marker {
                transaction_start: 0,
                producer_id: ending.producer_id.get(),
                producer_epoch: i32::from(ending.producer_epoch.get()),
                committed: ending.marker.outcome == Outcome::Commit,
                coordinator_epoch: ending.marker.coordinator_epoch.get(),
                transaction_version: if ending.version == TransactionVersion::V2 { 2 } else { 1 },
                topics: vec![write_markers_request::TopicPartitions {
                    topic_id: topic.id.to_bytes().to_vec().into(),
                    partitions: vec![index],
                    last_aborts: found.map(|found| (index, found)).into_iter().collect(),
                    ..Default::default()
                }],
            }],
        };
        self.coordinators.write_group_markers(context, PartitionIndex(index), request).await
    }
}

impl Unreplicated {
    /// The offset behind it, once it is replicated, and on stable storage where the topic says so.
    pub async fn replicated(self) -> Result<Offset, Failure> {
        let Written { end_offset, ack } = self.0;
        if let Some(ack) = ack
            && !ack.acknowledged_by(Instant::now() + REPLICATION_TIMEOUT).await?
        {
            let why = format!("in the log before offset {end_offset}, not replicated in time");
            return Err(Failure::new(ErrorCode::RequestTimedOut, why));
        }
        Ok(end_offset)
    }
}
