//! A named queue under faults, in a cluster that backs itself up.
//!
//! Each broker is a `host` that publishes jobs, and the `owner` while it leads the state partition. The owner drives the real
//! [`semel_messaging::queue`]. `workers` settle the jobs in every way, and `truth::queue` has the checks.

mod host;
mod owner;
mod setup;
mod store;
mod workers;

use std::{cell::RefCell, collections::BTreeMap, rc::Weak, time::Duration};

use semel_control::{
    Request,
    ops::{
        alter_reassignments::{AlterPartitionReassignments, Reassignment},
        elect_leaders::ElectLeaders,
    },
};
use semel_model::TopicPartition;

use self::{host::Host, owner::Inbox, setup::Plan};
use crate::{
    Outcome, backup,
    cluster::Cluster,
    controller::Controller,
    nemesis::Fault,
    tasks::{SharedCluster, Task, join_all},
    world::NodeId,
};

const WORKERS: usize = 8;
/// After the last fault, a job must finish or the run must end this often.
const PROGRESS_WITHIN: Duration = Duration::from_secs(300);
/// The most that [`Fault::SetClock`] puts a clock ahead.
const SKEW_MS_MAX: i64 = 7_200_000;

/// One of the four rules of [`semel_messaging::queue`] that is removed: what the checks must notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueueFlaw {
    /// Rule 1: an owner appends the state through whichever broker leads.
    NewLeaderFollowed,
    /// Rule 1: it appends locally, in any leader epoch.
    EpochUnchecked,
    /// Rule 2: it loads only up to the last stable offset.
    ServedBeforeLoaded,
    /// Rule 2: it takes a transaction with an unknown outcome for aborted, and goes on.
    UnknownTakenForAborted,
    /// Rule 3: a transaction frees a slot that is in an undecided write.
    SlotWrittenTwice,
    /// Rule 3: replies do not wait for their write.
    RepliedBeforeCommit,
    /// Rule 4: the cut does not know the state topic for one, and notes its end with the others'.
    StateNotedWithSources,
}

impl QueueFlaw {
    /// In the order of the rules.
    pub const ALL: [Self; 7] = [
        Self::NewLeaderFollowed,
        Self::EpochUnchecked,
        Self::ServedBeforeLoaded,
        Self::UnknownTakenForAborted,
        Self::SlotWrittenTwice,
        Self::RepliedBeforeCommit,
        Self::StateNotedWithSources,
    ];
}

struct Simulation<'a> {
    cluster: &'a SharedCluster,
    plan: Plan,
    flaw: Option<QueueFlaw>,
    state: TopicPartition,
    /// Of each broker's owner, while it has the queue loaded.
    inboxes: RefCell<BTreeMap<NodeId, Weak<Inbox>>>,
}

pub(crate) fn run(seed: u64, flaw: Option<QueueFlaw>, history_lines: usize) -> Outcome {
    let (cluster, plan, cuts) = setup::draw(seed, history_lines > 0);
    let backup = backup::Simulation::new(cluster, cuts);
    let cluster = &backup.cluster;
    let run = || {
        let Some(state) = cluster.with(|cluster| setup::start(cluster, flaw)) else { return };
        let sim = &Simulation { cluster, plan, flaw, state, inboxes: RefCell::default() };
        let mut tasks: Vec<Task<'_>> = vec![
            Box::pin(sim.supervise()),
            Box::pin(sim.move_leader()),
            Box::pin(sim.redrive()),
            Box::pin(backup.restore_cuts()),
        ];
        tasks.extend((0..WORKERS).map(|_| Box::pin(sim.work()) as Task<'_>));
        cluster.run(tasks, |broker| {
            Box::pin(join_all(vec![Box::pin(backup.run_broker(broker)), Box::pin(Host::run(sim, broker))]))
        });
    };
    if let Some(text) = crate::panic_of(run) {
        cluster.world(|world| world.truth.fail("no assertion fails", None, text));
    }
    let messaging = cluster.world(|world| world.truth.queue.as_ref().map(|model| model.counts));
    Outcome { messaging: messaging.unwrap_or_default(), ..backup.outcome(history_lines) }
}

impl Simulation<'_> {
    /// Ends the faults, and then the run as soon as a cut shows that all jobs are finished.
    async fn supervise(&self) {
        let cluster = self.cluster;
        cluster.until(|Cluster { world, .. }| (world.now >= world.settings.duration).then_some(())).await;
        cluster.with(|cluster| {
            // Leases and delays are stored by the wall clock, so those of a clock that was ahead last as much longer.
            if cluster.world.settings.faults.iter().any(|(fault, _)| *fault == Fault::SetClock) {
                cluster.world.machines.iter_mut().for_each(|machine| machine.skew = SKEW_MS_MAX);
            }
            cluster.end_faults();
        });
        let (mut fewest, mut since) = (usize::MAX, cluster.now());
        while !cluster.world(|world| world.truth.queue().is_settled()) {
            cluster.with(|cluster| {
                cluster.elect_where_asked();
                let left: Vec<_> = cluster.world.truth.queue().unfinished().collect();
                if left.len() < fewest {
                    (fewest, since) = (left.len(), cluster.world.now);
                } else if cluster.world.now > since + PROGRESS_WITHIN {
                    cluster
                        .fail("all jobs finish when all faults are over", &format!("unfinished: {left:?}"));
                }
            });
            cluster.sleep(Duration::from_millis(500)).await;
        }
    }

    /// Makes another replica the owner, while the old one lives on.
    async fn move_leader(&self) {
        let (cluster, partition) = (self.cluster, self.state);
        loop {
            self.pause(self.plan.moves / 8, self.plan.moves).await;
            if !self.is_faulty() {
                continue;
            }
            cluster.with(|cluster| {
                let images = cluster.controllers.iter().filter_map(Controller::image);
                let state =
                    images.max_by_key(|image| image.index()).and_then(|image| image.partition(partition));
                let Some(mut replicas) = state.map(|state| state.replicas.to_vec()) else { return };
                replicas.swap(0, 1);
                let partitions = vec![Reassignment { partition, replicas }];
                let request =
                    AlterPartitionReassignments { partitions, allow_replication_factor_change: false };
                cluster.ask_controllers(&Request::AlterPartitionReassignments(request));
            });
            cluster.sleep(Duration::from_millis(200)).await;
            let elect = Request::ElectLeaders(ElectLeaders { partitions: vec![partition], unclean: false });
            cluster.with(|cluster| cluster.ask_controllers(&elect));
        }
    }

    fn has(&self, flaw: QueueFlaw) -> bool {
        self.flaw == Some(flaw)
    }

    /// Whether the faults still last.
    fn is_faulty(&self) -> bool {
        self.cluster.world(|world| world.now < world.settings.duration)
    }

    fn goes_wrong(&self, in_thousand: u64) -> bool {
        self.cluster.world(|world| world.goes_wrong(in_thousand))
    }

    fn below(&self, bound: u64) -> u64 {
        self.cluster.world(|world| world.random.below(bound))
    }

    async fn pause(&self, from: Duration, to: Duration) {
        self.cluster.sleep(self.cluster.world(|world| world.random.spread(from, to))).await;
    }
}
