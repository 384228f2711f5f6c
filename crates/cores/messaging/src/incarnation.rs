//! Member ids and transactional ids that name the broker which made them, so that others can clear up when it is gone.

use std::{collections::BTreeSet, fmt::Display};

use semel_metadata::{Broker, ClusterImage};
use semel_model::{BrokerEpoch, BrokerId};

const PREFIX: &str = "semel-messaging.";

/// One registration of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incarnation {
    broker: BrokerId,
    epoch: BrokerEpoch,
}

/// The incarnations that were alive in the last metadata.
#[derive(Debug, Default)]
pub struct LiveBrokers(BTreeSet<Incarnation>);

/// Whether an ended incarnation made this id. Its member is then removed, or its transaction aborted.
pub fn is_orphan(id: &str, image: &ClusterImage) -> bool {
    Incarnation::named_in(id).is_some_and(|maker| maker.has_ended(image))
}

impl LiveBrokers {
    /// Takes new metadata. Returns whether an incarnation has ended, so that there may be new orphans.
    pub fn update(&mut self, image: &ClusterImage) -> bool {
        let now = image.brokers().filter(|broker| !broker.fenced).map(Incarnation::of).collect();
        !std::mem::replace(&mut self.0, now).is_subset(&self.0)
    }
}

impl Incarnation {
    /// A broker's own. `None` while it is fenced, as the others then undo what it begins.
    pub fn current(broker: BrokerId, image: &ClusterImage) -> Option<Self> {
        image.broker(broker).filter(|own| !own.fenced).map(Self::of)
    }

    const fn of(broker: &Broker) -> Self {
        Self { broker: broker.id, epoch: broker.epoch }
    }

    /// An id of this incarnation.
    pub fn name(self, suffix: impl Display) -> String {
        format!("{PREFIX}{}.{}.{suffix}", self.broker.0, self.epoch.0)
    }

    /// The incarnation that made an id, if one did.
    pub(crate) fn named_in(id: &str) -> Option<Self> {
        let (broker, rest) = id.strip_prefix(PREFIX)?.split_once('.')?;
        let (epoch, _) = rest.split_once('.')?;
        Some(Self { broker: BrokerId(broker.parse().ok()?), epoch: BrokerEpoch(epoch.parse().ok()?) })
    }

    /// Whether it is fenced or replaced. One that the image does not know yet is not.
    fn has_ended(self, image: &ClusterImage) -> bool {
        image
            .broker(self.broker)
            .is_some_and(|now| now.epoch > self.epoch || now.epoch == self.epoch && now.fenced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_its_broker_and_no_other_id_does() {
        let incarnation = Incarnation { broker: BrokerId(3), epoch: BrokerEpoch(41) };
        assert_eq!(Incarnation::named_in(&incarnation.name("a.b")), Some(incarnation));
        for other in ["billing.3.41.0", "semel-messaging.3.41", "semel-messaging.x.41.0", ""] {
            assert_eq!(Incarnation::named_in(other), None, "{other}");
        }
        assert!(!incarnation.has_ended(&ClusterImage::new()));
    }
}
