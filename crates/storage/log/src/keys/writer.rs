//! Writing a run in one pass, with a fixed amount of memory.

use semel_env::Disk;
use semel_model::{Millis, Offset, Timestamp};

use super::{
    budget::KeyBudget,
    folder::Draft,
    format::{BLOCKS_PER_PAGE, Block, ENTRIES_PER_PAGE, Entry, Layout, PAGE_BYTES, Page},
    manifest::Span,
    run::PAGES_AT_ONCE,
};
use crate::error::StorageError;

/// A run that is on stable storage under a temporary name.
#[derive(Debug)]
pub(super) struct WrittenRun<D: Disk> {
    pub draft: Draft<D>,
    pub layout: Layout,
    pub span: Span,
}

/// Takes entries in the order of their keys, each key once.
pub(super) struct RunWriter<D: Disk> {
    run: WrittenRun<D>,
    filter: PageBuffer,
    entries: PageBuffer,
    /// The block of the filter that is being filled, and its number.
    block: (u64, Block),
}

impl<D: Disk> RunWriter<D> {
    /// `resolved_to` and `window` are those of [`Span`].
    pub(super) fn new(
        draft: Draft<D>,
        entries_max: u64,
        resolved_to: Offset,
        window: Millis,
        budget: &KeyBudget,
    ) -> Self {
        // Each key that passes a filter by chance costs its append a read, maybe of the disk.
        let narrow = Layout::new(draft.id, entries_max);
        let layout =
            if budget.can_spare(narrow.widened().filter_bytes()) { narrow.widened() } else { narrow };
        let span = Span {
            start_offset: Offset(i64::MAX),
            end_offset: Offset::ZERO,
            resolved_to,
            oldest: Timestamp(i64::MAX),
            newest: Timestamp(i64::MIN),
            window,
        };
        Self {
            filter: PageBuffer::new(0, BLOCKS_PER_PAGE),
            entries: PageBuffer::new(layout.filter_pages(), ENTRIES_PER_PAGE),
            block: (0, Block::default()),
            run: WrittenRun { draft, layout, span },
        }
    }

    #[inline]
    pub(super) fn push(&mut self, entry: Entry) -> Result<(), StorageError> {
        self.finish_blocks(self.run.layout.block_of(entry.key))?;
        self.block.1.insert(entry.key);
        self.entries.push(entry.to_bytes(), &mut self.run)?;
        self.run.layout.entries += 1;
        let span = &mut self.run.span;
        span.start_offset = span.start_offset.min(entry.offset);
        span.end_offset = span.end_offset.max(entry.offset.next());
        span.oldest = span.oldest.min(entry.since);
        span.newest = span.newest.max(entry.since);
        Ok(())
    }

    /// Syncs the run; `None` if it got no entry.
    pub(super) fn finish(mut self) -> Result<Option<WrittenRun<D>>, StorageError> {
        if self.run.layout.entries == 0 {
            return Ok(None);
        }
        self.finish_blocks(self.run.layout.blocks)?;
        self.filter.flush(&mut self.run)?;
        self.entries.flush(&mut self.run)?;
        self.run.draft.finish()?;
        Ok(Some(self.run))
    }

    #[inline]
    fn finish_blocks(&mut self, end: u64) -> Result<(), StorageError> {
        while self.block.0 < end {
            self.filter.push(self.block.1.to_bytes(), &mut self.run)?;
            self.block = (self.block.0 + 1, Block::default());
        }
        Ok(())
    }
}

/// The pages of one part of the run that are not written yet.
struct PageBuffer {
    first: u64,
    pages: Vec<Page>,
    items_per_page: usize,
    /// In the last page.
    items: usize,
}

impl PageBuffer {
    const fn new(first: u64, items_per_page: u64) -> Self {
        let items_per_page = items_per_page as usize;
        Self { first, pages: Vec::new(), items_per_page, items: items_per_page }
    }

    #[inline]
    fn push<const BYTES: usize, D: Disk>(
        &mut self,
        item: [u8; BYTES],
        run: &mut WrittenRun<D>,
    ) -> Result<(), StorageError> {
        if self.items == self.items_per_page {
            if self.pages.len() as u64 == PAGES_AT_ONCE {
                self.flush(run)?;
            }
            self.pages.push([0; PAGE_BYTES]);
            self.items = 0;
        }
        let last = self.pages.len() - 1;
        self.pages[last].as_chunks_mut().0[self.items] = item;
        self.items += 1;
        Ok(())
    }

    fn flush<D: Disk>(&mut self, run: &mut WrittenRun<D>) -> Result<(), StorageError> {
        run.layout.stamp(self.first, &mut self.pages);
        run.draft.write(self.first, &self.pages)?;
        self.first += self.pages.len() as u64;
        self.pages.clear();
        Ok(())
    }
}
