//! Markers for topics that are deleted and can be restored.
//!
//! A transaction names its partitions, as in Kafka, but its records belong to a topic's id. What a producer has open in a deleted topic is
//! of the first of its transactions that ends there after the deletion. That marker is kept with the transactional id, under the topic's id,
//! until the topic is purged or restored. In a restored topic it comes before every later marker of the id.
//!
//! A leader that is cut off from the controllers does not hear of the deletion. It opens no transaction, as its verification is
//! [refused](was_deleted). And it adds no later one to a transaction that it has open: see [`last_leaders`].

use semel_kafka_wire::ErrorCode;
use semel_metadata::ClusterImage;
use semel_model::{BrokerId, Millis, Offset, Timestamp, TopicPartition};

use crate::{
    ops::markers::Marker,
    placing::{Address, Place, is_settled, place_of},
    transaction::{LastAbort, Partition, Transaction, TransactionVersion, TransactionalId},
};

/// A transaction that began this long after a deletion has nothing in that topic. It allows for clocks and for late metadata.
const DELETION_KNOWN_AFTER: Millis = Millis(30_000);

/// What a marker has to do with deleted topics. Each address has the last leader epoch before a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Deferral {
    /// Where this marker was deferred. It ends only what is open there from that epoch or before.
    pub at: Option<Address>,
    /// Whether a later marker waits for this one.
    is_awaited: bool,
    /// Where earlier markers for a partition of this name were deferred.
    earlier: Vec<Address>,
}

impl Marker {
    /// Whether it is a deferred abort that holds up no transaction of its id.
    #[must_use]
    pub const fn can_wait(&self) -> bool {
        self.deferral.at.is_some() && !self.commit && !self.deferral.is_awaited
    }

    /// As it is sent to the [`last_leaders`].
    #[must_use]
    pub fn deferred_at(&self, at: Address) -> Self {
        Self { deferral: Deferral { at: Some(at), ..Deferral::default() }, ..self.clone() }
    }
}

/// What to do with a marker that is owed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Keep a copy for this partition of a deleted topic, before anything else.
    Defer(Address),
    /// Send it.
    To(Place),
}

/// What to do with `marker`, by this metadata.
#[must_use]
pub fn route(image: &ClusterImage, marker: &Marker) -> Route {
    let Deferral { at, earlier, .. } = &marker.deferral;
    match at.map(|at| at.partition.topic) {
        Some(topic) if image.trashed(topic).is_some() => return Route::To(Place::Nobody),
        Some(topic) if image.topic(topic).is_none() => return Route::To(Place::UnknownTopic),
        None => {
            if let Some(deleted) = deleted(image, &marker.partition).find(|one| !earlier.contains(one)) {
                return Route::Defer(deleted);
            }
        }
        Some(_) => {}
    }
    Route::To(match place_of(image, &marker.partition) {
        Place::Writer(_, to) if earlier.iter().any(|one| one.partition == to.partition) => Place::Nobody,
        place => place,
    })
}

/// Whether a leadership has ended with its topic's deletion.
#[must_use]
pub fn was_deleted(image: &ClusterImage, at: Address) -> bool {
    let deleted_in = image.recovery(at.partition).and_then(|recovery| recovery.deleted_in);
    image.trashed(at.partition.topic).is_some() || deleted_in.is_some_and(|epoch| at.leader_epoch <= epoch)
}

/// The brokers that get `marker` before it is deferred, until each [confirms]: without KIP-890, only a marker separates a
/// transaction from the next. `None` if one is fenced: then the producer needs a new epoch to write to a partition of this name.
#[must_use]
pub fn last_leaders(image: &ClusterImage, marker: &Marker, at: Address) -> Option<Vec<BrokerId>> {
    let trashed = image.trashed(at.partition.topic)?;
    if marker.version != TransactionVersion::V0
        || marker.start > trashed.deleted_at.plus(DELETION_KNOWN_AFTER)
    {
        return Some(Vec::new());
    }
    let state = trashed.topic.partition(at.partition.partition)?;
    let brokers = state.leader.map_or_else(|| state.replicas.to_vec(), |leader| vec![leader]);
    brokers.iter().all(|id| image.broker(*id).is_some_and(|broker| !broker.fenced)).then_some(brokers)
}

/// Whether one of the [`last_leaders`] that answers with `code` has ended the transaction, or its leadership.
#[must_use]
pub const fn confirms(code: ErrorCode) -> bool {
    use ErrorCode as E;
    is_settled(code)
        || matches!(code, E::UnknownTopicId | E::UnknownTopicOrPartition | E::NotLeaderOrFollower)
}

fn deleted<'a>(image: &'a ClusterImage, name: &'a Partition) -> impl Iterator<Item = Address> + 'a {
    image.trash().filter(|trashed| trashed.topic.name == name.topic).filter_map(|trashed| {
        let partition = TopicPartition { topic: trashed.topic.id, partition: name.index };
        Some(Address { partition, leader_epoch: trashed.topic.partition(name.index)?.leader_epoch })
    })
}

/// What makes a deferred marker, but for its transactional id and its partition's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Deferred {
    pub(crate) at: Address,
    pub(crate) producer: crate::Producer,
    pub(crate) start: Timestamp,
    pub(crate) commit: bool,
    pub(crate) version: TransactionVersion,
    pub(crate) last_abort: Option<LastAbort>,
    /// Whether one of the [`last_leaders`] could not be asked.
    pub(crate) is_unconfirmed: bool,
}

impl Transaction {
    /// For a marker of the current transaction.
    pub(crate) fn deferral(&self, partition: &Partition) -> Deferral {
        let earlier = self.deferred.get(partition).into_iter().flatten().map(|one| one.at).collect();
        Deferral { earlier, ..Deferral::default() }
    }

    pub(crate) fn deferred_markers<'a>(
        &'a self,
        id: &'a TransactionalId,
    ) -> impl Iterator<Item = Marker> + 'a {
        self.deferred.iter().flat_map(move |(partition, all)| {
            all.iter().enumerate().map(move |(number, one)| Marker {
                id: id.clone(),
                partition: partition.clone(),
                producer: one.producer,
                start: one.start,
                commit: one.commit,
                version: one.version,
                last_abort: one.last_abort,
                deferral: Deferral {
                    at: Some(one.at),
                    is_awaited: self.partitions.contains(partition),
                    earlier: all[..number].iter().map(|earlier| earlier.at).collect(),
                },
            })
        })
    }

    /// Whether what this epoch sends to `partition` could join an earlier transaction in a deleted topic.
    pub(crate) fn needs_new_epoch_for(&self, partition: &Partition) -> bool {
        let mut deferred = self.deferred.get(partition).into_iter().flatten();
        deferred.any(|one| one.is_unconfirmed && one.producer == self.producer)
    }

    pub(crate) fn defer(&mut self, marker: Marker, at: Address, is_unconfirmed: bool) {
        let Marker { partition, producer, start, commit, version, last_abort, .. } = marker;
        let last_abort = last_abort.filter(|abort| abort.topic_id == at.partition.topic);
        let deferred = Deferred { at, producer, start, commit, version, last_abort, is_unconfirmed };
        self.deferred.entry(partition).or_default().push(deferred);
    }

    /// A deferred marker is not needed any more.
    pub(crate) fn settle(&mut self, marker: &Marker, is_written: bool, now: Timestamp) {
        let Some(all) = self.deferred.get_mut(&marker.partition) else { return };
        let Some(number) = all.iter().position(|one| Some(one.at) == marker.deferral.at) else { return };
        let Address { partition, leader_epoch } = all.remove(number).at;
        if all.is_empty() {
            self.deferred.remove(&marker.partition);
        }
        if is_written
            && !marker.commit
            && (marker.producer, marker.version) == (self.producer, TransactionVersion::V0)
        {
            let abort = LastAbort {
                topic_id: partition.topic,
                leader_epoch,
                end_offset: Offset(i64::MAX),
                time: now,
            };
            self.last_aborts.insert(marker.partition.clone(), abort);
        }
    }
}
