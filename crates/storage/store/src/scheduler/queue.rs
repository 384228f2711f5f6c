//! A queue of logs that wait for the disk.
//!
//! A log is in it once, however many appends wait. If more arrive while it is served, it is queued again afterwards. Under load, one sync
//! therefore covers everything that arrived during the previous one.

use std::collections::{BTreeMap, VecDeque};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    Queued,
    Running,
    /// Running, and requested again for appends that it may not cover.
    Repeated,
}

#[derive(Debug)]
pub(super) struct Queue<K> {
    order: VecDeque<K>,
    turns: BTreeMap<K, Turn>,
}

impl<K: Ord + Clone> Queue<K> {
    pub(super) const fn new() -> Self {
        Self { order: VecDeque::new(), turns: BTreeMap::new() }
    }

    /// Returns whether the queue has grown.
    pub(super) fn push(&mut self, log: &K) -> bool {
        match self.turns.get_mut(log) {
            Some(Turn::Queued) => {}
            Some(turn) => *turn = Turn::Repeated,
            None => {
                self.turns.insert(log.clone(), Turn::Queued);
                self.order.push_back(log.clone());
                return true;
            }
        }
        false
    }

    pub(super) fn pop(&mut self) -> Option<K> {
        let log = self.order.pop_front()?;
        *self.turns.get_mut(&log)? = Turn::Running;
        Some(log)
    }

    /// Undoes the latest [`pop`](Self::pop) that is not undone yet.
    pub(super) fn put_back(&mut self, log: K) {
        self.turns.insert(log.clone(), Turn::Queued);
        self.order.push_front(log);
    }

    pub(super) fn done(&mut self, log: &K) {
        if self.turns.remove(log) == Some(Turn::Repeated) {
            self.push(log);
        }
    }

    pub(super) fn is_waiting(&self, log: &K) -> bool {
        self.turns.get(log) == Some(&Turn::Queued)
    }

    pub(super) fn waiting(&self) -> usize {
        self.order.len()
    }

    pub(super) fn running(&self) -> usize {
        self.turns.len() - self.order.len()
    }
}
