//! CreateTopics, DeleteTopics, CreatePartitions: read here, decided by the controller.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use semel_broker_ops::{Admin, Cluster, Failure, Origin, RequestContext, within};
use semel_env::{Entropy as _, RealEntropy};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        create_partitions::{CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult},
        create_topics::{
            CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest,
            CreateTopicsResponse,
        },
        delete_topics::{DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse},
    },
};
use semel_metadata::acl::{Operation, Resource};
use semel_model::{TopicId, TopicName};
use semel_proto::{internal::v1 as internal, v1};

use crate::{
    call::Call,
    errors::{error_fields, invalid},
};

/// Kafka refuses every mention of a name that one request names twice.
fn duplicates<T: Copy + Ord>(names: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    names.filter(|name| !seen.insert(*name)).collect()
}

fn named_twice() -> Failure {
    invalid("the request contains this topic more than once")
}

fn new_topic(topic: &CreatableTopic) -> Result<v1::NewTopic, Failure> {
    let assigned = !topic.assignments.is_empty();
    if assigned && (topic.num_partitions != -1 || topic.replication_factor != -1) {
        return Err(invalid("with a replica assignment, partition count and replication factor must be -1"));
    }
    // On Kafka's wire -1 asks for the default and 0 is wrong; in gRPC 0 is the default.
    let count = |value: i32, code: ErrorCode, what: &str| match value {
        -1 => Ok(0),
        1.. => Ok(value),
        _ => Err(Failure::new(code, format!("{what} must be -1 (the default) or at least 1, not {value}"))),
    };
    Ok(v1::NewTopic {
        name: topic.name.to_string(),
        partitions: count(topic.num_partitions, ErrorCode::InvalidPartitions, "number of partitions")?,
        replication_factor: count(
            i32::from(topic.replication_factor),
            ErrorCode::InvalidReplicationFactor,
            "replication factor",
        )?,
        configs: configs(topic)?,
        assignments: topic
            .assignments
            .iter()
            .map(|one| v1::ReplicaAssignment {
                partition: one.partition_index,
                brokers: one.broker_ids.clone(),
            })
            .collect(),
    })
}

fn configs(topic: &CreatableTopic) -> Result<BTreeMap<String, String>, Failure> {
    let entries = topic.configs.iter().map(|config| match &config.value {
        Some(value) => Ok((config.name.to_string(), value.to_string())),
        None => Err(Failure::new(ErrorCode::InvalidConfig, format!("null value for {:?}", config.name))),
    });
    entries.collect()
}

pub(crate) async fn create_topics(
    admin: &Admin,
    cluster: &Cluster,
    call: &Call,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let twice = duplicates(request.topics.iter().map(|topic| topic.name.as_str()));
    let mut results: Vec<CreatableTopicResult> = Vec::with_capacity(request.topics.len());
    let (mut wanted, mut refused) = (Vec::new(), BTreeSet::new());
    let failed = |name: &KString, failure: Failure| CreatableTopicResult {
        name: name.clone(),
        error_code: failure.code,
        error_message: Some(KString::from(failure.message)),
        ..Default::default()
    };
    for topic in &request.topics {
        let checked = if twice.contains(topic.name.as_str()) {
            Err(named_twice())
        } else {
            let allowed = call.rights.require_unless(
                Operation::Create,
                Operation::Create,
                Resource::topic(&topic.name),
            );
            allowed.map_err(Failure::from).and_then(|()| {
                // Tools that create a topic "if not exists" look for this error, whatever else the request says.
                new_topic(topic).map_err(|failure| {
                    match cluster.image(&call.context).topic_by_name(&topic.name) {
                        Some(known) => Failure::new(
                            ErrorCode::TopicAlreadyExists,
                            format!("topic '{}' already exists", known.name),
                        ),
                        None => failure,
                    }
                })
            })
        };
        match checked {
            Ok(new) => wanted.push((topic, new)),
            Err(failure) => {
                if refused.insert(topic.name.as_str()) {
                    results.push(failed(&topic.name, failure));
                }
            }
        }
    }
    if wanted.is_empty() {
        return CreateTopicsResponse { topics: results, ..Default::default() };
    }
    let carried = internal::CreateTopicsRequest {
        topics: wanted.iter().map(|(_, new)| new.clone()).collect(),
        validate_only: request.validate_only,
    };
    match admin.create_topics(&paced(admin, call, 6).await, carried, within(request.timeout_ms)).await {
        Err(failure) => results.extend(wanted.iter().map(|(topic, _)| failed(&topic.name, failure.clone()))),
        Ok(response) => {
            let asked: BTreeMap<&str, &v1::NewTopic> =
                wanted.iter().map(|(topic, new)| (topic.name.as_str(), new)).collect();
            for result in response.results {
                results.push(created(admin, call, result, &asked));
            }
        }
    }
    CreateTopicsResponse { topics: results, throttle_time_ms: throttle_time_ms(admin, call) }
}

/// The context of a change of partitions. Versions before `refusable_from` wait for their quota here (KIP-599).
async fn paced(admin: &Admin, call: &Call, refusable_from: i16) -> RequestContext {
    /// Clients give a request up after 30 s.
    const WAIT_MAX: Duration = Duration::from_secs(20);
    let mut context = call.context.clone();
    if let Origin::Kafka { has_waited, .. } = &mut context.origin
        && call.version < refusable_from
    {
        // Asks again after each wait, or all that have waited together would pass together.
        let (mut owed, mut left) = (admin.mutation_throttle(&call.context), WAIT_MAX);
        while !owed.is_zero() && !left.is_zero() {
            let wait = owed.max(Duration::from_millis(1)).min(left);
            tokio::time::sleep(wait).await;
            (owed, left) = (admin.mutation_throttle(&call.context), left - wait);
        }
        // One that still owes is refused all the same: else it could go on at a request every 20 s.
        *has_waited = owed.is_zero();
    }
    context
}

/// How long the client should wait before its next change (KIP-599).
fn throttle_time_ms(admin: &Admin, call: &Call) -> i32 {
    i32::try_from(admin.mutation_throttle(&call.context).as_millis()).unwrap_or(i32::MAX)
}

fn created(
    admin: &Admin,
    call: &Call,
    result: v1::create_topics_response::Result,
    asked: &BTreeMap<&str, &v1::NewTopic>,
) -> CreatableTopicResult {
    let name = KString::from(&*result.name);
    let (error_code, error_message) = error_fields(result.error.map(Failure::from));
    if error_code != ErrorCode::None {
        return CreatableTopicResult { name, error_code, error_message, ..Default::default() };
    }
    // A topic that was only validated has no id, but Kafka returns a random one.
    let topic_id = TopicId::parse(&result.topic_id)
        .filter(|id| *id != TopicId::ZERO)
        .unwrap_or_else(|| TopicId::from_bytes(RealEntropy.uuid().into_bytes()));
    if !call.rights.permits(Operation::DescribeConfigs, Resource::topic(&name)) {
        // Older versions have no configurations, and no field for the error.
        let topic_config_error_code =
            if call.version >= 5 { ErrorCode::TopicAuthorizationFailed } else { ErrorCode::None };
        return CreatableTopicResult {
            name,
            topic_id,
            topic_config_error_code,
            error_message,
            ..Default::default()
        };
    }
    let own = asked.get(&*result.name).into_iter().flat_map(|new| &new.configs);
    let configs = admin.entries_with(
        &own.map(|(key, value)| (Arc::from(key.as_str()), Arc::from(value.as_str()))).collect(),
        result.replication_factor.try_into().unwrap_or(0),
    );
    CreatableTopicResult {
        name,
        topic_id,
        error_code,
        num_partitions: result.partitions,
        replication_factor: i16::try_from(result.replication_factor).unwrap_or(i16::MAX),
        configs: Some(
            configs
                .into_iter()
                .map(|entry| CreatableTopicConfigs {
                    name: KString::from_static(entry.resolved.def.name),
                    read_only: entry.read_only,
                    config_source: entry.resolved.source as i8,
                    value: Some(KString::from(entry.resolved.value)),
                    is_sensitive: false,
                })
                .collect(),
        ),
        ..Default::default()
    }
}

/// Creates topics that a Metadata request asked for, with the cluster's defaults. Failures show in the answer.
pub(crate) async fn auto_create(admin: &Admin, call: &Call, names: Vec<TopicName>) {
    let carried = internal::CreateTopicsRequest {
        topics: names
            .iter()
            .map(|name| v1::NewTopic { name: name.as_str().to_owned(), ..Default::default() })
            .collect(),
        validate_only: false,
    };
    match admin.create_topics(&call.context, carried, within(0)).await {
        Ok(response) => {
            for result in response.results {
                // Two clients may ask at once: one of them creates it.
                if let Some(error) =
                    result.error.filter(|error| error.error_code() != v1::ErrorCode::TopicAlreadyExists)
                {
                    tracing::warn!(topic = result.name, %error, "cannot create topic on demand");
                }
            }
        }
        Err(error) => tracing::warn!(?names, %error, "cannot create topics on demand"),
    }
}

pub(crate) async fn delete_topics(
    admin: &Admin,
    call: &Call,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    use internal::delete_topics_request::{Topic, topic::By};
    // One with both a name and an id might be two topics, and the wrong one must not go.
    let (clear, unclear): (Vec<_>, Vec<_>) =
        request.topics.iter().partition(|topic| topic.name.is_some() == (topic.topic_id == TopicId::ZERO));
    // Each version of the request has only one of the two lists.
    let named = clear.iter().map(|topic| (topic.name.as_ref(), topic.topic_id));
    let mut named: Vec<_> =
        named.chain(request.topic_names.iter().map(|name| (Some(name), TopicId::ZERO))).collect();
    let twice = duplicates(named.iter().copied());
    named.retain(|topic| !twice.contains(topic));
    let topics: Vec<Topic> = named
        .iter()
        .map(|(name, id)| Topic {
            by: Some(match name {
                Some(name) => By::Name(name.to_string()),
                None => By::TopicId(id.to_bytes().to_vec().into()),
            }),
        })
        .collect();
    let by_id = |bytes: &[u8]| <[u8; 16]>::try_from(bytes).map_or(TopicId::ZERO, TopicId::from_bytes);
    let result = |name, topic_id, failure| {
        let (error_code, error_message) = error_fields(failure);
        DeletableTopicResult { name, topic_id, error_code, error_message }
    };
    let mut responses = Vec::new();
    match admin.delete_topics(&paced(admin, call, 5).await, topics, within(request.timeout_ms)).await {
        Ok(response) => responses.extend(response.results.into_iter().map(|one| {
            let topic_id = by_id(&one.topic_id);
            // Only an id that no topic has goes without a name.
            let has_name = !one.name.is_empty() || topic_id == TopicId::ZERO;
            result(has_name.then(|| KString::from(&*one.name)), topic_id, one.error.map(Failure::from))
        })),
        Err(failure) => {
            for (name, id) in named {
                responses.push(result(name.cloned(), id, Some(failure.clone())));
            }
        }
    }
    responses.extend(twice.into_iter().map(|(name, id)| result(name.cloned(), id, Some(named_twice()))));
    for topic in unclear {
        let failure = invalid("specify the topic either by its name or by its id");
        responses.push(result(topic.name.clone(), topic.topic_id, Some(failure)));
    }
    DeleteTopicsResponse { responses, throttle_time_ms: throttle_time_ms(admin, call) }
}

pub(crate) async fn create_partitions(
    admin: &Admin,
    cluster: &Cluster,
    call: &Call,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let twice = duplicates(request.topics.iter().map(|topic| topic.name.as_str()));
    let result = |name: &str, failure| {
        let (error_code, error_message) = error_fields(failure);
        CreatePartitionsTopicResult { name: KString::from(name), error_code, error_message }
    };
    let mut results: Vec<_> = twice.iter().map(|name| result(name, Some(named_twice()))).collect();
    let image = cluster.image(&call.context);
    let topics: Vec<_> = request
        .topics
        .iter()
        .filter(|topic| !twice.contains(topic.name.as_str()))
        .map(|topic| {
            // Kafka's assignment lists only the new partitions, in order after those that exist.
            let existing = image.topic_by_name(&topic.name).map_or(0, semel_metadata::Topic::partition_count);
            internal::create_partitions_request::Topic {
                name: topic.name.to_string(),
                count: topic.count,
                assignments: (existing..)
                    .zip(topic.assignments.iter().flatten())
                    .map(|(partition, one)| v1::ReplicaAssignment {
                        partition,
                        brokers: one.broker_ids.clone(),
                    })
                    .collect(),
            }
        })
        .collect();
    if !topics.is_empty() {
        let carried = internal::CreatePartitionsRequest {
            topics: topics.clone(),
            validate_only: request.validate_only,
        };
        match admin.create_partitions(&paced(admin, call, 3).await, carried, within(request.timeout_ms)).await
        {
            Ok(done) => {
                results.extend(
                    done.results.into_iter().map(|one| result(&one.name, one.error.map(Failure::from))),
                );
            }
            Err(failure) => results.extend(topics.iter().map(|one| result(&one.name, Some(failure.clone())))),
        }
    }
    CreatePartitionsResponse { results, throttle_time_ms: throttle_time_ms(admin, call) }
}
