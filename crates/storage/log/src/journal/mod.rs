//! A log directory's journal: one sync makes the appends of many partitions durable.
//!
//! Appends go to their segments, in [memory](crate::segment_file) or in the page cache. A [commit](Journal::commit) copies the new bytes of each waiting log into
//! one frame and syncs that. The segments are synced later, in the background, and only then do their recovery points move. After a
//! crash the journal is [replayed](replay) into the segments and removed; so it is at a clean stop.
//!
//! Invariants:
//! - A file is written over only when every log has synced what it holds. A failed sync ends the journal's use, so it stays.
//! - Before a log's segments are cut or replaced, or its name is freed, its deferred appends are written and synced, and then its
//!   entries are made void, on stable storage.
//! - There is always room for that, also on a full disk: a sector is set aside for each log with entries. Where writing over
//!   it takes space (btrfs), that comes from the caller's reserve; without one the entries stay, and so does the log.

mod format;
mod repair;
mod replay;
mod slot;
mod writer;

use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use semel_env::{Disk, DiskFile as _, Open};
use semel_model::{Offset, TopicPartition};

use self::{
    format::SECTOR,
    slot::Slot,
    writer::{WriteError, Writer},
};
pub use self::{replay::Replayed, slot::JournalTicket};
pub(crate) use self::{
    replay::{JournalPosition, MovedLogs, replay},
    slot::{DurableEnd, Link},
};
use crate::{
    buffers::{BufferPool, Buffers},
    error::{Doing, StorageError},
    names::{LOG, PartitionName, segment_file},
    synced::SyncedEnds,
};

/// The names of its files in the log directory.
pub(crate) const FILES: [&str; 2] = ["semel-journal-0", "semel-journal-1"];
/// Beyond this, writing a log's bytes twice costs a disk more than a sync of their own.
const TICKET_BYTES_MAX: u64 = 128 << 10;
/// Bounds the memory of a frame, and the wait of those behind it.
const COMMIT_BYTES: u64 = 4 << 20;

/// The journal of one log directory. Shared between threads.
#[derive(Debug)]
pub struct Journal<D: Disk> {
    disk: D,
    dir: PathBuf,
    /// The size at which a file counts as full; 0 while the journal is not in use.
    file_bytes: AtomicU64,
    failed: AtomicBool,
    /// By the name of the log's directory.
    slots: Mutex<BTreeMap<String, Arc<Slot>>>,
    /// Held across writes and syncs.
    state: Mutex<State<D>>,
    pub(crate) ends: SyncedEnds<D>,
    buffers: Buffers<D>,
}

#[derive(Debug)]
struct State<D: Disk> {
    writer: Writer<D>,
    /// How many logs have entries.
    logs: u64,
    /// Those that had to sync before the file that is not in use can be written over.
    older: Vec<Arc<Slot>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<D: Disk> Journal<D> {
    /// Of a directory that has no journal files.
    pub(crate) fn new(disk: D, dir: PathBuf) -> Self {
        let state = State { writer: Writer::new(0), logs: 0, older: Vec::new() };
        Self {
            ends: SyncedEnds::new(&dir),
            buffers: Buffers::new(),
            disk,
            dir,
            file_bytes: AtomicU64::new(0),
            failed: AtomicBool::new(false),
            slots: Mutex::default(),
            state: Mutex::new(state),
        }
    }

    /// Puts it to use, with two files that grow to about `bytes` together. `seed` must be random and secret. Only the first call counts.
    pub fn enable(&self, bytes: u64, seed: u64) {
        if !self.is_enabled() {
            lock(&self.state).writer = Writer::new(seed);
            self.file_bytes.store(bytes / 2, Ordering::Release);
        }
    }

    /// Lets its logs keep their last bytes in memory. Only the first call counts.
    pub fn enable_buffers(&self, pool: &Arc<BufferPool>) {
        self.buffers.pool.get_or_init(|| pool.clone());
    }

    /// Writes the deferred appends to their segments, and frees the memory of quiet logs. To be called every second or so.
    ///
    /// After an error the appends stay in memory.
    pub fn write_out(&self) -> Result<(), StorageError> {
        self.buffers.trim().doing("write a segment in", &self.dir)
    }

    /// Whether it is in use.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.file_bytes() > 0
    }

    /// Whether a sync has failed, its own or a log's. Its directory has failed then.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// With this many bytes of tickets, a commit takes no more.
    #[must_use]
    pub fn commit_bytes(&self) -> u64 {
        COMMIT_BYTES.min(self.file_bytes() / 4)
    }

    /// A log with more bytes to make durable is synced instead.
    #[must_use]
    pub fn ticket_bytes_max(&self) -> u64 {
        TICKET_BYTES_MAX.min(self.file_bytes() / 4)
    }

    /// The size at which one of its two files counts as full.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.file_bytes.load(Ordering::Acquire)
    }

    fn fail(&self) {
        self.failed.store(true, Ordering::Release);
    }

    /// Errors: it [has failed](Self::has_failed).
    pub fn check(&self) -> Result<(), StorageError> {
        if self.has_failed() {
            return Err(StorageError::new(
                "use the journal in",
                &self.dir,
                io::Error::other("an earlier sync failed"),
            ));
        }
        Ok(())
    }

    /// Makes the tickets' bytes durable with one sync; each log then takes [note](crate::PartitionLog::journaled) of its ticket.
    ///
    /// False if it has no room, and the logs have to be synced instead; so they have after an error, unless the journal
    /// [has failed](Self::has_failed) with it.
    pub fn commit(&self, tickets: &[JournalTicket<D>]) -> Result<bool, StorageError> {
        let state = &mut *lock(&self.state);
        self.check()?;
        let committed = self.write_tickets(state, tickets);
        committed.or_else(|error| match error {
            WriteError::Refused(error) if error.is_disk_full() || error.lacks_descriptors() => Ok(false),
            WriteError::Refused(error) => Err(error),
            WriteError::Failed(error) => {
                self.fail();
                Err(error)
            }
        })
    }

    fn write_tickets(&self, state: &mut State<D>, tickets: &[JournalTicket<D>]) -> Result<bool, WriteError> {
        if state.writer.used().is_none_or(|used| used >= self.file_bytes()) && !self.switch(state)? {
            return Ok(false);
        }
        // For each ticket: the heads of its two entries, and the sector that makes them void.
        let bytes: u64 = tickets.iter().map(|ticket| ticket.bytes() + 3 * SECTOR).sum();
        state.writer.reserve(bytes, (state.logs + 1) * SECTOR)?;
        let (current, mut is_empty) = (state.writer.current(), true);
        let frame = state.writer.begin(bytes);
        for ticket in tickets.iter().filter(|ticket| Self::enter(&mut state.logs, current, ticket)) {
            for part in ticket.parts.iter().flatten() {
                format::put_append(frame, &ticket.slot.name, part.extent, part.len);
                let read = part.file.read_onto(frame, part.extent.position.into(), part.len as usize);
                read.map_err(|cause| {
                    WriteError::Refused(StorageError::new(
                        "read a segment in",
                        &self.dir.join(&ticket.slot.name),
                        cause,
                    ))
                })?;
                is_empty = false;
            }
        }
        if !is_empty {
            state.writer.write()?;
            self.ends.journal_synced(state.writer.position());
        }
        Ok(true)
    }

    /// Notes that `file` gets a ticket's bytes, unless the ticket is stale. Before they are read: whoever then cuts the log waits for
    /// this commit, and makes it void.
    fn enter(logs: &mut u64, file: usize, ticket: &JournalTicket<D>) -> bool {
        let mut slot = lock(&ticket.slot.state);
        if slot.fence != ticket.fence {
            return false;
        }
        *logs += u64::from(!slot.has_entries());
        slot.ends[file] = slot.ends[file].max(Some(ticket.end.offset));
        for part in ticket.parts.iter().flatten() {
            if !slot.segments.contains(&part.extent.segment) {
                slot.segments.push(part.extent.segment);
            }
        }
        true
    }

    /// Goes on in the other file, if no log needs it any more.
    fn switch(&self, state: &mut State<D>) -> Result<bool, WriteError> {
        let (current, next) = (state.writer.current(), 1 - state.writer.current());
        // From the back: those are synced last.
        if state.older.iter().rev().any(|slot| lock(&slot.state).needs(next)) {
            return Ok(false);
        }
        state.writer.switch(&self.disk, &self.dir, state.logs * SECTOR)?;
        state.older.clear();
        state.logs = 0;
        for slot in lock(&self.slots).values() {
            let mut known = lock(&slot.state);
            known.ends[next] = None;
            state.logs += u64::from(known.has_entries());
            state.older.extend(known.needs(current).then(|| slot.clone()));
        }
        Ok(true)
    }

    /// The logs that are to be synced by now, so that the other file is free when the one in use is three quarters full. Spread
    /// over that time, their syncs delay commits the least.
    #[must_use]
    pub fn due(&self) -> Vec<TopicPartition> {
        let state = lock(&self.state);
        let (used, other) = (state.writer.used().unwrap_or(0), 1 - state.writer.current());
        let count = (state.older.len() as u64 * 4 * used).div_ceil(3 * self.file_bytes().max(1));
        let due = state.older.iter().take(usize::try_from(count).unwrap_or(usize::MAX));
        due.filter(|slot| lock(&slot.state).needs(other)).map(|slot| slot.id).collect()
    }

    /// The logs with bytes that are durable only in the journal.
    #[must_use]
    pub fn unsynced(&self) -> Vec<TopicPartition> {
        lock(&self.slots).values().filter(|slot| lock(&slot.state).needs_any()).map(|slot| slot.id).collect()
    }

    /// Syncs the journaled segments of a log that is not written to any more, and makes its entries void.
    pub fn forget(&self, name: &PartitionName) -> Result<(), StorageError> {
        self.detach(name, true)
    }

    /// As [`forget`](Self::forget); without `keeps_log`, for a log that was deleted.
    pub(crate) fn detach(&self, name: &PartitionName, keeps_log: bool) -> Result<(), StorageError> {
        let name = name.to_string();
        let Some(slot) = lock(&self.slots).get(&name).cloned() else { return Ok(()) };
        self.forget_slot(&slot, keeps_log)?;
        lock(&self.slots).remove(&name);
        Ok(())
    }

    fn forget_slot(&self, slot: &Slot, keeps_log: bool) -> Result<(), StorageError> {
        match self.buffers.release(slot.id).doing("write a segment in", &self.dir.join(&slot.name)) {
            Ok(()) => {}
            Err(_) if !keeps_log => self.buffers.remove(slot.id),
            Err(error) => return Err(self.sync_failed(error)),
        }
        self.ends.forget(slot.id);
        let mut known = lock(&slot.state);
        known.fence += 1;
        if !known.has_entries() {
            known.synced_end = None;
            return Ok(());
        }
        let segments = if keeps_log && known.needs_any() { known.segments.clone() } else { Vec::new() };
        drop(known);
        self.check()?;
        self.sync_segments(slot, &segments).map_err(|error| self.sync_failed(error))?;
        let state = &mut *lock(&self.state);
        self.check()?;
        format::put_forget(state.writer.begin(SECTOR), &slot.name);
        match state.writer.write() {
            Ok(()) => {}
            Err(WriteError::Refused(error)) => return Err(error),
            Err(WriteError::Failed(error)) => {
                self.fail();
                return Err(error);
            }
        }
        let mut known = lock(&slot.state);
        state.logs -= u64::from(known.has_entries());
        *known = slot::SlotState { fence: known.fence, ..Default::default() };
        Ok(())
    }

    /// It may have the only copy of a log's bytes now, and has to stay as it is.
    fn sync_failed(&self, error: StorageError) -> StorageError {
        if !error.lacks_descriptors() {
            self.fail();
        }
        error
    }

    fn sync_segments(&self, slot: &Slot, segments: &[Offset]) -> Result<(), StorageError> {
        let dir = self.dir.join(&slot.name);
        for path in segments.iter().map(|base| segment_file(&dir, *base, LOG)) {
            match self.disk.open(&path, Open::Write) {
                // Retention has deleted it.
                Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
                opened => opened.and_then(|file| file.sync_data()).doing("sync", &path)?,
            }
        }
        if segments.is_empty() { Ok(()) } else { self.disk.sync_dir(&dir).doing("sync", &dir) }
    }

    /// How far it is on stable storage. One that is in use gets its first file with this, so that its absence means a loss.
    pub(crate) fn position(&self) -> Result<JournalPosition, StorageError> {
        let state = &mut *lock(&self.state);
        if self.is_enabled() && !self.has_failed() && state.writer.used().is_none() {
            match self.switch(state) {
                // The first commit tries again.
                Ok(_) | Err(WriteError::Refused(_)) => {}
                Err(WriteError::Failed(error)) => {
                    self.fail();
                    return Err(error);
                }
            }
        }
        Ok(state.writer.position())
    }

    /// Errors: it has failed, or a log needs it.
    pub(crate) fn check_closable(&self) -> Result<(), StorageError> {
        self.check()?;
        if !self.unsynced().is_empty() {
            return Err(StorageError::new(
                "remove the journal in",
                &self.dir,
                io::Error::other("a log is not synced"),
            ));
        }
        Ok(())
    }

    /// Removes its files, after every log was closed.
    pub(crate) fn close(&self) -> Result<(), StorageError> {
        let mut state = lock(&self.state);
        self.check_closable()?;
        self.file_bytes.store(0, Ordering::Release);
        state.writer.remove(&self.disk, &self.dir)
    }
}
