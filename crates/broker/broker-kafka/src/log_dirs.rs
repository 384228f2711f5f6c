//! DescribeLogDirs, AlterReplicaLogDirs.

use std::{collections::BTreeMap, path::Path};

use semel_broker_ops::LogDirAdmin;
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        alter_replica_log_dirs::{
            AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
            AlterReplicaLogDirsResponse,
        },
        describe_log_dirs::{
            DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
            DescribeLogDirsTopic,
        },
    },
};

use crate::{call::Call, errors::error_fields};

pub(crate) fn describe_log_dirs(
    log_dirs: &LogDirAdmin,
    call: &Call,
    request: &DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    // Null asks for all topics.
    let wanted = |topic: &str, partition: i32| {
        request.topics.as_ref().is_none_or(|topics| {
            topics.iter().any(|asked| asked.topic == topic && asked.partitions.contains(&partition))
        })
    };
    let directories = match log_dirs.describe(&call.context) {
        Ok(directories) => directories,
        // Before version 3 an empty response is all that can be said.
        Err(failure) => {
            return DescribeLogDirsResponse {
                error_code: if call.version >= 3 { failure.code } else { ErrorCode::None },
                ..Default::default()
            };
        }
    };
    // Tools take a copy that is being made for a move that has not ended.
    let arriving = log_dirs.moving(&call.context);
    let results = directories
        .into_iter()
        .map(|directory| {
            let mut topics: BTreeMap<String, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
            for replica in directory.replicas {
                if wanted(replica.topic.as_str(), replica.partition.get()) {
                    topics.entry(replica.topic.as_str().to_owned()).or_default().push(
                        DescribeLogDirsPartition {
                            partition_index: replica.partition.get(),
                            partition_size: i64::try_from(replica.size_bytes).unwrap_or(i64::MAX),
                            offset_lag: replica
                                .watermarks
                                .log_end_offset
                                .since(replica.watermarks.high_watermark)
                                .max(0),
                            is_future_key: false,
                        },
                    );
                }
            }
            for (_, replica) in arriving.iter().filter(|(to, _)| *to == directory.path) {
                if wanted(replica.topic.as_str(), replica.partition.get()) {
                    let marks = replica.watermarks;
                    topics.entry(replica.topic.to_string()).or_default().push(DescribeLogDirsPartition {
                        partition_index: replica.partition.get(),
                        partition_size: 0,
                        offset_lag: marks.log_end_offset.since(marks.log_start_offset),
                        is_future_key: true,
                    });
                }
            }
            DescribeLogDirsResult {
                error_code: directory.failure.map_or(ErrorCode::None, |failure| failure.code),
                log_dir: KString::from(directory.path.display().to_string()),
                topics: topics
                    .into_iter()
                    .map(|(name, partitions)| DescribeLogDirsTopic { name: KString::from(name), partitions })
                    .collect(),
                total_bytes: i64::try_from(directory.total_bytes).unwrap_or(i64::MAX),
                usable_bytes: i64::try_from(directory.usable_bytes).unwrap_or(i64::MAX),
                ..Default::default()
            }
        })
        .collect();
    DescribeLogDirsResponse { results, ..Default::default() }
}

pub(crate) fn alter_replica_log_dirs(
    log_dirs: &LogDirAdmin,
    call: &Call,
    request: &AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let mut topics = BTreeMap::<&KString, Vec<_>>::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            topics.entry(&topic.name).or_default().extend(topic.partitions.iter().map(|index| {
                let moved = log_dirs.move_replica(&call.context, &topic.name, *index, Path::new(&*dir.path));
                let (error_code, _) = error_fields(moved.err());
                AlterReplicaLogDirPartitionResult { partition_index: *index, error_code }
            }));
        }
    }
    let results = topics
        .into_iter()
        .map(|(name, partitions)| AlterReplicaLogDirTopicResult { topic_name: name.clone(), partitions });
    AlterReplicaLogDirsResponse { results: results.collect(), ..Default::default() }
}
