//! The memory of what shards store, charged to the users that wrote it.
//!
//! The log does not say who that was, so what a shard has loaded is charged to nobody, and lowers the limit by half its size instead. Users
//! take at most one and a half times the limit, so over any number of restarts the total approaches twice the full limit. Beyond that there
//! are only the two minimums, without which old rows would lock everybody out.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use semel_model::{ANONYMOUS, PartitionIndex};
use semel_rsm::shard::{Role, Unavailable};
use semel_runtime::{
    budget::{Budget, Permit, Principal, buffer_bytes},
    off_worker_if,
};
use tokio::time::{Instant, sleep, timeout};

use crate::runtime::{charges::ChargeTable, host::Host, principal};

const SWEEP_INTERVAL: Duration = Duration::from_secs(30);
/// An estimate for a row and its charge, besides their texts, which both may have.
const ROW_BYTES: usize = 512;
/// How soon a shard is counted after it has been loaded.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The limit never falls below this fraction of the full one.
const LIMIT_MIN_DIVISOR: usize = 64;
/// Each user may hold this fraction of the full limit: when the limit falls, others may hold all of it already.
const SHARE_MIN_DIVISOR: usize = 1024;

/// What a row counts for.
#[must_use]
pub const fn row_bytes(text_bytes: usize) -> usize {
    ROW_BYTES + 2 * text_bytes
}

/// The charges of one coordinator.
pub struct StoredRows<Key, State> {
    budget: Budget,
    full_limit: usize,
    text_bytes: fn(&State, &Key) -> Option<usize>,
    shards: Mutex<BTreeMap<PartitionIndex, ShardRows<Key, State>>>,
}

struct ShardRows<Key, State> {
    /// As of the last sweep.
    state: Option<(State, Instant)>,
    uncharged_bytes: usize,
    charges: ChargeTable<Key, RowCharge>,
}

struct RowCharge {
    /// The part of the row that was loaded. The permit is for the rest.
    loaded_bytes: usize,
    permit: Permit,
}

impl<Key, State> Default for ShardRows<Key, State> {
    fn default() -> Self {
        Self { state: None, uncharged_bytes: 0, charges: ChargeTable::default() }
    }
}

impl<Key: Ord, State> StoredRows<Key, State> {
    /// With the name of its budget, and the way to find the bytes of a row's texts.
    #[must_use]
    pub fn new(budget: &'static str, text_bytes: fn(&State, &Key) -> Option<usize>) -> Self {
        let full_limit = 4 * buffer_bytes();
        Self { budget: Budget::new(budget, full_limit), full_limit, text_bytes, shards: Mutex::default() }
    }

    /// Whether the current principal may write these rows, each with the bytes of its texts. One that does not grow is never refused, and
    /// one that does only when its user is a quarter beyond the full limit.
    ///
    /// Errors: a retriable one for a user that holds much, until the shard is here and counted.
    pub fn admit(
        &self,
        shard: PartitionIndex,
        rows: impl IntoIterator<Item = (Key, usize)>,
    ) -> Result<bool, Unavailable> {
        let share = match principal::current() {
            Principal::User(user) if *user != *ANONYMOUS => self.budget.of(Principal::User(user)),
            // Without logins there is no second user to keep room for.
            _ => return Ok(true),
        };
        for (key, text_bytes) in rows {
            let mut shards = self.shards.lock();
            let ShardRows { state, charges, .. } = shards.entry(shard).or_default();
            let (loaded_bytes, charged) = if let Some(charge) = charges.renew(&key) {
                (charge.loaded_bytes, charge.permit.amount())
            } else {
                (state.as_ref().and_then(|(state, _)| (self.text_bytes)(state, &key)).map_or(0, row_bytes), 0)
            };
            let bytes = row_bytes(text_bytes).saturating_sub(loaded_bytes);
            if bytes <= charged {
                continue;
            }
            let within = |limit| (share.held() + bytes <= limit).then(|| share.charge(bytes));
            let permit = if state.is_none() {
                Some(within(self.full_limit / LIMIT_MIN_DIVISOR).ok_or(Unavailable::NotCoordinator)?)
            } else if loaded_bytes + charged > 0 {
                within(self.full_limit + self.full_limit / 4)
            } else {
                within(self.full_limit / SHARE_MIN_DIVISOR).or_else(|| share.try_acquire(bytes))
            };
            let Some(permit) = permit else { return Ok(false) };
            charges.insert(key, RowCharge { loaded_bytes, permit });
        }
        Ok(true)
    }

    /// Counts what was loaded and gives back the charges of rows that have gone, for as long as it is polled. `total` sums up a
    /// shard's [`row_bytes`].
    pub async fn sweep<R: Role<Machine = State>>(&self, host: &Host<R>, total: impl Fn(&State) -> usize) {
        // Without logins this never ends, and nothing is counted.
        while self.shards.lock().is_empty() {
            sleep(POLL_INTERVAL).await;
        }
        loop {
            let mut due = host.shards();
            self.change(|shards| {
                shards.retain(|shard, _| due.contains(shard));
                let swept_at = |shard| Some(shards.get(&shard)?.state.as_ref()?.1);
                due.retain(|shard| swept_at(*shard).is_none_or(|at| at.elapsed() >= SWEEP_INTERVAL));
            });
            // A shard whose log hangs must not keep the others uncounted.
            let total = &total;
            let sweeps = due.into_iter().map(|shard| async move {
                if let Ok(Ok(mut states)) = timeout(8 * POLL_INTERVAL, host.states(Some(shard))).await
                    && let Some(state) = states.pop()
                {
                    off_worker_if(true, || self.sweep_shard(shard, total(&state), state));
                }
            });
            futures::future::join_all(sweeps).await;
            sleep(POLL_INTERVAL).await;
        }
    }

    fn sweep_shard(&self, shard: PartitionIndex, total: usize, state: State) {
        // The earlier state is freed outside the lock.
        let _earlier = self.change(|shards| {
            let (rows, mut charged) = (shards.entry(shard).or_default(), 0);
            let bytes_of = |key: &Key| (self.text_bytes)(&state, key).map(row_bytes);
            if rows.state.is_none() {
                // These were charged before anybody knew that they exist.
                rows.charges.release_if(|key| bytes_of(key).is_some());
            }
            rows.charges.sweep(|key, charge| {
                let Some(bytes) = bytes_of(key) else { return false };
                charged += bytes.saturating_sub(charge.loaded_bytes).min(charge.permit.amount());
                true
            });
            rows.uncharged_bytes = total.saturating_sub(charged);
            rows.state.replace((state, Instant::now()))
        });
    }

    /// Changes the shards, and the limit with them.
    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<PartitionIndex, ShardRows<Key, State>>) -> T) -> T {
        let mut shards = self.shards.lock();
        let result = change(&mut shards);
        let uncharged: usize = shards.values().map(|rows| rows.uncharged_bytes).sum();
        self.budget.set_limit(
            self.full_limit.saturating_sub(uncharged / 2).max(self.full_limit / LIMIT_MIN_DIVISOR),
        );
        result
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const SHARD: PartitionIndex = PartitionIndex(0);

    /// A state has the keys below it.
    type Rows = StoredRows<usize, usize>;

    fn started() -> Rows {
        Rows { full_limit: 1024 * ROW_BYTES, ..Rows::new("test", |count, key| (key < count).then_some(0)) }
    }

    fn admit(rows: &Rows, user: &str, key: usize, text_bytes: usize) -> Result<bool, Unavailable> {
        principal::scope(Principal::User(user.into()), async { rows.admit(SHARD, [(key, text_bytes)]) })
            .now_or_never()
            .unwrap()
    }

    fn fill(rows: &Rows, user: &str, from: usize) -> usize {
        (from..from + 5000).take_while(|key| admit(rows, user, *key, 0) == Ok(true)).count()
    }

    #[test]
    fn a_user_at_its_limit_rewrites_its_rows_and_gets_room_when_they_go() {
        let rows = &started();
        assert_eq!((fill(rows, "a", 0), admit(rows, "a", 16, 0)), (16, Err(Unavailable::NotCoordinator)));
        rows.sweep_shard(SHARD, 0, 0);
        assert_eq!((fill(rows, "a", 0), admit(rows, "a", 0, 10)), (1024, Ok(true)));
        rows.sweep_shard(SHARD, 1024 * ROW_BYTES, 1024);
        assert_eq!(fill(rows, "b", 2000), 341);
        for is_admitted in [false, true] {
            rows.sweep_shard(SHARD, 0, 0);
            assert_eq!(admit(rows, "a", 1024, 0), Ok(is_admitted));
        }
    }

    #[test]
    fn loaded_rows_lower_the_limit_and_lock_nobody_out() {
        for (loaded, new) in [(1024, 512), (1536, 256), (4000, 16)] {
            let rows = &started();
            rows.sweep_shard(SHARD, loaded * ROW_BYTES, loaded);
            assert_eq!(fill(rows, "a", loaded), new);
            assert_eq!(fill(rows, "b", 0), loaded + new + new / 3);
            assert_eq!(admit(rows, "b", 0, 100), Ok(true));
        }
    }
}
