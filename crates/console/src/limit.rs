//! A bound on what runs at a time: in all, and for each user or address, so that one can't take everything.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

#[derive(Debug)]
pub(crate) struct Limit<Key> {
    all: Arc<Semaphore>,
    each_max: usize,
    /// Alive while a permit is held or waited for.
    each: Mutex<BTreeMap<Key, Weak<Semaphore>>>,
}

/// Counts until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    _own: Option<OwnedSemaphorePermit>,
    _of_all: OwnedSemaphorePermit,
}

impl<Key: Ord> Limit<Key> {
    pub(crate) fn new(all_max: usize, each_max: usize) -> Self {
        Self { all: Arc::new(Semaphore::new(all_max)), each_max, each: Mutex::default() }
    }

    /// Without a key only the bound on all applies.
    pub(crate) fn try_acquire(&self, key: Option<Key>) -> Option<Permit> {
        let own = key.map(|key| self.of(key).try_acquire_owned()).transpose().ok()?;
        Some(Permit { _own: own, _of_all: Arc::clone(&self.all).try_acquire_owned().ok()? })
    }

    /// Waits in turn: first among those of the same key, so that they can't fill the common queue.
    pub(crate) async fn acquire(&self, key: Key) -> Option<Permit> {
        let own = self.of(key).acquire_owned().await.ok()?;
        Some(Permit { _own: Some(own), _of_all: Arc::clone(&self.all).acquire_owned().await.ok()? })
    }

    fn of(&self, key: Key) -> Arc<Semaphore> {
        let mut each = self.each.lock();
        each.retain(|_, semaphore| semaphore.strong_count() > 0);
        each.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let semaphore = Arc::new(Semaphore::new(self.each_max));
            each.insert(key, Arc::downgrade(&semaphore));
            semaphore
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_key_leaves_permits_for_the_others() {
        let limit = Limit::new(3, 2);
        let mut held: Vec<_> = ["a", "a", "a", "b", "c"].map(|key| limit.try_acquire(Some(key))).into();
        assert_eq!(held.iter().map(Option::is_some).collect::<Vec<_>>(), [true, true, false, true, false]);
        held.clear();
        assert!(limit.try_acquire(Some("c")).is_some());
        assert_eq!(limit.each.lock().len(), 1);
    }
}
