//! Logs that are on disk and not open: what is known of them, and their recovery.

use semel_env::Disk;
use semel_log::{
    Known, ListedLog, LogDir, LogDirError, NotedEnd, Opened, PartitionLog, PartitionName, ReadError,
    Recovery, StorageError,
};
use semel_metadata::mirror::MirrorRole;
use semel_model::{
    BrokerId, Completeness, EpochEnd, LeaderEpoch, Offset, Regression, Timestamp, TopicId, TopicPartition,
};
use semel_partition::Evidence;

use crate::Store;

/// A log that is not open: found at the start, given up because it failed, or about to be created.
#[derive(Clone, Copy, Debug)]
pub struct ClosedLog {
    /// The id in its `partition.metadata`, if that was read.
    pub topic_id: Option<TopicId>,
    /// What its recovery may rely on.
    pub known: Known,
    /// As last checkpointed.
    pub high_watermark: Offset,
    /// Everything below was compacted.
    pub cleaned_to: Offset,
    /// The evidence of what it has acknowledged.
    pub history: History,
}

/// What is known of the records that a closed log has acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct History {
    /// The verdict of its last opening, or a loss that has shown since.
    pub completeness: Completeness,
    /// The end of what it had acknowledged when it was last seen.
    pub tip: Option<EpochEnd>,
    /// Whether it has acknowledged nothing since.
    pub is_tip_final: bool,
    /// Whether its directory is gone.
    pub is_missing: bool,
    /// Whether its log directory knows nothing of it. A log is listed before it acknowledges a record, so one with records was put there.
    pub is_unlisted: bool,
    /// Whether the controllers listed its replica as offline when this broker started.
    pub is_doubted: bool,
    /// Which of the records are another cluster's, from the metadata.
    pub mirror: MirrorRole,
}

/// The replica that a [`ClosedLog`] is opened for.
#[derive(Debug)]
pub struct Opening<'a> {
    /// The broker that hosts it.
    pub broker: BrokerId,
    /// The name of its directory.
    pub name: &'a PartitionName,
    /// The partition.
    pub id: TopicPartition,
    /// The settings of its log.
    pub log: semel_log::Config,
    /// Those of the replica.
    pub replica: semel_partition::Config,
    /// The monotonic clock's time, which the replica has to be [told](semel_partition::Replica::set_monotonic) from then on.
    pub monotonic: Timestamp,
}

/// Why a log was not opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Its directory can't be made, or is another topic's.
    #[error(transparent)]
    Directory(#[from] LogDirError),
    /// It can't be recovered.
    #[error(transparent)]
    Log(#[from] ReadError),
}

impl OpenError {
    /// The disk's error, if recovery met one.
    #[must_use]
    pub const fn storage(&self) -> Option<&StorageError> {
        match self {
            Self::Log(ReadError::Storage(cause)) => Some(cause),
            Self::Log(_) | Self::Directory(_) => None,
        }
    }
}

impl ClosedLog {
    /// A log that has yet to be created: nothing is in it, so nothing has to be recovered. The directory's checkpoints must not
    /// [name](crate::Checkpoints::may_name) it.
    pub const NEW: Self =
        Self::of(Known { recovery_point: Some(Offset::ZERO), log_start_offset: Offset::ZERO, clean: true });

    const fn of(known: Known) -> Self {
        let tip = match known.recovery_point {
            Some(end_offset) => Some(EpochEnd { leader_epoch: LeaderEpoch::NONE, end_offset }),
            None => None,
        };
        let completeness = Completeness::Complete;
        let history = History {
            completeness,
            tip,
            is_tip_final: known.clean,
            is_missing: false,
            is_unlisted: false,
            is_doubted: false,
            mirror: MirrorRole::NONE,
        };
        Self { topic_id: None, known, high_watermark: Offset::ZERO, cleaned_to: Offset::ZERO, history }
    }

    /// In place of a log that the metadata counts on, and of which there is no trace.
    pub const LOST: Self = Self {
        history: History {
            completeness: Completeness::Incomplete { high_watermark: Offset::ZERO, tip: None },
            ..Self::NEW.history
        },
        ..Self::NEW
    };

    /// The logs that were in a directory when it was opened, and those that should have been.
    pub fn found<'a, D: Disk>(
        dir: &'a LogDir<D>,
        opened: &'a Opened,
    ) -> impl Iterator<Item = (PartitionName, Self)> + 'a {
        let mut listed = dir.listed_logs();
        let closed = |name: &PartitionName, topic_id, listed: Option<ListedLog>| {
            let noted_start = || dir.noted_known(name).log_start_offset;
            let known = Known {
                recovery_point: opened.recovery_points.get(name).copied(),
                log_start_offset: opened.log_starts.get(name).copied().unwrap_or_else(noted_start),
                clean: opened.clean,
            };
            let mut log = Self {
                topic_id,
                high_watermark: opened.high_watermarks.get(name).copied().unwrap_or(Offset::ZERO),
                cleaned_to: opened.cleaned.get(name).copied().unwrap_or(Offset::ZERO),
                ..Self::of(known)
            };
            if let Some(listed) = listed {
                log.history = History { completeness: listed.completeness, tip: listed.tip, ..log.history };
            } else if opened.replayed.is_damaged {
                log.history.completeness = Self::LOST.history.completeness;
            } else if let Some(topic) = topic_id {
                let noted = dir.noted_end(TopicPartition { topic, partition: name.partition });
                log.history.is_unlisted = noted.is_none() && known.recovery_point.is_none();
                log = log.with_noted(noted);
            }
            log
        };
        let there = opened
            .partitions
            .iter()
            .map(|at| (at.name.clone(), closed(&at.name, at.topic_id, listed.remove(&at.name))));
        let mut logs: Vec<_> = there.collect();
        for (name, listed) in listed.into_iter().filter(|(_, listed)| listed.topic_id.is_some()) {
            let mut log = closed(&name, listed.topic_id, Some(listed));
            log.history.is_missing = true;
            logs.push((name, log));
        }
        logs.into_iter()
    }

    /// Whether this copy of a log is used rather than an `other` in another directory, as after a disk was not mounted for a while.
    #[must_use]
    pub fn supersedes(&self, other: &Self) -> bool {
        let rank = |Self { history, .. }: &Self| {
            let tip = history.tip.map(|tip| (tip.leader_epoch, tip.end_offset));
            (!history.is_missing, !history.completeness.is_incomplete(), tip)
        };
        rank(self) >= rank(other)
    }

    /// Takes over what another log directory knows, if this is the log that is missing there, or has `other` in its place.
    pub fn inherit(&mut self, other: &Self) {
        if !self.history.is_unlisted || self.topic_id != other.topic_id {
            return;
        }
        if other.history.is_missing {
            *self = Self { history: History { is_missing: false, ..other.history }, ..*other };
        } else if other.history.completeness.is_incomplete() {
            self.history.completeness = other.history.completeness;
        }
    }

    /// For a start after a crash without one of the broker's log directories: a log that was rescued from there has left its journal.
    pub const fn doubt_origin(&mut self) {
        if self.history.is_unlisted {
            self.history.completeness = Self::LOST.history.completeness;
        }
    }

    /// Whether it only stood in for a log that was missing.
    #[must_use]
    pub fn is_placeholder(&self) -> bool {
        let is_empty = self.history.tip.is_some_and(|tip| tip.end_offset <= self.known.log_start_offset);
        self.history.completeness.is_incomplete() && is_empty
    }

    pub(crate) const fn listed(&self) -> ListedLog {
        ListedLog {
            topic_id: self.topic_id,
            log_start_offset: self.known.log_start_offset,
            recovery_point: self.known.recovery_point,
            high_watermark: self.high_watermark,
            cleaned_to: self.cleaned_to,
            tip: self.history.tip,
            completeness: self.history.completeness,
        }
    }

    /// A log that has come into the directory since it was opened, if there is one: left by a failure, or `is_restored` from the
    /// trash. The recovery point that was noted in it holds only for the latter.
    pub fn unlisted<D: Disk>(dir: &LogDir<D>, name: &PartitionName, is_restored: bool) -> Option<Self> {
        dir.disk().read_dir(&dir.path().join(name.to_string())).ok()?;
        let noted = dir.noted_known(name);
        Some(Self::of(Known { recovery_point: noted.recovery_point.filter(|_| is_restored), ..noted }))
    }

    /// What has to be remembered of it while it is set aside.
    #[must_use]
    pub fn end_to_note(&self) -> NotedEnd {
        match self.history.completeness {
            Completeness::Incomplete { high_watermark, .. } => {
                NotedEnd::Lost(high_watermark.max(self.high_watermark))
            }
            _ => NotedEnd::At(self.high_watermark),
        }
    }

    /// A log that the manifest does not list, with what was noted when it was set aside.
    #[must_use]
    pub fn with_noted(mut self, end: Option<NotedEnd>) -> Self {
        match end {
            None => {}
            Some(NotedEnd::Lost(high_watermark)) => {
                self.history.completeness = Completeness::Incomplete { high_watermark, tip: None };
            }
            Some(NotedEnd::At(end)) => {
                self.high_watermark = end;
                // Where it ends now says nothing of where it ended.
                self.history.is_tip_final = false;
            }
        }
        self
    }

    /// Whether it keeps its directory from being marked as cleanly shut down.
    #[must_use]
    pub const fn needs_recovery(&self) -> bool {
        !self.known.clean && !self.history.is_missing
    }

    /// Creates or recovers the log, and builds its replica from what is in it.
    #[inline(never)]
    pub fn open<D: Disk>(
        &self,
        dir: &LogDir<D>,
        opening: Opening<'_>,
        now: Timestamp,
    ) -> Result<(Store<D>, Recovery), OpenError> {
        // Recovery may cut a log that has failed, and the journal may still speak of it.
        dir.journal().forget(opening.name).map_err(ReadError::from)?;
        let at = dir.create_partition(opening.name, opening.id.topic)?;
        // Only a manifest names the epoch of a tip.
        let is_start_exact =
            self.known.clean && self.history.tip.is_some_and(|tip| tip.leader_epoch != LeaderEpoch::NONE);
        let options = semel_log::OpenOptions { known: self.known, is_start_exact };
        let (mut log, recovery) = PartitionLog::open(dir.disk().clone(), at.path, opening.log, options, now)?;
        log.attach(dir.journal(), opening.id);
        log.set_cleaned_to(self.cleaned_to);
        log.set_awaits_checkpoint(!Regression::RollNotSynced.is_planted());
        // A checkpoint from before a truncation names offsets that may hold other records now.
        let truncated_to = log.truncated_to().filter(|_| !self.known.clean);
        let high_watermark = truncated_to.map_or(self.high_watermark, |end| end.min(self.high_watermark));
        let tip = self.history.tip.filter(|_| self.history.is_tip_final);
        // A segment with offsets beyond all that the log has had is another's. It must not make this the most complete replica.
        let foreign = recovery
            .corrupt
            .iter()
            .find(|range| is_start_exact && tip.is_some_and(|tip| range.end > tip.end_offset));
        if let Some(range) = foreign {
            match log.truncate(range.start, semel_log::TruncateOptions { keeps_records: true }, now) {
                Ok(path) => tracing::error!(
                    partition = %opening.name, to = %path.unwrap_or_default().display(),
                    "the last segment is not the one that was closed, so it is set aside"
                ),
                Err(error) => {
                    tracing::error!(partition = %opening.name, %error, "cannot set the last segment aside")
                }
            }
        }
        let is_outdated = self.history.tip.is_some_and(|tip| precedes_truncation(&log, tip, truncated_to));
        let evidence = Evidence {
            earlier: self.history.completeness,
            tip,
            high_watermark,
            has_lost_end: recovery.lost.is_some()
                || log.has_lost_producers()
                || is_outdated
                || foreign.zip(tip).is_some_and(|(range, tip)| range.start < tip.end_offset),
            is_doubted: self.history.is_doubted,
            durability: opening.replica.durability,
            log_end_offset: log.log_end_offset(),
        };
        // Nothing tells from where on it has other records than those that were committed.
        let high_watermark = if is_outdated { log.log_start_offset() } else { high_watermark };
        let mut store = Store::open(
            self.history.mirror,
            opening.broker,
            opening.replica,
            log,
            high_watermark,
            opening.monotonic,
        )?;
        store.replica.completeness = evidence.completeness();
        store.replica.set_monotonic(opening.monotonic);
        Ok((store, recovery))
    }
}

/// Whether an earlier leader has written what `log` has at its checkpointed `tip`: its files are from before it was truncated there.
fn precedes_truncation<D: Disk>(log: &PartitionLog<D>, tip: EpochEnd, truncated_to: Option<Offset>) -> bool {
    let last = tip.end_offset.plus(-1);
    (log.log_start_offset()..log.log_end_offset()).contains(&last)
        && truncated_to.is_none_or(|end| end > last)
        && (LeaderEpoch::FIRST..tip.leader_epoch).contains(&log.epoch_at(last))
        && !log.corrupt_ranges().iter().any(|range| (range.start..range.end).contains(&last))
}

#[cfg(test)]
mod tests {
    use semel_env::sim::SimDisk;
    use semel_log::{DirectoryId, Identity};
    use semel_model::MetadataIndex;

    use super::*;
    use crate::Checkpoints;

    #[test]
    fn what_is_known_of_an_unopened_log_outlasts_a_restart() {
        let (disk, name) = (SimDisk::new(1), PartitionName::parse("t-0").unwrap());
        let identity = Identity {
            cluster_id: None,
            node_id: BrokerId(1),
            new_directory_id: DirectoryId::from_bytes([1; 16]),
        };
        let open = || LogDir::open(disk.clone(), "/data".into(), &identity).unwrap();
        let (dir, opened) = open();
        assert!(ClosedLog::unlisted(&dir, &name, false).is_none());
        dir.create_partition(&name, TopicId::from_bytes([2; 16])).unwrap();
        assert_eq!(ClosedLog::unlisted(&dir, &name, false).unwrap().known.recovery_point, None);

        let known = Known { recovery_point: Some(Offset(7)), log_start_offset: Offset(2), clean: false };
        let (mut written, mut points) = (Checkpoints::found(&opened), Checkpoints::new(MetadataIndex(1)));
        points.add_closed(&name, &ClosedLog { high_watermark: Offset(5), ..ClosedLog::of(known) });
        points.write(&dir, &mut written).unwrap();
        assert!(written.may_name(&name));
        drop(dir);

        let (dir, opened) = open();
        let (_, log) = ClosedLog::found(&dir, &opened).next().unwrap();
        assert_eq!(
            (log.known.recovery_point, log.known.log_start_offset, log.high_watermark),
            (Some(Offset(7)), Offset(2), Offset(5))
        );
        assert!(log.needs_recovery());
    }
}
