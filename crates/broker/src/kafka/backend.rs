//! The broker as the Kafka listener's backend: one match over the requests it serves.

use std::{io, os::fd::BorrowedFd, sync::Arc, time::Duration};

use semel_env::DiskFile as _;
use semel_kafka_gateway::{
    ApiRange, Backend, Client, ConnectionInfo, FileRange, NodeInfo, Reply, RequestContext, Traffic,
};
use semel_kafka_wire::{ApiKey, Request, Response};

use super::{
    acls, configs, fetch, find_coordinator::find_coordinator, groups, held_heartbeats, log_dirs, metadata,
    offset_fetch::offset_fetch, offsets, produce, producers, quorum, quotas, reassignments, share_fetch,
    share_groups, streams_groups, topics, transactions, users,
};
use crate::{coordinators::Caller, node::Node, partition::Slice};

/// The APIs served, each in all versions that Kafka advertises.
const SERVED: &[ApiKey] = &[
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::FindCoordinator,
    ApiKey::JoinGroup,
    ApiKey::Heartbeat,
    ApiKey::LeaveGroup,
    ApiKey::SyncGroup,
    ApiKey::DescribeGroups,
    ApiKey::ListGroups,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::DeleteRecords,
    ApiKey::InitProducerId,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::EndTxn,
    ApiKey::WriteTxnMarkers,
    ApiKey::TxnOffsetCommit,
    ApiKey::CreatePartitions,
    ApiKey::DescribeConfigs,
    ApiKey::AlterConfigs,
    ApiKey::DeleteGroups,
    ApiKey::ElectLeaders,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::AlterPartitionReassignments,
    ApiKey::ListPartitionReassignments,
    ApiKey::OffsetDelete,
    ApiKey::DescribeQuorum,
    ApiKey::UpdateFeatures,
    ApiKey::DescribeLogDirs,
    ApiKey::DescribeCluster,
    ApiKey::DescribeProducers,
    ApiKey::UnregisterBroker,
    ApiKey::DescribeTransactions,
    ApiKey::ListTransactions,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ConsumerGroupDescribe,
    ApiKey::ListConfigResources,
    ApiKey::DescribeTopicPartitions,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
    ApiKey::DescribeUserScramCredentials,
    ApiKey::AlterUserScramCredentials,
    ApiKey::DescribeAcls,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::AlterReplicaLogDirs,
    ApiKey::DescribeClientQuotas,
    ApiKey::AlterClientQuotas,
    ApiKey::StreamsGroupHeartbeat,
    ApiKey::StreamsGroupDescribe,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::ShareGroupDescribe,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
    ApiKey::DescribeShareGroupOffsets,
    ApiKey::AlterShareGroupOffsets,
    ApiKey::DeleteShareGroupOffsets,
    // The gateway answers these.
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
];

/// Whole batches that leave by `sendfile`.
pub(crate) struct Range(pub(crate) Slice);

impl FileRange for Range {
    fn position(&self) -> u64 {
        self.0.position
    }

    fn len(&self) -> u64 {
        u64::from(self.0.len)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.0.file.as_fd()
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.0.file.read_at(buffer, position)
    }
}

/// Answers Kafka requests. Cheap to clone.
#[derive(Clone)]
pub(crate) struct KafkaBackend {
    pub(crate) node: Arc<Node>,
}

impl KafkaBackend {
    /// A topic that is created by the question is unknown in its answer, as in Kafka, whose clients rely on that; it is there when
    /// they ask again.
    fn metadata(&self, request: semel_kafka_wire::messages::MetadataRequest, version: i16) -> Reply<Range> {
        let (missing, response) = (
            metadata::topics_to_create(&self.node, &request),
            metadata::metadata(&self.node, &request, version),
        );
        if missing.is_empty() {
            return Reply::now(response);
        }
        self.later(|node| async move {
            topics::auto_create(&node, missing).await;
            response
        })
    }

    /// For answers that read or write files for longer than a network thread may: off it.
    fn blocking<T>(&self, answer: impl FnOnce(&Node) -> T + Send + 'static) -> Reply<Range>
    where
        T: Into<Response> + Send + 'static,
    {
        let node = self.node.clone();
        Reply::later(async move {
            match tokio::task::spawn_blocking(move || answer(&node)).await {
                Ok(response) => Reply::now(response),
                Err(error) => Reply::Close { reason: format!("the response was abandoned: {error}") },
            }
        })
    }

    fn later<F>(&self, answer: impl FnOnce(Arc<Node>) -> F) -> Reply<Range>
    where
        F: Future + Send + 'static,
        F::Output: Into<Response>,
    {
        let answer = answer(self.node.clone());
        Reply::later(async move { Reply::now(answer.await) })
    }
}

impl KafkaBackend {
    /// What operators change of the cluster, and ask of it.
    fn operated(&self, context: &RequestContext, request: Request) -> Reply<Range> {
        let version = context.version;
        match request {
            Request::ElectLeaders(request) => {
                self.later(
                    move |node| async move { reassignments::elect_leaders(&node, request, version).await },
                )
            }
            Request::AlterPartitionReassignments(request) => self.later(|node| async move {
                reassignments::alter_partition_reassignments(&node, request).await
            }),
            Request::ListPartitionReassignments(request) => {
                Reply::now(reassignments::list_partition_reassignments(&self.node.metadata.image(), &request))
            }
            Request::DescribeQuorum(request) => {
                self.later(move |node| async move { quorum::describe_quorum(&node, request, version).await })
            }
            Request::UpdateFeatures(request) => {
                self.later(move |node| async move { quorum::update_features(&node, request, version).await })
            }
            Request::UnregisterBroker(request) => {
                self.later(|node| async move { quorum::unregister_broker(&node, request).await })
            }
            Request::AddRaftVoter(request) => {
                self.later(|node| async move { quorum::add_raft_voter(&node, request).await })
            }
            Request::RemoveRaftVoter(request) => {
                self.later(|node| async move { quorum::remove_raft_voter(&node, request).await })
            }
            Request::DescribeUserScramCredentials(request) => {
                Reply::now(users::describe(&self.node.metadata.image(), &request))
            }
            Request::AlterUserScramCredentials(request) => {
                self.later(|node| async move { users::change(&node, request).await })
            }
            Request::DescribeAcls(_) => Reply::now(acls::describe()),
            Request::CreateAcls(request) => Reply::now(acls::create(&request)),
            Request::DeleteAcls(request) => Reply::now(acls::delete(&request)),
            Request::AlterReplicaLogDirs(request) => {
                Reply::now(log_dirs::alter_replica_log_dirs(&self.node, &request))
            }
            Request::DescribeClientQuotas(request) => {
                Reply::now(quotas::describe(&self.node.metadata.image(), &request))
            }
            Request::AlterClientQuotas(request) => {
                self.later(|node| async move { quotas::alter(&node, request).await })
            }
            other => self.coordinated(context, other),
        }
    }

    /// Requests for coordinators. A client that sends several at once relies on their order (two commits of one
    /// partition, say), as Kafka has one request of a connection in work at a time. Offset commits go on side by side: the
    /// coordinator takes them in the order in which they are begun, and one append keeps many.
    fn coordinated(&self, context: &RequestContext, request: Request) -> Reply<Range> {
        let (node, caller, version) = (self.node.clone(), Caller::of(context), context.version);
        macro_rules! in_turn {
            ($answer:path, $request:ident) => {
                Reply::in_turn(async move { Reply::now($answer(&node, &caller, $request, version).await) })
            };
        }
        match request {
            Request::InitProducerId(request) => in_turn!(transactions::init_producer_id, request),
            Request::AddPartitionsToTxn(request) => in_turn!(transactions::add_partitions_to_txn, request),
            Request::AddOffsetsToTxn(request) => in_turn!(transactions::add_offsets_to_txn, request),
            Request::EndTxn(request) => in_turn!(transactions::end_txn, request),
            Request::ListTransactions(request) => in_turn!(transactions::list_transactions, request),
            Request::DescribeTransactions(request) => in_turn!(transactions::describe_transactions, request),
            Request::WriteTxnMarkers(request) => {
                Reply::in_turn(
                    async move { Reply::now(transactions::write_txn_markers(&node, request).await) },
                )
            }
            Request::TxnOffsetCommit(request) => in_turn!(groups::txn_offset_commit, request),
            Request::OffsetCommit(request) => Reply::in_order(async move {
                Reply::now(groups::offset_commit(&node, &caller, request, version).await)
            }),
            Request::OffsetFetch(request) => in_turn!(offset_fetch, request),
            Request::OffsetDelete(request) => in_turn!(groups::offset_delete, request),
            Request::JoinGroup(request) => in_turn!(groups::join_group, request),
            Request::SyncGroup(request) => in_turn!(groups::sync_group, request),
            Request::Heartbeat(request) => held_heartbeats::heartbeat(node, context, request),
            Request::LeaveGroup(request) => in_turn!(groups::leave_group, request),
            Request::ConsumerGroupHeartbeat(request) => in_turn!(groups::consumer_group_heartbeat, request),
            Request::ConsumerGroupDescribe(request) => in_turn!(groups::consumer_group_describe, request),
            Request::StreamsGroupHeartbeat(request) => in_turn!(streams_groups::heartbeat, request),
            Request::StreamsGroupDescribe(request) => in_turn!(groups::streams_group_describe, request),
            Request::ShareGroupHeartbeat(request) => in_turn!(share_groups::heartbeat, request),
            Request::ShareGroupDescribe(request) => in_turn!(groups::share_group_describe, request),
            Request::DescribeShareGroupOffsets(request) => in_turn!(share_groups::describe_offsets, request),
            Request::AlterShareGroupOffsets(request) => in_turn!(share_groups::alter_offsets, request),
            Request::DeleteShareGroupOffsets(request) => in_turn!(share_groups::delete_offsets, request),
            Request::DescribeGroups(request) => in_turn!(groups::describe_groups, request),
            Request::ListGroups(request) => in_turn!(groups::list_groups, request),
            Request::DeleteGroups(request) => in_turn!(groups::delete_groups, request),
            // The gateway lets nothing through that `apis` does not name.
            other => Reply::Close { reason: format!("{:?} is not served", other.key()) },
        }
    }
}

impl Backend for KafkaBackend {
    type Range = Range;

    fn call(&self, context: &RequestContext, request: Request) -> Reply<Range> {
        let node = &self.node;
        let version = context.version;
        match request {
            Request::Produce(request) => produce::produce(node, request, version),
            Request::Fetch(mut request) => {
                request.max_bytes = quotas::fetch_bytes(node, &context.client, request.max_bytes);
                fetch::fetch(node, request, version)
            }
            Request::ShareFetch(request) => share_fetch::fetch(node, context, request),
            Request::ShareAcknowledge(request) => share_fetch::acknowledge(node, context, request),
            Request::ListOffsets(request) if offsets::needs_records(&request) => {
                self.blocking(move |node| offsets::list_offsets(node, &request, version))
            }
            Request::ListOffsets(request) => Reply::now(offsets::list_offsets(node, &request, version)),
            Request::Metadata(request) => self.metadata(request, version),
            Request::FindCoordinator(request) => {
                self.later(move |node| async move { find_coordinator(&node, request, version).await })
            }
            Request::CreateTopics(request) => {
                self.later(|node| async move { topics::create_topics(&node, request).await })
            }
            Request::DeleteTopics(request) => {
                let (client, peer) = (&context.client, context.connection.peer);
                let by = format!("user {}, Kafka client {} at {peer}", client.user, client.id);
                self.later(
                    move |node| async move { topics::delete_topics(&node, request, version, &by).await },
                )
            }
            Request::DeleteRecords(request) => {
                self.later(move |node| async move { offsets::delete_records(&node, &request).await })
            }
            Request::OffsetForLeaderEpoch(request) => {
                Reply::now(offsets::offset_for_leader_epoch(node, &request))
            }
            Request::CreatePartitions(request) => {
                self.later(|node| async move { topics::create_partitions(&node, request).await })
            }
            Request::DescribeConfigs(request) => Reply::now(configs::describe_configs(node, &request)),
            Request::ListConfigResources(request) => {
                Reply::now(configs::list_config_resources(node, &request, version))
            }
            Request::AlterConfigs(request) => {
                self.later(|node| async move { configs::alter_configs(&node, request).await })
            }
            Request::IncrementalAlterConfigs(request) => {
                self.later(|node| async move { configs::incremental_alter_configs(&node, request).await })
            }
            Request::DescribeLogDirs(request) => Reply::now(log_dirs::describe_log_dirs(node, &request)),
            Request::DescribeCluster(request) => Reply::now(metadata::describe_cluster(node, &request)),
            Request::DescribeProducers(request) => Reply::now(producers::describe_producers(node, &request)),
            Request::DescribeTopicPartitions(request) => {
                Reply::now(metadata::describe_topic_partitions(node, &request))
            }
            other => self.operated(context, other),
        }
    }

    fn charge(&self, client: &Client, traffic: Traffic, bytes: u64) -> Duration {
        self.node.usage.charge(&self.node, client, traffic, bytes)
    }

    fn closed(&self, connection: &ConnectionInfo) {
        self.node.shares.disconnected(connection.id);
    }

    fn apis(&self) -> Vec<ApiRange> {
        SERVED.iter().filter_map(|key| ApiRange::all(*key)).collect()
    }

    fn node(&self) -> NodeInfo {
        let image = self.node.metadata.image();
        NodeInfo {
            cluster_id: image.cluster_id().map(str::to_owned),
            node_id: Some(self.node.id.get()),
            supported_features: Node::supported_features(),
            finalized_features: self.node.finalized_features(&image),
            // Java's producer believes the levels of the greatest epoch, and none at -1.
            finalized_features_epoch: i64::try_from(image.index().get()).unwrap_or(i64::MAX),
        }
    }
}
