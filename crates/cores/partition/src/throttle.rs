//! How fast replicas that are being filled are copied (KIP-73), so that moving partitions leaves clients their share.
//!
//! A leader sends without being asked. What a throttled follower wants to take it grants beforehand: [`Allowance`], filled from
//! the [`Quota`] that all of a broker's throttled replicas share. The leader has a quota of its own beside it.

use std::time::Duration;

use semel_model::Millis;

/// How much may go at once after a pause, as a part of a second.
const BURST: u64 = 4;

/// Bytes by a rate that several replicas share. What was taken beyond it is waited for.
#[derive(Debug, Default)]
pub struct Quota {
    /// Bytes that are free; negative: taken beyond the rate.
    free: i64,
    /// When `free` was true; `None`: nothing was asked yet.
    at: Option<Duration>,
}

impl Quota {
    /// Bytes that may be taken now at `rate` bytes a second; 0: none yet. `now` is of a clock that never goes back: with another,
    /// nothing would be copied until it has caught up with itself.
    pub fn room(&mut self, rate: u64, now: Duration) -> u64 {
        let burst = i64::try_from(rate / BURST).unwrap_or(i64::MAX).max(1);
        let passed = self.at.map_or(u128::MAX >> 64, |at| now.saturating_sub(at).as_millis());
        let earned = u128::from(rate).saturating_mul(passed) / 1000;
        // What is less than a byte must not be lost each time somebody asks.
        if earned > 0 || self.at.is_none() {
            self.free = self.free.saturating_add(i64::try_from(earned).unwrap_or(i64::MAX)).min(burst);
            self.at = Some(now);
        }
        u64::try_from(self.free).unwrap_or(0)
    }

    /// Takes bytes, also more than there is room for: a batch is never split.
    pub fn take(&mut self, bytes: u64) {
        self.free = self.free.saturating_sub(i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// Returns bytes that were taken and not used.
    pub fn refund(&mut self, bytes: u64) {
        self.free = self.free.saturating_add_unsigned(bytes);
    }

    /// How long until there is room again, if nobody takes more.
    #[must_use]
    pub fn wait(&self, rate: u64) -> Millis {
        let missing = i128::from(1 - self.free.min(1));
        Millis(i64::try_from(missing * 1000 / i128::from(rate.max(1))).unwrap_or(i64::MAX).max(1))
    }
}

/// What a follower takes of one partition, in bytes since it began to follow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowance {
    taken: u64,
    /// Up to which its leader may send; `None`: no limit.
    max: Option<u64>,
}

impl Allowance {
    /// What the leader is told; `None`: no limit.
    #[must_use]
    pub fn max(&self) -> Option<u64> {
        self.max
    }

    /// Whether the leader must wait for [`grant`](Self::grant).
    #[must_use]
    pub fn is_used_up(&self) -> bool {
        self.max.is_some_and(|max| self.taken >= max)
    }

    /// Batches have come. Gives the bytes that were not granted before.
    pub fn take(&mut self, bytes: u64) -> u64 {
        let before = self.taken;
        self.taken = self.taken.saturating_add(bytes);
        self.max.map_or(0, |max| self.taken.saturating_sub(max.max(before)))
    }

    /// From now on nothing comes that was not granted. No change if that is so already.
    pub fn limit(&mut self) {
        self.max.get_or_insert(self.taken);
    }

    /// Lets the leader send so much more.
    pub fn grant(&mut self, bytes: u64) {
        self.max = Some(self.taken.max(self.max.unwrap_or(0)).saturating_add(bytes));
    }

    /// The leader may send all it has.
    pub fn lift(&mut self) {
        self.max = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_gives_its_rate_and_a_debt_is_waited_for() {
        let mut quota = Quota::default();
        let at = Duration::from_millis;
        assert_eq!(quota.room(1000, at(0)), 250, "a pause may be made up for by a quarter of a second");
        quota.take(1250);
        assert_eq!((quota.room(1000, at(500)), quota.wait(1000)), (0, Millis(501)));
        assert_eq!(quota.room(1000, at(1001)), 1);
        quota.take(1);
        // However often one asks.
        let (mut given, slow) = (0, 100);
        for now in 1001..=11_001 {
            let room = quota.room(slow, at(now));
            quota.take(room);
            given += room;
        }
        assert_eq!(given, 10 * slow);
        assert_eq!(quota.room(0, at(1 << 40)), 0, "a rate of 0 stops them");
    }

    #[test]
    fn what_was_not_granted_is_told() {
        let mut allowance = Allowance::default();
        assert_eq!((allowance.take(100), allowance.is_used_up()), (0, false));
        allowance.limit();
        assert_eq!((allowance.max(), allowance.is_used_up()), (Some(100), true));
        allowance.grant(50);
        assert_eq!((allowance.take(40), allowance.is_used_up()), (0, false));
        assert_eq!(allowance.take(40), 30, "a batch was larger");
        assert_eq!(allowance.take(5), 5, "each byte is told once");
        allowance.grant(10);
        assert_eq!(allowance.max(), Some(195));
        allowance.lift();
        assert_eq!((allowance.take(1000), allowance.is_used_up()), (0, false));
    }
}
