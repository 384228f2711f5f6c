//! The keys that are not sealed yet.

use std::{cmp::Reverse, sync::Arc};

use semel_env::prefetch;
use semel_model::Timestamp;
use semel_record::idempotency::KeyedRecord;

use super::{
    ahead::prefetched,
    budget::{Charge, KeyBudget, Resource},
    chunks::Chunks,
    format::{DISK_BYTES_PER_KEY, Entry, prefix},
    positions::Positions,
};

/// An entry, and its place in the list that sealing sorts. The table is counted by its own size.
const MEMORY_BYTES_PER_KEY: usize = size_of::<Entry>() + size_of::<u64>();
const ADDED_AT_ONCE: usize = 64;

/// Entries in the order of their offsets, with a hash table of the latest for each key.
#[derive(Debug)]
pub(super) struct Tail {
    entries: Chunks<Entry>,
    latest: Positions,
    /// How many keys the table takes when it is made: growing moves them all.
    expected: usize,
    hash_seed: u64,
    memory: Charge,
    disk_space: Charge,
}

impl Tail {
    pub(super) fn new(budget: &Arc<KeyBudget>) -> Self {
        Self {
            entries: Chunks::expecting(0),
            latest: Positions::default(),
            expected: 0,
            hash_seed: budget.hash_seed,
            memory: Charge::new(budget, Resource::Tails, 0),
            disk_space: Charge::new(budget, Resource::Disk, 0),
        }
    }

    /// With room for so many keys from its first on, if there is memory to spare by then.
    pub(super) fn expecting(budget: &Arc<KeyBudget>, expected: usize) -> Self {
        Self { expected, ..Self::new(budget) }
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    pub(super) const fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn oldest(&self) -> Option<Timestamp> {
        self.entries().next().map(|entry| entry.since)
    }

    pub(super) const fn memory_bytes(&self) -> u64 {
        self.memory.bytes()
    }

    pub(super) fn extend(&mut self, added: impl Iterator<Item = Entry>) {
        let Self { entries, latest, expected, hash_seed, memory, .. } = self;
        let first = entries.len();
        added.for_each(|entry| entries.push(entry));
        if entries.len() == first {
            return;
        }
        let expected = std::mem::take(expected);
        let expected = if memory.budget().is_under_pressure() { 0 } else { expected };
        latest.reserve((entries.len() - first).max(expected));
        let hash_at = |position: usize| hash(entries[position].key, *hash_seed);
        // A piece at a time, as the table can't be read ahead while it is written.
        for start in (first..entries.len()).step_by(ADDED_AT_ONCE) {
            let positions = start..entries.len().min(start + ADDED_AT_ONCE);
            positions.clone().for_each(|position| latest.prefetch(hash_at(position)));
            for position in positions {
                // A tail is sealed long before it has 2^32 entries.
                latest.set(hash_at(position), position as u32, |other| {
                    entries[other as usize].key == entries[position].key
                });
            }
        }
        memory.set((entries.capacity() * MEMORY_BYTES_PER_KEY + latest.memory_bytes()) as u64);
        self.disk_space.set(self.entries.len() as u64 * DISK_BYTES_PER_KEY);
    }

    /// The latest entries of those `records` that have one, with the positions of these.
    pub(super) fn find(&self, records: &[KeyedRecord]) -> Vec<(usize, Entry)> {
        let mut found = Vec::new();
        let records =
            prefetched(records.iter(), |record| self.latest.prefetch(hash(record.key, self.hash_seed)));
        for (index, KeyedRecord { key, .. }) in records.enumerate() {
            let has_key = |position: u32| self.entries[position as usize].key == *key;
            if let Some(position) = self.latest.get(hash(*key, self.hash_seed), has_key) {
                found.push((index, self.entries[position as usize]));
            }
        }
        found
    }

    /// Gives `take` the latest entry of each key, in the order of the keys.
    pub(super) fn for_each_sorted<E>(&self, mut take: impl FnMut(Entry) -> Result<(), E>) -> Result<(), E> {
        // The first half of each is the beginning of a key, and the second its entry's position.
        let mut order = Vec::with_capacity(self.len());
        order.extend(self.entries().zip(0..).map(|(entry, at): (_, u64)| prefix(entry.key) >> 32 << 32 | at));
        order.sort_unstable();
        let entry = |place: &u64| &self.entries[*place as u32 as usize];
        for tied in order.chunk_by_mut(|one, other| one >> 32 == other >> 32).filter(|tied| tied.len() > 1) {
            tied.sort_unstable_by_key(|place| (entry(place).key, Reverse(*place)));
        }
        let mut last_key = None;
        // An entry may lie across two cache lines.
        let prefetch_whole = |entry: &Entry| {
            prefetch(&entry.key);
            prefetch(&entry.since);
        };
        for entry in prefetched(order.iter().map(entry), prefetch_whole) {
            if last_key.replace(entry.key) != Some(entry.key) {
                take(*entry)?;
            }
        }
        Ok(())
    }
}

#[inline]
fn hash(key: u128, seed: u64) -> u32 {
    let product = u128::from(key as u64 ^ seed) * u128::from(prefix(key) ^ 0x9e37_79b9_7f4a_7c15);
    (product as u64 ^ prefix(product)) as u32
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use semel_model::{Offset, ProducerId, SplitMix64};

    use super::{super::KeyLimits, *};

    #[test]
    fn the_latest_entry_of_each_key_is_found_and_sorted_also_where_keys_begin_alike() {
        let budget = Arc::new(KeyBudget::new(KeyLimits { memory_bytes: 0, disk_bytes: 0 }, 7));
        let (mut tail, mut latest, mut random) = (Tail::new(&budget), BTreeMap::new(), SplitMix64::new(1));
        for offset in (0..5000).map(Offset) {
            let key = u128::from(random.next_u64() % 50) << 120 | u128::from(random.next_u64() % 50);
            let entry = Entry { key, content: 0, offset, producer_id: ProducerId::NONE, since: Timestamp(0) };
            tail.extend(std::iter::once(entry));
            latest.insert(key, entry);
        }
        let asked =
            latest.keys().chain([&50]).map(|key| KeyedRecord { offset_delta: 0, key: *key, content: 0 });
        assert!(tail.find(&asked.collect::<Vec<_>>()).into_iter().eq(latest.values().copied().enumerate()));
        let mut expected = latest.into_values();
        tail.for_each_sorted(|entry| if expected.next() == Some(entry) { Ok(()) } else { Err(entry) })
            .unwrap();
        assert_eq!(expected.next(), None);
    }

    #[test]
    fn tails_that_expect_many_keys_and_get_one_stay_within_the_budget() {
        let budget = Arc::new(KeyBudget::new(KeyLimits { memory_bytes: 64 << 20, disk_bytes: 0 }, 7));
        let mut tails: Vec<_> = (0..200).map(|_| Tail::expecting(&budget, 150_000)).collect();
        let entry = Entry {
            key: 1,
            content: 0,
            offset: Offset(0),
            producer_id: ProducerId::NONE,
            since: Timestamp(0),
        };
        tails.iter_mut().for_each(|tail| tail.extend(std::iter::once(entry)));
        assert!(!budget.is_out_of_memory(), "{} bytes", budget.memory_bytes());
    }
}
