//! The cluster as this broker last heard of it.

use std::sync::Arc;

use semel_broker_replicas::membership::Membership;
use semel_metadata::{
    ClusterImage, Partition, Topic,
    config::{Effective, broker::SEMEL_TRANSACTION_VERSION, resolve_topic},
    feature::{TRANSACTION_VERSION, feature},
    keys::KeyCheck,
};
use semel_model::{BrokerId, MetadataIndex, TopicPartition};
use tokio::sync::watch;

use crate::context::RequestContext;

/// The metadata, for clients.
pub struct Cluster {
    membership: Arc<Membership>,
}

impl Cluster {
    /// As `membership` has it.
    #[must_use]
    pub const fn new(membership: Arc<Membership>) -> Self {
        Self { membership }
    }

    /// This broker.
    #[must_use]
    pub fn broker_id(&self) -> BrokerId {
        self.membership.id
    }

    /// The metadata of this moment.
    #[must_use]
    pub fn image(&self, _context: &RequestContext) -> Arc<ClusterImage> {
        self.membership.metadata.image()
    }

    /// The index of the metadata, as it moves.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<MetadataIndex> {
        self.membership.metadata.follow()
    }

    /// Which idempotency keys the leaders of a topic check.
    #[must_use]
    pub fn key_check(&self, image: &ClusterImage, topic: &Topic) -> KeyCheck {
        KeyCheck::of(image, topic, &self.topic_settings(image, topic))
    }

    /// A topic's settings, with this broker's defaults.
    #[must_use]
    pub fn topic_settings(&self, image: &ClusterImage, topic: &Topic) -> Effective {
        resolve_topic(image, self.broker_id(), self.membership.settings.statics(), &topic.configs)
    }

    /// The features that the cluster uses, with their levels as clients are told them.
    pub fn finalized_features(&self, image: &ClusterImage) -> impl Iterator<Item = (&'static str, i16)> {
        let transaction_version =
            i16::try_from(self.membership.settings.value(SEMEL_TRANSACTION_VERSION)).unwrap_or(i16::MAX);
        let used = image.features().filter_map(|(name, level)| Some((feature(name)?.name, level)));
        // A broker's file may ask for an older protocol than the cluster's.
        used.map(move |(name, level)| {
            (name, if name == TRANSACTION_VERSION { level.min(transaction_version) } else { level })
        })
    }
}

/// Brokers' ids as both protocols have them.
#[must_use]
pub fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.get()).collect()
}

/// Replicas whose broker does not live, or has lost the directory that held them.
#[must_use]
pub fn offline(image: &ClusterImage, of: TopicPartition, partition: &Partition) -> Vec<i32> {
    let is_offline = |id: &&BrokerId| !image.is_alive(**id) || image.is_offline(of, **id);
    partition.replicas.iter().filter(is_offline).map(|id| id.get()).collect()
}
