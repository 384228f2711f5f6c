//! A leader's end of a replication stream: what a follower's position changes, and what the follower is sent next.

use semel_model::{BrokerEpoch, BrokerId, LeaderEpoch, Millis, Offset, Regression, Timestamp};

use crate::{Error, FollowerPosition, Replica, fetcher::KeysEnd};

/// How long a change of the leader's offsets alone may wait for a batch to go with.
pub const OFFSETS_LINGER: std::time::Duration = std::time::Duration::from_millis(5);

/// The offsets that a leader tells its followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderOffsets {
    /// Exclusive.
    pub high_watermark: Offset,
    /// Inclusive.
    pub log_start_offset: Offset,
    /// See [`Replica::replicated_end`]. Only compaction needs it: 0 for other topics.
    pub replicated_end: Offset,
}

/// What a leader has sent of one partition since the follower's log was found to agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    /// The follower's number for it. Positions with another are of a flow that is over.
    pub number: u64,
    /// The leadership under which it began.
    pub leader_epoch: LeaderEpoch,
    /// Where the next batch is read.
    pub next_offset: Offset,
    sent_offsets: Option<LeaderOffsets>,
    /// As the follower told it when the flow began.
    keys_end: KeysEnd,
    /// Whether the follower has yet to store the producers of deleted batches.
    lacks_producers: bool,
}

/// When a follower is sent a message about a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// There is nothing new.
    Never,
    /// Only the leader's offsets are new: after [`OFFSETS_LINGER`], unless a batch comes first.
    AfterLinger,
    /// At once.
    Now,
}

impl Flow {
    /// Begins at the follower's log end.
    #[must_use]
    pub const fn new(number: u64, position: &FollowerPosition) -> Self {
        Self {
            number,
            leader_epoch: position.leader_epoch,
            next_offset: position.log_end_offset,
            sent_offsets: None,
            keys_end: KeysEnd::Off,
            lacks_producers: false,
        }
    }

    /// The same flow to a follower that has these idempotency keys.
    #[must_use]
    pub const fn with_keys(self, keys_end: KeysEnd) -> Self {
        Self { keys_end, ..self }
    }

    /// The same flow to a follower that may have to store the [producers of deleted batches](Replica::producers_for) first.
    #[must_use]
    pub const fn lacking_producers(self, lacks_producers: bool) -> Self {
        Self { lacks_producers, ..self }
    }

    /// Whether the follower gets a snapshot of the leader's idempotency keys, which ends the flow, in place of the next batches.
    ///
    /// The leader's log may lack records below `removed_below`, which is `None` if it keeps no keys. It must be read together with the
    /// batches: a follower that lags may be overtaken by retention or compaction at any time.
    #[must_use]
    pub fn needs_keys(&self, removed_below: Option<Offset>, high_watermark: Offset) -> bool {
        match (self.keys_end, removed_below) {
            (KeysEnd::Off, _) | (_, None) => false,
            (KeysEnd::Missing, Some(_)) => true,
            (KeysEnd::At(_), Some(_)) if Regression::KeysNotCopied.is_planted() => false,
            (KeysEnd::At(end), Some(removed_below)) => {
                let end = end.max(self.next_offset);
                // From the log alone, a new replica would take keys for new whose windows are long over.
                end < removed_below || (end == Offset::ZERO && high_watermark > Offset::ZERO)
            }
        }
    }

    /// Whether the follower has yet to hear that keys are on, or its leader that they are off. It is sent nothing meanwhile: if it were
    /// elected, it would not know the keys of records that were acknowledged. `removed_below` is as for [`needs_keys`](Self::needs_keys).
    #[must_use]
    pub const fn ignores_keys(&self, removed_below: Option<Offset>) -> bool {
        matches!((self.keys_end, removed_below), (KeysEnd::Off, Some(_)))
    }

    /// What counts of the follower's position. One that lacks keys or producers counts as having nothing, so that it is not elected: it
    /// would store duplicates.
    #[must_use]
    pub fn counted(&self, position: FollowerPosition) -> FollowerPosition {
        if self.lacks_producers
            || self.keys_end == KeysEnd::Missing && !Regression::InSyncWithoutKeys.is_planted()
        {
            FollowerPosition { log_end_offset: Offset::ZERO, flushed_end: Offset::ZERO, ..position }
        } else {
            position
        }
    }

    /// When to send what a read at [`next_offset`](Self::next_offset) has found. `may_linger` is false once it has lingered.
    #[must_use]
    pub fn delivery(&self, has_batches: bool, offsets: LeaderOffsets, may_linger: bool) -> Delivery {
        match has_batches {
            false if self.sent_offsets == Some(offsets) => Delivery::Never,
            false if may_linger => Delivery::AfterLinger,
            _ => Delivery::Now,
        }
    }

    /// Notes a message with these offsets and the batches before `next_offset`.
    pub const fn sent(&mut self, next_offset: Offset, offsets: LeaderOffsets) {
        (self.next_offset, self.sent_offsets) = (next_offset, Some(offsets));
    }
}

/// What a follower's position has changed at its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerProgress {
    /// The new high watermark, if it moved.
    pub high_watermark: Option<Offset>,
    /// Whether the ISR should change now.
    pub wants_isr_change: bool,
}

impl Replica {
    /// Notes a follower's position. Arguments and errors: as [`follower_fetched`](Self::follower_fetched) and
    /// [`isr_change`](Self::isr_change).
    pub fn follower_is_at(
        &mut self,
        follower: BrokerId,
        position: FollowerPosition,
        now: Timestamp,
        lag_max: Millis,
        may_join: &dyn Fn(BrokerId, BrokerEpoch) -> bool,
    ) -> Result<FollowerProgress, Error> {
        let high_watermark = self.follower_fetched(follower, position, now)?;
        // This runs for each position, and one that is in sync and keeps up changes nothing.
        let is_in_sync = self.isr().is_some_and(|isr| isr.contains(&follower));
        let wants_isr_change = !is_in_sync && self.isr_change(now, lag_max, may_join).is_some();
        Ok(FollowerProgress { high_watermark, wants_isr_change })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Verifications,
        testing::{ID, image, replica},
    };

    const fn at(end: i64) -> FollowerPosition {
        FollowerPosition {
            broker_epoch: BrokerEpoch(5),
            leader_epoch: LeaderEpoch(3),
            log_end_offset: Offset(end),
            flushed_end: Offset(end),
        }
    }

    #[test]
    fn offsets_alone_linger_and_are_sent_once() {
        let offsets = |high_watermark| LeaderOffsets {
            high_watermark: Offset(high_watermark),
            log_start_offset: Offset(0),
            replicated_end: Offset(0),
        };
        let mut flow = Flow::new(1, &at(4));
        assert_eq!(flow.delivery(false, offsets(4), true), Delivery::AfterLinger);
        flow.sent(Offset(6), offsets(4));
        for (has_batches, high_watermark, may_linger, delivery) in [
            (true, 4, true, Delivery::Now),
            (false, 4, false, Delivery::Never),
            (false, 6, true, Delivery::AfterLinger),
            (false, 6, false, Delivery::Now),
        ] {
            assert_eq!(flow.delivery(has_batches, offsets(high_watermark), may_linger), delivery);
        }
    }

    #[test]
    fn keys_are_sent_to_a_follower_that_can_not_take_them_from_the_log() {
        let keys_at = |end| KeysEnd::At(Offset(end));
        for (keys_end, next, removed_below, high_watermark, needs_keys) in [
            (KeysEnd::Off, 4, Some(6), 9, false),
            (KeysEnd::Missing, 4, None, 9, false),
            (KeysEnd::Missing, 9, Some(0), 9, true),
            (keys_at(4), 4, Some(4), 9, false),
            (keys_at(4), 4, Some(5), 9, true),
            (keys_at(4), 6, Some(5), 9, false),
            (keys_at(8), 4, Some(8), 9, false),
            (keys_at(0), 0, Some(0), 0, false),
            (keys_at(0), 0, Some(0), 1, true),
        ] {
            let flow = Flow::new(1, &at(next)).with_keys(keys_end);
            let found = flow.needs_keys(removed_below.map(Offset), Offset(high_watermark));
            assert_eq!(found, needs_keys, "{keys_end:?} {next} {removed_below:?} {high_watermark}");
        }
    }

    #[test]
    fn a_follower_without_an_index_is_fed_only_by_a_leader_without_one() {
        for (keys_end, removed_below, ignores_keys) in [
            (KeysEnd::Off, Some(Offset(0)), true),
            (KeysEnd::Off, None, false),
            (KeysEnd::Missing, Some(Offset(0)), false),
            (KeysEnd::At(Offset(4)), Some(Offset(0)), false),
        ] {
            let flow = Flow::new(1, &at(4)).with_keys(keys_end);
            assert_eq!(flow.ignores_keys(removed_below), ignores_keys, "{keys_end:?} {removed_below:?}");
        }
    }

    #[test]
    fn a_follower_that_lacks_keys_or_producers_counts_as_empty() {
        assert_eq!(Flow::new(1, &at(4)).lacking_producers(true).counted(at(4)), at(0));
        let counted = |keys_end| Flow::new(1, &at(4)).with_keys(keys_end).counted(at(4));
        assert_eq!(
            [KeysEnd::Off, KeysEnd::At(Offset(4)), KeysEnd::Missing].map(counted),
            [at(4), at(4), at(0)]
        );
    }

    #[test]
    fn only_an_eligible_follower_that_has_caught_up_calls_for_an_isr_change() {
        for (isr, end, is_eligible, high_watermark, wants_isr_change) in [
            (&[1, 2][..], 8, true, Some(Offset(8)), false),
            (&[1], 8, true, None, false),
            (&[1], 10, false, None, false),
            (&[1], 10, true, None, true),
        ] {
            let mut replica = replica(1);
            replica.take_role(
                image(Some(1), isr, 3).partition(ID).unwrap(),
                &mut Verifications::<()>::default(),
                Timestamp(0),
            );
            let progress =
                replica.follower_is_at(BrokerId(2), at(end), Timestamp(1), Millis(100), &|_, _| is_eligible);
            assert_eq!(progress, Ok(FollowerProgress { high_watermark, wants_isr_change }));
        }
    }
}
