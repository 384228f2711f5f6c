//! A queue's owner (the shell's `driver`). It learns of a new leader only at its next tick, so until then only the fence stops it.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use semel_messaging::{
    error::RequestError,
    jobs::{Abort, CallId, Fetched, Queue, Read, Receipt, Reply, Settlement, SourceIndex, SourceRecord},
};
use semel_model::{Offset, Timestamp};

use super::{
    QueueFlaw,
    host::Host,
    store::{Output, QueueLog},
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

/// The result of some I/O.
enum Event {
    Fetched(SourceIndex, Fetched),
    Read(Read, (Vec<SourceRecord>, Offset)),
    Written(Option<Vec<Offset>>),
    TransactionEnded(u64, Result<(), (RequestError, bool)>),
}

struct Driver<'a> {
    log: &'a QueueLog<'a>,
    queue: Queue<Output>,
    inbox: Rc<Inbox>,
    callers: BTreeMap<CallId, ReplySlot>,
    running: Vec<Pin<Box<dyn Future<Output = Event> + 'a>>>,
    tick_at: Duration,
    /// Whether a flaw has told the queue that the running write is committed.
    is_written_early: bool,
}

impl Host<'_> {
    pub(super) async fn own(&self) {
        let cluster = self.sim.cluster;
        let note = |text: String| {
            cluster.world(|world| world.history.note(world.now, Some(self.node), None, || text))
        };
        loop {
            let log = QueueLog::open(self).await;
            let Some(loader) = log.load().await else { continue };
            let queue = cluster.world(|world| {
                let (now, seed, model) = (world.wall(self.node), world.random.next(), world.truth.queue());
                let mut queue = loader.finish(model.policy.clone(), now, seed, |_| true);
                queue.follow(model.source_partitions());
                queue
            });
            note(format!(
                "loaded the queue: {:?}",
                queue.status(cluster.world(|world| world.wall(self.node)))
            ));
            let (inbox, callers, running, tick_at) = Default::default();
            let mut driver =
                Driver { log: &log, queue, inbox, callers, running, tick_at, is_written_early: false };
            self.sim.inboxes.borrow_mut().insert(self.node, Rc::downgrade(&driver.inbox));
            let why = poll_fn(|context| driver.poll(context).err().map_or(Poll::Pending, Poll::Ready)).await;
            note(format!("unloaded the queue: {why}"));
        }
    }
}

impl Driver<'_> {
    /// Errors: why the queue must be loaded again.
    fn poll(&mut self, context: &mut Context<'_>) -> Result<(), &'static str> {
        let Host { sim, node, .. } = self.log.host;
        let now = sim.cluster.world(|world| world.wall(*node));
        let (calls, mut events) = (self.inbox.take(), Vec::new());
        self.running
            .retain_mut(|one| one.as_mut().poll(context).map(|event| events.push(event)).is_pending());
        self.callers.retain(|id, slot| Rc::strong_count(slot) > 1 || !self.queue.cancel(now, *id));
        let is_tick = sim.cluster.now() >= self.tick_at;
        if calls.is_empty()
            && events.is_empty()
            && !is_tick
            && self.queue.next_timer().is_none_or(|at| at > now)
        {
            return Ok(());
        }
        if is_tick {
            if !self.log.is_current() {
                return Err("it has moved");
            }
            self.tick_at = sim.cluster.world(|world| world.now + world.random.between(TICK.0, TICK.1));
            self.queue.tick(now);
            // Records are then copied at once, and read from their copies.
            self.queue.set_out_of_memory(sim.goes_wrong(100));
        }
        for (call, slot) in calls {
            let id = sim.cluster.world(|world| world.number());
            self.callers.insert(id, slot);
            match call {
                Call::Receive(max_jobs) => self.queue.receive(now, id, max_jobs, None),
                Call::Settle(receipt, settlement) => self.queue.settle(now, (id, 0), receipt, settlement),
                Call::Redrive => self.queue.redrive(now, id, None, false),
            }
        }
        events.into_iter().try_for_each(|event| self.take(now, event))?;
        if !self.is_written_early {
            self.send_replies(now);
        }
        self.queue.advance(now);
        self.begin(now);
        Ok(())
    }

    fn take(&mut self, now: Timestamp, event: Event) -> Result<(), &'static str> {
        match event {
            Event::Fetched(source, fetched) => self.queue.fetched(now, source, fetched),
            Event::Read(read, found) => self.queue.read(now, read, Ok(found)),
            Event::Written(None) => return Err("it is fenced"),
            Event::Written(Some(_)) if self.is_written_early => self.is_written_early = false,
            Event::Written(Some(offsets)) => self.queue.written(&offsets),
            Event::TransactionEnded(_, Err((_, true)))
                if !self.log.host.sim.has(QueueFlaw::UnknownTakenForAborted) =>
            {
                return Err("the outcome of a transaction is unknown");
            }
            Event::TransactionEnded(id, result) => {
                let abort = |(error, _): (RequestError, bool)| {
                    error
                        .output_fault()
                        .map_or(Abort::Unavailable("unavailable"), |_| Abort::Refused("refused"))
                };
                self.queue.transaction_ended(now, id, result.map_err(abort));
            }
        }
        Ok(())
    }

    /// Starts all that can be started.
    fn begin(&mut self, now: Timestamp) {
        let (log, sim) = (self.log, self.log.host.sim);
        if !self.is_written_early
            && let Some(write) = self.queue.begin_write()
        {
            let is_hasty = sim.has(QueueFlaw::RepliedBeforeCommit);
            // The offsets of attachments are not known yet.
            if (is_hasty || sim.has(QueueFlaw::SlotWrittenTwice)) && write.attachments.is_empty() {
                self.queue.written(&[]);
                self.is_written_early = true;
                if is_hasty {
                    self.send_replies(now);
                }
            }
            self.running.push(Box::pin(async { Event::Written(log.write(write).await) }));
        }
        while let Some(transaction) = self.queue.begin_transaction() {
            let id = transaction.id;
            self.running
                .push(Box::pin(async move { Event::TransactionEnded(id, log.commit(transaction).await) }));
        }
        while let Some(fetch) = self.queue.begin_fetch(now) {
            let page = log.fetch(fetch.partition, fetch.position.offset);
            self.running.push(Box::pin(async move { Event::Fetched(fetch.source, page.await) }));
        }
        while let Some(read) = self.queue.begin_read(now) {
            self.running.push(Box::pin(async move { Event::Read(read, log.read(read).await) }));
        }
    }

    fn send_replies(&mut self, now: Timestamp) {
        for reply in self.queue.take_replies() {
            let (Reply::Leased(id, _) | Reply::Settled((id, _), _) | Reply::Redriven(id, _)) = reply;
            match (self.callers.remove(&id).expect("a call gets one reply"), reply) {
                (slot, Reply::Leased(_, leases)) if Rc::strong_count(&slot) == 1 => {
                    leases.iter().for_each(|lease| self.queue.undelivered(now, lease.receipt));
                }
                (slot, reply) => slot.set(Some(reply)),
            }
        }
    }
}
