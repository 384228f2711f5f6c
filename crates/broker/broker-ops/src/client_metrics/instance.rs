//! The pace of one client's requests for subscriptions and pushes (KIP-714). No I/O and no clock.

use std::time::Duration;

use semel_kafka_wire::ErrorCode;
use tokio::time::Instant;

/// A client, for as long as its connection and its subscription stay the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Session {
    pub(super) connection: Option<u64>,
    pub(super) subscription_id: i32,
    pub(super) interval: Duration,
}

/// The broker's memory of one client.
#[derive(Debug)]
pub(super) struct Instance {
    session: Session,
    /// Of its last request that was served.
    served: Option<Instant>,
    /// The first push of a subscription comes after a random part of the interval.
    may_push_early: bool,
    /// It was told to ask for its subscription again.
    may_subscribe_early: bool,
    is_terminated: bool,
}

impl Instance {
    pub(super) const fn new(session: Session) -> Self {
        Self {
            session,
            served: None,
            may_push_early: false,
            may_subscribe_early: false,
            is_terminated: false,
        }
    }

    /// Begins anew if the session is another.
    pub(super) fn resume(&mut self, session: Session) -> &mut Self {
        if self.session != session {
            *self = Self::new(session);
        }
        self
    }

    /// Errors: THROTTLING_QUOTA_EXCEEDED before the interval is over.
    pub(super) fn subscribe(&mut self, now: Instant) -> Result<(), ErrorCode> {
        if !self.may_subscribe_early && self.is_early(now) {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        (self.served, self.may_push_early, self.may_subscribe_early) = (Some(now), true, false);
        Ok(())
    }

    /// Errors, in Kafka's order: INVALID_REQUEST after the last push, THROTTLING_QUOTA_EXCEEDED, UNKNOWN_SUBSCRIPTION_ID,
    /// UNSUPPORTED_COMPRESSION_TYPE.
    pub(super) fn push(&mut self, push: &super::Push, now: Instant) -> Result<(), ErrorCode> {
        if self.is_terminated {
            return Err(ErrorCode::InvalidRequest);
        }
        self.is_terminated = push.is_last;
        if !push.is_last && !self.may_push_early && self.is_early(now) {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        let is_stale = push.subscription_id != self.session.subscription_id;
        (self.served, self.may_push_early) = (Some(now), false);
        self.may_subscribe_early = is_stale || push.codec.is_none();
        match push.codec {
            _ if is_stale => Err(ErrorCode::UnknownSubscriptionId),
            None => Err(ErrorCode::UnsupportedCompressionType),
            Some(_) => Ok(()),
        }
    }

    fn is_early(&self, now: Instant) -> bool {
        self.served.is_some_and(|served| now.duration_since(served) < self.session.interval)
    }
}

#[cfg(test)]
mod tests {
    use semel_record::Codec;

    use super::{super::Push, *};

    #[test]
    fn a_client_keeps_its_interval_except_where_it_was_told_to_go_on() {
        use ErrorCode::{InvalidRequest, ThrottlingQuotaExceeded as Early, UnknownSubscriptionId};
        let session = Session { connection: Some(1), subscription_id: 7, interval: Duration::from_secs(10) };
        let (mut instance, start) = (Instance::new(session), Instant::now());
        for (second, request, expected) in [
            (0, "subscribe", Ok(())),
            (1, "subscribe", Err(Early)),
            (5, "push", Ok(())),
            (14, "push", Err(Early)),
            (15, "push", Ok(())),
            (25, "stale push", Err(UnknownSubscriptionId)),
            (25, "subscribe", Ok(())),
            (25, "subscribe", Err(Early)),
            (26, "push", Ok(())),
            (27, "last push", Ok(())),
            (99, "push", Err(InvalidRequest)),
        ] {
            let now = start + Duration::from_secs(second);
            let push = Push {
                instance_id: [1; 16],
                subscription_id: if request == "stale push" { 6 } else { 7 },
                is_last: request == "last push",
                codec: Some(Codec::None),
                metrics: bytes::Bytes::new(),
            };
            let instance = instance.resume(session);
            let outcome =
                if request == "subscribe" { instance.subscribe(now) } else { instance.push(&push, now) };
            assert_eq!(outcome, expected, "{request} at {second}");
        }
        assert_eq!(instance.resume(Session { connection: Some(2), ..session }).subscribe(start), Ok(()));
    }
}
