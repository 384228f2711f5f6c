//! The time that a batch spends on its payloads, in one turn and in total. Waiting for a turn does not count.

use std::time::Duration;

use tokio::time::Instant;

pub(crate) const BATCH_TIME_MAX: Duration = Duration::from_secs(10);
const TURN: Duration = Duration::from_millis(20);
/// A turn lasts at least this many times as long as it took to decompress the batch again and find the next record.
const SETUP_RATIO: u32 = 4;
/// The clock is read once for this many bytes. Each payload counts an eighth of it more than its size.
const TICK_BYTES: usize = 4096;

#[derive(Default)]
pub(crate) struct PayloadTimer {
    read_at: Option<Instant>,
    bytes: usize,
    spent: Duration,
    /// The value of `spent` at which the turn is over. Zero for the first turn.
    turn_end: Duration,
}

impl PayloadTimer {
    pub(crate) fn begin_turn(&mut self, setup: Duration) {
        self.read_at = None;
        self.turn_end = self.spent + TURN.max(setup * SETUP_RATIO);
    }

    pub(crate) fn is_turn_over(&self) -> bool {
        self.spent >= self.turn_end.max(TURN)
    }

    /// Runs the validation of a payload, unless the batch has used up its time.
    #[inline]
    pub(crate) fn time<T>(
        &mut self,
        bytes: usize,
        now: impl Fn() -> Instant,
        validate: impl FnOnce() -> T,
    ) -> Option<T> {
        if self.spent > BATCH_TIME_MAX {
            return None;
        }
        let before = *self.read_at.get_or_insert_with(&now);
        let result = validate();
        self.bytes += bytes + TICK_BYTES / 8;
        if self.bytes >= TICK_BYTES {
            self.bytes = 0;
            self.spent += *self.read_at.insert(now()) - before;
        }
        Some(result)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn every_large_payload_counts_and_waiting_does_not() {
        let (mut timer, clock) = (PayloadTimer::default(), Cell::new(Instant::now()));
        let pass = || clock.set(clock.get() + BATCH_TIME_MAX * 2 / 5);
        for _ in 0..3 {
            assert!(!timer.is_turn_over());
            assert!(timer.time(TICK_BYTES, || clock.get(), pass).is_some() && timer.is_turn_over());
            pass();
            timer.begin_turn(Duration::ZERO);
        }
        assert!(timer.time(1, || clock.get(), pass).is_none());
    }
}
