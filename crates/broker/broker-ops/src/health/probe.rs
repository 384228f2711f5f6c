//! Gathers the facts of a health check: all nodes are asked at once, each with a deadline.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use semel_broker_replicas::{Partition, Partitions, membership::Membership};
use semel_env::Clock;
use semel_metadata::{
    ClusterImage, CoordinatorId, CoordinatorKind, config::broker::SEMEL_OPEN_LISTENERS, queue,
};
use semel_model::{BrokerId, MetadataIndex, causes::one_line};
use semel_node::transport::grpc::{Channel, ChannelPool, probe_process};
use semel_proto::{
    diagnosis_v1::ListenerCheck,
    internal::v1::{
        self as internal, ProbeBrokerResponse, broker_probe_service_client::BrokerProbeServiceClient,
        controller_service_client::ControllerServiceClient,
        group_probe_service_client::GroupProbeServiceClient,
        process_probe_service_client::ProcessProbeServiceClient,
        transaction_probe_service_client::TransactionProbeServiceClient,
    },
    jobs_v1::{self, job_service_client::JobServiceClient},
    v1::{self, ErrorCode, transaction_service_client::TransactionServiceClient},
};
use tokio::time::Instant;
use tonic::{
    Request, Response, Status,
    metadata::{MetadataMap, MetadataValue},
};

use crate::health::{
    causes::{
        Facts, Probed, diagnose,
        object_storage::{StorageFaults, summarize},
    },
    dead_letters::{LetterFailure, LetterFailures},
    disk::{self, Inspector},
    listeners::AdvertisedListener,
    metadata_lag::MetadataLag,
    queues::{BY_PROBE, FORWARDED, QueueOutages, overdue_in, trouble_of},
    replicas::{Fault, FaultKind, of_kind},
    sample::{LISTED_MAX, sample},
};

/// How long a node may take to respond.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How long the leading controller may take to commit what it has appended, and how often it is asked meanwhile.
const COMMIT_TIMEOUT: Duration = Duration::from_millis(1500);
const COMMIT_POLL: Duration = Duration::from_millis(50);

/// Checks the health of the cluster, and reports this broker's.
pub struct HealthCheck {
    membership: Arc<Membership>,
    partitions: Arc<Partitions>,
    clock: Arc<dyn Clock>,
    /// One for each log directory, in their order.
    inspectors: Vec<Arc<Inspector>>,
    letter_failures: LetterFailures,
    metadata_lag: MetadataLag,
    queue_outages: QueueOutages,
    listeners: Vec<AdvertisedListener>,
    /// Gives `max.connections` while that is reached.
    connection_limit: Box<dyn Fn() -> Option<usize> + Send + Sync>,
    storage_faults: Box<dyn Fn() -> StorageFaults + Send + Sync>,
}

/// Which nodes are probed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// All of them.
    Cluster,
    /// All but the other brokers, which monitor themselves.
    Monitor,
}

/// Channels of its own: a probe does not queue behind other calls, nor change whom they take for the leader.
#[derive(Default)]
pub(crate) struct Prober {
    channels: ChannelPool,
}

impl Prober {
    /// Ends within [`TIMEOUT`].
    pub(crate) fn gather<'a>(&'a self, health: &'a HealthCheck, scope: Scope) -> BoxFuture<'a, Facts> {
        Box::pin(async move {
            let membership = &health.membership;
            let image = membership.metadata.image();
            let mut controllers: BTreeSet<String> =
                membership.controller.addresses().iter().cloned().collect();
            controllers.extend(image.controllers().map(|one| one.grpc_address.to_string()));
            let peers: Vec<_> =
                image.brokers().filter(|one| scope == Scope::Cluster && one.id != membership.id).collect();
            let coordinators = CoordinatorKind::ALL.into_iter().flat_map(|kind| image.coordinators(kind));
            let mut processes = controllers.clone();
            processes.extend(coordinators.map(|one| one.grpc_address.to_string()));
            processes.extend(peers.iter().map(|one| one.grpc_address.to_string()));
            let own_address = image.broker(membership.id).map(|me| &*me.grpc_address);
            self.channels.retain(|address| processes.contains(address) || Some(address) == own_address);

            let quorum = join_all(controllers.into_iter().map(|address| async move {
                let deadline = Instant::now() + COMMIT_TIMEOUT;
                let probed = self.describe_quorum(&address).await;
                let stalled = match &probed {
                    Ok(first) => {
                        self.fails_to_commit(&address, first, deadline).await.then_some(first.controller_id)
                    }
                    Err(_) => None,
                };
                ((address, probed), stalled)
            }));
            let processes = join_all(processes.into_iter().map(|address| async move {
                let call = |channel| async {
                    ProcessProbeServiceClient::new(channel)
                        .probe_process(internal::ProbeProcessRequest {})
                        .await
                };
                let probed = self.call(&address, call).await;
                (address, probed)
            }));
            let brokers = join_all(peers.into_iter().map(|peer| async move {
                let call = |channel| async {
                    BrokerProbeServiceClient::new(channel).probe_broker(internal::ProbeBrokerRequest {}).await
                };
                let (probed, headers) = self.call_for_headers(&peer.grpc_address, call).await;
                ((peer.id, probed), overdue_in(&headers))
            }));
            let transactional_ids = async {
                match scope {
                    Scope::Cluster => self.transactional_ids(&image).await,
                    Scope::Monitor => BTreeMap::new(),
                }
            };
            let only_owner = (scope == Scope::Monitor).then_some(membership.id);
            let (quorum, shards, processes, brokers, transactional_ids, queues, own, own_process) = tokio::join!(
                quorum,
                self.shards(&image),
                processes,
                brokers,
                transactional_ids,
                self.queues(&image, only_owner),
                health.report(),
                within(probe_process())
            );
            let responses = quorum.iter().filter_map(|((_, probed), _)| probed.as_ref().ok());
            let ours = responses.filter(|one| Some(one.cluster_id.as_str()) == image.cluster_id());
            if let Some(committed) = ours.map(|one| MetadataIndex(one.applied_index)).max() {
                health.metadata_lag.observe(committed, membership.metadata.image().index(), Instant::now());
            }
            let own_process =
                image.broker(membership.id).map(|me| (me.grpc_address.to_string(), own_process));
            let failing =
                queues.iter().filter(|one| one.broker_id == membership.id.get() && trouble_of(one).is_some());
            health.queue_outages.observe(failing.map(|one| &*one.name), Instant::now());
            let (brokers, overdue): (Vec<_>, Vec<_>) = brokers.into_iter().unzip();
            let overdue = overdue.into_iter().chain([health.queue_outages.overdue(Instant::now())]);
            Facts {
                me: membership.id,
                now: health.clock.now(),
                // Again: a node that did not respond may have been fenced meanwhile.
                image: membership.metadata.image(),
                stalled_controllers: quorum.iter().filter_map(|(_, stalled)| *stalled).collect(),
                quorum: quorum.into_iter().map(|(probed, _)| probed).collect(),
                shards,
                processes: processes.into_iter().chain(own_process).collect(),
                brokers: brokers.into_iter().chain([(membership.id, Ok(own))]).collect(),
                intended_open: membership.settings.value(SEMEL_OPEN_LISTENERS),
                transactional_ids,
                queues,
                overdue_queues: overdue.flatten().collect(),
            }
        })
    }

    async fn describe_quorum(&self, address: &str) -> Probed<internal::DescribeQuorumResponse> {
        let call = |channel| async {
            ControllerServiceClient::new(channel).describe_quorum(internal::DescribeQuorumRequest {}).await
        };
        self.call(address, call).await
    }

    /// Whether a controller that leads had uncommitted records in its `first` response, and commits none until `deadline`.
    async fn fails_to_commit(
        &self,
        address: &str,
        first: &internal::DescribeQuorumResponse,
        deadline: Instant,
    ) -> bool {
        if first.voters.iter().all(|voter| voter.match_index <= first.committed_index) {
            return false;
        }
        let progress = async {
            loop {
                let later = self.describe_quorum(address).await;
                if later.is_ok_and(|later| later.committed_index > first.committed_index) {
                    break;
                }
                tokio::time::sleep(COMMIT_POLL).await;
            }
        };
        tokio::time::timeout_at(deadline, progress).await.is_err()
    }

    /// Asks each coordinator which of the shards that it owns by `image` it does not serve.
    async fn shards(
        &self,
        image: &ClusterImage,
    ) -> BTreeMap<CoordinatorId, Probed<internal::ProbeShardsResponse>> {
        let coordinators = CoordinatorKind::ALL.into_iter().flat_map(|kind| image.coordinators(kind));
        let probes = coordinators.map(|one| async move {
            let owned = image.leases(one.kind).filter(|lease| lease.owner == Some(one.id));
            let leases = owned.map(|lease| (lease.shard.index.get(), lease.lease_epoch.get())).collect();
            let request = internal::ProbeShardsRequest { leases };
            let call = |channel| async {
                match one.kind {
                    CoordinatorKind::Group => {
                        GroupProbeServiceClient::new(channel).probe_shards(request).await
                    }
                    CoordinatorKind::Transaction => {
                        TransactionProbeServiceClient::new(channel).probe_shards(request).await
                    }
                }
            };
            (one.id, self.call(&one.grpc_address, call).await)
        });
        join_all(probes).await.into_iter().collect()
    }

    /// Of open transactions, by producer id; without those of a coordinator that does not respond.
    async fn transactional_ids(&self, image: &ClusterImage) -> BTreeMap<i64, String> {
        let lists = join_all(image.coordinators(CoordinatorKind::Transaction).map(|one| {
            self.call(&one.grpc_address, |channel| async {
                use v1::TransactionState::{Ongoing, PrepareAbort, PrepareCommit};
                let states = [Ongoing, PrepareCommit, PrepareAbort].map(i32::from).to_vec();
                let request = v1::ListTransactionsRequest { states, open_for_ms: 0 };
                TransactionServiceClient::new(channel)
                    .max_decoding_message_size(usize::MAX)
                    .list_transactions(request)
                    .await
            })
        }));
        let open = lists.await.into_iter().flatten().flat_map(|list| list.transactions);
        open.filter_map(|one| Some((one.producer?.producer_id, one.transactional_id))).collect()
    }

    /// Asks each owner, or only one, to describe the work queues that it leads.
    async fn queues(&self, image: &ClusterImage, only_owner: Option<BrokerId>) -> Vec<jobs_v1::Queue> {
        let mut owned = BTreeMap::<BrokerId, Vec<String>>::new();
        for (name, topic) in queue::all(image) {
            let leader = image.partition(queue::partition_of(topic)).and_then(|state| state.leader);
            if let Some(owner) = leader.filter(|owner| only_owner.is_none_or(|only| only == *owner)) {
                owned.entry(owner).or_default().push(name.to_owned());
            }
        }
        let owners = owned.into_iter().filter_map(|(owner, names)| Some((image.broker(owner)?, names)));
        let described = join_all(owners.map(|(owner, names)| async move {
            let mut request = Request::new(jobs_v1::DescribeQueuesRequest { queues: names.clone() });
            request.metadata_mut().insert(FORWARDED, MetadataValue::from_static(BY_PROBE));
            let call = |channel| async {
                JobServiceClient::new(channel)
                    .max_decoding_message_size(usize::MAX)
                    .describe_queues(request)
                    .await
            };
            match self.call(&owner.grpc_address, call).await {
                Ok(response) => response.queues,
                // One of them was deleted meanwhile.
                Err(error) if error.error_code() == ErrorCode::UnknownTopicOrPartition => Vec::new(),
                Err(error) => {
                    let (broker_id, error) = (owner.id.get(), Some(error));
                    let unserved =
                        |name| jobs_v1::Queue { name, broker_id, error: error.clone(), ..Default::default() };
                    names.into_iter().map(unserved).collect()
                }
            }
        }));
        described.await.concat()
    }

    async fn call<T, Call>(&self, address: &str, call: impl FnOnce(Channel) -> Call) -> Probed<T>
    where
        Call: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_for_headers(address, call).await.0
    }

    async fn call_for_headers<T, Call>(
        &self,
        address: &str,
        call: impl FnOnce(Channel) -> Call,
    ) -> (Probed<T>, MetadataMap)
    where
        Call: Future<Output = Result<Response<T>, Status>>,
    {
        let response = async { within(call(self.channel(address)?)).await };
        match response.await.map(Response::into_parts) {
            Ok((headers, message, _)) => (Ok(message), headers),
            Err(error) => (Err(error), MetadataMap::new()),
        }
    }

    fn channel(&self, address: &str) -> Probed<Channel> {
        self.channels
            .get(address)
            .map_err(|error| v1::Error::new(ErrorCode::InvalidRequest, error.to_string()))
    }
}

async fn within<T>(call: impl Future<Output = Result<T, Status>>) -> Probed<T> {
    match tokio::time::timeout(TIMEOUT, call).await {
        Ok(result) => result.map_err(|status| {
            let mut error = v1::Error::from_status(&status);
            // The status of a connection that failed says only that; why is at the end of its chain.
            if let Some(root) = semel_model::causes::of(&status).last() {
                error.message = root.to_string();
            }
            error
        }),
        Err(_) => Err(v1::Error::new(ErrorCode::RequestTimedOut, format!("no response within {TIMEOUT:?}"))),
    }
}

impl HealthCheck {
    /// Of this broker's partitions.
    #[must_use]
    pub fn new(membership: Arc<Membership>, partitions: Arc<Partitions>, clock: Arc<dyn Clock>) -> Self {
        let inspectors = partitions.directories().iter().map(|_| Arc::default()).collect();
        Self {
            membership,
            partitions,
            clock,
            inspectors,
            letter_failures: LetterFailures::default(),
            metadata_lag: MetadataLag::default(),
            queue_outages: QueueOutages::default(),
            listeners: Vec::new(),
            connection_limit: Box::new(|| None),
            storage_faults: Box::new(StorageFaults::new),
        }
    }

    /// `reached` gives the limit of Kafka connections while that is reached.
    #[must_use]
    pub fn with_connection_limit(self, reached: impl Fn() -> Option<usize> + Send + Sync + 'static) -> Self {
        Self { connection_limit: Box::new(reached), ..self }
    }

    /// With the faults of the object store, tiered partitions and backups. `faults` must not block.
    #[must_use]
    pub fn with_object_storage(self, faults: impl Fn() -> StorageFaults + Send + Sync + 'static) -> Self {
        Self { storage_faults: Box::new(faults), ..self }
    }

    /// Sets this broker's Kafka listeners.
    #[must_use]
    pub fn with_listeners(self, listeners: Vec<AdvertisedListener>) -> Self {
        Self { listeners, ..self }
    }

    /// Records a produce or fetch request. Clients send those to the advertised address, which shows that it works for them.
    pub fn note_listener_use(&self, name: &str, now: Instant) {
        self.listeners.iter().for_each(|listener| listener.note_use(name, now));
    }

    /// Connects to the advertised address of each Kafka listener.
    pub async fn check_listeners(&self) -> Vec<ListenerCheck> {
        join_all(self.listeners.iter().map(AdvertisedListener::check)).await
    }

    /// The headers that go with [`report`](Self::report).
    #[must_use]
    pub fn report_headers(&self) -> MetadataMap {
        let mut headers = MetadataMap::new();
        self.queue_outages.add_to_headers(&mut headers, Instant::now());
        headers
    }

    /// Makes `failure` a cause of ill health for as long as the result is kept.
    #[must_use]
    pub fn letters_wait(&self, failure: LetterFailure) -> Arc<LetterFailure> {
        self.letter_failures.add(failure)
    }

    /// Asks every node, and names the causes of ill health. `None` if the diagnosis panicked.
    pub async fn check(&self, request: v1::CheckHealthRequest) -> Option<v1::CheckHealthResponse> {
        // New connections: an old one outlives an expired certificate.
        let facts = Prober::default().gather(self, Scope::Cluster).await;
        // It looks at every partition.
        tokio::task::spawn_blocking(move || diagnose(&facts, &request.into())).await.ok()
    }

    /// The partitions that this broker leads by the metadata without an open log, and what the inspections have found.
    fn faults(&self) -> Vec<Fault> {
        let (image, mut faults) = (self.membership.metadata.image(), Vec::new());
        for topic in image.topics() {
            for (id, _) in topic.iter().filter(|(_, state)| state.leader == Some(self.membership.id)) {
                if let Err(failure) = self.partitions.by_id(id) {
                    let partition = format!("{}-{}", topic.name, id.partition);
                    faults.push(Fault { kind: FaultKind::Unserved, partition, reason: failure.message });
                }
            }
        }
        let directories = self.partitions.directories().iter().zip(&self.inspectors);
        let working = directories.filter(|(directory, _)| !directory.dir.has_failed());
        faults.extend(working.flat_map(|(_, inspector)| inspector.faults()));
        faults
    }

    /// What only this broker knows. Takes no partition's lock on the caller's thread.
    pub async fn report(&self) -> ProbeBrokerResponse {
        let (image, partitions) = (self.membership.metadata.image(), self.partitions.all());
        let led = |id| image.partition(id).filter(|state| state.leader == Some(self.membership.id));
        let reports = join_all(self.partitions.directories().iter().zip(&self.inspectors).map(
            |(directory, inspector)| {
                let here = partitions.iter().filter(|one| Arc::ptr_eq(&one.directory(), directory));
                disk::report(inspector, directory, here.cloned().collect(), &image, |id| led(id).is_some())
            },
        ));
        let (mut directories, transactions): (Vec<_>, Vec<_>) = reports.await.into_iter().unzip();
        directories.extend(self.partitions.unusable_directories().iter().map(|unusable| {
            internal::probe_broker_response::Directory {
                path: unusable.path.display().to_string(),
                failure: one_line(&unusable.error),
                ..Default::default()
            }
        }));
        let mut transactions = transactions.concat();
        transactions.sort_by_key(|one| std::cmp::Reverse(one.age_ms));
        transactions.truncate(LISTED_MAX);
        let is_under_min_isr = |one: &&Arc<Partition>| {
            led(one.id).is_some_and(|state| {
                let factor = state.replication_factor();
                state.isr.len() < one.min_insync_replicas().needed(factor)
            })
        };
        let faults = self.faults();
        let at_limit = (self.connection_limit)()
            .map(|limit| format!("it has {limit} Kafka connections, the most that max.connections and its open file limit allow: new connections wait"));

        ProbeBrokerResponse {
            directories,
            refusals: [at_limit, self.partitions.producer_refusal(), self.partitions.key_refusal()]
                .into_iter()
                .flatten()
                .chain(self.membership.refused_topics())
                .chain(self.partitions.registry_refusal())
                .collect(),
            under_min_isr: Some(sample(partitions.iter().filter(is_under_min_isr), |one| one.name())),
            transactions,
            metadata_error: self.membership.metadata_error().unwrap_or_default(),
            waiting_letters: self.letter_failures.report(),
            unserved: of_kind(&faults, FaultKind::Unserved),
            stalled: of_kind(&faults, FaultKind::Stalled),
            failing_followers: of_kind(&faults, FaultKind::FailingFollower),
            stalled_copies: of_kind(&faults, FaultKind::StalledCopy),
            held: super::holds::held(&partitions),
            backlogged: super::holds::backlogged(&partitions),
            given_up: super::holds::given_up(&partitions),
            object_storage: summarize((self.storage_faults)()),
            metadata_stale: self
                .metadata_lag
                .is_stale(self.membership.metadata.image().index(), Instant::now()),
        }
    }
}
