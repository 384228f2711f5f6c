//! The loop of a queue's owner: it loads the queue, starts its I/O, and ends when its memory can no longer be trusted.

#![allow(async_fn_in_trait, reason = "each shell knows whether its own futures are Send")]

use std::time::Duration;

use semel_metadata::queue::QueuePolicy;
use semel_model::{Backoff, Offset, Timestamp};

use super::{
    Abort, Fetch, Fetched, Item, Loader, Queue, Read, SourceIndex, SourcePartition, SourceRecord,
    Transaction, Write,
};

/// Between two attempts at a request.
pub const BACKOFF: Backoff = Backoff { first: Duration::from_millis(10), max: Duration::from_secs(1) };
/// Failures in a row after which they are reported. Fewer are an ordinary change of leaders.
pub const QUIET_FAILURES: u32 = 8;

/// What an owner needs of a broker, during one leadership of the state topic. A request is one attempt.
pub trait Host {
    /// The outputs of one acknowledgement.
    type Output: Clone;
    /// Why a request has failed.
    type Error: HostError;

    /// The queue's name.
    fn name(&self) -> &str;
    /// The wall clock's time.
    fn now(&self) -> Timestamp;
    /// Waits.
    async fn sleep(&self, duration: Duration);
    /// Whether the leadership still lasts.
    fn is_current(&self) -> bool;
    /// The policy in the metadata, and the partitions of its topics. `None` if the queue is deleted.
    fn plan(&self) -> Option<(QueuePolicy, Vec<SourcePartition>)>;

    /// A loader for the state topic as it is now.
    fn loader(&self) -> Loader;
    /// Gives the loader the committed records from an offset on, as many as there are.
    async fn load_from(&self, loader: Loader, from: Offset) -> Result<Loader, Self::Error>;
    /// Sets where `sources` start, and [finishes](Loader::finish) the loader.
    async fn finish(
        &self,
        loader: Loader,
        policy: QueuePolicy,
        sources: &mut [SourcePartition],
    ) -> Result<Queue<Self::Output>, Self::Error>;

    /// Appends to the state topic. Returns the offsets of the attachments.
    async fn write(&self, write: &Write) -> Result<Vec<Offset>, Self::Error>;
    /// Commits outputs together with the end of their jobs.
    async fn commit(
        &self,
        transaction: Transaction<Self::Output>,
    ) -> Result<(), TransactionError<Self::Error>>;
    /// Gets a source's next records. With `waits`, it waits for some.
    async fn fetch(&self, fetch: Fetch, waits: bool) -> Result<Fetched, Self::Error>;
    /// Reads jobs' records, and returns the offset up to which they are complete.
    async fn read(&self, read: Read) -> Result<(Vec<SourceRecord>, Offset), Self::Error>;

    /// The loaded queue, which calls change too.
    fn with<T>(&self, work: impl FnOnce(&mut Queue<Self::Output>) -> T) -> T;
    /// Hands the queue's replies to their callers.
    fn send_replies(&self, now: Timestamp);
    /// Accounts for the queue's memory. Returns whether its share is used up.
    fn is_out_of_memory(&self, bytes: usize) -> bool;
    /// Keeps what callers are to be told.
    fn report(&self, trouble: Trouble<Self::Error>);
}

/// What the loop needs to know of a failed request.
pub trait HostError {
    /// For people.
    fn text(&self) -> String;
    /// Whether a transaction's outputs would fail in this way again.
    fn refuses_outputs(&self) -> bool;
    /// Whether a read may succeed if it is repeated.
    fn is_transient(&self) -> bool;
}

/// Runs an owner's tasks side by side. None may go on after it is dropped.
pub trait Scheduler<H: Host> {
    /// Begins to [`perform`] a task.
    fn start(&mut self, task: Task<H::Output>);
    /// Waits for an event, for at most `limit`.
    async fn next(&mut self, limit: Option<Duration>) -> Event<H::Error>;
}

/// Why a transaction has failed.
pub struct TransactionError<E> {
    /// The cause.
    pub error: E,
    /// Whether it may be committed all the same.
    pub is_uncertain: bool,
}

/// A failure that callers are told of, or with `None` its end.
pub enum Trouble<E> {
    /// Of a write that is being repeated.
    Write(Option<E>),
    /// Of a source's fetch that is being repeated.
    Source(SourceIndex, Option<(semel_model::TopicPartition, E)>),
    /// The cause of a settlement's outcome.
    Settlement(Item, E),
}

/// I/O that the queue has asked for.
#[allow(missing_docs)]
pub enum Task<O> {
    Write(Write),
    Commit(Transaction<O>),
    Fetch(Fetch),
    Read(Read),
}

/// What the loop waits for.
pub enum Event<E> {
    /// The end of a [`Task::Write`].
    Written(Result<Vec<Offset>, E>),
    /// The end of a [`Task::Commit`].
    TransactionEnded(u64, Result<(), TransactionError<E>>),
    /// The end of a [`Task::Fetch`].
    Fetched(Fetch, Fetched),
    /// The end of a [`Task::Read`].
    Read(Read, Result<(Vec<SourceRecord>, Offset), String>),
    /// A call has changed the queue, or the limit has passed.
    Woken,
    /// The metadata has changed.
    Metadata,
    /// A few seconds have passed.
    Tick,
    /// The shell has found that the queue must be loaded again.
    Unload(E),
}

/// Why a queue must be loaded again.
#[derive(Debug)]
pub enum Unloaded<E> {
    /// The leadership has ended, or the queue is deleted.
    Moved,
    /// It has another policy.
    PolicyChanged,
    /// A request has failed, and what is stored is not known.
    Failed(E),
}

/// Reads the queue from its state topic.
pub async fn load<H: Host>(host: &H) -> Result<Queue<H::Output>, Unloaded<H::Error>> {
    let mut loader = host.loader();
    while let Some(from) = loader.next_offset() {
        loader = host.load_from(loader, from).await.map_err(Unloaded::Failed)?;
        if !host.is_current() {
            return Err(Unloaded::Moved);
        }
    }
    let (policy, mut sources) = host.plan().ok_or(Unloaded::Moved)?;
    let mut queue = host.finish(loader, policy, &mut sources).await.map_err(Unloaded::Failed)?;
    queue.follow(sources);
    // Before PutQueue returns, so that no later owner starts elsewhere.
    if let Some(write) = queue.begin_write() {
        queue.written(&host.write(&write).await.map_err(Unloaded::Failed)?);
    }
    Ok(queue)
}

/// Serves the [loaded](load) queue, which [`Host::with`] must have by now.
pub async fn serve<H: Host>(host: &H, mut scheduler: impl Scheduler<H>) -> Unloaded<H::Error> {
    let mut event = Event::Woken;
    loop {
        let now = host.now();
        if matches!(event, Event::Fetched(..) | Event::Read(..)) {
            // Other queues may have taken the memory since it was asked for.
            host.with(|queue| queue.set_out_of_memory(host.is_out_of_memory(queue.memory())));
        }
        if let Err(why) = take(host, now, event) {
            return why;
        }
        host.send_replies(now);
        let timer = host.with(|queue| {
            queue.set_out_of_memory(host.is_out_of_memory(queue.memory()));
            queue.advance(now);
            if let Some(write) = queue.begin_write() {
                scheduler.start(Task::Write(write));
            }
            while let Some(transaction) = queue.begin_transaction() {
                scheduler.start(Task::Commit(transaction));
            }
            while let Some(fetch) = queue.begin_fetch(now) {
                scheduler.start(Task::Fetch(fetch));
            }
            while let Some(read) = queue.begin_read(now) {
                scheduler.start(Task::Read(read));
            }
            queue.next_timer()
        });
        let limit = timer.map(|at| Duration::from_millis((at.get() - now.get()).max(0).unsigned_abs()));
        event = scheduler.next(limit).await;
    }
}

fn take<H: Host>(host: &H, now: Timestamp, event: Event<H::Error>) -> Result<(), Unloaded<H::Error>> {
    match event {
        Event::Fetched(fetch, fetched) => {
            log_jump(host.name(), fetch, &fetched);
            let is_deleted = matches!(fetched, Fetched::Deleted);
            host.with(|queue| queue.fetched(now, fetch.source, fetched));
            // It may have been restored meanwhile.
            if is_deleted {
                return take(host, now, Event::Metadata);
            }
        }
        Event::Read(read, result) => host.with(|queue| queue.read(now, read, result)),
        Event::Written(offsets) => {
            let offsets = offsets.map_err(Unloaded::Failed)?;
            host.with(|queue| queue.written(&offsets));
        }
        Event::TransactionEnded(id, Ok(())) => {
            _ = host.with(|queue| queue.transaction_ended(now, id, Ok(())))
        }
        Event::TransactionEnded(_, Err(TransactionError { error, is_uncertain: true }))
        | Event::Unload(error) => {
            return Err(Unloaded::Failed(error));
        }
        Event::TransactionEnded(id, Err(TransactionError { error, .. })) => {
            let is_refused = error.refuses_outputs();
            let what = if is_refused { "an output was refused" } else { "an output cannot be stored yet" };
            let why = format!("{what}: {}", error.text());
            let abort = if is_refused { Abort::Refused(&why) } else { Abort::Unavailable(&why) };
            if let Some(item) = host.with(|queue| queue.transaction_ended(now, id, Err(abort))) {
                host.report(Trouble::Settlement(item, error));
            }
        }
        Event::Metadata => {
            let (policy, sources) = host.plan().filter(|_| host.is_current()).ok_or(Unloaded::Moved)?;
            host.with(|queue| (*queue.policy() == policy).then(|| queue.follow(sources)))
                .ok_or(Unloaded::PolicyChanged)?;
        }
        // The replica may learn of a new epoch after the metadata.
        Event::Tick if !host.is_current() => return Err(Unloaded::Moved),
        Event::Tick => host.with(|queue| queue.tick(now)),
        Event::Woken => {}
    }
    Ok(())
}

fn log_jump(queue: &str, Fetch { partition, position, .. }: Fetch, fetched: &Fetched) {
    let from = position.offset;
    match fetched {
        Fetched::StartsAt(to) if from >= Offset::ZERO => {
            tracing::warn!(queue, %partition, %from, %to, "records were deleted before the queue read them");
        }
        Fetched::TruncatedTo(to) => {
            tracing::info!(queue, %partition, %from, %to, "a queue goes back to where a new leader's records begin");
        }
        _ => {}
    }
}

/// Does a task, and repeats its request for as long as that can help.
pub async fn perform<H: Host>(host: &H, task: Task<H::Output>) -> Event<H::Error> {
    match task {
        Task::Write(write) => Event::Written(write_until_fenced(host, &write).await),
        Task::Commit(transaction) => Event::TransactionEnded(transaction.id, host.commit(transaction).await),
        Task::Fetch(fetch) => Event::Fetched(fetch, fetch_source(host, fetch).await),
        Task::Read(read) => Event::Read(read, read_records(host, read).await),
    }
}

async fn write_until_fenced<H: Host>(host: &H, write: &Write) -> Result<Vec<Offset>, H::Error> {
    let mut failures = 0;
    loop {
        let error = match host.write(write).await {
            Err(error) if host.is_current() => error,
            result => return result.inspect(|_| host.report(Trouble::Write(None))),
        };
        failures += 1;
        if failures == QUIET_FAILURES {
            tracing::warn!(queue = host.name(), error = error.text(), "cannot write the state of a queue");
        }
        host.report(Trouble::Write(Some(error)));
        host.sleep(BACKOFF.delay(failures)).await;
    }
}

async fn fetch_source<H: Host>(host: &H, fetch: Fetch) -> Fetched {
    let mut failures = 0;
    loop {
        let is_reported = failures >= QUIET_FAILURES;
        let error = match host.fetch(fetch, !is_reported).await {
            Ok(fetched) => {
                if is_reported {
                    host.report(Trouble::Source(fetch.source, None));
                }
                return fetched;
            }
            Err(error) => error,
        };
        failures += 1;
        if failures >= QUIET_FAILURES {
            host.report(Trouble::Source(fetch.source, Some((fetch.partition, error))));
        }
        host.sleep(BACKOFF.delay(failures)).await;
    }
}

async fn read_records<H: Host>(host: &H, read: Read) -> Result<(Vec<SourceRecord>, Offset), String> {
    let mut failures = 0;
    loop {
        match host.read(read).await {
            Err(error) if error.is_transient() => failures += 1,
            result => return result.map_err(|error| error.text()),
        }
        host.sleep(BACKOFF.delay(failures)).await;
    }
}
