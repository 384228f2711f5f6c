//! Requests on a caller's behalf: finding leaders and coordinators, and retrying.

use std::{sync::Arc, time::Duration};

use opentelemetry::context::FutureExt as _;
use prost::Message as _;
use semel_broker_grpc::CLIENT_ID;
use semel_broker_ops::RequestContext;
use semel_env::{Entropy as _, RealEntropy};
use semel_metadata::{ClusterImage, CoordinatorKind};
use semel_model::{Backoff, TopicPartition};
use semel_node::{
    access::Rights,
    transport::grpc::{Channel, Delegation, ResponseShare, StreamBuffers},
};
use semel_proto::v1::{
    self, Error, ErrorCode, Isolation,
    list_offsets_request::{Query, query::At},
    list_offsets_response::Answer,
    log_service_client::LogServiceClient,
};
use semel_runtime::{budget::Share, telemetry::trace_context};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use crate::{
    error::{is_transient, not_found, of_status},
    node::{Node, Traffic},
};

const BACKOFF: Backoff = Backoff { first: Duration::from_millis(5), max: Duration::from_millis(250) };
/// For one attempt at a coordinator, which may have been replaced meanwhile.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(10);
/// How long this broker's metadata may lag behind that of the broker which created a topic.
const METADATA_LAG: Duration = Duration::from_secs(1);

/// A caller at this broker. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) node: Arc<Node>,
    pub(crate) context: RequestContext,
    /// Of a subscription.
    pub(crate) buffers: Option<StreamBuffers>,
    /// Of a subscription: where its reads at this broker count.
    pub(crate) response_share: Option<ResponseShare>,
}

impl Call {
    pub(crate) const fn new(node: Arc<Node>, context: RequestContext) -> Self {
        Self { node, context, buffers: None, response_share: None }
    }

    /// The broker itself, for clearing up after other brokers.
    pub(crate) fn of_broker(node: Arc<Node>) -> Self {
        Self::new(node, RequestContext::broker().clone())
    }

    /// The same caller, who may write a transactional id of this broker's.
    pub(crate) fn with_transactional_id(&self, id: Arc<str>) -> Self {
        let context = RequestContext { granted_transactional_id: Some(id), ..self.context.clone() };
        Self::new(self.node.clone(), context)
    }

    pub(crate) fn read_ahead(&self) -> Share {
        self.node.read_ahead.of(&self.context)
    }

    pub(crate) fn rights(&self) -> Rights {
        self.node.ops.access.of(&self.context)
    }

    /// A request that its receiver takes for the caller's own.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let (mut request, context) = (Request::new(message), &self.context);
        if let Ok(client_id) = context.client_id.parse() {
            request.metadata_mut().insert(CLIENT_ID, client_id);
        }
        if !context.is_node {
            let transactional_id = context.granted_transactional_id.clone();
            Delegation { user: context.principal.clone(), host: context.host, transactional_id }
                .attach(&mut request);
        }
        request
    }

    /// The metadata, as soon as it `has` what the caller has named; after [`METADATA_LAG`] as it is.
    pub(crate) async fn image_with(&self, has: impl Fn(&ClusterImage) -> bool) -> Arc<ClusterImage> {
        let _ = timeout(METADATA_LAG, self.until(has)).await;
        self.node.image()
    }

    async fn until(&self, holds: impl Fn(&ClusterImage) -> bool) {
        let mut changes = self.node.ops.cluster.changes();
        while !holds(&self.node.image()) && changes.changed().await.is_ok() {}
    }

    /// One attempt at a partition's leader, given up when the metadata names another.
    pub(crate) async fn at_leader<T, F>(
        &self,
        partition: TopicPartition,
        attempt: impl FnOnce(Arc<str>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let address = leader_address(&self.node.image(), partition)?;
        let has_moved =
            |image: &ClusterImage| !leader_address(image, partition).is_ok_and(|now| now == address);
        tokio::select! {
            biased;
            result = attempt(address.clone()) => result,
            () = self.until(has_moved) => {
                Err(Error::new(ErrorCode::NotLeaderOrFollower, "the partition's leader has changed"))
            }
        }
    }

    /// One Produce request to a leader, which may be this broker.
    pub(crate) async fn produce(
        &self,
        address: Arc<str>,
        request: v1::ProduceRequest,
    ) -> Result<v1::ProduceResponse, Error> {
        let Some(log) = self.node.local_log(&address) else {
            let mut leader =
                LogServiceClient::new(self.node.channel(&self.context, address, Traffic::Appends)?);
            return response(leader.produce(self.request(request)).await);
        };
        let length = request.encoded_len();
        let produce =
            log.produce(self.context.clone(), request, length).with_context(trace_context::current());
        // In its own task, so that a stalled disk stops neither the caller's deadline nor its heartbeats.
        match AbortOnDropHandle::new(tokio::spawn(produce)).await {
            Ok(result) => result.map_err(|failure| failure.to_grpc()),
            // The records may be stored.
            Err(error) => Err(Error::new(ErrorCode::UnknownServerError, error.to_string())),
        }
    }

    /// One attempt to look up a named position at the partition's leader.
    pub(crate) async fn list_offset(
        &self,
        topic: String,
        partition: TopicPartition,
        at: At,
        isolation: Isolation,
    ) -> Result<Answer, Error> {
        let query = Query { topic, partition: partition.partition.get(), at: Some(at) };
        let list = |address| self.list_offsets(address, vec![query], isolation);
        match self.at_leader(partition, list).await?.pop() {
            Some(Answer { error: Some(error), .. }) => Err(error),
            Some(found) => Ok(found),
            None => Err(Error::new(ErrorCode::UnknownServerError, "the leader returned no offset")),
        }
    }

    /// One ListOffsets request to a leader.
    pub(crate) async fn list_offsets(
        &self,
        address: Arc<str>,
        queries: Vec<Query>,
        isolation: Isolation,
    ) -> Result<Vec<Answer>, Error> {
        let mut leader = LogServiceClient::new(self.node.channel(&self.context, address, Traffic::Other)?);
        let request = self.request(v1::ListOffsetsRequest { queries, isolation: isolation.into() });
        Ok(response(leader.list_offsets(request).await)?.answers)
    }

    /// One attempt at the coordinator of a group or a transactional id.
    pub(crate) async fn at_coordinator<T, F>(
        &self,
        kind: CoordinatorKind,
        key: &str,
        attempt: impl FnOnce(Channel) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let found = self.node.ops.coordinators.addresses(&self.context, kind, key).await;
        // Under this code it is known that nothing was sent.
        let unserved = |why| Error::new(ErrorCode::NotCoordinator, why);
        let address = found.map_err(|failure| unserved(failure.message))?.pop();
        let address = address.ok_or_else(|| unserved(format!("{key:?} has no coordinator")))?;
        let channel = self.node.channel(&self.context, address.as_str().into(), Traffic::Other)?;
        let is_replaced =
            |image: &ClusterImage| image.serving_coordinators(kind).all(|one| *one.grpc_address != *address);
        tokio::select! {
            biased;
            result = timeout(COORDINATOR_TIMEOUT, attempt(channel)) => response(result.map_err(|_| timed_out())?),
            () = self.until(is_replaced) => Err(timed_out()),
        }
    }
}

pub(crate) fn leader_address(image: &ClusterImage, of: TopicPartition) -> Result<Arc<str>, Error> {
    let topic = image.topic(of.topic).ok_or_else(|| not_found("the topic was deleted"))?;
    let leader = topic.partition(of.partition).and_then(|partition| image.broker(partition.leader?));
    leader.map(|leader| leader.grpc_address.clone()).ok_or_else(|| {
        Error::new(ErrorCode::LeaderNotAvailable, format!("{}-{} has no leader", topic.name, of.partition))
    })
}

/// The message or the error of a call to another node.
pub(crate) fn response<T>(result: Result<Response<T>, Status>) -> Result<T, Error> {
    result.map(Response::into_inner).map_err(|status| of_status(&status))
}

pub(crate) fn timed_out() -> Error {
    Error::new(ErrorCode::RequestTimedOut, "the cluster did not respond in time")
}

/// Repeats `attempt` after transient errors. At the deadline the error is the last one.
pub(crate) async fn retry<T, F>(deadline: Instant, attempt: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    retry_if(deadline, |error, _| is_transient(error), attempt).await
}

/// The same after the errors that `is_repeated` accepts, which also gets the number of failures.
pub(crate) async fn retry_if<T, F>(
    deadline: Instant,
    is_repeated: impl Fn(&Error, u32) -> bool,
    attempt: impl Fn() -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let (mut failures, mut last) = (0, None);
    loop {
        // Boxed, as retries nest and their futures would add up.
        let error = match timeout_at(deadline, Box::pin(attempt())).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => error,
            Err(_) => return Err(last.unwrap_or_else(timed_out)),
        };
        failures += 1;
        if !is_repeated(&error, failures) {
            return Err(error);
        }
        tracing::debug!(%error, failures, "retrying for a caller");
        let pause = sleep(BACKOFF.jittered(failures, RealEntropy.next_u64()));
        if timeout_at(deadline, pause).await.is_err() || Instant::now() >= deadline {
            return Err(error);
        }
        last = Some(error);
    }
}
