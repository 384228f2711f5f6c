//! What a producer's handles and its sender share: the core behind a lock, and who waits for it.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use semel_client_core::producer::{self as core, Identity, LaneId, Pack, Placed, Reason, Refused, Sticky};
use tokio::sync::{Notify, watch};

use super::{ProducerConfig, Receipt, Undelivered, receipt::Verdicts, telemetry::Metrics};
use crate::{Cluster, Error, Partitioning, ProducerRecord, TopicView, partitioner::place};

/// A producer's core with what the shell keeps of each batch.
pub(super) type Core = core::Producer<Arc<Verdicts>>;

pub(crate) struct Inner {
    pub(super) cluster: Cluster,
    pub(super) config: ProducerConfig,
    pub(super) core_config: core::Config,
    /// Empty outside of transactions.
    pub(super) transactional_id: String,
    pub(super) metrics: Metrics,
    state: Mutex<State>,
    /// The sender has something to do.
    pub(super) wake: Notify,
    /// Records were settled, so that there may be room.
    pub(super) room: Notify,
    /// Who waits for room, one after the other.
    turn: tokio::sync::Mutex<()>,
    waiting: AtomicUsize,
    /// No handle is left, or it was closed: the sender ends when all is decided.
    pub(super) finishing: AtomicBool,
    /// The oldest batch whose records don't know their fate; [`GONE`].
    pub(super) oldest: watch::Sender<u64>,
    /// Runs of failed records that are being kept.
    pub(super) keeping: watch::Sender<usize>,
    /// Nobody waits any longer, and there is a failure log: what fails goes straight there.
    pub(super) hurries: watch::Sender<bool>,
}

/// In the place of the oldest batch: the sender ended before all was decided.
pub(super) const GONE: u64 = u64::MAX;

pub(super) struct State {
    pub(super) core: Core,
    topics: BTreeMap<Arc<str>, Topic>,
    pub(super) unmoved: BTreeMap<Arc<str>, super::moved_keys::Unmoved>,
    pub(super) hashed: BTreeMap<Arc<str>, super::moved_keys::Hashed>,
    pub(super) closed: bool,
}

/// A topic's partitions as last seen.
struct Topic {
    view: Arc<TopicView>,
    lanes: Vec<Option<LaneId>>,
    sticky: Sticky,
}

/// What came of trying to place a record.
#[derive(Debug)]
pub(super) enum Placement {
    Placed(Receipt),
    /// There is no room, or others wait for it.
    Full,
    /// The topic was never looked up.
    Unknown,
}

/// What a record's sender asks of the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keys {
    /// The topic decides whether an idempotency key counts.
    Optional,
    /// The record fails unless its idempotency key is checked.
    Required,
}

impl Inner {
    pub(super) fn new(
        cluster: Cluster,
        config: ProducerConfig,
        identity: Identity,
        transactional_id: String,
    ) -> Self {
        let core_config = config.to_core(cluster.config(), !transactional_id.is_empty());
        let core = Core::new(core_config, identity, cluster.entropy().next_u64());
        Self {
            cluster,
            config,
            core_config,
            transactional_id,
            metrics: Metrics::new(),
            state: Mutex::new(State {
                core,
                topics: BTreeMap::new(),
                unmoved: BTreeMap::new(),
                hashed: BTreeMap::new(),
                closed: false,
            }),
            wake: Notify::new(),
            room: Notify::new(),
            turn: tokio::sync::Mutex::default(),
            waiting: AtomicUsize::new(0),
            finishing: AtomicBool::new(false),
            oldest: watch::Sender::new(0),
            keeping: watch::Sender::new(0),
            hurries: watch::Sender::new(false),
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.cluster.clock().monotonic()
    }

    /// Every critical section is short and never waits.
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts a record into its batch if that can be done at once. `in_turn`: the caller is the one whose turn it is.
    pub(super) fn place(
        &self,
        record: &ProducerRecord<'_>,
        keys: Keys,
        in_turn: bool,
    ) -> Result<Placement, Error> {
        if !in_turn && self.waiting.load(Ordering::Relaxed) > 0 {
            return Ok(Placement::Full);
        }
        let wanted = match (&self.config.partitioning, record.partition) {
            (Partitioning::Custom(rule), None) => {
                // The caller's code runs without the lock.
                let Some(view) = self.view(record.topic) else {
                    return Ok(Placement::Unknown);
                };
                rule.partition(record, &view)
            }
            (_, partition) => partition,
        };
        let timestamp = record.timestamp.unwrap_or_else(|| self.cluster.clock().now());
        let now = self.now();
        let mut state = self.state();
        let State { core, topics, closed, .. } = &mut *state;
        if *closed {
            return Err(Error::Closed);
        }
        let Some(topic) = topics.get_mut(record.topic) else { return Ok(Placement::Unknown) };
        let batch_bytes = self.core_config.batch_bytes;
        // Keys count within a partition, so a record that is sent again must go to the same one.
        let rule = if keys == Keys::Required { &Partitioning::KeyHash } else { &self.config.partitioning };
        let partition = place(rule, wanted, record, &topic.view, &mut topic.sticky, batch_bytes);
        let count = topic.lanes.len();
        let slot = usize::try_from(partition.get()).ok().and_then(|at| topic.lanes.get_mut(at));
        let Some(slot) = slot else {
            return Err(Error::NoSuchPartition {
                topic: record.topic.to_owned(),
                partition: partition.get(),
                count,
            });
        };
        let name = &topic.view.name;
        let lane = *slot.get_or_insert_with(|| core.lane(name, partition));
        let verdicts = || Arc::new(Verdicts::new(Arc::clone(name), partition, now));
        let placed = match keys {
            Keys::Optional => core.append(now, lane, &record.to_core(timestamp), verdicts),
            Keys::Required => core.append_once(now, lane, &record.to_core(timestamp), verdicts),
        };
        match placed {
            Ok(Placed { token: verdicts, index, pack, wake }) => {
                drop(state);
                match pack {
                    // Whoever fills a batch compresses it.
                    Some(pack) => self.pack(pack),
                    None if wake => self.wake.notify_one(),
                    None => {}
                }
                Ok(Placement::Placed(Receipt { verdicts, index, timestamp }))
            }
            Err(Refused::Full) => {
                self.wake.notify_one();
                Ok(Placement::Full)
            }
            Err(Refused::TooLarge) => {
                let bound = self.config.buffer_bytes.min(self.config.request_bytes_max);
                Err(Error::RecordTooLarge { size: record.size(), bound })
            }
            Err(Refused::Doomed(failure)) => Err(self.undelivered(failure)),
        }
    }

    fn pack(&self, pack: Pack) {
        let packed = pack.run();
        self.state().core.packed(packed);
        self.wake.notify_one();
    }

    /// Places a record once its topic is known and there is room, first come, first served.
    pub(super) async fn place_slowly(
        &self,
        record: &ProducerRecord<'_>,
        keys: Keys,
    ) -> Result<Receipt, Error> {
        let view = self.cluster.topic(record.topic).await?;
        self.learn(&view);
        let waiting = Waiting::new(&self.waiting);
        let in_turn = async {
            let _turn = self.turn.lock().await;
            loop {
                let room = self.room.notified();
                match self.place(record, keys, true)? {
                    Placement::Placed(receipt) => return Ok(receipt),
                    Placement::Full => room.await,
                    Placement::Unknown => self.learn(&view),
                }
            }
        };
        let placed = tokio::time::timeout(self.config.max_block, in_turn).await;
        drop(waiting);
        let full = || Error::BufferFull { bound: self.config.buffer_bytes, waited: self.config.max_block };
        placed.unwrap_or_else(|_| Err(full()))
    }

    /// Takes note of a topic's partitions.
    pub(super) fn learn(&self, view: &Arc<TopicView>) {
        let draw = self.cluster.entropy().next_u64();
        let mut state = self.state();
        let topic = state.topics.entry(Arc::clone(&view.name)).or_insert_with(|| Topic {
            view: Arc::clone(view),
            lanes: Vec::new(),
            sticky: Sticky::new(draw),
        });
        if view.version >= topic.view.version {
            topic.view = Arc::clone(view);
            topic.lanes.resize(view.partitions.len(), None);
        }
    }

    pub(super) fn view(&self, topic: &str) -> Option<Arc<TopicView>> {
        self.state().topics.get(topic).map(|topic| Arc::clone(&topic.view))
    }

    pub(super) fn topics(&self) -> Vec<Arc<TopicView>> {
        self.state().topics.values().map(|topic| Arc::clone(&topic.view)).collect()
    }

    pub(crate) async fn flush(&self) -> Result<(), Error> {
        let mark = self.state().core.flush();
        self.wake.notify_one();
        // The sender outlives every handle, unless its runtime ends.
        let (mut oldest, mut keeping) = (self.oldest.subscribe(), self.keeping.subscribe());
        oldest.wait_for(|oldest| *oldest >= mark).await.map_err(|_| Error::Closed)?;
        let kept = async { keeping.wait_for(|keeping| *keeping == 0).await.is_ok() };
        let gone = async { oldest.wait_for(|oldest| *oldest == GONE).await.is_ok() };
        tokio::select! {
            biased;
            _ = gone => Err(Error::Closed),
            _ = kept => Ok(()),
        }
    }

    /// Decides at once what is not decided: it fails. If there is a failure log, waits until it is there.
    pub(super) async fn give_up(&self) {
        let is_kept = self.config.failure_log.is_some();
        self.hurries.send_replace(is_kept);
        self.abort(Reason::Closed);
        if is_kept {
            // That takes as long as the disk does. A sender that is gone has written all of it.
            let _ = self.flush().await;
        }
    }

    pub(super) fn close(&self) {
        self.state().closed = true;
        self.finish();
    }

    /// The sender ends once all is decided.
    pub(super) fn finish(&self) {
        self.finishing.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    /// Fails everything that is not decided.
    pub(crate) fn abort(&self, reason: Reason) {
        self.state().core.abort(reason);
        self.wake.notify_one();
    }

    /// Begins a transaction under its identity.
    pub(crate) fn begin(&self, identity: Identity) {
        self.state().core.begin(identity);
        self.wake.notify_one();
    }

    /// Why the open transaction can't be committed any more.
    pub(crate) fn doom(&self) -> Option<Error> {
        let failure = self.state().core.doom().cloned()?;
        Some(self.undelivered(failure))
    }

    pub(super) fn undelivered(&self, failure: core::Failure) -> Error {
        Arc::new(Undelivered::new(self.config.delivery_timeout, failure)).into()
    }

    pub(super) fn buffered(&self) -> usize {
        self.state().core.buffered()
    }
}

/// Counts who waits for room, however the waiting ends.
struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer").field("config", &self.config).finish_non_exhaustive()
    }
}
