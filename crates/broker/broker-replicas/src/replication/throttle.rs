//! One of this broker's rates for replicas that are being filled (KIP-73): what it sends them, and what it takes for them.

use std::time::Duration;

use parking_lot::Mutex;
use semel_metadata::{
    ClusterImage,
    config::{
        FOLLOWER_RATE, FileOwner, LEADER_RATE, broker::SEMEL_AUTO_REASSIGN_RATE, resolve::given,
        throttled_rate,
    },
};
use semel_model::{BrokerId, Millis};
use semel_partition::throttle::Quota;

use crate::Partition;

/// Which end of the replication is held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Leader,
    Follower,
    /// The leader's, for automatic reassignments. They have a rate of their own.
    AutoMoves,
}

/// A rate, shared by all partitions that are throttled on that side.
pub(crate) struct Throttle {
    me: BrokerId,
    side: Side,
    quota: Mutex<Quota>,
}

impl Throttle {
    pub(crate) fn new(me: BrokerId, side: Side) -> Self {
        Self { me, side, quota: Mutex::default() }
    }

    /// Bytes a second for the copy of `partition` on `follower`; `None`: it is not held back. Whom producers wait for never is.
    pub(crate) fn rate(
        &self,
        image: &ClusterImage,
        partition: &Partition,
        follower: BrokerId,
    ) -> Option<u64> {
        // Each is hardly ever set, so it is looked at first.
        match self.side {
            Side::Leader => throttled_rate(image, self.me, LEADER_RATE).filter(|_| {
                // Before the metadata says that it is in sync.
                partition.settings().throttled_as_leader.contains(partition.id.partition, self.me)
                    && !partition.waits_for(follower)
            }),
            Side::Follower => throttled_rate(image, self.me, FOLLOWER_RATE).filter(|_| {
                partition.settings().throttled_as_follower.contains(partition.id.partition, self.me)
                    && !image.partition(partition.id).is_some_and(|state| state.isr.contains(&follower))
            }),
            Side::AutoMoves => {
                image
                    .auto_move(partition.id)
                    .filter(|moved| moved.to == follower && !partition.waits_for(follower))?;
                let key = SEMEL_AUTO_REASSIGN_RATE;
                Some(
                    given(image, FileOwner::Controller, None, key)
                        .unwrap_or_else(|| key.default_value())
                        .unsigned_abs(),
                )
            }
        }
    }

    /// Bytes that may go now, or how long there is no room.
    pub(crate) fn room(&self, rate: u64, now: Duration) -> Result<u64, Millis> {
        let mut quota = self.quota.lock();
        match quota.room(rate, now) {
            0 => Err(quota.wait(rate)),
            room => Ok(room),
        }
    }

    /// Whether records that are produced during a copy are sent on top of the rate, so that every copy ends.
    pub(crate) fn spares_new_records(&self) -> bool {
        self.side == Side::AutoMoves
    }

    pub(crate) fn take(&self, bytes: u64) {
        self.quota.lock().take(bytes);
    }
}
