//! What compaction keeps of each batch.
//!
//! A record stays if it is the last of its key, and a tombstone only until its delete horizon (KIP-534). Records of
//! aborted transactions go. A transaction's marker stays until its records are gone, and then until its own delete
//! horizon. The last batch of each living producer stays, emptied if need be, for its sequence number (KIP-98). Outside
//! transactions so do the four before it, so that a replica that copies the log recognises their retries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use semel_model::{Millis, Offset, ProducerEpoch, ProducerId, Regression, Timestamp};
use semel_record::{
    Batch, BatchError, BatchHeader, ControlRecord, DecodeLimits, Outcome, ProducerSnapshotEntry, RecordView,
    Retained,
};

use super::map::OffsetMap;
use crate::txn_index::AbortedTransaction;

/// Follows transactions through the batches that compaction reads.
#[derive(Debug)]
pub(crate) struct Transactions {
    /// Not met yet, in the order of their first offsets.
    coming: VecDeque<AbortedTransaction>,
    aborted: BTreeMap<ProducerId, Aborted>,
    /// Producers with records of a committed transaction that were met.
    committed: BTreeSet<ProducerId>,
}

#[derive(Debug)]
struct Aborted {
    transaction: AbortedTransaction,
    has_records: bool,
}

impl Transactions {
    pub(crate) fn new(mut aborted: Vec<AbortedTransaction>) -> Self {
        aborted.sort_unstable_by_key(|transaction| transaction.first_offset);
        Self { coming: aborted.into(), aborted: BTreeMap::new(), committed: BTreeSet::new() }
    }

    fn meet(&mut self, offset: Offset) {
        while let Some(transaction) = self.coming.pop_front_if(|next| next.first_offset <= offset) {
            // A producer has one transaction at a time, so an earlier one of it has ended.
            self.aborted.insert(transaction.producer_id, Aborted { transaction, has_records: false });
        }
    }

    /// Takes in a batch of records; whether they were aborted.
    pub(crate) fn records(&mut self, header: &BatchHeader) -> bool {
        self.meet(header.last_offset());
        if !header.attributes.is_transactional() {
            return false;
        }
        // Its offsets decide, not whether its marker was met: a pass skips what is clean, and markers are removed.
        let covers = |aborted: &&mut Aborted| header.base_offset <= aborted.transaction.last_offset;
        match self.aborted.get_mut(&header.producer_id).filter(covers) {
            Some(aborted) => {
                aborted.has_records = true;
                true
            }
            None => {
                self.committed.insert(header.producer_id);
                false
            }
        }
    }

    /// Takes in a control batch; whether nothing is left of what it ends. If it aborts records that are still there,
    /// that transaction is given too: readers must be told of it.
    pub(crate) fn control(
        &mut self,
        header: &BatchHeader,
        control: Option<ControlRecord>,
    ) -> (bool, Option<AbortedTransaction>) {
        self.meet(header.last_offset());
        let outcome = match control {
            Some(ControlRecord::EndTransaction(marker)) => marker.outcome,
            // Emptied by an earlier compaction.
            None => return (true, None),
            // What it means is not known here, so it stays.
            Some(_) => return (false, None),
        };
        match outcome {
            Outcome::Abort => match self.aborted.remove(&header.producer_id) {
                Some(aborted) if aborted.has_records => (false, Some(aborted.transaction)),
                _ => (true, None),
            },
            Outcome::Commit => (!self.committed.remove(&header.producer_id), None),
        }
    }
}

/// The last batches of each living producer.
#[derive(Debug)]
pub(crate) struct LastOfProducers {
    last: BTreeMap<ProducerId, (Offset, ProducerEpoch)>,
    /// The last offsets of the batches that may be retried.
    remembered: BTreeSet<Offset>,
}

impl LastOfProducers {
    pub(crate) fn new(entries: &[ProducerSnapshotEntry]) -> Self {
        let (mut last, mut remembered) = (BTreeMap::new(), BTreeSet::new());
        for entry in entries {
            last.insert(entry.producer_id, (entry.last_offset, entry.producer_epoch));
            remembered.insert(entry.last_offset);
        }
        Self { last, remembered }
    }

    /// Whether the batch is what keeps its producer's sequence, or if it has none its epoch.
    fn needs(&self, header: &BatchHeader) -> bool {
        match self.last.get(&header.producer_id) {
            Some(_)
                if !header.attributes.is_transactional()
                    && self.remembered.contains(&header.last_offset()) =>
            {
                true
            }
            Some((last_offset, _)) if *last_offset >= Offset::ZERO => header.last_offset() == *last_offset,
            Some((_, epoch)) => header.attributes.is_control() && header.producer_epoch == *epoch,
            None => false,
        }
    }
}

/// What is left of a batch.
#[derive(Debug)]
pub(crate) enum Kept {
    All,
    Changed(Batch),
    Nothing,
}

/// Everything that decides what stays.
#[derive(Debug)]
pub(crate) struct Keep<'a> {
    pub map: &'a OffsetMap,
    /// Records from here on were not put in the map, and all stay (exclusive end of what is cleaned).
    pub cleaned_to: Offset,
    /// Tombstones and markers from here on stay, whatever their horizon: some replica may not have them.
    pub replicated_end: Offset,
    /// The batches that begin here stay, emptied if need be. A new replica learns from its batches where leaderships begin, and as
    /// a leader it must tell a follower exactly where their logs part.
    pub epoch_starts: &'a [Offset],
    pub producers: &'a LastOfProducers,
    pub now: Timestamp,
    pub delete_retention_ms: Millis,
    pub limits: DecodeLimits,
}

impl Keep<'_> {
    /// What is left of `batch`; its transaction is added to `aborted` if it is an abort marker that must be found.
    ///
    /// `is_last` says that the batch is the last of its segment: it stays, emptied if need be, so that a segment ends
    /// where the next one begins.
    pub(crate) fn batch(
        &self,
        batch: &Batch,
        transactions: &mut Transactions,
        is_last: bool,
        aborted: &mut Vec<AbortedTransaction>,
    ) -> Result<Kept, BatchError> {
        let header = &batch.header;
        let is_control = header.attributes.is_control();
        let horizon = header.delete_horizon();
        let horizon_passed = self.has_expired(header);
        let (discard, marks_nothing) = if is_control {
            let control = ControlRecord::of(batch, &self.limits)?;
            let (nothing_left, still_aborts) = transactions.control(header, control);
            aborted.extend(still_aborts);
            (nothing_left && horizon_passed, nothing_left)
        } else {
            (transactions.records(header), false)
        };
        let begins_epoch = self.epoch_starts.binary_search(&header.base_offset).is_ok()
            && !Regression::EpochStartRemoved.is_planted();
        let retain_empty =
            is_last || begins_epoch || (header.is_idempotent() && self.producers.needs(header));
        let emptied = |batch: &Batch| match (retain_empty, batch.header.record_count) {
            (false, _) => Kept::Nothing,
            (true, 0) => Kept::All,
            (true, _) => Kept::Changed(batch.emptied()),
        };
        if discard || header.record_count == 0 {
            return Ok(emptied(batch));
        }
        let payload = batch.payload(&self.limits)?;
        let mut keeps_tombstone = false;
        for view in payload.views() {
            let view = view?;
            keeps_tombstone |= !is_control && view.value.is_none() && self.keeps(header, &view);
        }
        let new_horizon = ((keeps_tombstone || marks_nothing) && horizon.is_none())
            .then(|| self.now.plus(self.delete_retention_ms));
        let retained = batch.retain(&payload, new_horizon, |view| is_control || self.keeps(header, view))?;
        Ok(match retained {
            Retained::All => Kept::All,
            Retained::Some(batch) => Kept::Changed(batch),
            Retained::None => emptied(batch),
        })
    }

    fn keeps(&self, header: &BatchHeader, view: &RecordView<'_>) -> bool {
        let offset = header.base_offset.plus(i64::from(view.offset_delta));
        if offset >= self.cleaned_to {
            return true;
        }
        // A record without a key says nothing about any; compacted topics refuse them at the door.
        let Some(key) = view.key else { return false };
        let is_last_of_key = self.map.get(key).is_none_or(|last| last <= offset);
        is_last_of_key && (view.value.is_some() || !self.has_expired(header))
    }

    /// Whether the batch's tombstones, or its marker, may go.
    fn has_expired(&self, header: &BatchHeader) -> bool {
        header.last_offset() < self.replicated_end
            && header.delete_horizon().is_some_and(|horizon| horizon <= self.now)
    }
}
