//! A bounded pool of things that one call uses at a time.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use semel_broker_ops::RequestContext;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Items in use at a time; further calls wait.
const IN_USE_MAX: usize = 2048;
/// The same for one user and client id, so that a client whose calls wait for its quota leaves items for the others.
const IN_USE_BY_CLIENT_MAX: usize = 512;

/// A user and a client id.
type Client = (Arc<str>, Arc<str>);

/// Idle items, and the permits to use one.
pub(crate) struct Pool<T> {
    idle: Mutex<Vec<T>>,
    permits: Arc<Semaphore>,
    /// A client's semaphore lives as long as one of its calls has a permit or waits for one.
    permits_by_client: Mutex<BTreeMap<Client, Weak<Semaphore>>>,
}

/// The right to use an item.
pub(crate) struct Permit {
    _of_client: OwnedSemaphorePermit,
    _of_pool: OwnedSemaphorePermit,
}

impl<T> Default for Pool<T> {
    fn default() -> Self {
        Self {
            idle: Mutex::default(),
            permits: Arc::new(Semaphore::new(IN_USE_MAX)),
            permits_by_client: Mutex::default(),
        }
    }
}

impl<T> Pool<T> {
    /// The item that was used last, so that few are ever made; without one the caller makes it. The permit is to be kept until the
    /// item is put back.
    pub(crate) async fn take(&self, context: &RequestContext) -> (Option<T>, Permit) {
        let acquire = |permits: Arc<Semaphore>| async {
            permits.acquire_owned().await.expect("nothing closes a pool's semaphores")
        };
        let _of_client = acquire(self.permits_of(context)).await;
        let _of_pool = acquire(self.permits.clone()).await;
        (self.idle.lock().pop(), Permit { _of_client, _of_pool })
    }

    pub(crate) fn put(&self, item: T) {
        self.idle.lock().push(item);
    }

    fn permits_of(&self, context: &RequestContext) -> Arc<Semaphore> {
        let client = (context.principal.clone(), context.client_id.clone());
        let mut known = self.permits_by_client.lock();
        known.get(&client).and_then(Weak::upgrade).unwrap_or_else(|| {
            if known.len().is_power_of_two() {
                known.retain(|_, permits| permits.strong_count() > 0);
            }
            let permits = Arc::new(Semaphore::new(IN_USE_BY_CLIENT_MAX));
            known.insert(client, Arc::downgrade(&permits));
            permits
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn one_client_cannot_take_all() {
        let pool = Pool::<u8>::default();
        let take = |client_id: &str| {
            let context = RequestContext { client_id: client_id.into(), ..RequestContext::broker().clone() };
            pool.take(&context).now_or_never()
        };
        let mut held: Vec<_> = std::iter::from_fn(|| take("slow")).collect();
        assert_eq!(held.len(), IN_USE_BY_CLIENT_MAX);
        assert!((0..1000).all(|other| take(&other.to_string()).is_some()));
        assert!(pool.permits_by_client.lock().len() <= 2);
        pool.put(7);
        held.pop();
        assert_eq!(take("slow").unwrap().0, Some(7));
    }
}
