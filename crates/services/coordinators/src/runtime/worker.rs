//! The loop around one shard: it owns the shard, tells it what happens, and does what it says.

use std::{future::Future, panic::AssertUnwindSafe, pin::Pin, sync::Arc, task::Poll, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use semel_env::Clock;
use semel_metadata::ClusterImage;
use semel_model::{CoordinatorEpoch, causes::one_line};
use semel_node::controller_client::Proofs;
use semel_rsm::shard::{
    Action, Answer, Append, AppendError, Appended, Effect, Moment, Phase, Request, Role, Shard, Standing,
    reading::{Read, Reader},
    snapshot,
};
use semel_runtime::{
    critical, off_worker_if,
    shutdown::{ShutdownTracker, Watcher},
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::{AbortHandle, JoinSet},
    time::Sleep,
};
use tokio_util::sync::CancellationToken;

use crate::runtime::{
    checkpoints::Checkpoint,
    inbox::Inbox,
    log::ShardLog,
    membership::{self, Standings},
    metrics::{Gauge, Metrics},
    perform::{Perform, Tenure},
};

/// After such a turn the thread's other tasks come first: tokio counts turns, not their time.
const LONG_TURN: Duration = Duration::from_millis(1);
/// After such a turn the next [`OFF_WORKER_TURNS`] leave the runtime's threads to others. Doing so always would cost more than most turns.
const BLOCKING_TURN: Duration = Duration::from_millis(25);
const OFF_WORKER_TURNS: u32 = 256;
/// Messages of the log that wait for the shard.
const READS: usize = 2;
/// After a log that can't be read, before it is tried again at the same leader.
const READ_AGAIN: Duration = Duration::from_secs(2);
/// Between two checkpoints of a shard.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(60);
/// How far the log must have gone on for another one.
const CHECKPOINT_RECORDS: i64 = 10_000;
/// Bytes of one record batch in a checkpoint.
const CHECKPOINT_BATCH_BYTES: usize = 256 << 10;

pub(crate) type Caller<R> = oneshot::Sender<Answer<R>>;

/// What is on its way to the loop.
pub(crate) enum Asked<R: Role> {
    Request(Request<R>, Caller<R>),
    /// For what the shard has committed.
    State(oneshot::Sender<Option<R::Machine>>),
    /// The same only while the shard serves, when it is complete.
    Served(oneshot::Sender<Option<R::Machine>>),
}

/// Everything that can happen to a shard.
enum Event<R: Role> {
    Ended,
    Cluster,
    Asked(Asked<R>),
    Read(Read),
    Appended(Result<Appended, AppendError>),
    Performed(u64, Vec<Request<R>>),
    Proven,
    TimePassed,
}

pub(crate) struct Worker<R: Role> {
    pub(crate) performer: Arc<dyn Perform<R>>,
    pub(crate) shard: Shard<R, Caller<R>>,
    pub(crate) log: ShardLog,
    pub(crate) image: watch::Receiver<ClusterImage>,
    /// Those of the coordinator's own file.
    pub(crate) settings: Arc<semel_metadata::config::StaticConfigs>,
    /// While no setting says otherwise.
    pub(crate) linger: Duration,
    pub(crate) proofs: Proofs,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) inbox: Inbox<Asked<R>>,
    pub(crate) standings: watch::Sender<Arc<Standings>>,
    pub(crate) gauge: Arc<Gauge>,
    pub(crate) metrics: Metrics,
    pub(crate) running: ShutdownTracker,
    /// Cancelled when the shard is none of this coordinator's business any more, or the coordinator stops.
    pub(crate) ended: CancellationToken,
}

/// What the loop has under way for its shard.
struct Errands<R: Role> {
    reads: Option<(mpsc::Receiver<Read>, Aborting)>,
    #[allow(clippy::type_complexity)]
    append: Option<Pin<Box<dyn Future<Output = Result<Appended, AppendError>> + Send>>>,
    append_began: Duration,
    performs: JoinSet<(u64, Vec<Request<R>>)>,
    proof: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    /// When the lease came.
    load_began: Option<Duration>,
    reader: Reader,
    /// False once a load has failed, until one succeeds: the checkpoint may be to blame.
    trusts_checkpoint: bool,
    standing: Standing,
    /// These are waited for at every turn. They are kept, as to begin and end a wait takes locks that all shards share.
    stop: Watcher,
    images: BoxStream<'static, ()>,
    alarm: Option<(Duration, Pin<Box<Sleep>>)>,
}

/// Ends its task when it is dropped.
struct Aborting(AbortHandle);

impl Drop for Aborting {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<R: Role> Worker<R> {
    /// Runs until the shard is none of this coordinator's business.
    pub(crate) async fn run(mut self) {
        let now = self.clock.monotonic();
        let mut errands = Errands {
            reads: None,
            append: None,
            append_began: now,
            performs: JoinSet::new(),
            proof: None,
            load_began: None,
            reader: Reader::new(now),
            trusts_checkpoint: true,
            standing: Standing::Silent,
            stop: Watcher::new(self.ended.clone()),
            images: stream::unfold(self.image.clone(), |mut image| async {
                image.changed().await.ok().map(|()| ((), image))
            })
            .boxed(),
            alarm: None,
        };
        let mut event = Event::Cluster;
        let mut ended = false;
        let mut off_worker_turns = 0_u32;
        loop {
            let at = self.moment();
            if matches!(event, Event::Ended) {
                ended = true;
                // Who asked too late learns it by the end of their channels.
                self.inbox.close();
            }
            let has_failed = matches!(event, Event::Appended(Err(_)));
            self.log.status.set_busy_since(Some(at.monotonic));
            let is_request = matches!(event, Event::Asked(_));
            off_worker_if(off_worker_turns > 0, || self.tell(at, event, &mut errands));
            self.act(at, &mut errands);
            self.log.status.set_busy_since(None);
            if has_failed && errands.append.is_none() {
                self.log.status.append_ended();
            }
            if !ended {
                self.show(at, &mut errands);
            } else if !self.shard.is_draining() {
                break;
            }
            let took = self.clock.monotonic().saturating_sub(at.monotonic);
            if took > BLOCKING_TURN {
                self.shard.was_blocked(took);
            }
            if is_request {
                self.inbox.charge(took);
            }
            off_worker_turns =
                if took > BLOCKING_TURN { OFF_WORKER_TURNS } else { off_worker_turns.saturating_sub(1) };
            if took > LONG_TURN {
                tokio::task::yield_now().await;
            }
            event = self.next(&mut errands, ended).await;
        }
    }

    /// Waits for what happens next; once it has `ended`, of the log alone. Dropping it loses nothing.
    async fn next(&mut self, errands: &mut Errands<R>, ended: bool) -> Event<R> {
        let wake_at = self.shard.wake_at();
        if errands.alarm.as_ref().map(|(at, _)| *at) != wake_at {
            let sleep =
                |at: Duration| Box::pin(tokio::time::sleep(at.saturating_sub(self.clock.monotonic())));
            errands.alarm = wake_at.map(|at| (at, sleep(at)));
        }
        let time = or_pending(errands.alarm.as_mut().map(|(_, alarm)| alarm));
        let stop =
            std::future::poll_fn(|cx| if errands.stop.poll(cx) { Poll::Ready(()) } else { Poll::Pending });
        let read = or_pending(errands.reads.as_mut().map(|(reads, _)| reads.recv()));
        let appended = or_pending(errands.append.as_mut());
        let proven = or_pending(errands.proof.as_mut());
        tokio::select! {
            biased;
            () = stop, if !ended => Event::Ended,
            // The sender lives as long as the host.
            changed = errands.images.next(), if !ended => {
                if changed.is_some() { Event::Cluster } else { Event::Ended }
            }
            answer = appended => {
                errands.append = None;
                Event::Appended(answer)
            }
            Some(performed) = errands.performs.join_next(), if !errands.performs.is_empty() => match performed {
                Ok((call, requests)) => Event::Performed(call, requests),
                // Panics are caught where they happen.
                Err(_) => Event::TimePassed,
            },
            () = proven => {
                errands.proof = None;
                Event::Proven
            }
            Some(read) = read => Event::Read(read),
            () = time => {
                errands.alarm = None;
                Event::TimePassed
            }
            asked = self.inbox.recv(), if !ended && self.shard.has_room() => asked.map_or(Event::Ended, Event::Asked),
        }
    }

    fn tell(&mut self, at: Moment, event: Event<R>, errands: &mut Errands<R>) {
        match event {
            Event::Ended => {
                self.keep(at, errands, 1);
                self.shard.leave(at);
            }
            Event::Cluster => {
                let image = self.image.borrow_and_update().clone();
                self.shard.set_linger(
                    crate::runtime::settings::linger(R::KIND, &self.settings, &image).unwrap_or(self.linger),
                );
                self.shard.cluster(at, &image);
            }
            // Given up while it waited here: its caller may have gone on elsewhere, and it must not land behind that.
            Event::Asked(Asked::Request(_, caller)) if caller.is_closed() => {}
            Event::Asked(Asked::Request(request, caller)) => {
                self.metrics.requests.inc();
                self.shard.request(at, request, caller);
            }
            Event::Asked(Asked::Served(to)) => drop(to.send(self.shard.served())),
            Event::Asked(Asked::State(to)) => {
                // Whoever asked may have gone.
                let _ = to.send(self.shard.committed().map(|(state, _)| state));
            }
            Event::Read(read) => self.read(at, read, errands),
            Event::Appended(answer) => {
                self.metrics
                    .append_seconds
                    .observe(at.monotonic.saturating_sub(errands.append_began).as_secs_f64());
                match &answer {
                    Ok(_) => self.log.status.append_ended(),
                    Err(error) => {
                        self.metrics.appends_failed.inc();
                        self.log.status.append_failed(error);
                    }
                }
                self.shard.appended(at, answer);
            }
            Event::Performed(call, requests) => self.shard.performed(at, call, requests),
            Event::Proven => {
                let image = self.image.borrow_and_update().clone();
                self.shard.read_index_applied(at, &image);
            }
            Event::TimePassed => {
                let image = self.image.borrow().clone();
                self.shard.wake(at, &image, oneshot::Sender::is_closed);
            }
        }
    }

    fn read(&mut self, at: Moment, read: Read, errands: &mut Errands<R>) {
        if let Err(error) = errands.reader.tell(&mut self.shard, at, read) {
            let error = one_line(&error);
            if self.log.status.load_failed(error.clone()) {
                tracing::error!(error, shard = %self.log.shard.index, topic = self.log.shard.kind.topic(), "cannot read the shard's log");
            }
            errands.trusts_checkpoint = false;
            errands.reads = Some(self.reader(READ_AGAIN, false));
        }
    }

    fn reader(&self, pause: Duration, trusts_checkpoint: bool) -> (mpsc::Receiver<Read>, Aborting) {
        let (to, reads) = mpsc::channel(READS);
        let task =
            tokio::spawn(critical::task("shard reader", self.log.clone().read(pause, trusts_checkpoint, to)));
        (reads, Aborting(task.abort_handle()))
    }

    fn act(&mut self, at: Moment, errands: &mut Errands<R>) {
        for action in self.shard.actions() {
            match action {
                Action::Read => errands.reads = Some(self.reader(Duration::ZERO, errands.trusts_checkpoint)),
                Action::StopReading => errands.reads = None,
                Action::Append(append) => self.append(at, append, errands),
                Action::ForgetAppend => {
                    self.log.status.append_ended();
                    errands.append = None;
                    errands.performs = JoinSet::new();
                }
                Action::Answer(caller, answer) => {
                    if matches!(&answer, Err(semel_rsm::shard::CallError::Unavailable(_))) {
                        self.metrics.refused.inc();
                    }
                    // The caller may have gone; what it asked for is done all the same.
                    let _ = caller.send(answer);
                }
                Action::Prove => {
                    errands.proof =
                        Some(Box::pin(membership::proven(self.proofs.clone(), self.image.clone())))
                }
                Action::Perform { call, lease_epoch, effects } => {
                    self.perform(call, lease_epoch, effects, &mut errands.performs);
                }
            }
        }
    }

    fn append(&self, at: Moment, append: Append, errands: &mut Errands<R>) {
        self.metrics.append_bytes.observe(append.batches.len() as f64);
        self.log.status.append_sent(at.monotonic);
        errands.append_began = at.monotonic + append.pause;
        errands.append = Some(Box::pin(self.log.clone().append(append)));
    }

    fn perform(
        &self,
        call: u64,
        lease_epoch: CoordinatorEpoch,
        effects: Vec<Effect<R>>,
        performs: &mut JoinSet<(u64, Vec<Request<R>>)>,
    ) {
        let tenure = Tenure {
            shard: self.log.shard.index,
            lease_epoch,
            image: self.image.borrow().clone(),
            nodes: self.log.nodes.clone(),
            images: self.image.clone(),
            proofs: self.proofs.clone(),
        };
        let performer = self.performer.clone();
        performs.spawn(async move {
            let performed = AssertUnwindSafe(performer.perform(tenure, effects)).catch_unwind().await;
            // What it owes is still owed.
            let requests = performed.unwrap_or_else(|_| {
                tracing::error!("the task for pending effects panicked");
                Vec::new()
            });
            (call, requests)
        });
    }

    /// Tells the rest of the process where the shard stands.
    fn show(&mut self, at: Moment, errands: &mut Errands<R>) {
        let (before, phase) = (self.gauge.phase(), self.shard.phase());
        self.gauge.set(phase, self.shard.load());
        if before != phase {
            tracing::debug!(shard = %self.log.shard.index, topic = self.log.shard.kind.topic(), ?phase, "shard");
            match phase {
                Phase::Loading => errands.load_began = Some(at.monotonic),
                Phase::Active => {
                    self.log.status.loaded();
                    errands.trusts_checkpoint = true;
                    if let Some(began) = errands.load_began.take() {
                        self.metrics.load_seconds.observe(at.monotonic.saturating_sub(began).as_secs_f64());
                    }
                }
                Phase::Over => {
                    if let Some(broken) = self.shard.broken_invariant() {
                        self.log.status.load_failed(format!("invariant violated: {broken}"));
                        errands.trusts_checkpoint = false;
                    }
                }
                Phase::Idle | Phase::Following | Phase::Draining => {}
            }
        }
        let standing = self.shard.standing();
        if standing != errands.standing {
            errands.standing = standing;
            let index = self.log.shard.index;
            self.standings.send_modify(|standings| match standing {
                Standing::Silent => drop(Arc::make_mut(standings).remove(&index)),
                Standing::Warm(_) => {
                    Arc::make_mut(standings).insert(index, standing);
                }
            });
        }
        if errands.reader.is_checkpoint_due(at.monotonic, CHECKPOINT_EVERY) {
            self.keep(at, errands, CHECKPOINT_RECORDS);
        }
    }

    /// Writes a checkpoint if the log has gone on by `records` since the last one.
    fn keep(&self, at: Moment, errands: &mut Errands<R>, records: i64) {
        let Some(checkpoints) = self.log.checkpoints.clone() else { return };
        let Some((state, position, origin)) =
            errands.reader.checkpoint(&self.shard, self.log.origin(), records)
        else {
            return;
        };
        let index = self.log.shard.index;
        // A stop waits for it: the next life opens the same folder.
        let running = self.running.track("checkpoint");
        tokio::task::spawn_blocking(move || {
            use semel_rsm::Stored as _;
            let _running = running;
            match snapshot::<R::Machine>(&state.snapshot(), CHECKPOINT_BATCH_BYTES, at.now) {
                Ok(batches) => {
                    checkpoints.write(index, origin, &Checkpoint { position, written: at.now, batches })
                }
                Err(error) => tracing::warn!(%error, shard = %index, "cannot create a checkpoint"),
            }
            drop(checkpoints);
        });
    }

    fn moment(&self) -> Moment {
        Moment { now: self.clock.now(), monotonic: self.clock.monotonic() }
    }
}

/// Waits for `errand`, or forever if there is none.
async fn or_pending<F: Future>(errand: Option<F>) -> F::Output {
    match errand {
        Some(errand) => errand.await,
        None => std::future::pending().await,
    }
}
