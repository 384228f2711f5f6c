//! Reading a run: an immutable file of sealed keys.

use std::{
    io,
    ops::Range,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use semel_env::{Disk, DiskFile as _, Open, prefetch};
use semel_record::idempotency::KeyedRecord;

use super::{
    ahead::prefetched,
    budget::{Charge, KeyBudget, Resource},
    chunks::Chunks,
    format::{BLOCKS_PER_PAGE, Block, Entry, Layout, PAGE_BYTES, Page, key_of, prefix},
    lock,
};
use crate::error::{Doing as _, StorageError};

/// Pages that are read or written at once in a pass over a run.
pub(super) const PAGES_AT_ONCE: u64 = 32;
/// Digests are spread evenly, so a few guesses find a key's page. Bisection takes over from those who chose theirs not to be.
const INTERPOLATIONS_MAX: u32 = 4;

/// A run's file, and its filter if that is in memory.
#[derive(Debug)]
pub(super) struct RunFile<D: Disk> {
    pub id: u64,
    pub layout: Layout,
    pub path: PathBuf,
    /// `None`: it is lost.
    file: Option<D::File>,
    filter: Mutex<Option<Arc<Filter>>>,
    is_damaged: AtomicBool,
    _disk_space: Charge,
}

/// A run's Bloom filter in memory.
#[derive(Debug)]
pub(super) struct Filter {
    blocks: Chunks<Block>,
    _memory: Charge,
}

impl<D: Disk> RunFile<D> {
    /// A file that is missing or has another length is a damaged run, and no error.
    pub(super) fn open(
        disk: &D,
        path: PathBuf,
        id: u64,
        layout: Layout,
        budget: &Arc<KeyBudget>,
    ) -> Result<Self, StorageError> {
        Self::open_charged(disk, path, id, layout, Charge::new(budget, Resource::Disk, layout.file_bytes()))
    }

    pub(super) fn open_charged(
        disk: &D,
        path: PathBuf,
        id: u64,
        layout: Layout,
        disk_space: Charge,
    ) -> Result<Self, StorageError> {
        let file = match disk.open_cached(&path, Open::Read) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => None,
            opened => Some(opened.doing("open", &path)?),
        };
        let len = file.as_ref().map(|file| file.len()).transpose().doing("look up the size of", &path)?;
        let run = Self {
            id,
            layout,
            path,
            file,
            filter: Mutex::default(),
            is_damaged: AtomicBool::new(false),
            _disk_space: disk_space,
        };
        if len != Some(layout.file_bytes()) {
            run.mark_damaged();
        }
        Ok(run)
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    pub(super) fn mark_damaged(&self) {
        if !self.is_damaged.swap(true, Ordering::Relaxed) {
            tracing::error!(file = %self.path.display(), "a file of idempotency keys is damaged or missing");
        }
    }

    pub(super) fn filter(&self) -> Option<Arc<Filter>> {
        lock(&self.filter).clone()
    }

    pub(super) fn set_filter(&self, filter: Option<Arc<Filter>>) {
        *lock(&self.filter) = filter;
    }

    /// Brings the filter into memory, if the budget allows.
    pub(super) fn load_filter(&self, budget: &Arc<KeyBudget>) -> Result<(), StorageError> {
        if self.is_damaged() || self.filter().is_some() {
            return Ok(());
        }
        let Some(memory) = budget.reserve_filter(self.layout.filter_bytes()) else { return Ok(()) };
        let mut blocks = Chunks::expecting(self.layout.blocks as usize);
        let mut reader = PageReader::new(self, 0..self.layout.filter_pages());
        while let Some((number, page)) = reader.next()? {
            self.layout
                .blocks_in(number, page)
                .iter()
                .for_each(|block| blocks.push(Block::from_bytes(block)));
        }
        self.set_filter(Some(Arc::new(Filter { blocks, _memory: memory })));
        Ok(())
    }

    /// The positions of the `records` whose keys `filter` does not rule out. `bits` has the [bits](Block::of) of each.
    pub(super) fn candidates(
        &self,
        records: &[KeyedRecord],
        bits: &[Block],
        filter: Option<&Filter>,
    ) -> Vec<usize> {
        let Some(filter) = filter else { return (0..records.len()).collect() };
        let block = |record: &KeyedRecord| &filter.blocks[self.layout.block_of(record.key) as usize];
        let mut candidates = Vec::new();
        let records = prefetched(records.iter(), |record| prefetch(block(record)));
        for (at, (record, bits)) in records.zip(bits).enumerate() {
            if block(record).has_all(bits) {
                candidates.push(at);
            }
        }
        candidates
    }

    /// The entry of a key. `filter` is [this run's](Self::filter); without it the filter's page is read from the file.
    #[inline]
    pub(super) fn get(&self, key: u128, filter: Option<&Filter>) -> Result<Option<Entry>, StorageError> {
        let block = self.layout.block_of(key);
        let may_contain = match filter {
            Some(filter) => filter.blocks[block as usize].may_contain(key),
            // The entries can tell what a damaged filter can't.
            None => self.read_block(block).map_or(true, |block| block.may_contain(key)),
        };
        if may_contain { self.search(key) } else { Ok(None) }
    }

    fn read_block(&self, block: u64) -> Result<Block, StorageError> {
        let (number, mut page) = (block / BLOCKS_PER_PAGE, [[0; PAGE_BYTES]]);
        self.read(number, &mut page)?;
        Ok(Block::from_bytes(&self.layout.blocks_in(number, &page[0])[(block % BLOCKS_PER_PAGE) as usize]))
    }

    fn search(&self, key: u128) -> Result<Option<Entry>, StorageError> {
        if self.file.is_none() {
            return Err(self.damage());
        }
        let mut pages = self.layout.filter_pages()..self.layout.pages();
        let (mut lowest, mut highest) = (0, u64::MAX);
        let (mut page, mut guesses) = ([[0; PAGE_BYTES]], 0);
        while !pages.is_empty() {
            let count = pages.end - pages.start;
            let skipped = if guesses < INTERPOLATIONS_MAX {
                let span = u128::from(highest - lowest) + 1;
                (u128::from(prefix(key) - lowest) * u128::from(count) / span) as u64
            } else {
                count / 2
            };
            let number = pages.start + skipped;
            self.read(number, &mut page)?;
            let entries = self.layout.entries_in(number, &page[0]);
            match entries.binary_search_by_key(&key, key_of) {
                Ok(at) => return Ok(Some(Entry::from_bytes(&entries[at]))),
                Err(0) => (pages.end, highest) = (number, prefix(key_of(&entries[0]))),
                Err(at) if at == entries.len() => {
                    (pages.start, lowest) = (number + 1, prefix(key_of(&entries[at - 1])));
                }
                Err(_) => break,
            }
            guesses += 1;
        }
        Ok(None)
    }

    /// Fills `pages` from the page `first` on. Errors: the disk's; damage, which is noted.
    pub(super) fn read(&self, first: u64, pages: &mut [Page]) -> Result<(), StorageError> {
        let Some(file) = &self.file else { return Err(self.damage()) };
        match file.read_exact_at(pages.as_flattened_mut(), first * PAGE_BYTES as u64) {
            Ok(()) if self.layout.are_intact(first, pages) => Ok(()),
            Err(cause) if cause.kind() != io::ErrorKind::UnexpectedEof => {
                Err(cause).doing("read", &self.path)
            }
            Ok(()) | Err(_) => Err(self.damage()),
        }
    }

    fn damage(&self) -> StorageError {
        self.mark_damaged();
        StorageError::invalid("read", &self.path, "the idempotency keys in it are damaged")
    }
}

/// One pass over pages of a run.
pub(super) struct PageReader<'a, D: Disk> {
    run: &'a RunFile<D>,
    left: Range<u64>,
    buffer: Vec<Page>,
    taken: usize,
}

impl<'a, D: Disk> PageReader<'a, D> {
    pub(super) const fn new(run: &'a RunFile<D>, pages: Range<u64>) -> Self {
        Self { run, left: pages, buffer: Vec::new(), taken: 0 }
    }

    /// The next page, with its number.
    pub(super) fn next(&mut self) -> Result<Option<(u64, &Page)>, StorageError> {
        let Some(number) = self.left.next() else { return Ok(None) };
        if self.taken == self.buffer.len() {
            self.buffer.resize((self.left.end - number).min(PAGES_AT_ONCE) as usize, [0; PAGE_BYTES]);
            self.run.read(number, &mut self.buffer)?;
            self.taken = 0;
        }
        self.taken += 1;
        Ok(Some((number, &self.buffer[self.taken - 1])))
    }
}
