//! A cluster that backs itself up under faults. Every cut that reaches the bucket is restored from there and checked (invariant 22).
//!
//! Each broker has a `taker` around the real [`semel_cut::Attempt`]. Workers make the sink of the source exactly once, by both transaction
//! versions, and two plain `stages` follow them. `restore` compares the result with the reference in `truth`.

mod restore;
mod setup;
mod stages;
mod taker;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::RangeInclusive,
    time::Duration,
};

use semel_cut::Cut;
use semel_model::{Offset, ProducerId, TopicPartition};
use semel_txn::Transaction;

use self::setup::Plan;
use crate::{
    Flaw, Outcome,
    broker::backup::Copied,
    cluster::Cluster,
    tasks::{SharedCluster, Task},
};

/// The prefix of the cuts' own objects.
const CUTS: &str = "backup/cuts/";
/// After the last fault.
const CUT_WITHIN: Duration = Duration::from_secs(300);

/// What the backup of a run came to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackupCounts {
    /// Cuts that were restored and checked.
    pub restored: u64,
    /// Attempts that failed.
    pub failed: u64,
}

struct Simulation {
    cluster: SharedCluster,
    plan: Plan,
    /// What each cut's own object stands for, by its key.
    manifests: RefCell<BTreeMap<String, Manifest>>,
    /// For each position that the first plain stage has reached, the offset of its first output for it.
    outputs: RefCell<BTreeMap<Offset, Offset>>,
    failed: Cell<u64>,
}

struct Manifest {
    cut: Cut,
    copies: BTreeMap<TopicPartition, PartitionCopy>,
    witness: Witness,
    is_checked: bool,
}

#[derive(Clone)]
struct PartitionCopy {
    copied: Copied,
    /// Keys of objects, and the bytes in each.
    pieces: Vec<(String, std::ops::Range<usize>)>,
}

/// What the reference saw of an attempt. No broker knows it.
struct Witness {
    began_at: Duration,
    /// How many commits had been decided when it began, and when it ended.
    commits: RangeInclusive<usize>,
    /// The same when all shards were held.
    commits_when_held: usize,
    /// What the coordinators' logs owed then.
    committing: BTreeMap<ProducerId, Transaction>,
}

pub(crate) fn run(seed: u64, flaw: Option<Flaw>, history_lines: usize) -> Outcome {
    let (cluster, plan) = setup::draw(seed, flaw, history_lines > 0);
    let cluster = SharedCluster::new(cluster);
    let sim = Simulation {
        cluster,
        plan,
        manifests: RefCell::default(),
        outputs: RefCell::default(),
        failed: Cell::new(0),
    };
    if let Some(text) = crate::panic_of(|| sim.run()) {
        sim.cluster.world(|world| world.truth.fail("no assertion fails", None, text));
    }
    let restored = sim.manifests.borrow().values().filter(|manifest| manifest.is_checked).count() as u64;
    let backup = BackupCounts { restored, failed: sim.failed.get() };
    Outcome { backup, ..sim.cluster.world(|world| crate::outcome(world, history_lines)) }
}

impl Simulation {
    fn run(&self) {
        let Some(relay) = self.cluster.with(setup::start) else { return };
        let tasks: Vec<Task<'_>> = vec![
            Box::pin(self.supervise()),
            Box::pin(self.restore_cuts()),
            Box::pin(self.relay(relay)),
            Box::pin(self.purge(relay)),
        ];
        self.cluster.run(tasks, |broker| Box::pin(self.take_cuts(broker)));
    }

    /// Ends the faults, and then the run as soon as there is a new cut.
    async fn supervise(&self) {
        self.cluster
            .until(|Cluster { world, .. }| (world.now >= world.settings.duration).then_some(()))
            .await;
        self.cluster.with(Cluster::end_faults);
        let healed_at = self.cluster.now();
        while !self.manifests.borrow().values().any(|one| one.is_checked && one.witness.began_at > healed_at)
        {
            self.cluster.with(|cluster| {
                cluster.elect_where_asked();
                if cluster.world.now > healed_at + CUT_WITHIN {
                    let seen = format!("there was none for {CUT_WITHIN:?}");
                    cluster.world.truth.fail("cuts succeed when all faults are over", None, seen);
                }
            });
            self.cluster.sleep(Duration::from_millis(500)).await;
        }
    }

    fn has(&self, flaw: Flaw) -> bool {
        self.cluster.world(|world| world.has(flaw))
    }
}
