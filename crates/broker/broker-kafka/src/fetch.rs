//! Fetch, with its incremental sessions (KIP-227).

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use semel_broker_ops::{
    AtHoles, Cluster, Failure, Fetch, FetchOptions, FetchPosition, Fetched, Isolation, Records, ServedBy,
    Splice, TopicRef,
};
use semel_env::Clock;
use semel_kafka_gateway::{
    Answer, Reply,
    fetch_session::{SessionCache, SessionFetch},
};
use semel_kafka_wire::{
    ErrorCode, Records as RecordsField,
    messages::fetch::{
        AbortedTransaction, FetchRequest, FetchResponse, FetchTopic, FetchableTopicResponse,
        LeaderIdAndEpoch, NodeEndpoint, PartitionData,
    },
};
use semel_metadata::acl::{CLUSTER, Operation};
use semel_model::Offset;
use tokio::time::Instant;

use crate::{
    call::Call,
    leader_hints::LeaderHints,
    offsets::{isolation, told},
    range::Range,
};

/// From this version on, topics are named by their ids.
const TOPIC_IDS_FROM: i16 = 13;
/// From this version on a client names its rack, and understands that another replica may serve it (KIP-392).
const ANY_REPLICA_FROM: i16 = 11;
/// Clients of earlier versions, such as kafka-go and kafka-python 2.0, may deliver control records as data.
const MARKERS_UNDERSTOOD_FROM: i16 = 11;
/// From this version on a refusal says who leads (KIP-951); from the other on, where.
const CURRENT_LEADER_FROM: i16 = 12;
const NODE_ENDPOINTS_FROM: i16 = 16;

/// The fetch sessions of this broker's clients.
pub(crate) struct FetchSessions {
    pub(crate) cache: SessionCache,
    pub(crate) clock: Arc<dyn Clock>,
}

pub(crate) fn fetch(
    records: &Arc<Records>,
    cluster: &Arc<Cluster>,
    sessions: &Arc<FetchSessions>,
    call: Call,
    mut request: FetchRequest,
) -> Reply<Range> {
    if request.replica_id >= 0 || request.replica_state.replica_id >= 0 {
        return Reply::now(refuse_follower(&call, request));
    }
    let now = sessions.clock.monotonic_stamp();
    let mut session = match sessions.cache.begin((&call.context).into(), &mut request, call.version, now) {
        Ok(session) => session,
        Err(error_code) => return Reply::now(FetchResponse { error_code, ..Default::default() }),
    };
    let isolation = isolation(request.isolation_level);
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    if let Some(changes) = session.changes() {
        let (records, cluster, sessions, deadline) =
            (records.clone(), cluster.clone(), sessions.clone(), Instant::now() + wait);
        return Reply::later(async move {
            loop {
                let slots = session.select(cluster.image(&call.context).index());
                let fetch = begin(&records, &call, &request, &session.topics);
                fetch.watch(&changes, &slots);
                if let Some(results) = fetch.read_or_wait(changes.reader(), deadline - wait, deadline).await {
                    return respond(&cluster, &sessions, &call, session, isolation, &fetch, results);
                }
            }
        });
    }
    let fetch = begin(records, &call, &request, &session.topics);
    if let Some(results) = fetch.try_now(!wait.is_zero()) {
        return respond(cluster, sessions, &call, session, isolation, &fetch, results);
    }
    let (cluster, sessions, deadline) = (cluster.clone(), sessions.clone(), Instant::now() + wait);
    Reply::later(async move {
        respond(&cluster, &sessions, &call, session, isolation, &fetch, fetch.long_poll(deadline).await)
    })
}

/// `topics` come from its session.
fn begin(records: &Arc<Records>, call: &Call, request: &FetchRequest, topics: &[FetchTopic]) -> Fetch {
    let (bytes, any_replica) = (|asked: i32| asked.max(0).unsigned_abs(), call.version >= ANY_REPLICA_FROM);
    let options = FetchOptions {
        isolation: isolation(request.isolation_level),
        served_by: if any_replica { ServedBy::AnyReplica } else { ServedBy::Leader },
        rack: (any_replica && !request.rack_id.is_empty()).then(|| request.rack_id.to_string()),
        max_bytes: bytes(request.max_bytes),
        min_bytes: bytes(request.min_bytes),
    };
    let mut fetch = records.fetch(&call.context, options);
    if &*call.context.client_id != semel_metadata::mirror::CLIENT_ID {
        fetch.hide_holes(if call.version >= MARKERS_UNDERSTOOD_FROM {
            AtHoles::Marker
        } else {
            AtHoles::Wait
        });
    }
    for topic in topics {
        for asked in &topic.partitions {
            let position = FetchPosition {
                offset: Offset(asked.fetch_offset),
                max_bytes: bytes(asked.partition_max_bytes),
                // In this request alone, Kafka takes any negative epoch for none.
                leader_epoch: told(asked.current_leader_epoch.max(-1)),
            };
            fetch.add(topic_ref(topic, call.version), asked.partition, position);
        }
    }
    fetch
}

/// Brokers replicate by gRPC; a Kafka broker that follows this one is not one of ours. With ACLs the errors are Kafka's.
fn refuse_follower(call: &Call, request: FetchRequest) -> FetchResponse {
    if !call.rights.is_limited() {
        return FetchResponse { error_code: ErrorCode::ClusterAuthorizationFailed, ..Default::default() };
    }
    let error_code = match call.rights.require(Operation::ClusterAction, CLUSTER) {
        Ok(()) => ErrorCode::NotLeaderOrFollower,
        Err(_) => ErrorCode::TopicAuthorizationFailed,
    };
    let responses = request.topics.into_iter().map(|FetchTopic { topic, topic_id, partitions }| {
        let partitions = partitions.iter().map(|asked| refused(asked.partition, error_code)).collect();
        FetchableTopicResponse { topic, topic_id, partitions }
    });
    FetchResponse { responses: responses.collect(), ..Default::default() }
}

fn refused(partition_index: i32, error_code: ErrorCode) -> PartitionData {
    PartitionData {
        partition_index,
        error_code,
        high_watermark: -1,
        records: RecordsField::Bytes(Bytes::new()),
        ..Default::default()
    }
}

fn respond(
    cluster: &Cluster,
    sessions: &FetchSessions,
    call: &Call,
    session: SessionFetch,
    isolation: Isolation,
    fetch: &Fetch,
    results: Vec<Result<Fetched, Failure>>,
) -> Reply<Range> {
    let mut splices = fetch.take_splices();
    let (mut response, mut ranges) = (FetchResponse::default(), Vec::new());
    let (mut results, mut leaders) = (results.into_iter().enumerate(), LeaderHints::new(cluster, call));
    for topic in &session.topics {
        let partitions =
            topic.partitions.iter().zip(&mut results).map(|(asked, (index, result))| match result {
                Ok(fetched) => {
                    found(asked.partition, fetched, splices.remove(&index), isolation, &mut ranges)
                }
                Err(failure) => {
                    let mut data = refused(asked.partition, failure.code);
                    if call.version >= CURRENT_LEADER_FROM
                        && let Some((leader_id, leader_epoch)) =
                            leaders.after(&failure, topic_ref(topic, call.version), asked.partition)
                    {
                        data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
                    }
                    data
                }
            });
        let partitions = partitions.collect();
        response.responses.push(FetchableTopicResponse {
            topic: topic.topic.clone(),
            topic_id: topic.topic_id,
            partitions,
        });
    }
    sessions.cache.finish(session, &mut response, sessions.clock.monotonic_stamp());
    if response.responses.is_empty() {
        // A session leaves out partitions without news, never one with records or an error; but one that was overtaken by another
        // request loses them all.
        ranges.clear();
    } else if call.version >= NODE_ENDPOINTS_FROM {
        response.node_endpoints =
            leaders.endpoints(|node_id, host, port, rack| NodeEndpoint { node_id, host, port, rack });
    }
    Reply::Now(Answer { response: response.into(), ranges })
}

fn found(
    partition_index: i32,
    fetched: Fetched,
    splice: Option<Splice>,
    isolation: Isolation,
    ranges: &mut Vec<Range>,
) -> PartitionData {
    let Fetched { read, preferred_replica } = fetched;
    let mut data = PartitionData {
        partition_index,
        high_watermark: read.high_watermark.get(),
        last_stable_offset: read.last_stable_offset.get(),
        log_start_offset: read.log_start_offset.get(),
        // As Kafka: no records are empty bytes, not null.
        records: read.slice.map_or_else(
            || RecordsField::Bytes(Bytes::new()),
            |batches| Range::push_spliced(ranges, batches, splice),
        ),
        ..Default::default()
    };
    if let Some(replica) = preferred_replica {
        data.preferred_read_replica = replica.get();
    } else {
        let aborted = read.aborted.iter().map(|one| AbortedTransaction {
            producer_id: one.producer_id.get(),
            first_offset: one.first_offset.get(),
        });
        data.aborted_transactions = (isolation == Isolation::ReadCommitted).then(|| aborted.collect());
    }
    data
}

fn topic_ref(topic: &FetchTopic, version: i16) -> TopicRef<'_> {
    if version >= TOPIC_IDS_FROM { TopicRef::Id(topic.topic_id) } else { TopicRef::Name(&topic.topic) }
}
