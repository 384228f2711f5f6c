//! The checkpoint files of the log directories, and the clean shutdown.

use semel_store::Checkpoints;
use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_log::PartitionName;
use semel_model::{Millis, causes::one_line};

use super::Partitions;
use crate::{
    directory::Directory,
    partition::{LogStart, Partition},
};

/// Threads that close logs at a stop. Each log ends with syncs of its own, and one commit of the file system's journal serves
/// all that wait for it.
const CLOSING_THREADS: usize = 16;

/// How often the manifests are read again, and old truncated records looked for.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// How long records that an unclean election has cut off are kept: a week.
const TRUNCATED_RETENTION: Millis = Millis(7 * 86_400_000);

impl Partitions {
    /// Writes what a start needs to know of the logs in a directory and can't read from them. A failure costs that
    /// start time, nothing else.
    pub(crate) fn checkpoint(&self, directory: &Arc<Directory>) {
        if directory.dir.has_failed() {
            return;
        }
        let mut written = directory.checkpoints.lock();
        let mut points = Checkpoints::default();
        for (name, found) in &*self.found.lock() {
            if Arc::ptr_eq(&found.directory, directory) {
                points.add_closed(name, &found.log);
            }
        }
        let open = self.all_in(directory);
        let mut starts = Vec::with_capacity(open.len());
        for partition in &open {
            let name = partition.log_name();
            partition.with_store(|store| {
                starts.push((partition, store.log.log_start_offset()));
                points.add_replica(&name, partition.id.topic, store);
            });
        }
        if let Err(error) = directory
            .health
            .timed(|| directory.reserve().cover(|| points.write(&directory.dir, &mut written)))
        {
            directory.trouble(&error);
            return;
        }
        for (partition, log_start_offset) in starts {
            LogStart(partition).checkpointed(log_start_offset);
        }
        self.store_retentions(directory);
        // Looked up under the lock of the notes: a log is no longer hosted when its end is noted.
        let (image, is_hosted) = (self.metadata.image(), |id| self.hosted.load().get(id).is_some());
        directory.dir.forget_ends(|id| image.was_deleted(id.topic) || is_hosted(id));
    }

    /// Lists logs that were just opened in their directories' manifests, which is cheaper than a whole checkpoint.
    pub(super) fn checkpoint_opened(&self, opened: &[Arc<Partition>]) {
        for directory in &self.directories {
            let mut here = opened.iter().filter(|one| Arc::ptr_eq(&one.directory(), directory)).peekable();
            if here.peek().is_none() {
                continue;
            }
            let (mut written, mut points) = (directory.checkpoints.lock(), Checkpoints::default());
            for partition in here {
                let name = partition.log_name();
                partition.with_store(|store| points.add_replica(&name, partition.id.topic, store));
            }
            if let Err(error) =
                directory.reserve().cover(|| points.write_opened(&directory.dir, &mut written))
            {
                directory.trouble(&error);
            }
        }
    }

    /// Now and then: has damaged manifests written again, and removes truncated records that have been kept for long enough, or whose
    /// topic is gone.
    pub(super) fn sweep_directories(&self) {
        let now = self.clock.monotonic();
        if self.swept_at.lock().is_some_and(|at| now < at + SWEEP_INTERVAL) {
            return;
        }
        let Some(wall) = self.metadata.expiry_time(self.clock.now()) else { return };
        *self.swept_at.lock() = Some(now);
        let (oldest, image) = (wall.plus(Millis(-TRUNCATED_RETENTION.0)), self.metadata.image());
        // Restored metadata may be wrong about a deletion, and this broker may have slept through its inventory.
        let is_purged = |topic| image.was_deleted(topic) && image.history().restore().is_none();
        for directory in self.directories.iter().filter(|directory| !directory.dir.has_failed()) {
            directory.dir.scrub_manifest();
            if let Err(error) =
                directory.dir.remove_truncated(|topic, cut_at| cut_at < oldest || is_purged(topic))
            {
                tracing::warn!(error = one_line(&error), "cannot remove truncated records");
            }
        }
    }

    /// Makes sure that the directory's checkpoints don't speak of an earlier partition of this name: a start after a
    /// crash would take its offsets for promises of the new one.
    pub(crate) fn forget_name(
        &self,
        directory: &Arc<Directory>,
        name: &PartitionName,
    ) -> Result<(), anyhow::Error> {
        let may_name = || directory.checkpoints.lock().may_name(name);
        if may_name() {
            self.checkpoint(directory);
        }
        anyhow::ensure!(
            !may_name(),
            "the checkpoints of {} still list the log",
            directory.dir.path().display()
        );
        Ok(())
    }

    /// Syncs what is queued, and ends the flushers' threads.
    pub fn stop_flushers(&self) {
        self.directories.iter().for_each(|directory| directory.flusher.stop());
    }

    /// Ends every log in order: what is in it is synced and indexed, so that the next start reads nothing.
    pub fn close(&self, broker_epoch: semel_model::BrokerEpoch) {
        let dirty: Mutex<BTreeSet<PathBuf>> = Mutex::default();
        let all = self.all();
        let left = Mutex::new(all.iter());
        let close_some = || {
            while let Some(partition) = { left.lock().next() } {
                if let Err(error) = partition.close() {
                    tracing::error!(
                        partition = partition.name(),
                        error = one_line(&error),
                        "cannot close log"
                    );
                    dirty.lock().insert(partition.directory().dir.path().to_owned());
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..CLOSING_THREADS.min(all.len()) {
                // Without another thread it takes longer, no more.
                let _ = std::thread::Builder::new().spawn_scoped(scope, close_some);
            }
            close_some();
        });
        let mut dirty = dirty.into_inner();
        // A clean stop tells the controllers that every log here is whole, also one that is restored later.
        dirty.extend(self.unsynced_trash.lock().iter().map(|(_, directory)| directory.clone()));
        // What was not closed properly before this start and was not opened since is still to be recovered.
        let unrecovered = self.found.lock();
        dirty.extend(
            unrecovered
                .values()
                .filter(|found| found.log.needs_recovery())
                .map(|found| found.directory.dir.path().to_owned()),
        );
        drop(unrecovered);
        for directory in &self.directories {
            self.checkpoint(directory);
            if dirty.contains(directory.dir.path()) || directory.dir.has_failed() {
                continue;
            }
            if let Err(error) = directory.reserve().cover(|| directory.dir.mark_clean(broker_epoch)) {
                tracing::warn!(error = one_line(&error), "cannot write the clean shutdown file");
            }
        }
    }
}
