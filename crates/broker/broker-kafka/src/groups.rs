//! Requests for consumer groups: carried to the coordinator that holds the group, with topics named as it knows them.
//!
//! Coordinators know topics by name only. What names them by id is turned around here, and partitions that don't exist
//! are answered here, as Kafka's brokers do.

use std::collections::BTreeMap;

use semel_broker_ops::{Cluster, Coordinators, GroupProtocol};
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
use semel_metadata::{
    CoordinatorKind::Group,
    acl::{CLUSTER, Operation, Resource},
};

use crate::{
    call::Call,
    coordinated::{distinct, each_key, is_ours, one, presence, readable},
};

/// Of OffsetCommit: from here on topics are named by id; the newest version that names them.
const COMMIT_IDS_FROM: i16 = 10;
/// The same of TxnOffsetCommit.
const TXN_COMMIT_IDS_FROM: i16 = 6;

pub(crate) async fn join_group(
    coordinators: &Coordinators,
    call: &Call,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    one(coordinators, call, &request.group_id, &request, |code| not_joined(call, &request, code)).await
}

pub(crate) fn not_joined(
    call: &Call,
    request: &JoinGroupRequest,
    error_code: ErrorCode,
) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code,
        // Before version 7 it can't be null.
        protocol_name: (call.version < 7).then(KString::default),
        member_id: request.member_id.clone(),
        ..Default::default()
    }
}

/// What a member that has joined is told: Java's consumers take COORDINATOR_LOAD_IN_PROGRESS for a fault then, and SyncGroup
/// throws it at their user. After the other code they look for the coordinator again, and find it loaded.
fn to_member(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::CoordinatorLoadInProgress => ErrorCode::CoordinatorNotAvailable,
        code => code,
    }
}

pub(crate) async fn sync_group(
    coordinators: &Coordinators,
    call: &Call,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    // What a member was told when it joined (KIP-559).
    if call.version >= 5 && (request.protocol_type.is_none() || request.protocol_name.is_none()) {
        return SyncGroupResponse { error_code: ErrorCode::InconsistentGroupProtocol, ..Default::default() };
    }
    one(coordinators, call, &request.group_id, &request, |error_code| SyncGroupResponse {
        error_code: to_member(error_code),
        ..Default::default()
    })
    .await
}

pub(crate) async fn heartbeat(
    coordinators: &Coordinators,
    call: &Call,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    one(coordinators, call, &request.group_id, &request, |error_code| HeartbeatResponse {
        error_code: to_member(error_code),
        ..Default::default()
    })
    .await
}

pub(crate) async fn leave_group(
    coordinators: &Coordinators,
    call: &Call,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    one(coordinators, call, &request.group_id, &request, |error_code| LeaveGroupResponse {
        error_code,
        ..Default::default()
    })
    .await
}

pub(crate) async fn consumer_group_heartbeat(
    coordinators: &Coordinators,
    call: &Call,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let refused = |error_code| ConsumerGroupHeartbeatResponse { error_code, ..Default::default() };
    in_protocol(GroupProtocol::Consumer, coordinators, call, &request.group_id, &request, refused).await
}

/// Carries a request about one group of a kind that may be turned off.
pub(crate) async fn in_protocol<R: ApiRequest>(
    protocol: GroupProtocol,
    coordinators: &Coordinators,
    call: &Call,
    group: &str,
    request: &R,
    refused: impl FnOnce(ErrorCode) -> R::Response,
) -> R::Response {
    if !coordinators.speaks(protocol) {
        return refused(ErrorCode::UnsupportedVersion);
    }
    one(coordinators, call, group, request, refused).await
}

/// Partitions that don't exist are answered here, and topics that are named by id get their names. OffsetCommit and
/// TxnOffsetCommit differ in the names of their messages, and in the version from which ids are used.
macro_rules! commit {
    ($name:ident, $refused:ident, $request:ident, $response:ident, $topic:ident, $partition:ident, $ids_from:ident) => {
        pub(crate) fn $refused(request: &$request, error_code: ErrorCode) -> $response {
            let topics = request.topics.iter().map(|asked| {
                let partitions = asked
                    .partitions
                    .iter()
                    .map(|one| $partition { partition_index: one.partition_index, error_code });
                $topic {
                    name: asked.name.clone(),
                    topic_id: asked.topic_id,
                    partitions: partitions.collect(),
                }
            });
            $response { topics: topics.collect(), ..Default::default() }
        }

        pub(crate) async fn $name(
            coordinators: &Coordinators,
            cluster: &Cluster,
            call: &Call,
            mut request: $request,
        ) -> $response {
            let by_id = call.version >= $ids_from;
            let image = cluster.image(&call.context);
            let mut response = $response::default();
            for asked in &mut request.topics {
                let known = readable(call, &image, &asked.name, by_id.then_some(asked.topic_id));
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
            let carried = call.version.min($ids_from - 1);
            let answer = coordinators.call(&request.group_id, carried, &request, &call.context).await;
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
    no_offset_commit,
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
    no_txn_offset_commit,
    TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
    TxnOffsetCommitResponseTopic,
    TxnOffsetCommitResponsePartition,
    TXN_COMMIT_IDS_FROM
);

pub(crate) async fn offset_delete(
    coordinators: &Coordinators,
    cluster: &Cluster,
    call: &Call,
    mut request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let image = cluster.image(&call.context);
    let mut response = OffsetDeleteResponse::default();
    for asked in &mut request.topics {
        let known = readable(call, &image, &asked.name, None);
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
    let answer = match coordinators.call(&request.group_id, call.version, &request, &call.context).await {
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

pub(crate) async fn describe_groups(
    coordinators: &Coordinators,
    call: &Call,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let include_authorized_operations = request.include_authorized_operations;
    let groups = each_key(
        coordinators,
        call,
        (Group, Operation::Describe, request.groups),
        |groups| DescribeGroupsRequest { groups, include_authorized_operations },
        |answer| answer.groups,
        |group| &group.group_id,
        |group_id, error_code| DescribedGroup { group_id, error_code, ..Default::default() },
    );
    let mut groups = groups.await;
    groups
        .iter_mut()
        .for_each(|group| limit_operations(call, &group.group_id, &mut group.authorized_operations));
    DescribeGroupsResponse { groups, ..Default::default() }
}

/// Coordinators name all operations, if any were asked for.
fn limit_operations(call: &Call, group: &str, operations: &mut i32) {
    if *operations != i32::MIN {
        *operations &= call.rights.operations(Resource::group(group));
    }
}

fn topics_of_consumers(
    group: &messages::consumer_group_describe::DescribedGroup,
) -> impl Iterator<Item = &KString> {
    let assignments = group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
    assignments.flat_map(|assignment| &assignment.topic_partitions).map(|topic| &topic.topic_name)
}

fn topics_of_shares(
    group: &messages::share_group_describe::DescribedGroup,
) -> impl Iterator<Item = &KString> {
    group.members.iter().flat_map(|member| &member.assignment.topic_partitions).map(|topic| &topic.topic_name)
}

fn topics_of_streams(
    group: &messages::streams_group_describe::DescribedGroup,
) -> impl Iterator<Item = &KString> {
    group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten()).flat_map(|part| {
        let internal = part.repartition_source_topics.iter().chain(&part.state_changelog_topics);
        part.source_topics
            .iter()
            .chain(&part.repartition_sink_topics)
            .chain(internal.map(|topic| &topic.name))
    })
}

/// Describes groups of a kind that may be turned off, if the client may describe their topics too. The three kinds differ in the names of their messages.
macro_rules! describe {
    ($name:ident, $module:ident, $request:ident, $response:ident, $protocol:expr, $topics:ident) => {
        pub(crate) async fn $name(
            coordinators: &Coordinators,
            call: &Call,
            mut request: messages::$request,
        ) -> messages::$response {
            let failed = |group_id, error_code| messages::$module::DescribedGroup {
                group_id,
                error_code,
                ..Default::default()
            };
            let asked = std::mem::take(&mut request.group_ids);
            let mut groups = if coordinators.speaks($protocol) {
                let part = |group_ids| messages::$request { group_ids, ..request };
                each_key(
                    coordinators,
                    call,
                    (Group, Operation::Describe, asked),
                    part,
                    |answer| answer.groups,
                    |one| &one.group_id,
                    failed,
                )
                .await
            } else {
                distinct(asked).into_iter().map(|id| failed(id, ErrorCode::UnsupportedVersion)).collect()
            };
            for group in &mut groups {
                limit_operations(call, &group.group_id, &mut group.authorized_operations);
                let denied =
                    $topics(group).try_for_each(|topic| call.require_on_topic(Operation::Describe, topic));
                if let Err(code) = denied {
                    *group = failed(group.group_id.clone(), code);
                    group.error_message =
                        Some("the group has topics that the client may not describe".into());
                }
            }
            messages::$response { groups, ..Default::default() }
        }
    };
}

describe!(
    consumer_group_describe,
    consumer_group_describe,
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    GroupProtocol::Consumer,
    topics_of_consumers
);
describe!(
    streams_group_describe,
    streams_group_describe,
    StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse,
    GroupProtocol::Streams,
    topics_of_streams
);
describe!(
    share_group_describe,
    share_group_describe,
    ShareGroupDescribeRequest,
    ShareGroupDescribeResponse,
    GroupProtocol::Share,
    topics_of_shares
);

pub(crate) async fn delete_groups(
    coordinators: &Coordinators,
    call: &Call,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let results = each_key(
        coordinators,
        call,
        (Group, Operation::Delete, request.groups_names),
        |groups_names| DeleteGroupsRequest { groups_names },
        |answer| answer.results,
        |result| &result.group_id,
        |group_id, error_code| DeletableGroupResult { group_id, error_code, ..Default::default() },
    );
    let results = results.await;
    for deleted in results.iter().filter(|result| result.error_code.is_none()) {
        semel_runtime::audit::change(
            &call.context,
            "delete_group",
            format_args!("{:?}", deleted.group_id.as_str()),
        );
    }
    DeleteGroupsResponse { results, ..Default::default() }
}

pub(crate) async fn list_groups(
    coordinators: &Coordinators,
    cluster: &Cluster,
    call: &Call,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    match coordinators.call_all(call.version, &request, &call.context).await {
        Err(failure) => ListGroupsResponse { error_code: failure.code, ..Default::default() },
        Ok(answers) => {
            if let Some(answer) = answers.iter().find(|answer| !answer.error_code.is_none()) {
                return ListGroupsResponse { error_code: answer.error_code, ..Default::default() };
            }
            let image = cluster.image(&call.context);
            let mut groups: Vec<_> = answers.into_iter().flat_map(|answer| answer.groups).collect();
            let sees_all = call.rights.permits(Operation::Describe, CLUSTER);
            groups.retain(|group| {
                is_ours(cluster, &image, call, &group.group_id)
                    && (sees_all
                        || call.rights.permits(Operation::Describe, Resource::group(&group.group_id)))
            });
            ListGroupsResponse { groups, ..Default::default() }
        }
    }
}
