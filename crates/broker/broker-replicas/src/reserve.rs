//! Room beyond the limit of a stored table, for the principals that have not filled it.
//!
//! Producer state and idempotency keys are replicated and outlast a restart without a principal, and none may be forgotten early. So such a
//! table is anybody's up to its limit. What a leader stores while it is full is charged to the writer, until the table has room again or the
//! partition no longer has that much.

use semel_model::ANONYMOUS;
use semel_runtime::budget::{Budget, Permit, Principal};

/// A third of its table's limit for one user, and so half of it for all.
pub(crate) struct Reserve(Budget);

/// What the writers of one partition hold of a [`Reserve`].
#[derive(Default)]
pub(crate) struct Charges(Vec<Permit>);

impl Reserve {
    pub(crate) fn new(name: &'static str, table_limit: i64) -> Self {
        let reserve = Self(Budget::new(name, 0));
        reserve.set_table_limit(table_limit);
        reserve
    }

    pub(crate) fn set_table_limit(&self, limit: i64) {
        self.0.set_limit(usize::try_from(limit / 3).unwrap_or(usize::MAX));
    }

    /// Without logins there is no second user to keep room for.
    pub(crate) fn has_room_for(&self, principal: &Principal) -> bool {
        !matches!(principal, Principal::User(user) if &**user == ANONYMOUS)
            && self.0.of(principal.clone()).try_acquire(1).is_some()
    }
}

impl Charges {
    pub(crate) fn add(&mut self, reserve: &Reserve, principal: &Principal, amount: usize) {
        match self.0.iter_mut().find(|permit| permit.share().principal() == principal) {
            Some(permit) => permit.resize(permit.amount() + amount),
            None if amount > 0 => self.0.push(reserve.0.of(principal.clone()).charge(amount)),
            None => {}
        }
    }

    /// Gives back what is beyond `most`, the earliest writer's first.
    pub(crate) fn shrink_to(&mut self, mut most: usize) {
        for permit in self.0.iter_mut().rev() {
            permit.resize(permit.amount().min(most));
            most -= permit.amount();
        }
        self.0.retain(|permit| permit.amount() > 0);
    }
}

/// The writer of what is appended without a principal.
pub(crate) fn anonymous() -> Principal {
    Principal::User(ANONYMOUS.into())
}
