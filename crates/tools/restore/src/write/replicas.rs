//! Logs are written as a follower writes them, and closed as at a clean shutdown. That gives them all their indexes, seals and snapshots.

use std::{
    collections::BTreeMap,
    fs::File,
    io::Write as _,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use anyhow::{Result, ensure};
use bytes::{Buf as _, Bytes};
use semel_backup::PartitionCopy;
use semel_env::{Disk as _, Entropy as _, RealDisk, RealEntropy};
use semel_log::{CleanupPolicy, DirectoryId, Identity, LogDir, PartitionName};
use semel_metadata::config::{StaticConfigs, resolve_topic, topic::*};
use semel_model::{
    BrokerEpoch, BrokerId, CoordinatorEpoch, LeaderEpoch, Offset, PartitionEpoch, ProducerEpoch, ProducerId,
    Timestamp, TopicId, TopicPartition,
};
use semel_partition::FollowerState;
use semel_record::{Batch, BatchBuilder, Batches, EndTransactionMarker, Outcome, control::end_txn_marker};
use semel_store::{Checkpoints, ClosedLog, Opening, Store};

use crate::{plan::Plan, source::SavedPartition};

/// Of one batch without records. A segment spans fewer than 2^31 offsets.
const SKIPPED_MAX: i64 = 1 << 30;

/// A new broker's log directory.
pub(super) struct BrokerDir {
    dir: LogDir<RealDisk>,
    checkpoints: Mutex<Checkpoints>,
}

/// The replicas of one partition that this process writes: at least one, and all alike.
pub(super) struct Replicas<'a> {
    name: &'a PartitionName,
    topic: TopicId,
    stores: Vec<(&'a BrokerDir, Store<RealDisk>)>,
    /// Transactions that began before the log's start, and have had no marker since.
    open_before_start: BTreeMap<ProducerId, ProducerEpoch>,
    now: Timestamp,
}

impl BrokerDir {
    pub(super) fn create(path: &Path, node_id: BrokerId, cluster_id: &str) -> Result<Self> {
        let new_directory_id = DirectoryId::from_bytes(RealEntropy.uuid().into_bytes());
        let identity = Identity { cluster_id: Some(cluster_id.to_owned()), node_id, new_directory_id };
        let (dir, _) = LogDir::open(RealDisk, path.to_owned(), &identity)?;
        dir.enable_manifest();
        Ok(Self { dir, checkpoints: Mutex::default() })
    }

    pub(super) fn close(self) -> Result<()> {
        self.checkpoints
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner)
            .write(&self.dir, &mut Checkpoints::default())?;
        Ok(self.dir.mark_clean(BrokerEpoch::NONE)?)
    }
}

impl<'a> Replicas<'a> {
    pub(super) fn create(plan: &Plan, saved: &'a SavedPartition, dirs: &[&'a BrokerDir]) -> Result<Self> {
        let (topic, name, now) = (plan.placed(saved).0, &saved.name, plan.attempt.time.max(plan.cut.time));
        let settings = resolve_topic(&plan.image, BrokerId::NONE, &StaticConfigs::new(), &topic.configs);
        let compact = settings.value(CLEANUP_POLICY).iter().any(|policy| policy == "compact");
        let log = semel_log::Config {
            segment_bytes: settings.value(SEGMENT_BYTES).unsigned_abs(),
            segment_ms: settings.millis(SEGMENT_MS),
            index_interval_bytes: settings.value(INDEX_INTERVAL_BYTES).unsigned_abs(),
            cleanup_policy: CleanupPolicy { delete: false, compact },
            ..semel_log::Config::default()
        };
        let (id, mut closed, mut stores) =
            (TopicPartition { topic: topic.id, ..saved.id }, ClosedLog::NEW, Vec::new());
        closed.history.mirror = plan.image.mirror_role(id);
        for &dir in dirs {
            let (broker, replica) = (dir.dir.meta().node_id, semel_partition::Config::default());
            let (mut store, _) = closed.open(
                &dir.dir,
                Opening { broker, name, id, log: log.clone(), replica, monotonic: now },
                now,
            )?;
            let (leader_epoch, partition_epoch) = (saved.copy.leader_epoch, PartitionEpoch::FIRST);
            store.replica.become_follower(FollowerState {
                leader_epoch,
                partition_epoch,
                leader: BrokerId::NONE,
            })?;
            stores.push((dir, store));
        }
        Ok(Self {
            name,
            topic: topic.id,
            stores,
            open_before_start: saved.copy.open_before_start.iter().copied().collect(),
            now,
        })
    }

    fn first(&self) -> &Store<RealDisk> {
        &self.stores[0].1
    }

    pub(super) fn end(&self) -> Offset {
        self.first().log.log_end_offset()
    }

    /// Moves logs that are still empty.
    pub(super) fn start_at(&mut self, offset: Offset) -> Result<()> {
        if self.first().log.size_in_bytes() == 0 && offset > self.end() {
            for (_, store) in &mut self.stores {
                store.start_over(offset, self.now)?;
            }
        }
        Ok(())
    }

    /// Appends the next extent of `copy`, without the batches that end before its start.
    pub(super) fn append_saved(&mut self, mut bytes: Bytes, copy: &PartitionCopy) -> Result<()> {
        let mut first = None;
        for batch in Batches::new(bytes.clone()) {
            let header = batch?.header;
            ensure!(
                header.next_offset() <= copy.end,
                "the batch at offset {} is beyond the cut",
                header.base_offset
            );
            if first.is_none() && header.next_offset() <= copy.local_start {
                bytes.advance(header.size_in_bytes());
                continue;
            }
            first.get_or_insert(header.base_offset);
            if header.attributes.is_control() {
                self.open_before_start.remove(&header.producer_id);
            }
        }
        if let Some(first) = first {
            self.start_at(first.min(copy.local_start))?;
        }
        self.append(&bytes)
    }

    /// Appends a batch that the source did not have.
    pub(super) fn append_new(&mut self, batch: Batch, epoch: LeaderEpoch) -> Result<()> {
        let epoch = epoch.max(self.first().log.latest_epoch()).max(LeaderEpoch::FIRST);
        self.append(&batch.stamped(self.end(), epoch).bytes)
    }

    fn append(&mut self, batches: &Bytes) -> Result<()> {
        for (_, store) in &mut self.stores {
            let segments = store.log.segment_count();
            store.replicate(batches, self.now)?;
            // Ended transactions stay in memory until the high watermark passes them, and closed segments stay open until they are synced.
            store.leader_moved(store.log.log_end_offset(), Offset::ZERO)?;
            if store.log.segment_count() > segments {
                store.log.flush()?;
            }
        }
        Ok(())
    }

    /// Fills the offsets before `end` with batches that have no records, as compaction leaves them.
    pub(super) fn skip_to(&mut self, end: Offset, epoch: LeaderEpoch) -> Result<()> {
        while self.end() < end {
            let mut builder = BatchBuilder::new();
            builder.push(Timestamp::NONE, None, None, &[]);
            let mut batch = builder.build()?;
            batch.header.last_offset_delta = i32::try_from(end.since(self.end()).min(SKIPPED_MAX) - 1)?;
            self.append_new(batch.emptied(), epoch)?;
        }
        Ok(())
    }

    /// Where the first open transaction begins. `start` is the partition's first offset.
    pub(super) fn first_open(&self, start: Offset) -> Option<Offset> {
        if self.open_before_start.is_empty() {
            self.first().replica.first_open_transaction_offset().map(|first| first.max(start))
        } else {
            Some(start)
        }
    }

    /// Aborts every open transaction with the next producer epoch, which also fences its producer. Returns the producers.
    pub(super) fn abort_open(&mut self, epoch: LeaderEpoch, time: Timestamp) -> Result<Vec<ProducerId>> {
        let mut open = std::mem::take(&mut self.open_before_start);
        let rows =
            self.first().replica.active_producers().filter(|row| row.current_txn_first_offset.is_some());
        open.extend(rows.map(|row| (row.producer_id, row.producer_epoch)));
        for (id, producer_epoch) in &open {
            self.abort(*id, ProducerEpoch(producer_epoch.0.saturating_add(1)), epoch, time)?;
        }
        Ok(open.into_keys().collect())
    }

    /// Appends an abort marker.
    pub(super) fn abort(
        &mut self,
        id: ProducerId,
        producer_epoch: ProducerEpoch,
        epoch: LeaderEpoch,
        time: Timestamp,
    ) -> Result<()> {
        let marker = EndTransactionMarker { outcome: Outcome::Abort, coordinator_epoch: CoordinatorEpoch(0) };
        self.append_new(end_txn_marker(marker, id, producer_epoch, time), epoch)
    }

    /// `start` may be inside the first batch. Returns the logs' directories.
    pub(super) fn close(self, start: Offset) -> Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for (dir, mut store) in self.stores {
            store.leader_moved(store.log.log_end_offset(), start)?;
            store.close()?;
            dir.checkpoints
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .add_replica(self.name, self.topic, &store);
            paths.push(store.log.dir().to_owned());
        }
        Ok(paths)
    }
}

/// Creates the same file in each directory, durably.
pub(super) fn write_file(
    dirs: &[PathBuf],
    name: &str,
    chunks: impl Iterator<Item = Result<Bytes>>,
) -> Result<()> {
    let mut files = dirs.iter().map(|dir| File::create_new(dir.join(name))).collect::<Result<Vec<_>, _>>()?;
    for chunk in chunks {
        let chunk = chunk?;
        files.iter_mut().try_for_each(|file| file.write_all(&chunk))?;
    }
    files.iter().try_for_each(File::sync_all)?;
    Ok(dirs.iter().try_for_each(|dir| RealDisk.sync_dir(dir))?)
}
