//! Durability: what must be synced, without holding the log while it is.

use std::{
    ops::Range,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use semel_env::{Disk, DiskFile as _};
use semel_model::Offset;

use crate::{
    digests::PrefixDigest,
    epoch_file::EpochWrite,
    error::{Doing as _, StorageError},
    index::relative,
    journal::{DurableEnd, Link},
    partition::PartitionLog,
    segment_file::SegmentFile,
    segments::LogSegments,
    snapshot,
};

/// How much of a log is on stable storage, in its segments or in the journal.
#[derive(Debug)]
pub(crate) struct Durability<D: Disk> {
    /// The recovery point: the segments are synced below it.
    pub flushed_end: Offset,
    pub end: DurableEnd,
    pub journal: Option<Link<D>>,
    /// Oldest first.
    pub unsynced: Vec<Unsynced<D>>,
    /// How many of the directory's [changes](crate::files::LogFiles::changes) are synced.
    pub dir_synced: u64,
    /// See [`PartitionLog::defer_appends`].
    pub defers: bool,
}

impl<D: Disk> Durability<D> {
    pub(crate) fn advance(&mut self, to: DurableEnd) {
        if to.offset >= self.end.offset {
            self.end = to;
        }
    }

    /// Before segments are cut or replaced: a replay must not write their old bytes into them. Waits for the disk if the journal has any.
    pub(crate) fn leave_journal(&self) -> Result<(), StorageError> {
        self.journal.as_ref().map_or(Ok(()), Link::leave)
    }

    /// Before a truncation to `end`: if that fails halfway, what is gone was not lost.
    pub(crate) fn lower_to(&mut self, end: Offset) {
        self.end.offset = self.end.offset.min(end);
        self.flushed_end = self.flushed_end.min(end);
    }
}

/// A closed segment whose bytes may not be on stable storage.
#[derive(Debug)]
pub(crate) struct Unsynced<D: Disk> {
    pub end_offset: Offset,
    pub file: Arc<SegmentFile<D>>,
    pub txn: Option<Arc<D::File>>,
}

/// All that must be synced for the log to be safe up to an offset. Taken under the log's lock, synced without it.
#[derive(Debug)]
#[must_use = "nothing is synced before `sync`"]
pub struct FlushTicket<D: Disk> {
    segments: Vec<Arc<SegmentFile<D>>>,
    txn_indexes: Vec<Arc<D::File>>,
    /// The active segment, and the part of it that may be dirty.
    dirty: (Arc<SegmentFile<D>>, Range<u64>),
    disk: D,
    dir: PathBuf,
    sync_dir: bool,
    upto: Offset,
    dir_changes: u64,
    truncations: u64,
    txn_count: u64,
    active_segment: Offset,
    end: DurableEnd,
    digest: Option<PrefixDigest>,
    snapshots: Vec<Offset>,
    epochs: Option<EpochWrite>,
    /// Set if there was no room for them: the batches are safe all the same, and recovery finds their epochs.
    lacks_epochs: AtomicBool,
    journal: Option<Link<D>>,
}

impl<D: Disk> FlushTicket<D> {
    /// Everything below is on stable storage once [`sync`](Self::sync) has returned `Ok` (exclusive end).
    #[must_use]
    pub fn upto(&self) -> Offset {
        self.upto
    }

    /// Syncs the files, and the directory if it has new ones; writes the leader epochs if they have changed.
    ///
    /// On an error the log must not be trusted to sync later, unless only [descriptors](StorageError::lacks_descriptors) were lacking:
    /// [`PartitionLog::mark_failed`], and its directory is failed.
    pub fn sync(&self) -> Result<(), StorageError> {
        self.sync_files().inspect_err(|error| self.failed(error))
    }

    /// Calls that write the active segment ahead of its sync. Each waits for `step_bytes`; without that, a single call starts all writes.
    ///
    /// An error of one counts as an error of [`sync`](Self::sync), and no sync of the log may run beside one.
    pub fn write_back_steps(
        &self,
        step_bytes: Option<u64>,
    ) -> impl Iterator<Item = impl FnOnce() -> Result<(), StorageError>> {
        let ((file, dirty), len) = (&self.dirty, step_bytes.unwrap_or(u32::MAX.into()));
        // The sync itself is the last step that waits.
        let starts = dirty.start..dirty.end.saturating_sub(step_bytes.unwrap_or(0));
        starts.step_by(len as usize).map(move |start| {
            move || {
                let written = file.write_back(start..dirty.end.min(start + len), step_bytes.is_some());
                written.doing("sync a segment in", &self.dir).inspect_err(|error| self.failed(error))
            }
        })
    }

    fn failed(&self, error: &StorageError) {
        if let Some(journal) = self.journal.as_ref().filter(|_| !error.lacks_descriptors()) {
            journal.sync_failed();
        }
    }

    fn sync_files(&self) -> Result<(), StorageError> {
        self.segments.iter().try_for_each(|file| file.sync_data()).doing("sync a segment in", &self.dir)?;
        self.txn_indexes.iter().try_for_each(|file| file.sync_data()).doing("sync an index in", &self.dir)?;
        snapshot::sync(&self.disk, &self.dir, &self.snapshots)?;
        if self.sync_dir {
            self.disk.sync_dir(&self.dir).doing("sync", &self.dir)?;
        }
        match self.epochs.as_ref().map(|epochs| epochs.store(&self.disk, &self.dir)) {
            Some(Err(error)) if error.is_disk_full() => self.lacks_epochs.store(true, Ordering::Relaxed),
            Some(Err(error)) => return Err(error),
            Some(Ok(())) | None => {}
        }
        Ok(())
    }
}

impl<D: Disk> PartitionLog<D> {
    /// How many offsets are not known to be on stable storage in their segments.
    #[must_use]
    pub fn unflushed(&self) -> i64 {
        self.log_end_offset().since(self.durability.flushed_end)
    }

    /// Says whether the next appends become durable before they are acknowledged. Only then may they stay in memory for a while.
    pub const fn defer_appends(&mut self, defers: bool) {
        self.durability.defers = defers;
    }

    /// Writes the appends that are only in memory to the active segment, where they outlast the process.
    pub fn write_out(&self) -> Result<(), StorageError> {
        self.segments.active.file.write_out().doing("write a segment in", &self.files.dir)
    }

    /// Whether a flush has anything to do.
    #[must_use]
    pub fn needs_flush(&self) -> bool {
        self.unflushed() > 0
            || self.segments.active.txn_unsynced
            || !self.durability.unsynced.is_empty()
            || self.files.changes() != self.durability.dir_synced
    }

    /// What must be synced for all that was appended so far to be safe.
    pub fn flush_ticket(&self) -> FlushTicket<D> {
        let (mut segments, mut txn_indexes) = (Vec::new(), Vec::new());
        for segment in &self.durability.unsynced {
            segments.push(Arc::clone(&segment.file));
            txn_indexes.extend(segment.txn.clone());
        }
        if self.log_end_offset() > self.durability.flushed_end {
            segments.push(Arc::clone(&self.segments.active.file));
        }
        if self.segments.active.txn_unsynced {
            txn_indexes.extend(self.segments.active.txn.shared_file());
        }
        let (entries, flushed) = (
            self.segments.active.index.entries(),
            relative(self.segments.active.base_offset, self.durability.flushed_end),
        );
        let clean = entries[..entries.partition_point(|entry| Some(entry.relative) < flushed)].last();
        FlushTicket {
            segments,
            txn_indexes,
            dirty: (
                Arc::clone(&self.segments.active.file),
                clean.map_or(0, |entry| entry.position.into())..self.segments.active.size.into(),
            ),
            disk: self.files.disk.clone(),
            dir: self.files.dir.clone(),
            sync_dir: self.files.changes() != self.durability.dir_synced
                || !self.segments.snapshots.unsynced.is_empty(),
            upto: self.log_end_offset(),
            dir_changes: self.files.changes(),
            truncations: self.segments.truncations,
            txn_count: self.segments.active.txn.count(),
            active_segment: self.segments.active.base_offset,
            end: self.segments.active.end(),
            digest: self.segments.active.digest_at_end(),
            snapshots: self.segments.snapshots.unsynced.clone(),
            epochs: self.epochs.pending(),
            lacks_epochs: AtomicBool::new(false),
            journal: self.durability.journal.clone(),
        }
    }

    /// Takes note of a ticket that was synced. If the log was truncated meanwhile it says nothing.
    pub fn flushed(&mut self, ticket: &FlushTicket<D>) {
        if ticket.truncations != self.segments.truncations {
            return;
        }
        let was_durable = ticket.upto <= self.durable_end();
        if let Some(end) = ticket.digest.filter(|_| {
            ticket.active_segment == self.segments.active.base_offset
                && ticket.upto > self.durability.flushed_end
                && !self.files.has_failed()
        }) {
            self.note_synced_digest(end, !was_durable);
        }
        self.durability.advance(ticket.end);
        if let Some(journal) = &self.durability.journal {
            journal.synced(ticket.upto);
        }
        if !ticket.lacks_epochs.load(Ordering::Relaxed) {
            ticket.epochs.iter().for_each(|epochs| self.epochs.stored(epochs));
            self.durability.flushed_end = self.durability.flushed_end.max(ticket.upto);
            if let Some(journal) =
                self.durability.journal.as_ref().filter(|_| !was_durable && !self.files.has_failed())
            {
                journal.note_synced(self.durability.flushed_end);
            }
        }
        if !ticket.snapshots.is_empty() {
            self.segments.snapshots.unsynced.retain(|offset| !ticket.snapshots.contains(offset));
            self.segments.remove_stray_snapshots();
        }
        self.truncation.forget(&self.files, self.durability.flushed_end);
        self.durability.dir_synced = self.durability.dir_synced.max(ticket.dir_changes);
        if ticket.active_segment == self.segments.active.base_offset
            && ticket.txn_count == self.segments.active.txn.count()
        {
            self.segments.active.txn_unsynced = false;
        }
        // Segments that were closed when the ticket was taken are covered in whole; one closed since may have got more.
        self.durability.unsynced.retain(|segment| segment.end_offset > ticket.active_segment);
    }

    /// Takes a ticket, syncs it and takes note: for whoever need not let others append meanwhile.
    ///
    /// On an error the log refuses everything from then on.
    pub fn flush(&mut self) -> Result<(), StorageError> {
        if !self.needs_flush() {
            return Ok(());
        }
        let ticket = self.flush_ticket();
        ticket.sync().inspect_err(|error| self.files.sync_failed(error))?;
        self.flushed(&ticket);
        Ok(())
    }

    /// Records that the active segment is synced up to `end`, if the log keeps such evidence.
    pub(crate) fn note_synced_digest(&mut self, end: PrefixDigest, is_direct: bool) {
        let LogSegments { active, seals, .. } = &mut self.segments;
        if seals.is_enabled
            && self.durability.journal.as_ref().is_none_or(Link::notes_syncs)
            && end.position > 0
        {
            active.digests.store(&self.files, active.base_offset, end, is_direct);
        }
    }
}
