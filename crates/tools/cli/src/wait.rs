//! Waiting for the cluster to reach a state.

use std::time::Duration;

use tokio::time::Instant;

use crate::{failure::Failure, output::Io};

/// The pause between two checks of the cluster.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A wait that says what it is for, and has an end.
pub(crate) struct Wait {
    pub(crate) deadline: Instant,
    told: String,
}

impl Wait {
    pub(crate) fn new(timeout_seconds: u64) -> Self {
        Self { deadline: Instant::now() + Duration::from_secs(timeout_seconds), told: String::new() }
    }

    /// Until the next look. Errors: `failure` if it has taken too long.
    pub(crate) async fn longer(
        &mut self,
        lacks: &str,
        failure: impl FnOnce() -> Failure,
        io: &mut Io,
    ) -> Result<(), Failure> {
        if Instant::now() >= self.deadline {
            return Err(failure());
        }
        if lacks != self.told {
            io.tell(&format!("waiting: {lacks}\n"));
            lacks.clone_into(&mut self.told);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }
}
