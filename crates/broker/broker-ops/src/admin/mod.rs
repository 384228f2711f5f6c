//! Administrative changes: forwarded to the active controller, and awaited here.

mod acls;
pub(crate) mod cluster;
pub(crate) mod configs;
mod dead_letters;
mod loggers;
mod mirrors;
pub(crate) mod queues;
pub(crate) mod replicas;
pub(crate) mod topics;
mod trash;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use semel_broker_replicas::{Failure, membership::Membership};
use semel_kafka_wire::ErrorCode;
use semel_model::MetadataIndex;
use semel_node::{
    controller_client::{Client, Repeat},
    transport::grpc::forwarded,
};
use semel_runtime::budget::Budget;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::{AutoReassign, access::Access, context::RequestContext, quotas::Quotas};

/// After a change is committed, how long to wait for it to be in force on this broker too.
const APPLY_WAIT: Duration = Duration::from_secs(5);
/// Requests at the controller, whose one queue also takes the nodes' heartbeats.
const FORWARDED_MAX: usize = 32;

/// Changes topics, settings and the cluster.
pub struct Admin {
    /// Automatic repair and balancing.
    pub auto_reassign: Arc<AutoReassign>,
    membership: Arc<Membership>,
    access: Arc<Access>,
    quotas: Arc<Quotas>,
    forwarded: Budget,
    before_deleting_copies: OnceLock<mirrors::BeforeDeletion>,
}

impl Admin {
    pub(crate) fn new(
        membership: Arc<Membership>,
        access: Arc<Access>,
        quotas: Arc<Quotas>,
        auto_reassign: AutoReassign,
    ) -> Self {
        Self {
            auto_reassign: Arc::new(auto_reassign),
            membership,
            access,
            quotas,
            forwarded: Budget::new("controller_requests", FORWARDED_MAX),
            before_deleting_copies: OnceLock::new(),
        }
    }

    /// Calls the active controller in the client's name.
    async fn forward<R: Clone, T, F>(
        &self,
        context: &RequestContext,
        within: Duration,
        repeat: Repeat,
        request: &R,
        call: impl Fn(Client, Request<R>) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let started = Instant::now();
        let _permit =
            tokio::time::timeout(within, self.forwarded.of(context).acquire(1)).await.map_err(|_| {
                Failure::new(ErrorCode::RequestTimedOut, "too many requests are waiting for the controller")
            })?;
        let within = within.saturating_sub(started.elapsed());
        let context = context.forwarded();
        let call = |client| call(client, forwarded::request(request.clone(), &context));
        Ok(self.membership.controller.call(within, repeat, call).await?)
    }

    /// Waits until a change is in force here, so that its client sees it at the next request.
    async fn applied(&self, index: u64) {
        self.membership.metadata.wait_for(MetadataIndex(index), APPLY_WAIT).await;
    }
}

/// A client's time limit, within bounds: Kafka's admin clients send 30 s or their own.
#[must_use]
pub fn within(timeout_ms: i32) -> Duration {
    const LONGEST: Duration = Duration::from_secs(300);
    const SHORTEST: Duration = Duration::from_secs(1);
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).clamp(SHORTEST, LONGEST)
}
