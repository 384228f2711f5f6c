//! ConsumerGroupHeartbeat, ConsumerGroupDescribe.

use semel_group::{
    Reply, Request,
    consumer::{self, describe::Share, heartbeat::Heartbeat},
};
use semel_kafka_wire::{
    KString,
    messages::{
        consumer_group_describe::{
            self, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup, Member,
        },
        consumer_group_heartbeat::{
            Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
        },
    },
};
use semel_metadata::access::Viewer;
use semel_model::Millis;

use super::{Asked, by_topic, group, instance, member, millis, text, why_not};
use crate::{
    group::front::{Front, Shards},
    runtime::Unavailable,
};

/// Before this the coordinator may draw the member's id (KIP-1082).
const MEMBER_ID_FROM: i16 = 1;

pub(super) async fn heartbeat<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, Unavailable> {
    let heartbeat = Heartbeat {
        group_id: group(&request.group_id),
        member_id: match member(&request.member_id) {
            // Refused by its name.
            None if asked.version >= MEMBER_ID_FROM => Some("".into()),
            id => id,
        },
        epoch: request.member_epoch,
        instance_id: instance(request.instance_id.as_ref()),
        rack_id: request.rack_id.map(text),
        rebalance_timeout: (request.rebalance_timeout_ms >= 0)
            .then_some(Millis(request.rebalance_timeout_ms.into())),
        topics: request.subscribed_topic_names.map(|names| names.into_iter().map(text).collect()),
        regex: request.subscribed_topic_regex.map(text),
        assignor: request.server_assignor.map(text),
        owned: request
            .topic_partitions
            .map(|topics| topics.into_iter().map(|topic| (topic.topic_id, topic.partitions)).collect()),
        viewer: Viewer::User {
            name: asked.principal.into(),
            host: asked.client_host.trim_start_matches('/').parse().ok(),
        },
        client_id: asked.client_id.into(),
        client_host: asked.client_host.into(),
    };
    let heartbeat = Request::Consumer(consumer::Request::Heartbeat(heartbeat));
    match front.ask(asked.shard, heartbeat).await {
        Ok(Reply::Consumer(consumer::Reply::Heartbeat(beaten))) => Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(KString::from(beaten.member_id.as_str())),
            member_epoch: beaten.epoch,
            heartbeat_interval_ms: millis(beaten.interval),
            assignment: beaten.assignment.map(|partitions| {
                let topics = by_topic(&partitions).into_iter();
                let topics = topics.map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions });
                Assignment { topic_partitions: topics.collect() }
            }),
            ..Default::default()
        }),
        other => {
            let (error_code, error_message) = why_not(other)?;
            Ok(ConsumerGroupHeartbeatResponse { error_code, error_message, ..Default::default() })
        }
    }
}

pub(super) async fn describe<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: ConsumerGroupDescribeRequest,
) -> Result<ConsumerGroupDescribeResponse, Unavailable> {
    let mut groups = Vec::with_capacity(request.group_ids.len());
    for group_id in request.group_ids {
        let describe = Request::Consumer(consumer::Request::Describe(group(&group_id)));
        let nothing = DescribedGroup { group_id, ..Default::default() };
        groups.push(match front.ask(asked.shard, describe).await {
            Ok(Reply::Consumer(consumer::Reply::Described(described))) => DescribedGroup {
                group_state: KString::from(described.state),
                authorized_operations: super::operations(request.include_authorized_operations),
                group_epoch: described.epoch,
                assignment_epoch: described.assignment_epoch,
                assignor_name: KString::from(described.assignor.name()),
                members: {
                    let mut members: Vec<_> = described.members.into_iter().map(described_member).collect();
                    members.sort_by_cached_key(|member| super::rank(&member.member_id));
                    members
                },
                ..nothing
            },
            other => {
                let (error_code, error_message) = why_not(other)?;
                DescribedGroup { error_code, error_message, ..nothing }
            }
        });
    }
    Ok(ConsumerGroupDescribeResponse { groups, ..Default::default() })
}

fn described_member(member: consumer::describe::DescribedMember) -> Member {
    let assignment = |shares: Vec<Share>| consumer_group_describe::Assignment {
        topic_partitions: shares
            .into_iter()
            .map(|share| consumer_group_describe::TopicPartitions {
                topic_id: share.id,
                topic_name: KString::from(&*share.name),
                partitions: share.partitions,
            })
            .collect(),
    };
    Member {
        member_id: KString::from(member.id.as_str()),
        instance_id: member.instance_id.as_deref().map(KString::from),
        rack_id: member.rack_id.as_deref().map(KString::from),
        member_epoch: member.epoch,
        client_id: KString::from(&*member.client_id),
        client_host: KString::from(&*member.client_host),
        subscribed_topic_names: member.topics.iter().map(|name| KString::from(&**name)).collect(),
        subscribed_topic_regex: Some(KString::from(member.regex.as_deref().unwrap_or_default())),
        assignment: assignment(member.assigned),
        target_assignment: assignment(member.target),
        member_type: if member.is_classic { 0 } else { 1 },
    }
}
