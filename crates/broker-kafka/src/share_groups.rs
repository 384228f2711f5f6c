//! Requests for a share group's coordinator (KIP-932). What its members read is in [`share_fetch`](super::share_fetch).

use std::collections::BTreeMap;

use semel_broker_ops::{Coordinators, GroupProtocol::Share};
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

use crate::{
    call::Call,
    groups::{each_group, in_protocol},
};

/// They differ in the names of their messages.
macro_rules! carried {
    ($name:ident, $request:ident, $response:ident) => {
        pub(crate) async fn $name(coordinators: &Coordinators, call: &Call, request: $request) -> $response {
            let refused = |error_code| $response { error_code, ..Default::default() };
            in_protocol(Share, coordinators, call, &request.group_id, &request, refused).await
        }
    };
}

carried!(heartbeat, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse);
carried!(alter_offsets, AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse);
carried!(delete_offsets, DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse);

pub(crate) async fn describe_offsets(
    coordinators: &Coordinators,
    call: &Call,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let failed = |group_id, error_code| DescribeShareGroupOffsetsResponseGroup {
        group_id,
        error_code,
        ..Default::default()
    };
    let asked = request.groups.iter().map(|group| group.group_id.clone());
    let groups = if coordinators.speaks(Share) {
        let by_id: BTreeMap<_, _> = request.groups.iter().map(|group| (&group.group_id, group)).collect();
        let part = |ids: Vec<KString>| DescribeShareGroupOffsetsRequest {
            groups: ids.iter().map(|id| by_id[id].clone()).collect(),
        };
        each_group(
            coordinators,
            call,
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
