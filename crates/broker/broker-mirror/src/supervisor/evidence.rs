//! The evidence of a move, and its warnings.

use semel_metadata::ClusterImage;
use semel_mirror::{catalog::warning, proof::Observation};
use semel_model::{Offset, Timestamp, TopicPartition};
use semel_proto::mirror_v1::{Evidence, evidence::Topic};

/// The evidence is stored in the metadata.
const LISTED_MAX: usize = 1_000;

fn source_end(observed: &Observation, id: TopicPartition) -> Option<Offset> {
    observed
        .source
        .get(&id)
        .map(|source| source.end)
        .or_else(|| Some(observed.reports.get(&id)?.progress.source_end?.0))
}

pub(super) fn of(image: &ClusterImage, name: &str, observed: &Observation) -> Evidence {
    let rollback = image.mirror(name).is_some_and(|mirror| !mirror.phase.precedes_cutover());
    let (mut topics, mut skipped) = (Vec::new(), Vec::new());
    for (topic, mirrored) in image.topics_of_mirror(name) {
        let mut row =
            Topic { name: topic.name.to_string(), compacted: mirrored.is_compacted, ..Default::default() };
        for (id, report) in topic.iter().filter_map(|(id, _)| observed.reports.get_key_value(&id)) {
            let start = report.local.bounds.start.max(mirrored.cut_of(id.partition));
            row.start_offsets.push(start.0);
            row.compared_offsets.push(report.progress.compared.max(start).0);
            row.end_offsets.push(report.local.log_end.0);
            row.source_end_offsets.push(source_end(observed, *id).map_or(-1, |end| end.0));
            if report.progress.skipped > 0 {
                skipped.push(format!("{} in {}-{}", report.progress.skipped, topic.name, id.partition));
            }
        }
        topics.push(row);
    }
    topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    let is_left_out = |topic: &&semel_metadata::Topic| {
        image.mirrored(topic.id).is_some_and(|mirrored| mirrored.mirror.as_deref() == Some(name))
            && topics.iter().all(|row| row.name != topic.name.as_str())
    };
    let deleted: Vec<_> = image
        .trash()
        .map(|trashed| &trashed.topic)
        .filter(is_left_out)
        .map(|topic| topic.name.to_string())
        .collect();
    let warnings = [
        warning("Offsets were deleted before they could be copied, so neither cluster has them", &skipped),
        warning("These topics were deleted here, and are left out", &deleted),
    ];
    let warnings = warnings.into_iter().flatten().collect();
    Evidence { rollback, topics, warnings, ..Default::default() }
}

/// `active` are the groups with members in the cluster that is left, and `unmirrored` the topics here that match the mirror's pattern.
pub(super) fn left_behind(
    active: &[String],
    unmirrored: &[String],
    is_rollback: bool,
) -> impl Iterator<Item = String> + use<> {
    let members = match is_rollback {
        true => {
            "These groups still have members in this cluster, and what they commit here from now on is not copied"
        }
        false => {
            "These groups still have members in the source. Stop those, and wait a few seconds, before you start them here"
        }
    };
    let topics = warning("These topics were created here, and are not copied back", unmirrored)
        .filter(|_| is_rollback);
    warning(members, active).into_iter().chain(topics)
}

/// For a forced cutover.
pub(super) fn may_be_missing(
    image: &ClusterImage,
    name: &str,
    observed: &Observation,
    now: Timestamp,
) -> Vec<String> {
    let (mut listed, mut uncompared, mut unseen, mut seen_at) = (Vec::new(), Vec::new(), Vec::new(), now);
    for (topic, mirrored) in image.topics_of_mirror(name) {
        listed.extend(mirrored.stopped.iter().map(|why| format!("Topic {} was stopped: {why}", topic.name)));
        for (id, report) in topic.iter().filter_map(|(id, _)| observed.reports.get_key_value(&id)) {
            let (partition, end) = (format!("{}-{}", topic.name, id.partition), report.local.log_end);
            match source_end(observed, *id) {
                Some(source) if source > end => {
                    listed.push(format!("{partition}: offsets {end} to {} are missing.", source.plus(-1)))
                }
                Some(_) => {}
                None => unseen.push(partition.clone()),
            }
            listed.extend(report.local.open.iter().map(|open| {
                format!(
                    "{partition}: the open transaction of producer {} from offset {} is aborted. It may have committed in the source, and in \
                     other partitions here.",
                    open.producer_id, open.first_offset
                )
            }));
            if let Some((_, at)) = report.progress.source_end.filter(|_| !observed.source.contains_key(id)) {
                seen_at = seen_at.min(at);
            }
            uncompared.extend((report.progress.compared < report.local.bounds.stable).then_some(partition));
        }
    }
    let first = match observed.source.len() >= observed.reports.len() {
        true => "The source is still running. Whatever is written to it from now on is missing.".to_owned(),
        false => format!(
            "Whatever the source received in the {} s before this cutover may be missing.",
            now.since(seen_at).0 / 1000 + 1
        ),
    };
    let unlisted = listed.split_off(listed.len().min(LISTED_MAX));
    let last = "Partitions and group offsets were copied independently, so the last transactions may be incomplete, and consumers may read \
                records again or have passed records whose results are missing.";
    let rest = [
        warning("There are more", &unlisted),
        warning("The source's end is unknown for", &unseen),
        warning("The comparison is incomplete for", &uncompared),
        Some(last.to_owned()),
    ];
    [first].into_iter().chain(listed).chain(rest.into_iter().flatten()).collect()
}
