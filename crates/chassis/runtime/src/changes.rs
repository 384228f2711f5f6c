//! Tells a reader of many partitions which of them have changed.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::sync::Notify;

/// One flag per partition, side by side, so that a reader can skip unchanged partitions without touching them.
#[derive(Debug)]
pub struct ChangeSet {
    unchanged: Box<[AtomicBool]>,
    notify: Arc<Notify>,
}

impl ChangeSet {
    /// All slots start as changed.
    #[must_use]
    pub fn new(slots: usize) -> Self {
        Self { unchanged: (0..slots).map(|_| AtomicBool::new(false)).collect(), notify: Arc::default() }
    }

    /// Whether the partition has changed since its slot was reset.
    #[inline]
    #[must_use]
    pub fn has_changed(&self, slot: usize) -> bool {
        !self.unchanged[slot].load(Ordering::SeqCst)
    }

    /// Resets a slot before its partition is read. Returns whether it had changed.
    pub fn reset(&self, slot: usize) -> bool {
        !self.unchanged[slot].swap(true, Ordering::SeqCst)
    }

    /// Records a change. The caller then wakes the [reader](Self::reader).
    pub fn mark(&self, slot: usize) {
        self.unchanged[slot].store(false, Ordering::SeqCst);
    }

    /// What the reader waits on.
    #[must_use]
    pub const fn reader(&self) -> &Arc<Notify> {
        &self.notify
    }
}
