//! Copying a partition from the source.
//!
//! The copy has this cluster's leader epochs, so they cannot show a truncation. Instead, each new connection or leadership begins by
//! fetching the copy's last batch again.
//!
//! A gap may have held the marker of a transaction that is open in the copy, and the producer's next commit would then expose aborted
//! records. Compaction removes a marker only after all records of its transaction. So the source is searched for those records: if one is
//! left, the marker is still to come, and otherwise an abort marker in the gap hides what the source no longer has.

use std::{ops::Range, time::Duration};

use semel_model::{LeaderEpoch, Offset, Timestamp};
use semel_record::{Batch, BatchHeader, ControlRecord, DecodeLimits, Outcome};

use crate::{
    Fault, Local, OpenTransaction, Read,
    batches::{Walk, abort_marker, fillers},
    fault::Suspicion,
};

/// Fillers this wide make the log roll, which holds its lock. A step has only a few.
const WIDE_OFFSETS: i32 = 1 << 29;
const WIDE_MAX: usize = 4;

/// What to do to the local log, in this order.
#[derive(Clone, Debug)]
pub struct Step {
    /// Everything below is to be deleted, and no longer served.
    pub start: Offset,
    /// To be appended. They continue the log without a gap.
    pub batches: Vec<Batch>,
}

#[derive(Debug, Default)]
enum State {
    /// The source has yet to show the copy's last batch.
    #[default]
    Unconfirmed,
    /// Its high watermark is below the copy's end. Only a fetch at that end tells whether its log is too.
    Behind,
    Following,
    /// `held` has a gap, and no record of the `missing` transactions was found below `at`.
    Searching {
        held: Read,
        missing: Vec<OpenTransaction>,
        at: Offset,
    },
}

#[derive(Debug)]
pub(crate) struct Copier {
    state: State,
    source_start: Offset,
    /// The end of the last batch that was seen, and the source's leader epoch in it.
    last_seen: Option<(Offset, LeaderEpoch)>,
    /// A gap that was seen once in a topic that should have none.
    odd_gap: Option<Offset>,
    truncation: Suspicion,
    final_gap: Suspicion,
    lost_marker: Suspicion,
    /// Set when the source may have changed below the copy's end, as by compacting away a tombstone that was never copied.
    pub(crate) outdates_comparison: bool,
}

impl Copier {
    pub(crate) fn new() -> Self {
        Self {
            state: State::Unconfirmed,
            source_start: Offset::ZERO,
            last_seen: None,
            odd_gap: None,
            truncation: Suspicion::default(),
            final_gap: Suspicion::default(),
            lost_marker: Suspicion::default(),
            outdates_comparison: false,
        }
    }

    pub(crate) fn interrupted(&mut self) {
        if !matches!(self.state, State::Behind) {
            self.state = State::Unconfirmed;
        }
    }

    pub(crate) fn needs_last_batch(&self, local: &Local) -> bool {
        matches!(self.state, State::Unconfirmed) && local.log_end > local.bounds.start.max(self.source_start)
    }

    pub(crate) fn fetch_offset(&self, local: &Local) -> Offset {
        match self.state {
            State::Searching { at, .. } => at,
            _ if self.needs_last_batch(local) => local.log_end.plus(-1),
            _ => local.log_end.max(self.source_start),
        }
    }

    pub(crate) fn out_of_range(
        &mut self,
        local: &Local,
        source: Range<Offset>,
        now: Duration,
    ) -> Result<(), Fault> {
        self.interrupted();
        if source.end < local.log_end {
            let why = format!(
                "the source was truncated: its log ends at {}, and the copy at {}",
                source.end, local.log_end
            );
            // If it grows back before this is confirmed, it may do so with other records.
            self.outdates_comparison = true;
            return Err(self.truncation.raise(local.log_end, now, why));
        }
        if std::mem::replace(&mut self.source_start, source.start) == source.start {
            return Err(Fault::Retry(format!(
                "the source refuses offset {}, which is within its log",
                self.fetch_offset(local)
            )));
        }
        Ok(())
    }

    /// `None` if it takes another fetch to decide.
    pub(crate) fn fetched(
        &mut self,
        local: &Local,
        last: Option<&Batch>,
        mut read: Read,
        is_compacted: bool,
        now: Duration,
    ) -> Result<Option<Step>, Fault> {
        if read.bounds.end < local.log_end {
            self.state = State::Behind;
            return Err(Fault::Retry(format!(
                "the source's high watermark {} is below the copy's end {}",
                read.bounds.end, local.log_end
            )));
        }
        self.truncation.clear();
        // Deleting cannot be undone, so it takes two responses that agree.
        read.bounds.start =
            std::mem::replace(&mut self.source_start, read.bounds.start).min(read.bounds.start);
        if read.offset > local.log_end.max(read.bounds.start) {
            // This leader has deleted less than the last one.
            self.state = State::Unconfirmed;
            return Ok(None);
        }
        let (held, missing, at) = match std::mem::take(&mut self.state) {
            State::Behind => return Ok(None),
            State::Unconfirmed if read.offset < local.log_end && !self.confirm(local, last, &read)? => {
                return Ok(None);
            }
            State::Searching { held, mut missing, .. } => {
                let at = search(&read, &mut missing, local.log_end)?;
                (held, missing, at)
            }
            State::Unconfirmed | State::Following => {
                self.state = State::Following;
                let Some(held) = self.new_batches(local, read, is_compacted, now)? else { return Ok(None) };
                let missing = at_risk(local, &held);
                (held, missing, Offset::ZERO)
            }
        };
        let first = missing.iter().map(|open| open.first_offset.max(at).max(self.source_start)).min();
        if let Some(at) = first.filter(|at| *at < local.log_end) {
            self.state = State::Searching { held, missing, at };
            return Ok(None);
        }
        self.state = State::Following;
        self.step(local, held, missing, is_compacted).map(Some)
    }

    /// Compares the copy's last batch with the source's. False if the fetch has not brought it.
    fn confirm(&mut self, local: &Local, last: Option<&Batch>, read: &Read) -> Result<bool, Fault> {
        let Some(own) = last.filter(|_| read.is_exhausted || !read.batches.is_empty()) else {
            return Ok(false);
        };
        let Some(theirs) = read.batches.first().filter(|batch| batch.header.base_offset < local.log_end)
        else {
            self.outdates_comparison |= own.header.record_count > 0;
            return Ok(true);
        };
        let seen = (theirs.header.next_offset(), theirs.header.leader_epoch);
        let is_rewritten =
            self.last_seen.replace(seen).is_some_and(|(end, epoch)| end == seen.0 && epoch != seen.1);
        // Each of the source's replicas compacts on its own.
        let is_emptied = own.header.record_count == 0 || theirs.header.record_count == 0;
        if !is_emptied && !are_same_batch(own, theirs)? {
            return Err(rewritten(theirs.header.base_offset.max(own.header.base_offset)));
        }
        self.outdates_comparison |= is_rewritten || own.header.crc != theirs.header.crc;
        Ok(true)
    }

    /// What `read` adds to the copy. It stays exhausted only if a gap at the end of the log is certain.
    fn new_batches(
        &mut self,
        local: &Local,
        mut read: Read,
        is_compacted: bool,
        now: Duration,
    ) -> Result<Option<Read>, Fault> {
        let (end, source) = (local.log_end, read.bounds);
        read.batches.retain(|batch| batch.header.next_offset() > end);
        let ended = local
            .open
            .iter()
            .find(|open| source.end == end && open.first_offset.max(source.start) < source.stable);
        match ended {
            Some(open) if self.lost_marker.is_confirmed(end, now) => return Err(lost_marker(open)),
            Some(_) => {}
            None => self.lost_marker.clear(),
        }
        // Tiered storage also answers with nothing when it is slow, but it holds no compacted topics.
        let ends_in_gap = read.batches.is_empty()
            && end < source.end
            && (source.start == source.end
                || is_compacted && read.is_exhausted && self.final_gap.is_confirmed(end, now));
        read.is_exhausted = ends_in_gap;
        let odd_gap =
            gaps(end, &read).find(|gap| !is_compacted && gap.end > source.start).map(|gap| gap.start);
        let is_repeated = std::mem::replace(&mut self.odd_gap, odd_gap) == odd_gap;
        Ok((odd_gap.is_none() || is_repeated).then_some(read))
    }

    /// `gone` are the open transactions of which the source has no record left.
    fn step(
        &mut self,
        local: &Local,
        read: Read,
        mut gone: Vec<OpenTransaction>,
        is_compacted: bool,
    ) -> Result<Step, Fault> {
        self.outdates_comparison |= gaps(local.log_end, &read).next().is_some()
            || is_compacted && read.has_holes_in(&(local.log_end..read.bounds.end));
        // The gap may have fewer offsets than markers are wanted. Those that the source aborts, or ends after their records are
        // deleted here too, can do without one.
        let is_deleted = local.log_end <= read.bounds.start.min(local.bounds.end);
        let is_spare = |open: &OpenTransaction| {
            let next = read.batches.iter().find(|batch| batch.header.producer_id == open.producer_id);
            next.is_some_and(|batch| is_deleted || is_abort_marker(batch))
        };
        if gaps(local.log_end, &read).next().is_some_and(|gap| gap.end.since(gap.start) < gone.len() as i64) {
            gone.retain(|open| !is_spare(open));
        }
        let (mut batches, mut next, mut unmet) =
            (Vec::with_capacity(read.batches.len()), local.log_end, local.open.clone());
        for batch in read.batches {
            let header = batch.header;
            if header.base_offset < next {
                return Err(rewritten(header.base_offset));
            }
            fill(&mut batches, next..header.base_offset, &mut gone);
            next = header.next_offset();
            self.last_seen = Some((next, header.leader_epoch));
            let open = unmet
                .iter()
                .position(|open| open.producer_id == header.producer_id)
                .map(|at| unmet.swap_remove(at));
            match open {
                // Compaction has emptied its marker.
                Some(open)
                    if header.attributes.is_control()
                        && header.record_count == 0
                        && header.last_offset_delta == 0 =>
                {
                    gone.retain(|other| *other != open);
                    batches.push(abort_marker(&open, header.base_offset, Timestamp::NONE));
                }
                Some(open) if gone.contains(&open) => return Err(lost_marker(&open)),
                _ => batches.push(batch),
            }
        }
        if read.is_exhausted {
            fill(&mut batches, next..read.bounds.end, &mut gone);
        }
        let mut wide =
            batches.iter().enumerate().filter(|(_, batch)| batch.header.last_offset_delta >= WIDE_OFFSETS);
        batches.truncate(wide.nth(WIDE_MAX).map_or(usize::MAX, |(at, _)| at));
        // If one of these never ends, that shows once the copy has caught up.
        gone.first()
            .filter(|_| !is_deleted)
            .map_or(Ok(Step { start: read.bounds.start, batches }), |open| Err(lost_marker(open)))
    }
}

/// The offsets from `next` on that `read` shows to have no batch.
fn gaps(mut next: Offset, read: &Read) -> impl Iterator<Item = Range<Offset>> {
    let last = read.is_exhausted.then_some(read.bounds.end..read.bounds.end);
    let taken =
        read.batches.iter().map(|batch| batch.header.base_offset..batch.header.next_offset()).chain(last);
    taken.map(move |taken| std::mem::replace(&mut next, taken.end)..taken.start).filter(|gap| !gap.is_empty())
}

/// The open transactions whose marker may have been in a gap. One with a batch before the gap is safe: a fetch sees one state of the log.
fn at_risk(local: &Local, read: &Read) -> Vec<OpenTransaction> {
    let Some(gap) = gaps(local.log_end, read).next() else { return Vec::new() };
    let before = || read.batches.iter().take_while(|batch| batch.header.base_offset < gap.start);
    local
        .open
        .iter()
        .copied()
        .filter(|open| before().all(|batch| batch.header.producer_id != open.producer_id))
        .collect()
}

/// Removes the transactions that `read` has a batch of. Returns where to go on.
fn search(read: &Read, missing: &mut Vec<OpenTransaction>, end: Offset) -> Result<Offset, Fault> {
    for Batch { header, .. } in read.batches.iter().filter(|batch| !batch.header.attributes.is_control()) {
        let owns = |open: &OpenTransaction| {
            open.producer_id == header.producer_id && (open.first_offset..end).contains(&header.base_offset)
        };
        // Redpanda's compaction keeps committed records without their transactional bit, and removes the marker.
        if let Some(open) = missing.iter().position(owns).map(|at| missing.swap_remove(at))
            && !header.attributes.is_transactional()
        {
            return Err(lost_marker(&open));
        }
    }
    Ok(if read.is_exhausted { end } else { read.next_offset() })
}

/// The markers have no timestamp, so that lookups by time give the source's answers.
fn fill(batches: &mut Vec<Batch>, mut gap: Range<Offset>, gone: &mut Vec<OpenTransaction>) {
    while let Some(open) = gone.pop_if(|_| !gap.is_empty()) {
        batches.push(abort_marker(&open, gap.start, Timestamp::NONE));
        gap.start = gap.start.next();
    }
    batches.extend(fillers(gap));
}

fn is_abort_marker(batch: &Batch) -> bool {
    let control = ControlRecord::of(batch, &DecodeLimits::default());
    matches!(control, Ok(Some(ControlRecord::EndTransaction(marker))) if marker.outcome == Outcome::Abort)
}

/// Whether both are what compaction may have left of one batch.
fn are_same_batch(own: &Batch, theirs: &Batch) -> Result<bool, Fault> {
    let identity = |header: &BatchHeader| {
        (
            header.base_offset,
            header.last_offset_delta,
            header.producer_id,
            header.producer_epoch,
            header.base_sequence,
        )
    };
    let is_same = identity(&own.header) == identity(&theirs.header);
    if !is_same || own.header.crc == theirs.header.crc {
        return Ok(is_same);
    }
    let end = own.header.next_offset();
    let [mut own, mut theirs] = [own, theirs].map(|batch| Walk::new(vec![batch], Offset::ZERO));
    own.enter()?;
    theirs.enter()?;
    while let offset = own.position().min(theirs.position())
        && offset < end
    {
        if own.take(offset)?.zip(theirs.take(offset)?).is_some_and(|(own, theirs)| own != theirs) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn rewritten(offset: Offset) -> Fault {
    Fault::Diverged(format!(
        "the source was truncated and written again: its batch at offset {offset} differs from the copy's"
    ))
}

fn lost_marker(open: &OpenTransaction) -> Fault {
    Fault::Diverged(format!(
        "the source may have removed the marker of the transaction at offset {} (producer {}) before it was copied",
        open.first_offset, open.producer_id
    ))
}
