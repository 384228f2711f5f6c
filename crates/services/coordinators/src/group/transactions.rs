//! What a transaction's coordinator says before the first offsets of the transaction enter a group.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use semel_group::offsets::joining::{NOT_FOUND, PATIENCE, verification_error};
use semel_kafka_wire::{
    ApiRequest, ErrorCode, KString, decode_body, encode_body,
    messages::add_partitions_to_txn::{
        AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
        AddPartitionsToTxnTransaction,
    },
};
use semel_metadata::{ClusterImage, CoordinatorKind, shard_of};
use semel_model::{Backoff, PartitionIndex, ProducerEpoch, ProducerId};
use semel_proto::{
    internal::v1::CoordinatorCallRequest,
    v1::{Error, ErrorCode as WireCode},
};
use semel_runtime::{
    budget::{Budget, Principal},
    recent::Recent,
};
use tokio::time::Instant;

use crate::{
    group::front::partitions_of,
    runtime::{Nodes, principal},
};

/// Between two attempts.
const BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(20));
/// Of AddPartitionsToTxn: the newest.
const VERSION: i16 = 5;

/// A shard of the offsets topic as part of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) transactional_id: String,
    pub(crate) producer_id: ProducerId,
    pub(crate) producer_epoch: ProducerEpoch,
    pub(crate) shard: PartitionIndex,
    /// The transaction may take it in now; else it must have already.
    pub(crate) may_join: bool,
}

/// The transactional ids that producer ids belong to, as their coordinators have confirmed. A producer id never changes its owner.
/// This is a cache: a miss costs one more request.
pub(crate) struct ProducerOwners(Mutex<Recent<ProducerId, String>>);

impl ProducerOwners {
    const IDS_MAX: usize = 50_000;
    const ID_BYTES_MAX: usize = 512;

    pub(crate) const fn new() -> Self {
        Self(Mutex::new(Recent::new(Self::IDS_MAX)))
    }

    pub(crate) fn knows(&self, claim: &Membership) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&claim.producer_id)
            == Some(&claim.transactional_id)
    }

    pub(crate) fn remember(&self, confirmed: &Membership) {
        if confirmed.transactional_id.len() <= Self::ID_BYTES_MAX {
            let mut owners = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            owners
                .touch(confirmed.producer_id, Instant::now(), String::new)
                .clone_from(&confirmed.transactional_id);
        }
    }
}

/// `Err`: Kafka's code for the refusal.
pub(crate) type Agreed = Result<(), ErrorCode>;

/// Asks the transaction's coordinator, wherever it is by then.
pub(crate) async fn agree(
    nodes: &Nodes,
    budget: &Budget,
    image: impl Fn() -> ClusterImage,
    membership: Membership,
) -> Agreed {
    let (began, mut retries) = (Instant::now(), BACKOFF.for_at_most(PATIENCE));
    let deadline = began + PATIENCE;
    let permit = budget.of(principal::current()).acquire(1);
    let _permit = tokio::time::timeout_at(deadline, permit).await.map_err(|_| NOT_FOUND)?;
    loop {
        match tokio::time::timeout_at(deadline, ask(nodes, &image(), &membership)).await {
            Ok(Ok(answer)) => return answer,
            Ok(Err(error)) => {
                let delay = retries.next_delay(began.elapsed()).ok_or(NOT_FOUND)?;
                tracing::debug!(%error, "the transaction's coordinator is not there yet");
                tokio::time::sleep(delay).await;
            }
            Err(_) => return Err(NOT_FOUND),
        }
    }
}

async fn ask(nodes: &Nodes, image: &ClusterImage, membership: &Membership) -> Result<Agreed, Error> {
    let kind = CoordinatorKind::Transaction;
    let shard = shard_of(&membership.transactional_id, partitions_of(image, kind))
        .ok_or_else(|| Error::new(WireCode::CoordinatorNotAvailable, "there are no transactions yet"))?;
    let body = encode_body(&membership.request(), VERSION)
        .map_err(|cause| Error::new(WireCode::InvalidRequest, cause.to_string()))?;
    let call = CoordinatorCallRequest {
        shard: shard.0,
        api_key: AddPartitionsToTxnRequest::KEY.code().into(),
        api_version: VERSION.into(),
        body,
        principal: match principal::current() {
            Principal::User(user) => user.to_string(),
            _ => String::new(),
        },
        ..Default::default()
    };
    let response = nodes.transaction_coordinator(image, shard)?.call(&call).await?;
    let response: AddPartitionsToTxnResponse = decode_body(response.body, VERSION)
        .map_err(|cause| Error::new(WireCode::UnknownServerError, cause.to_string()))?;
    Ok(answer_of(&response))
}

impl Membership {
    fn request(&self) -> AddPartitionsToTxnRequest {
        let topic = AddPartitionsToTxnTopic {
            name: KString::from(CoordinatorKind::Group.topic()),
            partitions: vec![self.shard.0],
        };
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: KString::from(&*self.transactional_id),
            producer_id: self.producer_id.0,
            producer_epoch: self.producer_epoch.0,
            verify_only: !self.may_join,
            topics: vec![topic],
        };
        AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() }
    }
}

fn answer_of(response: &AddPartitionsToTxnResponse) -> Agreed {
    let topics = response.results_by_transaction.iter().flat_map(|transaction| &transaction.topic_results);
    let partitions = topics.flat_map(|topic| &topic.results_by_partition);
    let codes = partitions.map(|partition| partition.partition_error_code).chain([response.error_code]);
    codes.into_iter().find(|code| !code.is_none()).map(verification_error).map_or(Ok(()), Err)
}
