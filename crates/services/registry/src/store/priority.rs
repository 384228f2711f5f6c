//! Keeps a slow change from losing every race against the quick changes of other instances.
//!
//! After a few conflicts, or one costly one, an instance appends a request for priority, without a condition. While that is the
//! topic's last record, the others hold their changes back, for a limited time. Correctness never depends on it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use semel_proto::v1::{Header, Record};
use tokio::time::Instant;

use super::{Snapshot, Store, StoreError};

/// Other registries skip records with this key.
const NOOP_KEY: &[u8] = br#"{"keytype":"NOOP","magic":0}"#;
const HEADER: &str = "semel-priority-ms";
const CONFLICTS_MAX: u32 = 3;
const PRIORITY_MIN: Duration = Duration::from_millis(200);
const PRIORITY_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The conflicts of one change.
#[derive(Default)]
pub(crate) struct Contention {
    conflicts: u32,
    longest_attempt: Duration,
}

impl Contention {
    fn needs_priority(&self) -> bool {
        self.conflicts >= CONFLICTS_MAX || self.longest_attempt >= PRIORITY_MIN
    }

    pub(crate) fn lost_after(&mut self, attempt: Duration) {
        self.conflicts += 1;
        self.longest_attempt = self.longest_attempt.max(attempt);
    }
}

impl Store {
    /// The snapshot for a change's next attempt, once no other instance has priority.
    pub(crate) async fn next_attempt(&self, contention: &Contention) -> Result<Arc<Snapshot>, StoreError> {
        let mut snapshot = self.cached().ok_or(StoreError::Behind)?;
        loop {
            if snapshot.priority_until.is_some_and(|until| Instant::now() < until) {
                tokio::time::sleep(POLL_INTERVAL).await;
                snapshot = self.current().await?;
                continue;
            }
            let Some(leader) = snapshot.leader.as_ref().filter(|_| contention.needs_priority()) else {
                return Ok(snapshot);
            };
            let offset =
                leader.append(vec![request(PRIORITY_MIN + 2 * contention.longest_attempt)], None).await;
            snapshot = self.current().await?;
            if offset.ok().is_none_or(|offset| snapshot.position <= offset + 1) {
                return Ok(snapshot);
            }
        }
    }
}

fn request(span: Duration) -> Record {
    let header = Header { key: HEADER.to_owned(), value: Some(span.as_millis().to_string().into()) };
    Record { key: Some(Bytes::from_static(NOOP_KEY)), headers: vec![header], ..Record::default() }
}

/// For how long a record asks for priority, if it does.
pub(super) fn requested_by(record: &Record) -> Option<Duration> {
    let header = record.headers.iter().find(|header| header.key == HEADER)?;
    Some(Duration::from_millis(str::from_utf8(header.value()).ok()?.parse().ok()?).min(PRIORITY_MAX))
}
