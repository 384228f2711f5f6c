//! Transactional ids that nobody has used for long are forgotten (`transactional.id.expiration.ms`).

use semel_model::Millis;
use semel_rsm::{Ctx, Outcome, TimerOp};

use crate::{
    machine::{Reply, Timer, Transactions},
    record::Record,
};

/// Ids forgotten in one batch, at the most: one must not hold up the shard.
const BATCH_MAX: usize = 1000;

impl Transactions {
    /// Outdated ids go soon: the log then no longer depends on what the metadata knows of the election.
    pub(crate) fn next_sweep(&self) -> Millis {
        if self.by_id.values().any(|known| self.may_be_outdated(known)) {
            Millis(500)
        } else {
            self.config.sweep_interval()
        }
    }

    /// Removes expired ids, and looks again later.
    pub(crate) fn expire(&self, ctx: &Ctx) -> Outcome<Self> {
        let expired: Vec<_> = self
            .by_id
            .iter()
            .filter(|(_, known)| {
                !known.state.is_open()
                    && (ctx.now.since(known.last_update) >= self.config.expiration
                        && known.deferred.is_empty()
                        || self.may_be_outdated(known))
            })
            .take(BATCH_MAX)
            .map(|(id, _)| Record::Removed { id: id.clone() })
            .collect();
        let next = if expired.len() == BATCH_MAX { Millis(0) } else { self.next_sweep() };
        Outcome::write(expired, Reply::Done).timing(TimerOp::Set(Timer::Expiry, next))
    }
}
