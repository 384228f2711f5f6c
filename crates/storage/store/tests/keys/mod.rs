//! The index of idempotency keys, in a replica on a disk that loses what was not synced.

mod damage;
mod limits;
mod model;
mod moves;
mod tables;

use std::{path::PathBuf, sync::Arc};

use bytes::Bytes;
use semel_env::{Disk, sim::SimDisk};
use semel_log::{
    Known, PartitionLog,
    keys::{KeyBudget, KeyIndex, KeyLimits},
};
use semel_model::{
    BrokerId, CoordinatorEpoch, LeaderEpoch, Millis, Offset, PartitionEpoch, ProducerEpoch, ProducerId,
    Sequence, Timestamp,
};
use semel_partition::{Config, FollowerState};
use semel_record::{
    Batch, BatchBuilder, EndTransactionMarker, Outcome, RecordHeader,
    control::end_txn_marker,
    idempotency::{IDEMPOTENCY_KEY, KeyedRecord, key_digest},
};
use semel_store::{FollowError, Store};

const DIR: &str = "/data/t-0";
const START: Timestamp = Timestamp(1_000_000);
const DAY: Millis = Millis(86_400_000);
const AMPLE: KeyLimits = KeyLimits { memory_bytes: 1 << 30, disk_bytes: 1 << 40 };

/// A follower, which takes whatever batches a test makes.
struct Node {
    disk: SimDisk,
    budget: Arc<KeyBudget>,
    store: Store<SimDisk>,
    window: Millis,
    now: Timestamp,
}

impl Node {
    fn new(seed: u64, limits: KeyLimits, window: Millis) -> Self {
        let disk = SimDisk::new(seed);
        disk.create_dir_durably(DIR.as_ref()).unwrap();
        let budget = Arc::new(KeyBudget::new(limits, seed));
        let store = open(&disk, DIR, &budget, window, START);
        Self { disk, budget, store, window, now: START }
    }

    fn keys(&self) -> Arc<KeyIndex<SimDisk>> {
        self.store.log.keys().unwrap().clone()
    }

    fn end(&self) -> Offset {
        self.store.log.log_end_offset()
    }

    fn copy(&mut self, batch: Batch) -> Result<(), FollowError> {
        self.store.replicate(&batch.stamped(self.end(), LeaderEpoch(0)).bytes, self.now)
    }

    /// Appends one record for each of the keys, outside of transactions.
    fn append(&mut self, keys: impl IntoIterator<Item = u64>) {
        self.copy(batch(keys, None, self.now)).unwrap();
    }

    /// Appends `count` runs of `size` keys, each of which is its record's offset.
    fn fill(&mut self, count: u64, size: u64) {
        for _ in 0..count {
            let first = self.end().0.unsigned_abs();
            self.append(first..first + size);
            self.keys().seal(self.now).unwrap();
        }
    }

    fn delete_all_records(&mut self) {
        self.store.leader_moved(self.end(), self.end()).unwrap();
    }

    /// The offset of each key's original.
    fn find(&self, keys: impl IntoIterator<Item = u64>) -> Vec<Option<i64>> {
        let records: Vec<_> = keys.into_iter().map(keyed).collect();
        let mut offsets = vec![None; records.len()];
        for original in self.store.find_keys(&records, self.now).unwrap() {
            offsets[original.index] = Some(original.offset.0);
        }
        offsets
    }

    /// After [`fill`](Self::fill): every key below `end` is known with its offset, and the next thousand are not.
    #[track_caller]
    fn assert_has_exactly(&self, end: u64) {
        let expected = (0..end + 1000).map(|key| (key < end).then_some(key.cast_signed()));
        assert!(self.find(0..end + 1000).into_iter().eq(expected));
    }

    fn power_cut(&mut self) {
        self.store.retire();
        self.disk.crash();
        self.disk.heal();
        self.store = open(&self.disk, DIR, &self.budget, self.window, self.now);
    }

    fn restart(&mut self) {
        self.store.close().unwrap();
        self.power_cut();
    }

    /// The files of runs, the oldest first.
    fn runs(&self) -> Vec<PathBuf> {
        let dir = self.store.log.dir();
        let names = self.disk.read_dir(dir).unwrap().into_iter().map(|entry| entry.name);
        names.filter(|name| name.contains(".keys")).map(|name| dir.join(name)).collect()
    }
}

fn open<D: Disk>(disk: &D, dir: &str, budget: &Arc<KeyBudget>, window: Millis, now: Timestamp) -> Store<D> {
    let config = semel_log::Config { file_delete_delay_ms: Millis(0), ..Default::default() };
    // The oldest checkpoint there may be: everything is read.
    let known = Known { recovery_point: Some(Offset::ZERO), ..Known::default() };
    let (log, _) = PartitionLog::open(
        disk.clone(),
        dir.into(),
        config,
        semel_log::OpenOptions { known, is_start_exact: false },
        now,
    )
    .unwrap();
    let mut store = Store::open(
        semel_metadata::mirror::MirrorRole::NONE,
        BrokerId(1),
        Config::default(),
        log,
        Offset::ZERO,
        now,
    )
    .unwrap();
    store.keep_keys(1, window, budget, now).unwrap();
    follow(&mut store, 0);
    store
}

fn follow<D: Disk>(store: &mut Store<D>, epoch: i32) {
    let (leader_epoch, partition_epoch) = (LeaderEpoch(epoch), PartitionEpoch(epoch));
    store
        .replica
        .become_follower(FollowerState { leader_epoch, partition_epoch, leader: BrokerId(2) })
        .unwrap();
}

fn keyed(key: u64) -> KeyedRecord {
    KeyedRecord { offset_delta: 0, key: key_digest(&key.to_be_bytes()), content: 0 }
}

/// All records have one record key, so that compaction leaves only the last.
fn batch(keys: impl IntoIterator<Item = u64>, transaction: Option<ProducerId>, now: Timestamp) -> Batch {
    let mut builder = match transaction {
        Some(producer_id) => {
            BatchBuilder::new().producer(producer_id, ProducerEpoch(0), Sequence(0)).transactional()
        }
        None => BatchBuilder::new(),
    };
    for key in keys {
        let value = Some(Bytes::copy_from_slice(&key.to_be_bytes()));
        builder.push(now, Some(b"k"), Some(b"v"), &[RecordHeader { key: IDEMPOTENCY_KEY.into(), value }]);
    }
    builder.build().unwrap()
}

fn marker(producer_id: ProducerId, outcome: Outcome, now: Timestamp) -> Batch {
    let marker = EndTransactionMarker { outcome, coordinator_epoch: CoordinatorEpoch(0) };
    end_txn_marker(marker, producer_id, ProducerEpoch(0), now)
}
