//! One log directory in use: its lock and checkpoints, its flusher, and what happens when its disk refuses.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use parking_lot::{Condvar, Mutex};
use semel_env::{RealDisk, Reserve, Space};
use semel_kafka_wire::ErrorCode;
use semel_log::{LogDir, Reach, StorageError};
use semel_model::causes::one_line;
use semel_store::Checkpoints;

use crate::{disk_monitor::DiskMonitor, disk_space::DiskSpace, failure::Failure, flusher::Flusher};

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
    disk_space: DiskSpace,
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
        let directory = Self {
            space: Mutex::new(dir.space().ok()),
            disk_space: DiskSpace::of(dir.path()),
            dir,
            flusher,
            attention,
            checkpoints: Mutex::new(found),
            slow: AtomicBool::new(false),
            stalled: AtomicBool::new(false),
            health,
            upkeep: Attention::default(),
        };
        directory.check_space();
        directory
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
                self.disk_space.refused(0);
                if !self.is_full() {
                    tracing::warn!(directory = %path, error = one_line(error), "a write failed because the disk is full");
                    self.upkeep.call(Call::CheckSpace);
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
    fn is_stalled(&self, timeout: std::time::Duration) -> bool {
        let is_stalled = self.flusher.longest_wait() >= timeout;
        if self.stalled.swap(is_stalled, Ordering::Relaxed) != is_stalled {
            let directory = self.dir.path().display();
            if is_stalled {
                tracing::warn!(%directory, ?timeout, "disk has stalled, its replicas leave the ISR where enough other replicas are in sync");
            } else {
                tracing::info!(%directory, "disk is no longer stalled, its replicas rejoin the ISR");
            }
        }
        is_stalled
    }

    /// Notes whether the disk is slow; for a thread that never waits for it.
    pub(crate) fn note_speed(&self) {
        self.slow.store(self.flusher.longest_wait() >= SLOW_SYNC, Ordering::Relaxed);
    }

    /// Runs a write to the page cache, as a blocking call if the disk is slow.
    fn writing<T>(&self, write: impl FnOnce() -> T) -> T {
        if self.slow.load(Ordering::Relaxed) { crate::wakeups::blocking(write) } else { write() }
    }

    /// Whether its disk was full when that was last checked, which is done every second and after a refused write.
    pub fn is_full(&self) -> bool {
        self.disk_space.is_full()
    }

    /// See [`DiskSpace::check`].
    pub(crate) fn check_space(&self) -> bool {
        let space = *self.space.lock();
        let has_changed = self.disk_space.check(self.dir.partition_count(), space);
        if has_changed && !self.is_full() {
            self.health.has_room();
        }
        has_changed
    }

    /// For the writes without which no space can be freed, or nothing can be read.
    pub fn reserve(&self) -> &Reserve {
        &self.disk_space.reserve
    }

    /// Before producers' records are appended. Errors: KAFKA_STORAGE_ERROR if the disk is full.
    pub(crate) fn admit_append(&self) -> Result<(), Failure> {
        if self.disk_space.refuses_appends() {
            let why = format!("no space left in log directory {}", self.dir.path().display());
            return Err(Failure::new(ErrorCode::KafkaStorageError, why));
        }
        Ok(())
    }

    /// Runs an append. That of a coordinator may use the reserve: without it no group could read, and no transaction could end
    /// that holds retention back.
    pub(crate) fn appending<T>(&self, is_coordinated: bool, append: impl FnOnce() -> T) -> T {
        self.writing(|| if is_coordinated { self.reserve().cover_with_half(append) } else { append() })
    }

    /// Notes the size of an append that has failed: the disk is full until that fits.
    pub(crate) fn append_failed(&self, error: &StorageError, bytes: usize) {
        if error.is_disk_full() {
            self.disk_space.refused(bytes as u64);
        }
    }

    /// Whether its replicas step aside where they can be spared: its disk is full, has lately had no space for a write, or has
    /// [stalled](Self::is_stalled).
    pub(crate) fn holds_writes_up(&self, stall_timeout: std::time::Duration) -> bool {
        self.is_stalled(stall_timeout) || self.is_full() || self.health.status().refused_a_write
    }

    /// Its disk's space, as it was a moment ago.
    pub fn known_space(&self) -> Option<semel_env::Space> {
        *self.space.lock()
    }

    /// Has retention run before its time.
    pub fn enforce_retention_soon(&self) {
        self.upkeep.call(Call::Retention);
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
    /// A write found no space.
    CheckSpace,
    /// The journal fills faster than it is looked at.
    TendJournal,
    /// A hold was given up.
    Retention,
    /// For the cleaner: a replica is to move.
    Relocate,
    Stop,
}

/// What housekeeping was called for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Calls {
    pub(crate) heal: bool,
    pub(crate) checkpoint: bool,
    pub(crate) check_space: bool,
    pub(crate) retention: bool,
    relocate: bool,
    tend_journal: bool,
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
            Call::CheckSpace => calls.check_space = true,
            Call::Retention => calls.retention = true,
            Call::Relocate => calls.relocate = true,
            Call::TendJournal => calls.tend_journal = true,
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
