//! Settings of the transaction coordinator, under Kafka's names.

use std::collections::BTreeMap;

use semel_model::{Millis, Timestamp};

use crate::transaction::Partition;

/// Settings of every shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Config {
    /// `transaction.max.timeout.ms`: the longest timeout that a producer may ask for. Default 15 min, at least 1 ms.
    pub timeout_max: Millis,
    /// `transactional.id.expiration.ms`: an id without an open transaction is forgotten after so long without a change.
    /// Default 7 days, at least 1 ms.
    pub expiration: Millis,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`: how often expired ids are looked for.
    /// Default 1 h, at least 1 ms.
    pub expiration_interval: Millis,
    /// `transaction.two.phase.commit.enable`: whether a producer may ask for transactions without a timeout, which only
    /// it or an operator ends (KIP-939). Default no.
    pub two_phase_commit: bool,
    /// Whether late requests of older clients are told from those of the open transaction ([`crate::guard`]). Default yes.
    pub guard: bool,
    /// When each partition last had an unclean election. The role fills it in from the metadata.
    pub unclean_elections: BTreeMap<Partition, Timestamp>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            timeout_max: Millis::from_secs(15 * 60),
            expiration: Millis::from_secs(7 * 24 * 60 * 60),
            expiration_interval: Millis::from_secs(60 * 60),
            two_phase_commit: false,
            guard: true,
            unclean_elections: BTreeMap::new(),
        }
    }
}

impl Config {
    /// How often expired ids are looked for. While the interval is at its default, an id lives at most a quarter longer than it should.
    #[must_use]
    pub fn sweep_interval(&self) -> Millis {
        let interval = self.expiration_interval.0.max(1);
        let is_default = self.expiration_interval == Self::default().expiration_interval;
        Millis(if is_default { (self.expiration.0 / 4).clamp(1, interval) } else { interval })
    }
}
