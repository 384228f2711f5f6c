//! Calls that wait for a disk, on threads that have other work.

use std::sync::OnceLock;

/// Runs a call once, on the calling thread, after it has passed that thread's other work on.
pub type HandOver = fn(&mut dyn FnMut());

static HAND_OVER: OnceLock<HandOver> = OnceLock::new();

/// Sets how [`blocking`] frees a thread of this process's runtime. Only the first call counts.
pub fn set_hand_over(hand_over: HandOver) {
    HAND_OVER.get_or_init(|| hand_over);
}

/// Runs a call that may wait for a disk. On a network thread, another thread serves its connections meanwhile.
///
/// That costs a thread's wake-up, so it is for what is rare or known to wait. Panics if the [`HandOver`] does not run it once.
pub fn blocking<T>(call: impl FnOnce() -> T) -> T {
    let Some(hand_over) = HAND_OVER.get() else { return call() };
    let (mut call, mut result) = (Some(call), None);
    hand_over(&mut || result = call.take().map(|call| call()));
    result.unwrap_or_else(|| unreachable!("a hand-over runs its call once"))
}
