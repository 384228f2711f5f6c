//! What a seed makes of the cluster and of its backup.

use std::time::Duration;

use semel_model::{PartitionIndex, TopicPartition};
use semel_partition::Durability;

use super::stages::RELAY;
use crate::{
    Flaw,
    client::{Delivery, Duty, Task},
    cluster::Cluster,
    nemesis::Fault,
    random::Random,
    settings::Settings,
    truth::commits::CommitHistory,
};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) interval: Duration,
    /// Before how many of a thousand calls the taker stalls.
    pub(crate) stalls: u64,
    /// The longest wait between a cut and its copying.
    pub(crate) copy_delay: Duration,
    /// Whether the taker waits beyond the hold. Safety must not rest on its clock.
    pub(crate) has_slow_clock: bool,
    /// After how many of a thousand commits the last stage deletes its input.
    pub(crate) purges: u64,
}

pub(super) fn draw(seed: u64, flaw: Option<Flaw>, keeps_history: bool) -> (Cluster, Plan) {
    let (mut random, seconds, millis) = (Random::new(seed), Duration::from_secs, Duration::from_millis);
    let mut settings = Settings::draw(&mut random);
    let duties = [[Duty::Newer; 2], [Duty::Older; 2], [Duty::Newer, Duty::Older]][(seed % 3) as usize];
    settings.tasks = vec![Task::Produce, Task::Update];
    settings.tasks.extend((0..3).map(|at| Task::Work(duties[at % 2], format!("worker-{at}").into())));
    settings
        .tasks
        .extend([Delivery::Idempotent, Delivery::Transactional, Delivery::Transactional].map(Task::Order));
    (settings.coordinators, settings.shards) = (settings.coordinators.max(2), random.pick(&[1, 2, 3]));
    (settings.deletions, settings.order_deletions) = (random.pick(&[0, 0, 5]), random.pick(&[0, 0, 5]));
    (settings.durability, settings.partitions) = (Durability::Fsync, settings.partitions.max(2));
    (settings.pace, settings.duration) =
        (millis(random.pick(&[100, 300])), random.between(seconds(15), seconds(60)));
    for fault in [
        Fault::KillBroker,
        Fault::Isolate,
        Fault::ScaleCoordinators,
        Fault::IsolateCoordinator,
        Fault::DeleteTopic,
    ] {
        if random.chance(500) {
            settings.faults.push((fault, random.spread(seconds(3), seconds(30))));
        }
    }
    // A cut needs every partition and every coordinator at once.
    let calm = random.pick(&[1, 3, 9]);
    settings.faults.iter_mut().for_each(|(_, every)| *every *= calm);
    let mut plan = Plan {
        interval: millis(random.pick(&[100, 500, 4000])),
        stalls: random.pick(&[0, 30, 200]),
        copy_delay: millis(random.pick(&[0, 300, 3000])),
        has_slow_clock: random.chance(500),
        purges: random.pick(&[0, 30]),
    };
    // Now and then a rule that is on meets the worst that is known for it.
    let tried = seed.is_multiple_of(5).then(|| Flaw::BACKUP[(seed / 5) as usize % Flaw::BACKUP.len()]);
    let mut bucket_faults = random.pick(&[0, 8, 40]);
    if let Some(flaw) = flaw.or(tried) {
        provoke(flaw, &mut settings, &mut plan);
        bucket_faults = 0;
    } else if seed % 10 == 9 {
        // Cuts meet a topic that was just restored, and lacks the markers that it missed while it was deleted.
        settings.faults = vec![(Fault::DeleteTopic, millis(600))];
        (settings.pace, settings.loss, settings.sync) = (millis(100), 0, millis(30));
        (plan.interval, plan.stalls, plan.copy_delay, bucket_faults) = (millis(100), 0, millis(0), 0);
    }
    let mut cluster = Cluster::with_settings(seed, random, settings, flaw, keeps_history);
    cluster.world.bucket.faults = bucket_faults;
    cluster.world.truth.commits = Some(CommitHistory::default());
    cluster.world.history.note(Duration::ZERO, None, None, || format!("{plan:?}"));
    (cluster, plan)
}

fn provoke(flaw: Flaw, settings: &mut Settings, plan: &mut Plan) {
    let millis = Duration::from_millis;
    settings.faults.clear();
    (settings.pace, settings.latency, settings.loss) = (millis(100), (millis(0), millis(5)), 0);
    (settings.deletions, settings.order_deletions, settings.sync) = (0, 0, millis(30));
    (plan.interval, plan.stalls, plan.copy_delay, plan.purges) = (millis(100), 200, millis(0), 0);
    match flaw {
        Flaw::DrainSkipped => plan.stalls = 0,
        Flaw::ReleaseUnconfirmed => plan.has_slow_clock = true,
        Flaw::CleanedToHighWatermark => plan.copy_delay = millis(3000),
        Flaw::CompactedIncrementKept => (plan.interval, plan.stalls) = (millis(8000), 0),
        Flaw::StartNotedLate => plan.purges = 500,
        _ => {}
    }
}

/// Starts the cluster, its clients and its faults. Returns the partition between the plain stages.
pub(super) fn start(cluster: &mut Cluster) -> Option<TopicPartition> {
    cluster.start_servers();
    let partitions = cluster.create_topics()?;
    let topic = cluster.add_topic(RELAY, Vec::new())?;
    cluster.world.truth.commits.as_mut()?.relay = Some(topic);
    cluster.world.settings.duration += cluster.world.now;
    cluster.begin_clients(&partitions);
    cluster.begin_faults();
    Some(TopicPartition { topic, partition: PartitionIndex(0) })
}
