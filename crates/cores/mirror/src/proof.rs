//! When a mirror's topics may move.
//!
//! Partitions are read one after the other. But ends only grow, so if two observations agree, there was a moment between them at which
//! every partition had that end and no open transaction. The topics move if the copy is exactly that state. The last observation is made
//! after the logs here were closed to appends, and the controller checks that nothing has changed since.

use std::{cmp::Ordering, collections::BTreeMap, time::Duration};

use semel_metadata::{
    ClusterImage,
    mirror::{Phase, Position, Progress},
};
use semel_model::{LeaderEpoch, Offset, TopicPartition};

use crate::{
    Report,
    catalog::{some_of, warning},
    fault::SOURCE_WRITTEN,
};

/// A partition in the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceEnd {
    /// The last stable offset.
    pub stable: Offset,
    /// The high watermark.
    pub replicated: Offset,
    /// The end of the leader's log. Under its minimum of in-sync replicas, it still acknowledges records with `acks=1`.
    pub end: Offset,
    /// Of the leader that said so.
    pub leader_epoch: LeaderEpoch,
}

/// One look at both clusters, by this cluster's partitions.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// Of the source's leaders that answered.
    pub source: BTreeMap<TopicPartition, SourceEnd>,
    /// Of this cluster's.
    pub reports: BTreeMap<TopicPartition, Report>,
}

/// Why a partition cannot move yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    NoSourceLeader,
    NoLeader,
    Written,
    SourceUnreplicated,
    OpenTransaction,
    Lag,
    Unreplicated,
    Uncompared,
    Unconfirmed,
}

/// What is in the way, with the partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Obstacles(BTreeMap<Obstacle, Vec<String>>);

impl Obstacles {
    /// Whether the proof needs a new first observation.
    #[must_use]
    pub fn are_final(&self) -> bool {
        self.0.keys().any(|obstacle| *obstacle <= Obstacle::OpenTransaction)
    }

    /// One line for each kind, to follow "waiting for".
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let what = |obstacle| match obstacle {
            Obstacle::NoSourceLeader => "a steady leader in the source",
            Obstacle::NoLeader => "a steady leader in this cluster",
            Obstacle::Written => "writers to stop",
            Obstacle::SourceUnreplicated => "the source to replicate records that it has acknowledged",
            Obstacle::OpenTransaction => "open transactions to end",
            Obstacle::Lag => "the copy to catch up",
            Obstacle::Unreplicated => "replication in this cluster",
            Obstacle::Uncompared => "the comparison to finish",
            Obstacle::Unconfirmed => "a fresh look at the source",
        };
        let shown =
            self.0.iter().filter(|(obstacle, _)| **obstacle != Obstacle::Unconfirmed || !self.are_final());
        shown.map(|(obstacle, partitions)| format!("{}: {}", what(*obstacle), some_of(partitions))).collect()
    }
}

/// The positions at which the mirror `name` may move. `later` was begun `elapsed` after `first` was complete.
pub fn prove(
    image: &ClusterImage,
    name: &str,
    first: &Observation,
    later: &Observation,
    elapsed: Duration,
) -> Result<Vec<Position>, Obstacles> {
    let is_back = image.mirror(name).is_some_and(|mirror| !mirror.phase.precedes_cutover());
    positions(image, name, later, |id, report| {
        let sources = first.source.get(&id).zip(later.source.get(&id));
        let (before, source) = sources
            .filter(|(one, other)| one.leader_epoch == other.leader_epoch)
            .ok_or(Obstacle::NoSourceLeader)?;
        let local = &report.local;
        let ((stable_before, end_before), end) = if is_back {
            let before = first.reports.get(&id).filter(|before| before.leader_epoch == report.leader_epoch);
            let before = &before.ok_or(Obstacle::NoLeader)?.local;
            (
                (before.open.first().map_or(before.log_end, |open| open.first_offset), before.log_end),
                local.log_end,
            )
        } else {
            ((before.stable, before.end), source.end)
        };
        let checks = [
            (end_before == end, Obstacle::Written),
            (is_back || source.replicated == end, Obstacle::SourceUnreplicated),
            (stable_before == end, Obstacle::OpenTransaction),
            (source.stable == end && source.end == end && local.log_end == end, Obstacle::Lag),
            (local.open.is_empty(), Obstacle::OpenTransaction),
            (local.bounds.stable == end, Obstacle::Unreplicated),
            (report.progress.compared == end, Obstacle::Uncompared),
            (report.confirmed_ago.is_some_and(|ago| ago <= elapsed), Obstacle::Unconfirmed),
        ];
        checks.into_iter().try_for_each(|(holds, obstacle)| if holds { Ok(()) } else { Err(obstacle) })
    })
}

/// Given the source's log start offsets: warnings where the two logs begin at different offsets. A mirror never deletes in
/// the source, because a deletion here may be the very mistake that is being rolled back.
///
/// Errors: in a rollback, compacted partitions in which the source has values whose replacements or tombstones it will never get.
pub fn compare_starts(
    image: &ClusterImage,
    observed: &Observation,
    starts: &BTreeMap<TopicPartition, Offset>,
) -> Result<Vec<String>, String> {
    let (mut stale, mut only_there, mut only_here) = (Vec::new(), Vec::new(), Vec::new());
    for (id, report) in &observed.reports {
        let Some((topic, mirrored)) = image.topic(id.topic).zip(image.mirrored(id.topic)) else { continue };
        let (name, own) = (format!("{}-{}", topic.name, id.partition), report.local.bounds.start);
        let source =
            *starts.get(id).ok_or_else(|| format!("the source's log start offset of {name} is unknown"))?;
        let list = match source.cmp(&own) {
            Ordering::Less
                if !mirrored.cut_offsets.is_empty()
                    && mirrored.is_compacted
                    && report.progress.skipped > 0 =>
            {
                &mut stale
            }
            Ordering::Less => &mut only_there,
            Ordering::Greater => &mut only_here,
            Ordering::Equal => continue,
        };
        list.push(format!("{name} below offset {}", source.max(own)));
    }
    if !stale.is_empty() {
        return Err(format!(
            "updates were deleted here before they were copied back, so the source may have outdated values. Delete its records of {}",
            some_of(&stale)
        ));
    }
    let warnings = [
        ("The source still has records that were deleted here", only_there),
        ("The source has deleted records that are still here", only_here),
    ];
    Ok(warnings.iter().filter_map(|(text, list)| warning(text, list)).collect())
}

/// The positions for a forced cutover, which only needs the logs here to be replicated and, if `is_last`, without open transactions.
pub fn force(
    image: &ClusterImage,
    name: &str,
    observed: &Observation,
    is_last: bool,
) -> Result<Vec<Position>, Obstacles> {
    positions(image, name, observed, |_, Report { local, .. }| match local.bounds.end == local.log_end {
        false => Err(Obstacle::Unreplicated),
        true if is_last && !local.open.is_empty() => Err(Obstacle::OpenTransaction),
        true => Ok(()),
    })
}

/// The positions to store for the next leaders: those of the topics that have advanced, or are being compared again.
#[must_use]
pub fn checkpoint(
    image: &ClusterImage,
    name: &str,
    reports: &BTreeMap<TopicPartition, Report>,
) -> Vec<Position> {
    let mut positions = Vec::new();
    for (topic, mirrored) in image.topics_of_mirror(name) {
        let reported = || topic.iter().filter_map(|(id, _)| Some(position(id, reports.get(&id)?, None)));
        let offsets = |progress: Progress| (progress.compared, progress.source_end.map(|(end, _)| end));
        if mirrored.needs_recheck
            || reported()
                .any(|one| offsets(one.progress) != offsets(mirrored.progress_of(one.partition.partition)))
        {
            positions.extend(reported());
        }
    }
    positions
}

/// A partition as the controller stores it.
fn position(partition: TopicPartition, report: &Report, source: Option<&SourceEnd>) -> Position {
    Position {
        partition,
        leader_epoch: report.leader_epoch,
        source_leader_epoch: source.map_or(LeaderEpoch::NONE, |source| source.leader_epoch),
        end: report.local.log_end,
        progress: report.progress,
    }
}

/// The alarm after a cutover, if the source has records that this cluster has not given it.
#[must_use]
pub fn alarm(
    image: &ClusterImage,
    name: &str,
    source: &BTreeMap<TopicPartition, SourceEnd>,
) -> Option<String> {
    let topics: BTreeMap<_, _> =
        image.topics_of_mirror(name).map(|(topic, mirrored)| (topic.id, (topic, mirrored))).collect();
    if image.mirror(name)?.phase != Phase::Promoted {
        // The source is meant to grow, and only a partition's leader can tell whose records those are.
        let reasons =
            topics.values().filter_map(|(topic, mirrored)| Some((topic, mirrored.stopped.as_ref()?)));
        let written = reasons.filter(|(_, reason)| reason.contains(SOURCE_WRITTEN));
        let written: Vec<_> =
            written.map(|(topic, reason)| format!("topic {}, {reason}", topic.name)).collect();
        return (!written.is_empty()).then(|| some_of(written));
    }
    let grown = source.iter().filter_map(|(id, SourceEnd { end, .. })| {
        let (topic, mirrored) = topics.get(&id.topic)?;
        let known = mirrored
            .progress_of(id.partition)
            .source_end
            .map_or(mirrored.cut_of(id.partition), |(end, _)| end);
        (*end > known).then(|| format!("{}-{} from offset {known}", topic.name, id.partition))
    });
    let grown: Vec<_> = grown.collect();
    (!grown.is_empty())
        .then(|| format!("the source has records that were not there at the cutover: {}", some_of(&grown)))
}

fn positions(
    image: &ClusterImage,
    name: &str,
    observed: &Observation,
    check: impl Fn(TopicPartition, &Report) -> Result<(), Obstacle>,
) -> Result<Vec<Position>, Obstacles> {
    let (mut positions, mut obstacles) = (Vec::new(), Obstacles::default());
    for (topic, _) in image.topics_of_mirror(name) {
        for (id, state) in topic.iter() {
            let report = observed.reports.get(&id).filter(|report| report.leader_epoch == state.leader_epoch);
            match report.ok_or(Obstacle::NoLeader).and_then(|report| check(id, report).map(|()| report)) {
                Ok(report) => positions.push(position(id, report, observed.source.get(&id))),
                Err(obstacle) => {
                    let why = report
                        .and_then(|report| report.error.as_ref())
                        .map(|why| format!(" ({why})"))
                        .unwrap_or_default();
                    obstacles
                        .0
                        .entry(obstacle)
                        .or_default()
                        .push(format!("{}-{}{why}", topic.name, id.partition));
                }
            }
        }
    }
    if obstacles.0.is_empty() { Ok(positions) } else { Err(obstacles) }
}
