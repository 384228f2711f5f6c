//! JoinGroup, SyncGroup, Heartbeat, LeaveGroup.

use std::sync::Arc;

use semel_group::{
    Error, MemberId, Reply, Request,
    classic::{
        heartbeat::{Heartbeat, Watch},
        join::JoinGroup,
        leave::{LeaveGroup, Leaving},
        sync::SyncGroup,
    },
};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        heartbeat::{HeartbeatRequest, HeartbeatResponse},
        join_group::{JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember},
        leave_group::{LeaveGroupRequest, LeaveGroupResponse, MemberResponse},
        sync_group::{SyncGroupRequest, SyncGroupResponse},
    },
};
use semel_model::Millis;

use super::{Asked, code_of, group, instance, member};
use crate::{
    group::front::{Failure, Front, Shards},
    runtime::Unavailable,
};

/// From here on a new member gets its id first and joins with that (KIP-394).
const MEMBER_ID_REQUIRED_FROM: i16 = 4;
/// From here on a leader that returns can be told not to assign (KIP-814).
const SKIP_ASSIGNMENT_FROM: i16 = 9;
/// Before this the name of the protocol can't be null.
const PROTOCOL_NULL_FROM: i16 = 7;
/// Before this LeaveGroup is about one member, and answers for it.
const LEAVE_MANY_FROM: i16 = 3;

fn text(text: &KString) -> Arc<str> {
    Arc::from(&**text)
}

pub(super) async fn join<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: JoinGroupRequest,
) -> Result<JoinGroupResponse, Unavailable> {
    let session_timeout = Millis(request.session_timeout_ms.into());
    let join = JoinGroup {
        group_id: group(&request.group_id),
        member_id: member(&request.member_id),
        instance_id: instance(request.group_instance_id.as_ref()),
        client_id: asked.client_id.into(),
        client_host: asked.client_host.into(),
        session_timeout,
        rebalance_timeout: match request.rebalance_timeout_ms {
            // Version 0 has none.
            ..0 => session_timeout,
            given => Millis(given.into()),
        },
        protocol_type: text(&request.protocol_type),
        protocols: request.protocols.into_iter().map(|one| (text(&one.name), one.metadata)).collect(),
        reason: request.reason.map(String::from),
        requires_known_member_id: asked.version >= MEMBER_ID_REQUIRED_FROM,
        supports_skip_assignment: asked.version >= SKIP_ASSIGNMENT_FROM,
    };
    let protocol_name = |name: Option<Arc<str>>| match name {
        Some(name) => Some(KString::from(&*name)),
        None => (asked.version < PROTOCOL_NULL_FROM).then(KString::default),
    };
    let refused = |error_code, member_id| JoinGroupResponse {
        error_code,
        member_id,
        protocol_name: protocol_name(None),
        ..Default::default()
    };
    match front.ask(asked.shard, Request::Join(join)).await.map_err(Failure::superseded) {
        Ok(Reply::Joined(joined)) => Ok(JoinGroupResponse {
            generation_id: joined.generation,
            protocol_type: joined.protocol_type.as_deref().map(KString::from),
            protocol_name: protocol_name(joined.protocol),
            leader: KString::from(joined.leader.as_str()),
            skip_assignment: joined.skip_assignment,
            member_id: KString::from(joined.member_id.as_str()),
            members: joined
                .members
                .into_iter()
                .map(|member| JoinGroupResponseMember {
                    member_id: KString::from(member.id.as_str()),
                    group_instance_id: member.instance_id.as_deref().map(KString::from),
                    metadata: member.metadata,
                })
                .collect(),
            ..Default::default()
        }),
        Err(Failure::Refused(Error::MemberIdRequired(id))) => {
            Ok(refused(ErrorCode::MemberIdRequired, KString::from(id.as_str())))
        }
        other => Ok(refused(code_of(other)?, request.member_id)),
    }
}

pub(super) async fn sync<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: SyncGroupRequest,
) -> Result<SyncGroupResponse, Unavailable> {
    let sync = SyncGroup {
        group_id: group(&request.group_id),
        generation: request.generation_id,
        member_id: MemberId::from(&*request.member_id),
        instance_id: instance(request.group_instance_id.as_ref()),
        protocol_type: request.protocol_type.as_ref().map(text),
        protocol: request.protocol_name.as_ref().map(text),
        assignments: request
            .assignments
            .into_iter()
            .map(|one| (MemberId::from(&*one.member_id), one.assignment))
            .collect(),
    };
    let refused = |error_code| SyncGroupResponse { error_code, ..Default::default() };
    match front.ask(asked.shard, Request::Sync(sync)).await.map_err(Failure::superseded) {
        Ok(Reply::Synced(synced)) => Ok(SyncGroupResponse {
            protocol_type: synced.protocol_type.as_deref().map(KString::from),
            protocol_name: synced.protocol.as_deref().map(KString::from),
            assignment: synced.assignment,
            ..Default::default()
        }),
        other => code_of(other).map(refused),
    }
}

pub(super) async fn heartbeat<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: HeartbeatRequest,
) -> Result<HeartbeatResponse, Unavailable> {
    let (group_id, generation) = (group(&request.group_id), request.generation_id);
    let question = match asked.hold {
        Some(hold) => Request::Watch(Watch { group_id, generation, hold }),
        None => Request::Heartbeat(Heartbeat {
            group_id,
            generation,
            member_id: MemberId::from(&*request.member_id),
            instance_id: instance(request.group_instance_id.as_ref()),
        }),
    };
    let error_code = match front.ask(asked.shard, question).await {
        Ok(Reply::Done) => ErrorCode::None,
        other => code_of(other)?,
    };
    Ok(HeartbeatResponse { error_code, ..Default::default() })
}

pub(super) async fn leave<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: LeaveGroupRequest,
) -> Result<LeaveGroupResponse, Unavailable> {
    let members = if asked.version < LEAVE_MANY_FROM {
        vec![Leaving { member_id: member(&request.member_id), instance_id: None, reason: None }]
    } else {
        let members = request.members.iter().map(|one| Leaving {
            member_id: member(&one.member_id),
            instance_id: instance(one.group_instance_id.as_ref()),
            reason: one.reason.clone().map(String::from),
        });
        members.collect()
    };
    let leave = LeaveGroup { group_id: group(&request.group_id), members };
    let each: Vec<ErrorCode> = match front.ask(asked.shard, Request::Leave(leave)).await {
        Ok(Reply::Left(left)) => left
            .members
            .iter()
            .map(|one| one.as_ref().map_or_else(Error::code, |()| ErrorCode::None))
            .collect(),
        // Where there is no group, nobody is in it.
        Err(Failure::Refused(Error::UnknownMemberId)) => {
            vec![ErrorCode::UnknownMemberId; request.members.len().max(1)]
        }
        other => return Ok(LeaveGroupResponse { error_code: code_of(other)?, ..Default::default() }),
    };
    if asked.version < LEAVE_MANY_FROM {
        let error_code = each.first().copied().unwrap_or(ErrorCode::None);
        return Ok(LeaveGroupResponse { error_code, ..Default::default() });
    }
    let members = request.members.into_iter().zip(each).map(|(one, error_code)| MemberResponse {
        member_id: one.member_id,
        group_instance_id: one.group_instance_id,
        error_code,
    });
    Ok(LeaveGroupResponse { members: members.collect(), ..Default::default() })
}
