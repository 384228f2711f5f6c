//! The error codes that version 6 of TxnOffsetCommit adds.
//!
//! The request is forwarded as version 5, because coordinators, including those of earlier releases, need topic names. That version
//! has one code for three causes, so the broker looks the cause up after a rejection. The commit stays rejected whatever it finds.

use semel_broker_ops::{Cluster, Coordinators};
use semel_kafka_wire::{
    ErrorCode,
    messages::{
        DescribeGroupsRequest, OffsetFetchRequest, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
        offset_fetch::OffsetFetchRequestGroup,
    },
};

use crate::{call::Call, groups};

/// The first version with STALE_MEMBER_EPOCH and GROUP_ID_NOT_FOUND.
const CAUSES_FROM: i16 = 6;
/// The first version of OffsetFetch that validates the member epoch.
const FETCH_VERSION: i16 = 9;
/// The first version of DescribeGroups that returns GROUP_ID_NOT_FOUND.
const DESCRIBE_VERSION: i16 = 6;

pub(crate) async fn txn_offset_commit(
    coordinators: &Coordinators,
    cluster: &Cluster,
    call: &Call,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let member = (call.version >= CAUSES_FROM).then(|| OffsetFetchRequestGroup {
        group_id: request.group_id.clone(),
        member_id: Some(request.member_id.clone()),
        member_epoch: request.generation_id_or_member_epoch,
        topics: Some(Vec::new()),
    });
    let mut response = groups::txn_offset_commit(coordinators, cluster, call, request).await;
    let rejected: Vec<_> = response
        .topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
        .filter(|partition| partition.error_code == ErrorCode::IllegalGeneration)
        .collect();
    if !rejected.is_empty()
        && let Some(member) = member
        && let Some(code) = cause(coordinators, call, member).await
    {
        rejected.into_iter().for_each(|partition| partition.error_code = code);
    }
    response
}

/// `None` for a classic member's wrong generation, and if the coordinator does not respond.
async fn cause(
    coordinators: &Coordinators,
    call: &Call,
    member: OffsetFetchRequestGroup,
) -> Option<ErrorCode> {
    let group = member.group_id.clone();
    let fetch = OffsetFetchRequest { groups: vec![member], ..Default::default() };
    let fetched = coordinators.call(&group, FETCH_VERSION, &fetch, &call.context).await.ok()?;
    let mut code = fetched.groups.first()?.error_code;
    if code.is_none() {
        let describe = DescribeGroupsRequest { groups: vec![group.clone()], ..Default::default() };
        let described = coordinators.call(&group, DESCRIBE_VERSION, &describe, &call.context).await.ok()?;
        code = described.groups.first()?.error_code;
    }
    matches!(code, ErrorCode::StaleMemberEpoch | ErrorCode::GroupIdNotFound).then_some(code)
}
