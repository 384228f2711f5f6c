//! The rows by their slots, in pages. An empty page takes no memory, and a page that has not changed is not looked at again.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    JobState,
    format::{Phase, Row, Slot, SourceIndex},
};

const PAGE_ROWS: usize = 256;

#[derive(Default)]
pub(super) struct Rows {
    /// The last is not empty.
    pages: Vec<Option<Box<Page>>>,
    /// The numbers of those with a free slot.
    open: BTreeSet<usize>,
    allocated: usize,
    /// By [`JobState`].
    pub(super) counts: [i64; 5],
}

pub(super) struct Page {
    first: Slot,
    rows: [Row; PAGE_ROWS],
    /// `None` for a free slot.
    states: [Option<JobState>; PAGE_ROWS],
    /// By [`JobState`].
    pub(super) counts: [i16; 5],
    summary: OnceCell<Summary>,
}

/// What a scan of one page finds.
pub(super) struct Summary {
    /// The lowest and the highest.
    pub(super) ids: (u64, u64),
    /// The earliest of a job that is not dead.
    pub(super) timestamp: Option<i64>,
    /// The earliest time since which a job is ready.
    pub(super) ready_at: Option<i64>,
    /// The sources of its jobs, each with the lowest offset of one that has no copy.
    pub(super) sources: Vec<(SourceIndex, Option<i64>)>,
}

impl Rows {
    pub(super) fn len(&self) -> usize {
        self.counts.iter().sum::<i64>() as usize
    }

    pub(super) const fn memory(&self) -> usize {
        self.allocated * size_of::<Page>()
    }

    /// Beyond the last slot in use.
    pub(super) fn end(&self) -> Slot {
        let Some(Some(last)) = self.pages.last() else { return 0 };
        last.first + last.states.iter().rposition(Option::is_some).map_or(0, |at| at as Slot + 1)
    }

    pub(super) fn get(&self, slot: Slot) -> Option<&Row> {
        let row = &self.pages.get(slot as usize / PAGE_ROWS)?.as_ref()?.rows[slot as usize % PAGE_ROWS];
        (row.phase != Phase::Free).then_some(row)
    }

    pub(super) fn lowest_free(&self) -> Slot {
        let number = self.open.first().copied().unwrap_or(self.pages.len());
        let page = self.pages.get(number).and_then(Option::as_ref);
        (number * PAGE_ROWS + page.and_then(|page| page.states.iter().position(Option::is_none)).unwrap_or(0))
            as Slot
    }

    pub(super) fn pages(&self) -> impl Iterator<Item = &Page> {
        self.pages.iter().flatten().map(|page| &**page)
    }

    /// A ready job counts as such until it is [said to wait](Self::set_waiting).
    pub(super) fn set(&mut self, slot: Slot, row: Row) {
        let (number, at) = (slot as usize / PAGE_ROWS, slot as usize % PAGE_ROWS);
        while self.pages.len() <= number {
            self.open.insert(self.pages.len());
            self.pages.push(None);
        }
        let page = self.pages[number].get_or_insert_with(|| {
            self.allocated += 1;
            Box::new(Page {
                first: (number * PAGE_ROWS) as Slot,
                rows: [Row::default(); PAGE_ROWS],
                states: [None; PAGE_ROWS],
                counts: [0; 5],
                summary: OnceCell::new(),
            })
        });
        let was_full = page.len() == PAGE_ROWS;
        page.rows[at] = row;
        let state = match row.phase {
            Phase::Free => None,
            Phase::Ready => Some(JobState::Ready),
            Phase::Delayed => Some(JobState::Delayed),
            Phase::Leased => Some(JobState::Running),
            Phase::Dead => Some(JobState::Dead),
        };
        page.set_state(at, state, &mut self.counts);
        match page.len() {
            0 => {
                (self.pages[number], self.allocated) = (None, self.allocated - 1);
                while self.pages.pop_if(|last| last.is_none()).is_some() {
                    self.open.remove(&self.pages.len());
                }
            }
            PAGE_ROWS => _ = self.open.remove(&number),
            _ if was_full => _ = self.open.insert(number),
            _ => {}
        }
    }

    /// For a job in the phase `Ready`.
    pub(super) fn set_waiting(&mut self, slot: Slot, is_waiting: bool) {
        let (at, state) =
            (slot as usize % PAGE_ROWS, if is_waiting { JobState::Waiting } else { JobState::Ready });
        if let Some(Some(page)) = self.pages.get_mut(slot as usize / PAGE_ROWS)
            && page.states[at] != Some(state)
        {
            page.set_state(at, Some(state), &mut self.counts);
        }
    }
}

impl Page {
    pub(super) fn iter(&self) -> impl Iterator<Item = (Slot, &Row, JobState)> {
        let all = (self.first..).zip(self.rows.iter().zip(self.states.iter()));
        all.filter_map(|(slot, (row, state))| Some((slot, row, (*state)?)))
    }

    pub(super) fn summary(&self) -> &Summary {
        self.summary.get_or_init(|| {
            let (mut ids, mut timestamp, mut ready_at) = ((u64::MAX, 0), None, None);
            let mut sources = BTreeMap::<_, Option<i64>>::new();
            let lower = |least: &mut Option<i64>, value: i64, counts: bool| {
                if counts && value >= 0 && least.is_none_or(|least| value < least) {
                    *least = Some(value);
                }
            };
            for (_, row, state) in self.iter() {
                ids = (ids.0.min(row.id), ids.1.max(row.id));
                lower(&mut timestamp, row.timestamp, state != JobState::Dead);
                lower(&mut ready_at, row.at, state == JobState::Ready);
                lower(sources.entry(row.source).or_default(), row.offset, row.copy.get().is_none());
            }
            Summary { ids, timestamp, ready_at, sources: sources.into_iter().collect() }
        })
    }

    fn len(&self) -> usize {
        self.counts.iter().sum::<i16>() as usize
    }

    fn set_state(&mut self, at: usize, state: Option<JobState>, of_all: &mut [i64; 5]) {
        for (state, sign) in [(std::mem::replace(&mut self.states[at], state), -1), (state, 1)] {
            if let Some(state) = state {
                self.counts[state as usize] += sign;
                of_all[state as usize] += i64::from(sign);
            }
        }
        self.summary.take();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_is_a_map_that_holds_only_the_pages_in_use(runs in prop::collection::vec((0..1100_u32, 0..600_u32, any::<bool>()), 0..20)) {
            let (mut rows, mut model) = (Rows::default(), BTreeSet::new());
            for (first, count, is_used) in runs {
                for slot in first..first + count {
                    let phase = if is_used { Phase::Dead } else { Phase::Free };
                    rows.set(slot, Row { id: slot.into(), phase, ..Row::default() });
                    if is_used { model.insert(slot) } else { model.remove(&slot) };
                }
                let pages: BTreeSet<_> = model.iter().map(|slot| *slot as usize / PAGE_ROWS).collect();
                prop_assert_eq!(rows.memory(), pages.len() * size_of::<Page>());
                prop_assert_eq!((rows.len(), rows.end()), (model.len(), model.last().map_or(0, |last| last + 1)));
                prop_assert_eq!(Some(rows.lowest_free()), (0..).find(|slot| !model.contains(slot)));
                prop_assert!(rows.pages().flat_map(Page::iter).map(|(slot, ..)| slot).eq(model.iter().copied()));
                let lowest = rows.pages().map(|page| page.summary().ids.0).min();
                prop_assert_eq!(lowest, model.first().map(|slot| u64::from(*slot)));
            }
        }
    }
}
