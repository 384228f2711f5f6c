//! Which sessions there are, and which must go when there are too many.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};

use semel_model::{SplitMix64, Timestamp};
use semel_runtime::budget::{Budget, Permit, Principal};

use super::{NO_SESSION, SessionConfig, SessionStats, session::Session};

/// A session that wants in.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) from_follower: bool,
    /// Its partitions.
    pub(super) size: usize,
}

/// What a session is worth, least first: a follower's more than a consumer's, then the larger, then the newer id (so
/// that no two are equal).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Worth {
    from_follower: bool,
    size: usize,
    id: i32,
}

#[derive(Debug)]
struct Entry {
    session: Arc<Mutex<Session>>,
    from_follower: bool,
    slot: Permit,
    partitions: Permit,
    created: Timestamp,
    last_used: Timestamp,
}

impl Entry {
    fn owner(&self) -> &Principal {
        self.slot.share().principal()
    }

    fn worth(&self, id: i32) -> Worth {
        Worth { from_follower: self.from_follower, size: self.partitions.amount(), id }
    }
}

/// One principal's sessions, in the orders in which they are replaced.
#[derive(Debug, Default)]
struct Owned {
    by_use: BTreeSet<(Timestamp, i32)>,
    /// Those that anyone of greater worth may replace: sessions older than the eviction time.
    replaceable: BTreeSet<Worth>,
    /// Those that a follower may replace: the above, and every consumer's.
    replaceable_by_follower: BTreeSet<Worth>,
}

#[derive(Debug)]
pub(super) struct Cache {
    config: SessionConfig,
    sessions: BTreeMap<i32, Entry>,
    /// None is empty.
    owners: BTreeMap<Principal, Owned>,
    slots: Budget,
    partitions: Budget,
    evictions: u64,
    random: SplitMix64,
}

impl Cache {
    pub(super) fn new(config: SessionConfig, seed: u64) -> Self {
        Self {
            slots: Budget::new("fetch_sessions", config.slots),
            partitions: Budget::new("fetch_session_partitions", config.partitions_max),
            config,
            sessions: BTreeMap::new(),
            owners: BTreeMap::new(),
            evictions: 0,
            random: SplitMix64::new(seed),
        }
    }

    pub(super) fn get(&self, principal: &Principal, id: i32) -> Option<Arc<Mutex<Session>>> {
        self.sessions.get(&id).filter(|entry| entry.owner() == principal).map(|entry| entry.session.clone())
    }

    pub(super) fn close(&mut self, principal: &Principal, id: i32) {
        if self.get(principal, id).is_some() {
            self.remove(id);
        }
    }

    /// Notes that a session was used and how large it is now. False: it is gone, or had to go.
    pub(super) fn touch(&mut self, id: i32, size: usize, now: Timestamp) -> bool {
        let Some(mut entry) = self.remove(id) else { return false };
        let more = size.saturating_sub(entry.partitions.amount());
        if more > 0 && !entry.partitions.try_grow(more) {
            return false;
        }
        entry.partitions.resize(size);
        entry.last_used = now;
        self.list(id, entry, now);
        true
    }

    /// Makes a session if there is room, or one that may be replaced; gives its id, or 0.
    pub(super) fn create(
        &mut self,
        principal: &Principal,
        candidate: Candidate,
        now: Timestamp,
        make: impl FnOnce() -> Session,
    ) -> i32 {
        if candidate.size > self.config.partitions_max || self.config.slots == 0 {
            return NO_SESSION;
        }
        let Some(slot) = self.slot(principal, candidate, now) else { return NO_SESSION };
        let Some(mut partitions) = self.partitions.of(principal.clone()).try_acquire(candidate.size) else {
            return NO_SESSION;
        };
        let session = make();
        // A request may name a partition twice.
        partitions.resize(session.len());
        let id = self.new_id();
        let entry = Entry {
            session: Arc::new(Mutex::new(session)),
            from_follower: candidate.from_follower,
            slot,
            partitions,
            created: now,
            last_used: now,
        };
        self.list(id, entry, now);
        id
    }

    pub(super) fn stats(&self) -> SessionStats {
        SessionStats {
            sessions: self.sessions.len(),
            partitions: self.partitions.used(),
            evictions: self.evictions,
        }
    }

    fn slot(&mut self, principal: &Principal, candidate: Candidate, now: Timestamp) -> Option<Permit> {
        let share = self.slots.of(principal.clone());
        share.try_acquire(1).or_else(|| {
            self.remove(self.victim(principal, candidate, now)?);
            self.evictions += 1;
            share.try_acquire(1)
        })
    }

    /// A session that was not used for the eviction time, or else the one of least worth, if the candidate is worth more. Source: Kafka's
    /// `FetchSessionCache`. Another principal loses only unused ones, and only if it has more sessions.
    fn victim(&self, principal: &Principal, candidate: Candidate, now: Timestamp) -> Option<i32> {
        let own = self.owners.get(principal);
        let count = own.map_or(0, |own| own.by_use.len());
        let owners = self.owners.values().filter(|other| other.by_use.len() > count).chain(own);
        let &(last_used, oldest) = owners.filter_map(|owned| owned.by_use.first()).min()?;
        if now.since(last_used) > self.config.eviction {
            return Some(oldest);
        }
        let among = if candidate.from_follower { &own?.replaceable_by_follower } else { &own?.replaceable };
        let worth = Worth { from_follower: candidate.from_follower, size: candidate.size, id: 0 };
        among.first().filter(|least| worth >= **least).map(|least| least.id)
    }

    fn list(&mut self, id: i32, entry: Entry, now: Timestamp) {
        let (worth, owned) = (entry.worth(id), self.owners.entry(entry.owner().clone()).or_default());
        let is_old = now.since(entry.created) > self.config.eviction;
        if is_old || !entry.from_follower {
            owned.replaceable_by_follower.insert(worth);
        }
        if is_old {
            owned.replaceable.insert(worth);
        }
        owned.by_use.insert((entry.last_used, id));
        self.sessions.insert(id, entry);
    }

    fn remove(&mut self, id: i32) -> Option<Entry> {
        let entry = self.sessions.remove(&id)?;
        let (worth, owned) = (entry.worth(id), self.owners.get_mut(entry.owner())?);
        owned.replaceable.remove(&worth);
        owned.replaceable_by_follower.remove(&worth);
        owned.by_use.remove(&(entry.last_used, id));
        if owned.by_use.is_empty() {
            self.owners.remove(entry.owner());
        }
        Some(entry)
    }

    /// A positive id that no session has.
    fn new_id(&mut self) -> i32 {
        loop {
            let id = (self.random.next_u64() >> 33) as i32;
            if id != NO_SESSION && !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }
}
