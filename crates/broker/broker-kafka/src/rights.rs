//! The rights that each kind of request needs, as Kafka has them. A kind without an entry does not compile.
//!
//! What a request needs as a whole is checked here, before its handler sees it. What it needs for each resource that it names is
//! checked before anything is done about that one: by the operation where gRPC has it too, else by the handler.

use semel_broker_ops::{Failure, require_transaction};
use semel_kafka_gateway::Reply;
use semel_kafka_wire::{KString, Request, Response, messages as m};
use semel_metadata::acl::{CLUSTER, Operation, Operation::*, Resource};
use semel_record::BatchHeader;

use crate::{call::Call, groups, produce, range::Range, transactions, users};

/// The response to a request that its client may not send at all.
pub(crate) fn refusal(call: &Call, request: &Request) -> Option<Reply<Range>> {
    if !call.rights.is_limited() {
        return None;
    }
    let response = check(call, request).err()?;
    Some(match request {
        Request::Produce(request) if request.acks == 0 => {
            Reply::Close { reason: "produce with acks=0 is not authorized".to_owned() }
        }
        _ => Reply::now(*response),
    })
}

/// A response that has the error alone.
macro_rules! with {
    ($response:ident $(, $field:ident: $value:expr)*) => {
        |failure: Failure| m::$response { error_code: failure.code, $($field: $value,)* ..Default::default() }
    };
}

/// The same, with its message.
macro_rules! told {
    ($response:ident $(, $field:ident: $value:expr)*) => {
        |failure: Failure| m::$response {
            error_code: failure.code,
            error_message: Some(failure.message.into()),
            $($field: $value,)*
            ..Default::default()
        }
    };
}

fn refuse<R: Into<Response>>(
    checked: Result<(), Failure>,
    response: impl FnOnce(Failure) -> R,
) -> Result<(), Box<Response>> {
    checked.map_err(|failure| Box::new(response(failure).into()))
}

fn check(call: &Call, request: &Request) -> Result<(), Box<Response>> {
    let need = |operation: Operation, resource: Resource<'_>| {
        call.rights.require(operation, resource).map_err(Failure::from)
    };
    let cluster = |operation| need(operation, CLUSTER);
    let group = |operation, id: &str| need(operation, Resource::group(id));
    let transaction = |id: &str| need(Write, Resource::transactional_id(id));
    let describe_all = |topics: &mut dyn Iterator<Item = &KString>| {
        topics.map(|name| need(Describe, Resource::topic(name))).find(Result::is_err).unwrap_or(Ok(()))
    };
    match request {
        // And WRITE on each topic.
        Request::Produce(request) => {
            let mut batches = request.topic_data.iter().flat_map(|topic| &topic.partition_data).flat_map(|one| &one.records);
            if !batches.any(|batch| BatchHeader::parse(batch).is_ok_and(|header| header.attributes.is_transactional())) {
                return Ok(());
            }
            refuse(require_transaction(&call.rights, request.transactional_id.as_deref()), |failure| produce::refuse_all(request, &failure))
        }
        // Without an id: WRITE on some topic, or IDEMPOTENT_WRITE on the cluster.
        Request::InitProducerId(request) => refuse(
            request.transactional_id.as_deref().map_or(Ok(()), transaction),
            with!(InitProducerIdResponse, producer_id: -1, producer_epoch: -1),
        ),
        // The form that brokers send.
        Request::AddPartitionsToTxn(_) if call.version >= transactions::SEVERAL_TRANSACTIONS_FROM => {
            refuse(cluster(ClusterAction), with!(AddPartitionsToTxnResponse))
        }
        // And WRITE on each topic.
        Request::AddPartitionsToTxn(request) => {
            refuse(transaction(&request.v3_and_below_transactional_id), |failure| transactions::none_added(request, failure.code))
        }
        Request::AddOffsetsToTxn(request) => refuse(
            transaction(&request.transactional_id).and_then(|()| group(Read, &request.group_id)),
            with!(AddOffsetsToTxnResponse),
        ),
        Request::EndTxn(request) => refuse(transaction(&request.transactional_id), with!(EndTxnResponse, producer_epoch: -1)),
        // And READ on each topic.
        Request::TxnOffsetCommit(request) => refuse(
            transaction(&request.transactional_id).and_then(|()| group(Read, &request.group_id)),
            |failure| groups::no_txn_offset_commit(request, failure.code),
        ),
        // And READ on each topic.
        Request::OffsetCommit(request) => refuse(group(Read, &request.group_id), |failure| groups::no_offset_commit(request, failure.code)),
        // And READ on each topic.
        Request::OffsetDelete(request) => refuse(group(Delete, &request.group_id), with!(OffsetDeleteResponse)),

        Request::JoinGroup(request) => refuse(group(Read, &request.group_id), |failure| groups::not_joined(call, request, failure.code)),
        Request::SyncGroup(request) => refuse(group(Read, &request.group_id), with!(SyncGroupResponse)),
        Request::Heartbeat(request) => refuse(group(Read, &request.group_id), with!(HeartbeatResponse)),
        Request::LeaveGroup(request) => refuse(group(Read, &request.group_id), with!(LeaveGroupResponse)),
        Request::ConsumerGroupHeartbeat(request) => refuse(
            group(Read, &request.group_id).and_then(|()| describe_all(&mut request.subscribed_topic_names.iter().flatten())),
            told!(ConsumerGroupHeartbeatResponse),
        ),
        Request::ShareGroupHeartbeat(request) => refuse(
            group(Read, &request.group_id).and_then(|()| describe_all(&mut request.subscribed_topic_names.iter().flatten())),
            told!(ShareGroupHeartbeatResponse),
        ),
        Request::StreamsGroupHeartbeat(request) => {
            let mut topics = request.topology.iter().flat_map(|topology| &topology.subtopologies).flat_map(|part| {
                let internal = part.repartition_source_topics.iter().chain(&part.state_changelog_topics);
                part.source_topics.iter().chain(&part.repartition_sink_topics).chain(internal.map(|topic| &topic.name))
            });
            refuse(
                group(Read, &request.group_id).and_then(|()| describe_all(&mut topics)),
                told!(StreamsGroupHeartbeatResponse, status: Some(Vec::new())),
            )
        }
        // And READ on each topic.
        Request::AlterShareGroupOffsets(request) => refuse(group(Read, &request.group_id), told!(AlterShareGroupOffsetsResponse)),
        // And READ on each topic.
        Request::DeleteShareGroupOffsets(request) => refuse(group(Delete, &request.group_id), told!(DeleteShareGroupOffsetsResponse)),

        Request::ListConfigResources(_) => refuse(cluster(DescribeConfigs), with!(ListConfigResourcesResponse)),
        Request::ListPartitionReassignments(_) => refuse(cluster(Describe), told!(ListPartitionReassignmentsResponse)),
        Request::DescribeQuorum(_) => refuse(cluster(Describe), with!(DescribeQuorumResponse)),
        Request::AddRaftVoter(_) => refuse(cluster(Alter), told!(AddRaftVoterResponse)),
        Request::RemoveRaftVoter(_) => refuse(cluster(Alter), told!(RemoveRaftVoterResponse)),
        Request::DescribeClientQuotas(_) => refuse(cluster(DescribeConfigs), told!(DescribeClientQuotasResponse, entries: None)),
        Request::DescribeUserScramCredentials(_) => refuse(cluster(Describe), told!(DescribeUserScramCredentialsResponse)),
        Request::AlterUserScramCredentials(request) => refuse(
            call.rights.require_always(Alter, CLUSTER).map_err(Failure::from),
            |failure| users::none_changed(request, &failure),
        ),

        // READ on each topic; the share requests also on the group.
        Request::Fetch(_) | Request::DescribeProducers(_) | Request::ShareFetch(_) | Request::ShareAcknowledge(_)
        // DESCRIBE on each topic. Metadata creates one with CREATE on it or on the cluster.
        | Request::ListOffsets(_) | Request::OffsetForLeaderEpoch(_) | Request::Metadata(_) | Request::DescribeTopicPartitions(_)
        // DELETE on each topic.
        | Request::DeleteRecords(_)
        // CREATE or DELETE on each topic or on the cluster; ALTER on each topic.
        | Request::CreateTopics(_) | Request::DeleteTopics(_) | Request::CreatePartitions(_)
        // DESCRIBE_CONFIGS or ALTER_CONFIGS on each topic or group, or on the cluster for all else.
        | Request::DescribeConfigs(_) | Request::AlterConfigs(_) | Request::IncrementalAlterConfigs(_) | Request::AlterClientQuotas(_)
        // DESCRIBE on each group or transactional id, and on the topics in the response.
        | Request::FindCoordinator(_) | Request::OffsetFetch(_) | Request::DescribeGroups(_) | Request::ConsumerGroupDescribe(_)
        | Request::StreamsGroupDescribe(_) | Request::ShareGroupDescribe(_) | Request::DescribeShareGroupOffsets(_)
        | Request::DescribeTransactions(_) | Request::ListGroups(_) | Request::ListTransactions(_)
        // DELETE on each group.
        | Request::DeleteGroups(_)
        // DESCRIBE on the cluster.
        | Request::DescribeLogDirs(_) | Request::DescribeAcls(_)
        // ALTER on the cluster; for markers CLUSTER_ACTION will do too.
        | Request::WriteTxnMarkers(_) | Request::ElectLeaders(_) | Request::AlterPartitionReassignments(_)
        | Request::AlterReplicaLogDirs(_) | Request::UnregisterBroker(_) | Request::UpdateFeatures(_) | Request::CreateAcls(_)
        | Request::DeleteAcls(_)
        // Nothing.
        | Request::DescribeCluster(_) | Request::ApiVersions(_) | Request::SaslHandshake(_) | Request::SaslAuthenticate(_)
        | Request::GetTelemetrySubscriptions(_) | Request::PushTelemetry(_)
        // Not served.
        | Request::ReadShareGroupState(_) | Request::WriteShareGroupState(_) => Ok(()),
    }
}
