//! Requests and replies of `semel.internal.v1`, to and from the controller's own.

use std::{iter::repeat, sync::Arc};

use bytes::Bytes;
use semel_control::{
    Error, Reply, Request,
    node::{Member, Replica, VoterChange},
    ops::{
        alter_configs::{AlterConfigs, AlterResource, ConfigOperation, ResourceRef},
        alter_partition::{AlterPartition, IsrChange},
        alter_reassignments::{AlterPartitionReassignments, Reassignment},
        coordinators::{CoordinatorBeat, LeasedShard},
        create_partitions::{CreatePartitions, WiderTopic},
        create_topics::{Assignment, CreateTopics, NewTopic},
        delete_topics::{DeleteTopics, TopicRef},
        elect_leaders::ElectLeaders,
        give_up_replicas::GiveUpReplicas,
        heartbeat::Heartbeat,
        producer_ids::AllocateProducerIds,
        register_broker::RegisterBroker,
        report_logs::ReportLogs,
        trash::{PurgeTopic, RestoreTopic},
        update_features::{FeatureUpdate, UpdateFeatures},
    },
};
use semel_metadata::{Configs, NodeVersion};
use semel_model::{
    BrokerEpoch, BrokerId, ControllerEpoch, ControllerId, CoordinatorEpoch, LeaderEpoch, MetadataIndex,
    Millis, PartitionEpoch, PartitionIndex, Timestamp,
};
use semel_proto::{
    internal::v1 as pb,
    metadata::{
        MalformedMetadata, coordinator_id, coordinator_kind, directory_ids, incarnation_id, partition_id,
        port, topic_id, topic_id_bytes,
    },
    v1::{self, ErrorCode},
    version,
};
use tonic::Status;

use crate::config;

/// Kafka's code of a refusal.
pub(crate) fn code(error: &Error) -> ErrorCode {
    match error {
        Error::NotController(_) => ErrorCode::NotController,
        Error::RequestTimedOut => ErrorCode::RequestTimedOut,
        Error::ThrottlingQuotaExceeded(_) => ErrorCode::ThrottlingQuotaExceeded,
        Error::DuplicateBrokerRegistration(_) => ErrorCode::DuplicateBrokerRegistration,
        Error::InconsistentClusterId(_) => ErrorCode::InconsistentClusterId,
        Error::InvalidRegistration(_) => ErrorCode::InvalidRegistration,
        Error::StaleBrokerEpoch(_) => ErrorCode::StaleBrokerEpoch,
        Error::BrokerIdNotRegistered(_) => ErrorCode::BrokerIdNotRegistered,
        Error::CoordinatorNotAvailable(_) => ErrorCode::CoordinatorNotAvailable,
        Error::DuplicateVoter(_) => ErrorCode::DuplicateVoter,
        Error::VoterNotFound(_) => ErrorCode::VoterNotFound,
        Error::VoterChangeTimedOut(_) => ErrorCode::RequestTimedOut,
        Error::InvalidRequest(_) => ErrorCode::InvalidRequest,
        Error::InvalidTopicException(_) => ErrorCode::InvalidTopicException,
        Error::TopicAlreadyExists(_) => ErrorCode::TopicAlreadyExists,
        Error::UnknownTopicOrPartition(_) => ErrorCode::UnknownTopicOrPartition,
        Error::UnknownTopicId(_) => ErrorCode::UnknownTopicId,
        Error::InvalidPartitions(_) => ErrorCode::InvalidPartitions,
        Error::InvalidReplicationFactor(_) => ErrorCode::InvalidReplicationFactor,
        Error::InvalidReplicaAssignment(_) => ErrorCode::InvalidReplicaAssignment,
        Error::InvalidConfig(_) => ErrorCode::InvalidConfig,
        Error::PolicyViolation(_) => ErrorCode::PolicyViolation,
        Error::FencedLeaderEpoch(_) => ErrorCode::FencedLeaderEpoch,
        Error::InvalidUpdateVersion(_) => ErrorCode::InvalidUpdateVersion,
        Error::IneligibleReplica(_) => ErrorCode::IneligibleReplica,
        Error::NoReassignmentInProgress(_) => ErrorCode::NoReassignmentInProgress,
        Error::ElectionNotNeeded(_) => ErrorCode::ElectionNotNeeded,
        Error::PreferredLeaderNotAvailable(_) => ErrorCode::PreferredLeaderNotAvailable,
        Error::EligibleLeadersNotAvailable(_) => ErrorCode::EligibleLeadersNotAvailable,
        Error::FeatureUpdateFailed(_) => ErrorCode::FeatureUpdateFailed,
    }
}

/// A refusal as a message.
pub(crate) fn error(error: &Error) -> v1::Error {
    v1::Error::new(code(error), error.to_string())
}

/// A request that cannot be read.
#[allow(clippy::needless_pass_by_value)] // the shape of map_err
pub(crate) fn malformed(cause: MalformedMetadata) -> Status {
    v1::Error::new(ErrorCode::InvalidRequest, cause.to_string()).into_status()
}

/// A reply to another request than was asked: a fault in Semel.
pub(crate) fn mismatched(reply: &Reply) -> Status {
    tracing::error!(?reply, "reply does not belong to its request");
    v1::Error::new(ErrorCode::UnknownServerError, "the controller's response does not match the request")
        .into_status()
}

pub(crate) fn change_voters(request: pb::ChangeVotersRequest) -> Result<VoterChange, Status> {
    use pb::change_voters_request::{Change, Voter};
    let invalid = |text: String| v1::Error::new(ErrorCode::InvalidRequest, text).into_status();
    let place = |Voter { id, grpc_address }: Voter| {
        if config::is_address(&grpc_address) {
            Ok((ControllerId(id), grpc_address.into()))
        } else {
            Err(invalid(format!("controller {id} has the address {grpc_address:?}: expected host:port")))
        }
    };
    match request.change.ok_or_else(|| invalid("the request does not specify a voter change".to_owned()))? {
        Change::Add(voter) => place(voter).map(|(id, grpc_address)| VoterChange::Add { id, grpc_address }),
        Change::Observe(voter) => {
            place(voter).map(|(id, grpc_address)| VoterChange::Observe { id, grpc_address })
        }
        Change::Remove(id) => Ok(VoterChange::Remove(ControllerId(id))),
    }
}

pub(crate) fn replica(replica: &Replica) -> pb::describe_quorum_response::Voter {
    let millis = |at: Option<Timestamp>| at.map_or(-1, |at| at.0);
    pb::describe_quorum_response::Voter {
        id: replica.id.0,
        grpc_address: replica.grpc_address.to_string(),
        match_index: replica.matched.map_or(0, |index| index.0),
        last_heard_ms: millis(replica.last_heard),
        last_caught_up_ms: millis(replica.last_caught_up),
    }
}

pub(crate) fn register_broker(request: pb::RegisterBrokerRequest) -> Result<Request, MalformedMetadata> {
    Ok(Request::RegisterBroker(RegisterBroker {
        broker: semel_metadata::RegisterBroker {
            broker: BrokerId(request.broker_id),
            incarnation: incarnation_id(&request.incarnation_id)?,
            kafka_host: request.kafka_host.into(),
            kafka_port: port(request.kafka_port)?,
            grpc_address: request.grpc_address.into(),
            rack: request.rack.filter(|rack| !rack.is_empty()).map(Arc::from),
            directories: directory_ids(&request.directory_ids)?,
        },
        cluster_id: Some(request.cluster_id).filter(|id| !id.is_empty()),
        // Protobuf's 0 is "not said", and no life's epoch.
        previous_epoch: match request.previous_broker_epoch {
            0 => BrokerEpoch::NONE,
            epoch => BrokerEpoch(epoch),
        },
        default_durability: Some(request.default_durability).filter(|value| !value.is_empty()),
        earlier_life_is_gone: false,
    }))
}

pub(crate) fn registered(reply: Reply, epoch: ControllerEpoch) -> Result<pb::RegisterBrokerResponse, Status> {
    let Reply::Registered(registered) = reply else { return Err(mismatched(&reply)) };
    Ok(pb::RegisterBrokerResponse {
        broker_epoch: registered.broker_epoch.0,
        cluster_id: registered.cluster_id,
        controller_epoch: epoch.0,
    })
}

/// A heartbeat of a broker or coordinator.
pub(crate) struct Beat {
    pub(crate) member: Member,
    pub(crate) version: NodeVersion,
    pub(crate) file: Configs,
    pub(crate) request: Request,
}

#[allow(clippy::needless_pass_by_value, clippy::unnecessary_wraps)] // the shape of every sign of life
pub(crate) fn heartbeat(request: pb::HeartbeatRequest) -> Result<Beat, Status> {
    let heartbeat = Heartbeat {
        broker: BrokerId(request.broker_id),
        epoch: BrokerEpoch(request.broker_epoch),
        metadata_index: MetadataIndex(request.metadata_index),
        want_fence: request.want_fence,
        want_shutdown: request.want_shutdown,
    };
    let (member, version) =
        (Member::Broker(heartbeat.broker, heartbeat.epoch), version::told(request.build.as_ref()));
    Ok(Beat {
        member,
        version,
        file: semel_proto::files::recorded(&request.settings),
        request: Request::Heartbeat(heartbeat),
    })
}

pub(crate) fn heartbeat_answer(
    reply: Reply,
    epoch: ControllerEpoch,
    committed: MetadataIndex,
    now: semel_model::Timestamp,
) -> Result<pb::HeartbeatResponse, Status> {
    let Reply::Heartbeat(answer) = reply else { return Err(mismatched(&reply)) };
    Ok(pb::HeartbeatResponse {
        controller_epoch: epoch.0,
        fenced: answer.fenced,
        may_shutdown: answer.may_shutdown,
        committed_index: committed.0,
        time_ms: Some(now.get()),
    })
}

pub(crate) fn coordinator_beat(request: pb::CoordinatorSessionRequest) -> Result<Beat, Status> {
    let shards = |shards: Vec<pb::coordinator_session_request::Shard>| {
        let shard = |said: pb::coordinator_session_request::Shard| LeasedShard {
            shard: PartitionIndex(said.shard),
            lease_epoch: CoordinatorEpoch(said.lease_epoch),
        };
        shards.into_iter().map(shard).collect()
    };
    let beat = CoordinatorBeat {
        id: coordinator_id(&request.coordinator_id).map_err(malformed)?,
        kind: coordinator_kind(request.kind).map_err(malformed)?,
        grpc_address: request.grpc_address.into(),
        warm: shards(request.warm),
        want_shutdown: request.want_shutdown,
        replaces: Vec::new(),
    };
    let (member, version) = (Member::Coordinator(beat.id), version::told(request.build.as_ref()));
    Ok(Beat {
        member,
        version,
        file: semel_proto::files::recorded(&request.settings),
        request: Request::CoordinatorBeat(beat),
    })
}

pub(crate) fn coordinator_answer(
    reply: Reply,
    epoch: ControllerEpoch,
    committed: MetadataIndex,
) -> Result<pb::CoordinatorSessionResponse, Status> {
    let Reply::Coordinator(answer) = reply else { return Err(mismatched(&reply)) };
    Ok(pb::CoordinatorSessionResponse {
        controller_epoch: epoch.0,
        committed_index: committed.0,
        may_shutdown: answer.may_shutdown,
    })
}

pub(crate) fn create_topics(request: pb::CreateTopicsRequest) -> Request {
    // Protobuf's 0 is "not said".
    let said = |count: i32| (count != 0).then_some(count);
    let topics = request.topics.into_iter().map(|topic| NewTopic {
        name: topic.name,
        partitions: said(topic.partitions),
        replication_factor: said(topic.replication_factor),
        // The map is sorted, so the records' order is the same in every call.
        configs: topic.configs.into_iter().collect(),
        assignments: assignments(topic.assignments),
    });
    Request::CreateTopics(CreateTopics { topics: topics.collect(), validate_only: request.validate_only })
}

fn assignments(assignments: Vec<v1::ReplicaAssignment>) -> Vec<Assignment> {
    let assignment = |assignment: v1::ReplicaAssignment| Assignment {
        partition: assignment.partition,
        brokers: assignment.brokers.into_iter().map(BrokerId).collect(),
    };
    assignments.into_iter().map(assignment).collect()
}

pub(crate) fn created_topics(reply: Reply) -> Result<pb::CreateTopicsResponse, Status> {
    use v1::create_topics_response::Result as Item;
    let Reply::CreatedTopics(created) = reply else { return Err(mismatched(&reply)) };
    let results = created.results.into_iter().map(|(name, result)| match result {
        Ok(topic) => Item {
            name,
            topic_id: if topic.id.is_zero() { String::new() } else { topic.id.to_string() },
            partitions: topic.partitions,
            replication_factor: topic.replication_factor,
            error: None,
        },
        Err(cause) => Item { name, error: Some(error(&cause)), ..Item::default() },
    });
    Ok(pb::CreateTopicsResponse { results: results.collect(), metadata_index: created.index.0 })
}

pub(crate) fn delete_topics(request: pb::DeleteTopicsRequest) -> Result<Request, MalformedMetadata> {
    use pb::delete_topics_request::topic::By;
    let topics = request.topics.into_iter().map(|topic| match topic.by {
        Some(By::Name(name)) => Ok(TopicRef::Name(name)),
        Some(By::TopicId(id)) => topic_id(&id).map(TopicRef::Id),
        None => Err(MalformedMetadata::Missing { message: "DeleteTopicsRequest.Topic", field: "by" }),
    });
    let topics = DeleteTopics { topics: topics.collect::<Result<_, _>>()? };
    Ok(Request::TrashTopics(topics, Millis(request.restore_window_ms)))
}

pub(crate) fn restore_topic(request: pb::RestoreTopicRequest) -> Result<Request, MalformedMetadata> {
    Ok(Request::RestoreTopic(RestoreTopic {
        id: topic_id(&request.topic_id)?,
        replace: request.replace.then_some(Millis(request.restore_window_ms)),
    }))
}

pub(crate) fn purge_topic(request: pb::PurgeTopicRequest) -> Result<Request, MalformedMetadata> {
    Ok(Request::PurgeTopic(PurgeTopic { id: topic_id(&request.topic_id)? }))
}

/// The metadata index that has it.
pub(crate) fn left_trash(reply: &Reply) -> Result<u64, Status> {
    let Reply::LeftTrash(left) = reply else { return Err(mismatched(reply)) };
    Ok(left.index.0)
}

pub(crate) fn deleted_topics(reply: Reply) -> Result<pb::DeleteTopicsResponse, Status> {
    let Reply::DeletedTopics(deleted) = reply else { return Err(mismatched(&reply)) };
    let results = deleted.results.into_iter().map(|topic| pb::delete_topics_response::Result {
        name: topic.name.unwrap_or_default(),
        topic_id: topic_id_bytes(topic.id),
        error: topic.error.as_ref().map(error),
    });
    Ok(pb::DeleteTopicsResponse { results: results.collect(), metadata_index: deleted.index.0 })
}

pub(crate) fn create_partitions(request: pb::CreatePartitionsRequest) -> Request {
    let topics = request.topics.into_iter().map(|topic| WiderTopic {
        name: topic.name,
        count: topic.count,
        assignments: assignments(topic.assignments),
    });
    let topics = topics.collect();
    Request::CreatePartitions(CreatePartitions { topics, validate_only: request.validate_only })
}

pub(crate) fn created_partitions(reply: Reply) -> Result<pb::CreatePartitionsResponse, Status> {
    let Reply::CreatedPartitions(created) = reply else { return Err(mismatched(&reply)) };
    let results = created.results.into_iter().map(|(name, result)| pb::create_partitions_response::Result {
        name,
        error: result.err().as_ref().map(error),
    });
    Ok(pb::CreatePartitionsResponse { results: results.collect(), metadata_index: created.index.0 })
}

pub(crate) fn alter_configs(request: pb::AlterConfigsRequest) -> Result<Request, MalformedMetadata> {
    let mut resources = Vec::with_capacity(request.resources.len());
    for resource in request.resources {
        let unknown = |field, value: i32| MalformedMetadata::OutOfRange { field, value: i64::from(value) };
        let reference = match v1::ResourceType::try_from(resource.r#type) {
            _ if resource.client_metrics => ResourceRef::ClientMetrics(resource.name),
            Ok(v1::ResourceType::Topic) => ResourceRef::Topic(resource.name),
            Ok(v1::ResourceType::Broker) => ResourceRef::Broker(resource.name),
            Ok(v1::ResourceType::Group) => ResourceRef::Group(resource.name),
            Ok(v1::ResourceType::User) => ResourceRef::User(resource.name),
            Ok(v1::ResourceType::Quota) => ResourceRef::Quota(resource.name),
            Ok(v1::ResourceType::Unspecified) | Err(_) => return Err(unknown("type", resource.r#type)),
        };
        let mut changes = Vec::with_capacity(resource.changes.len());
        for change in resource.changes {
            use v1::alter_configs_request::change::Operation;
            let operation = match Operation::try_from(change.operation) {
                Ok(Operation::Set) => ConfigOperation::Set(change.value),
                Ok(Operation::Delete) => ConfigOperation::Delete,
                Ok(Operation::Append) => ConfigOperation::Append(change.value),
                Ok(Operation::Subtract) => ConfigOperation::Subtract(change.value),
                Ok(Operation::Unspecified) | Err(_) => return Err(unknown("operation", change.operation)),
            };
            changes.push((change.name, operation));
        }
        resources.push(AlterResource { resource: reference, changes, replace: resource.replace });
    }
    Ok(Request::AlterConfigs(AlterConfigs { resources, validate_only: request.validate_only }))
}

pub(crate) fn altered_configs(reply: Reply) -> Result<pb::AlterConfigsResponse, Status> {
    let Reply::AlteredConfigs(altered) = reply else { return Err(mismatched(&reply)) };
    let results = altered.results.into_iter().map(|(resource, result)| {
        let (kind, name) = match resource {
            ResourceRef::Topic(name) => (v1::ResourceType::Topic, name),
            ResourceRef::Broker(name) => (v1::ResourceType::Broker, name),
            ResourceRef::Group(name) => (v1::ResourceType::Group, name),
            ResourceRef::User(name) => (v1::ResourceType::User, name),
            ResourceRef::Quota(name) => (v1::ResourceType::Quota, name),
            ResourceRef::ClientMetrics(name) => (v1::ResourceType::Unspecified, name),
        };
        let error = result.err().as_ref().map(error);
        pb::alter_configs_response::Result { r#type: kind.into(), name, error }
    });
    Ok(pb::AlterConfigsResponse { results: results.collect(), metadata_index: altered.index.0 })
}

pub(crate) fn allocate_producer_ids(
    request: pb::AllocateProducerIdsRequest,
) -> Result<Request, MalformedMetadata> {
    let (broker, epoch) = (BrokerId(request.broker_id), BrokerEpoch(request.broker_epoch));
    Ok(Request::AllocateProducerIds(match &request.coordinator_id {
        Some(id) => AllocateProducerIds::Coordinator(coordinator_id(id)?),
        None => AllocateProducerIds::Broker(broker, epoch),
    }))
}

pub(crate) fn producer_ids(reply: Reply) -> Result<pb::AllocateProducerIdsResponse, Status> {
    let Reply::ProducerIds(ids) = reply else { return Err(mismatched(&reply)) };
    Ok(pb::AllocateProducerIdsResponse { first_producer_id: ids.first.0, count: ids.count })
}

pub(crate) fn alter_partition(request: pb::AlterPartitionRequest) -> Result<Request, MalformedMetadata> {
    let partitions = request.partitions.into_iter().map(|partition| {
        Ok(IsrChange {
            partition: partition_id(&partition.topic_id, partition.partition)?,
            leader_epoch: LeaderEpoch(partition.leader_epoch),
            partition_epoch: PartitionEpoch(partition.partition_epoch),
            new_isr: partition
                .new_isr
                .into_iter()
                .map(BrokerId)
                .zip(partition.broker_epochs.into_iter().map(BrokerEpoch).chain(repeat(BrokerEpoch::NONE)))
                .collect(),
        })
    });
    Ok(Request::AlterPartition(AlterPartition {
        broker: BrokerId(request.broker_id),
        epoch: BrokerEpoch(request.broker_epoch),
        partitions: partitions.collect::<Result<_, MalformedMetadata>>()?,
    }))
}

pub(crate) fn altered_partitions(reply: Reply) -> Result<pb::AlterPartitionResponse, Status> {
    use pb::alter_partition_response::Result as Item;
    let (results, metadata_index) =
        of_partitions(reply, |topic_id, partition, error| Item { topic_id, partition, error })?;
    Ok(pb::AlterPartitionResponse { results, metadata_index })
}

pub(crate) fn alter_reassignments(
    request: pb::AlterPartitionReassignmentsRequest,
) -> Result<Request, MalformedMetadata> {
    let partitions = request.partitions.into_iter().map(|asked| {
        Ok(Reassignment {
            partition: partition_id(&asked.topic_id, asked.partition)?,
            replicas: asked.replicas.into_iter().map(BrokerId).collect(),
        })
    });
    Ok(Request::AlterPartitionReassignments(AlterPartitionReassignments {
        partitions: partitions.collect::<Result<_, MalformedMetadata>>()?,
        allow_replication_factor_change: request.allow_replication_factor_change,
    }))
}

pub(crate) fn altered_reassignments(reply: Reply) -> Result<pb::AlterPartitionReassignmentsResponse, Status> {
    use pb::alter_partition_reassignments_response::Result as Item;
    let (results, metadata_index) =
        of_partitions(reply, |topic_id, partition, error| Item { topic_id, partition, error })?;
    Ok(pb::AlterPartitionReassignmentsResponse { results, metadata_index })
}

pub(crate) fn elect_leaders(request: pb::ElectLeadersRequest) -> Result<Request, MalformedMetadata> {
    let partitions = request.partitions.iter().map(|asked| partition_id(&asked.topic_id, asked.partition));
    Ok(Request::ElectLeaders(ElectLeaders {
        partitions: partitions.collect::<Result<_, _>>()?,
        unclean: request.unclean,
    }))
}

pub(crate) fn elected_leaders(reply: Reply) -> Result<pb::ElectLeadersResponse, Status> {
    use pb::elect_leaders_response::Result as Item;
    let (results, metadata_index) =
        of_partitions(reply, |topic_id, partition, error| Item { topic_id, partition, error })?;
    Ok(pb::ElectLeadersResponse { results, metadata_index })
}

pub(crate) fn give_up_replicas(request: pb::GiveUpReplicasRequest) -> Result<Request, MalformedMetadata> {
    let ids = |partitions: Vec<pb::give_up_replicas_request::Partition>| {
        let ids = partitions.iter().map(|one| partition_id(&one.topic_id, one.partition));
        ids.collect::<Result<Vec<_>, _>>()
    };
    Ok(Request::GiveUpReplicas(GiveUpReplicas {
        broker: BrokerId(request.broker_id),
        epoch: BrokerEpoch(request.broker_epoch),
        partitions: ids(request.partitions)?,
        returned: ids(request.returned)?,
        stalled: ids(request.stalled)?,
    }))
}

pub(crate) fn given_up_replicas(reply: Reply) -> Result<pb::GiveUpReplicasResponse, Status> {
    let Reply::GivenUpReplicas(given_up) = reply else { return Err(mismatched(&reply)) };
    Ok(pb::GiveUpReplicasResponse { metadata_index: given_up.index.0 })
}

pub(crate) fn report_logs(request: pb::ReportLogsRequest) -> Result<Request, MalformedMetadata> {
    let logs = request.logs.into_iter().map(|one| {
        Ok((partition_id(&one.topic_id, one.partition)?, one.report.unwrap_or_default().try_into()?))
    });
    let objections = request.refusals.into_iter().map(|one| {
        let id = partition_id(&one.topic_id, one.partition)?;
        Ok((id, LeaderEpoch(one.leader_epoch), one.objection.unwrap_or_default().into()))
    });
    Ok(Request::ReportLogs(ReportLogs {
        broker: BrokerId(request.broker_id),
        epoch: BrokerEpoch(request.broker_epoch),
        logs: logs.collect::<Result<_, MalformedMetadata>>()?,
        objections: objections.collect::<Result<_, MalformedMetadata>>()?,
        damage: (request.damage.iter())
            .map(|one| Ok((partition_id(&one.topic_id, one.partition)?, one.damaged)))
            .collect::<Result<_, MalformedMetadata>>()?,
        scrubbed: (request.scrubbed.iter())
            .map(|one| partition_id(&one.topic_id, one.partition))
            .collect::<Result<_, MalformedMetadata>>()?,
    }))
}

pub(crate) fn reported_logs(reply: Reply) -> Result<pb::ReportLogsResponse, Status> {
    Ok(pb::ReportLogsResponse { metadata_index: given_up_replicas(reply)?.metadata_index })
}

pub(crate) fn unregistered_broker(reply: Reply) -> Result<pb::UnregisterBrokerResponse, Status> {
    let Reply::UnregisteredBroker(unregistered) = reply else { return Err(mismatched(&reply)) };
    Ok(pb::UnregisterBrokerResponse { metadata_index: unregistered.index.0 })
}

pub(crate) fn alter_acls(request: pb::AlterAclsRequest) -> Result<Request, MalformedMetadata> {
    let v1::AlterAclsRequest { delete, create, validate_only } = request.change.unwrap_or_default();
    Ok(Request::AlterAcls(semel_control::ops::alter_acls::AlterAcls {
        delete: delete.iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
        create: create.iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
        validate_only,
    }))
}

pub(crate) fn altered_acls(reply: Reply) -> Result<pb::AlterAclsResponse, Status> {
    let Reply::AlteredAcls(altered) = reply else { return Err(mismatched(&reply)) };
    let [deleted, created] =
        [altered.deleted, altered.created].map(|acls| acls.iter().map(Into::into).collect());
    Ok(pb::AlterAclsResponse {
        change: Some(v1::AlterAclsResponse { deleted, created }),
        metadata_index: altered.index.0,
    })
}

pub(crate) fn changed_tiers(reply: Reply) -> Result<pb::ChangeTiersResponse, Status> {
    let Reply::ChangedTiers(changed) = reply else { return Err(mismatched(&reply)) };
    Ok(pb::ChangeTiersResponse { metadata_index: changed.index.0, accepted: changed.accepted })
}

pub(crate) fn changed_mirror(reply: Reply) -> Result<pb::ChangeMirrorResponse, Status> {
    let Reply::ChangedMirror(changed) = reply else { return Err(mismatched(&reply)) };
    Ok(pb::ChangeMirrorResponse { metadata_index: changed.index.0, refusals: changed.refusals })
}

pub(crate) fn update_features(request: pb::UpdateFeaturesRequest) -> Request {
    let features = request.features.into_iter().map(|feature| FeatureUpdate {
        name: feature.name,
        level: feature.level,
        allow_downgrade: feature.allow_downgrade,
    });
    let features = features.collect();
    Request::UpdateFeatures(UpdateFeatures { features, validate_only: request.validate_only })
}

pub(crate) fn updated_features(reply: Reply) -> Result<pb::UpdateFeaturesResponse, Status> {
    let Reply::UpdatedFeatures(updated) = reply else { return Err(mismatched(&reply)) };
    let results = updated.results.into_iter().map(|(name, result)| pb::update_features_response::Result {
        name,
        error: result.err().as_ref().map(error),
    });
    Ok(pb::UpdateFeaturesResponse { results: results.collect(), metadata_index: updated.index.0 })
}

/// What became of each partition, by one message's form, and the metadata index that has it.
fn of_partitions<T>(
    reply: Reply,
    item: impl Fn(Bytes, i32, Option<v1::Error>) -> T,
) -> Result<(Vec<T>, u64), Status> {
    let Reply::AlteredPartitions(altered) = reply else { return Err(mismatched(&reply)) };
    let results = altered.results.into_iter().map(|(partition, result)| {
        let error = result.err().as_ref().map(error);
        item(topic_id_bytes(partition.topic), partition.partition.0, error)
    });
    Ok((results.collect(), altered.index.0))
}
