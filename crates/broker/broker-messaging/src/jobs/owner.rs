//! The queues whose state topics this broker leads, as their calls and their [drivers](super::driver) share them.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;
use semel_broker_ops::CLIENT_THREADS;
use semel_env::Clock as _;
use semel_messaging::queue::{CallId, Item, Lease, Outcome, Queue, Reply, SourceIndex};
use semel_metadata::queue::{self, QueuePolicy};
use semel_model::{Timestamp, TopicId, TopicPartition};
use semel_proto::v1::{Error, ErrorCode};
use semel_runtime::budget::{Budget, Principal, memory};
use tokio::sync::{Notify, oneshot};
use tokio_util::task::AbortOnDropHandle;

use super::{commit::Outputs, driver, metrics::QueueMetrics, reader::Reader};
use crate::{call::Call, node::Node, weak_map::WeakMap};

/// The rows and records of all queues.
const MEMORY_BYTES: usize = 1 << 30;
/// A larger queue is not scanned on a network thread.
const SCAN_IN_PLACE_BYTES: usize = 4 << 20;
/// Calls that are served or forwarded.
const CALLS_MAX: usize = 20_000;

/// A broker's part in the queues.
pub(crate) struct Owners {
    by_topic: Mutex<BTreeMap<TopicId, Arc<Owner>>>,
    memory: Budget,
    pub(super) calls: Budget,
    /// For the Receive calls of one user at one queue: the size of a response that has found no room, or 0. Others then wait for room
    /// before they ask for jobs, which they would only give back.
    pub(super) refused_bytes: WeakMap<(Principal, TopicId), AtomicUsize>,
}

/// One queue at its owner.
pub(super) struct Owner {
    pub(super) name: String,
    /// Of its state topic.
    pub(super) partition: TopicPartition,
    /// What sets its jobs' idempotency keys apart from those of other queues.
    pub(super) key_scope: Vec<u8>,
    pub(super) reader: Arc<Reader>,
    pub(super) metrics: QueueMetrics,
    calls_made: AtomicU64,
    /// An error while it is not loaded.
    pub(super) state: Mutex<Result<Serving, Error>>,
    /// Tells the driver of a call.
    pub(super) wake: Notify,
}

/// A loaded queue. Dropping it fails its calls, which are then repeated.
pub(super) struct Serving {
    pub(super) queue: Queue<Arc<Outputs>>,
    callers: BTreeMap<CallId, Caller>,
    /// Why the last write has failed, while it is repeated.
    pub(super) write_error: Option<Error>,
    /// Why the last fetch of a source has failed, for people.
    pub(super) unreadable: BTreeMap<SourceIndex, String>,
}

/// A call that waits for its reply.
pub(super) enum Caller {
    Receive(oneshot::Sender<Vec<Lease>>),
    Settle { results: Vec<SettleResult>, missing: usize, reply: oneshot::Sender<Vec<SettleResult>> },
    Redrive(oneshot::Sender<u64>),
}

pub(super) type SettleResult = (Outcome, Option<Error>);

impl Owners {
    pub(crate) fn new() -> Self {
        Self {
            by_topic: Mutex::default(),
            memory: Budget::of_memory(memory::QUEUE_MEMORY, MEMORY_BYTES),
            calls: Budget::new("queue_calls", CALLS_MAX),
            refused_bytes: WeakMap::default(),
        }
    }

    pub(super) fn get(&self, state: TopicId) -> Result<Arc<Owner>, Error> {
        self.by_topic.lock().get(&state).cloned().ok_or_else(loading)
    }
}

/// Runs the queues whose state topics this broker leads, until it is dropped.
pub(crate) async fn own_queues(node: Arc<Node>, owners: Arc<Owners>, metrics: QueueMetrics) {
    /// Calls then find no owner, and the node can end.
    struct Clear<'a>(&'a Owners);
    impl Drop for Clear<'_> {
        fn drop(&mut self) {
            self.0.by_topic.lock().clear();
        }
    }
    let _clear = Clear(&owners);
    let reader = Arc::new(Reader::new(Call::of_broker(node.clone())));
    let (mut changes, mut drivers) = (node.ops.cluster.changes(), BTreeMap::new());
    loop {
        let (image, me) = (node.image(), Some(node.ops.cluster.broker_id()));
        let is_led = |state| {
            image.partition(queue::partition_of(state)).is_some_and(|partition| partition.leader == me)
        };
        let led: BTreeMap<_, _> =
            queue::all(&image).filter(|(_, state)| is_led(state)).map(|one| (one.1.id, one)).collect();
        for (id, driver) in drivers
            .extract_if(.., |id, _| !led.contains_key(id))
            .collect::<Vec<(TopicId, AbortOnDropHandle<()>)>>()
        {
            driver.abort();
            // So that it updates no metric after this.
            let _ = driver.await;
            if let Some(owner) = owners.by_topic.lock().remove(&id) {
                metrics.remove(&owner.name);
            }
        }
        for (id, (name, state)) in led {
            drivers.entry(id).or_insert_with(|| {
                let policy = QueuePolicy::of(state).unwrap_or_default();
                let owner = Arc::new(Owner {
                    key_scope: if policy.keys_by_name { name.into() } else { id.to_bytes().into() },
                    name: name.to_owned(),
                    partition: queue::partition_of(state),
                    reader: reader.clone(),
                    metrics: metrics.clone(),
                    calls_made: AtomicU64::new(0),
                    state: Mutex::new(Err(loading())),
                    wake: Notify::new(),
                });
                owners.by_topic.lock().insert(id, owner.clone());
                let creator = Principal::User(policy.creator.into());
                let driver = semel_runtime::critical::task(
                    "queue",
                    driver::run(owner, owners.memory.of(creator.clone())),
                );
                AbortOnDropHandle::new(tokio::spawn(CLIENT_THREADS.run(creator, driver)))
            });
        }
        drop(image);
        if changes.changed().await.is_err() {
            return;
        }
    }
}

impl Owner {
    /// [`with`](Self::with), for work that may look at all jobs.
    pub(super) fn scan<T>(&self, work: impl FnOnce(&mut Serving) -> T) -> Result<T, Error> {
        let is_large = self.with(|serving| serving.queue.memory() > SCAN_IN_PLACE_BYTES)?;
        semel_runtime::off_worker_if(is_large, || self.with(work))
    }

    pub(super) fn node(&self) -> &Node {
        &self.reader.call.node
    }

    pub(super) fn now(&self) -> Timestamp {
        self.node().clock.now()
    }

    /// Errors: why the queue is not loaded.
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut Serving) -> T) -> Result<T, Error> {
        self.state.lock().as_mut().map(work).map_err(|error| error.clone())
    }

    /// Gives the queue a call's input, under a number that no earlier load has used.
    pub(super) fn submit(
        &self,
        caller: Caller,
        input: impl FnOnce(&mut Queue<Arc<Outputs>>, Timestamp, CallId),
    ) -> Result<CallId, Error> {
        let id = self.calls_made.fetch_add(1, Ordering::Relaxed);
        self.with(|serving| {
            if let Some(error) = &serving.write_error {
                return Err(error.clone());
            }
            if serving.queue.is_backlogged() && matches!(caller, Caller::Settle { .. }) {
                return Err(Error::new(
                    ErrorCode::RequestTimedOut,
                    "the queue's state is not written fast enough",
                ));
            }
            serving.callers.insert(id, caller);
            input(&mut serving.queue, self.now(), id);
            Ok(())
        })??;
        self.wake.notify_one();
        Ok(id)
    }
}

impl Serving {
    pub(super) const fn new(queue: Queue<Arc<Outputs>>) -> Self {
        Self { queue, callers: BTreeMap::new(), write_error: None, unreadable: BTreeMap::new() }
    }

    /// Ends a Receive that has got no job. Returns false if its reply is on its way.
    pub(super) fn cancel(&mut self, now: Timestamp, id: CallId) -> bool {
        self.queue.cancel(now, id) && self.callers.remove(&id).is_some()
    }

    /// Keeps the cause of a settlement's outcome.
    pub(super) fn explain(&mut self, (id, index): Item, error: Error) {
        if let Some(Caller::Settle { results, .. }) = self.callers.get_mut(&id) {
            results[index].1 = Some(error);
        }
    }

    /// A caller that has gone is told nothing.
    pub(super) fn send_replies(&mut self, now: Timestamp) {
        for reply in self.queue.take_replies() {
            let (Reply::Leased(id, _) | Reply::Settled((id, _), _) | Reply::Redriven(id, _)) = reply;
            if let (Reply::Settled((_, index), outcome), Some(Caller::Settle { results, missing, .. })) =
                (&reply, self.callers.get_mut(&id))
            {
                (results[*index].0, *missing) = (*outcome, *missing - 1);
                if *missing > 0 {
                    continue;
                }
            }
            match (reply, self.callers.remove(&id)) {
                (Reply::Leased(_, leases), Some(Caller::Receive(caller))) => {
                    caller
                        .send(leases)
                        .err()
                        .into_iter()
                        .flatten()
                        .for_each(|lease| self.queue.undelivered(now, lease.receipt));
                }
                (_, Some(Caller::Settle { results, reply, .. })) => drop(reply.send(results)),
                (Reply::Redriven(_, count), Some(Caller::Redrive(caller))) => drop(caller.send(count)),
                _ => unreachable!("a caller stays until its reply"),
            }
        }
    }
}

pub(super) fn loading() -> Error {
    Error::new(ErrorCode::CoordinatorLoadInProgress, "the queue is being loaded")
}
