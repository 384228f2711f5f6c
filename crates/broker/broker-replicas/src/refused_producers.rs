//! The producers that have lately had a batch refused, which changes how their next batches are taken.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use semel_model::ProducerId;
use semel_runtime::budget::Principal;

use crate::recent::Recent;

/// Longer than clients repeat a batch by default.
const LIFETIME: Duration = Duration::from_secs(600);
const PRODUCERS_MAX: usize = 16_384;

/// Of one broker. Times are of the monotonic clock.
#[derive(Debug)]
pub struct RefusedProducers {
    /// The id in a refused batch is a mere claim, so it counts only for its own sender's batches.
    by_principal: Mutex<BTreeMap<Principal, Refusals>>,
}

#[derive(Debug)]
struct Refusals {
    early: Recent<ProducerId>,
    rejected: Recent<ProducerId>,
    last: Duration,
}

impl RefusedProducers {
    pub(crate) fn new() -> Self {
        Self { by_principal: Mutex::default() }
    }

    /// Its batch came before the partition could take it, so one that was sent behind it may overtake its retry.
    pub fn note_early(&self, principal: &Principal, id: ProducerId, now: Duration) {
        self.note(principal, now, |own| own.early.insert(id, now));
    }

    /// Its batch was rejected for an idempotency key or an expected offset, so it may raise its epoch and send others again.
    pub fn note_rejected(&self, principal: &Principal, id: ProducerId, now: Duration) {
        self.note(principal, now, |own| own.rejected.insert(id, now));
    }

    pub(crate) fn was_early(&self, principal: &Principal, id: ProducerId) -> bool {
        self.by_principal.lock().get(principal).is_some_and(|own| own.early.contains(&id))
    }

    pub(crate) fn was_rejected(&self, principal: &Principal, id: ProducerId, now: Duration) -> bool {
        self.by_principal.lock().get_mut(principal).is_some_and(|own| {
            own.rejected.age(now);
            own.rejected.contains(&id)
        })
    }

    fn note(&self, principal: &Principal, now: Duration, note: impl FnOnce(&mut Refusals)) {
        let mut all = self.by_principal.lock();
        if !all.contains_key(principal) {
            all.retain(|_, other| now < other.last + 2 * LIFETIME);
        }
        let set = || Recent::new(LIFETIME, PRODUCERS_MAX);
        let own = all.entry(principal.clone()).or_insert_with(|| Refusals {
            early: set(),
            rejected: set(),
            last: now,
        });
        own.last = now;
        note(own);
    }
}
