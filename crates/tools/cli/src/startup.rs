//! Waiting for a node that is starting, before a command connects.

use std::time::Duration;

use semel_client::{Error, Tried};
use tokio::time::{sleep, timeout};

use crate::{
    failure::Failure,
    global::Global,
    output::{Io, span},
};

/// The wait without `--connect-wait`, unless `--timeout` is shorter.
const WAIT_DEFAULT: Duration = Duration::from_secs(10);
/// The pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Returns when a server answers, when waiting cannot help, or when the time is up. The command then reports what it finds.
pub(crate) async fn wait_for_node(global: &Global, io: &mut Io) {
    let limit = wait_limit(global);
    if limit.is_zero() {
        return;
    }
    let waiting = async {
        let mut is_announced = false;
        while let Err(Failure::Client(Error::Unreachable { tried })) = global.connect().await
            && let Some(Tried { address, reason }) = tried.iter().find(|one| may_be_starting(&one.reason))
        {
            if !std::mem::replace(&mut is_announced, true) {
                let limit = span(i64::try_from(limit.as_millis()).unwrap_or(i64::MAX));
                io.tell(&format!(
                    "waiting up to {limit} for a node to start at {address}: {reason}; --connect-wait 0 fails at once\n"
                ));
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    let _ = timeout(limit, waiting).await;
}

pub(crate) fn wait_limit(global: &Global) -> Duration {
    global.connect_wait.map_or(WAIT_DEFAULT.min(global.timeout()), Duration::from_secs)
}

/// Whether nothing listens yet, or the broker says that it is starting. A wrong name or certificate will stay wrong.
fn may_be_starting(reason: &str) -> bool {
    reason.contains("Connection refused") || reason.contains("starting")
}
