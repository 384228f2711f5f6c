//! Follows the producers of a stopped log, to check its transaction indexes and producer snapshots against its batches.

use std::collections::BTreeMap;

use semel_model::{Offset, ProducerId};
use semel_record::{BatchHeader, ControlRecord, Outcome, ProducerSnapshotEntry};

use crate::txn_index::{AbortedTransaction, OpenTransactions};

/// What the batches so far show.
#[derive(Default)]
pub(super) struct Producers {
    open: OpenTransactions,
    last_markers: BTreeMap<ProducerId, Offset>,
    last_records: BTreeMap<ProducerId, Offset>,
}

impl Producers {
    /// Returns the index entry that the batch needs. `stored` is Kafka's entry for its offset.
    pub(super) fn add(
        &mut self,
        header: &BatchHeader,
        control: Option<ControlRecord>,
        stored: Option<AbortedTransaction>,
    ) -> Option<AbortedTransaction> {
        if !header.attributes.is_control() {
            self.last_records.insert(header.producer_id, header.last_offset());
        }
        let found = self.open.add(header, control);
        let Some(ControlRecord::EndTransaction(marker)) = control else { return None };
        let previous = self.last_markers.insert(header.producer_id, header.last_offset());
        stored
            .filter(|entry| {
                marker.outcome == Outcome::Abort
                    && entry.producer_id == header.producer_id
                    && agrees(entry, found, previous)
            })
            .or(found)
    }

    /// Whether a snapshot can have been taken here. Batches below `complete_from` may have been removed since.
    pub(super) fn agree_with(&self, snapshot: &[ProducerSnapshotEntry], complete_from: Offset) -> bool {
        let is_possible = |entry: &ProducerSnapshotEntry| {
            (entry.last_offset < complete_from
                || self.last_records.get(&entry.producer_id) == Some(&entry.last_offset))
                && entry.current_txn_first_offset.is_none_or(|first| {
                    self.last_markers.get(&entry.producer_id) < Some(&first)
                        && (first < complete_from || self.open.first_offsets().any(|open| open == first))
                })
        };
        snapshot.chunk_by(|a, b| a.producer_id == b.producer_id).filter_map(<[_]>::last).all(is_possible)
            && OpenTransactions::at_snapshot(snapshot).first_offsets().count()
                >= self.open.first_offsets().count()
    }
}

/// Retention and compaction remove batches, so an entry may start earlier than the log shows, but only after its producer's previous marker.
fn agrees(
    stored: &AbortedTransaction,
    found: Option<AbortedTransaction>,
    previous_marker: Option<Offset>,
) -> bool {
    previous_marker.is_none_or(|marker| marker < stored.first_offset)
        && stored.last_stable_offset
            <= found.map_or(stored.last_offset.next(), |found| found.last_stable_offset)
        && found.is_none_or(|found| stored.first_offset <= found.first_offset)
}
