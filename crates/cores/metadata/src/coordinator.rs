//! Who coordinates transactions and groups: coordinators that live, and the leases by which they hold shards.
//!
//! A shard is one partition of an internal topic. Whoever holds its lease is the only one who writes it; the lease is a
//! producer id and epoch, so the partition's leader refuses an earlier holder, and no clock decides anything.

use std::{fmt, sync::Arc};

use imbl::{OrdMap, ordmap::DiffItem};
use semel_model::{CoordinatorEpoch, MetadataIndex, PartitionIndex, ProducerEpoch, ProducerId};

use crate::{change::Change, image::ClusterImage, record::Record};

/// Which state a coordinator holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CoordinatorKind {
    /// Transactions: `__transaction_state`.
    Transaction,
    /// Consumer groups and their offsets: `__consumer_offsets`.
    Group,
}

impl CoordinatorKind {
    /// Both.
    pub const ALL: [Self; 2] = [Self::Transaction, Self::Group];

    /// The internal topic whose partitions are the shards.
    #[must_use]
    pub const fn topic(self) -> &'static str {
        match self {
            Self::Transaction => "__transaction_state",
            Self::Group => "__consumer_offsets",
        }
    }

    /// The kind whose shards are the partitions of a topic.
    #[must_use]
    pub fn of_topic(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.topic() == name)
    }
}

/// Drawn by a coordinator's process at its start: each life is another coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CoordinatorId(pub [u8; 16]);

impl fmt::Display for CoordinatorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..6].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// A coordinator that lives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coordinator {
    /// Which process.
    pub id: CoordinatorId,
    /// What it holds.
    pub kind: CoordinatorKind,
    /// Where brokers and gRPC clients reach it, `host:port`.
    pub grpc_address: Arc<str>,
    /// Whether it hands its shards over before it stops; it is given no more of them.
    pub stopping: bool,
    /// When it joined.
    pub joined: MetadataIndex,
}

/// One shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Shard {
    /// Of which internal topic.
    pub kind: CoordinatorKind,
    /// Which partition of it.
    pub index: PartitionIndex,
}

/// Who holds a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardLease {
    /// Which shard.
    pub shard: Shard,
    /// Who may write it, if anybody may.
    pub owner: Option<CoordinatorId>,
    /// Rises with each lease of the shard: the coordinator epoch of its markers.
    pub lease_epoch: CoordinatorEpoch,
    /// The lease as a producer: what the partition's leader fences by.
    pub producer_id: ProducerId,
    /// Of the lease; 32,767 is never leased.
    pub producer_epoch: ProducerEpoch,
    /// An earlier producer id whose epochs ran out: the owner fences it at 32,767 before it writes.
    pub retired_producer_id: Option<ProducerId>,
    /// Who follows the shard's log to own it next.
    pub successor: Option<CoordinatorId>,
}

/// The part of the image that is about coordinators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Coordination {
    members: OrdMap<CoordinatorId, Arc<Coordinator>>,
    /// Of shards that are there: a partition's lease goes with its topic.
    leases: OrdMap<Shard, Arc<ShardLease>>,
}

impl Coordination {
    /// A coordinator that is there already keeps the index at which it joined.
    pub(crate) fn join(
        &mut self,
        at: MetadataIndex,
        id: CoordinatorId,
        kind: CoordinatorKind,
        grpc_address: &Arc<str>,
        stopping: bool,
    ) {
        let joined = self.members.get(&id).map_or(at, |known| known.joined);
        let member = Coordinator { id, kind, grpc_address: Arc::clone(grpc_address), stopping, joined };
        self.members.insert(id, Arc::new(member));
    }

    pub(crate) fn leave(&mut self, id: CoordinatorId) {
        self.members.remove(&id);
    }

    pub(crate) fn lease(&mut self, lease: &ShardLease) {
        self.leases.insert(lease.shard, Arc::new(lease.clone()));
    }

    pub(crate) fn remove_topic(&mut self, name: &str) {
        if let Some(kind) = CoordinatorKind::of_topic(name) {
            self.leases = self.leases.iter().filter(|(shard, _)| shard.kind != kind).map(owned).collect();
        }
    }

    /// Coordinators at the index at which they joined; leases at any index.
    pub(crate) fn records(&self, at: MetadataIndex) -> impl Iterator<Item = (MetadataIndex, Record)> {
        let joined = self.members.values().map(|member| {
            let record = Record::CoordinatorJoined {
                id: member.id,
                kind: member.kind,
                grpc_address: Arc::clone(&member.grpc_address),
                stopping: member.stopping,
            };
            (member.joined, record)
        });
        joined.chain(self.leases.values().map(move |lease| (at, Record::ShardLease((**lease).clone()))))
    }

    /// Coordinators before the leases they hold.
    pub(crate) fn changes_to(&self, new: &Self, changes: &mut Vec<Change>) {
        changes.extend(self.members.diff(&new.members).map(|item| match item {
            DiffItem::Add(id, _) | DiffItem::Update { new: (id, _), .. } => Change::Coordinator(*id),
            DiffItem::Remove(id, _) => Change::CoordinatorLeft(*id),
        }));
        changes.extend(self.leases.diff(&new.leases).map(|item| {
            let (DiffItem::Add(shard, _)
            | DiffItem::Update { new: (shard, _), .. }
            | DiffItem::Remove(shard, _)) = item;
            Change::ShardLease(*shard)
        }));
    }
}

fn owned((shard, lease): (&Shard, &Arc<ShardLease>)) -> (Shard, Arc<ShardLease>) {
    (*shard, Arc::clone(lease))
}

impl ClusterImage {
    /// Every coordinator of a kind that lives, by id.
    pub fn coordinators(&self, kind: CoordinatorKind) -> impl Iterator<Item = &Coordinator> {
        self.coordination.members.values().map(|member| &**member).filter(move |member| member.kind == kind)
    }

    /// One coordinator, while it lives.
    #[must_use]
    pub fn coordinator(&self, id: CoordinatorId) -> Option<&Coordinator> {
        self.coordination.members.get(&id).map(|member| &**member)
    }

    /// Who holds a shard; `None` if it was never leased or its topic is gone.
    #[must_use]
    pub fn lease(&self, shard: Shard) -> Option<&ShardLease> {
        self.coordination.leases.get(&shard).map(|lease| &**lease)
    }

    /// The lease of every shard of a kind, by shard.
    pub fn leases(&self, kind: CoordinatorKind) -> impl Iterator<Item = &ShardLease> {
        let shard = |index| Shard { kind, index: PartitionIndex(index) };
        self.coordination.leases.range(shard(0)..=shard(i32::MAX)).map(|(_, lease)| &**lease)
    }

    /// Every shard of a kind, leased or not; none before its internal topic is there.
    pub fn shards(&self, kind: CoordinatorKind) -> impl Iterator<Item = Shard> + use<> {
        let partitions = self.topic_by_name(kind.topic()).map_or(0, |topic| topic.partition_count());
        (0..partitions).map(move |index| Shard { kind, index: PartitionIndex(index) })
    }
}

/// The shard of a group or transactional id, as Kafka places it: Java's `hashCode` of the key, without its sign, modulo
/// the number of partitions.
///
/// `partitions` must be positive; `None` otherwise.
#[must_use]
pub fn shard_of(key: &str, partitions: i32) -> Option<PartitionIndex> {
    // Kafka's `Utils.abs`: the smallest integer becomes 0.
    let hash = java_hash(key).checked_abs().unwrap_or(0);
    (partitions > 0).then(|| PartitionIndex(hash % partitions))
}

/// Java's `String.hashCode`.
#[must_use]
pub fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_lie_where_kafka_puts_them() {
        // "polygenelubricants".hashCode() is i32::MIN, "a".hashCode() is 97.
        for (key, partitions, shard) in
            [("a", 50, Some(47)), ("", 50, Some(0)), ("polygenelubricants", 50, Some(0)), ("a", 0, None)]
        {
            assert_eq!(shard_of(key, partitions), shard.map(PartitionIndex), "{key:?}");
        }
    }
}
