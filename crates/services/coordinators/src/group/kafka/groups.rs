//! DescribeGroups, ListGroups, DeleteGroups.

use semel_group::{
    Error, Reply, Request,
    groups::{delete::DeleteGroup, describe::DescribeGroup, list::ListGroups},
};
use semel_kafka_wire::{
    KString,
    messages::{
        delete_groups::{DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse},
        describe_groups::{
            DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
        },
        list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup},
    },
};

use super::{Asked, done, group, refusal, why_not};
use crate::{
    group::front::{Failure, Front, Shards, unexpected},
    runtime::Unavailable,
};

/// Before this a group that is not there is a Dead one (KIP-1043).
const NOT_FOUND_FROM: i16 = 6;

pub(super) async fn describe<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: DescribeGroupsRequest,
) -> Result<DescribeGroupsResponse, Unavailable> {
    let mut groups = Vec::with_capacity(request.groups.len());
    let authorized_operations = super::operations(request.include_authorized_operations);
    for group_id in request.groups {
        let dead = DescribedGroup { group_id, group_state: KString::from("Dead"), ..Default::default() };
        let describe = Request::Describe(DescribeGroup { group_id: group(&dead.group_id) });
        groups.push(match front.ask(asked.shard, describe).await {
            Ok(Reply::Described(described)) => DescribedGroup {
                authorized_operations,
                group_id: dead.group_id,
                group_state: KString::from(described.state),
                protocol_type: KString::from(&*described.protocol_type),
                protocol_data: KString::from(&*described.protocol),
                members: described
                    .members
                    .into_iter()
                    .map(|member| DescribedGroupMember {
                        member_id: KString::from(member.id.as_str()),
                        group_instance_id: member.instance_id.as_deref().map(KString::from),
                        client_id: KString::from(&*member.client_id),
                        client_host: KString::from(&*member.client_host),
                        member_metadata: member.metadata,
                        member_assignment: member.assignment,
                    })
                    .collect(),
                ..Default::default()
            },
            Err(Failure::Refused(Error::GroupIdNotFound(_))) if asked.version < NOT_FOUND_FROM => {
                DescribedGroup { authorized_operations, ..dead }
            }
            other => {
                let (error_code, error_message) = why_not(other)?;
                DescribedGroup { error_code, error_message, ..dead }
            }
        });
    }
    Ok(DescribeGroupsResponse { groups, ..Default::default() })
}

pub(super) async fn list<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: ListGroupsRequest,
) -> Result<ListGroupsResponse, Unavailable> {
    let strings = |strings: Vec<KString>| strings.into_iter().map(String::from).collect();
    let list = ListGroups { states: strings(request.states_filter), types: strings(request.types_filter) };
    let replies = match asked.shard.0 {
        ..0 => front.ask_each(Request::List(list)).await,
        _ => front.ask(asked.shard, Request::List(list)).await.map(|reply| vec![reply]),
    };
    let replies = match replies {
        Ok(replies) => replies,
        Err(failure) => {
            return Ok(ListGroupsResponse { error_code: refusal(failure)?, ..Default::default() });
        }
    };
    let mut groups = Vec::new();
    for reply in replies {
        let Reply::Listed(listed) = reply else {
            return Ok(ListGroupsResponse { error_code: unexpected(&reply).code(), ..Default::default() });
        };
        groups.extend(listed.into_iter().map(|group| ListedGroup {
            group_id: KString::from(group.group_id.as_str()),
            protocol_type: KString::from(&*group.protocol_type),
            group_state: KString::from(group.state),
            group_type: KString::from(group.group_type),
        }));
    }
    groups.sort_by_cached_key(|group| super::rank(&group.group_id));
    Ok(ListGroupsResponse { groups, ..Default::default() })
}

pub(super) async fn delete<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: DeleteGroupsRequest,
) -> Result<DeleteGroupsResponse, Unavailable> {
    let mut results = Vec::with_capacity(request.groups_names.len());
    for group_id in request.groups_names {
        let delete = Request::Delete(DeleteGroup { group_id: group(&group_id) });
        let (error_code, error_message) = done(front.ask(asked.shard, delete).await)?;
        results.push(DeletableGroupResult { group_id, error_code, error_message });
    }
    Ok(DeleteGroupsResponse { results, ..Default::default() })
}
