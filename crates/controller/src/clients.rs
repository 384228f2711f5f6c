//! Users' shares of the loop. Their requests wait before the inbox, so that a node's finds only few of them ahead of it.

use semel_service::budget::{Budget, Permit, Principal};
use tonic::metadata::MetadataMap;

/// A user's requests that the loop has yet to answer, from all brokers together.
const REQUESTS_MAX: usize = 64;
/// As [`semel_service::grpc::forwarded`] sets it.
const CONTEXT_HEADER: &str = "semel-request-context-bin";

#[derive(Clone)]
pub(crate) struct ClientShares(Budget);

impl ClientShares {
    pub(crate) fn new() -> Self {
        Self(Budget::new("controller_queue", REQUESTS_MAX))
    }

    /// Waits for the share of the user that a call is forwarded for. A node's own call needs none.
    pub(crate) async fn admit(&self, headers: &MetadataMap) -> Option<Permit> {
        Some(self.0.of(user(headers)?).acquire(1).await)
    }
}

/// The context's first field, which has at most 1 KiB and is left out for a node.
fn user(headers: &MetadataMap) -> Option<Principal> {
    const TAG: u8 = 1 << 3 | 2;
    let context = headers.get_bin(CONTEXT_HEADER)?.to_bytes().ok()?;
    let name = match &*context {
        [TAG, len @ ..0x80, rest @ ..] => rest.get(..usize::from(*len)),
        [TAG, low, high, rest @ ..] => rest.get(..usize::from(low & 0x7f) | usize::from(*high) << 7),
        _ => None,
    };
    Some(Principal::User(String::from_utf8_lossy(name?).into()))
}

#[cfg(test)]
mod tests {
    use std::{
        sync::Arc,
        task::{Context, Waker},
        time::Duration,
    };

    use semel_proto::internal::v1::{
        CreateTopicsRequest, RequestContext, controller_service_server::ControllerService as _,
    };
    use semel_service::grpc::forwarded;

    use super::*;
    use crate::{ControllerRpc, inbox::Inbox};

    fn request(user: &str) -> tonic::Request<CreateTopicsRequest> {
        let context = RequestContext { principal: user.into(), client_id: "id".into(), ..Default::default() };
        forwarded::request(CreateTopicsRequest::default(), &context)
    }

    #[test]
    fn the_user_is_read_as_brokers_write_it() {
        for name in [0, 1, 127, 128, 1024].map(|len| "u".repeat(len)) {
            let read = user(request(&name).metadata());
            assert_eq!(read, (!name.is_empty()).then(|| Principal::User(name.into())));
        }
    }

    #[test]
    fn a_user_leaves_room_in_the_inbox_even_by_calls_that_it_abandons() {
        let rpc = ControllerRpc {
            clock: Arc::new(semel_env::RealClock::new()),
            inbox: Inbox::new(2 * REQUESTS_MAX),
            clients: ClientShares::new(),
            own_id: semel_model::ControllerId(1),
            cluster_id: Arc::default(),
        };
        let queued = |user, count| {
            for _ in 0..count {
                let mut call = rpc.create_topics(request(user));
                assert!(call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            }
            rpc.inbox.take(Duration::ZERO, usize::MAX)
        };
        let unanswered = queued("busy", 1000);
        assert_eq!(unanswered.len(), REQUESTS_MAX);
        assert_eq!([queued("busy", 1).len(), queued("quiet", 5).len(), queued("", 100).len()], [0, 5, 100]);
        drop(unanswered);
        assert_eq!(queued("busy", 1).len(), 1);
    }
}
