//! A bounded pool of things that one call uses at a time.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use semel_broker_ops::RequestContext;
use semel_runtime::budget::{Budget, Permit};

use crate::shares::principal;

/// Items in use at a time; further calls wait.
const IN_USE_MAX: usize = 2048;
/// Beyond so many idle items, the oldest is dropped.
const IDLE_MAX: usize = 2 * IN_USE_MAX;

/// Idle items, and the permits to use one.
pub(crate) struct Pool<T> {
    /// Each with its user, oldest first. Another user's producer id would count against the caller's `producer_ids_rate`.
    idle: Mutex<VecDeque<(Arc<str>, T)>>,
    permits: Budget,
}

impl<T> Pool<T> {
    pub(crate) fn new(budget: &'static str) -> Self {
        Self { idle: Mutex::default(), permits: Budget::new(budget, IN_USE_MAX) }
    }

    /// The item that this user had last, so that few are ever made; without one the caller makes it. The permit is to be kept until
    /// the item is put back.
    pub(crate) async fn take(&self, context: &RequestContext) -> (Option<T>, Permit) {
        let permit = self.permits.of(principal(context)).acquire(1).await;
        let mut idle = self.idle.lock();
        let last = idle.iter().rposition(|(user, _)| *user == context.principal);
        (last.and_then(|at| idle.remove(at)).map(|(_, item)| item), permit)
    }

    pub(crate) fn put(&self, context: &RequestContext, item: T) {
        let mut idle = self.idle.lock();
        if idle.len() >= IDLE_MAX {
            idle.pop_front();
        }
        idle.push_back((context.principal.clone(), item));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::shares::tests::caller;

    #[test]
    fn a_user_gets_only_its_share_and_its_own_items() {
        let pool = Pool::<u8>::new("test");
        let take = |user: &str| pool.take(&caller(user, "")).now_or_never();
        let mut held: Vec<_> = std::iter::from_fn(|| take("slow")).collect();
        assert_eq!(held.len(), IN_USE_MAX);
        pool.put(&caller("slow", ""), 7);
        assert_eq!(take("other").unwrap().0, None);
        held.pop();
        assert_eq!(take("slow").unwrap().0, Some(7));
    }
}
