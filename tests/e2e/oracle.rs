//! Differences that `scripts/oracle` has found. The expected answers are those of Apache Kafka 4.4.0.

use std::time::Duration;

use anyhow::{Result, ensure};
use semel_kafka_wire::{ErrorCode as E, KString, messages as m};
use semel_model::TopicId;
use semel_tests::batch::Batch;
use semel_tests::node::Dev;
use semel_tests::typed::{Client, once_loaded};
use semel_tests::wire::Conn;
use semel_tests::{clock, requests, wait};

const LIMIT: Duration = Duration::from_secs(30);

/// A node with the topic `t`.
pub(crate) fn started() -> Result<(Dev, Client)> {
    let node = Dev::start()?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("t", 1, &[])?;
    conn.await_topic("t", 1)?;
    let client = Client::open(node.kafka())?;
    Ok((node, client))
}

#[test]
fn a_topic_that_is_named_unclearly_is_not_deleted() -> Result<()> {
    let (mut node, mut client) = started()?;
    let id = client.topic_id("t")?;
    let by_name = (Some("t"), TopicId::ZERO);
    for named in [
        vec![by_name, by_name],
        vec![by_name, (None, id)],
        vec![(Some("t"), id)],
        vec![(None, TopicId::ZERO)],
    ] {
        let topics = named.iter().map(|&(name, topic_id)| m::delete_topics::DeleteTopicState {
            name: name.map(Into::into),
            topic_id,
        });
        let request =
            m::DeleteTopicsRequest { topics: topics.collect(), timeout_ms: 30_000, ..Default::default() };
        let results = client.ask(6, request)?.responses;
        ensure!(!results.is_empty(), "{named:?}");
        ensure!(results.iter().all(|one| one.error_code == E::InvalidRequest), "{named:?}: {results:?}");
        ensure!(client.topic_id("t")? == id, "{named:?}");
    }
    node.stop()
}

#[test]
fn impossible_names_cursors_and_epochs_are_refused() -> Result<()> {
    let (mut node, mut client) = started()?;
    for (topic_name, partition_index) in [("a", 0), ("t", -1)] {
        let request = m::DescribeTopicPartitionsRequest {
            topics: vec![m::describe_topic_partitions::TopicRequest { name: "t".into() }],
            cursor: Some(m::describe_topic_partitions::Cursor {
                topic_name: topic_name.into(),
                partition_index,
            }),
            ..Default::default()
        };
        ensure!(client.ask(0, request)?.topics[0].error_code == E::InvalidRequest, "{topic_name}");
    }

    let topics =
        vec![m::describe_producers::TopicRequest { name: "no name".into(), partition_indexes: vec![0] }];
    let described = client.ask(0, m::DescribeProducersRequest { topics })?;
    ensure!(described.topics[0].partitions[0].error_code == E::InvalidTopicException);

    let resources = vec![m::describe_configs::DescribeConfigsResource {
        resource_type: 2,
        resource_name: "no name".into(),
        ..Default::default()
    }];
    let described = client.ask(4, m::DescribeConfigsRequest { resources, ..Default::default() })?;
    ensure!(described.results[0].error_code == E::InvalidTopicException);

    let resources =
        vec![m::incremental_alter_configs::AlterConfigsResource { resource_type: 2, ..Default::default() }];
    let altered = client.ask(1, m::IncrementalAlterConfigsRequest { resources, validate_only: false })?;
    ensure!(altered.responses[0].error_code == E::InvalidRequest);

    let partitions = vec![m::list_offsets::ListOffsetsPartition {
        partition_index: 0,
        current_leader_epoch: -2,
        timestamp: -1,
    }];
    let topics = vec![m::list_offsets::ListOffsetsTopic { name: "t".into(), partitions }];
    let listed = client.ask(7, m::ListOffsetsRequest { replica_id: -1, topics, ..Default::default() })?;
    ensure!(listed.topics[0].partitions[0].error_code == E::FencedLeaderEpoch);
    node.stop()
}

#[test]
fn an_unknown_topic_id_has_no_name() -> Result<()> {
    let (mut node, mut client) = started()?;
    let topics =
        vec![m::metadata::MetadataRequestTopic { topic_id: TopicId::from_bytes([9; 16]), name: None }];
    let answer = client.ask(12, m::MetadataRequest { topics: Some(topics), ..Default::default() })?;
    let topic = &answer.topics[0];
    ensure!(topic.error_code == E::UnknownTopicId && topic.name.is_none(), "{topic:?}");
    node.stop()
}

#[test]
fn the_start_of_an_empty_log_has_its_leaders_epoch() -> Result<()> {
    let (mut node, mut client) = started()?;
    let listed = client.ask(7, requests::list_offsets("t", 0, -2))?;
    let start = &listed.topics[0].partitions[0];
    ensure!((start.error_code, start.offset, start.leader_epoch) == (E::None, 0, 0), "{start:?}");
    node.stop()
}

#[test]
fn transactional_ids_are_not_empty_and_are_listed_by_re2() -> Result<()> {
    let (mut node, mut client) = started()?;
    let producer = client.init_transactions("pay.1")?;
    client.init_transactions("pay.١")?;
    let ended = once_loaded(|| Ok(client.end(3, "", producer, true)?.0))?;
    ensure!(ended == E::InvalidRequest, "{ended:?}");

    let mut list = |pattern: &str| {
        let transactional_id_pattern = Some(pattern.into());
        client.ask(2, m::ListTransactionsRequest { transactional_id_pattern, ..Default::default() })
    };
    let listed = list(r"\Qpay.\E\d")?.transaction_states;
    ensure!(listed.len() == 1 && listed[0].transactional_id == "pay.1", "{listed:?}");
    ensure!(list("a)(b")?.error_code == E::InvalidRegularExpression);
    node.stop()
}

#[test]
fn offsets_alone_make_a_group_and_their_metadata_is_counted_in_characters() -> Result<()> {
    let (mut node, mut client) = started()?;
    client.find_group("g")?;
    let mut commit = |generation: i32, metadata: String| {
        let request = m::OffsetCommitRequest {
            generation_id_or_member_epoch: generation,
            ..requests::offset_commit("g", "t", 0, &metadata)
        };
        once_loaded(|| Ok(client.ask(8, request.clone())?.topics[0].partitions[0].error_code))
    };
    ensure!(commit(1, String::new())? == E::IllegalGeneration);
    ensure!(commit(-1, "é".repeat(4096))? == E::None);
    ensure!(commit(-1, "é".repeat(4097))? == E::OffsetMetadataTooLarge);
    ensure!(commit(1, String::new())? == E::UnknownMemberId);
    node.stop()
}

#[test]
fn a_topic_that_metadata_names_twice_is_created_and_kafkas_metadata_log_never() -> Result<()> {
    const RESERVED: &str = "__cluster_metadata";
    let (mut node, mut client) = started()?;
    let topics = ["new", "new", RESERVED]
        .map(|name| m::metadata::MetadataRequestTopic { name: Some(name.into()), ..Default::default() });
    let request = m::MetadataRequest {
        topics: Some(topics.into()),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    client.ask(12, request.clone())?;
    let codes: Vec<_> = client.ask(12, request)?.topics.iter().map(|topic| topic.error_code).collect();
    ensure!(codes == [E::None, E::UnknownTopicOrPartition], "{codes:?}");

    let topics = vec![requests::new_topic(RESERVED, 1, 1)];
    let created = client.ask(7, m::CreateTopicsRequest { topics, ..Default::default() })?;
    ensure!(created.topics[0].error_code == E::InvalidRequest, "{created:?}");

    let topics = vec![m::delete_topics::DeleteTopicState { name: Some("".into()), topic_id: TopicId::ZERO }];
    let deleted =
        client.ask(6, m::DeleteTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() })?;
    ensure!(deleted.responses[0].name.as_deref() == Some(""), "{deleted:?}");
    node.stop()
}

#[test]
fn impossible_batches_and_markers_are_not_appended() -> Result<()> {
    let (mut node, mut client) = started()?;
    let mut batch = Batch::of(clock::unix_ms(), &[(None, Some(&b"v"[..]))]).encode();
    batch[..8].copy_from_slice(&7_i64.to_be_bytes());
    let produced = client.ask(9, requests::produce("t", 0, batch))?;
    ensure!(produced.responses[0].partition_responses[0].error_code == E::InvalidRecord, "{produced:?}");

    let markers = vec![m::write_txn_markers::WritableTxnMarker {
        producer_id: 7,
        producer_epoch: -1,
        topics: vec![m::write_txn_markers::WritableTxnMarkerTopic {
            name: "t".into(),
            partition_indexes: vec![0],
        }],
        ..Default::default()
    }];
    let written = client.ask(1, m::WriteTxnMarkersRequest { markers })?;
    ensure!(written.markers[0].topics[0].partitions[0].error_code == E::InvalidProducerEpoch, "{written:?}");
    ensure!(client.latest("t", 0, 0)? == 0);
    node.stop()
}

#[test]
fn a_byte_rate_fits_a_long_and_a_groups_settings_need_its_name() -> Result<()> {
    use m::alter_client_quotas::{EntityData, EntryData, OpData};
    let (mut node, mut client) = started()?;
    for (value, expected) in [(1e19, E::InvalidRequest), (9e18, E::None)] {
        let entries = vec![EntryData {
            entity: vec![EntityData { entity_type: "user".into(), entity_name: Some("u".into()) }],
            ops: vec![OpData { key: "producer_byte_rate".into(), value, remove: false }],
        }];
        let altered = client.ask(1, m::AlterClientQuotasRequest { entries, validate_only: false })?;
        ensure!(altered.entries[0].error_code == expected, "{value}: {altered:?}");
    }
    let resources =
        vec![m::describe_configs::DescribeConfigsResource { resource_type: 32, ..Default::default() }];
    let described = client.ask(4, m::DescribeConfigsRequest { resources, ..Default::default() })?;
    ensure!(described.results[0].error_code == E::InvalidRequest);
    node.stop()
}

#[test]
fn a_share_offset_that_was_set_in_an_empty_partition_reads_back() -> Result<()> {
    use m::alter_share_group_offsets as alter;
    use m::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup as Group;
    let (mut node, mut client) = started()?;
    client.find_group("g")?;
    for start_offset in [0, 5] {
        let partitions =
            vec![alter::AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset }];
        let topics = vec![alter::AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions }];
        let request = m::AlterShareGroupOffsetsRequest { group_id: "g".into(), topics };
        ensure!(once_loaded(|| Ok(client.ask(0, request.clone())?.error_code))? == E::None);
        let groups = vec![Group { group_id: "g".into(), topics: None }];
        let described = client.ask(1, m::DescribeShareGroupOffsetsRequest { groups })?;
        ensure!(described.groups[0].topics[0].partitions[0].start_offset == start_offset, "{described:?}");
    }
    let listed = client
        .ask(4, m::ListGroupsRequest { states_filter: vec![" EMPTY ".into()], ..Default::default() })?;
    ensure!(listed.groups.len() == 1, "{listed:?}");
    node.stop()
}

#[test]
fn what_does_not_exist_is_described_and_not_made() -> Result<()> {
    let (mut node, mut client) = started()?;
    for (entity_type, expected) in [("group", E::UnsupportedVersion), ("", E::InvalidRequest)] {
        let components = vec![m::describe_client_quotas::ComponentData {
            entity_type: entity_type.into(),
            match_type: 2,
            r#match: None,
        }];
        let described = client.ask(1, m::DescribeClientQuotasRequest { components, strict: false })?;
        ensure!(described.error_code == expected, "{entity_type}: {described:?}");
    }

    client.find_group("g")?;
    let nothing = m::AlterShareGroupOffsetsRequest { group_id: "g".into(), topics: Vec::new() };
    ensure!(once_loaded(|| Ok(client.ask(0, nothing.clone())?.error_code))? == E::None);
    ensure!(client.ask(5, m::ListGroupsRequest::default())?.groups.is_empty());

    let request = m::DescribeGroupsRequest { groups: vec!["g".into()], include_authorized_operations: true };
    let group = client.ask(5, request)?.groups.remove(0);
    ensure!(group.group_state == "Dead" && group.authorized_operations > 0, "{group:?}");
    node.stop()
}

#[test]
fn a_streams_member_reports_all_kinds_of_tasks_or_none() -> Result<()> {
    let (mut node, mut client) = started()?;
    client.find_group("g")?;
    for (warmup_tasks, expected) in [(None, E::InvalidRequest), (Some(Vec::new()), E::GroupIdNotFound)] {
        let request = m::StreamsGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            member_epoch: 1,
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks,
            ..Default::default()
        };
        ensure!(once_loaded(|| Ok(client.ask(0, request.clone())?.error_code))? == expected);
    }
    node.stop()
}

#[test]
fn a_classic_member_is_known_as_in_kafka() -> Result<()> {
    let (mut node, mut client) = started()?;
    client.find_group("g")?;
    let member_id = classic_member_id(&mut client)?;
    let leaving =
        m::leave_group::MemberIdentity { member_id, group_instance_id: Some("i".into()), reason: None };
    let request = m::LeaveGroupRequest { group_id: "g".into(), members: vec![leaving], ..Default::default() };
    ensure!(client.ask(5, request)?.members[0].error_code == E::None, "one that has not joined yet");

    let request = requests::join_consumer_group("g", "new", "t", 45_000);
    ensure!(client.ask(1, request)?.error_code == E::None);
    let member_id = classic_member_id(&mut client)?;
    let generation_id = client.ask(9, classic_join(member_id.clone()))?.generation_id;
    for (instance_id, expected) in [(None, E::None), (Some("i"), E::UnknownMemberId)] {
        let request = m::HeartbeatRequest {
            group_id: "g".into(),
            generation_id,
            member_id: member_id.clone(),
            group_instance_id: instance_id.map(Into::into),
        };
        ensure!(client.ask(4, request)?.error_code == expected, "{instance_id:?}");
    }
    let groups = vec![m::offset_fetch::OffsetFetchRequestGroup {
        group_id: "g".into(),
        member_id: Some(member_id),
        member_epoch: generation_id + 1,
        topics: None,
    }];
    let fetched = client.ask(9, m::OffsetFetchRequest { groups, ..Default::default() })?;
    ensure!(fetched.groups[0].error_code == E::IllegalGeneration, "{fetched:?}");
    node.stop()
}

/// To the group `g`, with a subscription to `t`.
pub(crate) fn classic_join(member_id: KString) -> m::JoinGroupRequest {
    const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff";
    m::JoinGroupRequest {
        rebalance_timeout_ms: 45_000,
        member_id,
        ..requests::join_group("g", 45_000, SUBSCRIPTION.into())
    }
}

fn classic_member_id(client: &mut Client) -> Result<KString> {
    wait::until("a member id", LIMIT, || {
        let joined = client.ask(9, classic_join(KString::default()))?;
        Ok((joined.error_code == E::MemberIdRequired).then_some(joined.member_id))
    })
}
