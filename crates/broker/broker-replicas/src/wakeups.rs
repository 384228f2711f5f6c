//! Wake-ups that wait for the end of a request or a commit.
//!
//! Whoever is woken for the first of many partitions acts on that one alone: the journal would sync twice for a request, a follower
//! would report a commit in several messages, and a consumer would fetch it in several requests.

use std::{cell::RefCell, marker::PhantomData, sync::Arc};

use parking_lot::Condvar;
use semel_partition::acks::WaitError;
use tokio::sync::{Notify, oneshot};

/// How many of the latest wake-ups are looked at to leave out a repetition.
const RECENT: usize = 4;

type Ack = oneshot::Sender<Result<(), WaitError>>;

#[derive(Default)]
struct Held {
    /// Guards that live on this thread.
    guards: usize,
    threads: Vec<Arc<Condvar>>,
    acks: Vec<Ack>,
    tasks: Vec<Arc<Notify>>,
}

thread_local! {
    static HELD: RefCell<Held> = RefCell::default();
}

/// While it lives, what this thread's appends and commits would wake is woken at its end. Not `Send`, so never held across an await.
#[must_use]
pub struct DeferredWakeups(PhantomData<*const ()>);

impl DeferredWakeups {
    /// Defers from now on.
    pub fn begin() -> Self {
        HELD.with_borrow_mut(|held| held.guards += 1);
        Self(PhantomData)
    }
}

impl Drop for DeferredWakeups {
    fn drop(&mut self) {
        HELD.with_borrow_mut(|held| held.guards -= 1);
        release();
    }
}

/// Wakes what was deferred until now; before this thread waits for a disk.
fn release() {
    // One at a time and out of the cell, as a waker may run anything; the lists keep their memory.
    while let Some(thread) = HELD.with_borrow_mut(|held| held.threads.pop()) {
        thread.notify_one();
    }
    // From the last: a request waits for its partitions in turn, and so is woken once.
    while let Some(ack) = HELD.with_borrow_mut(|held| held.acks.pop()) {
        // A producer that gave up has dropped its end.
        let _ = ack.send(Ok(()));
    }
    while let Some(task) = HELD.with_borrow_mut(|held| held.tasks.pop()) {
        task.notify_one();
    }
}

/// Runs a call that may wait for a disk.
pub(crate) fn blocking<T>(call: impl FnOnce() -> T) -> T {
    release();
    semel_env::blocking(call)
}

/// Whether it was deferred.
fn defer<T>(list: fn(&mut Held) -> &mut Vec<Arc<T>>, sleeper: &Arc<T>) -> bool {
    HELD.with_borrow_mut(|held| {
        let (defers, list) = (held.guards > 0, list(held));
        if defers && !list.iter().rev().take(RECENT).any(|known| Arc::ptr_eq(known, sleeper)) {
            list.push(sleeper.clone());
        }
        defers
    })
}

pub(crate) fn wake_thread(thread: &Arc<Condvar>) {
    if !defer(|held| &mut held.threads, thread) {
        thread.notify_one();
    }
}

pub(crate) fn wake_task(task: &Arc<Notify>) {
    if !defer(|held| &mut held.tasks, task) {
        task.notify_one();
    }
}

pub(crate) fn acknowledge(ack: Ack) {
    if HELD.with_borrow(|held| held.guards > 0) {
        HELD.with_borrow_mut(|held| held.acks.push(ack));
    } else {
        // A producer that gave up has dropped its end.
        let _ = ack.send(Ok(()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledgement_waits_for_the_guard_or_a_release() {
        let acknowledged = || {
            let (ack, heard) = oneshot::channel();
            acknowledge(ack);
            heard
        };
        assert!(acknowledged().try_recv().is_ok());
        let guard = DeferredWakeups::begin();
        let mut first = acknowledged();
        assert!(first.try_recv().is_err());
        release();
        let mut second = acknowledged();
        assert!(first.try_recv().is_ok() && second.try_recv().is_err());
        drop(guard);
        assert!(second.try_recv().is_ok() && acknowledged().try_recv().is_ok());
    }
}
