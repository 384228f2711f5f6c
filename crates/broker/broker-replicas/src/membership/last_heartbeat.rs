//! When the controller last acknowledged a heartbeat.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The time of the last heartbeat response, unless it said that the broker is fenced.
#[derive(Debug, Default)]
pub(crate) struct LastHeartbeat(Mutex<Option<Instant>>);

impl LastHeartbeat {
    pub(crate) fn record(&self, fenced: bool) {
        *self.0.lock() = (!fenced).then(Instant::now);
    }

    pub(crate) fn is_within(&self, now: Instant, timeout: Duration) -> bool {
        self.0.lock().is_some_and(|last| now.saturating_duration_since(last) <= timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_lasts_while_unfenced_responses_come() {
        let last = LastHeartbeat::default();
        let timeout = Duration::from_secs(9);
        assert!(!last.is_within(Instant::now(), timeout));
        last.record(false);
        assert!(last.is_within(Instant::now(), timeout));
        assert!(!last.is_within(Instant::now() + timeout + Duration::from_millis(1), timeout));
        last.record(true);
        assert!(!last.is_within(Instant::now(), timeout));
    }
}
