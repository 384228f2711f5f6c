//! How a shard is asked, whichever door the question came through.

use std::{future::Future, time::Duration};

use semel_metadata::{ClusterImage, CoordinatorKind, Topic};
use semel_model::{PartitionIndex, ProducerEpoch, ProducerId};
use semel_proto::v1::ClientIdentity;
use semel_runtime::budget::Budget;
use semel_txn::{
    Error, InitProducer, Reply, Request, Transactions,
    asking::{Next, PATIENCE},
};
use tokio::time::Instant;

use crate::{
    runtime::{CallError, Unavailable, stored::StoredRows},
    transaction::fencings::Fencings,
};

const PATTERN_THREADS: usize = 4;

/// The shards: the runtime's host, or a test's.
pub(crate) trait Shards: Send + Sync + 'static {
    /// Asks one.
    fn call(
        &self,
        shard: PartitionIndex,
        request: Request,
    ) -> impl Future<Output = Result<Reply, CallError<Error>>> + Send;

    /// Asks all that are held here.
    fn call_each(
        &self,
        request: Request,
    ) -> impl Future<Output = Vec<Result<Reply, CallError<Error>>>> + Send;

    /// A producer id that nobody has had.
    fn new_producer_id(&self) -> impl Future<Output = Result<ProducerId, Unavailable>> + Send;

    /// The cluster as known here.
    fn image(&self) -> ClusterImage;

    /// The same, once it is recent enough to decide rights by.
    fn caught_up_image(&self) -> Result<ClusterImage, Unavailable> {
        Ok(self.image())
    }
}

/// Why a question has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// By the rules of transactions.
    #[error(transparent)]
    Refused(#[from] Error),
    /// The shard is not here, or not now.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Asks shards, and sees to what a request may need before it can be answered.
pub(crate) struct Front<S> {
    shards: S,
    patience: Duration,
    pub(crate) fencings: Fencings,
    /// Threads that match the patterns of ListTransactions.
    pub(crate) patterns: Budget,
    pub(crate) ids: StoredRows<String, Transactions>,
}

impl<S: Shards> Front<S> {
    pub(crate) fn new(shards: S) -> Self {
        Self {
            shards,
            patience: PATIENCE,
            fencings: Fencings::new(),
            patterns: Budget::new("transaction_patterns", PATTERN_THREADS),
            ids: StoredRows::new("transactional_id_bytes", |shard: &Transactions, id: &String| {
                shard.get(id).map(|_| id.len())
            }),
        }
    }

    /// With another [`PATIENCE`].
    #[cfg(test)]
    pub(crate) fn patient(shards: S, patience: Duration) -> Self {
        Self { patience, ..Self::new(shards) }
    }

    pub(crate) fn shards(&self) -> &S {
        &self.shards
    }

    /// Gives a producer its identity, and notes which client has it.
    pub(crate) async fn init(
        &self,
        shard: PartitionIndex,
        init: InitProducer,
        client: ClientIdentity,
    ) -> Result<Reply, Failure> {
        let id = init.id.as_str();
        if !self.ids.admit(shard, [(id.to_owned(), id.len())])? {
            return Err(
                Error::InvalidRequest("the user has too many transactional ids at this coordinator").into()
            );
        }
        // One that goes on after an error fences nobody.
        let new = init.current.is_none().then(|| init.id.clone());
        let reply = self.ask(shard, Request::InitProducer(init)).await?;
        if let (Some(id), Reply::Producer(producer)) = (new, &reply) {
            self.fencings.began(&id, client, producer.epoch != ProducerEpoch::FIRST);
        }
        Ok(reply)
    }

    /// Asks until there is an answer: brings a new producer id when one is needed, and repeats what had to wait for a
    /// transaction's end.
    pub(crate) async fn ask(&self, shard: PartitionIndex, mut request: Request) -> Result<Reply, Failure> {
        let deadline = Instant::now() + self.patience;
        loop {
            let asked = self.shards.call(shard, request.clone());
            let answer = match request.timeout_error() {
                None => asked.await,
                Some(late) => tokio::time::timeout_at(deadline, asked).await.map_err(|_| late)?,
            };
            match Next::after(answer) {
                Next::Repeat => {}
                Next::RepeatWithProducerId => {
                    let fresh = self.shards.new_producer_id().await?;
                    request = request.with_producer_id(fresh).ok_or(Error::ProducerIdNeeded)?;
                }
                Next::Done(Ok(reply)) => return Ok(reply),
                Next::Done(Err(CallError::Refused(error))) => {
                    if let Error::ProducerFenced { transactional_id, .. } = &error {
                        self.fencings.refused(transactional_id);
                    }
                    return Err(error.into());
                }
                Next::Done(Err(CallError::Unavailable(why))) => return Err(why.into()),
            }
        }
    }
}

/// How many partitions an internal topic has.
///
/// Errors: [`Unavailable::Loading`] if there is none yet: brokers make it before they ask, and this node hears of it soon.
pub(crate) fn partitions_of(image: &ClusterImage, kind: CoordinatorKind) -> Result<i32, Unavailable> {
    image.topic_by_name(kind.topic()).map(Topic::partition_count).ok_or(Unavailable::Loading)
}
