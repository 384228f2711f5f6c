//! Clients' quotas: what each has used, and how long it is throttled for that (KIP-13, KIP-219).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_broker_membership::Membership;
use semel_env::Clock;
use semel_metadata::config::quota::{self, CONSUMER_BYTE_RATE, Entity, PRODUCER_BYTE_RATE};
use semel_partition::throttle::Quota;

use crate::context::{Origin, RequestContext};

/// Clients give a request up after 30 s. What is still owed then makes the next rest as long.
const REST_MAX: Duration = Duration::from_secs(20);

/// Clients whose use is known. Beyond that, those who owe nothing are forgotten, and then those who have owed for longest.
const KNOWN_MAX: usize = 100_000;

/// The traffic that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaKind {
    /// `producer_byte_rate`.
    Produce,
    /// `consumer_byte_rate`.
    Fetch,
}

/// What clients have used of their quotas at this broker, by both protocols together.
pub struct Quotas {
    membership: Arc<Membership>,
    clock: Arc<dyn Clock>,
    /// With the time until which each is throttled.
    usage: Mutex<BTreeMap<(QuotaKind, Entity), (Quota, Duration)>>,
}

impl Quotas {
    pub(crate) fn new(membership: Arc<Membership>, clock: Arc<dyn Clock>) -> Self {
        Self { membership, clock, usage: Mutex::default() }
    }

    /// Counts a request's bytes; how long its client is to be throttled.
    pub fn charge(&self, context: &RequestContext, kind: QuotaKind, bytes: u64) -> Duration {
        if context.origin == Origin::Broker {
            return Duration::ZERO;
        }
        self.charge_client(&context.principal, &context.client_id, kind, bytes)
    }

    /// As [`charge`](Self::charge), for a listener that counts for a whole connection.
    pub fn charge_client(
        &self,
        principal: &Arc<str>,
        client_id: &Arc<str>,
        kind: QuotaKind,
        bytes: u64,
    ) -> Duration {
        let name = match kind {
            QuotaKind::Produce => PRODUCER_BYTE_RATE,
            QuotaKind::Fetch => CONSUMER_BYTE_RATE,
        };
        let Some((entity, rate)) =
            quota::resolve(&self.membership.metadata.image(), name, principal, client_id)
        else {
            return Duration::ZERO;
        };
        let (now, mut known) = (self.clock.monotonic(), self.usage.lock());
        if known.len() >= KNOWN_MAX {
            let mut times: Vec<_> = known.values().map(|(_, owes_until)| *owes_until).collect();
            let middle = *times.select_nth_unstable(KNOWN_MAX / 2).1;
            known.retain(|_, (_, owes_until)| *owes_until > middle);
        }
        let (used, owes_until) = known.entry((kind, entity)).or_default();
        used.room(rate, now);
        used.take(bytes);
        let rest = if used.room(rate, now) > 0 { 0 } else { used.wait(rate).0.unsigned_abs() };
        *owes_until = now.saturating_add(Duration::from_millis(rest));
        Duration::from_millis(rest).min(REST_MAX)
    }

    /// The most bytes of records in one response to a client that has `asked` for so many: a response that is far over its quota
    /// could not be made up for by throttling.
    pub(crate) fn fetch_bytes(&self, context: &RequestContext, asked: u32) -> u32 {
        if context.origin == Origin::Broker {
            return asked;
        }
        let image = self.membership.metadata.image();
        let quota = quota::resolve(&image, CONSUMER_BYTE_RATE, &context.principal, &context.client_id);
        quota.and_then(|(_, rate)| u32::try_from(rate).ok()).map_or(asked, |rate| rate.min(asked))
    }
}
