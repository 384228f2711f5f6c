//! The budgets for checking the recent records that consumers fetch against its checksums.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// A budget lasts for 16 MB a second, and for as much at once.
const BYTES_PER_MICROSECOND: u64 = 16;
const BURST_MICROSECONDS: u64 = 1_000_000;
/// What a check costs at the least: a budget lasts for a thousand a second.
const BYTES_MIN: u32 = 16_000;

/// How many bytes a broker checks for its consumers.
#[derive(Debug, Default)]
pub(crate) struct ReadChecks {
    pub(crate) any: Budget,
    pub(crate) repeated: Budget,
}

/// Up to when it is spent, in microseconds of the monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct Budget(AtomicU64);

impl Budget {
    pub(crate) fn take(&self, now: Duration, bytes: u32) -> bool {
        let now = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        let cost = u64::from(bytes.max(BYTES_MIN)) / BYTES_PER_MICROSECOND;
        let spend =
            |until: u64| (until.saturating_sub(now) < BURST_MICROSECONDS).then(|| until.max(now) + cost);
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, spend).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_bounds_bytes_and_checks() {
        for (bytes, expected) in [(1_000_000, 48), (10, 3000)] {
            let budget = Budget::default();
            let times = (0..20_000).map(|tick| Duration::from_micros(tick * 100));
            assert_eq!(times.filter(|now| budget.take(*now, bytes)).count(), expected);
        }
    }
}
