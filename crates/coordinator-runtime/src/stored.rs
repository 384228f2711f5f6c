//! The memory of what shards store, charged to the users that wrote it. The log does not say who that was, so after a shard has moved a
//! row is charged when it is next written.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use semel_model::{ANONYMOUS, PartitionIndex};
use semel_service::{
    budget::{Budget, Permit, Principal, buffer_bytes},
    runtime::off_worker_if,
};
use semel_shard::Role;

use crate::{host::Host, principal};

const SWEEP_INTERVAL: Duration = Duration::from_secs(30);
/// An estimate for a row and its charge, besides their texts, which both may have.
const ROW_BYTES: usize = 512;

/// The charges of one coordinator.
pub struct StoredRows<Key> {
    budget: Budget,
    /// With whether the last sweep has missed the row. Once proves nothing: it may not have been committed yet.
    charges: Mutex<BTreeMap<PartitionIndex, Charges<Key>>>,
}

type Charges<Key> = BTreeMap<Key, (Permit, bool)>;

impl<Key: Ord> StoredRows<Key> {
    /// With the name of its budget.
    #[must_use]
    pub fn new(budget: &'static str) -> Self {
        Self { budget: Budget::new(budget, 4 * buffer_bytes()), charges: Mutex::default() }
    }

    /// Whether the current principal may write these rows, each with the bytes of its texts. One that does not grow is never refused.
    pub fn admit(&self, shard: PartitionIndex, rows: impl IntoIterator<Item = (Key, usize)>) -> bool {
        let share = match principal::current() {
            Principal::User(user) if *user != *ANONYMOUS => self.budget.of(Principal::User(user)),
            // Without logins there is no second user to keep room for.
            _ => return true,
        };
        rows.into_iter().all(|(key, text_bytes)| {
            let (bytes, mut charges) = (ROW_BYTES + 2 * text_bytes, self.charges.lock());
            let charges = charges.entry(shard).or_default();
            if let Some((_, was_missing)) =
                charges.get_mut(&key).filter(|(permit, _)| permit.amount() >= bytes)
            {
                *was_missing = false;
                return true;
            }
            share.try_acquire(bytes).map(|permit| charges.insert(key, (permit, false))).is_some()
        })
    }

    /// Gives back the charges of rows that have gone, for as long as it is polled.
    pub async fn sweep<R: Role>(&self, host: &Host<R>, has: impl Fn(&R::Machine, &Key) -> bool) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let held = host.shards();
            self.charges.lock().retain(|shard, charges| held.contains(shard) && !charges.is_empty());
            let charged: Vec<_> = self.charges.lock().keys().copied().collect();
            for shard in charged {
                if let Some(state) = host.state(shard).await {
                    off_worker_if(true, || self.sweep_shard(shard, |key| has(&state, key)));
                }
            }
        }
    }

    fn sweep_shard(&self, shard: PartitionIndex, has: impl Fn(&Key) -> bool) {
        self.charges.lock().entry(shard).or_default().retain(|key, (_, was_missing)| {
            let is_missing = !has(key);
            !(std::mem::replace(was_missing, is_missing) && is_missing)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_user_at_its_limit_rewrites_its_rows_and_gets_room_when_they_go() {
        let (rows, shard) = (&StoredRows::new("test"), PartitionIndex(0));
        rows.budget.set_limit(2 * ROW_BYTES);
        let admit = |user: &str, key: u8| {
            principal::scope(Principal::User(user.into()), async move { rows.admit(shard, [(key, 0)]) })
        };
        for (user, key, is_admitted) in
            [("a", 1, true), ("a", 2, true), ("a", 3, false), ("a", 1, true), ("b", 4, true)]
        {
            assert_eq!(admit(user, key).await, is_admitted, "{user} {key}");
        }
        for is_admitted in [false, true] {
            rows.sweep_shard(shard, |key| *key == 4);
            assert_eq!(admit("a", 3).await, is_admitted);
        }
    }
}
