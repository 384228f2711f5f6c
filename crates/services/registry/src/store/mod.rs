//! The schema topic, and the state that its records add up to.
//!
//! One task reads the topic, in rounds (`follow.rs`). A request waits for a round that starts after it has arrived, so concurrent
//! requests share one. Changes are conditional appends (`append.rs`). A second topic bounds the ids (`ceiling.rs`).

mod append;
mod ceiling;
mod follow;
mod leader;
mod priority;
mod topic;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use semel_proto::v1::Error;
use semel_schema::subjects::{Response, State};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout_at},
};

pub(crate) use self::{append::AppendOutcome, ceiling::ceiling_topic, priority::Contention};
use self::{
    ceiling::{Generation, StoredCeiling},
    leader::Leader,
};
use crate::{Config, cluster::Cluster, metrics::Metrics};

/// How long a request waits for the cluster, such as for the election of a leader.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Store {
    pub(crate) cluster: Cluster,
    topic: String,
    replication_factor: Option<i32>,
    metrics: Metrics,
    rounds_started: AtomicU64,
    round_wanted: Notify,
    progress: watch::Sender<Progress>,
    ceiling: Mutex<Option<StoredCeiling>>,
}

/// The state at one offset.
#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) state: State,
    /// `None` while the topic does not exist.
    leader: Option<Leader>,
    generation: Generation,
    /// The offset after the last one that was read.
    position: i64,
    /// Set if the last record is a request for priority.
    priority_until: Option<Instant>,
}

#[derive(Default)]
struct Progress {
    /// The last round that has ended.
    round: u64,
    /// From the last round that succeeded.
    snapshot: Option<Arc<Snapshot>>,
    /// Why the last round failed, and since when rounds have been failing.
    failure: Option<(StoreError, Instant)>,
    /// Whether that failure has been logged.
    has_warned: bool,
}

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("the registry cannot access its topic: {0}")]
    Cluster(Error),
    /// An operator has to repair it.
    #[error("{0}")]
    Unusable(String),
    #[error("the registry is still reading its topic")]
    Behind,
}

impl From<Error> for StoreError {
    fn from(error: Error) -> Self {
        Self::Cluster(error)
    }
}

impl From<StoreError> for Response {
    fn from(error: StoreError) -> Self {
        Self::error(if matches!(error, StoreError::Unusable(_)) { 500 } else { 503 }, 50001, error)
    }
}

impl Snapshot {
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let place =
            |snapshot: &Self| (snapshot.leader.as_ref().map(|leader| leader.leadership), snapshot.position);
        place(self) == place(other) && self.generation == other.generation
    }
}

impl Store {
    pub(crate) fn new(config: &Config, metrics: Metrics) -> Self {
        Self {
            cluster: Cluster::new(config.controllers.clone()),
            topic: config.topic.clone(),
            replication_factor: config.replication_factor,
            metrics,
            rounds_started: AtomicU64::new(0),
            round_wanted: Notify::new(),
            progress: watch::Sender::default(),
            ceiling: Mutex::default(),
        }
    }

    /// The newest snapshot, which may be out of date.
    pub(crate) fn cached(&self) -> Option<Arc<Snapshot>> {
        self.progress.borrow().snapshot.clone()
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.progress.borrow().failure.is_some()
    }

    /// A snapshot with every change that was acknowledged before this call.
    pub(crate) async fn current(&self) -> Result<Arc<Snapshot>, StoreError> {
        let (deadline, mut progress) = (Instant::now() + READ_TIMEOUT, self.progress.subscribe());
        let wanted = self.rounds_started.load(Ordering::SeqCst) + 1;
        self.round_wanted.notify_one();
        let is_decided = |progress: &Progress| {
            let is_lasting = |(error, since): &(StoreError, Instant)| {
                matches!(error, StoreError::Unusable(_)) || since.elapsed() >= READ_TIMEOUT
            };
            progress.round >= wanted && progress.failure.as_ref().is_none_or(is_lasting)
        };
        drop(timeout_at(deadline, progress.wait_for(is_decided)).await);
        match &*progress.borrow() {
            Progress { failure: Some((error, _)), .. } => Err(error.clone()),
            Progress { round, snapshot: Some(snapshot), .. } if *round >= wanted => Ok(snapshot.clone()),
            Progress { .. } => Err(StoreError::Behind),
        }
    }
}
