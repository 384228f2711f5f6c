//! A client whose view of a partition's leader is wrong is told the right one (KIP-951).

use std::collections::BTreeSet;

use semel_broker_ops::{Cluster, Failure, TopicRef};
use semel_kafka_wire::{ErrorCode, KString};
use semel_model::{BrokerId, PartitionIndex};

use crate::call::Call;

/// The leaders that one response names.
pub(crate) struct LeaderHints<'a> {
    cluster: &'a Cluster,
    call: &'a Call,
    named: BTreeSet<BrokerId>,
}

impl<'a> LeaderHints<'a> {
    pub(crate) const fn new(cluster: &'a Cluster, call: &'a Call) -> Self {
        Self { cluster, call, named: BTreeSet::new() }
    }

    /// The leader's id and epoch, after a failure that a look at the metadata would cure.
    pub(crate) fn after(&mut self, failure: &Failure, topic: TopicRef<'_>, index: i32) -> Option<(i32, i32)> {
        if !matches!(failure.code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch) {
            return None;
        }
        let image = self.cluster.image(&self.call.context);
        let topic = match topic {
            TopicRef::Name(name) => image.topic_by_name(name),
            TopicRef::Id(id) => image.topic(id),
        };
        let partition = topic?.partition(PartitionIndex(index))?;
        self.named.extend(partition.leader);
        Some((partition.leader.unwrap_or(BrokerId::NONE).get(), partition.leader_epoch.get()))
    }

    /// The id, host, port and rack of each leader that was named, as `endpoint` shows them.
    pub(crate) fn endpoints<T>(self, endpoint: impl Fn(i32, KString, i32, Option<KString>) -> T) -> Vec<T> {
        if self.named.is_empty() {
            return Vec::new();
        }
        let image = self.cluster.image(&self.call.context);
        let told = self.named.into_iter().filter_map(|id| image.broker(id)).filter_map(|broker| {
            let (host, port) = image.kafka_address(broker, &self.call.context.listener)?;
            let rack = broker.rack.as_deref().map(KString::from);
            Some(endpoint(broker.id.get(), KString::from(host), port.into(), rack))
        });
        told.collect()
    }
}
