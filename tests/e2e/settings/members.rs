//! Members of each kind of group, one request at a time.

use anyhow::{Context as _, Result};
use semel_kafka_wire::messages::streams_group_heartbeat::{
    KeyValue, Subtopology, TaskIds, TopicInfo, Topology,
};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::typed::{Client, is_early};
use semel_tests::wire::{self, Body};
use semel_tests::{requests, wait};

use super::cases::same;
use super::node::Node;

/// The topic that every member subscribes to.
pub(crate) const INPUT: &str = "input";
const CHANGELOG: &str = "changelog";

/// A node with the members' topics and a group coordinator that has loaded its state.
pub(crate) fn start(settings: &[&str]) -> Result<Node> {
    let node = Node::start(settings)?;
    node.conn()?.create_topic(INPUT, 1, &[])?;
    node.conn()?.create_topic(CHANGELOG, 1, &[])?;
    node.await_coordinator(0)?;
    same(commit(&mut node.client()?, "first", INPUT, "")?, E::None)?;
    Ok(node)
}

/// Repeats a request while its coordinator is not ready.
pub(crate) fn patiently<T>(mut ask: impl FnMut() -> Result<(E, T)>) -> Result<(E, T)> {
    wait::until("a coordinator", wire::LIMIT, || Ok(Some(ask()?).filter(|(code, _)| !is_early(*code))))
}

/// Commits offset 1 of partition 0 for a group without members.
pub(crate) fn commit(client: &mut Client, group: &str, topic: &str, metadata: &str) -> Result<E> {
    let request = requests::offset_commit(group, topic, 1, metadata);
    Ok(patiently(|| Ok((client.ask(8, request.clone())?.topics[0].partitions[0].error_code, ())))?.0)
}

/// A group's entry in ListGroups.
pub(crate) fn listed(client: &mut Client, group: &str) -> Result<Option<m::list_groups::ListedGroup>> {
    let answer = client.ask(5, m::ListGroupsRequest::default())?;
    same(answer.error_code, E::None)?;
    Ok(answer.groups.into_iter().find(|listed| listed.group_id == group))
}

/// A member of the classic protocol.
pub(crate) struct Classic {
    pub(crate) client: Client,
    request: m::JoinGroupRequest,
    generation: i32,
}

impl Classic {
    pub(crate) fn new(node: &Node, group: &str, session_timeout_ms: i32) -> Result<Self> {
        // A subscription of version 0, without user data.
        let metadata = Body::new().i16(0).i32(1).str(INPUT).i32(-1).0.into();
        let request = m::JoinGroupRequest {
            rebalance_timeout_ms: 60_000,
            ..requests::join_group(group, session_timeout_ms, metadata)
        };
        Ok(Self { client: node.client()?, request, generation: -1 })
    }

    /// The first JoinGroup of a newer client, which gets MEMBER_ID_REQUIRED if the member is acceptable.
    pub(crate) fn request_id(&mut self) -> Result<E> {
        Ok(self.client.ask(7, self.request.clone())?.error_code)
    }

    pub(crate) fn join(&mut self) -> Result<E> {
        // Version 3 needs no id first, so the group is never empty in between.
        let answer = self.client.ask(3, self.request.clone())?;
        (self.request.member_id, self.generation) = (answer.member_id, answer.generation_id);
        Ok(answer.error_code)
    }

    /// Joins a group as its only member, and makes it stable.
    pub(crate) fn lead(&mut self) -> Result<()> {
        same(self.join()?, E::None).context("JoinGroup")?;
        let assignment = Body::new().i16(0).i32(1).str(INPUT).i32(1).i32(0).i32(-1).0.into();
        let member_id = self.request.member_id.clone();
        let request = m::SyncGroupRequest {
            group_id: self.request.group_id.clone(),
            generation_id: self.generation,
            member_id: member_id.clone(),
            assignments: vec![m::sync_group::SyncGroupRequestAssignment { member_id, assignment }],
            ..Default::default()
        };
        same(self.client.ask(4, request)?.error_code, E::None).context("SyncGroup")
    }

    pub(crate) fn heartbeat(&mut self) -> Result<E> {
        let request = m::HeartbeatRequest {
            group_id: self.request.group_id.clone(),
            generation_id: self.generation,
            member_id: self.request.member_id.clone(),
            group_instance_id: None,
        };
        Ok(self.client.ask(4, request)?.error_code)
    }

    pub(crate) fn leave(&mut self) -> Result<()> {
        let (group_id, member_id) = (self.request.group_id.clone(), self.request.member_id.clone());
        same(
            self.client
                .ask(2, m::LeaveGroupRequest { group_id, member_id, ..Default::default() })?
                .error_code,
            E::None,
        )
    }
}

/// The protocols whose members join by a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Consumer,
    Share,
    Streams,
}

/// A member of one of those. A streams member runs one stateful task.
pub(crate) struct Member {
    pub(crate) client: Client,
    protocol: Protocol,
    group: String,
    id: String,
    /// 0 joins, -1 leaves.
    pub(crate) epoch: i32,
    pub(crate) assignor: Option<&'static str>,
    /// From the last response.
    pub(crate) interval_ms: i32,
    pub(crate) active: Vec<TaskIds>,
    pub(crate) standby: Vec<TaskIds>,
    /// Of a streams member: its client tag `zone`, the version that it speaks, and its last response.
    pub(crate) zone: Option<&'static str>,
    pub(crate) version: i16,
    pub(crate) response: m::StreamsGroupHeartbeatResponse,
}

impl Member {
    pub(crate) fn new(node: &Node, protocol: Protocol, group: &str, id: &str) -> Result<Self> {
        Ok(Self {
            client: node.client()?,
            protocol,
            group: group.to_owned(),
            id: id.to_owned(),
            epoch: 0,
            assignor: None,
            interval_ms: 0,
            active: Vec::new(),
            standby: Vec::new(),
            zone: None,
            version: 0,
            response: Default::default(),
        })
    }

    pub(crate) fn joined(node: &Node, protocol: Protocol, group: &str, id: &str) -> Result<Self> {
        let mut member = Self::new(node, protocol, group, id)?;
        same(member.heartbeat()?, E::None).context("joining")?;
        Ok(member)
    }

    pub(crate) fn heartbeat(&mut self) -> Result<E> {
        let (code, (epoch, interval_ms)) = patiently(|| match self.protocol {
            Protocol::Consumer => self.as_consumer(),
            Protocol::Share => self.as_share_consumer(),
            Protocol::Streams => self.as_streams_client(),
        })?;
        if code == E::None {
            (self.epoch, self.interval_ms) = (epoch, interval_ms);
        }
        Ok(code)
    }

    fn as_consumer(&mut self) -> Result<(E, (i32, i32))> {
        let is_joining = self.epoch == 0;
        let request = m::ConsumerGroupHeartbeatRequest {
            group_id: self.group.as_str().into(),
            member_id: self.id.as_str().into(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: is_joining.then(|| vec![INPUT.into()]),
            server_assignor: self.assignor.map(Into::into),
            topic_partitions: is_joining.then(Vec::new),
            ..Default::default()
        };
        let answer = self.client.ask(1, request)?;
        Ok((answer.error_code, (answer.member_epoch, answer.heartbeat_interval_ms)))
    }

    fn as_share_consumer(&mut self) -> Result<(E, (i32, i32))> {
        let request = m::ShareGroupHeartbeatRequest {
            member_epoch: self.epoch,
            ..requests::join_share_group(&self.group, &self.id, INPUT)
        };
        let answer = self.client.ask(1, request)?;
        Ok((answer.error_code, (answer.member_epoch, answer.heartbeat_interval_ms)))
    }

    fn as_streams_client(&mut self) -> Result<(E, (i32, i32))> {
        let subtopology = Subtopology {
            subtopology_id: "0".into(),
            source_topics: vec![INPUT.into()],
            state_changelog_topics: vec![TopicInfo { name: CHANGELOG.into(), ..Default::default() }],
            ..Default::default()
        };
        let request = m::StreamsGroupHeartbeatRequest {
            group_id: self.group.as_str().into(),
            member_id: self.id.as_str().into(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: 60_000,
            topology: (self.epoch == 0).then(|| Topology { epoch: 0, subtopologies: vec![subtopology] }),
            active_tasks: Some(self.active.clone()),
            standby_tasks: Some(self.standby.clone()),
            warmup_tasks: Some(Vec::new()),
            process_id: Some(self.id.as_str().into()),
            client_tags: self.zone.map(|zone| vec![KeyValue { key: "zone".into(), value: zone.into() }]),
            ..Default::default()
        };
        let answer = self.client.ask(self.version, request)?;
        self.response = answer.clone();
        if let (Some(active), Some(standby)) = (answer.active_tasks, answer.standby_tasks) {
            (self.active, self.standby) = (active, standby);
        }
        Ok((answer.error_code, (answer.member_epoch, answer.heartbeat_interval_ms)))
    }
}
