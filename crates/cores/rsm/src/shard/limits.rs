//! How much a shard holds.

use std::time::Duration;

/// The bounds of each shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Requests that wait for the shard's loop. Default 1024; beyond it callers are told
    /// [`Busy`](crate::shard::Unavailable::Busy).
    pub queued: usize,
    /// Decisions that the log has not taken yet. Default 1024; beyond it requests stay in the queue.
    pub in_flight: usize,
    /// Requests that are parked. Default 65,536; beyond it callers are told [`Busy`](crate::shard::Unavailable::Busy).
    pub parked: usize,
    /// Bytes of one append. Default 1 MiB. A decision that is larger still goes, alone.
    pub append_bytes: usize,
    /// Bytes of one record batch into which small decisions are put together. Default 64 KiB.
    pub batch_bytes: usize,
    /// How long a decision waits for others to share its append. Default none: those that come during one append share the next.
    pub linger: Duration,
    /// How long a stopping coordinator waits until its shards are held by others. Default 5 s.
    pub handover: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            queued: 1024,
            in_flight: 1024,
            parked: 65_536,
            append_bytes: 1 << 20,
            batch_bytes: 64 << 10,
            linger: Duration::ZERO,
            handover: Duration::from_secs(5),
        }
    }
}
