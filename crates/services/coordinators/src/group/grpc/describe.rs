//! DescribeGroup: a group of any kind, in one shape.

use bytes::Bytes;
use semel_group::{
    Error, GroupId, Reply, Request,
    classic::ClassicState,
    consumer::{self, describe::Share},
    groups::describe::{DescribeGroup, Described},
    share, streams,
};
use semel_kafka_wire::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use semel_model::PartitionIndex;
use semel_proto::v1::{self, GroupOffset, GroupPartitions, describe_group_response::Member};
use tonic::Status;

use super::{classic::partitions_back, wrong};
use crate::group::front::{Failure, Front, Shards};

pub(super) async fn describe<S: Shards>(
    front: &Front<S>,
    shard: PartitionIndex,
    id: GroupId,
) -> Result<v1::DescribeGroupResponse, Status> {
    let mut answer = front.ask(shard, Request::Consumer(consumer::Request::Describe(id.clone()))).await;
    for other in [
        Request::Describe(DescribeGroup { group_id: id.clone() }),
        Request::Streams(streams::Request::Describe(id.clone())),
        Request::Share(share::Request::Describe(id.clone())),
    ] {
        if matches!(answer, Err(Failure::Refused(Error::GroupIdNotFound(_)))) {
            answer = front.ask(shard, other).await;
        }
    }
    match answer? {
        Reply::Consumer(consumer::Reply::Described(group)) => Ok(consumer_group(group)),
        Reply::Described(group) => Ok(classic_group(group)),
        Reply::Streams(streams::Reply::Described(group)) => Ok(streams_group(*group)),
        Reply::Share(share::Reply::Described(group)) => Ok(v1::DescribeGroupResponse {
            start_offsets: starts(front, shard, id).await?,
            ..share_group(group)
        }),
        reply => Err(wrong(&reply)),
    }
}

async fn starts<S: Shards>(
    front: &Front<S>,
    shard: PartitionIndex,
    id: GroupId,
) -> Result<Vec<GroupOffset>, Status> {
    let reply = front
        .ask(shard, Request::Share(share::Request::Progress(id, share::progress::Request::List)))
        .await?;
    let Reply::Share(share::Reply::Progress(all)) = reply else { return Err(wrong(&reply)) };
    let image = front.shards().image();
    let starts = all.iter().filter_map(|(of, kept)| {
        let (topic, offset) = (image.topic(of.topic)?.name.to_string(), kept.progress.start?.get());
        Some(GroupOffset { topic, partition: of.partition.0, offset, leader_epoch: -1, ..Default::default() })
    });
    Ok(starts.collect())
}

fn partitions(share: Share) -> GroupPartitions {
    GroupPartitions { topic: share.name.to_string(), partitions: share.partitions }
}

fn share_group(group: share::describe::Described) -> v1::DescribeGroupResponse {
    let members = group.members.into_iter().map(|one| Member {
        member_id: one.id.to_string(),
        instance_id: String::new(),
        client_id: one.member.client_id.to_string(),
        client_host: one.member.client_host.to_string(),
        member_epoch: one.epoch,
        subscribed: one.member.topics.iter().map(ToString::to_string).collect(),
        assigned: one.assigned.into_iter().map(partitions).collect(),
    });
    v1::DescribeGroupResponse {
        r#type: "share".to_owned(),
        state: group.state.to_owned(),
        epoch: group.epoch,
        assignor: share::describe::ASSIGNOR.to_owned(),
        members: members.collect(),
        ..Default::default()
    }
}

fn streams_group(group: streams::describe::Described) -> v1::DescribeGroupResponse {
    let sources = group.topology.subtopologies.iter().flat_map(|part| &part.source_topics);
    let read = |(topic, partitions): (std::sync::Arc<str>, _)| GroupPartitions {
        topic: topic.to_string(),
        partitions,
    };
    let members = group.members.into_iter().map(|one| Member {
        member_id: one.id.to_string(),
        instance_id: one.member.instance_id.as_deref().unwrap_or_default().to_owned(),
        client_id: one.member.client_id.to_string(),
        client_host: one.member.client_host.to_string(),
        member_epoch: one.epoch,
        subscribed: sources.clone().map(ToString::to_string).collect(),
        assigned: one.partitions.into_iter().map(read).collect(),
    });
    v1::DescribeGroupResponse {
        r#type: "streams".to_owned(),
        state: group.state.to_owned(),
        epoch: group.epoch,
        assignor: streams::describe::ASSIGNOR.to_owned(),
        members: members.collect(),
        // Why nothing runs matters more than why it last changed.
        last_rebalance: group
            .layout
            .trouble
            .map_or_else(|| group.rebalance_reason.to_string(), |(_, why)| why),
        ..Default::default()
    }
}

fn consumer_group(group: consumer::describe::Described) -> v1::DescribeGroupResponse {
    let members = group.members.into_iter().map(|member| Member {
        member_id: member.id.to_string(),
        instance_id: member.instance_id.map(|id| id.to_string()).unwrap_or_default(),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        member_epoch: member.epoch,
        subscribed: member.topics.iter().chain(&member.regex).map(ToString::to_string).collect(),
        assigned: member.assigned.into_iter().map(partitions).collect(),
    });
    v1::DescribeGroupResponse {
        r#type: "consumer".to_owned(),
        state: group.state.to_owned(),
        epoch: group.epoch,
        assignor: group.assignor.name().to_owned(),
        members: members.collect(),
        last_rebalance: group.rebalance_reason.to_string(),
        ..Default::default()
    }
}

fn classic_group(group: Described) -> v1::DescribeGroupResponse {
    let is_of_consumers = &*group.protocol_type == "consumer";
    // Unlike Kafka's DescribeGroups, this call does not report the previous assignments during a rebalance.
    let is_stable = group.state == ClassicState::Stable.name();
    // What other protocols write about themselves is their own.
    let readable = |bytes: Bytes| if is_of_consumers && is_stable { bytes } else { Bytes::new() };
    let members = group.members.into_iter().map(|member| {
        let subscription = ConsumerProtocolSubscription::from_bytes(readable(member.metadata));
        let assignment = ConsumerProtocolAssignment::from_bytes(readable(member.assignment));
        let topics = subscription.map(|(_, subscription)| subscription.topics).unwrap_or_default();
        let assigned = assignment.map(|(_, assignment)| assignment.assigned_partitions).unwrap_or_default();
        Member {
            member_id: member.id.to_string(),
            instance_id: member.instance_id.map(|id| id.to_string()).unwrap_or_default(),
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            member_epoch: group.generation,
            subscribed: topics.into_iter().map(String::from).collect(),
            assigned: partitions_back(assigned),
        }
    });
    v1::DescribeGroupResponse {
        r#type: "classic".to_owned(),
        state: group.state.to_owned(),
        epoch: group.generation,
        assignor: group.protocol.to_string(),
        members: members.collect(),
        last_rebalance: group.rebalance_reason.to_string(),
        ..Default::default()
    }
}
