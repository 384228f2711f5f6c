//! Bounds of a broker of which each user gets a share, so that one whose calls wait for its quota leaves room for the others.

use std::sync::Arc;

use semel_broker_ops::RequestContext;
use semel_model::ANONYMOUS;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::weak_map::WeakMap;

/// A user, and the client id if it has not logged in: nothing else tells such callers apart.
type Owner = (Arc<str>, Option<Arc<str>>);

/// The permits of a broker.
pub(crate) struct Shares {
    of_broker: Arc<Semaphore>,
    of_users: WeakMap<Owner, Semaphore>,
    share: usize,
}

/// One user's way to the permits. Its own come first, so that it never queues for more of the broker's than its share.
#[derive(Clone)]
pub(crate) struct Share {
    pub(crate) of_user: Arc<Semaphore>,
    pub(crate) of_broker: Arc<Semaphore>,
}

/// Permits of a user and of the broker.
pub(crate) struct Permit {
    _of_user: OwnedSemaphorePermit,
    _of_broker: OwnedSemaphorePermit,
}

impl Shares {
    pub(crate) fn new(all: usize, share: usize) -> Self {
        Self { of_broker: Arc::new(Semaphore::new(all)), of_users: WeakMap::default(), share }
    }

    pub(crate) fn of(&self, context: &RequestContext) -> Share {
        let client_id = (*context.principal == *ANONYMOUS).then(|| context.client_id.clone());
        let owner = (context.principal.clone(), client_id);
        let of_user = self.of_users.get_or_make(owner, || Semaphore::new(self.share));
        Share { of_user, of_broker: self.of_broker.clone() }
    }
}

impl Share {
    /// Waits for `count` permits, which must not be more than a share.
    pub(crate) async fn acquire(&self, count: u32) -> Permit {
        let acquire = |permits: Arc<Semaphore>| async move {
            permits.acquire_many_owned(count).await.expect("nothing closes these semaphores")
        };
        let _of_user = acquire(self.of_user.clone()).await;
        Permit { _of_user, _of_broker: acquire(self.of_broker.clone()).await }
    }

    pub(crate) fn try_acquire(&self) -> Option<Permit> {
        let _of_user = self.of_user.clone().try_acquire_owned().ok()?;
        Some(Permit { _of_user, _of_broker: self.of_broker.clone().try_acquire_owned().ok()? })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn caller(user: &str, client_id: &str) -> RequestContext {
        RequestContext {
            principal: user.into(),
            client_id: client_id.into(),
            ..RequestContext::broker().clone()
        }
    }

    #[test]
    fn a_user_has_one_share_whatever_it_calls_itself() {
        let shares = Shares::new(3, 1);
        let take = |user, client_id| shares.of(&caller(user, client_id)).try_acquire();
        let held = [
            take("ann", "a"),
            take("ann", "b"),
            take(ANONYMOUS, "a"),
            take(ANONYMOUS, "b"),
            take("bob", "a"),
        ];
        assert_eq!(held.each_ref().map(Option::is_some), [true, false, true, true, false]);
        drop(held);
        assert!(take("ann", "b").is_some());
    }
}
