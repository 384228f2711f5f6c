//! The Kafka requests of the cases of `kafka.txt`: those of [`versions`], changed where a case needs it.

use anyhow::{Context as _, Result, bail};
use semel_kafka_wire::{ApiKey, KString, Request, messages as m};
use semel_model::TopicId;
use semel_tests::requests::join_streams_group;

use super::fixture::{self, Fixture};
use super::login;
use super::table::Case;
use crate::versions;

/// Share sessions need a UUID.
const SHARE_MEMBER: &str = "AAAAAAAAAAAAAAAAAAAABw";

/// The last one is judged.
pub(super) fn requests(fixture: &Fixture, case: &Case, key: ApiKey, version: i16) -> Result<Vec<Request>> {
    let topic_id = fixture.topic_id(case.topic());
    let other = match key {
        ApiKey::CreateTopics | ApiKey::DeleteTopics => case.topic(),
        ApiKey::AddPartitionsToTxn
        | ApiKey::AddOffsetsToTxn
        | ApiKey::EndTxn
        | ApiKey::DescribeTransactions => case.id(),
        _ => case.group(),
    };
    let mut request = versions::request(key, version, case.topic(), topic_id, other)?;
    about_topics(&mut request, case, version, topic_id);
    about_transactions(&mut request, case, version, fixture);
    about_groups(&mut request, case, version);
    about_share_groups(&mut request, case, topic_id);
    about_the_cluster(&mut request, case)?;
    about_acls(&mut request, case)?;
    // It must acquire the record, for which the share partition may have to load first.
    let acquire = || m::ShareFetchRequest { max_wait_ms: 1000, ..share_fetch(case, topic_id) }.into();
    let session = (key == ApiKey::ShareAcknowledge).then(acquire);
    Ok(session.into_iter().chain([request]).collect())
}

fn about_topics(request: &mut Request, case: &Case, version: i16, topic_id: TopicId) {
    match request {
        Request::Fetch(request) if case.has("follower") && version < 15 => request.replica_id = 7,
        Request::Fetch(request) if case.has("follower") => request.replica_state.replica_id = 7,
        Request::ListOffsets(request) => request.topics[0].partitions.truncate(1),
        Request::Metadata(request) => {
            request.allow_auto_topic_creation |= case.has("create");
            request.include_topic_authorized_operations &= case.has("operations");
            request.include_cluster_authorized_operations &= case.has("operations");
            if case.has("all") {
                request.topics = (version == 0).then(Vec::new);
            } else if case.has("by-id") {
                request.topics = Some(vec![m::metadata::MetadataRequestTopic { topic_id, name: None }]);
            }
        }
        Request::DescribeTopicPartitions(request) if case.has("all") => request.topics.clear(),
        Request::CreateTopics(request) => request.validate_only = case.has("validate"),
        Request::DeleteTopics(request) if case.has("by-id") => {
            request.topics = vec![m::delete_topics::DeleteTopicState { name: None, topic_id }];
        }
        Request::CreatePartitions(request) => {
            (request.validate_only, request.topics[0].assignments) = (false, None)
        }
        Request::DeleteRecords(request) => request.topics[0].partitions[0].offset = 1,
        _ => {}
    }
}

fn about_transactions(request: &mut Request, case: &Case, version: i16, fixture: &Fixture) {
    let (id, producer) = (KString::from(case.id()), (fixture.producer.id, fixture.producer.epoch));
    match request {
        Request::Produce(request) if case.has("transactional") => {
            request.topic_data[0].partition_data[0].records = Some(fixture.transactional_batch().into());
            request.transactional_id = (!case.has("without-id")).then_some(id);
        }
        Request::InitProducerId(request) => {
            request.transactional_id = case.has("transactional").then_some(id)
        }
        Request::AddPartitionsToTxn(request) if version < 4 => {
            (request.v3_and_below_producer_id, request.v3_and_below_producer_epoch) = producer;
        }
        Request::AddPartitionsToTxn(request) => {
            (request.transactions[0].producer_id, request.transactions[0].producer_epoch) = producer;
        }
        Request::AddOffsetsToTxn(request) => {
            (request.producer_id, request.producer_epoch) = producer;
            request.group_id = case.group().into();
        }
        Request::TxnOffsetCommit(request) => {
            (request.producer_id, request.producer_epoch) = producer;
            request.transactional_id = id;
        }
        Request::EndTxn(request) => (request.producer_id, request.producer_epoch) = producer,
        _ => {}
    }
}

fn about_groups(request: &mut Request, case: &Case, version: i16) {
    let (group, has_operations) = (KString::from(case.group()), case.has("operations"));
    match request {
        Request::FindCoordinator(request) => {
            let (key_type, key) = if case.has("transactional") { (1, case.id().into()) } else { (0, group) };
            request.key_type = key_type;
            *request.coordinator_keys.first_mut().unwrap_or(&mut request.key) = key;
        }
        Request::JoinGroup(request) => request.member_id = "nobody".into(),
        Request::SyncGroup(request) if version >= 5 => {
            (request.protocol_type, request.protocol_name) = (Some("consumer".into()), Some("range".into()));
        }
        Request::OffsetFetch(request) if case.has("all") => {
            *request = m::OffsetFetchRequest { topics: (version >= 8).then(Vec::new), ..request.clone() };
            request.groups.iter_mut().for_each(|group| group.topics = None);
        }
        Request::DescribeGroups(request) => request.include_authorized_operations = has_operations,
        Request::ConsumerGroupDescribe(request) => request.include_authorized_operations = has_operations,
        Request::StreamsGroupHeartbeat(request) => {
            *request = join_streams_group(&group, "newcomer", case.topic(), case.value("changelog"));
        }
        Request::StreamsGroupDescribe(request) => {
            (request.group_ids, request.include_authorized_operations) = (vec![group], has_operations);
        }
        _ => {}
    }
}

fn about_share_groups(request: &mut Request, case: &Case, topic_id: TopicId) {
    let (group_id, topic_name) = (KString::from(case.group()), KString::from(case.topic()));
    match request {
        Request::ShareGroupHeartbeat(request) => {
            (request.group_id, request.member_id) = (group_id, SHARE_MEMBER.into());
            request.subscribed_topic_names = Some(vec![topic_name]);
        }
        Request::ShareGroupDescribe(request) => {
            (request.group_ids, request.include_authorized_operations) =
                (vec![group_id], case.has("operations"));
        }
        Request::ShareFetch(request) => *request = share_fetch(case, topic_id),
        Request::ShareAcknowledge(request) => {
            use m::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
            let accepted =
                AcknowledgementBatch { first_offset: 0, last_offset: 0, acknowledge_types: vec![1] };
            let partitions =
                vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches: vec![accepted] }];
            (request.group_id, request.member_id) = (Some(group_id), Some(SHARE_MEMBER.into()));
            (request.share_session_epoch, request.topics) =
                (1, vec![AcknowledgeTopic { topic_id, partitions }]);
        }
        Request::DescribeShareGroupOffsets(request) => {
            use m::describe_share_group_offsets::{
                DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
            };
            let topic = DescribeShareGroupOffsetsRequestTopic { topic_name, partitions: vec![0] };
            let topics = (!case.has("all")).then(|| vec![topic]);
            request.groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id, topics }];
        }
        Request::AlterShareGroupOffsets(request) => {
            *request = fixture::alter_share_offsets(&group_id, &topic_name)
        }
        Request::DeleteShareGroupOffsets(request) => {
            request.group_id = group_id;
            request.topics =
                vec![m::delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic { topic_name }];
        }
        _ => {}
    }
}

fn about_the_cluster(request: &mut Request, case: &Case) -> Result<()> {
    let (resource_type, resource_name, setting) = match case.value("of") {
        None => (2, case.topic(), "retention.bytes"),
        Some("brokers") => (4, "", "log.retention.bytes"),
        Some("group") => (32, case.group(), "share.record.lock.duration.ms"),
        Some("loggers") => (8, "", "root"),
        Some("client-metrics") => (16, "producers", "interval.ms"),
        Some(other) => bail!("{other} has no configuration"),
    };
    let valid = if case.value("of") == Some("loggers") { "INFO" } else { "31000" };
    let resource = (resource_type, KString::from(resource_name));
    let (name, value) =
        (KString::from(setting), Some(KString::from(if case.has("invalid") { "nonsense" } else { valid })));
    match request {
        Request::DescribeConfigs(request) => {
            let own = &mut request.resources[0];
            (own.resource_type, own.resource_name) = resource;
            own.configuration_keys = Some(vec![name]);
        }
        Request::AlterConfigs(request) => {
            let own = &mut request.resources[0];
            (own.resource_type, own.resource_name) = resource;
            own.configs = vec![m::alter_configs::AlterableConfig { name, value }];
            if case.value("of") == Some("brokers") {
                // The request replaces all settings, and Kafka lets nobody remove this one.
                own.configs.push(m::alter_configs::AlterableConfig {
                    name: "min.insync.replicas".into(),
                    value: Some("1".into()),
                });
            }
            request.validate_only = false;
        }
        Request::IncrementalAlterConfigs(request) => {
            let own = &mut request.resources[0];
            (own.resource_type, own.resource_name) = resource;
            own.configs =
                vec![m::incremental_alter_configs::AlterableConfig { name, config_operation: 0, value }];
            request.validate_only = false;
        }
        Request::DescribeCluster(request) => {
            request.include_cluster_authorized_operations = case.has("operations")
        }
        Request::DescribeQuorum(request) => request.topics[0].topic_name = "__cluster_metadata".into(),
        Request::AlterReplicaLogDirs(request) => {
            use m::alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
            let topics = vec![AlterReplicaLogDirTopic { name: case.topic().into(), partitions: vec![0] }];
            request.dirs = vec![AlterReplicaLogDir { path: "/no-log-directory".into(), topics }];
        }
        Request::AlterClientQuotas(request) => {
            use m::alter_client_quotas::{EntityData, EntryData, OpData};
            let entity =
                vec![EntityData { entity_type: "user".into(), entity_name: Some("newcomer".into()) }];
            let ops = vec![OpData { key: "producer_byte_rate".into(), value: 1e6, remove: false }];
            request.entries = vec![EntryData { entity, ops }];
        }
        Request::AlterUserScramCredentials(request) => {
            request.upsertions = vec![login::upsertion("newcomer")]
        }
        _ => {}
    }
    Ok(())
}

fn about_acls(request: &mut Request, case: &Case) -> Result<()> {
    let Some(acl) = case.value("acl") else { return Ok(()) };
    let parts: [&str; 7] =
        acl.split(',').collect::<Vec<_>>().try_into().ok().context("seven parts of an ACL")?;
    let [name, principal, host] = [1, 3, 4].map(|at| (parts[at] != "null").then(|| KString::from(parts[at])));
    let (kind, pattern, operation, permission_type) =
        (parts[0].parse()?, parts[2].parse()?, parts[5].parse()?, parts[6].parse()?);
    match request {
        Request::CreateAcls(request) => request.creations.push(m::create_acls::AclCreation {
            resource_type: kind,
            resource_name: name.context("a name")?,
            resource_pattern_type: pattern,
            principal: principal.context("a principal")?,
            host: host.context("a host")?,
            operation,
            permission_type,
        }),
        Request::DescribeAcls(request) => {
            (request.resource_type_filter, request.resource_name_filter, request.pattern_type_filter) =
                (kind, name, pattern);
            (request.principal_filter, request.host_filter) = (principal, host);
            (request.operation, request.permission_type) = (operation, permission_type);
        }
        Request::DeleteAcls(request) => request.filters.push(m::delete_acls::DeleteAclsFilter {
            resource_type_filter: kind,
            resource_name_filter: name,
            pattern_type_filter: pattern,
            principal_filter: principal,
            host_filter: host,
            operation,
            permission_type,
        }),
        other => bail!("{} has no ACL", other.key()),
    }
    Ok(())
}

/// Opens a share session.
fn share_fetch(case: &Case, topic_id: TopicId) -> m::ShareFetchRequest {
    m::ShareFetchRequest {
        group_id: Some(case.group().into()),
        member_id: Some(SHARE_MEMBER.into()),
        max_wait_ms: 10,
        max_records: 10,
        batch_size: 10,
        topics: vec![m::share_fetch::FetchTopic { topic_id, partitions: vec![Default::default()] }],
        ..Default::default()
    }
}
