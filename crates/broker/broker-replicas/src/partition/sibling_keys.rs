//! Idempotency keys that may be in another partition of the topic. A broker cannot know how a Kafka client chooses partitions.
//!
//! While its [`KeyPlacement`] says that they can't, nobody is asked. Otherwise a leader first announces the keys of a batch, and then asks the
//! other leaders. So of two attempts at the same time, at least one sees the other. The one for the lower partition waits, and the other is
//! refused and sent again. No attempt waits for one that began after it first asked.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use semel_metadata::key_placement::{KeyPlacement, Partitioners};
use semel_model::{ProducerEpoch, ProducerId, Timestamp, TopicId, TopicPartition};
use semel_partition::idempotency::Original;
use semel_record::{BatchHeader, idempotency::KeyedRecord};
use semel_store::produced::Elsewhere;

use super::{Partition, ReplicaFaults};
use crate::{failure::Failure, wakeups::blocking};

/// Numbers the attempts of this process.
static ATTEMPTS: AtomicU64 = AtomicU64::new(0);

/// The producer of a batch.
pub type Sender = (ProducerId, ProducerEpoch);

/// The leaders of a topic's other partitions.
pub trait Siblings: Sync {
    /// Whether partitions were added while keys that still count were stored.
    fn have_keys_moved(&self, topic: TopicId) -> bool;

    /// What the metadata says now.
    fn key_placement(&self, topic: TopicId) -> Option<KeyPlacement>;

    /// Whether a partition other than `own` has any key. The metadata is then at least as new as that key. Blocks.
    fn have_keys(&self, own: TopicPartition) -> Result<bool, Failure>;

    /// Has the controller note a batch's placement, and waits for that metadata. Blocks.
    fn note_placement(&self, topic: TopicId, followed: Partitioners, at: Timestamp) -> Result<(), Failure>;

    /// The originals of `sender`'s `keys` in all partitions but `own`. Blocks. Errors: a leader cannot be asked, or a key is unsettled.
    fn find_originals(
        &self,
        own: TopicPartition,
        sender: Sender,
        keys: &[u128],
    ) -> Result<BTreeMap<u128, Original>, Failure>;
}

/// The keys of the batches that are on their way into a log.
#[derive(Debug, Default)]
pub(super) struct Announced {
    /// Each with the number of its attempt.
    asking: Vec<(u64, Weak<BTreeSet<u128>>)>,
    /// Empty, and shared by the batches that ask nobody.
    unnamed: Arc<BTreeSet<u128>>,
}

/// How a batch has come to its partition.
#[derive(Clone, Copy)]
pub(super) struct Placed {
    pub(super) followed: Partitioners,
    /// Partitions were added, and its producer has not looked in the earlier ones.
    pub(super) may_have_moved: bool,
    pub(super) now: Timestamp,
}

/// Tells a partition's keys to the leaders of its siblings, and asks for theirs.
pub struct SiblingKeys<'a>(pub &'a Partition);

impl SiblingKeys<'_> {
    /// Announces the keys of a batch, and looks them up wherever else they could be. Blocks.
    pub(super) fn find(
        &self,
        siblings: &dyn Siblings,
        placed: Placed,
        header: &BatchHeader,
        keys: &[KeyedRecord],
    ) -> Result<Elsewhere, Failure> {
        let Placed { followed, may_have_moved, now } = placed;
        let can_only_be_here = || {
            let placement = siblings.key_placement(self.0.id.topic);
            placement.is_some_and(|one| followed.contains(one.partitioners) && !self.is_mixed(one, now))
        };
        let unasked = || {
            let announced =
                (!may_have_moved && can_only_be_here()).then(|| self.0.lock().announced.unnamed.clone());
            // A leader that has asked here in between has changed the metadata before.
            announced
                .filter(|_| can_only_be_here())
                .map(|announced| Elsewhere { announced, originals: BTreeMap::new() })
        };
        if let Some(unasked) = unasked() {
            return Ok(unasked);
        }
        self.0.leadership()?;
        let found = blocking(|| {
            self.note(siblings, placed)?;
            unasked().map_or_else(|| self.ask(siblings, header, keys), Ok)
        });
        // What its producer has sent behind it must not overtake its retry.
        if found.is_err() && header.is_idempotent() {
            self.0.lock().verifications.refused(header);
        }
        found
    }

    fn is_mixed(&self, placement: KeyPlacement, now: Timestamp) -> bool {
        self.0.settings().idempotency_window.is_some_and(|window| placement.is_mixed(window, now))
    }

    fn note(&self, siblings: &dyn Siblings, Placed { followed, now, .. }: Placed) -> Result<(), Failure> {
        let known = || siblings.key_placement(self.0.id.topic);
        let has_keys =
            known().is_none() && (self.0.idempotency_keys() > 0 || siblings.have_keys(self.0.id)?);
        // Read again, as those keys may have been noted and stored meanwhile.
        match known() {
            Some(known) if known.covers(followed, now) => Ok(()),
            // They are from a mirror or an earlier release, and nobody knows how they were placed.
            None if has_keys => siblings.note_placement(self.0.id.topic, Partitioners::NONE, now),
            _ => siblings.note_placement(self.0.id.topic, followed, now),
        }
    }

    fn ask(
        &self,
        siblings: &dyn Siblings,
        header: &BatchHeader,
        keys: &[KeyedRecord],
    ) -> Result<Elsewhere, Failure> {
        let announced = Arc::new(keys.iter().map(|record| record.key).collect::<BTreeSet<_>>());
        {
            let all = &mut self.0.lock().announced.asking;
            all.retain(|(_, keys)| keys.strong_count() > 0);
            all.push((ATTEMPTS.fetch_add(1, Ordering::SeqCst), Arc::downgrade(&announced)));
        }
        let keys: Vec<_> = announced.iter().copied().collect();
        let sender = (header.producer_id, header.producer_epoch);
        let originals = siblings.find_originals(self.0.id, sender, &keys)?;
        Ok(Elsewhere { announced, originals })
    }

    /// The number of the next attempt that a partition announces.
    pub fn next_attempt() -> u64 {
        ATTEMPTS.load(Ordering::SeqCst)
    }

    /// The originals of `keys` that this leader has, by their position. `None`: one is on its way here, not replicated yet, or in
    /// an earlier transaction of `sender` whose marker has yet to come. Only `attempts_before` that number count. Blocks.
    pub fn answer(
        &self,
        placement: Option<KeyPlacement>,
        attempts_before: u64,
        sender: Sender,
        keys: &[u128],
    ) -> Result<Option<Vec<(usize, Original)>>, Failure> {
        let leader_epoch = self.0.leadership()?;
        let records: Vec<_> =
            keys.iter().map(|&key| KeyedRecord { offset_delta: 0, key, content: 0 }).collect();
        let is_mixed = placement.is_some_and(|one| self.is_mixed(one, self.0.clock.now()));
        let state = self.0.lock();
        let found = state.store.find_keys(&records, self.0.clock.now());
        let found = found.map_err(|cause| ReplicaFaults(self.0).read_failed(&cause.into()))?;
        let earlier = state.announced.asking.iter().filter(|(attempt, _)| *attempt < attempts_before);
        let mut announced = earlier.filter_map(|(_, keys)| keys.upgrade());
        let is_of_another_epoch = || {
            let mut producers = state.store.replica.active_producers();
            !producers.any(|row| (row.producer_id, row.producer_epoch) == sender)
        };
        let is_ending =
            found.iter().any(|one| one.open_transaction == Some(sender.0)) && is_of_another_epoch();
        // Those began before the topic was mixed, so they are soon stored.
        let has_unnamed = is_mixed && Arc::strong_count(&state.announced.unnamed) > 1;
        let is_settled = !is_ending
            && !has_unnamed
            && found.iter().all(|one| one.offset < state.store.replica.high_watermark())
            && !announced.any(|coming| keys.iter().any(|key| coming.contains(key)));
        drop(state);
        self.0.leads(leader_epoch)?;
        let originals = found.iter().map(|one| {
            (
                one.index,
                Original { offset: Elsewhere::OFFSET, content: one.content, open_in: one.open_transaction },
            )
        });
        Ok(is_settled.then(|| originals.collect()))
    }
}
