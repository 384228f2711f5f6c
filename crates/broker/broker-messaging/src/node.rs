//! The state that all calls of one broker share.

use std::sync::{Arc, atomic::AtomicU64};

use semel_broker_grpc::LocalLog;
use semel_broker_ops::{Operations, RequestContext};
use semel_env::RealClock;
use semel_messaging::{
    incarnation::Incarnation, producer::IdempotentProducer, transaction::TransactionalProducer,
};
use semel_metadata::{ClusterImage, config::quota::Entity};
use semel_node::transport::grpc::{Channel, ChannelPool};
use semel_proto::v1::{Error, ErrorCode};
use semel_runtime::budget::{Budget, memory};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::{pool::Pool, weak_map::WeakMap};

/// Bytes of records that all streams hold for their callers.
const READ_AHEAD_BYTES: usize = 128 << 20;
/// Bytes of outputs that Settle calls hold until their commit.
pub(crate) const QUEUE_BYTES: usize = 256 << 20;
/// Calls to leaders beyond the first of each Publish. Each costs both nodes far more than the few bytes that ask for it.
const APPENDS_MAX: usize = 1024;
/// Partitions of Subscribe streams whose first offsets are being looked up. Each takes calls to a coordinator and a leader.
const LOOKUPS_MAX: usize = 128;

/// The connections to one node. A leader that has no room for more appends stalls their connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Traffic {
    Appends,
    /// Receive calls, which may take all the streams of a connection.
    Polls,
    /// The other calls to the owner of a queue.
    Jobs,
    Other,
}

/// Who shares a connection: requests that wait for a user's share or for a quota stall it.
type ConnectionKey = (Traffic, Arc<str>, Option<Entity>);

/// One broker's share in the service.
pub(crate) struct Node {
    pub(crate) ops: Operations,
    pub(crate) clock: RealClock,
    pub(crate) producers: Pool<IdempotentProducer>,
    pub(crate) transactionals: Pool<TransactionalProducer>,
    pub(crate) transactional_ids_made: AtomicU64,
    pub(crate) read_ahead: Budget,
    pub(crate) queues: Budget,
    pub(crate) appends: Budget,
    pub(crate) lookups: Budget,
    /// Changes when a broker is fenced or replaced.
    pub(crate) departures: watch::Sender<()>,
    /// By group: the task that removes the members of such brokers.
    pub(crate) evictions: WeakMap<String, AbortOnDropHandle<()>>,
    channels: ChannelPool<ConnectionKey>,
    log: Option<LocalLog>,
}

impl Node {
    pub(crate) fn new(ops: Operations, log: Option<LocalLog>) -> Self {
        Self {
            ops,
            clock: RealClock::new(),
            producers: Pool::new("publish_calls"),
            transactionals: Pool::new("publish_transactions"),
            transactional_ids_made: AtomicU64::new(0),
            read_ahead: Budget::of_memory(memory::READ_AHEAD, READ_AHEAD_BYTES),
            queues: Budget::of_memory(memory::QUEUE_OUTPUTS, QUEUE_BYTES),
            appends: Budget::new("publish_appends", APPENDS_MAX),
            lookups: Budget::new("subscription_lookups", LOOKUPS_MAX),
            departures: watch::Sender::new(()),
            evictions: WeakMap::default(),
            channels: ChannelPool::default(),
            log,
        }
    }

    pub(crate) fn image(&self) -> Arc<ClusterImage> {
        self.ops.cluster.image(RequestContext::broker())
    }

    /// This broker's. Errors: BROKER_NOT_AVAILABLE while it is fenced, as the others then undo what it begins.
    pub(crate) fn incarnation(&self) -> Result<Incarnation, Error> {
        Incarnation::current(self.ops.cluster.broker_id(), &self.image())
            .ok_or_else(|| Error::new(ErrorCode::BrokerNotAvailable, "the broker is fenced"))
    }

    /// This broker's own log service, if `address` is this broker's.
    pub(crate) fn local_log(&self, address: &str) -> Option<&LocalLog> {
        let is_own = *self.image().broker(self.ops.cluster.broker_id())?.grpc_address == *address;
        self.log.as_ref().filter(|_| is_own)
    }

    pub(crate) fn channel(
        &self,
        caller: &RequestContext,
        address: Arc<str>,
        traffic: Traffic,
    ) -> Result<Channel, Error> {
        let quota = self.ops.quotas.produce_quota(caller).filter(|_| traffic == Traffic::Appends);
        self.channels
            .get_for(&address, (traffic, caller.principal.clone(), quota))
            .map_err(|error| Error::new(ErrorCode::BrokerNotAvailable, error.to_string()))
    }
}
