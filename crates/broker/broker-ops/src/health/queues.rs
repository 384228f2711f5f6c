//! How long the work queues that this broker owns have not been served.
//!
//! Only the owner checks a queue regularly, so it tells the other brokers in the headers of its report.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::Mutex;
use semel_proto::jobs_v1::Queue;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use crate::health::sample::LISTED_MAX;

/// A queue that has had an error for this long is not merely failing over.
pub(crate) const OVERDUE: Duration = Duration::from_secs(30);
/// The header of a `JobService` call that is neither forwarded nor repeated. So a queue that is loading delays no health check.
pub const FORWARDED: &str = "semel-forwarded";
/// Its value in a health check, which needs a queue's counts only if that is full or has lost records.
pub const BY_PROBE: &str = "probe";
const HEADER: &str = "semel-overdue-queue";

/// The queues that had an error at the last check, each with the first check in a row that found one.
#[derive(Default)]
pub(crate) struct QueueOutages(Mutex<BTreeMap<String, Instant>>);

impl QueueOutages {
    /// Notes all the queues of this broker that have an error now.
    pub(crate) fn observe<'a>(&self, failing: impl Iterator<Item = &'a str>, now: Instant) {
        let mut since = self.0.lock();
        *since = failing.map(|name| (name.to_owned(), since.get(name).copied().unwrap_or(now))).collect();
    }

    /// The first few that have had an error for [`OVERDUE`].
    pub(crate) fn overdue(&self, now: Instant) -> BTreeSet<String> {
        let all = self.0.lock();
        let overdue = all.iter().filter(|(_, since)| now - **since >= OVERDUE);
        overdue.take(LISTED_MAX).map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn add_to_headers(&self, headers: &mut MetadataMap, now: Instant) {
        for value in self.overdue(now).iter().filter_map(|name| name.parse().ok()) {
            headers.append(HEADER, value);
        }
    }
}

/// Why workers do not get all of a queue's jobs.
pub(crate) fn trouble_of(queue: &Queue) -> Option<&str> {
    let unreadable = || queue.status.as_ref()?.unreadable.first();
    queue.error.as_ref().map(|error| &error.message).or_else(unreadable).map(String::as_str)
}

/// The overdue queues of the broker that sent these headers.
pub(crate) fn overdue_in(headers: &MetadataMap) -> BTreeSet<String> {
    headers.get_all(HEADER).iter().filter_map(|value| value.to_str().ok()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unbroken_outage_becomes_overdue() {
        let (outages, start) = (QueueOutages::default(), Instant::now());
        for (seconds, failing, expected) in
            [(0, "a b", ""), (20, "a", ""), (30, "a b", "a"), (60, "a b", "a b"), (62, "b", "b")]
        {
            let (now, mut headers) = (start + Duration::from_secs(seconds), MetadataMap::new());
            outages.observe(failing.split(' '), now);
            outages.add_to_headers(&mut headers, now);
            assert_eq!(Vec::from_iter(overdue_in(&headers)).join(" "), expected, "{seconds}");
        }
    }
}
