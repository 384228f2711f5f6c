//! One node or a whole cluster, behind the same few operations.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::cluster::{Cluster, Node};
use crate::node::Dev;
use crate::programs::Programs;
use crate::routed::{Place, Routed};
use crate::typed::Client;
use crate::{clock, tools};
use anyhow::{Context as _, Result, anyhow};
use semel_kafka_wire::ErrorCode;

const LIMIT: Duration = Duration::from_secs(60);

/// Which processes a site consists of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// `semel dev`.
    Node,
    /// Three controllers, three brokers and a coordinator of each kind.
    Cluster,
}

enum Processes {
    Node(Dev),
    Cluster(Cluster),
}

/// The processes, with their data. Dropping it kills them.
pub struct Site {
    processes: Processes,
    programs: Programs,
}

impl Site {
    /// Nothing runs before [`Site::start`].
    pub fn planned(shape: Shape, programs: Programs, settings: &[(&str, &str)]) -> Result<Self> {
        let processes = match shape {
            Shape::Node => {
                let flags: Vec<_> =
                    settings.iter().map(|(name, value)| format!("--set={name}={value}")).collect();
                return Self::planned_node(programs, &flags);
            }
            Shape::Cluster => Processes::Cluster(Cluster::planned(programs.clone(), [3, 3, 1], settings)?),
        };
        Ok(Self { processes, programs })
    }

    /// `semel dev` with these further flags. Nothing runs before [`Site::start`].
    pub fn planned_node(programs: Programs, flags: &[String]) -> Result<Self> {
        let flags: Vec<_> = flags.iter().map(String::as_str).collect();
        Ok(Self { processes: Processes::Node(Dev::planned(programs.clone(), &flags)?), programs })
    }

    /// Starts every process on its data, and waits until all are ready.
    pub fn start(&mut self) -> Result<()> {
        match &mut self.processes {
            Processes::Node(node) => node.launch(),
            Processes::Cluster(cluster) => cluster.start_nodes(&cluster.nodes()),
        }
    }

    /// A clean stop of every process.
    pub fn stop(&mut self) -> Result<()> {
        match &mut self.processes {
            Processes::Node(node) => node.stop(),
            Processes::Cluster(cluster) => cluster.halt(),
        }
    }

    /// `kill -9` of everything, controllers first: they learn nothing of the others' end.
    pub fn kill(&mut self) -> Result<()> {
        match &mut self.processes {
            Processes::Node(node) => node.kill(),
            Processes::Cluster(cluster) => {
                cluster.nodes().into_iter().try_for_each(|node| cluster.kill_node(node))
            }
        }
    }

    /// The cluster, unless this is one node.
    pub fn cluster(&mut self) -> Option<&mut Cluster> {
        match &mut self.processes {
            Processes::Node(_) => None,
            Processes::Cluster(cluster) => Some(cluster),
        }
    }

    /// The folder that holds every process's data.
    pub fn dir(&self) -> PathBuf {
        match &self.processes {
            Processes::Node(node) => node.scratch().to_owned(),
            Processes::Cluster(cluster) => cluster.path(""),
        }
    }

    /// Each process's own folder.
    pub fn data_dirs(&self) -> Vec<PathBuf> {
        match &self.processes {
            Processes::Node(node) => vec![node.data()],
            Processes::Cluster(cluster) => {
                cluster.nodes().into_iter().map(|node| cluster.path(&cluster.name(node))).collect()
            }
        }
    }

    /// SIGSTOP to every process.
    pub fn pause(&mut self) -> Result<()> {
        match &mut self.processes {
            Processes::Node(node) => node.process()?.pause(),
            Processes::Cluster(cluster) => {
                cluster.nodes().into_iter().try_for_each(|node| cluster.process(node)?.pause())
            }
        }
    }

    /// Each broker's log directory.
    pub fn log_dirs(&self) -> Vec<PathBuf> {
        match &self.processes {
            Processes::Node(node) => vec![node.data().join("log")],
            Processes::Cluster(cluster) => {
                (0..cluster.brokers()).map(|index| cluster.log_dirs(index)[0].clone()).collect()
            }
        }
    }

    /// Each broker's Kafka address.
    pub fn kafka(&self) -> Vec<SocketAddr> {
        match &self.processes {
            Processes::Node(node) => vec![node.kafka()],
            Processes::Cluster(cluster) => cluster.addresses(),
        }
    }

    /// The first broker's gRPC address.
    pub fn grpc(&self) -> SocketAddr {
        match &self.processes {
            Processes::Node(node) => node.addresses().grpc,
            Processes::Cluster(cluster) => cluster.grpc_of(0),
        }
    }

    /// The first broker's address for metrics and health.
    pub fn http(&self) -> SocketAddr {
        match &self.processes {
            Processes::Node(node) => node.addresses().http,
            Processes::Cluster(cluster) => cluster.http_of(Node::Broker(0)),
        }
    }

    /// Runs `semel` with these words, split at spaces, and this standard input.
    pub fn run(&self, words: &str, input: &str) -> Result<tools::Output> {
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, input)?;
        let mut command = self.programs.command("semel")?;
        command.args(words.split(' ')).arg(format!("--server={}", self.grpc()));
        tools::run(command, Some(file.path()), LIMIT)
    }

    /// The output of a command that must succeed.
    pub fn semel(&self, words: &str) -> Result<String> {
        self.run(words, "")?.ok().with_context(|| format!("semel {words}"))
    }

    /// A topic on every broker, whose records never expire.
    pub fn create_topic(&self, topic: &str, partitions: i32, more: &str) -> Result<()> {
        let replicas = self.kafka().len();
        let words =
            format!("topic create {topic} -p {partitions} -r {replicas} --set retention.ms=-1 {more}");
        self.semel(words.trim_end()).map(drop)
    }

    /// Sends a request to `place` until it is answered without an error.
    #[track_caller]
    pub fn ask<T>(
        &self,
        place: &Place,
        request: impl FnMut(&mut Client) -> Result<(ErrorCode, T)>,
    ) -> Result<T> {
        let (began, caller) = (clock::now(), std::panic::Location::caller());
        let mut routed = Routed::new(self.kafka(), LIMIT);
        let answer = routed.ask(place, || began.elapsed() < LIMIT, request);
        answer.map_err(|refusal| anyhow!("{caller}: {place:?}: {refusal:?} after {:?}", routed.met()))
    }
}

/// The leader of a partition.
pub fn leader(topic: &str, partition: i32) -> Place {
    Place::Leader(topic.to_owned(), partition)
}
