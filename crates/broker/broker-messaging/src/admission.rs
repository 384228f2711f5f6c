//! The memory of requests: a message is read when there is room for its bytes, and decoded when there is room for its records.
//!
//! None of it is shared with LogService, whose calls these requests wait for.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use semel_broker_ops::{QuotaKind, Quotas, RequestContext};
use semel_node::transport::grpc::{Grants, admit_messages};
use semel_proto::v1::Error;
use semel_runtime::budget::{Budget, Lanes, Permit, Share, memory};
use tonic::{Status, body::Body, codegen::http};

use crate::{
    codec::{Measured, malformed, measure},
    shares::principal,
};

/// The longest message of a stream that does not queue behind large ones.
const SMALL_BYTES_MAX: usize = 4 << 10;
/// The room of such messages.
const SMALL_ROOM_BYTES: usize = 32 << 20;
/// The room for what [`measure`] counts.
const DECODED_ROOM_BYTES: usize = 128 << 20;

/// A broker's room for requests, with a permit for each byte.
pub(crate) struct Admission {
    pub(crate) message_bytes_max: usize,
    requests: Lanes,
    acknowledgements: Budget,
    decoded: Budget,
}

/// The messages of one call that were let in.
#[derive(Clone)]
pub(crate) struct Admitted {
    grants: Arc<Grants<Permit>>,
    decoded: Share,
    /// Whose request time decoding is. Leaders would charge nothing for a request that never reaches them.
    payer: Option<Arc<(Arc<Quotas>, RequestContext)>>,
}

/// The room that one request takes.
pub(crate) struct Memory {
    _bytes: Option<Permit>,
    _decoded: Option<Permit>,
}

impl Admission {
    pub(crate) fn new(message_bytes_max: usize, request_bytes_max: usize) -> Self {
        Self {
            message_bytes_max,
            requests: Lanes::of_memory(
                memory::PUBLISH,
                "publish_small_bytes",
                request_bytes_max.max(message_bytes_max),
            ),
            acknowledgements: Budget::of_memory(memory::ACKNOWLEDGEMENTS, SMALL_ROOM_BYTES),
            decoded: Budget::of_memory(memory::PUBLISH_DECODED, DECODED_ROOM_BYTES),
        }
    }

    /// Makes each message of a call wait for room in its user's share.
    pub(crate) fn admit(
        &self,
        mut request: http::Request<Body>,
        context: &RequestContext,
        quotas: Option<Arc<Quotas>>,
        is_stream: bool,
    ) -> (http::Request<Body>, Admitted) {
        let [small, decoded] =
            [&self.acknowledgements, &self.decoded].map(|budget| budget.of(principal(context)));
        let requests = self.requests.clone();
        let payer = quotas.map(|quotas| Arc::new((quotas, context.clone())));
        let throttled = payer.clone();
        let grants = admit_messages(&mut request, self.message_bytes_max, move |length| {
            if is_stream && length <= SMALL_BYTES_MAX {
                return small.acquire(length).boxed();
            }
            let (payer, requests, principal) =
                (throttled.clone(), requests.clone(), small.principal().clone());
            async move {
                if let Some((quotas, context)) = payer.as_deref() {
                    quotas.throttle(context, QuotaKind::RequestTime).await;
                }
                requests.acquire(principal, length).await
            }
            .boxed()
        });
        (request, Admitted { grants, decoded, payer })
    }
}

impl Admitted {
    /// Decodes the call's next message.
    pub(crate) async fn decode<M: Measured>(&self, message: Bytes) -> Result<(M, Memory), Status> {
        let _bytes = self.grants.take();
        let _decoded = match self.timed(|| measure::<M>(&message)).map_err(Error::into_status)? {
            0 => None,
            bytes => Some(self.decoded.acquire(bytes as usize).await),
        };
        let request = self.timed(|| M::decode(message)).map_err(|error| malformed(error).into_status())?;
        Ok((request, Memory { _bytes, _decoded }))
    }

    fn timed<T>(&self, work: impl FnOnce() -> T) -> T {
        let _timed = self.payer.as_deref().map(|(quotas, context)| quotas.time(context));
        work()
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
        let admission = Admission::new(20_000, 80_000);
        // The call, and whether its message of so many bytes is let in.
        let call = |user, length: u16, is_stream| {
            let prefix = [&[0, 0, 0][..], &length.to_be_bytes()].concat();
            let request = http::Request::new(Body::new(String::from_utf8(prefix).unwrap()));
            let (request, admitted) = admission.admit(request, &caller(user, ""), None, is_stream);
            let mut body = Box::pin(request.into_body());
            let is_in = body.as_mut().poll_frame(&mut Context::from_waker(Waker::noop())).is_ready();
            ((body, admitted), is_in)
        };
        let slow: Vec<_> = (0..8).map(|_| call("slow", 0x4100, false)).collect();
        assert_eq!(slow.iter().filter(|(_, is_in)| *is_in).count(), 4);
        assert!(call("other", 0x4100, false).1);
        assert!(call("slow", 100, true).1 && call("slow", 0x4000, false).1);
        assert!(!call("slow", 0x4100, false).1 && !call("slow", 0x4100, true).1);
    }
}
