//! Requests for a share group's coordinator (KIP-932). What its members read is in [`share_fetch`](super::share_fetch).

use std::collections::BTreeMap;

use semel_broker_ops::{Coordinators, GroupProtocol::Share};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
        DeleteShareGroupOffsetsResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
        alter_share_group_offsets::{
            AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
        },
        delete_share_group_offsets::DeleteShareGroupOffsetsResponseTopic,
        describe_share_group_offsets::{
            DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
            DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
        },
    },
};
use semel_metadata::{CoordinatorKind, acl::Operation};
use semel_model::TopicId;

use crate::{call::Call, coordinated::each_key, groups::in_protocol};

pub(crate) async fn heartbeat(
    coordinators: &Coordinators,
    call: &Call,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let refused = |error_code| ShareGroupHeartbeatResponse { error_code, ..Default::default() };
    in_protocol(Share, coordinators, call, &request.group_id, &request, refused).await
}

pub(crate) async fn alter_offsets(
    coordinators: &Coordinators,
    call: &Call,
    mut request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let mut denied = Vec::new();
    request.topics.retain(|topic| {
        let Err(error_code) = call.require_on_topic(Operation::Read, &topic.topic_name) else { return true };
        let partitions = topic.partitions.iter().map(|one| AlterShareGroupOffsetsResponsePartition {
            partition_index: one.partition_index,
            error_code,
            error_message: None,
        });
        denied.push(AlterShareGroupOffsetsResponseTopic {
            topic_name: topic.topic_name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        });
        false
    });
    let refused = |error_code| AlterShareGroupOffsetsResponse { error_code, ..Default::default() };
    let mut response = in_protocol(Share, coordinators, call, &request.group_id, &request, refused).await;
    response.responses.extend(denied.into_iter().filter(|_| response.error_code.is_none()));
    response
}

pub(crate) async fn delete_offsets(
    coordinators: &Coordinators,
    call: &Call,
    mut request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let mut denied = Vec::new();
    request.topics.retain(|topic| {
        let Err(error_code) = call.require_on_topic(Operation::Read, &topic.topic_name) else { return true };
        denied.push(DeleteShareGroupOffsetsResponseTopic {
            topic_name: topic.topic_name.clone(),
            error_code,
            ..Default::default()
        });
        false
    });
    let refused = |error_code| DeleteShareGroupOffsetsResponse { error_code, ..Default::default() };
    let mut response = in_protocol(Share, coordinators, call, &request.group_id, &request, refused).await;
    response.responses.extend(denied.into_iter().filter(|_| response.error_code.is_none()));
    response
}

/// A topic that the client may not describe is refused if it was asked for, and else left out.
fn hide_topics(call: &Call, was_named: bool, group: &mut DescribeShareGroupOffsetsResponseGroup) {
    if !was_named {
        return group.topics.retain(|topic| call.rights.sees(&topic.topic_name));
    }
    for topic in &mut group.topics {
        if let Err(error_code) = call.require_on_topic(Operation::Describe, &topic.topic_name) {
            topic.topic_id = TopicId::ZERO;
            for one in &mut topic.partitions {
                *one = DescribeShareGroupOffsetsResponsePartition {
                    partition_index: one.partition_index,
                    start_offset: -1,
                    error_code,
                    ..Default::default()
                };
            }
        }
    }
}

pub(crate) async fn describe_offsets(
    coordinators: &Coordinators,
    call: &Call,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let failed = |group_id, error_code| DescribeShareGroupOffsetsResponseGroup {
        group_id,
        error_code,
        ..Default::default()
    };
    let asked = request.groups.iter().map(|group| group.group_id.clone());
    let groups = if coordinators.speaks(Share) {
        let by_id: BTreeMap<_, _> = request.groups.iter().map(|group| (&group.group_id, group)).collect();
        let part = |ids: Vec<KString>| DescribeShareGroupOffsetsRequest {
            groups: ids.iter().map(|id| by_id[id].clone()).collect(),
        };
        let mut groups = each_key(
            coordinators,
            call,
            (CoordinatorKind::Group, Operation::Describe, asked.collect()),
            part,
            |answer| answer.groups,
            |one| &one.group_id,
            failed,
        )
        .await;
        for group in &mut groups {
            hide_topics(call, by_id.get(&group.group_id).is_some_and(|asked| asked.topics.is_some()), group);
        }
        groups
    } else {
        asked.map(|id| failed(id, ErrorCode::UnsupportedVersion)).collect()
    };
    DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
}
