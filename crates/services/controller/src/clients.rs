//! Users' shares of the loop. Their requests wait before the inbox, so that a node's finds only few of them ahead of it.

use semel_node::transport::grpc::forwarded;
use semel_runtime::budget::{Budget, Permit, Principal};
use tonic::metadata::MetadataMap;

/// A user's requests that the loop has yet to answer, from all brokers together.
const REQUESTS_MAX: usize = 64;

#[derive(Clone)]
pub(crate) struct ClientShares(Budget);

impl ClientShares {
    pub(crate) fn new() -> Self {
        Self(Budget::new("controller_queue", REQUESTS_MAX))
    }

    /// Waits for the share of the user that a call is forwarded for. A node's own call needs none.
    pub(crate) async fn admit(&self, headers: &MetadataMap) -> Option<Permit> {
        let user =
            forwarded::decode(headers).map(|context| context.principal).filter(|user| !user.is_empty())?;
        Some(self.0.of(Principal::User(user.into())).acquire(1).await)
    }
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

    use super::*;
    use crate::{ControllerRpc, inbox::Inbox};

    fn request(user: &str) -> tonic::Request<CreateTopicsRequest> {
        let context = RequestContext { principal: user.into(), client_id: "id".into(), ..Default::default() };
        forwarded::request(CreateTopicsRequest::default(), &context)
    }

    #[test]
    fn a_user_leaves_room_in_the_inbox_even_by_calls_that_it_abandons() {
        let rpc = ControllerRpc {
            clock: Arc::new(semel_env::RealClock::new()),
            inbox: Inbox::new(2 * REQUESTS_MAX),
            clients: ClientShares::new(),
            own_id: semel_model::ControllerId(1),
            cluster_id: Arc::default(),
            stopped: tokio::sync::watch::channel(None).1,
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
