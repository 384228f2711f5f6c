//! The broker's settings as they are in force: resolved again whenever the metadata changes any of them.

use std::{sync::Arc, time::Duration};

use arc_swap::{ArcSwap, Guard};
use semel_metadata::{
    ClusterImage,
    config::{
        Effective, Key, RACK_AWARE_SELECTOR, StaticConfigs, Value, broker::*, files::cluster_wide,
        resolve_broker,
    },
    feature::EXPLICIT_TOPICS,
};
use semel_model::BrokerId;

/// The settings in force, read without a lock.
pub struct LiveSettings {
    me: BrokerId,
    statics: Arc<StaticConfigs>,
    current: ArcSwap<BrokerSettings>,
}

/// The settings at one moment. Those that requests look at are parsed ahead.
pub struct BrokerSettings {
    /// Every setting.
    pub all: Effective,
    /// `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    /// `fetch.max.bytes`: of one response.
    pub fetch_bytes_max: u32,
    /// Whether `replica.selector.class` sends consumers to a replica in their own rack.
    pub rack_aware_reads: bool,
    /// `group.coordinator.rebalance.protocols`.
    pub rebalance_protocols: Vec<String>,
    /// `semel.group.held.heartbeat.clients`.
    pub held_heartbeat_clients: Vec<String>,
}

impl LiveSettings {
    /// By the broker's own file, until there is metadata.
    pub(crate) fn new(me: BrokerId, statics: Arc<StaticConfigs>) -> Self {
        let current = BrokerSettings::new(resolve_broker(&ClusterImage::new(), me, &statics));
        Self { me, statics, current: ArcSwap::from_pointee(current) }
    }

    /// The settings of the broker's own file, by Kafka's names.
    pub fn statics(&self) -> &Arc<StaticConfigs> {
        &self.statics
    }

    /// Those of them that the controllers record. Without named listeners the registration has the broker's one address.
    pub(crate) fn published(&self) -> impl Iterator<Item = (String, String)> {
        let has_named_listeners = self.statics.contains_key(LISTENER_SECURITY_PROTOCOL_MAP.name());
        cluster_wide(self.statics.as_ref())
            .filter(move |(name, _)| has_named_listeners || name != ADVERTISED_LISTENERS.name())
    }

    /// The settings of this moment. Not to be held across an await.
    pub fn now(&self) -> Guard<Arc<BrokerSettings>> {
        self.current.load()
    }

    /// One setting.
    pub fn value<T: Value>(&self, key: Key<T>) -> T {
        self.now().all.value(key)
    }

    /// Of a setting in milliseconds; zero if it is negative.
    pub fn duration<T: Value + Into<i64>>(&self, key: Key<T>) -> Duration {
        Duration::from_millis(self.value(key).into().try_into().unwrap_or(0))
    }

    /// Resolves them again if the step from `before` to `after` may have changed any, and says whether it has.
    pub fn follow(&self, before: &ClusterImage, after: &ClusterImage) -> bool {
        let is_same = before.cluster_configs() == after.cluster_configs()
            && before.broker_configs(self.me) == after.broker_configs(self.me)
            && before.files().eq(after.files())
            && before.feature(EXPLICIT_TOPICS) == after.feature(EXPLICIT_TOPICS);
        if !is_same {
            self.current.store(Arc::new(BrokerSettings::new(resolve_broker(after, self.me, &self.statics))));
        }
        !is_same
    }
}

impl BrokerSettings {
    fn new(all: Effective) -> Self {
        Self {
            auto_create_topics: all.value(AUTO_CREATE_TOPICS_ENABLE),
            fetch_bytes_max: all.value(FETCH_MAX_BYTES).unsigned_abs(),
            rack_aware_reads: all.value(REPLICA_SELECTOR_CLASS) == RACK_AWARE_SELECTOR,
            rebalance_protocols: all.value(GROUP_COORDINATOR_REBALANCE_PROTOCOLS),
            held_heartbeat_clients: all.value(SEMEL_GROUP_HELD_HEARTBEAT_CLIENTS),
            all,
        }
    }
}
