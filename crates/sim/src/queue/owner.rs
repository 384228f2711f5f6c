//! Runs the real loop of a queue's owner. It learns of a new leader only at its next tick, so until then only the fence stops it.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use semel_messaging::queue::{
    Receipt, Reply, Settlement,
    driver::{BACKOFF, Event, Host as _, Scheduler, Task, load, perform, serve},
};

use super::{
    QueueFlaw,
    host::Host,
    store::{Failed, Output, QueueLog},
};

/// Between two ticks.
const TICK: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));

/// The calls that an owner has not looked at.
pub(super) type Inbox = RefCell<Vec<(Call, ReplySlot)>>;
/// Whoever holds it alone knows that the other side has gone.
pub(super) type ReplySlot = Rc<Cell<Option<Reply>>>;

#[derive(Clone, Debug)]
pub(super) enum Call {
    /// For at most so many jobs.
    Receive(usize),
    Settle(Receipt, Settlement<Output>),
    Redrive,
}

type Running<'a> = Pin<Box<dyn Future<Output = Event<Failed>> + 'a>>;

struct Tasks<'a> {
    log: &'a QueueLog<'a>,
    inbox: Rc<Inbox>,
    running: Vec<Running<'a>>,
    tick_at: Duration,
    /// The writes that have begun, and those that have ended. Under a flaw they go on, in order, after the loop was told of their commit.
    writes: Rc<Cell<(u64, u64)>>,
}

impl Host<'_> {
    pub(super) async fn own(&self) {
        let cluster = self.sim.cluster;
        let note = |text: String| {
            cluster.world(|world| world.history.note(world.now, Some(self.node), None, || text))
        };
        loop {
            let log = &QueueLog::open(self).await;
            let Ok(queue) = load(log).await else {
                cluster.sleep(BACKOFF.first).await;
                continue;
            };
            note(format!("loaded the queue: {:?}", queue.status(log.now())));
            log.queue.replace(Some(queue));
            let (inbox, running, tick_at, writes) = Default::default();
            let tasks = Tasks { log, inbox, running, tick_at, writes };
            self.sim.inboxes.borrow_mut().insert(self.node, Rc::downgrade(&tasks.inbox));
            note(format!("unloaded the queue: {:?}", serve(log, tasks).await));
        }
    }
}

impl<'a> Scheduler<QueueLog<'a>> for Tasks<'a> {
    fn start(&mut self, task: Task<Output>) {
        let (log, sim, writes) = (self.log, self.log.host.sim, self.writes.clone());
        let is_flawed = sim.has(QueueFlaw::RepliedBeforeCommit) || sim.has(QueueFlaw::SlotWrittenTwice);
        let write = match task {
            Task::Write(write) if is_flawed => write,
            task => return self.running.push(Box::pin(perform(log, task))),
        };
        // The offsets of attachments are not known yet.
        let (is_early, (begun, ended)) = (write.attachments.is_empty(), writes.get());
        writes.set((begun + 1, ended));
        if is_early {
            self.running.push(Box::pin(async { Event::Written(Ok(Vec::new())) }));
            log.holds_replies.set(sim.has(QueueFlaw::SlotWrittenTwice));
        }
        self.running.push(Box::pin(async move {
            sim.cluster.until(|_| (writes.get().1 == begun).then_some(())).await;
            // As when its first attempt fails.
            if sim.goes_wrong(200) {
                log.sleep(BACKOFF.first).await;
            }
            let event = perform(log, Task::Write(write)).await;
            writes.update(|(all, _)| (all, begun + 1));
            log.holds_replies.update(|holds| holds && writes.get().0 > begun + 1);
            if is_early && matches!(event, Event::Written(Ok(_))) { Event::Woken } else { event }
        }));
    }

    async fn next(&mut self, limit: Option<Duration>) -> Event<Failed> {
        let until = limit.map(|limit| self.log.host.sim.cluster.now() + limit.max(Duration::from_millis(1)));
        poll_fn(|context| self.poll(context, until)).await
    }
}

impl Tasks<'_> {
    fn poll(&mut self, context: &mut Context<'_>, until: Option<Duration>) -> Poll<Event<Failed>> {
        let (log, sim) = (self.log, self.log.host.sim);
        let (now, calls) = (log.now(), self.inbox.take());
        log.with(|queue| {
            log.callers.borrow_mut().retain(|id, slot| Rc::strong_count(slot) > 1 || !queue.cancel(now, *id))
        });
        let is_called = !calls.is_empty();
        for (call, slot) in calls {
            let id = sim.cluster.world(|world| world.number());
            log.callers.borrow_mut().insert(id, slot);
            log.with(|queue| match call {
                Call::Receive(max_jobs) => queue.receive(now, id, max_jobs, None),
                Call::Settle(receipt, settlement) => queue.settle(now, (id, 0), receipt, settlement),
                Call::Redrive => queue.redrive(now, id, None, false),
            });
        }
        if sim.cluster.now() >= self.tick_at {
            self.tick_at = sim.cluster.world(|world| world.now + world.random.between(TICK.0, TICK.1));
            // Records are then copied at once, and read from their copies.
            log.is_out_of_memory.set(sim.goes_wrong(100));
            return Poll::Ready(Event::Tick);
        }
        for at in 0..self.running.len() {
            if let Poll::Ready(event) = self.running[at].as_mut().poll(context) {
                drop(self.running.remove(at));
                return Poll::Ready(event);
            }
        }
        if is_called || until.is_some_and(|until| sim.cluster.now() >= until) {
            Poll::Ready(Event::Woken)
        } else {
            Poll::Pending
        }
    }
}
