//! The records of a saved partition that a `read_committed` consumer would get once its open transactions were aborted.

use std::{collections::BTreeMap, ops::Range};

use anyhow::Result;
use bytes::Bytes;
use semel_model::{Offset, ProducerId};
use semel_record::{Batch, BatchHeader, Batches, ControlRecord, DecodeLimits, Outcome, Record};

use crate::restore::source::{SavedPartition, Source};

/// No broker has accepted more.
pub(crate) const LIMITS: DecodeLimits = DecodeLimits { decompressed_bytes_max: 256 << 20 };

/// How a partition's transactions ended.
#[derive(Default)]
struct Outcomes {
    last_markers: BTreeMap<ProducerId, Offset>,
    /// The offset of the marker before each abort marker.
    aborted: BTreeMap<(ProducerId, Offset), Offset>,
}

impl Outcomes {
    fn note(&mut self, batch: &Batch) -> Result<()> {
        let BatchHeader { producer_id, base_offset, .. } = batch.header;
        if let Some(ControlRecord::EndTransaction(marker)) = ControlRecord::of(batch, &LIMITS)? {
            let earlier = self.last_markers.insert(producer_id, base_offset).unwrap_or(Offset(-1));
            if marker.outcome == Outcome::Abort {
                self.aborted.insert((producer_id, base_offset), earlier);
            }
        }
        Ok(())
    }

    fn is_committed(&self, &BatchHeader { producer_id, base_offset, .. }: &BatchHeader) -> bool {
        let next_abort =
            self.aborted.range((producer_id, base_offset)..=(producer_id, Offset(i64::MAX))).next();
        self.last_markers.get(&producer_id).is_some_and(|last| *last > base_offset)
            && next_abort.is_none_or(|(_, earlier)| *earlier > base_offset)
    }
}

/// Calls `each` with every record in `range` and its offset, in order. A partition with transactions is downloaded twice, as their records may not
/// fit into memory until their markers come.
pub(super) fn for_each(
    source: &Source,
    saved: &SavedPartition,
    range: &Range<Offset>,
    threads: usize,
    mut each: impl FnMut(Offset, Record) -> Result<()>,
) -> Result<()> {
    let mut outcomes = None;
    // Each pass has half the read-ahead.
    batches(source, saved, range.clone(), 2 * threads, &mut |batch| {
        let header = &batch.header;
        if header.attributes.is_control() {
            return Ok(());
        }
        if header.attributes.is_transactional() && outcomes.is_none() {
            let found = outcomes.insert(Outcomes::default());
            batches(source, saved, header.base_offset..saved.copy.end, 2 * threads, &mut |batch| {
                found.note(&batch)
            })?;
        }
        if header.attributes.is_transactional()
            && !outcomes.as_ref().is_some_and(|all| all.is_committed(header))
        {
            return Ok(());
        }
        for record in batch.records(&LIMITS)? {
            let record = record?;
            let offset = header.base_offset.plus(record.offset_delta.into());
            if range.contains(&offset) {
                each(offset, record)?;
            }
        }
        Ok(())
    })
}

/// Calls `each` once with every batch that has offsets in the range, tiered or not.
fn batches(
    source: &Source,
    saved: &SavedPartition,
    Range { start: mut from, end }: Range<Offset>,
    streams: usize,
    each: &mut dyn FnMut(Batch) -> Result<()>,
) -> Result<()> {
    if from >= end {
        return Ok(());
    }
    let (mut tiered, mut extents) = (source.tiered_objects(saved)?, source.extents(saved)?);
    tiered.retain(|(_, entry)| entry.kind == semel_object_storage::tier::Kind::Batches && entry.end > from);
    tiered.sort_by_key(|(_, entry)| entry.end);
    extents.retain(|extent| extent.end > from.0 && extent.start < end.0);
    let older = tiered.iter().map(|(key, entry)| -> Result<Bytes> {
        Ok(source.download_tiered(key, entry)?.slice(..entry.bytes as usize))
    });
    for bytes in older.chain(source.download(&extents, streams)) {
        for batch in Batches::new(bytes?) {
            let batch = batch?;
            if batch.header.base_offset >= end {
                return Ok(());
            }
            if batch.header.next_offset() > from {
                batch.verify_crc()?;
                from = batch.header.next_offset();
                each(batch)?;
            }
        }
    }
    Ok(())
}
