//! What takes records out of a log: compaction and DeleteRecords (the shell's `cleaner` and `partition::upkeep`).

use std::time::Duration;

use semel_env::sim::SimDisk;
use semel_log::{CleanError, CleanRequest, CleanupPolicy, Config, RetentionError};
use semel_model::{Millis, Offset, TopicPartition};
use semel_record::Batches;
use semel_store::{DeleteRecordsError, Store};

use super::Running;
use crate::world::World;

/// `log.cleaner.backoff.ms`.
const BACKOFF: Duration = Duration::from_secs(1);

/// The largest batch and segment of a queue's state.
pub(super) const QUEUE_STATE_BYTES: u32 = 4 << 10;

/// The settings of a log that is compacted often, and keeps its tombstones for less time than a broker may be away.
pub(super) fn compacted(config: Config) -> Config {
    let cleanup_policy = CleanupPolicy { delete: true, compact: true };
    Config { cleanup_policy, segment_bytes: 1 << 10, delete_retention_ms: Millis(1000), ..config }
}

impl Running {
    pub(super) fn tend_cleaning(&mut self, world: &mut World) {
        if world.now < self.clean_at {
            return;
        }
        self.clean_at = world.now + BACKOFF;
        self.compact(world.truth.topics.table(), world);
        self.compact(world.truth.topics.queue_state(), world);
    }

    pub(super) fn compact(&mut self, id: TopicPartition, world: &mut World) {
        let Some(hosted) = self.partitions.get_mut(&id) else { return };
        let store = &mut hosted.store;
        let kept_from =
            self.controllers.session.image().uncompared_from(id).or(world.tombstones_from.get(&id).copied());
        let hash_seed = [world.random.next(), world.random.next()];
        let (now, map_bytes_max) = (world.wall(self.me), 64 << 10);
        let plan = match world.compaction_bounds.get(&id) {
            None => store.plan_compaction(now, map_bytes_max, hash_seed, true),
            Some(bound) => store.log.plan_cleaning(CleanRequest {
                now,
                last_stable_offset: store.replica.last_stable_offset().min(*bound),
                producers: store.replica.snapshot_rows(),
                map_bytes_max,
                hash_seed,
                force: true,
            }),
        };
        let cleaned = plan.map_err(CleanError::from).and_then(|plan| {
            let Some(mut plan) = plan else { return Ok(None) };
            if let Some(offset) = kept_from {
                plan.keep_unreplicated(offset);
            }
            let expires_below = store.begin_compaction(&mut plan);
            Ok(Some((expires_below, store.install_compacted(plan.run(&mut || true)?, expires_below)?)))
        });
        if !matches!(cleaned, Ok(None)) {
            world.history.note(world.now, Some(self.me), Some(id), || format!("compacted: {cleaned:?}"));
        }
        match cleaned {
            Ok(_) if world.truth.has_foreign_records || id == world.truth.topics.queue_state() => {}
            Ok(_) if id == world.truth.topics.orders() => self.compare_committed(id, world),
            Ok(_) => self.compare_table(world),
            Err(CleanError::Storage(cause)) => self.trouble(&cause),
            Err(CleanError::Read(_)) => {}
            Err(error) => world.truth.fail("compaction goes on", Some(id), error.to_string()),
        }
    }

    /// If this replica has all that was committed, it must give the same table as all that was committed does.
    pub(super) fn compare_table(&self, world: &mut World) {
        let id = world.truth.topics.table();
        let end = world.truth.end(id);
        let Some(hosted) =
            self.partitions.get(&id).filter(|hosted| hosted.store.replica.high_watermark() == end)
        else {
            return;
        };
        let start = hosted.store.log.log_start_offset();
        if let Some(batches) = read_all(&hosted.store, end) {
            world.truth.table_is_at(self.id, start, &batches);
        }
    }

    /// The same for what a read_committed reader gets of a topic with transactions.
    fn compare_committed(&self, id: TopicPartition, world: &mut World) {
        let store = self.partitions.get(&id).map(|hosted| &hosted.store);
        let Some(store) = store.filter(|store| store.replica.high_watermark() == world.truth.end(id)) else {
            return;
        };
        let (start, end) = (store.log.log_start_offset(), store.replica.last_stable_offset());
        if start < end
            && let Some(mut batches) = read_all(store, end)
            && let Ok(aborted) = store.log.aborted_transactions(start, end, usize::MAX)
        {
            batches.retain(|semel_record::Batch { header, .. }| {
                let mut own = aborted.iter().filter(|one| one.producer_id == header.producer_id);
                !header.attributes.is_control()
                    && !own.any(|one| (one.first_offset..one.last_offset).contains(&header.base_offset))
            });
            world.truth.reader_gets(self.id, start..end, &batches);
        }
    }

    pub(super) fn delete_records(&mut self, id: TopicPartition, before: Offset, world: &mut World) {
        let Some(hosted) = self.partitions.get_mut(&id) else { return };
        let deleted = hosted.store.delete_records(before);
        world
            .history
            .note(world.now, Some(self.me), Some(id), || format!("deleted before {before}: {deleted:?}"));
        if let Err(DeleteRecordsError::Log(RetentionError::Storage(cause))) = deleted {
            self.trouble(&cause);
        }
        self.moved(id, world);
    }
}

/// `None` if the disk does not give them now.
fn read_all(store: &Store<SimDisk>, end: Offset) -> Option<Vec<semel_record::Batch>> {
    let (mut batches, mut next) = (Vec::new(), store.log.log_start_offset());
    while next < end {
        let slice = store.log.read(next, 1 << 20, end, true).ok()?;
        if slice.next_offset <= next {
            break;
        }
        batches.extend(Batches::new(slice.read().ok()?).flatten());
        next = slice.next_offset;
    }
    Some(batches)
}
