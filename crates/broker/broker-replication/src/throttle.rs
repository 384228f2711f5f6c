//! One of this broker's two rates for replicas that are being filled (KIP-73): what it sends them, and what it takes for them.

use std::time::Duration;

use parking_lot::Mutex;
use semel_broker_replicas::Partition;
use semel_metadata::{
    ClusterImage,
    config::{FOLLOWER_RATE, LEADER_RATE, throttled_rate},
};
use semel_model::{BrokerId, Millis};
use semel_partition::throttle::Quota;

/// Which end of the replication is held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Leader,
    Follower,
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
        let setting = match self.side {
            Side::Leader => LEADER_RATE,
            Side::Follower => FOLLOWER_RATE,
        };
        // Hardly ever set, so it is looked at first.
        let rate = throttled_rate(image, self.me, setting)?;
        let settings = partition.settings();
        let throttled = match self.side {
            Side::Leader => &settings.throttled_as_leader,
            Side::Follower => &settings.throttled_as_follower,
        };
        let is_waited_for = || match self.side {
            // Before the metadata says that it is in sync.
            Side::Leader => partition.waits_for(follower),
            Side::Follower => {
                image.partition(partition.id).is_some_and(|state| state.isr.contains(&follower))
            }
        };
        (throttled.contains(partition.id.partition, self.me) && !is_waited_for()).then_some(rate)
    }

    /// Bytes that may go now, or how long there is no room.
    pub(crate) fn room(&self, rate: u64, now: Duration) -> Result<u64, Millis> {
        let mut quota = self.quota.lock();
        match quota.room(rate, now) {
            0 => Err(quota.wait(rate)),
            room => Ok(room),
        }
    }

    pub(crate) fn take(&self, bytes: u64) {
        self.quota.lock().take(bytes);
    }
}
