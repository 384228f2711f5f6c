//! Markers for topics that are deleted and can be restored.
//!
//! A transaction names its partitions, as in Kafka, but its records belong to a topic's id. What a producer has open in a deleted topic is
//! of the first of its transactions that ends there after the deletion. That marker is kept with the transactional id, under the topic's id,
//! until the topic is purged or restored. In a restored topic it comes before every later marker of the id.

use semel_metadata::ClusterImage;
use semel_model::{Offset, Timestamp, TopicPartition};

use crate::{
    ops::markers::Marker,
    placing::{Address, Place, place_of},
    transaction::{LastAbort, Partition, Transaction, TransactionVersion, TransactionalId},
};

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
    #[doc(hidden)]
    #[must_use]
    pub const fn can_wait(&self) -> bool {
        self.deferral.at.is_some() && !self.commit && !self.deferral.is_awaited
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
        // Brokers of earlier releases would take a deferred marker for an ordinary one.
        None if image.has_recoveries() => {
            if let Some(deleted) = deleted(image, &marker.partition).find(|one| !earlier.contains(one)) {
                return Route::Defer(deleted);
            }
        }
        Some(_) | None => {}
    }
    Route::To(match place_of(image, &marker.partition) {
        Place::Writer(_, to) if earlier.iter().any(|one| one.partition == to.partition) => Place::Nobody,
        place => place,
    })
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

    pub(crate) fn defer(&mut self, marker: Marker, at: Address) {
        let Marker { partition, producer, start, commit, version, last_abort, .. } = marker;
        let last_abort = last_abort.filter(|abort| abort.topic_id == at.partition.topic);
        let deferred = Deferred { at, producer, start, commit, version, last_abort };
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
