//! A log moves to another log directory while it is written to (KIP-113).
//!
//! ```text
//!   from/t-0 ──copy──▶ to/t-0.arriving ──▶ to/t-0.arrived ──────────▶ to/t-0
//!                      not whole: a start   whole: a start takes it, unless
//!                      removes it           from/t-0 is there, which goes now
//! ```
//!
//! So at every moment exactly one copy counts, and it is whole. Nothing may compact the log meanwhile. The empty file
//! `to/t-0.awaited` stands from the request to the end of the move, so that a start takes the move up again.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
};

use semel_env::{Disk, DiskFile as _, Open};
use semel_model::{Offset, Timestamp};
use semel_record::ProducerSnapshotEntry;

use crate::{
    error::{Doing as _, Reach, ReadError, StorageError},
    journal::Link,
    keys::Keys,
    log_dir::{LogDir, NAME_BYTES_MAX, Opened, PartitionDir, read_topic_id},
    names::{self, DELETED, DIGESTS, INDEX, LOG, PartitionName, SNAPSHOT, TEMPORARY, TIME_INDEX, TXN_INDEX},
    partition::PartitionLog,
    recover::{Known, OpenOptions},
};

const ARRIVING: &str = ".arriving";
const ARRIVED: &str = ".arrived";
const AWAITED: &str = ".awaited";
/// Bytes that are copied at once.
const PIECE: u64 = 1 << 20;

/// A log's segments at one moment.
#[derive(Debug)]
pub struct Segments {
    dir: PathBuf,
    truncations: u64,
    closed: Vec<Offset>,
    /// With its size.
    active: (Offset, u32),
    /// The files of its sealed idempotency keys.
    key_runs: Vec<PathBuf>,
    /// Those of its closed segments.
    seals: Vec<PathBuf>,
}

/// The copy of a log that is being made in another directory.
#[derive(Debug)]
pub struct Relocation<'a, D: Disk> {
    to: &'a LogDir<D>,
    name: PartitionName,
    /// Of the log when the copy was begun: after another one, nothing that was copied can be trusted.
    truncations: Option<u64>,
    /// By name: so many bytes of each file are there. They never change in the log.
    copied: BTreeMap<PathBuf, u64>,
    /// Files of closed segments that are there whole.
    sealed: BTreeSet<PathBuf>,
}

/// Why a log is not in its new place.
#[derive(Debug, thiserror::Error)]
pub enum SwitchError {
    /// The log is where it was, and goes on unless it [has failed](PartitionLog::has_failed).
    #[error("cannot finish the copy")]
    Stayed(#[source] StorageError),
    /// The old directory must be taken as failed: only the next start can tell whether the log is still there.
    #[error("cannot remove the log from its old directory")]
    Leaving(#[source] StorageError),
    /// The log is in the new directory, which must be taken as failed: the next start finds it there.
    #[error("cannot open the log in its new directory")]
    Arriving(#[source] ReadError),
}

impl<D: Disk> PartitionLog<D> {
    /// What a [`Relocation`] is to copy.
    #[must_use]
    pub fn segments_to_copy(&self) -> Segments {
        Segments {
            dir: self.files.dir.clone(),
            truncations: self.segments.truncations,
            closed: self.segments.closed.keys().copied().collect(),
            active: (self.segments.active.base_offset, self.segments.active.size),
            key_runs: self.keys().map(|keys| keys.run_paths()).unwrap_or_default(),
            seals: self.segments.seals.paths_below(&self.files.dir, self.segments.active.base_offset),
        }
    }
}

impl<D: Disk> LogDir<D> {
    /// Notes on stable storage that a log is to move here.
    pub fn await_log(&self, name: &PartitionName) -> Result<(), StorageError> {
        let path = self.path().join(format!("{name}{AWAITED}"));
        self.disk().open(&path, Open::Create).and_then(|file| file.sync_all()).doing("create", &path)?;
        self.disk().sync_dir(self.path()).doing("sync", self.path())
    }

    /// Removes the note of [`await_log`](Self::await_log), if there is one.
    pub fn stop_awaiting(&self, name: &PartitionName) -> Result<(), StorageError> {
        let path = self.path().join(format!("{name}{AWAITED}"));
        match self.disk().remove_file(&path) {
            // A name that is too long for a note has none.
            Err(cause)
                if matches!(cause.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidFilename) =>
            {
                return Ok(());
            }
            removed => removed.doing("remove", &path)?,
        }
        self.disk().sync_dir(self.path()).doing("sync", self.path())
    }

    /// The logs that are to move here.
    pub fn awaited_logs(&self) -> Result<Vec<PartitionName>, StorageError> {
        let entries = self.disk().read_dir(self.path()).doing("list", self.path())?;
        Ok(entries
            .iter()
            .filter_map(|entry| PartitionName::parse(entry.name.strip_suffix(AWAITED)?))
            .collect())
    }
}

impl<'a, D: Disk> Relocation<'a, D> {
    /// Nothing is copied yet.
    #[must_use]
    pub const fn new(to: &'a LogDir<D>, name: PartitionName) -> Self {
        Self { to, name, truncations: None, copied: BTreeMap::new(), sealed: BTreeSet::new() }
    }

    /// Errors: the copy's name would be too long, or the directory has another log of that name.
    pub fn check(&self) -> Result<(), StorageError> {
        let path = self.path("");
        if self.name.to_string().len() + ARRIVING.len() > NAME_BYTES_MAX {
            return Err(StorageError::invalid("move a log to", &path, "the name is too long"));
        }
        if self.has("")? {
            return Err(StorageError::invalid("move a log to", &path, "another log already exists there"));
        }
        Ok(())
    }

    /// Whether what was copied is still of use: the log was not cut since.
    #[must_use]
    pub fn follows(&self, log: &PartitionLog<D>) -> bool {
        self.truncations == Some(log.segments.truncations)
    }

    /// Copies what is new in `segments`, and syncs it; how many bytes that was. The log is not needed and may be written to.
    /// `go_on` is told the bytes of each piece.
    ///
    /// Errors: of either disk; one of kind `Interrupted` if `go_on` said no.
    pub fn copy(
        &mut self,
        segments: &Segments,
        go_on: &mut dyn FnMut(u64) -> bool,
    ) -> Result<u64, StorageError> {
        if self.truncations != Some(segments.truncations) {
            self.remove()?;
            let path = self.path(ARRIVING);
            self.to.disk().create_dir_all(&path).doing("create", &path)?;
            self.truncations = Some(segments.truncations);
        }
        let mut bytes = 0;
        let closed = segments.closed.iter().flat_map(|base| {
            [LOG, INDEX, TIME_INDEX, TXN_INDEX, DIGESTS, SNAPSHOT]
                .map(|kind| names::segment_file(&segments.dir, *base, kind))
        });
        for from in closed.chain(segments.key_runs.iter().chain(&segments.seals).cloned()) {
            if !self.sealed.contains(&from) {
                bytes += self.copy_if_there(&from, u64::MAX, go_on)?;
                self.sealed.insert(from);
            }
        }
        let (base, size) = segments.active;
        Ok(bytes + self.copy_if_there(&names::segment_file(&segments.dir, base, LOG), size.into(), go_on)?)
    }

    /// Copies the rest, and makes `log` the one in the new directory. It waits for the disks for as long as that takes, so the copy
    /// should be nearly whole. `unique` and the answer are those of [`LogDir::doom_partition`].
    ///
    /// Errors: [`SwitchError`].
    pub fn switch(
        &mut self,
        log: &mut PartitionLog<D>,
        from: &LogDir<D>,
        producers: &[ProducerSnapshotEntry],
        unique: u128,
        now: Timestamp,
    ) -> Result<PathBuf, SwitchError> {
        let is_closed = self.finish(log, producers).map_err(|error| {
            log.keys().inspect(|keys| keys.set_closed(false));
            SwitchError::Stayed(error)
        })?;
        // Whatever comes of it, nothing more is written here.
        log.files.fail();
        let doomed = from.doom_partition(&self.name, unique).map_err(SwitchError::Leaving)?;
        *log = self.open(log, is_closed, now).map_err(SwitchError::Arriving)?;
        Ok(doomed)
    }

    /// Removes what was copied. Not after a switch, unless the log [stayed](SwitchError::Stayed).
    pub fn remove(&mut self) -> Result<(), StorageError> {
        (self.truncations, self.copied, self.sealed) = Default::default();
        let whole = self.path(ARRIVED);
        // What is half removed must not look whole.
        remove_all(self.to.disk(), &self.path(ARRIVING))?;
        if self.has(ARRIVED)? {
            rename(self.to, &whole, &self.path(ARRIVING))?;
            remove_all(self.to.disk(), &self.path(ARRIVING))?;
        }
        Ok(())
    }

    fn open(&self, old: &PartitionLog<D>, clean: bool, now: Timestamp) -> Result<PartitionLog<D>, ReadError> {
        let (path, end) = (self.take_in()?, old.log_end_offset());
        let known = Known {
            recovery_point: Some(old.flushed_end()),
            log_start_offset: old.log_start_offset(),
            clean,
        };
        let options = OpenOptions { known, is_start_exact: false };
        let (mut log, _) =
            PartitionLog::open(self.to.disk().clone(), path, old.config.clone(), options, now)?;
        if log.log_end_offset() != end {
            return Err(
                StorageError::invalid("open", &log.files.dir, "the copy has a different end offset").into()
            );
        }
        if let Some(keys) = old.keys() {
            keys.move_to(&log.files.dir)?;
            log.keys = Keys::Open(Arc::clone(keys));
        }
        if old.segments.seals.is_enabled {
            log.enable_seals();
        }
        (log.cleaned_to, log.awaits_checkpoint) = (old.cleaned_to, true);
        if let Some(id) = old.durability.journal.as_ref().map(Link::id) {
            log.attach(self.to.journal(), id);
        }
        Ok(log)
    }

    /// Gives a whole copy its place; where that is.
    fn take_in(&self) -> Result<PathBuf, StorageError> {
        let path = self.path("");
        rename(self.to, &self.path(ARRIVED), &path)?;
        self.to.partitions.fetch_add(1, Ordering::Relaxed);
        Ok(path)
    }

    /// Whether the log could be closed in order.
    fn finish(
        &mut self,
        log: &mut PartitionLog<D>,
        producers: &[ProducerSnapshotEntry],
    ) -> Result<bool, StorageError> {
        self.check()?;
        let is_closed = match log.close(producers) {
            // That is why it moves. What closing would have written is made again when the copy is opened.
            Err(error) if error.reach() == Reach::DiskFull && !log.files.has_failed() => {
                log.flush().map(|()| false)
            }
            closed => closed.map(|()| true),
        }?;
        log.close_keys();
        self.copy(&log.segments_to_copy(), &mut |_| true)?;
        let (disk, path) = (self.to.disk(), self.path(ARRIVING));
        let mut names = BTreeSet::new();
        for entry in log.files.disk.read_dir(&log.files.dir).doing("list", &log.files.dir)? {
            let from = log.files.dir.join(&entry.name);
            if entry.is_dir || [DELETED, TEMPORARY].iter().any(|end| entry.name.ends_with(end)) {
                continue;
            }
            // A closed segment's index may have been built since it was looked for.
            if !self.copied.contains_key(&from) {
                self.copy_file(&from, u64::MAX, &mut |_| true)?;
            }
            names.insert(entry.name);
        }
        // Retention has gone on.
        for entry in disk.read_dir(&path).doing("list", &path)? {
            if !names.contains(&entry.name) {
                disk.remove_file(&path.join(&entry.name)).doing("remove", &path)?;
            }
        }
        disk.sync_dir(&path).doing("sync", &path)?;
        rename(self.to, &path, &self.path(ARRIVED)).map(|()| is_closed)
    }

    /// A segment may be deleted, or cut, at any time.
    fn copy_if_there(
        &mut self,
        from: &Path,
        upto: u64,
        go_on: &mut dyn FnMut(u64) -> bool,
    ) -> Result<u64, StorageError> {
        match self.copy_file(from, upto, go_on) {
            Err(error) if error.path == from && error.cause.kind() == io::ErrorKind::NotFound => Ok(0),
            other => other,
        }
    }

    /// Goes on with a file, to its end or to `upto`; how many bytes were new.
    fn copy_file(
        &mut self,
        from: &Path,
        upto: u64,
        go_on: &mut dyn FnMut(u64) -> bool,
    ) -> Result<u64, StorageError> {
        let (disk, known) = (self.to.disk(), self.copied.get(from).copied());
        let source = disk.open(from, Open::Read).doing("open", from)?;
        let (begun, end) = (known.unwrap_or(0), source.len().doing("read", from)?.min(upto));
        if known.is_some_and(|known| known >= end) {
            return Ok(0);
        }
        let to = self.path(ARRIVING).join(from.file_name().unwrap_or_default());
        let copy =
            disk.open(&to, if known.is_some() { Open::Write } else { Open::Truncate }).doing("open", &to)?;
        let (mut at, mut piece) = (begun, vec![0; (end - begun).min(PIECE) as usize]);
        while at < end {
            let room = piece.len().min((end - at).try_into().unwrap_or(usize::MAX));
            let count = source.read_at(&mut piece[..room], at).doing("read", from)?;
            if count == 0 {
                break;
            }
            copy.write_all_at(&piece[..count], at).doing("write", &to)?;
            at += count as u64;
            if !go_on(count as u64) {
                return Err(StorageError::new("copy", from, io::ErrorKind::Interrupted.into()));
            }
        }
        // Retention goes by it where records have no times.
        copy.set_modified(source.modified().doing("read", from)?).doing("write", &to)?;
        copy.sync_all().doing("sync", &to)?;
        self.copied.insert(from.to_owned(), at);
        Ok(at - begun)
    }

    fn has(&self, stage: &str) -> Result<bool, StorageError> {
        match self.to.disk().read_dir(&self.path(stage)) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(false),
            listed => listed.map(|_| true).doing("list", &self.path(stage)),
        }
    }

    fn path(&self, stage: &str) -> PathBuf {
        self.to.path().join(format!("{}{stage}", self.name))
    }
}

/// At a start, before any log is opened: ends the moves that the last process left. `are_all`: no directory is missing in `dirs`;
/// if one is, a whole copy stays where it is, since the log itself may lie there.
///
/// Errors: the disk's, with the place in `dirs` of the directory that must be done without.
pub fn finish_relocations<D: Disk>(
    dirs: &mut [(LogDir<D>, Opened)],
    are_all: bool,
) -> Result<(), (usize, StorageError)> {
    let names = dirs.iter().flat_map(|(_, opened)| &opened.partitions).map(|found| found.name.clone());
    let mut there: BTreeSet<PartitionName> = names.collect();
    let mut finish = |dir: &LogDir<D>, opened: &mut Opened| {
        for entry in dir.disk().read_dir(dir.path()).doing("list", dir.path())? {
            let name = |stage| PartitionName::parse(entry.name.strip_suffix(stage)?);
            match (name(ARRIVING), name(ARRIVED)) {
                (Some(_), _) => remove_all(dir.disk(), &dir.path().join(&entry.name))?,
                (_, Some(name)) if there.contains(&name) => Relocation::new(dir, name).remove()?,
                (_, Some(name)) if are_all => {
                    let path = Relocation::new(dir, name.clone()).take_in()?;
                    let topic_id = read_topic_id(dir.disk(), &path)?;
                    there.insert(name.clone());
                    opened.partitions.push(PartitionDir { name, path, topic_id });
                }
                (None, _) => {}
            }
        }
        Ok(())
    };
    dirs.iter_mut()
        .enumerate()
        .try_for_each(|(at, (dir, opened))| finish(dir, opened).map_err(|error| (at, error)))
}

/// On stable storage when this returns.
fn rename<D: Disk>(dir: &LogDir<D>, from: &Path, to: &Path) -> Result<(), StorageError> {
    dir.disk().rename(from, to).doing("rename", from)?;
    dir.disk().sync_dir(dir.path()).doing("sync", dir.path())
}

fn remove_all<D: Disk>(disk: &D, path: &Path) -> Result<(), StorageError> {
    match disk.remove_dir_all(path) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other.doing("remove", path),
    }
}
