//! How long commits may be held, and how long they run freely between two attempts.

use std::time::Duration;

use semel_model::Backoff;

use crate::cut::Void;

const HOLD_MIN: Duration = Duration::from_millis(200);
const HOLD_MAX: Duration = Duration::from_millis(3200);
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(2) };
/// The rest after an attempt, in multiples of its pause: at first, and when pauses keep coming to nothing.
const REST_MIN: u32 = 2;
const REST_MAX: u32 = 20;

/// Adapts the hold to a slow cluster, and bounds the share of time in which commits are paused: a third however short the interval is,
/// and under 5 % once attempts keep failing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pacing {
    hold: Duration,
    failures: u32,
    rest_factor: u32,
}

impl Default for Pacing {
    fn default() -> Self {
        Self { hold: HOLD_MIN, failures: 0, rest_factor: REST_MIN }
    }
}

impl Pacing {
    /// After how long the next attempt's hold lapses.
    pub(crate) const fn hold(&self) -> Duration {
        self.hold
    }

    /// Learns from an attempt that is over. Returns the least time until the next one.
    pub(crate) fn after(&mut self, pause: Duration, void: Option<&Void>) -> Duration {
        let Some(void) = void else {
            *self = Self {
                hold: (self.hold * 3 / 4).max(pause * 3).clamp(HOLD_MIN, HOLD_MAX),
                ..Self::default()
            };
            return pause * REST_MIN;
        };
        self.failures = self.failures.saturating_add(1);
        let rest = BACKOFF.delay(self.failures).max(pause * self.rest_factor);
        if matches!(void, Void::Lapsed { .. }) && self.hold < HOLD_MAX {
            self.hold = (self.hold * 2).min(HOLD_MAX);
        } else if !pause.is_zero() {
            self.rest_factor = (self.rest_factor * 2).min(REST_MAX);
        }
        rest
    }
}
