//! What a producer may be told.

use std::time::Duration;

use semel_record::Compression;

/// Whose records these are to the brokers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Each record once and in order, with acks=all (KIP-98).
    #[default]
    Idempotent,
    /// No identity: a retry may append twice, and one batch per partition is in flight so that the order is kept.
    Plain,
    /// Idempotent, inside transactions: the first failure ends the whole transaction.
    Transactional,
}

/// How a [`Producer`](super::Producer) gathers, sends and gives up.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// Default [`Mode::Idempotent`] (`enable.idempotence`).
    pub mode: Mode,
    /// Default none (`compression.type`).
    pub compression: Compression,
    /// A batch is closed when it has this many bytes before compression, at least 1. Default 256 KiB (`batch.size`). A
    /// larger record makes a batch of its own.
    pub batch_bytes: usize,
    /// A batch is closed when its first record is this old. Default 5 ms (`linger.ms`).
    pub linger: Duration,
    /// Bytes of records that are not decided yet. Default 64 MiB (`buffer.memory`).
    pub buffer_bytes: usize,
    /// The largest record, and the largest batch, before compression. Brokers take messages of 16 MiB, or of a little more than
    /// a topic's `max.message.bytes` if that is larger, and end the connection over a longer one. Default 15 MiB
    /// (`max.request.size`).
    pub request_bytes_max: usize,
    /// Batches in flight per partition, 1 to 5: brokers recognise the last five of a producer. Default 5.
    pub in_flight_max: usize,
    /// Requests in flight per broker, over all partitions, at least 1. Default 64.
    pub link_requests_max: usize,
    /// A broker that answers nothing for this long is taken to be gone. Default 30 s (`request.timeout.ms`).
    pub request_timeout: Duration,
    /// From a batch's first record to its failure at the latest. Default 120 s (`delivery.timeout.ms`).
    pub delivery_timeout: Duration,
    /// Attempts after the first, of one batch. Default without limit but for `delivery_timeout` (`retries`).
    pub retries: u32,
    /// The wait after a first failure; doubles from there, with 20 % jitter. Default 50 ms (`retry.backoff.ms`).
    pub backoff_first: Duration,
    /// The longest wait between two attempts. Default 1 s (`retry.backoff.max.ms`).
    pub backoff_max: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            mode: Mode::Idempotent,
            compression: Compression::NONE,
            batch_bytes: 256 << 10,
            linger: Duration::from_millis(5),
            buffer_bytes: 64 << 20,
            request_bytes_max: 15 << 20,
            in_flight_max: 5,
            link_requests_max: 64,
            request_timeout: Duration::from_secs(30),
            delivery_timeout: Duration::from_secs(120),
            retries: u32::MAX,
            backoff_first: Duration::from_millis(50),
            backoff_max: Duration::from_secs(1),
        }
    }
}
