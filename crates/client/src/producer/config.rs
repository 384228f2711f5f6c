//! What a producer may be told.

use std::{sync::Arc, time::Duration};

use semel_client_core::producer as core;
use semel_record::{Codec, Compression};

use super::{FailureLog, Interceptor};
use crate::{Config, Partitioning};

/// When an append counts as done.
///
/// ```
/// # use semel_client::{Acks, ProducerConfig};
/// assert_eq!(ProducerConfig::default().acks, Acks::All);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acks {
    /// When all in-sync replicas have it, on stable storage where the topic says so.
    #[default]
    All,
    /// When the leader's log has it. Not idempotent: a retry after a lost answer may append twice, and one batch is
    /// in flight at a time so that the order is kept.
    Leader,
}

/// How a [`Producer`](crate::Producer) gathers, sends and gives up. The defaults are safe: each record once, in order, on
/// all in-sync replicas.
///
/// ```
/// use semel_client::{Codec, ProducerConfig};
/// use std::time::Duration;
///
/// let config = ProducerConfig { codec: Codec::Zstd, linger: Duration::from_millis(20), ..ProducerConfig::default() };
/// ```
#[derive(Clone, Debug)]
pub struct ProducerConfig {
    /// When an append counts as done. Default all (`acks`).
    pub acks: Acks,
    /// Default none (`compression.type`).
    pub codec: Codec,
    /// The codec's level; `None`: its default (`compression.*.level`).
    pub level: Option<i32>,
    /// A batch is sent when it has this many bytes before compression. Default 256 KiB (`batch.size`). A larger
    /// record makes a batch of its own.
    pub batch_bytes: usize,
    /// A batch is sent when its first record is this old. Default 5 ms (`linger.ms`).
    pub linger: Duration,
    /// Bytes of records that may wait for their acknowledgement; then sending waits. Default 64 MiB (`buffer.memory`).
    pub buffer_bytes: usize,
    /// The largest record, before compression. Default 15 MiB, which every broker reads; whether it takes that much, the topic's
    /// `max.message.bytes` says. Where that is more than 15 MiB, this may be as much
    /// (`max.request.size`).
    pub request_bytes_max: usize,
    /// How long sending may wait for room in the buffer. Default 60 s (`max.block.ms`).
    pub max_block: Duration,
    /// Batches in flight per partition, 1 to 5: brokers recognise the last five. Default 5.
    pub in_flight_max: usize,
    /// A broker that answers nothing for this long is left. `None`: the cluster's
    /// [`request_timeout`](Config::request_timeout).
    pub request_timeout: Option<Duration>,
    /// From a record's sending to its failure at the latest. Default 120 s (`delivery.timeout.ms`).
    pub delivery_timeout: Duration,
    /// Attempts after the first, of one batch. Default without limit but for `delivery_timeout` (`retries`).
    pub retries: u32,
    /// Where records go that name no partition.
    pub partitioning: Partitioning,
    /// Called in this order for each record that is sent (`interceptor.classes`).
    pub interceptors: Vec<Arc<dyn Interceptor>>,
    /// Records that can't be delivered go to this topic, with headers that say whence and why. Default: none.
    pub dead_letter_topic: Option<String>,
    /// Records that can't be delivered, not even to the dead-letter topic, are written here; also those that are left when the
    /// producer is closed or its runtime ends. Default: none.
    pub failure_log: Option<FailureLog>,
}

impl Default for ProducerConfig {
    fn default() -> Self {
        let core = core::Config::default();
        Self {
            acks: Acks::All,
            codec: Codec::None,
            level: None,
            batch_bytes: core.batch_bytes,
            linger: core.linger,
            buffer_bytes: core.buffer_bytes,
            request_bytes_max: core.request_bytes_max,
            max_block: Duration::from_secs(60),
            in_flight_max: core.in_flight_max,
            request_timeout: None,
            delivery_timeout: core.delivery_timeout,
            retries: core.retries,
            partitioning: Partitioning::default(),
            interceptors: Vec::new(),
            dead_letter_topic: None,
            failure_log: None,
        }
    }
}

impl ProducerConfig {
    pub(super) fn to_core(&self, cluster: &Config, transactional: bool) -> core::Config {
        core::Config {
            mode: match self.acks {
                _ if transactional => core::Mode::Transactional,
                Acks::All => core::Mode::Idempotent,
                Acks::Leader => core::Mode::Plain,
            },
            compression: Compression { codec: self.codec, level: self.level },
            batch_bytes: self.batch_bytes.max(1),
            linger: self.linger.min(self.delivery_timeout),
            buffer_bytes: self.buffer_bytes,
            request_bytes_max: self.request_bytes_max,
            in_flight_max: self.in_flight_max,
            request_timeout: self.request_timeout.unwrap_or(cluster.request_timeout),
            delivery_timeout: self.delivery_timeout,
            retries: self.retries,
            backoff_first: cluster.backoff_first,
            backoff_max: cluster.backoff_max,
            ..core::Config::default()
        }
    }

    /// For a producer whose failures somebody else takes care of, and whose records went through the interceptors already.
    pub(super) fn bare(&self) -> Self {
        Self { dead_letter_topic: None, failure_log: None, interceptors: Vec::new(), ..self.clone() }
    }

    /// Whether somebody takes care of records that failed.
    pub(super) fn keeps_failures(&self) -> bool {
        self.dead_letter_topic.is_some() || self.failure_log.is_some()
    }
}
