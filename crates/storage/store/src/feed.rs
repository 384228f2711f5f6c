//! What a leader reads for its followers.

use semel_env::Disk;
use semel_log::{ReadError, Slice};
use semel_model::{BrokerId, EpochEnd, LeaderEpoch, Offset};
use semel_partition::{Error, FlowStart, ServedBy, feed::LeaderOffsets};

use crate::{Store, invariants::check_after_read, read::FetchError};

/// The result of a read for a follower.
pub struct Fed<D: Disk> {
    /// The batches that follow its offset, if any do.
    pub slice: Option<Slice<D>>,
    /// Sent with them.
    pub offsets: LeaderOffsets,
    /// Exclusive.
    pub log_end_offset: Offset,
    /// Below it the log may lack records whose idempotency keys are kept; `None` if it keeps no keys.
    pub keys_removed_below: Option<Offset>,
}

impl<D: Disk> Store<D> {
    /// What the leader of `leader_epoch` answers to a follower that begins to follow from `tip`. An unnamed one counts as in sync.
    ///
    /// Errors: those of a leader's epoch check.
    pub fn start_flow(
        &self,
        follower: Option<BrokerId>,
        leader_epoch: LeaderEpoch,
        tip: EpochEnd,
    ) -> Result<FlowStart, Error> {
        self.replica.validate_fetch_epoch(Some(leader_epoch), ServedBy::Leader)?;
        let start = self.compare(tip);
        let is_in_sync = self.replica.isr().zip(follower).is_none_or(|(isr, id)| isr.contains(&id));
        if start != FlowStart::Agrees || is_in_sync {
            return Ok(start);
        }
        let (log_start, rules) = (self.log.log_start_offset(), self.replica.truncation_rules);
        // Nothing is left to compare its last records with. If they were never committed, neither were their keys and sequences.
        let is_unproven =
            tip.end_offset <= log_start && (LeaderEpoch::FIRST..leader_epoch).contains(&tip.leader_epoch);
        // It has deleted all its records, and since an election their offsets have other records, which it would never copy.
        let would_skip = tip.leader_epoch == LeaderEpoch::NONE
            && tip.end_offset > log_start
            && rules.is_overruled(tip.leader_epoch)
            && !rules.is_overruled(self.tip_at(tip.end_offset).leader_epoch);
        Ok(if is_unproven || would_skip {
            FlowStart::StartOver(tip.end_offset.min(log_start))
        } else {
            start
        })
    }

    /// What follows `next` in the log of the leader of `leader_epoch`: one batch at least, if there is any.
    pub fn feed(
        &mut self,
        leader_epoch: LeaderEpoch,
        next: Offset,
        max_bytes: u32,
    ) -> Result<Fed<D>, FetchError> {
        self.find_for_follower(leader_epoch, next, max_bytes, false)
    }

    /// As [`feed`](Self::feed). With `tries_tail`, the caller has to check the slice: see [`semel_log::PartitionLog::find_in_tail`].
    pub fn find_for_follower(
        &mut self,
        leader_epoch: LeaderEpoch,
        next: Offset,
        max_bytes: u32,
        tries_tail: bool,
    ) -> Result<Fed<D>, FetchError> {
        self.replica.validate_fetch_epoch(Some(leader_epoch), ServedBy::Leader)?;
        self.enforce_invariants()?;
        let log_end_offset = self.replica.log_end_offset();
        self.align_keys().map_err(ReadError::from)?;
        let keys_removed_below = self.log.keys().map(|keys| keys.removed_below());
        if next == log_end_offset {
            return Ok(Fed {
                slice: None,
                offsets: self.leader_offsets(),
                log_end_offset,
                keys_removed_below,
            });
        }
        let recent =
            tries_tail.then(|| self.log.find_in_tail(next, max_bytes, log_end_offset, true)).flatten();
        let slice = recent.map_or_else(|| self.read_for_follower(next, max_bytes), Ok)?;
        self.enforce(check_after_read(&slice, next, log_end_offset))?;
        Ok(Fed {
            slice: (!slice.is_empty()).then_some(slice),
            offsets: self.leader_offsets(),
            log_end_offset,
            keys_removed_below,
        })
    }

    /// The offsets that followers are told.
    #[must_use]
    pub fn leader_offsets(&self) -> LeaderOffsets {
        let is_compacted = self.log.config().cleanup_policy.compact;
        LeaderOffsets {
            high_watermark: self.replica.high_watermark(),
            log_start_offset: self.replica.log_start_offset(),
            replicated_end: if is_compacted { self.replica.replicated_end() } else { Offset::ZERO },
        }
    }
}

#[cfg(test)]
mod tests {
    use semel_kafka_wire::ErrorCode;

    use super::*;
    use crate::testing::leader;

    #[test]
    fn a_follower_of_this_leadership_is_fed_beyond_the_high_watermark() {
        for (epoch, next, expected) in [
            (3, 1, Ok(Some(4))),
            (3, 4, Ok(None)),
            (3, 5, Err(ErrorCode::OffsetOutOfRange)),
            (2, 1, Err(ErrorCode::FencedLeaderEpoch)),
            (4, 1, Err(ErrorCode::UnknownLeaderEpoch)),
        ] {
            let fed = leader().feed(LeaderEpoch(epoch), Offset(next), 1 << 20).map_err(|error| error.code());
            assert_eq!(fed.map(|fed| fed.slice.map(|slice| slice.next_offset.0)), expected, "{epoch} {next}");
        }
    }
}
