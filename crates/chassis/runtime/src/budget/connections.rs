//! The connections of a port, by principal.
//!
//! A thirty-second of them is kept for logging in. When all are taken, a new one replaces the oldest that has not logged in. When the
//! rest is taken, a login replaces the newest connection of the user that has most; that user's own are served until their
//! place is needed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_model::ANONYMOUS;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    Principal,
    metrics::{self, Usage},
};

/// The least time to log in. Without it, clients that connect all at once would only replace each other.
const GRACE: Duration = Duration::from_secs(1);

/// A bound on connections. Cheap to clone; all clones are one.
#[derive(Clone, Debug)]
pub struct Connections(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    name: &'static str,
    table: Mutex<Table>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Table {
    limit: usize,
    count: usize,
    last_number: u64,
    /// By number, and so by age. None is empty.
    open: BTreeMap<Principal, BTreeMap<u64, Open>>,
}

#[derive(Debug)]
struct Open {
    /// From when on it gives way to a new connection, if it is nobody's.
    replaceable_at: Instant,
    close: CancellationToken,
}

/// One connection's place, until it is dropped or replaced.
#[derive(Debug)]
pub struct Seat {
    of: Connections,
    number: u64,
    principal: Principal,
}

impl Connections {
    /// `name` is as for a [`Budget`](super::Budget).
    #[must_use]
    pub fn new(name: &'static str, limit: usize) -> Self {
        let table = Mutex::new(Table { limit, ..Table::default() });
        let shared = Arc::new(Shared { name, table, changed: Notify::new() });
        metrics::add(name, &shared);
        Self(shared)
    }

    /// Those that are open stay.
    pub fn set_limit(&self, limit: usize) {
        self.0.table.lock().limit = limit;
        self.0.changed.notify_waiters();
    }

    /// The limit, if clients that have logged in have reached it.
    #[must_use]
    pub fn reached(&self) -> Option<usize> {
        let table = self.0.table.lock();
        (table.count >= table.limit && table.is_full_of_logins()).then_some(table.limit)
    }

    /// Waits for a place. `close` is cancelled when it goes to another connection.
    pub async fn admit(&self, has_logins: bool, close: CancellationToken) -> Seat {
        let principal =
            if has_logins { Principal::Unauthenticated } else { Principal::User(ANONYMOUS.into()) };
        loop {
            // Made before the look, so that no change after it is missed.
            let (changed, now) = (self.0.changed.notified(), Instant::now());
            let again_at = {
                let mut table = self.0.table.lock();
                if table.count < table.limit {
                    table.last_number += 1;
                    let number = table.last_number;
                    table.insert(principal.clone(), number, Open { replaceable_at: now + GRACE, close });
                    return Seat { of: self.clone(), number, principal };
                }
                match table.open.get(&Principal::Unauthenticated).and_then(BTreeMap::first_key_value) {
                    Some((&number, oldest)) if oldest.replaceable_at <= now => {
                        metrics::exhausted(self.0.name);
                        table.close(&Principal::Unauthenticated, number);
                        continue;
                    }
                    oldest => oldest.map_or(now + GRACE, |(_, oldest)| oldest.replaceable_at),
                }
            };
            let _ = tokio::time::timeout_at(again_at, changed).await;
        }
    }
}

impl Seat {
    /// Makes it the connection of the principal that has logged in on it, if that is within its share.
    pub fn log_in(&mut self, principal: &Principal) {
        if self.principal != Principal::Unauthenticated {
            return;
        }
        let mut table = self.of.0.table.lock();
        let Some(open) = table.remove(&self.principal, self.number) else { return };
        self.principal = principal.clone();
        if table.is_full_of_logins() {
            metrics::exhausted(self.of.0.name);
            let own = if *principal == Principal::Node { 0 } else { table.count_of(principal) + 1 };
            match table.newest_of_largest_user(own) {
                Some((user, number)) => table.close(&user, number),
                None if *principal == Principal::Node => {}
                None => self.principal = Principal::Unauthenticated,
            }
            self.of.0.changed.notify_waiters();
        }
        table.insert(self.principal.clone(), self.number, Open { replaceable_at: Instant::now(), ..open });
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.of.0.table.lock().remove(&self.principal, self.number);
        self.of.0.changed.notify_waiters();
    }
}

impl Table {
    fn is_full_of_logins(&self) -> bool {
        let for_logging_in = if self.limit < 8 { 0 } else { self.limit.div_ceil(32) };
        self.count - self.count_of(&Principal::Unauthenticated) >= self.limit - for_logging_in
    }

    fn count_of(&self, principal: &Principal) -> usize {
        self.open.get(principal).map_or(0, BTreeMap::len)
    }

    fn newest_of_largest_user(&self, more_than: usize) -> Option<(Principal, u64)> {
        let users = self
            .open
            .iter()
            .filter(|(one, open)| matches!(one, Principal::User(_)) && open.len() > more_than);
        let (user, open) = users.max_by_key(|(_, open)| open.len())?;
        Some((user.clone(), *open.last_key_value()?.0))
    }

    fn insert(&mut self, principal: Principal, number: u64, open: Open) {
        self.open.entry(principal).or_default().insert(number, open);
        self.count += 1;
    }

    fn remove(&mut self, principal: &Principal, number: u64) -> Option<Open> {
        let all = self.open.get_mut(principal)?;
        let open = all.remove(&number)?;
        if all.is_empty() {
            self.open.remove(principal);
        }
        self.count -= 1;
        Some(open)
    }

    fn close(&mut self, principal: &Principal, number: u64) {
        if let Some(open) = self.remove(principal, number) {
            tracing::info!(?principal, limit = self.limit, "closing a connection to admit another client");
            open.close.cancel();
        }
    }
}

impl metrics::Measured for Shared {
    fn usage(&self) -> Usage {
        let table = self.table.lock();
        Usage::of(table.limit, table.open.iter().map(|(principal, open)| (principal, open.len())))
    }
}
