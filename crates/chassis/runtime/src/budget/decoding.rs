//! The budget of a server's decompressed batches. Decoders are synchronous, so they wait on their threads.

use std::sync::LazyLock;

use semel_record::memory::{DecodeBudget, Reserved};

use super::{Budget, Permit, Principal, Share, block_on, memory};

/// Each kind of decoder has a few turns for each user, so one queue for all is fair enough.
static DECODING: LazyLock<Decoding> =
    LazyLock::new(|| Decoding(Budget::of_memory(memory::DECOMPRESSED, 1 << 30).of(Principal::Node)));

struct Decoding(Share);

/// Makes every decoder in this process use the budget.
pub fn install() {
    semel_record::memory::install(&*DECODING);
}

/// Whether a decoder waits, so that a batch should not be kept for later.
#[must_use]
pub fn is_contended() -> bool {
    DECODING.0.has_waiters()
}

/// The most that a record may take when it is decoded.
#[must_use]
pub fn record_bytes_max() -> usize {
    // At least what a topic accepts by default.
    (*memory::BYTES / 16).max(25 << 20)
}

impl DecodeBudget for Decoding {
    fn reserve(&self, bytes: usize, may_wait: bool) -> Box<dyn Reserved> {
        let wait = || semel_env::blocking(|| block_on(self.0.acquire(bytes)));
        Box::new(if may_wait { self.0.try_acquire(bytes).unwrap_or_else(wait) } else { self.0.charge(bytes) })
    }

    fn record_bytes_max(&self) -> usize {
        record_bytes_max()
    }
}

impl Reserved for Permit {
    fn shrink_to(&mut self, bytes: usize) {
        self.resize(bytes.min(self.amount()));
    }
}
