//! StreamsGroupHeartbeat, StreamsGroupDescribe.

use std::{collections::BTreeSet, sync::Arc};

use semel_group::{
    Reply, Request,
    streams::{
        self, Task, Tasks, by_subtopology,
        describe::{ASSIGNOR, Described, DescribedMember},
        heartbeat::{Endpoint, Heartbeat, Status},
        tasks_of,
    },
};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{streams_group_describe as describe, streams_group_heartbeat as heartbeat},
};
use semel_model::Millis;

use super::{Asked, group, instance, millis, operations, text, why_not};
use crate::{
    group::front::{Front, Shards},
    runtime::Unavailable,
};

/// Of `topology_description_status`: descriptions (KIP-1331) are not asked of members.
const NOT_STORED: i8 = 1;

pub(super) async fn heartbeat<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: heartbeat::StreamsGroupHeartbeatRequest,
) -> Result<heartbeat::StreamsGroupHeartbeatResponse, Unavailable> {
    let set = |listed: Vec<heartbeat::TaskIds>| {
        listed
            .iter()
            .flat_map(|part| tasks_of(&part.subtopology_id, part.partitions.iter().copied()))
            .collect()
    };
    let are_given =
        [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks].map(Option::is_some);
    if are_given.contains(&true) && are_given.contains(&false) {
        return Ok(heartbeat::StreamsGroupHeartbeatResponse {
            error_code: ErrorCode::InvalidRequest,
            error_message: Some("Active, standby and warm-up tasks must be given together.".into()),
            status: Some(Vec::new()),
            ..Default::default()
        });
    }
    let owned = request.active_tasks.zip(request.standby_tasks);
    let beat = Heartbeat {
        group_id: group(&request.group_id),
        member_id: request.member_id.as_str().into(),
        epoch: request.member_epoch,
        endpoints_epoch: request.endpoint_information_epoch,
        instance_id: instance(request.instance_id.as_ref()),
        rack_id: request.rack_id.map(text),
        rebalance_timeout: (request.rebalance_timeout_ms >= 0)
            .then_some(Millis(request.rebalance_timeout_ms.into())),
        topology: request.topology.map(Arc::new),
        owned: owned.map(|(active, standby)| Tasks { active: set(active), standby: set(standby) }),
        process_id: request.process_id.map(text),
        endpoint: request.user_endpoint.map(|endpoint| (text(endpoint.host), endpoint.port)),
        tags: request
            .client_tags
            .map(|tags| tags.into_iter().map(|tag| (text(tag.key), text(tag.value))).collect()),
        shutdown: request.shutdown_application,
        client_id: asked.client_id.into(),
        client_host: asked.client_host.into(),
    };
    let mut response =
        heartbeat::StreamsGroupHeartbeatResponse { status: Some(Vec::new()), ..Default::default() };
    match front.ask(asked.shard, Request::Streams(streams::Request::Heartbeat(Box::new(beat)))).await {
        Ok(Reply::Streams(streams::Reply::Heartbeat(beaten))) => {
            let told = |subtopology_id, partitions| heartbeat::TaskIds { subtopology_id, partitions };
            let statuses = beaten
                .statuses
                .into_iter()
                .filter(|(status, _)| *status != Status::MissingClientTags || asked.version >= 1);
            let statuses = statuses.map(|(status, why)| heartbeat::Status {
                status_code: status as i8,
                status_detail: why.into(),
            });
            (response.member_id, response.member_epoch) = (request.member_id.clone(), beaten.epoch);
            response.acceptable_recovery_lag = beaten.acceptable_recovery_lag;
            response.task_offset_interval_ms = millis(beaten.task_offset_interval);
            response.heartbeat_interval_ms = millis(beaten.interval);
            response.status = Some(statuses.collect());
            if let Some(tasks) = beaten.tasks {
                response.active_tasks = Some(listed(&tasks.active, told));
                response.standby_tasks = Some(listed(&tasks.standby, told));
                response.warmup_tasks = Some(Vec::new());
            }
            response.endpoint_information_epoch = beaten.endpoints_epoch;
            response.partitions_by_user_endpoint =
                beaten.endpoints.map(|all| all.into_iter().map(endpoint).collect());
        }
        other => (response.error_code, response.error_message) = why_not(other)?,
    }
    if response.error_code == ErrorCode::UnknownMemberId {
        let why = format!("Member {} is not a member of group {}.", request.member_id, request.group_id);
        response.error_message = Some(why.into());
    }
    Ok(response)
}

fn listed<T>(tasks: &BTreeSet<Task>, part: impl Fn(KString, Vec<i32>) -> T) -> Vec<T> {
    by_subtopology(tasks).into_iter().map(|(id, partitions)| part(KString::from(&*id), partitions)).collect()
}

fn endpoint(
    Endpoint { address: (host, port), active, standby }: Endpoint,
) -> heartbeat::EndpointToPartitions {
    let topic = |(name, partitions): (Arc<str>, _)| heartbeat::TopicPartition {
        topic: KString::from(&*name),
        partitions,
    };
    heartbeat::EndpointToPartitions {
        user_endpoint: heartbeat::Endpoint { host: KString::from(&*host), port },
        active_partitions: active.into_iter().map(topic).collect(),
        standby_partitions: standby.into_iter().map(topic).collect(),
    }
}

pub(super) async fn describe<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: describe::StreamsGroupDescribeRequest,
) -> Result<describe::StreamsGroupDescribeResponse, Unavailable> {
    let mut groups = Vec::with_capacity(request.group_ids.len());
    for group_id in request.group_ids {
        let answer =
            front.ask(asked.shard, Request::Streams(streams::Request::Describe(group(&group_id)))).await;
        let mut told = describe::DescribedGroup { group_id, ..Default::default() };
        match answer {
            Ok(Reply::Streams(streams::Reply::Described(described))) => {
                told.group_state = described.state.into();
                (told.group_epoch, told.assignment_epoch) = (described.epoch, described.assignment_epoch);
                told.topology = Some(topology(&described));
                told.members = described.members.iter().map(described_member).collect();
                told.assignor_name = Some(ASSIGNOR.into());
                told.topology_description_status =
                    if request.include_topology_description { NOT_STORED } else { 0 };
                told.authorized_operations = operations(request.include_authorized_operations);
            }
            other => (told.error_code, told.error_message) = why_not(other)?,
        }
        groups.push(told);
    }
    Ok(describe::StreamsGroupDescribeResponse { groups, ..Default::default() })
}

/// With the numbers of partitions that its internal topics must have, as far as they are known: brokers create them by this.
fn topology(group: &Described) -> describe::Topology {
    let topic = |topic: &heartbeat::TopicInfo| {
        let configs = topic
            .topic_configs
            .iter()
            .map(|one| describe::KeyValue { key: one.key.clone(), value: one.value.clone() });
        describe::TopicInfo {
            name: topic.name.clone(),
            partitions: group.layout.partitions.get(&*topic.name).copied().unwrap_or(topic.partitions),
            replication_factor: topic.replication_factor,
            topic_configs: configs.collect(),
        }
    };
    let parts = group.topology.subtopologies.iter().map(|part| describe::Subtopology {
        subtopology_id: part.subtopology_id.clone(),
        source_topics: part.source_topics.clone(),
        repartition_sink_topics: part.repartition_sink_topics.clone(),
        state_changelog_topics: part.state_changelog_topics.iter().map(topic).collect(),
        repartition_source_topics: part.repartition_source_topics.iter().map(topic).collect(),
    });
    describe::Topology { epoch: group.topology.epoch, subtopologies: Some(parts.collect()) }
}

fn described_member(described: &DescribedMember) -> describe::Member {
    let told = |subtopology_id, partitions| describe::TaskIds { subtopology_id, partitions };
    let assignment = |tasks: &Tasks| describe::Assignment {
        active_tasks: listed(&tasks.active, told),
        standby_tasks: listed(&tasks.standby, told),
        warmup_tasks: Vec::new(),
    };
    let (member, text) = (&described.member, |text: &Arc<str>| KString::from(&**text));
    let tags =
        member.tags.iter().map(|(key, value)| describe::KeyValue { key: text(key), value: text(value) });
    describe::Member {
        member_id: described.id.as_str().into(),
        member_epoch: described.epoch,
        instance_id: member.instance_id.as_deref().map(KString::from),
        rack_id: member.rack_id.as_ref().map(text),
        client_id: text(&member.client_id),
        client_host: text(&member.client_host),
        topology_epoch: member.topology_epoch,
        process_id: text(&member.process_id),
        user_endpoint: member
            .endpoint
            .as_ref()
            .map(|(host, port)| describe::Endpoint { host: text(host), port: *port }),
        client_tags: tags.collect(),
        assignment: assignment(&described.assigned),
        target_assignment: assignment(&described.target),
        ..Default::default()
    }
}
