//! Idempotency keys that may be in another partition of the topic. A broker cannot know how a Kafka client chooses partitions.
//!
//! A leader first announces the keys of a batch, and then asks the other leaders. So of two attempts at the same time, at least one
//! sees the other. The one for the lower partition waits, and the other is refused and sent again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

use semel_model::{ProducerEpoch, ProducerId, TopicId, TopicPartition};
use semel_partition::idempotency::Original;
use semel_record::{BatchHeader, idempotency::KeyedRecord};
use semel_store::produced::Elsewhere;

use super::{Partition, ReplicaFaults};
use crate::{failure::Failure, wakeups::blocking};

/// The producer of a batch.
pub type Sender = (ProducerId, ProducerEpoch);

/// The leaders of a topic's other partitions.
pub trait Siblings: Sync {
    /// Whether partitions were added while keys that still count were stored.
    fn have_keys_moved(&self, topic: TopicId) -> bool;

    /// The originals of `sender`'s `keys` in all partitions but `own`. Blocks. Errors: a leader cannot be asked, or a key is unsettled.
    fn find_originals(
        &self,
        own: TopicPartition,
        sender: Sender,
        keys: &[u128],
    ) -> Result<BTreeMap<u128, Original>, Failure>;
}

/// The keys of the batches that are on their way into a log.
#[derive(Debug, Default)]
pub(super) struct Announced(Vec<Weak<BTreeSet<u128>>>);

/// Tells a partition's keys to the leaders of its siblings, and asks for theirs.
pub struct SiblingKeys<'a>(pub &'a Partition);

impl SiblingKeys<'_> {
    /// Announces the keys of a batch, and looks them up. Blocks.
    pub(super) fn ask(
        &self,
        siblings: &dyn Siblings,
        header: &BatchHeader,
        keys: &[KeyedRecord],
    ) -> Result<Elsewhere, Failure> {
        self.0.leadership()?;
        let announced = Arc::new(keys.iter().map(|record| record.key).collect::<BTreeSet<_>>());
        {
            let Announced(all) = &mut self.0.lock().announced;
            all.retain(|keys| keys.strong_count() > 0);
            all.push(Arc::downgrade(&announced));
        }
        let keys: Vec<_> = announced.iter().copied().collect();
        let sender = (header.producer_id, header.producer_epoch);
        let originals = blocking(|| siblings.find_originals(self.0.id, sender, &keys)).inspect_err(|_| {
            // What its producer has sent behind it must not overtake its retry.
            if header.is_idempotent() {
                self.0.lock().verifications.refused(header);
            }
        })?;
        Ok(Elsewhere { announced, originals })
    }

    /// The originals of `keys` that this leader has, by their position. `None`: one is on its way here, not replicated yet, or in
    /// an earlier transaction of `sender` whose marker has yet to come. Blocks.
    pub fn answer(&self, sender: Sender, keys: &[u128]) -> Result<Option<Vec<(usize, Original)>>, Failure> {
        let leader_epoch = self.0.leadership()?;
        let records: Vec<_> =
            keys.iter().map(|&key| KeyedRecord { offset_delta: 0, key, content: 0 }).collect();
        let state = self.0.lock();
        let found = state.store.find_keys(&records, self.0.clock.now());
        let found = found.map_err(|cause| ReplicaFaults(self.0).read_failed(&cause.into()))?;
        let mut announced = state.announced.0.iter().filter_map(Weak::upgrade);
        let is_of_another_epoch = || {
            let mut producers = state.store.replica.active_producers();
            !producers.any(|row| (row.producer_id, row.producer_epoch) == sender)
        };
        let is_ending =
            found.iter().any(|one| one.open_transaction == Some(sender.0)) && is_of_another_epoch();
        let is_settled = !is_ending
            && found.iter().all(|one| one.offset < state.store.replica.high_watermark())
            && !announced.any(|coming| keys.iter().any(|key| coming.contains(key)));
        drop(state);
        self.0.leads(leader_epoch)?;
        let originals = found.iter().map(|one| {
            (
                one.index,
                Original { offset: Elsewhere::OFFSET, content: one.content, open_in: one.open_transaction },
            )
        });
        Ok(is_settled.then(|| originals.collect()))
    }
}
