//! A cluster whose topics are tiered, and keep little or nothing on its disks.
//!
//! The usual clients write and read the source and the sink, under the usual checks. A third topic, the `archive`, also has retention,
//! DeleteRecords and unclean elections. Each broker is a `host` of the product's [`Uploader`]; `checks` follows the pointers.

mod archive;
mod checks;
mod host;
mod setup;

use std::time::Duration;

use semel_env::sim::SimDisk;
use semel_log::StorageError;
use semel_metadata::ClusterImage;
use semel_model::TopicPartition;
use semel_object_storage::tier::Uploader;
use semel_partition::RoleKind;
use semel_store::Store;

use self::setup::Plan;
use crate::{
    Flaw, Outcome,
    cluster::Cluster,
    tasks::{SharedCluster, Task, try_join_all},
    world::World,
};

/// What the tiering of a run came to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TieredCounts {
    /// Objects with records that a pointer has listed.
    pub objects: u64,
    /// Fetches from the bucket that were compared with the reference.
    pub reads: u64,
    /// Leaders that were elected without uploaded records.
    pub yields: u64,
    /// Lists that were made from the names in the bucket.
    pub rebuilt: u64,
}

impl std::ops::AddAssign for TieredCounts {
    fn add_assign(&mut self, other: Self) {
        self.objects += other.objects;
        self.reads += other.reads;
        self.yields += other.yields;
        self.rebuilt += other.rebuilt;
    }
}

struct Simulation {
    cluster: SharedCluster,
    plan: Plan,
}

pub(crate) fn run(seed: u64, flaw: Option<Flaw>, history_lines: usize) -> Outcome {
    let (cluster, plan) = setup::draw(seed, flaw, history_lines > 0);
    let sim = Simulation { cluster: SharedCluster::new(cluster), plan };
    if let Some(text) = crate::panic_of(|| sim.run()) {
        sim.cluster.world(|world| world.truth.fail("no assertion fails", None, text));
    }
    sim.cluster.world(|world| crate::outcome(world, history_lines))
}

/// Of those that a broker has had.
pub(crate) fn newest_image(world: &World) -> Option<&ClusterImage> {
    world.images.values().chain(&world.truth.tiered.image).max_by_key(|image| image.index())
}

impl Simulation {
    fn run(&self) {
        let Some(sources) = self.cluster.with(|cluster| setup::start(cluster, &self.plan)) else { return };
        let tasks: Vec<Task<'_>> = vec![
            Box::pin(self.follow_pointers()),
            Box::pin(self.read_at_random()),
            Box::pin(self.elect_uncleanly()),
            Box::pin(self.isolate_in_turns()),
            Box::pin(self.supervise(&sources)),
        ];
        self.cluster.run(tasks, |broker| Box::pin(self.run_broker(broker)));
    }

    async fn run_broker(&self, broker: usize) {
        let uploader = Uploader::new(self.cluster.with(|cluster| cluster.brokers[broker].id));
        let mut tasks: Vec<Task<'_>> = vec![
            Box::pin(self.write_archive(broker)),
            Box::pin(self.sweep(broker)),
            Box::pin(self.delete_locally(broker)),
        ];
        for id in self.ids() {
            tasks.push(Box::pin(self.upload(&uploader, broker, id)));
        }
        let _ = try_join_all(tasks.into_iter().map(|task| async {
            task.await;
            Ok(())
        }))
        .await;
    }

    fn ids(&self) -> Vec<TopicPartition> {
        self.cluster.world(|world| world.truth.tiered.logs.keys().copied().collect())
    }

    async fn rest(&self, mean: Duration) {
        self.cluster.sleep(self.cluster.world(|world| world.random.between(mean / 2, mean * 3 / 2))).await;
    }

    /// `None` unless the broker believes that it leads.
    fn as_leader<T>(
        &self,
        broker: usize,
        id: TopicPartition,
        act: impl FnOnce(&mut Store<SimDisk>, &mut World) -> Result<Option<T>, StorageError>,
    ) -> Option<T> {
        self.cluster.with(|Cluster { brokers, world, .. }| {
            brokers[broker].with_store(id, world, |store, world| {
                if store.replica.role() == RoleKind::Leader { act(store, world) } else { Ok(None) }
            })
        })
    }
}
