//! The settings of a group (KIP-848, KIP-932, KIP-1071, KIP-1191).

use super::{
    Role::GroupCoordinator,
    setting::{UNSET, millis, plain, settings},
};

settings! {
    GROUP_SETTINGS, GROUP_CONFIGS;

    /// The shortest time between two assignments of a group of the consumer protocol. Kafka's default is 1000.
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
    /// After how long of silence a member of the consumer protocol is gone.
    CONSUMER_SESSION_TIMEOUT_MS: i32 = millis("consumer.session.timeout.ms", "45000")
        .at_least(1)
        .live()
        .or_broker(&[("group.consumer.session.timeout.ms", 1)])
        .decided_by(GroupCoordinator);
    /// Whether a share group's dead letters have the key, value and headers of their records.
    ERRORS_DEADLETTERQUEUE_COPY_RECORD_ENABLE: bool = plain("errors.deadletterqueue.copy.record.enable", "false").live();
    /// The topic that gets a dead letter for each record that a share group rejects or has delivered too often.
    ERRORS_DEADLETTERQUEUE_TOPIC_NAME: String = plain("errors.deadletterqueue.topic.name", UNSET).live();
    /// The user whose ACLs apply to the group's dead letters. Brokers set it to whoever changes the group's dead-letter settings.
    SEMEL_DEADLETTERQUEUE_OWNER: String = plain("semel.deadletterqueue.owner", UNSET).live();
    /// The shortest time between two assignments of a share group's member. Kafka's default is 1000.
    SHARE_ASSIGNMENT_INTERVAL_MS: i32 = millis("share.assignment.interval.ms", "0")
        .at_least(0)
        .live()
        .or_broker(&[("group.share.assignment.interval.ms", 1)])
        .decided_by(GroupCoordinator);
    /// Not supported by Semel: an assignment is always computed within the heartbeat that needs it.
    SHARE_ASSIGNOR_OFFLOAD_ENABLE: bool = plain("share.assignor.offload.enable", "false").live().unsupported();
    /// Where a share group begins: earliest, latest, or by_duration:PnDTnHnMnS before now.
    SHARE_AUTO_OFFSET_RESET: String = plain("share.auto.offset.reset", "latest").live();
    /// How often a record is handed out before it is given up.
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
        plain("share.isolation.level", "read_uncommitted").one_of(&["read_committed", "read_uncommitted"]).live();
    /// How many records of a partition may be in work.
    SHARE_PARTITION_MAX_RECORD_LOCKS: i32 = plain("share.partition.max.record.locks", "2000")
        .within(100, 10_000)
        .live()
        .or_broker(&[("group.share.partition.max.record.locks", 1)]);
    /// How long a record is its member's.
    SHARE_RECORD_LOCK_DURATION_MS: i32 = millis("share.record.lock.duration.ms", "30000")
        .within(1000, 3_600_000)
        .live()
        .or_broker(&[("group.share.record.lock.duration.ms", 1)]);
    /// Whether a member may ask for more time for a record.
    SHARE_RENEW_ACKNOWLEDGE_ENABLE: bool = plain("share.renew.acknowledge.enable", "true").live();
    /// After how long of silence a member of a share group is gone.
    SHARE_SESSION_TIMEOUT_MS: i32 = millis("share.session.timeout.ms", "45000")
        .at_least(1)
        .live()
        .or_broker(&[("group.share.session.timeout.ms", 1)])
        .decided_by(GroupCoordinator);
    /// The lag, in records, up to which members of a streams group are told that a task's state counts as caught up.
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
    /// How long the first member of a streams group waits for more.
    STREAMS_INITIAL_REBALANCE_DELAY_MS: i32 = millis("streams.initial.rebalance.delay.ms", "3000")
        .at_least(0)
        .live()
        .or_broker(&[("group.streams.initial.rebalance.delay.ms", 1)])
        .decided_by(GroupCoordinator);
    /// How many further copies of each task's state are kept.
    STREAMS_NUM_STANDBY_REPLICAS: i32 = plain("streams.num.standby.replicas", "0")
        .within(0, 10)
        .live()
        .or_broker(&[("group.streams.num.standby.replicas", 1)])
        .decided_by(GroupCoordinator);
    /// Not supported by Semel: it assigns no warm-up tasks, and neither does Kafka 4.4.
    STREAMS_NUM_WARMUP_REPLICAS: i32 = plain("streams.num.warmup.replicas", "2").live().unsupported();
    /// The client tags, such as a zone, in whose values the copies of a task are to differ.
    STREAMS_RACK_AWARE_ASSIGNMENT_TAGS: Vec<String> = plain("streams.rack.aware.assignment.tags", UNSET)
        .live()
        .or_broker(&[("group.streams.rack.aware.assignment.tags", 1)])
        .decided_by(GroupCoordinator);
    /// After how long of silence a member of a streams group is gone.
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
