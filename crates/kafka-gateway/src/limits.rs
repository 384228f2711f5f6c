//! Limits on connections, which may change while the listeners serve.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio::sync::Notify;

/// `max.connections` and `max.connections.per.ip`, with the connections that count against them. All clones are one.
#[derive(Clone, Debug)]
pub struct ConnectionLimits(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    counts: Mutex<Counts>,
    changed: Notify,
}

#[derive(Debug)]
struct Counts {
    total_max: usize,
    per_ip_max: usize,
    total: usize,
    per_ip: BTreeMap<IpAddr, usize>,
}

/// One connection's share of the limits, until it is dropped.
pub(crate) struct Permit {
    limits: ConnectionLimits,
    ip: IpAddr,
}

impl ConnectionLimits {
    /// Without connections.
    #[must_use]
    pub fn new(total_max: usize, per_ip_max: usize) -> Self {
        let counts = Counts { total_max, per_ip_max, total: 0, per_ip: BTreeMap::new() };
        Self(Arc::new(Shared { counts: Mutex::new(counts), changed: Notify::new() }))
    }

    /// For connections from now on. Those that are open stay, as in Kafka.
    pub fn set(&self, total_max: usize, per_ip_max: usize) {
        let mut counts = self.counts();
        (counts.total_max, counts.per_ip_max) = (total_max, per_ip_max);
        drop(counts);
        self.0.changed.notify_waiters();
    }

    /// The limit of all connections, if it is reached.
    #[doc(hidden)]
    #[must_use]
    pub fn reached(&self) -> Option<usize> {
        let counts = self.counts();
        (counts.total >= counts.total_max).then_some(counts.total_max)
    }

    /// Waits while there are too many connections in all. `None`: the address has too many.
    pub(crate) async fn admit(&self, ip: IpAddr) -> Option<Permit> {
        loop {
            // Made before the look, so that no change after it is missed.
            let changed = self.0.changed.notified();
            {
                let mut counts = self.counts();
                if counts.total < counts.total_max {
                    if counts.per_ip.get(&ip).copied().unwrap_or(0) >= counts.per_ip_max {
                        return None;
                    }
                    counts.total += 1;
                    *counts.per_ip.entry(ip).or_default() += 1;
                    return Some(Permit { limits: self.clone(), ip });
                }
            }
            changed.await;
        }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.limits.counts();
        counts.total -= 1;
        if let Some(count) = counts.per_ip.get_mut(&self.ip) {
            *count -= 1;
            if *count == 0 {
                counts.per_ip.remove(&self.ip);
            }
        }
        drop(counts);
        self.limits.0.changed.notify_waiters();
    }
}
