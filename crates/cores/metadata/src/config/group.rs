//! The settings of a group (KIP-848, KIP-932, KIP-1071, KIP-1191).

use super::{
    Role::GroupCoordinator,
    setting::{UNSET, millis, plain, settings},
};

settings! {
    GROUP_SETTINGS, GROUP_CONFIGS;

    /// The shortest time between two assignments of a group that uses the consumer protocol. Kafka's default is 1000.
    CONSUMER_ASSIGNMENT_INTERVAL_MS: i32 = millis("consumer.assignment.interval.ms", "0")
        .at_least(0)
        .live()
        .or_broker(&[("group.consumer.assignment.interval.ms", 1)])
        .decided_by(GroupCoordinator);
    /// Not supported by Semel: an assignment is always computed within the heartbeat that needs it.
    CONSUMER_ASSIGNOR_OFFLOAD_ENABLE: bool = plain("consumer.assignor.offload.enable", "false").live().unsupported();
    /// How often members of the consumer protocol send heartbeats.
    CONSUMER_HEARTBEAT_INTERVAL_MS: i32 = millis("consumer.heartbeat.interval.ms", "5000")
        .at_least(1)
        .live()
        .or_broker(&[("group.consumer.heartbeat.interval.ms", 1)])
        .decided_by(GroupCoordinator);
    /// The time without a heartbeat after which a member that uses the consumer protocol is removed.
    CONSUMER_SESSION_TIMEOUT_MS: i32 = millis("consumer.session.timeout.ms", "45000")
        .at_least(1)
        .live()
        .or_broker(&[("group.consumer.session.timeout.ms", 1)])
        .decided_by(GroupCoordinator);
    /// Whether a share group's dead-letter records include the key, value and headers of the original records. If unset, they do
    /// where the user who set the dead-letter topic may read the original.
    ERRORS_DEADLETTERQUEUE_COPY_RECORD_ENABLE: bool = plain("errors.deadletterqueue.copy.record.enable", "true").live();
    /// The dead-letter topic for records that a share group rejects or that reach the delivery count limit.
    ERRORS_DEADLETTERQUEUE_TOPIC_NAME: String = plain("errors.deadletterqueue.topic.name", UNSET).live();
    /// The user whose ACLs apply when the group's dead-letter records are written. Brokers set it to the user who last changed the
    /// group's dead-letter settings.
    SEMEL_DEADLETTERQUEUE_OWNER: String = plain("semel.deadletterqueue.owner", UNSET).live();
    /// Whether the group runs in a mirror's source or here, by the source's cluster id. Mirrors set it, and copy offsets only from there.
    SEMEL_MIRROR_OWNER: String = plain("semel.mirror.owner", UNSET).live();
    /// How far the group had read in mirrored topics that were deleted. Mirrors set it, and remove it when the next copy has these offsets.
    SEMEL_MIRROR_POSITIONS: String = plain("semel.mirror.positions", UNSET).live();
    /// The shortest time between two assignments of a share group's member. Kafka's default is 1000.
    SHARE_ASSIGNMENT_INTERVAL_MS: i32 = millis("share.assignment.interval.ms", "0")
        .at_least(0)
        .live()
        .or_broker(&[("group.share.assignment.interval.ms", 1)])
        .decided_by(GroupCoordinator);
    /// Not supported by Semel: an assignment is always computed within the heartbeat that needs it.
    SHARE_ASSIGNOR_OFFLOAD_ENABLE: bool = plain("share.assignor.offload.enable", "false").live().unsupported();
    /// Where a share group starts reading: earliest, latest, or by_duration:PnDTnHnMnS before now.
    SHARE_AUTO_OFFSET_RESET: String = plain("share.auto.offset.reset", "earliest").live();
    /// The maximum number of delivery attempts for a record.
    SHARE_DELIVERY_COUNT_LIMIT: i32 =
        plain("share.delivery.count.limit", "5").within(2, 10).live().or_broker(&[("group.share.delivery.count.limit", 1)]);
    /// How often members of a share group send heartbeats.
    SHARE_HEARTBEAT_INTERVAL_MS: i32 = millis("share.heartbeat.interval.ms", "5000")
        .at_least(1)
        .live()
        .or_broker(&[("group.share.heartbeat.interval.ms", 1)])
        .decided_by(GroupCoordinator);
    /// Whether a share group gets records of transactions that are open or were aborted.
    SHARE_ISOLATION_LEVEL: String =
        plain("share.isolation.level", "read_committed").one_of(&["read_committed", "read_uncommitted"]).live();
    /// The maximum number of in-flight records per partition.
    SHARE_PARTITION_MAX_RECORD_LOCKS: i32 = plain("share.partition.max.record.locks", "2000")
        .within(100, 10_000)
        .live()
        .or_broker(&[("group.share.partition.max.record.locks", 1)]);
    /// How long a record stays locked to the member that acquired it.
    SHARE_RECORD_LOCK_DURATION_MS: i32 = millis("share.record.lock.duration.ms", "30000")
        .within(1000, 3_600_000)
        .live()
        .or_broker(&[("group.share.record.lock.duration.ms", 1)]);
    /// Whether a member may renew its lock on a record.
    SHARE_RENEW_ACKNOWLEDGE_ENABLE: bool = plain("share.renew.acknowledge.enable", "true").live();
    /// The time without a heartbeat after which a share group member is removed.
    SHARE_SESSION_TIMEOUT_MS: i32 = millis("share.session.timeout.ms", "45000")
        .at_least(1)
        .live()
        .or_broker(&[("group.share.session.timeout.ms", 1)])
        .decided_by(GroupCoordinator);
    /// The maximum lag, in records, at which a task's state is considered caught up. It is sent to the group's members.
    STREAMS_ACCEPTABLE_RECOVERY_LAG: i64 = plain("streams.acceptable.recovery.lag", "10000")
        .at_least(0)
        .live()
        .or_broker(&[("group.streams.acceptable.recovery.lag", 1)])
        .decided_by(GroupCoordinator);
    /// The shortest time between two assignments of a streams group. Kafka's default is 1000.
    STREAMS_ASSIGNMENT_INTERVAL_MS: i32 = millis("streams.assignment.interval.ms", "0")
        .at_least(0)
        .live()
        .or_broker(&[("group.streams.assignment.interval.ms", 1)])
        .decided_by(GroupCoordinator);
    /// The assignor of a streams group's tasks. As in Kafka, sticky is the only one built in.
    STREAMS_ASSIGNOR_NAME: String = plain("streams.assignor.name", UNSET).one_of(&["sticky"]).live().decided_by(GroupCoordinator);
    /// Not supported by Semel: an assignment is always computed within the heartbeat that needs it.
    STREAMS_ASSIGNOR_OFFLOAD_ENABLE: bool = plain("streams.assignor.offload.enable", "false").live().unsupported();
    /// How often members of a streams group send heartbeats.
    STREAMS_HEARTBEAT_INTERVAL_MS: i32 = millis("streams.heartbeat.interval.ms", "5000")
        .at_least(1)
        .live()
        .or_broker(&[("group.streams.heartbeat.interval.ms", 1)])
        .decided_by(GroupCoordinator);
    /// How long an empty streams group waits for more members before its first rebalance.
    STREAMS_INITIAL_REBALANCE_DELAY_MS: i32 = millis("streams.initial.rebalance.delay.ms", "3000")
        .at_least(0)
        .live()
        .or_broker(&[("group.streams.initial.rebalance.delay.ms", 1)])
        .decided_by(GroupCoordinator);
    /// The number of standby replicas for each task.
    STREAMS_NUM_STANDBY_REPLICAS: i32 = plain("streams.num.standby.replicas", "0")
        .within(0, 10)
        .live()
        .or_broker(&[("group.streams.num.standby.replicas", 1)])
        .decided_by(GroupCoordinator);
    /// Not supported by Semel: it assigns no warm-up tasks, and neither does Kafka 4.4.
    STREAMS_NUM_WARMUP_REPLICAS: i32 = plain("streams.num.warmup.replicas", "2").live().unsupported();
    /// The client tags, such as a zone, across which a task and its standby replicas are spread.
    STREAMS_RACK_AWARE_ASSIGNMENT_TAGS: Vec<String> = plain("streams.rack.aware.assignment.tags", UNSET)
        .live()
        .or_broker(&[("group.streams.rack.aware.assignment.tags", 1)])
        .decided_by(GroupCoordinator);
    /// The time without a heartbeat after which a streams group member is removed.
    STREAMS_SESSION_TIMEOUT_MS: i32 = millis("streams.session.timeout.ms", "45000")
        .at_least(1)
        .live()
        .or_broker(&[("group.streams.session.timeout.ms", 1)])
        .decided_by(GroupCoordinator);
    /// How often members of a streams group are told to report the offsets of their tasks.
    STREAMS_TASK_OFFSET_INTERVAL_MS: i32 = millis("streams.task.offset.interval.ms", "60000")
        .at_least(1)
        .live()
        .or_broker(&[("group.streams.task.offset.interval.ms", 1)])
        .decided_by(GroupCoordinator);
}
