//! One shard's life, decided without I/O: what is told goes in, [`Action`]s come out.
//!
//! ```text
//!            successor          lease: fence and read to its end      another's lease
//!   Idle ───▶ Following{warm} ───▶ Loading ───▶ Active ───────────────▶ Draining ──▶ Idle
//!                                    ▲ │           │ the log's end is elsewhere
//!                                    │ └──▶ Over ◀─┤ a newer lease has begun, says the log
//!                                    └─────────────┘
//! ```
//!
//! A shard moves by its next lease alone: the marker that begins it stops the earlier owner, whose last requests are then
//! either in the log, and answered, or certainly not, and sent on to the next owner.

mod appends;
mod invariants;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use semel_metadata::{Change, ClusterImage, CoordinatorId, Shard as ShardId, ShardLease, changes_between};
use semel_model::{BrokenInvariant, CoordinatorEpoch, Offset, PartitionIndex, Timestamp};

use crate::{
    BatchNumber, Busy, Ctx, Driver, Ended, Limits as DriverLimits, Step, TimerOp,
    shard::{
        codec,
        errands::Errands,
        error::{CallError, Unavailable},
        limits::Limits,
        location::{Origin, batch_bytes_max},
        outbox::Outbox,
        role::{Effect, Refusal, Reply, Request, Role, Timer},
        timers::Timers,
    },
};

/// Before a request of the shard's own that came to nothing is made again.
const AGAIN: Duration = Duration::from_millis(100);
/// How long an owner that was replaced may wait for the log. What is not decided then, the next owner finds or not.
const DRAIN: Duration = Duration::from_secs(2);
/// How long requests wait for a shard that is being loaded. A successor that has followed the log needs a fraction of it.
const LOADED_SOON: Duration = Duration::from_millis(500);
/// How long nobody may say whether the shard is still held here. Requests that need to know are refused then.
const PROVEN_WITHIN: Duration = Duration::from_secs(2);
/// How long a shard stays offline before it is loaded again.
const OFFLINE: Duration = Duration::from_secs(2);
/// How often callers that have gone are looked for.
const SWEEP: Duration = Duration::from_secs(1);
/// Kafka's `max.message.bytes`, where neither the topic nor its leader says anything.
const BATCH_BYTES_MAX: usize = 1_048_588;

/// When something happened.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// By the wall clock: what decisions depend on.
    pub now: Timestamp,
    /// By the clock that never goes back: what pauses and timers depend on.
    pub monotonic: Duration,
}

/// Where a shard gets random bits from, 128 for each decision.
pub type Draw = Box<dyn FnMut() -> u128 + Send>;

/// What a caller gets.
pub type Answer<R> = Result<Reply<R>, CallError<Refusal<R>>>;

/// What the shell is to do.
pub enum Action<R: Role, T> {
    /// Read the log: from the last checkpoint, or its start, and go on without end. Replaces an earlier one.
    Read,
    /// Read no more.
    StopReading,
    /// Append this at the partition's leader and tell how it ended. Replaces an earlier one, whose end is not told.
    Append(Append),
    /// The append is of no interest any more.
    ForgetAppend,
    /// Tell the caller.
    Answer(T, Answer<R>),
    /// Find out whether the lease is still the shard's, by what the controllers say from now on, and tell.
    Prove,
    /// Perform these effects and tell the requests that came of it.
    Perform {
        /// To be given back with them.
        call: u64,
        /// Of the lease under which it is done.
        lease_epoch: CoordinatorEpoch,
        /// What to do.
        effects: Vec<Effect<R>>,
    },
}

/// An append as the partition's leader gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// To wait before; not longer than until the partition has another leader.
    pub pause: Duration,
    /// As whose owner.
    pub lease: Arc<ShardLease>,
    /// `None` for the marker that begins the lease.
    pub place: Option<Offset>,
    /// Whole ones.
    pub batches: Bytes,
}

/// What the log says of an append that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Exclusive: the log's end.
    pub end: Offset,
    /// Of the marker that begins a lease: what earlier owners wrote lies before it, and nothing else behind it. It is replicated
    /// when this is told, and so is all that lies before it.
    pub begun_at: Offset,
}

/// What the controllers are told of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Nothing.
    Silent,
    /// The successor has read the log to its end, under the lease it takes over from.
    Warm(CoordinatorEpoch),
}

/// For whom a request is made.
enum Caller<R: Role, T> {
    Outside(T),
    Activation,
    Metadata,
    Timer(Timer<R>),
    Errand(u64),
    Abandoned,
}

/// For whom a request of the shard's own is made, while it waits for room.
type Own<R, T> = (Request<R>, Caller<R, T>);

enum Stage {
    /// There is nothing to do for this shard here.
    Idle,
    /// Reads the log of another owner, to take over.
    Following {
        lease: Arc<ShardLease>,
    },
    /// Owns the lease, and reads up to the marker that began it.
    Loading {
        lease: Arc<ShardLease>,
        begun: Option<Appended>,
        tries: u32,
        /// Requests wait until then, and are refused afterwards.
        soon: Option<Duration>,
    },
    Active(Hold),
    /// The shard is another's. Takes nothing new, and waits for what the log says of the last append.
    Draining(Hold),
    /// A newer lease has begun, and the controllers' word of it has not come yet.
    Over {
        lease: Arc<ShardLease>,
    },
    /// An invariant was broken under this lease.
    Offline {
        lease: Arc<ShardLease>,
        broken: BrokenInvariant,
        /// When it is loaded again.
        until: Duration,
    },
}

/// An owner and its log.
struct Hold {
    lease: Arc<ShardLease>,
    outbox: Outbox,
    /// Exclusive: what is certain to stay in the log.
    certain: Offset,
    tries: u32,
    /// When what waits in the outbox goes, while no append is under way.
    lingers_until: Option<Duration>,
    /// Whether anything but the results of effects was decided since the outbox was empty.
    is_awaited: bool,
}

/// What is known of a shard for metrics and callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Nothing is to be done for it here.
    Idle,
    /// Reads another owner's log, to take over.
    Following,
    /// Owns the lease and reads the log.
    Loading,
    /// Serves requests.
    Active,
    /// Is another's, and waits for the end of the last append.
    Draining,
    /// Waits for another lease, as a newer one has begun; or to be loaded again, as an invariant is broken.
    Over,
}

/// One shard at one coordinator. `T` is the shell's handle of a caller.
///
/// After each call the shell carries out [`actions`](Self::actions), and calls [`wake`](Self::wake) at
/// [`wake_at`](Self::wake_at).
pub struct Shard<R: Role, T> {
    role: Arc<R>,
    me: CoordinatorId,
    id: ShardId,
    limits: Limits,
    draw: Draw,
    driver: Driver<R::Machine, Caller<R, T>>,
    stage: Stage,
    /// Exclusive: what of the log is in the state. Only while reading.
    position: Offset,
    /// Exclusive: as far as the log is known to go; `None` until the reader says so.
    log_end: Option<Offset>,
    /// The log by the last metadata.
    origin: Option<Origin>,
    timers: Timers<Timer<R>>,
    errands: Errands<Effect<R>>,
    own: VecDeque<Own<R, T>>,
    /// The metadata that the machine has been told.
    told: ClusterImage,
    /// The metadata at a change that came to nothing is told again at this time.
    tell_again: Option<Duration>,
    /// Effects wait until the activation has committed, which may call some of them off.
    is_activating: bool,
    sweep_at: Duration,
    /// When it ends whatever the log says. Only while draining.
    drained_by: Duration,
    unproven: Unproven<R, T>,
    bytes_max: usize,
    actions: Vec<Action<R, T>>,
}

/// Answers that say what somebody else may have changed by now, unless the shard is still held here.
struct Unproven<R: Role, T> {
    answers: VecDeque<(T, Answer<R>)>,
    /// How many of them the question under way is for; 0: there is none.
    asked: usize,
    since: Duration,
}

impl<R: Role, T> Shard<R, T> {
    /// Knows nothing yet: begins with [`cluster`](Self::cluster).
    pub fn new(role: Arc<R>, me: CoordinatorId, index: PartitionIndex, limits: Limits, draw: Draw) -> Self {
        let driver = Self::driver(&role, index, &limits);
        Self {
            role,
            me,
            id: ShardId { kind: R::KIND, index },
            limits,
            draw,
            driver,
            stage: Stage::Idle,
            position: Offset::ZERO,
            log_end: None,
            origin: None,
            timers: Timers::new(),
            errands: Errands::new(),
            own: VecDeque::new(),
            told: ClusterImage::new(),
            tell_again: None,
            is_activating: false,
            sweep_at: Duration::ZERO,
            drained_by: Duration::ZERO,
            unproven: Unproven { answers: VecDeque::new(), asked: 0, since: Duration::ZERO },
            bytes_max: BATCH_BYTES_MAX,
            actions: Vec::new(),
        }
    }

    fn driver(role: &R, index: PartitionIndex, limits: &Limits) -> Driver<R::Machine, Caller<R, T>> {
        let limits = DriverLimits { in_flight: limits.in_flight, parked: limits.parked };
        Driver::new(role.empty(index), limits)
    }

    /// What to do now, in this order.
    pub fn actions(&mut self) -> Vec<Action<R, T>> {
        std::mem::take(&mut self.actions)
    }

    /// Where it is in its life.
    pub fn phase(&self) -> Phase {
        match self.stage {
            Stage::Idle => Phase::Idle,
            Stage::Following { .. } => Phase::Following,
            Stage::Loading { .. } => Phase::Loading,
            Stage::Active(_) => Phase::Active,
            Stage::Draining(_) => Phase::Draining,
            Stage::Over { .. } | Stage::Offline { .. } => Phase::Over,
        }
    }

    /// What the controllers are to be told of it.
    pub fn standing(&self) -> Standing {
        match &self.stage {
            Stage::Following { lease } if self.has_caught_up() => Standing::Warm(lease.lease_epoch),
            _ => Standing::Silent,
        }
    }

    /// Whether there is room for a request from outside. Until then they wait in their queue.
    pub fn has_room(&self) -> bool {
        !matches!(self.stage, Stage::Loading { soon: Some(_), .. })
            && !matches!(&self.stage, Stage::Active(hold) if hold.outbox.is_backlogged())
            && self.own.is_empty()
            && self.driver.has_room()
    }

    /// How many decisions the log has not taken yet, and how many requests are parked.
    pub fn load(&self) -> (usize, usize) {
        (self.driver.in_flight(), self.driver.parked())
    }

    /// The committed state, and where in the log it stands; `None` unless it is known exactly.
    pub fn committed(&self) -> Option<(R::Machine, Offset)> {
        let at = match &self.stage {
            Stage::Following { .. } | Stage::Loading { .. } => self.position,
            Stage::Active(hold) | Stage::Draining(hold) => hold.certain,
            Stage::Idle | Stage::Over { .. } | Stage::Offline { .. } => return None,
        };
        (at > Offset::ZERO).then(|| (self.driver.committed_state().clone(), at))
    }

    /// The committed state while the shard serves, also if its log is empty; `None` while it may be incomplete.
    pub fn served(&self) -> Option<R::Machine> {
        matches!(self.stage, Stage::Active(_)).then(|| self.driver.committed_state().clone())
    }

    /// The shell could not talk to the controllers for so long, which must not count as their silence.
    pub fn was_blocked(&mut self, time: Duration) {
        self.unproven.since += time;
    }

    /// Changes [`Limits::linger`] from the next append on.
    pub const fn set_linger(&mut self, linger: Duration) {
        self.limits.linger = linger;
    }

    /// When [`wake`](Self::wake) wants to be called; never, if `None`.
    pub fn wake_at(&self) -> Option<Duration> {
        let append = match &self.stage {
            Stage::Active(hold) => hold.lingers_until,
            Stage::Draining(_) => return Some(self.drained_by),
            Stage::Loading { soon, .. } => return *soon,
            Stage::Offline { until, .. } => return Some(*until),
            Stage::Idle | Stage::Following { .. } | Stage::Over { .. } => return None,
        };
        let sweep = (self.driver.parked() > 0).then_some(self.sweep_at);
        let timers = if self.has_room() { self.timers.next_at() } else { None };
        let proven = (self.unproven.asked > 0).then_some(self.unproven.since + PROVEN_WITHIN);
        [append, timers, self.errands.next_at(), self.tell_again, sweep, proven].into_iter().flatten().min()
    }

    // ---- what the controllers say

    /// The cluster has changed.
    pub fn cluster(&mut self, at: Moment, image: &ClusterImage) {
        // An answer from before a topic was restored hides its offsets, and one from before it was created again has its namesake's.
        if !self.unproven.answers.is_empty() && has_reused_a_name(&self.told, image) {
            self.refuse_unproven();
        }
        let lease = image.lease(self.id);
        if lease.is_some_and(|lease| self.is_offline_under(lease)) {
            return;
        }
        // After an unclean election the log may have other records where this one has read, and nothing behind them would show it.
        let origin = Origin::of(image, self.id);
        let before = std::mem::replace(&mut self.origin, origin);
        if before != origin && matches!(self.stage, Stage::Following { .. } | Stage::Loading { .. }) {
            self.end();
        } else if before.is_some_and(|before| before.may_have_lost_records(image, self.id)) {
            // Until its next append an owner would go on answering from what is gone.
            self.reload(at, "an election may have lost some of its records");
        }
        let mine = lease.filter(|lease| lease.owner == Some(self.me));
        if let Some(lease) = mine {
            self.bytes_max = batch_bytes_max(image, self.id).unwrap_or(BATCH_BYTES_MAX);
            self.own_lease(at, lease, image);
        } else if matches!(self.stage, Stage::Active(_) | Stage::Draining(_)) {
            self.told = image.clone();
            self.drain(at);
        } else if let Some(lease) = lease.filter(|lease| lease.successor == Some(self.me)) {
            self.follow(lease);
        } else {
            self.end();
        }
        if matches!(self.stage, Stage::Active(_)) {
            self.tell(at, image);
        }
    }

    fn own_lease(&mut self, at: Moment, lease: &ShardLease, image: &ClusterImage) {
        match &mut self.stage {
            Stage::Over { lease: known, .. } if is_same(known, lease) => {}
            Stage::Loading { lease: known, .. } if is_same(known, lease) => {
                // Nobody has been told anything yet.
                self.told = image.clone();
            }
            Stage::Active(hold) if is_same(&hold.lease, lease) => {}
            _ => {
                self.lose();
                if !self.reads_for(lease) {
                    self.read_again();
                }

                self.told = image.clone();
                let lease = Arc::new(lease.clone());
                self.stage = Stage::loading(lease, at);
                self.begin(at, Duration::ZERO);
            }
        }
    }

    fn follow(&mut self, lease: &ShardLease) {
        if !matches!(self.stage, Stage::Following { .. }) || !self.reads_for(lease) {
            self.lose();
            self.read_again();
        }
        self.stage = Stage::Following { lease: Arc::new(lease.clone()) };
    }

    /// Whether what is being read is the log of this lease. It stays right whoever writes it, unless it is another topic
    /// of that name: then producer ids begin anew, too.
    fn reads_for(&self, lease: &ShardLease) -> bool {
        match &self.stage {
            Stage::Following { lease: known } | Stage::Loading { lease: known, .. } => {
                known.producer_id == lease.producer_id
            }
            Stage::Idle
            | Stage::Active(_)
            | Stage::Draining(_)
            | Stage::Over { .. }
            | Stage::Offline { .. } => false,
        }
    }

    // ---- loading

    /// The log is read from `position` on, after the records of a checkpoint.
    ///
    /// Errors: the checkpoint can't be read; the state is empty again.
    pub fn restarted(&mut self, position: Offset, checkpoint: Vec<Bytes>) -> Result<(), codec::ReadError> {
        self.clear();
        for batches in checkpoint {
            self.replay(batches, |_| ())?;
        }
        self.position = position;
        Ok(())
    }

    /// What the log has next: whole batches, which must end at or before `high_watermark`.
    ///
    /// Errors: it can't be read; the state is empty again, and the log has to be read anew.
    pub(crate) fn read(
        &mut self,
        at: Moment,
        batches: Bytes,
        high_watermark: Offset,
    ) -> Result<(), codec::ReadError> {
        if matches!(self.stage, Stage::Following { .. } | Stage::Loading { .. }) {
            let (mut position, mut checked) = (self.position, Ok(()));
            self.replay(batches, |batch_end| {
                checked = checked.and(invariants::check_after_read(position, batch_end, high_watermark));
                position = batch_end;
            })?;
            self.position = position;
            match checked {
                Ok(()) => self.activate_if_loaded(at),
                Err(broken) => self.go_offline(at, broken),
            }
        }
        Ok(())
    }

    /// The log goes as far as this at least.
    pub fn log_end(&mut self, at: Moment, end: Offset) {
        self.log_end = self.log_end.max(Some(end));
        self.activate_if_loaded(at);
    }

    /// Applies whole batches, and tells where each ends. An error clears the state, which no position describes any more.
    fn replay(&mut self, batches: Bytes, mut batch_end: impl FnMut(Offset)) -> Result<(), codec::ReadError> {
        let driver = &mut self.driver;
        codec::read::<R::Machine>(
            batches,
            |record| {
                // Only ever called while the driver follows.
                let _ = driver.replay([record]);
            },
            |batch| batch_end(batch.header.next_offset()),
        )
        .inspect_err(|_| self.clear())
    }

    /// Forgets all that was read.
    fn clear(&mut self) {
        self.driver = Self::driver(&self.role, self.id.index, &self.limits);
        (self.position, self.log_end) = (Offset::ZERO, None);
    }

    fn has_caught_up(&self) -> bool {
        self.log_end.is_some_and(|end| self.position >= end)
    }

    fn read_again(&mut self) {
        self.clear();
        self.actions.push(Action::Read);
    }

    fn stop_reading(&mut self) {
        if matches!(self.stage, Stage::Following { .. } | Stage::Loading { .. }) {
            self.actions.push(Action::StopReading);
        }
    }

    /// Appends the marker that begins the lease.
    fn begin(&mut self, at: Moment, pause: Duration) {
        if let Stage::Loading { lease, .. } = &self.stage {
            let batches = codec::beginning(lease, at.now);
            self.actions.push(Action::Append(Append { pause, lease: lease.clone(), place: None, batches }));
        }
    }

    fn activate_if_loaded(&mut self, at: Moment) {
        let Stage::Loading { lease, begun: Some(Appended { end, begun_at }), .. } = &self.stage else {
            return;
        };
        // Until the log was read from there on, the position may be that of a checkpoint which knows more than the log.
        if self.position < *begun_at || self.log_end.is_none() {
            return;
        }
        let outbox = Outbox::new(lease, *end, self.limits.append_bytes, self.limits.batch_bytes);
        let hold = Hold {
            lease: lease.clone(),
            outbox,
            certain: *begun_at,
            tries: 0,
            lingers_until: None,
            is_awaited: false,
        };
        self.actions.push(Action::StopReading);
        self.stage = Stage::Active(hold);
        // It has followed until here.
        let _ = self.driver.activate();
        self.timers = Timers::new();
        self.errands = Errands::new();
        self.sweep_at = at.monotonic + SWEEP;
        self.is_activating = true;
        self.own.push_back((self.role.activated(&self.told), Caller::Activation));
        self.go_on(at);
    }

    // ---- requests

    /// A caller's request. To be given only if there [is room](Self::has_room).
    pub fn request(&mut self, at: Moment, request: Request<R>, caller: T) {
        match self.stage {
            Stage::Active(_) => {
                self.decide(at, request, Caller::Outside(caller));
                self.append(at);
            }
            Stage::Loading { .. } => self.refuse(caller, Unavailable::Loading),
            Stage::Idle
            | Stage::Following { .. }
            | Stage::Draining(_)
            | Stage::Over { .. }
            | Stage::Offline { .. } => {
                self.refuse(caller, Unavailable::NotCoordinator);
            }
        }
    }

    fn refuse(&mut self, caller: T, why: Unavailable) {
        self.actions.push(Action::Answer(caller, Err(why.into())));
    }

    /// Lets the machine decide, and takes what it writes to the outbox.
    fn decide(&mut self, at: Moment, request: Request<R>, caller: Caller<R, T>) {
        let Stage::Active(hold) = &mut self.stage else {
            self.take(at, vec![(caller, Ended::NotOwner)]);
            return;
        };
        hold.is_awaited |= !matches!(caller, Caller::Errand(_));
        let ctx = Ctx {
            now: at.now,
            position: u64::try_from(hold.outbox.position().get()).unwrap_or(0),
            entropy: (self.draw)(),
        };
        let (appending, mut step) = self.driver.handle(&ctx, request, caller);
        // Beyond both limits the outbox takes nothing, so a truncated decision is never written.
        let bytes_max = self.bytes_max.max(self.limits.batch_bytes);
        let decision =
            appending.map(|batch| (batch.number, codec::written::<R::Machine>(batch.records, bytes_max)));
        if let Some((number, written)) = decision {
            let pushed = written.map_err(|error| {
                tracing::error!(%error, shard = %self.id.index, "internal error in the coordinator");
            });
            let pushed = pushed.and_then(|written| {
                hold.outbox.push(number, written, at.now, self.bytes_max).map_err(|error| {
                    tracing::warn!(%error, shard = %self.id.index, "a change is too large for the log");
                })
            });
            let ended = match pushed {
                Ok(true) => return self.carry_out(at, step),
                Ok(false) => self.driver.committed(number),
                // It is the last one, so no other goes with it.
                Err(()) => self.driver.rejected(number).map(|mut step| {
                    for (caller, _) in
                        step.ended.extract_if(.., |(caller, _)| matches!(caller, Caller::Outside(_)))
                    {
                        if let Caller::Outside(caller) = caller {
                            self.actions.push(Action::Answer(caller, Err(Unavailable::TooLarge.into())));
                        }
                    }
                    step
                }),
            };
            match ended {
                Ok(more) => {
                    step.ended.extend(more.ended);
                    step.timers.extend(more.timers);
                }
                Err(error) => tracing::error!(%error, shard = %self.id.index, "a decision is out of order"),
            }
        }
        self.carry_out(at, step);
    }

    fn carry_out(&mut self, at: Moment, step: Step<R::Machine, Caller<R, T>>) {
        for timer in step.timers {
            match timer {
                TimerOp::Set(key, after) => self.timers.set(key, at.monotonic + after.duration()),
                TimerOp::Cancel(key) => self.timers.cancel(&key),
            }
        }
        self.take(at, step.ended);
    }

    /// Answers callers, and looks after requests of the shard's own that came to nothing.
    #[allow(clippy::type_complexity)]
    fn take(&mut self, at: Moment, ended: Vec<(Caller<R, T>, Ended<Reply<R>, Refusal<R>>)>) {
        for (caller, ended) in ended {
            let answer: Answer<R> = match ended {
                Ended::Answered(answer) => answer.map_err(CallError::Refused),
                Ended::Busy(Busy::InFlight | Busy::Parked) => Err(Unavailable::Busy.into()),
                Ended::Rejected => Err(Unavailable::Rejected.into()),
                Ended::Unknown => Err(Unavailable::Unknown.into()),
                Ended::NotOwner => Err(Unavailable::NotCoordinator.into()),
                Ended::Superseded => Err(Unavailable::Superseded.into()),
            };
            let came_to_nothing =
                matches!(answer, Err(CallError::Unavailable(Unavailable::Busy | Unavailable::Rejected)));
            match caller {
                Caller::Outside(caller) if self.role.needs_proof(&answer) => {
                    self.unproven.answers.push_back((caller, answer));
                    self.prove(at);
                }
                Caller::Outside(caller) => self.actions.push(Action::Answer(caller, answer)),
                Caller::Timer(timer) if came_to_nothing => {
                    self.timers.set_if_absent(timer, at.monotonic + AGAIN);
                }
                Caller::Activation | Caller::Metadata if came_to_nothing => {
                    self.told = ClusterImage::new();
                    self.tell_again = Some(at.monotonic + AGAIN);
                }
                Caller::Errand(call) => {
                    self.errands.settled(call, at.monotonic, &self.driver.effects());
                }
                Caller::Activation => self.is_activating = false,
                Caller::Timer(_) | Caller::Metadata | Caller::Abandoned => {}
            }
        }
    }

    /// Does what waits for room or time, and gives the log what there is.
    fn go_on(&mut self, at: Moment) {
        while matches!(self.stage, Stage::Active(_)) && self.driver.has_room() {
            if let Some((request, caller)) = self.own.pop_front() {
                self.decide(at, request, caller);
            } else if let Some(timer) = self.timers.pop_due(at.monotonic) {
                self.decide(at, self.role.fired(timer.clone()), Caller::Timer(timer));
            } else {
                break;
            }
        }
        self.append(at);
        self.perform(at);
    }

    /// Time has passed.
    pub fn wake(&mut self, at: Moment, image: &ClusterImage, has_gone: impl Fn(&T) -> bool) {
        if matches!(self.stage, Stage::Draining(_)) && self.drained_by <= at.monotonic {
            self.drained(at);
        }
        if matches!(self.stage, Stage::Offline { until, .. } if until <= at.monotonic) {
            self.stage = Stage::Idle;
            self.cluster(at, image);
        }
        if let Stage::Loading { soon, .. } = &mut self.stage {
            soon.take_if(|until| *until <= at.monotonic);
        }
        if !matches!(self.stage, Stage::Active(_)) {
            return;
        }
        if self.sweep_at <= at.monotonic {
            self.sweep_at = at.monotonic + SWEEP;
            let gone = self.driver.abandon(|caller| matches!(caller, Caller::Outside(to) if has_gone(to)));
            let requests = gone.into_iter().filter_map(|wait| self.role.abandoned(wait));
            self.own.extend(requests.map(|request| (request, Caller::Abandoned)));
        }
        if self.unproven.asked > 0 && self.unproven.since + PROVEN_WITHIN <= at.monotonic {
            self.refuse_unproven();
        }
        if self.tell_again.is_some_and(|time| time <= at.monotonic) {
            self.tell_again = None;
            self.own.push_back((self.role.activated(image), Caller::Activation));
            self.told = image.clone();
        }
        self.go_on(at);
    }

    fn tell(&mut self, at: Moment, image: &ClusterImage) {
        if self.tell_again.is_some() || self.told.index() == image.index() {
            return;
        }
        let changes = changes_between(&self.told, image);
        self.told = image.clone();
        if let Some(request) = self.role.metadata(image, &changes) {
            self.own.push_back((request, Caller::Metadata));
            self.go_on(at);
        }
    }

    // ---- effects

    fn perform(&mut self, at: Moment) {
        let (Stage::Active(hold), false) = (&self.stage, self.is_activating) else { return };
        let lease_epoch = hold.lease.lease_epoch;
        let (role, image) = (&self.role, &self.told);
        let due = self
            .errands
            .due(at.monotonic, self.driver.effects(), image.index(), |effect| role.lane(image, effect));
        self.actions.extend(due.into_iter().map(|(call, effects)| Action::Perform {
            call,
            lease_epoch,
            effects,
        }));
    }

    /// Effects were performed, for better or worse, and this came of it.
    pub fn performed(&mut self, at: Moment, call: u64, requests: Vec<Request<R>>) {
        self.errands.performed(call, requests.len(), at.monotonic, &self.driver.effects());
        self.own.extend(requests.into_iter().map(|request| (request, Caller::Errand(call))));
        self.go_on(at);
    }

    // ---- whether the shard is still held here

    fn prove(&mut self, at: Moment) {
        if self.unproven.asked == 0 && !self.unproven.answers.is_empty() {
            self.unproven.asked = self.unproven.answers.len();
            self.unproven.since = at.monotonic;
            self.actions.push(Action::Prove);
        }
    }

    /// It was ours still when the controllers were asked, and [`cluster`](Self::cluster) has been told whatever they said.
    pub fn proven(&mut self, at: Moment) {
        // An owner that was replaced keeps its callers while it waits for its last append.
        if self.is_draining() {
            return self.refuse_unproven();
        }
        let asked = std::mem::take(&mut self.unproven.asked);
        let proven = self.unproven.answers.drain(..asked);
        self.actions.extend(proven.map(|(caller, answer)| Action::Answer(caller, answer)));
        self.prove(at);
    }

    /// The read index that [`Action::Prove`] asked for is applied in `image`, which may say that the shard is another's.
    pub fn read_index_applied(&mut self, at: Moment, image: &ClusterImage) {
        self.cluster(at, image);
        self.proven(at);
    }

    fn refuse_unproven(&mut self) {
        self.unproven.asked = 0;
        for (caller, _) in std::mem::take(&mut self.unproven.answers) {
            self.refuse(caller, Unavailable::NotCoordinator);
        }
    }

    // ---- the end of a tenure

    /// The shard is another's. What was not sent yet is for the next owner, and what was is for the log to say.
    fn drain(&mut self, at: Moment) {
        self.stage = match std::mem::replace(&mut self.stage, Stage::Idle) {
            Stage::Active(hold) => {
                self.drained_by = at.monotonic + DRAIN;
                Stage::Draining(hold)
            }
            other => other,
        };
        if let Stage::Draining(hold) = &self.stage {
            let waiting = hold.outbox.first_waiting();
            self.take_back(waiting);
        }
        self.end_if_drained(at);
    }

    /// Tells the callers of a decision and all later ones that nothing happened: the log has none of them.
    fn take_back(&mut self, first: Option<BatchNumber>) {
        let Some(Ok(step)) = first.map(|first| self.driver.rejected(first)) else { return };
        if let Stage::Active(hold) | Stage::Draining(hold) = &mut self.stage {
            hold.outbox.withdraw();
        }
        for (caller, _) in step.ended {
            if let Caller::Outside(caller) = caller {
                self.refuse(caller, Unavailable::NotCoordinator);
            }
        }
    }

    fn end_if_drained(&mut self, at: Moment) {
        if matches!(&self.stage, Stage::Draining(hold) if hold.outbox.is_empty()) {
            self.drained(at);
        }
    }

    /// Goes on with whatever the controllers want of this coordinator now.
    fn drained(&mut self, at: Moment) {
        self.end();
        let image = self.told.clone();
        self.cluster(at, &image);
    }

    /// Whether the last append is still waited for, though the shard is another's.
    pub fn is_draining(&self) -> bool {
        matches!(self.stage, Stage::Draining(_))
    }

    /// This coordinator has nothing to do with the shard any more, or is about to stop. An append under way is waited for.
    pub fn leave(&mut self, at: Moment) {
        self.told = ClusterImage::new();
        if matches!(self.stage, Stage::Active(_) | Stage::Draining(_)) { self.drain(at) } else { self.end() }
    }

    /// Nobody here is interested any more.
    pub fn end(&mut self) {
        self.lose();
        self.stop_reading();
        self.stage = Stage::Idle;
    }

    /// Ends every request and forgets what was under way.
    fn lose(&mut self) {
        if matches!(self.stage, Stage::Active(_) | Stage::Draining(_) | Stage::Loading { .. }) {
            self.actions.push(Action::ForgetAppend);
        }
        let step = self.driver.fence();
        for (caller, ended) in step.ended {
            if let Caller::Outside(caller) = caller {
                let why = match ended {
                    Ended::Unknown => Unavailable::Unknown,
                    _ => Unavailable::NotCoordinator,
                };
                self.refuse(caller, why);
            }
        }
        self.refuse_unproven();
        self.own.clear();
        self.timers = Timers::new();
        self.errands = Errands::new();
        self.tell_again = None;
    }
}

impl Stage {
    fn loading(lease: Arc<ShardLease>, at: Moment) -> Self {
        Self::Loading { lease, begun: None, tries: 0, soon: Some(at.monotonic + LOADED_SOON) }
    }
}

/// Whether two are one lease, whatever has become of it. Epochs begin anew with a topic of the same name.
/// Whether `image` has a topic that was deleted in `earlier`, or whose name another had.
fn has_reused_a_name(earlier: &ClusterImage, image: &ClusterImage) -> bool {
    changes_between(earlier, image).iter().any(|change| {
        let Change::TopicCreated(id) = *change else { return false };
        earlier.trashed(id).is_some()
            || image.topic(id).is_some_and(|topic| earlier.topic_by_name(topic.name.as_str()).is_some())
    })
}

fn is_same(one: &ShardLease, other: &ShardLease) -> bool {
    let identity = |lease: &ShardLease| (lease.producer_id, lease.producer_epoch, lease.lease_epoch);
    identity(one) == identity(other)
}
