//! A map whose values live as long as somebody uses them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

pub(crate) struct WeakMap<K, V>(Mutex<BTreeMap<K, Weak<V>>>);

impl<K, V> Default for WeakMap<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord, V> WeakMap<K, V> {
    /// The value that is in use, or else a new one.
    pub(crate) fn get_or_make(&self, key: K, make: impl FnOnce() -> V) -> Arc<V> {
        let mut known = self.0.lock();
        known.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            if known.len().is_power_of_two() {
                known.retain(|_, value| value.strong_count() > 0);
            }
            let value = Arc::new(make());
            known.insert(key, Arc::downgrade(&value));
            value
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_shared_while_it_is_used_and_then_forgotten() {
        let map = WeakMap::default();
        let first = map.get_or_make(0, || "first");
        (1..1000).for_each(|key| drop(map.get_or_make(key, || "brief")));
        assert!(map.0.lock().len() <= 2);
        assert_eq!(*map.get_or_make(0, || "second"), "first");
        drop(first);
        assert_eq!(*map.get_or_make(0, || "third"), "third");
    }
}
