//! Records that an unclean election has cut off a log. They are kept for a while, as segments in a directory beside it:
//!
//! ```text
//!   <topic>-<partition>.<topic id in hex>.<time in ms>-truncated
//! ```

use std::path::{Path, PathBuf};

use semel_env::{Disk, DiskFile as _, Open};
use semel_model::{Offset, Timestamp, TopicId};

use crate::{
    LogDir, PartitionLog, PartitionName, TruncateError,
    aside::aside_name,
    error::{Doing, StorageError},
    log_dir::{read_topic_id, write_topic_id},
    names::{LOG, segment_file},
};

const TRUNCATED: &str = "-truncated";
/// Copied at once.
const CHUNK: u64 = 1 << 20;

impl<D: Disk> PartitionLog<D> {
    /// Makes a directory for records that are cut off, and copies those from `offset` on of its segment there. Returns its path.
    ///
    /// After an error the log is as it was.
    pub(crate) fn keep_from(&self, offset: Option<Offset>, now: Timestamp) -> Result<PathBuf, TruncateError> {
        let topic_id = read_topic_id(&self.disk, &self.dir)?.unwrap_or(TopicId::ZERO);
        let name = self.dir.file_name().and_then(|name| PartitionName::parse(name.to_str()?));
        let (Some(name), Some(parent)) = (name, self.dir.parent()) else {
            return Err(StorageError::invalid(
                "set records aside in",
                &self.dir,
                "it is not a partition directory",
            )
            .into());
        };
        let to = free_path(&self.disk, parent, &name, topic_id, now);
        let copied = self.copy_tail(offset, &to, topic_id);
        if copied.is_err() {
            // On a full disk it is room that is needed.
            let _ = self.disk.remove_dir_all(&to);
        }
        copied.map(|()| to)
    }

    fn copy_tail(&self, offset: Option<Offset>, to: &Path, topic_id: TopicId) -> Result<(), TruncateError> {
        self.disk.create_dir_durably(to).doing("create", to)?;
        if let Some(offset) = offset {
            let place = self.place_of(offset)?;
            if let Some((start, header)) = self.locate(&place, offset)? {
                self.copy_segment(place.base_offset(), start, &segment_file(to, header.base_offset, LOG))?;
            }
        }
        // This syncs the directory too.
        Ok(write_topic_id(&self.disk, to, topic_id)?)
    }

    /// Copies a segment from the byte `start` on, and syncs the copy.
    fn copy_segment(&self, base_offset: Offset, start: u32, to: &Path) -> Result<(), StorageError> {
        let from = self.file_path(base_offset, LOG);
        let source = self.disk.open(&from, Open::Read).doing("open", &from)?;
        let copy = self.disk.open(to, Open::Truncate).doing("create", to)?;
        let (start, end) = (u64::from(start), source.len().doing("read", &from)?);
        for position in (start..end).step_by(CHUNK as usize) {
            let bytes =
                source.read_vec_at(CHUNK.min(end - position) as usize, position).doing("read", &from)?;
            copy.write_all_at(&bytes, position - start).doing("write", to)?;
        }
        copy.sync_all().doing("sync", to)
    }

    /// Moves the segments behind the one of `offset` to the directory that [`keep_from`](Self::keep_from) made.
    pub(crate) fn move_later_segments(&mut self, offset: Offset, to: &Path) -> Result<(), StorageError> {
        let later: Vec<Offset> = self.segments().filter(|base| *base > offset).collect();
        // From the end, so that whatever a crash leaves is a log without a hole.
        for base in later.into_iter().rev() {
            self.unseal(base)?;
            let from = self.file_path(base, LOG);
            let path = segment_file(to, base, LOG);
            match self.disk.rename(&from, &path) {
                Err(cause) if cause.kind() == std::io::ErrorKind::CrossesDevices => {
                    self.copy_segment(base, 0, &path)?
                }
                // A damaged log may lack one.
                Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => {}
                moved => moved.doing("rename", &from)?,
            }
        }
        self.disk.sync_dir(to).doing("sync", to)
    }
}

pub(crate) fn free_path(
    disk: &impl Disk,
    parent: &Path,
    name: &PartitionName,
    topic_id: TopicId,
    now: Timestamp,
) -> PathBuf {
    let path = |time: i64| parent.join(aside_name(name, topic_id, &format!(".{time}{TRUNCATED}")));
    let mut time = now.get();
    // Each round passes another directory.
    while disk.read_dir(&path(time)).is_ok() {
        time += 1;
    }
    path(time)
}

impl<D: Disk> LogDir<D> {
    /// The directories of records that were cut off, in order. Reads the directory.
    #[doc(hidden)]
    pub fn truncated_logs(&self) -> Result<Vec<PathBuf>, StorageError> {
        let entries = self.disk().read_dir(self.path()).doing("list", self.path())?;
        let kept = entries.iter().filter(|entry| entry.is_dir && entry.name.ends_with(TRUNCATED));
        let mut paths: Vec<PathBuf> = kept.map(|entry| self.path().join(&entry.name)).collect();
        paths.sort();
        Ok(paths)
    }

    /// Removes the records that were cut off before `time`. Reads the directory.
    #[doc(hidden)]
    pub fn remove_truncated_before(&self, time: Timestamp) -> Result<(), StorageError> {
        for entry in self.disk().read_dir(self.path()).doing("list", self.path())? {
            let cut_at =
                entry.name.strip_suffix(TRUNCATED).and_then(|stem| stem.rsplit_once('.')?.1.parse().ok());
            if entry.is_dir && cut_at.is_some_and(|cut_at| Timestamp(cut_at) < time) {
                self.remove_doomed(&self.path().join(&entry.name))?;
            }
        }
        Ok(())
    }
}
