//! The leaders' end of replication, shared by all followers' streams.

use std::sync::Arc;

use semel_env::Clock;
use semel_metadata::config::broker::REPLICA_LAG_TIME_MAX_MS;
use semel_model::BrokerId;
use tokio_util::sync::CancellationToken;

use crate::{
    Partition, Partitions,
    membership::Membership,
    replication::{
        isr::AlterPartitionManager,
        throttle::{Side, Throttle},
    },
};

/// Replication of the partitions that this broker leads.
pub struct Leader {
    pub(crate) membership: Arc<Membership>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) isr: AlterPartitionManager,
    /// What is sent to replicas that are being filled.
    sending: Throttle,
    auto_moves: Throttle,
}

impl Leader {
    /// It asks for no change of an ISR before [`alter_partitions`](Self::alter_partitions) runs.
    #[must_use]
    pub fn new(membership: Arc<Membership>, partitions: Arc<Partitions>, clock: Arc<dyn Clock>) -> Self {
        let isr = AlterPartitionManager::new(membership.settings.now().all.millis(REPLICA_LAG_TIME_MAX_MS));
        let [sending, auto_moves] =
            [Side::Leader, Side::AutoMoves].map(|side| Throttle::new(membership.id, side));
        Self { sending, auto_moves, isr, membership, partitions, clock }
    }

    /// What holds back the copy of `partition` on `follower`, with its rate.
    pub(crate) fn throttle(&self, partition: &Partition, follower: BrokerId) -> Option<(&Throttle, u64)> {
        let image = self.membership.metadata.image();
        [&self.auto_moves, &self.sending]
            .into_iter()
            .find_map(|one| Some((one, one.rate(&image, partition, follower)?)))
    }

    /// Asks the controller for the changes of in-sync replicas that are due, until `stop`.
    pub async fn alter_partitions(&self, stop: CancellationToken) {
        self.isr.run(&self.membership, &self.partitions, &*self.clock, stop).await;
    }
}
