//! OffsetFetch: one group in older versions, several from version 8 on, topic ids from version 10 on. Coordinators are
//! asked in one form, with names.

use std::collections::{BTreeMap, VecDeque};

use semel_broker_ops::{Cluster, Coordinators, Records};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::offset_fetch::{
        OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
        OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
        OffsetFetchResponseTopic, OffsetFetchResponseTopics,
    },
};
use semel_metadata::{ClusterImage, CoordinatorKind, acl::Operation};
use semel_model::TopicId;

use crate::{call::Call, coordinated::each_shard};

/// The newest version with topic names: what coordinators are asked in.
const CARRIED: i16 = 9;
const SEVERAL_GROUPS_FROM: i16 = 8;
const IDS_FROM: i16 = 10;
/// Before this version an answer has no error of its own, only its partitions do.
const OWN_ERROR_FROM: i16 = 2;

pub(crate) async fn offset_fetch(
    coordinators: &Coordinators,
    cluster: &Cluster,
    records: &Records,
    call: &Call,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let require_stable = request.require_stable;
    let mut asked = groups_of(request, call.version);
    // What has an unknown id is answered here.
    let unknown: Vec<_> = if call.version >= IDS_FROM {
        let image = cluster.image(&call.context);
        asked.iter_mut().map(|group| name_topics(&image, group)).collect()
    } else {
        vec![Vec::new(); asked.len()]
    };
    let parts = each_shard(
        coordinators,
        call,
        (CoordinatorKind::Group, Some(Operation::Describe)),
        CARRIED,
        asked.clone(),
        |group| group.group_id.as_str(),
        |groups| OffsetFetchRequest { groups, require_stable, ..Default::default() },
    );
    let failed =
        |group_id, error_code| OffsetFetchResponseGroup { group_id, error_code, ..Default::default() };
    let mut answered = Vec::new();
    for part in parts.await {
        match part.answer {
            Ok(answer) => answered.extend(answer.groups),
            Err(failure) => {
                answered.extend(part.items.into_iter().map(|group| failed(group.group_id, failure.code)))
            }
        }
    }
    let mut by_group = BTreeMap::<KString, VecDeque<_>>::new();
    for answer in answered {
        by_group.entry(answer.group_id.clone()).or_default().push_back(answer);
    }
    let image = cluster.image(&call.context);
    let groups = asked.iter().zip(unknown).map(|(group, unknown)| {
        let answer = by_group.get_mut(&group.group_id).and_then(VecDeque::pop_front);
        let mut answer =
            answer.unwrap_or_else(|| failed(group.group_id.clone(), ErrorCode::UnknownServerError));
        hide_topics(call, group, &mut answer);
        if call.version >= IDS_FROM {
            identify_topics(&image, group, &mut answer);
            if answer.error_code.is_none() {
                answer.topics.extend(unknown);
            }
        }
        answer
    });
    let mut groups: Vec<_> = groups.collect();
    // A mirror marks its copies with a lower one.
    for one in groups.iter_mut().flat_map(|group| &mut group.topics).flat_map(|topic| &mut topic.partitions) {
        one.committed_leader_epoch = one.committed_leader_epoch.max(-1);
    }
    records.move_over_final_holes(&mut groups).await;
    if call.version >= SEVERAL_GROUPS_FROM {
        return OffsetFetchResponse { groups, ..Default::default() };
    }
    match (groups.into_iter().next(), asked.first()) {
        (Some(answer), Some(group)) => single(answer, group, call.version),
        _ => OffsetFetchResponse { error_code: ErrorCode::UnknownServerError, ..Default::default() },
    }
}

/// The request in the form of several groups.
fn groups_of(request: OffsetFetchRequest, version: i16) -> Vec<OffsetFetchRequestGroup> {
    if version >= SEVERAL_GROUPS_FROM {
        return request.groups;
    }
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
            ..Default::default()
        });
        topics.collect()
    });
    vec![OffsetFetchRequestGroup { group_id: request.group_id, topics, ..Default::default() }]
}

/// Fills in the names of topics; those that don't exist are taken out and come back as they are to be answered.
fn name_topics(image: &ClusterImage, group: &mut OffsetFetchRequestGroup) -> Vec<OffsetFetchResponseTopics> {
    let mut unknown = Vec::new();
    let Some(topics) = &mut group.topics else { return unknown };
    topics.retain_mut(|topic| match image.topic(topic.topic_id) {
        Some(known) => {
            topic.name = KString::from(known.name.as_str());
            true
        }
        None => {
            unknown.push(OffsetFetchResponseTopics {
                topic_id: topic.topic_id,
                partitions: topic
                    .partition_indexes
                    .iter()
                    .map(|index| failed_partition(*index, ErrorCode::UnknownTopicId))
                    .collect(),
                ..Default::default()
            });
            false
        }
    });
    unknown
}

/// A topic that the client may not describe is refused if it was asked for, and else left out.
fn hide_topics(call: &Call, asked: &OffsetFetchRequestGroup, answer: &mut OffsetFetchResponseGroup) {
    if asked.topics.is_none() {
        return answer.topics.retain(|topic| call.rights.sees(&topic.name));
    }
    for topic in &mut answer.topics {
        if let Err(code) = call.require_on_topic(Operation::Describe, &topic.name) {
            topic
                .partitions
                .iter_mut()
                .for_each(|partition| *partition = failed_partition(partition.partition_index, code));
        }
    }
}

fn failed_partition(partition_index: i32, error_code: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(KString::default()),
        error_code,
    }
}

/// Fills in the ids of the topics that a coordinator named: those of the request, else of today. A topic that is gone
/// can't be told to a client that knows ids only.
fn identify_topics(
    image: &ClusterImage,
    group: &OffsetFetchRequestGroup,
    answer: &mut OffsetFetchResponseGroup,
) {
    answer.topics.retain_mut(|topic| {
        let asked = group.topics.iter().flatten().find(|asked| asked.name == topic.name);
        topic.topic_id = match asked {
            Some(asked) => asked.topic_id,
            None => image.topic_by_name(&topic.name).map_or(TopicId::ZERO, |known| known.id),
        };
        topic.topic_id != TopicId::ZERO
    });
}

/// The answer of versions with one group.
fn single(
    answer: OffsetFetchResponseGroup,
    asked: &OffsetFetchRequestGroup,
    version: i16,
) -> OffsetFetchResponse {
    if version < OWN_ERROR_FROM && !answer.error_code.is_none() {
        let topics = asked.topics.iter().flatten().map(|topic| OffsetFetchResponseTopic {
            name: topic.name.clone(),
            partitions: topic
                .partition_indexes
                .iter()
                .map(|index| older(failed_partition(*index, answer.error_code)))
                .collect(),
        });
        return OffsetFetchResponse { topics: topics.collect(), ..Default::default() };
    }
    let topics = answer.topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(older).collect(),
    });
    OffsetFetchResponse { topics: topics.collect(), error_code: answer.error_code, ..Default::default() }
}

fn older(partition: OffsetFetchResponsePartitions) -> OffsetFetchResponsePartition {
    OffsetFetchResponsePartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
    }
}

#[cfg(test)]
mod tests {
    use semel_kafka_wire::messages::offset_fetch::OffsetFetchRequestTopic;

    use super::*;

    fn topics(error_code: ErrorCode) -> Vec<OffsetFetchResponseTopics> {
        vec![OffsetFetchResponseTopics {
            name: KString::from_static("t"),
            partitions: vec![OffsetFetchResponsePartitions {
                partition_index: 3,
                committed_offset: 42,
                error_code,
                ..Default::default()
            }],
            ..Default::default()
        }]
    }

    #[test]
    fn older_versions_get_one_group_and_its_error_where_they_look_for_it() {
        let request = OffsetFetchRequest {
            group_id: KString::from_static("g"),
            topics: Some(vec![OffsetFetchRequestTopic {
                name: KString::from_static("t"),
                partition_indexes: vec![3],
            }]),
            ..Default::default()
        };
        let asked = groups_of(request, 1).remove(0);
        assert_eq!((asked.group_id.as_str(), asked.member_epoch), ("g", -1));
        let good = OffsetFetchResponseGroup { topics: topics(ErrorCode::None), ..Default::default() };
        let answer = single(good, &asked, 5);
        assert_eq!(answer.topics[0].partitions[0].committed_offset, 42);
        let bad = || OffsetFetchResponseGroup { error_code: ErrorCode::NotCoordinator, ..Default::default() };
        let answer = single(bad(), &asked, 1);
        assert_eq!(answer.topics[0].partitions[0].error_code, ErrorCode::NotCoordinator);
        let answer = single(bad(), &asked, 2);
        assert_eq!((answer.error_code, answer.topics.len()), (ErrorCode::NotCoordinator, 0));
    }

    #[test]
    fn unknown_ids_are_answered_here() {
        let mut group = OffsetFetchRequestGroup {
            topics: Some(vec![OffsetFetchRequestTopics {
                topic_id: TopicId::from_bytes([7; 16]),
                partition_indexes: vec![0, 1],
                ..Default::default()
            }]),
            ..Default::default()
        };
        let unknown = name_topics(&ClusterImage::new(), &mut group);
        assert_eq!(group.topics.as_deref(), Some(&[][..]));
        assert!(unknown[0].partitions.iter().all(|one| one.error_code == ErrorCode::UnknownTopicId));
        assert_eq!(unknown[0].partitions.len(), 2);
    }
}
