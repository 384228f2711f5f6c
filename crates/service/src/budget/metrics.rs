//! The metrics of all budgets of a process. They name no user, so that no client makes a series.

use std::sync::{Arc, LazyLock, Weak};

use parking_lot::Mutex;
use prometheus::{IntCounterVec, Opts};

use super::Principal;
use crate::metrics::Registry;

static BUDGETS: Mutex<Vec<(&str, Weak<dyn Measured>)>> = Mutex::new(Vec::new());
static EXHAUSTED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Times that a principal waited, was refused or lost a connection because its share of a budget was used up.";
    IntCounterVec::new(Opts::new("semel_budget_exhausted_total", help), &["budget"])
        .expect("the names are valid")
});

pub(super) trait Measured: Send + Sync + 'static {
    fn usage(&self) -> Usage;
}

#[derive(Default)]
pub(super) struct Usage {
    pub(super) limit: usize,
    pub(super) users: usize,
    pub(super) largest_user: usize,
    pub(super) unauthenticated: usize,
    pub(super) nodes: usize,
    pub(super) waiting: usize,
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

pub(crate) fn register(registry: &Registry) {
    let limit = registry.gauge_vec(
        "budget_limit",
        "The maximum amount of a shared resource that one user can use.",
        &["budget"],
    );
    let used = registry.gauge_vec(
        "budget_used",
        "Usage of a shared resource: by all users, the largest user, unauthenticated callers, and nodes.",
        &["budget", "holder"],
    );
    let waiting = registry.gauge_vec(
        "budget_waiting",
        "Requests that wait for their principal's share of a resource.",
        &["budget"],
    );
    registry.register(Box::new(EXHAUSTED.clone()));
    registry.on_scrape(move || {
        for gauge in [&limit, &used, &waiting] {
            gauge.reset();
        }
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        // A process with several roles has several budgets of one name.
        for (name, usage) in
            BUDGETS.lock().iter().filter_map(|(name, budget)| Some((*name, budget.upgrade()?.usage())))
        {
            limit.with_label_values(&[name]).set(number(usage.limit));
            waiting.with_label_values(&[name]).add(number(usage.waiting));
            for (holder, held) in [
                ("users", usage.users),
                ("largest_user", usage.largest_user),
                ("unauthenticated", usage.unauthenticated),
                ("nodes", usage.nodes),
            ] {
                used.with_label_values(&[name, holder]).add(number(held));
            }
        }
    });
}
