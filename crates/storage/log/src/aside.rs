//! Logs that are kept and not served: strays, which the metadata does not know, and those of deleted topics that can be restored.
//!
//! ```text
//!   <topic>-<partition>.<topic id in hex>.<number>-stray
//!   <topic>-<partition>.<topic id in hex>-trashed
//! ```

use std::{
    io,
    path::{Path, PathBuf},
    sync::atomic::Ordering,
};

use semel_env::{DirEntry, Disk, Open};
use semel_model::{Offset, PartitionIndex, TopicId, TopicPartition};

use crate::{
    Known, LogDir, checkpoint,
    error::{Doing, StorageError},
    log_dir::{DELETE, read_topic_id, with_room},
    names::{PartitionName, SET_ASIDE},
};

/// With an offset, the name of an empty file: a second copy of the start of a log that is set aside.
const START: &str = "semel-start-";
const STRAY: &str = "-stray";
/// As long as the end of the first stray's name, so that the one can become the other.
const TRASHED: &str = "-trashed";
/// How often the log of one partition is set aside before an operator must look.
const STRAYS_MAX: u32 = 100;

/// The log of a deleted topic's partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrashedLog {
    /// Whose it is.
    pub partition: TopicPartition,
    /// Its directory's name without the ending.
    stem: String,
}

impl TrashedLog {
    fn parse(name: &str) -> Option<Self> {
        Self::of_stem(name.strip_suffix(TRASHED)?)
    }

    fn of_stem(stem: &str) -> Option<Self> {
        let (partition, id) = stem.rsplit_once('.')?;
        let topic = TopicId::from_bytes(u128::from_str_radix(id, 16).ok()?.to_be_bytes());
        let partition = PartitionIndex(partition.rsplit_once('-')?.1.parse().ok()?);
        Some(Self { partition: TopicPartition { topic, partition }, stem: stem.to_owned() })
    }
}

impl<D: Disk> LogDir<D> {
    /// Renames a partition's directory to `<name>.<topic id>.<number>-stray`, on stable storage when this returns. Nothing
    /// deletes it there. Returns that path.
    pub fn set_partition_aside(
        &self,
        name: &PartitionName,
        topic_id: TopicId,
    ) -> Result<PathBuf, StorageError> {
        self.journal().forget(name)?;
        let to = self.make_stray(&self.path_of(name), self.stray_paths(name, topic_id))?;
        self.partitions.fetch_sub(1, Ordering::Relaxed);
        Ok(to)
    }

    /// Keeps a partition's directory as [records that were cut off](crate::cut_off), on stable storage when this returns. Returns its path.
    pub fn keep_partition(
        &self,
        name: &PartitionName,
        topic_id: TopicId,
        now: semel_model::Timestamp,
    ) -> Result<PathBuf, StorageError> {
        let to = crate::cut_off::free_path(self.disk(), self.path(), name, topic_id, now);
        self.journal().forget(name)?;
        self.rename(&self.path_of(name), &to)?;
        self.partitions.fetch_sub(1, Ordering::Relaxed);
        Ok(to)
    }

    /// Renames the directory of a deleted topic's partition to `<name>.<topic id>-trashed`, on stable storage when this returns.
    pub fn trash_partition(&self, name: &PartitionName, topic_id: TopicId) -> Result<(), StorageError> {
        let to = self.aside_path(name, topic_id, TRASHED);
        if self.disk().read_dir(&to).is_ok() {
            return self.set_partition_aside(name, topic_id).map(drop);
        }
        self.journal().forget(name)?;
        self.rename(&self.path_of(name), &to)?;
        self.partitions.fetch_sub(1, Ordering::Relaxed);
        Ok(())
    }

    /// Undoes [`trash_partition`](Self::trash_partition) or [`set_partition_aside`](Self::set_partition_aside) for a log of this
    /// topic, if there is one and its name is free. Returns whether it did.
    pub fn take_partition_back(&self, name: &PartitionName, topic_id: TopicId) -> Result<bool, StorageError> {
        let Some(from) = self.find_aside(name, topic_id)? else { return Ok(false) };
        self.rename(&from, &self.path_of(name))?;
        self.partitions.fetch_add(1, Ordering::Relaxed);
        Ok(true)
    }

    /// Whether [`take_partition_back`](Self::take_partition_back) would.
    pub fn can_take_partition_back(
        &self,
        name: &PartitionName,
        topic_id: TopicId,
    ) -> Result<bool, StorageError> {
        Ok(self.find_aside(name, topic_id)?.is_some())
    }

    fn find_aside(&self, name: &PartitionName, topic_id: TopicId) -> Result<Option<PathBuf>, StorageError> {
        if self.disk().read_dir(&self.path_of(name)).is_ok() {
            return Ok(None);
        }
        let strays = self.stray_paths(name, topic_id).rev().take_while(|_| self.stray_count() > 0);
        for from in [self.aside_path(name, topic_id, TRASHED)].into_iter().chain(strays) {
            if read_topic_id(self.disk(), &from)? == Some(topic_id) {
                return Ok(Some(from));
            }
        }
        Ok(None)
    }

    /// One of [`trashed_logs`](Self::trashed_logs), without reading the directory.
    pub fn trashed_log(
        &self,
        name: &PartitionName,
        topic_id: TopicId,
    ) -> Result<Option<TrashedLog>, StorageError> {
        let path = self.aside_path(name, topic_id, TRASHED);
        match self.disk().read_dir(&path) {
            Ok(_) => Ok(path.file_name().and_then(|name| TrashedLog::parse(name.to_str()?))),
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(cause) => Err(StorageError::new("list", &path, cause)),
        }
    }

    /// Keeps what the checkpoints say of a log in the log's own directory, as they forget it while it is aside. `None`: there is
    /// nothing worth keeping.
    pub fn note_known(&self, name: &PartitionName, known: Option<Known>) -> Result<(), StorageError> {
        let path = self.path_of(name).join(SET_ASIDE);
        if let Some(start) = known.map(|known| known.log_start_offset).filter(|start| *start > Offset::ZERO) {
            // Synced with the directory below.
            let copy = self.path_of(name).join(format!("{START}{start}"));
            self.disk().open(&copy, Open::Create).doing("create", &copy)?;
        }
        for (start, copy) in self.noted_starts(name) {
            if known.is_none_or(|known| known.log_start_offset != start) {
                self.disk().remove_file(&copy).doing("remove", &copy)?;
            }
        }
        let written = match known {
            Some(known) => {
                let line =
                    format!("{} {}", known.log_start_offset, known.recovery_point.map_or(-1, Offset::get));
                // Earlier releases read only the last line.
                let lines = [format!("{} 0", crc32c::crc32c(line.as_bytes())), line];
                self.disk().write_atomic(&path, checkpoint::render(lines.iter()).as_bytes())
            }
            None if self.disk().file_len(&path).is_err() => Ok(()),
            None => self.disk().remove_file(&path).and_then(|()| self.disk().sync_dir(&self.path_of(name))),
        };
        written.doing("write", &path)
    }

    /// What [`note_known`](Self::note_known) kept. Its recovery point holds only until the log is opened.
    #[must_use]
    pub fn noted_known(&self, name: &PartitionName) -> Known {
        let text = checkpoint::read_text(self.disk(), &self.path_of(name).join(SET_ASIDE)).ok().flatten();
        let row =
            text.and_then(|text| match checkpoint::parse(&text, checkpoint::pair::<i64, i64>).ok()?[..] {
                [row] => Some(row),
                [(crc, _), row] => (crc
                    == i64::from(crc32c::crc32c(format!("{} {}", row.0, row.1).as_bytes())))
                .then_some(row),
                _ => None,
            });
        let (start, point) = row.unwrap_or((0, -1));
        let copies = self.noted_starts(name).into_iter().map(|(start, _)| start);
        Known {
            recovery_point: (point >= 0).then_some(Offset(point)),
            log_start_offset: copies.fold(Offset(start), Offset::max),
            clean: false,
        }
    }

    fn noted_starts(&self, name: &PartitionName) -> Vec<(Offset, PathBuf)> {
        let dir = self.path_of(name);
        let start = |entry: DirEntry| {
            Some((Offset(entry.name.strip_prefix(START)?.parse().ok()?), dir.join(&entry.name)))
        };
        self.disk().read_dir(&dir).unwrap_or_default().into_iter().filter_map(start).collect()
    }

    /// The logs of deleted topics that lie here. Reads the directory.
    pub fn trashed_logs(&self) -> Result<Vec<TrashedLog>, StorageError> {
        let entries = self.disk().read_dir(self.path()).doing("list", self.path())?;
        Ok(entries
            .iter()
            .filter(|entry| entry.is_dir)
            .filter_map(|entry| TrashedLog::parse(&entry.name))
            .collect())
    }

    /// The size of one of [`trashed_logs`](Self::trashed_logs). Reads its directory.
    pub fn trashed_bytes(&self, log: &TrashedLog) -> Result<u64, StorageError> {
        let path = self.path().join(format!("{}{TRASHED}", log.stem));
        let files = self.disk().read_dir(&path).doing("list", &path)?;
        Ok(files.iter().filter_map(|file| self.disk().file_len(&path.join(&file.name)).ok()).sum())
    }

    /// The partitions whose logs [can be taken back](Self::take_partition_back), strays and trashed ones, each with the name of
    /// its topic, which may be cut short. Reads the directory.
    pub fn logs_aside(&self) -> Result<Vec<(TopicPartition, String)>, StorageError> {
        let entries = self.disk().read_dir(self.path()).doing("list", self.path())?;
        let stray = |name: &str| TrashedLog::of_stem(name.strip_suffix(STRAY)?.rsplit_once('.')?.0);
        let names = entries.iter().filter(|entry| entry.is_dir).map(|entry| entry.name.as_str());
        Ok(names
            .filter_map(|name| TrashedLog::parse(name).or_else(|| stray(name)))
            .filter_map(|log| Some((log.partition, log.stem.rsplit_once('-')?.0.to_owned())))
            .collect())
    }

    /// As [`doom_partition`](Self::doom_partition), for a log in the trash. It is doomed again if a crash undoes this.
    pub fn doom_trashed(&self, log: &TrashedLog) -> Result<PathBuf, StorageError> {
        let [from, to] = [TRASHED, DELETE].map(|ending| self.path().join(format!("{}{ending}", log.stem)));
        self.disk().rename(&from, &to).doing("rename", &from).map(|()| to)
    }

    /// As [`set_partition_aside`](Self::set_partition_aside), for a log in the trash.
    pub fn set_trashed_aside(&self, log: &TrashedLog) -> Result<PathBuf, StorageError> {
        let names = (0..STRAYS_MAX).map(|number| self.path().join(format!("{}.{number}{STRAY}", log.stem)));
        self.make_stray(&self.path().join(format!("{}{TRASHED}", log.stem)), names)
    }

    /// How many logs are set aside here. Those that went since count until [`recount_strays`](Self::recount_strays).
    #[must_use]
    pub fn stray_count(&self) -> usize {
        self.strays.load(Ordering::Relaxed)
    }

    /// Notices logs that were taken back or deleted by hand. Reads the directory only if any was set aside.
    pub fn recount_strays(&self) {
        if self.stray_count() > 0
            && let Ok(entries) = self.disk().read_dir(self.path())
        {
            self.strays.store(count_strays(&entries), Ordering::Relaxed);
        }
    }

    fn make_stray(&self, from: &Path, names: impl Iterator<Item = PathBuf>) -> Result<PathBuf, StorageError> {
        for to in names {
            match self.disk().read_dir(&to) {
                Err(cause) if cause.kind() == io::ErrorKind::NotFound => {
                    self.rename(from, &to)?;
                    self.strays.fetch_add(1, Ordering::Relaxed);
                    return Ok(to);
                }
                Err(cause) => return Err(StorageError::new("list", &to, cause)),
                Ok(_) => {}
            }
        }
        Err(StorageError::invalid("set aside", from, "too many logs of this partition were set aside before"))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        self.disk().rename(from, to).doing("rename", from)?;
        self.disk().sync_dir(self.path()).doing("sync", self.path())
    }

    fn path_of(&self, name: &PartitionName) -> PathBuf {
        self.path().join(name.to_string())
    }

    fn stray_paths(
        &self,
        name: &PartitionName,
        topic_id: TopicId,
    ) -> impl DoubleEndedIterator<Item = PathBuf> {
        (0..STRAYS_MAX).map(move |number| self.aside_path(name, topic_id, &format!(".{number}{STRAY}")))
    }

    fn aside_path(&self, name: &PartitionName, topic_id: TopicId, ending: &str) -> PathBuf {
        self.path().join(aside_name(name, topic_id, ending))
    }
}

/// The name of a directory that is kept beside the logs.
pub(crate) fn aside_name(name: &PartitionName, topic_id: TopicId, ending: &str) -> String {
    let id = u128::from_be_bytes(topic_id.to_bytes());
    with_room(name.topic.as_str(), &format!("-{}.{id:032x}{ending}", name.partition))
}

/// Whether a directory that says `found` is another topic's than the manifest lists, and not only damaged.
pub(crate) fn is_foreign(found: TopicId, listed: TopicId) -> bool {
    found.to_bytes().iter().zip(listed.to_bytes()).filter(|(one, other)| *one != other).count() > 8
}

/// As [`LogDir::set_partition_aside`], before `dir` is open.
pub(crate) fn set_foreign_aside<D: Disk>(
    disk: &D,
    dir: &Path,
    name: &PartitionName,
    topic_id: TopicId,
) -> Result<PathBuf, StorageError> {
    let from = dir.join(name.to_string());
    let mut paths =
        (0..STRAYS_MAX).map(|number| dir.join(aside_name(name, topic_id, &format!(".{number}{STRAY}"))));
    let to = paths.find(|to| disk.read_dir(to).is_err());
    let to = to.ok_or_else(|| {
        StorageError::invalid("set aside", &from, "too many logs of this partition were set aside before")
    })?;
    disk.rename(&from, &to).and_then(|()| disk.sync_dir(dir)).doing("set aside", &from)?;
    Ok(to)
}

pub(crate) fn count_strays(entries: &[DirEntry]) -> usize {
    entries.iter().filter(|entry| entry.is_dir && entry.name.ends_with(STRAY)).count()
}

#[cfg(test)]
mod tests {
    use semel_env::sim::SimDisk;
    use semel_model::{BrokerId, TopicName};

    use super::*;
    use crate::{DirectoryId, Identity};

    #[test]
    fn a_log_in_the_trash_outlasts_a_power_cut_and_comes_back_with_its_start() {
        let (disk, id) = (SimDisk::new(1), TopicId::from_bytes([1; 16]));
        let identity = Identity {
            cluster_id: None,
            node_id: BrokerId(1),
            new_directory_id: DirectoryId::from_bytes([7; 16]),
        };
        let open = || LogDir::open(disk.clone(), "/data".into(), &identity).unwrap();
        for topic in ["a.b-c".to_owned(), "x".repeat(249)] {
            let name = PartitionName { topic: TopicName::new(&topic).unwrap(), partition: PartitionIndex(3) };
            let (dir, _) = open();
            dir.create_partition(&name, id).unwrap();
            let known = Known { recovery_point: Some(Offset(9)), log_start_offset: Offset(4), clean: true };
            dir.note_known(&name, Some(known)).unwrap();
            dir.trash_partition(&name, id).unwrap();
            drop(dir);
            disk.crash_losing_all();

            let (dir, found) = open();
            assert_eq!(found.partitions, []);
            let [log] = &dir.trashed_logs().unwrap()[..] else { panic!() };
            assert_eq!(log.partition, TopicPartition { topic: id, partition: PartitionIndex(3) });
            assert_eq!(dir.trashed_log(&name, id).unwrap().as_ref(), Some(log));
            assert_eq!(dir.trashed_log(&name, TopicId::from_bytes([2; 16])).unwrap(), None);
            assert!(!dir.take_partition_back(&name, TopicId::from_bytes([2; 16])).unwrap());
            assert!(dir.take_partition_back(&name, id).unwrap());
            let back = dir.noted_known(&name);
            assert_eq!(
                (back.log_start_offset, back.recovery_point, back.clean),
                (Offset(4), Some(Offset(9)), false)
            );

            dir.note_known(&name, None).unwrap();
            dir.trash_partition(&name, id).unwrap();
            dir.set_trashed_aside(log).unwrap();
            assert!(dir.trashed_logs().unwrap().is_empty() && dir.take_partition_back(&name, id).unwrap());
            assert_eq!(dir.noted_known(&name).log_start_offset, Offset::ZERO);

            dir.trash_partition(&name, id).unwrap();
            dir.remove_doomed(&dir.doom_trashed(log).unwrap()).unwrap();
            assert!(!dir.take_partition_back(&name, id).unwrap());
        }
    }
}
