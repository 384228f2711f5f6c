//! Automatic reassignment: the next few moves that repair a cluster, give topics their replicas, keep drained brokers empty, and balance it.
//!
//! Every broker keeps a [`Watch`], so that waiting times survive a change of the planner. The broker on duty calls [`Watch::plan`], and
//! the controller carries the moves out. A plan counts the moves in progress as done, and no goal undoes another's work, so moves
//! come to rest.

mod draft;
mod goals;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_model::{BrokerEpoch, BrokerId, PartitionEpoch, TopicId, TopicPartition};

use crate::{
    ClusterImage, Topic,
    config::{FileOwner, Key, Value, broker, resolve::given, topic::SEMEL_AUTO_REASSIGN},
    feature::AUTO_REASSIGN,
    marks::AutoMove,
    replication::wanted_factor,
    retention::awaits_settings,
};

/// Balancing fills a disk to this many points below `semel.auto.reassign.disk.percent`, so that it is not relieved soon after.
const FILL_MARGIN: u64 = 10;

/// The countdown of a plan whose moves have yet to reach the controller.
pub const ABOUT_TO_BEGIN: &str = "the next moves are about to begin";

/// The settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// `semel.auto.reassign.enable`, or whether the cluster is a new one.
    pub is_enabled: bool,
    /// `semel.auto.reassign.balance`.
    pub balances: bool,
    /// `semel.auto.reassign.delay.ms`. The other waiting times are parts of it.
    pub delay: Duration,
    /// `semel.auto.reassign.rate`, in bytes a second.
    pub rate: u64,
    disk_percent: u64,
    replicas_max: usize,
}

impl Policy {
    /// The cluster's.
    #[must_use]
    pub fn of(image: &ClusterImage) -> Self {
        fn value<T: Value>(image: &ClusterImage, key: Key<T>) -> T {
            given(image, FileOwner::Controller, None, key).unwrap_or_else(|| key.default_value())
        }
        Self {
            is_enabled: value(image, broker::SEMEL_AUTO_REASSIGN_ENABLE)
                .unwrap_or(image.feature(AUTO_REASSIGN) > 0),
            balances: value(image, broker::SEMEL_AUTO_REASSIGN_BALANCE),
            delay: Duration::from_millis(value(image, broker::SEMEL_AUTO_REASSIGN_DELAY_MS).unsigned_abs()),
            rate: value(image, broker::SEMEL_AUTO_REASSIGN_RATE).unsigned_abs(),
            disk_percent: value(image, broker::SEMEL_AUTO_REASSIGN_DISK_PERCENT).unsigned_abs().into(),
            replicas_max: value(image, broker::SEMEL_BROKER_MAX_REPLICAS).unsigned_abs() as usize,
        }
    }

    /// How often disks are looked at, and how long a pause in an operator's reassignments or in a move's target may last.
    #[must_use]
    pub fn interval(&self) -> Duration {
        (self.delay / 15).clamp(Duration::from_secs(1), Duration::from_secs(60))
    }

    /// How long a disk may still count a replica that has left it.
    #[must_use]
    pub fn deletion_time(&self) -> Duration {
        self.interval() * 3
    }

    /// Whether replicas are to be moved off this disk.
    #[must_use]
    pub fn is_filling(&self, usage: Usage) -> bool {
        self.balances && !usage.has_room(0, self.disk_percent)
    }

    /// The replica to move off a disk that is filling, among `replicas` with their sizes, and its `target`.
    ///
    /// It is the smallest one that brings the disk well under the limit, or else the largest. Replicas far below their share of the
    /// `count` on that disk are not worth a move: something else fills it.
    pub fn relief<T>(
        &self,
        usage: Usage,
        count: usize,
        replicas: impl Iterator<Item = (TopicPartition, u64)>,
        target: impl Fn(TopicPartition, u64) -> Option<T>,
    ) -> Option<(TopicPartition, T)> {
        let excess = usage.used.saturating_sub(usage.total / 100 * (self.disk_percent - FILL_MARGIN / 2));
        let worthwhile = replicas.filter(|(_, bytes)| *bytes > usage.used / (4 * count.max(1) as u64));
        let mut ranked: Vec<(TopicPartition, u64)> = worthwhile.collect();
        ranked.sort_unstable_by_key(|(id, bytes)| (*bytes < excess, bytes.abs_diff(excess), *id));
        ranked.into_iter().find_map(|(id, bytes)| Some((id, target(id, bytes)?)))
    }

    /// Whether balancing may add so many bytes to a disk.
    #[must_use]
    pub fn may_fill(&self, usage: Usage, bytes: u64) -> bool {
        usage.has_room(bytes, self.disk_percent - FILL_MARGIN)
    }
}

/// Whether a topic lets its replicas be moved.
#[must_use]
pub fn is_opted_in(topic: &Topic) -> bool {
    topic.configs.get(SEMEL_AUTO_REASSIGN.name()).is_none_or(|value| bool::read(value.trim()) != Some(false))
}

/// How full a disk is, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Its size.
    pub total: u64,
    /// What is not free.
    pub used: u64,
}

impl Usage {
    fn has_room(self, bytes: u64, percent: u64) -> bool {
        (u128::from(self.used) + u128::from(bytes)) * 100 <= u128::from(self.total) * u128::from(percent)
    }
}

/// A broker's disks at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// Of all its log directories together.
    pub usage: Usage,
    /// The size of each replica; empty if they were not asked for.
    pub replicas: BTreeMap<TopicPartition, u64>,
    /// See [`Watch::has_settled`].
    pub has_settled: bool,
}

/// What to do next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Moves to begin, each with the partition epoch that it is planned for.
    pub begin: Vec<(TopicPartition, PartitionEpoch, AutoMove)>,
    /// Moves that cannot finish, or are no longer needed.
    pub cancel: Vec<TopicPartition>,
    /// Why replicas that should move cannot, for people.
    pub obstacles: Vec<String>,
    /// What the next moves wait for, for people.
    pub countdowns: Vec<String>,
}

/// Since when things have been as they are, by a monotonic clock.
#[derive(Clone, Debug, Default)]
pub struct Watch {
    /// Brokers that have replicas and are fenced, isolated or unregistered; and single replicas that are offline.
    unavailable: BTreeMap<(BrokerId, Option<TopicPartition>), Duration>,
    connected: Vec<(BrokerId, BrokerEpoch)>,
    brokers_changed_at: Duration,
    drained: Vec<BrokerId>,
    /// When an operator last drained a broker or had a reassignment in progress, or a move was cancelled.
    operator_at: Option<Duration>,
    manual_moves: usize,
    auto_moves: Vec<(TopicPartition, AutoMove)>,
    /// The topics with too few replicas, and how many the brokers allow them to have.
    growing: Vec<(TopicId, usize)>,
    /// Each broker's number of replicas, and when it last fell.
    counts: BTreeMap<BrokerId, (usize, Option<Duration>)>,
}

impl Watch {
    /// Takes in the metadata. Visits every partition.
    pub fn observe(&mut self, image: &ClusterImage, now: Duration) {
        let connected: Vec<_> = image.connected_brokers().map(|one| (one.id, one.epoch)).collect();
        let drained: Vec<BrokerId> = image.drained_brokers().collect();
        let (mut holders, mut manual_moves) = (BTreeSet::new(), 0);
        for (id, state) in image.topics().flat_map(Topic::iter) {
            holders.extend(state.replicas.iter().copied());
            manual_moves += usize::from(state.is_reassigning() && image.auto_move(id).is_none());
        }
        let is_cancelled = |(id, moved): &(TopicPartition, AutoMove)| {
            image.partition(*id).is_some_and(|state| !state.replicas.contains(&moved.to))
        };
        let has_operator =
            manual_moves > 0 || drained != self.drained || self.auto_moves.iter().any(is_cancelled);
        let mut unavailable = BTreeMap::new();
        for &broker in &holders {
            let is_absent = connected.iter().all(|(id, _)| *id != broker);
            let absent = is_absent.then_some(None).into_iter();
            for key in absent.chain(image.offline_replicas_of(broker).map(Some)).map(|id| (broker, id)) {
                unavailable.insert(key, self.unavailable.get(&key).copied().unwrap_or(now));
            }
        }
        let counted = image.brokers().map(|broker| {
            let (count, (before, fell_at)) =
                (image.replica_count(broker.id), self.counts.get(&broker.id).copied().unwrap_or_default());
            (broker.id, (count, if count < before { Some(now) } else { fell_at }))
        });
        let brokers = image.brokers().filter(|one| !image.is_drained(one.id)).count();
        let growing = image.topics().filter(|topic| is_opted_in(topic)).filter_map(|topic| {
            let wanted = wanted_factor(image, topic).min(brokers);
            (topic.replication_factor() < wanted).then_some((topic.id, wanted))
        });
        *self = Self {
            growing: growing.collect(),
            counts: counted.collect(),
            brokers_changed_at: if connected == self.connected { self.brokers_changed_at } else { now },
            operator_at: if has_operator { Some(now) } else { self.operator_at },
            manual_moves,
            auto_moves: image.auto_moves().collect(),
            unavailable,
            connected,
            drained,
        };
    }

    /// Whether a topic is to get more replicas. It does also where automatic reassignment is off.
    #[must_use]
    pub fn has_growing_topics(&self) -> bool {
        !self.growing.is_empty()
    }

    /// Whether a broker has had time to delete the replicas that it lost, so that its disk shows what it holds.
    #[must_use]
    pub fn has_settled(&self, broker: BrokerId, policy: &Policy, now: Duration) -> bool {
        self.counts
            .get(&broker)
            .and_then(|(_, fell_at)| *fell_at)
            .is_none_or(|at| now >= at + policy.deletion_time())
    }

    /// The next moves for the `image` that was last observed. A broker that is missing from `disks` gets replicas only to repair or drain.
    #[must_use]
    pub fn plan(&self, image: &ClusterImage, disks: &BTreeMap<BrokerId, Disk>, now: Duration) -> Plan {
        let policy = Policy::of(image);
        let is_paused = image.are_auto_moves_paused();
        let mut plan = if is_paused || !policy.is_enabled && !self.has_growing_topics() {
            Plan::default()
        } else if let Some(obstacle) = self.obstacle(image) {
            Plan { obstacles: vec![obstacle], ..Plan::default() }
        } else {
            goals::plan(self, &policy, image, disks, now)
        };
        if is_paused || !policy.is_enabled {
            let due = self.absent().filter(|(_, since)| now >= *since + policy.delay);
            plan.obstacles.extend(due.map(|(broker, _)| {
                let count = image.replica_count(broker);
                format!("broker {broker} stays unavailable, and its {count} replicas are not being replaced")
            }));
        }
        plan
    }

    fn absent(&self) -> impl Iterator<Item = (BrokerId, Duration)> {
        self.unavailable
            .iter()
            .filter(|((_, id), _)| id.is_none())
            .map(|((broker, _), since)| (*broker, *since))
    }

    /// Why no move may begin: the cluster is in a state that an operator is probably working on, or that would move too much.
    fn obstacle(&self, image: &ClusterImage) -> Option<String> {
        let absent: BTreeSet<BrokerId> = self.absent().map(|(broker, _)| broker).collect();
        let is_rack_absent = |rack: &&str| {
            let members = || image.brokers().filter(|one| one.rack.as_deref() == Some(rack));
            members().count() > 1 && members().all(|one| absent.contains(&one.id))
        };
        let running =
            image.alive_brokers().map(|one| image.version_of(crate::NodeId::Broker(one.id)).release);
        if awaits_settings(image) {
            Some("the metadata was recovered, and a broker has yet to report its logs".to_owned())
        } else if running.filter(|release| !release.is_empty()).collect::<BTreeSet<_>>().len() > 1 {
            Some("the brokers run different releases".to_owned())
        } else if !absent.is_empty() && absent.len() >= self.connected.len() {
            Some(format!(
                "{} of {} brokers are unavailable",
                absent.len(),
                absent.len() + self.connected.len()
            ))
        } else {
            let mut racks = absent.iter().filter_map(|id| image.broker(*id)?.rack.as_deref());
            racks.find(is_rack_absent).map(|rack| format!("every broker of rack {rack} is unavailable"))
        }
    }
}
