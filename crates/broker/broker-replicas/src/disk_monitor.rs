//! How long the operations of one log directory's disk take, readable while it hangs.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A disk operation that takes this long is slow.
pub const SLOW_OPERATION: Duration = Duration::from_secs(2);
/// How long a slow operation or a refused write is reported after it ended.
const REMEMBERED: Duration = Duration::from_secs(10);

/// Times the operations of a disk. Its lock is never held while the disk is used.
#[derive(Default)]
pub struct DiskMonitor(Mutex<Operations>);

#[derive(Default)]
struct Operations {
    /// When each began that has not returned.
    pending: Vec<Instant>,
    /// The end and the duration of the last slow one.
    slowest: Option<(Instant, Duration)>,
    /// When a write last found the disk full.
    refused_at: Option<Instant>,
}

/// A disk's recent operations.
pub struct DiskStatus {
    /// Whether a write has lately found it full.
    pub refused_a_write: bool,
    /// The age of the oldest operation that has not returned.
    pub pending: Duration,
    /// The duration of the last slow one, if that is recent.
    pub slowest: Duration,
}

impl DiskMonitor {
    /// Runs an operation that waits for the disk.
    pub fn timed<T>(&self, operation: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        self.0.lock().pending.push(began);
        let _ends = Pending { monitor: self, began };
        operation()
    }

    /// A write found the disk full.
    pub(crate) fn refused_write(&self) {
        self.0.lock().refused_at = Some(Instant::now());
    }

    /// A disk that was full has room again.
    pub(crate) fn has_room(&self) {
        self.0.lock().refused_at = None;
    }

    /// As of now.
    pub fn status(&self) -> DiskStatus {
        let (operations, now) = (self.0.lock(), Instant::now());
        let is_recent = |at: Instant| now < at + REMEMBERED;
        DiskStatus {
            refused_a_write: operations.refused_at.is_some_and(is_recent),
            pending: operations.pending.iter().min().map_or(Duration::ZERO, |began| now - *began),
            slowest: operations
                .slowest
                .filter(|(end, _)| is_recent(*end))
                .map_or(Duration::ZERO, |(_, took)| took),
        }
    }
}

struct Pending<'a> {
    monitor: &'a DiskMonitor,
    began: Instant,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let (now, mut operations) = (Instant::now(), self.monitor.0.lock());
        if let Some(at) = operations.pending.iter().position(|began| *began == self.began) {
            operations.pending.swap_remove(at);
        }
        let took = now - self.began;
        if took >= SLOW_OPERATION {
            operations.slowest = Some((now, took));
        }
    }
}
