//! The metrics of all budgets of a process. They name no user, so that no client makes a series.

use std::sync::{Arc, LazyLock, Weak};

use parking_lot::Mutex;
use prometheus::{IntCounterVec, Opts};

use super::Principal;

static BUDGETS: Mutex<Vec<(&str, Weak<dyn Measured>)>> = Mutex::new(Vec::new());
/// How often each budget was used up.
pub static EXHAUSTED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Times that a principal waited, was refused or lost a connection because its share of a budget was used up.";
    IntCounterVec::new(Opts::new("semel_budget_exhausted_total", help), &["budget"])
        .expect("the names are valid")
});

pub(super) trait Measured: Send + Sync + 'static {
    fn usage(&self) -> Usage;
}

/// How much of a budget is in use.
#[derive(Default)]
#[non_exhaustive]
pub struct Usage {
    /// The most that one user can hold.
    pub limit: usize,
    /// Held by all users.
    pub users: usize,
    /// Held by the user that holds the most.
    pub largest_user: usize,
    /// Held by unauthenticated callers.
    pub unauthenticated: usize,
    /// Held by nodes.
    pub nodes: usize,
    /// The number of waiting requests.
    pub waiting: usize,
}

impl Usage {
    pub(super) fn of<'a>(limit: usize, held: impl Iterator<Item = (&'a Principal, usize)>) -> Self {
        let mut usage = Self { limit, ..Self::default() };
        for (principal, held) in held {
            match principal {
                Principal::Node => usage.nodes = held,
                Principal::Unauthenticated => usage.unauthenticated = held,
                Principal::User(_) => {
                    (usage.users, usage.largest_user) = (usage.users + held, usage.largest_user.max(held))
                }
            }
        }
        usage
    }
}

pub(super) fn add(name: &'static str, budget: &Arc<impl Measured>) {
    let (mut budgets, budget) = (BUDGETS.lock(), Arc::downgrade(budget));
    budgets.retain(|(_, budget)| budget.strong_count() > 0);
    budgets.push((name, budget));
    EXHAUSTED.with_label_values(&[name]);
}

pub(super) fn exhausted(name: &str) {
    EXHAUSTED.with_label_values(&[name]).inc();
}

/// Every budget of this process, by name.
#[must_use]
pub fn usage() -> Vec<(&'static str, Usage)> {
    BUDGETS.lock().iter().filter_map(|(name, budget)| Some((*name, budget.upgrade()?.usage()))).collect()
}
