//! `semel.v1.GroupInspectionService`. It reads copies of the shards' committed state, so no shard waits for it.

use std::sync::Arc;

use semel_group::{
    Group, GroupId, GroupRole,
    groups::inspect::{AwaitedStep, MemberIdentity},
};
use semel_metadata::acl::{CLUSTER, Operation, Resource};
use semel_model::Timestamp;
use semel_node::access::{Authorizer, Rights};
use semel_proto::v1::{
    self, group_inspection as wire, group_inspection_service_server::GroupInspectionService,
};
use tonic::{Request, Response, Status};

use crate::{
    group::grpc::shard_of_group,
    runtime::{Host, status_of},
};

/// The offsets in one response.
const POSITIONS_MAX: usize = 500_000;

pub(crate) struct Inspection {
    pub(crate) host: Host<GroupRole>,
    pub(crate) authorizer: Authorizer,
}

#[tonic::async_trait]
impl GroupInspectionService for Inspection {
    async fn inspect_groups(
        &self,
        request: Request<v1::InspectGroupsRequest>,
    ) -> Result<Response<v1::InspectGroupsResponse>, Status> {
        let image = self.host.caught_up_image().map_err(status_of)?;
        let (rights, filter) = (self.authorizer.rights_of(&image, &request), request.into_inner());
        let shard = match filter.group_id.as_deref() {
            None => None,
            Some(id) => {
                rights.require(Operation::Describe, Resource::group(id))?;
                Some(shard_of_group(&image, id)?)
            }
        };
        let permit = self.host.scan_permit().await;
        let states = self.host.states(shard).await.map_err(status_of)?;
        let inspector = Inspector {
            rights,
            filter,
            now: self.host.now(),
            positions_left: POSITIONS_MAX,
            is_truncated: false,
        };
        let response = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            inspector.run(&states)
        })
        .await;
        response.map(Response::new).map_err(|error| Status::internal(error.to_string()))
    }

    async fn list_group_denials(
        &self,
        request: Request<v1::ListGroupDenialsRequest>,
    ) -> Result<Response<v1::ListGroupDenialsResponse>, Status> {
        let image = self.host.caught_up_image().map_err(status_of)?;
        let denials = self.authorizer.recent_denials(&image, &self.authorizer.rights_of(&image, &request));
        Ok(Response::new(v1::ListGroupDenialsResponse { denials }))
    }
}

/// One request at work.
struct Inspector {
    rights: Rights,
    filter: v1::InspectGroupsRequest,
    now: Timestamp,
    positions_left: usize,
    is_truncated: bool,
}

impl Inspector {
    fn run(mut self, shards: &[Group]) -> v1::InspectGroupsResponse {
        let (named, mut groups) = (self.filter.group_id.as_deref().map(GroupId::from), Vec::new());
        for shard in shards {
            match &named {
                Some(id) => {
                    groups.extend(self.group(shard, id).map(|group| self.with_members(group, shard, id)))
                }
                None => groups.extend(shard.group_ids().filter_map(|id| self.group(shard, id))),
            }
        }
        v1::InspectGroupsResponse { groups, truncated: self.is_truncated }
    }

    /// `None` if the group does not exist, does not pass the filter, or is hidden from the caller.
    fn group(&mut self, shard: &Group, id: &GroupId) -> Option<v1::GroupInspection> {
        let summary = shard.summary(id)?;
        let listed = v1::GroupInspection {
            group_id: id.to_string(),
            r#type: summary.group_type.to_owned(),
            protocol_type: summary.protocol_type.to_string(),
            state: summary.state.to_owned(),
            ..Default::default()
        };
        let (topic, producer_id) = (self.filter.topic.as_deref(), self.filter.producer_id);
        if !self.rights.permits(Operation::Describe, Resource::group(id)) {
            let is_listed =
                topic.is_none() && producer_id.is_none() && self.rights.permits(Operation::Describe, CLUSTER);
            return is_listed.then_some(v1::GroupInspection { restricted: true, ..listed });
        }
        let is_shown = |of: &Arc<str>| topic.is_none_or(|topic| topic == &**of) && self.rights.sees(of);
        let pending =
            shard.pending_offsets(id).filter(|one| is_shown(&one.topic)).map(|one| wire::PendingOffset {
                topic: one.topic.to_string(),
                partition: one.partition.get(),
                offset: one.offset.get(),
                producer_id: one.producer_id.get(),
            });
        let pending_offsets: Vec<_> = pending.collect();
        if producer_id.is_some_and(|id| pending_offsets.iter().all(|one| one.producer_id != id)) {
            return None;
        }
        let positions =
            shard.positions(id).filter(|one| one.offset.get() >= 0 && is_shown(&one.topic)).map(|one| {
                wire::Position {
                    topic: one.topic.to_string(),
                    partition: one.partition.get(),
                    offset: one.offset.get(),
                    unchanged_for_ms: one.changed.map(|changed| self.age_ms(changed)),
                }
            });
        let mut positions: Vec<_> = positions.take(self.positions_left + 1).collect();
        if topic.is_some() && positions.is_empty() && pending_offsets.is_empty() {
            return None;
        }
        self.is_truncated |= positions.len() > self.positions_left;
        positions.truncate(self.positions_left);
        self.positions_left -= positions.len();
        positions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        let members = i32::try_from(summary.members).unwrap_or(i32::MAX);
        Some(v1::GroupInspection { members, positions, pending_offsets, ..listed })
    }

    fn with_members(&self, group: v1::GroupInspection, shard: &Group, id: &GroupId) -> v1::GroupInspection {
        let rebalances = shard.last_rebalances(id).map(|rebalance| wire::Rebalance {
            age_ms: self.age_ms(rebalance.at),
            reason: rebalance.reason.to_string(),
            member: rebalance.member.as_ref().map(member),
        });
        let awaited = shard.awaited_members(id).into_iter().map(|(one, step)| {
            let step = match step {
                AwaitedStep::Join => "join",
                AwaitedStep::Assign => "assign",
                AwaitedStep::Revoke => "revoke",
                AwaitedStep::Heartbeat => "heartbeat",
                AwaitedStep::Return => "return",
            };
            wire::AwaitedMember { member: Some(member(&one)), step: step.to_owned() }
        });
        v1::GroupInspection { rebalances: rebalances.collect(), awaited_members: awaited.collect(), ..group }
    }

    fn age_ms(&self, then: Timestamp) -> i64 {
        self.now.get().saturating_sub(then.get()).max(0)
    }
}

fn member(member: &MemberIdentity) -> wire::Member {
    wire::Member {
        member_id: member.id.to_string(),
        instance_id: member.instance_id.as_ref().map(ToString::to_string).unwrap_or_default(),
        client: Some(v1::ClientIdentity {
            user: String::new(),
            client_id: member.client_id.to_string(),
            host: member.client_host.trim_start_matches('/').to_owned(),
        }),
    }
}
