//! JobService: any broker checks a call, and takes it to the queue's owner, which may be that broker.
//!
//! ```text
//!  caller ──▶ Jobs ──(another broker's Jobs)──▶ Owner ◀──▶ driver ──▶ sources, state topic, transactions
//! ```
//!
//! An owner reads with the node's rights, so every call is checked here for READ on the queue's group and on all its topics. The
//! rules are in [`semel_messaging::queue`].

mod commit;
mod driver;
mod host;
mod inspect;
mod messages;
mod metrics;
mod owner;
mod positions;
mod reader;
mod recovery;
mod room;
mod start;
mod work;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};
use semel_broker_grpc::{Gate, stopping};
use semel_broker_ops::{QueueChange, QuotaKind, health::FORWARDED};
use semel_metadata::{
    ClusterImage, Topic,
    acl::{Operation, Resource},
    queue::{self, QueuePolicy},
};
use semel_model::TopicPartition;
use semel_node::transport::grpc::Channel;
use semel_proto::{
    jobs_v1::{self as jobs, job_service_client::JobServiceClient, put_queue_request::Mode},
    v1::{Error, ErrorCode},
};
use tokio::time::Instant;
use tonic::{Request, Response, Status, metadata::MetadataValue};

use self::{messages::shortened, owner::Owner, room::Room};
pub(crate) use self::{
    messages::{leased_bytes, listed_bytes},
    metrics::QueueMetrics,
    owner::{Owners, own_queues},
    positions::Positions,
    room::ShareFor,
};
use crate::{
    call::{Call, response, retry_if},
    error::{invalid, is_transient, not_found},
    node::{Node, Traffic},
    placement::unknown_topic,
    queue_state::moved,
    shares::principal,
};

/// How long a call is tried, besides the time that it waits for jobs.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The same for the status of one queue. Its error is then part of the response.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);
const WAIT_MS: i32 = 20_000;
/// A Receive stops waiting so long before its caller's deadline.
const WAIT_MARGIN: Duration = Duration::from_millis(500);
/// A job can have a whole decompressed batch.
const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;

type Client = JobServiceClient<Channel>;
pub(crate) type Answer<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// What a call does at a queue's owner.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Receive,
    /// It reads or changes jobs, and waits for none.
    Manage,
    Describe,
}

/// The calls of JobService, for one caller. It holds the memory of its last response.
pub struct Jobs {
    gate: Arc<Gate<Node>>,
    owners: Arc<Owners>,
    call: Call,
    room: Room,
    pub(crate) deadline: Option<Instant>,
    pub(crate) is_forwarded: bool,
    pub(crate) is_probe: bool,
}

#[allow(missing_docs)]
impl Jobs {
    pub(crate) fn new(gate: Arc<Gate<Node>>, owners: Arc<Owners>, call: Call, memory: ShareFor) -> Self {
        Self {
            gate,
            owners,
            call,
            room: Room::new(memory),
            deadline: None,
            is_forwarded: false,
            is_probe: false,
        }
    }

    pub fn receive(&self, request: jobs::ReceiveRequest) -> Answer<'_, jobs::ReceiveResponse> {
        self.serve(async move {
            messages::check_receive(&request)?;
            let (request, state) = (&request, self.readable(&request.queue).await?);
            let wait = Duration::from_millis(request.wait_ms.unwrap_or(WAIT_MS).unsigned_abs().into());
            let until = (Instant::now() + wait).min(self.deadline_at(wait + TIMEOUT) - WAIT_MARGIN);
            let room_until = self.deadline_at(wait.max(room::WAIT));
            let refused = self
                .owners
                .refused_bytes
                .get_or_make((principal(&self.call.context), state.topic), AtomicUsize::default);
            let received = async {
                let mut wanted = refused.load(Relaxed);
                loop {
                    let has_room = wanted > 0;
                    if has_room {
                        self.room.reserve(wanted, room_until).await?;
                    }
                    let response =
                        self.lease(request, state, if has_room { Instant::now() } else { until }).await?;
                    wanted = leased_bytes(&response.jobs);
                    if !self.room.fit(wanted) {
                        refused.store(wanted, Relaxed);
                        // An expired lease would count as a failure.
                        self.settle(messages::releases(&request.queue, response.jobs)).await?;
                        continue;
                    }
                    if has_room && !self.room.is_wanted() {
                        refused.store(0, Relaxed);
                    }
                    if !response.jobs.is_empty() || !has_room {
                        return Ok(response);
                    }
                }
            };
            let closed = self.gate.closed();
            closed.run_until_cancelled(received).await.unwrap_or_else(|| Err(stopping().to_grpc()))
        })
    }

    pub fn settle(&self, request: jobs::SettleRequest) -> Answer<'_, jobs::SettleResponse> {
        self.serve(async move {
            messages::check_settle(&request)?;
            let (request, state) = (&request, self.readable(&request.queue).await?);
            let local =
                |owner: Arc<Owner>| async move { work::settle(&self.call, &owner, request).await }.boxed();
            let remote =
                |mut owner: Client| async move { owner.settle(self.forward(request.clone())).await }.boxed();
            self.at_owner(state, Purpose::Manage, TIMEOUT, &local, &remote).await
        })
    }

    pub fn list_jobs(&self, request: jobs::ListJobsRequest) -> Answer<'_, jobs::ListJobsResponse> {
        self.serve(async move {
            let (request, filter) = (&request, &messages::filter(&request)?);
            let state = self.readable(&request.queue).await?;
            let local =
                |owner: Arc<Owner>| async move { inspect::list(&self.call, &owner, filter).await }.boxed();
            let remote = |mut owner: Client| {
                async move { owner.list_jobs(self.forward(request.clone())).await }.boxed()
            };
            let room_until = self.deadline_at(room::WAIT);
            if filter.with_records {
                // It grows while its records are read.
                self.room.reserve(inspect::LIST_BYTES, room_until).await?;
            }
            loop {
                let response = self.at_owner(state, Purpose::Manage, TIMEOUT, &local, &remote).await?;
                let bytes = listed_bytes(&response.jobs);
                if self.room.fit(bytes) {
                    return Ok(response);
                }
                drop(response);
                self.room.reserve(bytes, room_until).await?;
            }
        })
    }

    pub fn redrive(&self, request: jobs::RedriveRequest) -> Answer<'_, jobs::RedriveResponse> {
        self.serve(async move {
            let only = messages::selection(&request.ids, request.all)?;
            let (request, only, state) = (&request, only.as_deref(), self.readable(&request.queue).await?);
            let local = |owner: Arc<Owner>| {
                async move {
                    Ok(jobs::RedriveResponse { jobs: work::redrive(&self.call, &owner, only, false).await? })
                }
                .boxed()
            };
            let remote =
                |mut owner: Client| async move { owner.redrive(self.forward(request.clone())).await }.boxed();
            self.at_owner(state, Purpose::Manage, TIMEOUT, &local, &remote).await
        })
    }

    pub fn discard(&self, request: jobs::DiscardRequest) -> Answer<'_, jobs::DiscardResponse> {
        self.serve(async move {
            let only = messages::selection(&request.ids, request.all)?;
            let (request, only, state) = (&request, only.as_deref(), self.readable(&request.queue).await?);
            let local = |owner: Arc<Owner>| {
                async move {
                    Ok(jobs::DiscardResponse { jobs: work::redrive(&self.call, &owner, only, true).await? })
                }
                .boxed()
            };
            let remote =
                |mut owner: Client| async move { owner.discard(self.forward(request.clone())).await }.boxed();
            self.at_owner(state, Purpose::Manage, TIMEOUT, &local, &remote).await
        })
    }

    pub fn describe_queues(
        &self,
        request: jobs::DescribeQueuesRequest,
    ) -> Answer<'_, jobs::DescribeQueuesResponse> {
        self.serve(async move {
            let (rights, mut names) = (self.call.rights(), request.queues);
            names.iter().try_for_each(|name| rights.require(Operation::Describe, Resource::group(name)))?;
            // The owner of a recovered queue asks the other brokers.
            if let [name] = &names[..]
                && self.is_probe
                && queue::find(&self.call.node.image(), name)
                    .is_none_or(|state| self.owners.get(state.id).is_err())
            {
                self.call.node.ops.records.check_no_stray_state(name).map_err(|failure| failure.to_grpc())?;
            }
            let image = self
                .call
                .image_with(|image| names.iter().all(|name| queue::find(image, name).is_some()))
                .await;
            if names.is_empty() {
                let all = queue::all(&image).map(|(name, _)| name);
                names.extend(
                    all.filter(|name| rights.permits(Operation::Describe, Resource::group(name)))
                        .map(str::to_owned),
                );
            }
            let mut described = Vec::with_capacity(names.len());
            for name in &names {
                described.push(self.describe(name, find(&image, name)?).boxed());
            }
            let queues: Vec<_> = stream::iter(described).buffered(64).collect().await;
            match &queues[..] {
                // The broker that has forwarded it tries again.
                [jobs::Queue { error: Some(error), .. }] if self.is_forwarded => Err(error.clone()),
                _ => Ok(jobs::DescribeQueuesResponse { queues }),
            }
        })
    }

    pub fn put_queue(&self, request: jobs::PutQueueRequest) -> Answer<'_, jobs::PutQueueResponse> {
        self.serve(async move {
            let mode = Mode::try_from(request.mode).map_err(|_| invalid("mode is unknown"))?;
            let (name, asked) = (&request.queue, request.policy.unwrap_or_default());
            queue::state_topic(name).map_err(invalid)?;
            let (policy, created) = match self.put(name, &asked, mode).await {
                // Workers that start together create their queue together.
                Err(error) if error.error_code() == ErrorCode::TopicAlreadyExists => {
                    self.call.image_with(|image| queue::find(image, name).is_some()).await;
                    self.put(name, &asked, mode).await?
                }
                result => result?,
            };
            // Once the owner has loaded it, a record that is published is not skipped, and a job is retried as asked.
            let loaded = || async {
                let image = self.call.node.image();
                let state = queue::find(&image, name).ok_or_else(owner::loading)?;
                let found = self.describe(name, state).await;
                let is_current = found.policy == QueuePolicy::of(state).as_ref().map(messages::policy);
                found.error.or_else(|| (!is_current).then(owner::loading)).map_or(Ok(()), Err)
            };
            retry_if(self.deadline_at(TIMEOUT), |error, _| is_transient(error), loaded).await?;
            Ok(jobs::PutQueueResponse { policy: Some(messages::policy(&policy)), created })
        })
    }

    pub fn delete_queue(&self, request: jobs::DeleteQueueRequest) -> Answer<'_, jobs::DeleteQueueResponse> {
        self.serve(async move {
            let (call, name) = (&self.call, &request.queue);
            call.rights().require(Operation::Delete, Resource::group(name))?;
            let image = call.image_with(|image| queue::find(image, name).is_some()).await;
            let deleted = call.node.ops.admin.delete_queue(&call.context, find(&image, name)?).await;
            deleted.map(|()| jobs::DeleteQueueResponse {}).map_err(|failure| failure.to_grpc())
        })
    }
}

impl Jobs {
    /// What every call is subject to.
    fn serve<'a, T>(&'a self, work: impl Future<Output = Result<T, Error>> + Send + 'a) -> Answer<'a, T> {
        Box::pin(async move {
            let Call { node, context, .. } = &self.call;
            let _in_flight = self.gate.enter().map_err(|failure| failure.to_grpc())?;
            node.ops.quotas.throttle(context, QuotaKind::RequestTime).await;
            work.await
        })
    }

    /// One Receive at the queue's owner, which waits for jobs `until` then.
    async fn lease(
        &self,
        request: &jobs::ReceiveRequest,
        state: TopicPartition,
        until: Instant,
    ) -> Result<jobs::ReceiveResponse, Error> {
        let wait = || until.saturating_duration_since(Instant::now());
        let check = || self.check_readable(&self.call.node.image(), &request.queue).map(drop);
        let local = |owner: Arc<Owner>| {
            async move { work::receive(&self.call, &owner, request, until, check).await }.boxed()
        };
        let remote = |mut owner: Client| {
            let wait_ms = wait().as_millis().try_into().ok();
            let request = self.forward(jobs::ReceiveRequest { wait_ms, ..request.clone() });
            async move { owner.receive(request).await }.boxed()
        };
        self.at_owner(state, Purpose::Receive, wait() + TIMEOUT, &local, &remote).await
    }

    /// Returns the policy, and whether the queue is new.
    async fn put(&self, name: &str, asked: &jobs::Policy, mode: Mode) -> Result<(QueuePolicy, bool), Error> {
        let (call, rights) = (&self.call, self.call.rights());
        rights.require(Operation::Read, Resource::group(name))?;
        let has_topics =
            |image: &ClusterImage| asked.topics.iter().all(|topic| image.topic_by_name(topic).is_some());
        let image = call
            .image_with(|image| {
                has_topics(image) && (mode != Mode::Alter || queue::find(image, name).is_some())
            })
            .await;
        let current = if mode == Mode::Alter { Some(find(&image, name)?) } else { queue::find(&image, name) }
            .and_then(QueuePolicy::of);
        let keys_by_name = image.metadata_version() >= semel_metadata::version::SAFE_DEFAULTS;
        let new = QueuePolicy {
            creator: call.context.principal.to_string(),
            keys_by_name,
            ..QueuePolicy::default()
        };
        let before = current.as_ref().unwrap_or(&new);
        let policy = messages::merged(before, asked)?;
        before.topics.iter().try_for_each(|topic| rights.require(Operation::Read, Resource::topic(topic)))?;
        if mode == Mode::Create && current.is_some() && policy != *before {
            let (has, wants) = (before.to_string(), policy.to_string());
            let others: Vec<_> = has
                .split(' ')
                .zip(wants.split(' '))
                .filter(|(has, wants)| has != wants)
                .map(|(has, _)| shortened(has))
                .collect();
            return Err(Error::new(
                ErrorCode::TopicAlreadyExists,
                format!("the queue {name} exists, with another policy: {}", others.join(" ")),
            ));
        }
        for topic in &policy.topics {
            rights.require(Operation::Read, Resource::topic(topic))?;
            match image.topic_by_name(topic) {
                None if !before.topics.contains(topic) => return Err(unknown_topic(topic)),
                Some(known) if known.name.is_internal() || queue::name_of(known).is_some() => {
                    return Err(invalid(format!("a queue cannot read the internal topic {topic}")));
                }
                _ => {}
            }
        }
        let says_start =
            asked.skip_existing.is_some() || asked.start_time_ms.is_some() || asked.start_group.is_some();
        if current.is_none() && !says_start && image.was_queue_deleted(name) {
            let why = format!(
                "a queue {name} was deleted, and a new one would run its finished jobs again: say where to start, \
                 with `semel queue create {name} --from earliest` or `--from latest`, or with skip_existing"
            );
            return Err(Error::new(ErrorCode::PolicyViolation, why));
        }
        if policy != *before {
            start::check(call, &image, before, &policy).await?;
            let change = match current {
                Some(_) => QueueChange::Alter,
                None if recovery::check_new(call, &image, name, policy.start == queue::Start::Latest)
                    .await? =>
                {
                    QueueChange::Adopt
                }
                None => QueueChange::Create,
            };
            let put = call.node.ops.admin.put_queue(&call.context, name, &policy, change);
            put.await.map_err(|failure| failure.to_grpc())?;
        }
        Ok((policy, current.is_none()))
    }

    async fn describe(&self, name: &str, state: &Topic) -> jobs::Queue {
        let partition = queue::partition_of(state);
        let local = |owner: Arc<Owner>| {
            async move { inspect::describe(&self.call, &owner, self.is_probe).await }.boxed()
        };
        let remote = |mut owner: Client| {
            let request = self.forward(jobs::DescribeQueuesRequest { queues: vec![name.to_owned()] });
            async move {
                Ok(owner
                    .describe_queues(request)
                    .await?
                    .map(|mut found| found.queues.pop().unwrap_or_default()))
            }
            .boxed()
        };
        self.at_owner(partition, Purpose::Describe, DESCRIBE_TIMEOUT, &local, &remote).await.unwrap_or_else(
            |error| jobs::Queue {
                name: name.to_owned(),
                policy: QueuePolicy::of(state).as_ref().map(messages::policy),
                broker_id: state
                    .partition(partition.partition)
                    .and_then(|one| one.leader)
                    .map_or(-1, |leader| leader.get()),
                status: None,
                error: Some(error),
            },
        )
    }

    /// The state partition of a queue whose jobs the caller may have.
    async fn readable(&self, name: &str) -> Result<TopicPartition, Error> {
        self.call.rights().require(Operation::Read, Resource::group(name))?;
        self.check_readable(&*self.call.image_with(|image| queue::find(image, name).is_some()).await, name)
    }

    fn check_readable(&self, image: &ClusterImage, name: &str) -> Result<TopicPartition, Error> {
        let (rights, state) = (self.call.rights(), find(image, name)?);
        if rights.is_limited() {
            rights.require(Operation::Read, Resource::group(name))?;
            let topics = QueuePolicy::of(state).ok_or_else(owner::loading)?.topics;
            topics.iter().try_for_each(|topic| rights.require(Operation::Read, Resource::topic(topic)))?;
        }
        Ok(queue::partition_of(state))
    }

    /// The jobs of a topic stay when it is removed from their queue, and only the owner knows of them.
    fn check_removed_topics(&self, owner: &Owner) -> Result<(), Error> {
        let (rights, topics) =
            (self.call.rights(), owner.with(|serving| serving.queue.removed_topics().clone())?);
        Ok(topics.iter().try_for_each(|topic| rights.require(Operation::Read, Resource::topic(topic)))?)
    }

    /// Runs a call here or at another broker, and again if the queue moves.
    async fn at_owner<'a, T>(
        &'a self,
        state: TopicPartition,
        purpose: Purpose,
        timeout: Duration,
        local: &(dyn Fn(Arc<Owner>) -> Answer<'a, T> + Sync),
        remote: &(dyn Fn(Client) -> BoxFuture<'a, Result<Response<T>, Status>> + Sync),
    ) -> Result<T, Error> {
        let Call { node, context, .. } = &self.call;
        let traffic = if purpose == Purpose::Receive { Traffic::Polls } else { Traffic::Jobs };
        // Only calls that wait for jobs count, so that a user who has too many can still settle.
        let _permit = self
            .owners
            .calls
            .of(principal(context))
            .try_acquire((traffic == Traffic::Polls).into())
            .ok_or_else(|| {
                Error::new(
                    ErrorCode::ThrottlingQuotaExceeded,
                    "the user has too many calls that wait for jobs at this broker",
                )
            })?;
        let attempt = || async {
            let image = node.image();
            let leader = image.partition(state).ok_or_else(|| not_found("the queue was deleted"))?.leader;
            drop(image);
            if leader == Some(node.ops.cluster.broker_id()) {
                let owner = self.owners.get(state.topic)?;
                if purpose != Purpose::Describe {
                    self.check_removed_topics(&owner)?;
                }
                return local(owner).await;
            }
            if self.is_forwarded {
                return Err(moved());
            }
            let call = |address| async {
                let owner = JobServiceClient::new(node.channel(context, address, traffic)?);
                response(remote(owner.max_decoding_message_size(RESPONSE_BYTES_MAX)).await)
            };
            self.call.at_leader(state, call).await
        };
        retry_if(self.deadline_at(timeout), |error, _| is_transient(error) && !self.is_forwarded, attempt)
            .await
    }

    fn forward<T>(&self, message: T) -> Request<T> {
        let mut request = self.call.request(message);
        request.metadata_mut().insert(FORWARDED, MetadataValue::from_static("1"));
        request
    }

    fn deadline_at(&self, timeout: Duration) -> Instant {
        let own = Instant::now() + timeout;
        self.deadline.map_or(own, |deadline| deadline.min(own))
    }
}

fn find<'a>(image: &'a ClusterImage, name: &str) -> Result<&'a Topic, Error> {
    queue::find(image, name).ok_or_else(|| not_found(format!("there is no queue {:?}", shortened(name))))
}
