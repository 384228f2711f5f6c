//! One task for each queue: it loads the queue, does its I/O, and loads it again when its memory can no longer be trusted.

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, OptionFuture, try_join_all},
    stream::FuturesUnordered,
};
use semel_broker_ops::QueueLog;
use semel_env::{Entropy as _, RealEntropy};
use semel_messaging::jobs::{
    Abort, Fetch, Fetched, Loader, Position, Queue, Read, SourcePartition, SourceRecord, Write,
};
use semel_metadata::{
    ClusterImage,
    config::topic::{CLEANUP_POLICY, RETENTION_MS},
    queue::QueuePolicy,
};
use semel_model::{Backoff, Offset};
use semel_proto::v1::{Error, ErrorCode, Isolation};
use semel_runtime::budget::{Permit, Share};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::{
    commit::{Outputs, TransactionError, commit},
    owner::{Owner, Serving, loading},
    reader::{Content, offload, visible},
    recovery,
};
use crate::{
    error::{classify, is_transient},
    queue_state::{self, moved},
};

const BACKOFF: Backoff = Backoff { first: Duration::from_millis(10), max: Duration::from_secs(1) };
/// Between two loads that fail. One may read gigabytes before it does.
const LOAD_BACKOFF: Backoff = Backoff { max: Duration::from_secs(30), ..BACKOFF };
/// How often metrics are updated, and records that near their retention are looked for.
const TICK: Duration = Duration::from_secs(5);
/// How long after its load a recovered queue looks for a later state. The broker that has one may start late.
const RECOVERY_WATCH: Duration = Duration::from_secs(600);
/// Of one read of jobs' records.
const READ_BYTES: usize = 128 << 10;
/// Failures in a row after which they are reported. Fewer are an ordinary change of leaders.
const QUIET_FAILURES: u32 = 8;

/// The result of some I/O.
enum Event {
    Fetched(Fetch, Fetched),
    Read(Read, Result<(Vec<SourceRecord>, Offset), String>),
    Written(Result<Vec<Offset>, Error>),
    TransactionEnded(u64, Result<(), TransactionError>),
    EndsNoted,
    Checked(Result<(), Error>),
}

struct Driver<'a> {
    owner: &'a Owner,
    log: &'a QueueLog,
    /// They are polled here and in no task of their own, so none appends after this is dropped.
    running: FuturesUnordered<BoxFuture<'a, Event>>,
    memory: Permit,
    loaded_at: Instant,
}

pub(super) async fn run(owner: Arc<Owner>, memory: Share) {
    /// Fails the calls that wait, also when the task is aborted.
    struct Unload<'a>(&'a Owner);
    impl Drop for Unload<'_> {
        fn drop(&mut self) {
            let serving = std::mem::replace(&mut *self.0.state.lock(), Err(loading()));
            drop(serving);
        }
    }
    let mut failures = 0;
    loop {
        match Box::pin(load(&owner)).await {
            Ok((log, queue)) => {
                *owner.state.lock() = Ok(Serving::new(queue));
                let (_unload, memory) = (Unload(&owner), memory.charge(0));
                let why = Driver {
                    owner: &owner,
                    log: &log,
                    running: FuturesUnordered::new(),
                    memory,
                    loaded_at: Instant::now(),
                }
                .serve()
                .await;
                tracing::info!(queue = owner.name, reason = why.message, "unloaded a queue");
                failures = 0;
            }
            Err(error) => {
                failures += 1;
                if failures == QUIET_FAILURES {
                    tracing::warn!(queue = owner.name, %error, "cannot load a queue");
                }
                let backoff = if error.retriable { BACKOFF } else { LOAD_BACKOFF };
                let message = format!("the queue cannot be loaded: {}", error.message);
                *owner.state.lock() = Err(Error::new(ErrorCode::CoordinatorNotAvailable, message));
                sleep(backoff.delay(failures)).await;
            }
        }
    }
}

async fn load(owner: &Owner) -> Result<(QueueLog, Queue<Arc<Outputs>>), Error> {
    let (node, reader) = (owner.node(), &owner.reader);
    let log = QueueLog::open(&node.ops.records, owner.partition).map_err(|failure| failure.to_grpc())?;
    let offsets = log.watermarks();
    let mut loader = Loader::new(offsets.log_start_offset, offsets.log_end_offset);
    while let Some(from) = loader.next_offset() {
        let response = reader.state(owner.partition, from).await?;
        if !log.is_current() {
            return Err(moved());
        }
        loader = offload(move || {
            for record in visible(&response, from) {
                let (offset, record) = record.map(|one| (one.offset, one.record))?;
                let applied =
                    loader.apply(offset, &record.key.unwrap_or_default(), &record.value.unwrap_or_default());
                applied.map_err(|error| Error::new(ErrorCode::InvalidRecord, error.to_string()))?;
            }
            loader.advance(Offset(response.next_offset));
            Ok(loader)
        })
        .await?;
    }
    if log.predates_recovery() {
        recovery::check_not_superseded(&reader.call, &owner.name).await?;
    }
    let image = node.image();
    let policy = policy_of(owner, &image).ok_or_else(moved)?;
    let mut sources = sources_of(owner, &image, &policy);
    let skipped = sources.iter_mut().filter(|source| policy.skip_existing && !loader.has_read(&source.topic));
    try_join_all(skipped.map(|source| async move {
        source.start = reader.end(source.partition, Isolation::ReadCommitted).await?;
        Ok::<_, Error>(())
    }))
    .await?;
    let (now, seed) = (owner.now(), RealEntropy.next_u64());
    let may_return = move |topic| image.topic(topic).is_some() || image.trashed(topic).is_some();
    let mut queue = offload(move || Ok(loader.finish(policy, now, seed, may_return))).await?;
    queue.follow(sources);
    // Before PutQueue returns, so that no later owner skips more.
    if let Some(write) = queue.begin_write() {
        queue.written(&queue_state::write(&log, &write, now).await?);
    }
    tracing::info!(queue = owner.name, "loaded a queue");
    Ok((log, queue))
}

fn policy_of(owner: &Owner, image: &ClusterImage) -> Option<QueuePolicy> {
    QueuePolicy::of(image.topic(owner.partition.topic)?)
}

fn sources_of(owner: &Owner, image: &ClusterImage, policy: &QueuePolicy) -> Vec<SourcePartition> {
    let mut sources = Vec::new();
    for topic in policy.topics.iter().filter_map(|name| image.topic_by_name(name)) {
        let settings = owner.node().ops.cluster.topic_settings(image, topic);
        let expires = settings.value(CLEANUP_POLICY).iter().any(|policy| policy == "delete");
        let retention_ms = Some(settings.value(RETENTION_MS)).filter(|millis| expires && *millis >= 0);
        let source = |(partition, _)| SourcePartition {
            topic: topic.name.to_string(),
            partition,
            start: Position::EARLIEST,
            retention_ms,
        };
        sources.extend(topic.iter().map(source));
    }
    sources
}

impl<'a> Driver<'a> {
    /// Returns why the queue must be loaded again.
    async fn serve(mut self) -> Error {
        let owner = self.owner;
        let (mut changes, mut ticks) = (owner.node().ops.cluster.changes(), interval(TICK));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        changes.mark_changed();
        let mut event = None;
        loop {
            let pause = match owner.with(|serving| self.step(serving, event.take())).flatten() {
                Ok(pause) => pause,
                Err(error) => return error,
            };
            let result = tokio::select! {
                Some(next) = self.running.next() => {
                    event = Some(next);
                    Ok(())
                }
                () = owner.wake.notified() => Ok(()),
                Some(()) = OptionFuture::from(pause.map(sleep)) => Ok(()),
                Ok(()) = changes.changed() => self.follow_metadata(),
                _ = ticks.tick() => self.tick(),
            };
            if let Err(error) = result {
                return error;
            }
        }
    }

    /// Takes an event, and starts all that can be started. Returns the time until the next timer.
    fn step(&mut self, serving: &mut Serving, event: Option<Event>) -> Result<Option<Duration>, Error> {
        let (owner, log, now) = (self.owner, self.log, self.owner.now());
        if let Some(event) = event {
            self.take(serving, event)?;
        }
        serving.send_replies(now);
        let queue = &mut serving.queue;
        self.memory.resize(queue.memory());
        queue.set_out_of_memory(self.memory.share().is_exhausted());
        queue.advance(now);
        if let Some(write) = queue.begin_write() {
            self.running.push(write_until_fenced(owner, log, write).map(Event::Written).boxed());
        }
        while let Some(transaction) = queue.begin_transaction() {
            let id = transaction.id;
            self.running.push(
                commit(log, transaction).map(move |result| Event::TransactionEnded(id, result)).boxed(),
            );
        }
        while let Some(fetch) = queue.begin_fetch(now) {
            self.running
                .push(fetch_source(owner, fetch).map(move |fetched| Event::Fetched(fetch, fetched)).boxed());
        }
        while let Some(read) = queue.begin_read(now) {
            self.running.push(read_records(owner, read).map(move |result| Event::Read(read, result)).boxed());
        }
        Ok(queue.next_timer().map(|at| Duration::from_millis((at.get() - now.get()).max(0).unsigned_abs())))
    }

    fn take(&self, serving: &mut Serving, event: Event) -> Result<(), Error> {
        let (queue, now) = (&mut serving.queue, self.owner.now());
        match event {
            Event::Fetched(fetch, fetched) => {
                self.log_jump(fetch, &fetched);
                let is_deleted = matches!(fetched, Fetched::Deleted);
                serving.unreadable.remove(&fetch.source);
                queue.fetched(now, fetch.source, fetched);
                // It may have been restored meanwhile.
                if is_deleted {
                    queue.follow(sources_of(self.owner, &self.owner.node().image(), queue.policy()));
                }
            }
            Event::Read(read, result) => queue.read(now, read, result),
            Event::Written(offsets) => {
                queue.written(&offsets?);
                serving.write_error = None;
            }
            Event::TransactionEnded(id, Ok(())) => drop(queue.transaction_ended(now, id, Ok(()))),
            Event::TransactionEnded(_, Err(TransactionError { error, is_uncertain: true })) => {
                return Err(error);
            }
            Event::TransactionEnded(id, Err(TransactionError { error, .. })) => {
                let is_refused = classify(&error).output_fault().is_some()
                    || error.error_code() == ErrorCode::PolicyViolation;
                let what =
                    if is_refused { "an output was refused" } else { "an output cannot be stored yet" };
                let why = format!("{what}: {}", error.message);
                let abort = if is_refused { Abort::Refused(&why) } else { Abort::Unavailable(&why) };
                if let Some(item) = queue.transaction_ended(now, id, Err(abort)) {
                    serving.explain(item, error);
                }
            }
            Event::EndsNoted => {}
            Event::Checked(result) => result?,
        }
        Ok(())
    }

    fn log_jump(&self, Fetch { partition, position, .. }: Fetch, fetched: &Fetched) {
        let (queue, from) = (&self.owner.name, position.offset);
        match fetched {
            Fetched::StartsAt(to) if from >= Offset::ZERO => {
                tracing::warn!(queue, %partition, %from, %to, "records were deleted before the queue read them");
            }
            Fetched::TruncatedTo(to) => {
                tracing::info!(queue, %partition, %from, %to, "a queue goes back to where a new leader's records begin")
            }
            _ => {}
        }
    }

    fn follow_metadata(&self) -> Result<(), Error> {
        let image = self.owner.node().image();
        let policy = policy_of(self.owner, &image).filter(|_| self.log.is_current()).ok_or_else(moved)?;
        let sources = sources_of(self.owner, &image, &policy);
        self.owner.with(|serving| {
            let is_same = *serving.queue.policy() == policy;
            is_same
                .then(|| serving.queue.follow(sources))
                .ok_or_else(|| Error { message: "its policy has changed".into(), ..loading() })
        })?
    }

    fn tick(&self) -> Result<(), Error> {
        let (owner, now) = (self.owner, self.owner.now());
        // The replica may learn of a new epoch after the metadata.
        if !self.log.is_current() {
            return Err(moved());
        }
        if self.loaded_at.elapsed() < RECOVERY_WATCH && self.log.predates_recovery() {
            self.running.push(
                recovery::check_not_superseded(&owner.reader.call, &owner.name).map(Event::Checked).boxed(),
            );
        }
        let (status, attempts) = owner.with(|Serving { queue, .. }| {
            queue.tick(now);
            (queue.status(now), queue.take_attempts())
        })?;
        owner.metrics.update(&owner.name, &status, attempts);
        self.running.push(note_ends(owner, false).map(|()| Event::EndsNoted).boxed());
        Ok(())
    }
}

/// Updates the count of unread records: of all sources, or of those for which no fetch is waiting.
pub(super) async fn note_ends(owner: &Owner, of_all: bool) {
    let wanted = |serving: &mut Serving| {
        serving
            .queue
            .sources()
            .filter(|source| of_all || source.2)
            .map(|(index, partition, _)| (index, partition))
            .collect::<Vec<_>>()
    };
    let asked = owner.with(wanted).unwrap_or_default();
    let ends = owner.reader.ends(asked).await;
    // A queue that is no longer loaded has no use for them.
    let _ =
        owner.with(|serving| ends.into_iter().for_each(|(source, end)| serving.queue.note_end(source, end)));
}

async fn write_until_fenced(owner: &Owner, log: &QueueLog, write: Write) -> Result<Vec<Offset>, Error> {
    let mut failures = 0;
    loop {
        let error = match queue_state::write(log, &write, owner.now()).await {
            Err(error) if log.is_current() => error,
            result => return result,
        };
        failures += 1;
        if failures == QUIET_FAILURES {
            tracing::warn!(queue = owner.name, %error, "cannot write the state of a queue");
        }
        let message = format!("the queue's state cannot be written: {}", error.message);
        owner.with(|serving| {
            serving.write_error = Some(Error::new(ErrorCode::CoordinatorNotAvailable, message))
        })?;
        sleep(BACKOFF.delay(failures)).await;
    }
}

async fn fetch_source(owner: &Owner, fetch: Fetch) -> Fetched {
    let mut failures = 0;
    loop {
        let error = match owner.reader.fetch(fetch, failures < QUIET_FAILURES).await {
            Ok(fetched) => return fetched,
            Err(error) => error,
        };
        failures += 1;
        if failures >= QUIET_FAILURES {
            let image = owner.node().image();
            let topic =
                image.topic(fetch.partition.topic).map(|topic| topic.name.to_string()).unwrap_or_default();
            let why = format!("{topic}-{}: {}", fetch.partition.partition, error.message);
            let _ = owner.with(|serving| serving.unreadable.insert(fetch.source, why));
        }
        sleep(BACKOFF.delay(failures)).await;
    }
}

async fn read_records(owner: &Owner, read: Read) -> Result<(Vec<SourceRecord>, Offset), String> {
    let (partition, content) =
        read.partition.map_or((owner.partition, Content::Values), |source| (source, Content::Jobs));
    let mut failures = 0;
    loop {
        match owner.reader.read(partition, read.offset, content, READ_BYTES).await {
            Err(error) if is_transient(&error) && error.error_code() != ErrorCode::CorruptMessage => {
                failures += 1
            }
            result => return result.map_err(|error| error.message),
        }
        sleep(BACKOFF.delay(failures)).await;
    }
}
