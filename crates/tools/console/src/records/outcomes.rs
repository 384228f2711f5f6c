//! How the transactions in a partition have ended.
//!
//! Below the last stable offset the leader lists the aborted ones with each fetch. Beyond it, where one open transaction holds back
//! others that have long ended, only their markers tell.

use std::collections::{BTreeMap, BTreeSet};

use semel_client::{Cluster, Offset, ReadOptions, v1};
use semel_record::{Batch, Batches, ControlRecord, DecodeLimits, Outcome};

use super::record::RecordState;
use crate::error::{Failure, Result};

/// The bytes that one scan reads ahead in search of markers.
const LOOK_AHEAD_BYTES_MAX: usize = 256 << 20;
/// The markers that it remembers.
const MARKERS_MAX: usize = 100_000;

/// A batch, and what has become of its records.
#[derive(Debug)]
pub(super) struct MarkedBatch {
    pub(super) batch: Batch,
    pub(super) state: RecordState,
    /// What it says, if it is a transaction's marker.
    pub(super) marker: Option<Outcome>,
    pub(super) is_held: bool,
}

impl MarkedBatch {
    pub(super) fn producer(&self) -> i64 {
        self.batch.header.producer_id.get()
    }

    pub(super) fn offset(&self) -> i64 {
        self.batch.header.base_offset.get()
    }

    fn is_undecided(&self) -> bool {
        self.state == RecordState::Unknown
    }
}

/// The batches of a response; those with records of a transaction are still [`RecordState::Unknown`].
pub(super) fn parse(response: &v1::FetchResponse) -> Result<Vec<MarkedBatch>> {
    let damaged = |error| {
        Failure::corrupt(format!("cannot read a batch before offset {}: {error}", response.next_offset))
    };
    let mut batches = Vec::new();
    for batch in Batches::new(response.batches.clone()) {
        let batch = batch.map_err(damaged)?;
        let attributes = batch.header.attributes;
        let control = attributes.is_control().then(|| ControlRecord::of(&batch, &DecodeLimits::default()));
        let (state, marker) = match control.transpose().map_err(damaged)? {
            Some(Some(ControlRecord::EndTransaction(marker))) => {
                (marker.outcome.into(), Some(marker.outcome))
            }
            // A marker that compaction has emptied.
            Some(_) => continue,
            None if attributes.is_transactional() => (RecordState::Unknown, None),
            None => (RecordState::Committed, None),
        };
        let is_held = batch.header.base_offset.get() >= response.last_stable_offset;
        batches.push(MarkedBatch { batch, state, marker, is_held });
    }
    Ok(batches)
}

/// Decides the batches of a read_committed response, as a consumer does.
pub(super) fn mark_stable(batches: &mut [MarkedBatch], aborted: &[v1::AbortedTransaction]) {
    let mut later: BTreeSet<_> = aborted.iter().map(|one| (one.first_offset, one.producer_id)).collect();
    let mut aborting = BTreeSet::new();
    for marked in batches {
        while let Some(&(first, producer)) = later.first()
            && first <= marked.batch.header.last_offset().get()
        {
            later.pop_first();
            aborting.insert(producer);
        }
        if marked.marker == Some(Outcome::Abort) {
            aborting.remove(&marked.producer());
        } else if marked.is_undecided() {
            let is_aborted = aborting.contains(&marked.producer());
            marked.state = if is_aborted { RecordState::Aborted } else { RecordState::Committed };
        }
    }
}

/// Decides batches beyond the last stable offset. It must be given them in order, without gaps.
#[derive(Debug, Default)]
pub(super) struct LookAhead {
    /// By producer and offset; complete up to `read_until`.
    markers: BTreeMap<(i64, i64), Outcome>,
    read_until: i64,
    /// By producer, the first offset of its open transaction. Asked for once: a scan ends where the log did when it began.
    open: Option<BTreeMap<i64, i64>>,
    bytes: usize,
}

impl LookAhead {
    /// `source` names the partition; `next_offset` follows the batches.
    pub(super) async fn mark(
        &mut self,
        cluster: &Cluster,
        source: &ReadOptions,
        batches: &mut [MarkedBatch],
        next_offset: i64,
    ) -> Result<()> {
        let first = batches.first().map_or(next_offset, MarkedBatch::offset);
        self.markers.retain(|(_, offset), _| *offset >= first);
        self.note(batches, next_offset);
        if self.decide(batches) {
            return Ok(());
        }
        if self.open.is_none() {
            let producers = cluster.describe_producers(&source.topic, source.partition).await?.producers;
            self.open = Some(
                producers.iter().filter_map(|one| Some((one.producer_id, one.open_from_offset?))).collect(),
            );
        }
        let ahead =
            ReadOptions { from: Offset(self.read_until), until: None, max_bytes: 0, ..source.clone() };
        let mut reader = None;
        while !self.decide(batches) && self.bytes < LOOK_AHEAD_BYTES_MAX && self.markers.len() < MARKERS_MAX {
            let Some(response) =
                reader.get_or_insert_with(|| cluster.read(ahead.clone())).next().await.transpose()?
            else {
                // The leader has the marker, and its followers don't yet.
                batches
                    .iter_mut()
                    .filter(|one| one.is_undecided())
                    .for_each(|one| one.state = RecordState::Open);
                break;
            };
            self.bytes += response.batches.len();
            self.note(&parse(&response)?, response.next_offset);
        }
        Ok(())
    }

    fn note(&mut self, batches: &[MarkedBatch], next_offset: i64) {
        self.markers
            .extend(batches.iter().filter_map(|one| Some(((one.producer(), one.offset()), one.marker?))));
        self.read_until = self.read_until.max(next_offset);
    }

    /// Whether all are decided now.
    fn decide(&self, batches: &mut [MarkedBatch]) -> bool {
        for marked in batches.iter_mut().filter(|one| one.is_undecided()) {
            let (producer, offset) = (marked.producer(), marked.offset());
            let open_from = self.open.as_ref().and_then(|open| open.get(&producer));
            if let Some((_, outcome)) = self.markers.range((producer, offset)..=(producer, i64::MAX)).next() {
                marked.state = (*outcome).into();
            } else if open_from.is_some_and(|from| *from <= offset) {
                marked.state = RecordState::Open;
            }
        }
        !batches.iter().any(MarkedBatch::is_undecided)
    }
}
