//! ElectLeaders, AlterPartitionReassignments, ListPartitionReassignments: who leads and who holds partitions.

use std::collections::BTreeMap;

use semel_broker_ops::{Admin, Cluster, Failure, Named, Outcome, ids, within};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        alter_partition_reassignments::{
            AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
            ReassignablePartitionResponse, ReassignableTopicResponse,
        },
        elect_leaders::{ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult},
        list_partition_reassignments::{
            ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
            OngoingPartitionReassignment, OngoingTopicReassignment,
        },
    },
};
use semel_metadata::{ClusterImage, Partition, Topic};

use crate::{
    call::Call,
    coordinated::presence,
    errors::{error_fields, invalid},
};

/// KIP-460: which election is asked for. Version 0 knows the first only.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// Outcomes by topic, in the order of names and partitions.
fn by_topic<T>(
    outcomes: Vec<Outcome>,
    each: impl Fn(i32, ErrorCode, Option<KString>) -> T,
) -> Vec<(KString, Vec<T>)> {
    let mut topics: BTreeMap<String, BTreeMap<i32, T>> = BTreeMap::new();
    for (Named { topic, partition }, result) in outcomes {
        let (code, message) = error_fields(result.err());
        topics.entry(topic).or_default().insert(partition, each(partition, code, message));
    }
    topics.into_iter().map(|(name, of)| (KString::from(name), of.into_values().collect())).collect()
}

pub(crate) async fn elect_leaders(
    admin: &Admin,
    call: &Call,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let named =
        request.topic_partitions.iter().flatten().map(|topic| (&*topic.topic, topic.partitions.len()));
    if let Err(failure) = Named::check_sizes(named) {
        return elections(Err(failure), None, call.version);
    }
    let partitions: Option<Vec<Named>> = request.topic_partitions.map(|topics| {
        let named = topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|&partition| Named { topic: topic.topic.to_string(), partition })
        });
        named.collect()
    });
    let elected = match request.election_type {
        PREFERRED | UNCLEAN => {
            let unclean = request.election_type == UNCLEAN;
            admin.elect_leaders(&call.context, partitions.clone(), unclean, within(request.timeout_ms)).await
        }
        other => Err(invalid(format!("there is no election type {other}"))),
    };
    elections(elected, partitions, call.version)
}

/// What failed as a whole failed for each partition: version 0 has no other way to say so.
fn elections(
    elected: Result<Vec<Outcome>, Failure>,
    asked: Option<Vec<Named>>,
    version: i16,
) -> ElectLeadersResponse {
    let (outcomes, error_code) = match elected {
        Ok(outcomes) => (outcomes, ErrorCode::None),
        Err(failure) => {
            let each = asked.into_iter().flatten().map(|named| (named, Err(failure.clone())));
            (each.collect(), if version >= 1 { failure.code } else { ErrorCode::None })
        }
    };
    let result =
        |partition_id, error_code, error_message| PartitionResult { partition_id, error_code, error_message };
    let results = by_topic(outcomes, result).into_iter();
    let results = results.map(|(topic, partition_result)| ReplicaElectionResult { topic, partition_result });
    ElectLeadersResponse { error_code, replica_election_results: results.collect(), ..Default::default() }
}

pub(crate) async fn alter_partition_reassignments(
    admin: &Admin,
    cluster: &Cluster,
    call: &Call,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    // Kafka responds to a request without topics with the default.
    let allow_factor_change = request.allow_replication_factor_change || request.topics.is_empty();
    let mut response = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: allow_factor_change,
        ..Default::default()
    };
    let named = request.topics.iter().map(|topic| (&*topic.name, topic.partitions.len()));
    if let Err(failure) = Named::check_sizes(named) {
        (response.error_code, response.error_message) = error_fields(Some(failure));
        return response;
    }
    let mut outcomes: Vec<Outcome> = Vec::new();
    let mut targets = Vec::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let named = Named { topic: topic.name.to_string(), partition: partition.partition_index };
            // Null cancels; on the way to the controllers an empty list does.
            if partition.replicas.as_ref().is_some_and(Vec::is_empty) {
                let image = cluster.image(&call.context);
                let known = image.topic_by_name(&topic.name).ok_or(ErrorCode::UnknownTopicOrPartition);
                let failure = match presence(known, partition.partition_index) {
                    ErrorCode::None => {
                        Failure::new(ErrorCode::InvalidReplicaAssignment, "the replica list is empty")
                    }
                    code => Failure::new(code, "the partition does not exist"),
                };
                outcomes.push((named, Err(failure)));
            } else {
                targets.push((named, partition.replicas.clone()));
            }
        }
    }
    match admin.reassign(&call.context, targets, allow_factor_change, within(request.timeout_ms)).await {
        Err(failure) => {
            // As in Kafka, each partition has the code too.
            outcomes = request
                .topics
                .iter()
                .flat_map(|topic| {
                    let named = |partition| Named { topic: topic.name.to_string(), partition };
                    topic.partitions.iter().map(move |partition| named(partition.partition_index))
                })
                .map(|named| (named, Err(failure.clone())))
                .collect();
            (response.error_code, response.error_message) = error_fields(Some(failure));
        }
        Ok(answered) => outcomes.extend(answered),
    }
    let result = |partition_index, error_code, error_message| ReassignablePartitionResponse {
        partition_index,
        error_code,
        error_message,
    };
    let topics = by_topic(outcomes, result).into_iter();
    response.responses =
        topics.map(|(name, partitions)| ReassignableTopicResponse { name, partitions }).collect();
    response
}

/// What is under way, as this broker last heard of it. Topics and partitions that are not moving are left out, also those
/// that don't exist.
pub(crate) fn list_partition_reassignments(
    cluster: &Cluster,
    call: &Call,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    ongoing_in(&cluster.image(&call.context), request)
}

fn ongoing_in(
    image: &ClusterImage,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let ongoing = |index: i32, partition: &Partition| OngoingPartitionReassignment {
        partition_index: index,
        replicas: ids(&partition.replicas),
        adding_replicas: ids(&partition.adding_replicas),
        removing_replicas: ids(&partition.removing_replicas),
    };
    let of_topic = |topic: &Topic, wanted: Option<&[i32]>| {
        let partitions: Vec<_> = topic
            .iter()
            .map(|(id, partition)| (id.partition.get(), partition))
            .filter(|(index, partition)| {
                partition.is_reassigning() && wanted.is_none_or(|wanted| wanted.contains(index))
            })
            .map(|(index, partition)| ongoing(index, partition))
            .collect();
        (!partitions.is_empty())
            .then(|| OngoingTopicReassignment { name: KString::from(topic.name.as_str()), partitions })
    };
    let topics = match &request.topics {
        None => image.topics().filter_map(|topic| of_topic(topic, None)).collect(),
        Some(named) => named
            .iter()
            .filter_map(|asked| of_topic(image.topic_by_name(&asked.name)?, Some(&asked.partition_indexes)))
            .collect(),
    };
    ListPartitionReassignmentsResponse { topics, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use semel_kafka_wire::messages::list_partition_reassignments::ListPartitionReassignmentsTopics;
    use semel_metadata::{PartitionState, Record, testing};
    use semel_model::{BrokerId, MetadataIndex, TopicId};

    use super::*;

    /// A topic whose second partition moves from broker 1 to broker 3.
    fn image() -> ClusterImage {
        let topic = TopicId::from_bytes([7; 16]);
        let state = |partition, replicas: &[i32], adding: &[i32], removing: &[i32]| {
            let brokers = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
            Record::PartitionState(PartitionState {
                replicas: brokers(replicas),
                adding_replicas: brokers(adding),
                removing_replicas: brokers(removing),
                ..testing::new_partition(topic, partition, &[BrokerId(2)])
            })
        };
        let mut image = ClusterImage::new();
        for record in [
            testing::topic_created("t", topic),
            state(0, &[1, 2], &[], &[]),
            state(1, &[3, 2, 1], &[3], &[1]),
        ] {
            image.apply(MetadataIndex(1), &record);
        }
        image
    }

    #[test]
    fn only_what_moves_is_listed() {
        let asked = |topics: Option<&[(&'static str, &[i32])]>| {
            let topics = topics.map(|topics| {
                let topic = |(name, partitions): &(&'static str, &[i32])| ListPartitionReassignmentsTopics {
                    name: KString::from_static(name),
                    partition_indexes: partitions.to_vec(),
                };
                topics.iter().map(topic).collect()
            });
            let request = ListPartitionReassignmentsRequest { topics, ..Default::default() };
            ongoing_in(&image(), &request).topics
        };
        let moving = vec![OngoingTopicReassignment {
            name: KString::from_static("t"),
            partitions: vec![OngoingPartitionReassignment {
                partition_index: 1,
                replicas: vec![3, 2, 1],
                adding_replicas: vec![3],
                removing_replicas: vec![1],
            }],
        }];
        assert_eq!(asked(None), moving);
        assert_eq!(asked(Some(&[("t", &[0, 1, 9]), ("absent", &[0])])), moving);
        assert_eq!(asked(Some(&[("t", &[0])])), []);
    }

    #[test]
    fn outcomes_are_told_by_topic_and_in_order() {
        let named = |topic: &str, partition| Named { topic: topic.to_owned(), partition };
        let not_needed = || Err(Failure::new(ErrorCode::ElectionNotNeeded, "leads already"));
        let outcomes = vec![(named("b", 1), Ok(())), (named("a", 0), not_needed()), (named("b", 0), Ok(()))];
        let told = by_topic(outcomes, |partition, code, _| (partition, code));
        assert_eq!(
            told,
            [
                (KString::from_static("a"), vec![(0, ErrorCode::ElectionNotNeeded)]),
                (KString::from_static("b"), vec![(0, ErrorCode::None), (1, ErrorCode::None)]),
            ]
        );
    }

    #[test]
    fn a_failure_is_told_in_each_version() {
        let asked = || Some(vec![Named { topic: "t".to_owned(), partition: 4 }]);
        let failure = || Err(Failure::new(ErrorCode::RequestTimedOut, "no controller led"));
        for (version, whole) in [(0, ErrorCode::None), (1, ErrorCode::RequestTimedOut)] {
            let response = elections(failure(), asked(), version);
            assert_eq!(response.error_code, whole);
            let partition = &response.replica_election_results[0].partition_result[0];
            assert_eq!((partition.partition_id, partition.error_code), (4, ErrorCode::RequestTimedOut));
        }
    }
}
