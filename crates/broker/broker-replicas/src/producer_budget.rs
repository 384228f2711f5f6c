//! The broker's budget for producer state.
//!
//! A producer that is forgotten before `producer.id.expiration.ms` could have a retry stored twice. So nobody is forgotten
//! early: at the limit new producers are refused, unless their user has room in a [`Reserve`], and those that are known go on.
//! Without logins, applications are told apart by their topics.
//! Followers take what their leaders admitted.

use std::sync::atomic::{AtomicBool, Ordering};

use semel_kafka_wire::ErrorCode;
use semel_metadata::config::{Effective, broker::SEMEL_PRODUCER_STATE_MAX_ENTRIES};
use semel_model::TopicId;
use semel_partition::PRODUCER_BYTES;
use semel_runtime::{
    budget::{Principal, memory},
    metrics::{IntCounter, IntGauge, Registry},
};

use crate::{
    failure::Failure,
    reserve::{Charges, Reserve, anonymous},
};

/// The reserve takes no partition beyond the largest value of the setting.
const PER_PARTITION_MAX: usize = 40_000_000;

/// `semel.producer.state.max.entries`, whose default follows the memory.
#[must_use]
pub fn producers_max(settings: &Effective) -> i64 {
    let mut entries = settings.size(SEMEL_PRODUCER_STATE_MAX_ENTRIES);
    if !settings.is_given(SEMEL_PRODUCER_STATE_MAX_ENTRIES) {
        entries = memory::PRODUCER_STATE.entries(PRODUCER_BYTES, entries);
    }
    i64::try_from(entries).unwrap_or(i64::MAX)
}

/// Counts entries: one for each producer in each partition.
pub(crate) struct ProducerBudget {
    entries: IntGauge,
    entries_max: i64,
    of_users: Reserve,
    of_topics: Reserve,
    refused: IntCounter,
    /// So that only the beginning and the end of refusing are logged.
    is_refusing: AtomicBool,
}

impl ProducerBudget {
    pub(crate) fn new(registry: &Registry, entries_max: i64) -> Self {
        registry.gauge("producer_state_max_entries", "semel.producer.state.max.entries").set(entries_max);
        Self {
            entries: registry.gauge(
                "producer_state_entries",
                "Producer state entries: one for each producer and partition",
            ),
            entries_max,
            of_users: Reserve::new("producer_state_reserve", entries_max),
            // Smaller, as one application can use that of each of its topics.
            of_topics: Reserve::new("producer_state_topic_reserve", entries_max / 3),
            refused: registry.counter(
                "producers_refused_total",
                "Batches of new producers refused at the limit of producer state",
            ),
            is_refusing: AtomicBool::new(false),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.entries.get() >= self.entries_max
    }

    /// Counts an entry that a leader has made.
    pub(crate) fn add(&self, charges: &mut Charges, principal: &Principal, topic: TopicId) {
        if self.is_full() {
            let (reserve, account) = self.account(principal, topic);
            charges.add(reserve, &account, 1);
        }
        self.entries.inc();
    }

    /// For a producer that is not among those `known` to its partition. Errors: THROTTLING_QUOTA_EXCEEDED, a retriable one.
    pub(crate) fn admit(&self, principal: &Principal, topic: TopicId, known: usize) -> Result<(), Failure> {
        if !self.is_full() {
            return Ok(());
        }
        let (reserve, account) = self.account(principal, topic);
        // A restart forgets the charges, but not their entries.
        let is_within_reserves = self.entries.get() - self.entries_max < self.entries_max / 2;
        if known < PER_PARTITION_MAX && is_within_reserves && reserve.has_room_for(&account) {
            return Ok(());
        }
        self.refused.inc();
        let why = self.why();
        if !self.is_refusing.swap(true, Ordering::Relaxed) {
            tracing::error!("{why}");
        }
        Err(Failure::new(ErrorCode::ThrottlingQuotaExceeded, why))
    }

    /// Where and to whom an entry beyond the limit is charged.
    fn account(&self, principal: &Principal, topic: TopicId) -> (&Reserve, Principal) {
        if *principal == anonymous() {
            (&self.of_topics, Principal::User(topic.to_string().into()))
        } else {
            (&self.of_users, principal.clone())
        }
    }

    /// Why new producers are refused, if they are.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.is_refusing.load(Ordering::Relaxed).then(|| self.why())
    }

    fn why(&self) -> String {
        format!(
            "this broker tracks {} producers, the limit set by semel.producer.state.max.entries: new producers are refused \
             until others expire after producer.id.expiration.ms",
            self.entries_max
        )
    }

    /// The true count, which replication, expiry and deleted topics change too. `count` is told whether the table is full.
    pub(crate) fn recount(&self, count: impl Fn(bool) -> usize) {
        let was_full = self.is_full();
        let entries = i64::try_from(count(was_full)).unwrap_or(i64::MAX);
        if was_full && entries < self.entries_max {
            // Gives the reserve back now: by the next count the table may be full again.
            count(false);
        }
        self.entries.set(entries);
        if entries < self.entries_max && self.is_refusing.swap(false, Ordering::Relaxed) {
            tracing::info!(entries, "new producers are admitted again");
        }
    }
}
