//! What a client knows of its cluster: who leads what, and whom to ask (what the client's shell decides in `cluster`).
//!
//! Every broker tells what it has heard, and some have not heard the latest: one that the controllers don't reach goes on telling
//! of leaders that were deposed. So an older leadership than a known one is not believed (KIP-320), and whoever told nothing new
//! after something had proved wrong is not the next to be asked.

use std::{collections::BTreeMap, sync::Arc};

use semel_kafka_wire::ErrorCode;
use semel_metadata::ClusterImage;
use semel_model::{BrokerId, LeaderEpoch, PartitionIndex};

use crate::world::{NodeId, World};

/// Where a partition's leader is, by a view of its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) to: NodeId,
    pub(super) version: u64,
}

/// A topic as last seen. It is kept when it proves wrong, for its leader epochs.
struct Topic {
    partitions: Vec<(Option<BrokerId>, LeaderEpoch)>,
    version: u64,
    is_wrong: bool,
}

pub(super) struct View {
    /// Those that can be asked what every broker knows.
    brokers: Vec<NodeId>,
    cursor: usize,
    topics: BTreeMap<Arc<str>, Topic>,
    /// Of the newest view.
    version: u64,
}

impl View {
    /// With its bootstrap servers.
    pub(super) const fn new(brokers: Vec<NodeId>) -> Self {
        Self { brokers, cursor: 0, topics: BTreeMap::new(), version: 0 }
    }

    pub(super) fn any(&self) -> NodeId {
        self.brokers[self.cursor % self.brokers.len()]
    }

    /// It can't be reached: another is next.
    pub(super) fn avoid(&mut self, broker: NodeId) {
        if self.any() == broker {
            self.cursor += 1;
        }
    }

    /// What is known of the topic is not right any more.
    pub(super) fn doubt(&mut self, topic: &str) {
        if let Some(known) = self.topics.get_mut(topic) {
            known.is_wrong = true;
        }
    }

    /// All leaderships that it knows of are forgotten.
    pub(super) fn forget(&mut self) {
        self.topics.clear();
    }

    /// Takes in what a broker says of a topic.
    pub(super) fn learn(&mut self, name: &str, image: &ClusterImage, world: &World) {
        let all = image.brokers().filter(|broker| !broker.fenced).map(|broker| world.broker(broker.id));
        for broker in all {
            if !self.brokers.contains(&broker) {
                self.brokers.push(broker);
            }
        }
        let Some(topic) = image.topic_by_name(name) else { return };
        let mut partitions: Vec<_> =
            topic.iter().map(|(_, state)| (state.leader, state.leader_epoch)).collect();
        if let Some(known) = self.topics.get(name) {
            for (told, known) in partitions.iter_mut().zip(&known.partitions) {
                if known.1 > told.1 {
                    *told = *known;
                }
            }
            self.cursor += usize::from(partitions == known.partitions);
        }
        self.version += 1;
        self.topics.insert(name.into(), Topic { partitions, version: self.version, is_wrong: false });
    }

    /// The leader of a partition. `stale` is the version of the view that proved wrong, 0 if none did.
    ///
    /// Errors: `LEADER_NOT_AVAILABLE`. The topic is to be looked up before the next try.
    pub(super) fn route(
        &mut self,
        topic: &str,
        partition: PartitionIndex,
        stale: u64,
        world: &World,
    ) -> Result<Route, ErrorCode> {
        let known = self.topics.get_mut(topic).filter(|known| known.version > stale && !known.is_wrong);
        let known = known.ok_or(ErrorCode::LeaderNotAvailable)?;
        let at = usize::try_from(partition.get()).unwrap_or(usize::MAX);
        let Some((Some(leader), _)) = known.partitions.get(at) else {
            known.is_wrong = true;
            return Err(ErrorCode::LeaderNotAvailable);
        };
        Ok(Route { to: world.broker(*leader), version: known.version })
    }
}
