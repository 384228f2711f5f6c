//! Metadata, DescribeCluster, DescribeTopicPartitions: the cluster as this broker last heard of it.

use std::{collections::BTreeSet, sync::Arc};

use semel_broker_ops::{Admin, Cluster, ids, offline};
use semel_kafka_gateway::Reply;
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        describe_cluster::{DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse},
        describe_topic_partitions::{
            Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
            DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
        },
        metadata::{
            MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
            MetadataResponseTopic,
        },
    },
};
use semel_metadata::{
    Broker, ClusterImage, Partition, Topic,
    acl::{CLUSTER, Operation, Resource},
};
use semel_model::{BrokerId, TopicId, TopicName};

use crate::{call::Call, errors::code_for_name, range::Range, topics::auto_create};

/// DescribeTopicPartitions: partitions in one answer at the most (Kafka's `max.request.partition.size.limit`).
const PARTITIONS_MAX: i32 = 2000;

/// A topic that is created by the question is unknown in its answer, as in Kafka, whose clients rely on that; it is there when
/// they ask again.
pub(crate) fn metadata(
    cluster: &Cluster,
    admin: &Arc<Admin>,
    call: Call,
    request: MetadataRequest,
) -> Reply<Range> {
    let named = request
        .topics
        .iter()
        .flatten()
        .filter(|topic| request.allow_auto_topic_creation && topic.topic_id == TopicId::ZERO);
    let named = named.filter_map(|topic| topic.name.as_deref()).filter(|name| call.rights.sees(name));
    let (missing, denied): (Vec<_>, Vec<_>) =
        admin.topics_to_create(&call.context, named).into_iter().partition(|name| {
            call.rights
                .require_unless(Operation::Create, Operation::Create, Resource::topic(name.as_str()))
                .is_ok()
        });
    let denied: BTreeSet<_> = denied.iter().map(TopicName::as_str).collect();
    let mut response = describe(cluster, &call, &request);
    for topic in response
        .topics
        .iter_mut()
        .filter(|topic| topic.name.as_deref().is_some_and(|name| denied.contains(name)))
    {
        *topic = refused(ErrorCode::TopicAuthorizationFailed, topic.name.take(), TopicId::ZERO);
    }
    if missing.is_empty() {
        return Reply::now(response);
    }
    let admin = admin.clone();
    Reply::later(async move {
        auto_create(&admin, &call, missing).await;
        Reply::now(response)
    })
}

fn describe(cluster: &Cluster, call: &Call, request: &MetadataRequest) -> MetadataResponse {
    let image = cluster.image(&call.context);
    // Version 0 has no null: there an empty list asks for everything.
    let topics = match &request.topics {
        None => all_topics(call, &image),
        Some(named) if named.is_empty() && call.version == 0 => all_topics(call, &image),
        Some(named) => named
            .iter()
            .map(|wanted| match &wanted.name {
                // Java's clients send an empty name beside an id.
                Some(name) if wanted.topic_id == TopicId::ZERO => by_name(call, &image, name),
                _ => by_id(call, &image, wanted.topic_id),
            })
            .collect(),
    };
    let mut response = MetadataResponse {
        brokers: listed_brokers(&image, cluster.broker_id())
            .filter_map(|broker| Some((broker, image.kafka_address(broker, &call.context.listener)?)))
            .map(|(broker, (host, port))| MetadataResponseBroker {
                node_id: broker.id.get(),
                host: KString::from(host),
                port: i32::from(port),
                rack: broker.rack.as_deref().map(KString::from),
            })
            .collect(),
        cluster_id: image.cluster_id().map(KString::from),
        controller_id: any_broker(cluster, &image),
        topics,
        ..Default::default()
    };
    if request.include_topic_authorized_operations {
        let is_shown =
            |topic: &&mut MetadataResponseTopic| topic.error_code != ErrorCode::TopicAuthorizationFailed;
        for topic in response.topics.iter_mut().filter(is_shown) {
            topic.topic_authorized_operations =
                call.rights.operations(Resource::topic(topic.name.as_deref().unwrap_or_default()));
        }
    }
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = cluster_operations(call);
    }
    response
}

/// The brokers that are not fenced, or all while most are. librdkafka forgets every other broker, and would have nobody left to ask.
fn listed_brokers(image: &ClusterImage, me: BrokerId) -> impl Iterator<Item = &Broker> {
    let lists_all = !image.is_alive(me) && image.alive_brokers().count() * 2 < image.brokers().count();
    image.brokers().filter(move |broker| lists_all || broker.is_alive())
}

/// Clients may send controller requests to any broker: it carries them on. As Kafka does, name one that lives.
fn any_broker(cluster: &Cluster, image: &ClusterImage) -> i32 {
    if image.is_alive(cluster.broker_id()) {
        return cluster.broker_id().get();
    }
    image.alive_brokers().next().map_or(BrokerId::NONE, |broker| broker.id).get()
}

fn cluster_operations(call: &Call) -> i32 {
    if call.rights.permits(Operation::Describe, CLUSTER) { call.rights.operations(CLUSTER) } else { 0 }
}

fn all_topics(call: &Call, image: &ClusterImage) -> Vec<MetadataResponseTopic> {
    image
        .topics()
        .filter(|topic| call.rights.sees(topic.name.as_str()))
        .map(|topic| known(call, image, topic))
        .collect()
}

/// It tells no more of a topic than the request did.
fn refused(error_code: ErrorCode, name: Option<KString>, topic_id: TopicId) -> MetadataResponseTopic {
    MetadataResponseTopic { error_code, name, topic_id, ..Default::default() }
}

fn by_name(call: &Call, image: &ClusterImage, name: &KString) -> MetadataResponseTopic {
    let error_code = match (call.require_on_topic(Operation::Describe, name), image.topic_by_name(name)) {
        (Err(denied), _) => denied,
        (Ok(()), Some(topic)) => return known(call, image, topic),
        (Ok(()), None) => code_for_name(ErrorCode::UnknownTopicOrPartition, name),
    };
    refused(error_code, Some(name.clone()), TopicId::ZERO)
}

fn by_id(call: &Call, image: &ClusterImage, id: TopicId) -> MetadataResponseTopic {
    let error_code = match image.topic(id) {
        Some(topic) => match call.require_on_topic(Operation::Describe, topic.name.as_str()) {
            Ok(()) => return known(call, image, topic),
            Err(denied) => denied,
        },
        None => ErrorCode::UnknownTopicId,
    };
    // Before version 12 a name can't be null.
    refused(error_code, (call.version < 12).then(KString::default), id)
}

fn known(call: &Call, image: &ClusterImage, topic: &Topic) -> MetadataResponseTopic {
    MetadataResponseTopic {
        name: Some(KString::from(topic.name.as_str())),
        topic_id: topic.id,
        is_internal: topic.name.is_internal() || semel_metadata::queue::name_of(topic).is_some(),
        partitions: topic
            .iter()
            .map(|(id, partition)| (id, partition, leader_of(call, image, partition)))
            .map(|(id, partition, (error_code, leader))| MetadataResponsePartition {
                error_code,
                partition_index: id.partition.get(),
                leader_id: leader.get(),
                leader_epoch: partition.leader_epoch.get(),
                replica_nodes: ids(&partition.replicas),
                isr_nodes: ids(&partition.isr),
                offline_replicas: offline(image, id, partition),
            })
            .collect(),
        ..Default::default()
    }
}

/// A leader that lacks the client's listener is none to it.
fn leader_of(call: &Call, image: &ClusterImage, partition: &Partition) -> (ErrorCode, BrokerId) {
    /// From this version on clients know the error.
    const LISTENER_NOT_FOUND_FROM: i16 = 6;
    let Some(leader) = partition.leader else { return (ErrorCode::LeaderNotAvailable, BrokerId::NONE) };
    match image.broker(leader).map(|broker| image.kafka_address(broker, &call.context.listener)) {
        Some(None) if call.version >= LISTENER_NOT_FOUND_FROM => {
            (ErrorCode::ListenerNotFound, BrokerId::NONE)
        }
        Some(None) => (ErrorCode::LeaderNotAvailable, BrokerId::NONE),
        Some(Some(_)) | None => (ErrorCode::None, leader),
    }
}

pub(crate) fn describe_cluster(
    cluster: &Cluster,
    call: &Call,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    const BROKERS: i8 = 1;
    if request.endpoint_type != BROKERS {
        return DescribeClusterResponse {
            error_code: if request.endpoint_type == 2 {
                ErrorCode::MismatchedEndpointType
            } else {
                ErrorCode::UnsupportedEndpointType
            },
            error_message: Some(KString::from_static("this is a broker's endpoint: endpoint type 1")),
            ..Default::default()
        };
    }
    let image = cluster.image(&call.context);
    DescribeClusterResponse {
        endpoint_type: BROKERS,
        cluster_id: image.cluster_id().map(KString::from).unwrap_or_default(),
        controller_id: any_broker(cluster, &image),
        brokers: image
            .brokers()
            .filter(|broker| broker.is_alive() || request.include_fenced_brokers)
            .filter_map(|broker| Some((broker, image.kafka_address(broker, &call.context.listener)?)))
            .map(|(broker, (host, port))| DescribeClusterBroker {
                broker_id: broker.id.get(),
                host: KString::from(host),
                port: i32::from(port),
                rack: broker.rack.as_deref().map(KString::from),
                is_fenced: broker.fenced,
            })
            .collect(),
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            cluster_operations(call)
        } else {
            i32::MIN
        },
        ..Default::default()
    }
}

/// Whether a cursor can have come from an answer to this request.
fn fits(cursor: &Cursor, request: &DescribeTopicPartitionsRequest) -> bool {
    let is_named = request.topics.iter().any(|topic| topic.name == cursor.topic_name);
    cursor.partition_index >= 0 && (is_named || request.topics.is_empty())
}

/// KIP-966: topics in the order of their names, cut after a number of partitions, to be continued from a cursor.
pub(crate) fn describe_topic_partitions(
    cluster: &Cluster,
    call: &Call,
    request: &DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let entry = |name: &str, error_code| DescribeTopicPartitionsResponseTopic {
        error_code,
        name: Some(KString::from(name)),
        ..Default::default()
    };
    if request.cursor.as_ref().is_some_and(|cursor| !fits(cursor, request)) {
        let topics = request.topics.iter().map(|topic| entry(&topic.name, ErrorCode::InvalidRequest));
        return DescribeTopicPartitionsResponse { topics: topics.collect(), ..Default::default() };
    }
    let image = cluster.image(&call.context);
    let (from_topic, from_partition) = match &request.cursor {
        Some(cursor) => (cursor.topic_name.as_str(), cursor.partition_index),
        None => ("", 0),
    };
    let mut names: Vec<String> = if request.topics.is_empty() {
        image
            .topics_from(from_topic)
            .filter(|topic| call.rights.sees(topic.name.as_str()))
            .map(|topic| topic.name.as_str().to_owned())
            .collect()
    } else {
        request
            .topics
            .iter()
            .map(|topic| topic.name.to_string())
            .filter(|name| name.as_str() >= from_topic)
            .collect()
    };
    names.sort_unstable();
    names.dedup();
    let mut room = request.response_partition_limit.clamp(1, PARTITIONS_MAX);
    let mut response = DescribeTopicPartitionsResponse::default();
    for name in names {
        let cursor = |partition_index| Some(Cursor { topic_name: KString::from(&*name), partition_index });
        if room == 0 {
            response.next_cursor = cursor(0);
            break;
        }
        if let Err(error_code) = call.require_on_topic(Operation::Describe, &name) {
            response.topics.push(entry(&name, error_code));
            continue;
        }
        let Some(topic) = image.topic_by_name(&name) else {
            response.topics.push(DescribeTopicPartitionsResponseTopic {
                topic_authorized_operations: call.rights.operations(Resource::topic(&name)),
                ..entry(&name, code_for_name(ErrorCode::UnknownTopicOrPartition, &name))
            });
            continue;
        };
        let first = if name == from_topic { from_partition } else { 0 };
        let mut described = Vec::new();
        for (id, partition) in topic.iter().skip(usize::try_from(first).unwrap_or(0)) {
            if room == 0 {
                response.next_cursor = cursor(id.partition.get());
                break;
            }
            room -= 1;
            let (error_code, leader) = leader_of(call, &image, partition);
            described.push(DescribeTopicPartitionsResponsePartition {
                error_code,
                partition_index: id.partition.get(),
                leader_id: leader.get(),
                leader_epoch: partition.leader_epoch.get(),
                replica_nodes: ids(&partition.replicas),
                isr_nodes: ids(&partition.isr),
                // Null is legal here and ends Kafka's own tools with a NullPointerException.
                eligible_leader_replicas: Some(ids(&partition.elr)),
                last_known_elr: Some(Vec::new()),
                offline_replicas: offline(&image, id, partition),
            });
        }
        response.topics.push(DescribeTopicPartitionsResponseTopic {
            topic_id: topic.id,
            is_internal: topic.name.is_internal() || semel_metadata::queue::name_of(topic).is_some(),
            topic_authorized_operations: call.rights.operations(Resource::topic(&name)),
            partitions: described,
            ..entry(&name, ErrorCode::None)
        });
        if response.next_cursor.is_some() {
            break;
        }
    }
    response
}
