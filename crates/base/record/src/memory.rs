//! The memory that decoding takes. A process [installs](install) one budget, and every decoder in it draws on that.
//!
//! A large batch's plain bytes are reserved before they are written, and given back with their [`Payload`](crate::Payload). Owned records
//! are copied out of them, so whoever keeps records keeps no batch.

use std::{
    cell::RefCell,
    fmt,
    sync::{Arc, OnceLock},
};

/// A batch may decompress to so many bytes without the budget.
pub const UNRESERVED_BYTES: usize = 4 << 20;
/// What a header takes once it is owned, and again as part of a message. An empty one is two bytes in its batch.
pub const HEADER_BYTES: usize = 128;
/// Without a budget: any record of a batch within the default limits, unless it has millions of headers.
const RECORD_BYTES_MAX: usize = 256 << 20;

static BUDGET: OnceLock<&'static dyn DecodeBudget> = OnceLock::new();

thread_local! {
    /// Shared with each reservation that this thread has made.
    static MADE_HERE: RefCell<Arc<()>> = RefCell::default();
}

/// The memory of all decoders in a process.
pub trait DecodeBudget: Sync {
    /// Takes `bytes`: when they are free if it `may_wait`, and otherwise at once.
    fn reserve(&self, bytes: usize, may_wait: bool) -> Box<dyn Reserved>;

    /// The most that one owned record may take beyond the bytes that were read.
    fn record_bytes_max(&self) -> usize;
}

/// An amount that is held until this is dropped.
pub trait Reserved: fmt::Debug + Send + Sync {
    /// Gives back all but `bytes`.
    fn shrink_to(&mut self, bytes: usize);
}

#[derive(Debug)]
pub(crate) struct Reservation {
    pub(crate) reserved: Box<dyn Reserved>,
    _made_here: Arc<()>,
}

/// Only the first call counts.
pub fn install(budget: &'static dyn DecodeBudget) {
    BUDGET.get_or_init(|| budget);
}

/// For a caller that keeps a payload, and takes it away from this thread.
pub fn leave_thread() {
    MADE_HERE.take();
}

/// A thread that compares two batches would wait for itself, so only its first reservation waits.
pub(crate) fn reserve(bytes: usize) -> Option<Reservation> {
    let (budget, made_here) = (BUDGET.get()?, MADE_HERE.with_borrow(Arc::clone));
    Some(Reservation {
        reserved: budget.reserve(bytes, Arc::strong_count(&made_here) == 2),
        _made_here: made_here,
    })
}

pub(crate) fn record_bytes_max() -> usize {
    BUDGET.get().map_or(RECORD_BYTES_MAX, |budget| budget.record_bytes_max())
}
