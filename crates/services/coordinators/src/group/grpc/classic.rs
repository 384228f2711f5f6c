//! The classic protocol over gRPC. What members tell each other is in Kafka's own encoding in the core, so that Kafka's
//! consumers and these can be members of one group; gRPC clients see messages.

use std::sync::Arc;

use bytes::Bytes;
use semel_group::{
    Error, GroupId, InstanceId, MemberId, Reply, Request as Ask,
    classic::{
        heartbeat::Heartbeat,
        join::{JoinGroup, JoinedMember},
        leave::{LeaveGroup, Leaving},
        sync::SyncGroup,
    },
};
use semel_kafka_wire::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, KString,
    messages::consumer_protocol::TopicPartitions,
};
use semel_model::Millis;
use semel_proto::v1::{
    self, GroupPartitions, GroupSubscription, join_group_request::Protocol, join_group_response::Member,
    sync_group_request::Assignment,
};
use tonic::Status;

use super::{Groups, wrong};
use crate::group::front::{Failure, Shards};

/// The version of Kafka's consumer protocol that has all that a subscription says. Its clients read newer ones than theirs.
const SUBSCRIPTION_VERSION: i16 = 3;
const ASSIGNMENT_VERSION: i16 = 3;
/// What all consumers speak, whatever assigns.
const PROTOCOL_TYPE: &str = "consumer";

fn malformed(what: &str, why: &dyn std::fmt::Display) -> Status {
    Failure::Refused(Error::InvalidRequest(format!("{what}: {why}"))).into()
}

fn partitions(of: Vec<GroupPartitions>) -> Vec<TopicPartitions> {
    of.into_iter()
        .map(|one| TopicPartitions { topic: one.topic.into(), partitions: one.partitions })
        .collect()
}

pub(super) fn partitions_back(of: Vec<TopicPartitions>) -> Vec<GroupPartitions> {
    of.into_iter()
        .map(|one| GroupPartitions { topic: one.topic.into(), partitions: one.partitions })
        .collect()
}

fn subscription_bytes(subscription: GroupSubscription) -> Result<Bytes, Status> {
    let subscription = ConsumerProtocolSubscription {
        topics: subscription.topics.into_iter().map(KString::from).collect(),
        user_data: Some(subscription.user_data).filter(|data| !data.is_empty()),
        owned_partitions: partitions(subscription.owned),
        generation_id: subscription.generation,
        rack_id: subscription.rack.map(KString::from),
    };
    subscription.to_bytes(SUBSCRIPTION_VERSION).map_err(|error| malformed("the subscription", &error))
}

fn member(joined: JoinedMember) -> Result<Member, Status> {
    let id = joined.id.to_string();
    let (_, subscription) = ConsumerProtocolSubscription::from_bytes(joined.metadata)
        .map_err(|error| malformed(&format!("the subscription of member {id}"), &error))?;
    Ok(Member {
        member_id: id,
        instance_id: joined.instance_id.map(|id| id.to_string()),
        subscription: Some(GroupSubscription {
            topics: subscription.topics.into_iter().map(String::from).collect(),
            owned: partitions_back(subscription.owned_partitions),
            generation: subscription.generation_id,
            rack: subscription.rack_id.map(String::from),
            user_data: subscription.user_data.unwrap_or_default(),
        }),
    })
}

fn instance(id: Option<String>) -> Option<InstanceId> {
    id.filter(|id| !id.is_empty()).map(InstanceId::from)
}

impl<S: Shards> Groups<S> {
    pub(super) async fn join(
        &self,
        request: v1::JoinGroupRequest,
        client_id: Arc<str>,
        client_host: String,
    ) -> Result<v1::JoinGroupResponse, Status> {
        let protocols = request.protocols.into_iter().map(|Protocol { name, subscription }| {
            Ok((Arc::from(name), subscription_bytes(subscription.unwrap_or_default())?))
        });
        let join = JoinGroup {
            group_id: GroupId::from(&*request.group_id),
            member_id: Some(&*request.member_id).filter(|id| !id.is_empty()).map(MemberId::from),
            instance_id: instance(request.instance_id),
            client_id,
            client_host: client_host.into(),
            session_timeout: Millis(request.session_timeout_ms.into()),
            rebalance_timeout: Millis(request.rebalance_timeout_ms.into()),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: protocols.collect::<Result<_, Status>>()?,
            reason: Some(request.reason).filter(|reason| !reason.is_empty()),
            requires_known_member_id: true,
            supports_skip_assignment: true,
        };
        let shard = self.shard(&request.group_id)?;
        match self.front.ask(shard, Ask::Join(join)).await.map_err(Failure::superseded) {
            Ok(Reply::Joined(joined)) => Ok(v1::JoinGroupResponse {
                member_id: joined.member_id.to_string(),
                generation: joined.generation,
                protocol: joined.protocol.as_deref().unwrap_or_default().to_owned(),
                leader: joined.leader.to_string(),
                members: joined.members.into_iter().map(member).collect::<Result<_, _>>()?,
                skip_assignment: joined.skip_assignment,
            }),
            Ok(reply) => Err(wrong(&reply)),
            Err(Failure::Refused(Error::MemberIdRequired(id))) => {
                Ok(v1::JoinGroupResponse { member_id: id.to_string(), generation: -1, ..Default::default() })
            }
            Err(failure) => Err(failure.into()),
        }
    }

    pub(super) async fn sync(&self, request: v1::SyncGroupRequest) -> Result<v1::SyncGroupResponse, Status> {
        let assignments = request.assignments.into_iter().map(|one: Assignment| {
            let assignment = ConsumerProtocolAssignment {
                assigned_partitions: partitions(one.partitions),
                user_data: Some(one.user_data).filter(|data| !data.is_empty()),
            };
            let bytes = assignment.to_bytes(ASSIGNMENT_VERSION);
            let bytes = bytes.map_err(|error| malformed("an assignment", &error))?;
            Ok((MemberId::from(one.member_id), bytes))
        });
        let sync = SyncGroup {
            group_id: GroupId::from(&*request.group_id),
            generation: request.generation,
            member_id: MemberId::from(request.member_id),
            instance_id: instance(request.instance_id),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol: Some(Arc::from(request.protocol)).filter(|name: &Arc<str>| !name.is_empty()),
            assignments: assignments.collect::<Result<_, Status>>()?,
        };
        let shard = self.shard(&request.group_id)?;
        match self.front.ask(shard, Ask::Sync(sync)).await.map_err(Failure::superseded)? {
            // The leader has left the member out.
            Reply::Synced(synced) if synced.assignment.is_empty() => Ok(v1::SyncGroupResponse::default()),
            Reply::Synced(synced) => {
                let (_, assignment) = ConsumerProtocolAssignment::from_bytes(synced.assignment)
                    .map_err(|error| malformed("the leader's assignment", &error))?;
                Ok(v1::SyncGroupResponse {
                    partitions: partitions_back(assignment.assigned_partitions),
                    user_data: assignment.user_data.unwrap_or_default(),
                })
            }
            reply => Err(wrong(&reply)),
        }
    }

    pub(super) async fn beat(&self, request: v1::ClassicHeartbeatRequest) -> Result<(), Status> {
        let heartbeat = Heartbeat {
            group_id: GroupId::from(&*request.group_id),
            generation: request.generation,
            member_id: MemberId::from(request.member_id),
            instance_id: instance(request.instance_id),
        };
        match self.ask(&request.group_id, Ask::Heartbeat(heartbeat)).await? {
            Reply::Done => Ok(()),
            reply => Err(wrong(&reply)),
        }
    }

    pub(super) async fn leave(&self, request: v1::LeaveGroupRequest) -> Result<(), Status> {
        let leaving = Leaving {
            member_id: Some(&*request.member_id).filter(|id| !id.is_empty()).map(MemberId::from),
            instance_id: instance(request.instance_id),
            reason: Some(request.reason).filter(|reason| !reason.is_empty()),
        };
        let leave = LeaveGroup { group_id: GroupId::from(&*request.group_id), members: vec![leaving] };
        match self.ask(&request.group_id, Ask::Leave(leave)).await? {
            Reply::Left(left) => left
                .members
                .into_iter()
                .try_for_each(|one| one)
                .map_err(|error| Failure::Refused(error).into()),
            reply => Err(wrong(&reply)),
        }
    }
}

#[cfg(test)]
mod tests {
    use semel_proto::v1::{ErrorCode, group_service_server::GroupService as _};
    use tonic::Request;

    use super::*;
    use crate::group::testing::Memory;

    fn join(member_id: &str, owned: Vec<GroupPartitions>) -> Request<v1::JoinGroupRequest> {
        let subscription =
            GroupSubscription { topics: vec!["t".into()], owned, generation: -1, ..Default::default() };
        Request::new(v1::JoinGroupRequest {
            group_id: "g".into(),
            member_id: member_id.into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 10_000,
            protocols: vec![Protocol { name: "range".into(), subscription: Some(subscription) }],
            ..Default::default()
        })
    }

    #[tokio::test]
    async fn a_member_joins_assigns_and_leaves() {
        let front = Memory::front();
        let groups = Groups::new(front.clone(), crate::group::testing::authorizer());
        let told = groups.join_group(join("", Vec::new())).await.unwrap().into_inner();
        assert_eq!((told.generation, told.member_id.is_empty()), (-1, false));

        let owned = vec![GroupPartitions { topic: "t".into(), partitions: vec![3] }];
        let id = told.member_id;
        let joining = groups.join_group(join(&id, owned.clone()));
        // An empty group waits for more members before it goes on.
        let (joined, ()) = tokio::join!(joining, async { front.shards().wait(1) });
        let joined = joined.unwrap().into_inner();
        assert_eq!((&*joined.protocol, &joined.leader, joined.generation), ("range", &id, 1));
        let subscription = joined.members[0].subscription.clone().unwrap();
        assert_eq!((subscription.topics, subscription.owned), (vec!["t".to_owned()], owned.clone()));

        let sync = v1::SyncGroupRequest {
            group_id: "g".into(),
            member_id: id.clone(),
            generation: 1,
            protocol: "range".into(),
            assignments: vec![Assignment {
                member_id: id.clone(),
                partitions: owned.clone(),
                user_data: Bytes::from_static(b"x"),
            }],
            ..Default::default()
        };
        let synced = groups.sync_group(Request::new(sync)).await.unwrap().into_inner();
        assert_eq!((synced.partitions, &*synced.user_data), (owned, &b"x"[..]));

        let beat = |generation| {
            let (group_id, member_id) = ("g".to_owned(), id.clone());
            Request::new(v1::ClassicHeartbeatRequest { group_id, member_id, generation, instance_id: None })
        };
        groups.classic_heartbeat(beat(1)).await.unwrap();
        let refused = groups.classic_heartbeat(beat(0)).await.unwrap_err();
        assert_eq!(v1::Error::from_status(&refused).error_code(), ErrorCode::IllegalGeneration);

        let leave = || {
            Request::new(v1::LeaveGroupRequest {
                group_id: "g".into(),
                member_id: id.clone(),
                ..Default::default()
            })
        };
        groups.leave_group(leave()).await.unwrap();
        let refused = groups.leave_group(leave()).await.unwrap_err();
        assert_eq!(v1::Error::from_status(&refused).error_code(), ErrorCode::UnknownMemberId);
    }
}
