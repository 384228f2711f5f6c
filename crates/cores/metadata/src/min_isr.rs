//! The `min.insync.replicas` that elections rely on. It must never exceed the leader's own: that one would commit records alone, and
//! the eligible leader replicas would lack them.

use semel_model::{BrokerId, TopicPartition};

use crate::{
    ClusterImage, Topic,
    config::{FileOwner, broker::MIN_INSYNC_REPLICAS, resolve::given},
};

/// The value that is set for a topic.
#[must_use]
pub fn of_topic(topic: &Topic) -> Option<usize> {
    topic.configs.get(MIN_INSYNC_REPLICAS.name()).map(|text| number(text))
}

/// The lowest value that one of these brokers has for other topics.
#[must_use]
pub fn lowest(image: &ClusterImage, brokers: &[BrokerId]) -> usize {
    let registered = brokers.iter().filter(|id| image.broker(**id).is_some());
    registered.map(|id| of_broker(image, *id).unwrap_or(1)).min().unwrap_or(1)
}

/// Whether a partition's ISR is too small for writes with acks=all.
#[must_use]
pub fn is_under(image: &ClusterImage, id: TopicPartition) -> bool {
    image.topic(id.topic).zip(image.partition(id)).is_some_and(|(topic, state)| {
        let minimum = of_topic(topic).unwrap_or_else(|| lowest(image, &state.replicas));
        state.isr.len() < minimum.min(state.replication_factor())
    })
}

/// A broker reads its file when it starts, and stays fenced until the file is recorded.
fn of_broker(image: &ClusterImage, id: BrokerId) -> Option<usize> {
    usize::try_from(given(image, FileOwner::Broker(id), None, MIN_INSYNC_REPLICAS)?).ok()
}

fn number(text: &str) -> usize {
    text.trim().parse().unwrap_or(1_usize).max(1)
}
