//! Idempotency keys whose records go to another partition, since partitions were added.
//!
//! A first attempt that its repeat has overtaken must not be stored here too. The leader remembers the keys that have left. One that may
//! not know them all refuses every new key that a sender has placed here by hash, and whose hash has given another partition since.

use std::time::Duration;

use semel_client_core::producer::{hashed_among, partition_for_key};
use semel_kafka_wire::ErrorCode;
use semel_metadata::ClusterImage;
use semel_model::{LeaderEpoch, Millis, PartitionIndex, Timestamp};
use semel_proto::error::reason::IDEMPOTENCY_KEY_MOVED;
use semel_record::{DecodeLimits, idempotency::KeyedRecord};
use semel_store::ToWrite;

use super::{Partition, ReplicaFaults};
use crate::{failure::Failure, recent::Recent};

/// Longer than a record that was placed before is on its way.
const FENCE_LIFETIME: Duration = Duration::from_secs(300);
const FENCED_MAX: usize = 65_536;

/// Times are of the monotonic clock.
#[derive(Debug)]
pub(super) struct MovedKeys {
    /// Keys that a sender has not found here, and has taken elsewhere. An earlier attempt that arrives later would be a second copy.
    /// Each has the number of partitions of that time: with more of them, the hash may lead here again.
    pub(super) fenced: Recent<(u128, usize)>,
    /// For which keys were last fenced.
    fenced_for: Option<Growth>,
    /// For which they may have been fenced without a trace in `fenced`.
    missed: Option<Growth>,
    leader_epoch: LeaderEpoch,
}

/// The additions of partitions to a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Growth {
    /// The number of partitions after each.
    counts: Vec<usize>,
    /// When the last one was.
    at: Timestamp,
}

impl MovedKeys {
    pub(super) const fn new() -> Self {
        Self {
            fenced: Recent::new(FENCE_LIFETIME, FENCED_MAX),
            fenced_for: None,
            missed: None,
            leader_epoch: LeaderEpoch::NONE,
        }
    }

    /// For the keys that a batch is about to store.
    pub(super) fn admit(&self, to: &ToWrite<'_>, here: PartitionIndex) -> Result<(), Failure> {
        let Some(keys) = to.keys else { return Ok(()) };
        let misplaced = self.misplaced(to, here)?;
        if self.fenced.is_empty() && misplaced.is_empty() {
            return Ok(());
        }
        let why = || {
            format!(
                "{IDEMPOTENCY_KEY_MOVED}: partitions were added, and the key belongs to another partition; send the record again"
            )
        };
        let among = hashed_among(&to.batch.header).unwrap_or(0);
        let moved = keys.iter().filter(|record| {
            self.fenced.has_any((record.key, among)..=(record.key, usize::MAX))
                || misplaced.binary_search(&record.offset_delta).is_ok()
        });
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

    fn forgotten(&self) -> Option<&Growth> {
        self.fenced_for.as_ref().filter(|_| self.fenced.has_forgotten).max(self.missed.as_ref())
    }

    /// The offset deltas of the records whose keys may have left unnoticed.
    fn misplaced(&self, to: &ToWrite<'_>, here: PartitionIndex) -> Result<Vec<i32>, Failure> {
        let growth = self.forgotten().filter(|growth| to.now < growth.at.plus(KeyFence::STRAGGLING));
        let Some((growth, among)) = growth.zip(hashed_among(&to.batch.header)) else { return Ok(Vec::new()) };
        let counts = &growth.counts[growth.counts.partition_point(|count| *count < among)..];
        let payload = to.batch.payload(&DecodeLimits::default())?;
        let misplaced = payload.views().flatten().filter(|view| {
            let key = view.key.or_else(|| view.idempotency_key().ok()?);
            key.is_some_and(|key| counts.iter().any(|count| partition_for_key(key, *count) != here))
        });
        Ok(misplaced.map(|view| view.offset_delta).collect())
    }
}

/// Looks up a leader's idempotency keys, and fences those that leave for another partition.
pub struct KeyFence<'a>(pub &'a Partition);

impl KeyFence<'_> {
    /// For how long after partitions were added a record may still be stored by their former number, with room for clocks that differ.
    pub const STRAGGLING: Millis = Millis::from_secs(20 * 60);

    fn growth(&self, image: &ClusterImage) -> Option<Growth> {
        let (_, at) = image.former_partition_counts(self.0.id.topic).last()?;
        let former = image.former_partition_counts(self.0.id.topic).skip(1).map(|(count, _)| count as usize);
        Some(Growth { counts: former.chain([image.topic(self.0.id.topic)?.partitions.len()]).collect(), at })
    }

    /// Before it takes a role: another leader may have let keys go.
    pub(crate) fn note_missed_keys(&self, leader_epoch: LeaderEpoch, image: &ClusterImage) {
        let keys = &mut self.0.lock_untimed().moved_keys;
        if std::mem::replace(&mut keys.leader_epoch, leader_epoch) != leader_epoch {
            keys.missed = self.growth(image);
        }
    }

    /// Whether this leader has each key, also in an open transaction. With `fence`, which has the current metadata and the
    /// number of partitions that the sender goes by, it refuses the others for a while. Blocks.
    pub fn has_keys_of(
        &self,
        digests: &[u128],
        fence: Option<(&ClusterImage, usize)>,
    ) -> Result<Vec<bool>, Failure> {
        let leader_epoch = self.0.leadership()?;
        let keys: Vec<_> =
            digests.iter().map(|&key| KeyedRecord { offset_delta: 0, key, content: 0 }).collect();
        let (mut found, mut state) = (vec![false; keys.len()], self.0.lock());
        let originals = state.store.find_keys(&keys, self.0.clock.now());
        for original in originals.map_err(|cause| ReplicaFaults(self.0).read_failed(&cause.into()))? {
            found[original.index] = true;
        }
        let now = self.0.clock.monotonic();
        let (moved, growth) = (&mut state.moved_keys, fence.and_then(|(image, _)| self.growth(image)));
        let partitions = fence.map_or(0, |(_, partitions)| partitions);
        if growth > moved.fenced_for {
            (moved.missed, moved.fenced_for, moved.fenced.has_forgotten) =
                (moved.forgotten().cloned(), growth, false);
        }
        for (key, _) in digests.iter().zip(&found).filter(|(_, is_found)| fence.is_some() && !**is_found) {
            state.moved_keys.fenced.insert((*key, partitions), now);
        }
        drop(state);
        self.0.leads(leader_epoch)?;
        Ok(found)
    }
}
