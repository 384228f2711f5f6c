//! The records of a Subscribe stream, whose acknowledgements are cumulative.
//!
//! ```text
//!  delivered ──ack──▶ acknowledged ──commit──▶ committed, and its credit is free
//! ```

use std::collections::{BTreeMap, VecDeque};

use semel_model::{Offset, TopicPartition};

/// A stream's credit, and how far each record has come.
#[derive(Debug)]
pub struct Ledger {
    partitions: BTreeMap<TopicPartition, Progress>,
    /// Records that may still be delivered.
    credit: usize,
    unacknowledged: usize,
    /// Acknowledged, and in no commit yet.
    due: BTreeMap<TopicPartition, Acknowledged>,
}

#[derive(Debug, Default)]
struct Progress {
    /// The offsets of delivered records, rising.
    unacknowledged: VecDeque<Offset>,
    last_acknowledged: Option<Offset>,
    /// Delivered records that are not committed.
    in_flight: usize,
    /// Every record below this is delivered.
    position: Option<Offset>,
    /// A position that is to be committed without a record.
    passed: Option<Offset>,
}

/// A partition's part of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledged {
    /// `None` if it only passes over offsets without records.
    pub last_record: Option<Offset>,
    /// The offset for the group: beyond the last record, and beyond the markers that follow it.
    pub next_offset: Offset,
    records: usize,
}

/// The acknowledgements that one commit covers.
pub type Commit = BTreeMap<TopicPartition, Acknowledged>;

/// Why an acknowledgement is refused; with the place of the position in it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)]
pub enum AckError {
    #[error("an acknowledgement needs a position")]
    Empty,
    #[error("position {0} of the acknowledgement is not a record that this stream has delivered")]
    NotDelivered(usize),
    #[error(
        "position {0} of the acknowledgement was already acknowledged, so its outputs cannot be committed with it"
    )]
    Repeated(usize),
}

impl Ledger {
    /// With a limit for uncommitted records.
    pub const fn new(credit: usize) -> Self {
        Self { partitions: BTreeMap::new(), credit, unacknowledged: 0, due: BTreeMap::new() }
    }

    /// How many more records may be delivered.
    pub const fn credit(&self) -> usize {
        self.credit
    }

    /// Whether any delivered record is unacknowledged.
    pub const fn awaits_acknowledgement(&self) -> bool {
        self.unacknowledged > 0
    }

    /// Whether everything that was read from a partition is committed.
    pub fn is_settled(&self, of: TopicPartition) -> bool {
        self.partitions.get(&of).is_none_or(|progress| progress.in_flight == 0 && progress.passed.is_none())
    }

    /// Notes a record that goes to the caller. `position` is the offset at which the next one could be.
    pub fn deliver(&mut self, of: TopicPartition, offset: Offset, position: Offset) {
        let progress = self.partitions.entry(of).or_default();
        assert!(self.credit > 0, "a record without credit");
        progress.unacknowledged.push_back(offset);
        progress.in_flight += 1;
        progress.position = Some(position);
        self.credit -= 1;
        self.unacknowledged += 1;
    }

    /// Notes that no record lies between the last delivered one and `position`, so that those offsets do not count as the group's lag.
    pub fn pass(&mut self, of: TopicPartition, position: Offset) {
        let progress = self.partitions.entry(of).or_default();
        progress.position = Some(position);
        if progress.unacknowledged.is_empty() {
            let passed = Acknowledged { last_record: None, next_offset: position, records: 0 };
            self.due.entry(of).or_insert(passed).next_offset = position;
            progress.passed = Some(position);
        }
    }

    /// Takes an acknowledgement whole or not at all. Whether it covers any record for the first time.
    pub fn acknowledge(
        &mut self,
        positions: &[(TopicPartition, Offset)],
        has_outputs: bool,
    ) -> Result<bool, AckError> {
        if positions.is_empty() {
            return Err(AckError::Empty);
        }
        for (index, (of, offset)) in positions.iter().enumerate() {
            let progress = self.partitions.get(of).ok_or(AckError::NotDelivered(index))?;
            if progress.unacknowledged.binary_search(offset).is_ok() {
                continue;
            }
            if Some(*offset) > progress.last_acknowledged {
                return Err(AckError::NotDelivered(index));
            }
            if has_outputs {
                return Err(AckError::Repeated(index));
            }
        }
        let before = self.unacknowledged;
        positions.iter().for_each(|(of, offset)| self.advance(*of, *offset));
        Ok(self.unacknowledged < before)
    }

    fn advance(&mut self, of: TopicPartition, last_record: Offset) {
        let Some(progress) = self.partitions.get_mut(&of) else { return };
        let Ok(last) = progress.unacknowledged.binary_search(&last_record) else { return };
        progress.unacknowledged.drain(..=last);
        progress.last_acknowledged = Some(last_record);
        self.unacknowledged -= last + 1;
        let next_offset = progress.unacknowledged.front().copied().or(progress.position);
        let next_offset = next_offset.expect("a partition with a delivered record has a position");
        let records = self.due.get(&of).map_or(0, |earlier| earlier.records) + last + 1;
        self.due.insert(of, Acknowledged { last_record: Some(last_record), next_offset, records });
    }

    /// Whether the next commit should wait for more acknowledgements: the caller reads in bulk, has records left to work on, and
    /// less than half of its credit depends on that commit.
    pub fn is_worth_batching(&self) -> bool {
        /// A caller that acknowledges fewer records at a time may be waiting for each confirmation.
        const BULK_RECORDS: usize = 256;
        let due = self.due.values().map(|acknowledged| acknowledged.records).sum();
        self.unacknowledged > 0 && (BULK_RECORDS..self.credit + self.unacknowledged).contains(&due)
    }

    /// All that was acknowledged since the last commit began.
    pub fn begin_commit(&mut self) -> Option<Commit> {
        (!self.due.is_empty()).then(|| std::mem::take(&mut self.due))
    }

    /// Frees the credit of a commit that has succeeded.
    pub fn committed(&mut self, commit: &Commit) {
        for (of, acknowledged) in commit {
            let progress = self.partitions.entry(*of).or_default();
            progress.in_flight -= acknowledged.records;
            progress.passed.take_if(|passed| *passed <= acknowledged.next_offset);
            self.credit += acknowledged.records;
        }
    }
}

#[cfg(test)]
mod tests {
    use semel_model::{PartitionIndex, TopicId};

    use super::*;
    use crate::assignment::{Assignment, Change};

    fn partition(index: i32) -> TopicPartition {
        TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: PartitionIndex(index) }
    }

    /// Has delivered offsets 10, 11 and 15 of partition 0, after which comes a marker.
    fn ledger() -> Ledger {
        let mut ledger = Ledger::new(5);
        for (offset, position) in [(10, 11), (11, 15), (15, 17)] {
            ledger.deliver(partition(0), Offset(offset), Offset(position));
        }
        ledger
    }

    fn ack(ledger: &mut Ledger, offsets: &[i64], has_outputs: bool) -> Result<bool, AckError> {
        let positions: Vec<_> = offsets.iter().map(|offset| (partition(0), Offset(*offset))).collect();
        ledger.acknowledge(&positions, has_outputs)
    }

    #[test]
    fn only_bulk_acknowledgements_with_credit_to_spare_are_batched() {
        for (delivered, acknowledged, is_batched) in
            [(900, 255, false), (900, 256, true), (900, 499, true), (900, 500, false), (300, 300, false)]
        {
            let mut ledger = Ledger::new(1000);
            (0..delivered).for_each(|at| ledger.deliver(partition(0), Offset(at), Offset(at + 1)));
            assert_eq!(ack(&mut ledger, &[acknowledged - 1], false), Ok(true));
            assert_eq!(ledger.is_worth_batching(), is_batched, "{acknowledged} of {delivered}");
        }
    }

    #[test]
    fn credit_comes_back_with_the_commit_and_not_with_the_acknowledgement() {
        let mut ledger = ledger();
        assert_eq!(ack(&mut ledger, &[11], true), Ok(true));
        let first = ledger.begin_commit().unwrap();
        assert_eq!((first[&partition(0)].next_offset, ledger.credit()), (Offset(15), 2));
        assert_eq!(ack(&mut ledger, &[15], true), Ok(true));
        ledger.committed(&first);
        assert_eq!(ledger.credit(), 4);
        let second = ledger.begin_commit().unwrap();
        assert_eq!(second[&partition(0)].next_offset, Offset(17));
        ledger.committed(&second);
        assert_eq!(
            (ledger.credit(), ledger.awaits_acknowledgement(), ledger.begin_commit()),
            (5, false, None)
        );
    }

    #[test]
    fn outputs_count_only_with_records_that_were_not_acknowledged_before() {
        let mut ledger = ledger();
        assert_eq!(ack(&mut ledger, &[11, 10], true), Ok(true));
        assert_eq!(ack(&mut ledger, &[10], false), Ok(false));
        assert_eq!(ack(&mut ledger, &[15, 11], true), Err(AckError::Repeated(1)));
        assert_eq!(ack(&mut ledger, &[15, 16], false), Err(AckError::NotDelivered(1)));
        assert_eq!(ack(&mut ledger, &[12], false), Err(AckError::NotDelivered(0)));
        assert_eq!(ack(&mut ledger, &[], false), Err(AckError::Empty));
        assert_eq!(ledger.acknowledge(&[(partition(1), Offset(0))], false), Err(AckError::NotDelivered(0)));
        assert_eq!(ledger.begin_commit().unwrap()[&partition(0)].last_record, Some(Offset(11)));
    }

    #[test]
    fn a_partition_is_released_when_all_its_records_are_committed() {
        let mut ledger = ledger();
        let mut assignment = Assignment::default();
        assignment.assign(&[partition(0), partition(1)].into());
        assert_eq!(assignment.assign(&[].into()).revoked, [partition(0), partition(1)]);
        assert!(assignment.release(|of| ledger.is_settled(of)));
        assert_eq!((assignment.reading().count(), assignment.owned().collect()), (0, vec![partition(0)]));
        assert_eq!(assignment.assign(&[partition(0)].into()), Change::default());

        assert_eq!(ack(&mut ledger, &[15], true), Ok(true));
        let commit = ledger.begin_commit().unwrap();
        assert!(!assignment.release(|of| ledger.is_settled(of)));
        ledger.committed(&commit);
        assert!(assignment.release(|of| ledger.is_settled(of)));
        assert_eq!(assignment.owned().count(), 0);
        assert_eq!(assignment.assign(&[partition(0)].into()).added, [partition(0)]);
    }
}
