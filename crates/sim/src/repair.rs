//! Automatic reassignment: one of four brokers is lost and later returns, while the real planner and controller move its replicas.

use std::{collections::BTreeMap, time::Duration};

use semel_control::ops::auto_moves::ChangeAutoMoves;
use semel_metadata::{
    ClusterImage, Topic,
    planner::auto::{Disk, Usage, Watch},
};
use semel_model::BrokerId;

use crate::{
    cluster::{Cluster, LOOK},
    controller::Controller,
    message::Datagram,
};

/// The planner's clock runs this much faster, so that its default delay is half a minute.
const SPEED: u32 = 30;
/// How long no move may begin once the cluster is balanced: four times the delay.
const REST: Duration = Duration::from_secs(120);

impl Cluster {
    /// In seeds that have other faults, those go on during the first moves.
    pub(crate) fn lose_broker_and_repair(&mut self) {
        let at = self.world.random.index(self.brokers.len());
        let (node, lost) = (self.brokers[at].me, BrokerId(i32::try_from(at + 1).unwrap_or(1)));
        let mut watch = Watch::default();
        self.switch_off(node);
        let end = self.world.now + self.world.settings.duration;
        while self.world.now < end && self.world.truth.violation().is_none() {
            self.plan(&mut watch);
            self.run_for(LOOK);
        }
        self.end_faults();
        self.switch_off(node);
        self.move_until(&mut watch, "a lost broker's replicas are replaced", &|image| {
            image.replica_count(lost) == 0
        });

        self.world.machines[node.at()].stays_down = false;
        self.start(node);
        self.move_until(&mut watch, "a broker that returns is filled", &|image| {
            let counts = || image.brokers().map(|broker| image.replica_count(broker.id));
            counts().max() <= counts().min().map(|least| least + 1)
        });
        let end = self.world.now + REST;
        while self.world.now < end && self.world.truth.violation().is_none() {
            if let Some(change) = self.plan(&mut watch) {
                self.fail("automatic moves come to rest", &format!("{change:?}"));
            }
            self.run_for(LOOK);
        }
    }

    /// Plans until `is_done`, and every partition has all its replicas in sync.
    fn move_until(
        &mut self,
        watch: &mut Watch,
        invariant: &'static str,
        is_done: &dyn Fn(&ClusterImage) -> bool,
    ) {
        let is_so = |cluster: &mut Self| {
            cluster.plan(watch);
            let image = cluster.newest_image().ok_or("no controller runs")?;
            let mut states = image.topics().flat_map(Topic::iter);
            match states.find(|(_, state)| state.is_reassigning() || state.isr.len() < state.replicas.len()) {
                Some((id, state)) => Err(format!("{id} is {state:?}")),
                None if is_done(image) => Ok(()),
                None => Err("nothing moves".to_owned()),
            }
        };
        self.settle(is_so, invariant);
    }

    /// One round of the broker on duty, by its own metadata. Returns what it asks for.
    fn plan(&mut self, watch: &mut Watch) -> Option<ChangeAutoMoves> {
        let node = self.world.broker(self.newest_image()?.duty_broker()?);
        let (image, now) = (self.world.images.get(&node)?, self.world.now * SPEED);
        let empty = Disk { usage: Usage { total: 1 << 40, used: 0 }, ..Disk::default() };
        let disks: BTreeMap<BrokerId, Disk> =
            image.connected_brokers().map(|one| (one.id, empty.clone())).collect();
        watch.observe(image, now);
        let plan = watch.plan(image, &disks, now);
        let change = ChangeAutoMoves { begin: plan.begin, cancel: plan.cancel, ..ChangeAutoMoves::default() };
        if change == ChangeAutoMoves::default() {
            return None;
        }
        for controller in &self.controllers {
            self.world.cast(node, controller.me, Datagram::Moves(Box::new(change.clone())));
        }
        Some(change)
    }

    pub(crate) fn newest_image(&self) -> Option<&ClusterImage> {
        self.controllers.iter().filter_map(Controller::image).max_by_key(|image| image.index())
    }
}
