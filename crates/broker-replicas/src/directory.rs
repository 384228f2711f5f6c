//! One log directory in use: its lock and checkpoints, its flusher, and what happens when its disk refuses.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use parking_lot::{Condvar, Mutex};
use semel_env::{RealDisk, Space};
use semel_log::{LogDir, Reach, StorageError};
use semel_model::causes::one_line;
use semel_store::Checkpoints;

use crate::{disk_monitor::DiskMonitor, flusher::Flusher};

/// While syncs take so long, a write to the page cache may wait for the file system's own journal.
const SLOW_SYNC: std::time::Duration = std::time::Duration::from_millis(500);

/// A log directory that is in use.
pub struct Directory {
    /// Its files and its lock.
    pub dir: LogDir<RealDisk>,
    pub(crate) flusher: Flusher,
    /// Wakes the broker's housekeeping thread.
    pub(crate) attention: Arc<Attention>,
    /// What the checkpoint files say. The lock is held while they are collected and written: two writers at once would
    /// tear them, and the later one might say the older thing.
    pub(crate) checkpoints: Mutex<Checkpoints>,
    /// Whether the last write found the disk full: told once when it begins and once when it ends.
    full: AtomicBool,
    /// Whether a sync has lately taken [`SLOW_SYNC`].
    slow: AtomicBool,
    /// As last logged.
    stalled: AtomicBool,
    /// As last measured, for those that must not wait for its disk; `None` if that did not say.
    pub(crate) space: Mutex<Option<Space>>,
    /// How long its disk takes.
    pub health: Arc<DiskMonitor>,
    /// Wakes its own housekeeping thread.
    pub(crate) upkeep: Attention,
}

impl Directory {
    pub(crate) fn new(
        dir: LogDir<RealDisk>,
        flusher: Flusher,
        health: Arc<DiskMonitor>,
        attention: Arc<Attention>,
        found: Checkpoints,
    ) -> Self {
        Self {
            space: Mutex::new(dir.space().ok()),
            dir,
            flusher,
            attention,
            checkpoints: Mutex::new(found),
            full: AtomicBool::new(false),
            slow: AtomicBool::new(false),
            stalled: AtomicBool::new(false),
            health,
            upkeep: Attention::default(),
        }
    }

    /// The disk refused. What that spoils is told by the error's reach: a full disk refuses appends until there is
    /// room again, a drive that fails takes the directory's partitions offline, and a lack of descriptors or memory
    /// nothing but the operation. May be called under a partition's lock.
    pub(crate) fn trouble(&self, error: &StorageError) {
        let path = self.dir.path().display();
        match error.reach() {
            Reach::Directory => self.fail(error),
            Reach::DiskFull => {
                self.health.refused_write();
                // The health monitor logs the error: a disk that is nearly full refuses only the larger writes, again and again.
                if !self.full.swap(true, Ordering::Relaxed) {
                    tracing::warn!(directory = %path, error = one_line(error), "disk is full, appends are refused");
                }
            }
            Reach::Operation => {
                tracing::warn!(directory = %path, error = one_line(error), "short of resources")
            }
            Reach::Log => {
                tracing::error!(directory = %path, error = one_line(error), "a log's file is damaged")
            }
        }
        // A log that failed on the way is opened again, or goes offline with its directory.
        self.attention.call(Call::Heal);
    }

    /// A sync failed, or something as bad: nothing in the directory can be trusted to become durable any more,
    /// whatever the error says, since the system reports a lost page once.
    pub(crate) fn fail(&self, error: &StorageError) {
        self.dir.fail(error);
        // Not here: the caller may hold the lock of one of the partitions.
        self.attention.call(Call::Heal);
    }

    /// Whether a sync that appends wait for has lasted `timeout`, now or lately. Logs when that begins and ends.
    pub(crate) fn is_stalled(&self, timeout: std::time::Duration) -> bool {
        let is_stalled = self.flusher.longest_wait() >= timeout;
        if self.stalled.swap(is_stalled, Ordering::Relaxed) != is_stalled {
            let directory = self.dir.path().display();
            if is_stalled {
                tracing::warn!(%directory, ?timeout, "disk has stalled, its replicas step aside where enough others are in sync");
            } else {
                tracing::info!(%directory, "disk keeps up again, its replicas return");
            }
        }
        is_stalled
    }

    /// Notes whether the disk is slow; for a thread that never waits for it.
    pub(crate) fn note_speed(&self) {
        self.slow.store(self.flusher.longest_wait() >= SLOW_SYNC, Ordering::Relaxed);
    }

    /// Runs a write to the page cache, as a blocking call if the disk is slow.
    pub(crate) fn writing<T>(&self, write: impl FnOnce() -> T) -> T {
        if self.slow.load(Ordering::Relaxed) { crate::wakeups::blocking(write) } else { write() }
    }

    /// Whether the last write found the disk full.
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// A write went through again.
    pub(crate) fn fine(&self) {
        if self.full.load(Ordering::Relaxed) && self.full.swap(false, Ordering::Relaxed) {
            tracing::info!(directory = %self.dir.path().display(), "disk has free space again");
        }
    }

    /// Something that is only in the checkpoints changed.
    pub(crate) fn checkpoint_soon(&self) {
        self.upkeep.call(Call::Checkpoint);
    }
}

/// Why housekeeping is called before its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    /// A log or a directory has failed.
    Heal,
    Checkpoint,
    /// For the cleaner: a replica is to move.
    Relocate,
    Stop,
}

/// What housekeeping was called for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Calls {
    pub(crate) heal: bool,
    pub(crate) checkpoint: bool,
    relocate: bool,
    pub(crate) stop: bool,
}

/// Wakes the housekeeping thread. Calls while it works are kept.
#[derive(Default)]
pub(crate) struct Attention {
    calls: Mutex<Calls>,
    called: Condvar,
}

impl Attention {
    pub(crate) fn call(&self, call: Call) {
        let mut calls = self.calls.lock();
        match call {
            Call::Heal => calls.heal = true,
            Call::Checkpoint => calls.checkpoint = true,
            Call::Relocate => calls.relocate = true,
            Call::Stop => calls.stop = true,
        }
        drop(calls);
        self.called.notify_one();
    }

    /// What came in, waiting for it at most `within`.
    pub(crate) fn wait(&self, within: std::time::Duration) -> Calls {
        let mut calls = self.calls.lock();
        if *calls == Calls::default() {
            self.called.wait_for(&mut calls, within);
        }
        std::mem::take(&mut calls)
    }
}
