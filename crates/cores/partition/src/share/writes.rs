//! The writes of a queue's progress to its group's coordinator: one at a time, each under the next state epoch.

use crate::share::{Progress, Queue};

/// The state epoch of a queue's last write, and the write that is under way.
#[derive(Clone, Copy, Debug)]
pub struct Writes {
    state_epoch: i32,
    /// The queue's version that is on its way.
    pending: Option<u64>,
}

impl Writes {
    /// Of a queue whose progress was loaded with this state epoch.
    #[must_use]
    pub const fn after(state_epoch: i32) -> Self {
        Self { state_epoch, pending: None }
    }

    /// Begins a write, if the queue has changed and none is under way: its state epoch and its content.
    pub fn begin(&mut self, queue: &Queue) -> Option<(i32, Progress)> {
        let (version, progress) = self.pending.is_none().then(|| queue.unstored())??;
        *self = Self { state_epoch: self.state_epoch.wrapping_add(1), pending: Some(version) };
        Some((self.state_epoch, progress))
    }

    /// The coordinator has stored the write; the queue's version up to which acknowledgements are answered now.
    pub fn stored(&mut self, queue: &mut Queue) -> Option<u64> {
        self.pending.take().inspect(|version| queue.stored(*version))
    }
}
