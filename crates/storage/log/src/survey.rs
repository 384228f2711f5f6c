//! A log directory that no broker has open, Semel's or Apache Kafka's: what is in it, read without changing anything, and the few
//! changes that make one of Kafka's a directory of Semel's.

mod extent;
mod repairs;
mod txn_check;

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use semel_env::{Disk, DiskFile, Open};
use semel_model::{CoordinatorEpoch, EpochEnd, LeaderEpoch, MetadataIndex, Offset, ProducerId};
use semel_record::{BatchHeader, ControlRecord};

pub use self::{
    extent::{Extent, KafkaCheckpoints},
    repairs::Repairs,
};
use crate::{
    DirectoryId, MetaProperties, Offsets, PartitionDir, PartitionName, StorageError, checkpoint,
    epochs::LeaderEpochs,
    error::Doing,
    journal::{self, Replayed},
    log_dir::{
        CLEAN_SHUTDOWN, HIGH_WATERMARKS, LOG_STARTS, META, RECOVERY_POINTS, read_metadata_index,
        read_topic_id,
    },
    names::{INDEX, LEADER_EPOCHS, LOG, SNAPSHOT, TIME_INDEX, TXN_INDEX, parse_segment_file, segment_file},
    producers::read_control,
    scan::{Headers, Stop},
    snapshot,
};

/// Where Kafka keeps its own metadata, under a name like a partition's.
pub const KAFKA_METADATA: &str = "__cluster_metadata-0";

/// A file in the target of an import, from before its first directory is created until its last is complete.
pub const IMPORT_UNFINISHED: &str = "import.unfinished";

/// A file in each directory that `semel backup restore` is writing. A mount point cannot be filled under another name.
pub const RESTORE_UNFINISHED: &str = "restore.unfinished";

/// The name of `dir` while an import fills it.
#[must_use]
pub fn partial(dir: &Path) -> PathBuf {
    dir.with_added_extension("partial")
}

/// Errors: the log directory `dir` belongs to an import or a restore that has not finished, so a broker would start without the data.
pub fn check_import_finished<D: Disk>(disk: &D, dir: &Path) -> Result<(), StorageError> {
    if disk.file_len(&dir.join(RESTORE_UNFINISHED)).is_ok() {
        let why = "a restore has not finished: if it is no longer running, run `semel backup restore` again";
        return Err(StorageError::invalid("use", dir, why));
    }
    let (marker, partial) = (dir.with_file_name(IMPORT_UNFINISHED), partial(dir));
    let found = if disk.read_dir(&partial).is_ok() && disk.file_len(&dir.join(META)).is_err() {
        partial
    } else if disk.file_len(&marker).is_ok() && read_metadata_index(disk, dir).is_none() {
        marker
    } else {
        return Ok(());
    };
    let why = format!(
        "an import has not finished ({} exists): if it is no longer running, remove what it created in its --to directory, \
         and run `semel import` again",
        found.display()
    );
    Err(StorageError::invalid("use", dir, why))
}

/// What a log directory holds.
#[derive(Clone, Debug)]
pub struct Survey {
    /// Where it is.
    pub path: PathBuf,
    /// Whose it is. The directory id is all zeros if Kafka gave it none.
    pub meta: MetaProperties,
    /// Whether Kafka made it, and it was not [adopted](Self::adopt).
    pub is_kafkas: bool,
    /// Whether a broker has used it; else only one of Kafka's controllers has.
    pub is_brokers: bool,
    /// Whether that broker stopped in order.
    pub is_clean: bool,
    /// The newest of Semel's metadata that its broker has seen.
    pub metadata_index: Option<MetadataIndex>,
    /// By partition; empty if the checkpoint cannot be read.
    pub high_watermarks: Offsets,
    /// The partitions that it holds.
    pub partitions: Vec<PartitionDir>,
    /// The names of its other directories.
    pub others: Vec<String>,
}

impl Survey {
    /// Errors: it is no log directory, or cannot be read.
    pub fn of<D: Disk>(disk: &D, path: &Path) -> Result<Self, StorageError> {
        let entries = disk.read_dir(path).doing("list", path)?;
        let meta_path = path.join(META);
        let text = checkpoint::read_text(disk, &meta_path)?.ok_or_else(|| {
            StorageError::invalid(
                "use",
                path,
                "it has no meta.properties, so it is not a log directory; `semel dev` keeps its logs in DATA/log",
            )
        })?;
        let has = |name: &str| entries.iter().any(|entry| entry.name == name);
        let metadata_index = read_metadata_index(disk, path);
        // Java writes the date into the file, but deployment tools may have rewritten it.
        let is_kafkas = has(KAFKA_METADATA)
            || text.lines().any(|line| line.len() > 1 && line.starts_with('#'))
            || MetaProperties::is_version_0(&text)
            || has("bootstrap.checkpoint") && metadata_index.is_none() && !text.contains("directory.id");
        let meta = if is_kafkas { MetaProperties::parse_kafkas(&text) } else { MetaProperties::parse(&text) };
        let mut survey = Self {
            path: path.to_owned(),
            meta: meta.map_err(|why| StorageError::invalid("read", &meta_path, why))?,
            is_kafkas,
            is_brokers: has(RECOVERY_POINTS),
            is_clean: has(CLEAN_SHUTDOWN),
            metadata_index,
            high_watermarks: checkpoint::read_offsets(disk, &path.join(HIGH_WATERMARKS)).unwrap_or_default(),
            partitions: Vec::new(),
            others: Vec::new(),
        };
        let listed = survey.listed(disk);
        for entry in entries.iter().filter(|entry| entry.is_dir) {
            match PartitionName::parse(&entry.name).filter(|_| entry.name != KAFKA_METADATA) {
                Some(name) => {
                    let path = path.join(&entry.name);
                    let topic_id = match listed.get(&name).and_then(|log| log.topic_id) {
                        None => read_topic_id(disk, &path)?,
                        Some(listed) => {
                            let found = read_topic_id(disk, &path).ok().flatten();
                            found.filter(|found| crate::aside::is_foreign(*found, listed)).or(Some(listed))
                        }
                    };
                    survey.partitions.push(PartitionDir { name, topic_id, path });
                }
                None => survey.others.push(entry.name.clone()),
            }
        }
        survey.is_brokers |= !survey.partitions.is_empty();
        Ok(survey)
    }

    /// Whether a broker in ZooKeeper mode created it. The cluster may have been migrated to KRaft since.
    #[must_use]
    pub fn is_from_zookeeper<D: Disk>(&self, disk: &D) -> bool {
        matches!(checkpoint::read_text(disk, &self.path.join(META)), Ok(Some(text)) if MetaProperties::is_version_0(&text))
    }

    /// Errors: the start offsets of its logs are lost.
    pub fn check_log_starts<D: Disk>(&self, disk: &D) -> Result<(), StorageError> {
        if self.partitions.is_empty() || !self.listed(disk).is_empty() {
            return Ok(());
        }
        let path = self.path.join(LOG_STARTS);
        match checkpoint::read_text(disk, &path)? {
            None if self.is_kafkas => Err(StorageError::invalid("read", &path, "it is missing")),
            // Kafka creates it empty, and fills it periodically and at a clean shutdown.
            Some(text) if text.is_empty() && self.is_kafkas && !self.is_clean => Ok(()),
            _ => checkpoint::read_offsets(disk, &path).map(drop),
        }
    }

    /// Whether a crash has left a journal, without which its segments may be incomplete.
    #[must_use]
    pub fn has_journal<D: Disk>(&self, disk: &D) -> bool {
        has_journal(disk, &self.path)
    }

    /// The logs in its manifest, if it has one that Kafka has not left behind.
    #[must_use]
    pub fn listed<D: Disk>(&self, disk: &D) -> crate::manifest::ListedLogs {
        let manifest =
            (!self.is_kafkas).then(|| crate::manifest::Manifest::read(disk, &self.path).ok().flatten());
        manifest.flatten().map(|manifest| manifest.logs).unwrap_or_default()
    }

    /// As [`LogDir::retention`](crate::LogDir::retention).
    #[must_use]
    pub fn retention<D: Disk>(&self, disk: &D) -> Option<String> {
        checkpoint::read_checked(disk, &self.path.join(crate::metadata_checkpoint::RETENTION))
    }

    /// Whether a file of one of its partitions must be built again, and so need not be copied: after a crash Kafka's indexes may
    /// lack entries and have room for more, and it leaves Semel's seals stale.
    #[must_use]
    pub fn is_stale(&self, file: &str) -> bool {
        let is_index =
            [INDEX, TIME_INDEX, TXN_INDEX].iter().any(|kind| parse_segment_file(file, kind).is_some());
        self.is_kafkas
            && (!self.is_clean && is_index
                || file.starts_with(crate::names::SEAL)
                || parse_segment_file(file, crate::names::DIGESTS).is_some())
    }

    /// Makes a directory of Kafka's one of Semel's; no record is touched. Durable when it returns, and may be repeated after a crash.
    ///
    /// If it has no directory id, set one in `meta` first.
    pub fn adopt<D: Disk>(&self, disk: &D) -> Result<(), StorageError> {
        if !self.is_kafkas {
            return Ok(());
        }
        if self.meta.directory_id == DirectoryId::UNASSIGNED {
            return Err(StorageError::invalid("adopt", &self.path, "it has no directory id"));
        }
        for partition in &self.partitions {
            let dir = &partition.path;
            let names: BTreeSet<String> = files(disk, dir)?.collect();
            for name in names.iter().filter(|name| self.is_stale(name)) {
                disk.remove_file(&dir.join(name)).doing("remove", &dir.join(name))?;
            }
            // To Kafka a segment without this index has no aborted transaction; Semel would read it to find out.
            let bases =
                names.iter().filter_map(|name| parse_segment_file(name, LOG)).filter(|_| self.is_clean);
            for path in bases.map(|base| segment_file(dir, base, TXN_INDEX)) {
                disk.open(&path, Open::Create).doing("create", &path)?;
            }
            disk.sync_dir(dir).doing("sync", dir)?;
        }
        // Kafka makes them empty at its start; one of Semel's that is empty is damaged.
        for path in files(disk, &self.path)?
            .filter(|name| name.ends_with("-checkpoint"))
            .map(|name| self.path.join(name))
        {
            if disk.file_len(&path).doing("read", &path)? == 0 {
                checkpoint::write_offsets(disk, &path, &Offsets::new())?;
            }
        }
        // Kafka compacts beyond its recovery point, where Semel would take the gaps for a torn end.
        let points = self.path.join(RECOVERY_POINTS);
        if !self.is_clean {
            checkpoint::write_offsets(disk, &points, &Offsets::new())?;
        }
        if self.others.iter().any(|name| name == KAFKA_METADATA) {
            let from = self.path.join(KAFKA_METADATA);
            disk.rename(&from, &self.path.join(format!("{KAFKA_METADATA}.kafka"))).doing("rename", &from)?;
        }
        let meta = self.path.join(META);
        disk.write_atomic(&meta, self.meta.render().as_bytes()).doing("write", &meta)
    }
}

/// How a log ends.
#[derive(Clone, Debug)]
pub struct Tail {
    /// Its end, and the leadership of its last batch.
    pub tip: EpochEnd,
    /// The latest leadership that it knows of.
    pub leader_epoch: LeaderEpoch,
    /// The greatest among its producers that are remembered.
    pub producer_id: ProducerId,
    /// The greatest among their markers.
    pub coordinator_epoch: CoordinatorEpoch,
    /// The size of its segments, in bytes.
    pub bytes: u64,
    epochs: LeaderEpochs,
}

impl Tail {
    /// Reads the headers of the last segment, and the first of each other.
    ///
    /// Errors: the log cannot be read; it has what Semel cannot read: messages of the formats before Kafka 0.11, or a compaction
    /// that Kafka has not finished.
    pub fn of<D: Disk>(disk: &D, dir: &Path) -> Result<Self, StorageError> {
        if files(disk, dir)?.any(|name| name.ends_with(".swap")) {
            let why = "Kafka stopped in the middle of a compaction: start it, then shut it down cleanly";
            return Err(StorageError::invalid("use", dir, why));
        }
        let (epochs, names) = (crate::files::read_lossy(disk, &dir.join(LEADER_EPOCHS))?, files(disk, dir)?);
        let epochs = epochs.filter(|text| !crate::epoch_file::breaks_seal(text, names));
        let epochs = epochs.and_then(|text| LeaderEpochs::parse(&text).ok()).unwrap_or_default();
        let mut tail = Self {
            tip: EpochEnd { leader_epoch: LeaderEpoch::NONE, end_offset: Offset::ZERO },
            leader_epoch: epochs.latest().map_or(LeaderEpoch::NONE, |entry| entry.leader_epoch),
            producer_id: ProducerId::NONE,
            coordinator_epoch: CoordinatorEpoch(0),
            bytes: 0,
            epochs,
        };
        let last_snapshot = files(disk, dir)?.filter_map(|name| parse_segment_file(&name, SNAPSHOT)).max();
        let producers = last_snapshot.and_then(|at| snapshot::read(disk, &segment_file(dir, at, SNAPSHOT)));
        for entry in producers.unwrap_or_default() {
            tail.saw(entry.producer_id, entry.coordinator_epoch);
        }
        let segments = segments(disk, dir)?;
        // After a crash the file lacks the epochs that began behind the recovery point.
        let is_known = |(_, path): &(Offset, PathBuf)| {
            let head = disk.open(path, Open::Read).and_then(|file| file.read_vec_at(BatchHeader::SIZE, 0));
            head.is_ok_and(|head| {
                BatchHeader::parse(&head).is_ok_and(|header| header.leader_epoch <= tail.leader_epoch)
            })
        };
        let first_unknown = segments.iter().rposition(is_known).unwrap_or(0);
        for (at, (base, path)) in segments.iter().enumerate() {
            let file = disk.open(path, Open::Read).doing("open", path)?;
            let size = file.len().doing("read", path)?;
            tail.bytes += size;
            refuse_old_format(&file, path, 0, size)?;
            if at >= first_unknown {
                tail.tip.end_offset = *base;
                tail.walk(&file, u32::try_from(size).unwrap_or(u32::MAX)).doing("read", path)?;
            }
        }
        tail.tip.leader_epoch = tail.epoch_before(tail.tip.end_offset);
        Ok(tail)
    }

    /// The leadership that wrote the record before `offset`; [`LeaderEpoch::NONE`] if that is not known.
    #[must_use]
    pub fn epoch_before(&self, offset: Offset) -> LeaderEpoch {
        self.epochs.epoch_at(offset.plus(-1))
    }

    fn walk(&mut self, file: &impl DiskFile, size: u32) -> io::Result<()> {
        let mut headers = Headers::new(file, 0, size);
        loop {
            let (position, header) = match headers.next() {
                Ok(Some(found)) => found,
                Ok(None) | Err(Stop::Bad) => return Ok(()),
                Err(Stop::Io(cause)) => return Err(cause),
            };
            self.tip.end_offset = header.next_offset();
            self.leader_epoch = self.leader_epoch.max(header.leader_epoch);
            self.epochs.assign(header.leader_epoch, header.base_offset);
            self.saw(header.producer_id, CoordinatorEpoch(0));
            match header.attributes.is_control().then(|| read_control(file, position, &header)) {
                Some(Ok(Some(ControlRecord::EndTransaction(marker)))) => {
                    self.saw(header.producer_id, marker.coordinator_epoch);
                }
                Some(Err(Stop::Io(cause))) => return Err(cause),
                Some(Ok(_) | Err(Stop::Bad)) | None => {}
            }
        }
    }

    fn saw(&mut self, producer_id: ProducerId, coordinator_epoch: CoordinatorEpoch) {
        self.producer_id = self.producer_id.max(producer_id);
        self.coordinator_epoch = self.coordinator_epoch.max(coordinator_epoch);
    }
}

/// Reads every batch header of the log in `dir`. In ZooKeeper mode, a topic's message format could change anywhere in a segment.
///
/// Errors: it has messages of the formats before Kafka 0.11.
pub fn check_message_formats<D: Disk>(disk: &D, dir: &Path) -> Result<(), StorageError> {
    for (_, path) in segments(disk, dir)? {
        let file = disk.open(&path, Open::Read).doing("open", &path)?;
        let size = file.len().doing("read", &path)?;
        let (mut headers, mut end) = (Headers::new(&file, 0, u32::try_from(size).unwrap_or(u32::MAX)), 0);
        loop {
            match headers.next() {
                Ok(Some((_, header))) => end += header.size_in_bytes() as u64,
                Ok(None) | Err(Stop::Bad) => break,
                Err(Stop::Io(cause)) => return Err(StorageError::new("read", &path, cause)),
            }
        }
        refuse_old_format(&file, &path, end, size)?;
    }
    Ok(())
}

fn refuse_old_format(
    file: &impl DiskFile,
    path: &Path,
    position: u64,
    size: u64,
) -> Result<(), StorageError> {
    // Every format begins with the offset, the length, four other bytes and the magic. An old message can be shorter than a batch header.
    const PREFIX: usize = 17;
    if position + PREFIX as u64 > size {
        return Ok(());
    }
    let head = file.read_vec_at(PREFIX, position).doing("read", path)?;
    // Zeros are a preallocated file, or damage.
    if head[16] <= 1 && head[8..12] != [0; 4] {
        let why = "its messages use a format older than Kafka 0.11: in Kafka, wait until retention or compaction has removed them, \
                   or copy the topic to a new one and delete it";
        return Err(StorageError::invalid("use", path, why));
    }
    Ok(())
}

/// Whether a log directory has a journal: its broker runs, or has crashed.
#[must_use]
pub fn has_journal<D: Disk>(disk: &D, dir: &Path) -> bool {
    journal::FILES.iter().any(|name| disk.file_len(&dir.join(name)).is_ok())
}

/// Whether a log directory has a journal or a manifest, readable or not.
#[must_use]
pub fn has_own_files<D: Disk>(disk: &D, dir: &Path) -> bool {
    has_journal(disk, dir) || crate::manifest::FILES.iter().any(|name| disk.file_len(&dir.join(name)).is_ok())
}

/// Brings the segments of a broker that crashed up to its journal, as its next start would. Nobody may have the directory open.
///
/// `siblings` are the broker's log directories, into which a log may have been moved.
pub fn replay_journal<D: Disk>(disk: &D, dir: &Path, siblings: &[PathBuf]) -> Result<Replayed, StorageError> {
    if let Some(mut manifest) = crate::manifest::Manifest::read(disk, dir)? {
        let moved = manifest.moved_logs(disk, dir, siblings);
        return manifest.replay_journal(disk, dir, &moved);
    }
    let recovery_points = checkpoint::read_offsets(disk, &dir.join(RECOVERY_POINTS)).unwrap_or_default();
    journal::replay(
        disk,
        dir,
        &recovery_points,
        &journal::MovedLogs::new(),
        journal::JournalPosition::default(),
        &mut |_| Ok(()),
    )
}

/// The segments of the log in `dir`, oldest first, each with its base offset.
pub fn segments<D: Disk>(disk: &D, dir: &Path) -> Result<Vec<(Offset, PathBuf)>, StorageError> {
    Ok(files(disk, dir)?.filter_map(|name| Some((parse_segment_file(&name, LOG)?, dir.join(name)))).collect())
}

fn files<D: Disk>(disk: &D, dir: &Path) -> Result<impl Iterator<Item = String> + use<D>, StorageError> {
    Ok(disk
        .read_dir(dir)
        .doing("list", dir)?
        .into_iter()
        .filter(|entry| !entry.is_dir)
        .map(|entry| entry.name))
}
