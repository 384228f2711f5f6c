//! Conditional appends: a batch is stored at the offset that it names, or not at all.

use std::{
    ops::Range,
    sync::atomic::{AtomicBool, Ordering},
};

use semel_client_core::conditional::{Numbered, Sequencer, may_still_land};
use semel_model::{Offset, PartitionIndex};
use semel_proto::v1::{self, ErrorCode, produce_request::Payload};
use semel_record::{Batch, BatchBuilder};
use tonic::metadata::MetadataValue;

use crate::{
    Cluster, Error, NewRecord, Refusal,
    error::{Failed, Safety},
};

/// Appends to one partition on the condition that nobody else has meanwhile. Of all writers that name one offset, one wins.
///
/// ```no_run
/// # async fn example(cluster: semel_client::Cluster) -> Result<(), semel_client::AppendError> {
/// use semel_client::{AppendError, NewRecord, Offset, PartitionIndex};
///
/// let mut account = cluster.appender("account-7", PartitionIndex(0));
/// let withdrawal = NewRecord { value: Some("withdraw 12".into()), ..NewRecord::default() };
/// match account.append_at(Offset(41), &[withdrawal]).await {
///     Ok(stored) => println!("the next append expects {}", stored.offsets.end),
///     Err(AppendError::UnexpectedOffset { end, .. }) => println!("read up to {end}, then decide again"),
///     Err(error) => return Err(error),
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Appender {
    cluster: Cluster,
    topic: String,
    partition: PartitionIndex,
    sequencer: Sequencer<(Offset, Vec<NewRecord>)>,
    keeps_duplicates: bool,
    gives_keys: bool,
}

/// A conditional append that is in the log.
///
/// ```
/// fn next_expected(stored: &semel_client::AppendedBatch) -> semel_client::Offset {
///     stored.offsets.end
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AppendedBatch {
    /// The offsets that it took, one for each record.
    pub offsets: Range<Offset>,
    /// The records that were stored before under their idempotency keys: all of them, if the keys showed this to be a retry.
    pub duplicates: Vec<v1::Duplicate>,
}

/// Why a conditional append failed.
///
/// ```
/// fn lost_the_race(error: &semel_client::AppendError) -> bool {
///     matches!(error, semel_client::AppendError::UnexpectedOffset { .. })
/// }
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AppendError {
    /// The partition does not end where the append expected. Nothing was stored.
    #[error("UNEXPECTED_OFFSET: the partition ends at offset {end}, not at {expected}")]
    UnexpectedOffset {
        /// The offset that the append named.
        expected: Offset,
        /// The offset that the partition's next record gets.
        end: Offset,
    },
    /// Anything else. If it [is uncertain](Error::is_uncertain), make the same call again to find out.
    #[error(transparent)]
    Other(#[from] Error),
}

impl Cluster {
    /// A writer of conditional appends to one partition. It connects at its first append.
    ///
    /// ```no_run
    /// # fn example(cluster: semel_client::Cluster) {
    /// let account = cluster.appender("account-7", semel_client::PartitionIndex(0));
    /// # }
    /// ```
    #[must_use]
    pub fn appender(&self, topic: &str, partition: PartitionIndex) -> Appender {
        Appender {
            cluster: self.clone(),
            topic: topic.to_owned(),
            partition,
            sequencer: Sequencer::default(),
            keeps_duplicates: false,
            gives_keys: false,
        }
    }
}

impl Appender {
    /// For a copy of a log: the topic must check idempotency keys, and remembers them, but drops and refuses no record for its key.
    #[doc(hidden)]
    #[must_use]
    pub const fn keeping_duplicates(mut self) -> Self {
        self.keeps_duplicates = true;
        self
    }

    /// Makes the records' [`IDEMPOTENCY_KEY`](crate::IDEMPOTENCY_KEY) headers keys, as [`send_once`](crate::Producer::send_once) does,
    /// unless the topic has keys turned off. Otherwise they are keys only where a Kafka client's are.
    ///
    /// ```no_run
    /// # fn example(cluster: semel_client::Cluster) {
    /// let account = cluster.appender("account-7", semel_client::PartitionIndex(0)).giving_keys();
    /// # }
    /// ```
    #[must_use]
    pub const fn giving_keys(mut self) -> Self {
        self.gives_keys = true;
        self
    }

    /// Stores the records as one batch whose first offset is `expected`, with acks=all.
    ///
    /// Lost answers are retried, and the broker recognises the retry. So it does if this call is repeated with the same arguments
    /// after it was cancelled or failed with an uncertain outcome. A retry from another process is recognised only if every record
    /// has an [`IDEMPOTENCY_KEY`](crate::IDEMPOTENCY_KEY) header.
    ///
    /// Errors: [`AppendError`]; an empty batch is one, and so is a cluster below `metadata.version` 29.
    ///
    /// ```no_run
    /// # use semel_client::{AppendError, Appender, NewRecord, Offset};
    /// # async fn example(mut account: Appender, opened: NewRecord) -> Result<(), AppendError> {
    /// account.append_at(Offset::ZERO, &[opened]).await?;
    /// # Ok(()) }
    /// ```
    pub async fn append_at(
        &mut self,
        expected: Offset,
        records: &[NewRecord],
    ) -> Result<AppendedBatch, AppendError> {
        let batch = self.build(expected, records)?;
        self.cluster.require_keys_and_conditions(|| self.doing()).await?;
        let count = self.cluster.topic(&self.topic).await?.partitions.len();
        if !usize::try_from(self.partition.get()).is_ok_and(|partition| partition < count) {
            let (topic, partition) = (self.topic.clone(), self.partition.get());
            return Err(Error::NoSuchPartition { topic, partition, count }.into());
        }
        let append = (expected, records.to_vec());
        match self.append(&append, &batch, self.gives_keys || self.keeps_duplicates).await {
            // The keys still show a retry, by the records that stand at the expected offset.
            Err(AppendError::Other(error))
                if error.refusal() == Some(Refusal::KeysOff) && !self.keeps_duplicates =>
            {
                self.append(&append, &batch, false).await
            }
            result => result,
        }
    }

    async fn append(
        &mut self,
        append: &(Offset, Vec<NewRecord>),
        batch: &Batch,
        gives_keys: bool,
    ) -> Result<AppendedBatch, AppendError> {
        match self.attempt(append, batch.clone(), gives_keys).await {
            // The broker has forgotten the producer, or gave no sequence to an append that it knew by its keys.
            Err(AppendError::Other(error)) if is_out_of_sequence(&error) && !error.is_uncertain() => {
                self.attempt(append, batch.clone(), gives_keys).await
            }
            result => result,
        }
    }

    fn build(&self, expected: Offset, records: &[NewRecord]) -> Result<Batch, Error> {
        let invalid =
            |text: String| Error::local(&self.doing(), v1::Error::new(ErrorCode::InvalidRequest, text));
        if records.is_empty() {
            return Err(invalid("a conditional append needs at least one record".to_owned()));
        }
        if expected < Offset::ZERO {
            return Err(invalid(format!("the expected offset {expected} is negative")));
        }
        let (mut builder, now) = (BatchBuilder::new(), self.cluster.now());
        for NewRecord { key, value, headers, timestamp } in records {
            builder.push(timestamp.unwrap_or(now), key.as_deref(), value.as_deref(), headers);
        }
        let (size, bound) = (builder.size_in_bytes(), self.cluster.config().message_bytes_max);
        if size > bound {
            return Err(Error::RecordTooLarge { size, bound });
        }
        builder.build().map_err(|cause| invalid(cause.to_string()))
    }

    /// Sends the batch under one producer id until it is decided or the attempts run out.
    async fn attempt(
        &mut self,
        append: &(Offset, Vec<NewRecord>),
        batch: Batch,
        gives_keys: bool,
    ) -> Result<AppendedBatch, AppendError> {
        let Numbered { identity, sequence, is_retry } = self.number(append).await?;
        let (expected, count) = (append.0, batch.header.record_count);
        let request = &v1::ProduceRequest {
            topic: self.topic.clone(),
            partition: self.partition.get(),
            payload: Some(Payload::Batch(batch.with_producer(identity.id, identity.epoch, sequence).bytes)),
            expected_offset: Some(expected.get()),
            require_idempotency_keys: gives_keys,
            ..v1::ProduceRequest::default()
        };
        let (cluster, in_doubt) = (&self.cluster, &AtomicBool::new(is_retry));
        let keeps_duplicates = self.keeps_duplicates;
        let call = |address: String| async move {
            let mut request = tonic::Request::new(request.clone());
            if keeps_duplicates {
                request.metadata_mut().insert("semel-keep-duplicates", MetadataValue::from_static("true"));
            }
            let answer = cluster.settle(&address, cluster.log_client(&address)?.produce(request)).await;
            in_doubt.fetch_or(answer.as_ref().is_err_and(Failed::may_have_appended), Ordering::Relaxed);
            answer
        };
        match cluster.at_leader(&self.doing(), Safety::Repeatable, &self.topic, self.partition, call).await {
            Ok(response) => self.acknowledged(expected, count, response),
            Err(error) => Err(self.failed(expected, error, in_doubt.load(Ordering::Relaxed))),
        }
    }

    async fn number(&mut self, append: &(Offset, Vec<NewRecord>)) -> Result<Numbered, Error> {
        loop {
            if let Some(numbered) = self.sequencer.begin(append) {
                return Ok(numbered);
            }
            let cluster = &self.cluster;
            let identity =
                cluster.retry("get a producer id", Safety::Read, || cluster.init_producer()).await?;
            self.sequencer.identified(identity);
        }
    }

    fn acknowledged(
        &mut self,
        expected: Offset,
        count: i32,
        response: v1::ProduceResponse,
    ) -> Result<AppendedBatch, AppendError> {
        self.sequencer.stored(count);
        if response.base_offset != expected.get() {
            let text = format!(
                "the broker does not support conditional appends and stored the records at offset {}: upgrade it",
                response.base_offset
            );
            let error = Error::local(&self.doing(), v1::Error::new(ErrorCode::UnsupportedVersion, text));
            return Err(uncertain(error).into());
        }
        Ok(AppendedBatch { offsets: expected..expected.plus(count.into()), duplicates: response.duplicates })
    }

    fn failed(&mut self, expected: Offset, error: Error, in_doubt: bool) -> AppendError {
        let in_doubt = in_doubt || error.is_uncertain();
        let refused = error.kafka().filter(|_| error.refusal() == Some(Refusal::UnexpectedOffset));
        let end = refused.and_then(|refused| refused.end_offset).map(Offset);
        match (in_doubt, end) {
            (false, _) if is_out_of_sequence(&error) => self.sequencer.abandon(),
            (false, _) => self.sequencer.refused(),
            (true, Some(end)) if !may_still_land(expected, end) => self.sequencer.abandon(),
            (true, _) => return uncertain(error).into(),
        }
        end.map_or_else(|| error.into(), |end| AppendError::UnexpectedOffset { expected, end })
    }

    fn doing(&self) -> String {
        format!("append to {}-{}", self.topic, self.partition)
    }
}

fn is_out_of_sequence(error: &Error) -> bool {
    matches!(error.code(), Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId))
}

fn uncertain(mut error: Error) -> Error {
    if let Error::Call { uncertain, .. } | Error::Local { uncertain, .. } = &mut error {
        *uncertain = true;
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Config,
        fake::{FakeCluster, Fault},
    };

    /// An appender whose calls make at most `attempts` attempts.
    async fn start(attempts: u32) -> (FakeCluster, Appender) {
        let fake = FakeCluster::start(1).await;
        fake.create_topic("t", 1);
        let cluster =
            Cluster::connect(&fake.addresses(), Config { attempts, ..Config::default() }).await.unwrap();
        (fake, cluster.appender("t", PartitionIndex(0)))
    }

    async fn append(appender: &mut Appender, expected: i64, value: &'static str) -> String {
        let record = NewRecord { value: Some(value.into()), ..NewRecord::default() };
        match appender.append_at(Offset(expected), &[record]).await {
            Ok(stored) => format!("stored at {}", stored.offsets.start),
            Err(AppendError::UnexpectedOffset { end, .. }) => format!("ends at {end}"),
            Err(AppendError::Other(error)) if error.is_uncertain() => "uncertain".to_owned(),
            Err(AppendError::Other(error)) => semel_model::causes::one_line(&error),
        }
    }

    #[tokio::test]
    async fn nothing_is_sent_to_a_cluster_that_would_ignore_the_condition_or_the_key() {
        let (fake, mut appender) = start(5).await;
        fake.set_metadata_version(25);
        assert!(append(&mut appender, 7, "a").await.contains("need metadata.version 29"));
        let producer = appender.cluster.producer(crate::ProducerConfig::default()).await.unwrap();
        let error = producer.send_once("k", crate::ProducerRecord::to("t")).await.unwrap_err();
        assert!(error.code() == Some(ErrorCode::UnsupportedVersion) && !error.is_uncertain(), "{error}");
        assert_eq!(fake.produced(), 0);
        fake.set_metadata_version(29);
        assert_eq!(append(&mut appender, 0, "a").await, "stored at 0");
    }

    #[tokio::test]
    async fn a_lost_answer_is_no_lost_race() {
        let (fake, mut appender) = start(5).await;
        fake.fault("t", 0, Fault::DropAnswer);
        assert_eq!(append(&mut appender, 0, "a").await, "stored at 0");
        assert_eq!(append(&mut appender, 0, "a").await, "ends at 1");
        assert_eq!(append(&mut appender, 1, "b").await, "stored at 1");
        assert_eq!(fake.records("t", 0).len(), 2);
    }

    #[tokio::test]
    async fn the_same_call_again_finds_out_what_became_of_an_uncertain_one() {
        for fault in
            [Fault::DropAnswer, Fault::DropRequest, Fault::AppendAndRefuse(ErrorCode::NotLeaderOrFollower)]
        {
            let (fake, mut appender) = start(1).await;
            fake.fault("t", 0, fault);
            assert_eq!(append(&mut appender, 0, "a").await, "uncertain", "{fault:?}");
            assert_eq!(append(&mut appender, 0, "a").await, "stored at 0", "{fault:?}");
            assert_eq!(fake.records("t", 0).len(), 1);
        }
    }

    #[tokio::test]
    async fn another_append_is_never_taken_for_the_retry_of_an_uncertain_one() {
        let (fake, mut appender) = start(1).await;
        fake.fault("t", 0, Fault::DropAnswer);
        assert_eq!(append(&mut appender, 0, "a").await, "uncertain");
        assert_eq!(append(&mut appender, 0, "b").await, "ends at 1");
    }

    #[tokio::test]
    async fn a_lost_request_for_an_offset_ahead_may_still_land() {
        let (fake, mut appender) = start(5).await;
        fake.fault("t", 0, Fault::DropRequest);
        assert_eq!(append(&mut appender, 3, "a").await, "uncertain");
    }
}
