//! Bringing the segments up to the journal after a crash, before any log is opened.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use semel_env::{Disk, DiskFile, Open};
use semel_model::{Offset, OffsetRange, TopicId};

use super::{
    COMMIT_BYTES, FILES,
    format::{self, Entry, Extent, FRAME_HEAD, Header, NoHeader, SECTOR, VERSION},
};
use crate::{
    checkpoint::Offsets,
    corrupt::{add_range, read_corrupt, write_corrupt},
    error::{Doing, StorageError},
    files::{LogFiles, remove_if_present},
    head_seal,
    log_dir::read_topic_id,
    names::{LOG, PartitionName, segment_file},
    recover,
    scan::{Headers, Stop},
    survey::segments,
    truncation_note::read_truncated,
};

/// Bytes of one read of the journal.
const WINDOW: usize = 1 << 20;

/// Where the logs are that somebody has moved to another log directory while the broker was down.
pub(crate) type MovedLogs = BTreeMap<PartitionName, PathBuf>;

/// What a replay did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    /// Bytes of batches that were written to segments.
    pub bytes: u64,
    /// Whether some of the journal was damaged, other than by a torn last write. What it held is missing unless the segments have it.
    pub is_damaged: bool,
}

/// A place in the journal; the default one lies before its first file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct JournalPosition {
    pub generation: u64,
    /// In the file of that generation.
    pub bytes: u64,
    /// Of that file: each start counts its generations anew.
    pub salt: u64,
}

/// Writes the journal of `dir` to its segments, syncs them, and removes it. May be repeated after a crash.
///
/// The journal is known to have reached `expected`. `before_removal` stores what must outlast it.
pub(crate) fn replay<D: Disk>(
    disk: &D,
    dir: &Path,
    recovery_points: &Offsets,
    moved: &MovedLogs,
    expected: JournalPosition,
    before_removal: &mut dyn FnMut(Replayed) -> Result<(), StorageError>,
) -> Result<Replayed, StorageError> {
    let mut replayed = Replayed::default();
    let mut files = Vec::new();
    for path in FILES.map(|name| dir.join(name)) {
        files.extend(JournalFile::open(disk, path)?);
    }
    files.sort_by_key(|file| file.header.ok().map(|header| header.generation));
    let (mut number, mut forgotten_at) = (0_u64, BTreeMap::new());
    let mut reached = Vec::new();
    for file in &files {
        let walked = file.walk(&mut |entry| {
            number += 1;
            if let Entry::Forget { name } = entry {
                forgotten_at.insert(name.to_owned(), number);
            }
            Ok(())
        })?;
        replayed.is_damaged |= walked.is_damaged;
        reached.extend(file.header.map(|header| JournalPosition {
            generation: header.generation,
            bytes: walked.end,
            salt: header.salt,
        }));
        if walked.corrected > 0 {
            tracing::warn!(path = %file.path.display(), bits = walked.corrected, "flipped bits in the journal were corrected; check the disk");
        }
    }
    if expected != JournalPosition::default() {
        let last = reached.last().copied().unwrap_or_default();
        let lacks_older = last.generation > 1 && reached[0].generation != last.generation - 1;
        let is_older = |one: &JournalPosition| {
            one.generation == expected.generation && (one.salt != expected.salt || one.bytes < expected.bytes)
        };
        replayed.is_damaged |=
            last.generation < expected.generation || lacks_older || reached.iter().any(is_older);
    }
    let mut logs =
        Logs { disk, dir, recovery_points, moved, is_damaged: replayed.is_damaged, by_name: BTreeMap::new() };
    number = 0;
    for file in &files {
        file.walk(&mut |entry| {
            number += 1;
            if let Entry::Append { name, extent, bytes } = entry
                && forgotten_at.get(name).is_none_or(|at| *at < number)
                && logs.write(name, extent, bytes)?
            {
                replayed.bytes += bytes.len() as u64;
            }
            Ok(())
        })?;
    }
    logs.sync()?;
    before_removal(replayed)?;
    for file in &files {
        remove(disk, dir, &file.path)?;
    }
    Ok(replayed)
}

/// Removes a journal file durably. The older one goes first: alone, it could bring back what the newer has made void.
pub(super) fn remove<D: Disk>(disk: &D, dir: &Path, path: &Path) -> Result<(), StorageError> {
    disk.remove_file(path).doing("remove", path)?;
    disk.sync_dir(dir).doing("sync", dir)
}

struct JournalFile<D: Disk> {
    path: PathBuf,
    file: D::File,
    len: u64,
    header: Result<Header, NoHeader>,
}

impl<D: Disk> JournalFile<D> {
    fn open(disk: &D, path: PathBuf) -> Result<Option<Self>, StorageError> {
        let file = match disk.open(&path, Open::Read) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.doing("open", &path)?,
        };
        let len = file.len().doing("read", &path)?;
        match Header::decode(&file.read_vec_at(len.min(SECTOR) as usize, 0).doing("read", &path)?) {
            Err(NoHeader::Version(found)) => {
                let why = format!(
                    "it is of version {found}, and this build reads version {VERSION}: start the release that wrote it, and stop it cleanly"
                );
                Err(StorageError::invalid("replay", &path, why))
            }
            header => Ok(Some(Self { path, file, len, header })),
        }
    }

    /// Visits the entries of all whole frames. Only the last frame can be torn, as each is synced before the next is written.
    fn walk(
        &self,
        visit: &mut dyn FnMut(Entry<'_>) -> Result<(), StorageError>,
    ) -> Result<Walked, StorageError> {
        let mut walked =
            Walked { end: SECTOR, is_damaged: self.header == Err(NoHeader::Damaged), corrected: 0 };
        let Ok(Header { salt, .. }) = self.header else { return Ok(walked) };
        let (mut window, mut position) = (Window::default(), SECTOR);
        while position < self.len {
            let head = self.read(&mut window, position, FRAME_HEAD)?;
            let (size, is_near) = (format::frame_size(head, salt), format::is_near(head, salt));
            let mut size = size.filter(|size| *size as u64 <= self.len - position).unwrap_or(0);
            let repaired;
            let mut entries = format::entries(self.read(&mut window, position, size)?);
            if entries.is_none() && is_near {
                let len = (self.len - position).min(2 * COMMIT_BYTES) as usize;
                repaired =
                    format::repaired(&self.file.read_vec_at(len, position).doing("read", &self.path)?, salt);
                if let Some(frame) = &repaired {
                    (entries, size) = (format::entries(frame), frame.len());
                    walked.corrected += 1;
                }
            }
            let Some(entries) = entries else {
                position += SECTOR;
                continue;
            };
            entries.into_iter().try_for_each(&mut *visit)?;
            walked.is_damaged |= position > walked.end;
            position += (size as u64).next_multiple_of(SECTOR);
            walked.end = position;
        }
        Ok(walked)
    }

    /// `len` bytes from `position` on, or as many as there are. Positions only grow.
    fn read<'a>(&self, window: &'a mut Window, position: u64, len: usize) -> Result<&'a [u8], StorageError> {
        let left = usize::try_from(self.len - position).unwrap_or(usize::MAX);
        let len = len.min(left);
        if position + len as u64 > window.start + window.bytes.len() as u64 {
            let bytes =
                self.file.read_vec_at(len.max(WINDOW).min(left), position).doing("read", &self.path)?;
            *window = Window { start: position, bytes };
        }
        Ok(&window.bytes[(position - window.start) as usize..][..len])
    }
}

/// What a walk through a journal file found.
struct Walked {
    /// Behind its last whole frame.
    end: u64,
    /// Whether frames are missing before that.
    is_damaged: bool,
    /// How many frames had a flipped bit.
    corrected: usize,
}

#[derive(Default)]
struct Window {
    start: u64,
    bytes: Vec<u8>,
}

/// The logs that the journal names; `None` for one that is gone.
struct Logs<'a, D: Disk> {
    disk: &'a D,
    dir: &'a Path,
    recovery_points: &'a Offsets,
    moved: &'a MovedLogs,
    /// Entries may be void without its being known.
    is_damaged: bool,
    by_name: BTreeMap<String, Option<Log<D>>>,
}

struct Log<D: Disk> {
    path: PathBuf,
    topic_id: TopicId,
    /// Below this its segments are synced, and are left alone.
    recovery_point: Offset,
    segments: BTreeSet<Offset>,
    /// What is sealed as its last segment.
    sealed_last: BTreeSet<Offset>,
    written: BTreeMap<Offset, D::File>,
    /// Whether a segment's name may not be on stable storage.
    has_new_segment: bool,
}

impl<D: Disk> Logs<'_, D> {
    /// Whether the bytes were written; not if they are of a log or a segment that was deleted since.
    fn write(&mut self, name: &str, extent: Extent, bytes: &[u8]) -> Result<bool, StorageError> {
        if !self.by_name.contains_key(name) {
            self.by_name.insert(name.to_owned(), self.find(name)?);
        }
        let Some(Some(log)) = self.by_name.get_mut(name) else { return Ok(false) };
        // Retention deletes from the front; a later segment that is missing has lost its name in the crash.
        let is_deleted = log.segments.first().is_some_and(|first| extent.segment < *first);
        if log.topic_id != extent.topic_id || extent.end_offset <= log.recovery_point || is_deleted {
            return Ok(false);
        }
        let path = || segment_file(&log.path, extent.segment, LOG);
        let file = match log.written.entry(extent.segment) {
            std::collections::btree_map::Entry::Occupied(open) => open.into_mut(),
            std::collections::btree_map::Entry::Vacant(vacant) => {
                if extent.segment <= log.recovery_point
                    && !log.segments.contains(&extent.segment)
                    && let Some(before) = log.segments.range(..extent.segment).next_back()
                {
                    note_hole(self.disk, &log.path, *before, extent.segment)?;
                }
                vacant.insert(self.disk.open_cached(&path(), Open::Create).doing("open", &path())?)
            }
        };
        if self.is_damaged && holds_others(file, extent.position.into(), bytes).doing("read", &path())? {
            return Ok(false);
        }
        file.write_again_at(bytes, extent.position.into())
            .map_err(|cause| StorageError::new("write", &path(), cause))?;
        // The crash has taken the seals of this segment's first append.
        while let Some(last) = log.sealed_last.first().copied().filter(|last| *last < extent.segment) {
            remove_if_present(self.disk, &head_seal::last_path(&log.path, last))?;
            log.sealed_last.remove(&last);
            log.has_new_segment = true;
        }
        log.has_new_segment |= extent.position == 0;
        Ok(true)
    }

    fn find(&self, name: &str) -> Result<Option<Log<D>>, StorageError> {
        let Some(name) = PartitionName::parse(name) else { return Ok(None) };
        let path = self.moved.get(&name).cloned().unwrap_or_else(|| self.dir.join(name.to_string()));
        let Some(topic_id) = read_topic_id(self.disk, &path)? else { return Ok(None) };
        // The replay could write over the batch that gives another log's segment away.
        let names = self.disk.read_dir(&path).doing("list", &path)?.into_iter().map(|entry| entry.name);
        let names: BTreeSet<String> = names.collect();
        recover::set_foreign_aside(&LogFiles::new(self.disk.clone(), path.clone()), &names)?;
        let checkpointed = self.recovery_points.get(&name).copied().unwrap_or(Offset::ZERO);
        let truncated =
            read_truncated(self.disk, &path).map_or(checkpointed, |truncated| truncated.end_offset);
        Ok(Some(Log {
            topic_id,
            recovery_point: checkpointed.min(truncated),
            segments: segments(self.disk, &path)?.into_iter().map(|(base, _)| base).collect(),
            sealed_last: names.iter().filter_map(|name| head_seal::parse_last(name)).collect(),
            written: BTreeMap::new(),
            has_new_segment: false,
            path,
        }))
    }

    fn sync(self) -> Result<(), StorageError> {
        let mut files = Vec::new();
        for log in self.by_name.into_values().flatten() {
            if log.has_new_segment {
                self.disk.sync_dir(&log.path).doing("sync", &log.path)?;
            }
            files.extend(log.written.into_values());
        }
        self.disk.sync_files(&files).doing("sync the segments in", self.dir)
    }
}

/// Notes it as damage if the segment `before` does not reach the one at `base_offset`, which the replay makes. A start does not read
/// what was synced, and would take the missing offsets for a gap.
fn note_hole<D: Disk>(disk: &D, dir: &Path, before: Offset, base_offset: Offset) -> Result<(), StorageError> {
    let path = segment_file(dir, before, LOG);
    let file = disk.open(&path, Open::Read).doing("open", &path)?;
    let size = u32::try_from(file.len().doing("read", &path)?).unwrap_or(u32::MAX);
    let (mut headers, mut end) = (Headers::new(&file, 0, size), before);
    loop {
        match headers.next() {
            Ok(Some((_, header))) => end = header.next_offset(),
            Ok(None) | Err(Stop::Bad) => break,
            Err(Stop::Io(cause)) => return Err(StorageError::new("read", &path, cause)),
        }
    }
    let mut corrupt = read_corrupt(disk, dir)?.unwrap_or_default();
    if end < base_offset && add_range(&mut corrupt, OffsetRange { start: end, end: base_offset }) {
        write_corrupt(disk, dir, &corrupt)?;
    }
    Ok(())
}

/// Whether a file has something else at `position` than `bytes`, or what a crash leaves of them.
fn holds_others(file: &impl DiskFile, position: u64, bytes: &[u8]) -> io::Result<bool> {
    let len = file.len()?.saturating_sub(position).min(bytes.len() as u64);
    let found = file.read_vec_at(len as usize, position)?;
    Ok(found.iter().zip(bytes).any(|(found, wanted)| *found != 0 && found != wanted))
}
