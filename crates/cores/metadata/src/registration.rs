//! A broker's registration with the controllers.

use semel_model::{BrokerEpoch, BrokerId};

use crate::ClusterImage;

/// The broker epoch whose logs a registering broker still has in full (KIP-966); [`BrokerEpoch::NONE`] after a crash.
///
/// `ended_by` shut its log directories down cleanly. A process that has had an epoch has lost nothing, whatever the controller forgot.
#[must_use]
pub fn previous_epoch(current: BrokerEpoch, ended_by: BrokerEpoch) -> BrokerEpoch {
    if current == BrokerEpoch::NONE { ended_by } else { current }
}

impl ClusterImage {
    /// Whether the image has this registration of the broker. Until one has, it may come from a controller that lags, and lack the
    /// newest topics.
    #[must_use]
    pub fn has_registration(&self, broker: BrokerId, epoch: BrokerEpoch) -> bool {
        self.broker(broker).is_some_and(|known| known.epoch == epoch)
    }
}
