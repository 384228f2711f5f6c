//! Whole calls, as brokers make them, against one shard in memory. The answers are those of Apache Kafka 4.4.

use std::sync::Arc;

use bytes::Bytes;
use semel_kafka_wire::{
    ApiRequest, ErrorCode, KString, decode_body, encode_body,
    messages::{
        consumer_group_describe::ConsumerGroupDescribeRequest,
        consumer_group_heartbeat::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse},
        delete_groups::DeleteGroupsRequest,
        describe_groups::DescribeGroupsRequest,
        heartbeat::HeartbeatRequest,
        join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse},
        leave_group::{LeaveGroupRequest, MemberIdentity},
        list_groups::ListGroupsRequest,
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup},
        sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
        txn_offset_commit::{
            TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
        },
    },
};
use semel_metadata::CoordinatorKind;
use semel_proto::internal::v1::{
    CoordinatorCallRequest, WriteMarkersRequest,
    group_coordinator_service_server::GroupCoordinatorService,
    write_markers_request::{Marker, TopicPartitions},
};
use tokio_util::sync::CancellationToken;

use super::Calls;
use crate::group::{
    front::{Front, Shards},
    testing::Memory,
};

struct Client {
    front: Arc<Front<Memory>>,
    calls: Calls<Memory>,
}

impl Client {
    fn new() -> Self {
        let front = Memory::front();
        Self { calls: Calls::new(front.clone(), CancellationToken::new()), front }
    }

    async fn call<R: ApiRequest>(&self, version: i16, request: R) -> R::Response {
        let call = CoordinatorCallRequest {
            shard: 0,
            api_key: R::KEY.code().into(),
            api_version: version.into(),
            body: encode_body(&request, version).unwrap(),
            client_id: "c".into(),
            client_host: "/127.0.0.1".into(),
            ..Default::default()
        };
        let response = self.calls.call(tonic::Request::new(call)).await.unwrap();
        decode_body(response.into_inner().body, version).unwrap()
    }

    async fn join(&self, version: i16, member_id: &str, instance_id: Option<&str>) -> JoinGroupResponse {
        let request = JoinGroupRequest {
            group_id: "g".into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: if version == 0 { -1 } else { 10_000 },
            member_id: member_id.into(),
            group_instance_id: instance_id.map(KString::from),
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata: Bytes::new() }],
            reason: None,
        };
        // An empty group waits a moment for more members, here none at all.
        let (joined, ()) = tokio::join!(self.call(version, request), async {
            tokio::task::yield_now().await;
            self.front.shards().wait(1);
        });
        joined
    }

    async fn sync(&self, joined: &JoinGroupResponse) -> ErrorCode {
        let member_id = joined.member_id.clone();
        let assignment = SyncGroupRequestAssignment { member_id: member_id.clone(), assignment: "a".into() };
        let request = SyncGroupRequest {
            group_id: "g".into(),
            generation_id: joined.generation_id,
            member_id,
            assignments: vec![assignment],
            ..Default::default()
        };
        self.call(3, request).await.error_code
    }

    async fn commit(&self, version: i16, member_id: &str, epoch: i32, offset: i64) -> ErrorCode {
        let partition = OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
        let topic =
            OffsetCommitRequestTopic { name: "t".into(), partitions: vec![partition], ..Default::default() };
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: epoch,
            member_id: member_id.into(),
            topics: vec![topic],
            ..Default::default()
        };
        self.call(version, request).await.topics[0].partitions[0].error_code
    }

    /// -1: none.
    async fn committed(&self) -> i64 {
        let group = OffsetFetchRequestGroup { group_id: "g".into(), topics: None, ..Default::default() };
        let request = OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() };
        let response = self.call(9, request).await;
        response.groups[0].topics.first().map_or(-1, |topic| topic.partitions[0].committed_offset)
    }

    async fn commit_in_transaction(
        &self,
        version: i16,
        (member_id, instance_id, generation): (&str, Option<&str>, i32),
    ) -> ErrorCode {
        let partition = TxnOffsetCommitRequestPartition { committed_offset: 7, ..Default::default() };
        let topic = TxnOffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: "x".into(),
            group_id: "g".into(),
            producer_id: 5,
            producer_epoch: 0,
            generation_id_or_member_epoch: generation,
            member_id: member_id.into(),
            group_instance_id: instance_id.map(KString::from),
            topics: vec![topic],
        };
        self.call(version, request).await.topics[0].partitions[0].error_code
    }

    async fn end(&self, committed: bool) -> i32 {
        let offsets = self.front.shards().image().topic_by_name(CoordinatorKind::Group.topic()).unwrap().id;
        let topic_id = offsets.to_bytes().to_vec().into();
        let marker = Marker {
            producer_id: 5,
            producer_epoch: 0,
            committed,
            topics: vec![TopicPartitions { topic_id, partitions: vec![0], ..Default::default() }],
            ..Default::default()
        };
        let request = WriteMarkersRequest { markers: vec![marker] };
        let response = self.calls.write_markers(tonic::Request::new(request)).await.unwrap();
        response.into_inner().results[0].error_code
    }

    async fn beat(
        &self,
        member_id: &str,
        epoch: i32,
        topics: Option<&[&str]>,
    ) -> ConsumerGroupHeartbeatResponse {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: member_id.into(),
            member_epoch: epoch,
            rebalance_timeout_ms: if topics.is_some() { 10_000 } else { -1 },
            subscribed_topic_names: topics
                .map(|topics| topics.iter().map(|name| KString::from(*name)).collect()),
            topic_partitions: topics.map(|_| Vec::new()),
            ..Default::default()
        };
        self.call(1, request).await
    }
}

/// Case 17.
#[tokio::test]
async fn who_asks_to_join_and_goes_away_costs_nothing() {
    let client = Client::new();
    let first = client.join(7, "", None).await;
    assert_eq!(first.error_code, ErrorCode::MemberIdRequired);
    let joined = client.join(7, &first.member_id, None).await;
    assert_eq!((joined.error_code, joined.generation_id), (ErrorCode::None, 1));
    assert_eq!(joined.leader, joined.member_id);
    assert_eq!(client.sync(&joined).await, ErrorCode::None);
    for _ in 0..20 {
        assert_eq!(client.join(7, "", None).await.error_code, ErrorCode::MemberIdRequired);
    }
    let heartbeat = HeartbeatRequest {
        group_id: "g".into(),
        generation_id: 1,
        member_id: joined.member_id.clone(),
        ..Default::default()
    };
    assert_eq!(client.call(4, heartbeat).await.error_code, ErrorCode::None);
    let describe = DescribeGroupsRequest { groups: vec!["g".into(), "h".into()], ..Default::default() };
    let described = client.call(5, describe.clone()).await.groups;
    assert_eq!((&*described[0].group_state, described[0].members.len()), ("Stable", 1));
    assert_eq!((&*described[1].group_state, described[1].error_code), ("Dead", ErrorCode::None));
    assert_eq!(client.call(6, describe).await.groups[1].error_code, ErrorCode::GroupIdNotFound);
    assert_eq!(client.join(7, "never-given", None).await.error_code, ErrorCode::UnknownMemberId);
}

#[tokio::test]
async fn every_version_of_join_is_answered_as_its_clients_read_it() {
    for version in 0..=9 {
        let client = Client::new();
        let mut joined = client.join(version, "", None).await;
        if version >= 4 {
            assert_eq!(joined.error_code, ErrorCode::MemberIdRequired, "v{version}");
            joined = client.join(version, &joined.member_id, None).await;
        }
        assert_eq!((joined.error_code, joined.protocol_name.as_deref()), (ErrorCode::None, Some("range")));
        let leaving = MemberIdentity { member_id: joined.member_id.clone(), ..Default::default() };
        let leave = |version: i16| match version {
            ..3 => LeaveGroupRequest {
                group_id: "g".into(),
                member_id: joined.member_id.clone(),
                ..Default::default()
            },
            _ => LeaveGroupRequest {
                group_id: "g".into(),
                members: vec![leaving.clone()],
                ..Default::default()
            },
        };
        let version = version.min(5);
        let left = client.call(version, leave(version)).await;
        assert_eq!(left.error_code, ErrorCode::None);
        let again = client.call(version, leave(version)).await;
        let code = again.members.first().map_or(again.error_code, |member| member.error_code);
        assert_eq!(code, ErrorCode::UnknownMemberId, "v{version}");
    }
}

/// Case 12.
#[tokio::test]
async fn offsets_of_a_transaction_from_a_member_that_was_replaced() {
    let client = Client::new();
    let joined = client.join(7, "", Some("i1")).await;
    assert_eq!(client.sync(&joined).await, ErrorCode::None);
    let id = &*joined.member_id;
    for (who, code) in [
        ((id, Some("i1"), 1), ErrorCode::None),
        ((id, Some("i1"), 0), ErrorCode::IllegalGeneration),
        ((id, Some("i1"), 2), ErrorCode::IllegalGeneration),
        (("nobody", None, 1), ErrorCode::UnknownMemberId),
        (("nobody", Some("i1"), 1), ErrorCode::FencedInstanceId),
        (("", None, -1), ErrorCode::None),
    ] {
        assert_eq!(client.commit_in_transaction(3, who).await, code, "{who:?}");
    }
    // Once for the producer id and once for the transaction; its coordinator is not to take the group in for an older client.
    let asked = client.front.shards().asked();
    assert_eq!(
        asked.iter().map(|one| (&*one.transactional_id, one.may_join)).collect::<Vec<_>>(),
        [("x", false); 2]
    );
    assert_eq!(client.end(false).await, 0);
    assert_eq!(client.committed().await, -1);
}

#[tokio::test]
async fn offsets_count_when_their_transaction_is_committed() {
    let client = Client::new();
    let nobody = ("", None, -1);
    for (version, code) in [(3, ErrorCode::InvalidTxnState), (4, ErrorCode::TransactionAbortable)] {
        client.front.shards().agrees(Err(ErrorCode::TransactionAbortable));
        assert_eq!(client.commit_in_transaction(version, nobody).await, code);
    }
    client.front.shards().agrees(Ok(()));
    assert_eq!(client.commit(9, "", -1, 3).await, ErrorCode::None);
    assert_eq!(client.commit_in_transaction(5, nobody).await, ErrorCode::None);
    assert!(client.front.shards().asked().last().unwrap().may_join);
    // Undecided.
    assert_eq!(client.committed().await, -1);
    assert_eq!(client.end(true).await, 0);
    assert_eq!(client.committed().await, 7);
}

#[tokio::test]
async fn groups_of_the_new_protocol() {
    let client = Client::new();
    let joined = client.beat("m", 0, Some(&["t"])).await;
    assert_eq!((joined.error_code, joined.member_epoch), (ErrorCode::None, 2));
    assert_eq!(joined.assignment.unwrap().topic_partitions[0].partitions, [0, 1, 2, 3]);
    assert_eq!(client.beat("m", 2, None).await.assignment, None);
    assert_eq!(client.beat("", 0, Some(&["t"])).await.error_code, ErrorCode::InvalidRequest);
    let fenced = client.beat("m", 5, None).await;
    assert_eq!(fenced.error_code, ErrorCode::FencedMemberEpoch);
    assert!(fenced.error_message.is_some());

    assert_eq!(client.commit(9, "m", 2, 4).await, ErrorCode::None);
    assert_eq!(client.commit(9, "m", 0, 5).await, ErrorCode::StaleMemberEpoch);
    assert_eq!(client.commit(8, "m", 0, 5).await, ErrorCode::UnsupportedVersion);
    assert_eq!(client.commit(8, "m", 2, 5).await, ErrorCode::UnsupportedVersion);
    assert_eq!(client.committed().await, 4);

    let describe =
        ConsumerGroupDescribeRequest { group_ids: vec!["g".into(), "h".into()], ..Default::default() };
    let groups = client.call(1, describe).await.groups;
    assert_eq!((&*groups[0].group_state, &*groups[0].assignor_name), ("Stable", "uniform"));
    let member = &groups[0].members[0];
    assert_eq!((member.member_type, &*member.assignment.topic_partitions[0].topic_name), (1, "t"));
    assert_eq!(groups[1].error_code, ErrorCode::GroupIdNotFound);
    let list = client.call(5, ListGroupsRequest::default()).await.groups;
    assert_eq!(
        (&*list[0].group_id, &*list[0].group_type, &*list[0].group_state),
        ("g", "consumer", "Stable")
    );

    let delete = || DeleteGroupsRequest { groups_names: vec!["g".into()] };
    assert_eq!(client.call(2, delete()).await.results[0].error_code, ErrorCode::NonEmptyGroup);
    assert_eq!(client.beat("m", -1, None).await.member_epoch, -1);
    assert_eq!(client.call(2, delete()).await.results[0].error_code, ErrorCode::None);
    assert_eq!(client.call(2, delete()).await.results[0].error_code, ErrorCode::GroupIdNotFound);
    assert_eq!(client.committed().await, -1);
}

#[tokio::test]
async fn the_longest_instance_id_gives_a_member_id_that_can_be_stored() {
    let client = Client::new();
    let joined = client.join(7, "", Some(&"i".repeat(32_767))).await;
    assert_eq!(client.sync(&joined).await, ErrorCode::None);
}
