//! Finding the brokers of a cluster, and sharing connections to them.

use std::{collections::BTreeMap, ops::RangeInclusive, pin::pin, sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};
use parking_lot::Mutex;
use semel_kafka_wire::{ApiKey, ApiRequest, ErrorCode};
use semel_model::Offset;
use tokio::time::timeout;

use crate::kafka_client::{
    Connection, Error, Metadata, Position, Target,
    connection::ResponseLimits,
    credentials::{self, Credentials, Login},
    handshake::{self, first_success},
    metadata,
};

/// Pooled connections are replaced at this age, so that metadata does not keep coming from a broker that is cut off from its cluster.
const POOLED_AGE_MAX: Duration = Duration::from_secs(60);
const POOLED_PER_BROKER_MAX: usize = 4;
/// How many known brokers are tried after the bootstrap servers.
const FALLBACK_BROKERS_MAX: usize = 8;
/// How long a read that any broker can serve waits for one before it asks another as well.
const HEDGE_DELAY: Duration = Duration::from_secs(2);

/// Where a cluster is, and how to log in to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// Each is `host:port`.
    pub bootstrap_servers: Vec<String>,
    /// The value of `semel.mirror.credentials.dir`.
    pub credentials_dir: String,
    /// The name of a file in that directory, without `.properties`. Empty for plaintext without a login.
    pub credentials: String,
    /// If set, a broker of any other cluster is refused.
    pub cluster_id: Option<String>,
}

/// The recipient of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum To {
    /// Any broker that can be reached.
    Any,
    /// The broker that the metadata reports as the controller.
    Controller,
    /// The broker with this id.
    Broker(i32),
}

/// A client of one cluster.
#[derive(Debug)]
pub struct Cluster {
    endpoint: Arc<Endpoint>,
    brokers: Mutex<KnownBrokers>,
    /// Idle connections by broker id; under `None`, those for [`To::Any`].
    pool: Mutex<BTreeMap<Option<i32>, Vec<Connection>>>,
}

#[derive(Debug, Default)]
struct KnownBrokers {
    addresses: BTreeMap<i32, String>,
    controller: Option<i32>,
    /// Set when a broker could not be reached, because it may have moved.
    is_stale: bool,
    /// Makes each search for a broker start at another address.
    rotation: usize,
}

impl Cluster {
    /// Does no I/O.
    #[must_use]
    pub fn new(endpoint: Endpoint) -> Self {
        Self { endpoint: Arc::new(endpoint), brokers: Mutex::default(), pool: Mutex::default() }
    }

    /// What it was created with.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// The metadata of these topics, or of all. Never creates a topic.
    pub async fn metadata(&self, topics: Option<&[String]>) -> Result<Metadata, Error> {
        let (response, _) =
            self.call_broker(None, metadata::VERSIONS, |_| metadata::request(topics)).boxed().await?;
        // A proxy can move an open connection to another cluster.
        handshake::check_cluster_id(&self.endpoint, "a broker", &response)?;
        let addresses = metadata::addresses(&response);
        if addresses.is_empty() {
            self.pool.lock().remove(&None);
            return Err(Error::unavailable("the source reports no live brokers".to_owned()));
        }
        self.pool.lock().retain(|broker, _| broker.is_none_or(|id| addresses.contains_key(&id)));
        let controller = Some(response.controller_id).filter(|id| addresses.contains_key(id));
        {
            let mut known = self.brokers.lock();
            *known = KnownBrokers { addresses, controller, is_stale: false, rotation: known.rotation };
        }
        Ok(response.into())
    }

    /// A new connection, for the caller alone.
    pub async fn connect(&self, broker: i32) -> Result<Connection, Error> {
        self.open(Some(broker)).await
    }

    /// Sends what `build` makes for the highest of `versions` that the broker supports. Returns the response and that version.
    ///
    /// A request that changes nothing may be sent twice. Any other is sent at most once.
    pub async fn call<R: ApiRequest>(
        &self,
        to: To,
        versions: RangeInclusive<i16>,
        build: impl Fn(i16) -> R + Send + Sync,
    ) -> Result<(R::Response, i16), Error> {
        let broker =
            match to {
                To::Any => None,
                To::Broker(id) => Some(id),
                To::Controller => {
                    self.metadata(Some(&[])).await?;
                    let controller = self.brokers.lock().controller;
                    Some(controller.ok_or_else(|| {
                        Error::unavailable("the source has no active controller".to_owned())
                    })?)
                }
            };
        Box::pin(self.call_broker(broker, versions, build)).await
    }

    /// The versions of a request that one of the brokers supports.
    pub async fn versions(&self, key: ApiKey) -> Result<Option<RangeInclusive<i16>>, Error> {
        self.with_connection(None, true, |connection| async move {
            Ok((connection.versions.get(&key).cloned(), connection))
        })
        .await
    }

    /// Asks each target's leader, all leaders in parallel. The results are in the order of `targets`.
    pub async fn list_offsets(&self, targets: &[Target], position: Position) -> Vec<Result<Offset, Error>> {
        let mut by_leader = BTreeMap::<i32, (Vec<usize>, Vec<Target>)>::new();
        for (index, target) in targets.iter().enumerate() {
            let (indexes, led) = by_leader.entry(target.leader).or_default();
            indexes.push(index);
            led.push(target.clone());
        }
        let calls = by_leader.into_iter().map(|(leader, (indexes, led))| async move {
            indexes.into_iter().zip(self.list_offsets_at(leader, &led, position).await)
        });
        let results: BTreeMap<_, _> = join_all(calls).await.into_iter().flatten().collect();
        results.into_values().collect()
    }

    /// The `schema.registry.*` and `basic.auth.*` entries of the credentials file, which may be secrets. Paths are resolved.
    pub async fn properties(&self) -> Result<BTreeMap<String, String>, Error> {
        credentials::registry_properties(&self.endpoint).await
    }

    /// Whether the credentials file has a SASL login and no `bootstrap.servers`, so that the login is sent to any address.
    pub async fn logs_in_anywhere(&self) -> Result<bool, Error> {
        credentials::allow_any_server(&self.endpoint).await
    }

    /// The principal that it logs in as, if the credentials file shows that.
    pub async fn principal(&self) -> Result<Option<String>, Error> {
        Ok(match Credentials::load(&self.endpoint).await? {
            Credentials { login: Some(Login::Plain { user, .. } | Login::Scram { user, .. }), .. } => {
                Some(format!("User:{user}"))
            }
            Credentials { login: None, tls: None } => Some(format!("User:{}", semel_model::ANONYMOUS)),
            _ => None,
        })
    }

    async fn list_offsets_at(
        &self,
        leader: i32,
        targets: &[Target],
        position: Position,
    ) -> Vec<Result<Offset, Error>> {
        let list = |mut connection: Connection| async move {
            Ok((connection.list_offsets(targets, position).await?, connection))
        };
        let results = if leader < 0 {
            vec![Err(ErrorCode::LeaderNotAvailable); targets.len()]
        } else {
            match self.with_connection(Some(leader), true, list).await {
                Ok(results) => results,
                Err(error) => return vec![Err(error); targets.len()],
            }
        };
        let results = results.into_iter().zip(targets).map(|(result, Target { topic, partition, .. })| {
            result.map_err(|code| {
                Error::refused(&format!("cannot list the offsets of {topic}-{partition} at the source"), code)
            })
        });
        results.collect()
    }

    async fn call_broker<R: ApiRequest>(
        &self,
        broker: Option<i32>,
        versions: RangeInclusive<i16>,
        build: impl Fn(i16) -> R,
    ) -> Result<(R::Response, i16), Error> {
        let (is_read, versions, build) = (is_read(R::KEY), &versions, &build);
        let limits = if is_read { ResponseLimits::READ } else { ResponseLimits::WRITE };
        let send = |mut connection: Connection| async move {
            // An unsupported request leaves the connection usable.
            let result = match connection.version(R::KEY, versions.clone()) {
                Ok(version) => Ok((connection.send(build(version), version, limits).await?, version)),
                Err(error) => Err(error),
            };
            Ok((result, connection))
        };
        self.with_connection(broker, is_read, send).await?
    }

    /// Runs `work` on a pooled connection or a new one, and pools the connection that it hands back.
    async fn with_connection<T, F>(
        &self,
        broker: Option<i32>,
        is_read: bool,
        work: impl Fn(Connection) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<(T, Connection), Error>>,
    {
        let on_new = async { work(self.open(broker).await?).await };
        let (value, connection) = match self.take_pooled(broker) {
            None => on_new.await?,
            Some(connection) if !is_read => work(connection).await?,
            Some(connection) => {
                let mut on_pooled = pin!(work(connection));
                let early = match broker {
                    Some(_) => Some((&mut on_pooled).await),
                    None => timeout(HEDGE_DELAY, &mut on_pooled).await.ok(),
                };
                if !matches!(early, Some(Ok(_))) {
                    // The other idle connections probably have the same problem.
                    self.pool.lock().remove(&broker);
                }
                match early {
                    Some(Err(error)) if error.is_retriable() => on_new.await?,
                    Some(result) => result?,
                    None => first_success(vec![on_new.left_future(), on_pooled.right_future()]).await?,
                }
            }
        };
        let mut pool = self.pool.lock();
        let idle = pool.entry(broker).or_default();
        if idle.len() < POOLED_PER_BROKER_MAX {
            idle.push(connection);
        }
        Ok(value)
    }

    fn take_pooled(&self, broker: Option<i32>) -> Option<Connection> {
        let mut pool = self.pool.lock();
        let idle = pool.get_mut(&broker)?;
        idle.retain_mut(|connection| connection.age() < POOLED_AGE_MAX && connection.is_open());
        idle.pop()
    }

    /// Boxed, because finding a broker's address may itself open a connection.
    fn open(&self, broker: Option<i32>) -> BoxFuture<'_, Result<Connection, Error>> {
        Box::pin(async move {
            let addresses = match broker {
                Some(id) => vec![self.address_of(id).await?],
                None => self.candidates()?,
            };
            let credentials = Credentials::load(&self.endpoint).await?;
            let attempts: Vec<_> = addresses
                .iter()
                .map(|address| handshake::open(&self.endpoint, &credentials, address, broker).boxed())
                .collect();
            first_success(attempts).await.inspect_err(|_| self.brokers.lock().is_stale = true)
        })
    }

    async fn address_of(&self, broker: i32) -> Result<String, Error> {
        let known = || self.brokers.lock().addresses.get(&broker).cloned();
        let is_stale = self.brokers.lock().is_stale;
        if is_stale || known().is_none() {
            self.metadata(Some(&[])).await?;
        }
        known().ok_or_else(|| Error::unavailable(format!("broker {broker} of the source is offline")))
    }

    /// The addresses at which to look for any broker, in order.
    fn candidates(&self) -> Result<Vec<String>, Error> {
        let servers = self.endpoint.bootstrap_servers.iter().map(|server| normalized(server));
        let mut candidates =
            servers.collect::<Result<Vec<_>, _>>().map_err(|cause| Error::permanent(cause.to_string()))?;
        let mut known = self.brokers.lock();
        let mut others: Vec<_> =
            known.addresses.values().filter(|address| !candidates.contains(address)).cloned().collect();
        for list in [&mut candidates, &mut others] {
            let first = known.rotation % list.len().max(1);
            list.rotate_left(first);
        }
        known.rotation = known.rotation.wrapping_add(1);
        candidates.extend(others.into_iter().take(FALLBACK_BROKERS_MAX));
        Ok(candidates)
    }
}

/// `host:port` in lower case.
pub(crate) fn normalized(server: &str) -> Result<String, semel_model::input::AddressError> {
    semel_model::input::address(server, 9092).map(|address| address.to_ascii_lowercase())
}

/// Whether a request changes nothing.
fn is_read(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::ApiVersions
            | ApiKey::Metadata
            | ApiKey::Fetch
            | ApiKey::OffsetFetch
            | ApiKey::FindCoordinator
            | ApiKey::OffsetForLeaderEpoch
    ) || key.name().starts_with("List")
        || key.name().contains("Describe")
}
