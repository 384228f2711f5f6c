//! Memory charges for the things in a shard, which are released when a sweep finds those gone.

use std::collections::BTreeMap;

/// Charges by key. One is released when two sweeps in a row miss its key: a single sweep may have looked at a state from before the
/// key was committed.
pub struct ChargeTable<Key, Charge>(BTreeMap<Key, Entry<Charge>>);

struct Entry<Charge> {
    charge: Charge,
    was_missing: bool,
}

impl<Key, Charge> Default for ChargeTable<Key, Charge> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<Key: Ord, Charge> ChargeTable<Key, Charge> {
    /// Adds or replaces a charge.
    pub fn insert(&mut self, key: Key, charge: Charge) {
        self.0.insert(key, Entry { charge, was_missing: false });
    }

    /// The charge of a key that is about to be written again, so that an earlier miss no longer counts.
    pub fn renew(&mut self, key: &Key) -> Option<&Charge> {
        let entry = self.0.get_mut(key)?;
        entry.was_missing = false;
        Some(&entry.charge)
    }

    /// Releases the charges whose keys are missing for the second time. Returns whether any charge is left.
    pub fn sweep(&mut self, mut exists: impl FnMut(&Key, &Charge) -> bool) -> bool {
        self.0.retain(|key, entry| {
            let is_missing = !exists(key, &entry.charge);
            !(std::mem::replace(&mut entry.was_missing, is_missing) && is_missing)
        });
        !self.0.is_empty()
    }

    pub(crate) fn release_if(&mut self, is_released: impl Fn(&Key) -> bool) {
        self.0.retain(|key, _| !is_released(key));
    }
}
