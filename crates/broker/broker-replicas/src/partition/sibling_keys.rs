//! Idempotency keys that may be in another partition of the topic. A broker cannot know how a Kafka client chooses partitions.
//!
//! While its [`KeyPlacement`] says that they can't, nobody is asked. Otherwise a leader first announces the keys of a batch, and then asks the
//! other leaders. So of two attempts at the same time, at least one sees the other. The one for the lower partition waits, and the other is
//! refused and sent again. No attempt waits for one that began after it first asked, or for a key that already has a committed original.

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

use super::{Partition, ReplicaFaults, partitioners::Followed};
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

/// What a leader knows of some idempotency keys, which are named by their positions.
#[derive(Debug, Default)]
pub struct KeysHere {
    /// Those that are stored and replicated.
    pub originals: Vec<(usize, Original)>,
    /// Those that are on their way here, not replicated yet, or in an earlier transaction of the sender whose marker has yet to come.
    pub unsettled: BTreeSet<usize>,
}

/// Tells a partition's keys to the leaders of its siblings, and asks for theirs.
pub struct SiblingKeys<'a>(pub &'a Partition);

impl SiblingKeys<'_> {
    /// Announces the keys of a batch, and looks them up wherever else they could be. Blocks.
    pub(super) fn find(
        &self,
        siblings: &dyn Siblings,
        followed: &Followed,
        now: Timestamp,
        header: &BatchHeader,
        keys: &[KeyedRecord],
    ) -> Result<Elsewhere, Failure> {
        let may_have_moved =
            followed.is_up_to_date.map_or_else(|| siblings.have_keys_moved(self.0.id.topic), |is_so| !is_so);
        let followed = followed.partitioners;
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
            self.note(siblings, followed, now)?;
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

    fn note(&self, siblings: &dyn Siblings, followed: Partitioners, now: Timestamp) -> Result<(), Failure> {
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
        let sender = (header.producer_id, header.producer_epoch);
        let mut keys: BTreeSet<_> = keys.iter().map(|record| record.key).collect();
        let all: Vec<_> = keys.iter().copied().collect();
        // Those count even if they expire before the append, as nobody else is told of them.
        let here = self.answer(None, 0, sender, &all)?.originals.into_iter();
        let mut originals: BTreeMap<_, _> =
            here.filter(|(_, one)| one.open_in.is_none()).map(|(index, one)| (all[index], one)).collect();
        keys.retain(|key| !originals.contains_key(key));
        let announced = Arc::new(keys);
        {
            let all = &mut self.0.lock().announced.asking;
            all.retain(|(_, keys)| keys.strong_count() > 0);
            all.push((ATTEMPTS.fetch_add(1, Ordering::SeqCst), Arc::downgrade(&announced)));
        }
        let keys: Vec<_> = announced.iter().copied().collect();
        originals.append(&mut siblings.find_originals(self.0.id, sender, &keys)?);
        Ok(Elsewhere { announced, originals })
    }

    /// The number of the next attempt that a partition announces.
    pub fn next_attempt() -> u64 {
        ATTEMPTS.load(Ordering::SeqCst)
    }

    /// What this leader knows of `sender`'s `keys`. Only `attempts_before` that number count. Blocks.
    pub fn answer(
        &self,
        placement: Option<KeyPlacement>,
        attempts_before: u64,
        sender: Sender,
        keys: &[u128],
    ) -> Result<KeysHere, Failure> {
        let leader_epoch = self.0.leadership()?;
        let records: Vec<_> =
            keys.iter().map(|&key| KeyedRecord { offset_delta: 0, key, content: 0 }).collect();
        let is_mixed = placement.is_some_and(|one| self.is_mixed(one, self.0.clock.now()));
        let (state, mut here) = (self.0.lock(), KeysHere::default());
        let found = state.store.find_keys(&records, self.0.clock.now());
        let found = found.map_err(|cause| ReplicaFaults(self.0).read_failed(&cause.into()))?;
        let earlier = state.announced.asking.iter().filter(|(attempt, _)| *attempt < attempts_before);
        for coming in earlier.filter_map(|(_, keys)| keys.upgrade()) {
            here.unsettled.extend((0..keys.len()).filter(|index| coming.contains(&keys[*index])));
        }
        // Those began before the topic was mixed, so they are soon stored.
        if is_mixed && Arc::strong_count(&state.announced.unnamed) > 1 {
            here.unsettled.extend(0..keys.len());
        }
        let is_own = |open_in| open_in == Some(sender.0);
        let is_ending = found.iter().any(|one| is_own(one.open_transaction)) && {
            let mut producers = state.store.replica.active_producers();
            !producers.any(|row| (row.producer_id, row.producer_epoch) == sender)
        };
        for one in found {
            if one.offset >= state.store.replica.high_watermark() || is_ending && is_own(one.open_transaction)
            {
                here.unsettled.insert(one.index);
            } else {
                let (content, open_in) = (one.content, one.open_transaction);
                here.originals.push((one.index, Original { offset: Elsewhere::OFFSET, content, open_in }));
            }
        }
        drop(state);
        self.0.leads(leader_epoch)?;
        Ok(here)
    }
}
