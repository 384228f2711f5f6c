//! What hosts of shards need to know of transactions.

use std::{sync::Arc, time::Duration};

use semel_metadata::{Change, ClusterImage, CoordinatorKind, config::Derived};
use semel_model::PartitionIndex;
use semel_rsm::shard::{CallError, Role};

use crate::{
    config::Config,
    error::Error,
    machine::{Reply, Request, Timer, Transactions, Wait},
    ops::markers::Marker,
    placing::lane,
    transaction::Partition,
};

/// Transactions, to be hosted.
#[derive(Clone, Debug, Default)]
pub struct TransactionRole {
    config: Arc<Config>,
    derived: Option<Derived<Config>>,
}

impl TransactionRole {
    /// With the same settings for all shards.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self { config: Arc::new(config), derived: None }
    }

    /// With settings that follow the cluster's. Errors: a sentence, if those of the own file disagree.
    pub fn following(derived: Derived<Config>) -> Result<Self, String> {
        Ok(Self { config: Arc::new(derived.of(&ClusterImage::new())?), derived: Some(derived) })
    }

    /// The settings in this cluster, if they follow it.
    fn config_in(&self, image: &ClusterImage) -> Option<Arc<Config>> {
        let config = self.derived.as_ref()?.as_far_as_possible(image)?;
        let elections = image.recoveries().filter_map(|(id, recovery)| {
            let time = recovery.forced_at?;
            Some((Partition { topic: image.topic(id.topic)?.name.clone(), index: id.partition }, time))
        });
        Some(Arc::new(Config { unclean_elections: elections.collect(), ..config }))
    }
}

impl Role for TransactionRole {
    type Machine = Transactions;

    const KIND: CoordinatorKind = CoordinatorKind::Transaction;

    fn empty(&self, shard: PartitionIndex) -> Transactions {
        let mut empty = Transactions::new(self.config.clone());
        empty.shard = Some(shard);
        empty
    }

    fn activated(&self, image: &ClusterImage) -> Request {
        self.config_in(image).map_or(Request::Activated, Request::Configured)
    }

    fn fired(&self, timer: Timer) -> Request {
        Request::Fired(timer)
    }

    fn metadata(&self, image: &ClusterImage, changes: &[Change]) -> Option<Request> {
        // A topic that is gone shows when its markers are due.
        let matters = |change: &Change| match change {
            Change::Partition(id) => image.recovery(*id).is_some_and(|recovery| recovery.forced_at.is_some()),
            other => *other == Change::ClusterConfigs,
        };
        changes.iter().any(matters).then(|| self.config_in(image))?.map(Request::Configured)
    }

    fn abandoned(&self, wait: Wait) -> Option<Request> {
        Some(Request::Abandoned(wait))
    }

    fn needs_proof(&self, answer: &Result<Reply, CallError<Error>>) -> bool {
        match answer {
            // A producer closes when it is told one of these.
            Err(CallError::Refused(
                Error::ProducerFenced { .. }
                | Error::InvalidProducerIdMapping { .. }
                | Error::InvalidTxnState { .. }
                | Error::TransactionalIdNotFound(_),
            )) => true,
            // Its partition is not in the transaction.
            Ok(Reply::Verified(touched)) => touched.is_empty(),
            // The next owner would have decided commits during the hold.
            Ok(Reply::Released(was_held)) => *was_held,
            Ok(_) | Err(_) => false,
        }
    }

    /// A busy producer begins its next transaction within this time. That takes one sync with the end of the last, and not two in a row.
    fn results_linger(&self) -> Duration {
        Duration::from_millis(2)
    }

    fn lane(&self, image: &ClusterImage, effect: &Marker) -> u64 {
        if effect.can_wait() { u64::MAX - 1 } else { lane(image, &effect.partition) }
    }
}
