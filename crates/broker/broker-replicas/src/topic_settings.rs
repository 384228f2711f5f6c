//! A topic's configuration as the data path uses it: resolved once, when the metadata changes, and shared by the
//! topic's partitions.

use semel_metadata::{
    ClusterImage, Topic,
    config::{Effective, Key, ThrottledReplicas, topic::*},
    keys::KeyCheck,
    min_isr::MinIsr,
};
use semel_model::{Millis, Timestamp, TopicPartition};
pub(crate) use semel_partition::Durability;
use semel_partition::holds::Readers;
use semel_record::{Codec, Compressed, Compression, DecodeLimits, Limits};

use crate::{TierSettings, schemas::SchemaRules};

/// What a produced batch may decompress to, in bytes: sixty times the default largest batch. A topic that takes larger ones
/// gets [`UNPACKED_RATIO_MAX`] times its limit, up to what readers decode.
const UNPACKED_BYTES_MAX: usize = 64 << 20;
const UNPACKED_RATIO_MAX: usize = 16;
/// Of one decompressed record: more than any client sends by default.
const RECORD_BYTES_MAX: usize = 16 << 20;

/// Everything an append, a read or housekeeping asks of a topic's configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicSettings {
    pub(crate) log: semel_log::Config,
    /// `segment.jitter.ms`, of which each log takes its own part.
    jitter_max: Millis,
    pub(crate) durability: Durability,
    pub(crate) min_insync_replicas: MinIsr,
    /// The codec stored, where it is not the producer's choice (`compression.type`).
    pub compression: Option<Compression>,
    /// `semel.compressed.validation` and `max.decompressed.message.bytes`.
    pub(crate) compressed: Compressed,
    pub(crate) schemas: Option<SchemaRules>,
    /// `message.timestamp.type=LogAppendTime`.
    pub append_time: bool,
    /// Which idempotency keys it checks.
    pub keys: KeyCheck,
    /// `semel.idempotency.window.ms`, if the topic keeps idempotency keys.
    pub idempotency_window: Option<Millis>,
    /// Whether keys are looked up in other partitions, which brokers of the previous release cannot answer.
    pub asks_siblings: bool,
    /// The topic's number of partitions.
    pub(crate) partitions: usize,
    timestamp_before_max: Millis,
    timestamp_after_max: Millis,
    pub(crate) flush_messages: i64,
    pub(crate) flush_ms: Millis,
    /// `leader.replication.throttled.replicas`.
    pub throttled_as_leader: ThrottledReplicas,
    /// `follower.replication.throttled.replicas`.
    pub throttled_as_follower: ThrottledReplicas,
    /// Whom retention by age waits for.
    pub readers: Readers,
    /// Tiered storage.
    pub tier: TierSettings,
}

impl TopicSettings {
    pub(crate) fn new(image: &ClusterImage, topic: &Topic, effective: &Effective) -> Self {
        let keys = KeyCheck::of(image, topic, effective);
        let limit = |key| Some(effective.value::<i64>(key)).filter(|value| *value >= 0);
        let size = |key: Key<i32>| effective.value(key).max(0).unsigned_abs();
        let policy = effective.value(CLEANUP_POLICY);
        let has_policy = |word: &str| policy.iter().any(|one| one == word);
        let throttled = |key: Key<Vec<String>>| {
            ThrottledReplicas::parse(&effective.value(key).join(",")).unwrap_or_default()
        };
        let defaults = semel_log::Config::default();
        let schemas = SchemaRules::of(effective);
        let mut settings = Self {
            tier: TierSettings::default(),
            partitions: topic.partitions.len(),
            readers: Readers::default(),
            log: semel_log::Config {
                segment_bytes: size(SEGMENT_BYTES)
                    .clamp(semel_log::Config::SEGMENT_BYTES_MIN, i32::MAX as u32),
                segment_ms: Millis(effective.value(SEGMENT_MS).max(1)),
                segment_jitter_ms: Millis(0),
                segment_index_bytes: size(SEGMENT_INDEX_BYTES).clamp(24, i32::MAX as u32),
                index_interval_bytes: size(INDEX_INTERVAL_BYTES),
                retention_ms: limit(RETENTION_MS).map(Millis),
                retention_bytes: limit(RETENTION_BYTES).and_then(|bytes| u64::try_from(bytes).ok()),
                cleanup_policy: semel_log::CleanupPolicy {
                    delete: has_policy("delete"),
                    compact: has_policy("compact"),
                },
                delete_retention_ms: effective.millis(DELETE_RETENTION_MS),
                min_compaction_lag_ms: effective.millis(MIN_COMPACTION_LAG_MS),
                max_compaction_lag_ms: effective.millis(MAX_COMPACTION_LAG_MS),
                min_cleanable_dirty_ratio: effective.value(MIN_CLEANABLE_DIRTY_RATIO),
                file_delete_delay_ms: effective.millis(FILE_DELETE_DELAY_MS),
                max_message_bytes: size(MAX_MESSAGE_BYTES),
                given_keys_only: matches!(keys, KeyCheck::Unused | KeyCheck::Given),
                ..defaults
            },
            jitter_max: effective.millis(SEGMENT_JITTER_MS),
            durability: match &*effective.value(SEMEL_DURABILITY) {
                "os" => Durability::Os,
                "interval" => Durability::Interval,
                // Also for a value of a later version: the safe one.
                _ => Durability::Fsync,
            },
            min_insync_replicas: MinIsr::of(image, effective),
            compression: match &*effective.value(COMPRESSION_TYPE) {
                "uncompressed" => Some(Compression::of(Codec::None)),
                "gzip" => Some(Compression {
                    codec: Codec::Gzip,
                    level: Some(effective.value(COMPRESSION_GZIP_LEVEL)).filter(|l| *l >= 0),
                }),
                "snappy" => Some(Compression::of(Codec::Snappy)),
                "lz4" => Some(Compression::of(Codec::Lz4)),
                "zstd" => Some(Compression {
                    codec: Codec::Zstd,
                    level: Some(effective.value(COMPRESSION_ZSTD_LEVEL)),
                }),
                _ => None,
            },
            compressed: compressed(
                effective.value(SEMEL_COMPRESSED_VALIDATION) || schemas.is_some(),
                size(MAX_DECOMPRESSED_MESSAGE_BYTES) as usize,
                size(MAX_MESSAGE_BYTES) as usize,
            ),
            schemas,
            append_time: effective.value(MESSAGE_TIMESTAMP_TYPE) == "LogAppendTime",
            keys,
            asks_siblings: keys == KeyCheck::All
                && image.metadata_version() >= semel_metadata::version::SAFE_DEFAULTS,
            idempotency_window: keys.keeps_keys().then(|| effective.millis(SEMEL_IDEMPOTENCY_WINDOW_MS)),
            timestamp_before_max: effective.millis(MESSAGE_TIMESTAMP_BEFORE_MAX_MS),
            timestamp_after_max: effective.millis(MESSAGE_TIMESTAMP_AFTER_MAX_MS),
            flush_messages: effective.value(FLUSH_MESSAGES).max(1),
            flush_ms: Millis(effective.value(FLUSH_MS).max(0)),
            throttled_as_leader: throttled(LEADER_REPLICATION_THROTTLED_REPLICAS),
            throttled_as_follower: throttled(FOLLOWER_REPLICATION_THROTTLED_REPLICAS),
        };
        settings.tier = TierSettings::split_off(&mut settings.log, effective);
        let is_default = !effective.is_given(RETENTION_MS);
        settings.readers.has_groups = is_default && settings.expires_by_age();
        settings.log.ages_from_append = is_default && settings.tier == TierSettings::default();
        settings
    }

    /// Whether records leave the topic, and not only the disk, for their age.
    pub(crate) fn expires_by_age(&self) -> bool {
        match self.tier == TierSettings::default() {
            true => self.log.cleanup_policy.delete && self.log.retention_ms.is_some(),
            false => self.tier.retention_ms.is_some(),
        }
    }

    /// The settings of one partition's log.
    pub(crate) fn log_of(&self, id: TopicPartition) -> semel_log::Config {
        // A topic's id is random, and multiples of the golden ratio spread its partitions evenly.
        let seed = u128::from_le_bytes(id.topic.to_bytes()) as u64;
        let share = seed
            .wrapping_add(u64::from(id.partition.get().unsigned_abs()))
            .wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let most = self.jitter_max.min(self.log.segment_ms).get().max(0);
        let jitter = (u128::from(share) * u128::from(most.unsigned_abs())) >> 64;
        semel_log::Config { segment_jitter_ms: Millis(jitter as i64), ..self.log.clone() }
    }

    /// What a produced batch must keep to, at this moment.
    pub fn limits(&self, now: Timestamp) -> Limits {
        let (timestamp_min, timestamp_max) = if self.append_time {
            // The producer's times are replaced.
            (Timestamp(i64::MIN), Timestamp(i64::MAX))
        } else {
            (
                Timestamp(now.get().saturating_sub(self.timestamp_before_max.get())),
                now.plus(self.timestamp_after_max),
            )
        };
        let unpacked = (self.log.max_message_bytes as usize).saturating_mul(UNPACKED_RATIO_MAX);
        let decompressed_bytes_max =
            unpacked.min(DecodeLimits::default().decompressed_bytes_max).max(UNPACKED_BYTES_MAX);
        Limits {
            message_bytes_max: self.log.max_message_bytes as usize,
            timestamp_min,
            timestamp_max,
            keys_required: self.log.cleanup_policy.compact,
            decode: DecodeLimits { decompressed_bytes_max },
        }
    }
}

/// A limit on records is kept also where producers are trusted, which takes looking at them.
fn compressed(is_validated: bool, record_bytes_max: usize, message_bytes_max: usize) -> Compressed {
    const UNSET: usize = 2_147_483_639;
    if record_bytes_max < UNSET {
        Compressed::Checked { record_bytes_max }
    } else if is_validated {
        Compressed::Checked { record_bytes_max: RECORD_BYTES_MAX.max(message_bytes_max) }
    } else {
        Compressed::Trusted
    }
}
