//! One task for each queue: it runs the [loop](semel_messaging::queue::driver) of its owner, again and again.

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, OptionFuture},
    stream::FuturesUnordered,
};
use semel_broker_ops::QueueLog;
use semel_messaging::queue::driver::{
    BACKOFF, Event, Host as _, QUIET_FAILURES, Scheduler, Task, Unloaded, load, perform, serve,
};
use semel_model::Backoff;
use semel_proto::v1::{Error, ErrorCode};
use semel_runtime::budget::Share;
use tokio::{
    sync::watch,
    time::{Instant, Interval, MissedTickBehavior, interval, sleep},
};

use super::{
    commit::Outputs,
    host::{Failed, Leadership},
    owner::{Owner, Serving, loading},
    recovery,
};
use crate::queue_state::moved;

/// Between two loads that fail. One may read gigabytes before it does.
const LOAD_BACKOFF: Backoff = Backoff { max: Duration::from_secs(30), ..BACKOFF };
/// How often metrics are updated, and records that near their retention are looked for.
const TICK: Duration = Duration::from_secs(5);
/// How long after its load a recovered queue looks for a later state. The broker that has one may start late.
const RECOVERY_WATCH: Duration = Duration::from_secs(600);

struct Tasks<'a> {
    host: &'a Leadership,
    /// They are polled here and in no task of their own, so none appends after this is dropped.
    running: FuturesUnordered<BoxFuture<'a, Event<Failed>>>,
    changes: watch::Receiver<semel_model::MetadataIndex>,
    ticks: Interval,
    loaded_at: Instant,
}

pub(super) async fn run(owner: Arc<Owner>, memory: Share) {
    let mut failures = 0;
    loop {
        match Box::pin(load_and_serve(&owner, &memory)).await {
            Ok(why) => {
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

/// Returns why the queue was unloaded. Errors: it was not loaded.
async fn load_and_serve(owner: &Arc<Owner>, memory: &Share) -> Result<Error, Error> {
    /// Fails the calls that wait, also when the task is aborted.
    struct Unload<'a>(&'a Owner);
    impl Drop for Unload<'_> {
        fn drop(&mut self) {
            let serving = std::mem::replace(&mut *self.0.state.lock(), Err(loading()));
            drop(serving);
        }
    }
    let explain = |why| match why {
        Unloaded::Moved => moved(),
        Unloaded::PolicyChanged => Error { message: "its policy has changed".into(), ..loading() },
        Unloaded::Failed(Failed(error)) => *error,
    };
    let log =
        QueueLog::open(&owner.node().ops.records, owner.partition).map_err(|failure| failure.to_grpc())?;
    let host = &Leadership { owner: owner.clone(), log, memory: memory.charge(0).into() };
    let queue = load(host).await.map_err(explain)?;
    tracing::info!(queue = owner.name, "loaded a queue");
    *owner.state.lock() = Ok(Serving::new(queue));
    let (_unload, mut changes, mut ticks) =
        (Unload(owner), owner.node().ops.cluster.changes(), interval(TICK));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    changes.mark_changed();
    let tasks = Tasks { host, running: FuturesUnordered::new(), changes, ticks, loaded_at: Instant::now() };
    Ok(explain(serve(host, tasks).await))
}

impl<'a> Scheduler<Leadership> for Tasks<'a> {
    fn start(&mut self, task: Task<Arc<Outputs>>) {
        self.running.push(perform(self.host, task).boxed());
    }

    async fn next(&mut self, limit: Option<Duration>) -> Event<Failed> {
        tokio::select! {
            Some(event) = self.running.next() => event,
            () = self.host.owner.wake.notified() => Event::Woken,
            Some(()) = OptionFuture::from(limit.map(sleep)) => Event::Woken,
            Ok(()) = self.changes.changed() => Event::Metadata,
            _ = self.ticks.tick() => {
                self.tend();
                Event::Tick
            }
        }
    }
}

impl Tasks<'_> {
    /// Updates the metrics, and checks a recovered queue.
    fn tend(&self) {
        let (host, owner) = (self.host, &*self.host.owner);
        if self.loaded_at.elapsed() < RECOVERY_WATCH && host.log.predates_recovery() {
            let checked = recovery::check_not_superseded(&owner.reader.call, &owner.name);
            self.running.push(
                checked
                    .map(|result| result.map_or_else(|error| Event::Unload(error.into()), |()| Event::Woken))
                    .boxed(),
            );
        }
        let counted = owner.scan(|Serving { queue, .. }| (queue.status(host.now()), queue.take_attempts()));
        if let Ok((status, attempts)) = counted {
            owner.metrics.update(&owner.name, &status, attempts);
        }
        self.running.push(note_ends(owner, false).map(|()| Event::Woken).boxed());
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
