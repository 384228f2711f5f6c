//! How a log keeps its index in step.

use std::sync::Arc;

use semel_env::Disk;
use semel_model::{LeaderEpoch, Millis, Offset, Timestamp, causes::one_line};
use semel_record::{Batch, BatchHeader, idempotency::KeyedRecord};

use super::{
    KeyBudget, KeyImport, KeyIndex,
    folder::{Folder, changed},
    format::Layout,
    lifecycle::unless_full,
    manifest::{Listed, Manifest, OpenRun, Run, Span},
    seal::TIMELESS,
};
use crate::{
    config::Config,
    error::{ReadError, StorageError},
    partition::PartitionLog,
};

/// A broker may hear that keys are on after producers have. A new index finds what it has missed in so many of its log's last bytes.
const LATE_START_BYTES: u32 = 16 << 20;
/// Indexes that begin together share so many: their broker applies no other metadata meanwhile.
const LATE_START_BYTES_IN_ALL: u32 = 128 << 20;
/// For the manifest that stands while an index is removed. An index that is opened from it gets its topic's.
const ANY_WINDOW: Millis = Millis(86_400_000);

/// How a log begins an index, if it has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyStart {
    /// Whether its replica leads. If not, the index [is missing](KeyIndex::is_missing_keys) the leader's keys.
    pub leads: bool,
    /// How many indexes its broker begins in this step. The more they are, the less each reads of its log.
    pub indexes: usize,
}

/// A log's index.
#[derive(Debug)]
pub(crate) enum Keys<D: Disk> {
    Off,
    /// Its files were found when the log was opened.
    Found,
    Open(Arc<KeyIndex<D>>),
}

impl<D: Disk> PartitionLog<D> {
    /// Its index of idempotency keys, if it [keeps](Self::keep_keys) one.
    #[must_use]
    pub const fn keys(&self) -> Option<&Arc<KeyIndex<D>>> {
        self.keys.index()
    }

    /// Whether it has files of an index, open or not. If so it must be told to [keep](Self::keep_keys) or [drop](Self::drop_keys) its
    /// keys before it is changed.
    #[must_use]
    pub const fn has_keys(&self) -> bool {
        !matches!(self.keys, Keys::Off)
    }

    /// Keeps the idempotency keys of its records for `window`: opens its index, begins one, or changes the window. A longer window
    /// holds for the keys that are there too, a shorter one only for new keys. `None`: as before.
    ///
    /// A new index has the keys of the log's latest records. After an error the log refuses everything.
    pub fn keep_keys(
        &mut self,
        window: Option<Millis>,
        start: KeyStart,
        budget: &Arc<KeyBudget>,
        now: Timestamp,
    ) -> Result<(), ReadError> {
        let mut keep = || {
            if self.keys().is_none() {
                self.open_keys(window, start, budget, now)?;
            }
            let changed = self.keys().zip(window).map(|(keys, window)| keys.set_window(window));
            Ok(changed.unwrap_or(Ok(()))?)
        };
        keep().inspect_err(|_| self.files.fail())
    }

    /// Forgets all idempotency keys and keeps no more. After an error the log refuses everything.
    pub fn drop_keys(&mut self) -> Result<(), StorageError> {
        self.close_keys();
        let end = self.log_end_offset();
        let empty = Manifest { is_missing: end > Offset::ZERO, ..Manifest::empty(end, ANY_WINDOW) };
        let removed = match std::mem::replace(&mut self.keys, Keys::Off) {
            Keys::Off => Ok(()),
            Keys::Found => Folder::open(self.files.disk.clone(), self.files.dir.clone(), TIMELESS)
                .and_then(|mut folder| folder.remove_all(&empty)),
            Keys::Open(keys) => keys.folder().remove_all(&empty),
        };
        removed.inspect_err(|_| self.files.fail())
    }

    /// Ends all work on the files of its index, for an owner who is about to rename or reopen the directory.
    pub fn close_keys(&mut self) {
        self.keys().inspect(|keys| keys.set_closed(true));
    }

    /// Replaces its index by the complete copy from the leader of `leader_epoch`.
    ///
    /// Errors: the copy is not complete, or not begun by this index; the disk's.
    pub fn install_keys(
        &mut self,
        import: KeyImport<D>,
        leader_epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<(), ReadError> {
        let keys = Arc::clone(self.keys().ok_or_else(|| changed(&self.files.dir))?);
        let removed_below = keys.removed_below();
        keys.install(import, leader_epoch)?;
        keys.replay(self, removed_below, now).inspect_err(|_| self.files.fail())
    }

    /// Builds damaged runs again from the log, if that still has their records; whether it did. Reads the log from the first of them on.
    /// After an error the log refuses everything.
    pub fn repair_keys(&mut self, now: Timestamp) -> Result<bool, ReadError> {
        let Some(keys) = self.keys().cloned() else { return Ok(false) };
        let removed_below = keys.removed_below();
        let can_repair = |run: &&OpenRun<D>| run.file.is_damaged() && run.span.start_offset >= removed_below;
        let first = keys.state().sealed.runs.iter().find(can_repair).map(|run| run.span.start_offset);
        let Some(from) = first else { return Ok(false) };
        let repair = || {
            keys.truncate(from)?;
            keys.replay(self, removed_below, now)
        };
        repair().map(|()| true).inspect_err(|_| self.files.fail())
    }

    /// The offset up to which records may be deleted, which is `wanted` unless their keys can't be sealed. Deleting the others may
    /// free the disk for that.
    #[must_use]
    pub fn deletable_end(&self, wanted: Offset) -> Offset {
        let Some(keys) = self.keys() else { return wanted };
        let Err(error) = keys.seal_below(wanted) else { return wanted };
        if !std::mem::replace(&mut keys.state().holds_records_back, true) {
            tracing::warn!(
                log = %self.files.dir.display(), error = one_line(&error),
                "cannot persist idempotency keys, so their records are not deleted"
            );
        }
        wanted.min(keys.sealed_end())
    }

    fn open_keys(
        &mut self,
        window: Option<Millis>,
        start: KeyStart,
        budget: &Arc<KeyBudget>,
        now: Timestamp,
    ) -> Result<(), ReadError> {
        let mut folder = Folder::open(self.files.disk.clone(), self.files.dir.clone(), now)?;
        let bytes = folder.read_manifest()?;
        // Keys are sealed before their records go, so a manifest that ends before them is an older copy. That matters if keys were sealed
        // since, or a marker is gone.
        let removed_below = self.log_start_offset.max(self.cleaned_to);
        let is_stale = |stored: &Manifest<Listed>| {
            !stored.is_missing
                && stored.sealed_end < removed_below
                && (folder.has_unlisted_run(stored) || !stored.transactions.open.is_empty())
        };
        let stored = bytes.as_deref().and_then(Manifest::parse).filter(|stored| !is_stale(stored));
        let (is_unrecorded, is_new) = (stored.is_none(), bytes.is_none() && !folder.has_runs());
        let manifest = match (stored, window) {
            (Some(stored), _) => stored,
            (None, None) => return Ok(()),
            (None, Some(window)) if is_new => Manifest::first(self, window, start)?,
            (None, Some(window)) => Manifest::damaged(self, folder.take_id(), window, now),
        };
        let keys = Arc::new(KeyIndex::open(folder, &manifest, is_unrecorded, budget)?);
        // A crash may have cost the log what was sealed already.
        keys.truncate(self.log_end_offset())?;
        self.keys = Keys::Open(Arc::clone(&keys));
        self.keys.move_start(self.log_start_offset);
        // Before the replay, which may seal and so drop what has expired under a shorter window.
        window.filter(|window| *window > manifest.window).map_or(Ok(()), |longer| keys.set_window(longer))?;
        keys.replay(self, self.log_start_offset, now)?;
        // A new index is written by its first seal or append: a start before that would begin it anew.
        if is_new { Ok(()) } else { Ok(unless_full(keys.make_room(now))?) }
    }
}

impl<D: Disk> Keys<D> {
    const fn index(&self) -> Option<&Arc<KeyIndex<D>>> {
        match self {
            Self::Open(keys) => Some(keys),
            Self::Off | Self::Found => None,
        }
    }

    pub(crate) fn seal_below(&self, end: Offset) -> Result<(), StorageError> {
        self.index().map_or(Ok(()), |keys| keys.seal_below(end))
    }

    /// So that the next start replays nothing, if the disk has room for that.
    pub(crate) fn seal_to_close(&self, end: Offset) -> Result<(), StorageError> {
        unless_full(self.seal_below(end))
    }

    pub(crate) fn before_append(&self, now: Timestamp) -> Result<(), StorageError> {
        self.index().map_or(Ok(()), |keys| keys.make_room(now))
    }

    pub(crate) fn before_removal(&self, end: Offset) -> Result<(), StorageError> {
        self.index().map_or(Ok(()), |keys| keys.before_removal(end))
    }

    pub(crate) fn truncate(&self, end: Offset) -> Result<(), StorageError> {
        self.index().map_or(Ok(()), |keys| keys.truncate(end))
    }

    pub(crate) fn start_over(&self, start: Offset) -> Result<(), StorageError> {
        self.index().map_or(Ok(()), |keys| keys.start_over(start))
    }

    pub(crate) fn move_start(&self, start: Offset) {
        self.index().inspect(|keys| keys.state().log_start_offset = start);
    }

    /// Takes note of a batch that was appended with this `header`. `records` are its keyed ones, if the caller knows them.
    #[inline]
    pub(crate) fn after_append(
        &self,
        config: &Config,
        batch: &Batch,
        header: &BatchHeader,
        records: Option<&[KeyedRecord]>,
        now: Timestamp,
    ) {
        match (self.index(), records) {
            (None, _) => {}
            (Some(keys), Some(records)) => keys.follow(header, records, None, now),
            (Some(keys), None) => keys.index_batch(config, batch, header, now),
        }
    }
}

impl Manifest<Listed> {
    fn first<D: Disk>(log: &PartitionLog<D>, window: Millis, start: KeyStart) -> Result<Self, ReadError> {
        let end = log.log_end_offset();
        let share = LATE_START_BYTES_IN_ALL / u32::try_from(start.indexes.max(1)).unwrap_or(u32::MAX);
        let recent = log.headers_before(end, share.min(LATE_START_BYTES))?;
        let from = recent.first().map_or(end, |header| header.base_offset).max(log.log_start_offset);
        Ok(Self { is_missing: !start.leads && end > Offset::ZERO, ..Self::empty(from, window) })
    }

    /// Stands in for a manifest that is gone or can't be read: one lost run, which may hold any key.
    fn damaged<D: Disk>(log: &PartitionLog<D>, id: u64, window: Millis, now: Timestamp) -> Self {
        let end_offset = log.log_end_offset();
        let span = Span {
            start_offset: Offset::ZERO,
            end_offset,
            resolved_to: end_offset,
            oldest: now,
            newest: now,
            window,
        };
        let file = Listed { id, layout: Layout::new(id, 0), is_damaged: true };
        let is_compacted = log.config.cleanup_policy.compact || log.cleaned_to > log.log_start_offset;
        Self {
            incomplete_below: if is_compacted { end_offset } else { Offset::ZERO },
            runs: if end_offset > Offset::ZERO { vec![Run { file, span }] } else { Vec::new() },
            ..Self::empty(end_offset, window)
        }
    }
}
