//! What a seed makes of the cluster and of its queue. A flaw changes none of it.

use std::time::Duration;

use semel_metadata::{
    config::topic::SEMEL_QUEUE_POLICY,
    queue::{PREFIX, QueuePolicy},
};
use semel_model::{Millis, TopicPartition};
use semel_partition::Durability;

use super::QueueFlaw;
use crate::{
    backup,
    client::Task,
    cluster::{Cluster, SOURCE},
    nemesis::Fault,
    random::Random,
    settings::Settings,
    truth::{commits::CommitHistory, queue::QueueModel},
};

#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    /// The longest time between two moves of the state's leader.
    pub(super) moves: Duration,
    /// How many of a thousand deliveries do not end with a prompt acknowledgement.
    pub(super) mishaps: u64,
}

/// Even seeds have a fast network and no faults of machines, so that much is under way when an owner moves or a response is lost.
pub(super) fn draw(seed: u64, keeps_history: bool) -> (Cluster, Plan, backup::Plan) {
    let (mut random, seconds, millis) = (Random::new(seed), Duration::from_secs, Duration::from_millis);
    let mut settings = Settings::draw(&mut random);
    // Faults need a client to choose.
    (settings.tasks, settings.pace) = (vec![Task::Update], seconds(4));
    (settings.coordinators, settings.durability) = (2, Durability::Fsync);
    settings.segment_bytes = settings.segment_bytes.max(64 << 10);
    settings.transaction_timeout = Millis(random.pick(&[2000, 5000]));
    settings.duration = random.between(seconds(20), seconds(60));
    (settings.questions_late, settings.answers_lost) = (random.pick(&[0, 10, 50]), random.pick(&[0, 10, 80]));
    for fault in [Fault::KillBroker, Fault::Isolate, Fault::Pause] {
        settings.faults.push((fault, random.spread(seconds(10), seconds(80))));
    }
    let calm = random.pick(&[1, 3, 9]);
    settings.faults.iter_mut().for_each(|(_, every)| *every *= calm);
    if seed.is_multiple_of(2) {
        settings.faults.clear();
        (settings.latency, settings.loss, settings.duration) = ((millis(0), millis(5)), 0, seconds(20));
    }
    let mut plan = Plan { moves: seconds(random.pick(&[2, 8, 60])), mishaps: random.pick(&[30, 300]) };
    let mut cuts = backup::Plan {
        interval: millis(random.pick(&[500, 4000])),
        stalls: random.pick(&[0, 200]),
        copy_delay: millis(random.pick(&[0, 300])),
        has_slow_clock: false,
        purges: 0,
    };
    if seed.is_multiple_of(10) {
        // The workers keep up, so a cursor follows its source closely while a slow taker notes their ends.
        (settings.questions_late, settings.answers_lost, settings.sync) = (0, 0, millis(1));
        (plan.moves, plan.mishaps, cuts.interval, cuts.stalls) = (seconds(60), 0, millis(500), 400);
    }
    let mut cluster = Cluster::with_settings(seed, random, settings, None, keeps_history);
    cluster.world.truth.commits = Some(CommitHistory::default());
    cluster.world.history.note(Duration::ZERO, None, None, || format!("{plan:?}, {cuts:?}"));
    (cluster, plan, cuts)
}

/// Starts the cluster and its faults, and creates the queue. Returns its state partition.
pub(super) fn start(cluster: &mut Cluster, flaw: Option<QueueFlaw>) -> Option<TopicPartition> {
    cluster.start_servers();
    let sources = cluster.create_topics()?;
    let random = &mut cluster.world.random;
    // The model does not know which jobs are dead, so they hold up their keys too.
    let is_ordered = random.chance(400);
    let policy = QueuePolicy {
        topics: vec![SOURCE.to_owned()],
        lease_ms: random.pick(&[1000, 3000]),
        max_attempts: random.pick(&[2, 5]),
        min_backoff_ms: 50,
        max_backoff_ms: 500,
        order_by_key: is_ordered,
        dead_blocks_key: is_ordered,
        max_running: random.pick(&[0, 0, 5]),
        // A write of all rows must fit a segment.
        max_unfinished: random.pick(&[6, 30, 30]),
        ..QueuePolicy::default()
    };
    cluster.world.history.note(cluster.world.now, None, None, || format!("{policy}"));
    let mut configs = vec![("cleanup.policy".to_owned(), "compact".to_owned())];
    if flaw != Some(QueueFlaw::StateNotedWithSources) {
        configs.push((SEMEL_QUEUE_POLICY.name().to_owned(), policy.to_string()));
    }
    cluster.world.truth.topics.queue_state = cluster.add_topic(&format!("{PREFIX}jobs"), configs)?;
    cluster.world.settings.duration += cluster.world.now;
    cluster.begin_clients(&sources);
    cluster.world.truth.queue = Some(QueueModel::new(policy, sources));
    cluster.begin_faults();
    Some(cluster.world.truth.topics.queue_state())
}
