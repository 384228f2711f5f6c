//! Released functions that the broker no longer calls.

use semel_model::{LeaderEpoch, Offset};
use semel_record::ProducerSnapshotEntry;

use crate::{Error, Replica};

impl Replica {
    /// Whether an acks=all producer whose records end at `end` (exclusive) can be answered; `None`: not yet.
    ///
    /// Errors: [`Error::NotEnoughReplicasAfterAppend`]; those of a leader's check, for one that was deposed while
    /// the producer waited: `leader_epoch` is the one it appended under.
    #[must_use]
    pub fn acknowledged(&self, end: Offset, leader_epoch: LeaderEpoch) -> Option<Result<(), Error>> {
        let leadership = match self.check_leader(Some(leader_epoch)) {
            Ok(leadership) => leadership,
            // To the producer it is simply no leader any more.
            Err(Error::FencedLeaderEpoch { .. }) => return Some(Err(Error::NotLeaderOrFollower)),
            Err(error) => return Some(Err(error)),
        };
        let (in_sync, needed) = (leadership.in_sync().len(), self.replicas_needed(leadership));
        if self.high_watermark >= end {
            return Some(if in_sync < needed {
                Err(Error::NotEnoughReplicasAfterAppend { in_sync, needed })
            } else {
                Ok(())
            });
        }
        None
    }

    /// The producer table as a snapshot of Kafka has it, valid at the log's end: one row for each producer, by producer id.
    #[must_use]
    pub fn snapshot_producers(&self) -> Vec<ProducerSnapshotEntry> {
        self.active_producers().collect()
    }

    /// The transactions that are open now may have ended without a marker, so they take no more batches.
    pub fn doubt_open_transactions(&mut self) {
        self.doubt_transactions_before(self.log_end_offset());
    }
}
