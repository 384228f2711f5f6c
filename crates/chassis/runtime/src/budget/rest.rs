//! The wait of a request whose client is over its quota.

use std::time::Duration;

/// A long rest ends early if its quota is raised or removed.
const STEP: Duration = Duration::from_secs(1);

/// Waits for as long as is `owed` now, and further while the debt is greater than that, so that those who have waited together do not
/// all pass at once. The greater debt that is tolerated after a long wait keeps the client's other requests from starving this one.
pub async fn rest(owed: impl Fn() -> Duration) {
    // A debt is told only up to ten minutes, so one of that length may be any.
    const TOLERATED_MAX: Duration = Duration::from_secs(599);
    let first = owed();
    let (mut left, mut waited) = (first, Duration::ZERO);
    while !left.is_zero() {
        let step = left.min(STEP);
        tokio::time::sleep(step).await;
        waited += step;
        let now = owed();
        left = first
            .saturating_sub(waited)
            .min(now)
            .max(now.saturating_sub((first + waited / 8).min(TOLERATED_MAX)));
    }
}
