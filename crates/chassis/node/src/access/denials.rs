//! Which denials are worth a line of the audit log: one client that is denied all the time must not hide another's single denial.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher as _},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;

const PERIOD: Duration = Duration::from_secs(60);
/// Lines in a [`PERIOD`], for one user and for all.
const USER_LINES: usize = 200;
const LINES: usize = 20_000;

/// The denials that were logged in this period.
#[derive(Default)]
pub(crate) struct Logged {
    began: Option<Instant>,
    lines: usize,
    users: BTreeMap<Arc<str>, BTreeSet<u64>>,
}

impl Logged {
    /// Whether to log it.
    pub(crate) fn admit(&mut self, user: &Arc<str>, denial: impl Hash, now: Instant) -> bool {
        if self.began.is_none_or(|began| now >= began + PERIOD) {
            *self = Self { began: Some(now), ..Self::default() };
        }
        if self.lines == LINES {
            return false;
        }
        let mut hasher = DefaultHasher::new();
        denial.hash(&mut hasher);
        let own = self.users.entry(user.clone()).or_default();
        let is_new = own.len() < USER_LINES && own.insert(hasher.finish());
        self.lines += usize::from(is_new);
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_hides_neither_the_users_next_denial_nor_another_users() {
        let (mut logged, now, [busy, rare]) =
            (Logged::default(), Instant::now(), ["busy", "rare"].map(Arc::from));
        assert_eq!((0..1000).filter(|_| logged.admit(&busy, "orders", now)).count(), 1);
        assert_eq!((0..100_000).filter(|name| logged.admit(&busy, name, now)).count(), USER_LINES - 1);
        assert!(logged.admit(&rare, "orders", now));
        assert!(logged.admit(&busy, "orders", now + PERIOD));
    }
}
