//! What a handler gets, and what it returns.

use std::{error::Error as StdError, time::Duration};

use bytes::Bytes;
use semel_model::{Offset, PartitionIndex, Timestamp, causes};
use semel_proto::{jobs_v1 as pb, v1};

use crate::{Header, ProducerRecord, Record, TopicPartition};

/// One attempt at a record of a queue.
///
/// ```no_run
/// # fn example(job: semel_client::Job) {
/// println!("{}, attempt {}: {} bytes", job.id, job.attempt, job.value().len());
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Job {
    /// `TOPIC/PARTITION/OFFSET`, as `semel queue jobs` shows it.
    pub id: String,
    /// 1, plus the number of the job's failures.
    pub attempt: u32,
    /// For side effects: the same in every attempt, and different for every other job of any queue or cluster.
    pub idempotency_key: String,
    /// The record.
    pub record: Record,
}

/// A record that is committed atomically with the end of its job.
///
/// ```
/// # use semel_client::{JobOutput, ProducerRecord};
/// let invoice: JobOutput = ProducerRecord::to("invoices").key("alice").value("80").into();
/// ```
#[derive(Clone, Debug)]
pub struct JobOutput(pub(super) Result<v1::PublishRecord, &'static str>);

/// Why a handler did not finish its job. `?` turns any error into a failed attempt, which is retried after the queue's backoff.
///
/// ```
/// # use semel_client::JobError;
/// fn total(text: &str) -> Result<u64, JobError> {
///     Ok(text.parse()?)
/// }
/// ```
#[derive(Clone, Debug)]
pub struct JobError(pub(super) Unfinished);

#[derive(Clone, Debug)]
pub(super) enum Unfinished {
    Retry { error: String, delay: Option<Duration> },
    Dead { error: String },
    Postponed(Duration),
}

impl Job {
    /// The record's value; empty if it is null.
    ///
    /// ```no_run
    /// # fn example(job: semel_client::Job) {
    /// let order = String::from_utf8_lossy(job.value());
    /// # }
    /// ```
    #[must_use]
    pub fn value(&self) -> &[u8] {
        self.record.value.as_deref().unwrap_or_default()
    }

    pub(super) fn new(job: pb::Job) -> Self {
        let v1::ReceivedRecord { position, key, value, headers, timestamp_ms } =
            job.record.unwrap_or_default();
        let v1::RecordPosition { topic, partition, offset } = position.unwrap_or_default();
        let record = Record {
            partition: TopicPartition { topic: topic.into(), partition: PartitionIndex(partition) },
            offset: Offset(offset),
            timestamp: Timestamp(timestamp_ms),
            key,
            value,
            headers: headers
                .into_iter()
                .map(|one| Header { key: one.key.into(), value: one.value })
                .collect(),
        };
        Self { id: job.id, attempt: job.attempt.unsigned_abs(), idempotency_key: job.idempotency_key, record }
    }
}

impl From<ProducerRecord<'_>> for JobOutput {
    fn from(record: ProducerRecord<'_>) -> Self {
        let header = |Header { key, value }: &Header| match str::from_utf8(key) {
            Ok(key) => Ok(v1::Header { key: key.to_owned(), value: value.clone() }),
            Err(_) => Err("the name of an output's header is not UTF-8"),
        };
        let headers: Result<_, _> = record.headers.iter().map(header).collect();
        Self(headers.map(|headers| v1::PublishRecord {
            topic: record.topic.to_owned(),
            key: record.key.map(|key| Bytes::from(key.into_owned())),
            value: record.value.map(|value| Bytes::from(value.into_owned())),
            headers,
            partition: record.partition.map(PartitionIndex::get),
            timestamp_ms: record.timestamp.map(Timestamp::get),
            ..Default::default()
        }))
    }
}

impl JobError {
    /// A failed attempt, which is retried after the queue's backoff.
    ///
    /// ```
    /// let failed = semel_client::JobError::retry("the bank is closed");
    /// ```
    #[must_use]
    pub fn retry(error: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self(Unfinished::Retry { error: causes::one_line(&*error.into()), delay: None })
    }

    /// A failed attempt, which is retried after `delay`, or after 366 days if that is less.
    ///
    /// ```
    /// let failed = semel_client::JobError::retry_after("rate limited", std::time::Duration::from_secs(60));
    /// ```
    #[must_use]
    pub fn retry_after(error: impl Into<Box<dyn StdError + Send + Sync>>, delay: Duration) -> Self {
        Self(Unfinished::Retry { error: causes::one_line(&*error.into()), delay: Some(delay) })
    }

    /// The job is dead at once, without further attempts.
    ///
    /// ```
    /// let total = "eighty".parse::<u64>().map_err(semel_client::JobError::dead);
    /// ```
    #[must_use]
    pub fn dead(error: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self(Unfinished::Dead { error: causes::one_line(&*error.into()) })
    }

    /// The job runs again after `delay`, or after 366 days if that is less. This is not a failure.
    ///
    /// ```
    /// let later = semel_client::JobError::postpone(std::time::Duration::from_secs(3600));
    /// ```
    #[must_use]
    pub const fn postpone(delay: Duration) -> Self {
        Self(Unfinished::Postponed(delay))
    }
}

impl<E: Into<Box<dyn StdError + Send + Sync>>> From<E> for JobError {
    fn from(error: E) -> Self {
        Self::retry(error)
    }
}
