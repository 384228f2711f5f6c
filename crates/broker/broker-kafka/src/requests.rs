//! Every kind of request, once. What ApiVersions lists and who answers both follow from the table, and a request that has a schema
//! and no row does not compile.
//!
//! A row names the kind, how it is scheduled, and its handler with the services that it gets. After those a handler takes the [`Call`]
//! and the request.
//!
//! | schedule | the handler |
//! |---|---|
//! | `now` | answers at once |
//! | `later` | is async; requests behind it go on meanwhile |
//! | `change` | as `later`, and is carried out even if its client hangs up, as in Kafka |
//! | `in_turn` | is async, and begins when all before it are answered: clients rely on the order of what they ask coordinators |
//! | `in_order` | as `in_turn`, but several go on side by side: the coordinator takes them in order, and one append keeps many |
//! | `custom` | chooses its own [`Reply`] |

use std::{ops::Deref, sync::Arc};

use semel_broker_ops::Operations;
use semel_kafka_gateway::Reply;
use semel_kafka_wire::{ApiKey, Request};

use crate::{call::Call, fetch::FetchSessions, held_heartbeats::HeldHeartbeats, range::Range};

/// What a row may name: the operations, and the state that only Kafka's protocol has.
pub(crate) struct Services {
    pub(crate) operations: Operations,
    pub(crate) fetch_sessions: Arc<FetchSessions>,
    pub(crate) held_heartbeats: Arc<HeldHeartbeats>,
}

impl Deref for Services {
    type Target = Operations;

    fn deref(&self) -> &Operations {
        &self.operations
    }
}

macro_rules! schedule {
    (now, $handler:path, $all:ident($($service:ident),*), $call:ident, $request:ident) => {
        Reply::now($handler($(&$all.$service,)* &$call, &$request))
    };
    (custom, $handler:path, $all:ident($($service:ident),*), $call:ident, $request:ident) => {
        $handler($(&$all.$service,)* $call, $request)
    };
    (change, $($rest:tt)*) => {
        schedule!(later, $($rest)*)
    };
    ($reply:ident, $handler:path, $all:ident($($service:ident),*), $call:ident, $request:ident) => {{
        let all = $all.clone();
        Reply::$reply(async move { Reply::now($handler($(&all.$service,)* &$call, $request).await) })
    }};
}

macro_rules! requests {
    (
        answered_by_the_gateway: [$($gateway:ident),*],
        not_served: [$($unserved:ident),*],
        $($kind:ident: $schedule:ident $module:ident::$handler:ident($($service:ident),*);)*
    ) => {
        /// The APIs that are served, each in all versions that Kafka advertises.
        pub(crate) fn served() -> impl Iterator<Item = ApiKey> {
            [$(ApiKey::$gateway,)* $(ApiKey::$kind,)*].into_iter()
        }

        /// Whether a request is an administrative change.
        pub(crate) fn is_change(key: ApiKey) -> bool {
            $((key == ApiKey::$kind && stringify!($schedule) == "change"))||*
        }

        pub(crate) fn dispatch(services: &Arc<Services>, call: Call, request: Request) -> Reply<Range> {
            match request {
                $(Request::$kind(request) => {
                    schedule!($schedule, crate::$module::$handler, services($($service),*), call, request)
                })*
                // The gateway lets none of these through.
                $(Request::$gateway(_))|* | $(Request::$unserved(_))|* => {
                    Reply::Close { reason: format!("{:?} is not served", request.key()) }
                }
            }
        }
    };
}

requests! {
    answered_by_the_gateway: [ApiVersions, SaslHandshake, SaslAuthenticate],
    // Brokers send these to coordinators; clients don't.
    not_served: [ReadShareGroupState, WriteShareGroupState],

    // Records
    Produce: custom produce::produce(records, cluster);
    Fetch: custom fetch::fetch(records, cluster, fetch_sessions);
    ListOffsets: custom offsets::list_offsets(records);
    OffsetForLeaderEpoch: now offsets::offset_for_leader_epoch(records);
    DeleteRecords: change offsets::delete_records(records);
    DescribeProducers: now producers::describe_producers(records);
    ShareFetch: custom share_fetch::fetch(shares, cluster);
    ShareAcknowledge: custom share_fetch::acknowledge(shares, cluster);

    // Metadata
    Metadata: custom metadata::metadata(cluster, admin);
    DescribeCluster: now metadata::describe_cluster(cluster);
    DescribeTopicPartitions: now metadata::describe_topic_partitions(cluster);
    FindCoordinator: later find_coordinator::find_coordinator(coordinators, cluster);

    // Transactions
    InitProducerId: in_turn transactions::init_producer_id(coordinators, records);
    AddPartitionsToTxn: in_turn transactions::add_partitions_to_txn(coordinators, cluster);
    AddOffsetsToTxn: in_turn transactions::add_offsets_to_txn(coordinators);
    EndTxn: in_turn transactions::end_txn(coordinators);
    ListTransactions: in_turn transactions::list_transactions(coordinators, cluster);
    DescribeTransactions: in_turn transactions::describe_transactions(coordinators);
    WriteTxnMarkers: in_turn transactions::write_txn_markers(records);

    // Committed offsets
    OffsetCommit: in_order groups::offset_commit(coordinators, cluster);
    TxnOffsetCommit: in_turn commit_errors::txn_offset_commit(coordinators, cluster);
    OffsetFetch: in_turn offset_fetch::offset_fetch(coordinators, cluster, records);
    OffsetDelete: in_turn groups::offset_delete(coordinators, cluster);

    // Groups
    JoinGroup: in_turn groups::join_group(coordinators);
    SyncGroup: in_turn groups::sync_group(coordinators);
    Heartbeat: custom held_heartbeats::heartbeat(coordinators, held_heartbeats);
    LeaveGroup: in_turn groups::leave_group(coordinators);
    DescribeGroups: in_turn groups::describe_groups(coordinators);
    ListGroups: in_turn groups::list_groups(coordinators, cluster);
    DeleteGroups: in_turn groups::delete_groups(coordinators);
    ConsumerGroupHeartbeat: in_turn groups::consumer_group_heartbeat(coordinators);
    ConsumerGroupDescribe: in_turn groups::consumer_group_describe(coordinators);
    StreamsGroupHeartbeat: in_turn streams_groups::heartbeat(coordinators, cluster, admin);
    StreamsGroupDescribe: in_turn groups::streams_group_describe(coordinators);
    ShareGroupHeartbeat: in_turn share_groups::heartbeat(coordinators);
    ShareGroupDescribe: in_turn groups::share_group_describe(coordinators);
    DescribeShareGroupOffsets: in_turn share_groups::describe_offsets(coordinators);
    AlterShareGroupOffsets: in_turn share_groups::alter_offsets(coordinators);
    DeleteShareGroupOffsets: in_turn share_groups::delete_offsets(coordinators);

    // Topics and settings
    CreateTopics: change topics::create_topics(admin, cluster);
    DeleteTopics: change topics::delete_topics(admin);
    CreatePartitions: change topics::create_partitions(admin, cluster);
    DescribeConfigs: now configs::describe_configs(admin);
    ListConfigResources: now configs::list_config_resources(cluster);
    AlterConfigs: change configs::alter_configs(admin);
    IncrementalAlterConfigs: change configs::incremental_alter_configs(admin);

    // Replicas and the cluster
    ElectLeaders: change reassignments::elect_leaders(admin);
    AlterPartitionReassignments: change reassignments::alter_partition_reassignments(admin, cluster);
    ListPartitionReassignments: now reassignments::list_partition_reassignments(cluster);
    DescribeLogDirs: now log_dirs::describe_log_dirs(log_dirs);
    AlterReplicaLogDirs: now log_dirs::alter_replica_log_dirs(log_dirs);
    DescribeQuorum: later quorum::describe_quorum(admin);
    AddRaftVoter: change quorum::add_raft_voter(admin, cluster);
    RemoveRaftVoter: change quorum::remove_raft_voter(admin, cluster);
    UnregisterBroker: change quorum::unregister_broker(admin);
    UpdateFeatures: change quorum::update_features(admin);

    // Clients' metrics. A client that closes does not always wait for the response to its last push.
    GetTelemetrySubscriptions: now client_metrics::subscriptions(client_metrics);
    PushTelemetry: change client_metrics::push(client_metrics);

    // Users, quotas and ACLs
    DescribeUserScramCredentials: now users::describe(cluster);
    AlterUserScramCredentials: change users::change(admin, cluster);
    DescribeClientQuotas: now quotas::describe(cluster);
    AlterClientQuotas: change quotas::alter(admin);
    DescribeAcls: now acls::describe(access);
    CreateAcls: change acls::create(admin);
    DeleteAcls: change acls::delete(admin);
}
