//! `semel.keys.v1.KeyService` for producers, and `OnceService` for other brokers.

use std::sync::Arc;

use semel_broker_ops::{Failure, QuotaKind};
use semel_kafka_wire::ErrorCode;
use semel_model::{Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicId, TopicPartition};
use semel_proto::{
    internal::v1::{self as pb, once_service_server::OnceService},
    keys_v1::{PlaceKeysRequest, PlaceKeysResponse, key_service_server::KeyService},
};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use crate::{context::split, gate::OperationsGate, service::service};

const KEYS_MAX: usize = 100_000;
/// Calls that walk logs at a time; others wait.
const WALKS_MAX: usize = 4;

pub(crate) struct OnceApi {
    gate: OperationsGate,
    walks: Arc<Semaphore>,
}

impl OnceApi {
    pub(crate) fn new(gate: OperationsGate) -> Self {
        Self { gate, walks: Arc::new(Semaphore::new(WALKS_MAX)) }
    }
}

service!(
impl KeyService for OnceApi {
    async fn place_keys(
        &self,
        request: Request<PlaceKeysRequest>,
    ) -> Result<Response<PlaceKeysResponse>, Status> {
        let ((context, request), ops) = (split(request), self.gate.get()?);
        if request.keys.len() > KEYS_MAX {
            return Err(
                Failure::new(ErrorCode::InvalidRequest, format!("specify at most {KEYS_MAX} keys")).into()
            );
        }
        ops.quotas.throttle(&context, QuotaKind::RequestTime).await;
        Ok(Response::new(ops.records.place_keys(&context, &request.topic, &request.keys).await?))
    }
}
);

service!(
impl OnceService for OnceApi {
    async fn find_keys(
        &self,
        request: Request<pb::FindKeysRequest>,
    ) -> Result<Response<pb::FindKeysResponse>, Status> {
        let request = request.into_inner();
        let id = partition_id(&request.topic_id, request.partition)?;
        let digests = request.keys.as_chunks().0.iter().copied().map(u128::from_be_bytes).collect();
        let found = self
            .gate
            .get()?
            .records
            .find_keys(id, digests, request.fence.then_some(request.partition_count as usize))
            .await?;
        Ok(Response::new(pb::FindKeysResponse { found }))
    }

    async fn skip_holes(
        &self,
        request: Request<pb::SkipHolesRequest>,
    ) -> Result<Response<pb::SkipHolesResponse>, Status> {
        let positions = request.get_ref().positions.iter();
        let positions = positions
            .map(|at| Ok((partition_id(&at.topic_id, at.partition)?, Offset(at.offset))))
            .collect::<Result<Vec<_>, Status>>()?;
        let (ops, permit) = (self.gate.get()?, self.walks.clone().acquire_owned().await);
        let offsets = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            ops.records.skip_final_holes(&positions).into_iter().map(Offset::get).collect()
        });
        let offsets = offsets.await.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(pb::SkipHolesResponse { offsets }))
    }

    async fn find_originals(
        &self,
        request: Request<pb::FindOriginalsRequest>,
    ) -> Result<Response<pb::FindOriginalsResponse>, Status> {
        let request = request.into_inner();
        let ids = request.partitions.iter().map(|index| partition_id(&request.topic_id, *index));
        let ids = ids.collect::<Result<Vec<_>, Status>>()?;
        let keys = request.keys.as_chunks().0.iter().copied().map(u128::from_be_bytes).collect();
        let sender = (ProducerId(request.producer_id), ProducerEpoch(request.producer_epoch as i16));
        Ok(Response::new(self.gate.get()?.records.tell_originals(&ids, sender, keys, request.attempts_before).await?))
    }
}
);

fn partition_id(topic_id: &[u8], partition: i32) -> Result<TopicPartition, Status> {
    let topic = topic_id.try_into().map_err(|_| Status::invalid_argument("a topic id has 16 bytes"))?;
    Ok(TopicPartition { topic: TopicId::from_bytes(topic), partition: PartitionIndex(partition) })
}
