//! Every request kind in every version that the node advertises, with a topic that exists and with one that doesn't:
//! each gets an answer that decodes, in the version asked, with nothing left over. (A field that a version can't carry
//! once closed the connection.)

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use semel_kafka_wire::{ApiKey, KString, Request, Response, messages as m};
use semel_model::TopicId;
use semel_tests::{batch::Batch, clock, node::Dev, typed::Client, wire};

/// A request of this kind about `topic`, in a form that `version` can carry.
pub(crate) fn request(key: ApiKey, version: i16, topic: &str, id: TopicId, fresh: &str) -> Result<Request> {
    let name = || KString::from(topic);
    Ok(match key {
        ApiKey::ApiVersions => m::ApiVersionsRequest {
            client_software_name: KString::from_static("versions"),
            client_software_version: KString::from_static("1"),
            ..Default::default()
        }
        .into(),
        ApiKey::Produce => m::ProduceRequest {
            acks: -1,
            timeout_ms: 10_000,
            topic_data: vec![m::produce::TopicProduceData {
                name: if version < 13 { name() } else { KString::default() },
                topic_id: if version < 13 { TopicId::ZERO } else { id },
                partition_data: vec![m::produce::PartitionProduceData {
                    index: 0,
                    records: Some(Batch::of(clock::unix_ms(), &[(None, Some(b"x"))]).encode().into()),
                }],
            }],
            ..Default::default()
        }
        .into(),
        ApiKey::Fetch => m::FetchRequest {
            max_wait_ms: 10,
            min_bytes: 1,
            max_bytes: 1 << 20,
            session_epoch: if version < 7 { -1 } else { 0 },
            topics: vec![m::fetch::FetchTopic {
                topic: if version < 13 { name() } else { KString::default() },
                topic_id: if version < 13 { TopicId::ZERO } else { id },
                partitions: vec![m::fetch::FetchPartition {
                    partition_max_bytes: 1 << 20,
                    ..Default::default()
                }],
            }],
            ..Default::default()
        }
        .into(),
        ApiKey::ListOffsets => m::ListOffsetsRequest {
            replica_id: -1,
            topics: vec![m::list_offsets::ListOffsetsTopic {
                name: name(),
                partitions: [-1, -2, -3, 1]
                    .map(|timestamp| m::list_offsets::ListOffsetsPartition {
                        timestamp,
                        ..Default::default()
                    })
                    .to_vec(),
            }],
            ..Default::default()
        }
        .into(),
        ApiKey::Metadata => m::MetadataRequest {
            topics: Some(vec![m::metadata::MetadataRequestTopic {
                name: Some(name()),
                ..Default::default()
            }]),
            allow_auto_topic_creation: version < 4,
            include_topic_authorized_operations: version >= 8,
            include_cluster_authorized_operations: (8..=10).contains(&version),
        }
        .into(),
        ApiKey::FindCoordinator => m::FindCoordinatorRequest {
            key: if version < 4 { name() } else { KString::default() },
            coordinator_keys: if version < 4 { Vec::new() } else { vec![name()] },
            ..Default::default()
        }
        .into(),
        ApiKey::CreateTopics => m::CreateTopicsRequest {
            topics: vec![m::create_topics::CreatableTopic {
                name: KString::from(fresh),
                num_partitions: 1,
                replication_factor: 1,
                ..Default::default()
            }],
            timeout_ms: 10_000,
            ..Default::default()
        }
        .into(),
        ApiKey::DeleteTopics => m::DeleteTopicsRequest {
            topics: if version < 6 {
                Vec::new()
            } else {
                vec![m::delete_topics::DeleteTopicState {
                    name: Some(KString::from(fresh)),
                    ..Default::default()
                }]
            },
            topic_names: if version < 6 { vec![KString::from(fresh)] } else { Vec::new() },
            timeout_ms: 10_000,
        }
        .into(),
        ApiKey::DeleteRecords => m::DeleteRecordsRequest {
            topics: vec![m::delete_records::DeleteRecordsTopic {
                name: name(),
                partitions: vec![m::delete_records::DeleteRecordsPartition { partition_index: 0, offset: 0 }],
            }],
            timeout_ms: 10_000,
        }
        .into(),
        ApiKey::InitProducerId => {
            m::InitProducerIdRequest { transaction_timeout_ms: 60_000, ..Default::default() }.into()
        }
        ApiKey::OffsetForLeaderEpoch => m::OffsetForLeaderEpochRequest {
            topics: vec![m::offset_for_leader_epoch::OffsetForLeaderTopic {
                topic: name(),
                partitions: vec![m::offset_for_leader_epoch::OffsetForLeaderPartition::default()],
            }],
            ..Default::default()
        }
        .into(),
        ApiKey::CreatePartitions => m::CreatePartitionsRequest {
            topics: vec![m::create_partitions::CreatePartitionsTopic {
                name: name(),
                count: 2,
                ..Default::default()
            }],
            timeout_ms: 10_000,
            validate_only: true,
        }
        .into(),
        ApiKey::DescribeConfigs => m::DescribeConfigsRequest {
            resources: vec![m::describe_configs::DescribeConfigsResource {
                resource_type: 2,
                resource_name: name(),
                configuration_keys: None,
            }],
            include_synonyms: true,
            include_documentation: version >= 3,
        }
        .into(),
        ApiKey::AlterConfigs => m::AlterConfigsRequest {
            resources: vec![m::alter_configs::AlterConfigsResource {
                resource_type: 2,
                resource_name: name(),
                configs: Vec::new(),
            }],
            validate_only: true,
        }
        .into(),
        ApiKey::IncrementalAlterConfigs => m::IncrementalAlterConfigsRequest {
            resources: vec![m::incremental_alter_configs::AlterConfigsResource {
                resource_type: 2,
                resource_name: name(),
                configs: Vec::new(),
            }],
            validate_only: true,
        }
        .into(),
        ApiKey::DescribeLogDirs => m::DescribeLogDirsRequest { topics: None }.into(),
        ApiKey::DescribeCluster => {
            m::DescribeClusterRequest { include_fenced_brokers: version >= 2, ..Default::default() }.into()
        }
        ApiKey::DescribeProducers => m::DescribeProducersRequest {
            topics: vec![m::describe_producers::TopicRequest { name: name(), partition_indexes: vec![0] }],
        }
        .into(),
        ApiKey::DescribeTopicPartitions => m::DescribeTopicPartitionsRequest {
            topics: vec![m::describe_topic_partitions::TopicRequest { name: name() }],
            ..Default::default()
        }
        .into(),
        other => return coordinated(other, version, topic, id, fresh),
    })
}

/// The same for what a broker carries to a coordinator. Most of it is refused: what is asked here is whether each version
/// can say so.
fn coordinated(key: ApiKey, version: i16, topic: &str, id: TopicId, fresh: &str) -> Result<Request> {
    let name = || KString::from(topic);
    let (group, member) = (|| KString::from(fresh), || KString::from_static("nobody"));
    Ok(match key {
        ApiKey::OffsetCommit => m::OffsetCommitRequest {
            group_id: group(),
            topics: vec![m::offset_commit::OffsetCommitRequestTopic {
                name: if version < 10 { name() } else { KString::default() },
                topic_id: if version < 10 { TopicId::ZERO } else { id },
                partitions: vec![m::offset_commit::OffsetCommitRequestPartition::default()],
            }],
            ..Default::default()
        }
        .into(),
        ApiKey::OffsetFetch if version < 8 => m::OffsetFetchRequest {
            group_id: group(),
            topics: Some(vec![m::offset_fetch::OffsetFetchRequestTopic {
                name: name(),
                partition_indexes: vec![0],
            }]),
            ..Default::default()
        }
        .into(),
        ApiKey::OffsetFetch => m::OffsetFetchRequest {
            groups: vec![m::offset_fetch::OffsetFetchRequestGroup {
                group_id: group(),
                topics: Some(vec![m::offset_fetch::OffsetFetchRequestTopics {
                    name: if version < 10 { name() } else { KString::default() },
                    topic_id: if version < 10 { TopicId::ZERO } else { id },
                    partition_indexes: vec![0],
                }]),
                ..Default::default()
            }],
            ..Default::default()
        }
        .into(),
        ApiKey::JoinGroup => m::JoinGroupRequest {
            group_id: group(),
            session_timeout_ms: 6_000,
            rebalance_timeout_ms: if version < 1 { -1 } else { 6_000 },
            protocol_type: KString::from_static("consumer"),
            protocols: vec![m::join_group::JoinGroupRequestProtocol {
                name: KString::from_static("range"),
                ..Default::default()
            }],
            ..Default::default()
        }
        .into(),
        ApiKey::SyncGroup => m::SyncGroupRequest {
            group_id: group(),
            generation_id: 1,
            member_id: member(),
            ..Default::default()
        }
        .into(),
        ApiKey::Heartbeat => m::HeartbeatRequest {
            group_id: group(),
            generation_id: 1,
            member_id: member(),
            ..Default::default()
        }
        .into(),
        ApiKey::LeaveGroup => m::LeaveGroupRequest {
            group_id: group(),
            member_id: if version < 3 { member() } else { KString::default() },
            members: if version < 3 {
                Vec::new()
            } else {
                vec![m::leave_group::MemberIdentity { member_id: member(), ..Default::default() }]
            },
        }
        .into(),
        ApiKey::DescribeGroups => {
            m::DescribeGroupsRequest { groups: vec![group()], ..Default::default() }.into()
        }
        ApiKey::ListGroups => m::ListGroupsRequest::default().into(),
        ApiKey::DeleteGroups => m::DeleteGroupsRequest { groups_names: vec![group()] }.into(),
        ApiKey::OffsetDelete => m::OffsetDeleteRequest {
            group_id: group(),
            topics: vec![m::offset_delete::OffsetDeleteRequestTopic {
                name: name(),
                partitions: vec![m::offset_delete::OffsetDeleteRequestPartition { partition_index: 0 }],
            }],
        }
        .into(),
        ApiKey::ConsumerGroupHeartbeat => m::ConsumerGroupHeartbeatRequest {
            group_id: group(),
            member_id: if version < 1 { KString::default() } else { member() },
            rebalance_timeout_ms: 6_000,
            subscribed_topic_names: Some(vec![name()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        }
        .into(),
        ApiKey::ConsumerGroupDescribe => {
            m::ConsumerGroupDescribeRequest { group_ids: vec![group()], ..Default::default() }.into()
        }
        ApiKey::AddPartitionsToTxn => {
            let topics =
                vec![m::add_partitions_to_txn::AddPartitionsToTxnTopic { name: name(), partitions: vec![0] }];
            if version < 4 {
                m::AddPartitionsToTxnRequest {
                    v3_and_below_transactional_id: group(),
                    v3_and_below_topics: topics,
                    ..Default::default()
                }
                .into()
            } else {
                let transaction = m::add_partitions_to_txn::AddPartitionsToTxnTransaction {
                    transactional_id: group(),
                    topics,
                    ..Default::default()
                };
                m::AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() }.into()
            }
        }
        ApiKey::AddOffsetsToTxn => {
            m::AddOffsetsToTxnRequest { transactional_id: group(), group_id: group(), ..Default::default() }
                .into()
        }
        ApiKey::EndTxn => m::EndTxnRequest { transactional_id: group(), ..Default::default() }.into(),
        ApiKey::TxnOffsetCommit => m::TxnOffsetCommitRequest {
            transactional_id: group(),
            group_id: group(),
            topics: vec![m::txn_offset_commit::TxnOffsetCommitRequestTopic {
                name: if version < 6 { name() } else { KString::default() },
                topic_id: if version < 6 { TopicId::ZERO } else { id },
                partitions: vec![m::txn_offset_commit::TxnOffsetCommitRequestPartition::default()],
            }],
            ..Default::default()
        }
        .into(),
        ApiKey::WriteTxnMarkers => m::WriteTxnMarkersRequest {
            markers: vec![m::write_txn_markers::WritableTxnMarker {
                producer_id: 1 << 40,
                topics: vec![m::write_txn_markers::WritableTxnMarkerTopic {
                    name: name(),
                    partition_indexes: vec![0],
                }],
                ..Default::default()
            }],
        }
        .into(),
        ApiKey::ListTransactions => m::ListTransactionsRequest::default().into(),
        ApiKey::DescribeTransactions => {
            m::DescribeTransactionsRequest { transactional_ids: vec![group()] }.into()
        }
        ApiKey::ListConfigResources => m::ListConfigResourcesRequest::default().into(),
        other => return operated(other, version, topic),
    })
}

/// The same for what operators ask. Nothing of it changes the node: it has only one controller to lose.
fn operated(key: ApiKey, version: i16, topic: &str) -> Result<Request> {
    let name = || KString::from(topic);
    let elsewhere = || Some(KString::from_static("another-cluster"));
    Ok(match key {
        ApiKey::ElectLeaders => m::ElectLeadersRequest {
            topic_partitions: Some(vec![m::elect_leaders::TopicPartitions {
                topic: name(),
                partitions: vec![0],
            }]),
            ..Default::default()
        }
        .into(),
        ApiKey::AlterPartitionReassignments => m::AlterPartitionReassignmentsRequest {
            topics: vec![m::alter_partition_reassignments::ReassignableTopic {
                name: name(),
                partitions: vec![m::alter_partition_reassignments::ReassignablePartition::default()],
            }],
            ..Default::default()
        }
        .into(),
        ApiKey::ListPartitionReassignments => m::ListPartitionReassignmentsRequest::default().into(),
        ApiKey::DescribeQuorum => m::DescribeQuorumRequest {
            topics: vec![m::describe_quorum::QuorumTopic {
                topic_name: if topic == "known" {
                    KString::from_static("__cluster_metadata")
                } else {
                    name()
                },
                partitions: vec![m::describe_quorum::QuorumPartition { partition_index: 0 }],
            }],
        }
        .into(),
        ApiKey::UpdateFeatures => m::UpdateFeaturesRequest {
            feature_updates: vec![m::update_features::FeatureUpdateKey {
                feature: name(),
                max_version_level: 1,
                ..Default::default()
            }],
            validate_only: version >= 1,
            ..Default::default()
        }
        .into(),
        ApiKey::GetTelemetrySubscriptions => m::GetTelemetrySubscriptionsRequest::default().into(),
        ApiKey::PushTelemetry => m::PushTelemetryRequest::default().into(),
        ApiKey::SaslHandshake => m::SaslHandshakeRequest::default().into(),
        ApiKey::SaslAuthenticate => m::SaslAuthenticateRequest::default().into(),
        ApiKey::DescribeUserScramCredentials => m::DescribeUserScramCredentialsRequest::default().into(),
        ApiKey::AlterUserScramCredentials => m::AlterUserScramCredentialsRequest::default().into(),
        ApiKey::DescribeAcls => m::DescribeAclsRequest::default().into(),
        ApiKey::CreateAcls => m::CreateAclsRequest::default().into(),
        ApiKey::DeleteAcls => m::DeleteAclsRequest::default().into(),
        ApiKey::AlterReplicaLogDirs => m::AlterReplicaLogDirsRequest::default().into(),
        ApiKey::DescribeClientQuotas => m::DescribeClientQuotasRequest::default().into(),
        ApiKey::AlterClientQuotas => m::AlterClientQuotasRequest::default().into(),
        ApiKey::StreamsGroupHeartbeat => m::StreamsGroupHeartbeatRequest::default().into(),
        ApiKey::StreamsGroupDescribe => m::StreamsGroupDescribeRequest::default().into(),
        ApiKey::ShareGroupHeartbeat => m::ShareGroupHeartbeatRequest::default().into(),
        ApiKey::ShareGroupDescribe => m::ShareGroupDescribeRequest::default().into(),
        ApiKey::ShareFetch => m::ShareFetchRequest::default().into(),
        ApiKey::ShareAcknowledge => m::ShareAcknowledgeRequest::default().into(),
        ApiKey::DescribeShareGroupOffsets => m::DescribeShareGroupOffsetsRequest::default().into(),
        ApiKey::AlterShareGroupOffsets => m::AlterShareGroupOffsetsRequest::default().into(),
        ApiKey::DeleteShareGroupOffsets => m::DeleteShareGroupOffsetsRequest::default().into(),
        ApiKey::UnregisterBroker => m::UnregisterBrokerRequest { broker_id: 99 }.into(),
        ApiKey::AddRaftVoter => {
            m::AddRaftVoterRequest { cluster_id: elsewhere(), voter_id: 99, ..Default::default() }.into()
        }
        ApiKey::RemoveRaftVoter => {
            m::RemoveRaftVoterRequest { cluster_id: elsewhere(), voter_id: 99, ..Default::default() }.into()
        }
        other => bail!("this test has no request for {other:?}, which the node advertises"),
    })
}

#[test]
fn every_advertised_version_is_answered() -> Result<()> {
    let mut node = Dev::start()?;
    let mut conn = wire::Conn::open(node.kafka())?;
    conn.create_topic("known", 1, &[])?;
    let mut client = Client::open_within(node.kafka(), Duration::from_secs(30))?;
    let Response::ApiVersions(apis) = client.call(0, &m::ApiVersionsRequest::default().into())? else {
        bail!("not ApiVersions");
    };
    let metadata = request(ApiKey::Metadata, 12, "known", TopicId::ZERO, "")?;
    let Response::Metadata(metadata) = client.call(12, &metadata)? else {
        bail!("not Metadata");
    };
    let known = metadata.topics.first().context("no topic")?.topic_id;
    let unknown = TopicId::from_bytes([9; 16]);
    let mut asked = 0;
    for api in apis.api_keys {
        let key = ApiKey::from_code(api.api_key).context("unknown key")?;
        // Produce is advertised from 0 for old librdkafka (KAFKA-18659) and served from 3.
        let min = if key == ApiKey::Produce { 3 } else { api.min_version };
        for version in min..=api.max_version {
            for (topic, id) in [("known", known), ("unknown", unknown)] {
                let fresh = format!("fresh-{topic}-{version}");
                let request = request(key, version, topic, id, &fresh)?;
                let response = client
                    .call(version, &request)
                    .with_context(|| format!("{key:?} version {version} of topic {topic}"))?;
                ensure!(response.key() == key);
                asked += 1;
            }
        }
    }
    ensure!(asked > 150, "only {asked} requests were asked");
    node.stop()
}
