//! The settings of a group (KIP-848, KIP-932, KIP-1071).

use super::{
    Role::GroupCoordinator,
    setting::{UNSET, millis, plain, settings},
};

settings! {
    GROUP_SETTINGS, GROUP_CONFIGS;

    /// Has no effect in Semel: a group is assigned as soon as it changes.
    CONSUMER_ASSIGNMENT_INTERVAL_MS: i32 = millis("consumer.assignment.interval.ms", "1000").live().no_effect();
    /// Has no effect in Semel: a group is assigned as soon as it changes.
    CONSUMER_ASSIGNOR_OFFLOAD_ENABLE: bool = plain("consumer.assignor.offload.enable", "true").live().no_effect();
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
    /// Not supported by Semel: share groups have no dead-letter topics.
    ERRORS_DEADLETTERQUEUE_COPY_RECORD_ENABLE: bool = plain("errors.deadletterqueue.copy.record.enable", "false").live().unsupported();
    /// Not supported by Semel: share groups have no dead-letter topics.
    ERRORS_DEADLETTERQUEUE_TOPIC_NAME: String = plain("errors.deadletterqueue.topic.name", UNSET).live().unsupported();
    /// Has no effect in Semel: a group is assigned as soon as it changes.
    SHARE_ASSIGNMENT_INTERVAL_MS: i32 = millis("share.assignment.interval.ms", "1000").live().no_effect();
    /// Has no effect in Semel: a group is assigned as soon as it changes.
    SHARE_ASSIGNOR_OFFLOAD_ENABLE: bool = plain("share.assignor.offload.enable", "true").live().no_effect();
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
    /// Not supported by Semel: streams groups have one assignor, without warm-up replicas or rack tags.
    STREAMS_ACCEPTABLE_RECOVERY_LAG: i64 = plain("streams.acceptable.recovery.lag", "10000").live().unsupported();
    /// Has no effect in Semel: a group is assigned as soon as it changes.
    STREAMS_ASSIGNMENT_INTERVAL_MS: i32 = millis("streams.assignment.interval.ms", "1000").live().no_effect();
    /// Not supported by Semel: streams groups have one assignor, without warm-up replicas or rack tags.
    STREAMS_ASSIGNOR_NAME: String = plain("streams.assignor.name", UNSET).live().unsupported();
    /// Has no effect in Semel: a group is assigned as soon as it changes.
    STREAMS_ASSIGNOR_OFFLOAD_ENABLE: bool = plain("streams.assignor.offload.enable", "true").live().no_effect();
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
    /// Not supported by Semel: streams groups have one assignor, without warm-up replicas or rack tags.
    STREAMS_NUM_WARMUP_REPLICAS: i32 = plain("streams.num.warmup.replicas", "2").live().unsupported();
    /// Not supported by Semel: streams groups have one assignor, without warm-up replicas or rack tags.
    STREAMS_RACK_AWARE_ASSIGNMENT_TAGS: Vec<String> = plain("streams.rack.aware.assignment.tags", UNSET).live().unsupported();
    /// After how long of silence a member of a streams group is gone.
    STREAMS_SESSION_TIMEOUT_MS: i32 = millis("streams.session.timeout.ms", "45000")
        .at_least(1)
        .live()
        .or_broker(&[("group.streams.session.timeout.ms", 1)])
        .decided_by(GroupCoordinator);
    /// Not supported by Semel: streams groups have one assignor, without warm-up replicas or rack tags.
    STREAMS_TASK_OFFSET_INTERVAL_MS: i32 = millis("streams.task.offset.interval.ms", "60000").live().unsupported();
}
