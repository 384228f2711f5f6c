//! Settings: fitted to the new cluster's size, and kept from deleting what was just restored.

use std::collections::BTreeSet;

use semel_metadata::{
    ClusterImage, ConfigResource, Record, Topic,
    config::{Effective, FileOwner, Source, StaticConfigs, broker, resolve_topic, topic::*},
    retention::suspended,
};
use semel_model::{BrokerId, Timestamp, TopicName};

use super::{Plan, joined};
use crate::restore::RestoreArgs;

/// These cannot exceed the number of brokers.
const COUNTS: [&str; 5] = [
    broker::DEFAULT_REPLICATION_FACTOR.name(),
    broker::MIN_INSYNC_REPLICAS.name(),
    broker::OFFSETS_TOPIC_REPLICATION_FACTOR.name(),
    broker::TRANSACTION_STATE_LOG_MIN_ISR.name(),
    broker::TRANSACTION_STATE_LOG_REPLICATION_FACTOR.name(),
];
/// These are about the old brokers and their files.
pub(crate) const OBSOLETE: [&str; 3] = [
    FOLLOWER_REPLICATION_THROTTLED_REPLICAS.name(),
    LEADER_REPLICATION_THROTTLED_REPLICAS.name(),
    SEMEL_COORDINATOR_SKIP_DAMAGED.name(),
];
/// If one of these came from an old broker's file, a new broker without that file could delete records or idempotency keys.
const PRESERVED: [&str; 7] = [
    CLEANUP_POLICY.name(),
    DELETE_RETENTION_MS.name(),
    MIN_COMPACTION_LAG_MS.name(),
    RETENTION_BYTES.name(),
    RETENTION_MS.name(),
    SEMEL_IDEMPOTENCY_KEYS.name(),
    SEMEL_IDEMPOTENCY_WINDOW_MS.name(),
];

/// A topic's settings by which time removes records.
#[derive(Clone)]
pub(super) struct AgeLimits {
    topic: TopicName,
    /// By a metadata recovery.
    was_paused: bool,
    retention_ms: Option<i64>,
    tombstone_ms: Option<i64>,
    compaction_lags: [(&'static str, i64); 2],
}

/// A topic's settings on one of its leaders.
pub(crate) fn effective(source: &ClusterImage, topic: &Topic) -> Effective {
    let leader = topic.iter().find_map(|(_, state)| state.leader).unwrap_or(BrokerId::NONE);
    let file = source.file(FileOwner::Broker(leader)).into_iter().flatten();
    let file: StaticConfigs = file.map(|(name, value)| (name.to_string(), value.to_string())).collect();
    resolve_topic(source, leader, &file, &topic.configs)
}

/// Those of the [`PRESERVED`] settings that came from a broker.
pub(crate) fn inherited(settings: &Effective) -> impl Iterator<Item = (&'static str, &str)> {
    let preserved = PRESERVED.into_iter().filter_map(|name| settings.get(name));
    let of_broker =
        preserved.filter(|setting| matches!(setting.source, Source::StaticBroker | Source::DynamicBroker));
    of_broker.map(|setting| (setting.def.name, &*setting.value))
}

impl Plan {
    /// Features, quotas, and the settings of the cluster and of groups.
    pub(super) fn add_settings(&mut self, source: &ClusterImage) {
        for (_, record) in source.records() {
            match record {
                Record::ConfigChange {
                    resource: ConfigResource::Topic(_) | ConfigResource::Broker(_) | ConfigResource::User(_),
                    ..
                } => {}
                Record::ConfigChange { .. } | Record::GroupNote(..) | Record::FeatureLevel { .. } => {
                    self.push(&record)
                }
                _ => {}
            }
        }
        for (name, at) in source.deleted_queues() {
            self.push(&Record::Mark(semel_metadata::marks::Mark::DeletedQueue(name.clone(), Some(at))));
        }
        let brokers = self.layout.brokers.len();
        for name in COUNTS {
            if source.cluster_configs().get(name).and_then(|value| value.trim().parse().ok()) > Some(brokers)
            {
                self.set(ConfigResource::Cluster, name, Some(&brokers.to_string()));
                self.notes.push(format!("the cluster's {name} is lowered to {brokers}"));
            }
        }
    }

    pub(super) fn add_topic_settings(
        &mut self,
        arguments: &RestoreArgs,
        source: &ClusterImage,
        topic: &Topic,
        factor: usize,
    ) {
        let resource = || ConfigResource::Topic(topic.name.clone());
        for (name, value) in topic.configs.iter().filter(|(name, _)| !OBSOLETE.contains(&&***name)) {
            self.set(resource(), name, Some(value));
        }
        let before = effective(source, topic);
        for (name, value) in inherited(&before).filter(|_| !topic.name.is_internal()) {
            self.set(resource(), name, Some(value));
        }
        if topic.name.is_internal() && factor < 3 {
            // Without it, the controller adds replicas when there are more brokers.
            self.set(resource(), MIN_INSYNC_REPLICAS.name(), None);
        } else if before.size(MIN_INSYNC_REPLICAS) > factor {
            self.set(resource(), MIN_INSYNC_REPLICAS.name(), Some(&factor.to_string()));
        }
        if arguments.keep_retention {
            return;
        }
        let has_policy = |name| before.value(CLEANUP_POLICY).iter().any(|policy| policy == name);
        let limit = |key| Some(before.value(key)).filter(|limit| *limit >= 0 && has_policy("delete"));
        let is_compacted = has_policy("compact")
            && !topic.name.is_internal()
            && semel_metadata::queue::name_of(topic).is_none();
        // The old cluster did not act on these settings, which may be outdated.
        let was_paused = !suspended(topic, source).is_empty();
        // A backup has records that compaction has removed since, so the restored log is larger until it is compacted again.
        if let Some(bytes) = limit(RETENTION_BYTES).filter(|_| was_paused || has_policy("compact")) {
            self.suspend(&topic.name, RETENTION_BYTES.name(), bytes, -1);
        }
        // The registry reads all of its topic at each start.
        let has_readers = is_compacted && !topic.name.as_str().starts_with(&arguments.schema_topic);
        self.age_limits.push(AgeLimits {
            topic: topic.name.clone(),
            was_paused,
            retention_ms: limit(RETENTION_MS),
            tombstone_ms: (has_readers || was_paused && has_policy("compact"))
                .then(|| before.value(DELETE_RETENTION_MS)),
            compaction_lags: [MIN_COMPACTION_LAG_MS, MAX_COMPACTION_LAG_MS]
                .map(|key| (key.name(), before.value(key))),
        });
    }

    /// Suspends what would remove much of the cut if the cluster started at `now`.
    pub(crate) fn suspend_for_age(&mut self, arguments: &RestoreArgs, now: Timestamp) {
        let age = now.since(self.cut.time).get();
        for limits in self.age_limits.clone() {
            let is_old = |limit: &i64| limits.was_paused || age > limit / 10;
            // Whoever names a cut may be after its oldest records. Whoever takes a fresh one wants to carry on as before.
            if let Some(limit) =
                limits.retention_ms.filter(|limit| arguments.which.is_given() || is_old(limit))
            {
                self.suspend(&limits.topic, RETENTION_MS.name(), limit, -1);
            }
            // A batch has the time at which its tombstones go, so only a pause of compaction keeps them.
            if limits.tombstone_ms.as_ref().is_some_and(is_old) {
                for (name, lag) in limits.compaction_lags.into_iter().filter(|(_, lag)| *lag < i64::MAX) {
                    self.suspend(&limits.topic, name, lag, i64::MAX);
                }
            }
        }
    }

    fn suspend(&mut self, topic: &TopicName, name: &'static str, was: i64, lifted: i64) {
        if self.suspended.is_empty() {
            self.notes.push(
                "topics with suspended retention or compaction grow until you run `semel topic alter TOPIC --set SETTING=VALUE`".to_owned(),
            );
        }
        self.set(ConfigResource::Topic(topic.clone()), name, Some(&lifted.to_string()));
        self.suspended.entry(topic.clone()).or_default().insert(name, was);
    }

    pub(super) fn add_notes(&mut self, source: &ClusterImage, users: &ClusterImage) {
        let mut note = |text: &str, names: BTreeSet<&str>| {
            self.notes.extend((!names.is_empty()).then(|| format!("{text}: {}", joined(names, ", "))));
        };
        let factor = |topic: &Topic| topic.iter().map(|(_, state)| state.replicas.len()).min();
        let has_shrunk =
            |topic: &&Topic| source.topic_by_name(topic.name.as_str()).and_then(factor) > factor(topic);
        note(
            "these topics have fewer replicas than before, and a min.insync.replicas that fits",
            self.image.topics().filter(has_shrunk).map(|topic| topic.name.as_str()).collect(),
        );
        note(
            "topics of these names were deleted before the cut, and need an earlier one",
            source.trash().map(|trashed| trashed.topic.name.as_str()).collect(),
        );
        let has_grown = |topic: &&Topic| {
            users.topic(topic.id).is_some_and(|later| later.partition_count() > topic.partition_count())
        };
        note(
            "these topics lose the partitions that were added after the cut, so delete the offsets that applications store for those",
            self.image.topics().filter(has_grown).map(|topic| topic.name.as_str()).collect(),
        );
        let of_nodes = source
            .files()
            .map(|(_, file)| file)
            .chain(source.brokers().map(|broker| source.broker_configs(broker.id)));
        note(
            "the old nodes had their own values of these settings, so set them on the new nodes too",
            of_nodes.flat_map(|file| file.keys()).map(|name| &**name).collect(),
        );
        if users.access_control().is_some() {
            self.notes.push("until the new brokers have authorizer.class.name and a node identity, every user has full access".to_owned());
        }
    }

    fn set(&mut self, resource: ConfigResource, name: &str, value: Option<&str>) {
        self.push(&Record::ConfigChange { resource, key: name.into(), value: value.map(Into::into) });
    }
}
