//! Internal to Semel.
//! Whatever principals share: memory, threads, streams and the rows of tables.
//!
//! A [`Budget`] has a *limit*, which one user alone can take. All users together have half as much again, and none may hold more than
//! twice what is left of that. So beside a user at its limit the next one gets a third of it, and busy users end up with equal parts.
//! Nodes have a limit of their own, and all unauthenticated callers an eighth.
//!
//! Connections can be taken back, so [`Connections`] needs no such headroom.

mod block_on;
mod connections;
pub mod decoding;
mod lanes;
mod ledger;
pub mod memory;
pub mod metrics;
mod rest;
#[cfg(test)]
mod tests;

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use parking_lot::Mutex;
use tokio::sync::oneshot;

pub use self::{
    block_on::block_on,
    connections::{Connections, Seat},
    lanes::Lanes,
    memory::{buffer_bytes, request_entries_max},
    rest::rest,
};
use self::{ledger::Ledger, metrics::Usage};

/// The holder of a share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Principal {
    /// All nodes of the cluster.
    Node,
    /// All callers that have yet to log in.
    Unauthenticated,
    /// A user, which is `ANONYMOUS` where no login is asked for.
    User(Arc<str>),
}

/// A shared resource. Cheap to clone; all clones are one.
#[derive(Clone, Debug)]
pub struct Budget(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    name: &'static str,
    ledger: Mutex<Ledger<oneshot::Sender<()>>>,
}

/// One principal's part of a budget.
#[derive(Clone, Debug)]
pub struct Share {
    budget: Budget,
    principal: Principal,
}

/// An amount that is held until this is dropped.
#[derive(Debug)]
pub struct Permit {
    share: Share,
    amount: usize,
}

/// A place in a principal's queue. It gets its amount also while it is not polled, and so holds up nobody behind it.
#[derive(Debug)]
#[must_use]
pub struct Acquire {
    permit: Option<Permit>,
    queued: Option<(u64, oneshot::Receiver<()>)>,
}

impl Budget {
    /// `name` is its label in the metrics, and its row in the manual's table.
    #[must_use]
    pub fn new(name: &'static str, limit: usize) -> Self {
        let shared = Arc::new(Shared { name, ledger: Mutex::new(Ledger::new(limit)) });
        metrics::add(name, &shared);
        Self(shared)
    }

    /// A budget of at most `bytes_max`, and less where the process has little memory.
    #[must_use]
    pub fn of_memory(allotment: memory::Allotment, bytes_max: usize) -> Self {
        Self::new(allotment.name, allotment.bytes(bytes_max))
    }

    /// The share of a principal.
    #[must_use]
    pub fn of(&self, principal: impl Into<Principal>) -> Share {
        Share { budget: self.clone(), principal: principal.into() }
    }

    /// What all principals hold.
    #[must_use]
    pub fn used(&self) -> usize {
        let usage = self.0.ledger.lock().usage();
        usage.users + usage.unauthenticated + usage.nodes
    }

    /// Whether a request of any principal waits.
    #[must_use]
    pub fn has_waiters(&self) -> bool {
        self.0.ledger.lock().usage().waiting > 0
    }

    /// For a limit that is a setting. What is held stays.
    pub fn set_limit(&self, limit: usize) {
        self.change(|ledger| ledger.set_limit(limit));
    }

    fn change<T>(&self, change: impl FnOnce(&mut Ledger<oneshot::Sender<()>>) -> T) -> T {
        let mut ledger = self.0.ledger.lock();
        let result = change(&mut ledger);
        while let Some(granted) = ledger.grant() {
            // One that is being dropped gives the amount back.
            let _ = granted.send(());
        }
        result
    }
}

impl metrics::Measured for Shared {
    fn usage(&self) -> Usage {
        self.ledger.lock().usage()
    }
}

impl Share {
    /// Waits behind the principal's earlier requests, and behind nobody else's. More than the limit is granted as if it were the limit.
    pub fn acquire(&self, amount: usize) -> Acquire {
        let mut ledger = self.budget.0.ledger.lock();
        let queued = (!ledger.try_take(&self.principal, amount)).then(|| {
            metrics::exhausted(self.budget.0.name);
            let (sender, granted) = oneshot::channel();
            (ledger.enqueue(&self.principal, amount, sender), granted)
        });
        Acquire { permit: Some(Permit { share: self.clone(), amount }), queued }
    }

    /// `None` if it would have to wait.
    #[must_use]
    pub fn try_acquire(&self, amount: usize) -> Option<Permit> {
        let mut permit = self.charge(0);
        permit.try_grow(amount).then_some(permit)
    }

    /// Counts what exists already, also beyond the share. That holds back this principal alone.
    #[must_use]
    pub fn charge(&self, amount: usize) -> Permit {
        let mut permit = Permit { share: self.clone(), amount: 0 };
        permit.resize(amount);
        permit
    }

    /// Whether the principal has used up its share, or waits for it.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        !self.budget.0.ledger.lock().may_take(&self.principal, 1)
    }

    /// Whether a request of the principal waits.
    #[must_use]
    pub fn has_waiters(&self) -> bool {
        self.budget.0.ledger.lock().has_waiters(&self.principal)
    }

    /// The most that one principal gets.
    #[must_use]
    pub fn limit(&self) -> usize {
        self.budget.0.ledger.lock().limit()
    }

    /// What the principal holds.
    #[must_use]
    pub fn held(&self) -> usize {
        self.budget.0.ledger.lock().held_by(&self.principal)
    }

    /// Its holder.
    #[must_use]
    pub const fn principal(&self) -> &Principal {
        &self.principal
    }
}

impl Permit {
    /// What it holds.
    #[must_use]
    pub const fn amount(&self) -> usize {
        self.amount
    }

    /// What it was taken from.
    #[must_use]
    pub const fn share(&self) -> &Share {
        &self.share
    }

    /// Takes `more`, unless it would have to wait.
    #[must_use]
    pub fn try_grow(&mut self, more: usize) -> bool {
        let Share { budget, principal } = &self.share;
        let is_taken = budget.0.ledger.lock().try_take(principal, more);
        if is_taken {
            self.amount += more;
        } else {
            metrics::exhausted(budget.0.name);
        }
        is_taken
    }

    /// Gives some back, or takes more as [`Share::charge`] does.
    pub fn resize(&mut self, amount: usize) {
        let before = std::mem::replace(&mut self.amount, amount);
        if before != amount {
            self.share.budget.change(|ledger| ledger.replace(&self.share.principal, before, amount));
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.resize(0);
    }
}

impl Future for Acquire {
    type Output = Permit;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Permit> {
        if self.queued.as_mut().is_some_and(|(_, granted)| Pin::new(granted).poll(cx).is_pending()) {
            return Poll::Pending;
        }
        self.queued = None;
        Poll::Ready(self.permit.take().expect("a future is not polled after its end"))
    }
}

impl Drop for Acquire {
    fn drop(&mut self) {
        if let (Some((ticket, _)), Some(Permit { share, amount })) = (&self.queued, &mut self.permit)
            && share.budget.change(|ledger| ledger.withdraw(&share.principal, *ticket))
        {
            *amount = 0;
        }
    }
}
