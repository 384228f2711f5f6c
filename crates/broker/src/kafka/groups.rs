//! Requests for consumer groups: carried to the coordinator that holds the group, with topics named as it knows them.
//!
//! Coordinators know topics by name only. What names them by id is turned around here, and partitions that don't exist
//! are answered here, as Kafka's brokers do.

use std::collections::BTreeMap;

use semel_kafka_wire::{
    ApiRequest, ErrorCode, KString,
    messages::{
        self,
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

use super::coordinated::{distinct, each_shard, in_order, is_ours, one, presence, topic};
use crate::{coordinators::Caller, node::Node, ops::cluster::GroupProtocol};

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
    in_protocol(GroupProtocol::Consumer, (node, caller, version), &request.group_id, &request, refused).await
}

/// Carries a request about one group of a kind that may be turned off.
pub(super) async fn in_protocol<R: ApiRequest>(
    protocol: GroupProtocol,
    (node, caller, version): (&Node, &Caller, i16),
    group: &str,
    request: &R,
    refused: impl FnOnce(ErrorCode) -> R::Response,
) -> R::Response {
    if !node.speaks(protocol) {
        return refused(ErrorCode::UnsupportedVersion);
    }
    one(node, caller, group, version, request, refused).await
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
    let groups = each_group(
        (node, caller, version),
        request.groups,
        |groups| DescribeGroupsRequest { groups, include_authorized_operations },
        |answer| answer.groups,
        |group| &group.group_id,
        |group_id, error_code| DescribedGroup { group_id, error_code, ..Default::default() },
    );
    DescribeGroupsResponse { groups: groups.await, ..Default::default() }
}

/// Describes groups of a kind that may be turned off. The three kinds differ in the names of their messages.
macro_rules! describe {
    ($name:ident, $module:ident, $request:ident, $response:ident, $protocol:expr) => {
        pub(super) async fn $name(
            node: &Node,
            caller: &Caller,
            mut request: messages::$request,
            version: i16,
        ) -> messages::$response {
            let failed = |group_id, error_code| messages::$module::DescribedGroup {
                group_id,
                error_code,
                ..Default::default()
            };
            let asked = std::mem::take(&mut request.group_ids);
            let groups = if node.speaks($protocol) {
                let part = |group_ids| messages::$request { group_ids, ..request };
                each_group(
                    (node, caller, version),
                    asked,
                    part,
                    |answer| answer.groups,
                    |one| &one.group_id,
                    failed,
                )
                .await
            } else {
                distinct(asked).into_iter().map(|id| failed(id, ErrorCode::UnsupportedVersion)).collect()
            };
            messages::$response { groups, ..Default::default() }
        }
    };
}

describe!(
    consumer_group_describe,
    consumer_group_describe,
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    GroupProtocol::Consumer
);
describe!(
    streams_group_describe,
    streams_group_describe,
    StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse,
    GroupProtocol::Streams
);
describe!(
    share_group_describe,
    share_group_describe,
    ShareGroupDescribeRequest,
    ShareGroupDescribeResponse,
    GroupProtocol::Share
);

pub(super) async fn delete_groups(
    node: &Node,
    caller: &Caller,
    request: DeleteGroupsRequest,
    version: i16,
) -> DeleteGroupsResponse {
    let results = each_group(
        (node, caller, version),
        request.groups_names,
        |groups_names| DeleteGroupsRequest { groups_names },
        |answer| answer.results,
        |result| &result.group_id,
        |group_id, error_code| DeletableGroupResult { group_id, error_code, ..Default::default() },
    );
    DeleteGroupsResponse { results: results.await, ..Default::default() }
}

/// Asks about several groups, each at its shard, and gives what is said of each in the order asked. A shard that failed did so for
/// each of its groups.
pub(super) async fn each_group<R: ApiRequest, I>(
    (node, caller, version): (&Node, &Caller, i16),
    groups: Vec<KString>,
    request_of: impl Fn(Vec<KString>) -> R,
    items: impl Fn(R::Response) -> Vec<I>,
    group_of: impl Fn(&I) -> &KString,
    failed: impl Fn(KString, ErrorCode) -> I,
) -> Vec<I> {
    let (asked, mut all) = (distinct(groups), Vec::new());
    for part in each_shard(node, caller, Group, version, asked.clone(), |key| key.as_str(), request_of).await
    {
        match part.answer {
            Ok(answer) => all.extend(items(answer)),
            Err(failure) => all.extend(part.items.into_iter().map(|key| failed(key, failure.code))),
        }
    }
    in_order(&asked, all, group_of, |key| failed(key, ErrorCode::UnknownServerError))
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
