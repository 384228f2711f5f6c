//! Merging runs of like size, which also drops the keys that have expired or were aborted.

use std::{hint::select_unpredictable, ops::Range, sync::Arc};

use semel_env::Disk;
use semel_model::{Millis, Timestamp};

use super::{
    KeyIndex,
    format::{DISK_BYTES_PER_KEY, Entry},
    manifest::{OpenManifest, OpenRun, Run},
    run::PageReader,
    writer::{RunWriter, WrittenRun},
};
use crate::error::StorageError;

/// More runs cost each lookup a cache miss; fewer cost each key one more write.
const RUNS_MIN: usize = 5;
const RUNS_MAX: usize = 16;
/// A merge makes a run so many times as large as the largest that went in, or more.
const GROWTH_MIN: u64 = 3;
/// Bounds the disk space and the time that one merge takes.
const ENTRIES_MAX: u64 = 32 << 20;
/// How often a merge asks whether to go on, in entries.
const ENTRIES_PER_STEP: u64 = 1 << 16;

impl<D: Disk> KeyIndex<D> {
    /// Merges some runs into one, if that is due; whether it did. Everything else goes on meanwhile, sealing too.
    /// `go_on` is asked now and then.
    pub fn merge(&self, now: Timestamp, go_on: &mut dyn FnMut() -> bool) -> Result<bool, StorageError> {
        let state = self.state();
        let due = choose(&state.sealed).filter(|_| state.window == state.sealed.window);
        let Some(chosen) = due else { return Ok(false) };
        let (inputs, generation) =
            (state.sealed.with_runs(state.sealed.runs[chosen].to_vec()), state.generation);
        drop(state);

        let entries_max = inputs.runs.iter().map(|run| run.file.layout.entries).sum();
        let mut folder = self.folder();
        // A merge can wait, and must not take the last room from appends.
        if folder.is_closed || folder.free_bytes()? < 2 * entries_max * DISK_BYTES_PER_KEY {
            return Ok(false);
        }
        let mut writer = RunWriter::new(
            folder.create_draft()?,
            entries_max,
            inputs.sealed_end,
            inputs.window,
            &self.budget,
        );
        drop(folder);
        if !copy(&inputs, &mut writer, now, &mut || self.state().generation == generation && go_on())? {
            return Ok(false);
        }
        self.replace(inputs.runs, writer.finish()?, generation)
    }

    fn replace(
        &self,
        inputs: Vec<OpenRun<D>>,
        written: Option<WrittenRun<D>>,
        generation: u64,
    ) -> Result<bool, StorageError> {
        let mut folder = self.folder();
        let state = self.state();
        let (mut next, is_current) =
            (state.sealed.clone(), state.generation == generation && !folder.is_closed);
        drop(state);
        let is_input = |run: &OpenRun<D>| inputs.iter().any(|input| Arc::ptr_eq(&input.file, &run.file));
        // Some may have expired meanwhile.
        let Some(at) = next.runs.iter().position(is_input).filter(|_| is_current) else { return Ok(false) };
        let merged = written.map(|written| folder.adopt(written, &self.budget)).transpose()?;
        let file = merged.as_ref().map(|run| Arc::clone(&run.file));
        // Its filter comes first if there is memory for both, so that no lookup has to do without.
        if let Some(file) = &file {
            file.load_filter(&self.budget).inspect_err(|_| folder.remove_run(file.id))?;
        }
        next.runs.retain(|run| !is_input(run));
        next.runs.splice(at..at, merged);
        self.commit(&mut folder, next, file.as_ref().map(|file| file.id))?;
        drop(folder);
        inputs.iter().for_each(|input| input.file.set_filter(None));
        file.map_or(Ok(()), |file| file.load_filter(&self.budget)).map(|()| true)
    }
}

/// The longest row of runs that is worth a merge. A run goes as a whole when its last key expires, so none spans more than half
/// the window.
fn choose<D: Disk>(manifest: &OpenManifest<D>) -> Option<Range<usize>> {
    let mut chosen: Option<Range<usize>> = None;
    for (start, first) in manifest.runs.iter().enumerate() {
        let (mut total, mut largest) = (0, 0);
        for (at, Run { file, span }) in manifest.runs.iter().enumerate().skip(start).take(RUNS_MAX) {
            (total, largest) = (total + file.layout.entries, largest.max(file.layout.entries));
            let expiry_span = span.newest.plus(span.window).since(first.span.oldest.plus(first.span.window));
            let is_too_wide = expiry_span.0.unsigned_abs() > span.window.0.unsigned_abs() / 2;
            if file.is_damaged() || total > ENTRIES_MAX || is_too_wide {
                break;
            }
            let count = at + 1 - start;
            let is_longest = chosen.as_ref().is_none_or(|chosen| count >= chosen.len());
            if count >= RUNS_MIN && total >= largest * GROWTH_MIN && is_longest {
                chosen = Some(start..at + 1);
            }
        }
    }
    chosen
}

/// Writes the live entries of `inputs`, of each key the latest; false if `go_on` said no.
fn copy<D: Disk>(
    inputs: &OpenManifest<D>,
    writer: &mut RunWriter<D>,
    now: Timestamp,
    go_on: &mut dyn FnMut() -> bool,
) -> Result<bool, StorageError> {
    // The latest run first: of equal keys the first is taken.
    let mut cursors: Vec<_> = inputs.runs.iter().rev().map(|run| Cursor::new(run, inputs, now)).collect();
    let mut heads = Vec::with_capacity(cursors.len());
    for (number, cursor) in cursors.iter_mut().enumerate() {
        heads.extend(cursor.next()?.map(|entry| (entry, number)));
    }
    let (mut last_key, mut steps) = (None, 0);
    while let Some(least) = least(&heads) {
        let (entry, number) = heads[least];
        if last_key.replace(entry.key) != Some(entry.key) {
            writer.push(entry)?;
        }
        match cursors[number].next()? {
            Some(next) => heads[least].0 = next,
            None => _ = heads.remove(least),
        }
        steps += 1;
        if steps % ENTRIES_PER_STEP == 0 && !go_on() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The position of the first entry with the least key.
#[inline]
fn least(heads: &[(Entry, usize)]) -> Option<usize> {
    let mut least = (heads.first()?.0.key, 0);
    for (at, (entry, _)) in heads.iter().enumerate().skip(1) {
        least = select_unpredictable(entry.key < least.0, (entry.key, at), least);
    }
    Some(least.1)
}

/// The live entries of a run, in order.
struct Cursor<'a, D: Disk> {
    run: &'a OpenRun<D>,
    manifest: &'a OpenManifest<D>,
    now: Timestamp,
    pages: PageReader<'a, D>,
    /// Of the page that was read last, in reverse.
    entries: Vec<Entry>,
}

impl<'a, D: Disk> Cursor<'a, D> {
    fn new(run: &'a OpenRun<D>, manifest: &'a OpenManifest<D>, now: Timestamp) -> Self {
        let pages = PageReader::new(&run.file, run.file.layout.filter_pages()..run.file.layout.pages());
        Self { run, manifest, now, pages, entries: Vec::new() }
    }

    #[inline]
    fn next(&mut self) -> Result<Option<Entry>, StorageError> {
        while self.entries.is_empty() && self.read_page()? {}
        Ok(self.entries.pop())
    }

    fn read_page(&mut self) -> Result<bool, StorageError> {
        let Some((number, page)) = self.pages.next()? else { return Ok(false) };
        let Run { file, span } = self.run;
        // A key from the time of a longer window starts later under the present one, and ends when it would have.
        let extension = Millis(span.window.0.saturating_sub(self.manifest.window.0));
        let entries = file.layout.entries_in(number, page).iter().rev().map(Entry::from_bytes);
        let live = entries.filter(|entry| {
            entry.offset < span.end_offset
                && !entry.is_expired(span.window, self.now)
                && !self.manifest.transactions.is_aborted(entry)
        });
        self.entries.extend(live.map(|entry| Entry { since: entry.since.plus(extension), ..entry }));
        Ok(true)
    }
}
