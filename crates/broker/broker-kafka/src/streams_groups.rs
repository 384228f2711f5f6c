//! StreamsGroupHeartbeat (KIP-1071): carried to the coordinator; the internal topics that it misses are created here.

use std::collections::BTreeMap;

use semel_broker_ops::{Admin, Cluster, Coordinators, Failure, GroupProtocol, RequestContext, within};
use semel_kafka_wire::messages::{
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};
use semel_proto::{internal::v1 as internal, v1};

use crate::{call::Call, groups::in_protocol};

/// Of `status_code`.
const MISSING_INTERNAL_TOPICS: i8 = 3;
/// A member whose topics could not be created asks no more often than this.
const AFTER_FAILURE_MS: i32 = 2000;

pub(crate) async fn heartbeat(
    coordinators: &Coordinators,
    cluster: &Cluster,
    admin: &Admin,
    call: &Call,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    let refused = |error_code| StreamsGroupHeartbeatResponse {
        error_code,
        status: Some(Vec::new()),
        ..Default::default()
    };
    let mut response =
        in_protocol(GroupProtocol::Streams, coordinators, call, &request.group_id, &request, refused).await;
    if let Some(status) =
        response.status.iter_mut().flatten().find(|one| one.status_code == MISSING_INTERNAL_TOPICS)
        && let Err(failure) = create_topics(coordinators, cluster, admin, call, &request.group_id).await
    {
        status.status_detail =
            format!("{} They could not be created: {failure}", status.status_detail).into();
        response.heartbeat_interval_ms = response.heartbeat_interval_ms.max(AFTER_FAILURE_MS);
    }
    response
}

/// As the coordinator describes them.
async fn create_topics(
    coordinators: &Coordinators,
    cluster: &Cluster,
    admin: &Admin,
    call: &Call,
    group: &str,
) -> Result<(), Failure> {
    let describe = StreamsGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
    let described = coordinators.call(group, 0, &describe, RequestContext::broker()).await?;
    let parts = described.groups.into_iter().filter_map(|group| group.topology?.subtopologies).flatten();
    let internal =
        parts.flat_map(|part| part.state_changelog_topics.into_iter().chain(part.repartition_source_topics));
    let image = cluster.image(&call.context);
    let missing: BTreeMap<_, _> = internal
        .filter(|topic| topic.partitions > 0 && image.topic_by_name(&topic.name).is_none())
        .map(|topic| (topic.name.clone(), topic))
        .collect();
    let topics = missing.into_values().map(|topic| v1::NewTopic {
        name: topic.name.into(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor.max(0).into(),
        configs: topic.topic_configs.into_iter().map(|one| (one.key.into(), one.value.into())).collect(),
        assignments: Vec::new(),
    });
    let request = internal::CreateTopicsRequest { topics: topics.collect(), validate_only: false };
    let created = admin.create_topics(&call.context, request, within(5000)).await?;
    // Members ask at the same time: one of them creates a topic.
    let mut errors = created.results.into_iter().filter_map(|result| result.error);
    errors
        .find(|error| error.error_code() != v1::ErrorCode::TopicAlreadyExists)
        .map_or(Ok(()), |error| Err(error.into()))
}
