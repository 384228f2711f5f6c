//! One attempt of each request, over gRPC: the core's words and the protocol's.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use semel_client_core::consumer::{
    Aborted, At, Fetched, Heartbeat, Join, Joined, Member, MemberSubscription, Partitions, Position, Reason,
    Refused, Request, Response, Sync, TopicPartition,
};
use semel_model::{LeaderEpoch, Millis, Offset, ProducerId, TopicId};
use semel_proto::v1::{
    self, ErrorCode, GroupPartitions, join_group_request::Protocol, sync_group_request::Assignment,
};

use crate::{
    Cluster, Isolation, OffsetQuery,
    coordinator::{Coordinator, groups},
    error::{Failed, Fate, Safety},
};

/// Makes requests for one consumer. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Calls {
    pub(super) cluster: Cluster,
    /// Of the group, if there is one.
    pub(super) coordinator: Option<Coordinator>,
    pub(super) isolation: Isolation,
}

/// What a failed attempt means to a consumer.
pub(super) fn refused(failed: &Failed) -> Refused {
    use ErrorCode as E;
    let reason = match failed.code() {
        _ if failed.fate != Fate::Answered => Reason::Unanswered,
        E::UnknownMemberId | E::FencedMemberEpoch | E::IllegalGeneration | E::GroupIdNotFound => {
            Reason::NotMember
        }
        E::StaleMemberEpoch => Reason::StaleEpoch,
        E::RebalanceInProgress => Reason::Rebalancing,
        E::FencedInstanceId => Reason::InstanceReplaced,
        E::UnreleasedInstanceId => Reason::InstanceInUse,
        // No reset policy is meant for that.
        E::OffsetOutOfRange if failed.error.reason == semel_proto::error::reason::TOPIC_RESTORED => {
            Reason::Restored
        }
        E::OffsetOutOfRange => Reason::OutOfRange,
        E::UnknownTopicOrPartition | E::UnknownTopicId => Reason::NoPartition,
        _ if failed.may_retry(Safety::Repeatable) => Reason::Unavailable,
        _ => Reason::Final,
    };
    Refused { reason, message: format!("{} returned {}", failed.address, failed.error).into() }
}

pub(super) fn by_topic(partitions: &Partitions) -> Vec<GroupPartitions> {
    let mut topics = Vec::<GroupPartitions>::new();
    for of in partitions {
        match topics.last_mut().filter(|last| *last.topic == *of.topic) {
            Some(last) => last.partitions.push(of.partition.get()),
            None => {
                let (topic, partitions) = (of.topic.to_string(), vec![of.partition.get()]);
                topics.push(GroupPartitions { topic, partitions });
            }
        }
    }
    topics
}

fn from_topics(topics: Vec<GroupPartitions>) -> Partitions {
    let each = topics.into_iter().flat_map(|one| {
        let topic: Arc<str> = one.topic.into();
        one.partitions.into_iter().map(move |index| TopicPartition::new(topic.clone(), index))
    });
    each.collect()
}

fn text(text: Option<Arc<str>>) -> Option<String> {
    text.map(|text| text.to_string())
}

fn millis(time: Millis) -> i32 {
    i32::try_from(time.get()).unwrap_or(i32::MAX)
}

fn names<'a>(topics: impl IntoIterator<Item = &'a Arc<str>>) -> Vec<String> {
    topics.into_iter().map(ToString::to_string).collect()
}

fn subscription(told: MemberSubscription) -> v1::GroupSubscription {
    v1::GroupSubscription {
        topics: names(&told.topics),
        owned: by_topic(&told.owned),
        generation: told.generation,
        rack: text(told.rack),
        user_data: told.user_data,
    }
}

fn from_subscription(told: v1::GroupSubscription) -> MemberSubscription {
    MemberSubscription {
        topics: told.topics.into_iter().map(Into::into).collect(),
        owned: from_topics(told.owned),
        generation: told.generation,
        rack: told.rack.map(Into::into),
        user_data: told.user_data,
    }
}

fn heartbeat(group_id: String, beat: Heartbeat) -> v1::GroupHeartbeatRequest {
    let mut request = v1::GroupHeartbeatRequest {
        group_id,
        member_id: beat.member.id.to_string(),
        member_epoch: beat.member.epoch,
        instance_id: text(beat.member.instance_id),
        owned: beat.owned.map(|owned| v1::GroupAssignment { partitions: by_topic(&owned) }),
        ..Default::default()
    };
    if let Some(about) = beat.about {
        request.topics = names(&about.topics);
        // Empty: none any more.
        request.topic_regex = Some(text(about.pattern).unwrap_or_default());
        request.rebalance_timeout_ms = millis(about.rebalance_timeout);
        request.rack = text(about.rack);
        request.assignor = text(about.assignor);
    }
    request
}

fn join(group_id: String, join: Join) -> v1::JoinGroupRequest {
    let protocols = join.protocols.into_iter();
    v1::JoinGroupRequest {
        group_id,
        member_id: join.member.id.to_string(),
        instance_id: text(join.member.instance_id),
        session_timeout_ms: millis(join.session_timeout),
        rebalance_timeout_ms: millis(join.rebalance_timeout),
        protocols: protocols
            .map(|(name, told)| Protocol { name: name.to_string(), subscription: Some(subscription(told)) })
            .collect(),
        reason: join.reason.to_owned(),
    }
}

fn joined(answer: v1::JoinGroupResponse) -> Joined {
    let members = answer.members.into_iter();
    Joined {
        leads: answer.leader == answer.member_id,
        member_id: answer.member_id.into(),
        generation: answer.generation,
        protocol: answer.protocol.into(),
        members: members
            .map(|one| (one.member_id.into(), from_subscription(one.subscription.unwrap_or_default())))
            .collect(),
        skip_assignment: answer.skip_assignment,
    }
}

fn sync(group_id: String, sync: Sync) -> v1::SyncGroupRequest {
    let assignments = sync.assignments.into_iter().map(|(member_id, part)| Assignment {
        member_id: member_id.to_string(),
        partitions: by_topic(&part),
        ..Default::default()
    });
    v1::SyncGroupRequest {
        group_id,
        member_id: sync.member.id.to_string(),
        generation: sync.member.epoch,
        instance_id: text(sync.member.instance_id),
        protocol: sync.protocol.to_string(),
        assignments: assignments.collect(),
    }
}

fn commit(
    group_id: String,
    member: Option<Member>,
    positions: BTreeMap<TopicPartition, Position>,
    forward_only: bool,
) -> v1::CommitOffsetsRequest {
    let offsets = positions.into_iter().map(|(of, position)| v1::GroupOffset {
        topic: of.topic.to_string(),
        partition: of.partition.get(),
        offset: position.offset.get(),
        leader_epoch: LeaderEpoch::NONE.get(),
        metadata: position.metadata.to_string(),
        error: None,
    });
    v1::CommitOffsetsRequest {
        group_id,
        member_epoch: member.as_ref().map_or(-1, |member| member.epoch),
        member_id: member.as_ref().map(|member| member.id.to_string()).unwrap_or_default(),
        instance_id: member.and_then(|member| text(member.instance_id)),
        offsets: offsets.collect(),
        transaction: None,
        forward_only,
    }
}

/// Batches as the core takes them.
pub(super) fn fetched(answer: v1::FetchResponse, isolation: Isolation) -> Fetched {
    let aborted = answer.aborted.iter().map(|one| Aborted {
        producer_id: ProducerId(one.producer_id),
        first_offset: Offset(one.first_offset),
    });
    Fetched {
        aborted: aborted.collect(),
        next_offset: Offset(answer.next_offset),
        end_offset: Offset(match isolation {
            Isolation::ReadUncommitted => answer.high_watermark,
            Isolation::ReadCommitted => answer.last_stable_offset,
        }),
        log_start_offset: Offset(answer.log_start_offset),
        log_id: TopicId::parse(&answer.log_id),
        batches: answer.batches,
    }
}

impl Calls {
    /// One attempt. Fetches go another way.
    pub(super) async fn make(&self, request: Request, timeout: Duration) -> Result<Response, Failed> {
        match request {
            Request::Topics => self.topics().await,
            Request::Find { partition, at } => self.find(&partition, at).await,
            request => match &self.coordinator {
                Some(coordinator) => self.ask_group(coordinator, request, timeout).await,
                // The core asks a group only if there is one.
                None => Err(self.wrong("the consumer has no group")),
            },
        }
    }

    fn wrong(&self, text: &str) -> Failed {
        Failed::answered(&self.cluster.any(), v1::Error::new(ErrorCode::InvalidRequest, text))
    }

    async fn ask_group(
        &self,
        coordinator: &Coordinator,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, Failed> {
        let group_id = coordinator.key().to_owned();
        let limit = self.cluster.config().message_bytes_max;
        let groups = |channel| groups(channel).max_decoding_message_size(limit);
        match request {
            Request::Heartbeat(beat) => {
                let request = heartbeat(group_id, beat);
                let call = |channel| async move { groups(channel).group_heartbeat(request).await };
                let answer = coordinator.once(timeout, call).await?;
                Ok(Response::Heartbeat {
                    epoch: answer.member_epoch,
                    interval: Millis(answer.heartbeat_interval_ms.into()),
                    assignment: answer.assignment.map(|part| from_topics(part.partitions)),
                })
            }
            Request::Join(request) => {
                let request = join(group_id, request);
                let call = |channel| async move { groups(channel).join_group(request).await };
                Ok(Response::Joined(joined(coordinator.once(timeout, call).await?)))
            }
            Request::Sync(request) => {
                let request = sync(group_id, request);
                let call = |channel| async move { groups(channel).sync_group(request).await };
                Ok(Response::Synced(from_topics(coordinator.once(timeout, call).await?.partitions)))
            }
            Request::ClassicHeartbeat(member) => {
                let request = v1::ClassicHeartbeatRequest {
                    group_id,
                    member_id: member.id.to_string(),
                    generation: member.epoch,
                    instance_id: text(member.instance_id),
                };
                let call = |channel| async move { groups(channel).classic_heartbeat(request).await };
                coordinator.once(timeout, call).await.map(|_| Response::Done)
            }
            Request::Leave(member) => {
                let request = v1::LeaveGroupRequest {
                    group_id,
                    member_id: member.id.to_string(),
                    instance_id: text(member.instance_id),
                    reason: "the consumer was closed".to_owned(),
                };
                let call = |channel| async move { groups(channel).leave_group(request).await };
                coordinator.once(timeout, call).await.map(|_| Response::Done)
            }
            Request::Commit { member, positions, forward_only } => {
                let request = commit(group_id, member, positions, forward_only);
                let call = |channel| async move { groups(channel).commit_offsets(request).await };
                let answer = coordinator.once(timeout, call).await?;
                let failed = answer.failed.into_iter().filter_map(|one| {
                    let failed = Failed::answered("the group's coordinator", one.error?);
                    Some((TopicPartition::new(one.topic, one.partition), refused(&failed)))
                });
                Ok(Response::Committed(failed.collect()))
            }
            Request::Positions(partitions) => {
                let partitions = by_topic(&partitions);
                let request = v1::FetchOffsetsRequest { group_id, partitions, require_stable: true };
                let call = |channel| async move { groups(channel).fetch_offsets(request).await };
                let answer = coordinator.once(timeout, call).await?;
                let mut positions = BTreeMap::new();
                for one in answer.offsets {
                    // One that a transaction may still change makes the whole answer too early.
                    Failed::check("the group's coordinator", one.error.as_ref())?;
                    if one.offset >= 0 {
                        let position = Position { offset: Offset(one.offset), metadata: one.metadata.into() };
                        positions.insert(TopicPartition::new(one.topic, one.partition), position);
                    }
                }
                Ok(Response::Positions(positions))
            }
            Request::Topics | Request::Find { .. } | Request::Fetch { .. } => {
                Err(self.wrong("this is not a coordinator request"))
            }
        }
    }

    async fn topics(&self) -> Result<Response, Failed> {
        let address = self.cluster.any();
        let mut client = self.cluster.admin_client(&address)?;
        let request = v1::DescribeTopicsRequest::default();
        let answer = self.cluster.settle(&address, client.describe_topics(request)).await?;
        let readable = answer.topics.into_iter().filter(|topic| topic.error.is_none() && !topic.internal);
        let counted = readable.map(|topic| {
            let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
            (topic.name.into(), count)
        });
        Ok(Response::Topics(counted.collect()))
    }

    async fn find(&self, of: &TopicPartition, at: At) -> Result<Response, Failed> {
        // The next attempt looks the leader up again, as this one may have found it moved.
        let route = self.cluster.route(&of.topic, of.partition, 0).await?;
        let at = match at {
            At::Beginning => crate::At::Earliest,
            At::End => crate::At::Latest,
            At::Time(time) => crate::At::Time(time),
        };
        let query = OffsetQuery { topic: of.topic.to_string(), partition: of.partition, at };
        let found = self.cluster.offset_at(route.address, &query, self.isolation).await;
        if found.is_err() {
            self.cluster.forget_topic(&of.topic);
        }
        Ok(Response::Found(found?.offset))
    }
}
