//! Comparing the reports of a partition's replicas.
//!
//! A *witness* is a replica in the ISR or the ELR that can say where its log ended, so that every committed record lies before that tip.
//! The log with the highest epoch and end is not always the most complete one: it may hold an uncommitted write of a deposed leader
//! where a witness has a committed record (figure 8 of the Raft paper). So a candidate must contain the witnesses' tip, and all that
//! any replica knows as committed.

use std::cmp::Reverse;

use semel_model::{BrokerId, Completeness, EpochEnd, LeaderEpoch, Offset, TopicPartition};

use super::{LogReport, ReplicaLog};
use crate::{ClusterImage, Partition};

/// Who can lead a partition that has no leader, and at what price.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Assessment {
    /// The most complete replica that is online and has reported.
    pub candidate: Option<BrokerId>,
    /// Whether the controller elects it by itself.
    pub verdict: Verdict,
    /// The replicas without a report that counts: their brokers are down, they are offline, or they are about to report.
    pub awaited: Vec<BrokerId>,
    /// How many offsets a replica has reported as committed and the candidate lacks.
    pub lost_offsets: i64,
    /// Whether more than these may be lost, as no replica that had every committed record can say where its log ended.
    pub may_lose_more: bool,
}

/// Whether a partition's candidate is elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Yes: it has every committed record, even if one replica's files are damaged.
    Safe,
    /// Yes, after the timeout: it has all that the only witness has, which was recovered after a crash.
    Unverified,
    /// Yes, but records may be lost that the topic's durability did not protect, or that restored metadata does not know of.
    Lossy,
    /// Not yet: other replicas are waited for, until `semel.unclean.recovery.timeout.ms` at the latest.
    Waiting,
    /// No: acknowledged records may be lost. It takes a replica that has them, or an unclean election.
    NeedsOperator,
}

/// The assessment of a partition that has no leader; `None` if it has one.
#[must_use]
pub fn assess(image: &ClusterImage, id: TopicPartition) -> Option<Assessment> {
    let state = image.partition(id).filter(|state| state.leader.is_none())?;
    Some(assess_state(image, id, state))
}

/// As [`assess`], with the replicas, ISR and ELR of `state`.
#[must_use]
pub fn assess_state(image: &ClusterImage, id: TopicPartition, state: &Partition) -> Assessment {
    let recovery = image.recovery(id);
    let is_restored = recovery.is_some_and(|recovery| recovery.restored);
    let is_objector = |broker: &BrokerId| recovery.is_some_and(|one| one.objections.contains_key(broker));
    // What was written since an unclean election may be committed, though no checkpoint says so yet.
    let is_written_since = |epoch: &LeaderEpoch| {
        is_restored && image.log_reports(id).any(|(_, one)| one.log.tip().leader_epoch >= *epoch)
    };
    let unclean_epoch =
        recovery.and_then(|one| one.unclean_epoch.max(one.forced_epoch.filter(is_written_since)));
    // An objector in the ELR has every committed record. If it has none since the election, none was committed since.
    let uncommitted_from = recovery.and_then(|recovery| recovery.unverified_epoch).filter(|epoch| {
        image.log_reports(id).any(|(broker, LogReport { log, .. })| {
            let is_witness = state.elr.contains(&broker) && !log.completeness.is_incomplete();
            is_witness && is_objector(&broker) && log.tip().leader_epoch < *epoch
        })
    });
    let replicas: Vec<Reported> = (state.replicas.iter())
        .filter_map(|&broker| {
            let (_, report) = image.log_reports(id).find(|(of, _)| *of == broker)?;
            let is_running =
                image.broker(broker).is_some_and(|one| one.is_alive() && one.epoch == report.broker_epoch);
            let had_all = !is_restored && (state.isr.contains(&broker) || state.elr.contains(&broker));
            let is_overruled =
                !had_all && unclean_epoch.is_some_and(|epoch| report.log.tip().leader_epoch < epoch);
            let is_online = is_running && !image.is_offline(id, broker);
            let log = uncommitted_from.map_or_else(|| report.log.clone(), |epoch| before(&report.log, epoch));
            let report = LogReport { log, ..*report };
            Some(Reported { broker, report, is_online, had_all, is_overruled })
        })
        .collect();
    let online = || replicas.iter().filter(|one| one.is_online);
    let awaited: Vec<BrokerId> =
        state.replicas.iter().copied().filter(|broker| online().all(|one| one.broker != *broker)).collect();
    let awaited = if is_restored { image.awaited_after_restore(id, state, awaited) } else { awaited };

    let witnesses: Vec<(&Reported, EpochEnd)> =
        online().filter_map(|one| Some((one, one.witnessed()?))).collect();
    // A complete witness proves that whatever another has beyond it was not committed. A damaged one may claim offsets that it never had.
    let is_sound = |log: &ReplicaLog| !log.is_damaged && log.completeness != Completeness::Unsynced;
    // An isolated leader's uncommitted tail must not make it the only candidate.
    let is_isolated = |broker: BrokerId| image.is_isolated(broker);
    let proof = witnesses.iter().max_by_key(|(one, tip)| {
        (
            is_sound(&one.report.log),
            one.is_complete(),
            one.is_complete() && !is_isolated(one.broker),
            order(*tip),
        )
    });
    let has_proof = |log: &ReplicaLog| proof.is_none_or(|(_, tip)| contains(log, *tip));
    let lost_by = |log: &ReplicaLog| {
        let claims = replicas.iter().filter(|one| !one.is_overruled);
        // What is left of a lost log may be from a history that an earlier recovery gave up. Its start does not prove that records
        // which others have were deleted.
        let is_remnant = is_restored && log.epochs.is_empty() && log.completeness.is_incomplete();
        let held =
            |other: &ReplicaLog| if is_remnant { other.high_watermark.since(other.epochs_start) } else { 0 };
        claims
            .map(|one| committed_lacking(log, &one.report.log).max(held(&one.report.log)))
            .max()
            .unwrap_or(0)
    };
    let is_proven = proof.is_some_and(|(one, _)| one.is_complete());
    let is_contested = recovery.is_some_and(|recovery| !recovery.objections.is_empty());
    // A restore forgets lossy elections. A log that one has given up may be the longest, but others have committed in later epochs.
    let latest_committed =
        online().filter(|_| is_restored).filter_map(|one| committed_epoch(&one.report.log)).max();
    let best = online().min_by_key(|one| {
        let log = &one.report.log;
        let is_stopping = image.broker(one.broker).is_some_and(|broker| broker.shutting_down);
        // Where the ISR can be believed, it is: an uncommitted tail is not worth a leader from outside it.
        let is_outsider = !one.had_all && (one.is_overruled || is_proven && !is_contested);
        let is_superseded = Some(log.tip().leader_epoch) < latest_committed && lost_by(log) > 0;
        let is_avoided = is_isolated(one.broker) && is_proven && !is_contested;
        let rank =
            (is_superseded, lost_by(log), log.is_damaged, is_avoided, is_outsider, Reverse(order(log.tip())));
        (
            !has_proof(log),
            rank,
            is_stopping || is_isolated(one.broker),
            log.completeness.is_incomplete(),
            !one.had_all,
        )
    });
    let Some(best) = best else {
        let verdict = if replicas.is_empty() { Verdict::Waiting } else { Verdict::NeedsOperator };
        return Assessment { candidate: None, verdict, awaited, lost_offsets: 0, may_lose_more: true };
    };

    // Nobody may be able to copy an isolated replica's tail. So a witness that has crashed leads as it would if that replica were down.
    let connected =
        witnesses.iter().filter(|(one, _)| !is_isolated(one.broker)).max_by_key(|(_, tip)| order(*tip));
    if let Some((Reported { broker, report: LogReport { log, has_timed_out, .. }, .. }, _)) = connected
        && is_isolated(best.broker)
        && !is_contested
        && log.completeness == Completeness::Unverified
        && !log.is_damaged
        && lost_by(log) == 0
    {
        let verdict = if *has_timed_out { Verdict::Unverified } else { Verdict::Waiting };
        return Assessment {
            candidate: Some(*broker),
            verdict,
            awaited,
            lost_offsets: 0,
            may_lose_more: false,
        };
    }

    let log = &best.report.log;
    let (lost_offsets, has_all_reports) = (lost_by(log), awaited.is_empty());
    let has_timed_out = proof.map_or(best, |(one, _)| one).report.has_timed_out;
    let has_waited = has_all_reports || has_timed_out;
    let is_about_to_report = |broker: &BrokerId| image.is_online(id, *broker);
    let is_unsynced = |one: &&Reported| one.report.log.completeness == Completeness::Unsynced;
    let intact = witnesses.iter().filter(|(one, _)| !is_unsynced(one)).count();
    let is_connected_witness = |broker: &BrokerId| {
        is_about_to_report(broker)
            && !is_isolated(*broker)
            && (state.isr.contains(broker) || state.elr.contains(broker))
    };
    let verdict = if is_isolated(best.broker) && !has_timed_out && awaited.iter().any(is_connected_witness) {
        Verdict::Waiting
    } else if proof.is_none() || !has_proof(log) {
        let is_intact = has_all_reports && lost_offsets == 0 && !log.completeness.is_incomplete();
        if is_restored && is_intact {
            Verdict::Lossy
        } else if !has_timed_out && awaited.iter().any(is_about_to_report) {
            Verdict::Waiting
        } else {
            Verdict::NeedsOperator
        }
    } else if !has_waited
        && (log.is_damaged || awaited.iter().any(|one| is_objector(one) && is_about_to_report(one)))
    {
        Verdict::Waiting
    } else if log.is_damaged && log.completeness != Completeness::Complete && !has_all_reports {
        // No snapshot tells it the producers and markers of the damaged batches, and as the leader it would never learn them.
        Verdict::NeedsOperator
    } else if is_proven {
        // A replica that knows more as committed keeps it, and objects.
        Verdict::Safe
    } else if intact == 0 {
        if has_waited { Verdict::Lossy } else { Verdict::Waiting }
    } else if lost_offsets > 0 {
        Verdict::NeedsOperator
    } else if intact > 1 || has_all_reports {
        Verdict::Safe
    } else if has_timed_out {
        Verdict::Unverified
    } else {
        Verdict::Waiting
    };
    let beyond_tip =
        proof.filter(|_| !has_proof(log)).map_or(0, |(_, tip)| tip.end_offset.since(log.log_end_offset()));
    Assessment {
        candidate: Some(best.broker),
        verdict,
        awaited,
        lost_offsets: lost_offsets.max(beyond_tip),
        may_lose_more: intact == 0 && !(is_restored && has_all_reports),
    }
}

/// A replica that has reported.
struct Reported {
    broker: BrokerId,
    report: LogReport,
    is_online: bool,
    /// It is in the ISR or the ELR.
    had_all: bool,
    /// Its log is from before an unclean election, so what it knows as committed may have been given up.
    is_overruled: bool,
}

impl Reported {
    /// The tip before which every committed record lies, if it is a witness.
    fn witnessed(&self) -> Option<EpochEnd> {
        match self.report.log.completeness {
            _ if !self.had_all => None,
            Completeness::Incomplete { tip, .. } => tip,
            Completeness::Complete | Completeness::Unverified | Completeness::Unsynced => {
                Some(self.report.log.tip())
            }
        }
    }

    fn is_complete(&self) -> bool {
        self.report.log.completeness == Completeness::Complete
    }
}

/// A log without the records from `epoch` on, unless it knows some of them as committed.
fn before(log: &ReplicaLog, epoch: LeaderEpoch) -> ReplicaLog {
    let epochs = log.epochs.iter().copied().filter(|one| one.leader_epoch < epoch).collect();
    let shorter = ReplicaLog { epochs, ..log.clone() };
    if log.high_watermark <= shorter.log_end_offset() { shorter } else { log.clone() }
}

/// The leader epoch of the last record that a log knows as committed.
fn committed_epoch(log: &ReplicaLog) -> Option<LeaderEpoch> {
    let last = log.epochs.iter().find(|one| one.end_offset >= log.high_watermark)?;
    (log.high_watermark > log.epochs_start).then_some(last.leader_epoch)
}

fn order(tip: EpochEnd) -> (LeaderEpoch, Offset) {
    (tip.leader_epoch, tip.end_offset)
}

/// Whether `log` has, or has deleted, all of a log with this tip. A leader epoch has one writer, so two logs that share a record of it
/// are the same up to there.
fn contains(log: &ReplicaLog, tip: EpochEnd) -> bool {
    let has_epoch = |own: &EpochEnd| own.leader_epoch == tip.leader_epoch && own.end_offset >= tip.end_offset;
    tip.end_offset <= log.epochs_start
        || log.epochs.iter().any(has_epoch)
        || tip.leader_epoch == LeaderEpoch::NONE && tip.end_offset <= log.log_end_offset()
}

/// How many of the offsets that `other` knows as committed `log` lacks, or has other records at.
fn committed_lacking(log: &ReplicaLog, other: &ReplicaLog) -> i64 {
    let in_both = log.epochs.iter().rev().find_map(|own| {
        let theirs = other.epochs.iter().find(|theirs| theirs.leader_epoch == own.leader_epoch)?;
        Some(own.end_offset.min(theirs.end_offset))
    });
    let shorter_end = log.log_end_offset().min(other.log_end_offset());
    // Before the epochs that both have reported, nothing says that they differ.
    let same_until = in_both.unwrap_or(log.epochs_start.max(other.epochs_start).min(shorter_end));
    let committed = match other.completeness {
        Completeness::Incomplete { high_watermark, .. } => high_watermark.max(other.high_watermark),
        Completeness::Complete | Completeness::Unverified | Completeness::Unsynced => other.high_watermark,
    };
    // The epochs of records that it has lost are unknown to it, but its tip is not.
    if let Completeness::Incomplete { tip: Some(tip), .. } = other.completeness
        && tip.leader_epoch != LeaderEpoch::NONE
        && committed <= tip.end_offset
        && contains(log, tip)
    {
        return 0;
    }
    let vouched =
        if other.completeness.is_incomplete() { other.high_watermark } else { other.log_end_offset() };
    let has_until =
        if same_until >= vouched.min(other.log_end_offset()) { log.log_end_offset() } else { same_until };
    committed.since(has_until).max(0)
}
