//! Requests for consumer groups: carried to the coordinator that holds the group, with topics named as it knows them.
//!
//! Coordinators know topics by name only. What names them by id is turned around here, and partitions that don't exist
//! are answered here, as Kafka's brokers do.

use std::collections::BTreeMap;

use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        consumer_group_describe::{
            ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup as ConsumerGroup,
        },
        consumer_group_heartbeat::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse},
        delete_groups::{DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse},
        describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup},
        heartbeat::{HeartbeatRequest, HeartbeatResponse},
        join_group::{JoinGroupRequest, JoinGroupResponse},
        leave_group::{LeaveGroupRequest, LeaveGroupResponse},
        list_groups::{ListGroupsRequest, ListGroupsResponse},
        offset_commit::{
            OffsetCommitRequest, OffsetCommitResponse, OffsetCommitResponsePartition,
            OffsetCommitResponseTopic,
        },
        offset_delete::{
            OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition,
            OffsetDeleteResponseTopic,
        },
        sync_group::{SyncGroupRequest, SyncGroupResponse},
        txn_offset_commit::{
            TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
            TxnOffsetCommitResponseTopic,
        },
    },
};
use semel_metadata::CoordinatorKind::Group;

use super::coordinated::{Part, distinct, each_shard, in_order, is_ours, one, presence, topic};
use crate::{coordinators::Caller, node::Node};

/// Of OffsetCommit: from here on topics are named by id; the newest version that names them.
const COMMIT_IDS_FROM: i16 = 10;
/// The same of TxnOffsetCommit.
const TXN_COMMIT_IDS_FROM: i16 = 6;

pub(super) async fn join_group(
    node: &Node,
    caller: &Caller,
    request: JoinGroupRequest,
    version: i16,
) -> JoinGroupResponse {
    one(node, caller, &request.group_id, version, &request, |error_code| JoinGroupResponse {
        error_code,
        // Before version 7 it can't be null.
        protocol_name: (version < 7).then(KString::default),
        member_id: request.member_id.clone(),
        ..Default::default()
    })
    .await
}

/// What a member that has joined is told: Java's consumers take COORDINATOR_LOAD_IN_PROGRESS for a fault then, and SyncGroup
/// throws it at their user. After the other code they look for the coordinator again, and find it loaded.
fn to_member(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::CoordinatorLoadInProgress => ErrorCode::CoordinatorNotAvailable,
        code => code,
    }
}

pub(super) async fn sync_group(
    node: &Node,
    caller: &Caller,
    request: SyncGroupRequest,
    version: i16,
) -> SyncGroupResponse {
    // What a member was told when it joined (KIP-559).
    if version >= 5 && (request.protocol_type.is_none() || request.protocol_name.is_none()) {
        return SyncGroupResponse { error_code: ErrorCode::InconsistentGroupProtocol, ..Default::default() };
    }
    one(node, caller, &request.group_id, version, &request, |error_code| SyncGroupResponse {
        error_code: to_member(error_code),
        ..Default::default()
    })
    .await
}

pub(super) async fn heartbeat(
    node: &Node,
    caller: &Caller,
    request: HeartbeatRequest,
    version: i16,
) -> HeartbeatResponse {
    one(node, caller, &request.group_id, version, &request, |error_code| HeartbeatResponse {
        error_code: to_member(error_code),
        ..Default::default()
    })
    .await
}

pub(super) async fn leave_group(
    node: &Node,
    caller: &Caller,
    request: LeaveGroupRequest,
    version: i16,
) -> LeaveGroupResponse {
    one(node, caller, &request.group_id, version, &request, |error_code| LeaveGroupResponse {
        error_code,
        ..Default::default()
    })
    .await
}

pub(super) async fn consumer_group_heartbeat(
    node: &Node,
    caller: &Caller,
    request: ConsumerGroupHeartbeatRequest,
    version: i16,
) -> ConsumerGroupHeartbeatResponse {
    let refused = |error_code| ConsumerGroupHeartbeatResponse { error_code, ..Default::default() };
    if !node.speaks_consumer_protocol() {
        return refused(ErrorCode::UnsupportedVersion);
    }
    one(node, caller, &request.group_id, version, &request, refused).await
}

/// Partitions that don't exist are answered here, and topics that are named by id get their names. OffsetCommit and
/// TxnOffsetCommit differ in the names of their messages, and in the version from which ids are used.
macro_rules! commit {
    ($name:ident, $request:ident, $response:ident, $topic:ident, $partition:ident, $ids_from:ident) => {
        pub(super) async fn $name(
            node: &Node,
            caller: &Caller,
            mut request: $request,
            version: i16,
        ) -> $response {
            let by_id = version >= $ids_from;
            let image = node.metadata.image();
            let mut response = $response::default();
            for asked in &mut request.topics {
                let known = topic(&image, by_id, &asked.name, asked.topic_id);
                if by_id && let Ok(topic) = known {
                    asked.name = KString::from(topic.name.as_str());
                }
                let partitions = asked.partitions.iter().map(|partition| $partition {
                    partition_index: partition.partition_index,
                    error_code: presence(known, partition.partition_index),
                });
                let (name, topic_id, partitions) = (asked.name.clone(), asked.topic_id, partitions.collect());
                response.topics.push($topic { name, topic_id, partitions });
                asked.partitions.retain(|partition| presence(known, partition.partition_index).is_none());
            }
            request.topics.retain(|topic| !topic.partitions.is_empty());
            if request.topics.is_empty() {
                return response;
            }
            let carried = version.min($ids_from - 1);
            let answer = node.coordinators.call(&request.group_id, carried, &request, caller).await;
            let codes = match &answer {
                Ok(answer) => Codes::of(answer.topics.iter().flat_map(|topic| {
                    topic.partitions.iter().map(|one| (&topic.name, one.partition_index, one.error_code))
                })),
                Err(failure) => Codes::all(failure.code),
            };
            for topic in &mut response.topics {
                for partition in &mut topic.partitions {
                    codes.fill(&topic.name, partition.partition_index, &mut partition.error_code);
                }
            }
            response
        }
    };
}

commit!(
    offset_commit,
    OffsetCommitRequest,
    OffsetCommitResponse,
    OffsetCommitResponseTopic,
    OffsetCommitResponsePartition,
    COMMIT_IDS_FROM
);
// Whether the group's partition is in the transaction is for the group's coordinator to find out: it knows whether it has
// asked before, and a marker that comes in between must not be overtaken.
commit!(
    txn_offset_commit,
    TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
    TxnOffsetCommitResponseTopic,
    TxnOffsetCommitResponsePartition,
    TXN_COMMIT_IDS_FROM
);

pub(super) async fn offset_delete(
    node: &Node,
    caller: &Caller,
    mut request: OffsetDeleteRequest,
    version: i16,
) -> OffsetDeleteResponse {
    let image = node.metadata.image();
    let mut response = OffsetDeleteResponse::default();
    for asked in &mut request.topics {
        let known = image.topic_by_name(&asked.name).ok_or(ErrorCode::UnknownTopicOrPartition);
        response.topics.push(OffsetDeleteResponseTopic {
            name: asked.name.clone(),
            partitions: asked
                .partitions
                .iter()
                .map(|partition| OffsetDeleteResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: presence(known, partition.partition_index),
                })
                .collect(),
        });
        asked.partitions.retain(|partition| presence(known, partition.partition_index).is_none());
    }
    request.topics.retain(|topic| !topic.partitions.is_empty());
    // Asked all the same when nothing is left: the group itself may be the mistake.
    let answer = match node.coordinators.call(&request.group_id, version, &request, caller).await {
        Ok(answer) if answer.error_code.is_none() => answer,
        Ok(OffsetDeleteResponse { error_code, .. }) => {
            return OffsetDeleteResponse { error_code, ..Default::default() };
        }
        Err(failure) => return OffsetDeleteResponse { error_code: failure.code, ..Default::default() },
    };
    let codes = Codes::of(answer.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|one| (&topic.name, one.partition_index, one.error_code))
    }));
    for topic in &mut response.topics {
        for partition in &mut topic.partitions {
            codes.fill(&topic.name, partition.partition_index, &mut partition.error_code);
        }
    }
    response
}

/// What a coordinator said of partitions, to be put into an answer that has the shape of the client's request.
struct Codes<'a> {
    said: BTreeMap<(&'a str, i32), ErrorCode>,
    otherwise: ErrorCode,
}

impl<'a> Codes<'a> {
    /// Offsets that were not committed.
    fn all(code: ErrorCode) -> Self {
        let otherwise = match code {
            ErrorCode::RecordListTooLarge => ErrorCode::InvalidCommitOffsetSize,
            code => code,
        };
        Self { said: BTreeMap::new(), otherwise }
    }

    fn of(said: impl Iterator<Item = (&'a KString, i32, ErrorCode)>) -> Self {
        Self {
            said: said.map(|(name, partition, code)| ((&**name, partition), code)).collect(),
            // A partition that was left out was not done.
            otherwise: ErrorCode::UnknownServerError,
        }
    }

    /// What is known already (there is no such partition) stays.
    fn fill(&self, topic: &KString, partition: i32, code: &mut ErrorCode) {
        if code.is_none() {
            *code = self.said.get(&(&**topic, partition)).copied().unwrap_or(self.otherwise);
        }
    }
}

pub(super) async fn describe_groups(
    node: &Node,
    caller: &Caller,
    request: DescribeGroupsRequest,
    version: i16,
) -> DescribeGroupsResponse {
    let include_authorized_operations = request.include_authorized_operations;
    let asked = distinct(request.groups);
    let failed =
        |group_id: KString, error_code| DescribedGroup { group_id, error_code, ..Default::default() };
    let parts = each_shard(
        node,
        caller,
        Group,
        version,
        asked.clone(),
        |key| key.as_str(),
        |groups| DescribeGroupsRequest { groups, include_authorized_operations },
    );
    let groups = joined(parts.await, |answer| answer.groups, failed);
    let groups = in_order(&asked, groups, |group| &group.group_id, left_out(failed));
    DescribeGroupsResponse { groups, ..Default::default() }
}

pub(super) async fn consumer_group_describe(
    node: &Node,
    caller: &Caller,
    request: ConsumerGroupDescribeRequest,
    version: i16,
) -> ConsumerGroupDescribeResponse {
    let include_authorized_operations = request.include_authorized_operations;
    let asked = distinct(request.group_ids);
    let failed = |group_id: KString, error_code| ConsumerGroup { group_id, error_code, ..Default::default() };
    if !node.speaks_consumer_protocol() {
        let groups = asked.into_iter().map(|id| failed(id, ErrorCode::UnsupportedVersion)).collect();
        return ConsumerGroupDescribeResponse { groups, ..Default::default() };
    }
    let parts = each_shard(
        node,
        caller,
        Group,
        version,
        asked.clone(),
        |key| key.as_str(),
        |group_ids| ConsumerGroupDescribeRequest { group_ids, include_authorized_operations },
    );
    let groups = joined(parts.await, |answer| answer.groups, failed);
    let groups = in_order(&asked, groups, |group| &group.group_id, left_out(failed));
    ConsumerGroupDescribeResponse { groups, ..Default::default() }
}

pub(super) async fn delete_groups(
    node: &Node,
    caller: &Caller,
    request: DeleteGroupsRequest,
    version: i16,
) -> DeleteGroupsResponse {
    let asked = distinct(request.groups_names);
    let failed =
        |group_id: KString, error_code| DeletableGroupResult { group_id, error_code, ..Default::default() };
    let parts = each_shard(
        node,
        caller,
        Group,
        version,
        asked.clone(),
        |key| key.as_str(),
        |groups_names| DeleteGroupsRequest { groups_names },
    );
    let results = joined(parts.await, |answer| answer.results, failed);
    let results = in_order(&asked, results, |result| &result.group_id, left_out(failed));
    DeleteGroupsResponse { results, ..Default::default() }
}

/// What the shards answered, one behind the other; a shard that failed did so for each of its keys.
fn joined<T, I>(
    parts: Vec<Part<KString, T>>,
    items: impl Fn(T) -> Vec<I>,
    failed: impl Fn(KString, ErrorCode) -> I,
) -> Vec<I> {
    let mut all = Vec::new();
    for part in parts {
        match part.answer {
            Ok(answer) => all.extend(items(answer)),
            Err(failure) => all.extend(part.items.into_iter().map(|key| failed(key, failure.code))),
        }
    }
    all
}

/// For a key that its coordinator did not answer.
fn left_out<I>(failed: impl Fn(KString, ErrorCode) -> I) -> impl Fn(KString) -> I {
    move |key| failed(key, ErrorCode::UnknownServerError)
}

pub(super) async fn list_groups(
    node: &Node,
    caller: &Caller,
    request: ListGroupsRequest,
    version: i16,
) -> ListGroupsResponse {
    match node.coordinators.call_all(version, &request, caller).await {
        Err(failure) => ListGroupsResponse { error_code: failure.code, ..Default::default() },
        Ok(answers) => {
            if let Some(answer) = answers.iter().find(|answer| !answer.error_code.is_none()) {
                return ListGroupsResponse { error_code: answer.error_code, ..Default::default() };
            }
            let image = node.metadata.image();
            let mut groups: Vec<_> = answers.into_iter().flat_map(|answer| answer.groups).collect();
            groups.retain(|group| is_ours(node, &image, &group.group_id));
            ListGroupsResponse { groups, ..Default::default() }
        }
    }
}
