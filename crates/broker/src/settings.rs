//! The broker's settings as they are in force: resolved again whenever the metadata changes any of them.

use std::{sync::Arc, time::Duration};

use arc_swap::{ArcSwap, Guard};
use semel_metadata::{
    ClusterImage,
    config::{Effective, Key, RACK_AWARE_SELECTOR, StaticConfigs, Value, broker::*, resolve_broker},
};
use semel_model::BrokerId;

use crate::{directory::Call, node::Node, startup::connections_max};

/// The settings in force, read without a lock.
pub(crate) struct LiveSettings {
    me: BrokerId,
    statics: Arc<StaticConfigs>,
    current: ArcSwap<BrokerSettings>,
}

/// The settings at one moment. Those that requests look at are parsed ahead.
pub(crate) struct BrokerSettings {
    pub(crate) all: Effective,
    pub(crate) auto_create_topics: bool,
    /// `fetch.max.bytes`: of one response.
    pub(crate) fetch_bytes_max: u32,
    /// Whether `replica.selector.class` sends consumers to a replica in their own rack.
    pub(crate) rack_aware_reads: bool,
    pub(crate) rebalance_protocols: Vec<String>,
    pub(crate) held_heartbeat_clients: Vec<String>,
}

impl LiveSettings {
    /// By the broker's own file, until there is metadata.
    pub(crate) fn new(me: BrokerId, statics: Arc<StaticConfigs>) -> Self {
        let current = BrokerSettings::new(resolve_broker(&ClusterImage::new(), me, &statics));
        Self { me, statics, current: ArcSwap::from_pointee(current) }
    }

    /// Not to be held across an await.
    pub(crate) fn now(&self) -> Guard<Arc<BrokerSettings>> {
        self.current.load()
    }

    pub(crate) fn value<T: Value>(&self, key: Key<T>) -> T {
        self.now().all.value(key)
    }

    /// Of a setting in milliseconds; zero if it is negative.
    pub(crate) fn duration<T: Value + Into<i64>>(&self, key: Key<T>) -> Duration {
        Duration::from_millis(self.value(key).into().try_into().unwrap_or(0))
    }

    /// Resolves them again if the step from `before` to `after` may have changed any, and says whether it has.
    pub(crate) fn follow(&self, before: &ClusterImage, after: &ClusterImage) -> bool {
        let is_same = before.cluster_configs() == after.cluster_configs()
            && before.broker_configs(self.me) == after.broker_configs(self.me)
            && before.files().eq(after.files());
        if !is_same {
            self.current.store(Arc::new(BrokerSettings::new(resolve_broker(after, self.me, &self.statics))));
        }
        !is_same
    }
}

impl Node {
    /// Passes changed settings on to those who do not look them up at each use.
    pub(crate) fn act_on_settings(&self, before: &Effective) {
        let now = &self.settings.now().all;
        let limits =
            |settings: &Effective| (settings.value(MAX_CONNECTIONS), settings.value(MAX_CONNECTIONS_PER_IP));
        if limits(now) != limits(before) {
            self.connection_limits
                .set(connections_max(now, self.open_files), now.size(MAX_CONNECTIONS_PER_IP));
        }
        if now.value(NUM_REPLICA_FETCHERS) != before.value(NUM_REPLICA_FETCHERS) {
            self.partitions.follow_by(now.size(NUM_REPLICA_FETCHERS));
        }
        if now.value(LOG_CLEANER_BACKOFF_MS) != before.value(LOG_CLEANER_BACKOFF_MS) {
            self.relocations.attention.call(Call::Relocate);
        }
        for (name, own) in self.statics.iter().filter(|(name, _)| now.text(name) != before.text(name)) {
            if let (Some(owner), Some(value)) =
                (now.file_of(name), now.text(name).filter(|value| value != own))
            {
                tracing::warn!(
                    "{name}={own} in this broker's file is overruled by {value} in the file of {owner}"
                );
            }
        }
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
