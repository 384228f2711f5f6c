//! Which history the metadata has, so that a node can tell it from a backup that went on differently.
//!
//! Indexes and controller epochs do not tell: controllers that start on a backup count through the same ones again. So each
//! leadership of the controllers draws an id, the metadata keeps the latest of them, and a node remembers the one in which it last
//! applied a change ([`Seen`]). [`lineage`] compares the two.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use imbl::{OrdMap, Vector};
use semel_model::{BrokerEpoch, BrokerId, ControllerEpoch, MetadataIndex, ProducerId, TopicPartition};

use crate::{Change, ClusterImage, CoordinatorKind, DirectoryId, Partition, recovery::LogReport};

/// A node that has missed more leaderships than this is taken to belong.
const LEADERSHIPS_MAX: usize = 1000;
/// Only a recovery moves the index this far.
const RECOVERY_GAP: u64 = 1 << 31;

/// One controller's time as the leader. A recovery counts as one too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// Its controller epoch.
    pub epoch: ControllerEpoch,
    /// Random, and not 0.
    pub id: u64,
    /// The first index that is not of the leadership before it.
    pub since: MetadataIndex,
}

/// The last time that the metadata was recovered from a copy, or rebuilt from logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    /// The index that it leapt to.
    pub index: MetadataIndex,
    /// Where all epochs went on: above any that a node has reported from before.
    pub first_epoch: i32,
    /// Likewise for producer ids.
    pub first_producer_id: ProducerId,
    /// The brokers that the cluster had, by what nodes have reported from before.
    pub brokers: BTreeSet<BrokerId>,
    /// The index of the newest metadata that a node has reported from before.
    pub brokers_as_of: MetadataIndex,
    /// The brokers that have reported which logs they hold besides those assigned to them.
    pub inventoried: BTreeSet<BrokerId>,
    /// The log directories that their brokers had in the copy, and have reported without.
    pub absent: BTreeMap<DirectoryId, BrokerId>,
    /// Those of `brokers` that an operator has unregistered before they reported.
    pub unregistered: BTreeSet<BrokerId>,
}

/// The newest checkpoint that each of a broker's log directories has reported. A directory that has an earlier one is an older copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoints {
    /// The broker.
    pub broker: BrokerId,
    /// The registration under which it has reported. The next one drops them.
    pub epoch: BrokerEpoch,
    /// Their sequence numbers.
    pub sequences: BTreeMap<DirectoryId, u64>,
}

/// What the metadata keeps of its own past.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Oldest first.
    pub(crate) leaderships: Vector<Leadership>,
    pub(crate) restore: Option<Restore>,
    pub(crate) checkpoints: OrdMap<BrokerId, Checkpoints>,
}

/// What a node remembers of the newest metadata that it has applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    /// Its index; 0 if nothing was seen.
    pub index: MetadataIndex,
    /// The id of the leadership that this index is of; 0 if it was stored before leaderships were recorded.
    pub leadership: u64,
    /// The highest controller, leader, partition or lease epoch that it has ever seen.
    pub epoch_max: i32,
    /// The first producer id that was not given out.
    pub next_producer_id: i64,
    /// The registered brokers, and those that a recovery still waits for.
    pub brokers: BTreeSet<BrokerId>,
}

/// How metadata relates to what a node has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lineage {
    /// It has all of that.
    Continued,
    /// It lacks some, and was recovered since: its ids and epochs are new.
    Restored,
    /// It is not as far: it lags, or is a backup.
    Behind,
    /// It is as far, by other changes: it is a backup that was started without a recovery.
    Forked,
}

/// Whether a node that has `seen` some metadata may follow `image`.
#[must_use]
pub fn lineage(image: &ClusterImage, seen: &Seen) -> Lineage {
    let History { leaderships, restore, .. } = &image.history;
    let mut from_seen = leaderships.iter().skip_while(|one| one.id != seen.leadership);
    match (from_seen.next(), from_seen.next()) {
        (Some(_), Some(next)) if seen.index < next.since => return Lineage::Continued,
        (Some(last), None) if seen.index <= image.index() && last.epoch == image.controller_epoch() => {
            return Lineage::Continued;
        }
        // Also where another leadership has begun, and is about to say where.
        (Some(_), None) => return Lineage::Behind,
        _ => {}
    }
    let is_forgotten = leaderships.len() == LEADERSHIPS_MAX
        && leaderships.front().is_some_and(|first| seen.index < first.since);
    if restore.as_ref().is_some_and(|restore| seen.index < restore.index) {
        Lineage::Restored
    } else if image.index() < seen.index {
        Lineage::Behind
    } else if seen.leadership == 0 || is_forgotten || has_leapt(seen.index, image.index()) {
        Lineage::Continued
    } else {
        Lineage::Forked
    }
}

/// Whether a recovery lies between two indexes.
#[must_use]
pub fn has_leapt(before: MetadataIndex, after: MetadataIndex) -> bool {
    before > MetadataIndex::ZERO && after.0.saturating_sub(before.0) >= RECOVERY_GAP
}

impl History {
    /// The newest leadership that has been recorded.
    #[must_use]
    pub fn last_leadership(&self) -> Option<&Leadership> {
        self.leaderships.back()
    }

    /// The last recovery.
    #[must_use]
    pub fn restore(&self) -> Option<&Restore> {
        self.restore.as_ref()
    }

    /// What a broker's log directories have reported under its last registration.
    #[must_use]
    pub fn checkpoints(&self, broker: BrokerId) -> Option<&Checkpoints> {
        self.checkpoints.get(&broker)
    }

    /// Whether the metadata was restored, and does not know yet which logs this broker holds.
    #[must_use]
    pub fn awaits_inventory(&self, broker: BrokerId) -> bool {
        self.restore().is_some_and(|restore| !restore.inventoried.contains(&broker))
    }

    pub(crate) fn begin(&mut self, leadership: Leadership) {
        self.leaderships.push_back(leadership);
        if self.leaderships.len() > LEADERSHIPS_MAX {
            self.leaderships.pop_front();
        }
    }
}

impl Restore {
    /// Whether a node has seen an epoch or a producer id that would be given out again.
    #[must_use]
    pub fn is_short_of(&self, seen: &Seen) -> bool {
        seen.epoch_max >= self.first_epoch || seen.next_producer_id > self.first_producer_id.0
    }

    /// Takes note of the brokers that a node has seen. Returns whether it knew better.
    ///
    /// The newest report decides about the brokers that `image` has. Any other counts once it is named: after several recoveries the
    /// newest metadata need not descend from all that is older.
    pub fn note_brokers(&mut self, seen: &Seen, image: &ClusterImage) -> bool {
        let is_added = |broker: &&BrokerId| image.broker(**broker).is_none();
        let before = self.brokers.len();
        self.brokers.extend(seen.brokers.iter().filter(is_added));
        let is_newest = seen.index > self.brokers_as_of && !seen.brokers.is_empty();
        if is_newest {
            self.brokers = self.brokers.iter().filter(is_added).chain(&seen.brokers).copied().collect();
            self.brokers_as_of = seen.index;
        }
        is_newest || self.brokers.len() > before
    }

    /// The brokers that have yet to report, also those that were added after the copy was taken.
    pub fn unreported(&self) -> impl Iterator<Item = BrokerId> {
        self.brokers
            .difference(&self.inventoried)
            .copied()
            .filter(|broker| !self.unregistered.contains(broker))
    }

    /// The [unreported](Self::unreported) brokers, and those that have reported without a log directory. May repeat a broker.
    pub fn incomplete(&self) -> impl Iterator<Item = BrokerId> {
        self.unreported().chain(self.absent.values().copied())
    }

    /// Whether a broker is part of the cluster, and was not unregistered after the copy was taken.
    #[must_use]
    pub fn has_broker(&self, broker: BrokerId) -> bool {
        self.brokers.contains(&broker) || self.inventoried.contains(&broker)
    }
}

impl Default for Seen {
    fn default() -> Self {
        Self {
            index: MetadataIndex::ZERO,
            leadership: 0,
            epoch_max: 0,
            next_producer_id: 0,
            brokers: BTreeSet::new(),
        }
    }
}

impl Seen {
    /// Takes note of `image`, which differs from the one before by `changes`.
    pub fn advance(&mut self, image: &ClusterImage, changes: &[Change]) {
        let epochs = changes.iter().filter_map(|change| match change {
            Change::Partition(id) => image.partition(*id).map(highest_epoch),
            Change::ShardLease(shard) => image.lease(*shard).map(|lease| lease.lease_epoch.0),
            _ => None,
        });
        self.epoch_max = epochs.fold(self.epoch_max.max(image.controller_epoch().0), i32::max);
        self.next_producer_id = self.next_producer_id.max(image.next_producer_id().0);
        let last = image.history.last_leadership();
        // A leadership changes nothing before it is recorded.
        if image.index() >= self.index && last.is_none_or(|last| last.epoch == image.controller_epoch()) {
            (self.index, self.leadership) = (image.index(), last.map_or(0, |last| last.id));
            self.brokers = image.known_brokers();
        }
    }

    /// Its stored form: the leadership, the epoch, the producer id, each broker, and last the index.
    #[must_use]
    pub fn to_numbers(&self) -> Vec<u64> {
        let number = |signed: i64| u64::try_from(signed).unwrap_or(0);
        let head = [self.leadership, number(self.epoch_max.into()), number(self.next_producer_id)];
        let brokers = self.brokers.iter().map(|broker| number(broker.0.into()));
        head.into_iter().chain(brokers).chain([self.index.0]).collect()
    }

    /// Reads [`to_numbers`](Self::to_numbers), or the index alone, which earlier releases stored.
    #[must_use]
    pub fn from_numbers(numbers: &[u64]) -> Option<Self> {
        match *numbers {
            [index] => Some(Self { index: MetadataIndex(index), ..Self::default() }),
            [leadership, epoch_max, next_producer_id, ref brokers @ .., index] => Some(Self {
                index: MetadataIndex(index),
                leadership,
                epoch_max: epoch_max.try_into().ok()?,
                next_producer_id: next_producer_id.try_into().ok()?,
                brokers: brokers
                    .iter()
                    .map(|id| i32::try_from(*id).ok().map(BrokerId))
                    .collect::<Option<_>>()?,
            }),
            _ => None,
        }
    }
}

impl ClusterImage {
    /// What the metadata keeps of its own past.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.history
    }

    /// The registered brokers, and those that a recovery still waits for: the next recovery must wait for them too.
    #[must_use]
    pub fn known_brokers(&self) -> BTreeSet<BrokerId> {
        let unreported = self.history.restore().into_iter().flat_map(Restore::unreported);
        self.brokers().map(|broker| broker.id).chain(unreported).collect()
    }

    /// The highest controller, leader, partition or lease epoch. Visits every partition.
    #[must_use]
    pub fn epoch_max(&self) -> i32 {
        let topics = self.topics().chain(self.trash().map(|trashed| &trashed.topic));
        let partitions = topics.flat_map(|topic| &topic.partitions).map(highest_epoch);
        let leases = CoordinatorKind::ALL.into_iter().flat_map(|kind| self.leases(kind));
        partitions.chain(leases.map(|lease| lease.lease_epoch.0)).fold(self.controller_epoch().0, i32::max)
    }

    /// Whom the election of a partition in restored metadata waits for, given the `unreported` replicas.
    ///
    /// Any broker may hold its log by now. Without a sign that the partition has moved, one that is down is waited for only until the
    /// reports time out.
    pub(crate) fn awaited_after_restore(
        &self,
        id: TopicPartition,
        state: &Partition,
        mut unreported: Vec<BrokerId>,
    ) -> Vec<BrokerId> {
        let Some(restore) = self.history.restore() else { return unreported };
        let is_empty = |(_, report): (BrokerId, &LogReport)| report.log.log_end_offset().get() == 0;
        // A broker that was down when the partition left it still has its log, and all replicas may be on brokers that are down now.
        let has_kept_running =
            |(_, report): (BrokerId, &LogReport)| report.broker_epoch.0.unsigned_abs() < restore.index.0;
        let may_be_left_over = state.replicas.len() <= restore.unreported().count()
            && !self.log_reports(id).any(has_kept_running);
        let may_have_moved = state.is_reassigning()
            || may_be_left_over
            || self.log_reports(id).any(is_empty)
            || state.replicas.iter().any(|broker| !restore.has_broker(*broker));
        let waits_for_all = may_have_moved || !self.log_reports(id).any(|(_, report)| report.has_timed_out);
        unreported.retain(|broker| restore.has_broker(*broker));
        // A replica's inventory may tell of an unclean election, which the new leader and the coordinators must know first.
        for broker in restore.brokers.difference(&restore.inventoried) {
            let is_awaited = self.is_alive(*broker) || waits_for_all && !state.replicas.contains(broker);
            if is_awaited && !unreported.contains(broker) {
                unreported.push(*broker);
            }
        }
        // It may lie in a directory that nobody has seen.
        if self.log_reports(id).all(is_empty) {
            let partial: BTreeSet<BrokerId> = restore.absent.values().copied().collect();
            unreported.retain(|broker| !partial.contains(broker));
            unreported.extend(partial);
        }
        unreported
    }
}

fn highest_epoch(partition: &Partition) -> i32 {
    partition.leader_epoch.0.max(partition.partition_epoch.0)
}

/// The brokers that may yet tell restored metadata of later settings: they have not reported, or did so without a log directory.
#[must_use]
pub fn awaited_brokers(image: &ClusterImage) -> BTreeSet<BrokerId> {
    let Some(restore) = image.history().restore() else { return BTreeSet::new() };
    // The newest report may come from after another recovery, which never knew a broker of this copy.
    let registered = image
        .brokers()
        .filter(|one| one.epoch.0.unsigned_abs() < restore.index.0 || restore.brokers.contains(&one.id))
        .map(|one| one.id)
        .filter(|id| !restore.inventoried.contains(id));
    registered.chain(restore.incomplete()).collect()
}

/// The lowest of the [`awaited_brokers`], or else the first of `others` that has yet to report its inventory.
///
/// `others` are brokers that the caller depends on although the restore may not list them, as after an import.
pub fn first_awaited(image: &ClusterImage, others: impl IntoIterator<Item = BrokerId>) -> Option<BrokerId> {
    let is_awaited = |broker: &BrokerId| image.history().awaits_inventory(*broker);
    awaited_brokers(image).pop_first().or_else(|| others.into_iter().find(is_awaited))
}
