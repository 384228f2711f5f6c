//! Two clusters, each with its own faults, and one or several mirrors between them.
//!
//! Both advance by one tick in turn. Between ticks the mirror's tasks are polled in a fixed order: `leader` for each partition,
//! an `operator` for each mirror, who runs the product's cutover over a `shell`, and the `clients` and the `job` of the second cluster.
//! They reach brokers through a cluster's `network`.

mod checks;
mod clients;
mod job;
mod leader;
mod network;
mod operator;
mod setup;
mod shell;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    rc::Rc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use semel_metadata::{ClusterImage, mirror::Phase};
use semel_model::{Offset, TopicPartition};

use self::{
    job::Job,
    leader::{Leader, Leadership},
    setup::Plan,
};
use crate::{Flaw, Outcome, cluster::Cluster, controller::Controller, random::Random, tasks::Task};

const TICK: Duration = Duration::from_millis(10);
/// How long a task rests when it has nothing to do.
const IDLE: Duration = Duration::from_millis(200);
/// After the last fault.
const ENDS_WITHIN: Duration = Duration::from_secs(400);

/// How a run with a mirror has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MirrorEnding {
    /// The topics moved there and back, each time with a proof.
    RolledBack,
    /// The operator forced the cutover.
    Forced,
    /// The source diverged and a topic stopped, so the cutover had to be forced.
    Stopped,
    /// The source was written to after the cutover, and the mirror noticed.
    Alarmed,
    /// A delayed request took an offset in the source, and copying back stopped.
    StoppedBack,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Source,
    Target,
}

struct Site {
    cluster: Cluster,
    /// The newest that any controller has had.
    image: ClusterImage,
}

/// A mirror, and how far its move has come.
struct Wave {
    name: &'static str,
    topics: &'static [&'static str],
    ids: Vec<TopicPartition>,
    /// From the plan's first attempt at a cutover to its own.
    delay: Duration,
    /// The phase up to which moves have been checked.
    phase: Phase,
    promoted_at: Option<Duration>,
    has_stopped: bool,
    ending: Option<MirrorEnding>,
}

struct State {
    source: Site,
    target: Site,
    plan: Plan,
    random: Random,
    /// The source's partition for each of the target's. Everything else here names the target's.
    partitions: BTreeMap<TopicPartition, TopicPartition>,
    leaders: BTreeMap<Leadership, Rc<Leader>>,
    is_source_replaced: bool,
    /// The first has the workers' output.
    waves: Vec<Wave>,
    /// The source's ends when the target's logs were last open.
    source_ends: BTreeMap<TopicPartition, Offset>,
    job: Job,
    /// The ends at the cutover.
    cut: BTreeMap<TopicPartition, Offset>,
    /// Markers that were sent to the source and not acknowledged.
    markers_in_doubt: usize,
    /// The committed writes of the target's own clients, with their values.
    acknowledged: Vec<(TopicPartition, Offset, u64)>,
}

/// What the tasks share.
struct Simulation(RefCell<State>);

pub(crate) fn run(seed: u64, flaw: Option<Flaw>, history_lines: usize) -> Outcome {
    let sim = Simulation(RefCell::new(State::new(seed, flaw, history_lines > 0)));
    let panic = crate::panic_of(|| sim.run());
    let mut state = sim.0.into_inner();
    if let Some(text) = panic {
        state.fail("no assertion fails", None, text);
    }
    let [source, target] =
        [&state.source, &state.target].map(|site| crate::outcome(&site.cluster.world, history_lines));
    Outcome {
        trace: source.trace ^ target.trace,
        events: source.events + target.events,
        acknowledged: state.acknowledged.len() as u64,
        committed: source.committed,
        mirror: state.waves.iter().map(|wave| wave.ending).max().flatten(),
        ..if source.violation.is_some() { source } else { target }
    }
}

impl Simulation {
    fn run(&self) {
        self.with(State::start);
        let mut context = Context::from_waker(Waker::noop());
        let mut is_pending = |task: &mut Task<'_>| task.as_mut().poll(&mut context).is_pending();
        let mut leaders: BTreeMap<Leadership, Vec<Task<'_>>> = BTreeMap::new();
        let waves = 0..self.with(|state| state.waves.len());
        let mut others: Vec<Task<'_>> = vec![Box::pin(self.consume()), Box::pin(self.work())];
        for (wave, writer) in waves.clone().flat_map(|wave| [(wave, 0), (wave, 1)]) {
            others.push(Box::pin(self.write(wave, writer)));
        }
        let operate = |wave| -> Task<'_> { Box::pin(self.operate(wave)) };
        let mut operators: BTreeMap<_, _> = waves.map(|wave| (wave, operate(wave))).collect();
        while self.with(State::tick) {
            operators.retain(|_, operator| is_pending(operator));
            if operators.is_empty() {
                break;
            }
            for (wave, operator) in &mut operators {
                if self.with(|state| state.goes_wrong(1)) {
                    *operator = operate(*wave);
                }
            }
            let current = self.with(State::update_leaders);
            leaders.retain(|leadership, _| current.contains_key(leadership));
            for (leadership, leader) in current {
                let tasks = leaders.entry(leadership).or_insert_with(|| leader.tasks(self));
                if !self.with(|state| state.is_paused(leadership.broker)) {
                    tasks.retain_mut(|task| is_pending(task));
                }
            }
            others.retain_mut(|task| is_pending(task));
        }
    }

    fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.0.borrow_mut())
    }

    fn now(&self) -> Duration {
        self.0.borrow().now()
    }

    /// Waits until `ready` has something, but no longer than `timeout`.
    async fn wait<T>(&self, timeout: Duration, mut ready: impl FnMut(&mut State) -> Option<T>) -> Option<T> {
        let deadline = self.now() + timeout;
        std::future::poll_fn(|_| match self.with(&mut ready) {
            None if self.now() < deadline => Poll::Pending,
            result => Poll::Ready(result),
        })
        .await
    }

    async fn sleep(&self, span: Duration) {
        self.wait(span, |_| None::<()>).await;
    }
}

impl State {
    /// False once a promise is broken.
    fn tick(&mut self) -> bool {
        let (before, now) = (self.now(), self.now() + TICK);
        let is_due = |at: Duration| (before..now).contains(&at);
        if self.plan.replaces_source_at.is_some_and(is_due)
            && self.waves.iter().all(|wave| wave.phase == Phase::Copying)
        {
            self.replace_source();
        }
        if is_due(self.plan.writers_stop_at) {
            self.source.retire_clients();
        }
        for site in [&mut self.source, &mut self.target] {
            if is_due(self.plan.faults_end_at) {
                site.cluster.end_faults();
            }
            if before.as_secs() != now.as_secs() && now > self.plan.faults_end_at {
                site.cluster.elect_where_asked();
            }
            site.run_until(now);
        }
        if !self.plan.expires_early {
            for (id, theirs) in &self.partitions {
                let offset = self.target.image.uncompared_from(*id).unwrap_or(Offset::ZERO);
                self.source.cluster.world.tombstones_from.insert(*theirs, offset);
            }
        }
        self.check();
        [&self.source, &self.target].iter().all(|site| site.cluster.world.truth.violation().is_none())
    }

    const fn now(&self) -> Duration {
        self.target.cluster.world.now
    }

    const fn site(&mut self, side: Side) -> &mut Site {
        match side {
            Side::Source => &mut self.source,
            Side::Target => &mut self.target,
        }
    }

    fn has(&self, flaw: Flaw) -> bool {
        self.target.cluster.world.has(flaw)
    }

    fn ids(&self) -> Vec<TopicPartition> {
        self.partitions.keys().copied().collect()
    }

    fn wave_of(&self, id: TopicPartition) -> &Wave {
        self.waves.iter().find(|wave| wave.ids.contains(&id)).expect("a mirror has each partition")
    }

    fn goes_wrong(&mut self, in_thousand: u64) -> bool {
        self.now() < self.plan.faults_end_at && self.random.chance(in_thousand)
    }

    fn is_paused(&self, broker: usize) -> bool {
        let cluster = &self.target.cluster;
        cluster.world.machines[cluster.brokers[broker].me.at()].paused_until > self.now()
    }

    fn note(&mut self, id: Option<TopicPartition>, text: impl FnOnce() -> String) {
        let world = &mut self.target.cluster.world;
        world.history.note(world.now, None, id, || format!("mirror: {}", text()));
    }

    fn fail(&mut self, invariant: &'static str, id: Option<TopicPartition>, seen: String) {
        self.target.cluster.world.truth.fail(invariant, id, seen);
    }
}

impl Site {
    fn run_until(&mut self, end: Duration) {
        self.cluster.run_until(end.max(self.cluster.world.now));
        for image in self.cluster.controllers.iter().filter_map(Controller::image) {
            if image.index() > self.image.index() {
                self.image = image.clone();
            }
        }
    }

    /// Kills the clients for good. Their coordinators abort what they leave open.
    fn retire_clients(&mut self) {
        for at in 0..self.cluster.clients.len() {
            self.cluster.clients[at].is_retired = true;
            self.cluster.stop(self.cluster.clients[at].me, false, Duration::ZERO);
        }
    }
}
