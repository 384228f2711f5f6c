//! The metrics of shared resources.

use super::Registry;
use crate::budget::metrics::{EXHAUSTED, usage};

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
        for (name, usage) in usage() {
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
