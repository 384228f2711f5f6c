//! Group commit: a few threads for each log directory, and one queue of partitions that wait for a sync.
//!
//! A partition stands in the queue once, however many appends wait for it. While it is synced, appends go on, and the
//! same thread queues it again when it is done. So under load one sync serves everything that arrived during the one
//! before, and no thread waits for another. More than one thread, because a file system merges the syncs that several
//! files ask for at once.

use std::{
    collections::VecDeque,
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicU8, Ordering},
    },
    thread::JoinHandle,
};

use parking_lot::{Condvar, Mutex};
use semel_service::metrics::Histogram;

/// A log that a flusher syncs.
pub(crate) trait Flush: Send + Sync + 'static {
    /// Its place in the flusher's queue.
    fn turn(&self) -> &Turn;

    /// Syncs what was appended; whether that worked.
    fn sync(&self) -> bool;
}

/// Threads for each directory.
const THREADS: usize = 4;
/// A thread only syncs: it needs little stack.
const STACK_BYTES: usize = 128 << 10;

/// Where a partition stands with its directory's flusher.
#[derive(Default)]
pub(crate) struct Turn(AtomicU8);

impl Turn {
    const IDLE: u8 = 0;
    const QUEUED: u8 = 1;
    const SYNCING: u8 = 2;
    /// Being synced, while more arrived that the sync may not cover.
    const SYNCING_AND_ASKED: u8 = 3;

    /// Something waits to be synced. True: the caller must put the partition into the queue.
    fn ask(&self) -> bool {
        let asked = self.0.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |turn| match turn {
            Self::IDLE => Some(Self::QUEUED),
            Self::SYNCING => Some(Self::SYNCING_AND_ASKED),
            _ => None,
        });
        asked == Ok(Self::IDLE)
    }

    /// It left the queue. To be called before it is decided what is synced: whatever comes later asks again.
    fn begin(&self) {
        self.0.store(Self::SYNCING, Ordering::SeqCst);
    }

    /// The sync is over. True: the caller must put the partition into the queue again.
    fn end(&self) -> bool {
        let idle = self.0.compare_exchange(Self::SYNCING, Self::IDLE, Ordering::SeqCst, Ordering::SeqCst);
        if idle.is_err() {
            self.0.store(Self::QUEUED, Ordering::SeqCst);
        }
        idle.is_err()
    }
}

/// The queue of one directory, and the threads that empty it.
pub(crate) struct Flusher {
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

struct Shared {
    queue: Mutex<Queue>,
    filled: Condvar,
}

#[derive(Default)]
struct Queue {
    partitions: VecDeque<Weak<dyn Flush>>,
    stopped: bool,
}

impl Flusher {
    /// Starts the threads of the `number`th directory.
    pub(crate) fn start(number: usize, seconds: &Histogram) -> io::Result<Self> {
        let shared = Arc::new(Shared { queue: Mutex::default(), filled: Condvar::new() });
        let threads = (0..THREADS)
            .map(|thread| {
                let (shared, seconds) = (shared.clone(), seconds.clone());
                std::thread::Builder::new()
                    .name(format!("flush-{number}-{thread}"))
                    .stack_size(STACK_BYTES)
                    .spawn(move || shared.run(&seconds))
            })
            .collect::<io::Result<_>>()?;
        Ok(Self { shared, threads: Mutex::new(threads) })
    }

    /// Has a partition synced, after what is queued before it.
    pub(crate) fn enqueue<P: Flush>(&self, partition: &Arc<P>) {
        if partition.turn().ask() {
            self.shared.queue.lock().partitions.push_back(Arc::<P>::downgrade(partition));
            self.shared.filled.notify_one();
        }
    }

    /// Syncs what is queued, then ends the threads.
    pub(crate) fn stop(&self) {
        self.shared.queue.lock().stopped = true;
        self.shared.filled.notify_all();
        for thread in std::mem::take(&mut *self.threads.lock()) {
            if thread.join().is_err() {
                tracing::error!("a flusher thread had panicked");
            }
        }
    }
}

impl Shared {
    fn run(&self, seconds: &Histogram) {
        loop {
            let partition = {
                let mut queue = self.queue.lock();
                loop {
                    if let Some(partition) = queue.partitions.pop_front() {
                        break partition;
                    }
                    if queue.stopped {
                        return;
                    }
                    self.filled.wait(&mut queue);
                }
            };
            let Some(partition) = partition.upgrade() else { continue };
            partition.turn().begin();
            let timer = seconds.start_timer();
            if partition.sync() {
                timer.observe_duration();
            } else {
                timer.stop_and_discard();
            }
            if partition.turn().end() {
                // This thread looks into the queue next: nobody has to be woken.
                self.queue.lock().partitions.push_back(Arc::downgrade(&partition));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_queued_once_and_never_forgotten() {
        let turn = Turn::default();
        assert!(turn.ask());
        assert!(!turn.ask(), "it stands in the queue");
        turn.begin();
        assert!(!turn.end(), "nothing came in between");
        assert!(turn.ask());
        turn.begin();
        assert!(!turn.ask() && !turn.ask(), "whoever syncs it sees to it");
        assert!(turn.end());
        assert!(!turn.ask(), "it stands in the queue again");
        turn.begin();
        assert!(!turn.end());
    }
}
