//! Lookups for batches that wait, and the refresh of the cache.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{StreamExt as _, stream};
use parking_lot::{Condvar, Mutex};
use semel_broker_replicas::schemas::{BatchValidation, SchemaRules, SchemaValidator};
use semel_runtime::{
    budget::{Budget, Principal},
    metrics::{IntCounter, Registry},
};
use semel_schema::frame::SchemaId;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep, timeout},
};

use crate::schemas::{SchemaSource, batch::BatchCheck, cache::SchemaCache, source::Registration};

const CACHE_BYTES_MAX: usize = 128 << 20;
/// Of one user, and of a refresh.
const LOOKUPS_MAX: usize = 8;
/// How long a batch waits for lookups. They continue without it, so that its retry finds the result.
const WAIT: Duration = Duration::from_secs(5);
/// The same during an outage: the batch delays its connection's other batches, whose schemas may be cached.
const WAIT_IN_OUTAGE: Duration = Duration::from_millis(500);
/// An unused schema leaves the cache after this time.
const IDLE_MAX: Duration = Duration::from_hours(24);
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

type Outcome = Result<Arc<Registration>, String>;
/// The flag tells whether the schema itself is needed. Users share no lookups, so that nobody waits in another's queue.
type LookupKey = (Principal, SchemaId, bool);

/// Validates the batches of one broker.
pub struct Validator {
    pub(crate) cache: SchemaCache,
    source: SchemaSource,
    pending: Mutex<BTreeMap<LookupKey, Weak<Lookup>>>,
    lookups: Budget,
    outage: Mutex<Outage>,
    metrics: ValidatorMetrics,
    runtime: Handle,
    this: Weak<Self>,
}

/// A broker exports these whether or not it has a registry.
pub struct ValidatorMetrics {
    lookups: IntCounter,
    failures: IntCounter,
}

struct Lookup {
    began: Instant,
    outcome: Mutex<Option<Outcome>>,
    done: Condvar,
}

#[derive(Default)]
struct Outage {
    /// Whether the last lookup failed.
    is_ongoing: bool,
    warned_at: Option<Instant>,
}

impl ValidatorMetrics {
    /// Registers them.
    #[must_use]
    pub fn new(registry: &Registry) -> Self {
        Self {
            lookups: registry.counter(
                "schema_lookups_total",
                "Lookups of schema ids in the registry, including refreshes",
            ),
            failures: registry.counter(
                "schema_lookup_failures_total",
                "Lookups to which the schema registry gave no usable response",
            ),
        }
    }
}

impl Validator {
    /// Must be called within the runtime that is to run the lookups.
    #[must_use]
    pub fn new(source: SchemaSource, metrics: ValidatorMetrics) -> Arc<Self> {
        if source.exposes_password() {
            tracing::warn!("the schema registry's password is sent unencrypted: use an https URL");
        }
        Arc::new_cyclic(|this| Self {
            cache: SchemaCache::new(CACHE_BYTES_MAX),
            source,
            pending: Mutex::default(),
            lookups: Budget::new("schema_lookups", LOOKUPS_MAX),
            outage: Mutex::default(),
            metrics,
            runtime: Handle::current(),
            this: this.clone(),
        })
    }

    /// Periodically looks up the cached ids, so that deletions take effect. It never returns.
    pub async fn refresh(self: Arc<Self>) {
        let (this, interval) = (&*self, self.source.refresh);
        let idle_max = IDLE_MAX.div_duration_f64(interval) as u32;
        loop {
            sleep(interval).await;
            let refresh = |id| async move { drop(this.fetch(id, false, None).await) };
            stream::iter(self.cache.age(idle_max)).for_each_concurrent(LOOKUPS_MAX, refresh).await;
        }
    }

    /// Blocks for the result of a lookup that began at `since` or later.
    pub(crate) fn look_up(&self, key: &LookupKey, since: Instant) -> Outcome {
        let wait = if self.outage.lock().is_ongoing { WAIT_IN_OUTAGE } else { WAIT };
        loop {
            let lookup = self.join(key);
            let deadline = (lookup.began.min(since) + wait).into_std();
            let mut outcome = lookup.outcome.lock();
            lookup.done.wait_while_until(&mut outcome, |outcome| outcome.is_none(), deadline);
            let registration = outcome.clone().ok_or("the schema registry has not responded yet")??;
            if registration.as_of >= since {
                return Ok(registration);
            }
        }
    }

    /// The pending lookup, or a new one.
    fn join(&self, key: &LookupKey) -> Arc<Lookup> {
        let mut pending = self.pending.lock();
        if let Some(lookup) = pending.get(key).and_then(Weak::upgrade) {
            return lookup;
        }
        let lookup =
            Arc::new(Lookup { began: Instant::now(), outcome: Mutex::default(), done: Condvar::new() });
        pending.insert(key.clone(), Arc::downgrade(&lookup));
        if let Some(this) = self.this.upgrade() {
            self.runtime.spawn(this.run(key.clone(), lookup.clone()));
        }
        lookup
    }

    async fn run(self: Arc<Self>, key: LookupKey, lookup: Arc<Lookup>) {
        let (principal, id, needs_schema) = &key;
        let outcome = match timeout(WAIT, self.lookups.of(principal.clone()).acquire(1)).await {
            Ok(_permit) => self.fetch(*id, *needs_schema, Some(principal)).await,
            Err(_) => Err("too many lookups of this user are waiting for the schema registry".to_owned()),
        };
        self.pending.lock().remove(&key);
        *lookup.outcome.lock() = Some(outcome);
        lookup.done.notify_all();
    }

    async fn fetch(&self, id: SchemaId, needs_schema: bool, owner: Option<&Principal>) -> Outcome {
        self.metrics.lookups.inc();
        let known = self.cache.peek(id).and_then(|known| known.schema.clone());
        let outcome = self
            .source
            .fetch(id, needs_schema, known)
            .await
            .map(Arc::new)
            .map_err(|error| format!("{:.500}", error.to_string()));
        let mut outage = self.outage.lock();
        outage.is_ongoing = outcome.is_err();
        match &outcome {
            Ok(registration) => self.cache.store(id, registration.clone(), owner),
            Err(error) => {
                self.metrics.failures.inc();
                if outage.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                    outage.warned_at = Some(Instant::now());
                    tracing::warn!(%id, ?error, "cannot look up a schema; only cached schemas can be validated");
                }
            }
        }
        outcome
    }
}

impl SchemaValidator for Validator {
    fn begin<'a>(&'a self, topic: &'a str, rules: SchemaRules) -> Box<dyn BatchValidation + 'a> {
        Box::new(BatchCheck::new(self, topic, rules))
    }
}
