//! Holes as Kafka's consumers get them.
//!
//! Dropped duplicates and compaction leave batches without records, at which several clients crash or spin. So a fetch leaves them out.
//! Where nothing else is left, a client that passes over control records gets a commit marker of no producer, which moves its position.
//! The others would take that for a record, and wait as at the log's end. The log itself stays as it is.

use std::{collections::BTreeMap, io};

use bytes::Bytes;
use semel_env::DiskFile as _;
use semel_model::{CoordinatorEpoch, LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use semel_record::{
    Batch, BatchHeader, DecodeLimits, EndTransactionMarker, Outcome, RecordView, control::end_txn_marker,
};

use super::{
    Aborted, Isolation, Partition, Read, ReadSpec, ReplicaFaults, Slice, TieredScanner, storage_failure,
};
use crate::{failure::Failure, wakeups::blocking};

/// The bytes of log that one step through holes reads.
const STEP_BYTES: u32 = 1 << 20;
/// The steps of one call. The next one goes on from there.
const STEPS_MAX: usize = 8;
/// The runs of holes that a leader remembers.
const RUNS_MAX: usize = 64;

/// What a consumer gets where only holes follow its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtHoles {
    /// A marker at the last of them.
    Marker,
    /// Nothing.
    Wait,
}

/// The bytes that a consumer gets in place of a slice: parts of its file, and then batches in memory.
#[derive(Debug, Default)]
pub struct Splice {
    /// Where each part ends, in the splice and in the file.
    parts: Vec<(u32, u64)>,
    tail: Bytes,
}

/// Runs of holes that were walked in one leadership, so that a consumer who waits before one does not walk it at each fetch.
#[derive(Debug, Default)]
pub(super) struct KnownHoles {
    leader_epoch: Option<LeaderEpoch>,
    /// Where each begins, by its end.
    runs: BTreeMap<Offset, Offset>,
}

/// A batch with records for the reader, and its position in the file.
type Kept = (u64, BatchHeader);

impl Splice {
    /// Its size in bytes.
    #[must_use]
    pub fn size(&self) -> u32 {
        self.stored_size() + self.tail.len() as u32
    }

    /// Its bytes, if all of them are in memory.
    pub fn into_bytes(self) -> Result<Bytes, Self> {
        if self.parts.is_empty() { Ok(self.tail) } else { Err(self) }
    }

    /// Adds `len` bytes from its own `position` on to `out`. `slice` is the one that it was made of.
    pub fn read_onto(
        &self,
        slice: &Slice,
        out: &mut Vec<u8>,
        mut position: u64,
        len: usize,
    ) -> io::Result<()> {
        let goal = position + len as u64;
        let first = self.parts.partition_point(|(end, _)| u64::from(*end) <= position);
        for (end, end_in_file) in &self.parts[first..] {
            let left = u64::from(*end) - position;
            let count = left.min(goal - position);
            slice.file.read_onto(out, end_in_file - left, count as usize)?;
            position += count;
            if position == goal {
                return Ok(());
            }
        }
        let in_tail = |position: u64| position.saturating_sub(self.stored_size().into()) as usize;
        out.extend_from_slice(
            self.tail.get(in_tail(position)..in_tail(goal)).ok_or(io::ErrorKind::UnexpectedEof)?,
        );
        Ok(())
    }

    fn of(batches: &[Kept], tail: Bytes) -> Self {
        let mut splice = Self { parts: Vec::new(), tail };
        for (position, header) in batches {
            let size = header.size_in_bytes() as u32;
            let part = (splice.stored_size() + size, position + u64::from(size));
            splice.parts.pop_if(|(_, end_in_file)| end_in_file == position);
            splice.parts.push(part);
        }
        splice
    }

    fn stored_size(&self) -> u32 {
        self.parts.last().map_or(0, |(end, _)| *end)
    }
}

impl KnownHoles {
    /// The first offset from `offset` on that is not known to be a hole.
    fn end_from(&self, leader_epoch: LeaderEpoch, offset: Offset) -> Offset {
        let run = self.runs.range(offset..).next().filter(|_| self.leader_epoch == Some(leader_epoch));
        run.filter(|(_, start)| **start <= offset).map_or(offset, |(end, _)| *end)
    }

    fn insert(&mut self, leader_epoch: LeaderEpoch, start: Offset, end: Offset) {
        if self.leader_epoch.replace(leader_epoch) != Some(leader_epoch) {
            self.runs.clear();
        }
        let touching = self.runs.extract_if(start.., |_, other_start| *other_start <= end);
        let (end, start) = touching.fold((end, start), |run, other| (run.0.max(other.0), run.1.min(other.1)));
        if self.runs.len() >= RUNS_MAX
            && let Some((&shortest, _)) = self.runs.iter().min_by_key(|(end, start)| end.since(**start))
        {
            self.runs.remove(&shortest);
        }
        self.runs.insert(end, start);
    }
}

/// Reads a partition around its offsets without records.
pub struct Holes<'a>(pub &'a Partition);

impl Holes<'_> {
    /// As [`Partition::read`] for a Kafka consumer, with what to send in place of the slice if that has holes.
    pub fn read(&self, spec: &ReadSpec, at_holes: AtHoles) -> Result<(Read, Option<Splice>), Failure> {
        let (mut spec, mut has_skipped) = (*spec, false);
        if at_holes == AtHoles::Wait {
            spec.offset = self.behind_tiered_holes(spec.offset);
        }
        loop {
            let mut read = self.0.read_for(&spec, true)?;
            let Some(slice) = read.slice.as_ref().filter(|slice| self.may_have_holes(slice)) else {
                return Ok((read, None));
            };
            let (mut kept, Some(last)) = self.batches_with_records(slice, spec.offset)? else {
                return Ok((read, None));
            };
            if kept.is_empty() && at_holes == AtHoles::Wait {
                if std::mem::replace(&mut has_skipped, true) {
                    return Ok((Read { slice: None, aborted: Vec::new(), ..read }, None));
                }
                spec.offset = self.end_of_holes(&spec, false)?;
                continue;
            }
            let is_whole =
                kept.iter().map(|(_, header)| header.size_in_bytes()).sum::<usize>() == slice.len as usize;
            if !is_whole {
                begin_at_records(&mut read.aborted, &kept);
            }
            let tail = match kept.last() {
                None => marker_at(&last),
                // librdkafka would fetch from behind its holes and leave its position before them.
                Some(batch) if at_holes == AtHoles::Marker && !read.more_follows && has_holes(&batch.1) => {
                    let trimmed = self.trimmed(slice, batch)?;
                    kept.pop();
                    trimmed.bytes
                }
                Some(_) if is_whole => return Ok((read, None)),
                Some(_) => Bytes::new(),
            };
            return Ok((read, Some(Splice::of(&kept, tail))));
        }
    }

    /// The last stable offset if only holes and markers lie between `offset` and it, else `offset`. Tiered ones count if they
    /// were [scanned](TieredScanner::scan) as `read_uncommitted`. Blocks.
    pub fn skip_final(&self, offset: Offset) -> Result<Offset, Failure> {
        let next = TieredScanner(self.0).scanned(offset, Isolation::ReadUncommitted).next;
        let spec = ReadSpec::new(next, 0, Isolation::ReadCommitted);
        if spec.offset < self.0.local_start() {
            return Ok(offset);
        }
        let stable = self.0.watermarks().last_stable_offset;
        let end = self.end_of_holes(&spec, true)?;
        Ok(if end >= stable { end } else { offset })
    }

    /// As far as they are known. The cache may not keep the object with the first of them while it downloads the last.
    fn behind_tiered_holes(&self, offset: Offset) -> Offset {
        let state = self.0.lock_untimed();
        let replica = &state.store.replica;
        if (replica.earliest_offset()..replica.log_start_offset()).contains(&offset) {
            state.holes.end_from(replica.leader_epoch(), offset)
        } else {
            offset
        }
    }

    /// Where the holes end that begin at a leader's fetch offset, as far as one call finds out.
    fn end_of_holes(&self, spec: &ReadSpec, passes_markers: bool) -> Result<Offset, Failure> {
        let leader_epoch = self.0.leadership()?;
        // The first step takes one batch, which usually has records.
        let mut step =
            ReadSpec { max_bytes: 0, at_least_one: true, leader_epoch: Some(leader_epoch), ..*spec };
        for _ in 0..STEPS_MAX {
            step.offset = self.0.lock_untimed().holes.end_from(leader_epoch, step.offset);
            let Some(slice) = self.0.read(&step)?.slice else { break };
            let (kept, _) = self.batches_with_records(&slice, step.offset)?;
            let end = kept.first().map_or(slice.next_offset, |(_, header)| header.base_offset);
            if end > step.offset {
                self.0.lock_untimed().holes.insert(leader_epoch, step.offset, end);
            }
            if kept.iter().any(|(_, header)| !(passes_markers && header.attributes.is_control())) {
                return Ok(end.max(step.offset));
            }
            (step.offset, step.max_bytes) = (slice.next_offset, STEP_BYTES);
        }
        Ok(step.offset)
    }

    /// What was appended lately is known without a look at its headers.
    fn may_have_holes(&self, slice: &Slice) -> bool {
        let state = self.0.lock_untimed();
        slice.start_offset < state.recent.start.max(state.store.replica.holes_end())
            || state.store.log.config().cleanup_policy.compact
    }

    /// The batches that have records from `offset` on, and the last of all.
    fn batches_with_records(
        &self,
        slice: &Slice,
        offset: Offset,
    ) -> Result<(Vec<Kept>, Option<BatchHeader>), Failure> {
        let (mut kept, mut last) = (Vec::new(), None);
        for batch in slice.headers() {
            let batch = batch.map_err(|error| storage_failure(&error))?;
            last = Some(batch.1);
            if self.has_records_from(slice, &batch, offset)? {
                kept.push(batch);
            }
        }
        Ok((kept, last))
    }

    /// For a batch that ends at `offset` or later.
    pub(super) fn has_records_from(
        &self,
        slice: &Slice,
        batch: &Kept,
        offset: Offset,
    ) -> Result<bool, Failure> {
        let count = i64::from(batch.1.record_count);
        // A restore gives its offset gap an age by a marker of no producer.
        let is_hole = batch.1.attributes.is_control() && batch.1.producer_id == ProducerId::NONE;
        Ok(count > 0
            && !is_hole
            && (offset < batch.1.base_offset.plus(count)
                || offset <= self.trimmed(slice, batch)?.header.last_offset()))
    }

    /// The batch without the holes behind its last record; as it is if its records cannot be read.
    fn trimmed(&self, slice: &Slice, batch: &Kept) -> Result<Batch, Failure> {
        self.decode(slice, batch, |batch, limits| batch.trimmed(limits).unwrap_or(batch))
    }

    /// Whether a batch that has one of the `wanted` offsets has a record at one, or cannot be read.
    pub fn has_record_at(&self, slice: &Slice, batch: &Kept, wanted: impl Fn(Offset) -> bool) -> bool {
        let has_none = |batch: Batch, limits: &DecodeLimits| {
            let is_other =
                |view: RecordView<'_>| !wanted(batch.header.base_offset.plus(view.offset_delta.into()));
            batch.verify_crc().is_ok()
                && batch
                    .payload(limits)
                    .is_ok_and(|payload| payload.views().all(|view| view.is_ok_and(is_other)))
        };
        !has_holes(&batch.1) || self.decode(slice, batch, has_none) != Ok(true)
    }

    fn decode<T>(
        &self,
        slice: &Slice,
        (position, header): &Kept,
        look: impl FnOnce(Batch, &DecodeLimits) -> T,
    ) -> Result<T, Failure> {
        let limits = self.0.settings.load().limits(self.0.clock.now()).decode;
        blocking(|| {
            let bytes = slice
                .file
                .read_vec_at(header.size_in_bytes(), *position)
                .map_err(|error| storage_failure(&error))?;
            let batch = Batch::parse(bytes.into()).map_err(|_| ReplicaFaults(self.0).changed_while_read())?;
            Ok(look(batch, &limits))
        })
    }
}

const fn has_holes(header: &BatchHeader) -> bool {
    header.record_count <= header.last_offset_delta
}

fn marker_at(last: &BatchHeader) -> Bytes {
    let marker = EndTransactionMarker { outcome: Outcome::Commit, coordinator_epoch: CoordinatorEpoch(0) };
    let batch = end_txn_marker(marker, ProducerId::NONE, ProducerEpoch::NONE, last.max_timestamp);
    let head = batch.stamped_head(last.last_offset(), last.leader_epoch);
    [&head[..], &batch.bytes[head.len()..]].concat().into()
}

/// Lets each aborted transaction begin at its first batch that is sent: KafkaJS enters only one of them at each record.
fn begin_at_records(aborted: &mut Vec<Aborted>, kept: &[Kept]) {
    let mut sent: Vec<_> = kept.iter().map(|(_, header)| (header.producer_id, header.base_offset)).collect();
    sent.sort_unstable();
    aborted.retain_mut(|one| {
        let first = sent.get(sent.partition_point(|batch| *batch < (one.producer_id, one.first_offset)));
        let first = first.filter(|batch| **batch <= (one.producer_id, one.last_offset));
        first.inspect(|(_, offset)| one.first_offset = *offset).is_some()
    });
    aborted.sort_by_key(|one| one.first_offset);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_of_holes_join_and_last_for_one_leadership() {
        let mut holes = KnownHoles::default();
        for (start, end) in [(2, 4), (9, 12), (20, 30), (4, 10)] {
            holes.insert(LeaderEpoch(1), Offset(start), Offset(end));
        }
        let ends = [1, 2, 11, 12, 19, 25].map(|offset| holes.end_from(LeaderEpoch(1), Offset(offset)).0);
        assert_eq!(ends, [1, 12, 12, 12, 19, 30]);
        assert_eq!(holes.end_from(LeaderEpoch(2), Offset(2)), Offset(2));
    }
}
