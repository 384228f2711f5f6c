//! Logs that are on disk and not open: what is known of them, and their recovery.

use semel_env::Disk;
use semel_log::{
    Known, LogDir, LogDirError, Opened, PartitionLog, PartitionName, ReadError, Recovery, StorageError,
};
use semel_model::{BrokerId, Offset, Regression, Timestamp, TopicId, TopicPartition};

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
        Self { topic_id: None, known, high_watermark: Offset::ZERO, cleaned_to: Offset::ZERO }
    }

    /// The logs that were in a directory when it was opened.
    pub fn found<'a, D: Disk>(
        dir: &'a LogDir<D>,
        opened: &'a Opened,
    ) -> impl Iterator<Item = (PartitionName, Self)> + 'a {
        opened.partitions.iter().map(|at| {
            let name = &at.name;
            let noted_start = || dir.noted_known(name).log_start_offset;
            let log = Self {
                topic_id: at.topic_id,
                known: Known {
                    recovery_point: opened.recovery_points.get(name).copied(),
                    log_start_offset: opened.log_starts.get(name).copied().unwrap_or_else(noted_start),
                    clean: opened.clean,
                },
                high_watermark: opened.high_watermarks.get(name).copied().unwrap_or(Offset::ZERO),
                cleaned_to: opened.cleaned.get(name).copied().unwrap_or(Offset::ZERO),
            };
            (name.clone(), log)
        })
    }

    /// A log that has come into the directory since it was opened, if there is one: left by a failure, or `is_restored` from the
    /// trash. The recovery point that was noted in it holds only for the latter.
    pub fn unlisted<D: Disk>(dir: &LogDir<D>, name: &PartitionName, is_restored: bool) -> Option<Self> {
        dir.disk().read_dir(&dir.path().join(name.to_string())).ok()?;
        let noted = dir.noted_known(name);
        Some(Self::of(Known { recovery_point: noted.recovery_point.filter(|_| is_restored), ..noted }))
    }

    /// Whether it keeps its directory from being marked as cleanly shut down.
    #[must_use]
    pub const fn needs_recovery(&self) -> bool {
        !self.known.clean
    }

    /// Creates or recovers the log, and builds its replica from what is in it.
    pub fn open<D: Disk>(
        &self,
        dir: &LogDir<D>,
        opening: Opening<'_>,
        now: Timestamp,
    ) -> Result<(Store<D>, Recovery), OpenError> {
        // Recovery may cut a log that has failed, and the journal may still speak of it.
        dir.journal().forget(opening.name).map_err(ReadError::from)?;
        let at = dir.create_partition(opening.name, opening.id.topic)?;
        let (mut log, recovery) =
            PartitionLog::open(dir.disk().clone(), at.path, opening.log, self.known, now)?;
        log.attach(dir.journal(), opening.id);
        log.set_cleaned_to(self.cleaned_to);
        log.set_awaits_checkpoint(!Regression::RollNotSynced.is_planted());
        let mut store =
            Store::open(opening.broker, opening.replica, log, self.high_watermark, opening.monotonic)?;
        store.replica.set_monotonic(opening.monotonic);
        Ok((store, recovery))
    }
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
