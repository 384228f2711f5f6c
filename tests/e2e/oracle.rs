//! Differences that `scripts/oracle` has found. The expected answers are those of Apache Kafka 4.4.0.

use std::time::Duration;

use anyhow::{Result, ensure};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_model::TopicId;
use semel_tests::node::Dev;
use semel_tests::typed::{Client, is_early};
use semel_tests::wait;
use semel_tests::wire::Conn;

const LIMIT: Duration = Duration::from_secs(30);

/// A node with the topic `t`.
fn started() -> Result<(Dev, Client)> {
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
    let partitions = vec![m::list_offsets::ListOffsetsPartition {
        partition_index: 0,
        current_leader_epoch: -1,
        timestamp: -2,
    }];
    let topics = vec![m::list_offsets::ListOffsetsTopic { name: "t".into(), partitions }];
    let listed = client.ask(7, m::ListOffsetsRequest { replica_id: -1, topics, ..Default::default() })?;
    let start = &listed.topics[0].partitions[0];
    ensure!((start.error_code, start.offset, start.leader_epoch) == (E::None, 0, 0), "{start:?}");
    node.stop()
}

#[test]
fn transactional_ids_are_not_empty_and_are_listed_by_re2() -> Result<()> {
    let (mut node, mut client) = started()?;
    let producer = client.init_transactions("pay.1")?;
    client.init_transactions("pay.١")?;
    let ended = wait::until("the coordinator of the empty id", LIMIT, || {
        let (code, _) = client.end(3, "", producer, true)?;
        Ok((!is_early(code)).then_some(code))
    })?;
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
        let partitions = vec![m::offset_commit::OffsetCommitRequestPartition {
            committed_metadata: Some(metadata.into()),
            ..Default::default()
        }];
        let request = m::OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: generation,
            topics: vec![m::offset_commit::OffsetCommitRequestTopic {
                name: "t".into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        wait::until("the group's coordinator", LIMIT, || {
            let code = client.ask(8, request.clone())?.topics[0].partitions[0].error_code;
            Ok((!is_early(code)).then_some(code))
        })
    };
    ensure!(commit(1, String::new())? == E::IllegalGeneration);
    ensure!(commit(-1, "é".repeat(4096))? == E::None);
    ensure!(commit(-1, "é".repeat(4097))? == E::OffsetMetadataTooLarge);
    ensure!(commit(1, String::new())? == E::UnknownMemberId);
    node.stop()
}
