//! The keys that are not sealed yet.

use std::sync::Arc;

use hashbrown::{HashTable, hash_table};
use semel_model::Timestamp;

use super::{
    budget::{Charge, KeyBudget, Resource},
    format::{DISK_BYTES_PER_KEY, Entry, prefix},
};

/// An entry, its slots in the table, and its place in the list that sealing sorts.
const MEMORY_BYTES_PER_KEY: u64 = 48 + 10 + 16;

/// Entries in the order of their offsets, with a hash table of the latest for each key.
#[derive(Debug)]
pub(super) struct Tail {
    entries: Vec<Entry>,
    latest: HashTable<u32>,
    hash_seed: u64,
    memory: Charge,
    disk_space: Charge,
}

impl Tail {
    pub(super) fn new(budget: &Arc<KeyBudget>) -> Self {
        Self {
            entries: Vec::new(),
            latest: HashTable::new(),
            hash_seed: budget.hash_seed,
            memory: Charge::new(budget, Resource::Tails, 0),
            disk_space: Charge::new(budget, Resource::Disk, 0),
        }
    }

    pub(super) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub(super) fn oldest(&self) -> Option<Timestamp> {
        self.entries.first().map(|entry| entry.since)
    }

    pub(super) const fn memory_bytes(&self) -> u64 {
        self.memory.bytes()
    }

    pub(super) fn extend(&mut self, added: impl Iterator<Item = Entry>) {
        let Self { entries, latest, hash_seed: seed, .. } = self;
        let mut known = entries.len();
        entries.extend(added);
        if entries.len() > latest.capacity() {
            // Filled anew in the order of the entries: growing by itself, the table would miss the cache at each one.
            (*latest, known) = (HashTable::with_capacity(entries.capacity()), 0);
        }
        let key_at = |at: &u32| entries[*at as usize].key;
        // A tail is sealed long before it has 2^32 entries.
        for (position, Entry { key, .. }) in (known as u32..).zip(&entries[known..]) {
            match latest.entry(hash(*key, *seed), |at| key_at(at) == *key, |at| hash(key_at(at), *seed)) {
                hash_table::Entry::Occupied(mut earlier) => *earlier.get_mut() = position,
                hash_table::Entry::Vacant(slot) => _ = slot.insert(position),
            }
        }
        self.memory.set(self.entries.capacity() as u64 * MEMORY_BYTES_PER_KEY);
        self.disk_space.set(self.entries.len() as u64 * DISK_BYTES_PER_KEY);
    }

    #[inline]
    pub(super) fn get(&self, key: u128) -> Option<Entry> {
        let at = self.latest.find(hash(key, self.hash_seed), |at| self.entries[*at as usize].key == key)?;
        Some(self.entries[*at as usize])
    }

    /// The latest entry of each key, in the order of the keys.
    pub(super) fn sorted(&self) -> impl Iterator<Item = Entry> {
        let entry = |at: u32| &self.entries[at as usize];
        let mut order: Vec<(u64, u32)> = self.latest.iter().map(|at| (prefix(entry(*at).key), *at)).collect();
        order.sort_unstable_by_key(|(prefix, _)| *prefix);
        for tied in order.chunk_by_mut(|one, other| one.0 == other.0).filter(|tied| tied.len() > 1) {
            tied.sort_unstable_by_key(|(_, at)| entry(*at).key);
        }
        order.into_iter().map(move |(_, at)| *entry(at))
    }
}

#[inline]
fn hash(key: u128, seed: u64) -> u64 {
    let product = u128::from(key as u64 ^ seed) * u128::from(prefix(key) ^ 0x9e37_79b9_7f4a_7c15);
    product as u64 ^ prefix(product)
}
