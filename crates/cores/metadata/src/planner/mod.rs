//! The planner of partition reassignments: from a [`Layout`] of the cluster to a list of [`Move`]s.
//!
//! It does no I/O and moves nothing: the caller describes the cluster and carries the plan out. The same layout gives the same plan.
//! Start with [`Layout::rebalance`], [`Layout::drain`] and [`Layout::resize`].
//!
//! ```
//! use semel_metadata::planner::{Broker, Layout, Partition};
//!
//! let broker = |id| Broker { id, rack: String::new(), live: true };
//! let on_broker_1 = |index, bytes| Partition {
//!     topic: "orders".to_owned(),
//!     index,
//!     replicas: vec![1],
//!     in_sync: vec![1],
//!     bytes,
//!     moving: false,
//! };
//! let layout = Layout { brokers: vec![broker(1), broker(2)], partitions: vec![on_broker_1(0, 900), on_broker_1(1, 100)] };
//!
//! let moves = layout.rebalance();
//! assert_eq!((moves.len(), moves[0].index, &*moves[0].to), (1, 1, &[2][..]));
//! assert!(layout.after(&moves).rebalance().is_empty());
//! ```
//!
//! Invariants, held as properties in `tests.rs`:
//! - a partition keeps its number of replicas, unless that is what is asked for, and never has two on one broker;
//! - its replicas never stand in fewer racks than before, and in as many as they could after a rebalance;
//! - a plan that was carried out leaves nothing to plan;
//! - without racks, brokers differ by one replica at the most, and no plan with fewer copies reaches that.
//!
//! Among moves that help equally the one with the least data is taken.

pub mod auto;
mod spread;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use spread::Spread;

/// A broker that is registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The broker id.
    pub id: i32,
    /// `broker.rack`. Brokers with an empty one count as one rack.
    pub rack: String,
    /// Whether it may be given replicas. Those of another one stay with it: it may come back.
    pub live: bool,
}

/// A partition as it is, or as it will be when what is under way has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The topic's name.
    pub topic: String,
    /// The partition index.
    pub index: i32,
    /// The broker ids of the assigned replicas, each once, the preferred leader first.
    pub replicas: Vec<i32>,
    /// The ISR. [`Layout::resize`] removes replicas outside it first.
    pub in_sync: Vec<i32>,
    /// The size of one replica.
    pub bytes: u64,
    /// Whether a reassignment is in progress: a rebalance leaves such a partition alone.
    pub moving: bool,
}

/// The cluster as a plan begins with it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// Every registered broker, each once. A replica on a broker that is missing here counts as on one that is not live.
    pub brokers: Vec<Broker>,
    /// The partitions to plan for, each once. Moves come in this order.
    pub partitions: Vec<Partition>,
}

/// A partition that gets other replicas, or the same in another order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The topic's name.
    pub topic: String,
    /// The partition index.
    pub index: i32,
    /// The assigned replicas before the move.
    pub from: Vec<i32>,
    /// The target replicas, the preferred leader first.
    pub to: Vec<i32>,
    /// The bytes to copy, to all new replicas together.
    pub bytes: u64,
}

/// There are not enough live brokers for a partition's replicas.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{topic}-{index} needs {needed} brokers, but only {live} can host it")]
pub struct TooFewBrokers {
    /// The topic's name.
    pub topic: String,
    /// The index of the first partition that does not fit.
    pub index: i32,
    /// The replicas that it must have.
    pub needed: usize,
    /// The brokers that may be given replicas.
    pub live: usize,
}

/// The load of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The number of replicas.
    pub replicas: usize,
    /// The number of partitions that prefer it as their leader.
    pub leaders: usize,
    /// The size of all its replicas.
    pub bytes: u64,
}

impl Layout {
    /// Evens out replicas, racks and preferred leaders over the live brokers.
    #[must_use]
    pub fn rebalance(&self) -> Vec<Move> {
        let mut spread = Spread::new(self, None);
        spread.use_all_racks();
        spread.even_replicas();
        spread.even_leaders();
        self.moves(spread)
    }

    /// The same cluster, with nothing to be given to these brokers.
    #[must_use]
    pub fn without(mut self, leaving: &[i32]) -> Self {
        for broker in &mut self.brokers {
            broker.live &= !leaving.contains(&broker.id);
        }
        self
    }

    /// Gives everything that a broker holds to the others.
    ///
    /// Errors: [`TooFewBrokers`] if every other live broker already has a replica of one of its partitions.
    pub fn drain(&self, broker: i32) -> Result<Vec<Move>, TooFewBrokers> {
        let mut spread = Spread::new(self, Some(broker));
        for at in 0..self.partitions.len() {
            if spread.replicas(at).contains(&broker) && !spread.replace(at, broker) {
                return Err(self.too_few(&spread, at, spread.replicas(at).len()));
            }
        }
        spread.even_leaders();
        Ok(self.moves(spread))
    }

    /// Gives each partition of a topic this many replicas, at least one. Preferred leaders stay, where they live.
    ///
    /// A topic that the layout lacks gives no moves. Errors: [`TooFewBrokers`] if a partition cannot get that many.
    pub fn resize(&self, topic: &str, factor: usize) -> Result<Vec<Move>, TooFewBrokers> {
        let mut spread = Spread::new(self, None);
        for (at, _) in self.partitions.iter().enumerate().filter(|(_, one)| one.topic == topic) {
            while spread.replicas(at).len() > factor.max(1) {
                spread.shrink(at);
            }
            while spread.replicas(at).len() < factor {
                if !spread.grow(at) {
                    return Err(self.too_few(&spread, at, factor));
                }
            }
        }
        Ok(self.moves(spread))
    }

    /// The load of each broker, by id.
    #[must_use]
    pub fn loads(&self) -> BTreeMap<i32, Load> {
        let mut loads: BTreeMap<i32, Load> =
            self.brokers.iter().map(|broker| (broker.id, Load::default())).collect();
        for partition in &self.partitions {
            for (at, id) in partition.replicas.iter().enumerate() {
                let load = loads.entry(*id).or_default();
                load.replicas += 1;
                load.leaders += usize::from(at == 0);
                load.bytes = load.bytes.saturating_add(partition.bytes);
            }
        }
        loads
    }

    /// The cluster after these moves.
    #[must_use]
    pub fn after(&self, moves: &[Move]) -> Self {
        let targets: BTreeMap<(&str, i32), &Vec<i32>> =
            moves.iter().map(|one| ((&*one.topic, one.index), &one.to)).collect();
        let mut after = self.clone();
        for partition in &mut after.partitions {
            if let Some(&to) = targets.get(&(&*partition.topic, partition.index)) {
                partition.replicas.clone_from(to);
                partition.in_sync.clone_from(to);
            }
        }
        after
    }

    fn too_few(&self, spread: &Spread<'_>, at: usize, needed: usize) -> TooFewBrokers {
        let partition = &self.partitions[at];
        TooFewBrokers {
            topic: partition.topic.clone(),
            index: partition.index,
            needed,
            live: spread.live_count(),
        }
    }

    fn moves(&self, spread: Spread<'_>) -> Vec<Move> {
        let planned = self.partitions.iter().zip(spread.into_replicas());
        let changed = planned.filter(|(partition, to)| partition.replicas != *to);
        let moves = changed.map(|(partition, to)| {
            let had: BTreeSet<i32> = partition.replicas.iter().copied().collect();
            let copies = to.iter().filter(|id| !had.contains(id)).count();
            Move {
                topic: partition.topic.clone(),
                index: partition.index,
                from: partition.replicas.clone(),
                bytes: partition.bytes.saturating_mul(copies as u64),
                to,
            }
        });
        moves.collect()
    }
}
