//! The registered schemas that producers have used. Unknown ids are never cached: they may be registered at any moment.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

use parking_lot::RwLock;
use semel_runtime::budget::{Budget, Permit, Principal, memory};
use semel_schema::frame::SchemaId;

use crate::schemas::source::Registration;

/// The least that an entry counts. It bounds the number of entries, and so the requests of a refresh.
const ENTRY_BYTES: usize = 16 << 10;
/// The estimated memory for each byte of a schema's text.
const PARSED_RATIO: usize = 16;

pub(crate) struct SchemaCache {
    entries: RwLock<BTreeMap<SchemaId, Entry>>,
    memory: Budget,
}

struct Entry {
    registration: Arc<Registration>,
    /// The refreshes since its last use.
    idle: AtomicU32,
    memory: Permit,
}

impl SchemaCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { entries: RwLock::default(), memory: Budget::of_memory(memory::SCHEMA_CACHE, bytes_max) }
    }

    /// The entry, which counts as used.
    pub(crate) fn get(&self, id: SchemaId) -> Option<Arc<Registration>> {
        self.entries.read().get(&id).map(|entry| {
            entry.idle.store(0, Relaxed);
            entry.registration.clone()
        })
    }

    pub(crate) fn peek(&self, id: SchemaId) -> Option<Arc<Registration>> {
        self.entries.read().get(&id).map(|entry| entry.registration.clone())
    }

    /// Stores an answer unless a newer one is there. A new entry needs an `owner`, and displaces only that owner's entries.
    pub(crate) fn store(&self, id: SchemaId, registration: Arc<Registration>, owner: Option<&Principal>) {
        let mut entries = self.entries.write();
        if entries.get(&id).is_some_and(|known| known.registration.as_of > registration.as_of) {
            return;
        }
        let (share, idle) = match (entries.remove(&id), owner) {
            _ if registration.subjects.is_empty() => return,
            (Some(known), _) => (known.memory.share().clone(), known.idle),
            (None, Some(owner)) => (self.memory.of(owner.clone()), AtomicU32::new(0)),
            (None, None) => return,
        };
        let bytes = ENTRY_BYTES
            + registration.subjects.iter().map(|name| name.len() + size_of::<String>()).sum::<usize>()
            + registration.schema.as_ref().map_or(0, |schema| schema.text_bytes() * PARSED_RATIO);
        loop {
            if let Some(memory) = share.try_acquire(bytes) {
                entries.insert(id, Entry { registration, idle, memory });
                return;
            }
            let own =
                entries.iter().filter(|(_, entry)| entry.memory.share().principal() == share.principal());
            let Some((&unused, _)) = own.max_by_key(|(_, entry)| entry.idle.load(Relaxed)) else { return };
            entries.remove(&unused);
        }
    }

    /// Begins a refresh: removes the entries that were not used during `idle_max` of them, and returns the other ids.
    pub(crate) fn age(&self, idle_max: u32) -> Vec<SchemaId> {
        let mut entries = self.entries.write();
        entries.retain(|_, entry| entry.idle.fetch_add(1, Relaxed) <= idle_max);
        entries.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use semel_schema::frame::SchemaId::Id;
    use tokio::time::Instant;

    use super::*;

    fn answer(as_of: Instant, subject: Option<&str>) -> Arc<Registration> {
        Arc::new(Registration {
            as_of,
            subjects: subject.into_iter().map(Into::into).collect(),
            schema: None,
        })
    }

    #[test]
    fn a_user_displaces_only_its_own_entries() {
        let cache = SchemaCache::new(10 * ENTRY_BYTES);
        let [busy, quiet] = ["busy", "quiet"].map(|user| Principal::User(user.into()));
        for id in 0..100 {
            let owner = if id % 50 == 0 { &quiet } else { &busy };
            cache.store(Id(id), answer(Instant::now(), Some("s")), Some(owner));
        }
        assert!(cache.age(1).len() <= 12);
        assert!([0, 50, 99].iter().all(|id| cache.get(Id(*id)).is_some()));
        assert_eq!(cache.age(0), [0, 50, 99].map(Id));
    }

    #[test]
    fn only_a_newer_answer_removes_an_entry() {
        let (cache, start) = (SchemaCache::new(10 * ENTRY_BYTES), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        cache.store(Id(1), answer(at(1), Some("s")), Some(&Principal::Node));
        cache.store(Id(1), answer(at(0), None), None);
        assert!(cache.get(Id(1)).is_some());
        cache.store(Id(1), answer(at(2), None), None);
        cache.store(Id(1), answer(at(1), Some("s")), None);
        assert_eq!((cache.age(1).len(), cache.memory.used()), (0, 0));
    }
}
