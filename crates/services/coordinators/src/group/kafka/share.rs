//! Share groups: ShareGroupHeartbeat and ShareGroupDescribe, what operators ask of their progress, and what partitions' leaders do.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::{StreamExt as _, stream};
use semel_group::{
    Reply, Request,
    share::{
        self,
        describe::{ASSIGNOR, DescribedMember},
        heartbeat::Heartbeat,
        progress::{Kept, Request as Of},
    },
};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        alter_share_group_offsets as alter, delete_share_group_offsets as delete,
        describe_share_group_offsets as offsets, read_share_group_state as read,
        share_group_describe as describe, share_group_heartbeat as heartbeat,
        write_share_group_state as write,
    },
};
use semel_metadata::ClusterImage;
use semel_model::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use semel_partition::share::{Progress, Run};

use super::{Asked, by_topic, done, group, millis, operations, text, why_not};
use crate::{
    group::front::{Failure, Front, Shards},
    runtime::Unavailable,
};

/// Leaders that are asked for the ends of their logs.
const ASKED_AT_ONCE: usize = 64;

pub(super) async fn heartbeat<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: heartbeat::ShareGroupHeartbeatRequest,
) -> Result<heartbeat::ShareGroupHeartbeatResponse, Unavailable> {
    let beat = Heartbeat {
        group_id: group(&request.group_id),
        member_id: request.member_id.as_str().into(),
        epoch: request.member_epoch,
        rack_id: request.rack_id.map(text),
        topics: request.subscribed_topic_names.map(|names| names.into_iter().map(text).collect()),
        client_id: asked.client_id.into(),
        client_host: asked.client_host.into(),
    };
    let mut response = heartbeat::ShareGroupHeartbeatResponse::default();
    match front.ask(asked.shard, Request::Share(share::Request::Heartbeat(beat))).await {
        Ok(Reply::Share(share::Reply::Heartbeat(beaten))) => {
            response.member_id = Some(request.member_id);
            response.member_epoch = beaten.epoch;
            response.heartbeat_interval_ms = millis(beaten.interval);
            response.assignment = beaten.assignment.map(|partitions| {
                let topics = by_topic(&partitions).into_iter();
                let topics =
                    topics.map(|(topic_id, partitions)| heartbeat::TopicPartitions { topic_id, partitions });
                heartbeat::Assignment { topic_partitions: topics.collect() }
            });
        }
        other => (response.error_code, response.error_message) = why_not(other)?,
    }
    Ok(response)
}

pub(super) async fn describe<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: describe::ShareGroupDescribeRequest,
) -> Result<describe::ShareGroupDescribeResponse, Unavailable> {
    let mut groups = Vec::with_capacity(request.group_ids.len());
    for group_id in request.group_ids {
        let answer = front.ask(asked.shard, Request::Share(share::Request::Describe(group(&group_id)))).await;
        let mut told = describe::DescribedGroup { group_id, ..Default::default() };
        match answer {
            Ok(Reply::Share(share::Reply::Described(described))) => {
                told.group_state = described.state.into();
                (told.group_epoch, told.assignment_epoch) = (described.epoch, described.epoch);
                told.assignor_name = ASSIGNOR.into();
                told.members = described.members.into_iter().map(described_member).collect();
                told.authorized_operations = operations(request.include_authorized_operations);
            }
            other => (told.error_code, told.error_message) = why_not(other)?,
        }
        groups.push(told);
    }
    Ok(describe::ShareGroupDescribeResponse { groups, ..Default::default() })
}

fn described_member(DescribedMember { id, epoch, member, assigned }: DescribedMember) -> describe::Member {
    let assigned = assigned.into_iter().map(|topic| describe::TopicPartitions {
        topic_id: topic.id,
        topic_name: KString::from(&*topic.name),
        partitions: topic.partitions,
    });
    describe::Member {
        member_id: id.as_str().into(),
        rack_id: member.rack_id.as_deref().map(KString::from),
        member_epoch: epoch,
        client_id: KString::from(&*member.client_id),
        client_host: KString::from(&*member.client_host),
        subscribed_topic_names: member.topics.iter().map(|name| KString::from(&**name)).collect(),
        assignment: describe::Assignment { topic_partitions: assigned.collect() },
    }
}

async fn progress<S: Shards>(
    front: &Front<S>,
    asked: &Asked,
    id: &KString,
    of: Of,
) -> Result<Reply, Failure> {
    front.ask(asked.shard, Request::Share(share::Request::Progress(group(id), of))).await
}

const fn place(topic: TopicId, index: i32) -> TopicPartition {
    TopicPartition { topic, partition: PartitionIndex(index) }
}

pub(super) async fn take<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: read::ReadShareGroupStateRequest,
) -> Result<read::ReadShareGroupStateResponse, Unavailable> {
    let mut results = Vec::new();
    for read::ReadStateData { topic_id, partitions } in request.topics {
        for read::PartitionData { partition, leader_epoch } in partitions {
            let take = Of::Take(place(topic_id, partition), LeaderEpoch(leader_epoch));
            let mut result = read::PartitionResult { partition, ..Default::default() };
            match progress(front, &asked, &request.group_id, take).await {
                Ok(Reply::Share(share::Reply::Progress(all))) if all.len() == 1 => {
                    let Kept { state_epoch, progress, .. } = &*all[0].1;
                    let batches = progress.runs.iter().map(|run| read::StateBatch {
                        first_offset: run.first.0,
                        last_offset: run.last.0,
                        delivery_state: run.delivery_state(),
                        delivery_count: run.deliveries,
                    });
                    (result.state_epoch, result.start_offset) = (*state_epoch, progress.start_offset());
                    result.state_batches = batches.collect();
                }
                other => (result.error_code, result.error_message) = why_not(other)?,
            }
            results.push(read::ReadStateResult { topic_id, partitions: vec![result] });
        }
    }
    Ok(read::ReadShareGroupStateResponse { results })
}

pub(super) async fn write<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: write::WriteShareGroupStateRequest,
) -> Result<write::WriteShareGroupStateResponse, Unavailable> {
    let mut results = Vec::new();
    for write::WriteStateData { topic_id, partitions } in request.topics {
        for data in partitions {
            let runs = data.state_batches.iter();
            let runs = runs.map(|one| {
                Run::of(one.first_offset, one.last_offset, one.delivery_state, one.delivery_count)
            });
            let kept = Kept {
                state_epoch: data.state_epoch,
                leader_epoch: LeaderEpoch(data.leader_epoch),
                progress: Progress::of(data.start_offset, runs),
            };
            let write = Of::Write(place(topic_id, data.partition), Arc::new(kept));
            let (error_code, error_message) = done(progress(front, &asked, &request.group_id, write).await)?;
            let result = write::PartitionResult { partition: data.partition, error_code, error_message };
            results.push(write::WriteStateResult { topic_id, partitions: vec![result] });
        }
    }
    Ok(write::WriteShareGroupStateResponse { results })
}

pub(super) async fn describe_offsets<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: offsets::DescribeShareGroupOffsetsRequest,
) -> Result<offsets::DescribeShareGroupOffsetsResponse, Unavailable> {
    let mut groups = Vec::with_capacity(request.groups.len());
    for offsets::DescribeShareGroupOffsetsRequestGroup { group_id, topics } in request.groups {
        let answer = progress(front, &asked, &group_id, Of::List).await;
        let mut told = offsets::DescribeShareGroupOffsetsResponseGroup { group_id, ..Default::default() };
        match answer {
            Ok(Reply::Share(share::Reply::Progress(all))) => {
                told.topics = offsets_of(front.shards(), &all.into_iter().collect(), topics).await;
            }
            other => (told.error_code, told.error_message) = why_not(other)?,
        }
        groups.push(told);
    }
    Ok(offsets::DescribeShareGroupOffsetsResponse { groups, ..Default::default() })
}

/// Of the partitions that are `asked` about, or of all that the group has read.
async fn offsets_of(
    shards: &impl Shards,
    kept: &BTreeMap<TopicPartition, Arc<Kept>>,
    asked: Option<Vec<offsets::DescribeShareGroupOffsetsRequestTopic>>,
) -> Vec<offsets::DescribeShareGroupOffsetsResponseTopic> {
    let image = shards.image();
    let asked: Vec<(KString, Vec<i32>)> = match asked {
        Some(topics) => topics.into_iter().map(|topic| (topic.topic_name, topic.partitions)).collect(),
        None => by_topic(&listed_partitions(&image, kept))
            .into_iter()
            .filter_map(|(id, partitions)| Some((image.topic(id)?.name.as_str().into(), partitions)))
            .collect(),
    };
    // Each partition's leader once, however often it is named.
    let named = asked
        .iter()
        .flat_map(|(name, partitions)| partitions.iter().map(|index| place(id_of(&image, name), *index)));
    let known: BTreeSet<_> = named.filter(|of| kept.contains_key(of)).collect();
    let ends = stream::iter(known).map(|of| async move { (of, shards.end_of(of).await) });
    let ends: BTreeMap<_, _> = ends.buffer_unordered(ASKED_AT_ONCE).collect().await;
    let topics = asked.into_iter().map(|(topic_name, partitions)| {
        let topic_id = id_of(&image, &topic_name);
        let partitions = partitions.into_iter().map(|partition_index| {
            let of = place(topic_id, partition_index);
            // As in Kafka, a group that has only looked at a partition that never had a record is nowhere in it.
            let is_unwritten = ends.get(&of) == Some(&Some(Offset(0)));
            let kept = kept.get(&of).filter(|kept| !is_unwritten || kept.leader_epoch == LeaderEpoch::NONE);
            offsets::DescribeShareGroupOffsetsResponsePartition {
                partition_index,
                start_offset: kept.map_or(-1, |kept| kept.progress.start_offset()),
                leader_epoch: kept.map_or(0, |kept| kept.leader_epoch.0.max(0)),
                lag: kept.and_then(|kept| kept.progress.lag((*ends.get(&of)?)?)).unwrap_or(-1),
                ..Default::default()
            }
        });
        offsets::DescribeShareGroupOffsetsResponseTopic {
            topic_name,
            topic_id,
            partitions: partitions.collect(),
        }
    });
    topics.collect()
}

/// The partitions that have progress, and all other partitions of the topics that members have fetched from.
fn listed_partitions(
    image: &ClusterImage,
    kept: &BTreeMap<TopicPartition, Arc<Kept>>,
) -> BTreeSet<TopicPartition> {
    let fetched = kept.iter().filter(|(_, kept)| kept.leader_epoch != LeaderEpoch::NONE);
    let fetched: BTreeSet<_> = fetched.map(|(of, _)| of.topic).collect();
    let topics = fetched.into_iter().filter_map(|id| image.topic(id));
    topics.flat_map(|topic| topic.iter().map(|(of, _)| of)).chain(kept.keys().copied()).collect()
}

pub(super) async fn alter_offsets<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: alter::AlterShareGroupOffsetsRequest,
) -> Result<alter::AlterShareGroupOffsetsResponse, Unavailable> {
    let (image, mut starts, mut responses) = (front.shards().image(), Vec::new(), Vec::new());
    for alter::AlterShareGroupOffsetsRequestTopic { topic_name, partitions } in request.topics {
        let topic_id = id_of(&image, &topic_name);
        let partitions = partitions.iter().map(|one| {
            let of = place(topic_id, one.partition_index);
            let is_there = image.partition(of).is_some();
            starts.extend(is_there.then_some((of, Offset(one.start_offset))));
            alter::AlterShareGroupOffsetsResponsePartition {
                partition_index: one.partition_index,
                error_code: presence(is_there),
                error_message: None,
            }
        });
        let partitions = partitions.collect();
        responses.push(alter::AlterShareGroupOffsetsResponseTopic { topic_name, topic_id, partitions });
    }
    let (error_code, error_message) =
        done(progress(front, &asked, &request.group_id, Of::Reset(starts)).await)?;
    responses.retain(|_| error_code.is_none());
    Ok(alter::AlterShareGroupOffsetsResponse { throttle_time_ms: 0, error_code, error_message, responses })
}

pub(super) async fn delete_offsets<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: delete::DeleteShareGroupOffsetsRequest,
) -> Result<delete::DeleteShareGroupOffsetsResponse, Unavailable> {
    let image = front.shards().image();
    let responses =
        request.topics.into_iter().map(|delete::DeleteShareGroupOffsetsRequestTopic { topic_name }| {
            let topic_id = id_of(&image, &topic_name);
            let error_code = presence(!topic_id.is_zero());
            delete::DeleteShareGroupOffsetsResponseTopic {
                topic_name,
                topic_id,
                error_code,
                error_message: None,
            }
        });
    let mut responses: Vec<_> = responses.collect();
    let forget = Of::Forget(responses.iter().map(|topic| topic.topic_id).collect());
    let (error_code, error_message) = done(progress(front, &asked, &request.group_id, forget).await)?;
    responses.retain(|_| error_code.is_none());
    Ok(delete::DeleteShareGroupOffsetsResponse { throttle_time_ms: 0, error_code, error_message, responses })
}

/// Zero for a topic that does not exist.
fn id_of(image: &ClusterImage, name: &str) -> TopicId {
    image.topic_by_name(name).map_or(TopicId::ZERO, |topic| topic.id)
}

const fn presence(is_there: bool) -> ErrorCode {
    if is_there { ErrorCode::None } else { ErrorCode::UnknownTopicOrPartition }
}
