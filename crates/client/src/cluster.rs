//! The cluster as a client sees it: brokers, leaders, and the one way in which calls are retried.

use std::{
    collections::BTreeMap,
    fmt,
    future::Future,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use futures::future::BoxFuture;
use semel_env::{Clock, Entropy, RealClock, RealEntropy};
use semel_model::{Backoff, BrokerId, LeaderEpoch, PartitionIndex, Timestamp};
use semel_proto::v1::{
    self, ErrorCode, admin_service_client::AdminServiceClient, cluster_service_client::ClusterServiceClient,
    log_service_client::LogServiceClient,
};
use tonic::{
    Response, Status,
    codegen::http::HeaderValue,
    transport::{self, Endpoint},
};

use crate::{
    Admin, Config, Connector, Error, Tried,
    channel::Channel,
    error::{Failed, Safety},
    login::Session,
    silence::Suspects,
};

/// A lookup of a topic that isn't known is repeated this often, because a broker may lag behind the one that
/// created it; then the topic is taken not to exist.
const UNKNOWN_TOPIC_ATTEMPTS: u32 = 5;
/// The level of `metadata.version` from which every broker knows idempotency keys and conditional appends.
pub(crate) const KEYS_METADATA_VERSION: i32 = 29;
/// The default interval and timeout of [`Connector::keepalive`].
const KEEPALIVE: Duration = Duration::from_secs(10);

/// A connection to a cluster. Cheap to clone; all clones share channels and what is known of leaders.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::{Cluster, Config, ProducerConfig};
/// let cluster = Cluster::connect(&["127.0.0.1:9190"], Config::default()).await?;
/// let producer = cluster.producer(ProducerConfig::default()).await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
}

struct Inner {
    config: Config,
    session: Option<Arc<Session>>,
    client_id: Option<HeaderValue>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    /// As given, checked.
    bootstrap: Vec<String>,
    /// See [`Connector::via`].
    via: Option<String>,
    keepalive_interval: Duration,
    keepalive_timeout: Duration,
    state: Mutex<State>,
    /// Held while metadata are fetched, so that a hundred waiting partitions ask once.
    refresh: tokio::sync::Mutex<()>,
    /// Set once every broker is known to act on idempotency keys and expected offsets.
    knows_keys: OnceLock<()>,
}

#[derive(Default)]
struct State {
    /// By address. Bounded by the brokers known plus `bootstrap`.
    channels: BTreeMap<String, transport::Channel>,
    brokers: BTreeMap<BrokerId, BrokerView>,
    /// Whence `brokers` is.
    described: Described,
    /// Whether this client has DESCRIBE on the cluster, once that is known.
    may_describe: Option<bool>,
    topics: BTreeMap<String, Known>,
    /// Which of the candidates a call to "any broker" goes to; moves on when one fails.
    cursor: usize,
    /// Of the newest view of a topic.
    version: u64,
    suspects: Suspects,
}

/// The newest description of a cluster.
#[derive(Default)]
struct Described {
    /// Empty for a client that may not describe the cluster.
    cluster_id: String,
    /// How much of the metadata the broker had applied that gave it.
    index: u64,
    /// When, on this client's clock.
    at: Duration,
}

/// What is known of a topic.
struct Known {
    view: Arc<TopicView>,
    /// Who gave it.
    from: String,
    /// When, on this client's clock.
    at: Duration,
    /// It proved wrong, or this client has changed the topic. It still tells which answers are older.
    is_wrong: bool,
}

/// A broker as the cluster describes it.
///
/// ```no_run
/// # fn example(cluster: semel_client::Cluster) {
/// # use semel_client::BrokerView;
/// let serving: Vec<BrokerView> = cluster.brokers().into_iter().filter(|broker| !broker.fenced).collect();
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerView {
    /// Its id.
    pub id: BrokerId,
    /// Where it serves gRPC: `HOST:PORT`.
    pub address: String,
    /// Whether the controller holds it to be out of service.
    pub fenced: bool,
}

/// A topic as some broker described it.
///
/// ```no_run
/// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
/// let orders = cluster.topic("orders").await?;
/// println!("{} of {} partitions have a leader", orders.led.len(), orders.partitions.len());
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicView {
    /// Its name.
    pub name: Arc<str>,
    /// Its id, 22 letters as Kafka prints them.
    pub topic_id: String,
    /// By number, without gaps.
    pub partitions: Vec<PartitionView>,
    /// The numbers of those that have a leader.
    pub led: Vec<i32>,
    /// Grows with each look; names the view that proved wrong.
    pub version: u64,
}

/// A partition as some broker described it.
///
/// ```no_run
/// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::PartitionView;
/// let PartitionView { leader, leader_epoch } = cluster.topic("orders").await?.partitions[0];
/// # Ok(()) }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionView {
    /// `None`: nobody leads it now.
    pub leader: Option<BrokerId>,
    /// Of that leadership.
    pub leader_epoch: LeaderEpoch,
}

/// Where a partition's leader is reached.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) address: String,
    /// Of the topic's view it comes from; 0 precedes all.
    pub(crate) version: u64,
}

impl Cluster {
    /// Connects to the first of `servers` (`HOST:PORT` of brokers) that answers, and learns of the others from it.
    ///
    /// Errors: [`Error::NoServers`], [`Error::Address`], and [`Error::Unreachable`] once each was tried; an error that
    /// [is unauthenticated](Error::is_unauthenticated) if the cluster wants a login, which a [`Connector`] gives.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::{Cluster, Config};
    /// let cluster = Cluster::connect(&["broker-1:9190", "broker-2:9190"], Config::default()).await?;
    /// # Ok(()) }
    /// ```
    pub async fn connect(servers: &[impl AsRef<str>], config: Config) -> Result<Self, Error> {
        Self::connect_with(servers, config, Arc::new(RealClock::new()), Arc::new(RealEntropy)).await
    }

    /// The same with a clock (it stamps records) and entropy (it spreads retries) of the caller's.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::{Cluster, Config};
    /// let (clock, entropy) = (std::sync::Arc::new(semel_env::RealClock::new()), std::sync::Arc::new(semel_env::RealEntropy));
    /// let cluster = Cluster::connect_with(&["127.0.0.1:9190"], Config::default(), clock, entropy).await?;
    /// # Ok(()) }
    /// ```
    pub async fn connect_with(
        servers: &[impl AsRef<str>],
        config: Config,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Result<Self, Error> {
        Self::unconnected(servers, Connector::new(config), clock, entropy)?.bootstrap().await
    }

    /// Learns of the brokers from the first server that answers.
    pub(crate) fn bootstrap(self) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let mut tried = Vec::new();
            for (at, address) in self.inner.bootstrap.iter().enumerate() {
                match self.first_look_at(address).await {
                    Ok(_) => {
                        self.state().cursor = at;
                        return Ok(self);
                    }
                    Err(failed) if failed.is_denial() => return Err(failed.into_error("log in", 1, false)),
                    Err(failed) => {
                        tried.push(Tried { address: address.clone(), reason: reason(&failed) });
                    }
                }
            }
            Err(Error::Unreachable { tried })
        })
    }

    /// Asks once more if the server closes the connection, as a proxy does when it is reloaded and a broker when it is cut off.
    async fn first_look_at(&self, address: &str) -> Result<bool, Failed> {
        let silent_at = self.inner.clock.monotonic() + self.inner.keepalive_timeout;
        match self.look_at(address).await {
            // A later end may be this client's own, for an unanswered ping: it does not wait twice for a frozen host.
            Err(failed) if failed.is_disconnect() && self.inner.clock.monotonic() < silent_at => {
                // The channel may not have noticed yet, and would hand the request to the same connection.
                self.state().channels.remove(address);
                self.look_at(address).await
            }
            looked => looked,
        }
    }

    /// Checks the addresses, and asks nobody.
    pub(crate) fn unconnected(
        servers: &[impl AsRef<str>],
        Connector { config, credentials, client_id, via, keepalive }: Connector,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Result<Self, Error> {
        let bootstrap: Vec<String> = servers.iter().map(|one| one.as_ref().trim().to_owned()).collect();
        if bootstrap.is_empty() {
            return Err(Error::NoServers);
        }
        for address in &bootstrap {
            check_address(address)?;
        }
        let (keepalive_interval, keepalive_timeout) = keepalive.unwrap_or((KEEPALIVE, KEEPALIVE));
        let allowed = Duration::from_millis(1)..=Duration::from_secs(24 * 3600);
        if !allowed.contains(&keepalive_interval) || !allowed.contains(&keepalive_timeout) {
            let text = "the keepalive interval and timeout must be between 1 ms and 24 hours";
            let error = v1::Error::new(ErrorCode::InvalidRequest, text);
            return Err(Failed::answered(&bootstrap[0], error).into_error("set the keepalive", 1, false));
        }
        let header = |id: String| {
            HeaderValue::from_str(&id).ok().filter(|_| id.is_ascii()).ok_or_else(|| {
                let text = format!("client id {id:?} is not printable ASCII");
                let error = v1::Error::new(ErrorCode::InvalidRequest, text);
                Failed::answered(&bootstrap[0], error).into_error("set the client id", 1, false)
            })
        };
        let inner = Inner {
            config,
            session: credentials.map(|credentials| Arc::new(Session::new(credentials))),
            client_id: client_id.map(header).transpose()?,
            clock,
            entropy,
            bootstrap,
            via,
            keepalive_interval,
            keepalive_timeout,
            state: Mutex::default(),
            refresh: tokio::sync::Mutex::default(),
            knows_keys: OnceLock::new(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Topics, configurations and the cluster.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// cluster.admin().delete_topic("scratch").await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(self.clone())
    }

    /// The time on this client's clock, which stamps records.
    ///
    /// ```no_run
    /// # fn example(cluster: semel_client::Cluster) {
    /// # use semel_client::Timestamp;
    /// let an_hour_ago = Timestamp(cluster.now().get() - 3_600_000);
    /// # }
    /// ```
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.inner.clock.now()
    }

    /// The brokers as last seen.
    ///
    /// ```no_run
    /// # fn example(cluster: semel_client::Cluster) {
    /// let addresses: Vec<String> = cluster.brokers().into_iter().map(|broker| broker.address).collect();
    /// # }
    /// ```
    #[must_use]
    pub fn brokers(&self) -> Vec<BrokerView> {
        self.state().brokers.values().cloned().collect()
    }

    /// What a topic's partitions are and who leads them; asked for once and then remembered until a call proves it
    /// wrong. Errors: [`ErrorCode::UnknownTopicOrPartition`] if the topic isn't there.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let partitions = cluster.topic("orders").await?.partitions.len();
    /// # Ok(()) }
    /// ```
    pub async fn topic(&self, name: &str) -> Result<Arc<TopicView>, Error> {
        if let Some(view) = self.topic_cached(name) {
            return Ok(view);
        }
        let doing = format!("find topic {name}");
        self.retry(&doing, Safety::Read, || async move { self.refresh_topic(name, 0).await }).await
    }

    /// Changes in the cluster as they happen, after `after_index` (0: the whole picture first). The stream ends when
    /// the broker that serves it does: ask again after the last index seen.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut changes = cluster.watch(0).await?;
    /// while let Some(change) = changes.message().await? {
    ///     println!("{change:?}");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn watch(&self, after_index: u64) -> Result<tonic::Streaming<v1::WatchClusterResponse>, Error> {
        self.retry("watch the cluster", Safety::Read, || async move {
            let address = self.any();
            let mut client = ClusterServiceClient::new(self.channel(&address)?)
                .max_decoding_message_size(self.inner.config.message_bytes_max);
            let call = client.watch_cluster(v1::WatchClusterRequest { after_index });
            self.settle(&address, call).await
        })
        .await
    }

    /// Errors: UNSUPPORTED_VERSION while the cluster may have a broker that would ignore an idempotency key or an expected offset.
    pub(crate) async fn require_keys_and_conditions(
        &self,
        doing: impl FnOnce() -> String,
    ) -> Result<(), Error> {
        if self.inner.knows_keys.get().is_some() {
            return Ok(());
        }
        let features = Box::pin(self.admin().describe_features()).await?;
        let level = features.iter().find(|one| one.name == "metadata.version").map_or(0, |one| one.level);
        if level < KEYS_METADATA_VERSION {
            let text = format!(
                "idempotency keys and conditional appends need metadata.version {KEYS_METADATA_VERSION}, and the cluster is at \
                 {level}: finish its upgrade with `semel cluster upgrade`"
            );
            return Err(Error::local(&doing(), v1::Error::new(ErrorCode::UnsupportedVersion, text)));
        }
        let _ = self.inner.knows_keys.set(());
        Ok(())
    }

    pub(crate) fn config(&self) -> &Config {
        &self.inner.config
    }

    pub(crate) fn session(&self) -> Option<&Arc<Session>> {
        self.inner.session.as_ref()
    }

    pub(crate) fn client_id(&self) -> Option<&HeaderValue> {
        self.inner.client_id.as_ref()
    }

    pub(crate) fn may_describe(&self) -> Option<bool> {
        self.state().may_describe
    }

    pub(crate) fn set_may_describe(&self, may_describe: bool) {
        self.state().may_describe = Some(may_describe);
    }

    pub(crate) fn is_broker(&self, address: &str) -> bool {
        self.inner.bootstrap.iter().any(|one| one == address)
            || self.state().brokers.values().any(|broker| broker.address == address)
    }

    pub(crate) fn clock(&self) -> &Arc<dyn Clock> {
        &self.inner.clock
    }

    pub(crate) fn entropy(&self) -> &dyn Entropy {
        &*self.inner.entropy
    }

    pub(crate) fn backoff(&self, failures: u32) -> Duration {
        let backoff = Backoff { first: self.config().backoff_first, max: self.config().backoff_max };
        backoff.jittered(failures, self.entropy().next_u64())
    }

    pub(crate) fn topic_cached(&self, name: &str) -> Option<Arc<TopicView>> {
        self.state().topics.get(name).filter(|known| !known.is_wrong).map(|known| Arc::clone(&known.view))
    }

    pub(crate) fn topics_known(&self) -> Vec<Arc<TopicView>> {
        self.state().topics.values().map(|known| Arc::clone(&known.view)).collect()
    }

    pub(crate) fn suspects<T>(&self, with: impl FnOnce(&mut Suspects) -> T) -> T {
        with(&mut self.state().suspects)
    }

    /// Has a topic looked up again that this client changed.
    pub(crate) fn forget_topic(&self, name: &str) {
        if let Some(known) = self.state().topics.get_mut(name) {
            known.is_wrong = true;
        }
    }

    /// Runs `attempt` until it succeeds, may not be repeated, or the configuration's attempts or time run out.
    ///
    /// The error is the last attempt's; whether the change may have been made follows from all of them.
    pub(crate) async fn retry<T, F, Fut>(
        &self,
        doing: &str,
        safety: Safety,
        mut attempt: F,
    ) -> Result<T, Error>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, Failed>>,
    {
        let mut attempts = 0;
        let mut last: Option<Failed> = None;
        let (mut is_uncertain, mut is_underway) = (false, false);
        let outcome = tokio::time::timeout(self.config().operation_timeout, async {
            loop {
                attempts += 1;
                is_underway = true;
                let failed = match attempt().await {
                    Ok(value) => return Some(value),
                    Err(failed) => failed,
                };
                is_underway = false;
                is_uncertain |= failed.uncertain();
                let again = self.may_go_on(&failed, safety, attempts);
                tracing::debug!(doing, address = failed.address, error = %failed.error, again, "attempt failed");
                last = Some(failed);
                if !again {
                    return None;
                }
                tokio::time::sleep(self.backoff(attempts)).await;
            }
        })
        .await;
        match outcome {
            Ok(Some(value)) => Ok(value),
            Ok(None) | Err(_) => {
                let failed =
                    last.unwrap_or_else(|| Failed::timed_out(&self.any(), self.config().operation_timeout));
                // One that was cut off may have been served too.
                let is_uncertain = safety != Safety::Read && (is_uncertain || is_underway);
                Err(failed.into_error(doing, attempts, is_uncertain))
            }
        }
    }

    /// Whether what failed so often in a row may be tried again. The time that it may take is the caller's to watch.
    pub(crate) fn may_go_on(&self, failed: &Failed, safety: Safety, failures: u32) -> bool {
        let is_unknown = failed.code() == ErrorCode::UnknownTopicOrPartition;
        let bound = if is_unknown { UNKNOWN_TOPIC_ATTEMPTS } else { u32::MAX };
        failed.may_retry(safety) && failures < bound.min(self.config().attempts)
    }

    /// Waits for a call to `address` within the request timeout; a failure to reach it makes later calls to "any
    /// broker" go to the next.
    pub(crate) async fn settle<T>(
        &self,
        address: &str,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Failed> {
        self.settle_within(self.config().request_timeout, address, call).await
    }

    /// The same with another time limit.
    pub(crate) async fn settle_within<T>(
        &self,
        wait: Duration,
        address: &str,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Failed> {
        // Pinned here, or each future around it would hold room for a copy.
        let call = std::pin::pin!(call);
        let failed = match tokio::time::timeout(wait, self.unless_given_up(address, call)).await {
            Ok(Ok(Ok(response))) => return Ok(response.into_inner()),
            Ok(Ok(Err(status))) => Failed::status(address, &status),
            Ok(Err(failed)) => failed,
            Err(_) => Failed::timed_out(address, wait),
        };
        if failed.may_retry(Safety::Repeatable) {
            self.look_elsewhere(address);
        }
        Err(failed)
    }

    /// What this broker said was no help: "any broker" is another one from now on.
    pub(crate) fn look_elsewhere(&self, address: &str) {
        let mut state = self.state();
        let candidates = self.candidates(&state);
        state.cursor %= candidates.len().max(1);
        if candidates.get(state.cursor).is_some_and(|one| one == address) {
            state.cursor += 1;
        }
    }

    /// Some broker to ask what every broker can answer.
    pub(crate) fn any(&self) -> String {
        let mut state = self.state();
        let candidates = self.candidates(&state);
        state.cursor %= candidates.len().max(1);
        candidates.into_iter().nth(state.cursor).unwrap_or_default()
    }

    /// The servers to start from, then the brokers that aren't among them; without those that are out of service, unless all are.
    fn candidates(&self, state: &State) -> Vec<String> {
        let mut candidates = self.inner.bootstrap.clone();
        for broker in state.brokers.values().filter(|broker| !broker.fenced) {
            if !candidates.contains(&broker.address) {
                candidates.push(broker.address.clone());
            }
        }
        let is_out = |address: &String| {
            state.suspects.is_silent(address)
                || state.brokers.values().any(|one| one.fenced && one.address == *address)
        };
        if !candidates.iter().all(is_out) {
            candidates.retain(|address| !is_out(address));
        }
        candidates
    }

    /// The leader of a partition. `stale` is the version of the view that proved wrong (0: none did): a view that
    /// isn't newer is fetched again.
    pub(crate) async fn route(
        &self,
        topic: &str,
        partition: PartitionIndex,
        stale: u64,
    ) -> Result<Route, Failed> {
        let view = match self.topic_cached(topic) {
            Some(view) if view.version > stale => view,
            _ => self.refresh_topic(topic, stale).await?,
        };
        let at = usize::try_from(partition.get()).ok();
        let Some(found) = at.and_then(|at| view.partitions.get(at)) else {
            let text = format!(
                "topic {topic} has {} partitions, so there is no partition {partition}",
                view.partitions.len()
            );
            return Err(self.local(ErrorCode::UnknownTopicOrPartition, text, view.version));
        };
        let Some(leader) = found.leader else {
            let text = format!("{topic}-{partition} currently has no leader");
            return Err(self.local(ErrorCode::LeaderNotAvailable, text, view.version));
        };
        match self.state().brokers.get(&leader) {
            Some(broker) => Ok(Route { address: broker.address.clone(), version: view.version }),
            None => {
                let text =
                    format!("broker {leader} leads {topic}-{partition} but is missing from the metadata");
                Err(self.local(ErrorCode::BrokerNotAvailable, text, view.version))
            }
        }
    }

    /// The same if nobody need be asked. What has become old is looked up again meanwhile.
    pub(crate) fn route_known(&self, topic: &str, partition: PartitionIndex, stale: u64) -> Option<Route> {
        let now = self.inner.clock.monotonic();
        let mut state = self.state();
        let State { topics, brokers, .. } = &mut *state;
        let known = topics.get_mut(topic).filter(|known| !known.is_wrong && known.view.version > stale)?;
        let version = known.view.version;
        if now >= known.at + self.config().metadata_max_age {
            // Once, however many partitions ask.
            known.at = now;
            let (cluster, topic) = (self.clone(), topic.to_owned());
            tokio::spawn(async move {
                let (cluster, topic) = (&cluster, topic.as_str());
                let look = || async move { cluster.refresh_topic(topic, version).await };
                if let Err(error) = cluster.retry("refresh a topic's metadata", Safety::Read, look).await {
                    tracing::debug!(topic, error = &error as &dyn std::error::Error, "what is known stays");
                }
            });
        }
        let leader = known.view.partitions.get(usize::try_from(partition.get()).ok()?)?.leader?;
        let address = brokers.get(&leader)?.address.clone();
        Some(Route { address, version })
    }

    /// An error found in metadata: the topic is looked up again before the next try.
    fn local(&self, code: ErrorCode, text: String, version: u64) -> Failed {
        for known in self.state().topics.values_mut().filter(|known| known.view.version == version) {
            known.is_wrong = true;
        }
        let mut error = v1::Error::new(code, text);
        error.retriable = true;
        Failed::answered(&self.any(), error)
    }

    fn refresh_topic<'a>(
        &'a self,
        name: &'a str,
        stale: u64,
    ) -> BoxFuture<'a, Result<Arc<TopicView>, Failed>> {
        Box::pin(async move {
            let _one = self.inner.refresh.lock().await;
            if let Some(view) = self.topic_cached(name)
                && view.version > stale
            {
                return Ok(view);
            }
            // Who gave the view that is no good has nothing better, if it is cut off from the others.
            let from = self.state().topics.get(name).map(|known| known.from.clone());
            if let Some(from) = from {
                self.look_elsewhere(&from);
            }
            let address = self.any();
            // Brokers first: a leader that is newer than the list of brokers could not be reached.
            let lags = self.look_at(&address).await?;
            let topic = self.topic_at(&address, name).await?;
            let mut partitions =
                vec![PartitionView { leader: None, leader_epoch: LeaderEpoch::NONE }; topic.partitions.len()];
            for one in &topic.partitions {
                let at = usize::try_from(one.partition).ok();
                if let Some(slot) = at.and_then(|at| partitions.get_mut(at)) {
                    slot.leader = (one.leader >= 0).then_some(BrokerId(one.leader));
                    slot.leader_epoch = LeaderEpoch(one.leader_epoch);
                }
            }
            let mut state = self.state();
            let known = state.topics.get(name).filter(|known| lags && known.view.topic_id == topic.topic_id);
            if let Some(known) = known {
                known.view.keep_newer(&mut partitions);
            }
            let led = partitions.iter().enumerate().filter(|(_, one)| one.leader.is_some());
            let led = led.filter_map(|(at, _)| i32::try_from(at).ok()).collect();
            state.version += 1;
            let version = state.version;
            let view =
                Arc::new(TopicView { name: name.into(), topic_id: topic.topic_id, partitions, led, version });
            let at = self.inner.clock.monotonic();
            let known = Known { view: Arc::clone(&view), from: address, at, is_wrong: false };
            state.topics.insert(name.to_owned(), known);
            Ok(view)
        })
    }

    pub(crate) async fn describe_at(&self, address: &str) -> Result<v1::DescribeClusterResponse, Failed> {
        let described = self.description_at(address).await?;
        self.learn_brokers(&described);
        Ok(described)
    }

    /// Asks one broker about a topic, once.
    pub(crate) async fn topic_at(&self, address: &str, name: &str) -> Result<v1::Topic, Failed> {
        let request = v1::DescribeTopicsRequest { names: vec![name.to_owned()] };
        let response = self.settle(address, self.admin_client(address)?.describe_topics(request)).await?;
        let Some(topic) = response.topics.into_iter().find(|topic| topic.name == name) else {
            let text = format!("topic {name} does not exist");
            return Err(Failed::answered(address, v1::Error::new(ErrorCode::UnknownTopicOrPartition, text)));
        };
        Failed::check(address, topic.error.as_ref())?;
        Ok(topic)
    }

    /// Learns of the brokers from the one at `address`; whether that one lags.
    pub(crate) async fn look_at(&self, address: &str) -> Result<bool, Failed> {
        Ok(self.learn_brokers(&self.brokers_at(address).await?))
    }

    /// Whether the description lags behind another one that was given lately: then it is ignored.
    fn learn_brokers(&self, described: &v1::DescribeClusterResponse) -> bool {
        let (at, index) = (self.inner.clock.monotonic(), described.metadata_index);
        let mut state = self.state();
        let known = &state.described;
        let is_recent = at < known.at + self.config().metadata_max_age;
        if is_recent && known.cluster_id == described.cluster_id && index < known.index {
            return true;
        }
        state.described = Described { cluster_id: described.cluster_id.clone(), index, at };
        state.brokers = described
            .brokers
            .iter()
            .map(|broker| {
                let view = BrokerView {
                    id: BrokerId(broker.id),
                    address: broker.grpc_address.clone(),
                    fenced: broker.fenced,
                };
                (view.id, view)
            })
            .collect();
        let known: Vec<String> = state.brokers.values().map(|broker| broker.address.clone()).collect();
        let bootstrap = &self.inner.bootstrap;
        state.channels.retain(|address, _| known.contains(address) || bootstrap.contains(address));
        false
    }

    pub(crate) fn admin_client(&self, address: &str) -> Result<AdminServiceClient<Channel>, Failed> {
        self.channel(address).map(admin_client)
    }

    pub(crate) fn log_client(&self, address: &str) -> Result<LogServiceClient<Channel>, Failed> {
        let bound = self.config().message_bytes_max;
        Ok(LogServiceClient::new(self.channel(address)?)
            .max_decoding_message_size(bound)
            .max_encoding_message_size(bound))
    }

    pub(crate) fn channel(&self, address: &str) -> Result<Channel, Failed> {
        Ok(Channel { cluster: self.clone(), address: address.into(), transport: self.transport(address)? })
    }

    /// The connection alone: its calls have no login.
    pub(crate) fn transport(&self, address: &str) -> Result<transport::Channel, Failed> {
        if let Some(channel) = self.state().channels.get(address) {
            return Ok(channel.clone());
        }
        let config = self.config();
        let refused =
            |text: String| Failed::answered(address, v1::Error::new(ErrorCode::InvalidRequest, text));
        // A broker's own address comes from its configuration, so it is as untrusted as the user's.
        let target = self.inner.via.as_deref().unwrap_or(address);
        check_address(target).map_err(|error| refused(error.to_string()))?;
        let endpoint = Endpoint::from_shared(format!("http://{target}"))
            .and_then(|endpoint| endpoint.user_agent(config.user_agent.clone()))
            .map_err(|cause| refused(format!("{address} is not an address: {cause}")))?
            .connect_timeout(config.connect_timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(self.inner.keepalive_interval)
            .keep_alive_timeout(self.inner.keepalive_timeout)
            .initial_stream_window_size(8 << 20)
            .initial_connection_window_size(16 << 20);
        let channel = semel_tls::channel(&endpoint, config.tls.as_ref());
        self.state().channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Each critical section leaves the state whole, so a panic elsewhere doesn't spoil it.
        self.inner.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TopicView {
    /// Puts what is newer here in the place of what some broker says that lags behind: clients must not go back to a leader that
    /// was replaced.
    fn keep_newer(&self, partitions: &mut Vec<PartitionView>) {
        for (theirs, ours) in partitions.iter_mut().zip(&self.partitions) {
            if theirs.leader_epoch < ours.leader_epoch {
                *theirs = *ours;
            }
        }
        partitions.extend(self.partitions.iter().skip(partitions.len()));
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("bootstrap", &self.inner.bootstrap).finish_non_exhaustive()
    }
}

pub(crate) fn admin_client(channel: Channel) -> AdminServiceClient<Channel> {
    let bound = channel.cluster.config().message_bytes_max;
    AdminServiceClient::new(channel).max_decoding_message_size(bound).max_encoding_message_size(bound)
}

pub(crate) fn reason(failed: &Failed) -> String {
    if failed.error.message.is_empty() { failed.error.name.clone() } else { failed.error.message.clone() }
}

fn check_address(address: &str) -> Result<(), Error> {
    let wrong = || Error::Address { address: address.to_owned() };
    let (host, port) = address.rsplit_once(':').ok_or_else(wrong)?;
    let bad = |c: char| c.is_whitespace() || matches!(c, '/' | '@' | '?' | '#');
    if host.is_empty() || host.contains(bad) || port.parse::<u16>().is_err() {
        return Err(wrong());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_checked_before_they_are_used() {
        for good in ["127.0.0.1:9190", "localhost:1", "[::1]:9190", "node-1.example:65535"] {
            assert!(check_address(good).is_ok(), "{good}");
        }
        for bad in ["", "localhost", ":9190", "localhost:", "localhost:70000", "http://a:1", "a b:1"] {
            assert!(check_address(bad).is_err(), "{bad}");
        }
    }
}
