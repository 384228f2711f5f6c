//! Consumer groups at the level of single requests: members that vanish or come back, offsets and who may commit them,
//! each version of the requests. Most tests are faults that somebody met elsewhere; the answers are those of a real Apache
//! Kafka 4.4, on which the same tests run (`scripts/test peer`).

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{ApiKey, ApiRequest, ErrorCode as E, messages as m, support};
use semel_model::TopicId;
use semel_tests::batch::Producer;
use semel_tests::node::{Dev, Kind};
use semel_tests::typed::{Client, is_early, once_loaded};
use semel_tests::wire::{self, Conn};
use semel_tests::{clock, requests, wait};

fn node(topic: &str, partitions: i32) -> Result<(Dev, Client)> {
    let node = Dev::set(&["group.initial.rebalance.delay.ms=0"])?;
    Conn::open(node.kafka())?.create_topic(topic, partitions, &[])?;
    let mut client = Client::open(node.kafka())?;
    // Kafka makes the coordinators' topics when somebody looks for a coordinator, and not before.
    for key_type in [0, 1] {
        let request = m::FindCoordinatorRequest { key: topic.into(), key_type, ..Default::default() };
        once_loaded(|| Ok(client.ask(3, request.clone())?.error_code))?;
    }
    Ok((node, client))
}

/// A member of a classic group, as it knows itself.
#[derive(Clone, Debug, Default)]
struct Member {
    group: &'static str,
    id: String,
    instance: Option<&'static str>,
    generation: i32,
    rebalance_timeout_ms: i32,
}

impl Member {
    fn of(group: &'static str) -> Self {
        Self { group, rebalance_timeout_ms: 10_000, ..Self::default() }
    }

    fn join_request(&self) -> m::JoinGroupRequest {
        m::JoinGroupRequest {
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            member_id: self.id.as_str().into(),
            group_instance_id: self.instance.map(Into::into),
            ..requests::join_group(self.group, 10_000, vec![0, 1].into())
        }
    }

    /// Joins, with an id from the coordinator first (KIP-394), as clients do.
    fn join(&mut self, client: &mut Client) -> Result<m::JoinGroupResponse> {
        let answer = wait::until("a place in the group", wire::LIMIT, || {
            let answer = client.ask(7, self.join_request())?;
            if answer.error_code == E::MemberIdRequired {
                self.id = answer.member_id.to_string();
                return Ok(None);
            }
            Ok((!is_early(answer.error_code)).then_some(answer))
        })?;
        self.learn(&answer);
        Ok(answer)
    }

    fn learn(&mut self, answer: &m::JoinGroupResponse) {
        if answer.error_code == E::None {
            (self.id, self.generation) = (answer.member_id.to_string(), answer.generation_id);
        }
    }

    fn sync_request(&self, assigned: &[&str]) -> m::SyncGroupRequest {
        m::SyncGroupRequest {
            group_id: self.group.into(),
            generation_id: self.generation,
            member_id: self.id.as_str().into(),
            group_instance_id: self.instance.map(Into::into),
            protocol_type: Some("consumer".into()),
            protocol_name: Some("range".into()),
            assignments: assigned
                .iter()
                .map(|id| m::sync_group::SyncGroupRequestAssignment {
                    member_id: (*id).into(),
                    assignment: vec![9].into(),
                })
                .collect(),
        }
    }

    fn heartbeat_request(&self) -> m::HeartbeatRequest {
        m::HeartbeatRequest {
            group_id: self.group.into(),
            generation_id: self.generation,
            member_id: self.id.as_str().into(),
            group_instance_id: self.instance.map(Into::into),
        }
    }

    fn heartbeat(&self, client: &mut Client) -> Result<E> {
        Ok(client.ask(4, self.heartbeat_request())?.error_code)
    }
}

/// State and number of members.
fn describe(client: &mut Client, group: &str) -> Result<(String, usize)> {
    let request = m::DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
    let answer = client.ask(5, request)?;
    let group = answer.groups.first().context("a group")?;
    ensure!(group.error_code == E::None, "{:?}", group.error_code);
    Ok((group.group_state.to_string(), group.members.len()))
}

/// An old member of a group committed through its producer: the new owner's progress went back.
#[test]
fn offsets_of_a_replaced_member_are_refused() -> Result<()> {
    let (mut node, mut client) = node("replaced", 1)?;
    let mut member = Member { instance: Some("i1"), ..Member::of("replaced") };
    ensure!(member.join(&mut client)?.error_code == E::None);
    ensure!(client.ask(5, member.sync_request(&[&member.id]))?.error_code == E::None);
    let producer = client.init_transactions("replaced")?;
    let added = client.ask(3, requests::add_offsets_to_txn("replaced", producer, "replaced"))?;
    ensure!(added.error_code == E::None, "{:?}", added.error_code);
    for (generation, id, instance, expected) in [
        (member.generation, &*member.id, Some("i1"), E::None),
        (member.generation - 1, &*member.id, Some("i1"), E::IllegalGeneration),
        (member.generation + 1, &*member.id, Some("i1"), E::IllegalGeneration),
        (member.generation, "unknown", None, E::UnknownMemberId),
        (member.generation, "unknown", Some("i1"), E::FencedInstanceId),
        (-1, "", None, E::None),
    ] {
        let code = commit_in(&mut client, producer, "replaced", generation, id, instance)?;
        ensure!(code == expected, "generation {generation}, {id:?}, {instance:?}: {code:?}");
    }
    ensure!(client.end(3, "replaced", producer, false)?.0 == E::None);
    let offset = wait::until("the abort", wire::LIMIT, || {
        let (code, offset) = fetch_offset(&mut client, 7, "replaced", "replaced", TopicId::ZERO, true)?;
        Ok((code != E::UnstableOffsetCommit).then_some(offset))
    })?;
    ensure!(offset == -1, "{offset}");
    node.stop()
}

pub(crate) fn commit_in(
    client: &mut Client,
    producer: Producer,
    group: &'static str,
    generation: i32,
    member: &str,
    instance: Option<&'static str>,
) -> Result<E> {
    let request = m::TxnOffsetCommitRequest {
        generation_id_or_member_epoch: generation,
        member_id: member.into(),
        group_instance_id: instance.map(Into::into),
        ..requests::txn_offset_commit(group, producer, group, group, 5, "")
    };
    let answer = client.ask(3, request)?;
    let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
    Ok(partition.context("a partition")?.error_code)
}

/// The group stood still for ever when its leader fell silent between JoinGroup and SyncGroup.
#[test]
fn a_leader_that_falls_silent_is_replaced() -> Result<()> {
    const TIMEOUT: Duration = Duration::from_secs(4);
    let (mut node, mut first) = node("silent", 1)?;
    let mut second = Client::open(node.kafka())?;
    let member = || Member { rebalance_timeout_ms: TIMEOUT.as_millis() as i32, ..Member::of("silent") };
    let (mut leader, mut follower) = (member(), member());
    ensure!(leader.join(&mut first)?.error_code == E::None);
    ensure!(first.ask(5, leader.sync_request(&[&leader.id]))?.error_code == E::None);
    let wants_id = second.ask(7, follower.join_request())?;
    follower.id = wants_id.member_id.to_string();
    second.send(7, follower.join_request())?;
    wait::until("the rebalance", wire::LIMIT, || {
        Ok((leader.heartbeat(&mut first)? == E::RebalanceInProgress).then_some(()))
    })?;
    let led = leader.join(&mut first)?;
    let followed = second.receive::<m::JoinGroupRequest>(7)?;
    follower.learn(&followed);
    ensure!(led.generation_id == 2 && followed.generation_id == 2 && *led.leader == *leader.id);
    // The leader's connection stays open and nothing comes.
    let since = clock::now();
    let synced = second.ask(5, follower.sync_request(&[]))?;
    ensure!(synced.error_code == E::RebalanceInProgress, "{:?}", synced.error_code);
    ensure!(since.elapsed() < TIMEOUT * 3, "{:?}", since.elapsed());
    let alone = follower.join(&mut second)?;
    ensure!(alone.error_code == E::None && alone.generation_id == 3 && alone.members.len() == 1, "{alone:?}");
    ensure!(second.ask(5, follower.sync_request(&[&follower.id]))?.error_code == E::None);
    ensure!(describe(&mut second, "silent")? == ("Stable".to_owned(), 1));
    node.stop()
}

/// Each try of a short-lived client left a member behind, for which the next rebalance waited.
#[test]
fn who_asks_to_join_and_goes_away_leaves_nothing() -> Result<()> {
    let (mut node, mut client) = node("brief", 1)?;
    let mut member = Member::of("brief");
    ensure!(member.join(&mut client)?.error_code == E::None);
    ensure!(client.ask(5, member.sync_request(&[&member.id]))?.error_code == E::None);
    for _ in 0..20 {
        let answer = Client::open(node.kafka())?.ask(7, Member::of("brief").join_request())?;
        ensure!(answer.error_code == E::MemberIdRequired && !answer.member_id.is_empty(), "{answer:?}");
    }
    ensure!(member.heartbeat(&mut client)? == E::None);
    ensure!(describe(&mut client, "brief")? == ("Stable".to_owned(), 1));
    let never_given = Member { id: "never-given".to_owned(), ..Member::of("brief") };
    ensure!(client.ask(7, never_given.join_request())?.error_code == E::UnknownMemberId);
    node.stop()
}

/// By name up to version 9, by id from there on.
fn commit(
    client: &mut Client,
    version: i16,
    group: &str,
    topic: &str,
    id: TopicId,
    offset: i64,
) -> Result<E> {
    let request = m::OffsetCommitRequest {
        group_id: group.into(),
        topics: vec![m::offset_commit::OffsetCommitRequestTopic {
            name: topic.into(),
            topic_id: id,
            partitions: vec![m::offset_commit::OffsetCommitRequestPartition {
                committed_offset: offset,
                ..Default::default()
            }],
        }],
        ..Default::default()
    };
    wait::until("a coordinator", wire::LIMIT, || {
        let answer = client.ask(version, request.clone())?;
        let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
        let code = partition.context("a partition")?.error_code;
        Ok((!is_early(code)).then_some(code))
    })
}

/// The error of the answer or the partition, and the offset.
pub(crate) fn fetch_offset(
    client: &mut Client,
    version: i16,
    group: &str,
    topic: &str,
    id: TopicId,
    require_stable: bool,
) -> Result<(E, i64)> {
    use m::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics};
    let mut request =
        m::OffsetFetchRequest { require_stable: require_stable && version >= 7, ..Default::default() };
    if version < 8 {
        request.group_id = group.into();
        request.topics =
            Some(vec![OffsetFetchRequestTopic { name: topic.into(), partition_indexes: vec![0] }]);
    } else {
        let topics =
            vec![OffsetFetchRequestTopics { name: topic.into(), topic_id: id, partition_indexes: vec![0] }];
        request.groups = vec![OffsetFetchRequestGroup {
            group_id: group.into(),
            topics: Some(topics),
            ..Default::default()
        }];
    }
    let answer = client.ask(version, request)?;
    if version < 8 {
        let topic = answer.topics.first().context("a topic")?;
        let partition = topic.partitions.first().context("a partition")?;
        return Ok((first(answer.error_code, partition.error_code), partition.committed_offset));
    }
    let group = answer.groups.first().context("a group")?;
    let partition = group.topics.first().and_then(|topic| topic.partitions.first()).context("a partition")?;
    Ok((first(group.error_code, partition.error_code), partition.committed_offset))
}

fn first(whole: E, part: E) -> E {
    if whole == E::None { part } else { whole }
}

fn topic_id(client: &mut Client, topic: &str) -> Result<TopicId> {
    let topics = vec![m::metadata::MetadataRequestTopic { name: Some(topic.into()), ..Default::default() }];
    let answer = client.ask(12, m::MetadataRequest { topics: Some(topics), ..Default::default() })?;
    Ok(answer.topics.first().context("a topic")?.topic_id)
}

/// Whatever version a client speaks, it finds what another committed.
#[test]
fn each_version_commits_and_fetches() -> Result<()> {
    let (mut node, mut client) = node("versions", 1)?;
    let id = topic_id(&mut client, "versions")?;
    let versions = |key| support(key).map(|support| support.min..=support.stable_max).context("an API");
    for (number, version) in (100..).zip(versions(m::OffsetCommitRequest::KEY)?) {
        let code = commit(&mut client, version, "versions", "versions", id, number)?;
        ensure!(code == E::None, "OffsetCommit v{version}: {code:?}");
        for version in versions(m::OffsetFetchRequest::KEY)? {
            let fetched = fetch_offset(&mut client, version, "versions", "versions", id, false)?;
            ensure!(fetched == (E::None, number), "OffsetFetch v{version}: {fetched:?}");
        }
    }
    let nobody = TopicId::from_bytes([7; 16]);
    ensure!(commit(&mut client, 9, "versions", "no-such-topic", id, 1)? == E::UnknownTopicOrPartition);
    ensure!(commit(&mut client, 10, "versions", "", nobody, 1)? == E::UnknownTopicId);
    ensure!(fetch_offset(&mut client, 10, "versions", "", nobody, false)? == (E::UnknownTopicId, -1));
    node.stop()
}

/// A group's old offset was applied to a new topic of the same name.
#[test]
fn a_topic_made_again_has_no_offsets() -> Result<()> {
    let (mut node, mut client) = node("again", 1)?;
    ensure!(commit(&mut client, 8, "again", "again", TopicId::ZERO, 3)? == E::None);
    let delete = m::DeleteTopicsRequest {
        topic_names: vec!["again".into()],
        timeout_ms: 10_000,
        ..Default::default()
    };
    client.ask(4, delete)?;
    wait::until("the end of the offset", wire::LIMIT, || {
        let (code, offset) = fetch_offset(&mut client, 7, "again", "again", TopicId::ZERO, false)?;
        Ok((code == E::None && offset == -1).then_some(()))
    })?;
    wait::until("the new topic", wire::LIMIT, || {
        let created = Conn::open(node.kafka())?.create_topic("again", 1, &[]);
        Ok(created.ok())
    })?;
    ensure!(fetch_offset(&mut client, 7, "again", "again", TopicId::ZERO, false)? == (E::None, -1));
    node.stop()
}

/// Requests about many groups, which lie in many shards, are answered whole.
#[test]
fn many_groups_are_asked_about_at_once() -> Result<()> {
    let (mut node, mut client) = node("many", 1)?;
    let names: Vec<String> = (0..30).map(|number| format!("many-{number}")).collect();
    for (offset, name) in (0..).zip(&names) {
        ensure!(commit(&mut client, 8, name, "many", TopicId::ZERO, offset)? == E::None);
    }
    let groups = names.iter().map(|name| m::offset_fetch::OffsetFetchRequestGroup {
        group_id: name.as_str().into(),
        topics: None,
        ..Default::default()
    });
    let request = m::OffsetFetchRequest { groups: groups.collect(), ..Default::default() };
    let answer = client.ask(8, request)?;
    ensure!(answer.groups.len() == names.len());
    for (offset, group) in (0..).zip(&answer.groups) {
        let found = group.topics.first().and_then(|topic| topic.partitions.first()).context("a partition")?;
        ensure!(*group.group_id == format!("many-{offset}") && found.committed_offset == offset, "{group:?}");
    }
    let listed = client.ask(4, m::ListGroupsRequest::default())?;
    ensure!(listed.error_code == E::None && listed.groups.len() == names.len(), "{listed:?}");
    let mut asked: Vec<_> = names.iter().map(|name| name.as_str().into()).collect();
    asked.push("nobody".into());
    let described =
        client.ask(6, m::DescribeGroupsRequest { groups: asked.clone(), ..Default::default() })?;
    ensure!(described.groups.len() == asked.len());
    for group in &described.groups {
        let expected = if *group.group_id == *"nobody" { E::GroupIdNotFound } else { E::None };
        ensure!(group.error_code == expected, "{group:?}");
    }
    let deleted = client.ask(2, m::DeleteGroupsRequest { groups_names: asked })?;
    let failed: Vec<_> = deleted.results.iter().filter(|result| result.error_code != E::None).collect();
    ensure!(failed.len() == 1 && failed[0].error_code == E::GroupIdNotFound, "{failed:?}");
    ensure!(client.ask(4, m::ListGroupsRequest::default())?.groups.is_empty());
    node.stop()
}

/// Any version finds a coordinator; what needs something that isn't there is refused.
#[test]
fn coordinators_are_found() -> Result<()> {
    let (mut node, mut client) = node("found", 1)?;
    let port = i32::from(node.kafka().port());
    let range = support(ApiKey::FindCoordinator).context("an API")?;
    for version in range.min..=range.stable_max {
        for key_type in if version == 0 { 0..1 } else { 0..2 } {
            let several = version >= 4;
            let request = m::FindCoordinatorRequest {
                key: if several { "" } else { "a" }.into(),
                key_type,
                coordinator_keys: if several { vec!["a".into(), "b".into()] } else { Vec::new() },
            };
            let found = wait::until("a coordinator", wire::LIMIT, || {
                let answer = client.ask(version, request.clone())?;
                let found: Vec<_> = if several {
                    answer.coordinators.iter().map(|one| (one.error_code, one.port)).collect()
                } else {
                    vec![(answer.error_code, answer.port)]
                };
                Ok((!found.iter().any(|one| is_early(one.0))).then_some(found))
            })?;
            ensure!(found.iter().all(|one| *one == (E::None, port)), "v{version}: {found:?}");
            ensure!(found.len() == if several { 2 } else { 1 });
        }
    }
    if node.kind() == Kind::Semel {
        // Kafka has share groups.
        let shares = m::FindCoordinatorRequest {
            key_type: 2,
            coordinator_keys: vec!["a".into()],
            ..Default::default()
        };
        let answer = client.ask(range.stable_max, shares)?;
        ensure!(answer.coordinators.first().context("an answer")?.error_code == E::InvalidRequest);
    }
    node.stop()
}

/// Only Semel: to a library that bears it, "all is well" comes late, unless it is in the way; a rebalance is told at once.
#[test]
fn a_heartbeat_waits_for_news() -> Result<()> {
    let (mut node, mut client) = node("t", 1)?;
    if node.kind() == Kind::Kafka {
        return node.stop();
    }
    let (client_software_name, client_software_version) = ("librdkafka".into(), "2".into());
    client.ask(
        3,
        m::ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() },
    )?;
    let mut first = Member::of("held");
    first.join(&mut client)?;
    client.ask(5, first.sync_request(&[&first.id]))?;
    let began = clock::now();
    ensure!(first.heartbeat(&mut client)? == E::None && began.elapsed() > Duration::from_secs(2));

    // Each ends the wait of the one before it; the last is still there when another member comes.
    let began = clock::now();
    (0..5).try_for_each(|_| client.send(4, first.heartbeat_request()))?;
    for _ in 0..4 {
        ensure!(client.receive::<m::HeartbeatRequest>(4)?.error_code == E::None);
    }
    ensure!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    let mut other = Client::open(node.kafka())?;
    other.send(3, Member::of("held").join_request())?;
    ensure!(client.receive::<m::HeartbeatRequest>(4)?.error_code == E::RebalanceInProgress);
    drop(other);
    node.stop()
}
