//! Retention waits for readers. This loop finds out where they are, and keeps their holds from filling a disk.

mod lookup;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use semel_broker_replicas::{
    HoldCost, Isolation, Partition, Partitions, ReaderHolds, RecordCounter, membership::Membership,
};
use semel_env::Clock;
use semel_metadata::{ClusterImage, config::broker::LOG_RETENTION_CHECK_INTERVAL_MS, planner::auto::Usage};
use semel_model::{BrokerId, Timestamp};
use semel_node::transport::grpc::ChannelPool;
use semel_partition::holds::is_crowding;
use tokio::task::spawn_blocking;

use crate::{auto_reassign::AutoReassign, peers::BRIEF};

/// The longest pause while a reader has not responded, or a disk is short of space.
const RETRY: Duration = Duration::from_secs(10);
/// The shortest pause, however often retention runs.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// The batches that are looked at to tell whether a reader lacks more than transaction markers.
const BATCHES_MAX: usize = 16;

/// Keeps the holds of the partitions that this broker leads.
pub struct Holds {
    membership: Arc<Membership>,
    partitions: Arc<Partitions>,
    disks: Arc<AutoReassign>,
    clock: Arc<dyn Clock>,
    channels: ChannelPool,
}

/// A disk with replicas of partitions that are led here: a log directory of this broker, or all of another's.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Disk {
    Own(std::path::PathBuf),
    Of(BrokerId),
}

type Held = (Arc<Partition>, HoldCost);

impl Holds {
    /// `disks` tells how full the followers' disks are.
    #[must_use]
    pub fn new(
        membership: Arc<Membership>,
        partitions: Arc<Partitions>,
        disks: Arc<AutoReassign>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { membership, partitions, disks, clock, channels: ChannelPool::default() }
    }

    /// Runs until it is dropped.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut is_urgent = true;
            loop {
                let interval =
                    self.membership.settings.duration(LOG_RETENTION_CHECK_INTERVAL_MS).max(PAUSE_MIN);
                tokio::time::sleep(if is_urgent { interval.min(RETRY) } else { interval }).await;
                is_urgent = self.round().await;
            }
        })
    }

    /// Returns whether the next round should come soon.
    async fn round(&self) -> bool {
        let (image, me) = (self.membership.metadata.image(), Some(self.membership.id));
        let is_led = |one: &Partition| image.partition(one.id).is_some_and(|state| state.leader == me);
        let (led, others): (Vec<_>, Vec<_>) = self
            .partitions
            .all()
            .into_iter()
            .partition(|one| is_led(one) && !one.settings().readers.is_empty());
        others.iter().for_each(|one| ReaderHolds(one).forget());
        let Some(now) = self.membership.metadata.expiry_time(self.clock.now()).filter(|_| !led.is_empty())
        else {
            return false;
        };
        let (has_groups, has_queues) =
            tokio::join!(self.look_up_groups(&image, &led), self.look_up_queues(&image, &led));
        let held = spawn_blocking(move || measure(led, now)).await.unwrap_or_default();
        let is_crowded = !held.is_empty() && self.relieve(&image, &held).await;
        is_crowded || !has_groups || !has_queues
    }

    /// Where holds crowd a disk, gives up the larger ones of groups, and refuses writes for those of queues. Returns whether any does.
    async fn relieve(&self, image: &ClusterImage, held: &[Held]) -> bool {
        let followers = self.disks.cluster_disks(image, false, BRIEF).await.by_broker;
        let mut by_disk = BTreeMap::<Disk, (Usage, Vec<&Held>)>::new();
        for one @ (partition, _) in held {
            let directory = partition.directory();
            let usage = |space: semel_env::Space| Usage {
                total: space.total,
                used: space.total.saturating_sub(space.free),
            };
            let own = directory
                .known_space()
                .map(|space| (Disk::Own(directory.dir.path().to_owned()), usage(space)));
            let replicas = image.partition(partition.id).into_iter().flat_map(|state| state.replicas.iter());
            let others = replicas
                .filter(|id| **id != self.membership.id)
                .filter_map(|id| Some((Disk::Of(*id), followers.get(id)?.usage)));
            for (disk, usage) in own.into_iter().chain(others) {
                by_disk.entry(disk).or_insert((usage, Vec::new())).1.push(one);
            }
        }
        let mut crowding = std::collections::BTreeSet::new();
        for (usage, here) in by_disk.into_values() {
            let bytes: u64 = here.iter().map(|(_, cost)| cost.bytes).sum();
            if is_crowding(bytes, usage.total.saturating_sub(usage.used), usage.total) {
                let average = bytes / here.len() as u64;
                crowding.extend(
                    here.iter().filter(|(_, cost)| cost.bytes >= average).map(|(partition, _)| partition.id),
                );
            }
        }
        for (partition, cost) in held {
            let (holds, crowds) = (ReaderHolds(partition), crowding.contains(&partition.id));
            // Groups give way first.
            holds.refuse_writes(crowds && cost.queue_bytes == cost.bytes);
            if crowds && cost.queue_bytes < cost.bytes {
                holds.give_up_groups();
                partition.directory().enforce_retention_soon();
            }
        }
        !crowding.is_empty()
    }
}

/// Notes each partition's cost, and returns those that have one. Blocks.
fn measure(led: Vec<Arc<Partition>>, now: Timestamp) -> Vec<Held> {
    let held = led.into_iter().filter_map(|partition| {
        let holds = ReaderHolds(&partition);
        let mut cost = holds.measure(now);
        // A consumer that has read everything may stand before the last marker.
        let is_caught_up = cost.unread.is_some_and(|unread| {
            let end = unread.end.min(partition.watermarks().last_stable_offset);
            let counted = RecordCounter(&partition).count(
                unread.start.min(end),
                end,
                BATCHES_MAX,
                Isolation::ReadCommitted,
            );
            counted.is_ok_and(|counted| counted.records == 0 && !counted.is_estimate)
        });
        cost.reader = cost.reader.filter(|_| !is_caught_up);
        holds.note_cost(cost.clone());
        if cost.bytes == 0 {
            holds.refuse_writes(false);
        }
        (cost.bytes > 0).then_some((partition, cost))
    });
    held.collect()
}
