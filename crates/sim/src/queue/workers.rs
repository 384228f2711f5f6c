//! Workers, which settle their jobs in every way or not at all, and an operator who redrives the dead ones.

use std::{
    cell::Cell,
    rc::{Rc, Weak},
    time::Duration,
};

use semel_messaging::queue::{Lease, Outcome, Reply, Settlement};
use semel_model::LeaderEpoch;

use super::{
    Simulation,
    owner::{Call, ReplySlot},
    store::Output,
};
use crate::{
    client::{MESSAGE_BYTES, leader},
    tasks::{Task, join_all},
    truth::queue::Job,
    world::NodeId,
};

const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Of one acknowledgement.
const ATTEMPTS: usize = 20;

/// The broker that a caller takes for the owner, until a call fails.
type Route = Cell<Option<NodeId>>;

impl Simulation<'_> {
    pub(super) async fn work(&self) {
        let route = &Route::default();
        loop {
            let (called_at, call) = (self.cluster.now(), Call::Receive(1 + self.below(4) as usize));
            let Some(Reply::Leased(_, leases)) = self.call(route, call).await else { continue };
            for lease in &leases {
                self.note(|| format!("{:?} is leased: {}", Job::of(lease), lease.receipt));
                self.cluster
                    .world(|world| world.truth.check_queue(|model| model.delivered(lease, called_at)));
            }
            join_all(leases.iter().map(|lease| Box::pin(self.handle(route, lease)) as Task<'_>).collect())
                .await;
        }
    }

    pub(super) async fn redrive(&self) {
        let route = Route::default();
        loop {
            self.pause(Duration::from_secs(1), Duration::from_secs(8)).await;
            if let Some(Reply::Redriven(_, count)) = self.call(&route, Call::Redrive).await {
                self.cluster.world(|world| world.truth.queue().counts.redriven += count);
            }
        }
    }

    async fn handle(&self, route: &Route, lease: &Lease) {
        let (millis, lease_time) = (Duration::from_millis, Duration::from_millis(lease.lease_ms as u64));
        self.pause(millis(2), millis(200)).await;
        if !self.goes_wrong(self.plan.mishaps) {
            return self.acknowledge(route, lease).await;
        }
        let delay_ms = self.below(500) as i64;
        let settlement = match self.below(8) {
            // It crashes.
            0 => return,
            1 => {
                self.pause(lease_time / 2, lease_time * 3).await;
                return self.acknowledge(route, lease).await;
            }
            2 => {
                Settlement::Nack { error: "failed".to_owned(), delay_ms: None, is_fatal: self.below(2) == 0 }
            }
            3 => Settlement::Nack { error: "later".to_owned(), delay_ms: Some(delay_ms), is_fatal: false },
            4 => Settlement::Release { delay_ms },
            // Too large for its topic.
            5 => self.with_output(vec![0; MESSAGE_BYTES]),
            _ => Settlement::Extend { lease_ms: None },
        };
        // An acknowledgement may overtake the settlement, or follow it after the job has gone to another worker.
        let goes_on = matches!(settlement, Settlement::Extend { .. }) || self.below(3) == 0;
        let first = async {
            self.settle(route, lease, settlement).await;
        };
        let second = async {
            if goes_on {
                self.pause(millis(2), millis(500)).await;
                self.acknowledge(route, lease).await;
            }
        };
        join_all(vec![Box::pin(first), Box::pin(second)]).await;
    }

    /// Until it is confirmed, and sometimes again.
    async fn acknowledge(&self, route: &Route, lease: &Lease) {
        let job = Job::of(lease);
        self.cluster.world(|world| world.truth.queue().acknowledges(job));
        for _ in 0..ATTEMPTS {
            let ack = job.result().map_or(Settlement::Ack, |result| self.with_output(result));
            let outcome = self.settle(route, lease, ack).await;
            if outcome.is_some_and(|outcome| outcome != Outcome::Retry) && !self.goes_wrong(100) {
                return;
            }
            self.pause(Duration::from_millis(10), Duration::from_millis(500)).await;
        }
    }

    /// From one of two principals, whose transactions run side by side.
    fn with_output(&self, outputs: Output) -> Settlement<Output> {
        Settlement::AckWith { bytes: outputs.len(), outputs, writer: self.below(2).to_string().into() }
    }

    async fn settle(&self, route: &Route, lease: &Lease, settlement: Settlement<Output>) -> Option<Outcome> {
        let (job, is_ack) =
            (Job::of(lease), matches!(settlement, Settlement::Ack | Settlement::AckWith { .. }));
        let reply = self.call(route, Call::Settle(lease.receipt, settlement)).await;
        let Some(Reply::Settled(_, outcome)) = reply else { return None };
        self.note(|| {
            format!("{job:?} is settled: {}, {outcome:?}, by an acknowledgement: {is_ack}", lease.receipt)
        });
        if outcome == Outcome::AlreadyFinished || is_ack && outcome == Outcome::Applied {
            let now = self.cluster.now();
            self.cluster.world(|world| world.truth.check_queue(|model| model.confirmed(job, now)));
        }
        Some(outcome)
    }

    /// One attempt, whose reply may be lost.
    async fn call(&self, route: &Route, call: Call) -> Option<Reply> {
        let (cluster, gateway) = (self.cluster, self.cluster.gateway());
        let attempt = async {
            let found = || Some(cluster.world(|world| leader(self.state, LeaderEpoch::NONE, world))?.0);
            let owner = route.get().or_else(found).ok_or("there is no leader")?;
            route.set(Some(owner));
            cluster.travel(gateway, owner).await?;
            let (inbox, slot) =
                (self.inboxes.borrow().get(&owner).and_then(Weak::upgrade), ReplySlot::default());
            inbox.ok_or("it is not loaded")?.borrow_mut().push((call, slot.clone()));
            cluster.until(|_| (Rc::strong_count(&slot) == 1).then_some(())).await;
            cluster.travel(owner, gateway).await.map(|()| slot.take())
        };
        let reply = cluster.timeout(CALL_TIMEOUT, attempt).await.ok().flatten();
        if reply.is_none() {
            route.set(None);
            cluster.sleep(Duration::from_millis(50)).await;
        }
        reply.filter(|_| !cluster.world(|world| world.goes_wrong(world.settings.answers_lost)))
    }

    fn note(&self, text: impl FnOnce() -> String) {
        self.cluster.world(|world| world.history.note(world.now, None, None, text));
    }
}
