//! A leader's logs during one attempt at a cut: held before commits are paused, and ended during the pause.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use semel_broker_replicas::{Isolation, Partition};
use semel_bucket::backup::{Copies, PartitionCopy};
use semel_env::RealDisk;
use semel_log::{EpochEntry, HeldSlice, LogHold, keys::HeldKeys};
use semel_metadata::tier::TierPointer;
use semel_model::{LeaderEpoch, Offset, TopicPartition, causes::one_line};
use semel_object_storage::cut::{copy::LeaderLog, lasting_bytes_min};
use semel_proto::internal::v1::CutEnd;

use crate::backup::Backups;

/// After this time without an upload, the broker that takes the cut has failed.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
const REMOVED: &str = "its replica was removed";

/// The latest attempt that this broker has heard of.
#[derive(Default)]
pub(crate) struct HeldLogs {
    attempt: Option<(u64, Duration)>,
    /// The broker that made it.
    pub(crate) taker: Option<i32>,
    pub(crate) repack_below: u64,
    logs: BTreeMap<TopicPartition, HeldLog>,
}

/// All that is needed to upload a partition's part of a cut.
pub(crate) struct HeldLog {
    pub(crate) partition: Arc<Partition>,
    /// What the backup keeps. The held batches begin at its end.
    pub(crate) copy: PartitionCopy,
    /// When the hold began.
    pub(crate) log: LeaderLog,
    pub(crate) is_compacted: bool,
    /// Whether its records leave the backup at about the same time as those of its topic's other partitions.
    pub(crate) can_be_packed: bool,
    /// See [`semel_object_storage::cut::lasting_bytes_min`].
    pub(crate) lasting_bytes_min: u64,
    pub(crate) epochs: Vec<EpochEntry>,
    pub(crate) pointer: Option<TierPointer>,
    pub(crate) keys: Option<HeldKeys<RealDisk>>,
    /// Until the end is noted.
    hold: Option<LogHold<RealDisk>>,
    /// From then on. They may go beyond `end`.
    pub(crate) slices: Vec<HeldSlice<RealDisk>>,
    pub(crate) end: Offset,
}

/// How many topics this broker leads, and how many partitions of the one in question.
#[derive(Clone, Copy)]
struct Led {
    topics: usize,
    partitions: usize,
}

impl HeldLogs {
    /// Holds the logs that continue `copies`, and returns their start offsets. Blocks.
    pub(crate) fn prepare(
        &mut self,
        backups: &Backups,
        attempt: u64,
        copies: Copies,
    ) -> Result<Vec<i64>, String> {
        if self.check(attempt).is_err() {
            self.logs.clear();
        }
        self.attempt = Some((attempt, backups.clock.monotonic()));
        let mut topics = BTreeMap::<_, usize>::new();
        copies.keys().for_each(|id| *topics.entry(id.topic).or_default() += 1);
        let hold = |(id, copy): (TopicPartition, _)| {
            let led = Led { topics: topics.len(), partitions: topics[&id.topic] };
            let held = HeldLog::new(backups, id, copy, self.repack_below, led)?;
            let start = held.copy.start.0;
            self.logs.insert(id, held);
            Ok(start)
        };
        copies.into_iter().map(hold).collect()
    }

    /// Ends a partition's hold at its high watermark.
    pub(crate) fn note_end(
        &mut self,
        backups: &Backups,
        attempt: u64,
        id: TopicPartition,
    ) -> Result<CutEnd, String> {
        self.check(attempt)?;
        let mut held = match self.logs.remove(&id) {
            Some(held) => held,
            // It is too late to hold a log, unless nothing was ever removed from it: its topic is new.
            None => match HeldLog::new(
                backups,
                id,
                PartitionCopy::default(),
                0,
                Led { topics: 1, partitions: 1 },
            )? {
                held if held.log.start == Offset::ZERO && held.log.cleaned_to == Offset::ZERO => held,
                held => return Err(of(&held.partition, "its leader has changed")),
            },
        };
        let end = held.note_end().map_err(|why| of(&held.partition, &why))?;
        self.logs.insert(id, held);
        Ok(end)
    }

    /// Ends the attempt, and returns the logs whose ends were noted.
    pub(crate) fn take(&mut self, attempt: u64) -> Result<Vec<HeldLog>, String> {
        self.check(attempt)?;
        self.attempt = None;
        Ok(std::mem::take(&mut self.logs).into_values().filter(|held| held.hold.is_none()).collect())
    }

    pub(crate) fn expire(&mut self, now: Duration) {
        if self.attempt.take_if(|(_, since)| now > *since + ATTEMPT_TIMEOUT).is_some() {
            // Closing a large file that was deleted takes long.
            semel_env::blocking(|| self.logs.clear());
        }
    }

    fn check(&self, attempt: u64) -> Result<(), String> {
        let is_current = self.attempt.is_some_and(|(current, _)| current == attempt);
        is_current.then_some(()).ok_or_else(|| "it was not prepared for this cut".to_owned())
    }
}

impl HeldLog {
    fn new(
        backups: &Backups,
        id: TopicPartition,
        copy: PartitionCopy,
        repack_below: u64,
        led: Led,
    ) -> Result<Self, String> {
        let partition = backups.partitions.by_id(id).map_err(|failure| failure.message)?;
        // The keys of tiered records cannot be replayed from the restored log.
        let unsealed = partition
            .tend(|replica, log| log.keys().filter(|keys| keys.sealed_end() < replica.tier.end()).cloned());
        if let Some(keys) = unsealed.flatten() {
            keys.seal(backups.now()).map_err(|error| of(&partition, &one_line(&error)))?;
        }
        Self::hold(&partition, copy, repack_below, led).map_err(|why| of(&partition, &why))
    }

    fn hold(
        partition: &Arc<Partition>,
        mut copy: PartitionCopy,
        repack_below: u64,
        led: Led,
    ) -> Result<Self, String> {
        let held = partition.tend(|replica, local| {
            let high_watermark =
                replica.latest_offset(Isolation::ReadUncommitted, None).map_err(|error| one_line(&error))?;
            let (start, tier) = (replica.earliest_offset(), &replica.tier);
            if tier.is_unknown()
                || tier.end() > high_watermark
                || local.keys().is_some_and(|keys| keys.sealed_end() < tier.end())
            {
                return Err("its leader has not caught up with its tiered records".to_owned());
            }
            let log = LeaderLog {
                start,
                local_start: start.max(tier.end()),
                high_watermark,
                leader_epoch: replica.leader_epoch(),
                epoch_at_copy_end: local.epoch_at(copy.end.plus(-1)),
                cleaned_to: Some(local.cleaned_to())
                    .filter(|to| *to > local.log_start_offset())
                    .unwrap_or(Offset::ZERO),
                bytes: local.size_in_bytes(),
            };
            copy.follow(&log);
            let config = local.config();
            let is_compacted = config.cleanup_policy.compact;
            // Under a size limit alone, a quiet partition would keep the objects of a busy one for years.
            let can_be_packed =
                !is_compacted && (config.retention_ms.is_some() || config.retention_bytes.is_none());
            let lasting_bytes_min =
                lasting_bytes_min(led.topics, if can_be_packed { led.partitions } else { 1 });
            let mut hold = local.hold(copy.end).map_err(|error| one_line(&error))?;
            // The backup may have the only intact copy of what would be uploaded again.
            if local.corrupt_ranges().is_empty() {
                let end = copy.end;
                copy.repack(&log, hold.bytes(), repack_below, lasting_bytes_min);
                if copy.end != end {
                    hold = local.hold(copy.end).map_err(|error| one_line(&error))?;
                }
            }
            copy.leader_epoch = log.leader_epoch;
            copy.open_before_start.clear();
            if replica.first_open_transaction_offset().is_some_and(|first| first < copy.local_start) {
                let open = replica
                    .active_producers()
                    .filter(|row| row.current_txn_first_offset.is_some_and(|first| first < copy.local_start));
                copy.open_before_start.extend(open.map(|row| (row.producer_id, row.producer_epoch)));
            }
            let mut epochs = local.epoch_history().to_vec();
            epochs.push(EpochEntry { leader_epoch: log.leader_epoch, start_offset: local.log_end_offset() });
            let mut keys = local.keys().map(|keys| keys.hold());
            if let Some(keys) = &mut keys {
                // Any beyond that are an earlier leader's.
                keys.truncate(local.log_end_offset());
            }
            Ok(Self {
                partition: partition.clone(),
                copy,
                log,
                is_compacted,
                can_be_packed,
                lasting_bytes_min,
                epochs,
                pointer: tier.pointer.clone(),
                keys,
                hold: Some(hold),
                slices: Vec::new(),
                end: high_watermark,
            })
        });
        held.ok_or(REMOVED)?
    }

    fn note_end(&mut self) -> Result<CutEnd, String> {
        let (hold, leader_epoch) = (self.hold.take(), self.log.leader_epoch);
        let noted = self.partition.tend(|replica, local| {
            let end = replica
                .latest_offset(Isolation::ReadUncommitted, Some(leader_epoch))
                .map_err(|error| one_line(&error))?;
            let slices =
                hold.and_then(|hold| local.finish_hold(hold)).ok_or("its log was truncated or reopened")?;
            Ok::<_, String>((end, replica.last_stable_offset(), slices))
        });
        (self.end, self.copy.last_stable_offset, self.slices) = noted.ok_or(REMOVED)??;
        if let Some(keys) = &mut self.keys {
            // They were sealed before the pause, so every commit that they know of is below the end.
            keys.truncate(self.end);
        }
        let last_epoch = epoch_at(&self.epochs, self.end.plus(-1));
        Ok(CutEnd {
            leader_epoch: leader_epoch.0,
            last_stable_offset: self.copy.last_stable_offset.0,
            high_watermark: self.end.0,
            last_epoch: (last_epoch != LeaderEpoch::NONE).then_some(last_epoch.0),
        })
    }
}

/// Who wrote `offset`; [`LeaderEpoch::NONE`] if that is not known.
pub(crate) fn epoch_at(epochs: &[EpochEntry], offset: Offset) -> LeaderEpoch {
    let begun = &epochs[..epochs.partition_point(|entry| entry.start_offset <= offset)];
    begun.last().map_or(LeaderEpoch::NONE, |entry| entry.leader_epoch)
}

/// An error with its partition.
pub(crate) fn of(partition: &Partition, why: &str) -> String {
    format!("partition {}: {why}", partition.name())
}
