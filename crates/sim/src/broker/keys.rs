//! The upkeep of idempotency keys, the retention that they must outlast, and what a replica knows of them.

use std::{sync::Arc, time::Duration};

use semel_log::{
    RetentionError,
    keys::{KeyBudget, KeyLimits},
};
use semel_record::idempotency::{KeyedRecord, key_digest};

use super::Running;
use crate::world::World;

/// Between two turns of the upkeep.
const UPKEEP: Duration = Duration::from_millis(300);

/// Little memory, so that keys are sealed often; disk enough, so that none is refused.
pub(super) fn budget(hash_seed: u64) -> Arc<KeyBudget> {
    Arc::new(KeyBudget::new(KeyLimits { memory_bytes: 64 << 10, disk_bytes: 1 << 30 }, hash_seed))
}

impl Running {
    /// Does one job at a time, so that a crash may come between any two.
    pub(super) fn tend_keys(&mut self, world: &mut World) {
        let id = world.truth.topics.orders();
        let Some(hosted) = self.partitions.get_mut(&id).filter(|_| world.now >= self.keys_at) else { return };
        self.keys_at = world.now + UPKEEP;
        let (store, now) = (&mut hosted.store, world.wall(self.me));
        let Some(keys) = store.log.keys().cloned().filter(|_| !store.log.has_failed()) else { return };
        let done = match world.random.below(6) {
            0 => keys.seal(now),
            1 => keys.merge(now, &mut || true).map(drop),
            2 => keys.expire(now).and_then(|()| keys.fit_filters(world.random.pick(&[0, 1 << 20]))),
            3 => {
                let (high_watermark, producers) =
                    (store.replica.high_watermark(), store.replica.snapshot_rows());
                let deleted = store.log.enforce_retention(now, high_watermark, &|| producers.clone());
                store.replica.log_start_moved(store.log.log_start_offset());
                self.moved(id, world);
                match deleted {
                    Err(RetentionError::Storage(cause)) => Err(cause),
                    _ => Ok(()),
                }
            }
            _ => return self.compact(id, world),
        };
        if let Err(cause) = done {
            world.history.note(world.now, Some(self.me), Some(id), || format!("upkeep of keys: {cause:?}"));
            self.trouble(&cause);
        }
    }

    /// This replica must know the key of every order that it has committed, for as long as the window lasts.
    pub(super) fn compare_keys(&mut self, world: &mut World) {
        let Some(hosted) = self.partitions.get_mut(&world.truth.topics.orders()) else { return };
        let orders = world.truth.orders_in_window(hosted.store.replica.high_watermark(), world.true_time());
        let keyed =
            |order: u64| KeyedRecord { offset_delta: 0, key: key_digest(&order.to_be_bytes()), content: 0 };
        let keys: Vec<_> = orders.iter().map(|(order, _)| keyed(*order)).collect();
        let originals = match hosted.store.find_keys(&keys, world.wall(self.me)) {
            Ok(originals) => originals,
            Err(cause) => return self.trouble(&cause),
        };
        let mut originals = originals.into_iter().peekable();
        for (index, order) in orders.into_iter().enumerate() {
            let found = originals.next_if(|original| original.index == index);
            world.truth.order_found(self.id, order, found.map(|original| original.offset));
        }
    }
}
