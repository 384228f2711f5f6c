//! A queue of partitions that wait for the disk.
//!
//! A partition stands in it once, however many appends wait for it. While it is synced, appends go on, and the same thread queues it
//! again when it is done. So under load one sync serves everything that arrived during the one before, and no thread waits for another.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Weak,
        atomic::{AtomicU8, Ordering},
    },
};

use parking_lot::{Condvar, Mutex};

/// Where a partition stands with one queue.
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

/// The partitions that wait, oldest first.
pub(crate) struct SyncQueue<P: ?Sized> {
    turn_of: fn(&P) -> &Turn,
    state: Mutex<State<P>>,
    filled: Arc<Condvar>,
}

struct State<P: ?Sized> {
    partitions: VecDeque<Weak<P>>,
    is_stopped: bool,
}

impl<P: ?Sized> SyncQueue<P> {
    /// `turn_of` finds a partition's place in this queue.
    pub(crate) fn new(turn_of: fn(&P) -> &Turn) -> Self {
        Self {
            turn_of,
            state: Mutex::new(State { partitions: VecDeque::new(), is_stopped: false }),
            filled: Arc::default(),
        }
    }

    pub(crate) fn push(&self, partition: &Arc<P>) {
        if (self.turn_of)(partition).ask() {
            self.state.lock().partitions.push_back(Arc::downgrade(partition));
            self.filled.notify_one();
        }
    }

    /// As [`push`](Self::push), for a queue that one thread empties as a whole: its wake-up may be deferred.
    pub(crate) fn push_deferred(&self, partition: &Arc<P>) {
        if (self.turn_of)(partition).ask() {
            self.state.lock().partitions.push_back(Arc::downgrade(partition));
        }
        // Also if it stood there: whoever put it there may still defer that.
        crate::wakeups::wake_thread(&self.filled);
    }

    /// The next one, for which [`done`](Self::done) must be called. `None` if there is none and the caller does not wait, or the
    /// queue is stopped.
    pub(crate) fn pop(&self, waits: bool) -> Option<Arc<P>> {
        let mut state = self.state.lock();
        loop {
            match state.partitions.pop_front().map(|partition| partition.upgrade()) {
                Some(Some(partition)) => {
                    (self.turn_of)(&partition).begin();
                    return Some(partition);
                }
                Some(None) => {}
                None if waits && !state.is_stopped => self.filled.wait(&mut state),
                None => return None,
            }
        }
    }

    /// Wakes nobody: the caller looks into the queue next.
    pub(crate) fn done(&self, partition: &Arc<P>) {
        if (self.turn_of)(partition).end() {
            self.state.lock().partitions.push_back(Arc::downgrade(partition));
        }
    }

    /// Nobody waits for more from now on.
    pub(crate) fn stop(&self) {
        self.state.lock().is_stopped = true;
        self.filled.notify_all();
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.state.lock().is_stopped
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
