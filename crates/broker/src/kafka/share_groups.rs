//! Requests for a share group's coordinator (KIP-932). What its members read is in [`share_fetch`](super::share_fetch).

use std::collections::BTreeMap;

use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
        DeleteShareGroupOffsetsResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
        describe_share_group_offsets::{
            DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
            DescribeShareGroupOffsetsResponseGroup,
        },
    },
};

use super::groups::{each_group, in_protocol};
use crate::{coordinators::Caller, node::Node, ops::cluster::GroupProtocol::Share};

/// They differ in the names of their messages.
macro_rules! carried {
    ($name:ident, $request:ident, $response:ident) => {
        pub(super) async fn $name(
            node: &Node,
            caller: &Caller,
            request: $request,
            version: i16,
        ) -> $response {
            let refused = |error_code| $response { error_code, ..Default::default() };
            in_protocol(Share, (node, caller, version), &request.group_id, &request, refused).await
        }
    };
}

carried!(heartbeat, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse);
carried!(alter_offsets, AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse);
carried!(delete_offsets, DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse);

pub(super) async fn describe_offsets(
    node: &Node,
    caller: &Caller,
    request: DescribeShareGroupOffsetsRequest,
    version: i16,
) -> DescribeShareGroupOffsetsResponse {
    let failed = |group_id, error_code| DescribeShareGroupOffsetsResponseGroup {
        group_id,
        error_code,
        ..Default::default()
    };
    let asked = request.groups.iter().map(|group| group.group_id.clone());
    let groups = if node.speaks(Share) {
        let by_id: BTreeMap<_, _> = request.groups.iter().map(|group| (&group.group_id, group)).collect();
        let part = |ids: Vec<KString>| DescribeShareGroupOffsetsRequest {
            groups: ids.iter().map(|id| by_id[id].clone()).collect(),
        };
        each_group(
            (node, caller, version),
            asked.collect(),
            part,
            |answer| answer.groups,
            |one| &one.group_id,
            failed,
        )
        .await
    } else {
        asked.map(|id| failed(id, ErrorCode::UnsupportedVersion)).collect()
    };
    DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
}
