//! A budget in which small requests pass large ones.

use super::{Budget, Permit, Principal, memory::Allotment};

const SMALL_BYTES_MAX: usize = 16 << 10;

/// Memory for requests, of which an eighth is kept for small ones: large ones may arrive slowly, and hold their room meanwhile.
#[derive(Clone, Debug)]
pub struct Lanes {
    any: Budget,
    small: Budget,
}

impl Lanes {
    /// As [`Budget::of_memory`]. `small_name` is the label of the part for small requests.
    #[must_use]
    pub fn of_memory(allotment: Allotment, small_name: &'static str, bytes_max: usize) -> Self {
        let limit = allotment.bytes(bytes_max);
        Self {
            any: Budget::new(allotment.name, limit - limit / 8),
            small: Budget::new(small_name, limit / 8),
        }
    }

    /// Waits for the room of one request.
    pub async fn acquire(&self, principal: Principal, bytes: usize) -> Permit {
        let share = self.any.of(principal);
        let pass = || self.small.of(share.principal().clone()).try_acquire(bytes);
        match share.try_acquire(bytes).or_else(|| (bytes <= SMALL_BYTES_MAX).then(pass)?) {
            Some(permit) => permit,
            None => share.acquire(bytes).await,
        }
    }
}
