//! Loads for clusters that break: clients that go on whatever happens and remember what they were told, for the checkers in
//! [`history`](crate::history).

pub mod append;
pub mod set;
pub mod spread;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::clock;

/// How long a client goes on with what it had begun once it was told to stop. Whatever was broken has healed by then, so a
/// request that still gets no answer is a fault.
const PATIENCE: Duration = Duration::from_secs(60);

/// What a load's clients share.
#[derive(Debug, Clone, Default)]
struct Signals {
    stop: Arc<AtomicBool>,
    stopped_at: Arc<Mutex<Option<Instant>>>,
    done: Arc<AtomicU64>,
}

impl Signals {
    fn stop(&self) {
        *self.stopped_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(clock::now());
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Whether to begin something new.
    fn goes_on(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    /// Whether to go on with what has begun.
    fn is_patient(&self) -> bool {
        let stopped = *self.stopped_at.lock().unwrap_or_else(PoisonError::into_inner);
        stopped.is_none_or(|since| since.elapsed() < PATIENCE)
    }

    fn count(&self) {
        self.done.fetch_add(1, Ordering::Relaxed);
    }

    fn counted(&self) -> u64 {
        self.done.load(Ordering::Relaxed)
    }
}
