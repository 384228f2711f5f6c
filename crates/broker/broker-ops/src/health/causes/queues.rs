//! Work queues that need an operator. Failed and dead jobs are the application's business, and no cause.

use super::{Diagnosis, span};
use crate::health::{
    kind::{self, Kind},
    queues::{OVERDUE, trouble_of},
    sample::LISTED_MAX,
};

/// How long a loss is reported, in milliseconds. Nothing can repair it, so it must end by itself.
const LOSS_REPORTED_MS: i64 = 24 * 3_600_000;

impl Diagnosis<'_> {
    pub(super) fn queues(&mut self) {
        let facts = self.facts;
        let statuses = || facts.queues.iter().filter_map(|one| Some((&one.name, one.status.as_ref()?)));
        let overdue = facts.queues.iter().filter(|one| facts.overdue_queues.contains(&one.name));
        let unserved = overdue.filter_map(|one| {
            let (broker, seconds, why) = (one.broker_id, OVERDUE.as_secs(), trouble_of(one)?);
            let message = if one.error.is_some() {
                format!("broker {broker} has not served it for over {seconds} s, so workers get no jobs: {why}")
            } else {
                format!("broker {broker} has not read all its partitions for over {seconds} s, so their records wait: {why}")
            };
            Some((&one.name, message))
        });
        self.add_for_queues(kind::QUEUE_NOT_SERVED, unserved);
        let full = statuses().filter(|(_, status)| !status.full.is_empty());
        let full = full.map(|(name, status)| (name, format!("it takes no new records: {}", status.full)));
        self.add_for_queues(kind::QUEUE_FULL, full);
        let lost = statuses().filter_map(|(name, status)| {
            let ago = facts.now.get().saturating_sub(status.lost_at_ms);
            (status.lost_at_ms > 0 && ago < LOSS_REPORTED_MS).then(|| {
                let (lost, ago) = (status.lost, span(ago.try_into().unwrap_or(0)));
                (
                    name,
                    format!(
                        "records were deleted before it read them: {lost} in all, most recently {ago} ago"
                    ),
                )
            })
        });
        self.add_for_queues(kind::QUEUE_RECORDS_LOST, lost);
    }

    fn add_for_queues<'a>(&mut self, kind: Kind, found: impl Iterator<Item = (&'a String, String)>) {
        for (name, message) in found.take(LISTED_MAX) {
            let mut cause = super::cause(kind, format!("queue {name}"), message, None);
            cause.remedy = cause.remedy.replace("NAME", name);
            self.causes.push(cause);
        }
    }
}
