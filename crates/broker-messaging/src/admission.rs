//! The memory of requests: a message is read when there is room for its bytes, and decoded when there is room for its records.
//!
//! None of it is shared with LogService, whose calls these requests wait for.

use std::sync::Arc;

use bytes::Bytes;
use semel_broker_grpc::{Tickets, admit};
use semel_broker_ops::RequestContext;
use semel_proto::v1::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Status, body::Body, codegen::http};

use crate::{
    codec::{Measured, malformed, measure},
    shares::{Permit, Share, Shares},
};

/// A user's share is one of so many parts.
const PARTS: usize = 4;
/// The longest message of a stream that does not queue behind large ones.
const SMALL_BYTES_MAX: usize = 4 << 10;
/// The room of such messages.
const SMALL_ROOM_BYTES: usize = 32 << 20;
/// The room for what [`measure`] counts.
const DECODED_ROOM_BYTES: usize = 128 << 20;

/// A broker's room for requests, with a permit for each byte.
pub(crate) struct Admission {
    pub(crate) message_bytes_max: usize,
    large: Shares,
    small: Shares,
    decoded: Shares,
}

/// The messages of one call that were let in.
#[derive(Clone)]
pub(crate) struct Admitted {
    /// Of the user and of the broker.
    tickets: [Tickets; 2],
    decoded: Share,
}

/// The room that one request takes.
pub(crate) struct Memory {
    _bytes: [Option<OwnedSemaphorePermit>; 2],
    _decoded: Option<Permit>,
}

impl Admission {
    pub(crate) fn new(message_bytes_max: usize, request_bytes_max: usize) -> Self {
        let all = request_bytes_max.max(message_bytes_max).min(Semaphore::MAX_PERMITS);
        Self {
            message_bytes_max,
            large: Shares::new(all, (all / PARTS).max(message_bytes_max).min(all)),
            small: Shares::new(SMALL_ROOM_BYTES, SMALL_ROOM_BYTES / PARTS),
            decoded: Shares::new(DECODED_ROOM_BYTES, DECODED_ROOM_BYTES / PARTS),
        }
    }

    /// Makes each message of a call wait for room in its user's share, and then in the broker's.
    pub(crate) fn admit(
        &self,
        request: http::Request<Body>,
        context: &RequestContext,
        is_stream: bool,
    ) -> (http::Request<Body>, Admitted) {
        let large = self.large.of(context);
        let small = if is_stream { self.small.of(context) } else { large.clone() };
        let layer = |request, rooms: [Arc<Semaphore>; 2]| {
            let room = move |length| rooms[usize::from(length > SMALL_BYTES_MAX)].clone();
            let mut request = admit(request, room, self.message_bytes_max);
            (request.extensions_mut().remove::<Tickets>().unwrap_or_default(), request)
        };
        let (of_user, request) = layer(request, [small.of_user, large.of_user]);
        let (of_broker, request) = layer(request, [small.of_broker, large.of_broker]);
        (request, Admitted { tickets: [of_user, of_broker], decoded: self.decoded.of(context) })
    }
}

impl Admitted {
    /// Decodes the call's next message.
    pub(crate) async fn decode<M: Measured>(&self, message: Bytes) -> Result<(M, Memory), Status> {
        let _bytes = self.tickets.each_ref().map(Tickets::take);
        let _decoded = match measure::<M>(&message).map_err(Error::into_status)? {
            0 => None,
            bytes => Some(self.decoded.acquire(bytes).await),
        };
        let request = M::decode(message).map_err(|error| malformed(error).into_status())?;
        Ok((request, Memory { _bytes, _decoded }))
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use tonic::codegen::Body as _;

    use super::*;
    use crate::shares::tests::caller;

    #[test]
    fn a_user_without_room_holds_up_neither_others_nor_its_acknowledgements() {
        let admission = Admission::new(5000, 20_000);
        // The call, and whether its message of so many bytes is let in.
        let call = |user, length: u16, is_stream| {
            let prefix = [&[0, 0, 0][..], &length.to_be_bytes()].concat();
            let request = http::Request::new(Body::new(String::from_utf8(prefix).unwrap()));
            let (request, admitted) = admission.admit(request, &caller(user, ""), is_stream);
            let mut body = Box::pin(request.into_body());
            let is_in = body.as_mut().poll_frame(&mut Context::from_waker(Waker::noop())).is_ready();
            ((body, admitted), is_in)
        };
        let slow: Vec<_> = (0..8).map(|_| call("slow", 0x1300, false)).collect();
        assert_eq!(slow.iter().filter(|(_, is_in)| *is_in).count(), 1);
        assert!(call("other", 0x1300, false).1);
        assert!(call("slow", 100, true).1);
        assert!(!call("slow", 0x1300, true).1);
    }
}
