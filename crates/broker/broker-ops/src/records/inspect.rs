//! The offsets, open transactions and readable records of many partitions at once.

use std::sync::Arc;

use semel_broker_replicas::{Failure, Isolation, Partition, RecordCounter, TieredScanner};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    ClusterImage,
    acl::{Operation, Resource},
};
use semel_model::{Offset, Timestamp};
use semel_proto::v1::{self, partition_inspection::OpenTransaction};

use super::{Records, TopicRef, TopicRights};
use crate::context::RequestContext;

/// The partitions of one request, and its offsets to count from.
const QUERIES_MAX: usize = 20_000;
/// The headers that one request reads, in equal shares for the offsets that lie before their partition's end.
const BATCHES_MAX: usize = 80_000;
/// The most of them that one offset gets.
const BATCHES_PER_OFFSET_MAX: usize = 20_000;
const OPEN_TRANSACTIONS_MAX: usize = 16;

impl Records {
    /// Inspects partitions that this broker leads; each has its own result, which counts the records that are visible at
    /// `isolation`. Blocks. Errors: INVALID_REQUEST.
    pub fn inspect(
        &self,
        context: &RequestContext,
        queries: &[v1::PartitionQuery],
        isolation: Isolation,
    ) -> Result<Vec<v1::PartitionInspection>, Failure> {
        if queries.len().max(queries.iter().map(|query| query.count_from.len()).sum()) > QUERIES_MAX {
            let why = format!("specify at most {QUERIES_MAX} partitions, and as many offsets to count from");
            return Err(Failure::new(ErrorCode::InvalidRequest, why));
        }
        let timed = self.quotas.time(context);
        let mut rights = TopicRights::new(self.access.of(context), Operation::Describe);
        let inspected = queries.iter().map(|query| {
            let partition = self.checked(&mut rights, TopicRef::Name(&query.topic), query.partition)?;
            let may_read = || rights.rights.permits(Operation::Read, Resource::topic(&query.topic));
            Ok((offsets(&self.membership.metadata.image(), &partition, may_read)?, partition))
        });
        let inspected: Vec<Result<(v1::PartitionInspection, Arc<Partition>), Failure>> = inspected.collect();
        let lagging = queries.iter().zip(&inspected).map(|(query, inspected)| {
            let end = inspected.as_ref().map_or(i64::MIN, |(seen, _)| end(seen, isolation));
            query.count_from.iter().filter(|from| **from < end).count()
        });
        let batches_max = (BATCHES_MAX / lagging.sum::<usize>().max(1)).min(BATCHES_PER_OFFSET_MAX);
        let mut positions = Vec::new();
        for (query, inspected) in queries.iter().zip(&inspected) {
            let Ok((seen, partition)) = inspected else { continue };
            positions.extend(
                query.count_from.iter().map(|from| (&**partition, Offset(seen.log_start_offset.max(*from)))),
            );
        }
        // Waiting for the object store does not count against the quota.
        drop(timed);
        TieredScanner::scan(positions, isolation);
        let _timed = self.quotas.time(context);
        let results = queries.iter().zip(inspected).map(|(query, inspected)| {
            let counted = inspected.and_then(|(seen, partition)| {
                let counts = query
                    .count_from
                    .iter()
                    .map(|from| readable(&partition, &seen, *from, isolation, batches_max));
                Ok(v1::PartitionInspection { readable: counts.collect::<Result<_, _>>()?, ..seen })
            });
            let failed = |failure: Failure| v1::PartitionInspection {
                error: Some(failure.to_grpc()),
                ..Default::default()
            };
            v1::PartitionInspection {
                topic: query.topic.clone(),
                partition: query.partition,
                ..counted.unwrap_or_else(failed)
            }
        });
        Ok(results.collect())
    }
}

fn offsets(
    image: &ClusterImage,
    partition: &Partition,
    may_read: impl FnOnce() -> bool,
) -> Result<v1::PartitionInspection, Failure> {
    partition.leadership()?;
    let watermarks = partition.watermarks();
    let factor = image.partition(partition.id).map_or(1, |state| state.replication_factor());
    let is_held = watermarks.last_stable_offset < watermarks.high_watermark;
    Ok(v1::PartitionInspection {
        log_start_offset: watermarks.log_start_offset.get(),
        last_stable_offset: watermarks.last_stable_offset.get(),
        high_watermark: watermarks.high_watermark.get(),
        log_end_offset: watermarks.log_end_offset.get(),
        min_insync_replicas: i32::try_from(partition.min_insync_replicas().at(factor)).unwrap_or(i32::MAX),
        open_transactions: if is_held && may_read() { open_transactions(partition)? } else { Vec::new() },
        ..Default::default()
    })
}

fn open_transactions(partition: &Partition) -> Result<Vec<OpenTransaction>, Failure> {
    let open = partition.active_producers()?.into_iter().filter_map(|row| {
        Some(OpenTransaction {
            producer: Some(v1::Producer {
                producer_id: row.producer_id.get(),
                producer_epoch: row.producer_epoch.get().into(),
            }),
            first_offset: row.current_txn_first_offset?.get(),
            last_timestamp_ms: row.timestamp.get(),
        })
    });
    let mut open: Vec<_> = open.collect();
    open.sort_by_key(|transaction| transaction.first_offset);
    open.truncate(OPEN_TRANSACTIONS_MAX);
    Ok(open)
}

const fn end(seen: &v1::PartitionInspection, isolation: Isolation) -> i64 {
    match isolation {
        Isolation::ReadCommitted => seen.last_stable_offset,
        Isolation::ReadUncommitted => seen.high_watermark,
        Isolation::LogEnd => seen.log_end_offset,
    }
}

fn readable(
    partition: &Partition,
    seen: &v1::PartitionInspection,
    from: i64,
    isolation: Isolation,
    batches_max: usize,
) -> Result<v1::ReadableRecords, Failure> {
    let (from, end) = (Offset(from.max(seen.log_start_offset)), Offset(end(seen, isolation)));
    let counted = RecordCounter(partition).count(from, end, batches_max, isolation)?;
    Ok(v1::ReadableRecords {
        records: counted.records,
        exact: !counted.is_estimate,
        first_offset: counted.first_offset.map(Offset::get),
        first_timestamp_ms: counted.first_timestamp.map(Timestamp::get).filter(|time| *time >= 0),
    })
}
