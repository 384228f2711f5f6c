//! Edge cases of consumer and share groups that `scripts/oracle` has found. The expected responses are those of Apache Kafka 4.4.0.

use std::time::Duration;

use anyhow::{Context as _, Result};
use semel_kafka_wire::messages::share_fetch::{FetchPartition, FetchTopic};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::node::Dev;
use semel_tests::typed::{Client, once_loaded};
use semel_tests::wire::{self, Conn};
use semel_tests::{clock, wait};

use crate::oracle::{classic_join, started};
use crate::shares::{ACCEPT, GROUP, Worker, write};

/// A node with the topics `t` and `u` of two partitions, and a loaded coordinator for the group `g`.
fn with_two_topics() -> Result<(Dev, Client)> {
    let node =
        Dev::set(&["group.consumer.assignment.interval.ms=0", "group.consumer.assignors=range,uniform"])?;
    let (mut conn, mut client) = (Conn::open(node.kafka())?, Client::open(node.kafka())?);
    for topic in ["t", "u"] {
        conn.create_topic(topic, 2, &[])?;
        conn.await_topic(topic, 2)?;
    }
    client.find_group("g")?;
    once_loaded(|| Ok(client.ask(1, heartbeat("nobody", -1, &[]))?.error_code))?;
    Ok((node, client))
}

fn heartbeat(member: &str, member_epoch: i32, topics: &[&str]) -> m::ConsumerGroupHeartbeatRequest {
    m::ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        rebalance_timeout_ms: 45_000,
        subscribed_topic_names: Some(topics.iter().map(|&name| name.into()).collect()),
        topic_partitions: (member_epoch == 0).then(Vec::new),
        ..Default::default()
    }
}

/// Returns the member epoch, and the number of partitions if the response has an assignment.
fn send(client: &mut Client, request: m::ConsumerGroupHeartbeatRequest) -> Result<(i32, Option<usize>)> {
    let response = client.ask(1, request)?;
    assert_eq!(response.error_code, E::None);
    let count =
        response.assignment.map(|all| all.topic_partitions.iter().map(|one| one.partitions.len()).sum());
    Ok((response.member_epoch, count))
}

#[test]
fn the_group_epoch_rises_only_when_the_assignment_can_change() -> Result<()> {
    let (mut node, mut client) = with_two_topics()?;
    assert_eq!(send(&mut client, heartbeat("a", 0, &[]))?.0, 1);
    assert_eq!(send(&mut client, heartbeat("b", 0, &["t"]))?.0, 2);
    for (assignor, expected) in [("range", 2), ("uniform", 3)] {
        let request = m::ConsumerGroupHeartbeatRequest {
            server_assignor: Some(assignor.into()),
            ..heartbeat("b", 2, &["t"])
        };
        assert_eq!(send(&mut client, request)?.0, expected, "{assignor}");
    }
    // The subscribed topics change as `b` leaves. New metadata makes the group compare them again.
    send(&mut client, heartbeat("b", -1, &[]))?;
    Conn::open(node.kafka())?.create_topic("unrelated", 1, &[])?;
    assert_eq!(send(&mut client, heartbeat("a", 1, &[]))?.0, 4);
    send(&mut client, heartbeat("a", -1, &[]))?;
    let request = m::ConsumerGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    let group = client.ask(1, request)?.groups.remove(0);
    assert_eq!((group.group_epoch, group.assignment_epoch), (5, 5));
    assert_eq!(send(&mut client, heartbeat("c", 0, &[]))?.0, 5);
    node.stop()
}

#[test]
fn unsubscribing_extends_a_revocation() -> Result<()> {
    let (mut node, mut client) = with_two_topics()?;
    assert_eq!(send(&mut client, heartbeat("a", 0, &["t", "u"]))?, (2, Some(4)));
    assert_eq!(send(&mut client, heartbeat("a", 2, &["t"]))?, (2, Some(2)));
    assert_eq!(send(&mut client, heartbeat("a", 2, &[]))?, (2, Some(0)));
    assert_eq!(send(&mut client, heartbeat("b", 0, &["t", "u"]))?, (5, Some(0)), "`a` has not confirmed yet");
    node.stop()
}

#[test]
fn a_static_member_changes_its_protocol_without_a_rebalance() -> Result<()> {
    let (mut node, mut client) = with_two_topics()?;
    let describe = |client: &mut Client| -> Result<_> {
        let request = m::DescribeGroupsRequest { groups: vec!["g".into()], ..Default::default() };
        let mut group = client.ask(5, request)?.groups.remove(0);
        Ok((group.group_state, group.members.pop().context("no member")?.member_assignment))
    };
    let join = |id| m::JoinGroupRequest { group_instance_id: Some("i".into()), ..classic_join(id) };
    let mut joined = m::JoinGroupResponse::default();
    for member in ["a", "b"] {
        let request = m::ConsumerGroupHeartbeatRequest {
            instance_id: Some("i".into()),
            ..heartbeat(member, 0, &["t"])
        };
        assert_eq!(send(&mut client, request)?, (2, Some(2)));
        joined = client.ask(9, join("".into()))?;
        assert_eq!((joined.error_code, joined.generation_id, &*joined.leader), (E::None, 2, ""));
    }
    let (state, assignment) = describe(&mut client)?;
    assert!(state == "Stable" && !assignment.is_empty(), "{state}");

    // The leader's second join starts a rebalance, during which the previous assignment is still reported.
    assert_eq!(client.ask(9, join(joined.member_id))?.generation_id, 3);
    assert_eq!(describe(&mut client)?, ("CompletingRebalance".into(), assignment));
    assert_eq!(client.ask(9, join("".into()))?.generation_id, 4);
    assert!(describe(&mut client)?.1.is_empty(), "generation 3 had no assignment");
    node.stop()
}

#[test]
fn a_share_fetch_lists_new_and_failed_partitions() -> Result<()> {
    const UNKNOWN: E = E::UnknownTopicOrPartition;
    let (mut node, mut client) = with_two_topics()?;
    client.set_configs(32, GROUP, &[("share.auto.offset.reset", "earliest")])?;
    let mut worker = Worker::join("a", node.kafka())?;
    write(&mut client, 1)?;
    assert_eq!(worker.take(1)?, [(0, 1)]);
    assert_eq!(worker.say(&[(1, ACCEPT)])?, E::InvalidRequest);
    assert_eq!(worker.say(&[(0, ACCEPT)])?, E::None);
    assert_eq!(worker.say(&[(1, ACCEPT)])?, E::InvalidRecordState);
    // Kafka registers the topic in the background.
    let offsets = wait::until("the offsets", wire::LIMIT, || Ok(share_offsets(&mut client).ok()))?;
    assert_eq!(offsets[1..], [(-1, -1)]);

    let topic_id = client.topic_id("t")?;
    let mut fetch = |share_session_epoch, partitions: &[i32], max_bytes| -> Result<Vec<_>> {
        let partitions = partitions
            .iter()
            .map(|&partition_index| FetchPartition { partition_index, ..Default::default() });
        let request = m::ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some("b".into()),
            share_session_epoch,
            max_wait_ms: 100,
            min_bytes: 1,
            max_bytes,
            max_records: 1,
            batch_size: 500,
            topics: vec![FetchTopic { topic_id, partitions: partitions.collect() }],
            ..Default::default()
        };
        let listed = client.ask(2, request)?.responses.into_iter().flat_map(|topic| topic.partitions);
        let mut listed: Vec<_> =
            listed.map(|one| (one.partition_index, one.error_code, one.acquired_records.len())).collect();
        listed.sort_by_key(|one| one.0);
        Ok(listed)
    };
    assert_eq!(fetch(0, &[], 1000)?, []);
    assert_eq!(fetch(1, &[0], 1000)?, [(0, E::None, 0)]);
    let began = clock::now();
    assert_eq!(fetch(2, &[0, 9], 1000)?, [(9, UNKNOWN, 0)]);
    assert!(began.elapsed() >= Duration::from_millis(90), "the fetch did not wait for partition 0");
    write(&mut Client::open(node.kafka())?, 1)?;
    assert_eq!(fetch(0, &[0, 9], 0)?, [(9, UNKNOWN, 0)]);
    let full = wait::until("the record", wire::LIMIT, || {
        Ok(Some(fetch(0, &[0, 9], 1000)?).filter(|all| all[0].2 > 0))
    })?;
    assert_eq!(full, [(0, E::None, 1), (9, UNKNOWN, 0)]);

    let partitions = vec![m::share_acknowledge::AcknowledgePartition::default()];
    let nothing = m::ShareAcknowledgeRequest {
        group_id: Some(GROUP.into()),
        member_id: Some("b".into()),
        share_session_epoch: 1,
        topics: vec![m::share_acknowledge::AcknowledgeTopic { topic_id, partitions }],
        ..Default::default()
    };
    let response = client.ask(2, nothing)?;
    assert_eq!((response.error_code, response.responses.len()), (E::None, 0));
    node.stop()
}

#[test]
fn a_share_group_past_the_log_end_has_a_negative_lag() -> Result<()> {
    use m::alter_share_group_offsets as alter;
    let (mut node, mut client) = started()?;
    client.find_group(GROUP)?;
    let partitions =
        vec![alter::AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 5 }];
    let topics = vec![alter::AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions }];
    let request = m::AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics };
    assert_eq!(once_loaded(|| Ok(client.ask(0, request.clone())?.error_code))?, E::None);
    assert_eq!(share_offsets(&mut client)?, [(5, -5)]);
    node.stop()
}

/// The start offset and the lag in each listed partition of the group's only topic.
fn share_offsets(client: &mut Client) -> Result<Vec<(i64, i64)>> {
    use m::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup as Group;
    let groups = vec![Group { group_id: GROUP.into(), topics: None }];
    let mut group = client.ask(1, m::DescribeShareGroupOffsetsRequest { groups })?.groups.remove(0);
    let mut partitions = group.topics.pop().context("no topic")?.partitions;
    partitions.sort_by_key(|one| one.partition_index);
    Ok(partitions.iter().map(|one| (one.start_offset, one.lag)).collect())
}
