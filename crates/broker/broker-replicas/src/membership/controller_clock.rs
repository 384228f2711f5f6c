//! The active controller's wall clock, as heartbeats report it.
//!
//! Followers delete what their leader's retention has deleted, so one clock that is far ahead would cost every copy.

use parking_lot::Mutex;
use semel_model::{Millis, Timestamp};
use tokio::time::Instant;

/// How far a broker's clock may be ahead and still be believed.
const TOLERANCE: Millis = Millis(60_000);

#[derive(Default)]
pub(crate) struct ControllerClock(Mutex<Readings>);

#[derive(Default)]
struct Readings {
    /// The last one, with its arrival.
    last: Option<(Timestamp, Instant)>,
    has_warned: bool,
}

impl ControllerClock {
    pub(crate) fn record(&self, time: Timestamp, now: Instant) {
        self.0.lock().last = Some((time, now));
    }

    /// The broker's `own` time, or the controller's if that is much earlier. `None` before the first heartbeat.
    pub(crate) fn confirm(&self, own: Timestamp, now: Instant) -> Option<Timestamp> {
        let mut readings = self.0.lock();
        let (time, at) = readings.last?;
        let time = time.plus(Millis(i64::try_from(now.duration_since(at).as_millis()).unwrap_or(0)));
        let is_ahead = own.since(time) > TOLERANCE;
        if !std::mem::replace(&mut readings.has_warned, is_ahead) && is_ahead {
            tracing::warn!(
                ahead_ms = own.since(time).get(),
                "this broker's clock is ahead of the controller's, so retention uses the controller's clock"
            );
        }
        Some(if is_ahead { time } else { own })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_clock_that_is_far_ahead_is_not_believed() {
        let (clock, start) = (ControllerClock::default(), Instant::now());
        let confirm = |own| clock.confirm(Timestamp(own), start + Duration::from_secs(5)).map(Timestamp::get);
        assert_eq!(confirm(7), None);
        clock.record(Timestamp(1_000), start);
        assert_eq!([7, 66_000, 66_001].map(confirm), [7, 66_000, 6_000].map(Some));
    }
}
