//! The cluster as it will be when the moves in progress and the planned ones have ended.

use std::collections::{BTreeMap, BTreeSet};

use semel_model::{BrokerId, TopicId, TopicPartition};

use super::{Disk, Plan, Policy, Usage, is_opted_in};
use crate::{
    ClusterImage, Partition, Topic,
    marks::{AutoMove, Goal},
    mirror::Phase,
};

/// The moves to one broker at a time. Less urgent ones do not count against more urgent ones.
const MOVES_PER_BROKER: usize = 4;
/// Repairing, growing and draining fill a disk to this many percent.
const URGENT_FILL_PERCENT: u64 = 90;

/// A broker that may get replicas.
#[derive(Debug, Default)]
pub(super) struct Host {
    pub(super) replicas: usize,
    pub(super) preferred_leaders: usize,
    pub(super) by_topic: BTreeMap<TopicId, usize>,
    /// `None` if it has not told.
    pub(super) usage: Option<Usage>,
    incoming: Vec<Goal>,
}

/// Why a partition may not begin a move, if that lasts until an operator acts.
pub(super) fn hold(
    image: &ClusterImage,
    topic: &Topic,
    id: TopicPartition,
    state: &Partition,
) -> Option<&'static str> {
    if state.leader.is_none() {
        Some("the partition has no leader; see semel cluster health")
    } else if !is_opted_in(topic) {
        Some("the topic has semel.auto.reassign=false")
    } else {
        // It may have the only copy of them.
        let is_contested = image.recovery(id).is_some_and(|one| !one.objections.is_empty());
        is_contested.then_some("a follower has records that the leader lacks; see semel cluster health")
    }
}

pub(super) struct Draft<'a> {
    pub(super) image: &'a ClusterImage,
    pub(super) policy: &'a Policy,
    pub(super) hosts: BTreeMap<BrokerId, Host>,
    /// The partitions that may begin a move, by each broker that has a replica.
    movable: BTreeMap<BrokerId, BTreeMap<TopicPartition, &'a Partition>>,
    sizes: BTreeMap<TopicPartition, u64>,
    pub(super) plan: Plan,
}

impl<'a> Draft<'a> {
    pub(super) fn new(image: &'a ClusterImage, policy: &'a Policy, disks: &BTreeMap<BrokerId, Disk>) -> Self {
        let mut sizes: BTreeMap<TopicPartition, u64> = BTreeMap::new();
        for (id, bytes) in disks.values().flat_map(|disk| &disk.replicas) {
            // A replica that is being filled is smaller than the others.
            sizes.entry(*id).and_modify(|size| *size = (*size).max(*bytes)).or_insert(*bytes);
        }
        let is_host = |id: BrokerId| !image.is_drained(id) && image.offline_replicas_of(id).next().is_none();
        let mut hosts = BTreeMap::new();
        for broker in image.connected_brokers().filter(|one| !one.shutting_down && is_host(one.id)) {
            // Without its replicas, which are added back as they are assigned now. So an old report stays right.
            let bare = |disk: &Disk| Usage {
                used: disk.usage.used.saturating_sub(disk.replicas.values().sum()),
                ..disk.usage
            };
            hosts.insert(broker.id, Host { usage: disks.get(&broker.id).map(bare), ..Host::default() });
        }
        let mut draft = Self { image, policy, hosts, movable: BTreeMap::new(), sizes, plan: Plan::default() };
        image.topics().for_each(|topic| draft.add(topic));
        for (_, moved) in image.auto_moves() {
            draft.hosts.entry(moved.to).and_modify(|host| host.incoming.push(moved.goal));
        }
        draft
    }

    fn add(&mut self, topic: &'a Topic) {
        let phase = self.image.mirror_of(topic.id).map(|mirror| mirror.phase);
        let is_cutting_over = matches!(phase, Some(Phase::Promoting | Phase::Forcing | Phase::RollingBack));
        for (id, state) in topic.iter() {
            let may_move = !is_cutting_over && hold(self.image, topic, id, state).is_none();
            for broker in state.replicas.iter().filter(|broker| !state.removing_replicas.contains(broker)) {
                self.count(id, *broker, state.replicas[0] == *broker, true);
                if may_move && self.image.may_replace(id, state, *broker) {
                    self.movable.entry(*broker).or_default().insert(id, state);
                }
            }
        }
    }

    fn count(&mut self, id: TopicPartition, broker: BrokerId, is_preferred: bool, is_added: bool) {
        let (bytes, step) = (self.size(id), if is_added { 1 } else { -1 });
        let Some(host) = self.hosts.get_mut(&broker) else { return };
        let of_topic = host.by_topic.entry(id.topic).or_default();
        *of_topic = of_topic.saturating_add_signed(step);
        host.replicas = host.replicas.saturating_add_signed(step);
        host.preferred_leaders =
            host.preferred_leaders.saturating_add_signed(step * isize::from(is_preferred));
        if let Some(usage) = &mut host.usage {
            usage.used =
                if is_added { usage.used.saturating_add(bytes) } else { usage.used.saturating_sub(bytes) };
        }
    }

    pub(super) fn size(&self, id: TopicPartition) -> u64 {
        self.sizes.get(&id).copied().unwrap_or(0)
    }

    /// The partitions whose replica on `broker` may begin a move.
    pub(super) fn movable(&self, broker: BrokerId) -> impl Iterator<Item = (TopicPartition, &'a Partition)> {
        self.movable.get(&broker).into_iter().flatten().map(|(id, state)| (*id, *state))
    }

    /// Whether a partition may begin to add a replica.
    pub(super) fn may_grow(&self, id: TopicPartition, state: &Partition) -> bool {
        let of_leader = state.leader.and_then(|leader| self.movable.get(&leader));
        !state.is_reassigning() && of_leader.is_some_and(|movable| movable.contains_key(&id))
    }

    /// How many racks a partition is in if `from` is replaced by `to`. Brokers without a rack count as one.
    pub(super) fn racks(&self, state: &Partition, from: BrokerId, to: BrokerId) -> usize {
        let brokers = state.replicas.iter().copied().filter(|id| *id != from).chain([to]);
        brokers.filter_map(|id| Some(self.image.broker(id)?.rack.as_deref())).collect::<BTreeSet<_>>().len()
    }

    /// Whether a host could take the replica for that goal, now or after its moves in progress.
    pub(super) fn fits(
        &self,
        id: TopicPartition,
        state: &Partition,
        AutoMove { goal, from, to }: AutoMove,
    ) -> bool {
        let (host, bytes) = (&self.hosts[&to], self.size(id));
        if state.replicas.contains(&to) || host.replicas >= self.policy.replicas_max {
            return false;
        }
        match goal {
            Goal::Repair | Goal::Grow | Goal::Drain => {
                host.usage.is_none_or(|usage| usage.has_room(bytes, URGENT_FILL_PERCENT))
            }
            Goal::Rack | Goal::Disk | Goal::Balance => {
                let (before, after) = (self.racks(state, from, from), self.racks(state, from, to));
                state.isr.len() == state.replicas.len()
                    && host.usage.is_some_and(|usage| self.policy.may_fill(usage, bytes))
                    && after >= before + usize::from(goal == Goal::Rack)
            }
        }
    }

    /// The host that suits the replica best: in another rack if possible, and then with the fewest replicas.
    pub(super) fn target(
        &self,
        id: TopicPartition,
        state: &Partition,
        goal: Goal,
        from: BrokerId,
    ) -> Option<BrokerId> {
        let fitting =
            self.hosts.iter().filter(|(to, _)| self.fits(id, state, AutoMove { goal, from, to: **to }));
        let best = fitting.min_by_key(|(to, host)| {
            (
                std::cmp::Reverse(self.racks(state, from, **to)),
                host.replicas,
                host.by_topic.get(&id.topic).copied(),
            )
        });
        best.map(|(to, _)| *to)
    }

    pub(super) fn is_busy(&self, broker: BrokerId, goal: Goal) -> bool {
        self.hosts[&broker].incoming.iter().filter(|other| **other <= goal).count() >= MOVES_PER_BROKER
    }

    /// Plans a move, unless its target is busy: then a later plan has it.
    pub(super) fn begin(&mut self, id: TopicPartition, state: &Partition, moved: AutoMove) -> bool {
        if self.is_busy(moved.to, moved.goal) {
            return false;
        }
        self.count(id, moved.from, state.replicas[0] == moved.from, false);
        self.count(id, moved.to, state.replicas[0] == moved.from, true);
        self.hosts.entry(moved.to).and_modify(|host| host.incoming.push(moved.goal));
        for broker in state.replicas.iter() {
            self.movable.entry(*broker).or_default().remove(&id);
        }
        self.plan.begin.push((id, state.partition_epoch, moved));
        true
    }
}
