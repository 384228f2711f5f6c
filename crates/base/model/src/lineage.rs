//! Which positions are still valid in a topic that was restored from a backup.
//!
//! A restore keeps a topic's id and loses its latest records, so an offset means something only together with a *log id*. That is the
//! topic's id until the first restore, and a new one after each.

use std::sync::Arc;

use crate::{Offset, PartitionIndex, TopicId};

/// A position from before more restores than this counts as one in another topic.
const FORMER_MAX: usize = 16;

/// A topic's log, and those from which it was restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lineage {
    /// Of today's log.
    pub log_id: TopicId,
    /// The newest first.
    pub former: Arc<[FormerLog]>,
}

/// A log as it was before a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormerLog {
    /// The id that it had.
    pub log_id: TopicId,
    /// By partition. Nothing is left of further ones.
    pub kept: Vec<Kept>,
}

/// What is left of a partition of a former log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kept {
    /// The highest valid position. From here to `end`, transactions that were open are lost.
    pub stable: Offset,
    /// From here on, everything is lost.
    pub end: Offset,
}

/// Why a reader cannot continue from a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outlived {
    /// It is in another topic of this name, or in another restore of this one.
    Replaced,
    /// A restore has lost records that the reader has seen.
    Restored {
        /// The offset of today's log from which the reader neither repeats nor skips a record.
        continue_at: Offset,
    },
}

impl Kept {
    /// Everything before `end`.
    #[must_use]
    pub const fn up_to(end: Offset) -> Self {
        Self { stable: end, end }
    }

    fn of(all: &[Self], partition: usize) -> Self {
        all.get(partition).copied().unwrap_or(Self::up_to(Offset::ZERO))
    }
}

impl Lineage {
    /// Of a topic that was never restored.
    #[must_use]
    pub fn original(topic: TopicId) -> Self {
        Self { log_id: topic, former: Arc::default() }
    }

    /// After a restore that has `kept` so much of each partition.
    #[must_use]
    pub fn restored(&self, log_id: TopicId, kept: Vec<Kept>) -> Self {
        let earlier = self.limited_to(&kept).former;
        let latest = FormerLog { log_id: self.log_id, kept };
        Self {
            log_id,
            former: [latest].into_iter().chain(earlier.iter().cloned()).take(FORMER_MAX).collect(),
        }
    }

    /// With no more of any former log than `most`.
    #[must_use]
    pub fn limited_to(&self, most: &[Kept]) -> Self {
        let limit = |(partition, kept): (usize, &Kept)| {
            let most = Kept::of(most, partition);
            Kept { stable: kept.stable.min(most.stable), end: kept.end.min(most.end) }
        };
        let limited = |log: &FormerLog| FormerLog {
            log_id: log.log_id,
            kept: log.kept.iter().enumerate().map(limit).collect(),
        };
        Self { log_id: self.log_id, former: self.former.iter().map(limited).collect() }
    }

    /// Errors: a reader whose next offset in `log_id` was `position` cannot continue there.
    pub fn check(
        &self,
        log_id: TopicId,
        partition: PartitionIndex,
        position: Offset,
    ) -> Result<(), Outlived> {
        if log_id == self.log_id {
            return Ok(());
        }
        let former = self.former.iter().find(|log| log.log_id == log_id).ok_or(Outlived::Replaced)?;
        let Kept { stable, end } = Kept::of(&former.kept, partition.0 as usize);
        if position <= stable { Ok(()) } else { Err(Outlived::Restored { continue_at: position.min(end) }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u8) -> TopicId {
        TopicId::from_bytes([number; 16])
    }

    fn ends<const N: usize>(ends: [i64; N]) -> Vec<Kept> {
        ends.map(|end| Kept::up_to(Offset(end))).into()
    }

    const fn lost(continue_at: i64) -> Result<(), Outlived> {
        Err(Outlived::Restored { continue_at: Offset(continue_at) })
    }

    #[test]
    fn a_position_is_valid_as_far_as_every_later_restore_has_kept_its_log() {
        let twice =
            Lineage::original(id(1)).restored(id(2), ends([10, 20])).restored(id(3), ends([1_015, 5, 7]));
        for (log, partition, position, expected) in [
            (3, 0, 9_999, Ok(())),
            (2, 0, 1_015, Ok(())),
            (2, 0, 1_016, lost(1_015)),
            (2, 2, 7, Ok(())),
            (1, 0, 10, Ok(())),
            (1, 0, 11, lost(10)),
            (1, 1, 6, lost(5)),
            (1, 2, 0, Ok(())),
            (1, 2, 1, lost(0)),
            (4, 0, 0, Err(Outlived::Replaced)),
        ] {
            let found = twice.check(id(log), PartitionIndex(partition), Offset(position));
            assert_eq!(found, expected, "offset {position} of partition {partition} in log {log}");
        }
    }

    #[test]
    fn a_reader_that_has_passed_an_open_transaction_is_not_sent_back_to_what_has_survived() {
        let lineage =
            Lineage::original(id(1)).restored(id(2), vec![Kept { stable: Offset(10), end: Offset(100) }]);
        let found = [10, 50, 120].map(|position| lineage.check(id(1), PartitionIndex(0), Offset(position)));
        assert_eq!(found, [Ok(()), lost(50), lost(100)]);
    }

    #[test]
    fn the_oldest_logs_are_forgotten() {
        let restore = |lineage: Lineage, number| lineage.restored(id(number), ends([1]));
        let lineage = (2..=18).fold(Lineage::original(id(1)), restore);
        let check = |log| lineage.check(id(log), PartitionIndex(0), Offset(1));
        assert_eq!([check(1), check(2)], [Err(Outlived::Replaced), Ok(())]);
    }
}
