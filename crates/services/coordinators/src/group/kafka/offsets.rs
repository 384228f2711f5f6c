//! OffsetCommit, OffsetFetch, OffsetDelete, TxnOffsetCommit.

use std::sync::Arc;

use semel_group::{
    Error, MemberId, Reply, Request,
    offsets::{
        commit::{Committer, NewOffset, OffsetCommit},
        delete::OffsetDelete,
        fetch::{FetchedOffset, OffsetFetch},
        transaction::TxnOffsetCommit,
    },
};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        offset_commit::{
            OffsetCommitRequest, OffsetCommitResponse, OffsetCommitResponsePartition,
            OffsetCommitResponseTopic,
        },
        offset_delete::{
            OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition,
            OffsetDeleteResponseTopic,
        },
        offset_fetch::{
            OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse, OffsetFetchResponseGroup,
            OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
        },
        txn_offset_commit::{
            TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
            TxnOffsetCommitResponseTopic,
        },
    },
};
use semel_model::{LeaderEpoch, Millis, Offset, PartitionIndex, ProducerEpoch, ProducerId};

use super::{Asked, code_of, group, instance};
use crate::{
    group::front::{Failure, Front, Shards},
    runtime::Unavailable,
};

/// From here on TxnOffsetCommit takes the group into the transaction, and clients know TRANSACTION_ABORTABLE one version
/// earlier (KIP-890).
const TXN_COMMIT_JOINS_FROM: i16 = 5;
const ABORTABLE_FROM: i16 = 4;

/// The codes of a commit's partitions, in the order asked: their own, or that of the whole request.
struct Codes {
    each: std::vec::IntoIter<ErrorCode>,
    all: ErrorCode,
}

impl Codes {
    fn of(results: &[Result<(), Error>], code: impl Fn(&Error) -> ErrorCode) -> Self {
        let each = results.iter().map(|one| one.as_ref().map_or_else(&code, |()| ErrorCode::None));
        Self { each: each.collect::<Vec<_>>().into_iter(), all: ErrorCode::UnknownServerError }
    }

    fn all(all: ErrorCode) -> Self {
        Self { each: Vec::new().into_iter(), all }
    }

    fn next(&mut self) -> ErrorCode {
        self.each.next().unwrap_or(self.all)
    }
}

/// What a commit's topics ask for, and the partitions of each for the answer: OffsetCommit and TxnOffsetCommit have the same
/// fields in messages of their own.
macro_rules! asked_for {
    ($topics:expr) => {{
        let (mut offsets, mut topics) = (Vec::new(), Vec::with_capacity($topics.len()));
        for topic in $topics {
            let name = Arc::from(&*topic.name);
            let partitions: Vec<i32> = topic.partitions.iter().map(|one| one.partition_index).collect();
            topics.push((topic.name, partitions));
            offsets.extend(topic.partitions.into_iter().map(|one| NewOffset {
                topic: Arc::clone(&name),
                partition: PartitionIndex(one.partition_index),
                offset: Offset(one.committed_offset),
                leader_epoch: LeaderEpoch(one.committed_leader_epoch),
                metadata: one.committed_metadata.as_deref().unwrap_or_default().into(),
            }));
        }
        (offsets, topics)
    }};
}

/// The answer's topics, with the next code for each partition.
macro_rules! answered {
    ($topics:expr, $codes:expr, $topic:ident, $partition:ident) => {{
        let (mut codes, mut topics) = ($codes, Vec::with_capacity($topics.len()));
        for (name, partitions) in $topics {
            let partitions = partitions
                .into_iter()
                .map(|partition_index| $partition { partition_index, error_code: codes.next() });
            topics.push($topic { name, partitions: partitions.collect(), ..Default::default() });
        }
        topics
    }};
}

/// What became of a commit. `code` is how its clients know an error.
fn codes_of<S: Shards>(
    front: &Front<S>,
    answer: Result<Reply, Failure>,
    code: impl Fn(&Error) -> ErrorCode,
) -> Result<Codes, Unavailable> {
    Ok(match answer {
        Ok(Reply::Partitions(results)) => {
            front.committed(&results);
            Codes::of(&results, code)
        }
        Err(Failure::Refused(error)) => Codes::all(code(&error)),
        Err(Failure::Unavailable(Unavailable::TooLarge)) => Codes::all(ErrorCode::InvalidCommitOffsetSize),
        other => Codes::all(code_of(other)?),
    })
}

pub(super) async fn commit<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: OffsetCommitRequest,
) -> Result<OffsetCommitResponse, Unavailable> {
    let (offsets, topics) = asked_for!(request.topics);
    let commit = OffsetCommit {
        group_id: group(&request.group_id),
        committer: Committer {
            member_id: MemberId::from(&*request.member_id),
            instance_id: instance(request.group_instance_id.as_ref()),
            epoch: request.generation_id_or_member_epoch,
        },
        forward_only: false,
        knows_epochs: asked.version >= 9,
        retention: (request.retention_time_ms >= 0).then_some(Millis(request.retention_time_ms)),
        offsets,
    };
    let answer = front.ask(asked.shard, Request::Commit(commit)).await;
    // Older versions get another code for a missing group, but not for a share group.
    let is_share_group = matches!(answer, Err(Failure::Refused(Error::GroupIdNotFound(_)))) && {
        let describe = semel_group::share::Request::Describe(group(&request.group_id));
        front.ask(asked.shard, Request::Share(describe)).await.is_ok()
    };
    let codes = codes_of(front, answer, |error| {
        if is_share_group { error.code() } else { OffsetCommit::error_code(error, asked.version) }
    })?;
    let topics = answered!(topics, codes, OffsetCommitResponseTopic, OffsetCommitResponsePartition);
    Ok(OffsetCommitResponse { topics, ..Default::default() })
}

pub(super) async fn commit_in_transaction<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: TxnOffsetCommitRequest,
) -> Result<TxnOffsetCommitResponse, Unavailable> {
    let (offsets, topics) = asked_for!(request.topics);
    let may_join = asked.version >= TXN_COMMIT_JOINS_FROM;
    let commit = TxnOffsetCommit {
        group_id: group(&request.group_id),
        producer_id: ProducerId(request.producer_id),
        producer_epoch: ProducerEpoch(request.producer_epoch),
        verification: None,
        sent: asked.sent.filter(|_| !may_join),
        committer: Committer {
            member_id: MemberId::from(&*request.member_id),
            instance_id: instance(request.group_instance_id.as_ref()),
            epoch: request.generation_id_or_member_epoch,
        },
        offsets,
    };
    let id = &*request.transactional_id;
    let answer = front.commit_in_transaction(asked.shard, id, may_join, commit).await;
    let answer = answer.map_err(|failure| match failure {
        Failure::Transaction(ErrorCode::TransactionAbortable) if asked.version < ABORTABLE_FROM => {
            Failure::Transaction(ErrorCode::InvalidTxnState)
        }
        failure => failure,
    });
    let codes = codes_of(front, answer, Error::code)?;
    let topics = answered!(topics, codes, TxnOffsetCommitResponseTopic, TxnOffsetCommitResponsePartition);
    Ok(TxnOffsetCommitResponse { topics, ..Default::default() })
}

/// In version 8 or later, whatever the client speaks: with a list of groups.
pub(super) async fn fetch<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: OffsetFetchRequest,
) -> Result<OffsetFetchResponse, Unavailable> {
    let mut groups = Vec::with_capacity(request.groups.len());
    for group in request.groups {
        groups.push(fetch_group(front, &asked, request.require_stable, group).await?);
    }
    Ok(OffsetFetchResponse { groups, ..Default::default() })
}

async fn fetch_group<S: Shards>(
    front: &Front<S>,
    asked: &Asked,
    require_stable: bool,
    request: OffsetFetchRequestGroup,
) -> Result<OffsetFetchResponseGroup, Unavailable> {
    let fetch = OffsetFetch {
        group_id: group(&request.group_id),
        member: request.member_id.map(|id| (MemberId::from(&*id), request.member_epoch)),
        topics: request.topics.map(|topics| {
            let topics = topics.into_iter().map(|topic| {
                let partitions = topic.partition_indexes.into_iter().map(PartitionIndex).collect();
                (Arc::from(&*topic.name), partitions)
            });
            topics.collect()
        }),
        require_stable,
    };
    let refused = |error_code| OffsetFetchResponseGroup {
        group_id: request.group_id.clone(),
        error_code,
        ..Default::default()
    };
    match front.ask(asked.shard, Request::Fetch(fetch)).await {
        Ok(Reply::Fetched(fetched)) => {
            let topics = fetched.topics.into_iter().map(|(name, offsets)| OffsetFetchResponseTopics {
                name: KString::from(&*name),
                partitions: offsets.into_iter().map(fetched_offset).collect(),
                ..Default::default()
            });
            Ok(OffsetFetchResponseGroup { topics: topics.collect(), ..refused(ErrorCode::None) })
        }
        other => code_of(other).map(refused),
    }
}

fn fetched_offset(fetched: FetchedOffset) -> OffsetFetchResponsePartitions {
    let none = OffsetFetchResponsePartitions {
        partition_index: fetched.partition.0,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(KString::default()),
        error_code: ErrorCode::None,
    };
    match fetched.offset {
        Ok(None) => none,
        Ok(Some(offset)) => OffsetFetchResponsePartitions {
            committed_offset: offset.offset.0,
            committed_leader_epoch: offset.leader_epoch.0,
            metadata: Some(KString::from(&*offset.metadata)),
            ..none
        },
        Err(error) => OffsetFetchResponsePartitions { error_code: error.code(), ..none },
    }
}

pub(super) async fn delete<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: OffsetDeleteRequest,
) -> Result<OffsetDeleteResponse, Unavailable> {
    let partitions = request.topics.iter().flat_map(|topic| {
        let name: Arc<str> = Arc::from(&*topic.name);
        topic.partitions.iter().map(move |one| (name.clone(), PartitionIndex(one.partition_index)))
    });
    let delete = OffsetDelete { group_id: group(&request.group_id), partitions: partitions.collect() };
    let refused = |error_code| OffsetDeleteResponse { error_code, ..Default::default() };
    let mut codes = match front.ask(asked.shard, Request::DeleteOffsets(delete)).await {
        Ok(Reply::Partitions(results)) => Codes::of(&results, Error::code),
        other => return code_of(other).map(refused),
    };
    let topics = request.topics.into_iter().map(|topic| OffsetDeleteResponseTopic {
        name: topic.name,
        partitions: topic
            .partitions
            .into_iter()
            .map(|one| OffsetDeleteResponsePartition {
                partition_index: one.partition_index,
                error_code: codes.next(),
            })
            .collect(),
    });
    Ok(OffsetDeleteResponse { topics: topics.collect(), ..Default::default() })
}
