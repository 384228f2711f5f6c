//! Idempotency keys whose records go to another partition, since partitions were added.

use std::time::Duration;

use semel_kafka_wire::ErrorCode;
use semel_proto::error::reason::IDEMPOTENCY_KEY_MOVED;
use semel_record::idempotency::KeyedRecord;

use super::Partition;
use crate::{failure::Failure, recent::Recent};

/// Longer than a record that was placed before is on its way.
const FENCE_LIFETIME: Duration = Duration::from_secs(300);
const FENCED_MAX: usize = 16_384;
/// For how long after a warning partitions can be added.
const WARNING_LIFETIME: Duration = Duration::from_secs(600);

/// Times are of the monotonic clock.
#[derive(Debug)]
pub(super) struct MovedKeys {
    /// Keys that a sender has not found here, and has taken elsewhere. An earlier attempt that arrives later would be a second copy.
    pub(super) fenced: Recent<u128>,
    /// When a Kafka client last sent a key. Those do not ask where their keys are.
    pub(super) kafka_key_at: Option<Duration>,
    warned_at: Option<Duration>,
}

impl MovedKeys {
    pub(super) const fn new() -> Self {
        Self { fenced: Recent::new(FENCE_LIFETIME, FENCED_MAX), kafka_key_at: None, warned_at: None }
    }

    /// For the keys that a batch is about to store.
    pub(super) fn admit(&self, keys: Option<&[KeyedRecord]>) -> Result<(), Failure> {
        let Some(keys) = keys.filter(|_| !self.fenced.is_empty()) else { return Ok(()) };
        let why = || {
            format!(
                "{IDEMPOTENCY_KEY_MOVED}: partitions were added, and the key was sent to another; send the record again"
            )
        };
        let moved = keys.iter().filter(|record| self.fenced.contains(&record.key));
        let records: Box<[_]> = moved.map(|record| (record.offset_delta, why())).collect();
        if records.is_empty() {
            return Ok(());
        }
        Err(Failure {
            records,
            reason: Some(IDEMPOTENCY_KEY_MOVED),
            ..Failure::new(ErrorCode::InvalidRecord, why())
        })
    }
}

impl Partition {
    /// Whether this leader has each key, also in an open transaction. With `fence` it refuses the others for a while. Blocks.
    #[doc(hidden)]
    pub fn has_keys_of(&self, digests: &[u128], fence: bool) -> Result<Vec<bool>, Failure> {
        let leader_epoch = self.leadership()?;
        let keys: Vec<_> =
            digests.iter().map(|&key| KeyedRecord { offset_delta: 0, key, content: 0 }).collect();
        let (mut found, mut state) = (vec![false; keys.len()], self.lock());
        let originals = state.store.find_keys(&keys, self.clock.now());
        for original in originals.map_err(|cause| self.read_failed(&cause.into()))? {
            found[original.index] = true;
        }
        let now = self.clock.monotonic();
        for (key, _) in digests.iter().zip(&found).filter(|(_, is_found)| fence && !**is_found) {
            state.moved_keys.fenced.insert(*key, now);
        }
        drop(state);
        self.leads(leader_epoch)?;
        Ok(found)
    }

    /// Whether Kafka clients have sent keys within the window, unless that was asked a short time ago.
    #[doc(hidden)]
    pub fn take_key_warning(&self) -> bool {
        let Some(window) = self.settings.load().idempotency_window else { return false };
        let (keys, now) = (&mut self.lock_untimed().moved_keys, self.clock.monotonic());
        let is_within = |at: Option<Duration>, span| at.is_some_and(|at| now.saturating_sub(at) < span);
        let is_due = is_within(keys.kafka_key_at, Duration::from_millis(window.0.unsigned_abs()))
            && !is_within(keys.warned_at, WARNING_LIFETIME);
        if is_due {
            keys.warned_at = Some(now);
        }
        is_due
    }
}
