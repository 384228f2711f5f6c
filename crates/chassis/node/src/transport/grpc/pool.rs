//! A cache of channels to other nodes.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Channel, ChannelConfig, ChannelError, channel};

const CHANNELS_MAX: usize = 1024;
/// The default of Kafka's `connections.max.idle.ms`.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// One [`Channel`] for each address and `Kind` of traffic. Kinds share no connection, nor do pools, so one cannot stall another.
///
/// Callers pass a node's current address each time, so a node that has moved gets a new channel. Opening a channel evicts the idle
/// ones, and the least recently used one if the pool is full. A pool that does not grow therefore keeps its connections warm.
/// Eviction interrupts nothing: a connection closes after its last call or stream.
#[derive(Debug)]
pub struct ChannelPool<Kind = ()>(Mutex<ByAddress<Kind>>);

type ByAddress<Kind> = BTreeMap<String, BTreeMap<Kind, PooledChannel>>;

#[derive(Debug)]
struct PooledChannel {
    channel: Channel,
    last_used: Instant,
}

impl<Kind> Default for ChannelPool<Kind> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl ChannelPool {
    /// The channel to `address`, in a pool with one kind of traffic.
    pub fn get(&self, address: &str) -> Result<Channel, ChannelError> {
        self.get_for(address, ())
    }
}

impl<Kind: Ord> ChannelPool<Kind> {
    /// The channel to `address` (`host:port`) for `kind`. It connects on first use. Must be called within a runtime.
    pub fn get_for(&self, address: &str, kind: Kind) -> Result<Channel, ChannelError> {
        self.get_at(address, kind, Instant::now())
    }

    /// Whether the pool has that channel.
    pub fn contains(&self, address: &str, kind: &Kind) -> bool {
        self.0.lock().get(address).is_some_and(|kinds| kinds.contains_key(kind))
    }

    /// Evicts the channels to addresses that are no longer needed. The others count as used: the pool cannot see their streams.
    pub fn retain(&self, mut is_needed: impl FnMut(&str) -> bool) {
        let (mut channels, now) = (self.0.lock(), Instant::now());
        channels.retain(|address, _| is_needed(address));
        channels.values_mut().flat_map(BTreeMap::values_mut).for_each(|pooled| pooled.last_used = now);
    }

    fn get_at(&self, address: &str, kind: Kind, now: Instant) -> Result<Channel, ChannelError> {
        let mut channels = self.0.lock();
        if let Some(pooled) = channels.get_mut(address).and_then(|kinds| kinds.get_mut(&kind)) {
            pooled.last_used = now;
            return Ok(pooled.channel.clone());
        }
        let channel = channel(address, &ChannelConfig::default())?;
        evict(&mut channels, now);
        let pooled = PooledChannel { channel: channel.clone(), last_used: now };
        channels.entry(address.to_owned()).or_default().insert(kind, pooled);
        Ok(channel)
    }
}

fn evict<Kind: Ord>(channels: &mut ByAddress<Kind>, now: Instant) {
    let uses = channels.values().flat_map(BTreeMap::values).map(|pooled| pooled.last_used);
    let mut oldest = if uses.clone().count() >= CHANNELS_MAX { uses.min() } else { None };
    channels.retain(|_, kinds| {
        kinds.retain(|_, pooled| {
            // Many may be equally old, and only one has to go.
            let is_displaced = oldest.take_if(|oldest| *oldest == pooled.last_used).is_some();
            !is_displaced && now - pooled.last_used < IDLE_TIMEOUT
        });
        !kinds.is_empty()
    });
}

#[cfg(test)]
mod tests {
    use tokio::{net::TcpListener, time::timeout};
    use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

    use super::*;

    #[tokio::test]
    async fn each_kind_has_one_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (pool, address) = (ChannelPool::default(), listener.local_addr().unwrap().to_string());
        for kind in ["appends", "fetches", "appends"] {
            let mut client = HealthClient::new(pool.get_for(&address, kind).unwrap());
            tokio::spawn(async move { client.check(HealthCheckRequest::default()).await });
        }
        let accept = |millis| timeout(Duration::from_millis(millis), listener.accept());
        let _open = (accept(30_000).await.unwrap(), accept(30_000).await.unwrap());
        assert!(accept(100).await.is_err());
    }

    #[tokio::test]
    async fn a_new_channel_evicts_the_idle_ones() {
        let (pool, start) = (ChannelPool::default(), Instant::now());
        pool.get_at("old:1", (), start).unwrap();
        pool.get_at("busy:1", (), start).unwrap();
        pool.get_at("busy:1", (), start + IDLE_TIMEOUT).unwrap();
        assert!(pool.get_at("no address", (), start + IDLE_TIMEOUT).is_err());
        assert!(pool.contains("old:1", &()));
        pool.get_at("new:1", (), start + IDLE_TIMEOUT).unwrap();
        assert!(pool.0.lock().keys().eq(["busy:1", "new:1"]));
    }

    #[tokio::test]
    async fn a_full_pool_evicts_only_the_least_recently_used() {
        let (pool, start) = (ChannelPool::default(), Instant::now());
        for kind in 0..CHANNELS_MAX {
            pool.get_at("a:1", kind, start).unwrap();
        }
        for kind in [0, CHANNELS_MAX] {
            pool.get_at("a:1", kind, start + Duration::from_secs(1)).unwrap();
        }
        assert!((0..=CHANNELS_MAX).filter(|kind| !pool.contains("a:1", kind)).eq([1]));
    }

    #[tokio::test]
    async fn retained_channels_count_as_used() {
        let (pool, earlier) = (ChannelPool::default(), Instant::now() - Duration::from_secs(1));
        pool.get_at("gone:1", (), earlier).unwrap();
        pool.get_at("live:1", (), earlier).unwrap();
        pool.retain(|address| address == "live:1");
        pool.get_at("new:1", (), earlier + IDLE_TIMEOUT).unwrap();
        assert!(pool.0.lock().keys().eq(["live:1", "new:1"]));
    }
}
