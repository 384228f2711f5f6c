//! Records that an unclean election has cut off a log. They are kept for a while, as segments in a directory beside it:
//!
//! ```text
//!   <topic>-<partition>.<topic id in hex>.<time in ms>-truncated
//! ```

use std::path::{Path, PathBuf};

use semel_env::{Disk, DiskFile as _, Open};
use semel_model::{Offset, Timestamp, TopicId};

use crate::{
    LogDir, PartitionName,
    aside::aside_name,
    error::{Doing as _, StorageError},
    files::LogFiles,
    log_dir::{read_topic_id, write_topic_id},
    names::{LOG, segment_file},
    segments::LogSegments,
    truncate::TruncateError,
};

const TRUNCATED: &str = "-truncated";
/// Copied at once.
const CHUNK: u64 = 1 << 20;

/// The directory that takes the records of one truncation.
pub(crate) struct CutOffDir(pub PathBuf);

impl CutOffDir {
    /// Makes a directory for records that are cut off, and copies those from `offset` on of its segment there.
    ///
    /// After an error the log is as it was.
    pub(crate) fn create<D: Disk>(
        segments: &LogSegments<D>,
        offset: Option<Offset>,
        now: Timestamp,
    ) -> Result<Self, TruncateError> {
        let topic_id = read_topic_id(&segments.files.disk, &segments.files.dir)?.unwrap_or(TopicId::ZERO);
        let name = segments.files.dir.file_name().and_then(|name| PartitionName::parse(name.to_str()?));
        let (Some(name), Some(parent)) = (name, segments.files.dir.parent()) else {
            return Err(StorageError::invalid(
                "set records aside in",
                &segments.files.dir,
                "it is not a partition directory",
            )
            .into());
        };
        let to = free_path(&segments.files.disk, parent, &name, topic_id, now);
        let copied = Self::copy_tail(segments, offset, &to, topic_id);
        if copied.is_err() {
            // On a full disk it is room that is needed.
            let _ = segments.files.disk.remove_dir_all(&to);
        }
        copied.map(|()| Self(to))
    }

    fn copy_tail<D: Disk>(
        segments: &LogSegments<D>,
        offset: Option<Offset>,
        to: &Path,
        topic_id: TopicId,
    ) -> Result<(), TruncateError> {
        segments.files.disk.create_dir_durably(to).doing("create", to)?;
        if let Some(offset) = offset {
            let reader = segments.reader_at(offset)?;
            if let Some((start, header)) = reader.locate(offset)? {
                copy_segment(
                    &segments.files,
                    reader.base_offset(),
                    start,
                    &segment_file(to, header.base_offset, LOG),
                )?;
            }
        }
        // This syncs the directory too.
        Ok(write_topic_id(&segments.files.disk, to, topic_id)?)
    }

    /// Moves the segments behind the one of `offset` here.
    pub(crate) fn move_later_segments<D: Disk>(
        &self,
        segments: &mut LogSegments<D>,
        offset: Offset,
    ) -> Result<(), StorageError> {
        let to = &self.0;
        let later: Vec<Offset> = segments.bases().filter(|base| *base > offset).collect();
        // From the end, so that whatever a crash leaves is a log without a hole.
        for base in later.into_iter().rev() {
            segments.unseal(base)?;
            let from = segments.files.path(base, LOG);
            let path = segment_file(to, base, LOG);
            match segments.files.disk.rename(&from, &path) {
                Err(cause) if cause.kind() == std::io::ErrorKind::CrossesDevices => {
                    copy_segment(&segments.files, base, 0, &path)?
                }
                // A damaged log may lack one.
                Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => {}
                moved => moved.doing("rename", &from)?,
            }
        }
        segments.files.disk.sync_dir(to).doing("sync", to)
    }
}

/// Copies a segment from the byte `start` on, and syncs the copy.
fn copy_segment(
    files: &LogFiles<impl Disk>,
    base_offset: Offset,
    start: u32,
    to: &Path,
) -> Result<(), StorageError> {
    let from = files.path(base_offset, LOG);
    let source = files.disk.open(&from, Open::Read).doing("open", &from)?;
    let copy = files.disk.open(to, Open::Truncate).doing("create", to)?;
    let (start, end) = (u64::from(start), source.len().doing("read", &from)?);
    for position in (start..end).step_by(CHUNK as usize) {
        let bytes = source.read_vec_at(CHUNK.min(end - position) as usize, position).doing("read", &from)?;
        copy.write_all_at(&bytes, position - start).doing("write", to)?;
    }
    copy.sync_all().doing("sync", to)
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
    pub fn truncated_logs(&self) -> Result<Vec<PathBuf>, StorageError> {
        let entries = self.disk().read_dir(self.path()).doing("list", self.path())?;
        let kept = entries.iter().filter(|entry| entry.is_dir && entry.name.ends_with(TRUNCATED));
        let mut paths: Vec<PathBuf> = kept.map(|entry| self.path().join(&entry.name)).collect();
        paths.sort();
        Ok(paths)
    }

    /// Removes the records that were cut off before `time`. Reads the directory.
    pub fn remove_truncated_before(&self, time: Timestamp) -> Result<(), StorageError> {
        self.remove_truncated(|_, cut_at| cut_at < time)
    }

    /// Removes the records that were cut off, if they are due by their topic and the time of the cut. Reads the directory.
    pub fn remove_truncated(&self, is_due: impl Fn(TopicId, Timestamp) -> bool) -> Result<(), StorageError> {
        let parse = |name: &str| {
            let mut parts = name.strip_suffix(TRUNCATED)?.rsplit('.');
            let (cut_at, topic) =
                (parts.next()?.parse().ok()?, u128::from_str_radix(parts.next()?, 16).ok()?);
            Some((TopicId::from_bytes(topic.to_be_bytes()), Timestamp(cut_at)))
        };
        for entry in self.disk().read_dir(self.path()).doing("list", self.path())? {
            if entry.is_dir && parse(&entry.name).is_some_and(|(topic, cut_at)| is_due(topic, cut_at)) {
                self.remove_doomed(&self.path().join(&entry.name))?;
            }
        }
        Ok(())
    }
}
