//! The groups that move with a mirror's topics.
//!
//! A group moves whole, with its offsets on the topics of every mirror of the source. A job that reads another mirror's topic and
//! writes to this one's looks like any other reader of that topic. So every such group that has stopped is taken along. That harms none
//! that stays: a group's owner changes only if it commits in the other cluster.

use std::collections::{BTreeMap, BTreeSet};

use semel_metadata::{ClusterImage, mirror::Phase};

use super::Error;
use crate::catalog::{
    Side,
    groups::{Ends, Groups},
    offsets::Committed,
    owners::{siblings, topics_owned_by},
    some_of, warning,
};

/// Of `later`, the groups to copy, and warnings about the rest. `first` was read before the quiet time.
pub(super) fn select(
    (image, name): (&ClusterImage, &str),
    to: Side,
    (first, mut later): (&Groups, Groups),
    ends: &Ends,
) -> Result<(Groups, Vec<String>), Error> {
    let (mut shared, mut arriving) = (BTreeMap::new(), BTreeSet::new());
    for (sibling, mirror) in siblings(image, name) {
        let copies = match mirror.phase {
            Phase::Copying | Phase::Promoting => to == Side::Here,
            Phase::CopyingBack | Phase::RollingBack => to == Side::Source,
            Phase::Forcing | Phase::Promoted | Phase::RolledBack => false,
        };
        for (topic, mirrored) in image.topics_of_mirror(sibling) {
            let state = match mirror.phase {
                _ if mirrored.stopped.is_some() => "has stopped that topic".to_owned(),
                _ if mirror.is_forced => "was forced, and copies no more".to_owned(),
                _ if mirror.spec.paused => format!("is paused: `semel mirror resume {sibling}`"),
                _ if copies => "is copying".to_owned(),
                Phase::Promoted if to == Side::Source => {
                    format!("is not copying back: `semel mirror copy-back {sibling}`")
                }
                _ => format!("does not copy them, so they will not be {to}"),
            };
            shared.insert(topic.name.as_str(), format!("mirror {sibling} {state}"));
            arriving.extend(copies.then_some(topic.name.as_str()));
        }
    }
    let is_other_wave_here = topics_owned_by(image, Side::Here).len() > image.topics_of_mirror(name).count();
    let (mut whole, mut cut_off) = (Vec::new(), Vec::new());
    let (mut waiting, mut running, mut stranded) = (Vec::new(), Vec::new(), Vec::new());
    later.offsets.retain(|id, offsets| {
        let is_bystander = later.bystanders.contains(id);
        if is_bystander && (offsets.is_empty() || first.offsets.get(id) != Some(offsets)) {
            running.extend(later.active.contains(id).then(|| id.clone()));
            return false;
        }
        let is_beyond = |(partition, at): &(&(String, i32), &Committed)| {
            shared.contains_key(partition.0.as_str())
                && later.copies.get(id).is_none_or(|copies| !copies.contains(*partition))
                && ends.get(*partition).is_none_or(|end| at.offset > *end)
        };
        let beyond: BTreeSet<_> =
            offsets.iter().filter(is_beyond).map(|((topic, _), _)| topic.as_str()).collect();
        if let Some(topic) = beyond.difference(&arriving).next().filter(|_| is_bystander) {
            stranded.push(format!("{id} in {topic}"));
            return false;
        }
        waiting.extend(beyond.first().map(|topic| format!("{id} in {topic} ({})", shared[topic])));
        if !is_bystander && offsets.keys().any(|(topic, _)| shared.contains_key(topic.as_str())) {
            whole.push(id.clone());
        }
        cut_off.extend((to == Side::Source && is_other_wave_here && !is_bystander).then(|| id.clone()));
        true
    });
    if !waiting.is_empty() {
        return Err(Error::waiting_for(format!(
            "other mirrors to copy the records that these groups have read, unless you leave the groups out with `semel mirror alter {name} --groups`: {}",
            some_of(waiting)
        )));
    }
    let uncopied = later.tied().filter(|_| to == Side::Here).filter_map(|id| {
        let is_copied = |topic: &&String| later.offsets[id].keys().any(|(one, _)| one == *topic);
        let mut others = later
            .sums
            .get(id)?
            .keys()
            .filter(|topic| !is_copied(topic) && image.topic_by_name(topic).is_none());
        others.next().map(|topic| format!("{id} in {topic}"))
    });
    let partial = Vec::from_iter(later.unlinked.iter().map(|(id, topic)| format!("{id} in {topic}")));
    let warnings = [
        (
            "These groups read the topics, and get no new records of them if they stay here".to_owned(),
            cut_off,
        ),
        ("These groups are still committing, and are not part of this move".to_owned(), running),
        (
            "These groups also read topics that no mirror copies, so do not delete them at the source"
                .to_owned(),
            uncopied.collect(),
        ),
        (format!("These groups have read records that are not {to}, so do not start them there"), stranded),
        ("These groups move with their offsets on other mirrors' topics too".to_owned(), whole),
        (
            format!(
                "These groups read topics whose mirror was deleted, so if they move, first set those offsets {to}"
            ),
            partial,
        ),
    ];
    Ok((later, warnings.iter().filter_map(|(text, ids)| warning(text, ids)).collect()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use semel_metadata::{
        Record,
        testing::{mirror_of, mirrored_topic, topic_created},
    };
    use semel_model::{MetadataIndex, Offset, TopicId};

    use super::*;

    /// What a rollback makes of a group at `offsets` in another mirror's topic, which ends at 10 in the source.
    fn rollback(other: Phase, is_bystander: bool, offsets: [i64; 2]) -> String {
        let (mut image, id, partition) =
            (ClusterImage::new(), TopicId::from_bytes([7; 16]), ("orders".to_owned(), 0));
        for record in [
            Record::Mirror("m".into(), Some(Arc::new(mirror_of("source", Phase::CopyingBack)))),
            Record::Mirror("other".into(), Some(Arc::new(mirror_of("source", other)))),
            topic_created("orders", id),
            Record::MirroredTopic(id, Arc::new(mirrored_topic("other", other, &[Offset(10)]))),
        ] {
            image.apply(MetadataIndex(1), &record);
        }
        let [first, later] = offsets.map(|offset| {
            let at = Committed { offset: Offset(offset), metadata: String::new() };
            Groups {
                offsets: [("g".into(), [(partition.clone(), at)].into())].into(),
                bystanders: is_bystander.then(|| "g".into()).into_iter().collect(),
                active: vec!["g".into()],
                ..Groups::default()
            }
        });
        match select((&image, "m"), Side::Source, (&first, later), &[(partition, Offset(10))].into()) {
            Ok((groups, warnings)) => format!("{} {}", groups.offsets.len(), warnings.concat()),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_stopped_group_is_taken_along_once_the_other_side_has_what_it_has_read() {
        for (other, is_bystander, offsets, expected) in [
            (Phase::Copying, true, [10, 10], "1 "),
            (Phase::Copying, true, [9, 10], "0 These groups are still committing"),
            (Phase::CopyingBack, true, [11, 11], "waiting for other mirrors"),
            (Phase::Promoted, true, [11, 11], "0 These groups have read records that are not at the source"),
            (Phase::Promoted, false, [11, 11], "mirror other is not copying back"),
            (
                Phase::Copying,
                false,
                [10, 10],
                "1 These groups move with their offsets on other mirrors' topics",
            ),
        ] {
            let outcome = rollback(other, is_bystander, offsets);
            assert!(outcome.contains(expected), "{other:?} {offsets:?}: {outcome}");
        }
    }
}
