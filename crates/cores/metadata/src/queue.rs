//! Work queues in the metadata. A queue is its state topic, `__queue.NAME`, and its policy is one setting of that topic.

use std::{collections::BTreeMap, fmt, ops::RangeInclusive, sync::Arc};

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use semel_model::{PartitionIndex, Timestamp, TopicId, TopicName, TopicPartition};

use crate::{ClusterImage, Topic, config::topic::SEMEL_QUEUE_POLICY, version::SAFE_DEFAULTS};

/// Begins the name of a state topic.
pub const PREFIX: &str = "__queue.";
/// The durations of a lease, in milliseconds.
pub const LEASE_MS: RangeInclusive<i64> = 1000..=12 * 3_600_000;
/// The delays of a job, in milliseconds.
pub const DELAY_MS: RangeInclusive<i64> = 0..=366 * 86_400_000;
/// The largest record of which a queue keeps a copy.
pub const COPY_BYTES_MAX: usize = 16 << 20;
const NAME_BYTES_MAX: usize = 200;
const TOPICS_MAX: usize = 100;
/// In a group's id.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

/// The settings that a state topic has besides the policy. Clients cannot change them.
pub const FIXED_SETTINGS: [(&str, &str); 12] = [
    ("cleanup.policy", "compact"),
    // Small and often compacted, as a new owner reads the whole log.
    ("segment.bytes", "17825792"),
    // That is how long the markers of transactions stay.
    ("delete.retention.ms", "60000"),
    ("min.cleanable.dirty.ratio", "0.1"),
    ("min.compaction.lag.ms", "0"),
    // The copies of finished jobs leave an idle queue too.
    ("max.compaction.lag.ms", "86400000"),
    // A batch must fit into a segment.
    ("max.message.bytes", "17825792"),
    ("compression.type", "producer"),
    ("remote.storage.enable", "false"),
    ("semel.durability", "fsync"),
    ("semel.idempotency.keys", "false"),
    ("unclean.leader.election.enable", "false"),
];

/// What a queue reads, and how it retries. `jobs.proto` describes the fields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct QueuePolicy {
    /// Sorted, and each once.
    pub topics: Vec<String>,
    pub start: Start,
    pub lease_ms: i64,
    pub max_attempts: i64,
    pub min_backoff_ms: i64,
    pub max_backoff_ms: i64,
    pub order_by_key: bool,
    pub dead_blocks_key: bool,
    pub max_running: i64,
    pub max_unfinished: i64,
    pub max_unfinished_bytes: i64,
    /// Whether a job's idempotency key comes from the queue's name, so that it outlives the queue. Otherwise it comes from the
    /// state topic's id, as in the queues of earlier releases.
    pub keys_by_name: bool,
    /// The user whose share of a broker's memory the queue takes.
    pub creator: String,
}

/// Where a queue begins in the topics that were added last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the oldest record.
    Earliest,
    /// After the existing records.
    Latest,
    /// At the first record of each partition with this time or a later one.
    Time(Timestamp),
    /// At this consumer group's committed offsets.
    Group(String),
}

/// The name of a queue's state topic. Errors: why no queue can have that name.
pub fn state_topic(queue: &str) -> Result<TopicName, String> {
    let name =
        (1..=NAME_BYTES_MAX).contains(&queue.len()).then(|| TopicName::new(&format!("{PREFIX}{queue}")));
    name.and_then(Result::ok).filter(|_| !matches!(queue, "." | "..")).ok_or_else(|| {
        format!("a queue's name has 1 to {NAME_BYTES_MAX} letters, digits, dots, underscores or hyphens")
    })
}

/// The queue whose state a topic holds. The prefix alone does not tell: earlier releases let clients use it.
#[must_use]
pub fn name_of(topic: &Topic) -> Option<&str> {
    topic.name.as_str().strip_prefix(PREFIX).filter(|_| topic.configs.contains_key(SEMEL_QUEUE_POLICY.name()))
}

/// The only partition of a state topic.
#[must_use]
pub const fn partition_of(topic: &Topic) -> TopicPartition {
    TopicPartition { topic: topic.id, partition: PartitionIndex(0) }
}

/// The state topic of a queue.
#[must_use]
pub fn find<'a>(image: &'a ClusterImage, queue: &str) -> Option<&'a Topic> {
    image.topic_by_name(&format!("{PREFIX}{queue}")).filter(|topic| name_of(topic).is_some())
}

/// The names and state topics of all queues, by name.
pub fn all(image: &ClusterImage) -> impl Iterator<Item = (&str, &Topic)> {
    let prefixed = image.topics_from(PREFIX).take_while(|topic| topic.name.as_str().starts_with(PREFIX));
    prefixed.filter_map(|topic| Some((name_of(topic)?, topic)))
}

/// The state topics and names of queues, by the name of a topic that they read.
pub type QueuesByTopic = BTreeMap<String, Vec<(TopicId, Arc<str>)>>;

/// The queues that retention waits for. At an earlier `metadata.version`, queues copy their unread records instead.
#[must_use]
pub fn holding(image: &ClusterImage) -> QueuesByTopic {
    let mut queued = QueuesByTopic::new();
    for (name, state) in all(image).filter(|_| image.metadata_version() >= SAFE_DEFAULTS) {
        for topic in QueuePolicy::of(state).into_iter().flat_map(|policy| policy.topics) {
            queued.entry(topic).or_default().push((state.id, name.into()));
        }
    }
    queued
}

impl Default for QueuePolicy {
    fn default() -> Self {
        Self {
            topics: Vec::new(),
            start: Start::Earliest,
            lease_ms: 30_000,
            // With these delays they take 58 minutes.
            max_attempts: 20,
            min_backoff_ms: 1000,
            max_backoff_ms: 300_000,
            order_by_key: false,
            dead_blocks_key: false,
            max_running: 0,
            max_unfinished: 2_000_000,
            max_unfinished_bytes: 4 << 30,
            keys_by_name: false,
            creator: String::new(),
        }
    }
}

impl QueuePolicy {
    /// That of a state topic.
    #[must_use]
    pub fn of(topic: &Topic) -> Option<Self> {
        Self::parse(topic.configs.get(SEMEL_QUEUE_POLICY.name())?)
    }

    /// Reads what [`Display`](fmt::Display) writes. It skips the fields of a later release.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (fields, creator) = text.split_once(" creator=")?;
        let mut policy = Self { creator: creator.to_owned(), ..Self::default() };
        for field in fields.split(' ') {
            match field.split_once('=')? {
                ("topics", names) => policy.topics = names.split(',').map(str::to_owned).collect(),
                ("skip_existing", "true") => policy.start = Start::Latest,
                ("start_time_ms", value) => policy.start = Start::Time(Timestamp(value.parse().ok()?)),
                ("start_group", id) => {
                    policy.start = Start::Group(percent_decode_str(id).decode_utf8().ok()?.into_owned())
                }
                ("lease_ms", value) => policy.lease_ms = value.parse().ok()?,
                ("max_attempts", value) => policy.max_attempts = value.parse().ok()?,
                ("min_backoff_ms", value) => policy.min_backoff_ms = value.parse().ok()?,
                ("max_backoff_ms", value) => policy.max_backoff_ms = value.parse().ok()?,
                ("order_by_key", value) => policy.order_by_key = value.parse().ok()?,
                ("dead_blocks_key", value) => policy.dead_blocks_key = value.parse().ok()?,
                ("max_running", value) => policy.max_running = value.parse().ok()?,
                ("max_unfinished", value) => policy.max_unfinished = value.parse().ok()?,
                ("max_unfinished_bytes", value) => policy.max_unfinished_bytes = value.parse().ok()?,
                ("keys", "name") => policy.keys_by_name = true,
                _ => {}
            }
        }
        Some(policy)
    }

    /// Errors: which field is out of its range.
    pub fn validate(&self) -> Result<(), String> {
        if !(1..=TOPICS_MAX).contains(&self.topics.len()) {
            return Err(format!("a queue reads 1 to {TOPICS_MAX} topics"));
        }
        for (field, value, range) in [
            ("lease_ms", self.lease_ms, LEASE_MS),
            ("max_attempts", self.max_attempts, 1..=10_000),
            ("min_backoff_ms", self.min_backoff_ms, 1..=*DELAY_MS.end()),
            ("max_backoff_ms", self.max_backoff_ms, 1..=*DELAY_MS.end()),
            ("max_running", self.max_running, 0..=10_000_000),
            ("max_unfinished", self.max_unfinished, 1..=10_000_000),
            ("max_unfinished_bytes", self.max_unfinished_bytes, 1 << 20..=1 << 40),
        ] {
            if !range.contains(&value) {
                return Err(format!(
                    "{field} must be from {} to {}, not {value}",
                    range.start(),
                    range.end()
                ));
            }
        }
        if self.min_backoff_ms > self.max_backoff_ms {
            let (min, max) = (self.min_backoff_ms, self.max_backoff_ms);
            return Err(format!(
                "min_backoff_ms is {min}, and must not exceed max_backoff_ms, which is {max}"
            ));
        }
        if self.dead_blocks_key && !self.order_by_key {
            return Err("dead_blocks_key needs order_by_key".to_owned());
        }
        Ok(())
    }
}

impl fmt::Display for QueuePolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = match &self.start {
            Start::Earliest | Start::Latest => format!("skip_existing={}", self.start == Start::Latest),
            Start::Time(time) => format!("start_time_ms={}", time.get()),
            Start::Group(id) => format!("start_group={}", utf8_percent_encode(id, ESCAPED)),
        };
        let Self { lease_ms, max_attempts, min_backoff_ms, max_backoff_ms, .. } = self;
        let Self { order_by_key, dead_blocks_key, max_running, max_unfinished, max_unfinished_bytes, .. } =
            self;
        let keys = if self.keys_by_name { " keys=name" } else { "" };
        // The creator is last, as a user's name may have spaces.
        write!(
            f,
            "topics={} {start} lease_ms={lease_ms} max_attempts={max_attempts} \
             min_backoff_ms={min_backoff_ms} max_backoff_ms={max_backoff_ms} order_by_key={order_by_key} \
             dead_blocks_key={dead_blocks_key} max_running={max_running} max_unfinished={max_unfinished} \
             max_unfinished_bytes={max_unfinished_bytes}{keys} creator={}",
            self.topics.join(","),
            self.creator
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_is_read_as_it_was_written() {
        let (topics, creator) = (vec!["a".to_owned(), "b.c".to_owned()], "CN=a b creator=c".to_owned());
        let policy =
            QueuePolicy { topics, creator, order_by_key: true, max_running: 3, ..Default::default() };
        for start in [
            Start::Earliest,
            Start::Latest,
            Start::Time(Timestamp(7)),
            Start::Group("a creator=%41 é".into()),
        ] {
            let policy = QueuePolicy { start, ..policy.clone() };
            assert_eq!(QueuePolicy::parse(&policy.to_string()), Some(policy));
        }
        assert_eq!(QueuePolicy::parse(&format!("later=1 {policy}")), Some(policy));
    }
}
