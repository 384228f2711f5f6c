//! From the log into a database: the rows and the position count at one moment or not at all.
//!
//! ```text
//!   assigned ──▶ claim: epoch + 1 ──▶ seek ──▶ poll ──▶ begin ──▶ position ──▶ handler ──▶ journal ──▶ commit ──▶ poll …
//!                  ▲                                                 │ the row is not as it was claimed
//!                  └──────── if the group still has this member ◀────┘
//! ```
//!
//! The group only says who should read. Who may write, the row says: safety needs nothing else.

mod config;
pub(crate) mod log;
pub(crate) mod table;

use std::{
    collections::BTreeMap,
    error::Error as StdError,
    fmt,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use semel_client::{
    Cluster, Consumer, ConsumerConfig, ConsumerError, ConsumerHandle, DeadLetter, Isolation, Listening, Loss,
    Offset, Partitions, RebalanceListener, Record, Reset, Seek, Timestamp, TopicPartition,
};
use semel_client_core::consumer::trials::{self, Blame, Handled, Trials, Verdict};
use semel_env::{Entropy as _, RealEntropy};
use semel_model::{Millis, TopicId};
use sqlx::Pool;
use tokio::time::{Instant, sleep, timeout, timeout_at};

pub use self::{config::SinkConfig, table::positions};
use self::{
    log::Log,
    table::{Claim, Rows, Span},
};
use crate::{
    DEFAULT_TIMEOUT, Database, Error,
    database::create_missing,
    error::is_about_prepared_statement,
    outbox::enqueue_in,
    session::{Session, TimedPool},
};

/// How often positions follow over what is no record, and the group hears of them.
const TICK: Duration = Duration::from_secs(1);
/// How often positions are read back, to notice a database that has lost commits.
const AUDIT: Duration = Duration::from_secs(5);
/// For the group's word on a member. It may need a poll first, which comes after this.
const GROUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads records and has them applied to a database, each once: its position is kept there, and moves in the handler's transaction.
///
/// ```no_run
/// # async fn example(cluster: semel_client::Cluster, pool: sqlx::PgPool) -> Result<(), semel_sql::Error> {
/// use semel_sql::{ExactlyOnceSink, SinkConfig};
///
/// let mut visits = ExactlyOnceSink::open(&cluster, pool, SinkConfig::new("visits", ["clicks"])).await?;
/// let running = tokio::spawn(async move {
///     visits
///         .run(async |clicks, database| {
///             for click in clicks {
///                 let count = sqlx::query("UPDATE pages SET visits = visits + 1 WHERE page = $1");
///                 count.bind(click.key.as_deref()).execute(&mut *database).await?;
///             }
///             Ok::<_, sqlx::Error>(())
///         })
///         .await
/// });
/// # Ok(())
/// # }
/// ```
///
/// | what fails | what happens |
/// |---|---|
/// | the process, at any step | The next one goes on from the database's position. |
/// | it stands still, and another takes over | Its next transaction finds a higher epoch and changes nothing. |
/// | the database: away, silent, full, a deadlock, a commit without an answer | What does not count comes again, for as long as [`task_timeout`](SinkConfig::task_timeout). |
/// | it loses commits, in a failover or a restore | Their positions are lost with them, and the records come again. |
/// | the handler, otherwise | The record is found and goes to the [`dead_letters`](SinkConfig::dead_letters); without them [`Error::Handler`]. |
/// | records are deleted before they were read | [`Error::OutOfRange`]: nothing is passed over unasked. |
///
/// The group gets the positions too, a second later, so that its lag can be watched as any other's. They are never read back.
pub struct ExactlyOnceSink<DB: Database> {
    cluster: Cluster,
    pool: TimedPool<DB>,
    name: String,
    config: SinkConfig,
    consumer: Consumer,
    claims: Claims,
    /// Where each partition began, by its topic's id too, for a database that loses the position itself.
    firsts: BTreeMap<(TopicPartition, String), Offset>,
    trials: Trials,
    /// The consumer has handed out records of it that are not applied.
    unfinished: Option<TopicPartition>,
    opened: Instant,
    next_tick: Instant,
    next_audit: Instant,
}

/// The partitions that the group has given; `None`: not claimed yet. Changes by itself only within a poll.
#[derive(Clone, Default)]
struct Claims(Arc<Mutex<BTreeMap<TopicPartition, Option<Claim>>>>);

/// A transaction in which the position has moved already.
struct Begun<DB: Database> {
    work: Session<DB>,
    claim: Claim,
}

impl<DB: Database> ExactlyOnceSink<DB> {
    /// Makes its tables if need be, and joins its group. Each wait for the database ends after [`DEFAULT_TIMEOUT`].
    ///
    /// Errors: [`Error::Database`], [`Error::Config`]; [`Error::Cluster`] for a dead-letter topic that isn't there.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), semel_sql::Error> {
    /// use semel_sql::{ExactlyOnceSink, SinkConfig};
    ///
    /// let pool = sqlx::SqlitePool::connect("sqlite://ledger.db?mode=rwc").await?;
    /// let ledger = ExactlyOnceSink::open(&cluster, pool, SinkConfig::new("ledger", ["payments"])).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn open(cluster: &Cluster, pool: Pool<DB>, config: SinkConfig) -> Result<Self, Error> {
        Self::open_with_timeout(cluster, pool, config, DEFAULT_TIMEOUT).await
    }

    /// As [`open`](Self::open), with another limit on each wait for a connection, a statement or a commit. After it the sink takes
    /// a new connection, and goes on from the database's position.
    ///
    /// PostgreSQL ends each statement of the handler after `timeout` too. A handler that nothing wakes for longer than both that and
    /// [`idle_timeout`](SinkConfig::idle_timeout) has lost its connection: it is dropped, and gets its records again.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster, pool: sqlx::PgPool) -> Result<(), semel_sql::Error> {
    /// let (config, timeout) = (semel_sql::SinkConfig::new("ledger", ["payments"]), std::time::Duration::from_secs(5));
    /// let ledger = semel_sql::ExactlyOnceSink::open_with_timeout(&cluster, pool, config, timeout).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn open_with_timeout(
        cluster: &Cluster,
        pool: Pool<DB>,
        config: SinkConfig,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let pool = TimedPool::new(pool, timeout)?;
        let name = config.consumer.group_id.clone().ok_or(ConsumerError::NoGroup)?;
        let mut trials =
            trials::Config { task_timeout: Millis::of(config.task_timeout), ..trials::Config::default() };
        if let Some(letters) = &config.dead_letters {
            trials = trials.with(letters, &config.topics, Millis::of(config.consumer.max_poll_interval))?;
            cluster.topic(&letters.topic).await?;
        }
        create_missing(&pool).await?;
        let claims = Claims::default();
        let consumer = ConsumerConfig {
            auto_commit: None,
            isolation: Isolation::ReadCommitted,
            reset: Reset::Fail,
            ..config.consumer.clone()
        };
        let consumer = cluster.consumer(consumer)?.with_listener(claims.clone());
        consumer.subscribe(config.topics.iter().map(String::as_str))?;
        let (trials, opened) = (Trials::new(trials, RealEntropy.next_u64()), Instant::now());
        let cluster = cluster.clone();
        Ok(Self {
            cluster,
            pool,
            name,
            config,
            consumer,
            claims,
            firsts: BTreeMap::new(),
            trials,
            unfinished: None,
            opened,
            next_tick: opened,
            next_audit: opened + AUDIT,
        })
    }

    /// Goes on until something ends it. The future may be dropped at any time, and another call goes on where this one stopped.
    ///
    /// The handler gets records of one partition, in order, and a connection in a transaction, which it must not end. It gets them
    /// again if that was rolled back: what it does elsewhere it may do twice.
    ///
    /// Errors: [`Error`].
    ///
    /// ```no_run
    /// # async fn example(mut ledger: semel_sql::ExactlyOnceSink<sqlx::Postgres>) -> Result<(), semel_sql::Error> {
    /// # async fn book(_: &[semel_client::Record], _: &mut sqlx::PgConnection) -> sqlx::Result<()> { Ok(()) }
    /// tokio::select! {
    ///     ended = ledger.run(book) => ended?,
    ///     _ = tokio::signal::ctrl_c() => {}
    /// }
    /// ledger.close().await
    /// # }
    /// ```
    pub async fn run<E, H>(&mut self, mut handler: H) -> Result<(), Error>
    where
        E: Into<Box<dyn StdError + Send + Sync>>,
        H: AsyncFnMut(&[Record], &mut DB::Connection) -> Result<(), E>,
    {
        loop {
            if let Some(partition) = self.unfinished.take() {
                self.go_back(&partition);
            }
            self.claim_new().await?;
            let records = self.poll().await?;
            if Instant::now() >= self.next_tick {
                self.tick().await?;
            }
            self.apply(&records, &mut handler).await?;
        }
    }

    /// Leaves the group, so that others get its partitions at once.
    ///
    /// Errors: [`ConsumerError::NotHeard`].
    ///
    /// ```no_run
    /// # async fn example(ledger: semel_sql::ExactlyOnceSink<sqlx::Sqlite>) -> Result<(), semel_sql::Error> {
    /// ledger.close().await
    /// # }
    /// ```
    pub async fn close(self) -> Result<(), Error> {
        self.tell_group();
        Ok(self.consumer.close().await?)
    }

    /// Records that follow a claimed partition's position; none if there is something else to do.
    async fn poll(&mut self) -> Result<Vec<Record>, Error> {
        let records = match timeout_at(self.next_tick, self.consumer.poll()).await {
            Ok(Ok(records)) => records,
            // The group has none, and the database is asked next.
            Err(_) | Ok(Err(ConsumerError::NoPosition { .. })) => Vec::new(),
            // That may have been the group's position. A new claim finds out.
            Ok(Err(ConsumerError::Gone { partition, .. } | ConsumerError::Restored { partition, .. })) => {
                self.claims.set(&partition, None);
                Vec::new()
            }
            Ok(Err(error)) => return Err(error.into()),
        };
        let partition = records.first().map(|record| &record.partition);
        self.unfinished = partition.filter(|of| self.claims.get(of).is_some()).cloned();
        Ok(if self.unfinished.is_some() { records } else { Vec::new() })
    }

    async fn claim_new(&mut self) -> Result<(), Error> {
        while let Some(partition) = self.claims.unclaimed() {
            let nothing = nothing_before(&partition, Offset::ZERO);
            match self.claim(&partition).await {
                Ok(claim) => {
                    tracing::debug!(step = "claimed", %partition, claim.epoch, %claim.next, "a sink takes a partition over");
                    self.claims.set(&partition, Some(claim));
                    self.go_back(&partition);
                    self.trials.done(&nothing);
                }
                // A poll comes before the next attempt: the partition may be another's by then.
                Err(error) => return self.wait_out(&nothing, error).await,
            }
        }
        Ok(())
    }

    async fn claim(&mut self, partition: &TopicPartition) -> Result<Claim, Error> {
        let (cluster, topic) = (&self.cluster, &*partition.topic);
        let log = Log::of(cluster, topic).await?;
        let stable = cluster.offsets(topic, partition.partition, Isolation::ReadCommitted).await?;
        let key = (partition.clone(), log.id.clone());
        let first = match self.config.consumer.reset {
            Reset::Latest => self.firsts.get(&key).map_or(stable.end, |first| stable.start.max(*first)),
            _ => stable.start,
        };
        let mut work = self.pool.begin(self.config.idle_timeout).await?;
        let rows = Rows { sink: &self.name, partition };
        let (claim, read_from) = rows.claim::<DB>(&mut work, &log.id, first).await?;
        if read_from != log.id {
            if let Err(outlived) = log.check(&read_from, partition.partition, claim.next) {
                work.rollback().await?;
                return Err(log.refusal(&self.pool, &self.name, outlived).await);
            }
            rows.move_to_log::<DB>(&mut work, &log.id).await?;
        }
        self.firsts.insert(key, claim.first);
        tracing::trace!(step = "claiming");
        work.commit().await?;
        // Asked again, as the last owner may have gone on until a moment ago.
        log_start(cluster, partition, claim.next).await?;
        // One owner for each topic is enough.
        if partition.partition.get() == 0 {
            self.check_no_partition_is_gone(topic).await?;
        }
        Ok(claim)
    }

    /// A restored cluster lacks the partitions that were added after its backup. If one is added again, its position would skip records.
    async fn check_no_partition_is_gone(&mut self, topic: &str) -> Result<(), Error> {
        let stored = table::stored_positions(&self.pool, &self.name).await?;
        let count = self.cluster.admin().describe_topic(topic).await?.partitions.len();
        let is_gone = |of: &TopicPartition| {
            *of.topic == *topic && usize::try_from(of.partition.get()).is_ok_and(|index| index >= count)
        };
        match stored.into_iter().find(|(of, next)| is_gone(of) && *next > Offset::ZERO) {
            Some((partition, offset)) => {
                Err(Error::OutOfRange { partition, offset, start: Offset::ZERO, end: Offset::ZERO })
            }
            None => Ok(()),
        }
    }

    /// Has the consumer go on at the claimed position.
    fn go_back(&self, partition: &TopicPartition) {
        if let Some(claim) = self.claims.get(partition) {
            // If it is lost, the next poll says so.
            let _ = self.consumer.seek(partition, Seek::Offset(claim.next));
        }
    }

    /// Moves positions over markers and aborted records: when retention has taken these, nothing must seem to be missing.
    async fn tick(&mut self) -> Result<(), Error> {
        // Before anything is waited for: only right after a poll are all changes of the assignment known.
        let mut passed = Vec::new();
        for (partition, next) in self.claims.positions() {
            let position = self.consumer.position(&partition).filter(|position| *position > next);
            if let Some(position) = position.filter(|_| self.unfinished.as_ref() != Some(&partition)) {
                passed.push(nothing_before(&partition, position));
            }
        }
        if Instant::now() >= self.next_audit {
            passed.extend(self.lost_positions().await);
            self.next_audit = Instant::now() + AUDIT;
        }
        for nothing in passed {
            let moved = match self.begin(&nothing).await {
                Ok(Some(begun)) => self.commit(begun, &nothing).await,
                other => other.map(|_| ()),
            };
            if let Err(error) = moved {
                self.wait_out(&nothing, error).await?;
                break;
            }
        }
        self.tell_group();
        self.next_tick = Instant::now() + TICK;
        Ok(())
    }

    /// The claimed positions that the database is behind. Unless it is asked, only a partition's next record would bring that out.
    async fn lost_positions(&mut self) -> Vec<Handled> {
        // A database that is away ends only a sink that has something to write.
        let Ok(stored) = table::stored_positions(&self.pool, &self.name).await else { return Vec::new() };
        let mut lost = self.claims.positions();
        lost.retain(|(partition, next)| {
            stored.get(partition).is_none_or(|stored| stored < next)
                && self.unfinished.as_ref() != Some(partition)
        });
        lost.iter().map(|(partition, next)| nothing_before(partition, *next)).collect()
    }

    fn tell_group(&self) {
        // Only for those who watch the lag.
        drop(self.consumer.commit_positions(self.claims.positions()));
    }

    /// One attempt at the records of a poll, or at the first of them while a bad one is looked for.
    async fn apply<E, H>(&mut self, polled: &[Record], handler: &mut H) -> Result<(), Error>
    where
        E: Into<Box<dyn StdError + Send + Sync>>,
        H: AsyncFnMut(&[Record], &mut DB::Connection) -> Result<(), E>,
    {
        let most = polled.first().and_then(|first| self.trials.most(&first.partition));
        let records = most.and_then(|most| polled.get(..most)).unwrap_or(polled);
        let Some(handled) = Handled::of(records) else { return Ok(()) };
        let error = match self.transact(records, &handled, handler).await {
            Ok(is_applied) => {
                if is_applied && records.len() == polled.len() {
                    self.unfinished = None;
                }
                return Ok(());
            }
            Err(error) => error,
        };
        let (Error::Handler { cause, .. }, false) = (&error, error.is_retriable()) else {
            return self.wait_out(&handled, error).await;
        };
        match (self.trials.failed(self.now(), &handled, Blame::Records), records) {
            (Verdict::Again { after }, _) => sleep(after.duration()).await,
            (Verdict::GiveUp { attempts }, [record]) => {
                let letter = DeadLetter::of(record, &self.name, attempts, &**cause);
                if let Err(error) = self.bury(&handled, letter).await {
                    return self.wait_out(&handled, error).await;
                }
            }
            (Verdict::GiveUp { .. } | Verdict::End { .. }, _) => return Err(error),
        }
        Ok(())
    }

    /// Whether the records are applied; if not, this sink was fenced.
    async fn transact<E, H>(
        &mut self,
        records: &[Record],
        handled: &Handled,
        handler: &mut H,
    ) -> Result<bool, Error>
    where
        E: Into<Box<dyn StdError + Send + Sync>>,
        H: AsyncFnMut(&[Record], &mut DB::Connection) -> Result<(), E>,
    {
        let Some(mut begun) = self.begin(handled).await? else { return Ok(false) };
        let (connection, watchdog) = begun.work.lend(self.config.idle_timeout);
        let result =
            watchdog.watch(handler(records, connection)).await.map(|result| result.map_err(Into::into));
        let Some(result) = result else { return Err(begun.work.abandon(watchdog).into()) };
        if let Err(cause) = result {
            // If even this fails the records are not to blame, whatever the handler made of its error.
            begun.work.rollback().await?;
            return Err(blame(handled, cause));
        }
        tracing::trace!(step = "handled");
        match self.commit(begun, handled).await {
            Ok(()) => Ok(true),
            // A deferred constraint, or a statement whose failure the handler kept to itself.
            Err(Error::Database(cause @ sqlx::Error::Database(_))) => Err(blame(handled, cause.into())),
            Err(error) => Err(error),
        }
    }

    async fn bury(&mut self, handled: &Handled, letter: DeadLetter) -> Result<(), Error> {
        let (Some(mut begun), Some(letters)) = (self.begin(handled).await?, &self.config.dead_letters) else {
            return Ok(());
        };
        let error = letter.error.clone();
        enqueue_in(&mut begun.work, letter.write().to(&letters.topic)).await?;
        tracing::trace!(step = "burying");
        self.commit(begun, handled).await?;
        tracing::warn!(
            step = "buried", partition = %handled.partition, offset = %handled.first, error,
            "cannot process a record, sending it to the dead-letter topic through the outbox"
        );
        Ok(())
    }

    /// Moves the position first: its row stays locked, and the handler of a fenced sink never runs. `None`: it is fenced.
    async fn begin(&mut self, handled: &Handled) -> Result<Option<Begun<DB>>, Error> {
        let partition = &handled.partition;
        let Some(claim) = self.claims.get(partition) else { return Ok(None) };
        // The cluster was restored under the sink, and a new claim moves the row to the new log.
        if self.consumer.log_id(partition).is_some_and(|id| TopicId::parse(&id) != claim.log_id) {
            self.go_back(partition);
            self.claims.set(partition, None);
            return Ok(None);
        }
        let mut work = self.pool.begin(self.config.idle_timeout).await?;
        if (Rows { sink: &self.name, partition }).advance::<DB>(&mut work, claim, handled.last.next()).await?
        {
            tracing::trace!(step = "begun");
            return Ok(Some(Begun { work, claim }));
        }
        work.rollback().await?;
        tracing::info!(step = "fenced", %partition, claim.epoch, "a sink's position was taken over or changed");
        // By its successor, or by a predecessor whose claim came late, or by a commit of its own whose answer was lost. Only a
        // member whose commit the group takes may claim again, or two would take the row from each other for ever.
        self.go_back(partition);
        let confirmed = self.consumer.commit_positions([(partition.clone(), claim.next)]);
        match timeout(GROUP_TIMEOUT, confirmed).await {
            Ok(Ok(())) => self.claims.set(partition, None),
            Ok(Err(_)) => sleep(TICK).await,
            Err(_) => {}
        }
        Ok(None)
    }

    async fn commit(&mut self, Begun { mut work, claim }: Begun<DB>, handled: &Handled) -> Result<(), Error> {
        let (partition, next) = (&handled.partition, handled.last.next());
        // After the handler, as this fails in a transaction that PostgreSQL has given up. COMMIT would roll it back without a word.
        let span = Span { first: claim.next, next, records: handled.count as i64 };
        Rows { sink: &self.name, partition }.note::<DB>(&mut work, claim.epoch, span).await?;
        tracing::trace!(step = "committing");
        work.commit().await?;
        tracing::trace!(step = "committed");
        self.claims.set(partition, Some(Claim { next, ..claim }));
        self.trials.done(handled);
        Ok(())
    }

    /// Waits before the next attempt, if time may cure the error and has not run out.
    async fn wait_out(&mut self, handled: &Handled, error: Error) -> Result<(), Error> {
        if !error.is_retriable() {
            return Err(error);
        }
        match self.trials.failed(self.now(), handled, Blame::Others) {
            Verdict::Again { after } => {
                tracing::info!(partition = %handled.partition, error = &error as &dyn StdError, "sink failed, retrying");
                sleep(after.duration()).await;
                Ok(())
            }
            Verdict::End { waited, .. } => {
                Err(Error::Stalled { waited: waited.duration(), cause: error.into() })
            }
            Verdict::GiveUp { .. } => Err(error),
        }
    }

    fn now(&self) -> Timestamp {
        Timestamp(0).plus(Millis::of(self.opened.elapsed()))
    }
}

/// Where the log begins that a sink stands in at `offset`. Errors: [`Error::OutOfRange`].
pub(crate) async fn log_start(
    cluster: &Cluster,
    of: &TopicPartition,
    offset: Offset,
) -> Result<Offset, Error> {
    let Range { start, end } = cluster.offsets(&of.topic, of.partition, Isolation::ReadUncommitted).await?;
    if (start..=end).contains(&offset) {
        Ok(start)
    } else {
        Err(Error::OutOfRange { partition: of.clone(), offset, start, end })
    }
}

/// The error for what went wrong in a handler's transaction.
fn blame(handled: &Handled, cause: Box<dyn StdError + Send + Sync>) -> Error {
    // Or a pooler would make dead letters of good records.
    if is_about_prepared_statement(&*cause) {
        return Error::PreparedStatement(cause);
    }
    Error::Handler { partition: handled.partition.clone(), offset: handled.first, cause }
}

/// No records, and a position behind them.
fn nothing_before(partition: &TopicPartition, next: Offset) -> Handled {
    let last = next.plus(-1);
    Handled { partition: partition.clone(), first: last, last, count: 0 }
}

impl Claims {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, Option<Claim>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn get(&self, partition: &TopicPartition) -> Option<Claim> {
        *self.lock().get(partition)?
    }

    fn set(&self, partition: &TopicPartition, claim: Option<Claim>) {
        if let Some(known) = self.lock().get_mut(partition) {
            *known = claim;
        }
    }

    fn unclaimed(&self) -> Option<TopicPartition> {
        self.lock().iter().find(|(_, claim)| claim.is_none()).map(|(partition, _)| partition.clone())
    }

    fn positions(&self) -> Vec<(TopicPartition, Offset)> {
        self.lock()
            .iter()
            .filter_map(|(partition, claim)| Some((partition.clone(), claim.as_ref()?.next)))
            .collect()
    }
}

impl RebalanceListener for Claims {
    fn assigned<'a>(&'a mut self, _: &'a ConsumerHandle, partitions: &'a Partitions) -> Listening<'a> {
        self.lock().extend(partitions.iter().map(|partition| (partition.clone(), None)));
        Box::pin(std::future::ready(()))
    }

    fn revoked<'a>(&'a mut self, _: &'a ConsumerHandle, partitions: &'a Partitions) -> Listening<'a> {
        self.lock().retain(|partition, _| !partitions.contains(partition));
        Box::pin(std::future::ready(()))
    }

    fn lost<'a>(
        &'a mut self,
        consumer: &'a ConsumerHandle,
        partitions: &'a Partitions,
        _: Loss,
    ) -> Listening<'a> {
        self.revoked(consumer, partitions)
    }
}

impl<DB: Database> fmt::Debug for ExactlyOnceSink<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExactlyOnceSink").field("config", &self.config).finish_non_exhaustive()
    }
}
