//! What the controller notes about nodes and reassignments: broken links, drained brokers, and its automatic moves.
//!
//! [`Record`] is released and gains no variant, so a mark is stored as a setting of a broker id that cannot register. Every release
//! keeps such settings, and no partition's records depend on a mark. So marks need no `metadata.version`.

use std::{collections::BTreeSet, sync::Arc};

use imbl::{OrdMap, OrdSet};
use semel_model::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionIndex, TopicId, TopicPartition};

use crate::{Broker, ClusterImage, ConfigResource, CoordinatorId, Partition, Record, min_isr, probes::Peer};

/// The broker id whose settings are the marks.
pub const OWNER: BrokerId = BrokerId(-2);

/// One mark, set or cleared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mark {
    /// A node is at one end of a broken link. Stored as `link.broker.ID.EPOCH` or `link.coordinator.ID`.
    Link(Peer, Option<LinkFault>),
    /// The brokers that a broker cannot reach, and so cannot follow. Stored as `unreachable.ID`, with the ids separated by spaces.
    Unreachable(BrokerId, BTreeSet<BrokerId>),
    /// A broker is drained: it gets a new replica only if no other broker can. Stored as `drained.ID`.
    Drained(BrokerId, bool),
    /// A partition's reassignment is automatic. Stored as `move.TOPIC_ID.PARTITION`.
    Move(TopicPartition, Option<AutoMove>),
    /// A replica left the partition, and may have records that the election of this leader epoch gave up. Stored as
    /// `given-up.TOPIC_ID.PARTITION`.
    GivenUp(TopicPartition, Option<LeaderEpoch>),
    /// No automatic reassignment begins. Stored as `paused`.
    Paused(bool),
}

/// A node's broken links. Stored as `isolated REASON` or `needed REASON`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkFault {
    /// Whether the cluster does without the node. If not, clients that depend on the link are not served.
    pub is_isolated: bool,
    /// One of the links, for people.
    pub reason: Arc<str>,
}

/// The replacement of one replica. Stored as `GOAL FROM TO`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutoMove {
    /// Why it moves.
    pub goal: Goal,
    /// The broker that loses the replica.
    pub from: BrokerId,
    /// The broker that gets it.
    pub to: BrokerId,
}

/// The purpose of an automatic reassignment, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    /// The replica has been unavailable for too long.
    Repair,
    /// Its broker is drained.
    Drain,
    /// It shares a rack with another replica, while a rack has none.
    Rack,
    /// Its broker's disk is filling up.
    Disk,
    /// Its broker has more replicas than others.
    Balance,
}

impl Goal {
    const ALL: [Self; 5] = [Self::Repair, Self::Drain, Self::Rack, Self::Disk, Self::Balance];

    /// As it is stored and shown.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Repair => "repair",
            Self::Drain => "drain",
            Self::Rack => "rack",
            Self::Disk => "disk",
            Self::Balance => "balance",
        }
    }

    /// The goal of this [name](Self::name).
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|goal| goal.name() == name)
    }
}

impl Mark {
    /// The record that sets or clears it.
    #[must_use]
    pub fn record(&self) -> Record {
        let hex = u128::from_be_bytes;
        let (key, value) = match self {
            Self::Link(peer, fault) => {
                let key = match peer {
                    Peer::Broker(id, epoch) => format!("link.broker.{}.{}", id.0, epoch.0),
                    Peer::Coordinator(id) => format!("link.coordinator.{:x}", hex(id.0)),
                };
                let state = |fault: &LinkFault| if fault.is_isolated { "isolated" } else { "needed" };
                (key, fault.as_ref().map(|fault| format!("{} {}", state(fault), fault.reason)))
            }
            Self::Unreachable(id, others) => {
                let ids: Vec<String> = others.iter().map(|other| other.0.to_string()).collect();
                (format!("unreachable.{}", id.0), Some(ids.join(" ")).filter(|ids| !ids.is_empty()))
            }
            Self::Drained(id, is_set) => (format!("drained.{}", id.0), is_set.then(|| "true".to_owned())),
            Self::Move(id, moved) => (
                format!("move.{:x}.{}", hex(id.topic.to_bytes()), id.partition.0),
                moved.map(|AutoMove { goal, from, to }| format!("{} {} {}", goal.name(), from.0, to.0)),
            ),
            Self::GivenUp(id, epoch) => (
                format!("given-up.{:x}.{}", hex(id.topic.to_bytes()), id.partition.0),
                epoch.map(|epoch| epoch.0.to_string()),
            ),
            Self::Paused(is_set) => ("paused".to_owned(), is_set.then(|| "true".to_owned())),
        };
        let resource = ConfigResource::Broker(OWNER);
        Record::ConfigChange { resource, key: key.into(), value: value.map(Arc::from) }
    }

    /// `None` for a later release's key. A value that cannot be read clears the mark.
    fn parse(key: &str, value: Option<&str>) -> Option<Self> {
        let bytes = |hex: &str| u128::from_str_radix(hex, 16).ok().map(u128::to_be_bytes);
        let broker = |id: &str| id.parse().ok().map(BrokerId);
        let partition = |topic: &str, index: &str| {
            Some(TopicPartition {
                topic: TopicId::from_bytes(bytes(topic)?),
                partition: PartitionIndex(index.parse().ok()?),
            })
        };
        let fault = || {
            let (state, reason) = value?.split_once(' ')?;
            Some(LinkFault { is_isolated: state == "isolated", reason: reason.into() })
        };
        let moved = || {
            let mut words = value?.split(' ');
            let goal = Goal::named(words.next()?)?;
            Some(AutoMove { goal, from: broker(words.next()?)?, to: broker(words.next()?)? })
        };
        Some(match key.split('.').collect::<Vec<_>>()[..] {
            ["link", "broker", id, epoch] => {
                Self::Link(Peer::Broker(broker(id)?, BrokerEpoch(epoch.parse().ok()?)), fault())
            }
            ["link", "coordinator", id] => Self::Link(Peer::Coordinator(CoordinatorId(bytes(id)?)), fault()),
            ["unreachable", id] => {
                Self::Unreachable(broker(id)?, value.unwrap_or("").split(' ').filter_map(broker).collect())
            }
            ["drained", id] => Self::Drained(broker(id)?, value.is_some()),
            ["move", topic, index] => Self::Move(partition(topic, index)?, moved()),
            ["given-up", topic, index] => Self::GivenUp(
                partition(topic, index)?,
                value.and_then(|epoch| epoch.parse().ok()).map(LeaderEpoch),
            ),
            ["paused"] => Self::Paused(value.is_some()),
            _ => return None,
        })
    }
}

/// The marks that are set. Follows from the settings of [`OWNER`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    links: OrdMap<Peer, LinkFault>,
    unreachable: OrdMap<BrokerId, BTreeSet<BrokerId>>,
    drained: OrdSet<BrokerId>,
    moves: OrdMap<TopicPartition, AutoMove>,
    given_up: OrdMap<TopicPartition, LeaderEpoch>,
    is_paused: bool,
}

impl Marks {
    pub(crate) fn apply(&mut self, key: &str, value: Option<&str>) {
        match Mark::parse(key, value) {
            Some(Mark::Link(peer, Some(fault))) => drop(self.links.insert(peer, fault)),
            Some(Mark::Link(peer, None)) => drop(self.links.remove(&peer)),
            Some(Mark::Unreachable(broker, others)) if others.is_empty() => {
                drop(self.unreachable.remove(&broker))
            }
            Some(Mark::Unreachable(broker, others)) => drop(self.unreachable.insert(broker, others)),
            Some(Mark::Drained(broker, true)) => _ = self.drained.insert(broker),
            Some(Mark::Drained(broker, false)) => _ = self.drained.remove(&broker),
            Some(Mark::Move(id, Some(moved))) => _ = self.moves.insert(id, moved),
            Some(Mark::Move(id, None)) => _ = self.moves.remove(&id),
            Some(Mark::GivenUp(id, Some(epoch))) => _ = self.given_up.insert(id, epoch),
            Some(Mark::GivenUp(id, None)) => _ = self.given_up.remove(&id),
            Some(Mark::Paused(is_set)) => self.is_paused = is_set,
            None => {}
        }
    }
}

impl ClusterImage {
    /// The nodes that are marked for broken links. The controller removes those that have restarted or left a moment later.
    pub fn link_faults(&self) -> impl Iterator<Item = (Peer, &LinkFault)> {
        self.marks.links.iter().map(|(peer, fault)| (*peer, fault))
    }

    /// Whether the cluster does without a node as far as it can, because of a broken link.
    #[must_use]
    pub fn is_peer_isolated(&self, peer: Peer) -> bool {
        self.marks.links.get(&peer).is_some_and(|fault| fault.is_isolated)
    }

    /// The coordinators that may own shards: isolated ones only if there are no others.
    pub fn serving_coordinators(
        &self,
        kind: crate::CoordinatorKind,
    ) -> impl Iterator<Item = &crate::Coordinator> {
        let is_isolated = |one: &crate::Coordinator| self.is_peer_isolated(Peer::Coordinator(one.id));
        let has_others = self.coordinators(kind).any(|one| !one.stopping && !is_isolated(one));
        self.coordinators(kind).filter(move |one| !(has_others && is_isolated(one)))
    }

    /// [`is_peer_isolated`](Self::is_peer_isolated) for a broker's current registration.
    #[must_use]
    pub fn is_isolated(&self, broker: BrokerId) -> bool {
        !self.marks.links.is_empty()
            && self
                .broker(broker)
                .is_some_and(|known| self.is_peer_isolated(Peer::Broker(broker, known.epoch)))
    }

    /// For each broker, those that it cannot reach. They are marked only while several brokers are isolated.
    pub fn unreachable_brokers(&self) -> impl Iterator<Item = (BrokerId, &BTreeSet<BrokerId>)> {
        self.marks.unreachable.iter().map(|(broker, others)| (*broker, others))
    }

    /// Whether `follower` is [marked](Self::unreachable_brokers) as unable to reach `leader`.
    #[must_use]
    pub fn cannot_follow(&self, follower: BrokerId, leader: BrokerId) -> bool {
        self.marks.unreachable.get(&follower).is_some_and(|others| others.contains(&leader))
    }

    /// Whether a broker is kept out of a partition's ISR: it is isolated, and writes succeed without it.
    #[must_use]
    pub fn is_kept_out_of_isr(&self, id: TopicPartition, broker: BrokerId) -> bool {
        let is_held_up = |state: &Partition| {
            state
                .leader
                .is_some_and(|leader| state.isr.iter().any(|follower| self.cannot_follow(*follower, leader)))
        };
        self.is_isolated(broker)
            && !min_isr::is_under(self, id)
            && !self.partition(id).is_some_and(is_held_up)
    }

    /// The brokers that are neither fenced nor isolated, by id.
    pub fn connected_brokers(&self) -> impl Iterator<Item = &Broker> {
        self.alive_brokers().filter(|broker| !self.is_isolated(broker.id))
    }

    /// The broker that does the work of which the cluster needs one instance.
    #[must_use]
    pub fn duty_broker(&self) -> Option<BrokerId> {
        let rank = |broker: &&Broker| (self.is_isolated(broker.id), broker.shutting_down);
        self.alive_brokers().min_by_key(rank).map(|broker| broker.id)
    }

    /// The brokers that are to stay empty.
    pub fn drained_brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.marks.drained.iter().copied()
    }

    /// Whether a broker is to stay empty.
    #[must_use]
    pub fn is_drained(&self, broker: BrokerId) -> bool {
        self.marks.drained.contains(&broker)
    }

    /// Whether an operator has paused automatic reassignments.
    #[must_use]
    pub fn are_auto_moves_paused(&self) -> bool {
        self.marks.is_paused
    }

    /// A partition's automatic reassignment, unless it has ended or an operator has replaced it.
    #[must_use]
    pub fn auto_move(&self, id: TopicPartition) -> Option<AutoMove> {
        let (moved, state) = (*self.marks.moves.get(&id)?, self.partition(id)?);
        (state.adding_replicas[..] == [moved.to] && state.removing_replicas[..] == [moved.from])
            .then_some(moved)
    }

    /// Whether an automatic move may replace a partition's replica on `broker`. In an operator's reassignment it may only choose
    /// another target for a replica that has not arrived.
    #[must_use]
    pub fn may_replace(&self, id: TopicPartition, state: &Partition, broker: BrokerId) -> bool {
        if state.is_reassigning() {
            state.adding_replicas.contains(&broker)
                && !state.isr.contains(&broker)
                && self.auto_move(id).is_none()
        } else {
            state.replicas.contains(&broker)
        }
    }

    /// The epoch of a partition's [`Mark::GivenUp`].
    #[must_use]
    pub fn given_up_in(&self, id: TopicPartition) -> Option<LeaderEpoch> {
        self.marks.given_up.get(&id).copied()
    }

    /// The partitions that have a [`Mark::GivenUp`].
    pub fn marked_given_up(&self) -> impl Iterator<Item = TopicPartition> {
        self.marks.given_up.keys().copied()
    }

    /// Every partition that has the mark of a move, with its [`auto_move`](Self::auto_move).
    pub fn marked_moves(&self) -> impl Iterator<Item = (TopicPartition, Option<AutoMove>)> {
        self.marks.moves.keys().map(|id| (*id, self.auto_move(*id)))
    }

    /// The automatic reassignments in progress.
    pub fn auto_moves(&self) -> impl Iterator<Item = (TopicPartition, AutoMove)> {
        self.marked_moves().filter_map(|(id, moved)| Some((id, moved?)))
    }
}

#[cfg(test)]
mod tests {
    use semel_model::MetadataIndex;

    use super::*;

    /// Earlier releases keep these texts, and later ones must read them.
    #[test]
    fn marks_keep_their_stored_form() {
        let id = TopicPartition {
            topic: TopicId::from_bytes(0xab_u128.to_be_bytes()),
            partition: PartitionIndex(7),
        };
        let fault = |is_isolated| Some(LinkFault { is_isolated, reason: "a b".into() });
        let moved = AutoMove { goal: Goal::Repair, from: BrokerId(3), to: BrokerId(4) };
        let mut image = ClusterImage::new();
        for (mark, key, value) in [
            (
                Mark::Link(Peer::Broker(BrokerId(1), BrokerEpoch(9)), fault(true)),
                "link.broker.1.9",
                "isolated a b",
            ),
            (
                Mark::Link(Peer::Coordinator(CoordinatorId(0xf1_u128.to_be_bytes())), fault(false)),
                "link.coordinator.f1",
                "needed a b",
            ),
            (Mark::Unreachable(BrokerId(1), [BrokerId(2), BrokerId(3)].into()), "unreachable.1", "2 3"),
            (Mark::Drained(BrokerId(0), true), "drained.0", "true"),
            (Mark::Move(id, Some(moved)), "move.ab.7", "repair 3 4"),
            (Mark::Paused(true), "paused", "true"),
        ] {
            image.apply(MetadataIndex(1), &mark.record());
            assert_eq!(image.broker_configs(OWNER).get(key).map(|text| &**text), Some(value));
            assert_eq!(Mark::parse(key, Some(value)), Some(mark));
        }
        assert!(image.is_drained(BrokerId(0)) && image.are_auto_moves_paused());
        assert_eq!(
            ClusterImage::from_records(image.index(), image.controller_epoch(), image.records()),
            image
        );
        assert_eq!(Mark::parse("of.a.later.release", Some("1")), None);
        assert_eq!(Mark::parse("move.ab.7", Some("later 3 4")), Some(Mark::Move(id, None)));
    }
}
