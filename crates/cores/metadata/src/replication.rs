//! How many replicas a topic is to have: as many as somebody chose, or else three as soon as there are brokers for them.

use crate::{ClusterImage, CoordinatorKind, Topic, config::topic::CLEANUP_POLICY, min_isr, queue};

/// With so many replicas, one broker may be lost and a topic still takes writes on two disks.
pub const DEFAULT_FACTOR: usize = 3;
/// The schema registry's topics, under their default names.
const SCHEMA_TOPICS: [&str; 2] = ["_schemas", "_schemas-ids"];

/// Why a topic has fewer than [`DEFAULT_FACTOR`] replicas. It is unknown for the topics of earlier releases, imports and restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FactorOrigin {
    /// Nobody chose, and there were too few brokers.
    Default,
    /// Somebody chose it.
    Chosen,
}

/// Whether a topic of this name is Semel's own, so that `default.replication.factor` does not apply to it.
#[must_use]
pub fn is_own(name: &str) -> bool {
    CoordinatorKind::of_topic(name).is_some() || name.starts_with(queue::PREFIX) || is_schema_topic(name)
}

/// Whether the schema registry keeps its data in a topic of this name.
#[must_use]
pub fn is_schema_topic(name: &str) -> bool {
    SCHEMA_TOPICS.contains(&name)
}

/// The replication factor that the cluster raises a topic to; 0 if it leaves the topic as it is.
#[must_use]
pub fn wanted_factor(image: &ClusterImage, topic: &Topic) -> usize {
    let name = topic.name.as_str();
    let is_default = match image.factor_origin(topic.id) {
        Some(FactorOrigin::Chosen) => return 0,
        Some(FactorOrigin::Default) => true,
        // A coordinators' topic whose factor was given in a file has always had this setting.
        None if CoordinatorKind::of_topic(name).is_some() => min_isr::of_topic(topic).is_none(),
        None => queue::name_of(topic).is_some() || is_schema_topic(name) || has_outbox_receipts(topic),
    };
    let sources = queue::QueuePolicy::of(topic).into_iter().flat_map(|policy| policy.topics);
    let of_sources = sources.filter_map(|name| image.topic_by_name(&name)).map(Topic::replication_factor);
    of_sources.chain(is_default.then_some(DEFAULT_FACTOR)).max().unwrap_or(0)
}

/// The topics that one disk would take with it, although the cluster has other brokers and nobody chose that.
pub fn unreplicated(image: &ClusterImage) -> impl Iterator<Item = &Topic> {
    let has_brokers = image.brokers().filter(|broker| !image.is_drained(broker.id)).count() > 1;
    let is_chosen = |topic: &Topic| match image.factor_origin(topic.id) {
        Some(origin) => origin == FactorOrigin::Chosen,
        None => {
            CoordinatorKind::of_topic(topic.name.as_str()).is_some() && min_isr::of_topic(topic).is_some()
        }
    };
    image.topics().filter(move |topic| has_brokers && topic.replication_factor() == 1 && !is_chosen(topic))
}

fn has_outbox_receipts(topic: &Topic) -> bool {
    topic.name.as_str().ends_with(".receipts")
        && topic.configs.get(CLEANUP_POLICY.name()).is_some_and(|policy| &**policy == "compact")
}

impl Topic {
    /// The lowest replication factor among its partitions.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        self.iter().map(|(_, state)| state.replication_factor()).min().unwrap_or(0)
    }
}
