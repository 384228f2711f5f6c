//! `GroupPositionService`. It reads copies of the shards' committed state, so no shard waits for it.

use std::collections::BTreeMap;

use futures::future::join_all;
use semel_group::{Group, GroupId, GroupRole, offsets::readers::Reader};
use semel_model::{Offset, Timestamp, TopicPartition};
use semel_proto::internal::v1::{
    LowestPositionsRequest, LowestPositionsResponse, PartitionOffset,
    group_position_service_server::GroupPositionService, lowest_positions_response::Position,
};
use tonic::{Request, Response, Status};

use crate::runtime::Host;

pub(crate) struct Positions(pub(crate) Host<GroupRole>);

#[tonic::async_trait]
impl GroupPositionService for Positions {
    async fn lowest_positions(
        &self,
        request: Request<LowestPositionsRequest>,
    ) -> Result<Response<LowestPositionsResponse>, Status> {
        let (host, request) = (&self.0, request.into_inner());
        let permit = host.scan_permit().await;
        let served = host
            .shards()
            .into_iter()
            .map(|shard| async move { Some((shard.get(), host.states(Some(shard)).await.ok()?.pop()?)) });
        let (shards, states): (Vec<i32>, Vec<Group>) = join_all(served).await.into_iter().flatten().unzip();
        let now = host.now();
        let positions = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            lowest(&states, &request.partitions.iter().filter_map(PartitionOffset::parsed).collect(), now)
        });
        let positions = positions.await.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(LowestPositionsResponse { shards, positions }))
    }
}

fn lowest(shards: &[Group], log_starts: &BTreeMap<TopicPartition, Offset>, now: Timestamp) -> Vec<Position> {
    let mut lowest = BTreeMap::<(TopicPartition, bool), (Offset, GroupId)>::new();
    for shard in shards {
        shard.each_reader(now, |group_id, id, reader| {
            let Some(&start) = log_starts.get(&id) else { return };
            let (offset, is_live) = match reader {
                Reader::Live(offset) => (offset, true),
                // It has lost its next record, and holds no others.
                Reader::Idle(offset) if offset < start => return,
                Reader::Idle(offset) => (offset, false),
                // It may have begun at the end, so its hold is the bounded one.
                Reader::Unstarted => (start, false),
            };
            if lowest.get(&(id, is_live)).is_none_or(|(other, _)| offset < *other) {
                lowest.insert((id, is_live), (offset, group_id.clone()));
            }
        });
    }
    let position =
        |((id, is_live), (offset, group_id)): ((TopicPartition, bool), (Offset, GroupId))| Position {
            at: Some(PartitionOffset::new(id, offset)),
            group_id: group_id.to_string(),
            is_idle: !is_live,
        };
    lowest.into_iter().map(position).collect()
}
