//! The broker settings that Semel acts on, and those that it has always described. The defaults are those of Kafka 4.

use super::{
    Bound,
    Role::{Controller, GroupCoordinator, TransactionCoordinator},
    setting::{NO_LIMIT, UNSET, bytes, bytes_per_second, hours, millis, minutes, plain, seconds, settings},
};

/// The `replica.selector.class` by which consumers read from a replica in their own rack (KIP-392).
pub const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// The `authorizer.class.name` that turns ACLs on.
pub const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

settings! {
    BROKER_SETTINGS, BROKER_CONFIGS;

    /// The addresses that the broker advertises to Kafka clients.
    ADVERTISED_LISTENERS: String = plain("advertised.listeners", UNSET).of_node();
    /// Whether all users may access a resource that has no ACLs.
    ALLOW_EVERYONE_IF_NO_ACL_FOUND: bool = plain("allow.everyone.if.no.acl.found", "false").decided_by(Controller);
    /// Enables ACLs for the whole cluster. The only accepted value is Kafka's standard authorizer class.
    AUTHORIZER_CLASS_NAME: String = plain("authorizer.class.name", UNSET).one_of(&["", STANDARD_AUTHORIZER]).decided_by(Controller);
    /// Whether a topic is created when a client asks for it. The default is `true` in `semel dev`, and in clusters that were created
    /// before 0.2.0 or imported from Kafka.
    AUTO_CREATE_TOPICS_ENABLE: bool = plain("auto.create.topics.enable", "false");
    /// Whether leadership goes back to the preferred replica.
    AUTO_LEADER_REBALANCE_ENABLE: bool = plain("auto.leader.rebalance.enable", "true").decided_by(Controller);
    /// How often a broker sends the controller a heartbeat. If unset, it sends at least three per session timeout.
    BROKER_HEARTBEAT_INTERVAL_MS: i32 = millis("broker.heartbeat.interval.ms", "2000").at_least(1).of_node();
    /// The broker's id: see node.id.
    BROKER_ID: i32 = plain("broker.id", "-1").of_node();
    /// The broker's rack, used for rack-aware replica placement.
    BROKER_RACK: String = plain("broker.rack", UNSET).of_node();
    /// The time without a heartbeat after which a broker is fenced.
    BROKER_SESSION_TIMEOUT_MS: i32 = millis("broker.session.timeout.ms", "9000").at_least(1).decided_by(Controller);
    /// The level used when the broker compresses with gzip.
    COMPRESSION_GZIP_LEVEL: i32 = plain("compression.gzip.level", "-1").bound(Bound::MinusOneOr(1, 9)).live();
    /// Has no effect in Semel: its lz4 encoder has one level.
    COMPRESSION_LZ4_LEVEL: i32 = plain("compression.lz4.level", "9").within(1, 17).live().no_effect();
    /// The codec batches are stored with; `producer` keeps what the producer chose.
    COMPRESSION_TYPE: String =
        plain("compression.type", "producer").one_of(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]).live();
    /// The level used when the broker compresses with zstd.
    COMPRESSION_ZSTD_LEVEL: i32 = plain("compression.zstd.level", "3").within(-131_072, 22).live();
    /// How long the broker delays its response to a failed login.
    CONNECTION_FAILED_AUTHENTICATION_DELAY_MS: i32 = millis("connection.failed.authentication.delay.ms", "100").at_least(0).of_node();
    /// The time after which an idle connection is closed; -1: never.
    CONNECTIONS_MAX_IDLE_MS: i64 = millis("connections.max.idle.ms", "600000").of_node();
    /// The time after which a client must re-authenticate (KIP-368). With 0, it must do so only when its token expires.
    CONNECTIONS_MAX_REAUTH_MS: i64 = millis("connections.max.reauth.ms", "0").at_least(0).of_node();
    /// Whether a broker transfers partition leadership before it stops.
    CONTROLLED_SHUTDOWN_ENABLE: bool = plain("controlled.shutdown.enable", "true").of_node();
    /// The replication factor of new topics. If unset, it is 3: with fewer brokers a topic has a replica on each, and gets more as brokers join.
    DEFAULT_REPLICATION_FACTOR: i32 = plain("default.replication.factor", "3").within(1, 32_767).decided_by(Controller);
    /// Whether topics may be deleted.
    DELETE_TOPIC_ENABLE: bool = plain("delete.topic.enable", "true");
    /// Whether a share group's dead-letter topic is created automatically when it is first needed.
    ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE: bool = plain("errors.deadletterqueue.auto.create.topics.enable", "false").live();
    /// The required name prefix for share groups' dead-letter topics; empty allows any name.
    ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX: String = plain("errors.deadletterqueue.topic.name.prefix", "dlq.").live();
    /// The maximum number of bytes in one fetch response.
    FETCH_MAX_BYTES: i32 = bytes("fetch.max.bytes", "57671680").at_least(1024);
    /// The maximum rate at which throttled replicas on this broker fetch from their leaders.
    FOLLOWER_REPLICATION_THROTTLED_RATE: i64 = bytes_per_second("follower.replication.throttled.rate", NO_LIMIT).at_least(0).live();
    /// The shortest time between two assignments of a group that uses the consumer protocol. Kafka's default is 1000.
    GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS: i32 =
        millis("group.consumer.assignment.interval.ms", "0").at_least(0).live().decided_by(GroupCoordinator);
    /// The assignors of the consumer protocol, the preferred one first.
    GROUP_CONSUMER_ASSIGNORS: Vec<String> = plain("group.consumer.assignors", "uniform,range").decided_by(GroupCoordinator);
    /// How often members of the consumer protocol are told to send heartbeats.
    GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS: i32 =
        millis("group.consumer.heartbeat.interval.ms", "5000").at_least(1).decided_by(GroupCoordinator);
    /// The largest consumer.assignment.interval.ms that a group may set.
    GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS: i32 = millis("group.consumer.max.assignment.interval.ms", "15000").at_least(0);
    /// The longest heartbeat interval that may be configured for the consumer protocol.
    GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS: i32 = millis("group.consumer.max.heartbeat.interval.ms", "15000").at_least(1);
    /// The longest session timeout that may be configured for the consumer protocol.
    GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS: i32 = millis("group.consumer.max.session.timeout.ms", "60000").at_least(1);
    /// The maximum number of members in a group that uses the consumer protocol.
    GROUP_CONSUMER_MAX_SIZE: i32 = plain("group.consumer.max.size", "2147483647").at_least(1).decided_by(GroupCoordinator);
    /// Whether groups may move between the classic and the consumer protocol.
    GROUP_CONSUMER_MIGRATION_POLICY: String = plain("group.consumer.migration.policy", "bidirectional")
        .one_of(&["bidirectional", "upgrade", "downgrade", "disabled"])
        .lenient()
        .decided_by(GroupCoordinator);
    /// The smallest consumer.assignment.interval.ms that a group may set.
    GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS: i32 = millis("group.consumer.min.assignment.interval.ms", "0").at_least(0);
    /// The shortest heartbeat interval that may be configured for the consumer protocol.
    GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS: i32 = millis("group.consumer.min.heartbeat.interval.ms", "5000").at_least(1);
    /// The shortest session timeout that may be configured for the consumer protocol.
    GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS: i32 = millis("group.consumer.min.session.timeout.ms", "45000").at_least(1);
    /// The time without a heartbeat after which a member that uses the consumer protocol is removed.
    GROUP_CONSUMER_SESSION_TIMEOUT_MS: i32 =
        millis("group.consumer.session.timeout.ms", "45000").at_least(1).decided_by(GroupCoordinator);
    /// How long the group coordinator waits to batch changes into one append. With -1, it waits only while another append is in
    /// progress.
    GROUP_COORDINATOR_APPEND_LINGER_MS: i32 =
        millis("group.coordinator.append.linger.ms", "-1").at_least(-1).decided_by(GroupCoordinator);
    /// Whether Kafka clients may use the consumer and the streams protocols in addition to the classic protocol.
    GROUP_COORDINATOR_REBALANCE_PROTOCOLS: Vec<String> =
        plain("group.coordinator.rebalance.protocols", "classic,consumer,streams").one_of(&["classic", "consumer", "share", "streams"]);
    /// How long an empty classic group waits for more members before its first rebalance.
    GROUP_INITIAL_REBALANCE_DELAY_MS: i32 = millis("group.initial.rebalance.delay.ms", "3000").at_least(0).decided_by(GroupCoordinator);
    /// The longest session timeout of classic members.
    GROUP_MAX_SESSION_TIMEOUT_MS: i32 = millis("group.max.session.timeout.ms", "1800000").at_least(1).decided_by(GroupCoordinator);
    /// The maximum number of members in a classic group.
    GROUP_MAX_SIZE: i32 = plain("group.max.size", "2147483647").at_least(1).decided_by(GroupCoordinator);
    /// The shortest session timeout of classic members.
    GROUP_MIN_SESSION_TIMEOUT_MS: i32 = millis("group.min.session.timeout.ms", "6000").at_least(0).decided_by(GroupCoordinator);
    /// The shortest time between two assignments of a share group's member. Kafka's default is 1000.
    GROUP_SHARE_ASSIGNMENT_INTERVAL_MS: i32 =
        millis("group.share.assignment.interval.ms", "0").at_least(0).live().decided_by(GroupCoordinator);
    /// The maximum number of delivery attempts for a record in a share group.
    GROUP_SHARE_DELIVERY_COUNT_LIMIT: i32 = plain("group.share.delivery.count.limit", "5").within(2, 10);
    /// How often members of share groups are told to send heartbeats.
    GROUP_SHARE_HEARTBEAT_INTERVAL_MS: i32 =
        millis("group.share.heartbeat.interval.ms", "5000").at_least(1).decided_by(GroupCoordinator);
    /// The largest share.assignment.interval.ms that a group may set.
    GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS: i32 = millis("group.share.max.assignment.interval.ms", "15000").at_least(0);
    /// The largest share.delivery.count.limit that a group may set.
    GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT: Option<i64> = plain("group.share.max.delivery.count.limit", UNSET).at_least(1);
    /// The largest share.heartbeat.interval.ms that a group may set.
    GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS: Option<i64> = millis("group.share.max.heartbeat.interval.ms", UNSET).at_least(1);
    /// The largest share.partition.max.record.locks that a group may set.
    GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS: Option<i64> = plain("group.share.max.partition.max.record.locks", UNSET).at_least(1);
    /// The largest share.record.lock.duration.ms that a group may set.
    GROUP_SHARE_MAX_RECORD_LOCK_DURATION_MS: i32 = millis("group.share.max.record.lock.duration.ms", "60000").within(1000, 3_600_000);
    /// The largest share.session.timeout.ms that a group may set.
    GROUP_SHARE_MAX_SESSION_TIMEOUT_MS: Option<i64> = millis("group.share.max.session.timeout.ms", UNSET).at_least(1);
    /// The maximum number of share sessions on one broker. Each member that reads from the broker has one.
    GROUP_SHARE_MAX_SHARE_SESSIONS: i32 = plain("group.share.max.share.sessions", "2000").at_least(1).of_node();
    /// The maximum number of members in a share group.
    GROUP_SHARE_MAX_SIZE: i32 = plain("group.share.max.size", "200").at_least(1).decided_by(GroupCoordinator);
    /// The smallest share.assignment.interval.ms that a group may set.
    GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS: i32 = millis("group.share.min.assignment.interval.ms", "0").at_least(0);
    /// The smallest share.delivery.count.limit that a group may set.
    GROUP_SHARE_MIN_DELIVERY_COUNT_LIMIT: Option<i64> = plain("group.share.min.delivery.count.limit", UNSET).at_least(1);
    /// The smallest share.heartbeat.interval.ms that a group may set.
    GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS: Option<i64> = millis("group.share.min.heartbeat.interval.ms", UNSET).at_least(1);
    /// The smallest share.partition.max.record.locks that a group may set.
    GROUP_SHARE_MIN_PARTITION_MAX_RECORD_LOCKS: Option<i64> = plain("group.share.min.partition.max.record.locks", UNSET).at_least(1);
    /// The smallest share.record.lock.duration.ms that a group may set.
    GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS: i32 = millis("group.share.min.record.lock.duration.ms", "15000").within(1000, 3_600_000);
    /// The smallest share.session.timeout.ms that a group may set.
    GROUP_SHARE_MIN_SESSION_TIMEOUT_MS: Option<i64> = millis("group.share.min.session.timeout.ms", UNSET).at_least(1);
    /// The maximum number of in-flight records per partition for a share group.
    GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS: i32 = plain("group.share.partition.max.record.locks", "2000").within(100, 10_000);
    /// How long a record stays locked to the share group member that acquired it.
    GROUP_SHARE_RECORD_LOCK_DURATION_MS: i32 = millis("group.share.record.lock.duration.ms", "30000").within(1000, 3_600_000);
    /// The time without a heartbeat after which a share group member is removed.
    GROUP_SHARE_SESSION_TIMEOUT_MS: i32 = millis("group.share.session.timeout.ms", "45000").at_least(1).decided_by(GroupCoordinator);
    /// The maximum lag, in records, at which a task's state is considered caught up. It is sent to members of streams groups.
    GROUP_STREAMS_ACCEPTABLE_RECOVERY_LAG: i64 =
        plain("group.streams.acceptable.recovery.lag", "10000").at_least(0).decided_by(GroupCoordinator);
    /// The shortest time between two assignments of a streams group. Kafka's default is 1000.
    GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS: i32 =
        millis("group.streams.assignment.interval.ms", "0").at_least(0).live().decided_by(GroupCoordinator);
    /// How often members of streams groups are told to send heartbeats.
    GROUP_STREAMS_HEARTBEAT_INTERVAL_MS: i32 =
        millis("group.streams.heartbeat.interval.ms", "5000").at_least(1).decided_by(GroupCoordinator);
    /// How long an empty streams group waits for more members before its first rebalance.
    GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS: i32 =
        millis("group.streams.initial.rebalance.delay.ms", "3000").at_least(0).decided_by(GroupCoordinator);
    /// The largest streams.assignment.interval.ms that a group may set.
    GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS: i32 = millis("group.streams.max.assignment.interval.ms", "15000").at_least(0);
    /// The largest streams.heartbeat.interval.ms that a group may set.
    GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS: Option<i64> = millis("group.streams.max.heartbeat.interval.ms", UNSET).at_least(1);
    /// The largest streams.session.timeout.ms that a group may set.
    GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS: Option<i64> = millis("group.streams.max.session.timeout.ms", UNSET).at_least(1);
    /// The maximum number of members in a streams group.
    GROUP_STREAMS_MAX_SIZE: i32 = plain("group.streams.max.size", "2147483647").at_least(1).decided_by(GroupCoordinator);
    /// The largest streams.num.standby.replicas that a group may set.
    GROUP_STREAMS_MAX_STANDBY_REPLICAS: Option<i64> = plain("group.streams.max.standby.replicas", UNSET).at_least(0);
    /// The smallest streams.assignment.interval.ms that a group may set.
    GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS: i32 = millis("group.streams.min.assignment.interval.ms", "0").at_least(0);
    /// The smallest streams.heartbeat.interval.ms that a group may set.
    GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS: Option<i64> = millis("group.streams.min.heartbeat.interval.ms", UNSET).at_least(1);
    /// The smallest streams.session.timeout.ms that a group may set.
    GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS: Option<i64> = millis("group.streams.min.session.timeout.ms", UNSET).at_least(1);
    /// The smallest streams.task.offset.interval.ms that a group may set.
    GROUP_STREAMS_MIN_TASK_OFFSET_INTERVAL_MS: i32 = millis("group.streams.min.task.offset.interval.ms", "15000").at_least(1);
    /// The number of standby replicas for each task of a streams group.
    GROUP_STREAMS_NUM_STANDBY_REPLICAS: i32 = plain("group.streams.num.standby.replicas", "0").at_least(0).decided_by(GroupCoordinator);
    /// The client tags, such as a zone, across which a streams group spreads a task and its standby replicas.
    GROUP_STREAMS_RACK_AWARE_ASSIGNMENT_TAGS: Vec<String> =
        plain("group.streams.rack.aware.assignment.tags", UNSET).decided_by(GroupCoordinator);
    /// The time without a heartbeat after which a streams group member is removed.
    GROUP_STREAMS_SESSION_TIMEOUT_MS: i32 =
        millis("group.streams.session.timeout.ms", "45000").at_least(1).decided_by(GroupCoordinator);
    /// How often members of streams groups are told to report the offsets of their tasks.
    GROUP_STREAMS_TASK_OFFSET_INTERVAL_MS: i32 =
        millis("group.streams.task.offset.interval.ms", "60000").at_least(1).decided_by(GroupCoordinator);
    /// How often leadership is given back to preferred replicas.
    LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS: i64 =
        seconds("leader.imbalance.check.interval.seconds", "300").at_least(1).decided_by(Controller);
    /// The maximum rate at which this broker, as a leader, sends data to throttled replicas.
    LEADER_REPLICATION_THROTTLED_RATE: i64 = bytes_per_second("leader.replication.throttled.rate", NO_LIMIT).at_least(0).live();
    /// The protocol of each listener, as NAME:PROTOCOL.
    LISTENER_SECURITY_PROTOCOL_MAP: String = plain("listener.security.protocol.map", UNSET).of_node();
    /// Where the broker listens for Kafka clients.
    LISTENERS: String = plain("listeners", UNSET).of_node();
    /// How long the log cleaner sleeps when no log needs compaction.
    LOG_CLEANER_BACKOFF_MS: i64 = millis("log.cleaner.backoff.ms", "15000").at_least(0).live();
    /// Memory for the keys of one pass of compaction, about 32 bytes each; allocated as needed. A log with more keys needs several
    /// passes.
    LOG_CLEANER_DEDUPE_BUFFER_SIZE: i64 = bytes("log.cleaner.dedupe.buffer.size", "134217728").at_least(1_048_576).live();
    /// How long tombstones stay in a compacted topic after they were cleaned.
    LOG_CLEANER_DELETE_RETENTION_MS: i64 = millis("log.cleaner.delete.retention.ms", "86400000").at_least(0).live();
    /// The maximum time before a record becomes eligible for compaction.
    LOG_CLEANER_MAX_COMPACTION_LAG_MS: i64 = millis("log.cleaner.max.compaction.lag.ms", NO_LIMIT).at_least(1).live();
    /// The fraction of a log that must be uncompacted before compaction runs.
    LOG_CLEANER_MIN_CLEANABLE_RATIO: f64 = plain("log.cleaner.min.cleanable.ratio", "0.5").bound(Bound::Ratio(0.0, 1.0)).live();
    /// The minimum time before a record becomes eligible for compaction.
    LOG_CLEANER_MIN_COMPACTION_LAG_MS: i64 = millis("log.cleaner.min.compaction.lag.ms", "0").at_least(0).live();
    /// The default cleanup.policy for topics.
    LOG_CLEANUP_POLICY: Vec<String> = plain("log.cleanup.policy", "delete").one_of(&["compact", "delete"]).live();
    /// The directories that hold the log.
    LOG_DIRS: Vec<String> = plain("log.dirs", UNSET).of_node();
    /// With `semel.durability=interval`: the number of records after which a log is synced.
    LOG_FLUSH_INTERVAL_MESSAGES: i64 = plain("log.flush.interval.messages", NO_LIMIT).at_least(1).live();
    /// With `semel.durability=interval`: the time after which a log is synced.
    LOG_FLUSH_INTERVAL_MS: Option<i64> = millis("log.flush.interval.ms", UNSET).at_least(0).live().lenient();
    /// The default of log.flush.interval.ms.
    LOG_FLUSH_SCHEDULER_INTERVAL_MS: i64 = millis("log.flush.scheduler.interval.ms", NO_LIMIT);
    /// The number of log bytes between two index entries.
    LOG_INDEX_INTERVAL_BYTES: i32 = bytes("log.index.interval.bytes", "4096").at_least(0).live();
    /// The largest size of a segment's offset index.
    LOG_INDEX_SIZE_MAX_BYTES: i32 = bytes("log.index.size.max.bytes", "10485760").at_least(4).live();
    /// The default of local.retention.bytes for tiered topics.
    LOG_LOCAL_RETENTION_BYTES: i64 = bytes("log.local.retention.bytes", "-2").live();
    /// The default of local.retention.ms for tiered topics.
    LOG_LOCAL_RETENTION_MS: i64 = millis("log.local.retention.ms", "-2").live();
    /// How far a record's timestamp may be ahead of the broker's clock.
    LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS: i64 = millis("log.message.timestamp.after.max.ms", "3600000").at_least(0).live();
    /// How far a record's timestamp may be behind the broker's clock.
    LOG_MESSAGE_TIMESTAMP_BEFORE_MAX_MS: i64 = millis("log.message.timestamp.before.max.ms", NO_LIMIT).at_least(0).live();
    /// Whether records carry the producer's time or the broker's.
    LOG_MESSAGE_TIMESTAMP_TYPE: String =
        plain("log.message.timestamp.type", "CreateTime").one_of(&["CreateTime", "LogAppendTime"]).live();
    /// Has no effect in Semel: it always reserves disk space ahead of the writes.
    LOG_PREALLOCATE: bool = plain("log.preallocate", "false").live().no_effect();
    /// The default of remote.copy.lag.bytes for tiered topics.
    LOG_REMOTE_COPY_LAG_BYTES: i64 = bytes("log.remote.copy.lag.bytes", "-1").live();
    /// The default of remote.copy.lag.ms for tiered topics.
    LOG_REMOTE_COPY_LAG_MS: i64 = millis("log.remote.copy.lag.ms", "0").live();
    /// How many bytes a partition keeps; a negative value is no limit.
    LOG_RETENTION_BYTES: i64 = bytes("log.retention.bytes", "-1").live();
    /// How often the broker checks for segments that retention should delete.
    LOG_RETENTION_CHECK_INTERVAL_MS: i64 = millis("log.retention.check.interval.ms", "300000").at_least(1);
    /// How long a partition keeps records; overridden by log.retention.minutes and log.retention.ms.
    LOG_RETENTION_HOURS: i32 = hours("log.retention.hours", "168").at_least(-1);
    /// How long a partition keeps records; overridden by log.retention.ms.
    LOG_RETENTION_MINUTES: Option<i64> = minutes("log.retention.minutes", UNSET).at_least(-1).lenient();
    /// How long a partition keeps records; -1 is no limit.
    LOG_RETENTION_MS: Option<i64> = millis("log.retention.ms", UNSET).at_least(-1).live().lenient();
    /// The time after which the log rolls to a new segment; overridden by log.roll.ms.
    LOG_ROLL_HOURS: i32 = hours("log.roll.hours", "168").at_least(1);
    /// The maximum random jitter subtracted from the segment roll time; overridden by log.roll.jitter.ms.
    LOG_ROLL_JITTER_HOURS: i32 = hours("log.roll.jitter.hours", "0").at_least(0);
    /// The maximum random jitter subtracted from the segment roll time.
    LOG_ROLL_JITTER_MS: Option<i64> = millis("log.roll.jitter.ms", UNSET).at_least(0).live().lenient();
    /// The time after which the log rolls to a new segment, even if the current segment is not full.
    LOG_ROLL_MS: Option<i64> = millis("log.roll.ms", UNSET).at_least(1).live().lenient();
    /// The size at which the log rolls to a new segment.
    LOG_SEGMENT_BYTES: i32 = bytes("log.segment.bytes", "1073741824").at_least(1_048_576).live();
    /// How long a removed segment's file stays on disk.
    LOG_SEGMENT_DELETE_DELAY_MS: i64 = millis("log.segment.delete.delay.ms", "60000").at_least(0).live();
    /// How many Kafka connections the broker accepts per second; additional connections wait.
    MAX_CONNECTION_CREATION_RATE: i32 = plain("max.connection.creation.rate", "2147483647").at_least(1).live();
    /// The maximum number of Kafka connections to the broker.
    MAX_CONNECTIONS: i32 = plain("max.connections", "2147483647").at_least(1).live();
    /// The maximum number of Kafka connections from one IP address.
    MAX_CONNECTIONS_PER_IP: i32 = plain("max.connections.per.ip", "2147483647").at_least(1).live();
    /// The maximum decompressed size of a record in a compressed batch. Unless it is set, the limit is 16 MiB, or the largest batch if that
    /// is larger.
    MAX_DECOMPRESSED_MESSAGE_BYTES: i32 = bytes("max.decompressed.message.bytes", "2147483639").at_least(1).live();
    /// How many incremental fetch sessions are kept.
    MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS: i32 = plain("max.incremental.fetch.session.cache.slots", "1000").at_least(0).of_node();
    /// The largest record batch accepted, after compression.
    MESSAGE_MAX_BYTES: i32 = bytes("message.max.bytes", "1048588").at_least(0).live();
    /// How many replicas must be in sync for acks=all to be accepted. If unset, it is 2 for a partition with three or more replicas.
    MIN_INSYNC_REPLICAS: i32 = plain("min.insync.replicas", "1").at_least(1).live();
    /// The node's id.
    NODE_ID: i32 = plain("node.id", "-1").of_node();
    /// The default number of partitions for new topics.
    NUM_PARTITIONS: i32 = plain("num.partitions", "1").at_least(1).decided_by(Controller);
    /// The number of replication streams that a broker opens to each broker that it replicates from.
    NUM_REPLICA_FETCHERS: i32 = plain("num.replica.fetchers", "1").within(1, 64).live();
    /// The maximum size of the metadata stored with a committed offset.
    OFFSET_METADATA_MAX_BYTES: i32 = bytes("offset.metadata.max.bytes", "4096").at_least(0).decided_by(GroupCoordinator);
    /// How often the group coordinator checks for expired offsets.
    OFFSETS_RETENTION_CHECK_INTERVAL_MS: i64 =
        millis("offsets.retention.check.interval.ms", "600000").at_least(1).decided_by(GroupCoordinator);
    /// How long committed offsets are kept after their group becomes empty. If unset, they are kept as long as their topic, but
    /// the longest idle ones go when those beyond 7 days take a quarter of the budget `group_stored_bytes`.
    OFFSETS_RETENTION_MINUTES: i32 = minutes("offsets.retention.minutes", "10080").at_least(1).decided_by(GroupCoordinator);
    /// How many partitions `__consumer_offsets` has.
    OFFSETS_TOPIC_NUM_PARTITIONS: i32 = plain("offsets.topic.num.partitions", "50").at_least(1);
    /// How many replicas `__consumer_offsets` has.
    OFFSETS_TOPIC_REPLICATION_FACTOR: i32 = plain("offsets.topic.replication.factor", "3").within(1, 32_767);
    /// The segment size of `__consumer_offsets`; less than 1 MiB is treated as 1 MiB.
    OFFSETS_TOPIC_SEGMENT_BYTES: i32 = bytes("offsets.topic.segment.bytes", "104857600").at_least(1);
    /// Has no effect in Semel: each role is a program of its own.
    PROCESS_ROLES: Vec<String> = plain("process.roles", "broker").no_effect();
    /// How often a partition looks for idle producers.
    PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS: i32 = millis("producer.id.expiration.check.interval.ms", "600000").at_least(1);
    /// The time after which a partition removes the state of an idle producer.
    PRODUCER_ID_EXPIRATION_MS: i32 = millis("producer.id.expiration.ms", "86400000").at_least(1).live();
    /// How many bytes of requests may wait before connections are no longer read.
    QUEUED_MAX_REQUEST_BYTES: i64 = bytes("queued.max.request.bytes", "-1").at_least(-1).of_node();
    /// How long a fetch that has nothing else to return waits for the object store, even if the client asked for a shorter wait.
    REMOTE_FETCH_MAX_WAIT_MS: i32 = millis("remote.fetch.max.wait.ms", "500").at_least(1).live();
    /// How long a lookup by time waits for the object store.
    REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS: i64 = millis("remote.list.offsets.request.timeout.ms", "30000").at_least(1).live();
    /// The maximum rate at which a broker uploads tiered records.
    REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND: i64 =
        bytes_per_second("remote.log.manager.copy.max.bytes.per.second", NO_LIMIT).at_least(1).live();
    /// The maximum rate at which a broker downloads tiered records.
    REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND: i64 =
        bytes_per_second("remote.log.manager.fetch.max.bytes.per.second", NO_LIMIT).at_least(1).live();
    /// How often a broker looks for segments to upload and for tiered records to delete.
    REMOTE_LOG_MANAGER_TASK_INTERVAL_MS: i64 = millis("remote.log.manager.task.interval.ms", "5000").at_least(1).live();
    /// Whether remote.storage.enable can be turned on for topics. That also needs semel.object.store.url.
    REMOTE_LOG_STORAGE_SYSTEM_ENABLE: bool = plain("remote.log.storage.system.enable", "true");
    /// How fast replicas are copied between the directories of a broker.
    REPLICA_ALTER_LOG_DIRS_IO_MAX_BYTES_PER_SECOND: i64 =
        bytes_per_second("replica.alter.log.dirs.io.max.bytes.per.second", NO_LIMIT).at_least(1).live();
    /// How long a follower waits before it retries after an error from its leader.
    REPLICA_FETCH_BACKOFF_MS: i32 = millis("replica.fetch.backoff.ms", "1000").at_least(0).of_node();
    /// How often high watermarks are checkpointed to disk.
    REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS: i64 = millis("replica.high.watermark.checkpoint.interval.ms", "5000").at_least(1);
    /// How long a follower may be behind before it leaves the in-sync replicas.
    REPLICA_LAG_TIME_MAX_MS: i64 = millis("replica.lag.time.max.ms", "30000").at_least(1).of_node();
    /// Selects the replica that a consumer reads from: the leader or, with the rack-aware selector, an in-sync replica in the
    /// consumer's rack.
    REPLICA_SELECTOR_CLASS: String =
        plain("replica.selector.class", UNSET).one_of(&["", "org.apache.kafka.common.replica.LeaderSelector", RACK_AWARE_SELECTOR]);
    /// The SASL mechanisms that clients can log in with. PLAIN requires TLS.
    SASL_ENABLED_MECHANISMS: Vec<String> =
        plain("sasl.enabled.mechanisms", UNSET).one_of(&["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER"]).of_node();
    /// The allowed clock difference between the broker and a token's issuer.
    SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS: i32 = seconds("sasl.oauthbearer.clock.skew.seconds", "30").within(0, 3600).of_node();
    /// The accepted audiences. A token must have at least one of them. Required with OAUTHBEARER.
    SASL_OAUTHBEARER_EXPECTED_AUDIENCE: Vec<String> = plain("sasl.oauthbearer.expected.audience", UNSET).of_node();
    /// The expected issuer of tokens. Required with OAUTHBEARER.
    SASL_OAUTHBEARER_EXPECTED_ISSUER: String = plain("sasl.oauthbearer.expected.issuer", UNSET).of_node();
    /// How often the issuer's keys are fetched again. A token with an unknown key triggers an earlier fetch.
    SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS: i64 = millis("sasl.oauthbearer.jwks.endpoint.refresh.ms", "3600000").at_least(1000).of_node();
    /// The https, http or file URL of the issuer's signing keys (JWKS). Required with OAUTHBEARER.
    SASL_OAUTHBEARER_JWKS_ENDPOINT_URL: String = plain("sasl.oauthbearer.jwks.endpoint.url", UNSET).of_node();
    /// The token claim that contains the user name.
    SASL_OAUTHBEARER_SUB_CLAIM_NAME: String = plain("sasl.oauthbearer.sub.claim.name", "sub").of_node();
    /// With `log`, requests that ACLs would deny are logged and allowed. Use this while enabling ACLs in a running cluster.
    /// Unauthorized changes to ACLs, users and broker settings are still denied.
    SEMEL_ACL_MODE: String = plain("semel.acl.mode", "enforce").one_of(&["enforce", "log"]).live().decided_by(Controller);
    /// Whether automatic reassignment also spreads replicas over racks, relieves full disks and evens out the brokers. If this is off,
    /// it only replaces unavailable replicas and empties drained brokers.
    SEMEL_AUTO_REASSIGN_BALANCE: bool = plain("semel.auto.reassign.balance", "true").live().decided_by(Controller);
    /// How long a replica is unavailable before it is replaced. Balancing begins a third of this after the brokers last changed.
    SEMEL_AUTO_REASSIGN_DELAY_MS: i64 = millis("semel.auto.reassign.delay.ms", "900000").at_least(1000).live().decided_by(Controller);
    /// How full a disk may be, in percent, before replicas are moved off it. Balancing fills other disks to 10 points below this.
    SEMEL_AUTO_REASSIGN_DISK_PERCENT: i32 = plain("semel.auto.reassign.disk.percent", "80").within(20, 100).live().decided_by(Controller);
    /// Whether replicas are reassigned automatically. If unset, they are in clusters that were created by release 0.1.3 or later.
    SEMEL_AUTO_REASSIGN_ENABLE: Option<bool> = plain("semel.auto.reassign.enable", UNSET).live().decided_by(Controller);
    /// The rate at which each broker sends existing records for automatic reassignments. Newly produced records are sent in addition.
    SEMEL_AUTO_REASSIGN_RATE: i64 = bytes_per_second("semel.auto.reassign.rate", "52428800").at_least(1).live().decided_by(Controller);
    /// How often the cluster is backed up to semel.object.store.url. 0 disables backups.
    SEMEL_BACKUP_INTERVAL_MS: i64 = millis("semel.backup.interval.ms", "0").at_least(0).live().decided_by(Controller);
    /// The rate at which each broker uploads for backups. No cut completes while it is below the rate at which the broker's partitions grow.
    SEMEL_BACKUP_MAX_BYTES_PER_SECOND: i64 = bytes_per_second("semel.backup.max.bytes.per.second", NO_LIMIT).at_least(1).live();
    /// How far back in time a backup can be restored. While backups are enabled, the newest cut is always kept.
    SEMEL_BACKUP_RETENTION_MS: i64 = millis("semel.backup.retention.ms", "604800000").at_least(1).live().decided_by(Controller);
    /// The maximum number of replicas on a broker. New topics and partitions that would exceed it are rejected. Reassignments and
    /// restores are exempt.
    SEMEL_BROKER_MAX_REPLICAS: i32 = plain("semel.broker.max.replicas", "32000").at_least(1).live().decided_by(Controller);
    /// Whether compressed batches are decompressed and checked before they are stored. If this is off, a faulty producer can store a
    /// batch that blocks every consumer, and the header `semel-expected-offset` is ignored in compressed batches unless the topic
    /// checks idempotency keys.
    SEMEL_COMPRESSED_VALIDATION: bool = plain("semel.compressed.validation", "true").live();
    /// How long a sync may take before the replicas in that log directory leave the ISR, if enough other replicas are in sync; -1 is no
    /// limit.
    SEMEL_DISK_STALL_TIMEOUT_MS: i64 = millis("semel.disk.stall.timeout.ms", "5000").bound(Bound::MinusOneOr(1, i64::MAX)).live();
    /// The default semel.durability for topics, which defines when a record is considered stored.
    SEMEL_DURABILITY: String = plain("semel.durability", "fsync").one_of(&["fsync", "interval", "os"]).live();
    /// The shortest heartbeat interval given to small groups that use the consumer protocol. If this is unset, an explicitly configured
    /// heartbeat interval is never shortened.
    SEMEL_GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS: i32 =
        millis("semel.group.consumer.min.heartbeat.interval.ms", "500").at_least(1).decided_by(GroupCoordinator);
    /// Client libraries whose classic heartbeats are long-polled: the response is delayed by up to 3 s, but is sent immediately when a
    /// rebalance begins.
    SEMEL_GROUP_HELD_HEARTBEAT_CLIENTS: Vec<String> =
        plain("semel.group.held.heartbeat.clients", "librdkafka,confluent-kafka-python,confluent-kafka-go,confluent-kafka-dotnet");
    /// How long an incoming gRPC connection may be silent before the node pings it. An idle Subscribe stream receives an empty
    /// response after twice this time. Set it on each node.
    SEMEL_GRPC_KEEPALIVE_INTERVAL_MS: i32 = millis("semel.grpc.keepalive.interval.ms", "10000").at_least(100).of_node();
    /// How long the node waits for the response to a ping before it closes the gRPC connection. While a Subscribe stream has
    /// unacknowledged records, its `ack_timeout_ms` applies instead. Set it on each node.
    SEMEL_GRPC_KEEPALIVE_TIMEOUT_MS: i32 = millis("semel.grpc.keepalive.timeout.ms", "10000").at_least(100).of_node();
    /// The maximum disk space for idempotency keys on a broker. Each key uses 50 bytes. Above this limit, records with new keys are
    /// rejected until other keys expire.
    SEMEL_IDEMPOTENCY_DISK_BYTES: i64 = bytes("semel.idempotency.disk.bytes", "68719476736").at_least(65536).live();
    /// Whether topics check idempotency keys by default.
    SEMEL_IDEMPOTENCY_KEYS: bool = plain("semel.idempotency.keys", "false").live().decided_by(Controller);
    /// The maximum memory for idempotency keys on a broker. A quarter holds the newest keys, and the rest holds filters, which use 2
    /// bytes for each key on disk. Above this limit, filters are read from disk and appends are slower. Unless it is set, it is at most
    /// 4% of the broker's memory.
    SEMEL_IDEMPOTENCY_MEMORY_BYTES: i64 = bytes("semel.idempotency.memory.bytes", "150994944").at_least(65536).live();
    /// The default for the minimum time for which a topic remembers an idempotency key.
    SEMEL_IDEMPOTENCY_WINDOW_MS: i64 = millis("semel.idempotency.window.ms", "86400000").at_least(1).live().decided_by(Controller);
    /// The maximum memory for the indexes of active segments on a broker. Above this limit, the segments with the largest indexes are
    /// rolled early. Unless it is set, it is at most 2.5% of the broker's memory.
    SEMEL_INDEX_MEMORY_BYTES: i64 = bytes("semel.index.memory.bytes", "268435456").at_least(1024).live();
    /// The maximum size of each log directory's journal, capped at a sixteenth of its file system. 0 disables the journal, so each
    /// partition is synced individually.
    SEMEL_JOURNAL_BYTES: i64 = bytes("semel.journal.bytes", "536870912").at_least(0).of_node();
    /// How often a broker reads all its segments to find damage; -1: never.
    SEMEL_LOG_SCRUB_INTERVAL_MS: i64 = millis("semel.log.scrub.interval.ms", "604800000").bound(Bound::MinusOneOr(1, i64::MAX)).live();
    /// The directory with the files `NAME.properties` that hold mirrors' TLS and SASL settings. Every broker needs the same files.
    SEMEL_MIRROR_CREDENTIALS_DIR: String = plain("semel.mirror.credentials.dir", UNSET).of_node();
    /// With `log`, a gRPC caller that is authenticated as neither a node nor a user is logged and treated as a node instead of being
    /// rejected. Use this while enabling node authentication in a running cluster. Set it on each node.
    SEMEL_NODE_AUTHENTICATION: String = plain("semel.node.authentication", "required").one_of(&["required", "log"]).of_node();
    /// The certificate subjects that identify nodes, separated by semicolons. Setting this enables node authentication on gRPC. Every
    /// node then needs this setting or semel.node.secret.file.
    SEMEL_NODE_PRINCIPALS: String = plain("semel.node.principals", UNSET).of_node();
    /// A file with the nodes' shared secrets, one per line. A node authenticates with the first and accepts any of them. Setting this
    /// enables node authentication on gRPC. Every node then needs this setting or semel.node.principals.
    SEMEL_NODE_SECRET_FILE: String = plain("semel.node.secret.file", UNSET).of_node();
    /// Issuers to accept in addition to sasl.oauthbearer.expected.issuer. They share its signing keys and its user names.
    SEMEL_OAUTHBEARER_ADDITIONAL_ISSUERS: Vec<String> = plain("semel.oauthbearer.additional.issuers", UNSET).of_node();
    /// The token claim that is compared with sasl.oauthbearer.expected.audience.
    SEMEL_OAUTHBEARER_AUDIENCE_CLAIM_NAME: String = plain("semel.oauthbearer.audience.claim.name", "aud").of_node();
    /// A PEM file with the CAs to trust for sasl.oauthbearer.jwks.endpoint.url. If unset, the system's CAs are used.
    SEMEL_OAUTHBEARER_JWKS_CA_FILE: String = plain("semel.oauthbearer.jwks.ca.file", UNSET).of_node();
    /// Claims that every token must have, as a list of NAME=VALUE. If a name is repeated, any of its values is accepted.
    SEMEL_OAUTHBEARER_REQUIRED_CLAIMS: Vec<String> = plain("semel.oauthbearer.required.claims", UNSET).of_node();
    /// The source of the object store's credentials. `keys` reads semel.object.store.credentials.file, or else the environment.
    /// `workload-identity` and `instance-metadata` request them from the cloud provider.
    SEMEL_OBJECT_STORE_AUTHENTICATION: String =
        plain("semel.object.store.authentication", "keys").one_of(&["keys", "workload-identity", "instance-metadata"]).of_node();
    /// A PEM file with the CAs to trust for semel.object.store.endpoint. If unset, the system's CAs are used.
    SEMEL_OBJECT_STORE_CA_FILE: String = plain("semel.object.store.ca.file", UNSET).of_node();
    /// A file with the object store's keys. A changed file takes effect without a restart.
    SEMEL_OBJECT_STORE_CREDENTIALS_FILE: String = plain("semel.object.store.credentials.file", UNSET).of_node();
    /// The https or http URL of the object store's server. If unset, the cloud provider's own is used.
    SEMEL_OBJECT_STORE_ENDPOINT: String = plain("semel.object.store.endpoint", UNSET).of_node();
    /// The region of an S3 bucket. If unset, it is AWS_REGION, AWS_DEFAULT_REGION or us-east-1.
    SEMEL_OBJECT_STORE_REGION: String = plain("semel.object.store.region", UNSET).of_node();
    /// How long a request to the object store may make no progress, including its retries.
    SEMEL_OBJECT_STORE_REQUEST_TIMEOUT_MS: i32 = millis("semel.object.store.request.timeout.ms", "30000").at_least(100).of_node();
    /// Whether S3 requests name the bucket in the path or in the host name.
    SEMEL_OBJECT_STORE_S3_ADDRESSING: String = plain("semel.object.store.s3.addressing", "path").one_of(&["path", "virtual"]).of_node();
    /// The id, ARN or alias of the KMS key with which S3 encrypts new objects. If unset, the bucket's default encryption applies.
    SEMEL_OBJECT_STORE_S3_KMS_KEY: String = plain("semel.object.store.s3.kms.key", UNSET).of_node();
    /// The location of tiered topics and backups: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://ACCOUNT/CONTAINER/PREFIX` or
    /// `file:///DIRECTORY`. Set it on every broker.
    SEMEL_OBJECT_STORE_URL: String = plain("semel.object.store.url", UNSET).decided_by(Controller);
    /// The listeners that may serve clients without a login, or `*` for all of a cluster that has no logins. GRPC stands for the gRPC
    /// ports, the HTTP API and the schema registry. A change takes effect when a node starts, and at once in the health check.
    SEMEL_OPEN_LISTENERS: Vec<String> = plain("semel.open.listeners", UNSET).live();
    /// The maximum number of producer state entries on a broker, one for each producer and partition. At the limit, new producers are
    /// rejected until others expire. Unless it is set, the entries take at most 7.5% of the broker's memory, at 288 bytes each.
    SEMEL_PRODUCER_STATE_MAX_ENTRIES: i32 = plain("semel.producer.state.max.entries", "1000000").within(1, 40_000_000).of_node();
    /// Whether new topics get remote.storage.enable=true, unless they set it themselves or cannot be tiered.
    SEMEL_REMOTE_STORAGE_DEFAULT: bool = plain("semel.remote.storage.default", "false").live().decided_by(Controller);
    /// A PEM file with the CAs to trust for semel.schema.registry.url. If unset, the system's CAs are used.
    SEMEL_SCHEMA_REGISTRY_CA_FILE: String = plain("semel.schema.registry.ca.file", UNSET).of_node();
    /// A file with the password of semel.schema.registry.username.
    SEMEL_SCHEMA_REGISTRY_PASSWORD_FILE: String = plain("semel.schema.registry.password.file", UNSET).of_node();
    /// How often the broker checks that the schemas in its cache are still registered.
    SEMEL_SCHEMA_REGISTRY_REFRESH_MS: i32 = millis("semel.schema.registry.refresh.ms", "30000").at_least(100).of_node();
    /// The URLs of the schema registry's instances. Schema validation requires this on every broker.
    SEMEL_SCHEMA_REGISTRY_URL: Vec<String> = plain("semel.schema.registry.url", UNSET).of_node();
    /// The user name with which the broker logs in to the schema registry.
    SEMEL_SCHEMA_REGISTRY_USERNAME: String = plain("semel.schema.registry.username", UNSET).of_node();
    /// The disk space that a broker uses in its log directories for records that it has downloaded from the object store.
    SEMEL_TIERED_CACHE_BYTES: i64 = bytes("semel.tiered.cache.bytes", "1073741824").at_least(1 << 20).live();
    /// Migrates gRPC to TLS with rolling restarts. In both modes the node accepts TLS and plaintext. Its outgoing connections use
    /// plaintext with `accept`, and TLS with `prefer`. Set it on each node.
    SEMEL_TLS_MODE: String = plain("semel.tls.mode", "required").one_of(&["required", "accept", "prefer"]).of_node();
    /// How long a deleted topic can be restored. It uses disk space until then; if this is unset, only until a disk needs that space.
    /// 0 disables restoring.
    SEMEL_TOPIC_RESTORE_WINDOW_MS: i64 = millis("semel.topic.restore.window.ms", "86400000").at_least(0).live();
    /// Whether to reject a producer's request that arrives on an older connection than the newest one that the producer has used.
    SEMEL_TRANSACTION_GUARD: bool = plain("semel.transaction.guard", "true").decided_by(TransactionCoordinator);
    /// The transaction.version reported to clients. Below 2, clients add partitions to their transactions explicitly.
    SEMEL_TRANSACTION_VERSION: i32 = plain("semel.transaction.version", "2").within(0, 2);
    /// How long a replica that was recovered after a crash waits to have its log compared with the other replicas. After this time it
    /// can become the leader without the comparison.
    SEMEL_UNCLEAN_RECOVERY_TIMEOUT_MS: i64 = millis("semel.unclean.recovery.timeout.ms", "15000").at_least(0).live();
    /// The largest request accepted.
    SOCKET_REQUEST_MAX_BYTES: i32 = bytes("socket.request.max.bytes", "104857600").at_least(1).of_node();
    /// Whether Kafka clients must present a certificate from a trusted CA.
    SSL_CLIENT_AUTH: String = plain("ssl.client.auth", "none").one_of(&["none", "requested", "required"]).of_node();
    /// Rules that turn the subject of a client's certificate into a user's name; DEFAULT keeps the subject.
    SSL_PRINCIPAL_MAPPING_RULES: String = plain("ssl.principal.mapping.rules", "DEFAULT").of_node();
    /// The principals that have full access, separated by semicolons: `User:admin;User:CN=ops`. Without ACLs, only they and nodes manage
    /// users.
    SUPER_USERS: String = plain("super.users", UNSET).decided_by(Controller);
    /// The largest push of a client's metrics, before and after decompression; more than 3 MiB is treated as 3 MiB.
    TELEMETRY_MAX_BYTES: i32 = bytes("telemetry.max.bytes", "1048576").at_least(1);
    /// The longest transaction timeout a producer may ask for.
    TRANSACTION_MAX_TIMEOUT_MS: i64 = millis("transaction.max.timeout.ms", "900000").at_least(1).decided_by(TransactionCoordinator);
    /// Whether a partition verifies an older client's transaction with the coordinator before accepting its records (KIP-890).
    TRANSACTION_PARTITION_VERIFICATION_ENABLE: bool = plain("transaction.partition.verification.enable", "true").live();
    /// How often the transaction coordinator checks for expired transactional ids.
    TRANSACTION_REMOVE_EXPIRED_TRANSACTION_CLEANUP_INTERVAL_MS: i32 =
        millis("transaction.remove.expired.transaction.cleanup.interval.ms", "3600000").at_least(1).decided_by(TransactionCoordinator);
    /// The min.insync.replicas that `__transaction_state` is created with. If unset, it is 2 when the topic has three or more replicas.
    TRANSACTION_STATE_LOG_MIN_ISR: Option<i64> = plain("transaction.state.log.min.isr", UNSET).at_least(1).decided_by(Controller);
    /// How many partitions `__transaction_state` has.
    TRANSACTION_STATE_LOG_NUM_PARTITIONS: i32 = plain("transaction.state.log.num.partitions", "50").at_least(1);
    /// How many replicas `__transaction_state` has.
    TRANSACTION_STATE_LOG_REPLICATION_FACTOR: i32 = plain("transaction.state.log.replication.factor", "3").within(1, 32_767);
    /// The segment size of `__transaction_state`; less than 1 MiB is treated as 1 MiB.
    TRANSACTION_STATE_LOG_SEGMENT_BYTES: i32 = bytes("transaction.state.log.segment.bytes", "104857600").at_least(1);
    /// Has no effect in Semel: as in Kafka 4.4, no served version of InitProducerId can ask for a two-phase commit.
    TRANSACTION_TWO_PHASE_COMMIT_ENABLE: bool =
        plain("transaction.two.phase.commit.enable", "false").decided_by(TransactionCoordinator).no_effect();
    /// The time after which an unused transactional id expires.
    TRANSACTIONAL_ID_EXPIRATION_MS: i64 =
        millis("transactional.id.expiration.ms", "604800000").at_least(1).decided_by(TransactionCoordinator);
    /// Whether a replica that is not in sync may become the leader when no other replica can. This can lose records.
    UNCLEAN_LEADER_ELECTION_ENABLE: bool = plain("unclean.leader.election.enable", "false").live().decided_by(Controller);
}
