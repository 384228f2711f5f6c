//! Looking offsets up.

use semel_env::RealDisk;
use semel_log::{PartitionLog, Sought};
use semel_model::{LeaderEpoch, Offset, Timestamp};
use semel_partition::Replica;

use super::{Isolation, Partition, ReplicaFaults, TieredLog};
use crate::failure::Failure;

/// What is looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The log start offset.
    Earliest,
    /// The end, for the reader's isolation.
    Latest,
    /// The record with the greatest time (KIP-734).
    MaxTimestamp,
    /// The first record of this time or later.
    At(Timestamp),
    /// The start of the leader's local log (KIP-405).
    EarliestLocal,
    /// The last offset in the object store (KIP-1005).
    LatestTiered,
    /// The first offset that is not uploaded yet (KIP-1023).
    EarliestPendingUpload,
}

/// What was found. Without a record (earliest, latest) the time is [`Timestamp::NONE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    /// Of the record, or of the position.
    pub offset: Offset,
    /// Of the record.
    pub timestamp: Timestamp,
    /// Under which it was written.
    pub leader_epoch: LeaderEpoch,
}

impl Position {
    /// Whether batches must be looked into: a search by time decodes some, which is no work for a network thread.
    #[must_use]
    pub const fn needs_records(self) -> bool {
        matches!(self, Self::At(_) | Self::MaxTimestamp)
    }
}

const fn record(found: semel_log::TimestampOffset) -> Found {
    Found { offset: found.offset, timestamp: found.timestamp, leader_epoch: found.leader_epoch }
}

impl Partition {
    /// `None`: there is no such record.
    pub fn find_offset(
        &self,
        position: Position,
        isolation: Isolation,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<Found>, Failure> {
        let bare = |(offset, leader_epoch)| Found { offset, timestamp: Timestamp::NONE, leader_epoch };
        Ok(match position {
            Position::Earliest => Some(bare(self.earliest(leader_epoch)?)),
            Position::EarliestLocal | Position::LatestTiered | Position::EarliestPendingUpload => self
                .as_leader(leader_epoch, |replica, log| Ok(tier_boundary(replica, log, position)))?
                .map(bare),
            Position::Latest => Some(bare(self.latest(isolation, leader_epoch)?)),
            Position::MaxTimestamp => TieredLog(self).search(None, isolation, leader_epoch)?.map(record),
            Position::At(time) => self.at_time(time, isolation, leader_epoch)?.map(record),
        })
    }

    /// The first record, if no record has a timestamp and a reader with that isolation level may see it.
    pub fn first_if_no_timestamps(
        &self,
        isolation: Isolation,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<Found>, Failure> {
        let found = self.search_log(Sought::FirstUntimed, leader_epoch)?;
        let bound = self.as_leader(leader_epoch, |replica, _| Ok(replica.fetch_bound(isolation)))?;
        Ok(found.filter(|found| found.offset < bound).map(record))
    }

    /// Searches the local log. Errors: those of a leader's epoch check, also if the leadership changes meanwhile.
    pub(super) fn search_log(
        &self,
        sought: Sought,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<semel_log::TimestampOffset>, Failure> {
        let leadership = Some(self.as_leader(leader_epoch, |replica, _| Ok(replica.leader_epoch()))?);
        let failed = |error| ReplicaFaults(self).read_failed(&error);
        let next = |from| self.as_leader(leadership, |_, log| log.candidate(sought, from).map_err(failed));
        let found = semel_log::search(next, failed)?;
        self.as_leader(leadership, |_, _| Ok(found))
    }
}

fn tier_boundary(
    replica: &Replica,
    log: &PartitionLog<RealDisk>,
    position: Position,
) -> Option<(Offset, LeaderEpoch)> {
    let local = |offset: Offset| {
        let offset = offset.max(replica.log_start_offset());
        let is_unwritten = offset >= replica.log_end_offset();
        (offset, if is_unwritten { replica.leader_epoch() } else { log.epoch_at(offset) })
    };
    let pointer = replica.tier.pointer.as_ref().filter(|pointer| !pointer.is_empty());
    match position {
        Position::LatestTiered => pointer.map(|pointer| (pointer.end.plus(-1), pointer.last_epoch)),
        Position::EarliestPendingUpload => replica.tier.is_in_use().then(|| local(replica.tier.end())),
        _ => Some(local(replica.earliest_offset())),
    }
}
