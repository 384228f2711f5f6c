//! A bounded pool of things that one call uses at a time.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Items in use at a time; further calls wait.
const IN_USE_MAX: usize = 1024;

/// Idle items, and the permits to use one.
pub(crate) struct Pool<T> {
    idle: Mutex<Vec<T>>,
    permits: Arc<Semaphore>,
}

impl<T> Default for Pool<T> {
    fn default() -> Self {
        Self { idle: Mutex::default(), permits: Arc::new(Semaphore::new(IN_USE_MAX)) }
    }
}

impl<T> Pool<T> {
    /// The item that was used last, so that few are ever made; without one the caller makes it. The permit is to be kept until the
    /// item is put back.
    pub(crate) async fn take(&self) -> (Option<T>, OwnedSemaphorePermit) {
        let permit = self.permits.clone().acquire_owned().await.expect("nothing closes a pool's semaphore");
        (self.idle.lock().pop(), permit)
    }

    pub(crate) fn put(&self, item: T) {
        self.idle.lock().push(item);
    }
}
