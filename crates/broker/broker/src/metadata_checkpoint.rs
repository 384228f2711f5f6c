//! Stores what the broker has seen of the metadata in each log directory, so that after a restart it still recognises a backup.

use std::{sync::Arc, time::Duration};

use semel_broker_replicas::Directory;
use semel_metadata::{Change, ClusterImage, changes_between, history::Seen};
use semel_model::{BrokerId, LeaderEpoch, MetadataIndex, causes::one_line};
use semel_runtime::critical;
use tokio::{sync::watch, task::JoinSet};

/// How long a new leadership waits for the checkpoint. A disk that hangs must not hold up the others.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often an unchanged checkpoint is read, and written again if it is damaged.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// One task for each directory, which writes the latest [`Seen`] as soon as it can.
pub(crate) struct MetadataCheckpoint {
    seen: watch::Sender<Seen>,
    /// The highest index that any directory has.
    stored: watch::Receiver<MetadataIndex>,
    /// An index that was waited for in vain. Nothing is waited for until it is stored.
    overdue: MetadataIndex,
    writers: JoinSet<()>,
}

impl MetadataCheckpoint {
    pub(crate) fn start(directories: &[Arc<Directory>], seen: Seen) -> Self {
        let (seen, (store, stored)) = (watch::Sender::new(seen), watch::channel(MetadataIndex::ZERO));
        let mut writers = JoinSet::new();
        for directory in directories {
            let writer = write(directory.clone(), seen.subscribe(), store.clone());
            writers.spawn(critical::task("metadata checkpoint", writer));
        }
        Self { seen, stored, overdue: MetadataIndex::ZERO, writers }
    }

    /// Has `seen` written. If `must_be_durable`, waits for that, within bounds.
    pub(crate) async fn advance(&mut self, seen: Seen, must_be_durable: bool) {
        let index = seen.index;
        self.seen.send_replace(seen);
        if must_be_durable && *self.stored.borrow() >= self.overdue {
            let stored = self.stored.wait_for(|stored| *stored >= index);
            if tokio::time::timeout(WRITE_TIMEOUT, stored).await.is_err() {
                self.overdue = index;
            }
        }
    }

    /// Waits until the last one is written.
    pub(crate) async fn finish(self) {
        drop(self.seen);
        self.writers.join_all().await;
    }
}

/// Whether `me` begins to lead a partition under an epoch that a backup would give out again.
pub(crate) fn begins_to_lead(me: BrokerId, before: &ClusterImage, after: &ClusterImage) -> bool {
    changes_between(before, after).iter().any(|change| {
        let Change::Partition(id) = change else { return false };
        let known = before.partition(*id).map_or(LeaderEpoch::FIRST, |state| state.leader_epoch);
        after.partition(*id).is_some_and(|state| state.leader == Some(me) && state.leader_epoch != known)
    })
}

async fn write(
    directory: Arc<Directory>,
    mut seen: watch::Receiver<Seen>,
    stored: watch::Sender<MetadataIndex>,
) {
    let mut is_failing = false;
    while !matches!(tokio::time::timeout(CHECK_INTERVAL, seen.changed()).await, Ok(Err(_))) {
        let (now, directory) = (seen.borrow_and_update().clone(), directory.clone());
        let index = now.index;
        if index == MetadataIndex::ZERO || directory.dir.has_failed() {
            continue;
        }
        let write =
            move || directory.reserve().cover(|| directory.dir.write_metadata_seen(&now.to_numbers()));
        // An error means that the runtime is shutting down.
        let Ok(written) = tokio::task::spawn_blocking(write).await else { return };
        match &written {
            Ok(()) => stored.send_modify(|stored| *stored = index.max(*stored)),
            Err(_) if is_failing => {}
            Err(error) => {
                tracing::warn!(error = one_line(error), "cannot write the metadata checkpoint")
            }
        }
        is_failing = written.is_err();
    }
}
