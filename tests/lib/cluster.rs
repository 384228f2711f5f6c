//! Semel as separate processes: controllers, brokers, and as many coordinators of each kind as a test wants.
//!
//! Every process keeps its addresses and its data over kills and restarts, as in a real deployment.

use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;

use crate::net::Net;
use crate::node::{Process, free_port};
use crate::programs::Programs;
use crate::{disk, http, tools, wait};

const READY: Duration = Duration::from_secs(30);
const LIMIT: Duration = Duration::from_secs(60);

/// What a coordinator coordinates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The shards of `__transaction_state`.
    Transaction,
    /// The shards of `__consumer_offsets`.
    Group,
}

impl Kind {
    /// Both.
    pub const ALL: [Self; 2] = [Self::Transaction, Self::Group];

    /// As metrics name it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Transaction => "transaction",
            Self::Group => "group",
        }
    }
}

/// A process of a cluster by its kind and its index there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Node {
    /// A controller.
    Controller(usize),
    /// A broker.
    Broker(usize),
    /// A coordinator of either kind.
    Coordinator(usize),
}

/// A port, and the one that others are told: a proxy's if there is a network with faults in between.
#[derive(Debug, Clone, Copy)]
struct Door {
    listen: u16,
    told: u16,
}

impl Door {
    /// As configuration files say it.
    fn lines(self) -> String {
        let Self { listen, told } = self;
        format!("listen = \"127.0.0.1:{listen}\"\nadvertised = \"127.0.0.1:{told}\"\n")
    }
}

/// A coordinator's place: its process may be dead.
#[derive(Debug)]
struct Coordinator {
    process: Option<Process>,
    kind: Kind,
    number: usize,
    grpc: Door,
    http: u16,
}

/// A broker's place: its process may be dead. Its id is its index and 1.
#[derive(Debug)]
struct Broker {
    process: Option<Process>,
    kafka: Door,
    grpc: Door,
    http: u16,
}

/// A cluster of separate processes. Dropping it kills them.
#[derive(Debug)]
pub struct Cluster {
    // Fields drop in this order: the processes end before their folder goes.
    coordinators: Vec<Coordinator>,
    brokers: Vec<Broker>,
    controllers: Vec<Option<Process>>,
    /// gRPC ports of the voters, whose ids are 1, 2, ...
    voters: Vec<Door>,
    /// Their HTTP ports.
    voters_http: Vec<u16>,
    net: Option<Net>,
    programs: Programs,
    /// The brokers', by Kafka's names.
    settings: String,
    /// Further ones of single nodes.
    own_settings: std::collections::BTreeMap<Node, String>,
    /// Whether brokers have a second log directory.
    has_spare_dirs: bool,
    dir: TempDir,
}

impl Cluster {
    /// Controllers and one broker, ready.
    ///
    /// # Errors
    /// One of them does not become ready.
    pub fn start(voters: usize) -> Result<Self> {
        Self::start_with(voters, &[])
    }

    /// The same with settings of the broker's.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_with(voters: usize, settings: &[(&str, &str)]) -> Result<Self> {
        Self::of(voters, 1, settings)
    }

    /// Controllers and brokers with these settings, ready.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn of(voters: usize, brokers: usize, settings: &[(&str, &str)]) -> Result<Self> {
        Self::build(None, voters, brokers, settings)
    }

    /// The same with all that goes between processes, and from clients to brokers, on a network that can have faults. It
    /// knows controllers as `c1`, `c2`, ..., brokers as `b1`, ..., and coordinators as `transaction-0` and `group-0` with
    /// their numbers.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn on(net: &Net, voters: usize, brokers: usize, settings: &[(&str, &str)]) -> Result<Self> {
        Self::build(Some(net.clone()), voters, brokers, settings)
    }

    /// Controllers, brokers and so many coordinators of each kind, none of which runs yet: their data can be laid out before
    /// [`start_nodes`](Self::start_nodes).
    ///
    /// # Errors
    /// There is no folder or no port for them.
    pub fn planned(
        programs: Programs,
        [voters, brokers, coordinators]: [usize; 3],
        settings: &[(&str, &str)],
    ) -> Result<Self> {
        let mut cluster = Self::plan(None, voters, settings)?;
        cluster.programs = programs;
        for _ in 0..brokers {
            cluster.plan_broker()?;
        }
        for kind in Kind::ALL {
            for _ in 0..coordinators {
                cluster.plan_coordinator(kind)?;
            }
        }
        Ok(cluster)
    }

    /// Whatever is started from now on is of this build.
    pub fn use_programs(&mut self, programs: Programs) {
        self.programs = programs;
    }

    /// The settings in this node's file alone, from its next start on.
    pub fn set_file(&mut self, node: Node, settings: &[(&str, &str)]) {
        self.own_settings.insert(node, lines(settings));
    }

    fn build(net: Option<Net>, voters: usize, brokers: usize, settings: &[(&str, &str)]) -> Result<Self> {
        let mut cluster = Self::plan(net, voters, settings)?;
        cluster.start_nodes(&cluster.nodes())?;
        for _ in 0..brokers {
            cluster.add_broker()?;
        }
        Ok(cluster)
    }

    fn plan(net: Option<Net>, voters: usize, settings: &[(&str, &str)]) -> Result<Self> {
        let mut cluster = Self {
            settings: lines(settings),
            own_settings: std::collections::BTreeMap::new(),
            dir: tempfile::Builder::new().prefix("semel-cluster-").tempdir()?,
            voters: Vec::new(),
            voters_http: (0..voters).map(|_| free_port()).collect::<Result<_>>()?,
            controllers: (0..voters).map(|_| None).collect(),
            brokers: Vec::new(),
            coordinators: Vec::new(),
            net,
            programs: Programs::default(),
            has_spare_dirs: false,
        };
        for id in 1..=voters {
            let door = cluster.door(&format!("c{id}"))?;
            cluster.voters.push(door);
        }
        Ok(cluster)
    }

    fn door(&self, node: &str) -> Result<Door> {
        let listen = free_port()?;
        let told = self.net.as_ref().map_or(Ok(listen), |net| net.door(node, listen))?;
        Ok(Door { listen, told })
    }

    /// The network has to know a node's process to know who calls.
    fn announce(&self, node: &str, process: &Process) {
        if let Some(net) = &self.net {
            net.runs(node, process.pid());
        }
    }

    /// Starts the controller at this index, new or on its old data, and does not wait for it.
    ///
    /// # Errors
    /// The program can't be started.
    pub fn start_controller(&mut self, index: usize) -> Result<()> {
        let voters = self.voters.iter().zip(1..).map(|(door, id)| format!("{id}=127.0.0.1:{}", door.told));
        self.start_controller_with(index, ["--voters", &voters.collect::<Vec<_>>().join(",")])
    }

    /// [`Cluster::start_controller`] with a flag that tells it of the others.
    ///
    /// # Errors
    /// The program can't be started.
    pub fn start_controller_with(&mut self, index: usize, others: [&str; 2]) -> Result<()> {
        let id = index + 1;
        let mut command = self.programs.command("semel-controller")?;
        command.arg("--node-id").arg(id.to_string()).arg("--data").arg(self.path(&format!("c{id}")));
        command.arg("--grpc").arg(format!("127.0.0.1:{}", self.voters[index].listen));
        command.arg("--http").arg(self.http_of(Node::Controller(index)).to_string());
        command.args(others);
        if let Some(settings) = self.own_settings.get(&Node::Controller(index)) {
            let file = self.path(&format!("c{id}.toml"));
            fs::write(&file, format!("[settings]\n{settings}"))?;
            command.arg("--config").arg(file);
        }
        let log = self.path(&format!("c{id}.log"));
        let process = Process::spawn(&format!("controller {id}"), command, &log)?;
        self.announce(&format!("c{id}"), &process);
        self.controllers[index] = Some(process);
        Ok(())
    }

    /// Gives the controllers other addresses from their next start on, and returns them as a list for `--join`.
    ///
    /// # Errors
    /// No port is free.
    pub fn move_controllers(&mut self) -> Result<String> {
        self.voters =
            (1..=self.voters.len()).map(|id| self.door(&format!("c{id}"))).collect::<Result<_>>()?;
        Ok(self.voters.iter().map(|door| format!("127.0.0.1:{}", door.told)).collect::<Vec<_>>().join(","))
    }

    /// Waits until a controller that was started is ready.
    ///
    /// # Errors
    /// It does not become ready.
    pub fn await_controller(&mut self, index: usize) -> Result<()> {
        let process = self.controllers[index].as_mut().context("a controller that was started")?;
        process.line("the ready line", READY, |l| l.starts_with("semel-controller ready ").then_some(()))
    }

    /// `kill -9` of a controller.
    ///
    /// # Errors
    /// It doesn't run.
    pub fn kill_controller(&mut self, index: usize) -> Result<()> {
        self.controllers[index].take().context("a controller that runs")?.kill()
    }

    /// Another broker, ready. Returns its index; its id is one more.
    ///
    /// # Errors
    /// It does not become ready.
    pub fn add_broker(&mut self) -> Result<usize> {
        let index = self.plan_broker()?;
        self.start_broker(index)?;
        Ok(index)
    }

    fn plan_broker(&mut self) -> Result<usize> {
        let index = self.brokers.len();
        let name = format!("b{}", index + 1);
        let (kafka, grpc) = (self.door(&name)?, self.door(&name)?);
        self.brokers.push(Broker { process: None, kafka, grpc, http: free_port()? });
        Ok(index)
    }

    /// Starts a broker that was stopped or killed on its old data, and waits until it is ready.
    ///
    /// # Errors
    /// It does not become ready.
    pub fn start_broker(&mut self, index: usize) -> Result<()> {
        let Broker { kafka, grpc, http, .. } = self.brokers[index];
        let name = format!("b{}", index + 1);
        let head = format!(
            // Each in a rack of its own, which leaves placement free.
            "node-id = {0}\nrack = \"r{0}\"\nlog-dirs = {1:?}\n[settings]\n{2}[kafka]\n{3}",
            index + 1,
            &self.log_dirs(index)[..=usize::from(self.has_spare_dirs)],
            self.settings.clone() + self.own_settings.get(&Node::Broker(index)).map_or("", String::as_str),
            kafka.lines(),
        );
        let config = self.config(&name, &head, grpc, http)?;
        self.brokers[index].process = Some(self.spawn("semel-broker", &name, &config)?);
        Ok(())
    }

    /// A broker's log directory, and the one that it gets by [`add_log_dirs`](Self::add_log_dirs).
    #[must_use]
    pub fn log_dirs(&self, index: usize) -> [PathBuf; 2] {
        ["", "-spare"].map(|suffix| self.path(&format!("b{}{suffix}", index + 1)))
    }

    /// Gives each broker a second log directory from its next start on.
    pub fn plan_spare_dirs(&mut self) -> &mut Self {
        self.has_spare_dirs = true;
        self
    }

    /// Starts each broker again, with a second log directory.
    ///
    /// # Errors
    /// One does not stop or start.
    pub fn add_log_dirs(&mut self) -> Result<()> {
        self.has_spare_dirs = true;
        (0..self.brokers.len())
            .try_for_each(|index| self.stop_broker(index).and_then(|()| self.start_broker(index)))
    }

    /// `kill -9` of a broker.
    ///
    /// # Errors
    /// It doesn't run.
    pub fn kill_broker(&mut self, index: usize) -> Result<()> {
        self.brokers[index].process.take().context("a broker that runs")?.kill()
    }

    /// SIGTERM: the broker hands its leaderships over and ends with success.
    ///
    /// # Errors
    /// It doesn't run, does not end, or not with success.
    pub fn stop_broker(&mut self, index: usize) -> Result<()> {
        stop(self.brokers[index].process.take().context("a broker that runs")?)
    }

    /// A broker's process.
    ///
    /// # Errors
    /// It doesn't run.
    pub fn broker(&mut self, index: usize) -> Result<&mut Process> {
        self.brokers[index].process.as_mut().context("a broker that runs")
    }

    /// Another coordinator, ready: a member, though it may have no shards yet. Returns its number.
    ///
    /// # Errors
    /// It does not become ready.
    pub fn add(&mut self, kind: Kind) -> Result<usize> {
        let number = self.plan_coordinator(kind)?;
        self.revive(number)?;
        Ok(number)
    }

    fn plan_coordinator(&mut self, kind: Kind) -> Result<usize> {
        let number = self.coordinators.len();
        let (grpc, http) = (self.door(&format!("{}-{number}", kind.name()))?, free_port()?);
        self.coordinators.push(Coordinator { process: None, kind, number, grpc, http });
        Ok(number)
    }

    /// Starts a coordinator that was stopped or killed, at its old addresses.
    ///
    /// # Errors
    /// It does not become ready.
    pub fn revive(&mut self, number: usize) -> Result<()> {
        let Coordinator { kind, grpc, http, .. } = self.coordinators[number];
        let name = format!("{}-{number}", kind.name());
        let settings = self.own_settings.get(&Node::Coordinator(number)).map_or("", String::as_str);
        let head = format!("checkpoints = \"{}\"\n[settings]\n{settings}", self.path(&name).display());
        let config = self.config(&name, &head, grpc, http)?;
        let program = format!("semel-{}-coordinator", kind.name());
        self.coordinators[number].process = Some(self.spawn(&program, &name, &config)?);
        Ok(())
    }

    /// SIGTERM: it hands its shards over and ends with success.
    ///
    /// # Errors
    /// It doesn't run, does not end, or not with success.
    pub fn leave(&mut self, number: usize) -> Result<()> {
        let process = self.coordinators[number].process.take();
        stop(process.context("a coordinator that runs")?)
    }

    /// `kill -9` of a coordinator.
    ///
    /// # Errors
    /// It doesn't run.
    pub fn kill(&mut self, number: usize) -> Result<()> {
        self.coordinators[number].process.take().context("a coordinator that runs")?.kill()
    }

    /// Every process that there should be, in the order in which a whole cluster starts.
    #[must_use]
    pub fn nodes(&self) -> Vec<Node> {
        let controllers = (0..self.controllers.len()).map(Node::Controller);
        let brokers = (0..self.brokers.len()).map(Node::Broker);
        controllers.chain(brokers).chain((0..self.coordinators.len()).map(Node::Coordinator)).collect()
    }

    /// What a network calls it; see [`Cluster::on`].
    #[must_use]
    pub fn name(&self, node: Node) -> String {
        match node {
            Node::Controller(index) => format!("c{}", index + 1),
            Node::Broker(index) => format!("b{}", index + 1),
            Node::Coordinator(number) => format!("{}-{number}", self.coordinators[number].kind.name()),
        }
    }

    fn place(&mut self, node: Node) -> &mut Option<Process> {
        match node {
            Node::Controller(index) => &mut self.controllers[index],
            Node::Broker(index) => &mut self.brokers[index].process,
            Node::Coordinator(number) => &mut self.coordinators[number].process,
        }
    }

    /// Its process.
    ///
    /// # Errors
    /// It doesn't run.
    pub fn process(&mut self, node: Node) -> Result<&mut Process> {
        self.place(node).as_mut().with_context(|| format!("{node:?} doesn't run"))
    }

    /// `kill -9` of any process.
    ///
    /// # Errors
    /// It doesn't run.
    pub fn kill_node(&mut self, node: Node) -> Result<()> {
        self.place(node).take().with_context(|| format!("{node:?} doesn't run"))?.kill()
    }

    /// SIGTERM to any process.
    ///
    /// # Errors
    /// It doesn't run, does not end, or not with success.
    pub fn stop_node(&mut self, node: Node) -> Result<()> {
        stop(self.place(node).take().with_context(|| format!("{node:?} doesn't run"))?)
    }

    /// Starts one that was stopped or killed, on its old data and at its old addresses, and waits until it is ready.
    ///
    /// # Errors
    /// It does not become ready.
    pub fn start_node(&mut self, node: Node) -> Result<()> {
        match node {
            Node::Controller(index) => {
                self.start_controller(index)?;
                self.await_controller(index)
            }
            Node::Broker(index) => self.start_broker(index),
            Node::Coordinator(number) => self.revive(number),
        }
    }

    /// Starts several that were killed, all at once as when the power is back.
    ///
    /// # Errors
    /// One does not become ready.
    pub fn start_nodes(&mut self, nodes: &[Node]) -> Result<()> {
        // A controller is ready when there is a majority, and everybody else when there is a controller.
        let controllers = nodes.iter().filter_map(|node| match node {
            Node::Controller(index) => Some(*index),
            _ => None,
        });
        let controllers: Vec<_> = controllers.collect();
        for index in &controllers {
            self.start_controller(*index)?;
        }
        for index in controllers {
            self.await_controller(index)?;
        }
        let others = nodes.iter().filter(|node| !matches!(node, Node::Controller(_)));
        others.copied().try_for_each(|node| self.start_node(node))
    }

    /// The numbers of the coordinators of a kind that run.
    #[must_use]
    pub fn running(&self, kind: Kind) -> Vec<usize> {
        let running = self.coordinators.iter().filter(|one| one.kind == kind && one.process.is_some());
        running.map(|one| one.number).collect()
    }

    /// Waits until the coordinators of a kind that run hold all `shards`, and none has two more than another.
    ///
    /// # Errors
    /// It does not come to that.
    pub fn await_spread(&self, kind: Kind, shards: u32) -> Result<()> {
        let running = self.running(kind);
        let mut held = Vec::new();
        let settled = wait::until("shards that are spread evenly", LIMIT, || {
            held = running.iter().map(|number| self.held(*number)).collect::<Result<Vec<_>>>()?;
            let (least, most) = (held.iter().min().copied(), held.iter().max().copied());
            let even = least.zip(most).is_some_and(|(least, most)| most - least <= 1);
            Ok((even && held.iter().sum::<u32>() == shards).then_some(()))
        });
        settled.with_context(|| format!("{} coordinators {running:?} hold {held:?}", kind.name()))
    }

    /// How many shards a coordinator serves, by its own metrics.
    fn held(&self, number: usize) -> Result<u32> {
        let kind = self.coordinators[number].kind;
        let (_, text) = http::get(self.http_of(Node::Coordinator(number)), "/metrics")?;
        let metric = format!("semel_coordinator_shards{{coordinator=\"{}\",phase=\"active\"}} ", kind.name());
        let line = text.lines().find_map(|line| line.split_once(&metric)).context("the metric of shards")?;
        Ok(line.1.trim().parse()?)
    }

    /// A configuration file; `http` may be 0.
    fn config(&self, name: &str, head: &str, grpc: Door, http: u16) -> Result<PathBuf> {
        let controllers: Vec<_> =
            self.voters.iter().map(|door| format!("\"127.0.0.1:{}\"", door.told)).collect();
        let mut text = format!("controllers = [{}]\n{head}", controllers.join(", "));
        write!(text, "[grpc]\n{}[http]\nlisten = \"127.0.0.1:{http}\"\n", grpc.lines())?;
        let path = self.path(&format!("{name}.toml"));
        fs::write(&path, text)?;
        Ok(path)
    }

    /// Starts a program of this name in the cluster, and waits until it is ready.
    fn spawn(&self, program: &str, name: &str, config: &Path) -> Result<Process> {
        let mut command = self.programs.command(program)?;
        command.arg("--config").arg(config);
        let mut process = Process::spawn(program, command, &self.path(&format!("{name}.log")))?;
        self.announce(name, &process);
        let ready = format!("{program} ready ");
        process.line("the ready line", READY, |line| line.starts_with(&ready).then_some(()))?;
        Ok(process)
    }

    /// A file or folder of the cluster's own, gone with it.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Where Kafka clients connect: the first broker.
    #[must_use]
    pub fn kafka(&self) -> SocketAddr {
        self.kafka_of(0)
    }

    /// Where a broker serves Kafka clients.
    #[must_use]
    pub fn kafka_of(&self, index: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.brokers[index].kafka.told))
    }

    /// The same for a client on the broker's own machine, which no fault of the network is in the way of.
    #[must_use]
    pub fn kafka_beside(&self, index: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.brokers[index].kafka.listen))
    }

    /// Where a broker serves gRPC clients.
    #[must_use]
    pub fn grpc_of(&self, index: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.brokers[index].grpc.told))
    }

    /// Where the others reach a controller.
    #[must_use]
    pub fn controller_address(&self, index: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.voters[index].told))
    }

    /// Where a process serves metrics and health.
    #[must_use]
    pub fn http_of(&self, node: Node) -> SocketAddr {
        let port = match node {
            Node::Controller(index) => self.voters_http[index],
            Node::Broker(index) => self.brokers[index].http,
            Node::Coordinator(number) => self.coordinators[number].http,
        };
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    /// How many brokers there are, dead ones too.
    #[must_use]
    pub fn brokers(&self) -> usize {
        self.brokers.len()
    }

    /// Every broker's address for Kafka clients.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        (0..self.brokers.len()).map(|index| self.kafka_of(index)).collect()
    }

    /// Every broker, as clients are told them: `host:port,host:port`.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        let all: Vec<_> = self.addresses().iter().map(ToString::to_string).collect();
        all.join(",")
    }

    /// Runs `semel` against this cluster.
    ///
    /// # Errors
    /// It can't be started or does not end.
    pub fn semel(&self, timeout_s: u32, arguments: &[&str]) -> Result<tools::Output> {
        // One that runs: the command line asks one broker.
        let asked =
            self.brokers.iter().position(|one| one.process.is_some()).context("a broker that runs")?;
        self.semel_beside(asked, timeout_s, arguments)
    }

    /// The same on a certain broker's machine, which no fault of the network is in the way of.
    ///
    /// # Errors
    /// It can't be started or does not end.
    pub fn semel_beside(&self, broker: usize, timeout_s: u32, arguments: &[&str]) -> Result<tools::Output> {
        let mut command = self.programs.command("semel")?;
        let server = format!("127.0.0.1:{}", self.brokers[broker].grpc.listen);
        command.args(arguments).arg("--server").arg(server);
        command.arg("--output").arg("json").arg("--timeout").arg(timeout_s.to_string());
        tools::run(command, None, LIMIT)
    }

    /// What `semel` prints.
    ///
    /// # Errors
    /// It fails, or prints something else.
    pub fn json(&self, arguments: &[&str]) -> Result<Value> {
        Ok(serde_json::from_str(&self.semel(30, arguments)?.ok()?)?)
    }

    /// The index of the controller that leads.
    ///
    /// # Errors
    /// None does within a minute.
    pub fn leader(&self) -> Result<usize> {
        wait::until("a controller that leads", LIMIT, || {
            let Ok(status) = self.json(&["cluster", "status"]) else { return Ok(None) };
            let id = status["controller_leader"].as_u64().and_then(|id| usize::try_from(id).ok());
            Ok(id.and_then(|id| id.checked_sub(1)))
        })
    }

    /// A topic with this many replicas of each partition, and min.insync.replicas one less.
    ///
    /// # Errors
    /// It can't be created.
    pub fn create_topic(&self, topic: &str, partitions: i32, replicas: i32) -> Result<()> {
        let (count, replicas, insync) = (
            partitions.to_string(),
            replicas.to_string(),
            format!("min.insync.replicas={}", (replicas - 1).max(1)),
        );
        let create = ["topic", "create", topic, "--partitions", &count, "--replication-factor", &replicas];
        self.semel(30, &[&create[..], &["--set", &insync]].concat())?.ok()?;
        Ok(())
    }

    /// A topic's partitions as the metadata has them.
    ///
    /// # Errors
    /// There is no such topic.
    pub fn partitions(&self, topic: &str) -> Result<Vec<Value>> {
        let described = self.json(&["topic", "describe", topic])?;
        let topic = described.as_array().map_or(&described, |topics| &topics[0]);
        topic["partitions"].as_array().cloned().context("partitions")
    }

    /// The index of the broker that leads a partition.
    ///
    /// # Errors
    /// None does within a minute.
    pub fn leader_of(&self, topic: &str, partition: usize) -> Result<usize> {
        wait::until(format!("a leader of {topic}-{partition}"), LIMIT, || {
            let id = self.partitions(topic)?.get(partition).and_then(|one| one["leader"].as_u64());
            Ok(id.and_then(|id| usize::try_from(id).ok()?.checked_sub(1)))
        })
    }

    /// Waits until every partition of a topic has this many replicas in sync.
    ///
    /// # Errors
    /// It does not come to that.
    pub fn await_in_sync(&self, topic: &str, count: usize) -> Result<()> {
        let mut last = Vec::new();
        let settled = wait::until(format!("{count} replicas of {topic} in sync"), LIMIT, || {
            last = self.partitions(topic)?;
            let has = |one: &Value| one["isr"].as_array().map(Vec::len) == Some(count);
            Ok(last.iter().all(has).then_some(()))
        });
        settled.with_context(|| Value::from(last).to_string())
    }

    /// Waits until every broker that has a replica of a partition has the same bytes of it. Nobody may write meanwhile.
    ///
    /// # Errors
    /// They stay different.
    pub fn await_same_bytes(&self, topic: &str, partition: usize) -> Result<()> {
        self.await_same_bytes_on(self.brokers.len(), topic, partition)
    }

    /// The same for the first `count` brokers.
    ///
    /// # Errors
    /// They still differ after a minute.
    pub fn await_same_bytes_on(&self, count: usize, topic: &str, partition: usize) -> Result<()> {
        let log = |index: usize| -> Result<Vec<u8>> {
            let dir = self.path(&format!("b{}", index + 1)).join(format!("{topic}-{partition}"));
            let files = disk::files(&dir, "log")?;
            Ok(files.iter().map(fs::read).collect::<Result<Vec<_>, _>>()?.concat())
        };
        wait::until(format!("the same bytes of {topic}-{partition}"), LIMIT, || {
            // A new replica has no directory yet, and a repair removes segments.
            let Ok(logs) = (0..count).map(log).collect::<Result<Vec<_>>>() else {
                return Ok(None);
            };
            Ok(logs.windows(2).all(|pair| pair[0] == pair[1]).then_some(()))
        })
    }

    /// Kills everything and leaves logs and data for whoever wants to know; gives their folder.
    #[must_use]
    pub fn keep(mut self) -> PathBuf {
        self.dir.disable_cleanup(true);
        self.dir.path().to_owned()
    }

    /// Stops everything in order; each process must end with success.
    ///
    /// # Errors
    /// One does not.
    pub fn stop(mut self) -> Result<()> {
        self.halt()
    }

    /// The same, and the folder stays until the cluster is dropped: whoever mounted a disk in it takes that away first.
    ///
    /// # Errors
    /// As [`Cluster::stop`].
    pub fn halt(&mut self) -> Result<()> {
        let coordinators = self.coordinators.iter_mut().filter_map(|one| one.process.take());
        let brokers = self.brokers.iter_mut().filter_map(|one| one.process.take());
        let controllers = self.controllers.iter_mut().filter_map(Option::take);
        coordinators.chain(brokers).chain(controllers).try_for_each(stop)
    }
}

fn stop(mut process: Process) -> Result<()> {
    let status = process.stop()?;
    ensure!(status.success(), "{status}:\n{}", process.tail());
    Ok(())
}

/// As a file's `[settings]` has them.
fn lines(settings: &[(&str, &str)]) -> String {
    settings.iter().map(|(name, value)| format!("\"{name}\" = \"{value}\"\n")).collect()
}
