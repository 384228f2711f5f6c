//! Liveness: a fault stays in place, and the majority that it leaves must serve without a command.
//!
//! The cluster is the Helm chart's: three hosts, each with a controller, a broker and a coordinator of each kind. Partitions have three
//! replicas that sync, and need two in sync. Timeouts of servers have their defaults.

use std::{collections::BTreeMap, time::Duration};

use semel_client_core::consumer::Isolation;
use semel_model::{BrokerId, Millis, Offset, TopicPartition};
use semel_partition::Durability;

use crate::{
    client::{Duty, Habit, Task},
    cluster::{Cluster, LOOK, SINK},
    nemesis::Fault,
    random::Random,
    settings::Settings,
    world::{Cut, NodeId},
};

const HOSTS: u8 = 3;
/// How long a partition, a transaction or a group may stand still.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The same after two hosts have returned. It is too short for a session timeout and `semel.unclean.recovery.timeout.ms` in a row.
const RESTART_MAX: Duration = Duration::from_secs(20);
/// The same after other faults: the majority may have to catch up, and its only complete replica waits for the lost one's report.
const RECOVERY_MAX: Duration = Duration::from_secs(90);
/// How long the cluster is watched once it serves again.
const WATCH: Duration = Duration::from_secs(120);

const SERVES: &str = "23: a connected majority serves while a fault lasts";
const RESTS: &str = "23: leaders stay where they are while a fault lasts";

/// A fault that lasts, and leaves a connected majority with intact disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[non_exhaustive]
pub enum Outage {
    /// A host loses its power.
    HostLost,
    /// A host stands still, with its connections open.
    HostFrozen,
    /// A host is cut off from the others and from the clients.
    HostIsolated,
    /// All hosts lose their power, and two return.
    PowerCut,
    /// All brokers are stopped cleanly, one after the other, and two return.
    Shutdown,
    /// One server cannot connect to one other.
    BrokenLink,
    /// No server can connect to one broker.
    UnreachableBroker,
    /// No server of one host can connect to a server of one other.
    BrokenHostLink,
    /// One of four brokers is lost. Its replicas are replaced, and later it is filled again.
    BrokerLost,
    /// A round trip between two hosts takes seconds.
    SlowLink,
    /// A round trip between one host and any other takes seconds.
    SlowHost,
}

/// Each partition's committed end, and for the source also the workers' committed offsets.
type Progress = BTreeMap<(TopicPartition, &'static str), Offset>;

impl Cluster {
    /// Odd seeds have `min.insync.replicas` in the brokers' files. Every third seed has other faults before the outage.
    pub(crate) fn for_outage(seed: u64, outage: Outage, is_read: bool) -> Self {
        let (seconds, millis) = (Duration::from_secs, Duration::from_millis);
        let mut random = Random::new(seed);
        let mut settings = Settings::draw(&mut random);
        (settings.controllers, settings.brokers, settings.coordinators) = (HOSTS, HOSTS, HOSTS);
        settings.brokers += u8::from(outage == Outage::BrokerLost);
        (settings.replication_factor, settings.min_insync_replicas) = (3, 2);
        (settings.durability, settings.has_min_isr_in_files) = (Durability::Fsync, seed % 2 == 1);
        (settings.session_timeout, settings.heartbeat) = (seconds(9), seconds(2));
        (settings.lag_max, settings.keep_alive, settings.loss) = (Millis(30_000), seconds(20), 0);
        (settings.partitions, settings.shards, settings.pace) = (3, 1, millis(200));
        // The clients' own timeouts are short, so that the pauses are the servers'.
        (settings.request_timeout, settings.producer.request_timeout) = (seconds(2), seconds(2));
        (settings.producer.retries, settings.producer.delivery_timeout) = (u32::MAX, seconds(100 * 3600));
        (settings.transaction_timeout, settings.member_timeout) = (Millis(10_000), Millis(3000));
        // A producer that cannot keep up would serve one partition's backlog while the others stand still.
        (settings.producer.batch_bytes, settings.producer.link_requests_max) = (16_384, 5);
        (settings.bootstraps_from_all, settings.recovers_like_kafka) = (true, true);
        settings.tasks = vec![Task::Produce, Task::Consume(Habit::new(vec![SINK], Isolation::ReadCommitted))];
        let workers = [Duty::Newer, Duty::Older].map(|duty| Task::Work(duty, format!("{duty:?}").into()));
        settings.tasks.extend(workers);
        settings.duration = random.between(seconds(10), seconds(60));
        let has_prelude = seed.is_multiple_of(3);
        // The promise is for intact disks.
        settings
            .faults
            .retain(|(fault, _)| has_prelude && !matches!(fault, Fault::FullDisk | Fault::DiskError));
        // An operator's reassignment to the lost broker would rightly stay unfinished.
        settings.faults.retain(|(fault, _)| outage != Outage::BrokerLost || *fault != Fault::Reassign);
        Self::with_settings(seed, random, settings, None, is_read)
    }

    /// The whole run. At its end the outage is over too, and everything must heal.
    pub(crate) fn run_outage(&mut self, outage: Outage) {
        self.start_servers();
        let Some(source) = self.create_topics() else { return };
        self.begin_clients(&source);
        self.await_progress(PAUSE_MAX, "a healthy cluster serves");
        let has_prelude = !self.world.settings.faults.is_empty();
        self.begin_faults();
        if outage == Outage::BrokerLost {
            self.lose_broker_and_repair();
            self.await_progress(PAUSE_MAX, SERVES);
            return self.heal(&source);
        }
        let span = if has_prelude { self.world.settings.duration } else { self.world.settings.duration / 10 };
        self.run_for(span);
        self.end_faults();
        let limit = match outage {
            _ if has_prelude => RECOVERY_MAX,
            Outage::PowerCut | Outage::Shutdown => RESTART_MAX,
            _ => PAUSE_MAX,
        };
        let end = self.bring_about(outage, limit + WATCH + 2 * PAUSE_MAX);
        // What was in flight is no progress.
        self.run_for(LOOK);
        self.await_progress(limit, SERVES);
        self.watch();
        self.run_until(end.max(self.world.now));
        self.heal(&source);
    }

    /// Returns the time before which the outage cannot be ended: a frozen host wakes up after `longest`.
    fn bring_about(&mut self, outage: Outage, longest: Duration) -> Duration {
        let mut hosts: Vec<u8> = (0..HOSTS).collect();
        let lost = hosts.remove(self.world.random.index(hosts.len()));
        hosts.rotate_left(self.world.random.index(2));
        let (on, broker) =
            (|host: u8| (0..4).map(move |role| NodeId(role * HOSTS + host)), |host| NodeId(HOSTS + host));
        let servers: Vec<NodeId> = (0..HOSTS).flat_map(on).collect();
        self.world.history.note(self.world.now, None, None, || format!("outage: {outage:?}, of host {lost}"));
        match outage {
            Outage::HostLost => on(lost).for_each(|node| self.switch_off(node)),
            Outage::HostFrozen => {
                let until = self.world.now + longest;
                on(lost).for_each(|node| self.world.machines[node.at()].paused_until = until);
                return until;
            }
            Outage::HostIsolated => {
                let (inside, number) = (on(lost).map(NodeId::bit).sum(), self.world.number());
                self.world.cuts.insert(number, Cut { inside, blocks_out: true, blocks_in: true });
            }
            Outage::PowerCut => {
                servers.into_iter().for_each(|node| self.switch_off(node));
                hosts.into_iter().for_each(|host| self.switch_on(on(host)));
            }
            Outage::Shutdown => {
                for at in 0..self.brokers.len() {
                    let node = self.brokers[at].me;
                    self.world.machines[node.at()].stays_down = true;
                    self.brokers[at].shut_down(&mut self.world);
                    let is_down = |cluster: &mut Self| {
                        if cluster.world.machines[node.at()].is_up {
                            Err(format!("{node} runs"))
                        } else {
                            Ok(())
                        }
                    };
                    self.settle(is_down, "a broker stops when it is asked to");
                }
                hosts.into_iter().for_each(|host| self.switch_on([broker(host)]));
            }
            Outage::BrokenLink => {
                let dialler = self.world.random.pick(&servers);
                let others: Vec<NodeId> = servers.into_iter().filter(|node| *node != dialler).collect();
                let listener = self.world.random.pick(&others);
                self.world
                    .history
                    .note(self.world.now, Some(dialler), None, || format!("cannot dial {listener}"));
                self.world.broken_links.insert((dialler, listener));
            }
            Outage::UnreachableBroker => {
                let diallers = servers.into_iter().filter(|node| *node != broker(lost));
                self.world.broken_links.extend(diallers.map(|node| (node, broker(lost))));
            }
            Outage::BrokenHostLink => {
                let links =
                    on(hosts[0]).flat_map(|dialler| on(lost).map(move |listener| (dialler, listener)));
                self.world.broken_links.extend(links);
            }
            Outage::SlowLink | Outage::SlowHost => {
                let delay = self.world.random.spread(Duration::from_millis(300), Duration::from_secs(3));
                hosts.truncate(if outage == Outage::SlowLink { 1 } else { 2 });
                for (one, other) in
                    hosts.into_iter().flat_map(on).flat_map(|one| on(lost).map(move |other| (one, other)))
                {
                    self.world.slow_links.extend([((one, other), delay), ((other, one), delay)]);
                }
                self.world.history.note(self.world.now, None, None, || format!("each way takes {delay:?}"));
            }
            Outage::BrokerLost => {}
        }
        self.world.now
    }

    pub(crate) fn switch_off(&mut self, node: NodeId) {
        self.world.machines[node.at()].stays_down = true;
        self.stop(node, true, Duration::ZERO);
    }

    /// After a random delay.
    fn switch_on(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        let delay = self.world.random.spread(Duration::from_millis(100), Duration::from_secs(30));
        self.run_for(delay);
        for node in nodes {
            self.world.machines[node.at()].stays_down = false;
            self.start(node);
        }
    }

    fn progress(&self) -> Progress {
        let (truth, mut progress) = (&self.world.truth, Progress::new());
        for (id, _) in self.leaders() {
            progress.insert((id, "its end"), truth.end(id));
            if id.topic == truth.topics.source {
                progress.insert((id, "the workers' offset"), truth.consumed(id));
            }
        }
        progress
    }

    /// By the newest metadata that a controller has.
    fn leaders(&self) -> BTreeMap<TopicPartition, Option<BrokerId>> {
        let topics = self.newest_image().into_iter().flat_map(|image| image.topics());
        topics.flat_map(|topic| topic.iter().map(|(id, state)| (id, state.leader))).collect()
    }

    /// Runs until everything has moved.
    fn await_progress(&mut self, limit: Duration, invariant: &'static str) {
        let (mut still, begun) = (self.progress(), self.world.now);
        while self.world.truth.violation().is_none() {
            self.run_for(LOOK);
            // A controller that has just started may know of no topics yet.
            if still.is_empty() {
                still = self.progress();
            } else {
                let now = self.progress();
                still.retain(|what, then| now.get(what).is_none_or(|now| now <= then));
                if still.is_empty() {
                    return;
                }
            }
            if self.world.now - begun >= limit {
                let name =
                    |(id, what): &(TopicPartition, &str)| format!("{}: {what}", self.world.history.name(*id));
                let still: Vec<String> = still.keys().map(name).collect();
                return self.fail(invariant, &format!("not moved for {limit:?}: {}", still.join(", ")));
            }
        }
    }

    /// The cluster goes on serving. A leadership moves at most twice: away from the outage, and to its preferred replica.
    fn watch(&mut self) {
        let (end, mut leaders) = (self.world.now + WATCH, self.leaders());
        let mut moves: BTreeMap<TopicPartition, u32> = BTreeMap::new();
        while self.world.now < end && self.world.truth.violation().is_none() {
            self.await_progress(PAUSE_MAX, SERVES);
            for (id, leader) in self.leaders() {
                if leaders.insert(id, leader) != Some(leader) {
                    *moves.entry(id).or_default() += 1;
                }
            }
        }
        if let Some((id, count)) = moves.into_iter().find(|(_, count)| *count > 2) {
            self.world.truth.fail(RESTS, Some(id), format!("its leader has changed {count} times"));
        }
    }
}
