//! What a topology needs of the cluster: how many partitions its internal topics must have, and how many tasks there are.
//!
//! The rules are those of Kafka Streams' own assignor, so that an application finds its topics fit when it changes protocols.

use std::{
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    sync::Arc,
};

use semel_kafka_wire::messages::streams_group_heartbeat::{Subtopology, TopicInfo};
use semel_metadata::ClusterImage;
use semel_model::{MetadataIndex, TopicName};

use super::{Task, Topology, heartbeat::Status, tasks_of};
use crate::{error::Error, ids::fingerprint};

/// A topology in a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Of the metadata that it was worked out from.
    pub(super) index: MetadataIndex,
    /// How many partitions each topic has, or must have. Internal ones lack until all sources are there and fit.
    pub partitions: BTreeMap<Arc<str>, i32>,
    /// Why there are no tasks yet.
    pub trouble: Option<(Status, String)>,
}

type Trouble = (Status, String);

impl Layout {
    /// Of a topology that has passed [`check`].
    pub(super) fn of(topology: &Topology, image: &ClusterImage) -> Self {
        let mut layout = Self { index: image.index(), partitions: BTreeMap::new(), trouble: None };
        layout.trouble = layout.work_out(topology, image).err();
        layout
    }

    fn work_out(&mut self, topology: &Topology, image: &ClusterImage) -> Result<(), Trouble> {
        let parts = &topology.subtopologies;
        let count = |name: &str| image.topic_by_name(name).map(|topic| topic.partition_count());
        let sources: BTreeSet<&str> =
            parts.iter().flat_map(|part| &part.source_topics).map(|name| &**name).collect();
        all_there(Status::MissingSourceTopics, "Source", sources.iter().copied(), count)?;
        let mut counts = sources.iter().filter_map(|name| Some((*name, count(name)?))).collect();
        derive_repartitions(parts, &mut counts);
        for part in parts {
            copartition(part, &mut counts)?;
        }
        for part in parts {
            let tasks = inputs(part).filter_map(|name| counts.get(name)).max().copied().unwrap_or(0);
            for topic in part.state_changelog_topics.iter().filter(|topic| !sources.contains(&*topic.name)) {
                counts.entry(&topic.name).and_modify(|count| *count = tasks.max(*count)).or_insert(tasks);
            }
        }
        self.partitions = counts.iter().map(|(name, count)| (Arc::from(*name), *count)).collect();
        for (name, needed) in &counts {
            if let Some(has) = count(name).filter(|has| has != needed) {
                let why = format!("Internal topic {name} has {has} partitions and must have {needed}.");
                return Err((Status::IncorrectlyPartitionedTopics, why));
            }
        }
        all_there(Status::MissingInternalTopics, "Internal", counts.keys().copied(), count)
    }

    /// All tasks, each with whether it has state; none while there is trouble.
    pub(super) fn tasks(&self, topology: &Topology) -> BTreeMap<Task, bool> {
        let parts = topology.subtopologies.iter().filter(|_| self.trouble.is_none());
        let of_part = |part: &Subtopology| {
            let count = inputs(part).filter_map(|name| self.partitions.get(name)).max().copied();
            let has_state = !part.state_changelog_topics.is_empty();
            tasks_of(&part.subtopology_id, 0..count.unwrap_or(0))
                .map(|task| (task, has_state))
                .collect::<Vec<_>>()
        };
        parts.flat_map(of_part).collect()
    }

    /// The partitions that tasks read, by topic.
    pub(super) fn read_by(&self, topology: &Topology, tasks: &BTreeSet<Task>) -> Vec<(Arc<str>, Vec<i32>)> {
        let mut all = Vec::new();
        for part in &topology.subtopologies {
            for (name, count) in inputs(part).filter_map(|name| self.partitions.get_key_value(name)) {
                let task = |partition| Task { subtopology: (*part.subtopology_id).into(), partition };
                let here = tasks.range(task(i32::MIN)..=task(i32::MAX));
                let partitions: Vec<_> = here.map(|task| task.partition).filter(|at| at < count).collect();
                if !partitions.is_empty() {
                    all.push((name.clone(), partitions));
                }
            }
        }
        all
    }

    /// Differs if the tasks do. Kept in the log: it must not change.
    pub(super) fn hash(&self) -> i64 {
        let topics = self.partitions.iter().filter(|_| self.trouble.is_none());
        fingerprint(topics.flat_map(|(name, count)| name.bytes().chain(count.to_be_bytes())))
    }
}

/// The topics that a subtopology reads.
pub(super) fn inputs(part: &Subtopology) -> impl Iterator<Item = &str> {
    let repartitions = part.repartition_source_topics.iter().map(|topic| &*topic.name);
    part.source_topics.iter().map(|name| &**name).chain(repartitions)
}

/// Refuses what no cluster could run. Errors: `STREAMS_INVALID_TOPOLOGY`; `INVALID_REQUEST` for a pattern.
pub(super) fn check(topology: &Topology) -> Result<(), Error> {
    const SUBTOPOLOGIES_MAX: usize = 10_000;
    const NAMES_MAX: usize = 50_000;
    let invalid = |why: String| Err(Error::StreamsInvalidTopology(why));
    let parts = &topology.subtopologies;
    let names = parts.iter().map(|part| {
        inputs(part).count() + part.repartition_sink_topics.len() + part.state_changelog_topics.len()
    });
    if parts.len() > SUBTOPOLOGIES_MAX || names.sum::<usize>() > NAMES_MAX {
        return invalid(format!(
            "there are more than {SUBTOPOLOGIES_MAX} subtopologies or {NAMES_MAX} topics"
        ));
    }
    // So there are no more tasks than the cluster has partitions.
    let mut read = BTreeSet::new();
    if let Some(name) = parts.iter().flat_map(inputs).find(|name| !read.insert(*name)) {
        return invalid(format!("topic {name} is read twice"));
    }
    let mut ids = BTreeSet::new();
    for part in parts {
        let id = &part.subtopology_id;
        if !ids.insert(id) {
            return invalid(format!("there are two subtopologies {id}"));
        }
        if !part.source_topic_regex.is_empty() {
            let why = "regular expressions for source topics need group.protocol=classic";
            return Err(Error::InvalidRequest(why.into()));
        }
        if inputs(part).next().is_none() {
            return invalid(format!("subtopology {id} reads no topic"));
        }
        let internal = part.state_changelog_topics.iter().chain(&part.repartition_source_topics);
        for name in inputs(part).chain(internal.map(|topic| &*topic.name)) {
            if !TopicName::new(name).is_ok_and(|name| !name.is_internal()) {
                return invalid(format!("{name:?} is not a valid name for an application's topic"));
            }
        }
        if let Some(topic) = part.state_changelog_topics.iter().find(|topic| topic.partitions != 0) {
            return invalid(format!(
                "changelog topic {} must not specify a number of partitions",
                topic.name
            ));
        }
        if let Some(topic) = part.repartition_source_topics.iter().find(|topic| topic.partitions < 0) {
            return invalid(format!("repartition topic {} has a negative number of partitions", topic.name));
        }
        let within =
            |places: &[i16], len| places.iter().all(|at| usize::try_from(*at).is_ok_and(|at| at < len));
        if !part.copartition_groups.iter().all(|group| {
            within(&group.source_topics, part.source_topics.len())
                && within(&group.repartition_source_topics, part.repartition_source_topics.len())
        }) {
            return invalid(format!(
                "a copartition group of subtopology {id} refers to a topic that is not in the subtopology"
            ));
        }
    }
    let mut counts = parts.iter().flat_map(|part| &part.source_topics).map(|name| (&**name, 1)).collect();
    derive_repartitions(parts, &mut counts);
    match parts.iter().flat_map(inputs).find(|name| !counts.contains_key(name)) {
        Some(name) => {
            invalid(format!("cannot determine the number of partitions of repartition topic {name}"))
        }
        None => Ok(()),
    }
}

fn all_there<'a>(
    status: Status,
    kind: &str,
    names: impl Iterator<Item = &'a str>,
    count: impl Fn(&str) -> Option<i32>,
) -> Result<(), Trouble> {
    const NAMED_MAX: usize = 10;
    let missing: Vec<_> = names.filter(|name| count(name).is_none()).take(NAMED_MAX).collect();
    if missing.is_empty() {
        Ok(())
    } else {
        Err((status, format!("{kind} topics {} are missing.", missing.join(", "))))
    }
}

/// A repartition topic that does not say has as many partitions as the largest topic that its writers read.
fn derive_repartitions<'a>(parts: &'a [Subtopology], counts: &mut BTreeMap<&'a str, i32>) {
    let all = parts.iter().flat_map(|part| &part.repartition_source_topics);
    let fixed: BTreeMap<&str, i32> =
        all.filter(|topic| topic.partitions > 0).map(|topic| (&*topic.name, topic.partitions)).collect();
    counts.extend(&fixed);
    let mut readers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (at, part) in parts.iter().enumerate() {
        inputs(part).for_each(|name| readers.entry(name).or_default().push(at));
    }
    // The largest first, so that the first topic that reaches a subtopology decides for it.
    let mut left: BinaryHeap<_> = counts.iter().map(|(name, count)| (*count, *name)).collect();
    let mut is_reached = vec![false; parts.len()];
    while let Some((most, name)) = left.pop() {
        for &at in readers
            .get(name)
            .into_iter()
            .flatten()
            .filter(|at| !std::mem::replace(&mut is_reached[**at], true))
        {
            for sink in
                parts[at].repartition_sink_topics.iter().filter(|sink| !fixed.contains_key(sink.as_str()))
            {
                let count = counts.entry(sink).or_default();
                *count = most.max(*count);
                left.push((*count, sink));
            }
        }
    }
}

/// Topics that are joined must be alike: repartition topics that are free to, follow the others.
fn copartition<'a>(part: &'a Subtopology, counts: &mut BTreeMap<&'a str, i32>) -> Result<(), Trouble> {
    fn at<'a, T>(all: &'a [T], places: &'a [i16]) -> impl Iterator<Item = &'a T> {
        places.iter().filter_map(|place| all.get(usize::try_from(*place).ok()?))
    }
    for group in &part.copartition_groups {
        let repartitions = at(&part.repartition_source_topics, &group.repartition_source_topics);
        let (fixed, free): (Vec<&TopicInfo>, Vec<_>) = repartitions.partition(|topic| topic.partitions > 0);
        let sources = at(&part.source_topics, &group.source_topics).map(|name| &**name);
        let given = sources.chain(fixed.iter().map(|topic| &*topic.name));
        let given: Vec<_> = given.filter_map(|name| Some((name, *counts.get(name)?))).collect();
        if given.iter().any(|(_, count)| *count != given[0].1) {
            let all: Vec<_> = given.iter().map(|(name, count)| format!("{name} has {count}")).collect();
            let why =
                format!("Topics that are joined must have equal numbers of partitions: {}.", all.join(", "));
            return Err((Status::IncorrectlyPartitionedTopics, why));
        }
        let largest = || free.iter().filter_map(|topic| counts.get(&*topic.name)).max().copied();
        if let Some(count) = given.first().map(|(_, count)| *count).or_else(largest) {
            counts.extend(free.iter().map(|topic| (&*topic.name, count)));
        }
    }
    Ok(())
}
