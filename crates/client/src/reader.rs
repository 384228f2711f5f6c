//! Reading one partition, on and on.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use semel_model::{Offset, PartitionIndex};
use semel_proto::v1::{self, fetch_request::Encoding};
use tokio::sync::mpsc;
use tokio_stream::Stream;

use crate::{
    Cluster, Error,
    error::{Failed, Fate, Safety},
};

/// Answers held for a slow caller; HTTP/2 flow control holds back the rest.
const READ_AHEAD: usize = 2;
/// A stream that stays open for this long has worked, even if there was nothing to read.
const STREAM_PROVEN_AFTER: Duration = Duration::from_secs(1);

/// Which records a reader sees.
///
/// ```
/// # use semel_client::{ConsumerConfig, Isolation};
/// let config = ConsumerConfig { isolation: Isolation::ReadUncommitted, ..ConsumerConfig::group("debugging") };
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// All below the high watermark. Kafka's default.
    ReadUncommitted,
    /// Those below the last stable offset, without aborted ones.
    #[default]
    ReadCommitted,
}

/// What to read, and how far.
///
/// ```
/// # use semel_client::{Offset, PartitionIndex, ReadOptions};
/// let all_so_far = ReadOptions { stop_at_end: true, ..ReadOptions::new("orders", PartitionIndex(0), Offset::ZERO) };
/// ```
#[derive(Clone, Debug)]
pub struct ReadOptions {
    /// The topic's name.
    pub topic: String,
    /// Its partition.
    pub partition: PartitionIndex,
    /// Inclusive.
    pub from: Offset,
    /// The `log_id` of the response that `from` came from, or empty. With it, the reader ends with `OFFSET_OUT_OF_RANGE` if the topic was
    /// created again since, or a restore has lost records before `from`.
    pub log_id: String,
    /// Whether to begin at the partition's start if that passes `from` before the first answer, as retention may after a lookup.
    pub begins_with_what_is_left: bool,
    /// Exclusive; `None`: no end.
    pub until: Option<Offset>,
    /// Whether to end at the high watermark (or last stable offset) rather than wait for more.
    pub stop_at_end: bool,
    /// Which records are seen.
    pub isolation: Isolation,
    /// Whole batches as they lie in the log, instead of records. The first may begin before `from`, and control
    /// and aborted batches are among them.
    pub batches: bool,
    /// Bytes of log in one answer at the most; 0 is the broker's default.
    pub max_bytes: i32,
}

impl ReadOptions {
    /// Records of a partition from an offset on, without end.
    ///
    /// ```
    /// # use semel_client::{Offset, PartitionIndex, ReadOptions};
    /// assert_eq!(ReadOptions::new("orders", PartitionIndex(0), Offset(42)).until, None);
    /// ```
    #[must_use]
    pub fn new(topic: &str, partition: PartitionIndex, from: Offset) -> Self {
        Self {
            topic: topic.to_owned(),
            partition,
            from,
            log_id: String::new(),
            begins_with_what_is_left: false,
            until: None,
            stop_at_end: false,
            isolation: Isolation::default(),
            batches: false,
            max_bytes: 0,
        }
    }
}

/// The answers of a partition's leader, one after the other, whoever leads. When a stream breaks or the leader moves,
/// reading goes on at the offset it had come to; that is invisible here.
///
/// Ends after `until` or, with `stop_at_end`, at the log's end; and after an error that another try can't cure
/// (`OFFSET_OUT_OF_RANGE`: the records are gone) or that outlasted the configured attempts, or
/// [`operation_timeout`](crate::Config::operation_timeout), without progress.
///
/// ```no_run
/// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::{Offset, PartitionIndex, ReadOptions};
/// let mut reader = cluster.read(ReadOptions::new("orders", PartitionIndex(0), Offset::ZERO));
/// while let Some(answer) = reader.next().await {
///     println!("{:?}", answer?.records);
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Reader {
    answers: mpsc::Receiver<Result<v1::FetchResponse, Error>>,
}

impl Reader {
    /// The next answer; `None`: the end.
    ///
    /// ```no_run
    /// # async fn example(mut reader: semel_client::Reader) -> Result<(), Box<dyn std::error::Error>> {
    /// while let Some(answer) = reader.next().await {
    ///     println!("read up to {}", answer?.next_offset);
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn next(&mut self) -> Option<Result<v1::FetchResponse, Error>> {
        self.answers.recv().await
    }

    /// An answer that has already arrived.
    ///
    /// ```no_run
    /// # fn example(mut reader: semel_client::Reader) {
    /// let arrived: Vec<_> = std::iter::from_fn(|| reader.try_next()).collect();
    /// # }
    /// ```
    pub fn try_next(&mut self) -> Option<Result<v1::FetchResponse, Error>> {
        self.answers.try_recv().ok()
    }
}

impl Stream for Reader {
    type Item = Result<v1::FetchResponse, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.answers.poll_recv(context)
    }
}

impl Cluster {
    /// Starts to read. Must be called within a tokio runtime; reading stops when the reader is dropped.
    ///
    /// ```no_run
    /// # fn example(cluster: semel_client::Cluster) {
    /// # use semel_client::{Offset, PartitionIndex, ReadOptions};
    /// let reader = cluster.read(ReadOptions::new("orders", PartitionIndex(0), Offset(42)));
    /// # }
    /// ```
    #[must_use]
    pub fn read(&self, options: ReadOptions) -> Reader {
        let (to, answers) = mpsc::channel(READ_AHEAD);
        let reading = Reading {
            cluster: self.clone(),
            next: options.from,
            end: None,
            failures: 0,
            failing_since: Duration::ZERO,
            stale: 0,
            to,
            options,
        };
        tokio::spawn(reading.run());
        Reader { answers }
    }
}

struct Reading {
    cluster: Cluster,
    options: ReadOptions,
    to: mpsc::Sender<Result<v1::FetchResponse, Error>>,
    next: Offset,
    /// Where the log ended in the last answer of this stream: HW or LSO, by isolation.
    end: Option<Offset>,
    /// In a row, without an answer in between.
    failures: u32,
    /// When the first of them was, on the client's clock.
    failing_since: Duration,
    /// The version of the topic's view that proved wrong.
    stale: u64,
}

enum Ended {
    /// All that was asked for was read.
    Finished,
    /// The caller is gone.
    Dropped,
    /// Somebody else leads the partition.
    Moved,
    Failed(Failed),
}

impl Reading {
    async fn run(mut self) {
        let doing = format!("read {}-{} at offset", self.options.topic, self.options.partition);
        loop {
            let failed = match self.stream().await {
                Ended::Finished | Ended::Dropped => return,
                Ended::Moved => continue,
                Ended::Failed(failed) => failed,
            };
            if self.options.begins_with_what_is_left
                && failed.code() == v1::ErrorCode::OffsetOutOfRange
                && let ReadOptions { topic, partition, isolation, .. } = &self.options
                && let Ok(left) = self.cluster.offsets(topic, *partition, *isolation).await
                && left.start > self.next
            {
                self.next = left.start;
                continue;
            }
            self.failures += 1;
            let now = self.cluster.clock().monotonic();
            if self.failures == 1 {
                self.failing_since = now;
            }
            let is_late = now >= self.failing_since + self.cluster.config().operation_timeout;
            if is_late || !self.cluster.may_go_on(&failed, Safety::Read, self.failures) {
                let doing = format!("{doing} {}", self.next);
                // A dropped reader has nobody to tell.
                let _ = self.to.send(Err(failed.into_error(&doing, self.failures, false))).await;
                return;
            }
            tracing::debug!(
                topic = self.options.topic,
                partition = %self.options.partition,
                next_offset = %self.next,
                error = %failed.error,
                "reading resumes"
            );
            let wait = self.cluster.backoff(self.failures);
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                () = self.to.closed() => return,
            }
        }
    }

    async fn stream(&mut self) -> Ended {
        if self.options.until.is_some_and(|until| self.next >= until) {
            return Ended::Finished;
        }
        let to = self.to.clone();
        let opened = tokio::select! {
            opened = self.open() => opened,
            () = to.closed() => return Ended::Dropped,
        };
        let (address, mut answers) = match opened {
            Ok(opened) => opened,
            Err(failed) => return Ended::Failed(failed),
        };
        self.end = None;
        let opened_at = self.cluster.clock().monotonic();
        let age = self.cluster.config().metadata_max_age.max(Duration::from_millis(1));
        let mut look = tokio::time::interval_at(tokio::time::Instant::now() + age, age);
        look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let answer = tokio::select! {
                answer = self.cluster.unless_given_up(&address, answers.message()) => match answer {
                    Ok(answer) => answer,
                    Err(failed) => return Ended::Failed(failed),
                },
                _ = look.tick() => {
                    if self.has_moved(&address).await {
                        return Ended::Moved;
                    }
                    continue;
                }
                () = self.to.closed() => return Ended::Dropped,
            };
            match answer {
                Ok(Some(answer)) => {
                    let next = Offset(answer.next_offset);
                    if next < self.next {
                        let text = format!("the broker went back from offset {} to {next}", self.next);
                        let error = v1::Error::new(v1::ErrorCode::UnknownServerError, text);
                        return Ended::Failed(Failed::answered(&address, error));
                    }
                    self.failures = 0;
                    self.next = next;
                    self.options.begins_with_what_is_left = false;
                    self.options.log_id.clone_from(&answer.log_id);
                    self.end = Some(Offset(match self.options.isolation {
                        Isolation::ReadUncommitted => answer.high_watermark,
                        Isolation::ReadCommitted => answer.last_stable_offset,
                    }));
                    if self.to.send(Ok(answer)).await.is_err() {
                        return Ended::Dropped;
                    }
                }
                Ok(None) if self.finished() => return Ended::Finished,
                Ok(None) => {
                    let error =
                        v1::Error::new(v1::ErrorCode::NetworkException, "the broker ended the stream");
                    return Ended::Failed(Failed { address, error: Box::new(error), fate: Fate::Unknown });
                }
                Err(status) => {
                    let failed = Failed::status(&address, &status);
                    // An idle stream ends with each login; those ends are no failures in a row.
                    let is_cut = matches!(
                        failed.code(),
                        v1::ErrorCode::NetworkException | v1::ErrorCode::BrokerNotAvailable
                    );
                    if is_cut && self.cluster.clock().monotonic() >= opened_at + STREAM_PROVEN_AFTER {
                        self.failures = 0;
                    }
                    return Ended::Failed(failed);
                }
            }
        }
    }

    /// Whether there is another leader by now. One that is cut off from its cluster does not know, and has nothing new for ever.
    async fn has_moved(&mut self, address: &str) -> bool {
        match self.cluster.route(&self.options.topic, self.options.partition, self.stale).await {
            Ok(route) => {
                self.stale = route.version;
                route.address != address
            }
            // Nobody knows better.
            Err(_) => false,
        }
    }

    /// Whether a stream that ended without an error had reached its end; a broker that stops ends its streams too.
    fn finished(&self) -> bool {
        let at_until = self.options.until.is_some_and(|until| self.next >= until);
        // Without an answer there was nothing to read.
        at_until || (self.options.stop_at_end && self.end.is_none_or(|end| self.next >= end))
    }

    async fn open(&mut self) -> Result<(String, tonic::Streaming<v1::FetchResponse>), Failed> {
        let options = &self.options;
        let route = self.cluster.route(&options.topic, options.partition, self.stale).await?;
        // If this stream breaks, the leader is looked up again.
        self.stale = route.version;
        let mut client = self.cluster.log_client(&route.address)?;
        let request = v1::FetchRequest {
            topic: options.topic.clone(),
            partition: options.partition.get(),
            offset: self.next.get(),
            isolation: options.isolation.to_proto().into(),
            encoding: if options.batches { Encoding::Batches } else { Encoding::Records }.into(),
            end_offset: options.until.map(Offset::get),
            max_bytes: options.max_bytes,
            stop_at_end: options.stop_at_end,
            log_id: options.log_id.clone(),
        };
        let call = async {
            let response = client.fetch(request).await?;
            let log_id = response.metadata().get(semel_proto::LOG_ID_HEADER).cloned();
            Ok(response.map(|answers| (log_id, answers)))
        };
        let (log_id, answers) = self.cluster.settle(&route.address, call).await?;
        // One that was sent has yet to be checked, and only an answer shows that it has passed.
        if self.options.log_id.is_empty() {
            self.options.log_id.extend(log_id.as_ref().and_then(|id| id.to_str().ok()));
        }
        Ok((route.address, answers))
    }
}

impl Isolation {
    pub(crate) fn to_proto(self) -> v1::Isolation {
        match self {
            Self::ReadUncommitted => v1::Isolation::ReadUncommitted,
            Self::ReadCommitted => v1::Isolation::ReadCommitted,
        }
    }
}
