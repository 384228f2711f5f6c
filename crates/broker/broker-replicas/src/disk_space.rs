//! Whether a log directory's disk is full, and the reserve for the writes that end that.
//!
//! While it is full, producers' appends are refused before they reach the disk, so that they can't take what the reserve gives up.

use std::{
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use semel_env::{Reserve, Space};

/// For the checkpoints, the coordinators' appends and a seal of idempotency keys.
const RESERVE_BYTES: u64 = 8 << 20;
/// For the files that a replica writes when it is opened, rolled or closed.
const RESERVE_BYTES_PER_REPLICA: u64 = 32 << 10;
/// With less free space the disk is tested.
const LOW_BYTES: u64 = 1 << 20;
/// A disk that is tested counts as full unless this fits beside the reserve: two batches of the default maximum.
const NEEDED_BYTES: u64 = 2 << 20;

pub(crate) struct DiskSpace {
    dir: PathBuf,
    pub(crate) reserve: Reserve,
    /// As of the last [`check`](Self::check).
    is_full: AtomicBool,
    /// The size of the largest write that was refused since the disk last had space; 0 if there was none.
    refused_bytes: AtomicU64,
}

impl DiskSpace {
    pub(crate) fn of(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            reserve: Reserve::of(dir),
            is_full: AtomicBool::new(false),
            refused_bytes: AtomicU64::new(0),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    /// Already from the first draw on the reserve, before a check has confirmed it.
    pub(crate) fn refuses_appends(&self) -> bool {
        self.is_full() || self.reserve.is_short()
    }

    /// Notes a write that found no space. The next check decides what follows: a compaction may have needed far more than appends do.
    pub(crate) fn refused(&self, bytes: u64) {
        self.refused_bytes.fetch_max(bytes.max(1), Relaxed);
    }

    /// Refills the reserve, and finds out whether the disk is full. Returns whether that has changed. Waits for the disk.
    pub(crate) fn check(&self, replicas: usize, space: Option<Space>) -> bool {
        let directory = self.dir.display();
        if let Err(error) = self.reserve.refill(RESERVE_BYTES + RESERVE_BYTES_PER_REPLICA * replicas as u64) {
            tracing::debug!(%directory, %error, "cannot refill the reserve");
        }
        let refused = self.refused_bytes.swap(0, Relaxed);
        let is_suspect = self.is_full() || refused > 0 || space.is_some_and(|space| space.free < LOW_BYTES);
        let is_full =
            self.reserve.is_short() || (is_suspect && !self.reserve.has_space_for(NEEDED_BYTES.max(refused)));
        if is_full {
            self.refused_bytes.fetch_max(refused, Relaxed);
        }
        let has_changed = self.is_full.swap(is_full, Relaxed) != is_full;
        match (has_changed, is_full) {
            // The health monitor logs the error.
            (true, true) => tracing::warn!(
                %directory, "disk is full, appends are refused and its replicas leave the ISR where enough other replicas are in sync"
            ),
            (true, false) => tracing::info!(%directory, "disk has free space again"),
            (false, _) => {}
        }
        has_changed
    }
}
