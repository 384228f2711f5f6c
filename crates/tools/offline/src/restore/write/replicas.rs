//! Logs are written as a follower writes them, and closed as at a clean shutdown. That gives them all their indexes, seals and snapshots.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use anyhow::{Result, ensure};
use bytes::{Buf as _, Bytes};
use semel_bucket::backup::PartitionCopy;
use semel_env::{Disk as _, Entropy as _, RealDisk, RealEntropy};
use semel_log::{CleanupPolicy, DirectoryId, Identity, LogDir, PartitionName, Recovery};
use semel_metadata::config::{StaticConfigs, resolve_topic, topic::*};
use semel_model::{
    BrokerEpoch, BrokerId, Completeness, CoordinatorEpoch, EpochEnd, LeaderEpoch, Offset, PartitionEpoch,
    ProducerEpoch, ProducerId, Timestamp, TopicId, TopicPartition,
};
use semel_partition::FollowerState;
use semel_record::{
    Batch, BatchBuilder, BatchHeader, Batches, EndTransactionMarker, Outcome, control::end_txn_marker,
};
use semel_store::{Checkpoints, ClosedLog, Opening, Store};

use crate::restore::{plan::Plan, source::SavedPartition};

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
        let (id, mut stores) = (TopicPartition { topic: topic.id, ..saved.id }, Vec::new());
        for &dir in dirs {
            let open = |mut closed: ClosedLog| {
                closed.history.mirror = plan.image.mirror_role(id);
                let (broker, replica) = (dir.dir.meta().node_id, semel_partition::Config::default());
                let opening = Opening { broker, name, id, log: log.clone(), replica, monotonic: now };
                let (mut store, recovery) = closed.open(&dir.dir, opening, now)?;
                let (leader_epoch, partition_epoch) = (saved.copy.leader_epoch, PartitionEpoch::FIRST);
                store.replica.become_follower(FollowerState {
                    leader_epoch,
                    partition_epoch,
                    leader: BrokerId::NONE,
                })?;
                Ok((store, recovery))
            };
            let store = match resume(&dir.dir, saved, now, open) {
                Some(store) => store,
                None => {
                    if_exists(fs::remove_dir_all(dir.dir.path().join(name.to_string())))?;
                    open(ClosedLog::NEW)?.0
                }
            };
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

    /// The shortest. They differ only until they have caught up after an interruption.
    fn first(&self) -> &Store<RealDisk> {
        let stores = self.stores.iter().map(|(_, store)| store);
        stores.min_by_key(|store| store.log.log_end_offset()).unwrap_or(&self.stores[0].1)
    }

    pub(super) fn end(&self) -> Offset {
        self.first().log.log_end_offset()
    }

    /// Moves logs that are still empty.
    pub(super) fn start_at(&mut self, offset: Offset) -> Result<()> {
        for (_, store) in &mut self.stores {
            if store.log.size_in_bytes() == 0 && offset > store.log.log_end_offset() {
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
            let (segments, mut rest) = (store.log.segment_count(), batches.clone());
            while let Ok(header) = BatchHeader::parse(&rest)
                && header.next_offset() <= store.log.log_end_offset()
            {
                rest.advance(header.size_in_bytes());
            }
            store.replicate(&rest, self.now)?;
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
            let marker =
                EndTransactionMarker { outcome: Outcome::Abort, coordinator_epoch: CoordinatorEpoch(0) };
            self.append_new(
                end_txn_marker(marker, *id, ProducerEpoch(producer_epoch.0.saturating_add(1)), time),
                epoch,
            )?;
        }
        Ok(open.into_keys().collect())
    }

    /// Skips `count` offsets. Batches without records have no age, so the first is a marker of no producer, which readers do not get.
    /// Without it, the gap would expire with the old records.
    pub(super) fn append_gap(&mut self, count: i64, epoch: LeaderEpoch, time: Timestamp) -> Result<()> {
        let end = self.end().plus(count);
        let marker =
            EndTransactionMarker { outcome: Outcome::Commit, coordinator_epoch: CoordinatorEpoch(0) };
        self.append_new(end_txn_marker(marker, ProducerId::NONE, ProducerEpoch::NONE, time), epoch)?;
        self.skip_to(end, epoch)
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

/// What an interrupted restore has written of the saved batches, unless that is nothing or in doubt.
fn resume(
    dir: &LogDir<RealDisk>,
    saved: &SavedPartition,
    now: Timestamp,
    open: impl Fn(ClosedLog) -> Result<(Store<RealDisk>, Recovery)>,
) -> Option<Store<RealDisk>> {
    let (copy, path) = (&saved.copy, dir.path().join(saved.name.to_string()));
    // The first is rewritten from its state. For the second, every marker has to be seen.
    let mut closed = ClosedLog::unlisted(dir, &saved.name, false)
        .filter(|_| !saved.name.topic.is_internal() && copy.open_before_start.is_empty())?;
    closed.known.log_start_offset = copy.local_start;
    copy.key_files.iter().try_for_each(|file| if_exists(fs::remove_file(path.join(&file.name)))).ok()?;
    let (mut store, recovery) = open(closed).ok()?;
    // What follows the saved batches is written anew.
    store.diverged(EpochEnd { leader_epoch: store.log.latest_epoch(), end_offset: copy.end }, now).ok()?;
    let is_intact = recovery.corrupt.is_empty() && recovery.lost.is_none() && !store.log.has_lost_producers();
    store.replica.completeness = Completeness::Complete;
    let has_batches = (copy.local_start.plus(1)..=copy.end).contains(&store.log.log_end_offset());
    (is_intact && has_batches).then_some(store)
}

fn if_exists(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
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
