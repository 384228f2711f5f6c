//! The settings of a topic: Kafka's, with the defaults of Kafka 4, and Semel's own.

use super::{
    Bound,
    Role::Controller,
    setting::{NO_LIMIT, UNSET, bytes, millis, plain, settings},
};

const HOUR: i64 = 3_600_000;
const MINUTE: i64 = 60_000;
const SCHEMA_VALIDATIONS: &[&str] = &["none", "id", "payload"];
const SUBJECT_STRATEGIES: &[&str] = &["topic", "record", "topic-record"];

/// Whether this entry of a topic's configuration turns schema validation on.
#[must_use]
pub fn enables_schema_validation(name: &str, value: &str) -> bool {
    [SEMEL_KEY_SCHEMA_VALIDATION, SEMEL_VALUE_SCHEMA_VALIDATION]
        .iter()
        .any(|key| key.name() == name && key.setting.canonical(value).is_ok_and(|value| value != "none"))
}

settings! {
    TOPIC_SETTINGS, TOPIC_CONFIGS;

    /// What happens to old segments: `delete` removes them by time or size, `compact` keeps the last value of each key; both may be
    /// given.
    CLEANUP_POLICY: Vec<String> =
        plain("cleanup.policy", "delete").one_of(&["compact", "delete"]).live().or_broker(&[("log.cleanup.policy", 1)]);
    /// The level used when the broker compresses with gzip.
    COMPRESSION_GZIP_LEVEL: i32 =
        plain("compression.gzip.level", "-1").bound(Bound::MinusOneOr(1, 9)).live().or_broker(&[("compression.gzip.level", 1)]);
    /// Has no effect in Semel: its lz4 encoder has one level.
    COMPRESSION_LZ4_LEVEL: i32 =
        plain("compression.lz4.level", "9").within(1, 17).live().or_broker(&[("compression.lz4.level", 1)]).no_effect();
    /// The codec batches are stored with; `producer` keeps what the producer chose.
    COMPRESSION_TYPE: String = plain("compression.type", "producer")
        .one_of(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"])
        .live()
        .or_broker(&[("compression.type", 1)]);
    /// The level used when the broker compresses with zstd.
    COMPRESSION_ZSTD_LEVEL: i32 =
        plain("compression.zstd.level", "3").within(-131_072, 22).live().or_broker(&[("compression.zstd.level", 1)]);
    /// How long tombstones stay in a compacted topic after they were cleaned.
    DELETE_RETENTION_MS: i64 =
        millis("delete.retention.ms", "86400000").at_least(0).live().or_broker(&[("log.cleaner.delete.retention.ms", 1)]);
    /// Whether share groups may write dead-letter records to the topic.
    ERRORS_DEADLETTERQUEUE_GROUP_ENABLE: bool = plain("errors.deadletterqueue.group.enable", "false").live();
    /// How long a removed segment's file stays on disk.
    FILE_DELETE_DELAY_MS: i64 =
        millis("file.delete.delay.ms", "60000").at_least(0).live().or_broker(&[("log.segment.delete.delay.ms", 1)]);
    /// With `semel.durability=interval`: the number of records after which the log is synced.
    FLUSH_MESSAGES: i64 = plain("flush.messages", NO_LIMIT).at_least(1).live().or_broker(&[("log.flush.interval.messages", 1)]);
    /// With `semel.durability=interval`: the time after which the log is synced.
    FLUSH_MS: i64 = millis("flush.ms", NO_LIMIT)
        .at_least(0)
        .live()
        .or_broker(&[("log.flush.interval.ms", 1), ("log.flush.scheduler.interval.ms", 1)]);
    /// Replicas whose replication is throttled on the follower's side, as partition:broker, or *.
    FOLLOWER_REPLICATION_THROTTLED_REPLICAS: Vec<String> =
        plain("follower.replication.throttled.replicas", UNSET).bound(Bound::Replicas).live().or_broker(&[]);
    /// The number of log bytes between two index entries.
    INDEX_INTERVAL_BYTES: i32 = bytes("index.interval.bytes", "4096").at_least(0).live().or_broker(&[("log.index.interval.bytes", 1)]);
    /// Not supported by Semel: use segment.bytes.
    INTERNAL_SEGMENT_BYTES: Option<i64> = bytes("internal.segment.bytes", UNSET).live().unsupported();
    /// Replicas whose replication is throttled on the leader's side, as partition:broker, or *.
    LEADER_REPLICATION_THROTTLED_REPLICAS: Vec<String> =
        plain("leader.replication.throttled.replicas", UNSET).bound(Bound::Replicas).live().or_broker(&[]);
    /// How many bytes a tiered partition keeps on the brokers' disks; -1 is no limit, and -2 is the same as retention.bytes.
    LOCAL_RETENTION_BYTES: i64 = bytes("local.retention.bytes", "-2").live().or_broker(&[("log.local.retention.bytes", 1)]);
    /// How long a tiered partition keeps records on the brokers' disks; -1 is no limit, and -2 is the same as retention.ms.
    LOCAL_RETENTION_MS: i64 = millis("local.retention.ms", "-2").live().or_broker(&[("log.local.retention.ms", 1)]);
    /// The maximum time before a record becomes eligible for compaction.
    MAX_COMPACTION_LAG_MS: i64 =
        millis("max.compaction.lag.ms", NO_LIMIT).at_least(1).live().or_broker(&[("log.cleaner.max.compaction.lag.ms", 1)]);
    /// The maximum decompressed size of a record in a compressed batch. Unless it is set, the limit is 16 MiB, or the largest batch if that
    /// is larger.
    MAX_DECOMPRESSED_MESSAGE_BYTES: i32 =
        bytes("max.decompressed.message.bytes", "2147483639").at_least(1).live().or_broker(&[("max.decompressed.message.bytes", 1)]);
    /// The largest record batch accepted, after compression.
    MAX_MESSAGE_BYTES: i32 = bytes("max.message.bytes", "1048588").at_least(0).live().or_broker(&[("message.max.bytes", 1)]);
    /// How far a record's timestamp may be ahead of the broker's clock.
    MESSAGE_TIMESTAMP_AFTER_MAX_MS: i64 =
        millis("message.timestamp.after.max.ms", "3600000").at_least(0).live().or_broker(&[("log.message.timestamp.after.max.ms", 1)]);
    /// How far a record's timestamp may be behind the broker's clock.
    MESSAGE_TIMESTAMP_BEFORE_MAX_MS: i64 =
        millis("message.timestamp.before.max.ms", NO_LIMIT).at_least(0).live().or_broker(&[("log.message.timestamp.before.max.ms", 1)]);
    /// Whether records carry the producer's time or the broker's.
    MESSAGE_TIMESTAMP_TYPE: String = plain("message.timestamp.type", "CreateTime")
        .one_of(&["CreateTime", "LogAppendTime"])
        .live()
        .or_broker(&[("log.message.timestamp.type", 1)]);
    /// The fraction of a log that must be uncompacted before compaction runs.
    MIN_CLEANABLE_DIRTY_RATIO: f64 = plain("min.cleanable.dirty.ratio", "0.5")
        .bound(Bound::Ratio(0.0, 1.0))
        .live()
        .or_broker(&[("log.cleaner.min.cleanable.ratio", 1)]);
    /// The minimum time before a record becomes eligible for compaction.
    MIN_COMPACTION_LAG_MS: i64 =
        millis("min.compaction.lag.ms", "0").at_least(0).live().or_broker(&[("log.cleaner.min.compaction.lag.ms", 1)]);
    /// How many replicas must be in sync for acks=all to be accepted. If unset, it is 2 for a partition with three or more replicas.
    MIN_INSYNC_REPLICAS: i32 = plain("min.insync.replicas", "1").at_least(1).live().or_broker(&[("min.insync.replicas", 1)]);
    /// Has no effect in Semel: it always reserves disk space ahead of the writes.
    PREALLOCATE: bool = plain("preallocate", "false").live().or_broker(&[("log.preallocate", 1)]).no_effect();
    /// A closed segment is uploaded once so many bytes follow it, or by remote.copy.lag.ms; -1 is the same as local.retention.bytes.
    REMOTE_COPY_LAG_BYTES: i64 = bytes("remote.copy.lag.bytes", "-1").live().or_broker(&[("log.remote.copy.lag.bytes", 1)]);
    /// A closed segment is uploaded once it is so old, or by remote.copy.lag.bytes; -1 is the same as local.retention.ms.
    REMOTE_COPY_LAG_MS: i64 = millis("remote.copy.lag.ms", "0").live().or_broker(&[("log.remote.copy.lag.ms", 1)]);
    /// Stops a tiered topic's uploads. Its tiered records stay readable until retention deletes them.
    REMOTE_LOG_COPY_DISABLE: bool = plain("remote.log.copy.disable", "false").live();
    /// Allows turning remote.storage.enable off, which deletes the topic's tiered records.
    REMOTE_LOG_DELETE_ON_DISABLE: bool = plain("remote.log.delete.on.disable", "false").live();
    /// Whether closed segments are uploaded to the object store, so that they can leave the brokers' disks.
    REMOTE_STORAGE_ENABLE: bool = plain("remote.storage.enable", "false").live();
    /// How many bytes a partition keeps; a negative value is no limit.
    RETENTION_BYTES: i64 = bytes("retention.bytes", "-1").live().or_broker(&[("log.retention.bytes", 1)]);
    /// How long a partition keeps records; -1 is no limit. Records that a queue has not read stay. If unset, also in the brokers, the
    /// time counts from the append, and records that a group has not read stay too.
    RETENTION_MS: i64 = millis("retention.ms", "604800000")
        .at_least(-1)
        .live()
        .or_broker(&[("log.retention.ms", 1), ("log.retention.minutes", MINUTE), ("log.retention.hours", HOUR)]);
    /// The size at which the log rolls to a new segment.
    SEGMENT_BYTES: i32 = bytes("segment.bytes", "1073741824").at_least(1_048_576).live().or_broker(&[("log.segment.bytes", 1)]);
    /// The largest size of a segment's offset index.
    SEGMENT_INDEX_BYTES: i32 =
        bytes("segment.index.bytes", "10485760").at_least(4).live().or_broker(&[("log.index.size.max.bytes", 1)]);
    /// The maximum random jitter subtracted from segment.ms, so that segments don't all roll at once.
    SEGMENT_JITTER_MS: i64 =
        millis("segment.jitter.ms", "0").at_least(0).live().or_broker(&[("log.roll.jitter.ms", 1), ("log.roll.jitter.hours", HOUR)]);
    /// The time after which the log rolls to a new segment, even if the current segment is not full.
    SEGMENT_MS: i64 = millis("segment.ms", "604800000").at_least(1).live().or_broker(&[("log.roll.ms", 1), ("log.roll.hours", HOUR)]);
    /// Whether this topic's replicas may be reassigned automatically, in a cluster that does so.
    SEMEL_AUTO_REASSIGN: bool = plain("semel.auto.reassign", "true").live().or_broker(&[]).decided_by(Controller);
    /// Whether compressed batches are decompressed and checked before they are stored. If this is off, a faulty producer can store a
    /// batch that blocks every consumer, and the header `semel-expected-offset` is ignored in compressed batches unless the topic
    /// checks idempotency keys.
    SEMEL_COMPRESSED_VALIDATION: bool =
        plain("semel.compressed.validation", "true").live().or_broker(&[("semel.compressed.validation", 1)]);
    /// For `__consumer_offsets` and `__transaction_state`: damaged offsets that coordinators skip when they load a shard, as
    /// partition:from-to, where `to` is exclusive. The changes that those records made are lost.
    SEMEL_COORDINATOR_SKIP_DAMAGED: Vec<String> = plain("semel.coordinator.skip.damaged", UNSET).live().or_broker(&[]);
    /// When a record is considered stored. `fsync`: once it is on stable storage. `interval`: once it is in the page cache, with a sync
    /// after flush.messages or flush.ms. `os`: once it is in the page cache, as in Kafka.
    SEMEL_DURABILITY: String =
        plain("semel.durability", "fsync").one_of(&["fsync", "interval", "os"]).live().or_broker(&[("semel.durability", 1)]);
    /// The HTTP headers that a record keeps when it is published over the HTTP API. An entry that ends with `*` selects all headers that
    /// begin so. Credentials are never kept.
    SEMEL_HTTP_HEADERS: Vec<String> = plain("semel.http.headers", UNSET).live();
    /// Where a record that is published over the HTTP API has its idempotency key: `header:NAME`, or `json:POINTER` for a field of the
    /// body, such as `json:/id`. With several entries, the key consists of all of them.
    SEMEL_HTTP_IDEMPOTENCY_KEY: Vec<String> = plain("semel.http.idempotency.key", UNSET).live();
    /// `true`: a Kafka client's header `idempotency-key` is checked too; keys written before may not be recognized. Not set: only keys that
    /// are given through Semel's own interfaces are checked. Set to `false`: those are refused, and the index of keys is deleted.
    SEMEL_IDEMPOTENCY_KEYS: bool =
        plain("semel.idempotency.keys", "false").live().or_broker(&[("semel.idempotency.keys", 1)]).decided_by(Controller);
    /// The minimum time for which an idempotency key is remembered after its record is appended, measured by the broker's clock. With
    /// semel.http.idempotency.key, the default is 7 days.
    SEMEL_IDEMPOTENCY_WINDOW_MS: i64 = millis("semel.idempotency.window.ms", "86400000")
        .at_least(1)
        .live()
        .or_broker(&[("semel.idempotency.window.ms", 1)])
        .decided_by(Controller);
    /// How the broker validates record keys. `id`: the key must have the id of a schema in its subject. `payload`: it must also
    /// match that schema. Null keys are not validated.
    SEMEL_KEY_SCHEMA_VALIDATION: String = plain("semel.key.schema.validation", "none").one_of(SCHEMA_VALIDATIONS).live();
    /// The subject for semel.key.schema.validation. `topic`: `TOPIC-key`. `record`: the schema's full record name. `topic-record`:
    /// `TOPIC-RECORD`.
    SEMEL_KEY_SUBJECT_NAME_STRATEGY: String = plain("semel.key.subject.name.strategy", "topic").one_of(SUBJECT_STRATEGIES).live();
    /// For the topics that hold the state of work queues: the queue's policy. Only `semel queue` sets it.
    SEMEL_QUEUE_POLICY: String = plain("semel.queue.policy", UNSET).live();
    /// How the broker validates record values. `id`: the value must have the id of a schema in its subject. `payload`: it must also
    /// match that schema. Null values are not validated.
    SEMEL_VALUE_SCHEMA_VALIDATION: String = plain("semel.value.schema.validation", "none").one_of(SCHEMA_VALIDATIONS).live();
    /// The subject for semel.value.schema.validation. `topic`: `TOPIC-value`. `record`: the schema's full record name. `topic-record`:
    /// `TOPIC-RECORD`.
    SEMEL_VALUE_SUBJECT_NAME_STRATEGY: String = plain("semel.value.subject.name.strategy", "topic").one_of(SUBJECT_STRATEGIES).live();
    /// Whether a replica that is not in sync may become the leader when no other replica can. This can lose records.
    UNCLEAN_LEADER_ELECTION_ENABLE: bool = plain("unclean.leader.election.enable", "false")
        .live()
        .or_broker(&[("unclean.leader.election.enable", 1)])
        .decided_by(Controller);
}
