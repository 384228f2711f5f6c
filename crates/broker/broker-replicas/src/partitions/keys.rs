//! The key indexes of this broker: their budget, and which partitions have one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak, atomic::Ordering},
};

use parking_lot::Mutex;
use semel_log::{
    ReadError,
    keys::{KeyBudget, KeyLimits, KeysFull},
};
use semel_metadata::{
    config::broker::{SEMEL_IDEMPOTENCY_DISK_BYTES, SEMEL_IDEMPOTENCY_MEMORY_BYTES},
    keys::KeyCheck,
};
use semel_model::{TopicId, TopicPartition};

use super::Partitions;
use crate::{
    TopicSettings,
    membership::LiveSettings,
    partition::{DiskStore, KeyIndex, Keys, Partition},
};

/// The indexes, listed apart from the partitions so that those without keys are never looked at.
pub(crate) struct KeyIndexes {
    pub(crate) budget: Arc<KeyBudget>,
    indexes: Mutex<BTreeMap<TopicPartition, Weak<KeyIndex>>>,
}

impl KeyIndexes {
    pub(super) fn new(settings: &LiveSettings, hash_seed: u64) -> Self {
        Self { budget: Arc::new(KeyBudget::new(limits(settings), hash_seed)), indexes: Mutex::default() }
    }

    pub(crate) fn follow_settings(&self, settings: &LiveSettings) {
        self.budget.set_limits(limits(settings));
    }
}

fn limits(settings: &LiveSettings) -> KeyLimits {
    let (all, memory) = (&settings.now().all, SEMEL_IDEMPOTENCY_MEMORY_BYTES);
    let bytes = all.size(memory);
    KeyLimits {
        memory_bytes: if all.is_given(memory) {
            bytes
        } else {
            semel_runtime::budget::memory::IDEMPOTENCY_KEYS.bytes(bytes)
        } as u64,
        disk_bytes: settings.value(SEMEL_IDEMPOTENCY_DISK_BYTES).unsigned_abs(),
    }
}

impl Partitions {
    /// Why new idempotency keys are refused, if they are.
    pub fn key_refusal(&self) -> Option<String> {
        let limit_bytes = limits(&self.settings).disk_bytes;
        let used = self.keys.budget.disk_bytes();
        (used > 0 && used >= limit_bytes).then(|| KeysFull { limit_bytes }.to_string())
    }

    /// The topics that have given keys here, of which the metadata does not know: it was restored, their setting was removed, or a mirror
    /// has copied some.
    pub fn topics_with_unnoted_keys(&self) -> BTreeSet<TopicId> {
        let mut topics = std::mem::take(&mut *self.metrics().copied_keys.lock());
        let unnoted =
            self.keyed().into_iter().filter(|(partition, _)| partition.settings().keys == KeyCheck::Unused);
        topics.extend(unnoted.map(|(partition, _)| partition.id.topic));
        topics
    }

    /// The partitions that have an index, each with it.
    pub(crate) fn keyed(&self) -> Vec<(Arc<Partition>, Arc<KeyIndex>)> {
        let (hosted, mut indexes) = (self.hosted.load(), self.keys.indexes.lock());
        indexes.retain(|_, index| index.strong_count() > 0);
        indexes.iter().filter_map(|(id, index)| Some((hosted.get(*id)?.clone(), index.upgrade()?))).collect()
    }

    /// Whether the metadata makes this broker the leader of a partition.
    pub(crate) fn is_leader_of(&self, id: TopicPartition) -> bool {
        self.metadata.image().partition(id).is_some_and(|state| state.leader == Some(self.me))
    }

    /// Puts the topic's settings in force for a replica. So many `new_indexes` begin in this step.
    pub(super) fn set_key_window(
        &self,
        id: TopicPartition,
        store: &mut DiskStore,
        settings: &TopicSettings,
        new_indexes: usize,
    ) -> Result<(), ReadError> {
        let (budget, now) = (&self.keys.budget, self.clock.now());
        match settings.idempotency_window {
            Some(window) => store.keep_keys(new_indexes, window, budget, now)?,
            None if !settings.keys.accepts_keys() && self.is_up_to_date.load(Ordering::Relaxed) => {
                store.drop_keys()?
            }
            // A controller that lags behind may not know yet that keys were turned on, and restored metadata that one was given.
            None => store.resume_keys(budget, now)?,
        }
        let mut indexes = self.keys.indexes.lock();
        match store.log.keys() {
            Some(index) => indexes.insert(id, Arc::downgrade(index)),
            None => indexes.remove(&id),
        };
        Ok(())
    }

    /// Brings the indexes of partitions in line with their settings.
    pub(super) fn reconfigure_keys(&self, partitions: &[Arc<Partition>]) {
        let window = |partition: &Partition| partition.settings().idempotency_window;
        let new_indexes = partitions.iter().filter(|one| window(one).is_some() && !Keys(one).exist()).count();
        for partition in partitions {
            Keys(partition)
                .change(|store| self.set_key_window(partition.id, store, &partition.settings(), new_indexes));
        }
    }

    /// Records that a replica's keys are damaged. If none of the `others` in sync can send theirs, builds them again from the log as far as
    /// that can be done, while the partition stands still.
    pub(super) fn mend_keys(&self, partition: &Partition, others: usize) {
        Keys(partition).found_damage();
        Keys(partition).change(|store| {
            store.log.keys().map_or(Ok(()), |keys| keys.record_damage())?;
            if others == 0 && store.repair_keys(self.clock.now())? {
                tracing::info!(partition = partition.name(), "rebuilt damaged idempotency keys from the log");
            }
            Ok(())
        });
    }
}
