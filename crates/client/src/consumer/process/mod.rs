//! Reading, transforming and writing, exactly once: the output and the progress count at one moment or not at all.
//!
//! ```text
//!   poll ──▶ begin ──▶ handler ──▶ output, positions ──▶ commit ──▶ poll …
//!     ▲                   │                                │
//!     └── the same again ◀┴──────── abort ◀────────────────┘
//!         or half of them   once a record has failed alone, often enough: it goes to the dead letters instead,
//!                           in a transaction with its position
//! ```
//!
//! `semel_client_core::consumer::trials` decides who comes again, and when; `failure` tells it whose fault it was.

mod config;
mod failure;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    error::Error as StdError,
    fmt,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use semel_client_core::consumer::{
    Error as ConsumerError, Record,
    trials::{Blame, Handled, Trials, Verdict},
};
use semel_model::Timestamp;

use self::failure::Failure;
pub use self::{config::ProcessConfig, failure::ProcessError};
use crate::{
    Aborted, Cluster, Consumer, ConsumerConfig, DeadLetter, Fatal, Forwarder, GroupMetadata, GroupPosition,
    Isolation, NewRecord, ProducerRecord, RebalanceListener, Transaction, TransactionError, Transactional,
    idempotency::key_of, transaction::not_sent,
};

/// Reads records, has them handled, and commits what the handler writes together with how far it has come.
///
/// Every record has its effect on the output once, whatever fails and however often it is handled. That goes for what the handler
/// writes through its [`ProcessOutput`], and for nothing else that it does.
///
/// ```no_run
/// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
/// use semel_client::{DeadLetters, ProcessConfig, ProducerRecord, TransactionError};
///
/// let config = ProcessConfig {
///     dead_letters: Some(DeadLetters::to("orders.dead")),
///     ..ProcessConfig::new("billing", ["orders"], "billing-1")
/// };
/// let mut billing = cluster.process(config).await?;
/// billing
///     .run(async |records, output| {
///         for record in records {
///             let invoice = format!("invoice for {:?}", record.value);
///             output.send(ProducerRecord::to("invoices").value(&invoice)).await?;
///         }
///         Ok::<_, TransactionError>(())
///     })
///     .await?;
/// # Ok(())
/// # }
/// ```
///
/// # What fails
///
/// | whose fault | what happens |
/// |---|---|
/// | **the record's**: the handler returns an error, or a broker refuses for good what was made of it (`MESSAGE_TOO_LARGE`, `INVALID_RECORD`, …) | Halves of the records are tried until the one is found. It is tried [`attempts`](crate::DeadLetters::attempts) times with waits in between, then it goes to the [`dead_letters`](ProcessConfig::dead_letters) in one transaction with its position, and the next record comes. Without dead letters the process ends with [`ProcessError::Handler`]. |
/// | **others'**: the cluster is away, has no leader, moves the partitions; or the handler says so by [`ProcessOutput::excuse`] | The same records come again, with waits, for as long as [`task_timeout`](ProcessConfig::task_timeout). Then the process ends with [`ProcessError::Stalled`]. No record is given up for this. |
/// | **yours**: another process has the transactional id, the output topic isn't there | It ends at once with [`ProcessError::Transaction`]. |
///
/// Attempts are counted in this process: a record that kills it is tried anew by the next one, without end. And a handler that never
/// returns is not a handler that fails: give what it waits for a time limit.
pub struct Process {
    cluster: Cluster,
    config: ProcessConfig,
    consumer: Consumer,
    producer: Transactional,
    trials: Trials,
    forwarder: Arc<Forwarder>,
    /// What the last poll gave has not been committed.
    unfinished: Option<Unfinished>,
    dead_letter_count: usize,
}

#[derive(Clone, Debug)]
struct Unfinished {
    records: Handled,
    /// Whether it certainly counts for nothing. Else it may count.
    is_decided: bool,
}

/// A transaction that has a position in it already.
struct Begun<'a> {
    transaction: Transaction<'a>,
    unfinished: &'a mut Unfinished,
}

impl Begun<'_> {
    async fn commit(self) -> Result<(), TransactionError> {
        self.unfinished.is_decided = false;
        let committed = self.transaction.commit().await;
        self.unfinished.is_decided = !matches!(committed, Err(TransactionError::Undecided(_)));
        committed
    }
}

/// Where a handler writes.
///
/// ```
/// # use semel_client::{ProcessOutput, ProducerRecord, Record, TransactionError};
/// async fn count(orders: &[Record], output: &ProcessOutput<'_>) -> Result<(), TransactionError> {
///     output.send(ProducerRecord::to("counts").value(&orders.len().to_string())).await
/// }
/// ```
#[derive(Debug)]
pub struct ProcessOutput<'a> {
    transaction: &'a Transaction<'a>,
    forwarder: &'a Forwarder,
    input: &'a [Record],
    /// The idempotency keys of `input`, once an output has any.
    input_keys: OnceLock<BTreeSet<Vec<u8>>>,
    /// A handler may wrap this into an error of its own; what it means stays.
    failed: Mutex<Option<TransactionError>>,
    is_excused: AtomicBool,
}

impl ProcessOutput<'_> {
    /// Writes a record, which counts if the records that are being handled do. An idempotency key that it has only because its
    /// headers are an input's does not act again: see [`Forwarder`].
    ///
    /// Errors: [`TransactionError`]. Give it back: the process knows what to do about it.
    ///
    /// ```no_run
    /// # async fn example(output: &semel_client::ProcessOutput<'_>) -> Result<(), semel_client::TransactionError> {
    /// output.send(semel_client::ProducerRecord::to("invoices").value("12")).await
    /// # }
    /// ```
    pub async fn send(&self, record: ProducerRecord<'_>) -> Result<(), TransactionError> {
        let sent = async {
            let record = if self.has_key_of_input(&record) {
                Box::pin(self.forwarder.prepare(record)).await.map_err(not_sent)?
            } else {
                record
            };
            self.transaction.send(record).await
        };
        self.note(sent.await)
    }

    /// [`send`](Self::send) with an idempotency key that is meant to act, as by [`Transaction::send_once`].
    ///
    /// ```no_run
    /// # async fn example(output: &semel_client::ProcessOutput<'_>) -> Result<(), semel_client::TransactionError> {
    /// output.send_once("invoice-123", semel_client::ProducerRecord::to("invoices").value("12")).await
    /// # }
    /// ```
    pub async fn send_once(
        &self,
        idempotency_key: impl AsRef<[u8]>,
        record: ProducerRecord<'_>,
    ) -> Result<(), TransactionError> {
        self.note(self.transaction.send_once(idempotency_key, record).await.map(drop))
    }

    fn has_key_of_input(&self, record: &ProducerRecord<'_>) -> bool {
        let keys = || self.input.iter().filter_map(|input| key_of(&input.headers).map(Vec::from)).collect();
        key_of(&record.headers).is_some_and(|key| self.input_keys.get_or_init(keys).contains(key))
    }

    fn note(&self, sent: Result<(), TransactionError>) -> Result<(), TransactionError> {
        if let Err(error) = &sent {
            *self.failed.lock().unwrap_or_else(PoisonError::into_inner) = Some(error.clone());
        }
        sent
    }

    /// The error that the handler is about to return is no fault of the records: a database is down, a service does not answer.
    /// They come again until that has passed, and don't become dead letters.
    ///
    /// ```no_run
    /// # use semel_client::{ProcessOutput, Record};
    /// # async fn rate() -> std::io::Result<f64> { Ok(1.0) }
    /// async fn handle(records: &[Record], output: &ProcessOutput<'_>) -> std::io::Result<()> {
    ///     let rate = rate().await.inspect_err(|_| output.excuse())?;
    ///     // …
    /// #   let _ = (records, rate);
    ///     Ok(())
    /// }
    /// ```
    pub fn excuse(&self) {
        self.is_excused.store(true, Ordering::Relaxed);
    }
}

impl Cluster {
    /// Joins the group and takes the transactional id over: an earlier process of that id is fenced.
    ///
    /// Errors: [`ProcessError`]; a dead-letter topic that isn't there is one.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let config = semel_client::ProcessConfig::new("billing", ["orders"], "billing-1");
    /// let mut billing = cluster.process(config).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn process(
        &self,
        config: ProcessConfig,
    ) -> Result<Process, ProcessError<std::convert::Infallible>> {
        let trials = config.to_core(self.config())?;
        if let Some(letters) = &config.dead_letters {
            // Better now than with the first of them.
            self.topic(&letters.topic).await.map_err(|error| TransactionError::from(Fatal(error)))?;
        }
        // First: what an earlier life left open is decided before its positions are read.
        let producer = self.transactional(&config.transactional_id, config.transaction.clone()).await?;
        let consumer = ConsumerConfig {
            auto_commit: None,
            isolation: Isolation::ReadCommitted,
            max_poll_interval: config.consumer.max_poll_interval.min(config.transaction.timeout),
            ..config.consumer.clone()
        };
        let consumer = self.consumer(consumer)?;
        consumer.subscribe(config.topics.iter().map(String::as_str))?;
        let trials = Trials::new(trials, self.entropy().next_u64());
        let forwarder = Arc::new(Forwarder::new(self));
        Ok(Process {
            cluster: self.clone(),
            config,
            consumer,
            producer,
            trials,
            forwarder,
            unfinished: None,
            dead_letter_count: 0,
        })
    }
}

impl Process {
    /// How many of the records that [`step`](Self::step) has counted went to the dead-letter topic.
    #[doc(hidden)]
    #[must_use]
    pub const fn dead_letter_count(&self) -> usize {
        self.dead_letter_count
    }

    /// Has somebody told when partitions come and go.
    ///
    /// ```no_run
    /// # fn example(billing: semel_client::Process) {
    /// let billing = billing.with_listener(());
    /// # }
    /// ```
    #[must_use]
    pub fn with_listener(mut self, listener: impl RebalanceListener) -> Self {
        self.consumer = self.consumer.with_listener(listener);
        self
    }

    /// Goes on until something ends it. The future may be dropped at any time, as by a `select!` with a signal: what was being
    /// handled then counts for nothing, and comes again.
    ///
    /// The handler gets records of one partition, in order, and gets them again if their transaction was aborted. Its error may be
    /// any error, a text, or `anyhow`'s.
    ///
    /// Errors: [`ProcessError`]. Another call goes on where this one stopped.
    ///
    /// ```no_run
    /// # async fn example(mut billing: semel_client::Process) -> Result<(), Box<dyn std::error::Error>> {
    /// let stopped = tokio::signal::ctrl_c();
    /// let handler = async |records: &[semel_client::Record], _: &semel_client::ProcessOutput<'_>| {
    ///     println!("{} records", records.len());
    ///     Ok::<_, semel_client::TransactionError>(())
    /// };
    /// tokio::select! {
    ///     ended = billing.run(handler) => ended?,
    ///     _ = stopped => {}
    /// }
    /// billing.close().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn run<E, H>(&mut self, mut handler: H) -> Result<(), ProcessError<E>>
    where
        E: Into<Box<dyn StdError + Send + Sync>>,
        H: AsyncFnMut(&[Record], &ProcessOutput<'_>) -> Result<(), E>,
    {
        loop {
            self.advance(&mut handler).await?;
        }
    }

    /// The same for the records of one poll; how many there were, dead letters among them.
    ///
    /// ```no_run
    /// # async fn example(mut billing: semel_client::Process) -> Result<(), Box<dyn std::error::Error>> {
    /// let count = billing.step(async |_, _| Ok::<_, semel_client::TransactionError>(())).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn step<E, H>(&mut self, mut handler: H) -> Result<usize, ProcessError<E>>
    where
        E: Into<Box<dyn StdError + Send + Sync>>,
        H: AsyncFnMut(&[Record], &ProcessOutput<'_>) -> Result<(), E>,
    {
        self.advance(&mut handler).await
    }

    // By reference here, and not as a handler that is one: with that, no compiler sees that the future may be spawned.
    async fn advance<E, H>(&mut self, handler: &mut H) -> Result<usize, ProcessError<E>>
    where
        E: Into<Box<dyn StdError + Send + Sync>>,
        H: AsyncFnMut(&[Record], &ProcessOutput<'_>) -> Result<(), E>,
    {
        loop {
            if let Some(unfinished) = self.unfinished.clone() {
                if let Err(error) = self.clear_up(unfinished.is_decided).await {
                    self.bear(&unfinished.records, error.into()).await?;
                    continue;
                }
                self.unfinished = None;
            }
            let records = self.consumer.poll().await?;
            let Some(handled) = Handled::of(&records) else { continue };
            let Err(failure) = self.transact(&records, &handled, handler).await else {
                return Ok(handled.count);
            };
            if let Some((failure, attempts)) = self.bear(&handled, failure).await?
                && self.bury(&records, &handled, failure, attempts).await?
            {
                return Ok(handled.count);
            }
        }
    }

    /// Commits nothing more and leaves the group.
    ///
    /// Errors: [`ConsumerError::NotHeard`].
    ///
    /// ```no_run
    /// # async fn example(billing: semel_client::Process) -> Result<(), semel_client::ConsumerError> {
    /// billing.close().await
    /// # }
    /// ```
    pub async fn close(self) -> Result<(), ConsumerError> {
        self.consumer.close().await
    }

    /// Makes up for what was not finished: nothing of it is passed over, and nothing done twice.
    async fn clear_up(&mut self, is_decided: bool) -> Result<(), TransactionError> {
        if !is_decided {
            // A new producer of the same id waits until the last transaction is decided; then the group knows.
            let config = self.config.transaction.clone();
            self.producer = self.cluster.transactional(&self.config.transactional_id, config).await?;
        }
        self.consumer.take_back(is_decided);
        Ok(())
    }

    /// Has records handled and commits what came of it, with the position behind them.
    async fn transact<E, H>(
        &mut self,
        records: &[Record],
        handled: &Handled,
        handler: &mut H,
    ) -> Result<(), Failure<E>>
    where
        H: AsyncFnMut(&[Record], &ProcessOutput<'_>) -> Result<(), E>,
    {
        let forwarder = Arc::clone(&self.forwarder);
        let begun = self.begin(handled).await?;
        let output = ProcessOutput {
            transaction: &begun.transaction,
            forwarder: &forwarder,
            input: records,
            input_keys: OnceLock::new(),
            failed: Mutex::default(),
            is_excused: AtomicBool::new(false),
        };
        let result = super::telemetry::within(records, handler(records, &output)).await;
        let ProcessOutput { failed, is_excused, .. } = output;
        if let Some(error) = failed.into_inner().unwrap_or_else(PoisonError::into_inner) {
            begun.transaction.abort().await?;
            return Err(error.into());
        }
        if let Err(error) = result {
            begun.transaction.abort().await?;
            return Err(Failure::Handler { error, is_excused: is_excused.into_inner() });
        }
        begun.commit().await?;
        self.done(handled);
        Ok(())
    }

    /// Begins a transaction with the position behind these records in it.
    async fn begin(&mut self, handled: &Handled) -> Result<Begun<'_>, TransactionError> {
        // From here on they must come again, unless they are committed; also if this future is dropped.
        let unfinished = self.unfinished.insert(Unfinished { records: handled.clone(), is_decided: true });
        // Nobody subscribes without a group.
        let group = self.consumer.group_metadata().unwrap_or_else(|| GroupMetadata::from(""));
        let at = &handled.partition;
        // Past the markers that follow, so that their deletion is not taken for a loss.
        let next = handled.last.next().max(self.consumer.position(at).unwrap_or(handled.last));
        let position = GroupPosition::new(&at.topic, at.partition, next);
        let mut transaction = match self.producer.begin().await {
            Ok(transaction) => transaction,
            Err(error) => {
                // Then the group knows where to go on.
                let is_news =
                    matches!(error, TransactionError::Committed(_) | TransactionError::Undecided(_));
                unfinished.is_decided = !is_news;
                return Err(error);
            }
        };
        transaction.send_offsets(group, [position]);
        Ok(Begun { transaction, unfinished })
    }

    fn done(&mut self, handled: &Handled) {
        self.unfinished = None;
        self.trials.done(handled);
        self.limit(handled);
    }

    /// Waits until the records may be tried again, or gives back the failure and its number if there is to be no other attempt.
    async fn bear<E>(
        &mut self,
        handled: &Handled,
        failure: Failure<E>,
    ) -> Result<Option<(Failure<E>, u32)>, ProcessError<E>> {
        let Some(blame) = failure.blame() else { return Err(failure.into_error()) };
        let now = self.cluster.clock().monotonic().as_millis();
        let now = Timestamp(i64::try_from(now).unwrap_or(i64::MAX));
        let verdict = self.trials.failed(now, handled, blame);
        self.limit(handled);
        let Handled { partition, first, count, .. } = handled;
        match (verdict, failure) {
            (Verdict::Again { after }, _) => {
                tracing::debug!(%partition, offset = %first, count, ?blame, ?after, "records come again");
                tokio::time::sleep(after.duration()).await;
                Ok(None)
            }
            (Verdict::GiveUp { attempts }, failure) => Ok(Some((failure, attempts))),
            (Verdict::End { attempts, waited }, Failure::Transaction(cause)) if blame == Blame::Others => {
                let (partition, offset, waited) = (partition.clone(), *first, waited.duration());
                Err(ProcessError::Stalled { partition, offset, attempts, waited, cause: Box::new(cause) })
            }
            (Verdict::End { .. }, failure) => Err(failure.into_error()),
        }
    }

    /// Puts the one record to the dead letters. Whether it is there; if not, it comes again.
    async fn bury<E>(
        &mut self,
        records: &[Record],
        handled: &Handled,
        failure: Failure<E>,
        attempts: u32,
    ) -> Result<bool, ProcessError<E>>
    where
        E: Into<Box<dyn StdError + Send + Sync>>,
    {
        let (Some(letters), [record]) = (self.config.dead_letters.clone(), records) else {
            return Err(failure.into_error());
        };
        let why: Box<dyn StdError + Send + Sync> = match failure {
            Failure::Handler { error, .. } => error.into(),
            // Whoever reads this is not to begin again.
            Failure::Transaction(TransactionError::Aborted(Aborted(cause))) => cause.into(),
            Failure::Transaction(error) => error.into(),
        };
        let group = self.config.consumer.group_id.as_deref().unwrap_or_default();
        let letter = DeadLetter::of(record, group, attempts, &*why);
        tracing::warn!(
            partition = %record.partition, offset = %record.offset, attempts, error = letter.error,
            topic = letters.topic, "cannot process a record, sending it to the dead-letter topic"
        );
        let Err(cause) = self.send_letter(handled, &letter.write(), &letters.topic).await else {
            self.consumer.metrics.died(record);
            self.dead_letter_count += 1;
            return Ok(true);
        };
        let failure = Failure::Transaction(cause);
        if failure.blame() != Some(Blame::Records) {
            // It is handled once more before the next attempt, and may have got better meanwhile.
            return self.bear(handled, failure).await.map(|_| false);
        }
        let Failure::Transaction(cause) = failure else { return Ok(false) };
        let (partition, offset) = (handled.partition.clone(), handled.first);
        Err(ProcessError::DeadLetter { partition, offset, topic: letters.topic, cause: Box::new(cause) })
    }

    async fn send_letter(
        &mut self,
        handled: &Handled,
        letter: &NewRecord,
        topic: &str,
    ) -> Result<(), TransactionError> {
        let begun = self.begin(handled).await?;
        if let Err(error) = begun.transaction.send(letter.to(topic)).await {
            begun.transaction.abort().await?;
            return Err(error);
        }
        begun.commit().await?;
        self.done(handled);
        Ok(())
    }

    fn limit(&self, handled: &Handled) {
        let most = self.trials.most(&handled.partition);
        self.consumer.shared().with(|core, _| core.limit(&handled.partition, most));
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Process").field("config", &self.config).finish_non_exhaustive()
    }
}
