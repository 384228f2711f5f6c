//! Copying an index to a replica whose leader's log no longer tells all keys.
//!
//! The copy is whole, like a Raft snapshot. Its first chunk is the leader's clock (8 bytes) and its manifest; the others are the pages
//! of the runs, as they are, in the manifest's order. No chunk spans two runs.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use semel_env::Disk;
use semel_model::{LeaderEpoch, Millis, Offset, Timestamp};

use super::{
    KeyIndex,
    folder::changed,
    format::PAGE_BYTES,
    manifest::{Listed, Manifest, OpenRun},
    writer::WrittenRun,
};
use crate::error::StorageError;

/// A leader's index on its way out. It needs no lock of the log.
#[derive(Debug)]
pub struct KeyExport<D: Disk> {
    index: Arc<KeyIndex<D>>,
    generation: u64,
    /// From the first chunk on.
    end: Option<Offset>,
    runs: VecDeque<OpenRun<D>>,
    /// Of the first of `runs`.
    pages_sent: u64,
}

/// A leader's index on its way in. It needs no lock of the log, and leaves nothing behind if it is dropped.
#[derive(Debug)]
pub struct KeyImport<D: Disk> {
    index: Arc<KeyIndex<D>>,
    /// From the first chunk on.
    manifest: Option<Manifest<Listed>>,
    written: Vec<WrittenRun<D>>,
    /// The run that is coming, and how many of its pages are there.
    current: Option<(WrittenRun<D>, u64)>,
}

impl<D: Disk> KeyIndex<D> {
    /// Begins a copy for another replica.
    #[must_use]
    pub fn export(self: &Arc<Self>) -> KeyExport<D> {
        let generation = self.state().generation;
        KeyExport { index: Arc::clone(self), generation, end: None, runs: VecDeque::new(), pages_sent: 0 }
    }

    /// Begins to take a leader's copy, for [`install_keys`](crate::PartitionLog::install_keys).
    #[must_use]
    pub fn import(self: &Arc<Self>) -> KeyImport<D> {
        KeyImport { index: Arc::clone(self), manifest: None, written: Vec::new(), current: None }
    }

    pub(super) fn install(
        &self,
        import: KeyImport<D>,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), StorageError> {
        let mut folder = self.folder();
        let is_usable = import.is_complete() && std::ptr::eq(&*import.index, self);
        let Some(manifest) = import.manifest.filter(|_| is_usable) else { return Err(changed(&folder.dir)) };
        self.before_first_run(&mut folder)?;
        let runs = import.written.into_iter().map(|written| folder.adopt(written, &self.budget));
        let mut next = manifest.with_runs(runs.collect::<Result<_, _>>()?);
        // The leader may compact what is still to be copied from its log.
        next.incomplete_below = next.sealed_end;
        (next.is_missing, next.window) = (false, self.state().window);
        for run in &mut next.runs {
            run.span.window = run.span.window.max(next.window);
        }
        if let Err(error) = folder.write_manifest(&next) {
            // A start may find either manifest; the one in force is written again before the log grows.
            self.state().is_unrecorded = true;
            return Err(error);
        }
        let mut state = self.state();
        self.reset(&mut state, next);
        (state.is_unrecorded, state.imported_in) = (false, leader_epoch);
        Ok(())
    }
}

impl<D: Disk> KeyExport<D> {
    /// The next chunk: at most `max_bytes`, but a page of 4 KiB at least and the manifest whole. The first call seals what is not sealed.
    ///
    /// Errors: the disk's; a run is damaged; the index was truncated or closed since the export began.
    pub fn next_chunk(&mut self, max_bytes: usize, now: Timestamp) -> Result<Option<Bytes>, StorageError> {
        if self.end.is_none() {
            return self.head(now).map(Some);
        }
        let Some(file) = self.runs.front().map(|run| &run.file) else { return Ok(None) };
        let left = file.layout.pages() - self.pages_sent;
        let mut pages = vec![[0; PAGE_BYTES]; left.min((max_bytes / PAGE_BYTES).max(1) as u64) as usize];
        file.read(self.pages_sent, &mut pages)?;
        self.pages_sent += pages.len() as u64;
        if self.pages_sent == file.layout.pages() {
            self.runs.pop_front();
            self.pages_sent = 0;
        }
        Ok(Some(pages.into_flattened().into()))
    }

    /// The offset below which the copy has all keys; 0 before the first chunk.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.end.unwrap_or(Offset::ZERO)
    }

    fn head(&mut self, now: Timestamp) -> Result<Bytes, StorageError> {
        let mut folder = self.index.folder();
        if self.index.state().generation != self.generation {
            return Err(changed(&folder.dir));
        }
        let is_lost = |run: &OpenRun<D>| run.file.is_damaged() && !run.span.is_expired(now);
        if self.index.state().sealed.runs.iter().any(is_lost) {
            return Err(StorageError::invalid(
                "copy the idempotency keys in",
                &folder.dir,
                "they are damaged",
            ));
        }
        if !self.index.is_sealed() {
            self.index.seal_in(&mut folder, now)?;
        }
        let mut manifest = self.index.state().sealed.clone();
        manifest.runs.retain(|run| !run.span.is_expired(now));
        let head = [&now.0.to_be_bytes()[..], &manifest.to_bytes()].concat();
        (self.end, self.runs) = (Some(manifest.sealed_end), manifest.runs.into());
        Ok(head.into())
    }
}

impl<D: Disk> KeyImport<D> {
    /// Takes the next chunk of a [`KeyExport`].
    ///
    /// Errors: the disk's; the chunk is damaged or out of place.
    pub fn write(&mut self, chunk: &[u8], now: Timestamp) -> Result<(), StorageError> {
        let Some(manifest) = &self.manifest else {
            self.manifest = Some(parse_head(chunk, now).ok_or_else(|| self.refused())?);
            return Ok(());
        };
        let (mut run, pages_before) = match (self.current.take(), manifest.runs.get(self.written.len())) {
            (Some(current), _) => current,
            (None, Some(listed)) => {
                let draft = self.index.folder().create_draft()?;
                (WrittenRun { draft, layout: listed.file.layout, span: listed.span }, 0)
            }
            (None, None) => return Err(self.refused()),
        };
        let (pages, rest) = chunk.as_chunks();
        let pages_after = pages_before + pages.len() as u64;
        if !rest.is_empty() || pages_after > run.layout.pages() || !run.layout.are_intact(pages_before, pages)
        {
            return Err(self.refused());
        }
        run.draft.write(pages_before, pages)?;
        if pages_after == run.layout.pages() {
            run.draft.finish()?;
            self.written.push(run);
        } else {
            self.current = Some((run, pages_after));
        }
        Ok(())
    }

    /// Whether the last chunk has come.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.manifest.as_ref().is_some_and(|manifest| manifest.runs.len() == self.written.len())
    }

    /// The offset below which the copy has all keys; 0 before the first chunk.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.manifest.as_ref().map_or(Offset::ZERO, |manifest| manifest.sealed_end)
    }

    fn refused(&self) -> StorageError {
        let why = "a chunk of the leader's keys is damaged or out of order";
        StorageError::invalid("copy idempotency keys into", &self.index.folder().dir, why)
    }
}

fn parse_head(chunk: &[u8], now: Timestamp) -> Option<Manifest<Listed>> {
    let (leader_now, manifest) = chunk.split_first_chunk()?;
    let mut manifest = Manifest::parse(manifest)?;
    // A clock that is ahead of the leader's must not end windows early.
    let ahead = now.0.saturating_sub(i64::from_be_bytes(*leader_now)).max(0);
    for run in &mut manifest.runs {
        run.span.window = Millis(run.span.window.0.saturating_add(ahead));
    }
    Some(manifest)
}
