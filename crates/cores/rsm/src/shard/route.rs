//! How a broker brings a request to the coordinator that holds its shard: what to do next, decided without sockets or clocks.

use std::{sync::Arc, time::Duration};

use semel_kafka_wire::{ApiKey, ErrorCode};
use semel_metadata::{ClusterImage, Coordinator, CoordinatorKind, Shard, probes::Peer};
use semel_model::{Backoff, CoordinatorEpoch};

/// How long a shard may be without an owner that serves it before the client is told, counted from the first sign.
/// Longer than a planned move takes, and short enough for a client to notice nothing but a pause.
pub const PATIENCE: Duration = Duration::from_secs(1);
/// Before an owner that refused is asked again, unless the metadata changes: a quarter of the time that nobody has served
/// the shard, so that a client waits hardly longer than that takes.
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(5), max: Duration::from_millis(100) };

/// What is special about carrying an API's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Who answers it.
    pub kind: CoordinatorKind,
    /// It waits for other members of the group, for up to the rebalance timeout.
    pub parks: bool,
    /// Whether it may be sent again when nobody knows if the first one took effect.
    pub repeatable: bool,
    /// Clients send several without waiting for answers, and rely on their order.
    pub pipelined: bool,
}

impl Rules {
    /// The table. A request is repeatable if a second one changes nothing and is answered as the first would have been:
    /// Kafka's own clients repeat these after each lost connection. `None`: coordinators don't answer this API.
    pub fn of(key: ApiKey, version: i16) -> Option<Self> {
        use CoordinatorKind::{Group, Transaction};
        let (kind, parks, repeatable) = match key {
            // A second one without an id would leave a member behind for which a rebalance waits; from version 4 on the
            // first one only gets an id (KIP-394).
            ApiKey::JoinGroup => (Group, true, version >= 4),
            ApiKey::SyncGroup => (Group, true, true),
            // The second one would find no member, no group; or no news: a new assignment is told once, and again only to a
            // member that knows of a failure and asks in full.
            ApiKey::LeaveGroup
            | ApiKey::DeleteGroups
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::StreamsGroupHeartbeat
            | ApiKey::ShareGroupHeartbeat => (Group, false, false),
            ApiKey::Heartbeat
            | ApiKey::OffsetCommit
            | ApiKey::OffsetFetch
            | ApiKey::OffsetDelete
            | ApiKey::TxnOffsetCommit
            | ApiKey::DescribeGroups
            | ApiKey::ListGroups
            | ApiKey::ConsumerGroupDescribe
            | ApiKey::StreamsGroupDescribe
            | ApiKey::ShareGroupDescribe
            | ApiKey::ReadShareGroupState
            | ApiKey::WriteShareGroupState
            | ApiKey::DescribeShareGroupOffsets
            | ApiKey::AlterShareGroupOffsets
            | ApiKey::DeleteShareGroupOffsets => (Group, false, true),
            // A copy that was held up on its way could touch the producer's next transaction. The coordinator's guard
            // against that rests on getting each request once; whether to ask again is the client's to say.
            ApiKey::EndTxn | ApiKey::InitProducerId | ApiKey::AddOffsetsToTxn => (Transaction, false, false),
            // From version 4 on these are brokers' own: to verify changes nothing, and what is added is in an epoch that no
            // later transaction has.
            ApiKey::AddPartitionsToTxn => (Transaction, false, version >= 4),
            ApiKey::ListTransactions | ApiKey::DescribeTransactions => (Transaction, false, true),
            _ => return None,
        };
        Some(Self { kind, parks, repeatable, pipelined: key == ApiKey::OffsetCommit })
    }
}

/// Who holds the shard by the newest metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// Of the lease by which it holds the shard.
    pub lease_epoch: CoordinatorEpoch,
    /// Where it is reached, `host:port`.
    pub address: Arc<str>,
}

impl Owner {
    /// `None`: nobody holds the shard just now.
    #[must_use]
    pub fn of(image: &ClusterImage, shard: Shard) -> Option<Self> {
        let lease = image.lease(shard)?;
        let coordinator = image.coordinator(lease.owner?)?;
        Some(Self { lease_epoch: lease.lease_epoch, address: coordinator.grpc_address.clone() })
    }

    /// Whether the shard was taken from this owner because it is gone or isolated, so that its responses are not worth waiting for. An
    /// owner that hands a shard over answers every request that it has.
    #[must_use]
    pub fn is_replaced(&self, image: &ClusterImage, shard: Shard) -> bool {
        let is_connected = |one: &Coordinator| {
            one.grpc_address == self.address && !image.is_peer_isolated(Peer::Coordinator(one.id))
        };
        Self::of(image, shard).as_ref() != Some(self) && !image.coordinators(shard.kind).any(is_connected)
    }
}

/// How an attempt ended, if not with an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// It says that it does not hold the shard.
    NotCoordinator,
    /// It still reads the shard's log.
    Loading,
    /// It was never reached.
    NotSent,
    /// The connection broke, or it took too long: the request may have taken effect.
    Unknown,
}

impl Ended {
    /// How an attempt ended that a coordinator refused with `code`. `None`: it is not made again, and its outcome is unknown.
    #[must_use]
    pub const fn of(code: ErrorCode) -> Option<Self> {
        match code {
            ErrorCode::NotCoordinator => Some(Self::NotCoordinator),
            ErrorCode::CoordinatorLoadInProgress => Some(Self::Loading),
            // The shard was lost, or its log refused, with the change under way.
            ErrorCode::CoordinatorNotAvailable => Some(Self::Unknown),
            _ => None,
        }
    }
}

/// The error that a client gets for a coordinator's `code`. One that can't do its work is not available: clients know no other error.
#[must_use]
pub const fn client_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress | ErrorCode::InvalidRequest => code,
        _ => ErrorCode::CoordinatorNotAvailable,
    }
}

/// What to do now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Send the request to this owner.
    Ask(Owner),
    /// Wait for a change of the metadata, for this long at the most.
    Wait(Duration),
    /// Give up with this code: one that clients retry on.
    Fail(ErrorCode),
}

/// One request's way. Times are counted from its beginning.
#[derive(Debug)]
pub struct Route {
    rules: Rules,
    /// Since when nobody has served the shard, as far as this request knows.
    trouble_since: Option<Duration>,
    /// The lease whose owner refused last, and until when it is left alone.
    refused: Option<(CoordinatorEpoch, Duration)>,
    /// What the client is told if it doesn't get better.
    why: ErrorCode,
}

impl Route {
    /// At its beginning.
    #[must_use]
    pub fn new(rules: Rules) -> Self {
        Self { rules, trouble_since: None, refused: None, why: ErrorCode::CoordinatorNotAvailable }
    }

    /// What the client is told if the request is given up now.
    #[must_use]
    pub fn why(&self) -> ErrorCode {
        self.why
    }

    /// What to do, if `owner` holds the shard by the newest metadata.
    pub fn next(&mut self, now: Duration, owner: Option<Owner>) -> Next {
        let patience_ends = self.trouble_since.map(|since| since + PATIENCE);
        if patience_ends.is_some_and(|end| end <= now) {
            return Next::Fail(self.why);
        }
        let Some(owner) = owner else {
            self.why = ErrorCode::CoordinatorNotAvailable;
            let since = *self.trouble_since.get_or_insert(now);
            return Next::Wait(since + PATIENCE - now);
        };
        match self.refused {
            Some((lease, until)) if lease == owner.lease_epoch && now < until => {
                Next::Wait(patience_ends.map_or(until, |end| end.min(until)) - now)
            }
            _ => Next::Ask(owner),
        }
    }

    /// An attempt that began at `asked` ended without an answer.
    ///
    /// Errors: what the client is told at once, because the request must not be sent again.
    pub fn failed(
        &mut self,
        owner: &Owner,
        asked: Duration,
        now: Duration,
        ended: Ended,
    ) -> Result<(), ErrorCode> {
        self.why = match ended {
            Ended::NotCoordinator => ErrorCode::NotCoordinator,
            Ended::Loading => ErrorCode::CoordinatorLoadInProgress,
            Ended::NotSent => ErrorCode::CoordinatorNotAvailable,
            Ended::Unknown if self.rules.repeatable => ErrorCode::CoordinatorNotAvailable,
            Ended::Unknown => return Err(ErrorCode::CoordinatorNotAvailable),
        };
        if self.rules.parks && now.saturating_sub(asked) >= PATIENCE {
            // It had been taken in, and waited there for others: the trouble begins now.
            self.trouble_since = Some(now);
        }
        let trouble = now.saturating_sub(*self.trouble_since.get_or_insert(asked));
        self.refused = Some((owner.lease_epoch, now + BACKOFF.proportional(trouble)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(key: ApiKey, version: i16) -> Route {
        Route::new(Rules::of(key, version).unwrap())
    }

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn owner(lease: i32) -> Owner {
        Owner { lease_epoch: CoordinatorEpoch(lease), address: format!("c{lease}:1").into() }
    }

    #[test]
    fn only_a_shard_that_is_elsewhere_or_not_ready_is_asked_again() {
        use crate::shard::Unavailable as U;
        for (why, ended, told) in [
            (U::NotCoordinator, Some(Ended::NotCoordinator), ErrorCode::NotCoordinator),
            (U::Busy, Some(Ended::Loading), ErrorCode::CoordinatorLoadInProgress),
            (U::Rejected, Some(Ended::Unknown), ErrorCode::CoordinatorNotAvailable),
            (U::TooLarge, None, ErrorCode::CoordinatorNotAvailable),
        ] {
            assert_eq!((Ended::of(why.code()), client_error(why.code())), (ended, told), "{why:?}");
        }
    }

    #[test]
    fn a_planned_move_is_waited_for_and_the_new_owner_asked_at_once() {
        let mut route = route(ApiKey::Heartbeat, 4);
        assert_eq!(route.next(ms(0), Some(owner(1))), Next::Ask(owner(1)));
        assert_eq!(route.failed(&owner(1), ms(0), ms(1), Ended::NotCoordinator), Ok(()));
        assert_eq!(route.next(ms(1), Some(owner(1))), Next::Wait(ms(5)));
        // Released, and not leased again yet.
        assert_eq!(route.next(ms(3), None), Next::Wait(ms(997)));
        assert_eq!(route.next(ms(4), Some(owner(2))), Next::Ask(owner(2)));
        assert_eq!(route.failed(&owner(2), ms(4), ms(5), Ended::Loading), Ok(()));
        assert_eq!(route.next(ms(5), Some(owner(2))), Next::Wait(ms(5)));
        assert_eq!(route.next(ms(10), Some(owner(2))), Next::Ask(owner(2)));
        assert_eq!(route.failed(&owner(2), ms(10), ms(80), Ended::Loading), Ok(()));
        assert_eq!(route.next(ms(80), Some(owner(2))), Next::Wait(ms(20)));
    }

    #[test]
    fn patience_ends_with_what_was_wrong_last() {
        for (ended, code) in [
            (Ended::NotCoordinator, ErrorCode::NotCoordinator),
            (Ended::Loading, ErrorCode::CoordinatorLoadInProgress),
            (Ended::NotSent, ErrorCode::CoordinatorNotAvailable),
            (Ended::Unknown, ErrorCode::CoordinatorNotAvailable),
        ] {
            let mut route = route(ApiKey::Heartbeat, 4);
            assert_eq!(route.failed(&owner(1), ms(0), ms(10), ended), Ok(()));
            assert_eq!(route.next(ms(999), Some(owner(1))), Next::Ask(owner(1)));
            assert_eq!(route.next(ms(1000), Some(owner(1))), Next::Fail(code));
        }
        // An owner that hangs is not asked again and again.
        let mut hanging = route(ApiKey::OffsetCommit, 8);
        assert_eq!(hanging.failed(&owner(1), ms(0), ms(15_000), Ended::Unknown), Ok(()));
        assert_eq!(hanging.next(ms(15_000), Some(owner(1))), Next::Fail(ErrorCode::CoordinatorNotAvailable));
        let mut route = route(ApiKey::Heartbeat, 4);
        assert_eq!(route.next(ms(5), None), Next::Wait(PATIENCE));
        assert_eq!(route.next(ms(1005), None), Next::Fail(ErrorCode::CoordinatorNotAvailable));
    }

    #[test]
    fn a_join_that_had_waited_for_minutes_still_finds_the_next_owner() {
        let mut route = route(ApiKey::JoinGroup, 9);
        assert_eq!(route.failed(&owner(1), ms(0), ms(1), Ended::Loading), Ok(()));
        assert_eq!(route.failed(&owner(1), ms(10), ms(90_000), Ended::NotCoordinator), Ok(()));
        assert_eq!(route.next(ms(90_000), Some(owner(2))), Next::Ask(owner(2)));
    }

    #[test]
    fn what_must_not_be_doubled_is_sent_again_only_if_it_was_not_taken() {
        let mut route = route(ApiKey::EndTxn, 5);
        assert_eq!(route.failed(&owner(1), ms(0), ms(1), Ended::NotSent), Ok(()));
        assert_eq!(route.failed(&owner(1), ms(6), ms(7), Ended::NotCoordinator), Ok(()));
        assert_eq!(
            route.failed(&owner(1), ms(20), ms(21), Ended::Unknown),
            Err(ErrorCode::CoordinatorNotAvailable)
        );
        let repeatable = |key, version| Rules::of(key, version).map(|rules| rules.repeatable);
        assert_eq!(repeatable(ApiKey::EndTxn, 5), Some(false));
        assert_eq!(repeatable(ApiKey::AddPartitionsToTxn, 3), Some(false));
        assert_eq!(repeatable(ApiKey::ConsumerGroupHeartbeat, 1), Some(false));
        assert_eq!(repeatable(ApiKey::AddPartitionsToTxn, 5), Some(true));
        assert_eq!(repeatable(ApiKey::JoinGroup, 3), Some(false));
        assert_eq!(repeatable(ApiKey::Produce, 12), None);
    }
}
