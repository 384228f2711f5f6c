//! What a broker has to report of its logs: see [`semel_metadata::recovery`].

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_metadata::{
    ClusterImage, Partition,
    recovery::{LogReport, Objection, ReplicaLog},
};
use semel_model::{BrokerEpoch, BrokerId, LeaderEpoch, TopicPartition};

/// The most reports in one request.
const REPORTS_MAX: usize = 2000;
/// How long a follower that has asked for an election is waited for at least.
const OBJECTOR_TIMEOUT: Duration = Duration::from_secs(5);

/// One broker's logs of partitions without a leader, its refusals to truncate, and its damaged logs. Times are monotonic.
#[derive(Clone, Debug, Default)]
pub struct LogReporter {
    /// With the leader epoch, and since when.
    logs: BTreeMap<TopicPartition, (LeaderEpoch, ReplicaLog, Duration)>,
    objections: BTreeMap<TopicPartition, (LeaderEpoch, Objection)>,
    /// `None` until the logs have been looked at.
    damaged: Option<BTreeSet<TopicPartition>>,
    /// The logs that a reassignment waits for, and whether each was found intact.
    scrubs: BTreeMap<TopicPartition, bool>,
}

/// What the metadata lacks of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DueReports {
    /// Of partitions without a leader.
    pub logs: Vec<(TopicPartition, LogReport)>,
    /// Each with the epoch of the leader that was refused.
    pub objections: Vec<(TopicPartition, LeaderEpoch, Objection)>,
    /// The logs that have damaged batches (`true`), or no longer have any.
    pub damage: Vec<(TopicPartition, bool)>,
    /// The logs that were scrubbed for a reassignment, and found intact.
    pub scrubbed: Vec<TopicPartition>,
}

impl LogReporter {
    /// Notes a replica's log after a change of its role; `None` if its partition has a leader.
    pub fn note(
        &mut self,
        id: TopicPartition,
        leader_epoch: LeaderEpoch,
        log: Option<ReplicaLog>,
        now: Duration,
    ) {
        let earlier = self.logs.remove(&id).filter(|(epoch, ..)| *epoch == leader_epoch);
        if let Some(log) = log {
            self.logs.insert(id, (leader_epoch, log, earlier.map_or(now, |(.., since)| since)));
        }
        if self.objections.get(&id).is_some_and(|(epoch, _)| *epoch != leader_epoch) {
            self.objections.remove(&id);
        }
    }

    /// Forgets a replica that is no longer open.
    pub fn forget(&mut self, id: TopicPartition) {
        self.logs.remove(&id);
        self.objections.remove(&id);
        self.scrubs.remove(&id);
    }

    /// Notes a partition's new state. Returns whether broker `me` has to scrub its log, as a reassignment leaves it alone.
    pub fn await_scrub(&mut self, id: TopicPartition, me: BrokerId, state: &Partition) -> bool {
        let is_due = state.sole_survivor() == Some(me) && state.isr.contains(&me);
        if !is_due {
            self.scrubs.remove(&id);
        }
        is_due && !*self.scrubs.entry(id).or_default()
    }

    /// The logs that are still to be scrubbed.
    #[must_use]
    pub fn unscrubbed(&self) -> Vec<TopicPartition> {
        self.scrubs.iter().filter(|(_, is_intact)| !**is_intact).map(|(id, _)| *id).collect()
    }

    /// Notes that a log was scrubbed whole, and is intact.
    pub fn scrubbed(&mut self, id: TopicPartition) {
        self.scrubs.entry(id).and_modify(|is_intact| *is_intact = true);
    }

    /// Notes a refusal to truncate for the leader of `leader_epoch`. Returns whether it is new.
    pub fn object(&mut self, id: TopicPartition, leader_epoch: LeaderEpoch, objection: Objection) -> bool {
        self.objections.insert(id, (leader_epoch, objection)).is_none_or(|(epoch, _)| epoch != leader_epoch)
    }

    /// Notes which logs have damaged batches now. Returns whether that is new.
    pub fn set_damaged(&mut self, damaged: BTreeSet<TopicPartition>) -> bool {
        self.damaged.replace(damaged) != self.damaged
    }

    /// What broker `me` has to send; `None` if nothing, or not by this image.
    #[must_use]
    pub fn due(
        &self,
        (me, broker_epoch): (BrokerId, BrokerEpoch),
        image: &ClusterImage,
        now: Duration,
        timeout: Duration,
    ) -> Option<DueReports> {
        if !image.has_registration(me, broker_epoch) {
            return None;
        }
        let is_current = |id, epoch| image.partition(id).is_some_and(|state| state.leader_epoch == epoch);
        let logs = self.logs.iter().filter_map(|(&id, &(leader_epoch, ref log, since))| {
            let is_contested = image.recovery(id).is_some_and(|recovery| !recovery.objections.is_empty());
            let timeout = if is_contested { timeout.max(OBJECTOR_TIMEOUT) } else { timeout };
            let has_timed_out = now.saturating_sub(since) >= timeout;
            let report = LogReport { broker_epoch, leader_epoch, log: log.clone(), has_timed_out };
            let is_due = is_current(id, leader_epoch)
                && is_wanted(id, log, image)
                && stored(id, me, image) != Some(&report);
            is_due.then_some((id, report))
        });
        let objections = self.objections.iter().filter_map(|(&id, &(leader_epoch, objection))| {
            let is_known = image.recovery(id).is_some_and(|recovery| recovery.objections.contains_key(&me));
            // A broker that is still fenced could not win the election that it asks for.
            (is_current(id, leader_epoch) && !is_known && image.is_alive(me)).then_some((
                id,
                leader_epoch,
                objection,
            ))
        });
        let damage = self.damaged.iter().flat_map(|damaged| {
            let is_mine = move |id: &TopicPartition| {
                image.partition(*id).is_some_and(|state| state.replicas.contains(&me))
            };
            let known = damaged.iter().copied().chain(image.recoveries().map(|(id, _)| id));
            known
                .map(|id| (id, damaged.contains(&id)))
                .filter(move |(id, now)| image.is_damaged(*id, me) != *now && is_mine(id))
        });
        let scrubbed =
            self.scrubs.iter().filter(|(id, is_intact)| **is_intact && image.is_scrub_due(**id, me));
        let due = DueReports {
            scrubbed: scrubbed.map(|(id, _)| *id).take(REPORTS_MAX).collect(),
            damage: damage.take(REPORTS_MAX).collect(),
            logs: logs.take(REPORTS_MAX).collect(),
            objections: objections.take(REPORTS_MAX).collect(),
        };
        (due != DueReports::default()).then_some(due)
    }

    /// Whether a replica that is listed as offline stays so, because it could be elected on a report that is missing or outdated.
    #[must_use]
    pub fn is_unreported(
        &self,
        id: TopicPartition,
        (me, broker_epoch): (BrokerId, BrokerEpoch),
        image: &ClusterImage,
    ) -> bool {
        let Some(state) = image.partition(id).filter(|state| state.leader.is_none()) else {
            return false;
        };
        self.logs.get(&id).is_none_or(|(leader_epoch, log, _)| {
            let is_stored = |report: &LogReport| report.broker_epoch == broker_epoch && report.log == *log;
            *leader_epoch != state.leader_epoch
                || is_wanted(id, log, image) && !stored(id, me, image).is_some_and(is_stored)
        })
    }

    /// Whether a replica of a partition without a leader has lost records.
    #[must_use]
    pub fn is_incomplete(&self, id: TopicPartition) -> bool {
        self.logs.get(&id).is_some_and(|(_, log, _)| log.completeness.is_incomplete())
    }
}

fn is_wanted(id: TopicPartition, log: &ReplicaLog, image: &ClusterImage) -> bool {
    log.completeness.is_incomplete()
        || image.partition(id).is_some_and(|state| image.elects_by_reports(id, state))
}

fn stored(id: TopicPartition, me: BrokerId, image: &ClusterImage) -> Option<&LogReport> {
    image.log_reports(id).find_map(|(broker, report)| (broker == me).then_some(report))
}
