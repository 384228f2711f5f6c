//! The keys that are not sealed yet.

use std::{cmp::Reverse, sync::Arc};

use hashbrown::{HashTable, hash_table};
use semel_model::Timestamp;

use super::{
    budget::{Charge, KeyBudget, Resource},
    chunks::Chunks,
    format::{DISK_BYTES_PER_KEY, Entry, prefix},
};

/// An entry, and its place in the list that sealing sorts. The table is counted by its own size.
const MEMORY_BYTES_PER_KEY: usize = size_of::<Entry>() + size_of::<u64>();
/// Entries that are fetched in a loop that does nothing else, so that their cache misses overlap.
const FETCHED_AT_ONCE: usize = 256;

/// Entries in the order of their offsets, with a hash table of the latest for each key.
#[derive(Debug)]
pub(super) struct Tail {
    entries: Chunks<Entry>,
    latest: HashTable<Slot>,
    hash_seed: u64,
    memory: Charge,
    disk_space: Charge,
}

/// An entry's place, and the hash of its key: the table grows, and tells most keys apart, without a look at the entries.
///
/// It is one word: a load that spans two recent stores waits until all earlier stores have reached the cache.
#[derive(Clone, Copy, Debug)]
struct Slot(u64);

impl Slot {
    /// A tail is sealed long before it has 2^32 entries.
    const fn new(hash: u32, position: usize) -> Self {
        Self((hash as u64) << 32 | position as u64)
    }

    const fn hash(self) -> u32 {
        (self.0 >> 32) as u32
    }

    const fn position(self) -> usize {
        self.0 as u32 as usize
    }
}

impl Tail {
    pub(super) fn new(budget: &Arc<KeyBudget>) -> Self {
        Self {
            entries: Chunks::expecting(0),
            latest: HashTable::new(),
            hash_seed: budget.hash_seed,
            memory: Charge::new(budget, Resource::Tails, 0),
            disk_space: Charge::new(budget, Resource::Disk, 0),
        }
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
        let Self { entries, latest, hash_seed, .. } = self;
        let first = entries.len();
        // In a loop of their own, so that no copy of an entry waits for a store to the table that has missed the cache.
        added.for_each(|entry| entries.push(entry));
        for position in first..entries.len() {
            let key = entries[position].key;
            let new = Slot::new(hash(key, *hash_seed), position);
            let is_same = |slot: &Slot| slot.hash() == new.hash() && entries[slot.position()].key == key;
            match latest.entry(widen(new.hash()), is_same, |slot| widen(slot.hash())) {
                hash_table::Entry::Occupied(mut earlier) => *earlier.get_mut() = new,
                hash_table::Entry::Vacant(free) => _ = free.insert(new),
            }
        }
        self.memory.set((entries.capacity() * MEMORY_BYTES_PER_KEY + latest.allocation_size()) as u64);
        self.disk_space.set(self.entries.len() as u64 * DISK_BYTES_PER_KEY);
    }

    #[inline]
    pub(super) fn get(&self, key: u128) -> Option<Entry> {
        let hash = hash(key, self.hash_seed);
        let is_same = |slot: &Slot| slot.hash() == hash && self.entries[slot.position()].key == key;
        Some(self.entries[self.latest.find(widen(hash), is_same)?.position()])
    }

    /// Gives `take` the latest entry of each key, in the order of the keys.
    pub(super) fn for_each_sorted<E>(&self, mut take: impl FnMut(Entry) -> Result<(), E>) -> Result<(), E> {
        // The first half of each is the beginning of a key, and the second its entry's position.
        let mut order = Vec::with_capacity(self.len());
        order.extend(self.entries().zip(0..).map(|(entry, at): (_, u64)| prefix(entry.key) >> 32 << 32 | at));
        order.sort_unstable();
        let entry = |place: &u64| self.entries[*place as u32 as usize];
        for tied in order.chunk_by_mut(|one, other| one >> 32 == other >> 32).filter(|tied| tied.len() > 1) {
            tied.sort_unstable_by_key(|place| (entry(place).key, Reverse(*place)));
        }
        let (mut fetched, mut last_key) = (Vec::with_capacity(FETCHED_AT_ONCE), None);
        for places in order.chunks(FETCHED_AT_ONCE) {
            fetched.extend(places.iter().map(entry));
            let mut latest = fetched.drain(..).filter(|entry| last_key.replace(entry.key) != Some(entry.key));
            latest.try_for_each(&mut take)?;
        }
        Ok(())
    }
}

#[inline]
fn hash(key: u128, seed: u64) -> u32 {
    let product = u128::from(key as u64 ^ seed) * u128::from(prefix(key) ^ 0x9e37_79b9_7f4a_7c15);
    (product as u64 ^ prefix(product)) as u32
}

/// The table takes a hash's lowest bits for the bucket, and its highest for a tag.
#[inline]
fn widen(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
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
        assert!(latest.iter().all(|(key, entry)| tail.get(*key) == Some(*entry)) && tail.get(50).is_none());
        let mut expected = latest.into_values();
        tail.for_each_sorted(|entry| if expected.next() == Some(entry) { Ok(()) } else { Err(entry) })
            .unwrap();
        assert_eq!(expected.next(), None);
    }
}
