//! Comparing what `read_committed` consumers get from both clusters. It follows the copy, so a cutover has only the tail left.
//!
//! The two sides compact at different times. Their tables are equal if every record that only one side has is followed by another
//! record with its key. So only those records are remembered, and only until that other record comes.
//!
//! A tombstone that only the source has is harmless if the copy has no value for its key. Telling that takes a pass from the start.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use semel_model::{LeaderEpoch, Offset};
use semel_record::{Batch, Record, TimestampType};
use sha2::{Digest as _, Sha256};

use crate::{
    Fault, Read,
    batches::Walk,
    fault::{SOURCE_WRITTEN, Suspicion},
};

/// What is compared again after a change of either leader. Producers' retries can rebuild a lost tail in another order, with the same last
/// batch, and a source that lost power may keep its leader epoch.
const TAIL_OFFSETS: i64 = 1_000;

/// A comparison whose two reads are under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// Where to read both logs.
    pub offset: Offset,
    pass: u64,
}

/// What may differ.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) is_compacted: bool,
    /// The source is the copy, and may have stamped the records with its own time.
    pub(crate) is_back: bool,
    /// From here on this cluster has kept every tombstone.
    pub(crate) tombstones_from: Offset,
    /// Further unmatched records take another pass.
    pub(crate) unmatched_max: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Difference {
    OnlyInSource,
    /// The source's replicas drop tombstones at different times, so a new leader can show one again.
    TombstoneOnlyInSource,
    OnlyHere,
    Content,
}

#[derive(Debug)]
pub(crate) struct Comparer {
    /// One side has deleted everything below.
    floor: Offset,
    next: Ticket,
    /// What earlier leaders copied after the checkpoint. A hole there may have held a tombstone for an earlier record.
    inherited: Range<Offset>,
    /// The furthest that was ever compared, and the source's highest leader epoch then.
    furthest: (Offset, LeaderEpoch),
    /// By the hash of their keys.
    unmatched: BTreeMap<[u8; 16], (Offset, Difference)>,
    /// The offsets of such tombstones by the hash of their keys, each with whether the copy has a value before it.
    watched: BTreeMap<[u8; 16], (Offset, bool)>,
    /// The end of those offsets.
    watched_to: Offset,
    /// From the first unmatched record to the offset by which each must have been replaced.
    unsettled: Option<Range<Offset>>,
    /// The first record for which `unmatched` had no room.
    overflow: Option<Offset>,
    /// Whether this pass began at the floor, and has yet to get as far as earlier ones.
    is_from_start: bool,
    suspicion: Suspicion,
}

impl Comparer {
    pub(crate) fn new(inherited: Range<Offset>, source_epoch: LeaderEpoch) -> Self {
        let floor = Offset::ZERO;
        Self {
            floor,
            next: Ticket { offset: inherited.start.plus(-TAIL_OFFSETS).max(floor), pass: 0 },
            furthest: (inherited.start, source_epoch),
            inherited: if inherited.start > floor { inherited } else { floor..floor },
            unmatched: BTreeMap::new(),
            watched: BTreeMap::new(),
            watched_to: floor,
            unsettled: None,
            overflow: None,
            is_from_start: false,
            suspicion: Suspicion::default(),
        }
    }

    pub(crate) fn compared(&self) -> Offset {
        self.unsettled.as_ref().map_or(self.next.offset, |range| range.start)
    }

    pub(crate) const fn ticket(&self) -> Ticket {
        self.next
    }

    pub(crate) const fn furthest(&self) -> (Offset, LeaderEpoch) {
        self.furthest
    }

    pub(crate) fn repeat_tail(&mut self) {
        let from = self.furthest.0.plus(-TAIL_OFFSETS);
        if from < self.next.offset {
            self.rewind(from);
        }
    }

    pub(crate) fn restart(&mut self) {
        self.is_from_start = true;
        self.inherited = self.floor..self.floor;
        self.rewind(self.floor);
    }

    pub(crate) fn rewind(&mut self, to: Offset) {
        self.go_to(to.min(self.compared()));
    }

    /// One side has deleted everything below `start`.
    pub(crate) fn skip_to(&mut self, start: Offset) {
        self.floor = self.floor.max(start);
        if self.next.offset < start {
            self.go_to(start);
        }
    }

    fn go_to(&mut self, offset: Offset) {
        self.next = Ticket { offset: offset.max(self.floor), pass: self.next.pass + 1 };
        (self.unmatched, self.unsettled, self.overflow) = (BTreeMap::new(), None, None);
    }

    pub(crate) fn compare(
        &mut self,
        ticket: Ticket,
        source: &Read,
        here: &Read,
        rules: Rules,
        now: Duration,
    ) -> Result<(), Fault> {
        if ticket != self.next {
            return Ok(());
        }
        let reach = |read: &Read| match read.is_exhausted && rules.is_compacted {
            true => read.bounds.stable,
            false => read.next_offset().min(read.bounds.stable),
        };
        let range = ticket.offset..reach(source).min(reach(here)).max(ticket.offset);
        let is_rewritten = |Batch { header, .. }: &Batch| {
            header.base_offset < self.furthest.0 && header.leader_epoch > self.furthest.1
        };
        if !self.is_from_start && source.batches.iter().any(is_rewritten)
            || rules.is_compacted && here.has_holes_in(&self.inherited)
        {
            self.restart();
            return Ok(());
        }
        let found = self.walk(&range, source, here, rules).inspect_err(|_| self.rewind(range.start))?;
        if let Some((offset, difference)) = found {
            self.rewind(offset);
            return Err(self.suspicion.raise(offset, now, describe(offset, difference, rules)));
        }
        self.next.offset = range.end;
        if self
            .unsettled
            .take_if(|unsettled| self.unmatched.is_empty() || range.end >= unsettled.end)
            .is_some()
        {
            let start = source.bounds.start.max(here.bounds.start);
            if self.watch_tombstones(start, rules) {
                self.restart();
                return Ok(());
            }
            let first = self.unmatched.values().copied().filter(|(offset, _)| *offset >= start).min();
            self.go_to(first.map(|(offset, _)| offset).or(self.overflow).unwrap_or(range.end));
            if let Some((offset, difference)) = first {
                return Err(self.suspicion.raise(offset, now, describe(offset, difference, rules)));
            }
        }
        if self.compared() >= self.furthest.0 {
            let epochs = source.batches.iter().map(|batch| batch.header.leader_epoch);
            (self.furthest, self.is_from_start) =
                ((self.compared(), epochs.fold(self.furthest.1, Ord::max)), false);
        }
        self.suspicion.clear_below(self.compared());
        Ok(())
    }

    /// Whether an unmatched tombstone is new to `watched`.
    fn watch_tombstones(&mut self, start: Offset, rules: Rules) -> bool {
        self.watched.retain(|_, (offset, _)| *offset >= rules.tombstones_from);
        let mut has_new = false;
        for (key, &(offset, difference)) in &self.unmatched {
            let is_known = self.watched.get(key).is_some_and(|(known, _)| *known >= offset);
            if difference == Difference::TombstoneOnlyInSource && offset >= start && !is_known {
                self.watched.insert(*key, (offset, false));
                (self.watched_to, has_new) = (self.watched_to.max(offset), true);
            }
        }
        has_new
    }

    /// The first difference that compaction cannot explain.
    fn walk(
        &mut self,
        range: &Range<Offset>,
        source: &Read,
        here: &Read,
        rules: Rules,
    ) -> Result<Option<(Offset, Difference)>, Fault> {
        let is_stamped =
            |batch: &Batch| batch.header.attributes.timestamp_type() == TimestampType::LogAppendTime;
        let ignores_time = rules.is_back && source.batches.iter().any(is_stamped);
        // Compaction only considers stable records.
        let replaced_by = source.bounds.stable.max(here.bounds.stable);
        let (mut theirs, mut ours) =
            (Walk::new(source.committed()?, range.start), Walk::new(here.committed()?, range.start));
        while let offset = theirs.position().min(ours.position())
            && offset < range.end
        {
            if self.unmatched.is_empty()
                && offset >= self.watched_to
                && theirs.batch().zip(ours.batch()).is_some_and(|(one, other)| are_identical(one, other))
            {
                theirs.skip_batch();
                ours.skip_batch();
                continue;
            }
            if theirs.position() == offset && theirs.enter()? || ours.position() == offset && ours.enter()? {
                continue;
            }
            let (their_record, our_record) = (theirs.take(offset)?, ours.take(offset)?);
            if let Some(Record { key: Some(key), value, .. }) =
                our_record.as_ref().filter(|_| offset < self.watched_to)
                && let Some((tombstone, has_value)) = self.watched.get_mut(&hash(key))
                && offset < *tombstone
            {
                *has_value = value.is_some();
            }
            let (record, difference) = match (their_record, our_record) {
                (Some(theirs), Some(ours)) => {
                    let timestamp = if ignores_time { ours.timestamp } else { theirs.timestamp };
                    if (Record { timestamp, ..theirs }) != ours {
                        return Ok(Some((offset, Difference::Content)));
                    }
                    if let Some(key) = ours.key.filter(|_| !self.unmatched.is_empty()) {
                        self.unmatched.remove(&hash(&key));
                    }
                    continue;
                }
                (Some(record), None) => (record, Difference::OnlyInSource),
                (None, Some(record)) => (record, Difference::OnlyHere),
                (None, None) => continue,
            };
            if !rules.is_compacted {
                return Ok(Some((offset, difference)));
            }
            self.note_unmatched(offset..replaced_by, &record, difference, rules);
        }
        Ok(None)
    }

    fn note_unmatched(
        &mut self,
        Range { start: offset, end }: Range<Offset>,
        record: &Record,
        difference: Difference,
        rules: Rules,
    ) {
        // Compaction drops a record without a key.
        let Some(key) = record.key.as_deref().map(hash) else { return };
        let earlier = self.unmatched.remove(&key).map(|(_, earlier)| earlier);
        let deletes_nothing = self.watched.get(&key) == Some(&(offset, false));
        let may_have_expired = difference == Difference::OnlyHere
            || offset < rules.tombstones_from
            || earlier == Some(difference)
            || deletes_nothing;
        if record.value.is_none() && may_have_expired || self.overflow.is_some() {
            return;
        }
        let is_lone_tombstone =
            record.value.is_none() && earlier != Some(Difference::OnlyHere) && !rules.is_back;
        let difference = if is_lone_tombstone { Difference::TombstoneOnlyInSource } else { difference };
        if self.unmatched.len() >= rules.unmatched_max.max(1) {
            self.overflow = Some(offset);
            return;
        }
        self.unmatched.insert(key, (offset, difference));
        self.unsettled.get_or_insert(offset..end).end = end;
    }
}

/// Only the leader epoch may differ.
fn are_identical(one: &Batch, other: &Batch) -> bool {
    one.header.base_offset == other.header.base_offset && one.bytes[16..] == other.bytes[16..]
}

fn hash(key: &[u8]) -> [u8; 16] {
    let digest = Sha256::digest(key);
    std::array::from_fn(|at| digest[at])
}

fn describe(offset: Offset, difference: Difference, rules: Rules) -> String {
    match difference {
        Difference::Content => format!("the record at offset {offset} differs between the clusters"),
        Difference::OnlyInSource if rules.is_back => {
            format!(
                "{SOURCE_WRITTEN}: the source has a committed record at offset {offset}, and this cluster does not"
            )
        }
        Difference::OnlyInSource | Difference::TombstoneOnlyInSource => {
            format!("the source has a committed record at offset {offset}, and this cluster does not")
        }
        Difference::OnlyHere if rules.is_compacted && !rules.is_back => {
            format!(
                "the source no longer has the key of offset {offset}: it may have compacted a tombstone away before it was copied"
            )
        }
        Difference::OnlyHere => {
            format!("this cluster has a committed record at offset {offset}, and the source does not")
        }
    }
}
