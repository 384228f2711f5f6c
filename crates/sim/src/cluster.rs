//! A whole cluster in one thread.

use std::{collections::BTreeMap, time::Duration};

use semel_control::{
    Request,
    ops::{
        create_topics::{CreateTopics, NewTopic},
        elect_leaders::ElectLeaders,
    },
};
use semel_env::sim::SimDisk;
use semel_messaging::start::StartAt;
use semel_metadata::{
    ClusterImage, CoordinatorKind,
    recovery::{LogReport, Verdict, assess},
};
use semel_model::{BrokerId, Regression, TopicId, TopicPartition};
use semel_partition::Durability;

use crate::{
    Flaw,
    broker::Broker,
    client::{Client, Task},
    controller::{Arena, Controller},
    coordinator::Coordinator,
    history::History,
    message::{Datagram, Message},
    nemesis::Fault,
    random::Random,
    settings::Settings,
    truth::Topics,
    world::{Event, NodeId, StreamId, Timer, World},
};

/// Within this time the cluster must have its topic, and heal after the last fault.
const SETTLED_WITHIN: Duration = Duration::from_secs(300);
/// How often it is looked whether it has.
pub(crate) const LOOK: Duration = Duration::from_millis(500);
/// What idempotent producers write.
pub(crate) const SOURCE: &str = "source";
/// What workers make of it, in transactions.
pub(crate) const SINK: &str = "sink";
/// A compacted topic.
pub(crate) const TABLE: &str = "table";
/// A compacted topic with idempotency keys.
pub(crate) const ORDERS: &str = "orders";
/// What conditional writers race for.
const LEDGER: &str = "ledger";
/// What producers send again under new epochs.
const RESENT: &str = "resent";

/// Every process and what is between them.
pub(crate) struct Cluster {
    pub(crate) world: World,
    pub(crate) controllers: Vec<Controller>,
    pub(crate) brokers: Vec<Broker>,
    pub(crate) coordinators: Vec<Coordinator>,
    pub(crate) clients: Vec<Client>,
    /// What has arrived at the gateway, or for a task.
    pub(crate) inbox: BTreeMap<StreamId, Vec<Message>>,
}

impl Cluster {
    pub(crate) fn new(seed: u64, flaw: Option<Flaw>, aim: Option<Regression>, is_read: bool) -> Self {
        let mut random = Random::new(seed);
        let mut settings = Settings::draw(&mut random);
        // Now and then a guard that is on meets the worst that is known for it.
        let tried = seed.is_multiple_of(20).then(|| Flaw::ALL[(seed / 20) as usize % Flaw::ALL.len()]);
        if let Some(regression) = aim {
            settings.aim_at(regression);
        } else if let Some(flaw) = flaw.or(tried) {
            settings.provoke(flaw);
        } else if crate::is_wide(seed) {
            settings.widen(&mut random);
        }
        if aim.is_none() && flaw.is_none() && crate::has_streams(seed) {
            settings.add_streams(&mut random);
        }
        if aim.is_none() && flaw.is_none() && crate::has_keys(seed) {
            if crate::has_deletions(seed) {
                settings.coordinators = settings.coordinators.max(2);
                settings.faults.push((Fault::DeleteTopic, Duration::from_secs(4)));
            }
            settings.add_keys(&mut random);
        }
        if aim.is_none() && flaw.is_none() && crate::has_damage(seed) {
            settings.add_damage(&mut random);
        }
        if aim.is_none() && flaw.is_none() && crate::has_resends(seed) {
            settings.tasks.extend([Task::Resend, Task::Resend]);
        }
        if aim.is_none() {
            settings.journal_bytes = [0, 32 << 10, 512 << 10][(seed % 3) as usize];
        }
        Self::with_settings(seed, random, settings, flaw, is_read)
    }

    /// A cluster whose only clients call Publish, Subscribe and Process.
    pub(crate) fn for_messaging(seed: u64, flaw: Option<Flaw>, is_read: bool) -> Self {
        let mut random = Random::new(seed);
        let mut settings = Settings::draw(&mut random);
        settings.use_messaging(&mut random);
        let start = random.pick(&[StartAt::Earliest, StartAt::Latest]);
        let mut cluster = Self::with_settings(seed, random, settings, flaw, is_read);
        cluster.world.truth.messaging.subscribe_start = Some(start);
        cluster
    }

    pub(crate) fn with_settings(
        seed: u64,
        mut random: Random,
        settings: Settings,
        flaw: Option<Flaw>,
        is_read: bool,
    ) -> Self {
        let mut history = History::new(is_read);
        history.note(Duration::ZERO, None, None, || format!("{settings:?}"));
        let arena = Arena::default();
        let controllers = (0..settings.controllers)
            .map(|at| {
                let disk = SimDisk::new(seed.rotate_left(8) ^ u64::from(at));
                Controller::new(NodeId(at), settings.controllers, arena.clone(), disk)
            })
            .collect();
        let brokers = (0..settings.brokers)
            .map(|at| {
                let disk = SimDisk::new(random.next());
                Broker::new(NodeId(settings.controllers + at), BrokerId(i32::from(at) + 1), disk)
            })
            .collect();
        let first = settings.controllers + settings.brokers;
        let kinds = CoordinatorKind::ALL.into_iter();
        let coordinators = kinds
            .flat_map(|kind| (0..settings.coordinators).map(move |_| kind))
            .zip(first..)
            .map(|(kind, at)| Coordinator::new(NodeId(at), kind))
            .collect();
        let nodes = settings.nodes();
        let world = World::new(random, settings, flaw, history, nodes);
        Self { world, controllers, brokers, coordinators, clients: Vec::new(), inbox: BTreeMap::new() }
    }

    /// The whole run: a cluster is made, things go wrong, things get well.
    pub(crate) fn run(&mut self) {
        self.start_servers();
        let Some(partitions) = self.create_topics() else { return };
        self.begin_clients(&partitions);
        self.begin_faults();
        self.run_for(self.world.settings.duration);
        self.heal(&partitions);
    }

    /// Ends all faults, and checks what is left. `partitions` are those of the source.
    pub(crate) fn heal(&mut self, partitions: &[TopicPartition]) {
        self.end_faults();
        self.clients.iter_mut().for_each(Client::close);
        let heals = |cluster: &mut Self| {
            if cluster.restore_topic() {
                return Err("a topic is deleted".to_owned());
            }
            cluster.elect_where_asked();
            cluster.is_well(partitions)
        };
        self.settle(heals, "the cluster heals when all faults are over");
        self.brokers.iter().for_each(|broker| broker.compare_table(&mut self.world));
        self.brokers.iter_mut().for_each(|broker| broker.compare_keys(&mut self.world));
        self.world.truth.check_messaging(|model| model.check_end());
        self.world.history.hash(self.world.truth.digest());
    }

    pub(crate) fn start_servers(&mut self) {
        for at in 0..self.world.settings.servers() {
            self.start(NodeId(u8::try_from(at).unwrap_or(0)));
        }
    }

    pub(crate) fn begin_faults(&mut self) {
        for number in 0..self.world.settings.faults.len() {
            let every = self.world.settings.faults[number].1;
            let first = self.world.now + self.world.random.between(Duration::ZERO, every);
            self.world.schedule(first, Event::Fault(number));
        }
    }

    /// Gives the partitions of the source.
    pub(crate) fn create_topics(&mut self) -> Option<Vec<TopicPartition>> {
        let settings = &self.world.settings;
        let durability = match settings.durability {
            Durability::Fsync => "fsync",
            Durability::Interval => "interval",
            Durability::Os => "os",
        };
        let minimum = ("min.insync.replicas".to_owned(), settings.min_insync_replicas.to_string());
        let minimum = (!settings.has_min_isr_in_files).then_some(minimum);
        let topic = |name: &str, partitions| NewTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
            replication_factor: Some(settings.replication_factor),
            configs: minimum
                .iter()
                .cloned()
                .chain([("semel.durability".to_owned(), durability.to_owned())])
                .collect(),
            ..NewTopic::default()
        };
        let mut topics = vec![topic(SOURCE, settings.partitions)];
        if settings.coordinators > 0 {
            topics.push(topic(SINK, settings.partitions));
            let internal = |kind: CoordinatorKind| topic(kind.topic(), settings.shards);
            topics.extend(CoordinatorKind::ALL.map(internal));
        }
        if settings.tasks.iter().any(|task| matches!(task, Task::Update)) {
            let mut table = topic(TABLE, 1);
            table.configs.push(("cleanup.policy".to_owned(), "compact,delete".to_owned()));
            topics.push(table);
        }
        if settings.tasks.iter().any(|task| matches!(task, Task::Order(_))) {
            let mut orders = topic(ORDERS, 1);
            orders.configs.push(("cleanup.policy".to_owned(), "compact,delete".to_owned()));
            topics.push(orders);
        }
        if settings.tasks.iter().any(|task| matches!(task, Task::Race(_))) {
            topics.push(topic(LEDGER, 1));
        }
        if settings.tasks.iter().any(|task| matches!(task, Task::Resend)) {
            topics.push(topic(RESENT, 1));
        }
        let count = topics.len();
        let request = Request::CreateTopics(CreateTopics { topics, validate_only: false });
        let brokers = usize::from(settings.brokers);
        self.settle(
            |cluster| {
                let image = cluster.controllers.iter().find_map(Controller::image);
                if image.is_some_and(|image| image.topic_count() >= count) {
                    return Ok(());
                }
                if image.is_some_and(|image| image.alive_brokers().count() == brokers) {
                    cluster.ask_controllers(&request);
                }
                Err("there are no topics yet".to_owned())
            },
            "topics can be created",
        );
        let image = self.controllers.iter().find_map(Controller::image)?.clone();
        self.name_topics(&image);
        Some(partitions_of(&image, SOURCE))
    }

    /// Creates one more topic, with one partition that is synced.
    pub(crate) fn add_topic(&mut self, name: &str, mut configs: Vec<(String, String)>) -> Option<TopicId> {
        let settings = &self.world.settings;
        configs.push(("min.insync.replicas".to_owned(), settings.min_insync_replicas.to_string()));
        configs.push(("semel.durability".to_owned(), "fsync".to_owned()));
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(1),
            replication_factor: Some(settings.replication_factor),
            configs,
            ..NewTopic::default()
        };
        let request = Request::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false });
        let created = |cluster: &Self| {
            Some(cluster.controllers.iter().find_map(Controller::image)?.topic_by_name(name)?.id)
        };
        let create = |cluster: &mut Self| {
            cluster.ask_controllers(&request);
            created(cluster).map(drop).ok_or_else(|| format!("there is no topic {name}"))
        };
        self.settle(create, "topics can be created");
        let topic = created(self)?;
        self.world.history.topics.insert(topic, name.into());
        Some(topic)
    }

    pub(crate) fn name_topics(&mut self, image: &ClusterImage) {
        let id = |name: &str| image.topic_by_name(name).map_or(TopicId::ZERO, |topic| topic.id);
        self.world.history.topics =
            image.topics().map(|topic| (topic.id, topic.name.as_str().into())).collect();
        self.world.truth.topics = Topics {
            source: id(SOURCE),
            sink: id(SINK),
            transactions: id(CoordinatorKind::Transaction.topic()),
            groups: id(CoordinatorKind::Group.topic()),
            table: id(TABLE),
            orders: id(ORDERS),
            ledger: id(LEDGER),
            resent: id(RESENT),
            queue_state: TopicId::ZERO,
        };
        self.world.truth.keep_keys_for(self.world.settings.key_window);
    }

    /// As an administrator does: the one that leads will do it, if it arrives.
    pub(crate) fn ask_controllers(&mut self, request: &Request) {
        let admin = NodeId(u8::try_from(self.world.settings.servers()).unwrap_or(u8::MAX));
        for at in 0..self.controllers.len() {
            let (to, number) = (self.controllers[at].me, self.world.number());
            self.world.cast(admin, to, Datagram::Ask(number, Box::new(request.clone())));
        }
    }

    pub(crate) fn begin_clients(&mut self, partitions: &[TopicPartition]) {
        let (first, topics) = (self.world.settings.servers(), self.world.truth.topics);
        let names = [(SOURCE.into(), topics.source), (SINK.into(), topics.sink)];
        for (at, task) in self.world.settings.tasks.iter().enumerate() {
            let me = NodeId(u8::try_from(first + at).unwrap_or(u8::MAX));
            self.clients.push(Client::new(me, task.clone(), partitions, &names));
        }
        for client in &mut self.clients {
            client.start(&mut self.world);
        }
    }

    /// Runs until it is so; it is a violation if that takes too long.
    pub(crate) fn settle(
        &mut self,
        mut is_so: impl FnMut(&mut Self) -> Result<(), String>,
        invariant: &'static str,
    ) {
        let (mut limit, mut read) = (self.world.now + SETTLED_WITHIN, 0);
        let latest = self.world.now + 20 * SETTLED_WITHIN;
        while self.world.truth.violation().is_none() {
            let Err(why) = is_so(self) else { return };
            // Who reads record by record over a slow network may have much to catch up with.
            if std::mem::replace(&mut read, self.world.truth.read_in_all()) < read {
                limit = limit.max(self.world.now + SETTLED_WITHIN / 5).min(latest);
            }
            if self.world.now >= limit {
                return self.fail(invariant, &why);
            }
            self.run_for(LOOK);
        }
    }

    /// Records a violation, with the state of every replica, shard and client.
    pub(crate) fn fail(&mut self, invariant: &'static str, why: &str) {
        let replicas = self.brokers.iter().flat_map(Broker::describe);
        let shards = self.coordinators.iter().flat_map(Coordinator::describe);
        let clients = self.clients.iter().filter_map(Client::describe);
        let all: Vec<String> = replicas.chain(shards).chain(clients).collect();
        self.world.truth.fail(invariant, None, format!("{why}\n{}", all.join("\n")));
    }

    /// As an operator does where every replica has reported, and the only one that is known to have had everything has lost its end.
    /// Another has it all the same, or the next leader breaks an invariant.
    pub(crate) fn elect_where_asked(&mut self) {
        let Some(image) = self.controllers.iter().find_map(Controller::image) else { return };
        let needs_operator = |id: &TopicPartition| {
            let is_hurt = |(_, report): (_, &LogReport)| report.log.completeness.is_incomplete();
            assess(image, *id)
                .is_some_and(|one| one.verdict == Verdict::NeedsOperator && one.awaited.is_empty())
                && image.log_reports(*id).any(is_hurt)
        };
        let partitions: Vec<_> = image.recoveries().map(|(id, _)| id).filter(needs_operator).collect();
        if !partitions.is_empty() {
            self.ask_controllers(&Request::ElectLeaders(ElectLeaders { partitions, unclean: true }));
        }
    }

    /// Everything was acknowledged and read, and every replica has it and is in sync.
    pub(crate) fn is_well(&self, partitions: &[TopicPartition]) -> Result<(), String> {
        self.clients.iter().try_for_each(|client| client.is_done(&self.world))?;
        let Some(image) = self.controllers.iter().find_map(Controller::image) else {
            return Err("no controller runs".to_owned());
        };
        self.is_consumed(partitions)?;
        let all = image.topics().flat_map(|topic| topic.iter().map(|(id, _)| id));
        for id in &all.filter(|id| !self.world.truth.tiered.is_archive(*id)).collect::<Vec<_>>() {
            let Some(state) = image.partition(*id) else { return Err(format!("{id} is gone")) };
            if state.isr.len() != state.replicas.len() {
                return Err(format!("of {:?} only {:?} are in sync with {id}", state.replicas, state.isr));
            }
            let end = self.world.truth.end(*id);
            for broker in state.replicas.iter() {
                let at = usize::try_from(broker.get() - 1).unwrap_or(0);
                let is_there = self.brokers[at].replica(*id).is_some_and(|replica| {
                    replica.log_end_offset() == end && replica.high_watermark() == end
                });
                if !is_there {
                    return Err(format!("broker {broker} lacks some of {id}, which ends at {end}"));
                }
            }
        }
        Ok(())
    }

    /// Every transaction is decided, and workers have consumed all there is, if there are any.
    fn is_consumed(&self, partitions: &[TopicPartition]) -> Result<(), String> {
        let truth = &self.world.truth;
        if let (_, Some(undecided)) = truth.transactions() {
            return Err(undecided);
        }
        if !self.world.settings.tasks.iter().any(|task| matches!(task, Task::Work(..))) {
            return Ok(());
        }
        for id in partitions {
            let (consumed, end) = (truth.consumed(*id), truth.end(*id));
            if consumed != end {
                return Err(format!("workers have consumed {id} up to {consumed}, it ends at {end}"));
            }
        }
        Ok(())
    }

    pub(crate) fn run_for(&mut self, span: Duration) {
        self.run_until(self.world.now + span);
    }

    pub(crate) fn run_until(&mut self, end: Duration) {
        while self.world.truth.violation().is_none()
            && let Some(event) = self.world.next(end)
        {
            self.step(event);
        }
    }

    pub(crate) fn start(&mut self, node: NodeId) {
        let machine = &self.world.machines[node.at()];
        if machine.is_up || machine.stays_down {
            return;
        }
        match self.process(node) {
            Process::Controller(controller, world) => controller.start(world),
            Process::Broker(broker, world) => broker.start(world),
            Process::Coordinator(coordinator, world) => coordinator.start(world),
            Process::Client(client, world) => client.start(world),
            Process::Gateway(_) => {}
        }
    }

    fn step(&mut self, event: Event) {
        match event {
            Event::Timer(node, _, Timer::Start) => self.start(node),
            Event::Timer(node, _, timer) => match self.process(node) {
                Process::Controller(controller, world) => controller.tick(world),
                Process::Broker(broker, world) => broker.timer(timer, world),
                Process::Coordinator(coordinator, world) => coordinator.timer(timer, world),
                Process::Client(client, world) => client.turn(world),
                Process::Gateway(_) => {}
            },
            Event::Deliver(stream, end) => {
                let Some((node, message)) = self.world.arrive(stream, end) else { return };
                match self.receiver(node, stream, end) {
                    Process::Controller(controller, world) => controller.receive(stream, message, world),
                    Process::Broker(broker, world) => broker.receive(stream, message, world),
                    Process::Coordinator(coordinator, world) => coordinator.receive(stream, message, world),
                    Process::Client(client, world) => client.receive(stream, message, world),
                    Process::Gateway(inbox) => inbox.entry(stream).or_default().push(message),
                }
            }
            Event::Broken(stream, end) => {
                let Some(node) = self.world.broken(stream, end) else { return };
                match self.receiver(node, stream, end) {
                    Process::Controller(controller, world) => controller.broken(stream, world),
                    Process::Broker(broker, world) => broker.broken(stream, world),
                    Process::Coordinator(coordinator, world) => coordinator.broken(stream, world),
                    Process::Client(client, world) => client.broken(stream, world),
                    Process::Gateway(inbox) => inbox.entry(stream).or_default().push(Message::End),
                }
            }
            Event::Datagram { from, to, body } => self.datagram(from, to, *body),
            Event::Fault(number) => {
                if number < self.world.settings.faults.len() {
                    self.strike(number);
                }
            }
            Event::Bucket(number) => self.world.serve_bucket(number),
            Event::Mended(number) => self.mended(number),
        }
        let ended = self.brokers.iter().find(|broker| broker.has_ended()).map(|broker| broker.me);
        let ended = ended.or_else(|| {
            let ended = self.coordinators.iter().find(|coordinator| coordinator.has_ended());
            ended.map(|coordinator| coordinator.me)
        });
        if let Some(node) = ended {
            let down = self.world.random.spread(Duration::from_millis(500), Duration::from_secs(20));
            self.stop(node, false, down);
        }
    }

    fn datagram(&mut self, from: NodeId, to: NodeId, body: Datagram) {
        let link =
            if matches!(body, Datagram::Answer(..) | Datagram::Pong(..)) { (to, from) } else { (from, to) };
        let is_blocked = self.world.is_blocked(from, to) || self.world.broken_links.contains(&link);
        let is_delivered = self.world.machines[to.at()].is_up && !is_blocked;
        if matches!(body, Datagram::Raft { is_snapshot: true, .. }) {
            self.controllers[from.at()].snapshot_sent(to, is_delivered);
        }
        if !is_delivered {
            return;
        }
        if let Datagram::Ping(peer, began) = body {
            return self.world.cast(to, from, Datagram::Pong(peer, began));
        }
        match self.process(to) {
            Process::Controller(controller, world) => controller.datagram(from, body, world),
            Process::Broker(broker, world) => broker.datagram(body, world),
            Process::Coordinator(coordinator, world) => coordinator.datagram(body, world),
            Process::Client(..) | Process::Gateway(_) => {}
        }
    }

    /// A task gets the responses on the streams that it has opened, whichever node it runs on.
    fn receiver(&mut self, node: NodeId, stream: StreamId, end: usize) -> Process<'_> {
        if end == 0 && self.inbox.contains_key(&stream) {
            Process::Gateway(&mut self.inbox)
        } else {
            self.process(node)
        }
    }

    fn process(&mut self, node: NodeId) -> Process<'_> {
        let Self { world, controllers, brokers, coordinators, clients, inbox } = self;
        let at = node.at();
        if at == world.settings.nodes() {
            return Process::Gateway(inbox);
        }
        if at < controllers.len() {
            return Process::Controller(&mut controllers[at], world);
        }
        let at = at - controllers.len();
        if at < brokers.len() {
            return Process::Broker(&mut brokers[at], world);
        }
        let at = at - brokers.len();
        if at < coordinators.len() {
            return Process::Coordinator(&mut coordinators[at], world);
        }
        Process::Client(&mut clients[at - coordinators.len()], world)
    }
}

/// Whoever an event is for.
enum Process<'a> {
    Controller(&'a mut Controller, &'a mut World),
    Broker(&'a mut Broker, &'a mut World),
    Coordinator(&'a mut Coordinator, &'a mut World),
    Client(&'a mut Client, &'a mut World),
    /// The node after the clients, through which another cluster calls this one.
    Gateway(&'a mut BTreeMap<StreamId, Vec<Message>>),
}

fn partitions_of(image: &ClusterImage, topic: &str) -> Vec<TopicPartition> {
    image.topic_by_name(topic).map(|topic| topic.iter().map(|(id, _)| id).collect()).unwrap_or_default()
}
