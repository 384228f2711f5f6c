//! A cluster that backs itself up under faults. Every cut that reaches the bucket is restored from there and checked (invariant 22).
//!
//! Each broker is a `host` of [`semel_object_storage::cut::take_cuts`], and a `leader`. Workers make the sink of the source exactly once, by both transaction
//! versions, and two plain `stages` follow them. `restore` compares the result with the reference in `truth`.

mod host;
mod leader;
mod restore;
mod setup;
mod stages;
mod store;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::Range,
    time::Duration,
};

use semel_metadata::ClusterImage;
use semel_model::{BrokerId, Offset, ProducerId};
use semel_object_storage::cut::{CutManifest, CutName, ObjectId};
use semel_txn::Transaction;

use self::leader::HeldLogs;
pub(crate) use self::setup::Plan;
use crate::{
    Flaw, Outcome,
    cluster::Cluster,
    tasks::{SharedCluster, Task},
};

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

pub(crate) struct Simulation {
    pub(crate) cluster: SharedCluster,
    plan: Plan,
    /// What each cut's own object stands for.
    manifests: RefCell<BTreeMap<CutName, Manifest>>,
    /// The same for the objects with metadata.
    images: RefCell<BTreeMap<ObjectId, ClusterImage>>,
    held: RefCell<BTreeMap<BrokerId, HeldLogs>>,
    /// For each position that the first plain stage has reached, the offset of its first output for it.
    outputs: RefCell<BTreeMap<Offset, Offset>>,
    failed: Cell<u64>,
}

struct Manifest {
    cut: CutManifest,
    witness: Witness,
    is_checked: Cell<bool>,
}

/// What the reference saw of an attempt. No broker knows it.
#[derive(Default)]
struct Witness {
    began_at: Duration,
    /// The numbers of decided commits at its instants.
    commits: Range<usize>,
    /// That number when all shards were held.
    commits_when_held: usize,
    /// What the coordinators' logs owed then.
    committing: BTreeMap<ProducerId, Transaction>,
}

pub(crate) fn run(seed: u64, flaw: Option<Flaw>, history_lines: usize) -> Outcome {
    let (cluster, plan) = setup::draw(seed, flaw, history_lines > 0);
    let sim = Simulation::new(cluster, plan);
    if let Some(text) = crate::panic_of(|| sim.run()) {
        sim.cluster.world(|world| world.truth.fail("no assertion fails", None, text));
    }
    sim.outcome(history_lines)
}

impl Manifest {
    fn is_restored(&self) -> bool {
        self.is_checked.get() && self.cut.name.is_complete
    }
}

impl Simulation {
    pub(crate) fn new(cluster: Cluster, plan: Plan) -> Self {
        Self {
            cluster: SharedCluster::new(cluster),
            plan,
            manifests: RefCell::default(),
            images: RefCell::default(),
            held: RefCell::default(),
            outputs: RefCell::default(),
            failed: Cell::new(0),
        }
    }

    pub(crate) fn outcome(&self, history_lines: usize) -> Outcome {
        let restored =
            self.manifests.borrow().values().filter(|manifest| manifest.is_restored()).count() as u64;
        let backup = BackupCounts { restored, failed: self.failed.get() };
        Outcome { backup, ..self.cluster.world(|world| crate::outcome(world, history_lines)) }
    }

    fn run(&self) {
        let Some(relay) = self.cluster.with(setup::start) else { return };
        let tasks: Vec<Task<'_>> = vec![
            Box::pin(self.supervise()),
            Box::pin(self.restore_cuts()),
            Box::pin(self.relay(relay)),
            Box::pin(self.purge(relay)),
        ];
        self.cluster.run(tasks, |broker| Box::pin(self.run_broker(broker)));
    }

    /// Ends the faults, and then the run as soon as there is a new cut.
    async fn supervise(&self) {
        self.cluster
            .until(|Cluster { world, .. }| (world.now >= world.settings.duration).then_some(()))
            .await;
        self.cluster.with(Cluster::end_faults);
        let healed_at = self.cluster.now();
        while !self
            .manifests
            .borrow()
            .values()
            .any(|one| one.is_restored() && one.witness.began_at > healed_at)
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
