//! Whether this broker applies the metadata that the controllers commit.

use std::time::Duration;

use parking_lot::Mutex;
use semel_model::MetadataIndex;
use tokio::time::Instant;

/// A broker that has not applied a committed index for this long is behind.
const STALE: Duration = Duration::from_millis(1500);

/// A committed index that this broker had not applied, and when that was seen.
#[derive(Default)]
pub(crate) struct MetadataLag(Mutex<Option<(MetadataIndex, Instant)>>);

impl MetadataLag {
    /// Notes what a check has found. An earlier index that is still awaited stays.
    pub(crate) fn observe(&self, committed: MetadataIndex, applied: MetadataIndex, now: Instant) {
        let mut awaited = self.0.lock();
        // Controllers that were restored have gone back.
        awaited.take_if(|(index, _)| *index <= applied || *index > committed);
        if committed > applied {
            awaited.get_or_insert((committed, now));
        }
    }

    pub(crate) fn is_stale(&self, applied: MetadataIndex, now: Instant) -> bool {
        self.0.lock().is_some_and(|(index, since)| index > applied && now - since >= STALE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_is_always_a_little_behind_is_not_stale() {
        let (lag, start) = (MetadataLag::default(), Instant::now());
        for (seconds, committed, applied, is_stale) in
            [(0, 10, 9, false), (2, 20, 19, false), (4, 30, 19, true), (6, 30, 29, false), (8, 30, 30, false)]
        {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(lag.is_stale(MetadataIndex(applied), now), is_stale, "{seconds}");
            lag.observe(MetadataIndex(committed), MetadataIndex(applied), now);
        }
    }
}
