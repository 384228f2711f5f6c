//! Finds records that are damaged or missing in Kafka's logs, by comparing the segments with the checkpoints and indexes beside them.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use anyhow::Result;
use semel_env::RealDisk;
use semel_log::survey::{Extent, KafkaCheckpoints, Survey};
use semel_metadata::{
    ClusterImage, CoordinatorKind,
    config::{StaticConfigs, resolve_topic},
};
use semel_model::{BrokerId, Offset};

use crate::import::{
    plan::{Plan, some_of},
    source::Source,
};

/// Warns if `--logs-only` may lack one of a broker's log directories, whose replicas would start empty and could become leaders.
///
/// This is a note and not a loss, because a broker's copy of the metadata can be outdated.
pub(crate) fn directory(source: &Source) -> Option<String> {
    const ADVICE: &str = "import all of the broker's log.dirs before you start it, or the missing replicas start empty and can become leaders";
    // An earlier run has renamed the metadata of the directories that it converted.
    if !source.broker_dirs().all(|dir| dir.is_kafkas) {
        return None;
    }
    let Some(kraft) = &source.kraft else {
        return Some(format!(
            "none of these directories has Kafka's metadata, so a missing log directory cannot be detected; {ADVICE}"
        ));
    };
    let found: BTreeSet<_> =
        source.replicas.iter().map(|one| (one.broker, one.at.topic_id, one.at.name.partition.0)).collect();
    let brokers = source.brokers();
    let mut absent = Vec::new();
    for (id, (name, partitions)) in &kraft.metadata.topics {
        for (index, partition) in partitions {
            let lacks = |broker: &BrokerId| {
                partition.isr.contains(&broker.get()) && !found.contains(&(*broker, Some(*id), *index))
            };
            absent.extend(brokers.iter().any(lacks).then(|| format!("{name}-{index}")));
        }
    }
    some_of(absent).map(|logs| {
        format!("these in-sync replicas were not found (is a log directory missing?): {logs}; {ADVICE}")
    })
}

/// Adds a loss or a repair to the plan for each disagreement.
pub(crate) fn check(source: &Source, plan: &mut Plan) -> Result<()> {
    let image = &plan.image();
    let dirs = source.broker_dirs().filter(|dir| dir.is_kafkas);
    let dirs: Vec<_> = dirs.map(|dir| (dir, KafkaCheckpoints::read(&RealDisk, &dir.path))).collect();
    let mut longest = BTreeMap::new();
    for replica in &source.replicas {
        let end = longest.entry((&replica.at.name, replica.at.topic_id)).or_insert(Offset::ZERO);
        *end = replica.tail.tip.end_offset.max(*end);
    }
    for (dir, checkpoints) in &dirs {
        plan.losses.extend(unknown_starts(dir, checkpoints));
        for log in &dir.partitions {
            let mut report = |what: String| plan.losses.push(format!("{}: {what}", log.path.display()));
            let mut extent = Extent::of(&RealDisk, &log.path, dir.is_clean)?;
            if let Some(offset) = extent.damaged_at {
                report(format!(
                    "damaged batches near offset {offset}: records may be lost, and read_committed consumers may receive aborted ones"
                ));
                continue;
            }
            if extent.repairs.kinds().next().is_some() {
                plan.repairs.insert(log.path.clone(), std::mem::take(&mut extent.repairs));
            }
            let end = extent.segments.last().map_or(Offset::ZERO, |last| last.end);
            let start = checkpoints.starts.get(&log.name).copied();
            if let Some(start) = start.filter(|start| *start > end) {
                report(format!(
                    "log-start-offset-checkpoint has offset {start}, but the log ends at {end}, so all its records will be \
                     deleted; to keep them, correct that file"
                ));
            }

            // A follower copies the gaps of its leader, so the cleaner of any replica can explain them.
            let cleaned = dirs.iter().filter_map(|(_, other)| other.cleaned.get(&log.name).copied()).max();
            let is_compacted = is_compacted(image, log.name.topic.as_str());
            let holes = extent.segments.windows(2).map(|pair| pair[0].end..pair[1].start).filter(|gap| {
                let is_explained =
                    is_compacted || cleaned >= Some(gap.end) || extent.sparse_until >= Some(gap.start);
                !gap.is_empty() && (!is_explained || extent.orphans.range(gap.clone()).next().is_some())
            });
            for gap in missing_head(&extent, start, dir.is_clean).into_iter().chain(holes) {
                let from = gap.start.max(start.unwrap_or(Offset::ZERO));
                if from < gap.end {
                    report(format!(
                        "offsets {from} to {} are missing: a segment was removed or damaged",
                        gap.end.plus(-1)
                    ));
                }
            }

            let is_uncompacted = !is_compacted && image.topic_by_name(log.name.topic.as_str()).is_some();
            let recovery_point = checkpoints.recovery_points.get(&log.name).copied();
            if let Some(gap) =
                extent.lone_gap.as_ref().filter(|gap| is_uncompacted && cleaned < Some(gap.end))
            {
                report(format!(
                    "the log is not compacted, but skips from offset {} to {}: records are missing or have wrong offsets",
                    gap.start, gap.end
                ));
            } else if let Some(point) = recovery_point
                .filter(|point| dir.is_clean && *point < end && extent.last_snapshot == recovery_point)
            {
                report(format!(
                    "the log ends at offset {end}, but ended at {point} when Kafka shut down: records may have wrong offsets"
                ));
            }

            // Kafka relies on the other replicas for what a crashed broker had not flushed.
            let available = if dir.is_clean { end } else { longest[&(&log.name, log.topic_id)] };
            let evidence = [
                (extent.orphans.last().copied().filter(|_| dir.is_clean), "an index"),
                (extent.last_snapshot.filter(|_| dir.is_clean), "a producer snapshot"),
                (dir.high_watermarks.get(&log.name).copied(), "its high watermark"),
                (extent.aborted_until.filter(|_| !dir.is_clean), "the end of an aborted transaction"),
                (recovery_point, "its recovery point"),
            ];
            if let Some((Some(offset), what)) = evidence.into_iter().max_by_key(|(offset, _)| *offset)
                && offset > available
            {
                report(format!(
                    "the log ends at offset {end}, but {what} is at {offset}: the last records are missing"
                ));
            } else if end == available && extent.orphans.last() >= Some(&end) {
                report(format!(
                    "the log ends at offset {end}, and a later segment is missing: only its indexes remain"
                ));
            }
        }
    }
    Ok(())
}

/// A clean shutdown writes both checkpoints from the same logs, so a name that only the start offsets have is damaged.
fn unknown_starts(dir: &Survey, checkpoints: &KafkaCheckpoints) -> Option<String> {
    let names = some_of(checkpoints.starts.keys().filter(|name| {
        dir.is_clean
            && !checkpoints.recovery_points.contains_key(*name)
            && dir.partitions.iter().all(|log| log.name != **name)
    }))?;
    Some(format!(
        "{}: log-start-offset-checkpoint lists unknown partitions, so deleted records may become readable again: {names}",
        dir.path.display()
    ))
}

/// From where the log should start to its first segment. After a crash, the checkpoints may be older than the last deletion by retention.
fn missing_head(extent: &Extent, start: Option<Offset>, is_clean: bool) -> Option<Range<Offset>> {
    let recorded = start.max(extent.first_epoch_start);
    let orphan = extent.orphans.first().copied();
    let from = if is_clean { recorded.or(orphan) } else { orphan.and(recorded.max(orphan)) };
    Some(from?..extent.segments.first()?.start)
}

fn is_compacted(image: &ClusterImage, topic: &str) -> bool {
    let statics = StaticConfigs::new();
    let settings = resolve_topic(image, BrokerId::NONE, &statics, image.topic_configs(topic));
    CoordinatorKind::of_topic(topic).is_some()
        || settings.list("cleanup.policy").any(|policy| policy == "compact")
}
