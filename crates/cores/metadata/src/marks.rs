//! What the controller notes about nodes and topics: broken links, drained brokers, its automatic moves, and the use of keys.

use std::{collections::BTreeSet, sync::Arc};

use imbl::{OrdMap, OrdSet};
use semel_model::{BrokerId, LeaderEpoch, Timestamp, TopicId, TopicPartition, lineage::Lineage};

use crate::{
    Broker, ClusterImage, Partition, key_placement::KeyPlacement, min_isr, probes::Peer,
    replication::FactorOrigin,
};

/// One mark, set or cleared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mark {
    /// A node is at one end of a broken link.
    Link(Peer, Option<LinkFault>),
    /// The brokers that a broker cannot reach, and so cannot follow.
    Unreachable(BrokerId, BTreeSet<BrokerId>),
    /// A broker is drained: it gets a new replica only if no other broker can.
    Drained(BrokerId, bool),
    /// A partition's reassignment is automatic.
    Move(TopicPartition, Option<AutoMove>),
    /// A replica left the partition, and may have records that the election of this leader epoch gave up.
    GivenUp(TopicPartition, Option<LeaderEpoch>),
    /// No automatic reassignment begins.
    Paused(bool),
    /// Why a topic has few replicas. It goes with the topic.
    Factor(TopicId, FactorOrigin),
    /// A topic was given an [idempotency key](crate::keys). It goes with the topic.
    GivenKeys(TopicId),
    /// Where a topic's idempotency keys are. It goes with the topic.
    KeyPlacement(TopicId, KeyPlacement),
    /// A topic began in this leader epoch, above those of a deleted one of its name. It goes with the topic.
    FirstEpoch(TopicId, LeaderEpoch),
    /// A topic was restored from a backup. It goes with the topic.
    Restored(TopicId, Lineage),
    /// When a work queue of this name was last deleted.
    DeletedQueue(Arc<str>, Option<Timestamp>),
}

/// A node's broken links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkFault {
    /// Whether the cluster does without the node. If not, clients that depend on the link are not served.
    pub is_isolated: bool,
    /// One of the links, for people.
    pub reason: Arc<str>,
}

/// The replacement or addition of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutoMove {
    /// Why it moves.
    pub goal: Goal,
    /// The broker that loses the replica; [`BrokerId::NONE`] for [`Goal::Grow`].
    pub from: BrokerId,
    /// The broker that gets it.
    pub to: BrokerId,
}

/// The purpose of an automatic reassignment, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    /// The replica has been unavailable for too long.
    Repair,
    /// The partition has fewer replicas than it is to have.
    Grow,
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
    const ALL: [Self; 6] = [Self::Repair, Self::Grow, Self::Drain, Self::Rack, Self::Disk, Self::Balance];

    /// As it is shown.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Repair => "repair",
            Self::Grow => "grow",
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

/// The marks that are set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    links: OrdMap<Peer, LinkFault>,
    unreachable: OrdMap<BrokerId, BTreeSet<BrokerId>>,
    drained: OrdSet<BrokerId>,
    moves: OrdMap<TopicPartition, AutoMove>,
    given_up: OrdMap<TopicPartition, LeaderEpoch>,
    is_paused: bool,
    pub(crate) factors: OrdMap<TopicId, FactorOrigin>,
    pub(crate) given_keys: OrdSet<TopicId>,
    pub(crate) key_placements: OrdMap<TopicId, KeyPlacement>,
    pub(crate) first_epochs: OrdMap<TopicId, LeaderEpoch>,
    pub(crate) lineages: OrdMap<TopicId, Lineage>,
    deleted_queues: OrdMap<Arc<str>, Timestamp>,
}

impl Marks {
    pub(crate) fn apply(&mut self, mark: Mark) {
        match mark {
            Mark::Link(peer, Some(fault)) => drop(self.links.insert(peer, fault)),
            Mark::Link(peer, None) => drop(self.links.remove(&peer)),
            Mark::Unreachable(broker, others) if others.is_empty() => drop(self.unreachable.remove(&broker)),
            Mark::Unreachable(broker, others) => drop(self.unreachable.insert(broker, others)),
            Mark::Drained(broker, true) => _ = self.drained.insert(broker),
            Mark::Drained(broker, false) => _ = self.drained.remove(&broker),
            Mark::Move(id, Some(moved)) => _ = self.moves.insert(id, moved),
            Mark::Move(id, None) => _ = self.moves.remove(&id),
            Mark::GivenUp(id, Some(epoch)) => _ = self.given_up.insert(id, epoch),
            Mark::GivenUp(id, None) => _ = self.given_up.remove(&id),
            Mark::Paused(is_set) => self.is_paused = is_set,
            Mark::Factor(id, origin) => _ = self.factors.insert(id, origin),
            Mark::GivenKeys(id) => _ = self.given_keys.insert(id),
            Mark::KeyPlacement(id, placement) => _ = self.key_placements.insert(id, placement),
            Mark::FirstEpoch(id, epoch) => _ = self.first_epochs.insert(id, epoch),
            Mark::Restored(id, lineage) => drop(self.lineages.insert(id, lineage)),
            Mark::DeletedQueue(name, Some(at)) => _ = self.deleted_queues.insert(name, at),
            Mark::DeletedQueue(name, None) => _ = self.deleted_queues.remove(&name),
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = Mark> {
        let links = self.links.iter().map(|(peer, fault)| Mark::Link(*peer, Some(fault.clone())));
        links
            .chain(self.unreachable.iter().map(|(broker, others)| Mark::Unreachable(*broker, others.clone())))
            .chain(self.drained.iter().map(|broker| Mark::Drained(*broker, true)))
            .chain(self.moves.iter().map(|(id, moved)| Mark::Move(*id, Some(*moved))))
            .chain(self.given_up.iter().map(|(id, epoch)| Mark::GivenUp(*id, Some(*epoch))))
            .chain(self.is_paused.then_some(Mark::Paused(true)))
            .chain(self.factors.iter().map(|(id, origin)| Mark::Factor(*id, *origin)))
            .chain(self.given_keys.iter().copied().map(Mark::GivenKeys))
            .chain(self.key_placements.iter().map(|(id, placement)| Mark::KeyPlacement(*id, *placement)))
            .chain(self.first_epochs.iter().map(|(id, epoch)| Mark::FirstEpoch(*id, *epoch)))
            .chain(self.lineages.iter().map(|(id, lineage)| Mark::Restored(*id, lineage.clone())))
            .chain(self.deleted_queues.iter().map(|(name, at)| Mark::DeletedQueue(name.clone(), Some(*at))))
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
        let leaving = (moved.goal != Goal::Grow).then_some(moved.from);
        (state.adding_replicas[..] == [moved.to] && state.removing_replicas[..] == *leaving.as_slice())
            .then_some(moved)
    }

    /// Why a topic has few replicas, if that is known.
    #[must_use]
    pub fn factor_origin(&self, topic: TopicId) -> Option<FactorOrigin> {
        self.marks.factors.get(&topic).copied()
    }

    /// Whether a topic has a [`Mark::GivenKeys`].
    #[must_use]
    pub fn has_given_keys(&self, topic: TopicId) -> bool {
        self.marks.given_keys.contains(&topic)
    }

    /// A topic's [`Mark::KeyPlacement`].
    #[must_use]
    pub fn key_placement(&self, topic: TopicId) -> Option<KeyPlacement> {
        self.marks.key_placements.get(&topic).copied()
    }

    /// The lowest leader epoch that a record of the topic can have.
    #[must_use]
    pub fn first_epoch(&self, topic: TopicId) -> LeaderEpoch {
        self.marks.first_epochs.get(&topic).copied().unwrap_or(LeaderEpoch::FIRST)
    }

    /// Which positions are valid in a topic.
    #[must_use]
    pub fn lineage(&self, topic: TopicId) -> Lineage {
        self.marks.lineages.get(&topic).cloned().unwrap_or_else(|| Lineage::original(topic))
    }

    /// The names of the work queues that were deleted last, each with its time. One may be in use again.
    pub fn deleted_queues(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, Timestamp)> {
        self.marks.deleted_queues.iter().map(|(name, at)| (name, *at))
    }

    /// Whether `name` is one of the [`deleted_queues`](Self::deleted_queues).
    #[must_use]
    pub fn was_queue_deleted(&self, name: &str) -> bool {
        self.marks.deleted_queues.contains_key(name)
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
