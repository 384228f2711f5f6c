//! Sums over all partitions, kept with each change, so that asking for one costs nothing in a large cluster.

use imbl::OrdMap;
use semel_model::BrokerId;

use crate::image::{ClusterImage, Partition};

/// Of the topics that are not deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) partitions: usize,
    leaderless: usize,
    /// Without brokers that have none.
    replicas: OrdMap<BrokerId, usize>,
}

impl Tally {
    pub(crate) fn add(&mut self, partition: &Partition) {
        self.partitions += 1;
        self.leaderless += usize::from(partition.leader.is_none());
        partition.replicas.iter().for_each(|broker| *self.replicas.entry(*broker).or_default() += 1);
    }

    /// Of one that was added.
    pub(crate) fn remove(&mut self, partition: &Partition) {
        self.partitions -= 1;
        self.leaderless -= usize::from(partition.leader.is_none());
        for broker in partition.replicas.iter() {
            match self.replicas.get_mut(broker) {
                Some(count) if *count > 1 => *count -= 1,
                _ => _ = self.replicas.remove(broker),
            }
        }
    }
}

impl ClusterImage {
    /// How many partitions have no leader.
    #[must_use]
    pub fn leaderless_count(&self) -> usize {
        self.tally.leaderless
    }

    /// How many replicas are assigned to a broker.
    #[must_use]
    pub fn replica_count(&self, broker: BrokerId) -> usize {
        self.tally.replicas.get(&broker).copied().unwrap_or(0)
    }
}
