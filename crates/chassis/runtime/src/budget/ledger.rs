//! Who holds how much of a budget, and who gets it next.

use std::collections::BTreeMap;

use super::{Principal, metrics::Usage};

#[derive(Debug)]
pub(super) struct Ledger<Waiter> {
    limit: usize,
    held: BTreeMap<Principal, usize>,
    /// The sum of what users hold, each up to the limit: one user's debt must not take the others' room.
    of_users: usize,
    /// By ticket, with their amounts. None is empty.
    queues: BTreeMap<Principal, BTreeMap<u64, (usize, Waiter)>>,
    last_ticket: u64,
}

impl<Waiter> Ledger<Waiter> {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, held: BTreeMap::new(), of_users: 0, queues: BTreeMap::new(), last_ticket: 0 }
    }

    pub(super) fn set_limit(&mut self, limit: usize) {
        (self.limit, self.of_users) = (limit, self.users().map(|held| held.min(limit)).sum());
    }

    fn fits(&self, principal: &Principal, amount: usize) -> bool {
        let limit =
            if *principal == Principal::Unauthenticated { self.limit.div_ceil(8) } else { self.limit };
        let (held, amount) = (self.held_by(principal), amount.min(limit.max(1)));
        let total = limit.saturating_add(limit.div_ceil(2));
        let leaves_enough = |left: usize| held == 0 || held + amount <= left.saturating_mul(2);
        held + amount <= limit
            && (!matches!(principal, Principal::User(_))
                || held + amount == 0
                || total.checked_sub(self.of_users + amount).is_some_and(leaves_enough))
    }

    pub(super) const fn limit(&self) -> usize {
        self.limit
    }

    pub(super) fn has_waiters(&self, principal: &Principal) -> bool {
        self.queues.contains_key(principal)
    }

    pub(super) fn may_take(&self, principal: &Principal, amount: usize) -> bool {
        (amount == 0 || !self.queues.contains_key(principal)) && self.fits(principal, amount)
    }

    pub(super) fn try_take(&mut self, principal: &Principal, amount: usize) -> bool {
        let may_take = self.may_take(principal, amount);
        if may_take && amount > 0 {
            self.replace(principal, 0, amount);
        }
        may_take
    }

    /// Changes one of a principal's amounts.
    pub(super) fn replace(&mut self, principal: &Principal, old: usize, new: usize) {
        let held = self.held.entry(principal.clone()).or_default();
        let before = std::mem::replace(held, *held - old + new);
        if matches!(principal, Principal::User(_)) {
            self.of_users = self.of_users - before.min(self.limit) + self.limit.min(*held);
        }
        if *held == 0 {
            self.held.remove(principal);
        }
    }

    pub(super) fn enqueue(&mut self, principal: &Principal, amount: usize, waiter: Waiter) -> u64 {
        self.last_ticket += 1;
        // Who only waits for the end of a debt takes nothing from the others, and goes first.
        let ticket = self.last_ticket | u64::from(amount > 0) << 63;
        self.queues.entry(principal.clone()).or_default().insert(ticket, (amount, waiter));
        ticket
    }

    /// False if it has been granted.
    pub(super) fn withdraw(&mut self, principal: &Principal, ticket: u64) -> bool {
        self.dequeue(principal, ticket).is_some()
    }

    /// Takes the amount of the next waiter that fits. The principal that holds least comes first.
    pub(super) fn grant(&mut self) -> Option<Waiter> {
        let heads = self.queues.iter().filter_map(|(principal, queue)| {
            let (ticket, (amount, _)) = queue.first_key_value()?;
            self.fits(principal, *amount).then(|| (self.held_by(principal), *ticket, principal))
        });
        let (ticket, principal) = heads.min().map(|(_, ticket, principal)| (ticket, principal.clone()))?;
        let (amount, waiter) = self.dequeue(&principal, ticket)?;
        self.replace(&principal, 0, amount);
        Some(waiter)
    }

    pub(super) fn usage(&self) -> Usage {
        Usage {
            waiting: self.queues.values().map(BTreeMap::len).sum(),
            ..Usage::of(self.limit, self.held.iter().map(|(principal, held)| (principal, *held)))
        }
    }

    fn dequeue(&mut self, principal: &Principal, ticket: u64) -> Option<(usize, Waiter)> {
        let queue = self.queues.get_mut(principal)?;
        let found = queue.remove(&ticket);
        if queue.is_empty() {
            self.queues.remove(principal);
        }
        found
    }

    pub(super) fn held_by(&self, principal: &Principal) -> usize {
        self.held.get(principal).copied().unwrap_or(0)
    }

    fn users(&self) -> impl Iterator<Item = usize> {
        self.held
            .iter()
            .filter(|(principal, _)| matches!(principal, Principal::User(_)))
            .map(|(_, held)| *held)
    }
}
