//! The objects by which brokers show that they use a prefix. Everything is in the key, so one listing reads them all.

use std::time::Duration;

use semel_metadata::Broker;
use semel_model::BrokerId;

pub(crate) const MARKERS_DIR: &str = "claims";
const INTERVAL_MS_MAX: u64 = 600_000;

/// One run of a broker. A copy of a cluster counts through the same broker epochs, but its incarnation ids are random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Claimant {
    pub(crate) broker: BrokerId,
    pub(crate) incarnation: u128,
}

/// `claims/v1-BROKER-INCARNATION-SEQUENCE-INTERVAL`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Marker {
    pub(crate) claimant: Claimant,
    pub(crate) sequence: u64,
    /// The longest time until the claimant lists the markers again, and so answers a new one.
    pub(crate) interval: Duration,
}

impl Claimant {
    pub(crate) const fn of(broker: &Broker) -> Self {
        Self { broker: broker.id, incarnation: u128::from_be_bytes(broker.incarnation.0) }
    }
}

impl Marker {
    pub(crate) fn key(&self) -> String {
        let Self { claimant: Claimant { broker, incarnation }, sequence, interval } = self;
        format!("{MARKERS_DIR}/v1-{broker}-{incarnation:032x}-{sequence}-{}", interval.as_millis())
    }

    pub(crate) fn parse(key: &str) -> Option<Self> {
        let fields: Vec<_> = key.strip_prefix(MARKERS_DIR)?.split('-').collect();
        let ["/v1", broker, incarnation, sequence, interval] = fields[..] else {
            return None;
        };
        let incarnation = u128::from_str_radix(incarnation, 16).ok()?;
        Some(Self {
            claimant: Claimant { broker: BrokerId(broker.parse().ok()?), incarnation },
            sequence: sequence.parse().ok()?,
            interval: Duration::from_millis(interval.parse().ok().filter(|ms| *ms <= INTERVAL_MS_MAX)?),
        })
    }
}
