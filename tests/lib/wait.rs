//! Waiting for conditions: each wait has a limit and says what it waited for.

use std::fmt::Display;
use std::thread;
use std::time::Duration;

use anyhow::{Result, bail};

use crate::clock;

const PAUSE: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Calls `condition` until it answers `Some`, at most for `limit`; an error of `condition` ends the wait.
///
/// # Errors
/// What `condition` failed with, or that `what` did not come true in time.
pub fn until<T>(
    what: impl Display,
    limit: Duration,
    mut condition: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let start = clock::now();
    loop {
        let asked = clock::now();
        if let Some(value) = condition()? {
            return Ok(value);
        }
        if start.elapsed() > limit {
            bail!("waited {limit:?} in vain: {what}");
        }
        // A condition that is costly to look at must leave the processor to what it waits for.
        thread::sleep(asked.elapsed().clamp(PAUSE, PAUSE_MAX));
    }
}

/// Waits until the text that `read` returns contains `wanted`.
///
/// # Errors
/// As [`until`].
pub fn for_text(wanted: &str, limit: Duration, mut read: impl FnMut() -> Result<String>) -> Result<()> {
    until(format!("the text {wanted:?}"), limit, || Ok(read()?.contains(wanted).then_some(())))
}
