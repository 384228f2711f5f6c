//! DescribeQuorum, AddRaftVoter, RemoveRaftVoter, UpdateFeatures, UnregisterBroker: the cluster's own members.

use semel_broker_ops::{Admin, Cluster, Failure, VoterChange, within};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse},
        describe_quorum::{
            DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node as QuorumNode, PartitionData,
            ReplicaState, TopicData,
        },
        remove_raft_voter::{RemoveRaftVoterRequest, RemoveRaftVoterResponse},
        unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse},
        update_features::{UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse},
    },
};
use semel_model::BrokerId;
use semel_proto::internal::v1 as internal;

use crate::{
    call::Call,
    errors::{error_fields, invalid},
};

/// Kafka's name of the metadata log. It has one partition, 0, and is no topic that a client can read.
const METADATA_TOPIC: &str = "__cluster_metadata";
/// What a controller's gRPC address is called among its listeners.
const LISTENER: &str = "CONTROLLER";
/// The first version of DescribeQuorum that says where controllers are.
const NODES_FROM: i16 = 2;
/// The last version of UpdateFeatures whose answer names each feature.
const FEATURE_RESULTS_UNTIL: i16 = 1;

fn id(controller: u64) -> i32 {
    i32::try_from(controller).unwrap_or(i32::MAX)
}

/// `host:port`; a host that is an IPv6 address stands in brackets there and not here.
fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some((host, port.parse().ok()?))
}

fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub(crate) async fn describe_quorum(
    admin: &Admin,
    call: &Call,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    let is_metadata = matches!(&*request.topics, [topic] if topic.topic_name == METADATA_TOPIC
        && matches!(&*topic.partitions, [partition] if partition.partition_index == 0));
    if !is_metadata {
        return unknown_partitions(&request);
    }
    match admin.describe_quorum_by_leader(&call.context).await {
        Ok(quorum) => described(&quorum, call.version),
        Err(failure) => {
            let (error_code, error_message) = error_fields(Some(failure));
            DescribeQuorumResponse { error_code, error_message, ..Default::default() }
        }
    }
}

fn unknown_partitions(request: &DescribeQuorumRequest) -> DescribeQuorumResponse {
    let topics = request.topics.iter().map(|topic| TopicData {
        topic_name: topic.topic_name.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| PartitionData {
                partition_index: partition.partition_index,
                error_code: ErrorCode::UnknownTopicOrPartition,
                ..Default::default()
            })
            .collect(),
    });
    DescribeQuorumResponse { topics: topics.collect(), ..Default::default() }
}

fn described(quorum: &internal::DescribeQuorumResponse, version: i16) -> DescribeQuorumResponse {
    // Kafka's offsets are exclusive, Raft's indexes are not.
    let after = |index: u64| i64::try_from(index.saturating_add(1)).unwrap_or(i64::MAX);
    let state = |one: &internal::describe_quorum_response::Voter| ReplicaState {
        replica_id: id(one.id),
        log_end_offset: after(one.match_index),
        last_fetch_timestamp: one.last_heard_ms,
        last_caught_up_timestamp: one.last_caught_up_ms,
        ..Default::default()
    };
    let nodes = quorum.voters.iter().chain(&quorum.observers).filter_map(|voter| {
        let (host, port) = host_and_port(&voter.grpc_address)?;
        let listener = Listener { name: KString::from_static(LISTENER), host: KString::from(host), port };
        Some(QuorumNode { node_id: id(voter.id), listeners: vec![listener] })
    });
    let partition = PartitionData {
        partition_index: 0,
        leader_id: id(quorum.leader_id),
        leader_epoch: quorum.controller_epoch,
        high_watermark: after(quorum.committed_index),
        current_voters: quorum.voters.iter().map(state).collect(),
        observers: quorum.observers.iter().map(state).collect(),
        ..Default::default()
    };
    DescribeQuorumResponse {
        topics: vec![TopicData {
            topic_name: KString::from_static(METADATA_TOPIC),
            partitions: vec![partition],
        }],
        // An older version can't carry them.
        nodes: if version >= NODES_FROM { nodes.collect() } else { Vec::new() },
        ..Default::default()
    }
}

/// Checks what both changes of the voters say.
fn voter(
    cluster: &Cluster,
    call: &Call,
    cluster_id: Option<&KString>,
    voter_id: i32,
) -> Result<u64, Failure> {
    let image = cluster.image(&call.context);
    if let (Some(asked), Some(own)) = (cluster_id, image.cluster_id())
        && asked.as_str() != own
    {
        return Err(Failure::new(ErrorCode::InconsistentClusterId, format!("this is cluster {own}")));
    }
    u64::try_from(voter_id).map_err(|_| invalid(format!("{voter_id} is not the id of a controller")))
}

pub(crate) async fn add_raft_voter(
    admin: &Admin,
    cluster: &Cluster,
    call: &Call,
    request: AddRaftVoterRequest,
) -> AddRaftVoterResponse {
    let change = voter(cluster, call, request.cluster_id.as_ref(), request.voter_id).and_then(|id| {
        let listener = request
            .listeners
            .first()
            .ok_or_else(|| invalid("the request does not specify a listener for the new voter"))?;
        let grpc_address = address(&listener.host, listener.port);
        Ok(VoterChange::Add(internal::change_voters_request::Voter { id, grpc_address }))
    });
    let done = match change {
        Ok(change) => admin.change_voters(&call.context, change, within(request.timeout_ms)).await,
        Err(failure) => Err(failure),
    };
    let (error_code, error_message) = error_fields(done.err());
    AddRaftVoterResponse { error_code, error_message, ..Default::default() }
}

pub(crate) async fn remove_raft_voter(
    admin: &Admin,
    cluster: &Cluster,
    call: &Call,
    request: RemoveRaftVoterRequest,
) -> RemoveRaftVoterResponse {
    /// Kafka's request has no limit of its own: its client's default for a request.
    const TIMEOUT_MS: i32 = 30_000;
    let change = voter(cluster, call, request.cluster_id.as_ref(), request.voter_id).map(VoterChange::Remove);
    let done = match change {
        Ok(change) => admin.change_voters(&call.context, change, within(TIMEOUT_MS)).await,
        Err(failure) => Err(failure),
    };
    let (error_code, error_message) = error_fields(done.err());
    RemoveRaftVoterResponse { error_code, error_message, ..Default::default() }
}

pub(crate) async fn unregister_broker(
    admin: &Admin,
    call: &Call,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    const TIMEOUT_MS: i32 = 30_000;
    let done = admin.unregister_broker(&call.context, BrokerId(request.broker_id), within(TIMEOUT_MS)).await;
    let (error_code, error_message) = error_fields(done.err());
    UnregisterBrokerResponse { error_code, error_message, ..Default::default() }
}

/// The features that a request wants, read by its version.
fn updates(
    request: &UpdateFeaturesRequest,
    version: i16,
) -> Result<Vec<internal::update_features_request::Feature>, Failure> {
    /// KIP-778: from version 1 on.
    const UPGRADE: i8 = 1;
    const SAFE_DOWNGRADE: i8 = 2;
    const UNSAFE_DOWNGRADE: i8 = 3;
    let updates = request.feature_updates.iter().map(|update| {
        let allow_downgrade = match update.upgrade_type {
            _ if version == 0 => update.allow_downgrade,
            UPGRADE => false,
            SAFE_DOWNGRADE | UNSAFE_DOWNGRADE => true,
            other => {
                let message = format!("{}: there is no upgrade type {other}", update.feature);
                return Err(Failure::new(ErrorCode::InvalidUpdateVersion, message));
            }
        };
        Ok(internal::update_features_request::Feature {
            name: update.feature.to_string(),
            level: i32::from(update.max_version_level),
            allow_downgrade,
        })
    });
    updates.collect()
}

pub(crate) async fn update_features(
    admin: &Admin,
    call: &Call,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let done = match updates(&request, call.version) {
        Ok(features) => {
            let carried = internal::UpdateFeaturesRequest { features, validate_only: request.validate_only };
            admin.update_features(&call.context, carried, within(request.timeout_ms)).await
        }
        Err(failure) => Err(failure),
    };
    // All or none: as in Kafka, a failure has no results.
    let (error_code, error_message) = error_fields(done.err());
    let has_results = call.version <= FEATURE_RESULTS_UNTIL && error_code.is_none();
    let named = if has_results { &*request.feature_updates } else { &[] };
    let results = named.iter().map(|update| UpdatableFeatureResult {
        feature: update.feature.clone(),
        error_code,
        error_message: None,
    });
    UpdateFeaturesResponse { results: results.collect(), error_code, error_message, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use semel_kafka_wire::messages::update_features::FeatureUpdateKey;

    use super::*;

    #[test]
    fn addresses_are_split_and_joined() {
        for (text, host, port) in [("c1:9191", "c1", 9191), ("[::1]:9191", "::1", 9191)] {
            assert_eq!(host_and_port(text), Some((host, port)));
            assert_eq!(address(host, port), text);
        }
        assert_eq!(host_and_port("c1"), None);
        assert_eq!(host_and_port("c1:99999"), None);
    }

    #[test]
    fn the_quorum_is_told_as_kafka_tells_it() {
        let voter = |id, match_index| internal::describe_quorum_response::Voter {
            id,
            grpc_address: format!("c{id}:9191"),
            match_index,
            ..Default::default()
        };
        let quorum = internal::DescribeQuorumResponse {
            leader_id: 2,
            controller_epoch: 5,
            committed_index: 41,
            voters: vec![voter(1, 40), voter(2, 42)],
            observers: vec![voter(3, 7)],
            ..Default::default()
        };
        let response = described(&quorum, 2);
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.leader_id, partition.leader_epoch, partition.high_watermark), (2, 5, 42));
        let ends: Vec<_> =
            partition.current_voters.iter().map(|one| (one.replica_id, one.log_end_offset)).collect();
        assert_eq!(ends, [(1, 41), (2, 43)]);
        assert_eq!(partition.observers[0].log_end_offset, 8);
        assert_eq!(response.nodes[2].listeners[0].host, "c3");
        assert_eq!(described(&quorum, 1).nodes, []);
    }

    #[test]
    fn each_version_says_in_its_own_way_that_a_downgrade_is_meant() {
        let request = |allow_downgrade, upgrade_type| UpdateFeaturesRequest {
            feature_updates: vec![FeatureUpdateKey { allow_downgrade, upgrade_type, ..Default::default() }],
            ..Default::default()
        };
        for (version, old, new, allowed) in [
            (0, true, 1, Some(true)),
            (0, false, 1, Some(false)),
            (1, false, 1, Some(false)),
            (2, false, 3, Some(true)),
            (1, false, 0, None),
        ] {
            let read = updates(&request(old, new), version).ok().map(|read| read[0].allow_downgrade);
            assert_eq!(read, allowed, "version {version}, {old}, {new}");
        }
    }
}
