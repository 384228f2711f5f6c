//! The producers that have lately had a batch refused, which changes how their next batches are taken.

use std::time::Duration;

use parking_lot::Mutex;
use semel_model::ProducerId;

use crate::recent::Recent;

/// Longer than clients repeat a batch by default.
const LIFETIME: Duration = Duration::from_secs(600);
const PRODUCERS_MAX: usize = 16_384;

/// Of one broker. Times are of the monotonic clock.
#[derive(Debug)]
pub struct RefusedProducers {
    early: Mutex<Recent<ProducerId>>,
    rejected: Mutex<Recent<ProducerId>>,
}

impl RefusedProducers {
    pub(crate) fn new() -> Self {
        let set = || Mutex::new(Recent::new(LIFETIME, PRODUCERS_MAX));
        Self { early: set(), rejected: set() }
    }

    /// Its batch came before the partition could take it, so one that was sent behind it may overtake its retry.
    pub fn note_early(&self, id: ProducerId, now: Duration) {
        self.early.lock().insert(id, now);
    }

    /// Its batch was rejected for an idempotency key or an expected offset, so it may raise its epoch and send others again.
    pub fn note_rejected(&self, id: ProducerId, now: Duration) {
        self.rejected.lock().insert(id, now);
    }

    pub(crate) fn was_early(&self, id: ProducerId) -> bool {
        self.early.lock().contains(&id)
    }

    pub(crate) fn was_rejected(&self, id: ProducerId, now: Duration) -> bool {
        let mut rejected = self.rejected.lock();
        rejected.age(now);
        rejected.contains(&id)
    }
}
