//! A limit on the rate of transfers.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Spaces transfers so that they keep to a rate.
#[derive(Debug, Default)]
pub struct Throttle(Mutex<Option<(Instant, u64)>>);

impl Throttle {
    /// Waits for a transfer's turn. `rate` is in bytes per second, and may change meanwhile.
    pub async fn admit(&self, bytes: u64, rate: impl Fn() -> u64) {
        while let Some(left) = self.try_admit(bytes, rate()) {
            tokio::time::sleep(left.min(Duration::from_secs(1))).await;
        }
    }

    /// `None` if the transfer may begin, or else the time until it is worth asking again.
    pub fn try_admit(&self, bytes: u64, rate: u64) -> Option<Duration> {
        let mut last = self.0.lock();
        let left = last.and_then(|(at, bytes)| {
            Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64).checked_sub(at.elapsed())
        });
        if left.is_none() {
            *last = Some((Instant::now(), bytes));
        }
        left
    }
}
