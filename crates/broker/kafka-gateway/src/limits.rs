//! Limits on connections, which may change while the listeners serve.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use semel_runtime::budget::{Connections, Seat};
use tokio_util::sync::CancellationToken;

/// `max.connections` and `max.connections.per.ip`, with the connections that count against them. All clones are one.
#[derive(Clone, Debug)]
pub struct ConnectionLimits(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    counts: Mutex<Counts>,
    all: Connections,
}

#[derive(Debug)]
struct Counts {
    per_ip_max: usize,
    per_ip: BTreeMap<IpAddr, usize>,
}

/// One connection's share of its address's limit, until it is dropped.
pub(crate) struct Permit {
    limits: ConnectionLimits,
    ip: IpAddr,
}

impl ConnectionLimits {
    /// Without connections.
    #[must_use]
    pub fn new(total_max: usize, per_ip_max: usize) -> Self {
        let counts = Counts { per_ip_max, per_ip: BTreeMap::new() };
        Self(Arc::new(Shared {
            counts: Mutex::new(counts),
            all: Connections::new("kafka_connections", total_max),
        }))
    }

    /// For connections from now on. Those that are open stay, as in Kafka.
    pub fn set(&self, total_max: usize, per_ip_max: usize) {
        self.counts().per_ip_max = per_ip_max;
        self.0.all.set_limit(total_max);
    }

    /// The limit of all connections, if it is reached.
    #[must_use]
    pub fn reached(&self) -> Option<usize> {
        self.0.all.reached()
    }

    /// Waits while there are too many connections in all. `None`: the address has too many.
    pub(crate) async fn admit(
        &self,
        ip: IpAddr,
        has_logins: bool,
        close: CancellationToken,
    ) -> Option<(Permit, Seat)> {
        let seat = self.0.all.admit(has_logins, close).await;
        let mut counts = self.counts();
        if counts.per_ip.get(&ip).copied().unwrap_or(0) >= counts.per_ip_max {
            return None;
        }
        *counts.per_ip.entry(ip).or_default() += 1;
        Some((Permit { limits: self.clone(), ip }, seat))
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.limits.counts();
        if let Some(count) = counts.per_ip.get_mut(&self.ip) {
            *count -= 1;
            if *count == 0 {
                counts.per_ip.remove(&self.ip);
            }
        }
    }
}
