//! The memory and the disk space that all key indexes of a node share.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// The bounds of a [`KeyBudget`], in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyLimits {
    /// For unsealed keys and filters together. Filters get three quarters at the most.
    pub memory_bytes: u64,
    /// For runs, and for the keys that are still to be sealed. A merge takes the size of its runs once more while it lasts.
    pub disk_bytes: u64,
}

/// The node's keys have reached their bound on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the idempotency keys of this broker have reached semel.idempotency.disk.bytes of {limit_bytes}: new keys are refused until \
     others expire"
)]
pub struct KeysFull {
    /// The bound.
    pub limit_bytes: u64,
}

/// The resources that the key indexes of a node use, and their limits.
#[derive(Debug)]
pub struct KeyBudget {
    memory_bytes_max: AtomicU64,
    disk_bytes_max: AtomicU64,
    /// By [`Resource`].
    used: [AtomicU64; 3],
    pub(super) hash_seed: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Resource {
    Tails,
    Filters,
    Disk,
}

impl KeyBudget {
    /// `hash_seed` keeps producers from choosing keys that collide in the tables in memory.
    #[must_use]
    pub fn new(limits: KeyLimits, hash_seed: u64) -> Self {
        Self {
            memory_bytes_max: limits.memory_bytes.into(),
            disk_bytes_max: limits.disk_bytes.into(),
            used: Default::default(),
            hash_seed,
        }
    }

    /// Puts other limits in force.
    pub fn set_limits(&self, limits: KeyLimits) {
        self.memory_bytes_max.store(limits.memory_bytes, Relaxed);
        self.disk_bytes_max.store(limits.disk_bytes, Relaxed);
    }

    /// The memory of unsealed keys and filters.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.used(Resource::Tails) + self.used(Resource::Filters)
    }

    /// The disk space of runs, and what the unsealed keys will take.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.used(Resource::Disk)
    }

    /// The memory that filters may take.
    #[must_use]
    pub fn filter_bytes_max(&self) -> u64 {
        self.memory_bytes_max.load(Relaxed) / 4 * 3
    }

    /// Whether unsealed keys take half of the memory that filters leave. Sealing then keeps appends from waiting for it.
    #[must_use]
    pub fn is_under_pressure(&self) -> bool {
        self.used(Resource::Tails) > self.tail_bytes_max() / 2
    }

    pub(super) fn is_out_of_memory(&self) -> bool {
        self.used(Resource::Tails) > self.tail_bytes_max()
    }

    pub(super) fn check_disk(&self) -> Result<(), KeysFull> {
        let limit_bytes = self.disk_bytes_max.load(Relaxed);
        if self.disk_bytes() < limit_bytes { Ok(()) } else { Err(KeysFull { limit_bytes }) }
    }

    /// Whether so much memory for a filter is hardly missed by others.
    pub(super) fn can_spare(&self, filter_bytes: u64) -> bool {
        self.used(Resource::Filters) + filter_bytes <= self.filter_bytes_max() / 6
    }

    /// Reserves the memory of a filter, if there is that much.
    pub(super) fn reserve_filter(self: &Arc<Self>, bytes: u64) -> Option<Charge> {
        let charge = Charge::new(self, Resource::Filters, bytes);
        let fits = self.used(Resource::Filters) <= self.filter_bytes_max()
            && self.memory_bytes() <= self.memory_bytes_max.load(Relaxed);
        fits.then_some(charge)
    }

    fn tail_bytes_max(&self) -> u64 {
        self.memory_bytes_max
            .load(Relaxed)
            .saturating_sub(self.used(Resource::Filters).min(self.filter_bytes_max()))
    }

    fn used(&self, resource: Resource) -> u64 {
        self.used[resource as usize].load(Relaxed)
    }
}

/// A part of the budget, which is given back when this is dropped.
#[derive(Debug)]
pub(super) struct Charge {
    budget: Arc<KeyBudget>,
    resource: Resource,
    bytes: u64,
}

impl Charge {
    pub(super) fn new(budget: &Arc<KeyBudget>, resource: Resource, bytes: u64) -> Self {
        let mut charge = Self { budget: Arc::clone(budget), resource, bytes: 0 };
        charge.set(bytes);
        charge
    }

    pub(super) fn budget(&self) -> &KeyBudget {
        &self.budget
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn set(&mut self, bytes: u64) {
        if bytes != self.bytes {
            // Atomic additions wrap, so this subtracts too.
            self.budget.used[self.resource as usize].fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            self.bytes = bytes;
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
