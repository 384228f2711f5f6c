//! `semel.v1.GroupService`: consumer groups for gRPC clients, by KIP-848's protocol or the classic one.

mod classic;
mod describe;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use semel_group::{
    Error, GroupId, InstanceId, Reply, Request as Ask,
    consumer::{self, assignor::Partitions, heartbeat::Heartbeat},
    groups::{delete::DeleteGroup, list::ListGroups},
    offsets::{
        commit::{Committer, NewOffset, OffsetCommit},
        delete::OffsetDelete,
        fetch::OffsetFetch,
        transaction::TxnOffsetCommit,
    },
};
use semel_metadata::{
    ClusterImage, CoordinatorKind,
    access::Viewer,
    acl::{CLUSTER, Operation, Resource},
    shard_of,
};
use semel_model::{LeaderEpoch, Millis, Offset, PartitionIndex, ProducerEpoch, ProducerId};
use semel_node::{
    access::{Authorizer, Denied, Rights},
    identity::caller::Caller,
};
use semel_proto::v1::{
    self, GroupOffset, GroupPartitions, group_service_server::GroupService,
    list_groups_response::Group as ListedGroup,
};
use semel_runtime::audit;
use tonic::{Request, Response, Status};

use crate::{
    group::{
        front::{Failure, Front, Shards, partitions_of, unexpected},
        kafka::by_topic,
    },
    runtime::{Unavailable, error::grpc_error, status_of},
};

/// The `client.id` of a gRPC client that does not name itself.
const CLIENT_ID: &str = "grpc";
/// A member's client id is stored, and a classic member's id begins with it.
const CLIENT_ID_BYTES_MAX: usize = 256;
/// For the entries of a response about partitions that do not exist or are hidden. Each repeats a name that the request has once.
const UNKNOWN_BYTES_MAX: usize = 4 << 20;
/// Such an entry without its topic's name.
const ENTRY_BYTES: usize = 128;

/// The service.
pub(crate) struct Groups<S> {
    front: Arc<Front<S>>,
    authorizer: Authorizer,
}

impl<S: Shards> Groups<S> {
    pub(crate) fn new(front: Arc<Front<S>>, authorizer: Authorizer) -> Self {
        Self { front, authorizer }
    }

    fn rights<T>(&self, request: &Request<T>) -> Result<Rights, Status> {
        Ok(self.authorizer.rights_of(&self.front.shards().caught_up_image().map_err(status_of)?, request))
    }

    /// The message of a call whose sender may do `operation` to its group, and the sender's rights.
    fn admit<T>(
        &self,
        request: Request<T>,
        operation: Operation,
        id: fn(&T) -> &str,
    ) -> Result<(T, Rights), Status> {
        let rights = self.rights(&request)?;
        rights.require(operation, Resource::group(id(request.get_ref())))?;
        Ok((request.into_inner(), rights))
    }

    /// The shard of a group; another coordinator's is refused by the runtime.
    fn shard(&self, group_id: &str) -> Result<PartitionIndex, Status> {
        shard_of_group(&self.front.shards().image(), group_id)
    }

    /// Removes repeated partitions, so that a response is bounded by what the caller may see.
    fn distinct(
        &self,
        mut topics: Vec<GroupPartitions>,
        rights: &Rights,
    ) -> Result<Vec<GroupPartitions>, Status> {
        let image = self.front.shards().image();
        let (mut seen, mut unknown_bytes) = (BTreeMap::<&str, BTreeSet<i32>>::new(), 0);
        for GroupPartitions { topic, partitions } in &mut topics {
            let topic: &str = topic;
            let seen = seen.entry(topic).or_default();
            let count = image
                .topic_by_name(topic)
                .filter(|_| rights.sees(topic))
                .map_or(0, |known| known.partition_count());
            for index in std::mem::take(partitions).into_iter().filter(|index| seen.insert(*index)) {
                if !(0..count).contains(&index) {
                    unknown_bytes += ENTRY_BYTES + topic.len();
                }
                if unknown_bytes > UNKNOWN_BYTES_MAX {
                    let why = "too many partitions that do not exist, or that the caller may not describe";
                    return Err(Failure::Refused(Error::InvalidRequest(why.to_owned())).into());
                }
                partitions.push(index);
            }
        }
        Ok(topics)
    }

    async fn ask(&self, group_id: &str, request: Ask) -> Result<Reply, Status> {
        Ok(self.front.ask(self.shard(group_id)?, request).await?)
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Unavailable(why) => status_of(why),
            Failure::Transaction(code) => grpc_error(code, &failure).into_status(),
            Failure::Refused(why) => grpc_error(why.code(), &why).into_status(),
        }
    }
}

fn wrong(reply: &Reply) -> Status {
    Failure::Refused(unexpected(reply)).into()
}

pub(crate) fn shard_of_group(image: &ClusterImage, group_id: &str) -> Result<PartitionIndex, Status> {
    if group_id.is_empty() {
        return Err(Failure::Refused(Error::InvalidGroupId).into());
    }
    let partitions = partitions_of(image, CoordinatorKind::Group);
    // Nobody has used a group yet: finding the coordinator creates what is missing.
    shard_of(group_id, partitions).ok_or_else(|| status_of(Unavailable::NotCoordinator))
}

fn error_of(error: &Error) -> Option<v1::Error> {
    Some(grpc_error(error.code(), error))
}

/// By name; topics that are gone are left out.
fn named(partitions: &Partitions, image: &ClusterImage) -> Vec<GroupPartitions> {
    let topics = by_topic(partitions).into_iter().filter_map(|(id, partitions)| {
        let topic = image.topic(id)?.name.to_string();
        Some(GroupPartitions { topic, partitions })
    });
    topics.collect()
}

fn places(partitions: Vec<GroupPartitions>) -> impl Iterator<Item = (Arc<str>, PartitionIndex)> {
    partitions.into_iter().flat_map(|topic| {
        let name: Arc<str> = topic.topic.into();
        topic.partitions.into_iter().map(move |index| (name.clone(), PartitionIndex(index)))
    })
}

#[tonic::async_trait]
impl<S: Shards> GroupService for Groups<S> {
    async fn group_heartbeat(
        &self,
        request: Request<v1::GroupHeartbeatRequest>,
    ) -> Result<Response<v1::GroupHeartbeatResponse>, Status> {
        let (client_id, client_host) = (client_id(&request), host(&request));
        let viewer = match Caller::of(&request) {
            Caller::Node => Viewer::Node,
            Caller::User(name) => {
                Viewer::User { name, host: request.remote_addr().map(|address| address.ip()) }
            }
        };
        let (request, rights) = self.admit(request, Operation::Read, |asked| &asked.group_id)?;
        request
            .topics
            .iter()
            .try_for_each(|topic| rights.require(Operation::Describe, Resource::topic(topic)))?;
        let image = self.front.shards().image();
        let joins = request.member_epoch == 0;
        let owned = request.owned.map(|owned| {
            let known = owned.partitions.into_iter();
            let known = known.filter_map(|of| Some((image.topic_by_name(&of.topic)?.id, of.partitions)));
            known.collect()
        });
        let heartbeat = Heartbeat {
            group_id: GroupId::from(&*request.group_id),
            member_id: Some(request.member_id.into()),
            epoch: request.member_epoch,
            instance_id: request.instance_id.map(InstanceId::from),
            rack_id: request.rack.map(Arc::from),
            rebalance_timeout: (request.rebalance_timeout_ms > 0)
                .then_some(Millis(request.rebalance_timeout_ms.into())),
            topics: (joins || !request.topics.is_empty())
                .then(|| request.topics.into_iter().map(Arc::from).collect()),
            regex: request.topic_regex.map(Arc::from),
            assignor: request.assignor.map(Arc::from),
            owned: if joins { Some(owned.unwrap_or_default()) } else { owned },
            client_id,
            client_host: client_host.into(),
            viewer,
        };
        let ask = Ask::Consumer(consumer::Request::Heartbeat(heartbeat));
        match self.ask(&request.group_id, ask).await? {
            Reply::Consumer(consumer::Reply::Heartbeat(beaten)) => {
                // The core may know topics that this image did not have yet.
                let image = self.front.shards().image();
                let assignment = beaten
                    .assignment
                    .map(|partitions| v1::GroupAssignment { partitions: named(&partitions, &image) });
                // An expression is resolved with the rights of any one member. To leave a topic out here would leave it unread in silence.
                for of in assignment.iter().flat_map(|assignment| &assignment.partitions) {
                    rights
                        .require(Operation::Describe, Resource::topic(&of.topic))
                        .map_err(Denied::unnamed)?;
                }
                Ok(Response::new(v1::GroupHeartbeatResponse {
                    member_id: beaten.member_id.to_string(),
                    member_epoch: beaten.epoch,
                    heartbeat_interval_ms: i32::try_from(beaten.interval.0).unwrap_or(i32::MAX),
                    assignment,
                }))
            }
            reply => Err(wrong(&reply)),
        }
    }

    async fn commit_offsets(
        &self,
        request: Request<v1::CommitOffsetsRequest>,
    ) -> Result<Response<v1::CommitOffsetsResponse>, Status> {
        let (rights, request) = (self.rights(&request)?, request.into_inner());
        if let Some(transaction) = &request.transaction {
            rights.require(Operation::Write, Resource::transactional_id(&transaction.transactional_id))?;
            let topics = request.offsets.iter().map(|offset| &*offset.topic);
            rights.require_group_in_transaction(&request.group_id, &transaction.transactional_id, topics)?;
        } else {
            rights.require(Operation::Read, Resource::group(&request.group_id))?;
        }
        let image = self.front.shards().image();
        let (mut known, mut failed) = (Vec::new(), Vec::new());
        for offset in request.offsets {
            let partition = image
                .topic_by_name(&offset.topic)
                .and_then(|topic| topic.partition(PartitionIndex(offset.partition)));
            match rights.require(Operation::Read, Resource::topic(&offset.topic)) {
                Err(denied) => failed.push(GroupOffset { error: Some(denied.into()), ..offset }),
                Ok(()) if partition.is_none() => {
                    failed.push(GroupOffset { error: error_of(&Error::UnknownTopicOrPartition), ..offset })
                }
                Ok(()) => known.push(offset),
            }
        }
        if known.is_empty() {
            return Ok(Response::new(v1::CommitOffsetsResponse { failed }));
        }
        let committer = Committer {
            member_id: request.member_id.into(),
            instance_id: request.instance_id.map(InstanceId::from),
            epoch: request.member_epoch,
        };
        let offsets = known.iter().map(|offset| NewOffset {
            topic: Arc::from(&*offset.topic),
            partition: PartitionIndex(offset.partition),
            offset: Offset(offset.offset),
            leader_epoch: LeaderEpoch(offset.leader_epoch),
            metadata: Arc::from(&*offset.metadata),
        });
        let (group_id, offsets) = (GroupId::from(&*request.group_id), offsets.collect());
        let shard = self.shard(&request.group_id)?;
        let reply = match request.transaction {
            None => {
                let commit = OffsetCommit {
                    group_id,
                    committer,
                    forward_only: request.forward_only,
                    knows_epochs: true,
                    retention: None,
                    offsets,
                };
                self.front.ask(shard, Ask::Commit(commit)).await?
            }
            Some(transaction) => {
                let producer = transaction.producer.unwrap_or_default();
                let epoch = i16::try_from(producer.producer_epoch)
                    .map_err(|_| Failure::Refused(Error::InvalidProducerEpoch))?;
                let commit = TxnOffsetCommit {
                    group_id,
                    producer_id: ProducerId(producer.producer_id),
                    producer_epoch: ProducerEpoch(epoch),
                    verification: None,
                    sent: None,
                    committer,
                    offsets,
                };
                let id = &transaction.transactional_id;
                self.front.commit_in_transaction(shard, id, true, commit).await?
            }
        };
        let Reply::Partitions(results) = reply else { return Err(wrong(&reply)) };
        self.front.committed(&results);
        failed.extend(known.into_iter().zip(results).filter_map(|(offset, result)| {
            let error = result.err()?;
            Some(GroupOffset { error: error_of(&error), ..offset })
        }));
        Ok(Response::new(v1::CommitOffsetsResponse { failed }))
    }

    async fn fetch_offsets(
        &self,
        request: Request<v1::FetchOffsetsRequest>,
    ) -> Result<Response<v1::FetchOffsetsResponse>, Status> {
        let (rights, request) = (self.rights(&request)?, request.into_inner());
        let group = Resource::group(&request.group_id);
        let named = request.partitions.iter().map(|one| &*one.topic);
        if request.partitions.is_empty() || !rights.sees_replay(group, named) {
            rights.require(Operation::Describe, group)?;
        }

        let topics = self.distinct(request.partitions, &rights)?.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(PartitionIndex).collect();
            (Arc::from(topic.topic), partitions)
        });
        let topics: Vec<_> = topics.collect();
        let were_named = !topics.is_empty();
        let fetch = OffsetFetch {
            group_id: GroupId::from(&*request.group_id),
            member: None,
            topics: were_named.then_some(topics),
            require_stable: request.require_stable,
        };
        match self.ask(&request.group_id, Ask::Fetch(fetch)).await? {
            Reply::Fetched(fetched) => {
                let shown = fetched.topics.into_iter().filter(|(topic, _)| were_named || rights.sees(topic));
                let offsets = shown.flat_map(|(topic, partitions)| {
                    let denied = rights.require(Operation::Describe, Resource::topic(&topic)).err();
                    partitions.into_iter().map(move |one| {
                        let none = GroupOffset {
                            topic: topic.to_string(),
                            partition: one.partition.0,
                            offset: -1,
                            leader_epoch: -1,
                            ..Default::default()
                        };
                        match one.offset {
                            _ if denied.is_some() => {
                                GroupOffset { error: denied.clone().map(Into::into), ..none }
                            }
                            Ok(None) => none,
                            Ok(Some(offset)) => GroupOffset {
                                offset: offset.offset.0,
                                // A mirror marks its copies with a lower one.
                                leader_epoch: offset.leader_epoch.0.max(-1),
                                metadata: offset.metadata.to_string(),
                                ..none
                            },
                            Err(error) => GroupOffset { error: error_of(&error), ..none },
                        }
                    })
                });
                Ok(Response::new(v1::FetchOffsetsResponse { offsets: offsets.collect() }))
            }
            reply => Err(wrong(&reply)),
        }
    }

    async fn delete_offsets(
        &self,
        request: Request<v1::DeleteOffsetsRequest>,
    ) -> Result<Response<v1::DeleteOffsetsResponse>, Status> {
        let (request, rights) = self.admit(request, Operation::Delete, |asked| &asked.group_id)?;

        let (mut partitions, mut denied) = (Vec::new(), Vec::new());
        for (topic, partition) in places(self.distinct(request.partitions, &rights)?) {
            match rights.require(Operation::Read, Resource::topic(&topic)) {
                Ok(()) => partitions.push((topic, partition)),
                Err(why) => denied.push(GroupOffset {
                    topic: topic.to_string(),
                    partition: partition.0,
                    error: Some(why.into()),
                    ..Default::default()
                }),
            }
        }
        let group_id = GroupId::from(&*request.group_id);
        let delete = OffsetDelete { group_id, partitions: partitions.clone() };
        match self.ask(&request.group_id, Ask::DeleteOffsets(delete)).await? {
            Reply::Partitions(results) => {
                let failed =
                    partitions.into_iter().zip(results).filter_map(|((topic, partition), result)| {
                        let error = error_of(&result.err()?);
                        let topic = topic.to_string();
                        Some(GroupOffset { topic, partition: partition.0, error, ..Default::default() })
                    });
                Ok(Response::new(v1::DeleteOffsetsResponse { failed: failed.chain(denied).collect() }))
            }
            reply => Err(wrong(&reply)),
        }
    }

    async fn list_groups(
        &self,
        request: Request<v1::ListGroupsRequest>,
    ) -> Result<Response<v1::ListGroupsResponse>, Status> {
        let rights = self.rights(&request)?;
        let list = ListGroups { states: request.into_inner().states, types: Vec::new() };
        let mut groups = Vec::new();
        for reply in self.front.ask_each(Ask::List(list)).await? {
            let Reply::Listed(listed) = reply else { return Err(wrong(&reply)) };
            groups.extend(listed.into_iter().map(|group| ListedGroup {
                group_id: group.group_id.to_string(),
                r#type: group.group_type.to_owned(),
                protocol_type: group.protocol_type.to_string(),
                state: group.state.to_owned(),
            }));
        }
        if !rights.permits(Operation::Describe, CLUSTER) {
            groups.retain(|group| rights.permits(Operation::Describe, Resource::group(&group.group_id)));
        }
        Ok(Response::new(v1::ListGroupsResponse { groups }))
    }

    async fn describe_group(
        &self,
        request: Request<v1::DescribeGroupRequest>,
    ) -> Result<Response<v1::DescribeGroupResponse>, Status> {
        let (request, rights) = self.admit(request, Operation::Describe, |asked| &asked.group_id)?;

        let group_id = request.group_id;
        let shard = self.shard(&group_id)?;
        let mut described = describe::describe(&self.front, shard, GroupId::from(&*group_id)).await?;
        let mut assigned = described.members.iter().flat_map(|member| &member.assigned);
        // Kafka's clients get a classic group's assignment unread, and so unchecked.
        if described.r#type != "classic" {
            assigned.try_for_each(|of| {
                rights.require(Operation::Describe, Resource::topic(&of.topic)).map_err(Denied::unnamed)
            })?;
        }
        if described.r#type == "streams" {
            let mut sources = described.members.iter().flat_map(|member| &member.subscribed);
            sources.try_for_each(|topic| {
                rights.require(Operation::Describe, Resource::topic(topic)).map_err(Denied::unnamed)
            })?;
        }
        described.start_offsets.retain(|offset| rights.sees(&offset.topic));
        Ok(Response::new(v1::DescribeGroupResponse { group_id, ..described }))
    }

    async fn delete_group(
        &self,
        request: Request<v1::DeleteGroupRequest>,
    ) -> Result<Response<v1::DeleteGroupResponse>, Status> {
        let by = Caller::name_of(&request);
        let (request, _) = self.admit(request, Operation::Delete, |asked| &asked.group_id)?;

        let group_id = request.group_id;
        let delete = DeleteGroup { group_id: GroupId::from(&*group_id) };
        match self.ask(&group_id, Ask::Delete(delete)).await? {
            Reply::Done => {
                audit::change(&by, "delete_group", format_args!("{group_id:?}"));
                Ok(Response::new(v1::DeleteGroupResponse {}))
            }
            reply => Err(wrong(&reply)),
        }
    }

    async fn join_group(
        &self,
        request: Request<v1::JoinGroupRequest>,
    ) -> Result<Response<v1::JoinGroupResponse>, Status> {
        let (client_id, client_host) = (client_id(&request), host(&request));
        self.join(self.admit(request, Operation::Read, |asked| &asked.group_id)?.0, client_id, client_host)
            .await
            .map(Response::new)
    }

    async fn sync_group(
        &self,
        request: Request<v1::SyncGroupRequest>,
    ) -> Result<Response<v1::SyncGroupResponse>, Status> {
        let (request, _) = self.admit(request, Operation::Read, |asked| &asked.group_id)?;

        self.sync(request).await.map(Response::new)
    }

    async fn classic_heartbeat(
        &self,
        request: Request<v1::ClassicHeartbeatRequest>,
    ) -> Result<Response<v1::ClassicHeartbeatResponse>, Status> {
        let (request, _) = self.admit(request, Operation::Read, |asked| &asked.group_id)?;

        self.beat(request).await?;
        Ok(Response::new(v1::ClassicHeartbeatResponse {}))
    }

    async fn leave_group(
        &self,
        request: Request<v1::LeaveGroupRequest>,
    ) -> Result<Response<v1::LeaveGroupResponse>, Status> {
        let (request, _) = self.admit(request, Operation::Read, |asked| &asked.group_id)?;

        self.leave(request).await?;
        Ok(Response::new(v1::LeaveGroupResponse {}))
    }
}

/// The name that a client gives itself in the header `client-id`.
fn client_id<T>(request: &Request<T>) -> Arc<str> {
    let named =
        request.metadata().get("client-id").and_then(|value| value.to_str().ok()).filter(|id| !id.is_empty());
    named.map_or(CLIENT_ID, |id| &id[..id.floor_char_boundary(CLIENT_ID_BYTES_MAX)]).into()
}

/// Where a client calls from, as Kafka writes it.
fn host<T>(request: &Request<T>) -> String {
    request.remote_addr().map(|address| format!("/{}", address.ip())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use semel_proto::v1::ErrorCode;
    use semel_runtime::budget::Principal;

    use super::*;
    use crate::{
        group::{members::MemberBudget, testing::Memory},
        runtime::principal,
    };

    fn offset(partition: i32, offset: i64) -> GroupOffset {
        GroupOffset { topic: "t".into(), partition, offset, leader_epoch: -1, ..Default::default() }
    }

    fn code(status: &Status) -> ErrorCode {
        v1::Error::from_status(status).error_code()
    }

    #[tokio::test]
    async fn a_member_works_from_join_to_leave() {
        let groups = Groups::new(Memory::front(), crate::group::testing::authorizer());
        let beat = |epoch| v1::GroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            member_epoch: epoch,
            rebalance_timeout_ms: if epoch == 0 { 10_000 } else { 0 },
            topics: if epoch == 0 { vec!["t".into()] } else { Vec::new() },
            ..Default::default()
        };
        let joined = groups.group_heartbeat(Request::new(beat(0))).await.unwrap().into_inner();
        let share = GroupPartitions { topic: "t".into(), partitions: vec![0, 1, 2, 3] };
        assert_eq!((joined.member_epoch, joined.assignment.unwrap().partitions), (2, vec![share.clone()]));
        assert_eq!(
            groups.group_heartbeat(Request::new(beat(2))).await.unwrap().into_inner().assignment,
            None
        );
        assert_eq!(
            code(&groups.group_heartbeat(Request::new(beat(7))).await.unwrap_err()),
            ErrorCode::FencedMemberEpoch
        );

        let commit = |member_epoch, offsets| v1::CommitOffsetsRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            member_epoch,
            offsets,
            ..Default::default()
        };
        let offsets = vec![offset(0, 5), offset(9, 5)];
        let failed =
            groups.commit_offsets(Request::new(commit(2, offsets))).await.unwrap().into_inner().failed;
        let failed: Vec<_> =
            failed.iter().map(|one| (one.partition, &*one.error.as_ref().unwrap().name)).collect();
        assert_eq!(failed, [(9, "UNKNOWN_TOPIC_OR_PARTITION")]);
        let stale = groups.commit_offsets(Request::new(commit(0, vec![offset(0, 6)]))).await.unwrap_err();
        assert_eq!(code(&stale), ErrorCode::StaleMemberEpoch);

        let fetch = v1::FetchOffsetsRequest { group_id: "g".into(), ..Default::default() };
        let fetched = groups.fetch_offsets(Request::new(fetch)).await.unwrap().into_inner().offsets;
        assert_eq!(fetched, [offset(0, 5)]);

        let describe = || Request::new(v1::DescribeGroupRequest { group_id: "g".into() });
        let described = groups.describe_group(describe()).await.unwrap().into_inner();
        assert_eq!(
            (&*described.r#type, &*described.state, &*described.last_rebalance),
            ("consumer", "Stable", "m joined")
        );
        assert_eq!(described.members[0].assigned, [share]);
        let delete = || Request::new(v1::DeleteGroupRequest { group_id: "g".into() });
        assert_eq!(code(&groups.delete_group(delete()).await.unwrap_err()), ErrorCode::NonEmptyGroup);
        groups.group_heartbeat(Request::new(beat(-1))).await.unwrap();
        groups.delete_group(delete()).await.unwrap();
        assert_eq!(code(&groups.describe_group(describe()).await.unwrap_err()), ErrorCode::GroupIdNotFound);
        let listed = groups.list_groups(Request::new(v1::ListGroupsRequest::default())).await.unwrap();
        assert_eq!(listed.into_inner().groups, []);
    }

    fn joining(member_id: &str) -> v1::GroupHeartbeatRequest {
        v1::GroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: member_id.into(),
            rebalance_timeout_ms: 10_000,
            topics: vec!["t".into()],
            ..Default::default()
        }
    }

    #[tokio::test]
    async fn a_foreign_producer_id_changes_nothing_and_tells_nothing() {
        let groups = Groups::new(Memory::front(), crate::group::testing::authorizer());
        let commit = |tenant: &str, producer_epoch| {
            let mut request = v1::CommitOffsetsRequest {
                group_id: tenant.into(),
                member_epoch: -1,
                offsets: vec![offset(0, 5)],
                ..Default::default()
            };
            let transaction = request.transaction.get_or_insert_default();
            transaction.transactional_id = tenant.into();
            transaction.producer = Some(v1::Producer { producer_id: 7, producer_epoch });
            groups.commit_offsets(Request::new(request))
        };
        commit("b", 3).await.unwrap();
        let shards = groups.front.shards();
        let before = format!("{:?}", shards.committed());
        shards.agrees(Err(semel_kafka_wire::ErrorCode::InvalidProducerIdMapping));
        for epoch in 2..=4 {
            assert_eq!(code(&commit("a", epoch).await.unwrap_err()), ErrorCode::InvalidProducerIdMapping);
        }
        assert_eq!(format!("{:?}", shards.committed()), before);
        commit("b", 3).await.unwrap();
    }

    #[tokio::test]
    async fn repeated_and_unknown_partitions_do_not_multiply() {
        let groups = Groups::new(Memory::front(), crate::group::testing::authorizer());
        let fetch = |topic: String, partitions: Vec<i32>| {
            let partitions = vec![GroupPartitions { topic, partitions }; 3];
            groups.fetch_offsets(Request::new(v1::FetchOffsetsRequest {
                group_id: "g".into(),
                partitions,
                ..Default::default()
            }))
        };
        let fetched = fetch("t".into(), vec![1, 9, 1, 0, 9]).await.unwrap().into_inner().offsets;
        assert_eq!(fetched, [offset(1, -1), offset(9, -1), offset(0, -1)]);
        let refused = fetch("t".repeat(10_000), (0..1000).collect()).await.unwrap_err();
        assert_eq!(code(&refused), ErrorCode::InvalidRequest);
    }

    #[tokio::test]
    async fn what_a_shard_cannot_store_or_afford_is_refused() {
        let groups = Groups::new(Memory::front(), crate::group::testing::authorizer());
        let long = || "x".repeat(32_768);
        for request in [
            joining(&long()),
            v1::GroupHeartbeatRequest { group_id: long(), ..joining("m") },
            v1::GroupHeartbeatRequest { instance_id: Some(long()), ..joining("m") },
            v1::GroupHeartbeatRequest { rack: Some(long()), ..joining("m") },
            v1::GroupHeartbeatRequest { topics: vec![long()], ..joining("m") },
        ] {
            assert_eq!(
                code(&groups.group_heartbeat(Request::new(request)).await.unwrap_err()),
                ErrorCode::InvalidRequest
            );
        }
        for (group_id, count) in [(long(), 1), ("x".repeat(30_000), 3000)] {
            let commit = v1::CommitOffsetsRequest {
                group_id,
                member_epoch: -1,
                offsets: vec![offset(0, 5); count],
                ..Default::default()
            };
            assert_eq!(
                code(&groups.commit_offsets(Request::new(commit)).await.unwrap_err()),
                ErrorCode::InvalidRequest
            );
        }
        let join = v1::JoinGroupRequest {
            group_id: "g".into(),
            protocols: vec![Default::default(); 101],
            ..Default::default()
        };
        assert_eq!(
            code(&groups.join_group(Request::new(join)).await.unwrap_err()),
            ErrorCode::InvalidRequest
        );
        for number in 0..=100 {
            let request = v1::GroupHeartbeatRequest {
                topic_regex: Some(number.to_string()),
                ..joining(&number.to_string())
            };
            assert_eq!(groups.group_heartbeat(Request::new(request)).await.is_ok(), number < 100);
        }
    }

    #[tokio::test]
    async fn members_are_charged_to_their_principal_until_they_are_gone() {
        let mut front = Memory::front();
        Arc::get_mut(&mut front).unwrap().members = MemberBudget::new(3000);
        let groups = Groups::new(front.clone(), crate::group::testing::authorizer());
        let join = |user: &str, member_id| {
            principal::scope(
                Principal::User(user.into()),
                groups.group_heartbeat(Request::new(joining(member_id))),
            )
        };
        let sweep =
            || (0..2).for_each(|_| front.members.sweep(PartitionIndex(0), &front.shards().committed()));
        for member_id in ["1", "2", "1"] {
            join("a", member_id).await.unwrap();
        }
        sweep();
        assert_eq!(code(&join("a", "3").await.unwrap_err()), ErrorCode::GroupMaxSizeReached);
        join("b", "4").await.unwrap();
        front.shards().wait(60_000);
        sweep();
        join("a", "3").await.unwrap();
    }
}
