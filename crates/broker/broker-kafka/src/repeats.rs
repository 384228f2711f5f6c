//! Removes what a request repeats, where the answer to one entry can be far larger than the entry.
//!
//! Requests that change something keep theirs: each has its own outcome. Descriptions of groups and transactions are made distinct
//! where they are sent to the coordinators.

use std::collections::{BTreeMap, BTreeSet};

use semel_kafka_wire::{
    Request,
    messages::{describe_configs::DescribeConfigsResource, fetch::FetchTopic},
};
use semel_model::TopicId;

/// Keeps the last mention of each partition, as Kafka does, and drops the topics that lose all of theirs.
macro_rules! partitions {
    ($topics:expr, $seen:expr, |$topic:ident| $key:expr, $partitions:ident $(. $index:ident)?) => {{
        let (topics, seen): (&mut Vec<_>, &mut BTreeMap<_, BTreeSet<i32>>) = ($topics, $seen);
        retain_from_end(topics, |$topic| {
            let seen = seen.entry($key).or_default();
            retain_from_end(&mut $topic.$partitions, |one| seen.insert((*one)$(.$index)?))
        })
    }};
}

/// The same for each group. One that asks for all its topics is kept once.
macro_rules! groups {
    ($groups:expr, |$topic:ident| $key:expr, $partitions:ident) => {{
        let (mut whole, mut seen) = (BTreeSet::new(), BTreeMap::new());
        retain_from_end($groups, |group| match &mut group.topics {
            None => whole.insert(group.group_id.clone()),
            Some(topics) => {
                partitions!(topics, &mut seen, |$topic| (group.group_id.clone(), $key), $partitions)
            }
        })
    }};
}

pub(crate) fn remove(request: &mut Request) {
    match request {
        Request::Metadata(request) => request.topics.iter_mut().for_each(|topics| {
            distinct(topics, |one| {
                (one.topic_id, one.name.clone().filter(|_| one.topic_id == TopicId::ZERO))
            });
        }),
        Request::DescribeTopicPartitions(request) => distinct(&mut request.topics, |one| one.name.clone()),
        Request::FindCoordinator(request) => distinct(&mut request.coordinator_keys, Clone::clone),
        Request::DescribeConfigs(request) => merge(&mut request.resources),
        Request::ListConfigResources(request) => distinct(&mut request.resource_types, |kind| *kind),
        Request::Fetch(request) if may_repeat(&request.topics) => {
            partitions!(
                &mut request.topics,
                &mut BTreeMap::new(),
                |one| (one.topic_id, one.topic.clone()),
                partitions.partition
            );
        }
        Request::DescribeProducers(request) => {
            partitions!(&mut request.topics, &mut BTreeMap::new(), |one| one.name.clone(), partition_indexes);
        }
        Request::DescribeQuorum(request) => {
            partitions!(
                &mut request.topics,
                &mut BTreeMap::new(),
                |one| one.topic_name.clone(),
                partitions.partition_index
            );
        }
        Request::DescribeLogDirs(request) => request.topics.iter_mut().for_each(|topics| {
            partitions!(topics, &mut BTreeMap::new(), |one| one.topic.clone(), partitions);
        }),
        Request::ListPartitionReassignments(request) => request.topics.iter_mut().for_each(|topics| {
            partitions!(topics, &mut BTreeMap::new(), |one| one.name.clone(), partition_indexes);
        }),
        Request::OffsetFetch(request) => {
            if let Some(topics) = &mut request.topics {
                partitions!(topics, &mut BTreeMap::new(), |one| one.name.clone(), partition_indexes);
            }
            groups!(&mut request.groups, |one| (one.topic_id, one.name.clone()), partition_indexes);
        }
        Request::DescribeShareGroupOffsets(request) => {
            groups!(&mut request.groups, |one| one.topic_name.clone(), partitions);
        }
        _ => {}
    }
}

/// Clears the usual Fetch without allocating: up to 32 different topics, each with different partitions below 1,024.
fn may_repeat(topics: &[FetchTopic]) -> bool {
    topics.len() > 32
        || topics.iter().enumerate().any(|(index, topic)| {
            let mut seen = [false; 1024];
            topics[..index].iter().any(|other| other.topic_id == topic.topic_id && other.topic == topic.topic)
                || topic.partitions.iter().any(|one| {
                    let seen = usize::try_from(one.partition).ok().and_then(|index| seen.get_mut(index));
                    seen.is_none_or(|seen| std::mem::replace(seen, true))
                })
        })
}

fn distinct<T, K: Ord>(entries: &mut Vec<T>, key: impl Fn(&T) -> K) {
    let mut seen = BTreeSet::new();
    entries.retain(|entry| seen.insert(key(entry)));
}

/// False if it has removed all.
fn retain_from_end<T>(entries: &mut Vec<T>, keep: impl FnMut(&mut T) -> bool) -> bool {
    let was_empty = entries.is_empty();
    entries.reverse();
    entries.retain_mut(keep);
    entries.reverse();
    was_empty || !entries.is_empty()
}

/// Each resource once, with the keys of all its mentions. No keys means all.
fn merge(resources: &mut Vec<DescribeConfigsResource>) {
    let mut places = BTreeMap::new();
    for one in std::mem::take(resources) {
        let place = *places.entry((one.resource_type, one.resource_name.clone())).or_insert(resources.len());
        let Some(first) = resources.get_mut(place) else {
            resources.push(one);
            continue;
        };
        match (&mut first.configuration_keys, one.configuration_keys) {
            (Some(keys), Some(more)) if !keys.is_empty() && !more.is_empty() => keys.extend(more),
            (keys, _) => *keys = None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_fetch_with_a_repeat_is_cleared() {
        use semel_kafka_wire::messages::fetch::FetchPartition;
        let topic = |name: &str, indexes: &[i32]| FetchTopic {
            topic: name.into(),
            partitions: indexes
                .iter()
                .map(|&partition| FetchPartition { partition, ..Default::default() })
                .collect(),
            ..Default::default()
        };
        assert!(!may_repeat(&[topic("a", &[2, 0, 1]), topic("b", &[0])]));
        assert!(may_repeat(&[topic("a", &[0]), topic("b", &[0]), topic("a", &[0])]));
        for index in [-1, 0, 1024] {
            assert!(may_repeat(&[topic("a", &[index, 5, index])]));
        }
    }
}
