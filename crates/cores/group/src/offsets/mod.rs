//! Committed offsets: one map for all groups of the shard, and what finds them without looking at every group.

pub mod commit;
pub mod delete;
mod expire;
pub mod fetch;
mod inspect;
pub mod joining;
pub mod order;
mod producers;
pub mod readers;
#[cfg(test)]
mod tests;
mod topics;
pub mod transaction;

use std::{collections::BTreeSet, sync::Arc};

use imbl::{OrdMap, OrdSet};
use semel_model::{LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, Timestamp, TopicId};

use crate::{config::Config, ids::GroupId, machine::Record};

/// Whose offset it is, and where. Ordered by group, topic and partition, so that each group's stand together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionKey {
    /// Whose.
    pub group_id: GroupId,
    /// By name, as in Kafka's log.
    pub topic: Arc<str>,
    /// Which partition.
    pub partition: PartitionIndex,
}

impl PartitionKey {
    /// Before all of a group's.
    fn first_of(group_id: &GroupId) -> Self {
        Self { group_id: group_id.clone(), topic: Arc::from(""), partition: PartitionIndex(i32::MIN) }
    }

    /// Before all of a group's in a topic.
    fn first_in(group_id: &GroupId, topic: &Arc<str>) -> Self {
        Self { group_id: group_id.clone(), topic: topic.clone(), partition: PartitionIndex(i32::MIN) }
    }
}

/// What was committed for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next to read.
    pub offset: Offset,
    /// Of the last record read; [`LeaderEpoch::NONE`] if not known.
    pub leader_epoch: LeaderEpoch,
    /// The client's note.
    pub metadata: Arc<str>,
    /// When.
    pub commit_timestamp: Timestamp,
    /// When it goes, if the client said so (OffsetCommit v2 to v4).
    pub expire_timestamp: Option<Timestamp>,
    /// The topic of that name at the time: a later one starts without offsets. [`TopicId::ZERO`] if not known.
    pub topic_id: TopicId,
}

/// Offsets of one shard, with their indexes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Offsets {
    committed: OrdMap<PartitionKey, Placed>,
    /// Every group that has committed offsets, or is empty, and when to look at it again: not later than anything of
    /// it may expire.
    groups: OrdMap<GroupId, Timestamp>,
    /// The same by time.
    due: OrdSet<(Timestamp, GroupId)>,
    /// Who has offsets in a topic.
    topics: OrdMap<Arc<str>, OrdSet<GroupId>>,
    /// Transactions that have written here and not ended.
    open: OrdMap<ProducerId, OpenTransaction>,
    /// Their offsets by place.
    undecided: OrdSet<(PartitionKey, ProducerId)>,
    producers: producers::Producers,
    /// Counts what was written: a transaction's offset gives way to one written after it, whenever it is committed.
    written: u64,
}

#[derive(Clone, Debug)]
struct Placed {
    written: u64,
    offset: Arc<CommittedOffset>,
    /// Its group or topic has gone since: it will not count. Kept, so that it is known that the transaction is open.
    is_void: bool,
    /// When the offset took this value. Consumers commit the same one again and again.
    changed: Timestamp,
}

/// What a transaction has written here.
#[derive(Clone, Debug)]
struct OpenTransaction {
    producer_epoch: ProducerEpoch,
    offsets: OrdMap<PartitionKey, Placed>,
}

impl Offsets {
    /// The offset that counts.
    pub(crate) fn get(&self, key: &PartitionKey) -> Option<&Arc<CommittedOffset>> {
        self.committed.get(key).map(|placed| &placed.offset)
    }

    /// All committed offsets, by group, topic and partition.
    pub(crate) fn committed(&self) -> impl Iterator<Item = (PartitionKey, Offset)> {
        self.committed.iter().map(|(key, placed)| (key.clone(), placed.offset.offset))
    }

    /// The bytes of the texts of each offset, committed or not.
    pub(crate) fn stored_sizes(&self) -> impl Iterator<Item = usize> {
        let all = self.committed.iter().chain(self.open.values().flat_map(|open| &open.offsets));
        all.map(|(key, placed)| key.group_id.len() + key.topic.len() + placed.offset.metadata.len())
    }

    /// How many there are.
    pub(crate) fn count(&self) -> usize {
        self.committed.len()
    }

    pub(crate) fn shares_committed(&self, other: &Self) -> bool {
        self.committed.ptr_eq(&other.committed)
    }

    /// A group's offsets by topic and partition.
    pub(crate) fn of_group<'a>(
        &'a self,
        group_id: &'a GroupId,
    ) -> impl Iterator<Item = (&'a PartitionKey, &'a Arc<CommittedOffset>)> {
        let from = PartitionKey::first_of(group_id);
        let all = self.committed.range(from..).take_while(move |(key, _)| key.group_id == *group_id);
        all.map(|(key, placed)| (key, &placed.offset))
    }

    /// Whether a transaction that has not ended would change this offset.
    pub(crate) fn is_undecided(&self, key: &PartitionKey) -> bool {
        // Most shards have none most of the time.
        !self.undecided.is_empty()
            && self
                .undecided
                .range((key.clone(), ProducerId(i64::MIN))..)
                .next()
                .is_some_and(|(at, _)| at == key)
    }

    /// A group's places that undecided transactions would change.
    pub(crate) fn undecided_of<'a>(
        &'a self,
        group_id: &'a GroupId,
    ) -> impl Iterator<Item = &'a PartitionKey> {
        let from = (PartitionKey::first_of(group_id), ProducerId(i64::MIN));
        let all = self.undecided.range(from..).take_while(move |(key, _)| key.group_id == *group_id);
        all.map(|(key, _)| key)
    }

    /// Groups that have committed offsets.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &GroupId> {
        // Also those that a new owner saw become empty are to be looked at, though they were deleted since.
        self.groups.keys().filter(|group_id| self.has_any(group_id))
    }

    /// Whether the group has committed offsets.
    pub(crate) fn has_any(&self, group_id: &GroupId) -> bool {
        self.of_group(group_id).next().is_some()
    }

    /// The group has lost its last member: its offsets live on for a while, and it goes with them.
    pub(crate) fn group_emptied(&mut self, config: &Config, group_id: &GroupId, at: Timestamp) {
        let after = if self.has_any(group_id) { config.offsets_retention } else { semel_model::Millis(0) };
        self.look_again(group_id, at.plus(after));
    }

    /// Every group that waits for its expiry is due at the next check.
    pub(crate) fn look_at_all_again(&mut self) {
        for group_id in self.groups.clone().keys() {
            self.look_again(group_id, Timestamp(0));
        }
    }

    /// Records that rebuild committed and undecided offsets, in an order that leaves the same ones newer.
    pub(crate) fn snapshot(&self) -> Vec<Record> {
        let in_transactions = self.open.iter().flat_map(|(producer_id, open)| {
            let offsets = open.offsets.iter();
            offsets.map(|(key, placed)| (placed.written, *producer_id, open.producer_epoch, key, placed))
        });
        let mut in_transactions: Vec<_> = in_transactions.collect();
        in_transactions.sort_unstable_by_key(|(written, ..)| *written);
        let (void, living): (Vec<_>, Vec<_>) =
            in_transactions.into_iter().partition(|(.., placed)| placed.is_void);
        let (older, newer): (Vec<_>, Vec<_>) = living.into_iter().partition(|(written, _, _, key, _)| {
            self.committed.get(*key).is_some_and(|committed| *written < committed.written)
        });
        let removed: BTreeSet<&PartitionKey> = void.iter().map(|(_, _, _, key, _)| *key).collect();
        let removed = removed.into_iter().map(|key| Record::Offset { key: key.clone(), offset: None });
        let committed = self
            .committed
            .iter()
            .map(|(key, placed)| Record::Offset { key: key.clone(), offset: Some(placed.offset.clone()) });
        let undecided = |(_, producer_id, producer_epoch, key, placed): (_, _, _, &PartitionKey, &Placed)| {
            Record::TxnOffset { producer_id, producer_epoch, key: key.clone(), offset: placed.offset.clone() }
        };
        let void = void.into_iter().map(undecided);
        let (older, newer) = (older.into_iter().map(undecided), newer.into_iter().map(undecided));
        self.producers
            .snapshot()
            .chain(void)
            .chain(removed)
            .chain(older)
            .chain(committed)
            .chain(newer)
            .collect()
    }

    pub(crate) fn apply(
        &mut self,
        config: &Config,
        key: &PartitionKey,
        offset: Option<&Arc<CommittedOffset>>,
    ) {
        match offset {
            Some(offset) => {
                self.written += 1;
                let placed = Placed {
                    written: self.written,
                    offset: offset.clone(),
                    is_void: false,
                    changed: offset.commit_timestamp,
                };
                self.place(config, key, placed);
            }
            None => self.remove(key),
        }
    }

    fn place(&mut self, config: &Config, key: &PartitionKey, placed: Placed) {
        let offset = &placed.offset;
        let expiry =
            offset.expire_timestamp.unwrap_or(offset.commit_timestamp.plus(config.offsets_retention));
        // Most commits move an offset that is there already: two lookups, and one place changed.
        if let Some(earlier) = self.committed.get_mut(key) {
            let changed =
                if earlier.offset.offset == offset.offset { earlier.changed } else { placed.changed };
            *earlier = Placed { changed, ..placed };
            if offset_expires_early(self.groups.get(&key.group_id), expiry) {
                self.look_again(&key.group_id, expiry);
            }
            return;
        }
        self.look_again(&key.group_id, expiry);
        let key = self.interned(key);
        self.topics.entry(key.topic.clone()).or_default().insert(key.group_id.clone());
        self.committed.insert(key, placed);
    }

    fn remove(&mut self, key: &PartitionKey) {
        // What a transaction meant for this place goes as well.
        let producers: Vec<ProducerId> = if self.undecided.is_empty() {
            Vec::new()
        } else {
            let from = (key.clone(), ProducerId(i64::MIN));
            let here = self.undecided.range(from..).take_while(|(at, _)| at == key);
            here.map(|(_, producer_id)| *producer_id).collect()
        };
        for producer_id in producers {
            self.undecided.remove(&(key.clone(), producer_id));
            if let Some(placed) = self.open.get_mut(&producer_id).and_then(|open| open.offsets.get_mut(key)) {
                placed.is_void = true;
            }
        }
        if self.committed.remove(key).is_none() {
            return;
        }
        let from = PartitionKey::first_in(&key.group_id, &key.topic);
        let next = self.committed.range(from..).next();
        if next.is_some_and(|(next, _)| next.group_id == key.group_id && next.topic == key.topic) {
            return;
        }
        if let Some(groups) = self.topics.get_mut(&key.topic) {
            groups.remove(&key.group_id);
            if groups.is_empty() {
                self.topics.remove(&key.topic);
            }
        }
    }

    /// Has the group looked at no later than `at`.
    fn look_again(&mut self, group_id: &GroupId, at: Timestamp) {
        let earlier = self.groups.get_key_value(group_id).map(|(id, earlier)| (id.clone(), *earlier));
        let group_id = match earlier {
            Some((_, earlier)) if earlier <= at => return,
            Some((id, earlier)) => {
                self.due.remove(&(earlier, id.clone()));
                id
            }
            None => group_id.clone(),
        };
        self.due.insert((at, group_id.clone()));
        self.groups.insert(group_id, at);
    }

    /// The same key with names that are held already: one copy of each in a shard with many offsets.
    fn interned(&self, key: &PartitionKey) -> PartitionKey {
        let group_id = self.groups.get_key_value(&key.group_id).map_or(&key.group_id, |(id, _)| id);
        let topic = self.topics.get_key_value(&key.topic).map_or(&key.topic, |(topic, _)| topic);
        PartitionKey { group_id: group_id.clone(), topic: topic.clone(), partition: key.partition }
    }
}

fn offset_expires_early(looked_at: Option<&Timestamp>, expiry: Timestamp) -> bool {
    looked_at.is_none_or(|at| *at > expiry)
}
