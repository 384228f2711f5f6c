//! What a seed makes of the two clusters, and of the operator's plans.

use std::{collections::BTreeMap, time::Duration};

use semel_metadata::{
    ClusterImage,
    mirror::{MirrorChange, MirrorSpec, Phase, SourceTopic},
};
use semel_partition::Durability;

use super::{IDLE, Site, State, Wave, job::Job};
use crate::{
    Flaw,
    client::{Delivery, Duty, Task},
    cluster::{Cluster, ORDERS, SINK, SOURCE, TABLE},
    nemesis::Fault,
    random::Random,
    settings::Settings,
    world::Machine,
};

const TOPICS: [&str; 4] = [SOURCE, SINK, TABLE, ORDERS];

#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    seed: u64,
    keeps_history: bool,
    /// From when to when the source cannot be reached, so that its compaction and retention get ahead.
    pub(super) outage: (Duration, Duration),
    /// The first attempt, which may come while the source's clients still write.
    pub(super) cutover_at: Duration,
    pub(super) writers_stop_at: Duration,
    pub(super) faults_end_at: Duration,
    pub(super) replaces_source_at: Option<Duration>,
    pub(super) forces: bool,
    /// Whether the source's tombstones and markers expire after a second, copied or not.
    pub(super) expires_early: bool,
    /// How many of a thousand calls lose their response; as many are late.
    pub(super) losses: u64,
    pub(super) fetch_bytes: u32,
    pub(super) unmatched_max: usize,
}

impl Plan {
    fn draw(seed: u64, keeps_history: bool, begun: Duration) -> Self {
        let (mut random, seconds) = (Random::new(seed.rotate_left(32)), Duration::from_secs);
        let writers_stop_at = begun + random.between(seconds(10), seconds(40));
        let outage_at = begun + seconds(random.pick(&[0, 4, 8]));
        Self {
            seed,
            keeps_history,
            outage: (outage_at, outage_at + seconds(random.pick(&[0, 9, 20]))),
            cutover_at: writers_stop_at - seconds(random.pick(&[0, 0, 5])),
            writers_stop_at,
            faults_end_at: writers_stop_at + random.spread(seconds(5), seconds(160)),
            replaces_source_at: random
                .chance(80)
                .then(|| random.between(begun, writers_stop_at - seconds(5))),
            forces: random.chance(120),
            expires_early: random.chance(300),
            losses: random.pick(&[0, 3, 20]),
            fetch_bytes: random.pick(&[600, 64 << 10]),
            unmatched_max: random.pick(&[20, 10_000]),
        }
    }
}

impl Wave {
    /// An even seed moves in three waves, of which one has the workers' input and another their output.
    fn draw(seed: u64, flaw: Option<Flaw>) -> Vec<Self> {
        let is_split = flaw.is_none() && seed.is_multiple_of(2);
        let waves: &[(_, &[_])] = match is_split {
            true => &[("output", &[SINK, TABLE]), ("input", &[SOURCE]), ("orders", &[ORDERS])],
            false => &[("all", &TOPICS)],
        };
        let mut random = Random::new(seed.rotate_left(16));
        let wave = |&(name, topics)| Self {
            name,
            topics,
            ids: Vec::new(),
            delay: Duration::from_secs(if is_split { random.pick(&[0, 10, 40]) } else { 0 }),
            phase: Phase::Copying,
            promoted_at: None,
            has_stopped: false,
            ending: None,
        };
        waves.iter().map(wave).collect()
    }
}

impl State {
    pub(super) fn new(seed: u64, flaw: Option<Flaw>, keeps_history: bool) -> Self {
        let (source, mut random) = (Site::source(seed, keeps_history), Random::new(!seed));
        let mut settings = draw_settings(&mut random);
        // Faults need a client to choose. It is retired at once.
        (settings.coordinators, settings.tasks) = (0, vec![Task::Update]);
        let mut target =
            Site::new(Cluster::with_settings(!seed, random.split(), settings, flaw, keeps_history));
        target.cluster.world.truth.has_foreign_records = true;
        Self {
            source,
            target,
            plan: Plan::draw(seed, keeps_history, Duration::ZERO),
            random,
            partitions: BTreeMap::new(),
            leaders: BTreeMap::new(),
            is_source_replaced: false,
            waves: Wave::draw(seed, flaw),
            source_ends: BTreeMap::new(),
            job: Job::new(seed),
            cut: BTreeMap::new(),
            markers_in_doubt: 0,
            acknowledged: Vec::new(),
        }
    }

    /// Starts both clusters, and creates the mirrors with their topics.
    pub(super) fn start(&mut self) {
        self.source.start_as_source();
        self.target.cluster.start_servers();
        self.target.cluster.begin_clients(&[]);
        self.target.retire_clients();
        while let Some(wave) = self
            .waves
            .iter()
            .position(|wave| self.target.image.topics_of_mirror(wave.name).count() < wave.topics.len())
        {
            assert!(self.now() < Duration::from_secs(300), "the mirror's topics are not created");
            if self.target.cluster.world.truth.violation().is_some() {
                return;
            }
            let name = self.waves[wave].name;
            self.change(name, None, MirrorChange::Create(MirrorSpec::default(), "source".to_owned()));
            self.change(name, None, MirrorChange::SyncTopics(self.source_topics(wave)));
            self.target.run_until(self.now() + IDLE);
        }
        self.target.run_until(self.source.cluster.world.now);
        self.target.cluster.name_topics(&self.target.image);
        self.target.record_topics();
        self.target.cluster.begin_faults();
        for name in TOPICS {
            let [ours, theirs] = [&self.target, &self.source]
                .map(|site| site.image.topic_by_name(name).expect("it was created"));
            self.partitions.extend(ours.iter().zip(theirs.iter()).map(|(ours, theirs)| (ours.0, theirs.0)));
            let wave = self
                .waves
                .iter_mut()
                .find(|wave| wave.topics.contains(&name))
                .expect("a mirror has each topic");
            wave.ids.extend(ours.iter().map(|(id, _)| id));
            wave.ids.sort();
        }
        let mut plan = Plan::draw(self.plan.seed, self.plan.keeps_history, self.now());
        if self.has(Flaw::ComparisonSkipped) || self.has(Flaw::GapsUnsearched) {
            let after = |seconds| self.now() + Duration::from_secs(seconds);
            (plan.expires_early, plan.outage) = (true, (after(8), after(28)));
        } else if self.has(Flaw::SourceUnobserved) {
            // The partitions' copies lag unevenly while transactions go on.
            (plan.cutover_at, plan.losses) = (self.now() + Duration::from_secs(7), 200);
            plan.outage.1 = Duration::ZERO;
        }
        self.plan = plan;
        self.note(None, || format!("{plan:?}"));
    }

    fn source_topics(&self, wave: usize) -> Vec<SourceTopic> {
        let (image, settings) = (&self.source.image, &self.target.cluster.world.settings);
        let topics = self.waves[wave].topics.iter().filter_map(|name| image.topic_by_name(name));
        let topics = topics.map(|topic| SourceTopic {
            name: topic.name.as_str().to_owned(),
            id: topic.id,
            partitions: topic.partition_count(),
            replication_factor: settings.replication_factor,
            configs: topic.configs.clone(),
        });
        topics.collect()
    }

    /// As after a restore from a backup: the source has the same topics, with fewer or other records.
    pub(super) fn replace_source(&mut self) {
        self.note(None, || "the source is replaced".to_owned());
        (self.source, self.is_source_replaced) =
            (Site::source(self.plan.seed, self.plan.keeps_history), true);
        self.source.start_as_source();
        if self.random.chance(500) {
            self.source.run_until(self.now() / 2);
            self.source.retire_clients();
        }
    }
}

impl Site {
    fn new(mut cluster: Cluster) -> Self {
        // The gateway.
        cluster.world.machines.push(Machine { is_up: true, ..Machine::default() });
        Self { cluster, image: ClusterImage::new() }
    }

    fn source(seed: u64, keeps_history: bool) -> Self {
        let mut random = Random::new(seed);
        let mut settings = draw_settings(&mut random);
        settings.coordinators = settings.coordinators.max(1);
        settings.tasks = vec![Task::Produce, Task::Update];
        settings
            .tasks
            .extend([Duty::Newer, Duty::Older].map(|duty| Task::Work(duty, format!("{duty:?}").into())));
        settings.tasks.extend(
            [Delivery::Idempotent, Delivery::Transactional, Delivery::Transactional].map(Task::Order),
        );
        (settings.deletions, settings.order_deletions) = (random.pick(&[0, 0, 20]), random.pick(&[0, 0, 20]));
        settings.pace = Duration::from_millis(random.pick(&[100, 300]));
        Self::new(Cluster::with_settings(seed, random, settings, None, keeps_history))
    }

    fn start_as_source(&mut self) {
        self.cluster.start_servers();
        let partitions = self.cluster.create_topics().unwrap_or_default();
        self.run_until(Duration::ZERO);
        self.record_topics();
        self.cluster.begin_clients(&partitions);
        self.cluster.begin_faults();
    }

    fn record_topics(&mut self) {
        for topic in TOPICS.into_iter().filter_map(|name| self.image.topic_by_name(name)) {
            self.cluster.world.truth.mirrored.extend(topic.iter().map(|(id, _)| (id, Default::default())));
        }
    }
}

fn draw_settings(random: &mut Random) -> Settings {
    let mut settings = Settings::draw(random);
    (settings.durability, settings.journal_bytes) = (Durability::Fsync, random.pick(&[0, 512 << 10]));
    settings.faults.push((Fault::KillBroker, Duration::from_secs(15)));
    // A move needs every partition of both clusters at once.
    let calm = random.pick(&[1, 3, 9]);
    settings.faults.iter_mut().for_each(|(_, every)| *every *= calm);
    settings
}
