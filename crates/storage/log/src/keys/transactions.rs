//! The outcome of transactions, for entries that were sealed before it was known.

use std::collections::BTreeMap;

use semel_model::{Offset, ProducerId};

use super::format::Entry;

/// Open transactions, and the aborted ones that may still have entries. An entry in neither is committed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Transactions {
    /// With their first offsets.
    pub open: BTreeMap<ProducerId, Offset>,
    /// By producer and first offset: the offset of the marker.
    pub aborted: BTreeMap<(ProducerId, Offset), Offset>,
}

impl Transactions {
    /// Takes note of a transactional batch.
    pub(super) fn begin(&mut self, producer_id: ProducerId, offset: Offset) {
        self.open.entry(producer_id).or_insert(offset);
    }

    /// Takes note that a transaction has been open since `first_offset`; whether that is news.
    pub(super) fn reopen(&mut self, producer_id: ProducerId, first_offset: Offset) -> bool {
        let is_news = self.open.get(&producer_id).is_none_or(|known| first_offset < *known);
        if is_news {
            self.open.insert(producer_id, first_offset);
        }
        is_news
    }

    pub(super) fn end(&mut self, producer_id: ProducerId, marker: Offset, is_aborted: bool) {
        if let Some(first_offset) = self.open.remove(&producer_id)
            && is_aborted
        {
            self.aborted.insert((producer_id, first_offset), marker);
        }
    }

    pub(super) fn is_open(&self, entry: &Entry) -> bool {
        self.open.get(&entry.producer_id).is_some_and(|first_offset| *first_offset <= entry.offset)
    }

    #[inline]
    pub(super) fn is_aborted(&self, entry: &Entry) -> bool {
        let producer_id = entry.producer_id;
        producer_id != ProducerId::NONE
            && (self.aborted.range((producer_id, Offset::ZERO)..=(producer_id, entry.offset)).next_back())
                .is_some_and(|(_, marker)| entry.offset < *marker)
    }

    /// Undoes what happened from `end` on. Commits are not remembered, so those are the caller's to undo.
    pub(super) fn truncate(&mut self, end: Offset) {
        self.open.retain(|_, first_offset| *first_offset < end);
        self.aborted.retain(|&(producer_id, first_offset), marker| {
            if first_offset < end && *marker >= end {
                self.open.insert(producer_id, first_offset);
            }
            *marker < end
        });
    }
}
