//! Replicas that are to move to another log directory of this broker (KIP-113): one at a time, while they are read and written.
//!
//! The cleaner's thread does it, so that a log is not compacted while it moves. A move that a restart cuts short begins anew.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use semel_env::blocking;
use semel_kafka_wire::ErrorCode;
use semel_log::{PartitionName, Relocation, StorageError, SwitchError};
use semel_metadata::config::broker::REPLICA_ALTER_LOG_DIRS_IO_MAX_BYTES_PER_SECOND;
use semel_model::{TopicPartition, causes::one_line};
use semel_partition::throttle::Quota;

use crate::{
    directory::{Attention, Call, Directory},
    failure::Failure,
    flusher::Flush as _,
    partition::{Partition, switch_directory},
    partitions::Partitions,
};

/// When one round of copying had no more than this to do, the partition stands still for the rest.
const LAST_BYTES: u64 = 4 << 20;

/// While a move lasts, other logs are compacted this often.
const MEANWHILE: Duration = Duration::from_secs(15);

/// Where replicas are to go.
#[derive(Default)]
pub struct Relocations {
    wanted: Mutex<BTreeMap<TopicPartition, Move>>,
    /// Held while `wanted` and the directories' notes of it change together. `wanted` is never held over a disk's work.
    noting: Mutex<()>,
    /// Of the cleaner's thread.
    pub(crate) attention: Attention,
}

#[derive(Clone)]
struct Move {
    name: PartitionName,
    to: Arc<Directory>,
    /// In bytes a second, beside the broker's own limit.
    rate_max: u64,
}

impl Relocations {
    /// Where a replica is to go, if anywhere.
    pub fn target_of(&self, id: TopicPartition) -> Option<Arc<Directory>> {
        self.wanted.lock().get(&id).map(|wanted| wanted.to.clone())
    }

    fn is_wanted(&self, id: TopicPartition, to: &Arc<Directory>) -> bool {
        self.target_of(id).is_some_and(|target| Arc::ptr_eq(&target, to))
    }

    /// Has the cleaner's thread look at its settings again.
    pub fn wake_cleaner(&self) {
        self.attention.call(Call::Relocate);
    }

    /// Begins to move a replica to one of `log.dirs`. To name the one where it is ends a move.
    ///
    /// Errors: LOG_DIR_NOT_FOUND; KAFKA_STORAGE_ERROR if either directory has failed, or it can't take the log; REPLICA_NOT_AVAILABLE.
    pub fn relocate(
        &self,
        partitions: &Partitions,
        topic: &str,
        partition: i32,
        path: &Path,
    ) -> Result<(), Failure> {
        self.relocate_at(partitions, topic, partition, path, u64::MAX)
    }

    /// Whether any replica is to move.
    pub fn is_moving_any(&self) -> bool {
        !self.wanted.lock().is_empty()
    }

    /// As [`relocate`](Self::relocate), with at most `rate_max` bytes a second until the broker restarts.
    pub fn relocate_at(
        &self,
        partitions: &Partitions,
        topic: &str,
        partition: i32,
        path: &Path,
        rate_max: u64,
    ) -> Result<(), Failure> {
        let failed = || Failure::new(ErrorCode::KafkaStorageError, "the log directory has failed");
        let Some(to) = partitions.directories().iter().find(|directory| directory.dir.path() == path) else {
            let unknown =
                Failure::new(ErrorCode::LogDirNotFound, format!("{} is not a log directory", path.display()));
            return Err(if partitions.unusable_directories().iter().any(|dir| dir.path == path) {
                failed()
            } else {
                unknown
            });
        };
        let partition = partitions.by_name(topic, partition).map_err(|failure| match failure.code {
            ErrorCode::KafkaStorageError => failure,
            // Kafka's tool asks again after this one, until a reassignment has brought the replica here.
            _ => Failure::new(ErrorCode::ReplicaNotAvailable, failure.message),
        })?;
        if to.dir.has_failed() || partition.directory().dir.has_failed() {
            return Err(failed());
        }
        if partition.is_offline() {
            return Err(Failure::new(ErrorCode::KafkaStorageError, "the replica is offline"));
        }
        blocking(|| self.want(&partition, to, rate_max))
            .map_err(|error| Failure::new(ErrorCode::KafkaStorageError, one_line(&error)))?;
        self.attention.call(Call::Relocate);
        Ok(())
    }

    /// Takes up the moves that the last process left.
    pub(crate) fn resume(&self, partitions: &Partitions) {
        for to in partitions.directories().iter().filter(|to| !to.dir.has_failed()) {
            for name in to.dir.awaited_logs().inspect_err(|error| to.trouble(error)).unwrap_or_default() {
                let resumed = self.relocate(partitions, name.topic.as_str(), name.partition.0, to.dir.path());
                if let Err(failure) = resumed {
                    tracing::warn!(partition = %name, to = %to.dir.path().display(), error = failure.message, "cannot move log");
                    forget(&Move { name, to: to.clone(), rate_max: u64::MAX });
                }
            }
        }
    }

    fn want(&self, partition: &Partition, to: &Arc<Directory>, rate_max: u64) -> Result<(), StorageError> {
        let (_noting, name) = (self.noting.lock(), partition.log_name());
        if !Arc::ptr_eq(to, &partition.directory()) {
            Relocation::new(&to.dir, name.clone()).check()?;
            to.dir.await_log(&name)?;
        }
        let earlier = self.wanted.lock().insert(partition.id, Move { name, to: to.clone(), rate_max });
        earlier.filter(|earlier| !Arc::ptr_eq(&earlier.to, to)).inspect(forget);
        Ok(())
    }

    /// Unless the replica is wanted elsewhere by now.
    fn end(&self, id: TopicPartition, ended: &Move) {
        let _noting = self.noting.lock();
        if self.is_wanted(id, &ended.to) {
            forget(ended);
            self.wanted.lock().remove(&id);
        }
    }
}

fn forget(Move { name, to, .. }: &Move) {
    if !to.dir.has_failed()
        && let Err(error) = to.dir.stop_awaiting(name)
    {
        to.trouble(&error);
    }
}

/// Does the next move, to its end or until `stop`, and calls `meanwhile` now and then; whether there was one.
pub(crate) fn relocate_one(
    partitions: &Partitions,
    relocations: &Relocations,
    stop: &AtomicBool,
    meanwhile: &mut dyn FnMut(),
) -> bool {
    let next = relocations.wanted.lock().first_key_value().map(|(id, wanted)| (*id, wanted.clone()));
    let Some((id, wanted)) = next else { return false };
    let to = wanted.to.clone();
    if let Ok(partition) = partitions.by_id(id)
        && !Arc::ptr_eq(&partition.directory(), &to)
    {
        let goes_on = || {
            !stop.load(Ordering::Relaxed)
                && relocations.is_wanted(id, &to)
                && !partition.is_retired()
                && !partition.is_offline()
                && !to.dir.has_failed()
        };
        let (mut quota, mut others_at) = (Quota::default(), partitions.clock.monotonic() + MEANWHILE);
        let mut pace = |bytes| {
            quota.take(bytes);
            while goes_on() {
                if partitions.clock.monotonic() >= others_at {
                    meanwhile();
                    others_at = partitions.clock.monotonic() + MEANWHILE;
                }
                let rate = partitions
                    .settings
                    .value(REPLICA_ALTER_LOG_DIRS_IO_MAX_BYTES_PER_SECOND)
                    .unsigned_abs()
                    .min(wanted.rate_max);
                if quota.room(rate, partitions.clock.monotonic()) > 0 {
                    return true;
                }
                // The rate may be raised.
                relocations
                    .attention
                    .wait(Duration::from_millis(quota.wait(rate).0.min(1000).unsigned_abs()));
            }
            false
        };
        let (name, path) = (partition.name(), to.dir.path().display());
        match relocate(partitions, &partition, &to, &mut pace) {
            Ok(true) => tracing::info!(partition = name, to = %path, "moved to another log directory"),
            Err(error) if goes_on() => {
                tracing::warn!(partition = name, to = %path, error = format!("{error:#}"), "cannot move log");
            }
            // The next start takes it up.
            Ok(false) | Err(_) if stop.load(Ordering::Relaxed) => return true,
            Ok(false) | Err(_) => {
                tracing::info!(partition = name, to = %path, "move between log directories was cancelled")
            }
        }
    }
    relocations.end(id, &wanted);
    true
}

/// `pace` is told what was copied, and says whether to go on; false if it said no.
fn relocate(
    partitions: &Partitions,
    partition: &Partition,
    to: &Arc<Directory>,
    pace: &mut dyn FnMut(u64) -> bool,
) -> Result<bool, anyhow::Error> {
    let name = partition.log_name();
    partitions.forget_name(to, &name)?;
    let (from, mut relocation) = (Arc::clone(&partition.directory()), Relocation::new(&to.dir, name.clone()));
    // Until little is left. That is never, if the partition is written to faster than it may be copied.
    let mut round = |pace: &mut dyn FnMut(u64) -> bool| {
        let Some(segments) = partition.tend(|_, log| log.segments_to_copy()) else { return Ok(None) };
        if relocation.copy(&segments, pace).map_err(SwitchError::Stayed)? > LAST_BYTES {
            return Ok(None);
        }
        // So that there is little to sync while the partition stands still.
        partition.sync().map_err(SwitchError::Stayed)?;
        // Only the directory's checkpoint says where a log starts: deleted records must not come back with a crash.
        let mut written = to.checkpoints.lock();
        written.write_log_start(&to.dir, &name, partition.local_start()).map_err(SwitchError::Stayed)?;
        let (unique, now) = (partitions.entropy.uuid().as_u128(), partitions.clock.now());
        // A move is a way to free space.
        from.reserve().cover(|| switch_directory(partition, &mut relocation, to, unique, now))
    };
    let mut switched = Ok(None);
    while matches!(switched, Ok(None)) && pace(0) {
        switched = round(pace);
    }
    if let Ok(None) | Err(SwitchError::Stayed(_)) = switched
        && let Err(error) = relocation.remove()
    {
        to.trouble(&error);
    }
    let Some(old) = switched? else { return Ok(false) };
    partitions.checkpoint(to);
    partitions.checkpoint(&from);
    partitions.remove_later(from, old);
    Ok(true)
}
